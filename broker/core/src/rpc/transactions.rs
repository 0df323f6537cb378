//! The gRPC service `Transactions`: passes gateways' requests to the coordinators of transactions and consumer groups.
//!
//! Invariant: a request that reached its gateway too long ago is not carried out. Its client may have abandoned it and
//! started another transaction.

use std::sync::Arc;

use chronik_broker_replication::rpc::data::produce::confirmation_from_wire;
use chronik_coordinator::consumer_group::table::CallerMembership;
use chronik_coordinator::consumer_group::{GroupCoordinators, GroupError};
use chronik_coordinator::runtime::{CoordinatorError, ProducerTransaction, TransactionRefusal};
use chronik_coordinator::transactions::add_partitions::AddPartitionsCommand;
use chronik_coordinator::transactions::coordinators::{
    TransactionCoordinator, TransactionDescription,
};
use chronik_coordinator::transactions::end::EndTransactionCommand;
use chronik_coordinator::transactions::init_producer::InitProducerCommand;
use chronik_coordinator::transactions::transaction::{
    ProducerIdAndEpoch, TransactionMetadata, TransactionPartitions,
};
use chronik_coordinator::transactions::{TransactionCoordinators, TransactionError};
use chronik_proto::v1;
use chronik_proto::v1::transactions_server::Transactions as Service;
use chronik_telemetry::rpc::start_server_span;
use chronik_types::clock::now_ms;
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::{ProducerId, RaftGroupId};
use futures::future::join_all;
use tonic::{Request, Response, Status};

use super::groups::{group_error_code, offset_commit_from_wire};

/// Below the time after which clients repeat a request (30 s in Apache Kafka's), together with the time that a response
/// may take.
const AGE_MAX_MS: i64 = 20_000;
/// A gateway's estimate of the clock is further ahead only if the broker has restarted or its machine was suspended.
const AHEAD_MAX_MS: i64 = 1_000;

/// Serves all coordinators of this broker.
#[derive(Clone)]
pub struct TransactionsService {
    transactions: Arc<TransactionCoordinators>,
    groups: Arc<GroupCoordinators>,
}

impl TransactionsService {
    pub fn new(
        transactions: Arc<TransactionCoordinators>,
        groups: Arc<GroupCoordinators>,
    ) -> TransactionsService {
        TransactionsService {
            transactions,
            groups,
        }
    }

    fn coordinator(&self, raft_group_id: u64) -> Result<TransactionCoordinator, TransactionError> {
        let found = self.transactions.get(RaftGroupId(raft_group_id));
        found.ok_or_else(|| CoordinatorError::NotCoordinator.into())
    }

    /// The coordinator, if it leads and the request is not late.
    fn coordinator_unless_late(
        &self,
        raft_group_id: u64,
        arrived_ms: i64,
    ) -> Result<TransactionCoordinator, TransactionError> {
        let coordinator = self.coordinator(raft_group_id)?;
        coordinator.check_leading()?;
        if self.is_request_late(arrived_ms) {
            return Err(TransactionError::Late);
        }
        Ok(coordinator)
    }

    /// Whether the client may have abandoned a request that reached its gateway at that time. 0 means that the gateway
    /// had no estimate of the time.
    fn is_request_late(&self, arrived_ms: i64) -> bool {
        let age_ms = self.transactions.clock_ms().saturating_sub(arrived_ms);
        arrived_ms <= 0 || !(-AHEAD_MAX_MS..=AGE_MAX_MS).contains(&age_ms)
    }

