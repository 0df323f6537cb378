//! Tests of the group coordinator over a log in memory. This file has the broker under test and its clients.

mod deletion_test;
mod leadership_test;
pub(super) mod transactions_test;
mod wire_test;
mod writes_test;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_types::id::RaftGroupId;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status};
use uuid::Uuid;

use super::classic::{Join, JoinRefused, Joined, JoinedMember, MemberDescription, Sync, Synced};
use super::consumer_protocol::subscription;
use super::table::{CallerMembership, Commit, FetchedOffset, Group, Outcomes};
use super::{ConsumerGroups, GroupConfig, GroupCoordinator, GroupError};
use crate::coordinator::memory_log::MemoryLog;
use crate::replicas::Replicas;
use crate::test_wait::{until, within};

const GROUP: RaftGroupId = RaftGroupId(7);

fn config() -> GroupConfig {
    GroupConfig {
        initial_rebalance_delay_ms: 0,
        session_timeout_min_ms: 50,
        ..GroupConfig::default()
    }
}

/// Offsets expire after a second.
fn short_retention() -> GroupConfig {
    GroupConfig {
        offsets_retention_seconds: 1,
        offsets_retention_check_interval_ms: 20,
        ..config()
    }
}

/// A broker with one partition of `__consumer_offsets`.
struct Broker {
    coordinators: Arc<ConsumerGroups>,
    log: MemoryLog,
}

impl Broker {
    fn start(log: MemoryLog, config: GroupConfig) -> Broker {
        let coordinators = Arc::new(ConsumerGroups::new(
            Replicas::new(),
            config,
            CancellationToken::new(),
        ));
        coordinators.start(GROUP, log.clone());
        Broker { coordinators, log }
    }

    /// A broker that leads a new log.
    async fn leading(config: GroupConfig) -> Broker {
        let broker = Broker::start(MemoryLog::new(), config);
        broker.lead(1).await;
        broker
    }

    async fn lead(&self, epoch: i32) {
        self.log.lead(epoch);
        self.wait_until_leading().await;
    }

    async fn wait_until_leading(&self) {
        until("it leads", || self.get().is_leading()).await;
    }

    fn get(&self) -> GroupCoordinator {
        self.coordinators.get(GROUP).unwrap()
    }

    /// A real replica steps down after an append with an unknown outcome. This one is elected again.
    async fn lead_again(&self, epoch: i32) {
        assert!(!self.get().is_leading());
        self.lead(epoch).await;
    }

    /// Moves the leadership to another broker, which is returned.
    async fn fail_over(&self, epoch: i32) -> Broker {
        self.log.follow();
        let next = Broker::start(self.log.replica(), config());
        next.lead(epoch).await;
        next
    }
}

#[derive(Debug, PartialEq)]
pub(super) struct Described {
    pub state: &'static str,
    pub members: Vec<MemberDescription>,
}

/// What tests see of the state, without waiting for the log.
impl GroupCoordinator {
    pub(super) fn is_leading(&self) -> bool {
        self.peek(|_| ()).is_ok()
    }

    /// Of a classic group.
    pub(super) fn describe(&self, id: &str) -> Result<Described, GroupError> {
        self.peek(|table| match table.get(id) {
            Some(Group::Classic(group)) => Ok(Described {
                state: group.state().name(),
                members: group.describe(),
            }),
            _ => Err(GroupError::UnknownGroup),
        })?
    }

    fn list(&self) -> Result<Vec<String>, GroupError> {
        self.peek(|table| table.iter().map(|(id, _)| id.to_owned()).collect())
    }

    pub(super) fn offsets(
        &self,
        id: &str,
        topics: Option<&[(String, Vec<i32>)]>,
    ) -> Result<Vec<FetchedOffset>, GroupError> {
        self.peek(|table| table.fetch_offsets(id, &outside(), topics))?
    }
}

