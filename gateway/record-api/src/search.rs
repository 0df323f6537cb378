//! The route that searches records: one bounded step, which returns matches and a cursor.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use chronik_gateway_core::feature::rights::FETCH_FROM_TOPIC;
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiPath, JsonBody};
use chronik_rest_types::{FoundRecords, Problem, RecordSearch};
use chronik_service::http::RequestAdmission;
use chronik_types::clock::now_ms;
use futures::future::join_all;
use rand::seq::SliceRandom;
use tokio::time::sleep_until;

use crate::admission::{RecordRouteState, acquire_permit};
use crate::cursor::CursorStart;
use crate::locate::{EndOffsetScope, identify_transactions, locate_offsets};
use crate::reader::{FetchedBatches, LeaderReadError, LeaderReader, read_backwards};
use crate::scan::{PartitionRead, RESPONSE_BYTES_MAX, SearchScan};

/// After this time or size, a step with filters returns what it has.
const FILTERED_TIME: Duration = Duration::from_secs(2);
const FILTERED_BYTES: u64 = 64 << 20;
/// A step without filters ends by itself. It gets more time, because only a whole one has the newest of all partitions.
const UNFILTERED_TIME: Duration = Duration::from_secs(8);
/// Time for checking batches that arrive late, so that each step makes progress.
const CHECK_TIME_MIN: Duration = Duration::from_millis(250);
/// A step that gets nowhere takes this long, because clients repeat it at once.
const IDLE_TIME_MIN: Duration = Duration::from_millis(500);
/// As many partitions are read at a time as fit into this with their largest batch. Fewer if memory is short.
const WAVE_BYTES: usize = 16 << 20;

/// Reads or searches records, in steps of some seconds. Needs the ACL READ on the topic. Only on gateways.
#[utoipa::path(post, path = "/v1/topics/{name}/records/search", tag = "records", request_body = RecordSearch,
    params(("name" = String, Path)),
    responses((status = 200, body = FoundRecords),
        (status = 400, body = Problem, content_type = "application/problem+json"),
        (status = 404, body = Problem, content_type = "application/problem+json"),
        (status = 429, body = Problem, content_type = "application/problem+json"),
        (status = 503, body = Problem, content_type = "application/problem+json")))]