    async fn try_init_producer(
        &self,
        wire: v1::InitProducerRequest,
    ) -> Result<ProducerIdAndEpoch, TransactionError> {
        let current = match (wire.producer_id, wire.producer_epoch) {
            (-1, -1) => None,
            (-1, _) | (_, -1) => return Err(TransactionError::InvalidRequest),
            (id, epoch) => Some(producer_from_wire(id, epoch)?),
        };
        let request = InitProducerCommand {
            transactional_id: wire.transactional_id.clone(),
            timeout_ms: wire.timeout_ms,
            current,
            new_producer_id: ProducerId(wire.new_producer_id),
        };
        self.coordinator_unless_late(wire.raft_group_id, wire.arrived_ms)?
            .decide(&wire.transactional_id, move |table, now_ms| {
                table.init_producer(&request, now_ms)
            })
            .await
    }

    async fn try_add_partitions(
        &self,
        wire: v1::AddPartitionsRequest,
    ) -> Result<TransactionPartitions, TransactionError> {
        let request = AddPartitionsCommand {
            transactional_id: wire.transactional_id,
            producer: producer_from_wire(wire.producer_id, wire.producer_epoch)?,
            partitions: partitions_from_wire(wire.topics),
            verify_only: wire.verify_only,
            version: wire.transaction_version,
            image_revision: wire.image_revision,
        };
        let coordinator = self.coordinator_unless_late(wire.raft_group_id, wire.arrived_ms)?;
        let marked = coordinator.wait_for_markers(&request).await;
        // The request may have become late while it waited.
        if self.is_request_late(wire.arrived_ms) {
            return Err(TransactionError::Late);
        }
        coordinator.add_or_verify_partitions(request, marked).await
    }

    async fn try_end_transaction(
        &self,
        wire: v1::EndTransactionRequest,
    ) -> Result<ProducerIdAndEpoch, TransactionError> {
        let request = EndTransactionCommand {
            transactional_id: wire.transactional_id.clone(),
            producer: producer_from_wire(wire.producer_id, wire.producer_epoch)?,
            is_commit: wire.commit,
            version: wire.transaction_version,
            new_producer_id: ProducerId(wire.new_producer_id),
            arrived_ms: wire.arrived_ms,
        };
        self.coordinator_unless_late(wire.raft_group_id, wire.arrived_ms)?
            .decide(&wire.transactional_id, move |table, now_ms| {
                table.end_txn(&request, now_ms)
            })
            .await
    }

    async fn try_commit_offsets(
        &self,
        wire: v1::CommitTransactionOffsetsRequest,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let producer = producer_from_wire(wire.producer_id, wire.producer_epoch);
        let producer = producer.map_err(|_| TransactionRefusal::InvalidProducerEpoch)?;
        let transaction = ProducerTransaction {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            confirmation: wire.confirmation.as_ref().map(confirmation_from_wire),
        };
        let caller = CallerMembership {
            generation: wire.generation,
            member_id: wire.member_id,
            group_instance_id: wire.group_instance_id,
            supports_member_epochs: false,
        };
        let offsets = wire
            .offsets
            .into_iter()
            .map(offset_commit_from_wire)
            .collect();
        let coordinator = self.groups.get(RaftGroupId(wire.raft_group_id));
        let coordinator = coordinator.ok_or(GroupError::NotCoordinator)?;
        coordinator
            .commit_with_transaction(&wire.consumer_group, &caller, offsets, transaction)
            .await
    }
}

#[tonic::async_trait]
impl Service for TransactionsService {
    async fn init_producer(
        &self,
        mut request: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::ProducerResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.init_producer");
        let outcome = self.try_init_producer(request.into_inner()).await;
        Ok(Response::new(producer_result_to_wire(
            outcome,
            self.transactions.clock_ms(),
        )))
    }

