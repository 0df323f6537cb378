//! The route that writes records.
//!
//! Invariant: an error without `results` means that nothing was sent to a broker. The statuses 400 and 503 mean that
//! nothing was written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{FromRequest, Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use chronik_gateway_core::feature::rights::{FETCH_FROM_TOPIC, PRODUCE_TO_TOPIC};
use chronik_gateway_core::feature::{RecordRefusal, ValidationError};
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiPath, JsonBody, read_limited_body};
use chronik_rest_types::{NEW_RECORDS_BYTES_MAX, NewRecords, Problem, ProducedRecords, SchemaPart};
use chronik_types::clock::now_ms;
use chronik_types::record_batch::CompressionType;
use chronik_types::topic_config::{
    MESSAGE_TIMESTAMP_TYPE, RETENTION_MS, effective_number, effective_value, has_cleanup_policy,
};
use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout};

use crate::admission::{AdmittedRequest, RecordRouteState, acquire_permit, over_quota_error};
use crate::batches::{EncodedBatches, EncodedRecord, encode_records};
use crate::encoding::{ResolvedFormat, registry_error};
use crate::key_search::{KEY_SEARCH_ADVICE, KeyPartitions, find_key_partitions};
use crate::partial_failure::respond_with_results;
use crate::partitioner::partition_without_key;
use crate::preview::COMPRESSIONS;
use crate::write_results::{record_results, write_failure};
use crate::writer::{BatchWriteOutcome, write_batch};

const TIMEOUT_MS: u32 = 10_000;
const TIMEOUT_MS_MAX: u32 = 60_000;
/// A client that sends its body slowly holds one of few permits.
const BODY_WAIT: Duration = Duration::from_secs(30);

/// Writes records. The status is 200 only if all are written. Needs the ACL WRITE on the topic. Only on gateways.
#[utoipa::path(post, path = "/v1/topics/{name}/records", tag = "records", request_body = NewRecords,
    params(("name" = String, Path)),
    responses((status = 200, body = ProducedRecords),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 409, body = Problem, content_type = "application/problem+json"),
        (status = 429, body = Problem, content_type = "application/problem+json"),
        (status = 500, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json"),
        (status = 504, body = Problem, content_type = "application/problem+json")))]
pub async fn produce_records(
    State(shared): State<Arc<RecordRouteState>>,
    Extension(caller): Extension<RestCaller>,
    ApiPath(name): ApiPath<String>,
    request: Request,
) -> Result<Response, ApiError> {
    let (parts, body) = request.into_parts();
    let path = parts.uri.path().to_owned();
    let admission = async {
        let admitted = shared
            .admit(caller.clone(), PRODUCE_TO_TOPIC, &name)
            .await?;
        Ok((acquire_permit(&admitted.shared.writes).await?, admitted))
    };
    let (_permit, admitted) = match admission.await {
        Ok(passed) => passed,
        Err(refusal) => {
            // A client that is still sending would see a broken connection, and take the outcome for unknown.
            let mut rest = body.into_data_stream();
            let _ = timeout(BODY_WAIT, async {
                while let Some(Ok(_)) = rest.next().await {}
            })
            .await;
            return Err(refusal);
        }
    };
    let body = read_body_with_timeout(BODY_WAIT, body).await?;
    // The text, its records, and their batches.
    let _memory = admitted
        .shared
        .gateway
        .force_reserve_request_memory(3 * body.len());
    let parse = move || {
        JsonBody::<NewRecords>::from_request(Request::from_parts(parts, body.into()), &())
            .now_or_never()
    };
    let parsed = admitted.run_blocking(parse).await?;
    let JsonBody(request) =
        parsed.ok_or_else(|| ApiError::internal("a body in memory was not ready"))??;
    write_records(&admitted, caller, request, &path).await
}