pub async fn search_records(
    State(shared): State<Arc<RecordRouteState>>,
    Extension(caller): Extension<RestCaller>,
    Extension(visit): Extension<RequestAdmission>,
    ApiPath(name): ApiPath<String>,
    JsonBody(request): JsonBody<RecordSearch>,
) -> Result<Response, ApiError> {
    let (began, began_ms) = (Instant::now(), now_ms());
    let context = shared.context(caller.clone());
    let admitted = shared.admit(caller, FETCH_FROM_TOPIC, &name).await?;
    let (follows, is_first) = (request.follow, request.cursor.is_none());
    let (topic, decoder) = (admitted.topic.clone(), admitted.decoder.clone());
    let scan = admitted
        .run_blocking(move || SearchScan::new(&request, &topic, decoder))
        .await?;
    let mut scan = scan.map_err(ApiError::invalid_request)?;
    let reader = LeaderReader {
        admitted: &admitted,
        read_committed: scan.cursor.read_committed,
    };

    let scope = if follows {
        EndOffsetScope::All
    } else {
        EndOffsetScope::New
    };
    let has_located = locate_offsets(&reader, &context, &mut scan, scope).await?;
    if has_located && scan.cursor.group.is_some() {
        // The client commits this cursor, and so finds out whether the group has members before it gets any record.
        identify_transactions(&reader, &context, &mut scan).await;
        return Ok(Json(scan.finish(follows, None)).into_response());
    }
    if scan.cursor.start == CursorStart::End {
        scan.cursor = scan.cursor.cursor_for_new_records(began_ms);
    }
    let follow_cursor = (is_first && scan.cursor.is_backwards())
        .then(|| scan.cursor.cursor_for_new_records(began_ms));
    // The first response does not wait: it shows the client that nothing written from now on is missed.
    let waits = follows && !is_first && scan.cursor.remaining_offsets() == 0;
    if waits {
        let ends = scan
            .cursor
            .left
            .iter()
            .filter_map(|(index, left)| Some((*index, left.as_ref()?.end)));
        let ends = Vec::from_iter(ends.filter(|(index, _)| scan.is_partition_active(*index)));
        reader.wait_for_records(&ends).await;
        locate_offsets(&reader, &context, &mut scan, EndOffsetScope::AfterWait).await?;
    }
    identify_transactions(&reader, &context, &mut scan).await;

    let permit = acquire_permit(&admitted.shared.reads).await?;
    let read_bytes = admitted.read_bytes_max();
    let mut memory = admitted.reserve_memory(read_bytes).await?;
    scan.response_bytes_max = memory.reserve(RESPONSE_BYTES_MAX);
    let further_count = WAVE_BYTES.div_ceil(read_bytes) - 1;
    let wave_size = 1 + memory.reserve(further_count * read_bytes) / read_bytes;
    let scan = scan_partitions(&reader, scan, wave_size).await?;
    admitted
        .shared
        .metrics
        .scanned_bytes
        .inc_by(scan.scanned_bytes);
    let is_idle = scan.scanned_bytes == 0 && (waits || !scan.problems.is_empty());
    let json = admitted
        .run_blocking(move || serde_json::to_vec(&scan.finish(follows, follow_cursor)))
        .await?;
    let json = json.expect("the answer is plain data");
    let body = admitted.shared.gateway.response_body(json, memory, &visit);
    drop(permit);
    if is_idle {
        sleep_until((began + IDLE_TIME_MIN).into()).await;
    }
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}

/// Reads in rounds over all partitions, until none can change the result or the step has used up its budget.
async fn scan_partitions(
    reader: &LeaderReader<'_>,
    mut scan: SearchScan,
    wave_size: usize,
) -> Result<SearchScan, ApiError> {
    let admitted = reader.admitted;
    let (time, bytes_max) = if scan.filter.is_empty() && scan.cursor.until_ms().is_none() {
        (UNFILTERED_TIME, u64::MAX)
    } else {
        (FILTERED_TIME, FILTERED_BYTES)
    };
    let deadline = Instant::now() + time;
    let (mut round, is_backwards) = (Vec::new(), scan.cursor.is_backwards());
    loop {
        if round.is_empty() {
            round = scan.plan_reads();
            // Otherwise steps that end early would always leave out the same partitions.
            round.shuffle(&mut rand::rng());
        }
        let wave = scan.take_next_reads(&mut round, wave_size);
        if wave.is_empty() {
            return Ok(scan);
        }
        let results = join_all(
            wave.iter()
                .map(|one| read_partition(reader, one, is_backwards)),
        )
        .await;
        let check = move || {
            let deadline = deadline.max(Instant::now() + CHECK_TIME_MIN);
            for (read, result) in wave
                .iter()
                .zip(results)
                .take_while(|_| Instant::now() < deadline)
            {
                scan.accept_read(read, result, deadline);
            }
            scan
        };
        scan = admitted.run_blocking(check).await?;
        if Instant::now() >= deadline
            || scan.scanned_bytes >= bytes_max
            || admitted.throttle.fetch_max_bytes() <= 1
        {
            return Ok(scan);
        }
    }
}

async fn read_partition(
    reader: &LeaderReader<'_>,
    read: &PartitionRead,
    is_backwards: bool,
) -> Result<FetchedBatches, LeaderReadError> {
    let forwards = |offsets| reader.read_forwards(read.partition, offsets, read.max_bytes);
    if is_backwards {
        read_backwards(read.offsets.clone(), forwards).await
    } else {
        forwards(read.offsets.clone()).await
    }
}