    async fn add_partitions(
        &self,
        mut request: Request<v1::AddPartitionsRequest>,
    ) -> Result<Response<v1::AddPartitionsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.add_partitions");
        let outcome = self.try_add_partitions(request.into_inner()).await;
        Ok(Response::new(v1::AddPartitionsResponse {
            error: error_code(&outcome),
            clock_ms: self.transactions.clock_ms(),
            missing: outcome.map(partitions_to_wire).unwrap_or_default(),
        }))
    }

    async fn end_transaction(
        &self,
        mut request: Request<v1::EndTransactionRequest>,
    ) -> Result<Response<v1::ProducerResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.end_transaction");
        let outcome = self.try_end_transaction(request.into_inner()).await;
        Ok(Response::new(producer_result_to_wire(
            outcome,
            self.transactions.clock_ms(),
        )))
    }

    async fn describe_transactions(
        &self,
        mut request: Request<v1::DescribeTransactionsRequest>,
    ) -> Result<Response<v1::DescribeTransactionsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.describe_transactions");
        let wire = request.into_inner();
        let coordinator = self.coordinator(wire.raft_group_id);
        let coordinator = &coordinator;
        let describe = |transactional_id: String| async move {
            let outcome = match coordinator {
                Ok(coordinator) => coordinator.describe(&transactional_id).await,
                Err(error) => Err(*error),
            };
            describe_result_to_wire(transactional_id, outcome)
        };
        let transactions = join_all(wire.transactional_ids.into_iter().map(describe)).await;
        Ok(Response::new(v1::DescribeTransactionsResponse {
            transactions,
        }))
    }

    async fn list_transactions(
        &self,
        mut request: Request<v1::ListTransactionsRequest>,
    ) -> Result<Response<v1::ListTransactionsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.list_transactions");
        let mut response = v1::ListTransactionsResponse::default();
        let coordinators = self.transactions.all();
        for listed in join_all(coordinators.iter().map(|(_, one)| one.list())).await {
            match listed {
                Ok(listed) => {
                    let listed = listed.into_iter();
                    response.transactions.extend(listed.map(|(id, one)| {
                        transaction_to_wire(id, &one, TransactionPartitions::new())
                    }));
                }
                // A partition that another broker leads is listed there.
                Err(CoordinatorError::NotCoordinator) => {}
                Err(_) => response.error = v1::TransactionError::Loading.into(),
            }
        }
        // The wall clock, for comparison with the start times.
        response.clock_ms = now_ms();
        Ok(Response::new(response))
    }

    async fn commit_offsets(
        &self,
        mut request: Request<v1::CommitTransactionOffsetsRequest>,
    ) -> Result<Response<v1::CommitTransactionOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.commit_transaction_offsets");
        let wire = request.into_inner();
        if self.is_request_late(wire.arrived_ms) {
            return Ok(Response::new(v1::CommitTransactionOffsetsResponse {
                error: v1::TransactionError::Late.into(),
                clock_ms: self.transactions.clock_ms(),
                ..Default::default()
            }));
        }
        let offsets = wire.offsets.iter();
        let names: Vec<_> = offsets.map(|o| (o.topic.clone(), o.partition)).collect();
        let outcomes = match self.try_commit_offsets(wire).await {
            Ok(outcomes) => outcomes,
            Err(error) => vec![Err(error); names.len()],
        };
        let last_marker = outcomes.iter().find_map(|outcome| match outcome {
            Err(GroupError::Transaction(TransactionRefusal::Unconfirmed { last_marker })) => {
                Some(last_marker.0)
            }
            _ => None,
        });
        let result = |((topic, partition), outcome)| v1::OffsetCommitResult {
            topic,
            partition,
            error: group_error_code(outcome),
        };
        Ok(Response::new(v1::CommitTransactionOffsetsResponse {
            error: v1::TransactionError::None.into(),
            clock_ms: self.transactions.clock_ms(),
            results: names.into_iter().zip(outcomes).map(result).collect(),
            last_marker: last_marker.unwrap_or(0),
        }))
    }
}

