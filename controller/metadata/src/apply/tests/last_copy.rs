//! Folders that are exchanged and return, recorded deletions, and recoveries.

use chronik_controller_fixtures::topic_mut;
use chronik_types::cluster_image::ImageChange;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::facts::ClusterFact;
use chronik_types::recovery::RecoverySource;
use chronik_types::topic_config::SCHEMAS_TOPIC;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::*;
use crate::apply::decisions::record_deletions;
use crate::command::decision::{OperatorDecision, PartitionRecovery};
use crate::command::{PartitionAtEpoch, TopicPlan};

fn decide(state: &mut MetadataState, decision: OperatorDecision) -> CommandOutcome {
    apply(state, Command::Decide { decision }).0
}

fn finalized() -> MetadataState {
    let mut state = five_brokers();
    decide(
        &mut state,
        OperatorDecision::RaiseLevel(ClusterLevel::FLOOR),
    );
    state
}

/// Restarts broker 2 on a folder, and returns the incarnation of its replica. Its first folder is 102.
fn start_on(state: &mut MetadataState, folder: u128) -> u64 {
    fence(state, 2);
    let process = state.image.revision.into();
    assert!(matches!(
        register(state, 2, process, folder),
        CommandOutcome::BrokerChangedFolder(_)
    ));
    partition(state).replicas[1].incarnation
}

fn delete(state: &mut MetadataState) {
    let command = serde_json::json!({"command": "delete_topics", "topic_ids": [topic_id(1)]});
    apply(state, serde_json::from_value(command).unwrap());
}

#[test]
fn a_folder_gets_its_replica_back_after_any_number_of_empty_ones() {
    let mut state = finalized();
    let first = partition(&state).replicas[1].incarnation;
    for folder in 200..220 {
        assert_eq!(start_on(&mut state, folder), state.image.revision);
    }
    assert_eq!(
        state
            .image
            .replica_history(RaftGroupId(1))
            .former_folders
            .len(),
        4
    );
    let epoch = partition(&state).partition_epoch;
    assert_eq!(report(&mut state, 1, 2, epoch, &[1, 3]), accepted());
    assert_eq!(start_on(&mut state, 102), first);
}

#[test]
fn a_folder_whose_replacement_is_complete_returns_as_a_new_replica() {
    let mut state = finalized();
    let replacement = start_on(&mut state, 200);
    let epoch = partition(&state).partition_epoch;
    assert_eq!(report(&mut state, 1, 1, epoch, &[1, 2, 3]), accepted());
    assert_eq!(start_on(&mut state, 102), state.image.revision);
    assert_eq!(start_on(&mut state, 200), replacement);
    delete(&mut state);
    assert!(state.image.is_raft_group_deleted(RaftGroupId(1)));
    assert!(state.image.facts.partitions.is_empty());
}

#[test]
fn a_deletion_counts_as_that_of_the_schemas_topic_only_if_it_may_be_one() {
    for (level, name, expected) in [
        (ClusterLevel::V0_6, "orders", false),
        (ClusterLevel::V0_6, SCHEMAS_TOPIC, true),
        (ClusterLevel::FLOOR, "orders", true),
    ] {
        let mut image = chronik_controller_fixtures::image(1, &[&[1]]);
        let mut delete_as = |name: &str, level| {
            image.set_fact(ClusterFact::Level(level));
            topic_mut(&mut image).name = name.into();
            let mut change = ImageChange {
                removed_topics: vec![topic_mut(&mut image).topic_id],
                ..ImageChange::default()
            };
            record_deletions(&image, &mut change);
            change
                .facts
                .into_iter()
                .for_each(|fact| image.set_fact(fact));
            image.may_have_deleted_schemas_topic()
        };
        assert_eq!(delete_as(name, level), expected, "{name} at {level}");
        assert_eq!(
            delete_as("later", ClusterLevel::V0_6),
            expected,
            "{name} at {level}"
        );
    }
}

#[test]
fn nothing_new_is_stored_before_the_upgrade_is_finalized() {
    let mut state = five_brokers();
    for folder in [200, 102] {
        assert_eq!(start_on(&mut state, folder), state.image.revision);
    }
    delete(&mut state);
    assert_eq!(state.image.stored_resources(), []);
}

#[test]
fn a_recovery_applies_once_and_shuts_out_earlier_leaders() {
    for (source, group) in [(RecoverySource::Replica, 1), (RecoverySource::Bucket, 2)] {
        let mut state = finalized();
        let plan = OperatorDecision::RecoverPartitions(vec![PartitionRecovery {
            at: PartitionAtEpoch {
                topic_id: topic_id(1),
                partition: PartitionIndex(0),
                partition_epoch: partition(&state).partition_epoch,
            },
            source,
            brokers: broker_ids(&[2, 1]),
            leader_epoch: LeaderEpoch(1001),
            end_offset: None,
            restores_offsets: false,
        }]);
        assert_eq!(
            decide(&mut state, plan.clone()),
            CommandOutcome::Decided(Ok(()))
        );
        let recovered = partition(&state);
        let recovery = state.image.last_recovery(RaftGroupId(group)).unwrap();
        assert_eq!(
            (recovery.source, recovery.first_voter),
            (source, recovered.replicas[0])
        );
        assert_eq!(
            state.groups.keys().collect::<Vec<_>>(),
            [&RaftGroupId(group)]
        );
        assert!(!state.image.is_raft_group_deleted(RaftGroupId(1)));
        assert_ne!(
            report(&mut state, 1, 7, recovered.partition_epoch, &[1]),
            accepted()
        );
        assert!(matches!(
            decide(&mut state, plan),
            CommandOutcome::Decided(Err(_))
        ));
        assert_eq!(partition(&state), recovered);
    }
}

#[test]
fn groups_wait_until_the_restore_of_their_last_recovery_has_finished() {
    let mut state = finalized();
    let topics = vec![TopicPlan {
        topic_id: topic_id(2),
        name: CONSUMER_OFFSETS.to_owned(),
        configs: Default::default(),
        assignments: vec![broker_ids(&[1])],
        by_hand: false,
    }];
    apply(&mut state, Command::CreateTopics { topics });
    let index = PartitionIndex(0);
    // Returns the decision that finishes the restore.
    let recover = |state: &mut MetadataState, source, restores_offsets| {
        let plan = PartitionRecovery {
            at: PartitionAtEpoch {
                topic_id: topic_id(2),
                partition: index,
                partition_epoch: state
                    .image
                    .group_coordinator_partition("g")
                    .unwrap()
                    .partition_epoch,
            },
            source,
            brokers: broker_ids(&[1]),
            leader_epoch: LeaderEpoch(1001),
            end_offset: Some(0),
            restores_offsets,
        };
        decide(state, OperatorDecision::RecoverPartitions(vec![plan]));
        OperatorDecision::FinishOffsetRestores(vec![(index, state.image.revision)])
    };
    let first = recover(&mut state, RecoverySource::Empty, true);
    let second = recover(&mut state, RecoverySource::Replica, true);
    decide(&mut state, first);
    assert!(state.image.is_restoring_offsets("g"));
    decide(&mut state, second);
    assert!(!state.image.is_restoring_offsets("g"));

    recover(&mut state, RecoverySource::Empty, true);
    recover(&mut state, RecoverySource::Replica, false);
    assert!(!state.image.is_restoring_offsets("g"));
}
