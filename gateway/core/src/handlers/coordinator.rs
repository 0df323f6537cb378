//! Finds the partitions that consumer groups and transactional ids belong to, and sends requests to the coordinators of
//! groups: the leaders of their partitions of `__consumer_offsets`.
//!
//! Invariant: a group or transactional id stays in its partition, because its state is there.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::call_error;
use chronik_client::rpc::TracedChannel;
use chronik_proto::v1::GroupError;
use chronik_proto::v1::groups_client::GroupsClient;
use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use futures::future::{Either, select};
use tokio::time::{Instant, sleep_until};
use tonic::{Response, Status};

use crate::error::{ErrorCode, group_call_error, group_error};
use crate::leader_router::BrokerLink;
use crate::metadata_cache::CachedMetadata;
use crate::services::GatewayServices;

/// Longest wait for a call that the coordinator responds to without waiting for other members.
pub const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a call that waits checks whether its broker is still the coordinator.
const REPLACED_CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub fn group_coordinator_partition(
    snapshot: &CachedMetadata,
    group: &str,
) -> Result<Partition, ErrorCode> {
    find_group_partition(snapshot, group).cloned()
}

fn find_group_partition<'a>(
    snapshot: &'a CachedMetadata,
    group: &str,
) -> Result<&'a Partition, ErrorCode> {
    if snapshot.image.is_restoring_offsets(group) {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    let partition = snapshot.image.group_coordinator_partition(group);
    partition.ok_or(ErrorCode::CoordinatorNotAvailable)
}

pub fn transaction_coordinator_partition(
    snapshot: &CachedMetadata,
    transactional_id: &str,
) -> Result<Partition, ErrorCode> {
    let partition = snapshot
        .image
        .transaction_coordinator_partition(transactional_id);
    partition.cloned().ok_or(ErrorCode::CoordinatorNotAvailable)
}

/// Like `call_coordinator`, for the service `Groups`.
pub async fn call_classic_coordinator<A, F>(
    services: &Arc<GatewayServices>,
    group: &str,
    wait: Duration,
    call: impl Fn(GroupsClient<TracedChannel>, u64) -> F,
    error_of: impl Fn(&A) -> GroupError,
) -> Result<A, ErrorCode>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let call = |link: &BrokerLink, raft_group_id| call(link.groups_client(), raft_group_id);
    call_coordinator(services, group, wait, call, error_of).await
}

/// Sends a request to the coordinator of a group. A broker that returns NOT_COORDINATOR has done nothing, so the
/// request then goes to the other replicas: the image may be out of date, or no controller may be up.
pub async fn call_coordinator<A, F>(
    services: &Arc<GatewayServices>,
    group: &str,
    wait: Duration,
    call: impl Fn(&BrokerLink, u64) -> F,
    error_of: impl Fn(&A) -> GroupError,
) -> Result<A, ErrorCode>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let snapshot = services.cache.load();
    let partition = find_group_partition(&snapshot, group)?;
    let mut refused = ErrorCode::CoordinatorNotAvailable;
    for link in services.router.replica_links(partition) {
        if !link.is_usable() {
            continue;
        }
        let called = call(&link, partition.raft_group_id.0);
        let is_replaced = leader_changed_predicate(services, partition, link.broker_id);
        let response = match wait_unless_leader_replaced(wait, is_replaced, called).await? {
            Ok(response) => response.into_inner(),
            Err(status) => return Err(group_call_error(&call_error(&status))),
        };
        if error_of(&response) != GroupError::NotCoordinator {
            return Ok(response);
        }
        services.router.start_leader_search(partition);
        refused = group_error(GroupError::NotCoordinator);
    }
    Err(refused)
}

/// Waits for a call, but not for a broker that hangs while another one has taken over. After an error, the outcome is
/// unknown.
pub async fn wait_unless_leader_replaced<T>(
    wait: Duration,
    is_replaced: impl Fn() -> bool + Sync,
    call: impl Future<Output = T>,
) -> Result<T, ErrorCode> {
    // The call is polled first.
    match select(pin!(call), pin!(until_leader_replaced(wait, &is_replaced))).await {
        Either::Left((response, _)) => Ok(response),
        Either::Right(_) => Err(ErrorCode::CoordinatorNotAvailable),
    }
}

/// Waits at most for `wait`. Outside `wait_unless_leader_replaced`, which is compiled for each call.
async fn until_leader_replaced(wait: Duration, is_replaced: &(dyn Fn() -> bool + Sync)) {
    let (deadline, mut was_replaced) = (Instant::now() + wait, false);
    loop {
        let check_at = Instant::now() + REPLACED_CHECK_INTERVAL;
        sleep_until(check_at.min(deadline)).await;
        if was_replaced || check_at >= deadline {
            return;
        }
        // A broker that hands over leadership in an orderly way gets one more interval to respond.
        was_replaced = is_replaced();
    }
}

/// For `wait_unless_leader_replaced`: whether the partition has got a new leader, other than the broker that was asked.
/// The one that is known already does not count, because that knowledge may be out of date.
pub fn leader_changed_predicate(
    services: &GatewayServices,
    partition: &Partition,
    called_broker: BrokerId,
) -> impl Fn() -> bool {
    let before = services.router.leader(partition);
    move || {
        let snapshot = services.cache.load();
        let leader = [CONSUMER_OFFSETS, TRANSACTION_STATE]
            .into_iter()
            .filter_map(|name| {
                snapshot
                    .image
                    .topic_by_name(name)?
                    .partition(partition.partition)
            })
            .find(|now| now.raft_group_id == partition.raft_group_id)
            .inspect(|now| services.router.probe_if_leader_silent(now))
            .and_then(|now| services.router.leader(now));
        leader != before && leader.is_some_and(|leader| leader.broker_id != called_broker)
    }
}

/// Like `leader_changed_predicate`, for a call to all coordinators that a broker has in a topic.
pub fn all_leaders_changed_predicate(
    services: &GatewayServices,
    topic: &str,
    called_broker: BrokerId,
) -> impl Fn() -> bool {
    let leads_any = move || {
        let snapshot = services.cache.load();
        let topic = snapshot.image.topic_by_name(topic);
        topic.is_some_and(|topic| {
            topic
                .partitions
                .iter()
                .any(|one| one.leader == Some(called_broker))
        })
    };
    let led_any = leads_any();
    move || led_any && !leads_any()
}
