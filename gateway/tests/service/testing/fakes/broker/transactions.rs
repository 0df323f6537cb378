//! A fake broker's `Transactions` service: a coordinator that accepts everything, except for the errors that a test
//! sets. It has a clock of its own, and refuses requests without a time as real brokers do.

use std::collections::{HashMap, VecDeque};

use chronik_proto::v1::{self, GroupError, TransactionError};
use tonic::{Request, Response};

use super::BrokerService;
use crate::testing::fakes::RpcResult;

/// What the fake coordinator was asked, and what it returns.
#[derive(Default)]
pub struct Coordinator {
    /// Errors of the next requests, apart from those that only need the time.
    pub errors: VecDeque<TransactionError>,
    /// The partitions of the transaction: what was added, with the request's version.
    pub added: Vec<(v1::TopicPartitions, u32)>,
    pub verified: usize,
    /// The transactional ids that have a producer id.
    pub producer_ids: HashMap<String, i64>,
    /// Some: heartbeats, lists of groups and ends of transactions get no response, and are counted.
    pub unanswered: Option<usize>,
    pub ended: Vec<v1::EndTransactionRequest>,
    pub committed: Vec<v1::CommitTransactionOffsetsRequest>,
}

/// The fake broker's clock.
pub const CLOCK_MS: i64 = 1_000_000;

impl BrokerService {
    pub(super) async fn hang_if_frozen(&self) {
        match &mut self.state.coordinator.lock().unanswered {
            Some(count) => *count += 1,
            None => return,
        }
        std::future::pending().await
    }

    /// The error of a request that arrived at this time.
    fn refusal(&self, arrived_ms: i64) -> TransactionError {
        if arrived_ms < CLOCK_MS - 60_000 {
            return TransactionError::Late;
        }
        let mut coordinator = self.state.coordinator.lock();
        let next = coordinator.errors.pop_front();
        next.unwrap_or(TransactionError::None)
    }
}

#[tonic::async_trait]
impl v1::transactions_server::Transactions for BrokerService {
    async fn init_producer(
        &self,
        request: Request<v1::InitProducerRequest>,
    ) -> RpcResult<v1::ProducerResponse> {
        let request = request.into_inner();
        let mut error = self.refusal(request.arrived_ms);
        let known = &mut self.state.coordinator.lock().producer_ids;
        if request.new_producer_id >= 0 {
            known.insert(request.transactional_id.clone(), request.new_producer_id);
        }
        let own = Some(request.producer_id).filter(|id| *id >= 0);
        let producer_id = own.or(known.get(&request.transactional_id).copied());
        if error == TransactionError::None && producer_id.is_none() {
            error = TransactionError::InvalidRequest;
        }
        Ok(Response::new(v1::ProducerResponse {
            error: error.into(),
            clock_ms: CLOCK_MS,
            producer_id: producer_id.unwrap_or(-1),
            producer_epoch: request.producer_epoch + 1,
        }))
    }

    async fn add_partitions(
        &self,
        request: Request<v1::AddPartitionsRequest>,
    ) -> RpcResult<v1::AddPartitionsResponse> {
        let request = request.into_inner();
        let error = self.refusal(request.arrived_ms);
        let mut missing = Vec::new();
        if error == TransactionError::None {
            let mut coordinator = self.state.coordinator.lock();
            if request.verify_only {
                coordinator.verified += 1;
                let added = &coordinator.added;
                let is_missing =
                    |topic: &v1::TopicPartitions| !added.iter().any(|(known, _)| known == topic);
                missing.extend(request.topics.into_iter().filter(is_missing));
            } else {
                let version = request.transaction_version;
                let added = request.topics.into_iter().map(|topic| (topic, version));
                coordinator.added.extend(added);
            }
        }
        Ok(Response::new(v1::AddPartitionsResponse {
            error: error.into(),
            clock_ms: CLOCK_MS,
            missing,
        }))
    }

    async fn end_transaction(
        &self,
        request: Request<v1::EndTransactionRequest>,
    ) -> RpcResult<v1::ProducerResponse> {
        let request = request.into_inner();
        self.hang_if_frozen().await;
        let error = self.refusal(request.arrived_ms);
        let response = v1::ProducerResponse {
            error: error.into(),
            clock_ms: CLOCK_MS,
            producer_id: request.producer_id,
            producer_epoch: request.producer_epoch + 1,
        };
        if error == TransactionError::None {
            let mut coordinator = self.state.coordinator.lock();
            coordinator.ended.push(request);
        }
        Ok(Response::new(response))
    }

    async fn describe_transactions(
        &self,
        request: Request<v1::DescribeTransactionsRequest>,
    ) -> RpcResult<v1::DescribeTransactionsResponse> {
        let ids = request.into_inner().transactional_ids.into_iter();
        let transactions = ids.map(|transactional_id| match &*transactional_id {
            "missing" => v1::TransactionDescription {
                error: TransactionError::UnknownId.into(),
                transactional_id,
                ..Default::default()
            },
            _ => described(transactional_id),
        });
        Ok(Response::new(v1::DescribeTransactionsResponse {
            transactions: transactions.collect(),
        }))
    }

    async fn list_transactions(
        &self,
        _: Request<v1::ListTransactionsRequest>,
    ) -> RpcResult<v1::ListTransactionsResponse> {
        Ok(Response::new(v1::ListTransactionsResponse {
            error: 0,
            transactions: vec![described(format!("id-of-{}", self.broker_id))],
            clock_ms: CLOCK_MS,
        }))
    }

    async fn commit_offsets(
        &self,
        request: Request<v1::CommitTransactionOffsetsRequest>,
    ) -> RpcResult<v1::CommitTransactionOffsetsResponse> {
        let request = request.into_inner();
        let error = self.refusal(request.arrived_ms);
        let result = match request.confirmation {
            Some(_) => GroupError::None,
            None => GroupError::TransactionUnconfirmed,
        };
        let mut response = v1::CommitTransactionOffsetsResponse {
            error: error.into(),
            clock_ms: CLOCK_MS,
            results: Vec::new(),
            last_marker: 17,
        };
        if error == TransactionError::None {
            let results = request.offsets.iter().map(|offset| v1::OffsetCommitResult {
                topic: offset.topic.clone(),
                partition: offset.partition,
                error: result.into(),
            });
            response.results = results.collect();
            let mut coordinator = self.state.coordinator.lock();
            coordinator.committed.push(request);
        }
        Ok(Response::new(response))
    }
}

fn described(transactional_id: String) -> v1::TransactionDescription {
    v1::TransactionDescription {
        error: 0,
        transactional_id,
        state: "Ongoing".to_owned(),
        timeout_ms: 60_000,
        started_ms: CLOCK_MS - 5000,
        producer_id: 7,
        producer_epoch: 3,
        topics: vec![v1::TopicPartitions {
            topic: "t".to_owned(),
            partitions: vec![0, 2],
        }],
    }
}
