//! Tests of the commands of mirrors, and of the conditions for a switch.

mod acls_test;

use chronik_controller_fixtures::{broker_ids, configs, topic_id};
use chronik_controller_metadata::apply::apply;
use chronik_controller_metadata::command::RegisterBroker;
use chronik_controller_metadata::command::mirror::{MirrorAction, MirrorTopicTransition};
use chronik_controller_metadata::command::{
    Command, CommandOutcome, PartitionsPlan, SetTopicConfigs, TopicPlan, TopicRefusal,
};
use chronik_controller_metadata::state::{MetadataState, StateDump};
use chronik_kafka_client::{SourceMetadata, TopicMetadata};
use chronik_proto::v1::{MirrorPartition, MirrorPhase};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::PartitionIndex;
use chronik_types::mirror::{MirrorDefinition, MirrorState};

use self::acls_test::{acl_sync, check_acls};
use crate::findings::MirrorFindings;
use crate::reports::MirrorReports;
use crate::source::SourceEndOffsets;
use crate::{acls, mirrored_topics, promote, reverse, stop};

pub(super) const NAME: &str = "east";

pub(super) fn mirror() -> MirrorDefinition {
    MirrorDefinition {
        name: NAME.to_owned(),
        source: vec!["a:1".to_owned(), "b:2".to_owned()],
        source_cluster_id: "other".to_owned(),
        credentials: Some("reader".to_owned()),
        topics: vec!["t*".to_owned()],
        groups: vec!["billing, eu*".to_owned(), "g".to_owned()],
        copies_acls: true,
        bytes_per_second: Some(7),
        topic_configs: configs(&[("segment.ms", "9")]),
        ..MirrorDefinition::default()
    }
}

fn run(state: &mut MetadataState, action: MirrorAction) -> CommandOutcome {
    let command = serde_json::to_string(&action.into_command(&state.image, NAME)).unwrap();
    apply(state, serde_json::from_str(&command).unwrap()).0
}

/// Topic `tN` has the id N in both clusters.
fn creation(numbers: impl IntoIterator<Item = u128>) -> MirrorAction {
    let plan = |number| TopicPlan {
        topic_id: topic_id(number),
        name: format!("t{number}"),
        configs: configs(&[]),
        assignments: vec![broker_ids(&[1])],
        by_hand: false,
    };
    MirrorAction::CreateTopics(
        numbers
            .into_iter()
            .map(|number| (plan(number), topic_id(number)))
            .collect(),
    )
}

pub(super) fn with_topics(count: u128) -> MetadataState {
    let mut state = MetadataState::default();
    apply(
        &mut state,
        Command::SetResourceConfigs(ClusterLevel::FLOOR.to_resource()),
    );
    apply(&mut state, Command::RegisterBroker(registration(1, 1, 1)));
    run(&mut state, MirrorAction::store(&mirror(), Vec::new()));
    run(&mut state, creation(1..=count));
    state
}

/// The command that stops the first topics.
fn stopping(state: &MetadataState, count: usize) -> Command {
    stop::stop_action(
        &state.image,
        &mirror(),
        &mirrored_topics(&state.image, NAME)[..count],
    )
    .into_command(&state.image, NAME)
}

fn stop_first(state: &mut MetadataState, count: usize) {
    let command = stopping(state, count);
    assert_eq!(apply(state, command).0, CommandOutcome::Done);
}

fn settle(state: &mut MetadataState) {
    let steps = mirrored_topics(&state.image, NAME)
        .iter()
        .map(|member| MirrorTopicTransition::with_target_state(MirrorState::Stopped, member))
        .collect();
    let action = MirrorAction::store(&state.image.mirror(NAME).unwrap(), steps);
    assert_eq!(run(state, action), CommandOutcome::Done);
}

fn set_config(name: &str) -> SetTopicConfigs {
    SetTopicConfigs {
        topic_id: topic_id(1),
        expected: configs(&[]),
        configs: configs(&[(name, "5")]),
    }
}

fn growth() -> Vec<PartitionsPlan> {
    vec![PartitionsPlan {
        topic_id: topic_id(1),
        present_count: 1,
        replication_factor: None,
        assignments: vec![broker_ids(&[1])],
        by_hand: false,
    }]
}

