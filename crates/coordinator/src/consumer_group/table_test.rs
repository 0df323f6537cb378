//! Tests of consumer and share groups without I/O. This file has the coordinator under test; partitions are written as
//! `t0 t1 u0`.

mod acl_test;
mod consumer_test;
mod conversion_test;
mod random_test;
mod recovery_test;
mod removal_test;
mod share_test;
mod simulation_test;
mod size_test;

use chronik_proto::v1;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::offset::Offset;
use tokio::sync::oneshot;
use uuid::Uuid;

use super::assigned::GroupKind;
use super::assigned::member::{AssignedPartitions, TopicIdAndPartition};
use super::classic::{ClassicJoinRequest, ClassicResponse, ClassicSyncRequest};
use super::cluster_view::{GroupClusterView, image_after, image_with_topics};
use super::consumer_protocol::{ConsumerAssignment, PartitionsByTopicName, encode_subscription};
use super::table::{
    CallerMembership, CoordinatedGroup, GroupHeartbeatRequest, GroupHeartbeatResponse, GroupTable,
    OffsetCommit,
};
use super::{GroupConfig, GroupError};
use crate::runtime::{CoordinatorStateMachine, CoordinatorStep, StepHarness};
use crate::testing::groups::{join, leaving_member, outside, topic_partitions};

const SESSION: Duration = Duration::from_secs(45);

/// Has the group `g`. A topic's name is one letter, which is also its id.
struct Coordinator {
    table: GroupTable,
    log: StepHarness,
    config: Arc<GroupConfig>,
    view: Arc<ArcSwap<GroupClusterView>>,
}

impl Coordinator {
    /// With the topic `t` of four partitions. Each change is assigned at once.
    fn new() -> Coordinator {
        Coordinator::with(|config| {
            config.consumer_assignment_interval_ms = 0;
            config.share_assignment_interval_ms = 0;
        })
    }

    fn with(change: impl FnOnce(&mut GroupConfig)) -> Coordinator {
        let mut config = GroupConfig {
            initial_rebalance_delay_ms: 0,
            ..GroupConfig::default()
        };
        change(&mut config);
        let (config, view) = (
            Arc::new(config),
            Arc::<ArcSwap<GroupClusterView>>::default(),
        );
        let table = GroupTable::new(config.clone(), view.clone());
        let mut coordinator = Coordinator {
            table,
            log: StepHarness::default(),
            config,
            view,
        };
        coordinator.log.now.wall_ms = 1_000_000;
        coordinator.log.now.monotonic = Duration::from_secs(1_000);
        coordinator.table.on_loaded(coordinator.log.now);
        coordinator.set_topics(&[("t", 4)]);
        coordinator
    }

    fn set_topics(&mut self, topics: &[(&str, i32)]) {
        let topics: Vec<_> = topics
            .iter()
            .map(|(name, count)| (*name, topic_id(name).0.as_u128(), *count))
            .collect();
        let image = image_after(&self.view.load().image, &topics);
        self.set_image(image);
    }

    fn set_image(&mut self, image: ClusterImage) {
        let next = self
            .view
            .load()
            .with_image(Arc::new(image), self.log.now.wall_ms);
        self.view.store(Arc::new(next));
        self.wait(Duration::ZERO);
    }