async fn write_records(
    admitted: &AdmittedRequest,
    caller: RestCaller,
    mut request: NewRecords,
    path: &str,
) -> Result<Response, ApiError> {
    let (time, compression) = write_options(&request).map_err(ApiError::invalid_request)?;
    let formats = [
        (
            SchemaPart::Key,
            request.key_format.is_some() || request.key_schema.is_some(),
        ),
        (
            SchemaPart::Value,
            request.value_format.is_some() || request.value_schema.is_some(),
        ),
    ];
    let records = encode_request(admitted, &mut request).await?;
    let (shared, topic) = (&admitted.shared, &admitted.topic);
    let configs = shared
        .gateway
        .image()
        .configs_with_defaults(topic, None)
        .into_owned();
    if !request.allow_expired {
        check_not_expired(&records, &configs, now_ms()).map_err(ApiError::invalid_request)?;
    }
    let mut unnamed = Vec::new();
    for (part, _) in formats.into_iter().filter(|(_, is_chosen)| !is_chosen) {
        let index = records
            .iter()
            .position(|record| record.lacks_schema_id(part));
        unnamed.extend(index.map(|index| (part, index)));
    }
    let (began, partition_count) = (Instant::now(), topic.partitions.len() as i32);
    let mut searched = KeyPartitions::new();
    if !request.skip_key_search && partition_count > 1 && has_cleanup_policy(&configs, "compact") {
        searched = locate_tombstone_keys(admitted, &caller, &records, began + time / 2).await?;
    }
    let time_left = time.saturating_sub(began.elapsed());

    // It is kept until all batches have their outcomes.
    let producer = shared.producers.lease(&shared.gateway).await;
    let stamp = producer.as_ref().map(|one| (one.id, one.epoch));
    let keyless = partition_without_key(&shared.gateway.image(), topic);
    let build = move || {
        EncodedBatches::new(
            records,
            partition_count,
            keyless,
            searched,
            compression,
            stamp,
        )
    };
    let batches = admitted
        .run_blocking(build)
        .await?
        .map_err(ApiError::invalid_request)?;
    let sizes = batches.by_partition.iter().map(|(_, batch)| batch.len());
    if !admitted.throttle.try_charge_bytes(sizes.sum()) {
        return Err(over_quota_error(&caller.principal, &admitted.throttle));
    }
    validate_batches(admitted, &batches).await?;
    for (part, index) in unnamed {
        check_topic_has_no_schema(admitted, part, index).await?;
    }
    let outcomes = write_batches(admitted, batches.by_partition, stamp.is_some(), time_left).await;
    let results = record_results(&batches.placements, &outcomes, &shared.metrics);
    Ok(respond_with_results(
        ProducedRecords { results },
        write_failure(&outcomes),
        path,
    ))
}

/// The time for the request, and the compression of its batches.
fn write_options(request: &NewRecords) -> Result<(Duration, CompressionType), String> {
    let timeout_ms = request.timeout_ms.unwrap_or(TIMEOUT_MS);
    if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
        return Err(format!(
            "timeout_ms must be from 1 to {TIMEOUT_MS_MAX}, not {timeout_ms}"
        ));
    }
    let requested = request.compression.as_deref().unwrap_or("none");
    match COMPRESSIONS.iter().find(|(name, _)| *name == requested) {
        Some((_, compression)) => Ok((Duration::from_millis(timeout_ms.into()), *compression)),
        None => Err(format!(
            "compression must be one of {}",
            COMPRESSIONS.map(|(name, _)| name).join(", ")
        )),
    }
}

/// Takes the records and the schemas out of the request.
async fn encode_request(
    admitted: &AdmittedRequest,
    request: &mut NewRecords,
) -> Result<Vec<EncodedRecord>, ApiError> {
    let decoder = &admitted.decoder;
    let (key_schema, value_schema) = (request.key_schema.take(), request.value_schema.take());
    let keys = ResolvedFormat::resolve(
        decoder,
        &decoder.key_subject,
        "key",
        request.key_format,
        key_schema,
    )
    .await?;
    let values = ResolvedFormat::resolve(
        decoder,
        &decoder.value_subject,
        "value",
        request.value_format,
        value_schema,
    )
    .await?;
    let (records, topic) = (std::mem::take(&mut request.records), admitted.topic.clone());
    let encode = move || encode_records(records, &topic, keys.compile()?, values.compile()?);
    admitted
        .run_blocking(encode)
        .await?
        .map_err(ApiError::invalid_request)
}

/// Refuses a record that retention could delete before anything has read it.
fn check_not_expired(
    records: &[EncodedRecord],
    configs: &BTreeMap<String, String>,
    now_ms: i64,
) -> Result<(), String> {
    let retention_ms = effective_number(configs, RETENTION_MS);
    let keeps_timestamps = effective_value(configs, MESSAGE_TIMESTAMP_TYPE) != "LogAppendTime";
    if retention_ms < 0 || !keeps_timestamps || !has_cleanup_policy(configs, "delete") {
        return Ok(());
    }
    // A negative timestamp means that the record has none.
    let expired = 0..now_ms.saturating_sub(retention_ms);
    let is_expired =
        |record: &EncodedRecord| record.timestamp.is_some_and(|time| expired.contains(&time));
    match records.iter().position(is_expired) {
        Some(index) => Err(format!(
            "records[{index}]: its timestamp is older than the topic's {RETENTION_MS} of {retention_ms}, so retention \
             could delete it at once; raise {RETENTION_MS}, leave the timestamp out, or set allow_expired"
        )),
        None => Ok(()),
    }
}

