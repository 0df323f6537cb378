//! Routes for transactions that are open in a partition although no coordinator will end them.
//!
//! Invariant: a transaction counts as hanging only if it was open before and after all coordinators were asked, and
//! none of them had it. Nothing else is aborted here, because a coordinator may commit the other partitions.

use std::collections::HashMap;

use axum::Json;
use axum::extract::State;
use chronik_client::rpc;
use chronik_controller_core::broker_calls::{
    LivePartitionLeader, as_unknown_outcome, call_each_leader, conflict_error,
    retry_while_unavailable,
};
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::page::paginate;
use chronik_proto::v1::{self, PartitionError};
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{HangingQuery, PageQuery};
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};

use super::coordinator::{TransactionCoordinatorClient, list_all_transactions};
use crate::api::AdminApiState;
use crate::parameters;

/// Longer than a replaced coordinator takes to notice that it no longer gets the new transactions.
const IDLE_MS_MIN: u64 = 60_000;
/// A response has all producers of its partitions, also the idle ones.
const PARTITIONS_PER_CALL: usize = 200;

type TopicAndPartition<'a> = (&'a Topic, &'a Partition);

/// A transaction as one partition has it.
struct OpenTransaction<'a> {
    location: TopicAndPartition<'a>,
    producer: v1::ActiveProducer,
}

#[derive(Default)]
struct TransactionScan<'a> {
    open: Vec<OpenTransaction<'a>>,
    unchecked_count: usize,
}

/// Searches the partitions for transactions that no coordinator will end.
#[utoipa::path(get, path = "/v1/hanging-transactions", tag = "transactions", params(HangingQuery, PageQuery),
    responses((status = 200, body = dto::HangingTransactions)))]
pub async fn find_hanging_transactions(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<HangingQuery>,
    ApiQuery(page): ApiQuery<PageQuery>,
) -> Result<Json<dto::HangingTransactions>, ApiError> {
    let (controller, image) = (&api.controller, api.controller.image());
    let locations = select_partitions(&image, query.topic.as_deref())?;
    let mut first = scan_open_transactions(controller, &image, &locations).await;
    first
        .open
        .retain(|one| one.idle_ms() >= query.idle_ms_min.unwrap_or(IDLE_MS_MIN));
    let hanging =
        retry_while_unavailable(|| filter_hanging(controller, &image, &first.open)).await?;
    let all = hanging.open.iter().map(OpenTransaction::describe).collect();
    let page = paginate(&page, all, |one| {
        (
            format!("{} {:010}", one.topic, one.partition),
            one.start_offset,
        )
    })?;
    Ok(Json(dto::HangingTransactions {
        transactions: page.items,
        unchecked_partition_count: first.unchecked_count + hanging.unchecked_count,
        next_page_token: page.next_page_token,
    }))
}

/// Aborts a hanging transaction in one partition. One that a coordinator has is refused.
#[utoipa::path(post, path = "/v1/hanging-transactions/abort", tag = "transactions",
    request_body = dto::NewHangingAbort,
    responses((status = 200, body = dto::HangingTransaction)))]
pub async fn abort_hanging_transaction(
    State(api): State<AdminApiState>,
    JsonBody(body): JsonBody<dto::NewHangingAbort>,
) -> Result<Json<dto::HangingTransaction>, ApiError> {
    retry_while_unavailable(|| abort_if_hanging(&api.controller, &body))
        .await
        .map(Json)
}

async fn abort_if_hanging(
    controller: &ControllerHandle,
    body: &dto::NewHangingAbort,
) -> Result<dto::HangingTransaction, ApiError> {
    let image = controller.image();
    let topic = parameters::require_topic(&image, &body.topic)?;
    let partition = parameters::require_partition(topic, body.partition)?;
    let (name, start) = (
        format!("{}-{}", body.topic, body.partition),
        body.start_offset,
    );
    let offline = || ApiError::unavailable(format!("no leader of {name} answers"));
    let leader = LivePartitionLeader::find(controller, &image, partition).ok_or_else(offline)?;
    // The marker names the producer's previous one, so it cannot end a later transaction. If there is a previous one,
    // the first attempt only learns its offset.
    let mut last_marker = -1;
    loop {
        let mut first = scan_open_transactions(controller, &image, &[(topic, partition)]).await;
        first
            .open
            .retain(|one| one.producer.transaction_start_offset == start);
        let mut hanging = filter_hanging(controller, &image, &first.open).await?;
        if first.unchecked_count + hanging.unchecked_count > 0 {
            return Err(offline());
        }
        if first.open.is_empty() {
            return Err(ApiError::not_found(format!(
                "no open transaction starts at offset {start} of {name}"
            )));
        }
        let Some(open) = hanging.open.pop() else {
            return Err(conflict_error(
                "the transaction is not hanging: abort it by its transactional id",
            ));
        };
        let request = v1::WriteMarkersRequest {
            markers: vec![open.abort_marker(last_marker)],
        };
        let response = leader
            .await_response(rpc::data(leader.channel()).write_markers(request))
            .await;
        let result = leader.single_result(response.map_err(as_unknown_outcome)?.results)?;
        match result.error() {
            PartitionError::None => return Ok(open.describe()),
            PartitionError::TransactionUnconfirmed if result.last_marker > last_marker => {
                last_marker = result.last_marker;
            }
            PartitionError::NotLeader | PartitionError::UnknownPartition => return Err(offline()),
            PartitionError::TimedOut
            | PartitionError::NotEnoughReplicasAfterAppend
            | PartitionError::Storage => {
                return Err(as_unknown_outcome(ApiError::unavailable(
                    result.error_message,
                )));
            }
            _ => {
                return Err(conflict_error(format!(
                    "{name} refuses the abort: {}",
                    result.error_message
                )));
            }
        }
    }
}

