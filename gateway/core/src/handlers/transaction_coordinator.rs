//! Asks the coordinators of transactional ids: the leaders of their partitions of `__transaction_state`.
//!
//! Invariant: a request is sent again only if it was certainly not carried out. Otherwise a copy of it could end, join
//! or abort a later transaction of the same producer. Clients repeat their requests themselves.

use std::time::{Duration, Instant};

use chronik_client::rpc::TracedChannel;
use chronik_proto::v1;
use chronik_proto::v1::transactions_client::TransactionsClient;
use chronik_proto::v1::{GroupError, TransactionError};
use chronik_types::cluster_image::Partition;
use tokio::time::sleep;
use tonic::{Response, Status};
use tracing::debug;

use super::coordinator::{
    COORDINATOR_TIMEOUT, leader_changed_predicate, transaction_coordinator_partition,
    wait_unless_leader_replaced,
};
use crate::error::{ErrorCode, transaction_error};
use crate::leader_router::BrokerLink;
use crate::metadata_cache::CachedMetadata;
use crate::services::GatewayServices;

/// The protocol of clients that add partitions by requests of their own. Their producer epochs outlive transactions.
pub const TRANSACTION_VERSION_EXPLICIT_ADD: u32 = 0;
/// The protocol of KIP-890: a producer epoch ends with its transaction, and partitions are added at their first use.
pub const TRANSACTION_VERSION_EPOCH_BUMP: u32 = 2;

/// Most calls to one broker: the first response may only show its clock.
const CALLS_MAX: usize = 3;
/// How long partitions wait for the previous transaction to complete: Kafka's
/// add.partitions.to.txn.retry.backoff.max.ms.
const CONCURRENT_WAIT_MAX: Duration = Duration::from_millis(100);
/// The shortest delay that a timer can have.
const CONCURRENT_RETRY_MIN: Duration = Duration::from_millis(1);

/// What all responses about transactions have in common.
pub trait TransactionResponse {
    fn error(&self) -> TransactionError;
    /// The broker's clock; 0: the response does not show it.
    fn clock_ms(&self) -> i64;
}

impl TransactionResponse for v1::ProducerResponse {
    fn error(&self) -> TransactionError {
        self.error()
    }

    fn clock_ms(&self) -> i64 {
        self.clock_ms
    }
}

impl TransactionResponse for v1::AddPartitionsResponse {
    fn error(&self) -> TransactionError {
        self.error()
    }

    fn clock_ms(&self) -> i64 {
        self.clock_ms
    }
}

impl TransactionResponse for v1::DescribeTransactionsResponse {
    fn error(&self) -> TransactionError {
        let first = self.transactions.first();
        first.map_or(
            TransactionError::NotCoordinator,
            v1::TransactionDescription::error,
        )
    }

    fn clock_ms(&self) -> i64 {
        0
    }
}

impl TransactionResponse for v1::CommitTransactionOffsetsResponse {
    /// A broker that does not coordinate the group says so in every result.
    fn error(&self) -> TransactionError {
        let first = self.results.first().map(v1::OffsetCommitResult::error);
        match (self.error(), first) {
            (TransactionError::None, Some(GroupError::NotCoordinator)) => {
                TransactionError::NotCoordinator
            }
            (error, _) => error,
        }
    }

    fn clock_ms(&self) -> i64 {
        self.clock_ms
    }
}

/// The fields that all requests to coordinators have.
#[derive(Debug, Clone, Copy)]
pub struct CoordinatorRequestHeader {
    pub raft_group_id: u64,
    /// When the client's request reached this gateway, by the broker's clock.
    pub arrived_ms: i64,
}

/// Asks the leader of a partition of `__transaction_state` or `__consumer_offsets`. A broker that does not lead it has
/// done nothing, so the other replicas are asked as well. `arrived`: when the client's request reached this gateway.
pub async fn call_partition_leader<A, F>(
    services: &GatewayServices,
    partition: &Partition,
    arrived: Instant,
    call: impl Fn(TransactionsClient<TracedChannel>, CoordinatorRequestHeader) -> F,
) -> Result<A, ErrorCode>
where
    A: TransactionResponse,
    F: Future<Output = Result<Response<A>, Status>>,
{
    let mut refused = ErrorCode::CoordinatorNotAvailable;
    for link in services.router.replica_links(partition) {
        if !link.is_usable() {
            continue;
        }
        let called = call_with_clock_retry(&link, partition.raft_group_id.0, arrived, &call);
        let is_replaced = leader_changed_predicate(services, partition, link.broker_id);
        let response =
            wait_unless_leader_replaced(COORDINATOR_TIMEOUT, is_replaced, called).await??;
        match response.error() {
            TransactionError::None => return Ok(response),
            TransactionError::NotCoordinator => {
                services.router.start_leader_search(partition);
                refused = ErrorCode::NotCoordinator;
            }
            error => return Err(transaction_error(error)),
        }
    }
    Err(refused)
}

async fn call_with_clock_retry<A, F>(
    link: &BrokerLink,
    raft_group_id: u64,
    arrived: Instant,
    call: &impl Fn(TransactionsClient<TracedChannel>, CoordinatorRequestHeader) -> F,
) -> Result<A, ErrorCode>
where
    A: TransactionResponse,
    F: Future<Output = Result<Response<A>, Status>>,
{
    let mut calls = 0;
    loop {
        calls += 1;
        let arrived_ms = link.clock.estimate_time_ms(arrived).unwrap_or(0);
        let header = CoordinatorRequestHeader {
            raft_group_id,
            arrived_ms,
        };
        let sent = Instant::now();
        let response = match call(link.transactions_client(), header).await {
            Ok(response) => response.into_inner(),
            Err(status) => {
                debug!(
                    broker_id = link.broker_id.0,
                    why = status.message(),
                    "a call to the transaction service of a broker failed"
                );
                return Err(ErrorCode::CoordinatorNotAvailable);
            }
        };
        if response.clock_ms() > 0 {
            let received = Instant::now();
            link.clock
                .record_sample(response.clock_ms(), sent, received);
        }
        // Only a better knowledge of the broker's clock can change the response.
        let is_final =
            link.clock.estimate_time_ms(arrived).unwrap_or(0) == arrived_ms || calls == CALLS_MAX;
        if response.error() != TransactionError::Late || is_final {
            return Ok(response);
        }
    }
}

