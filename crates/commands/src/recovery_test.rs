//! Tests of what the plan of `partition recover` says about the offsets of groups, and of what its request demands.

use chronik_rest_types::SavedOffsets;

use super::*;

fn empty_partition(topic: &str) -> PlannedRecovery {
    PlannedRecovery {
        topic: topic.to_owned(),
        topic_id: None,
        partition: 0,
        source: "empty".to_owned(),
        end_offset: 0,
        replicas: vec![1],
        has_majority: false,
        behind_bucket: false,
        obstacle: None,
        waits_for_offsets: false,
        saved_offsets: None,
        backup_error: None,
    }
}

fn with_backup() -> PlannedRecovery {
    PlannedRecovery {
        saved_offsets: Some(SavedOffsets {
            backup_ms: 0,
            group_count: 2,
            needed_partitions: Vec::new(),
            needs_finalize: false,
        }),
        ..empty_partition(CONSUMER_OFFSETS)
    }
}

#[test]
fn a_request_demands_only_the_offsets_that_the_plan_promises() {
    let demands = |row: PlannedRecovery| {
        let request = serde_json::to_value(accepted_loss(&row)).unwrap();
        request.get("has_saved_offsets").cloned()
    };
    assert_eq!(demands(with_backup()), Some(Value::Bool(true)));
    assert_eq!(demands(empty_partition(CONSUMER_OFFSETS)), None);
}

#[test]
fn a_request_names_the_topic_of_the_plan_by_its_id() {
    let topic_id = Some("00000000-0000-0000-0000-000000000007".parse().unwrap());
    let row = PlannedRecovery {
        topic_id,
        ..empty_partition("orders")
    };
    assert_eq!(accepted_loss(&row).topic_id, topic_id);
}

#[test]
fn the_note_about_the_backup_hides_no_other_note() {
    let reset = PlannedRecovery {
        behind_bucket: true,
        ..empty_partition("archive")
    };
    let notes = render_group_offset_notes(&[with_backup(), reset]);
    for part in ["the offsets of the snapshots", "later commits are lost"] {
        assert!(notes.contains(part), "{part}: {notes}");
    }
}
