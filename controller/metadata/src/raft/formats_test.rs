//! What controllers replicate at each cluster level is what `tests/formats/` has. The test that every field has a
//! sample is in the tier's crate, because commands and backups share types.

use chronik_fuzz::formats::{assert_pinned, samples};
use chronik_telemetry::trace::TraceContext;
use chronik_types::cluster_level::ClusterLevel;

use super::type_config::EncodedCommand;
use crate::apply::apply;
use crate::command::Command;
use crate::legacy::UNSTORED_LEVEL;
use crate::state::{MetadataState, StateDump};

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

/// The snapshot after the sample commands of all levels up to this one.
fn state_after_commands(level: u32) -> String {
    let mut state = MetadataState::default();
    if ClusterLevel(level) > UNSTORED_LEVEL {
        apply(
            &mut state,
            Command::SetResourceConfigs(ClusterLevel(level).to_resource()),
        );
    }
    for mut json in (1..=level).flat_map(|at| samples(at, "command")) {
        for (placeholder, real) in PLACEHOLDERS {
            json = json.replace(placeholder, real);
        }
        apply(&mut state, EncodedCommand(json.into()).decode().unwrap());
    }
    let mut snapshot = serde_json::to_string(&StateDump::from(&state)).unwrap();
    for (placeholder, real) in PLACEHOLDERS {
        snapshot = snapshot.replace(real, placeholder);
    }
    snapshot
}

/// Finds a new effect of an old command, and a new field in snapshots, that do not wait for their level.
#[test]
fn the_commands_of_a_level_give_the_snapshot_of_its_release() {
    const NAME: &str = "state after the commands";
    assert_pinned(ClusterLevel::TOP.0, &|level| {
        vec![(NAME, state_after_commands(level))]
    });
    // Logs from below the floor are still replayed.
    for level in 1..ClusterLevel::FLOOR.0 {
        let pinned = (1..=level).rev().find_map(|at| samples(at, NAME).pop());
        assert_eq!(Some(state_after_commands(level)), pinned, "level {level}");
    }
}

#[test]
fn a_log_entry_has_a_trace_and_a_time_and_nothing_unknown() {
    let trace = TraceContext::parse("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    let command = Command::AllocateProducerIds { count: 1 };
    let proposal = EncodedCommand::encode_with_time(&command, 77)
        .unwrap()
        .with_trace(trace.as_ref());
    assert_eq!(proposal.decode().unwrap(), command);
    for field in [r#""traceparent""#, r#""count""#, r#""proposed_ms""#] {
        let later = proposal.0.replace(field, &format!(r#""new":1,{field}"#));
        let error = EncodedCommand(later.into()).decode().unwrap_err();
        assert!(error.to_string().contains("unknown field `new`"), "{error}");
    }
    assert_pinned(ClusterLevel::TOP.0, &|_| {
        vec![("log entry", proposal.0.to_string())]
    });
}