#[test]
fn thousands_of_topics_stop_in_one_revision_that_a_snapshot_keeps() {
    let mut state = with_topics(3000);
    let before = state.image.revision;
    stop_first(&mut state, 3000);
    let snapshot = serde_json::to_string(&StateDump::from(&state)).unwrap();
    let image = MetadataState::try_from(serde_json::from_str::<StateDump>(&snapshot).unwrap())
        .unwrap()
        .image;
    assert_eq!(
        image.mirror(NAME),
        Some(MirrorDefinition {
            is_stopped: true,
            ..mirror()
        })
    );
    let states = image
        .mirror_topics()
        .map(|(_, record)| (record.state, record.epoch));
    assert_eq!(
        Vec::from_iter(states),
        [(MirrorState::Stopping, before + 1); 3000]
    );
}

#[test]
fn a_switch_leaves_out_no_topic_or_partition_that_a_sync_has_just_added() {
    for added in [creation([2]), MirrorAction::CreatePartitions(growth())] {
        let mut state = with_topics(1);
        let planned = stopping(&state, 1);
        run(&mut state, added);
        assert_eq!(apply(&mut state, planned), (CommandOutcome::Outdated, None));
    }
}

#[test]
fn a_sync_that_was_planned_before_a_switch_changes_nothing() {
    let of_first_topic = || {
        [
            MirrorAction::SetConfigs(vec![set_config("retention.ms")]),
            MirrorAction::CreatePartitions(growth()),
        ]
    };
    let mut state = with_topics(2);
    stop_first(&mut state, 1);
    assert_eq!(state.image.mirror(NAME), Some(mirror()));
    for action in of_first_topic() {
        assert_eq!(run(&mut state, action), CommandOutcome::Outdated);
    }
    let mut state = with_topics(1);
    let planned = [
        creation([2]).into_command(&state.image, NAME),
        acl_sync(&state, &["ALLOW READ TOPIC t1"]),
    ];
    stop_first(&mut state, 1);
    for command in planned {
        assert_eq!(apply(&mut state, command), (CommandOutcome::Outdated, None));
    }
    assert_eq!(run(&mut state, creation([2])), CommandOutcome::Outdated);
    check_acls(&mut state, &["ALLOW READ GROUP g"], &[]);
}

#[test]
fn what_is_copied_changes_locally_only_after_the_switch() {
    let (refused, done) = (
        CommandOutcome::Topics(vec![Err(TopicRefusal::Changed)]),
        CommandOutcome::Topics(vec![Ok(topic_id(1))]),
    );
    assert_eq!(
        apply(
            &mut with_topics(1),
            Command::SetTopicConfigs(set_config("segment.ms"))
        )
        .0,
        done
    );
    for command in [
        Command::SetTopicConfigs(set_config("retention.ms")),
        Command::CreatePartitions { topics: growth() },
    ] {
        let mut state = with_topics(1);
        assert_eq!(apply(&mut state, command.clone()).0, refused);
        stop_first(&mut state, 1);
        settle(&mut state);
        assert_eq!(apply(&mut state, command).0, done);
    }
}

#[test]
fn a_mirror_is_deleted_only_when_its_topics_take_writes_and_leaves_them_and_its_acls() {
    let (mut state, acls) = (with_topics(2), ["ALLOW WRITE TOPIC t1"]);
    check_acls(&mut state, &acls, &acls);
    apply(
        &mut state,
        Command::DeleteTopics {
            topic_ids: vec![topic_id(2)],
            purges: false,
        },
    );
    stop_first(&mut state, 1);
    assert_eq!(
        run(&mut state, MirrorAction::Delete),
        CommandOutcome::Outdated
    );
    settle(&mut state);
    assert_eq!(run(&mut state, MirrorAction::Delete), CommandOutcome::Done);
    assert_eq!(
        (
            state.image.topics.len(),
            state.image.mirror_topics().count()
        ),
        (1, 0)
    );
    run(&mut state, MirrorAction::store(&mirror(), Vec::new()));
    check_acls(&mut state, &[], &acls);
}

/// The kinds of findings for a partition with 10 records, whose source has these ends.
fn obstacles(phase: MirrorPhase, ends: [i64; 2], adjust: fn(&mut MirrorPartition)) -> String {
    let image = with_topics(1).image;
    let mut report = MirrorPartition {
        raft_group_id: 1,
        phase: phase.into(),
        epoch: image.revision,
        high_watermark: 10,
        ..Default::default()
    };
    adjust(&mut report);
    let (survey, mut findings) = (
        MirrorReports::new(image.clone(), vec![report]),
        MirrorFindings::default(),
    );
    let ends = ends.map(|end| {
        SourceEndOffsets::from_iter((end >= 0).then_some(((topic_id(1), PartitionIndex(0)), end)))
    });
    let member = &mirrored_topics(&image, NAME)[0];
    if phase == MirrorPhase::Sealed {
        reverse::check_sealed_end_offsets(&survey, member, &ends[0], &mut findings);
    } else {
        promote::check_caught_up(&survey, member, ends.each_ref(), &mut findings);
    }
    assert_eq!(findings.blocks_switch(), !findings.to_list().is_empty());
    findings.to_list().into_iter().map(|one| one.kind).collect()
}

