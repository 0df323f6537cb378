//! Fetch, versions 4 to 18. In a fetch session (`fetch_sessions`), a request contains only changes, and a response only
//! partitions with something new. `retrieval` reads the records.
//!
//! Invariant: the response contains every requested partition, in the order of the request, except those for which a
//! fetch session has nothing new. A throttled response contains none.

mod retrieval;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use chronik_security::acl::CLUSTER;
use chronik_telemetry::trace::{RequestSpan, TraceContext};
use chronik_types::topic_name;

use self::retrieval::{FetchOperation, FetchParams};
use super::resolve;
use crate::authorization::needs::fetch::{CLUSTER_ACTION, READ_TOPIC};
use crate::error::ErrorCode;
use crate::fetch_sessions::partition::{PartitionFetchParams, PartitionKey, RequestedPartition};
use crate::fetch_sessions::{FINAL_EPOCH, FetchSessionRequest};
use crate::memory::fetch::FetchMemory;
use crate::protocol::Api;
use crate::protocol::fetch::FetchResponse;
use crate::protocol::fetch_request::{FetchRequest, TOPIC_IDS_FROM};
use crate::protocol::produce::TopicKey;
use crate::services::RequestContext;

const READ_COMMITTED: i8 = 1;

/// Returns the response, what it uses of the memory for fetched records, and its trace.
pub async fn handle(
    context: RequestContext,
    mut request: FetchRequest,
) -> (FetchResponse, FetchMemory, Option<TraceContext>) {
    let services = &context.services;
    let memory = FetchMemory::new(&services.memory.fetch);
    let session = take_session_request(&mut request, &context);
    let mut fetch = match services.fetch_sessions.begin_fetch(session, Instant::now()) {
        Ok(fetch) => fetch,
        Err(code) => {
            let refused = FetchResponse {
                error_code: code.code(),
                ..FetchResponse::default()
            };
            return (refused, memory, None);
        }
    };
    if context.throttle.time_ms() > 0 {
        return (fetch.into_empty_response(), memory, None);
    }
    let span = start_root_span(&context, fetch.partition_count);
    let trace = span.as_ref().map(RequestSpan::context);
    let params = fetch_params(&context, &request);
    let mut retrieval = FetchOperation::new(services, &mut fetch, params, memory, span);
    if context.checks_acls() {
        // A client that poses as a broker needs the right of one, and no other.
        let is_replica = request.replica_id >= 0;
        let replica_decision = is_replica.then(|| context.authorize(CLUSTER_ACTION, CLUSTER));
        retrieval.authorize(|snapshot, key| match replica_decision {
            Some(decided) => decided.map_err(|_| ErrorCode::TopicAuthorizationFailed),
            None => resolve::authorize_topic(&context, READ_TOPIC, snapshot, key),
        });
    }
    retrieval.run(&context.origin).await;
    let last = &context.origin.last_fetched_bytes;
    last.store(retrieval.largest_response_bytes(), Ordering::Relaxed);
    let large = &context.origin.fetched_large_batches;
    large.store(retrieval.has_large_batches(), Ordering::Relaxed);
    let (results, node_endpoints, memory) = retrieval.finish(&context.origin);
    let sessions = &services.fetch_sessions;
    let mut response = sessions.finish_fetch(fetch, results, Instant::now());
    response.node_endpoints = node_endpoints;
    (response, memory, trace)
}

fn fetch_params(context: &RequestContext, request: &FetchRequest) -> FetchParams {
    let config = &context.services.config;
    let positive = |number: i32| usize::try_from(number).unwrap_or(0);
    let max_bytes = positive(request.max_bytes)
        .min(config.limits.fetch_max_bytes)
        .min(context.throttle.fetch_max_bytes());
    // Traffic between racks (zones) costs money. From the gateway to the client it is the same wherever the
    // gateway reads, so the gateway's rack counts. A gateway without a rack is taken to be near its clients.
    let client_rack = Some(&*request.rack_id).filter(|rack| !rack.is_empty());
    let rack = config.rack.as_deref().or(client_rack);
    FetchParams {
        max_wait: context.long_poll_timeout(request.max_wait_ms),
        min_bytes: positive(request.min_bytes).min(max_bytes),
        max_bytes,
        last_fetched_bytes: context.origin.last_fetched_bytes.load(Ordering::Relaxed),
        shard: context.origin.home_shard.shard(),
        had_large_batches: context.origin.fetched_large_batches.load(Ordering::Relaxed),
        read_committed: request.isolation_level == READ_COMMITTED,
        rack: rack.map(str::to_owned),
    }
}

fn take_session_request(
    request: &mut FetchRequest,
    context: &RequestContext,
) -> FetchSessionRequest {
    let uses_topic_ids = context.version >= TOPIC_IDS_FROM;
    // Sessions are bounded by their number of partitions, so they must not keep names of any length.
    let is_invalid =
        |key: &TopicKey| matches!(key, TopicKey::Name(name) if topic_name::check(name).is_err());
    if request.topics.iter().any(|(key, _)| is_invalid(key)) {
        request.session_epoch = FINAL_EPOCH;
    }
    let may_be_kept = request.session_epoch != FINAL_EPOCH;
    let share = |key: TopicKey| match key {
        // Copy the name: the original is a slice that would keep the whole request in memory.
        TopicKey::Name(name) if may_be_kept => Arc::new(TopicKey::Name((&*name).into())),
        key => Arc::new(key),
    };
    let in_topic = |topic: &Arc<TopicKey>, index| PartitionKey {
        topic: topic.clone(),
        index,
    };
    let mut partitions = Vec::new();
    for (key, requested) in std::mem::take(&mut request.topics) {
        let key = share(key);
        partitions.reserve(requested.len());
        for partition in requested {
            let params = PartitionFetchParams {
                fetch_offset: partition.fetch_offset,
                max_bytes: partition.max_bytes,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
            };
            let (key, fetch_order) = (in_topic(&key, partition.index), partitions.len() as u64);
            partitions.push(RequestedPartition::new(key, params, fetch_order));
        }
    }
    let mut forgotten = Vec::new();
    for (key, indexes) in std::mem::take(&mut request.forgotten) {
        let key = share(key);
        forgotten.extend(indexes.into_iter().map(|index| in_topic(&key, index)));
    }
    FetchSessionRequest {
        principal: context.principal.clone(),
        session_id: request.session_id,
        epoch: request.session_epoch,
        uses_topic_ids,
        partitions,
        forgotten,
    }
}

fn start_root_span(context: &RequestContext, partition_count: usize) -> Option<RequestSpan> {
    let mut span = context
        .services
        .sampler
        .start_root_span(Api::Fetch.span_name())?;
    let partition_count = i64::try_from(partition_count).unwrap_or(i64::MAX);
    span.set_attribute("client_id", context.client_id.clone());
    span.set_attribute("partitions", partition_count);
    Some(span)
}