/// Has the coordinator add partitions to a transaction or, with `verify_only`, look for them. Returns those that were
/// looked for and are not in it.
///
/// A commit gets its response before its markers are written, so the next transaction of a busy producer always finds
/// the previous one incomplete. The gateway asks again, because clients would wait 20 ms or more before they do. The
/// coordinator may have stored the partitions before it returned that error. No copy of the request is under way then.
pub async fn add_or_verify_partitions(
    services: &GatewayServices,
    snapshot: &CachedMetadata,
    request: &v1::AddPartitionsRequest,
    arrived: Instant,
) -> Result<Vec<v1::TopicPartitions>, ErrorCode> {
    let partition = transaction_coordinator_partition(snapshot, &request.transactional_id)?;
    let call = |mut client: TransactionsClient<TracedChannel>, header: CoordinatorRequestHeader| {
        let request = v1::AddPartitionsRequest {
            raft_group_id: header.raft_group_id,
            arrived_ms: header.arrived_ms,
            image_revision: snapshot.image.revision,
            ..request.clone()
        };
        async move { client.add_partitions(request).await }
    };
    let began = Instant::now();
    loop {
        let response = call_partition_leader(services, &partition, arrived, call).await;
        let is_early = matches!(response, Err(ErrorCode::ConcurrentTransactions));
        match concurrent_retry_delay(began.elapsed()) {
            Some(delay) if is_early && !request.verify_only => sleep(delay).await,
            _ => return response.map(|response| response.missing),
        }
    }
}

/// The delay before the coordinator is asked again; `None` if the client gets the error. Markers mostly take a few
/// milliseconds. The delay grows with the time waited, so that slow ones cause few requests.
fn concurrent_retry_delay(waited: Duration) -> Option<Duration> {
    (waited < CONCURRENT_WAIT_MAX).then(|| CONCURRENT_RETRY_MIN.max(waited / 4))
}

/// What a coordinator has to do before a partition takes part in a transaction. That depends on the version of the
/// client's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfirmationMode {
    /// Add the partition (KIP-890).
    Add,
    /// Verify that the client has added it. `missing` is the error if it has not.
    Verify { missing: ErrorCode },
}

impl ConfirmationMode {
    /// `adds_from`: first version of an API whose requests add partitions themselves. The version before it is the
    /// first one whose clients expect TRANSACTION_ABORTABLE.
    pub fn for_version(version: i16, adds_from: i16) -> ConfirmationMode {
        let missing = match version + 1 >= adds_from {
            true => ErrorCode::TransactionAbortable,
            false => ErrorCode::InvalidTxnState,
        };
        match version >= adds_from {
            true => ConfirmationMode::Add,
            false => ConfirmationMode::Verify { missing },
        }
    }

    /// What the partition's leader gets after the coordinator has agreed. `last_marker` is what the leader reported.
    pub fn confirmation(self, last_marker: i64) -> v1::TransactionConfirmation {
        let last_marker = match self {
            ConfirmationMode::Add => None,
            ConfirmationMode::Verify { .. } => Some(last_marker),
        };
        v1::TransactionConfirmation { last_marker }
    }
}

/// Has the coordinator confirm that partitions are part of a transaction. Returns those that are not.
pub async fn confirm_partitions(
    services: &GatewayServices,
    snapshot: &CachedMetadata,
    mut request: v1::AddPartitionsRequest,
    mode: ConfirmationMode,
    arrived: Instant,
) -> Result<Vec<v1::TopicPartitions>, ErrorCode> {
    let adds = mode == ConfirmationMode::Add;
    request.verify_only = !adds;
    request.transaction_version = match adds {
        true => TRANSACTION_VERSION_EPOCH_BUMP,
        false => TRANSACTION_VERSION_EXPLICIT_ADD,
    };
    // A partition can be added late, because the epoch ends with the transaction. Else a request that had to wait for a
    // busy broker would be refused.
    let arrived = if adds { Instant::now() } else { arrived };
    match add_or_verify_partitions(services, snapshot, &request, arrived).await {
        // Clients do not expect the newer error here.
        Err(ErrorCode::ProducerFenced) => Err(ErrorCode::InvalidProducerEpoch),
        outcome => outcome,
    }
}

/// The error that clients before `since` know in place of PRODUCER_FENCED.
pub fn fenced_error_for_version(since: i16, version: i16, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if version < since => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complete_transaction_is_noticed_soon_and_with_few_requests() {
        let mut asked_at = vec![Duration::ZERO];
        let mut waited = Duration::ZERO;
        while let Some(delay) = concurrent_retry_delay(waited) {
            waited += delay;
            asked_at.push(waited);
        }
        for complete_ms in 1..=100 {
            let complete = Duration::from_millis(complete_ms);
            let noticed = asked_at.iter().find(|at| **at >= complete).unwrap();
            assert!(*noticed <= complete * 5 / 4, "{asked_at:?}");
        }
        assert!(asked_at.len() <= 20, "{asked_at:?}");
    }
}
