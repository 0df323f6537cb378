//! The events of commands, as they are applied.

use chronik_controller_fixtures::{broker_ids, configs, gateway, topic_id};
use chronik_types::cluster_image::{ClusterSettings, DrainMode, Partition, ReassignmentCause};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::BrokerId;
use chronik_types::resource_configs::{ResourceEntry, ResourceKind};

use super::*;
use crate::apply::apply_with_observer;
use crate::command::PartitionAtEpoch;
use crate::command::decision::OperatorDecision;
use crate::command::{
    BrokerSession, Command, PartitionReport, ReassignmentChange, ReportPartitions, SetTopicConfigs,
    TopicPlan,
};
use crate::state::{MetadataState, PendingRestore};
use crate::testing::registration;

struct History(MetadataState);

impl History {
    /// Three brokers, and the topic `t1` with 100 partitions on the first two.
    fn new() -> Self {
        let mut history = Self(MetadataState::default());
        for id in 1..=3 {
            history.check(
                register(id, 1, 1),
                &format!("broker {id} joined at b{id}:1"),
            );
        }
        history.check(
            create(1..2),
            "topic 't1' was created with 100 partitions of 2 replicas",
        );
        history.check(history.report(0..100), "");
        history
    }

    fn apply(&mut self, command: Command) -> Vec<String> {
        let mut events = Vec::new();
        apply_with_observer(&mut self.0, command, &mut |state, change, outcome| {
            events = derive_events(state, change, outcome, 0)
        });
        events.into_iter().map(|event| event.message).collect()
    }

    #[track_caller]
    fn check(&mut self, command: Command, expected: &str) {
        assert_eq!(self.apply(command).join("\n"), expected);
    }

    fn partitions(&self) -> Vec<Partition> {
        self.0.image.topics[&topic_id(1)]
            .partitions
            .iter()
            .cloned()
            .collect()
    }

    fn session(&self) -> BrokerSession {
        let broker_id = BrokerId(1);
        BrokerSession {
            broker_id,
            broker_epoch: self.0.image.brokers[&broker_id].broker_epoch,
        }
    }

    /// Broker 1 leads these partitions, and all their replicas have caught up.
    fn report(&self, range: std::ops::Range<usize>) -> Command {
        let partitions = self.partitions();
        let reports = partitions[range].iter().map(|one| PartitionReport {
            raft_group_id: one.raft_group_id,
            leader_epoch: LeaderEpoch(1),
            partition_epoch: one.partition_epoch,
            caught_up: one.brokers().collect(),
            voters: one.target_replicas(),
        });
        Command::ReportPartitions(ReportPartitions {
            session: self.session(),
            reports: reports.collect(),
        })
    }
}

fn register(id: i32, incarnation: u128, storage: u128) -> Command {
    Command::RegisterBroker(registration(id, incarnation, storage))
}

fn create(ids: std::ops::Range<u128>) -> Command {
    let plan = |id| TopicPlan {
        topic_id: topic_id(id),
        name: format!("t{id}"),
        configs: configs(&[("a", "1"), ("b", "1")]),
        assignments: vec![broker_ids(&[1, 2]); 100],
        by_hand: false,
    };
    Command::CreateTopics {
        topics: ids.map(plan).collect(),
    }
}

fn moves(indexes: &[i32], target: Option<&[i32]>) -> Command {
    let changes = indexes.iter().map(|index| ReassignmentChange {
        topic_id: topic_id(1),
        partition: (*index).into(),
        target: target.map(broker_ids),
        cause: ReassignmentCause::Request,
        planned_from: None,
        keeps_replica_count: false,
    });
    Command::AlterReassignments {
        changes: changes.collect(),
    }
}

#[test]
fn a_members_death_is_one_event_whatever_it_holds() {
    let mut history = History::new();
    let fence = |history: &History| Command::FenceBrokers {
        brokers: vec![history.session()],
    };
    history.check(
        fence(&history),
        "broker 1 stopped or is unreachable; it holds 100 replicas",
    );
    history.check(fence(&history), "");
    history.check(register(1, 2, 1), "broker 1 is back");
    history.check(history.report(0..100), "");
    history.check(
        register(1, 3, 1),
        "broker 1 restarted before its session ended",
    );
    history.apply(fence(&history));
    history.check(
        register(1, 4, 2),
        "broker 1 is back with another data folder",
    );
    for (incarnation, expected) in [(1, "gateway g joined"), (1, ""), (2, "gateway g restarted")] {
        history.check(
            Command::RegisterGateway {
                gateway: gateway("g", incarnation),
            },
            expected,
        );
    }
}

#[test]
fn the_moves_of_a_topic_share_their_events() {
    let mut history = History::new();
    history.check(
        moves(&[0, 1], Some(&[1, 3])),
        "2 partitions of topic 't1' will move, on request",
    );
    history.check(
        moves(&[2], Some(&[1, 3])),
        "partition t1-2 will move to brokers 1,3, on request",
    );
    history.check(
        moves(&[2], None),
        "the move of partition t1-2 was cancelled",
    );
    history.check(
        moves(&[2], Some(&[2, 1])),
        "the replicas of partition t1-2 were reordered",
    );
    let partitions = history.partitions()[..2]
        .iter()
        .map(|one| PartitionAtEpoch::from_partition(topic_id(1), one))
        .collect();
    history.check(Command::ActivateReassignments { partitions }, "");
    history.check(history.report(0..1), "");
    history.check(history.report(1..2), "all moves of topic 't1' have ended");
}

#[test]
fn changes_by_operators_name_the_old_and_the_new_values() {
    let mut history = History::new();
    let change = Command::SetTopicConfigs(SetTopicConfigs {
        topic_id: topic_id(1),
        expected: configs(&[("a", "1"), ("b", "1")]),
        configs: configs(&[("a", "2"), ("c", "3")]),
    });
    history.check(
        change.clone(),
        "configs of topic 't1': a=2 (was 1), b removed (was 1), c=3",
    );
    // Refused, because the configs are no longer the expected ones.
    history.check(change, "");
    let settings = ClusterSettings {
        leader_balance_enable: false,
        ..Default::default()
    };
    history.check(
        Command::SetClusterSettings { settings },
        "cluster settings: leader_balance_enable=false (was true)",
    );
    let drain = Command::SetBrokerDrain {
        broker_id: BrokerId(3),
        drain: DrainMode::Leaders,
    };
    history.check(drain, "broker 3 is being drained of leadership");
    let decision = OperatorDecision::RaiseLevel(ClusterLevel::FLOOR);
    history.check(
        Command::Decide { decision },
        "the upgrade to cluster level 5 was finalized",
    );
    history.check(
        Command::DeleteTopics {
            topic_ids: vec![topic_id(1)],
            purges: true,
        },
        "topic 't1' was deleted",
    );
}

#[test]
fn a_large_change_makes_few_and_short_events() {
    let mut history = History::new();
    let created = history.apply(create(2..52));
    assert_eq!(
        created[SAME_KIND_MAX..],
        ["topic-created: 30 more in the same change"]
    );
    let group = ResourceEntry::with_value(ResourceKind::Group, "ü".repeat(16_000), 1);
    assert!(history.apply(Command::SetResourceConfigs(group))[0].len() <= MESSAGE_BYTES_MAX);
    history.0.pending_restore = Some(PendingRestore {
        backup_id: uuid::Uuid::nil(),
        backup_revision: 7,
    });
    history.check(
        Command::BeginAfterRestore { floor: 0 },
        "the controllers were restored from a backup of revision 7",
    );
}