#[test]
fn a_planned_switch_needs_equal_ends_at_rest_and_no_open_transaction() {
    use MirrorPhase::{Copying, Failed, Sealed};
    assert_eq!(
        obstacles(Copying, [10, 10], |one| one.is_unverified = true),
        "not-copying"
    );
    for (phase, unreported) in [(Copying, "not-copying"), (Sealed, "not-held")] {
        assert_eq!(obstacles(phase, [10, 10], |_| {}), "");
        assert_eq!(
            obstacles(phase, [10, 10], |one| one.open_transaction_count = 1),
            "transaction-open"
        );
        assert_eq!(obstacles(phase, [10, 10], |one| one.epoch -= 1), unreported);
        assert_eq!(
            obstacles(phase, [10, 10], |one| one.leader_epoch = -1),
            unreported
        );
    }
    for (phase, ends, expected) in [
        (Copying, [10, 11], "source-moving"),
        (Copying, [11, 11], "copy-behind"),
        (Copying, [9, 9], "copy-ahead"),
        (Copying, [10, -1], "source-end-unknown"),
        (Failed, [10, 10], "partition-failed"),
        (Sealed, [9, 9], "copy-behind"),
        (Sealed, [11, 11], "copy-ahead"),
        (Sealed, [-1, -1], "copy-end-unknown"),
    ] {
        assert_eq!(obstacles(phase, ends, |_| {}), expected);
    }
}

#[test]
fn the_lag_of_a_partition_without_a_leader_is_unknown() {
    let survey = MirrorReports::new(with_topics(1).image, Vec::new());
    let progress = survey
        .describe_topics(&mirrored_topics(&survey.image, NAME))
        .remove(0)
        .progress;
    assert_eq!(
        (
            progress.unknown_count,
            progress.lag_offsets,
            progress.lag_seconds
        ),
        (1, None, None)
    );
}

#[test]
fn a_copy_that_stands_still_shows_no_lag_of_zero() {
    let mut image = chronik_types::cluster_image::ClusterImage::clone(&with_topics(1).image);
    let (epoch, mut before) = (image.revision, image.clone());
    image
        .restores
        .push(chronik_types::cluster_image::ControllerRestore {
            backup_revision: epoch,
            revision: epoch + 100,
        });
    let image = std::sync::Arc::new(image);
    let shown = |epoch, contact_age_ms| {
        let report = MirrorPartition {
            raft_group_id: 1,
            phase: MirrorPhase::Copying.into(),
            epoch,
            copied_end_offset: 10,
            source_end_offset: Some(10),
            contact_age_ms: Some(contact_age_ms),
            ..Default::default()
        };
        let topics = MirrorReports::new(image.clone(), vec![report])
            .describe_topics(&mirrored_topics(&image, NAME));
        let one = &topics[0].partitions[0];
        (one.state.clone(), one.lag_offsets, one.reason.is_some())
    };
    assert_eq!(shown(epoch, 100), ("copying".to_owned(), Some(0), false));
    assert_eq!(shown(epoch, 60_000), ("copying".to_owned(), None, true));
    assert_eq!(shown(epoch + 5, 100), ("failed".to_owned(), None, true));

    // The topic was reversed, and reversed back, after the backup.
    let (topic, mut record) = mirrored_topics(&image, NAME)[0];
    assert_eq!(image.forgotten_changes(&before, topic, None), None);
    (record.epoch, before.revision) = (epoch + 5, epoch + 5);
    before.set_fact(record.to_fact(topic.topic_id));
    assert!(image.forgotten_changes(&before, topic, None).is_some());
}

fn registration(broker_id: i32, incarnation: u128, storage: u128) -> RegisterBroker {
    RegisterBroker {
        broker_id: chronik_types::id::BrokerId(broker_id),
        incarnation_id: uuid::Uuid::from_u128(incarnation),
        rpc_address: format!("b{broker_id}:1"),
        rpc_ip: None,
        rack: None,
        storage_id: uuid::Uuid::from_u128(storage),
        held: None,
        transaction_version: 2,
    }
}
