//! Calls to the coordinators of transactions.
//!
//! Invariant: an abort is sent again only if it was certainly not carried out.

use std::collections::HashMap;

use chronik_client::rpc;
use chronik_controller_core::broker_calls::{
    HIGH_WATERMARK, LivePartitionLeader, as_unknown_outcome, call_each_leader, conflict_error,
    offsets_for_timestamp,
};
use chronik_controller_core::controller::ControllerHandle;
use chronik_proto::v1::{self, TransactionError};
use chronik_rest::error::ApiError;
use chronik_rest_types::{TopicPartitions, Transaction};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::{ClusterImage, Partition, TRANSACTION_VERSION};
use chronik_types::topic_name::TRANSACTION_STATE;
use futures::future::{join_all, try_join_all};

use super::{ONGOING, PREPARE_ABORT, PREPARE_COMMIT, unknown_id_error};

/// The leader of one partition of `__transaction_state`.
pub struct TransactionCoordinatorClient {
    leader: LivePartitionLeader,
    raft_group_id: u64,
}

/// All transactional ids, and whether all coordinators responded.
pub async fn list_available_transactions(
    controller: &ControllerHandle,
    image: &ClusterImage,
) -> (Vec<Transaction>, bool) {
    let partitions = transaction_state_partitions(image);
    let calls = call_each_leader(controller, image, &partitions, |leader, _| async move {
        let mut client = rpc::transactions(leader.channel());
        let call = client.list_transactions(v1::ListTransactionsRequest {});
        let response = leader.await_response(call).await;
        (leader, response)
    });
    let (mut all, mut is_complete) = (Vec::new(), !image.cluster_id.is_empty());
    for (leader, response) in calls.await {
        is_complete &= response
            .as_ref()
            .is_ok_and(|response| response.error() == TransactionError::None);
        let response = response.unwrap_or_default();
        for one in response.transactions {
            // A replaced leader may still list its ids.
            let partition = image.transaction_coordinator_partition(&one.transactional_id);
            if partition.is_some_and(|partition| partition.leader == Some(leader.broker_id)) {
                all.push(Transaction {
                    topics: None,
                    ..to_transaction(one, &leader, response.clock_ms)
                });
            }
        }
    }
    // A broker leaves out the partitions that it no longer leads, without an error.
    is_complete = is_complete
        && offsets_for_timestamp(controller, image, &partitions, HIGH_WATERMARK)
            .await
            .len()
            == partitions.len();
    (all, is_complete)
}

/// Sets the topics of listed transactions, with one call to each coordinator that has open ones. Returns whether all
/// topics are known.
pub async fn fill_in_topics(
    controller: &ControllerHandle,
    image: &ClusterImage,
    listed: &mut [Transaction],
) -> bool {
    let mut open = HashMap::<_, (&Partition, Vec<&mut Transaction>)>::new();
    for one in listed.iter_mut() {
        if one.open_ms.is_none() {
            one.topics = Some(Vec::new());
        } else if let Some(partition) =
            image.transaction_coordinator_partition(&one.transactional_id)
        {
            let entry = open.entry(partition.raft_group_id);
            entry.or_insert((partition, Vec::new())).1.push(one);
        }
    }
    let mut calls = Vec::new();
    for (partition, transactions) in open.into_values() {
        if let Ok(coordinator) =
            TransactionCoordinatorClient::for_partition(controller, image, partition)
        {
            calls.push(coordinator.fill_in_topics(transactions));
        }
    }
    join_all(calls).await;
    listed.iter().all(|one| one.topics.is_some())
}

/// Like `list_available_transactions`, but an id that is missing does not exist: each coordinator was running before,
/// and in the same leader epoch afterwards.
pub async fn list_all_transactions(
    controller: &ControllerHandle,
) -> Result<Vec<Transaction>, ApiError> {
    let image = controller.image();
    // This controller may lag, or be restored from a backup that is older than the topic.
    if image.topic_by_name(TRANSACTION_STATE).is_none() {
        let advice = "recover it, or start a transactional producer, which creates it";
        return Err(conflict_error(format!(
            "a transaction is open, but there is no {TRANSACTION_STATE}: {advice}"
        )));
    }
    let mut probes = Vec::new();
    for partition in transaction_state_partitions(&image) {
        let coordinator =
            TransactionCoordinatorClient::for_partition(controller, &image, partition)?;
        probes.push(async move { coordinator.fetch_clock_ms().await });
    }
    try_join_all(probes).await?;
    let (all, is_complete) = list_available_transactions(controller, &image).await;
    is_complete
        .then_some(all)
        .ok_or_else(|| ApiError::unavailable("a coordinator of transactions does not answer"))
}

impl TransactionCoordinatorClient {
    pub fn for_transactional_id(controller: &ControllerHandle, id: &str) -> Result<Self, ApiError> {
        let image = controller.image();
        let partition = image
            .transaction_coordinator_partition(id)
            .filter(|_| !id.is_empty());
        Self::for_partition(
            controller,
            &image,
            partition.ok_or_else(|| unknown_id_error(id))?,
        )
    }