fn select_partitions<'a>(
    image: &'a ClusterImage,
    only: Option<&str>,
) -> Result<Vec<TopicAndPartition<'a>>, ApiError> {
    let topics = match only {
        Some(name) => vec![parameters::require_topic(image, name)?],
        None => image.topics.values().map(|topic| &**topic).collect(),
    };
    let of = |topic: &'a Topic| {
        topic
            .partitions
            .iter()
            .map(move |partition| (topic, partition))
    };
    Ok(topics.into_iter().flat_map(of).collect())
}

/// The open transactions of partitions. A partition may be named twice.
async fn scan_open_transactions<'a>(
    controller: &ControllerHandle,
    image: &ClusterImage,
    locations: &[TopicAndPartition<'a>],
) -> TransactionScan<'a> {
    let mut unchecked: HashMap<u64, TopicAndPartition<'a>> = locations
        .iter()
        .map(|location| (location.1.raft_group_id.0, *location))
        .collect();
    let partitions = Vec::from_iter(unchecked.values().map(|location| location.1));
    let calls = call_each_leader(
        controller,
        image,
        &partitions,
        fetch_transactional_producers,
    );
    let mut open = Vec::new();
    for response in calls.await.into_iter().flatten() {
        if response.error() == PartitionError::None
            && let Some(location) = unchecked.remove(&response.raft_group_id)
        {
            open.extend(
                response
                    .producers
                    .into_iter()
                    .map(|producer| OpenTransaction { location, producer }),
            );
        }
    }
    TransactionScan {
        open,
        unchecked_count: unchecked.len(),
    }
}

/// The producers that have an open transaction.
async fn fetch_transactional_producers(
    leader: LivePartitionLeader,
    led: Vec<&Partition>,
) -> Vec<v1::PartitionProducers> {
    let (mut client, mut found) = (rpc::data(leader.channel()), Vec::new());
    for some in led.chunks(PARTITIONS_PER_CALL) {
        let raft_group_ids = some.iter().map(|one| one.raft_group_id.0).collect();
        let request = v1::DescribeProducersRequest { raft_group_ids };
        let Ok(response) = leader
            .await_response(client.describe_producers(request))
            .await
        else {
            break;
        };
        for mut one in response.partitions {
            one.producers
                .retain(|producer| producer.transaction_start_offset >= 0);
            one.producers.shrink_to_fit();
            found.push(one);
        }
    }
    found
}

async fn filter_hanging<'a>(
    controller: &ControllerHandle,
    image: &ClusterImage,
    open: &[OpenTransaction<'a>],
) -> Result<TransactionScan<'a>, ApiError> {
    if open.is_empty() {
        return Ok(TransactionScan::default());
    }
    let mut suspects = HashMap::<i64, Vec<&OpenTransaction<'a>>>::new();
    for one in open {
        suspects
            .entry(one.producer.producer_id)
            .or_default()
            .push(one);
    }
    for listed in list_all_transactions(controller).await? {
        let id = &listed.transactional_id;
        if let Some(of_producer) = suspects.get_mut(&listed.producer_id)
            && let Some(known) = TransactionCoordinatorClient::for_transactional_id(controller, id)?
                .describe(id)
                .await?
        {
            of_producer.retain(|one| !one.is_part_of(&known));
        }
    }
    let suspects: HashMap<_, _> = suspects
        .values()
        .flatten()
        .map(|one| (one.identity(), one.location))
        .collect();
    let locations = Vec::from_iter(suspects.values().copied());
    let mut again = scan_open_transactions(controller, image, &locations).await;
    again
        .open
        .retain(|one| suspects.contains_key(&one.identity()));
    Ok(again)
}

impl OpenTransaction<'_> {
    fn identity(&self) -> (u64, i64) {
        (
            self.location.1.raft_group_id.0,
            self.producer.transaction_start_offset,
        )
    }

    fn idle_ms(&self) -> u64 {
        u64::try_from(now_ms().saturating_sub(self.producer.last_timestamp_ms)).unwrap_or(0)
    }

    fn is_part_of(&self, transaction: &dto::Transaction) -> bool {
        let (topic, partition) = self.location;
        let mut topics = transaction.topics.iter().flatten();
        topics
            .any(|one| *one.topic == *topic.name && one.partitions.contains(&partition.partition.0))
    }

    fn abort_marker(&self, last_marker: i64) -> v1::PartitionMarker {
        v1::PartitionMarker {
            raft_group_id: self.location.1.raft_group_id.0,
            producer_id: self.producer.producer_id,
            producer_epoch: self.producer.producer_epoch,
            coordinator_epoch: self.producer.coordinator_epoch.max(0),
            commit: false,
            transaction_version: 0,
            last_marker: Some(last_marker),
        }
    }

    fn describe(&self) -> dto::HangingTransaction {
        let (topic, partition) = self.location;
        dto::HangingTransaction {
            topic: topic.name.to_string(),
            partition: partition.partition.0,
            start_offset: self.producer.transaction_start_offset,
            producer_id: self.producer.producer_id,
            producer_epoch: self.producer.producer_epoch,
            last_timestamp_ms: Some(self.producer.last_timestamp_ms).filter(|time_ms| *time_ms > 0),
        }
    }
}
