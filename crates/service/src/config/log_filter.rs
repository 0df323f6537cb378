//! Parses and checks `telemetry.log-filter`.
//!
//! Invariant: a misspelled level or crate is an error. The library that applies filters takes any word for the name of
//! a module, so `warning` would silence a service.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, ParseError};

const LEVELS: &str = "off, error, warn, info, debug, trace";

/// Chronik's crates, as they appear in log lines.
const CRATES: &[&str] = &[
    "chronik_broker",
    "chronik_broker_core",
    "chronik_broker_dead_letters",
    "chronik_broker_mirror",
    "chronik_broker_replication",
    "chronik_broker_retention_hold",
    "chronik_broker_tier",
    "chronik_client",
    "chronik_controller",
    "chronik_controller_admin_api",
    "chronik_controller_core",
    "chronik_controller_metadata",
    "chronik_controller_mirror",
    "chronik_controller_tier",
    "chronik_coordinator",
    "chronik_gateway",
    "chronik_gateway_core",
    "chronik_gateway_record_api",
    "chronik_gateway_registry",
    "chronik_iceberg",
    "chronik_iceberg_reader",
    "chronik_oauth",
    "chronik_proto",
    "chronik_rest",
    "chronik_schemas",
    "chronik_security",
    "chronik_service",
    "chronik_storage",
    "chronik_telemetry",
    "chronik_tier",
    "chronik_tls",
    "chronik_types",
];

/// Libraries that write log lines and whose names are single words.
const LIBRARIES: &[&str] = &[
    "axum", "h2", "hyper", "mio", "openraft", "sqlx", "tokio", "tonic", "tower",
];

/// Modules of openraft that log an error when a call meets a Raft instance that was stopped on purpose, as when a
/// controller stops, or when a change of members meets an expired lease or another leader. The caller gets that
/// error too, and a failed instance logs its own cause.
const SILENCED_DIRECTIVES: &str = "openraft::raft::stream_append=off,openraft::raft::raft_inner=off,\
                        openraft::core::heartbeat=off,openraft::raft::api::management=off,";

/// Why `telemetry.log-filter` was refused.
#[derive(Debug, thiserror::Error)]
pub enum LogFilterError {
    #[error("'{filter}': {cause}; levels are {LEVELS}")]
    Syntax { filter: String, cause: ParseError },
    #[error(
        "'{filter}' leaves out all lines of Chronik itself; begin with a level, as in 'info,{filter}'"
    )]
    SilencesChronik { filter: String },
    #[error("no part of Chronik is called '{name}'; its parts are {}", CRATES.join(", "))]
    UnknownCrate { name: String },
    #[error("'{word}' is not a level; levels are {LEVELS}")]
    UnknownLevel { word: String },
}

/// Returns the filter for this text, or what is wrong with it.
pub(super) fn parse(filter: &str) -> Result<EnvFilter, LogFilterError> {
    let directives = filter.split(',').map(str::trim);
    let directives: Vec<&str> = directives.filter(|text| !text.is_empty()).collect();
    // An empty filter writes errors.
    let mut writes_ours = directives.is_empty();
    let mut implied = String::from(if writes_ours { "" } else { SILENCED_DIRECTIVES });
    for directive in &directives {
        let (target, rest) = directive.split_at(target_end(directive));
        if target.is_empty() {
            writes_ours = true;
            continue;
        }
        check_target(target, !rest.is_empty())?;
        writes_ours |= target.starts_with("chronik");
        // The coordinators run in brokers.
        if target == "chronik_broker" {
            implied += &format!("chronik_coordinator{rest},");
        }
    }
    // Joined without spaces, which the library does not accept. Of two directives for a target, the later one wins.
    let parsed = EnvFilter::try_new(implied + &directives.join(",")).map_err(|cause| {
        LogFilterError::Syntax {
            filter: filter.to_owned(),
            cause,
        }
    })?;
    match writes_ours {
        true => Ok(parsed),
        false => Err(LogFilterError::SilencesChronik {
            filter: filter.to_owned(),
        }),
    }
}

/// A level by itself has no target.
fn target_end(directive: &str) -> usize {
    match directive.parse::<LevelFilter>() {
        Ok(_) => 0,
        Err(_) => directive.find(['=', '[']).unwrap_or(directive.len()),
    }
}

fn check_target(target: &str, has_level: bool) -> Result<(), LogFilterError> {
    let first = target.split("::").next().unwrap_or(target);
    if first.starts_with("chronik") {
        // A target includes all names that begin with it.
        let is_known = match target.contains("::") {
            true => CRATES.contains(&first),
            false => CRATES.iter().any(|name| name.starts_with(first)),
        };
        return match is_known {
            true => Ok(()),
            false => Err(LogFilterError::UnknownCrate {
                name: first.to_owned(),
            }),
        };
    }
    if has_level || first.contains('_') || target.contains("::") || LIBRARIES.contains(&first) {
        return Ok(());
    }
    Err(LogFilterError::UnknownLevel {
        word: target.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_filters_are_accepted() {
        for filter in [
            "",
            "info",
            "WARN",
            "off",
            "3",
            "info,openraft=warn",
            "info, chronik_broker=debug",
            "warn,openraft",
            "chronik=debug",
            "chronik_broker_replication::replica=trace",
            "chronik_gateway",
            "chronik_tier=debug,chronik_tls=debug,chronik_security=debug",
            "info,tower_http",
            "[request]=debug",
        ] {
            assert!(parse(filter).is_ok(), "{filter}");
        }
    }

    #[test]
    fn a_level_for_the_broker_applies_to_coordinators_without_their_own() {
        for (filter, directive) in [
            ("chronik_broker=debug", "chronik_coordinator=debug"),
            (
                "chronik_coordinator=warn,chronik_broker=debug",
                "chronik_coordinator=warn",
            ),
        ] {
            let parsed = parse(filter).unwrap().to_string();
            assert!(parsed.contains(directive), "{filter}: {parsed}");
        }
    }

    #[test]
    fn an_error_that_raft_returns_to_its_caller_is_logged_only_on_request() {
        let parsed = |filter| parse(filter).unwrap().to_string();
        assert!(parsed("info,openraft=warn").contains("stream_append=off"));
        assert!(parsed("info,openraft=error").contains("api::management=off"));
        assert!(parsed("info,openraft::raft::stream_append=warn").contains("stream_append=warn"));
    }

    #[test]
    fn filters_that_would_silence_a_service_by_mistake_are_rejected() {
        for (filter, part) in [
            ("warning", "'warning' is not a level"),
            ("err", "levels are off, error"),
            ("info,verbose", "'verbose' is not a level"),
            ("chronik_broker=warning", "levels are"),
            ("a=b=c", "levels are"),
            ("info,chronik-broker=debug", "'chronik-broker'"),
            ("info,chronik_brokr=debug", "'chronik_brokr'"),
            ("openraft=warn", "'info,openraft=warn'"),
        ] {
            let error = parse(filter).unwrap_err().to_string();
            assert!(error.contains(part), "{filter}: {error}");
        }
    }
}
