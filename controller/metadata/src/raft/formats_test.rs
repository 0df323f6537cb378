//! What controllers replicate and write to the bucket at each cluster level is what `tests/formats/` has.

use chronik_fuzz::formats::{assert_json_pinned, assert_pinned, samples};
use chronik_telemetry::trace::TraceContext;
use chronik_types::cluster_image::Broker;
use chronik_types::cluster_level::{ClusterLevel, Gated};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::type_config::Proposal;
use crate::apply::apply;
use crate::command::Command;
use crate::state::{BrokerRow, State, StateDump};
use crate::tier::backup::Backup;
use crate::tier::heartbeat::Heartbeat;
use crate::tier::rewind::Choice;

/// The samples have placeholders where releases write the settings of a mirror, and a deleted topic. These are no
/// readable facts, so the commands get real values, and the snapshot gets the placeholders back.
const PLACEHOLDERS: [(&str, &str); 4] = [
    (
        r#""settings":{"a":"b"}"#,
        r#""settings":{"acls":"false","stopped":"false"}"#,
    ),
    (
        r#""expected":{"a":"b"},"action""#,
        r#""expected":{"acls":"false","stopped":"false"},"action""#,
    ),
    (
        r#""mirror","name":"m","configs":{"a":"b"}"#,
        r#""mirror","name":"m","configs":{"acls":"false","stopped":"false"}"#,
    ),
    (
        r#""deleted_topic","name":"a","configs":{"a":"b"}"#,
        r#""deleted_topic","name":"aaaaaaaa-0000-0000-0000-000000000000","configs":{"topic":"a"}"#,
    ),
];

fn recode<T: Serialize + DeserializeOwned>(
    json: &str,
    level_of: fn(&T) -> ClusterLevel,
) -> Result<(String, u32), String> {
    let value: T = serde_json::from_str(json).map_err(|error| error.to_string())?;
    Ok((serde_json::to_string(&value).unwrap(), level_of(&value).0))
}

fn level_of_snapshot(dump: &StateDump) -> ClusterLevel {
    ClusterLevel::set_by(&dump.resources)
        .unwrap()
        .unwrap_or(ClusterLevel::V0_1)
}

#[test]
fn every_field_and_variant_has_its_level() {
    // Serde does not list the fields of a struct with `flatten`. This lists its own, and "broker" has the rest.
    let _ = |BrokerRow {
                 broker: _,
                 storage_id: _,
             }| ();
    assert_json_pinned(
        ClusterLevel::TOP.0,
        &[
            ("command", |json| recode(json, Command::needed_level)),
            ("snapshot", |json| recode(json, level_of_snapshot)),
            ("broker", |json| {
                recode(json, |_: &Broker| ClusterLevel::V0_1)
            }),
            ("bucket backup", |json| recode(json, Backup::needed_level)),
            ("bucket heartbeat", |json| {
                recode(json, Heartbeat::needed_level)
            }),
            ("bucket choice", |json| recode(json, Choice::needed_level)),
        ],
    );
}

/// Finds a new effect of an old command, and a new field in snapshots, that do not wait for their level.
#[test]
fn the_commands_of_a_level_give_the_snapshot_of_its_release() {
    assert_pinned(ClusterLevel::TOP.0, &|level| {
        let mut state = State::default();
        if level > ClusterLevel::V0_1.0 {
            apply(
                &mut state,
                Command::SetResourceConfigs(ClusterLevel(level).resource()),
            );
        }
        for mut json in (1..=level).flat_map(|at| samples(at, "command")) {
            for (placeholder, real) in PLACEHOLDERS {
                json = json.replace(placeholder, real);
            }
            apply(&mut state, Proposal(json.into()).decode().unwrap());
        }
        let mut snapshot = serde_json::to_string(&StateDump::from(&state)).unwrap();
        for (placeholder, real) in PLACEHOLDERS {
            snapshot = snapshot.replace(real, placeholder);
        }
        vec![("state after the commands", snapshot)]
    });
}

#[test]
fn a_log_entry_has_a_trace_and_a_time_and_nothing_unknown() {
    let trace = TraceContext::parse("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    let command = Command::AllocateProducerIds { count: 1 };
    let proposal = Proposal::dated(&command, 77)
        .unwrap()
        .with_trace(trace.as_ref());
    assert_eq!(proposal.decode().unwrap(), command);
    for field in [r#""traceparent""#, r#""count""#, r#""proposed_ms""#] {
        let later = proposal.0.replace(field, &format!(r#""new":1,{field}"#));
        let error = Proposal(later.into()).decode().unwrap_err();
        assert!(error.to_string().contains("unknown field `new`"), "{error}");
    }
    assert_pinned(ClusterLevel::TOP.0, &|_| {
        vec![("log entry", proposal.0.to_string())]
    });
}
