//! Tests how a restore affects ids, epochs, sessions and replicas.

use std::sync::Arc;

use chronik_controller_fixtures::{configs, gateway, topic_id};
use chronik_types::cluster_image::{ClusterImage, ControllerRestore, ImageChange, Topic};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::facts::ClusterFact;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::resource_configs::{ALL_BROKERS, ResourceEntry, ResourceKind};
use uuid::Uuid;

use crate::apply::apply;
use crate::apply::tests::{accepted, create, partition, report};
use crate::command::decision::OperatorDecision;
use crate::command::{Command, CommandOutcome, HeldReplica, RegisterBroker, SetTopicConfigs};
use crate::recovery::BrokerHoldings;
use crate::recovery::topics::find_forgotten_topics;
use crate::state::{MetadataState, PendingRestore, StateDump};
use crate::testing::registration;

const FLOOR: u64 = 1_000_000_000_000;

fn register(state: &mut MetadataState, broker_id: i32, held: Option<&[(u64, u64)]>) {
    let replica = |(group, incarnation): &(u64, u64)| HeldReplica {
        raft_group_id: RaftGroupId(*group),
        incarnation: *incarnation,
    };
    let held = held.map(|held| held.iter().map(replica).collect());
    let id = u128::from(broker_id.unsigned_abs());
    let command = Command::RegisterBroker(RegisterBroker {
        held,
        ..registration(broker_id, id, 100 + id)
    });
    // Encoded and decoded, as through the log.
    let json = serde_json::to_string(&command).unwrap();
    assert_eq!(serde_json::from_str::<Command>(&json).unwrap(), command);
    assert!(matches!(
        apply(state, command).0,
        CommandOutcome::BrokerRegistered(_)
    ));
}

/// Three brokers, a topic on all of them that broker 1 leads (group 1), a topic on broker 1 (group 2), and a gateway.
fn cluster() -> MetadataState {
    let mut state = MetadataState::default();
    for broker_id in 1..=3 {
        register(&mut state, broker_id, None);
    }
    create(&mut state, 1, "t1", &[&[1, 2, 3]]);
    create(&mut state, 2, "t2", &[&[1]]);
    let epoch = partition(&state).partition_epoch;
    assert_eq!(report(&mut state, 1, 1, epoch, &[1, 2, 3]), accepted());
    let gateway = gateway("g", 0);
    apply(&mut state, Command::RegisterGateway { gateway });
    apply(&mut state, Command::AllocateProducerIds { count: 1000 });
    state
}

/// The state after `chronik controller restore`, once a leader has resumed from it.
fn restored(backup: &MetadataState, floor: u64) -> MetadataState {
    let mut dump = StateDump::from(backup);
    dump.pending_restore = Some(PendingRestore {
        backup_id: Uuid::nil(),
        backup_revision: dump.revision,
    });
    let mut state = MetadataState::try_from(dump).unwrap();
    let (outcome, change) = apply(&mut state, Command::BeginAfterRestore { floor });
    assert_eq!((outcome, change.is_some()), (CommandOutcome::Done, true));
    state
}

fn replicas(state: &MetadataState, topic: u128) -> Vec<(i32, u64)> {
    let topic = state.image.topic(topic_id(topic)).unwrap();
    let partition = &topic.partitions[0];
    let pair = |replica: &ReplicaId| (replica.broker_id.0, replica.incarnation);
    partition.replicas.iter().map(pair).collect()
}

#[test]
fn no_id_or_epoch_is_reused_after_a_restore() {
    let backup = cluster();
    let backup_revision = backup.image.revision;
    // Changes made after the backup, which the restore loses.
    let mut lost = backup.clone();
    create(&mut lost, 3, "t3", &[&[1]]);
    apply(&mut lost, Command::AllocateProducerIds { count: 1000 });

    let mut state = restored(&backup, FLOOR);
    assert_eq!(state.image.revision, FLOOR);
    let expected = ControllerRestore {
        backup_revision,
        revision: FLOOR,
    };
    assert_eq!(state.image.restores, [expected]);
    assert!(state.image.is_revision_forgotten(lost.image.revision));
    assert!(
        !state.image.is_revision_forgotten(backup_revision)
            && !state.image.is_revision_forgotten(FLOOR)
    );
    create(&mut state, 4, "t4", &[&[1]]);
    let topic = state.image.topic(topic_id(4)).unwrap();
    assert!(topic.partitions[0].raft_group_id.0 >= FLOOR);
    assert!(topic.partitions[0].replicas[0].incarnation > FLOOR);
    let (ids, _) = apply(&mut state, Command::AllocateProducerIds { count: 1 });
    assert_eq!(ids, CommandOutcome::ProducerIds(FLOOR.cast_signed()));
    // A second time it has no effect.
    let before = state.image.revision;
    apply(&mut state, Command::BeginAfterRestore { floor: FLOOR * 2 });
    assert_eq!(state.image.revision, before);
    // A clock that went back does no harm.
    let again = restored(&state, 5);
    assert!(again.image.revision > state.image.revision + (1 << 31));
    assert_eq!(again.image.restores.len(), 2);
    // The state is the same after it was written and read.
    let dump = StateDump::from(&again);
    assert_eq!(
        StateDump::from(&MetadataState::try_from(dump.clone()).unwrap()),
        dump
    );
}