/// The one table that maps a coordinator's errors to the wire.
fn transaction_error_to_wire(error: TransactionError) -> v1::TransactionError {
    match error {
        TransactionError::Coordinator(error) => match error {
            CoordinatorError::NotCoordinator => v1::TransactionError::NotCoordinator,
            CoordinatorError::Loading => v1::TransactionError::Loading,
            CoordinatorError::Unavailable => v1::TransactionError::Unavailable,
            CoordinatorError::TooLarge { .. } => v1::TransactionError::TooLarge,
            CoordinatorError::Unknown => v1::TransactionError::TimedOut,
        },
        TransactionError::Late => v1::TransactionError::Late,
        TransactionError::InvalidRequest => v1::TransactionError::InvalidRequest,
        TransactionError::InvalidTimeout => v1::TransactionError::InvalidTimeout,
        TransactionError::Concurrent => v1::TransactionError::Concurrent,
        TransactionError::Fenced => v1::TransactionError::Fenced,
        TransactionError::InvalidProducerId => v1::TransactionError::InvalidProducerId,
        TransactionError::InvalidState => v1::TransactionError::InvalidState,
        TransactionError::UnknownId => v1::TransactionError::UnknownId,
    }
}

fn error_code<T>(outcome: &Result<T, TransactionError>) -> i32 {
    let error = outcome.as_ref().err().copied();
    error
        .map_or(v1::TransactionError::None, transaction_error_to_wire)
        .into()
}

fn producer_from_wire(id: i64, epoch: i32) -> Result<ProducerIdAndEpoch, TransactionError> {
    let epoch = i16::try_from(epoch).map_err(|_| TransactionError::InvalidRequest)?;
    match id >= 0 && epoch >= 0 {
        true => Ok(ProducerIdAndEpoch {
            id: ProducerId(id),
            epoch: ProducerEpoch(epoch),
        }),
        false => Err(TransactionError::InvalidRequest),
    }
}

fn partitions_from_wire(topics: Vec<v1::TopicPartitions>) -> TransactionPartitions {
    let mut partitions = TransactionPartitions::new();
    for topic in topics
        .into_iter()
        .filter(|topic| !topic.partitions.is_empty())
    {
        let known = partitions.entry(topic.topic).or_default();
        known.extend(topic.partitions);
    }
    partitions
}

fn partitions_to_wire(partitions: TransactionPartitions) -> Vec<v1::TopicPartitions> {
    let topics = partitions.into_iter();
    topics
        .map(|(topic, partitions)| v1::TopicPartitions {
            topic,
            partitions: partitions.into_iter().collect(),
        })
        .collect()
}

fn producer_result_to_wire(
    outcome: Result<ProducerIdAndEpoch, TransactionError>,
    clock_ms: i64,
) -> v1::ProducerResponse {
    let (producer_id, producer_epoch) = match &outcome {
        Ok(producer) => (producer.id.0, producer.epoch.0),
        Err(_) => (-1, -1),
    };
    v1::ProducerResponse {
        error: error_code(&outcome),
        clock_ms,
        producer_id,
        producer_epoch: producer_epoch.into(),
    }
}

fn describe_result_to_wire(
    transactional_id: String,
    outcome: Result<TransactionDescription, TransactionError>,
) -> v1::TransactionDescription {
    match outcome {
        Ok(described) => transaction_to_wire(
            transactional_id,
            &described.transaction,
            described.partitions,
        ),
        Err(error) => v1::TransactionDescription {
            error: transaction_error_to_wire(error).into(),
            transactional_id,
            started_ms: -1,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        },
    }
}

fn transaction_to_wire(
    transactional_id: String,
    transaction: &TransactionMetadata,
    partitions: TransactionPartitions,
) -> v1::TransactionDescription {
    v1::TransactionDescription {
        error: v1::TransactionError::None.into(),
        transactional_id,
        state: transaction.status.name().to_owned(),
        timeout_ms: transaction.timeout_ms,
        started_ms: transaction.started_ms,
        producer_id: transaction.producer.id.0,
        producer_epoch: transaction.producer.epoch.0.into(),
        topics: partitions_to_wire(partitions),
    }
}