    fn for_partition(
        controller: &ControllerHandle,
        image: &ClusterImage,
        partition: &Partition,
    ) -> Result<Self, ApiError> {
        let leader = LivePartitionLeader::find(controller, image, partition).ok_or_else(|| {
            let index = partition.partition;
            ApiError::unavailable(format!(
                "a coordinator is missing: {TRANSACTION_STATE}-{index} has no leader"
            ))
        })?;
        Ok(Self {
            leader,
            raft_group_id: partition.raft_group_id.0,
        })
    }

    async fn describe_all(
        &self,
        transactional_ids: Vec<String>,
    ) -> Result<Vec<v1::TransactionDescription>, ApiError> {
        let request = v1::DescribeTransactionsRequest {
            raft_group_id: self.raft_group_id,
            transactional_ids,
        };
        let mut client = rpc::transactions(self.leader.channel());
        let response = self
            .leader
            .await_response(client.describe_transactions(request))
            .await?;
        Ok(response.transactions)
    }

    async fn fill_in_topics(self, open: Vec<&mut Transaction>) {
        let ids = Vec::from_iter(open.iter().map(|one| one.transactional_id.clone()));
        let described = self.describe_all(ids).await.unwrap_or_default();
        for (one, now) in open.into_iter().zip(described) {
            if now.error() == TransactionError::None {
                one.topics = to_transaction(now, &self.leader, now_ms()).topics;
            }
        }
    }

    pub async fn describe(&self, id: &str) -> Result<Option<Transaction>, ApiError> {
        let described = self.describe_all(vec![id.to_owned()]).await?;
        let described = self.leader.single_result(described)?;
        match described.error() {
            TransactionError::None => Ok(Some(to_transaction(described, &self.leader, now_ms()))),
            TransactionError::UnknownId => Ok(None),
            error => Err(self.to_api_error(error)),
        }
    }

    /// A running coordinator refuses a request without a time as late, and responds with its clock.
    pub async fn fetch_clock_ms(&self) -> Result<i64, ApiError> {
        let response = self
            .end_transaction(v1::EndTransactionRequest::default())
            .await?;
        match response.error() {
            TransactionError::Late => Ok(response.clock_ms),
            error => Err(self.to_api_error(error)),
        }
    }

    pub async fn abort(
        &self,
        open: &Transaction,
        clock_ms: i64,
        new_producer_id: i64,
    ) -> Result<(), ApiError> {
        let request = v1::EndTransactionRequest {
            arrived_ms: clock_ms,
            transactional_id: open.transactional_id.clone(),
            producer_id: open.producer_id,
            producer_epoch: open.producer_epoch,
            commit: false,
            // This ends the epoch whatever the producer's protocol, so that it cannot commit the rest of its records.
            transaction_version: TRANSACTION_VERSION,
            new_producer_id,
            ..Default::default()
        };
        match self
            .end_transaction(request)
            .await
            .map_err(as_unknown_outcome)?
            .error()
        {
            TransactionError::None => Ok(()),
            error @ TransactionError::TimedOut => Err(as_unknown_outcome(self.to_api_error(error))),
            error => Err(self.to_api_error(error)),
        }
    }

    async fn end_transaction(
        &self,
        mut request: v1::EndTransactionRequest,
    ) -> Result<v1::ProducerResponse, ApiError> {
        request.raft_group_id = self.raft_group_id;
        let mut client = rpc::transactions(self.leader.channel());
        self.leader
            .await_response(client.end_transaction(request))
            .await
    }

    fn to_api_error(&self, error: TransactionError) -> ApiError {
        use TransactionError as E;
        match error {
            E::NotCoordinator => self
                .leader
                .unavailable_error("is no longer the coordinator"),
            E::Loading => self
                .leader
                .unavailable_error("is still loading its transactions"),
            E::Late => self.leader.unavailable_error("got the request too late"),
            E::TimedOut | E::Unavailable => self
                .leader
                .unavailable_error(format!("cannot write to {TRANSACTION_STATE}")),
            E::Concurrent | E::Fenced | E::InvalidProducerId | E::InvalidState | E::UnknownId => {
                conflict_error("the transaction has ended meanwhile")
            }
            E::None | E::InvalidRequest | E::InvalidTimeout | E::TooLarge => {
                self.leader.unexpected_error(error.as_str_name())
            }
        }
    }
}

fn transaction_state_partitions(image: &ClusterImage) -> Vec<&Partition> {
    let topic = image.topic_by_name(TRANSACTION_STATE).into_iter();
    topic.flat_map(|topic| &topic.partitions).collect()
}

fn to_transaction(
    one: v1::TransactionDescription,
    leader: &LivePartitionLeader,
    now_ms: i64,
) -> Transaction {
    let is_open = [ONGOING, PREPARE_COMMIT, PREPARE_ABORT].contains(&one.state.as_str());
    let topics = one
        .topics
        .into_iter()
        .map(|v1::TopicPartitions { topic, partitions }| TopicPartitions { topic, partitions });
    Transaction {
        transactional_id: one.transactional_id,
        state: one.state,
        coordinator: leader.broker_id.0,
        producer_id: one.producer_id,
        producer_epoch: one.producer_epoch,
        timeout_ms: one.timeout_ms,
        started_at_ms: (one.started_ms >= 0).then_some(one.started_ms),
        open_ms: is_open.then(|| u64::try_from(now_ms - one.started_ms).unwrap_or(0)),
        topics: Some(topics.collect()),
    }
}
