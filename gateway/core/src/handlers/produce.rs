//! Produce, versions 3 to 13.
//!
//! Invariants: when `begin_produce` returns, the request is queued on the streams to the brokers. So requests of one
//! connection reach a partition in order, and none overtakes one that failed (`pipeline`). The gateway never resends
//! after an unknown outcome: the copy could overtake a later request, and clients do their own retries. Under load
//! requests wait and are not refused.

mod added_partitions;
mod delivery;
mod partition_response;
mod pipeline;
mod pipelines;
mod stream_selector;
mod transaction;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_telemetry::SpanKind;
use chronik_telemetry::trace::{RequestSpan, TraceContext, span};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use self::added_partitions::AddedPartitions;
use self::delivery::ProduceOperation;
use self::pipelines::ProducePipelines;
use self::stream_selector::StreamSelector;
use crate::error::ErrorCode;
use crate::handlers::resolve;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::Api;
use crate::protocol::produce::ProduceRequest;
use crate::protocol::trace_header;
use crate::reply::Reply;
use crate::services::RequestContext;

/// Brokers respond within the request's timeout. The gateway stops waiting this much later.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);
/// First version whose responses name the new leader.
const LEADERS_FROM: i16 = 10;

/// What a client connection keeps between its produce requests.
#[derive(Debug, Default)]
pub struct ProduceConnectionState {
    pipelines: ProducePipelines,
    stream_selector: StreamSelector,
    added_partitions: AddedPartitions,
}

impl ProduceConnectionState {
    /// Cancelled when no further request of the connection may be read (`pipelines`).
    pub fn close_token(&self) -> &CancellationToken {
        &self.pipelines.close_token
    }
}

/// Sends a request to the brokers. The returned future resolves to the response.
pub async fn begin_produce(
    context: RequestContext,
    produce_state: Arc<ProduceConnectionState>,
    request: ProduceRequest,
) -> BoxFuture<'static, Reply> {
    // If the node at its bootstrap address changes during a send, kafkajs leaves the records out of the request. It
    // would take any response for their acknowledgement.
    if request.topics.is_empty() {
        return ready(Reply::Close("a produce request has no topics")).boxed();
    }
    let mut operation = ProduceOperation::new(context, produce_state, &request);
    let mut by_broker = operation.route_partitions(request);
    operation
        .remove_partitions_with_refused_records(&mut by_broker)
        .await;
    operation.add_or_verify_partitions(&mut by_broker).await;
    let mut pending = Vec::with_capacity(by_broker.len());
    for (link, routed) in by_broker.into_values() {
        pending.extend(operation.send_to_broker(&link, routed).await);
    }
    operation.finish(pending).boxed()
}

fn invalid_acks_error(acks: i16) -> Option<ErrorCode> {
    let is_known = (-1..=1).contains(&acks);
    (!is_known).then_some(ErrorCode::InvalidRequiredAcks)
}

/// The root span of a sampled request. It continues the producer's trace if that is honoured, else it starts a new one.
fn start_root_span(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    request: &ProduceRequest,
) -> Option<RequestSpan> {
    const NAME: &str = Api::Produce.span_name();
    let services = &context.services;
    let honour = services.sampler.is_enabled() || services.config.honour_client_traceparent;
    if !honour {
        return None;
    }
    let records = || request.topics.iter().flat_map(|topic| &topic.partitions);
    let first: Option<&Bytes> = records().find_map(|partition| partition.records.as_ref());
    let parent = first
        .and_then(trace_header::first_record_traceparent)
        .and_then(TraceContext::parse);
    let mut span = match parent {
        Some(parent) => span(Some(&parent), NAME, SpanKind::Server),
        None => services.sampler.start_root_span(NAME),
    }?;
    let bytes = records()
        .filter_map(|p| p.records.as_ref())
        .map(Bytes::len)
        .sum::<usize>();
    span.set_attribute("client_id", context.client_id.clone());
    span.set_attribute("acks", i64::from(request.acks));
    span.set_attribute(
        "partitions",
        i64::try_from(records().count()).unwrap_or(i64::MAX),
    );
    span.set_attribute("bytes", i64::try_from(bytes).unwrap_or(i64::MAX));
    if let Some(first) = request.topics.first() {
        span.set_attribute("topic", resolve::topic_name(snapshot, &first.topic));
    }
    span.set_partitions(request.topics.iter().flat_map(|topic| {
        let name = resolve::topic_name(snapshot, &topic.topic);
        let partitions = topic.partitions.iter();
        partitions.map(move |one| format!("{name}-{}", one.index))
    }));
    Some(span)
}