pub(super) fn join(id: &str, new: &str) -> Join {
    Join {
        member_id: id.to_owned(),
        new_member_id: new.to_owned(),
        group_instance_id: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        session_timeout: Duration::from_secs(30),
        rebalance_timeout: Duration::from_secs(30),
        protocol_type: "consumer".to_owned(),
        protocols: vec![("range".to_owned(), Bytes::from(new.to_owned()))],
        require_known_member_id: false,
        supports_skip_assignment: true,
    }
}

fn commit(topic: &str, partition: i32, offset: i64) -> Commit {
    Commit {
        topic: topic.to_owned(),
        topic_id: Uuid::nil(),
        partition,
        offset,
        leader_epoch: 3,
        metadata: "m".to_owned(),
    }
}

pub(super) fn outside() -> CallerMembership {
    CallerMembership::outside()
}

pub(super) fn membership(joined: &Joined) -> CallerMembership {
    CallerMembership {
        generation: joined.generation,
        member_id: joined.member_id.clone(),
        ..outside()
    }
}

/// Commits offsets. The request as a whole has to be accepted.
pub(super) async fn commit_all(
    coordinator: &GroupCoordinator,
    group: &str,
    who: &CallerMembership,
    commits: Vec<Commit>,
) -> Outcomes {
    let outcomes = within(coordinator.commit(group, who, commits, None)).await;
    outcomes.unwrap()
}

async fn commit_one(coordinator: &GroupCoordinator, offset: i64) -> Result<(), GroupError> {
    let commits = vec![commit("t", 0, offset)];
    within(coordinator.commit("g", &outside(), commits, None)).await?[0]
}

fn committed(coordinator: &GroupCoordinator, group: &str) -> Vec<(String, i32, i64)> {
    let fetched = coordinator.offsets(group, None).unwrap();
    fetched
        .into_iter()
        .map(|f| (f.topic, f.partition, f.value.unwrap().offset))
        .collect()
}

/// A stable group with one member, which subscribes to `read`.
async fn reader(coordinator: &GroupCoordinator, protocol_type: &str) -> CallerMembership {
    let mut request = join("", "a");
    request.protocol_type = protocol_type.to_owned();
    request.protocols = vec![("range".to_owned(), subscription(&["read"], &Vec::new()))];
    let joined = within(coordinator.join("g", request)).await.unwrap();
    let sync = Sync {
        generation: joined.generation,
        member_id: joined.member_id.clone(),
        assignments: vec![(joined.member_id.clone(), Bytes::new())],
        ..Sync::default()
    };
    within(coordinator.sync("g", sync)).await.unwrap();
    membership(&joined)
}

async fn leave(coordinator: &GroupCoordinator, who: CallerMembership) {
    let members = [(who.member_id, None)];
    within(coordinator.leave("g", &members)).await.unwrap();
}

async fn until_expired(coordinator: &GroupCoordinator, group: &str) {
    let is_gone = || coordinator.describe(group) == Err(GroupError::UnknownGroup);
    until(&format!("the group {group} expires"), is_gone).await;
}

/// The response to a call of the gRPC service.
async fn response<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> T {
    within(call).await.unwrap().into_inner()
}

/// A client that joins until it is accepted, assigns if it leads, and returns its own assignment.
async fn member(coordinator: GroupCoordinator, name: String) -> (Joined, Synced) {
    let mut id = String::new();
    loop {
        let joined = match coordinator.join("g", join(&id, &name)).await {
            Ok(joined) => joined,
            Err(JoinRefused {
                error: GroupError::RebalanceInProgress,
                ..
            }) => continue,
            Err(other) => panic!("{other:?}"),
        };
        id = joined.member_id.clone();
        let assign = |m: &JoinedMember| (m.member_id.clone(), m.metadata.clone());
        let sync = Sync {
            generation: joined.generation,
            member_id: id.clone(),
            assignments: joined.members.iter().map(assign).collect(),
            ..Sync::default()
        };
        match coordinator.sync("g", sync).await {
            Ok(synced) => return (joined, synced),
            Err(GroupError::RebalanceInProgress | GroupError::IllegalGeneration) => {}
            Err(other) => panic!("{other:?}"),
        }
    }
}