/// Searches the topic for the keys of the tombstones that name no partition.
async fn locate_tombstone_keys(
    admitted: &AdmittedRequest,
    caller: &RestCaller,
    records: &[EncodedRecord],
    deadline: Instant,
) -> Result<KeyPartitions, ApiError> {
    let mut keys = KeyPartitions::new();
    for key in records
        .iter()
        .filter_map(EncodedRecord::unplaced_tombstone_key)
    {
        keys.insert(key.to_vec(), BTreeSet::new());
    }
    if keys.is_empty() {
        return Ok(keys);
    }
    // The result shows which keys the topic has.
    let shared = admitted.shared.clone();
    let reading =
        shared.admit_without_quota_check(caller.clone(), FETCH_FROM_TOPIC, &admitted.topic.name);
    let reading = reading.await.map_err(|mut error| {
        error.0.detail = format!(
            "the topic cannot be searched for a tombstone's key: {}; {KEY_SEARCH_ADVICE}",
            error.0.detail
        );
        error
    })?;
    reading.check_topic_id(Some(&admitted.topic.topic_id.0.to_string()))?;
    // Only the quota of bytes counts here, because this request's own work may have used up that of time.
    if !reading.throttle.try_charge_bytes(0) {
        return Err(over_quota_error(&caller.principal, &reading.throttle));
    }
    // To wait here would keep the request's permit from other writes.
    let _permit = admitted.shared.key_searches.try_acquire().map_err(|_| {
        ApiError::unavailable(
            "this gateway is busy searching for the keys of other tombstones; try again",
        )
    })?;
    find_key_partitions(&reading, keys, deadline).await
}

/// For a part without a schema id, in a request that has chosen no format. `index` is that of its record.
async fn check_topic_has_no_schema(
    admitted: &AdmittedRequest,
    part: SchemaPart,
    index: usize,
) -> Result<(), ApiError> {
    let decoder = &admitted.decoder;
    let Some(registry) = decoder.registry.as_deref() else {
        return Ok(());
    };
    let subject = match part {
        SchemaPart::Key => &decoder.key_subject,
        SchemaPart::Value => &decoder.value_subject,
    };
    let part = part.name();
    match registry.has_subject(subject).await {
        Ok(false) => Ok(()),
        Ok(true) => Err(ApiError::invalid_request(format!(
            "records[{index}]: the {part} has no schema id, but the topic has the subject '{subject}', so its \
             consumers may fail; set {part}_format to registry to encode JSON, or to text to write it as it is"
        ))),
        Err(cause) => {
            let mut error = registry_error(cause);
            error.0.detail = format!(
                "it is unknown whether the topic's {part}s have a schema: {}; set {part}_format to text to write \
                 them as they are",
                error.0.detail
            );
            Err(error)
        }
    }
}

async fn read_body_with_timeout(time: Duration, body: Body) -> Result<Bytes, ApiError> {
    let late = |_| {
        let detail = format!("the body took more than {time:?}");
        ApiError::malformed(StatusCode::REQUEST_TIMEOUT, detail)
    };
    timeout(time, read_limited_body(body, NEW_RECORDS_BYTES_MAX))
        .await
        .map_err(late)?
}

/// Refuses the whole request if the topic's configs forbid one of its records.
async fn validate_batches(
    admitted: &AdmittedRequest,
    batches: &EncodedBatches,
) -> Result<(), ApiError> {
    let gateway = &admitted.shared.gateway;
    // The configs may have changed while the body arrived.
    let image = gateway.image();
    let topic = image
        .topic(admitted.topic.topic_id)
        .unwrap_or(&admitted.topic);
    let mut checks = Vec::new();
    for (_, batch) in &batches.by_partition {
        checks.push(gateway.check_records(topic, batch.clone()));
    }
    let outcomes = join_all(checks).await;
    for ((partition, _), outcome) in batches.by_partition.iter().zip(outcomes) {
        outcome.map_err(|refusal| refusal_error(batches, *partition, &refusal))?;
    }
    Ok(())
}

/// Names the first invalid record of the partition's batch by its index in the request.
fn refusal_error(batches: &EncodedBatches, partition: i32, refusal: &RecordRefusal) -> ApiError {
    let first = match refusal {
        RecordRefusal::Validation(ValidationError::Unavailable(_)) => {
            return ApiError::unavailable(refusal.to_string());
        }
        RecordRefusal::Validation(ValidationError::Invalid { records, .. }) => records.first(),
        RecordRefusal::RegistryStore | RecordRefusal::NoValidator => None,
    };
    let named = first.and_then(|(delta, cause)| {
        let mut placements = batches.placements.iter();
        let index = placements.position(|one| one.positions.contains(&(partition, *delta)))?;
        Some(format!("records[{index}]: {cause}"))
    });
    ApiError::invalid_request(named.unwrap_or_else(|| refusal.to_string()))
}

async fn write_batches(
    admitted: &AdmittedRequest,
    batches: Vec<(i32, Bytes)>,
    is_idempotent: bool,
    time: Duration,
) -> BTreeMap<i32, BatchWriteOutcome> {
    let deadline = Instant::now() + time;
    let writes = batches.into_iter().map(|(partition, batch)| async move {
        (
            partition,
            write_batch(admitted, partition, batch, is_idempotent, deadline).await,
        )
    });
    BTreeMap::from_iter(join_all(writes).await)
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn a_body_that_does_not_end_in_time_is_refused() {
        let begun = stream::iter([Ok::<_, std::io::Error>("{")]).chain(stream::pending());
        let late = read_body_with_timeout(Duration::from_millis(1), Body::from_stream(begun)).await;
        assert_eq!(late.err().map(|error| error.0.status), Some(408));
        let whole = read_body_with_timeout(BODY_WAIT, Body::from("{}")).await;
        assert_eq!(whole.ok(), Some(Bytes::from("{}")));
    }
}