    fn run<A>(
        &mut self,
        request: impl FnOnce(&mut GroupTable, &mut CoordinatorStep<'_>) -> A,
    ) -> A {
        self.log.step(|step| request(&mut self.table, step))
    }

    fn wait(&mut self, time: Duration) {
        self.log.advance(&mut self.table, time);
    }

    fn fail_over(&mut self) {
        self.fail_over_compacted(self.log.records.len(), false);
    }

    /// Another broker loads the log, whose first records were compacted.
    fn fail_over_compacted(&mut self, clean_count: usize, drops_tombstones: bool) {
        let mut later = HashSet::new();
        let clean = self.log.records.drain(..clean_count).rev();
        let mut kept: Vec<_> = clean
            .filter(|record| later.insert(record.key.clone()))
            .collect();
        kept.retain(|record| record.value.is_some() || !drops_tombstones);
        self.log.records.splice(..0, kept.into_iter().rev());
        self.table = GroupTable::new(self.config.clone(), self.view.clone());
        for (offset, record) in (0..).zip(&self.log.records) {
            self.table.replay(record, Offset(offset));
        }
        self.table.on_loaded(self.log.now);
    }

    fn send(
        &mut self,
        kind: GroupKind,
        request: &GroupHeartbeatRequest,
    ) -> Result<GroupHeartbeatResponse, GroupError> {
        self.run(|table, step| table.assigned_group_heartbeat(step, "g", kind, request))
    }

    /// A consumer's heartbeat. The response is `epoch`, or `epoch: partitions`.
    fn ask(&mut self, request: GroupHeartbeatRequest) -> Result<String, GroupError> {
        self.send(GroupKind::Consumer, &request).map(shown)
    }

    #[track_caller]
    fn check(&mut self, request: GroupHeartbeatRequest, expected: &str) {
        assert_eq!(self.ask(request).as_deref(), Ok(expected));
    }

    #[track_caller]
    fn check_refused(&mut self, request: GroupHeartbeatRequest, expected: GroupError) {
        assert_eq!(self.ask(request), Err(expected));
    }

    fn state(&self) -> String {
        match self.table.get("g") {
            Some(CoordinatedGroup::Assigned(group)) => {
                format!("{:?} {} {}", group.kind, group.state(), group.members.len())
            }
            Some(CoordinatedGroup::Classic(group)) => format!(
                "Classic {} {}",
                group.state().name(),
                group.describe_members().len()
            ),
            None => "none".to_owned(),
        }
    }

    fn commit(&mut self, who: &CallerMembership, partition: &str) -> Result<(), GroupError> {
        let commits = partitions(partition)
            .into_iter()
            .map(|(topic, partition)| OffsetCommit {
                topic: topic_name(topic),
                topic_id: topic.0,
                partition,
                offset: 7,
                leader_epoch: -1,
                metadata: String::new(),
            });
        self.run(|table, step| table.commit(step, "g", who, commits.collect(), None))?[0]
    }

    fn offset_count(&self) -> usize {
        self.table
            .fetch_offsets("g", &outside(), None)
            .unwrap()
            .len()
    }

    /// A JoinGroup with the member id `id`, which is asked for unless it `is_known`.
    fn begin_join(
        &mut self,
        id: &str,
        is_known: bool,
        owned: &AssignedPartitions,
    ) -> oneshot::Receiver<ClassicResponse> {
        let request = ClassicJoinRequest {
            protocols: vec![(
                "range".to_owned(),
                encode_subscription(&["t"], &with_names(owned)),
            )],
            ..join(if is_known { id } else { "" }, id)
        };
        let (waiter, reply) = oneshot::channel();
        self.run(|table, step| table.join(step, "g", request, waiter));
        reply
    }

    fn begin_sync(
        &mut self,
        joined: &v1::JoinGroupResponse,
        assignments: Vec<(String, AssignedPartitions)>,
    ) -> oneshot::Receiver<ClassicResponse> {
        let encode = |(id, partitions)| {
            (
                id,
                ConsumerAssignment::encode(&with_names(&partitions), Default::default()),
            )
        };
        let request = ClassicSyncRequest {
            generation: joined.generation,
            member_id: joined.member_id.clone(),
            assignments: assignments.into_iter().map(encode).collect(),
            ..ClassicSyncRequest::default()
        };
        let (waiter, reply) = oneshot::channel();
        self.run(|table, step| table.sync(step, "g", request, waiter));
        reply
    }

    fn classic_heartbeat(&mut self, id: &str, generation: i32) -> Result<(), GroupError> {
        self.run(|table, step| table.heartbeat(step, "g", &member(id, generation)))
    }
}

fn topic_id(name: &str) -> TopicId {
    TopicId(Uuid::from_u128(name.as_bytes()[0].into()))
}

fn topic_name(id: TopicId) -> String {
    char::from(id.0.as_bytes()[15]).to_string()
}

fn partition(text: &str) -> TopicIdAndPartition {
    (topic_id(text), text[1..].parse().unwrap())
}

fn partitions(text: &str) -> AssignedPartitions {
    text.split_whitespace().map(partition).collect()
}

fn with_names(partitions: &AssignedPartitions) -> PartitionsByTopicName {
    partitions
        .iter()
        .map(|(topic, index)| (topic_name(*topic), vec![*index]))
        .collect()
}

fn with_ids(topics: PartitionsByTopicName) -> AssignedPartitions {
    let each = |(name, indexes): (String, Vec<i32>)| {
        indexes
            .into_iter()
            .map(move |index| (topic_id(&name), index))
    };
    topics.into_iter().flat_map(each).collect()
}

fn shown(response: GroupHeartbeatResponse) -> String {
    let each = |(topic, index): &TopicIdAndPartition| format!(" {}{index}", topic_name(*topic));
    match response.assignment {
        Some(assignment) => format!(
            "{}:{}",
            response.member_epoch,
            assignment.iter().map(each).collect::<String>()
        ),
        None => response.member_epoch.to_string(),
    }
}

/// The first heartbeat of a member that subscribes to `t`.
fn joins(id: &str) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        rebalance_timeout_ms: Some(10_000),
        topics: Some(["t".to_owned()].into()),
        ..owns(id, 0, "")
    }
}

fn beat(id: &str, member_epoch: i32) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        member_id: id.to_owned(),
        member_epoch,
        ..GroupHeartbeatRequest::default()
    }
}

fn owns(id: &str, member_epoch: i32, owned: &str) -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        owned: Some(partitions(owned)),
        ..beat(id, member_epoch)
    }
}

fn member(id: &str, generation: i32) -> CallerMembership {
    CallerMembership {
        generation,
        member_id: id.to_owned(),
        group_instance_id: None,
        supports_member_epochs: true,
    }
}