#[test]
fn numbers_rise_with_each_of_several_restores_within_minutes() {
    const MINUTE: u64 = 60_000_000;
    let numbers = |state: MetadataState| {
        [
            state.image.revision,
            state.next_raft_group_id,
            state.next_producer_id.cast_unsigned(),
        ]
    };
    let mut oldest = cluster();
    let as_in_0_1 = restored(&restored(&oldest, FLOOR), FLOOR + MINUTE);
    assert_eq!(numbers(as_in_0_1), [FLOOR + (1 << 32); 3]);

    Arc::make_mut(&mut oldest.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let newer = restored(&oldest, FLOOR);
    for (minutes, backup) in (1..).zip([&newer, &newer, &oldest]) {
        let now = FLOOR + minutes * MINUTE;
        assert_eq!(numbers(restored(backup, now)), [now; 3]);
    }
    let clock_went_back = restored(&newer, FLOOR - MINUTE);
    assert_eq!(numbers(clock_went_back), [FLOOR + (1 << 32); 3]);
}

#[test]
fn sessions_and_leaders_are_established_again_after_a_restore() {
    let backup = cluster();
    let state = restored(&backup, FLOOR);
    let image = &state.image;
    assert!(image.brokers.values().all(|broker| broker.fenced));
    assert!(image.gateways.is_empty());
    let led = &backup.image.topics[&topic_id(1)].partitions[0];
    assert_eq!((led.leader, led.isr.len()), (Some(BrokerId(1)), 3));
    for (id, topic) in &image.topics {
        let (now, before) = (&topic.partitions[0], &backup.image.topics[id].partitions[0]);
        assert_eq!((now.leader, &now.replicas), (None, &before.replicas));
        assert_eq!(now.isr.len(), 1);
        assert!(now.partition_epoch.0 > before.partition_epoch.0 + 1_000_000);
    }
}

#[test]
fn brokers_report_the_replicas_that_they_hold() {
    let backup = cluster();
    let mut state = restored(&backup, FLOOR);
    let first = replicas(&state, 1)[0].1;
    // Broker 1 holds the replica of topic 1 that the image names, and no log of topic 2, whose only replica it has.
    register(&mut state, 1, Some(&[(1, first)]));
    // Broker 2 holds a replica that replaced the one in the image after the backup.
    register(&mut state, 2, Some(&[(1, first + 50)]));
    // Broker 3 holds none: its replica was moved away after the backup.
    register(&mut state, 3, Some(&[]));
    let now = replicas(&state, 1);
    assert_eq!(now[..2], [(1, first), (2, first + 50)]);
    assert!(now[2].1 > FLOOR, "a new replica, which the others fill");
    assert_eq!(
        replicas(&state, 2),
        replicas(&backup, 2),
        "it must not begin empty"
    );
    // Later registrations change nothing: by then brokers hold what the controllers assigned.
    register(&mut state, 3, Some(&[]));
    assert_eq!(replicas(&state, 1), now);
}

#[test]
fn a_restore_pauses_deletions_until_an_operator_decides() {
    let mut backup = cluster();
    assert!(
        restored(&backup, FLOOR)
            .image
            .topics_with_paused_deletions()
            .is_empty()
    );
    Arc::make_mut(&mut backup.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let mut state = restored(&backup, FLOOR);
    assert_eq!(state.image.topics_with_paused_deletions().len(), 2);
    for (decision, left) in [
        (OperatorDecision::ResumeDeletions(FLOOR - 1), 2),
        (OperatorDecision::KeepRestored(vec![topic_id(1)]), 1),
        (OperatorDecision::ResumeDeletions(FLOOR), 0),
    ] {
        apply(&mut state, Command::Decide { decision });
        assert_eq!(state.image.topics_with_paused_deletions().len(), left);
    }
}

#[test]
fn a_topic_that_is_recovered_without_a_broker_stays_paused_and_open_to_its_newer_configs() {
    let mut backup = cluster();
    Arc::make_mut(&mut backup.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let held_by = |broker_id: i32, later: u64, retention: &str| {
        let mut topic = Topic::clone(&backup.image.topics[&topic_id(1)]);
        topic.configs = configs(&[("retention.ms", retention)]);
        let mut image = ClusterImage::clone(&backup.image);
        image.apply(ImageChange {
            revision: backup.image.revision + later,
            topics: vec![Arc::new(topic)],
            ..ImageChange::default()
        });
        BrokerHoldings {
            images: vec![(BrokerId(broker_id), image)],
            ..BrokerHoldings::default()
        }
    };
    let mut state = restored(&backup, FLOOR);
    for (holdings, is_partial, retention) in [
        (held_by(1, 1, "7200000"), true, "7200000"),
        (held_by(2, 2, "-1"), false, "-1"),
    ] {
        let image = state.image.clone();
        let found = find_forgotten_topics(&image, &holdings);
        assert_eq!(found.len(), 1);
        let plan = found[0].plan_recovery(&image, &holdings, &found[0].topic.name, is_partial);
        let decision = OperatorDecision::RecoverTopics(vec![plan]);
        apply(&mut state, Command::Decide { decision });
        let topic = &state.image.topics[&topic_id(1)];
        assert_eq!(topic.configs["retention.ms"], retention);
        assert!(find_forgotten_topics(&state.image, &holdings).is_empty());
        assert_eq!(
            state
                .image
                .topics_with_paused_deletions()
                .contains(&topic_id(1)),
            is_partial
        );
    }
}

#[test]
fn a_move_stays_forgotten_while_its_old_leader_has_no_majority() {
    let mut backup = cluster();
    Arc::make_mut(&mut backup.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let mut state = restored(&backup, FLOOR);
    register(&mut state, 1, None);
    let epoch = partition(&state).partition_epoch;
    assert_eq!(report(&mut state, 1, 2, epoch, &[1]), accepted());
    for (brokers, is_forgotten) in [([1, 4, 5], true), ([1, 2, 5], false)] {
        let mut topic = Topic::clone(&backup.image.topics[&topic_id(1)]);
        for (replica, id) in topic.partitions[0].replicas.iter_mut().zip(brokers) {
            replica.broker_id = BrokerId(id);
        }
        let forgotten = state.image.forgotten_changes(&backup.image, &topic, None);
        assert_eq!(forgotten.is_some(), is_forgotten, "{brokers:?}");
    }
}

fn set_configs(state: &mut MetadataState, pairs: &[(&str, &str)]) {
    let command = SetTopicConfigs {
        topic_id: topic_id(1),
        expected: state.image.topics[&topic_id(1)].configs.clone(),
        configs: configs(pairs),
    };
    apply(state, Command::SetTopicConfigs(command));
}

#[test]
fn a_recovery_keeps_the_configs_and_defaults_that_have_changed_since_the_restore() {
    let mut old = cluster();
    Arc::make_mut(&mut old.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let (removed, forgotten) = (("retention.bytes", "1"), ("max.compaction.lag.ms", "5"));
    set_configs(&mut old, &[removed]);
    let mut state = restored(&old, FLOOR);
    set_configs(&mut old, &[removed, forgotten]);
    assert!(old.image.facts.changed_at.is_empty());
    let holdings = BrokerHoldings {
        images: vec![(BrokerId(1), ClusterImage::clone(&old.image))],
        ..BrokerHoldings::default()
    };
    let defaults = ResourceEntry {
        kind: ResourceKind::Broker,
        name: ALL_BROKERS.to_owned(),
        configs: configs(&[("log.retention.ms", "-1")]),
    };
    apply(&mut state, Command::SetResourceConfigs(defaults));
    for (lag, conflicts) in [("6", true), ("4", false)] {
        let newer = ("min.compaction.lag.ms", lag);
        set_configs(&mut state, &[newer]);
        let found = find_forgotten_topics(&state.image, &holdings);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].forgotten.configs, configs(&[forgotten]));
        assert_eq!(found[0].config_conflict(&state.image).is_some(), conflicts);
        let plan = found[0].plan_recovery(&state.image, &holdings, "t1", false);
        assert_eq!(plan.configs, configs(&[forgotten, newer]));
        let later = [("retention.bytes", "-1"), ("retention.ms", "-1"), newer];
        assert_eq!(
            found[0].configs_changed_since_restore(&state.image),
            configs(&later)
        );
    }

    let deletion = Command::DeleteTopics {
        topic_ids: vec![topic_id(1)],
        purges: false,
    };
    apply(&mut state, deletion);
    assert_eq!(state.image.facts.changed_at.size(), 1, "the default stays");
}

#[test]
fn a_partition_that_has_moved_back_is_not_stranded_by_a_later_failure() {
    let mut backup = cluster();
    Arc::make_mut(&mut backup.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let mut then = Topic::clone(&backup.image.topics[&topic_id(1)]);
    then.partitions[0].replicas[2].broker_id = BrokerId(4);
    let mut state = restored(&backup, FLOOR);
    register(&mut state, 1, None);
    for broker_id in [2, 3] {
        register(&mut state, broker_id, Some(&[]));
    }
    for (isr, is_stranded) in [(&[1, 2][..], true), (&[1, 2, 3], false), (&[1, 2], false)] {
        let epoch = partition(&state).partition_epoch;
        assert_eq!(report(&mut state, 1, 2, epoch, isr), accepted());
        let forgotten = state.image.forgotten_changes(&backup.image, &then, None);
        assert_eq!(forgotten.is_some(), is_stranded, "{isr:?}");
    }
}

#[test]
fn the_image_of_a_broker_that_was_down_adds_no_config_that_the_newest_one_contradicts() {
    let mut old = cluster();
    Arc::make_mut(&mut old.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let set = |state: &mut MetadataState, kind, name: &str, pairs: &[(&str, &str)]| {
        let (name, configs) = (name.to_owned(), configs(pairs));
        apply(
            state,
            Command::SetResourceConfigs(ResourceEntry {
                kind,
                name,
                configs,
            }),
        );
    };
    set(
        &mut old,
        ResourceKind::Broker,
        ALL_BROKERS,
        &[("log.retention.ms", "-1")],
    );
    let state = restored(&old, FLOOR);
    set_configs(&mut old, &[("retention.ms", "30")]);
    set(
        &mut old,
        ResourceKind::Group,
        "g",
        &[("share.auto.offset.reset", "earliest")],
    );
    let outdated = ClusterImage::clone(&old.image);
    set_configs(&mut old, &[("retention.ms", "-1")]);
    set(
        &mut old,
        ResourceKind::Broker,
        ALL_BROKERS,
        &[("log.retention.ms", "1")],
    );
    set(&mut old, ResourceKind::Group, "g", &[]);
    let mut newest = ClusterImage::clone(&old.image);
    newest.remove_topic(topic_id(1));

    let holdings =
        BrokerHoldings::from_images(vec![(BrokerId(1), outdated), (BrokerId(2), newest)]);
    let plan = find_forgotten_topics(&state.image, &holdings)[0].plan_recovery(
        &state.image,
        &holdings,
        "t1",
        false,
    );
    assert_eq!((plan.topic_id, plan.configs), (topic_id(1), configs(&[])));
    assert!(holdings.forgotten_group_configs(&state.image)["g"].is_empty());
}

/// Broker 1 was down from before the first restore until after the second, which used an older backup.
#[test]
fn a_second_restore_from_an_older_backup_brings_back_the_state_from_between_the_two() {
    let mut old = cluster();
    Arc::make_mut(&mut old.image).set_fact(ClusterFact::Level(ClusterLevel::FLOOR));
    let last = restored(&old, 2 * FLOOR);
    set_configs(&mut old, &[("retention.ms", "30")]);
    let outdated = ClusterImage::clone(&old.image);
    set_configs(&mut old, &[("retention.ms", "-1")]);
    let between = restored(&old, FLOOR);
    // The controllers of the first restore agreed with broker 2, so it has dropped the topic from that image.
    let mut agreed = ClusterImage::clone(&old.image);
    agreed.remove_topic(topic_id(1));

    let holdings = BrokerHoldings::from_images(vec![
        (BrokerId(1), outdated),
        (BrokerId(2), agreed),
        (BrokerId(2), ClusterImage::clone(&between.image)),
    ]);
    let found = find_forgotten_topics(&last.image, &holdings);
    assert_eq!(found.len(), 1);
    let plan = found[0].plan_recovery(&last.image, &holdings, "t1", false);
    assert_eq!(plan.configs, configs(&[("retention.ms", "-1")]));
}
