//! Finds the offsets that a search reads, and the open transactions at which it ends early.
//!
//! Invariant: a partition that ends below its high watermark is reported. The high watermark is asked for first, so a
//! lower stable offset proves an open transaction, and never comes from records that were written in between.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_gateway_core::PartitionRequest;
use chronik_gateway_core::feature::ClientContext;
use chronik_gateway_core::feature::rights::LIST_TRANSACTIONAL_ID;
use chronik_rest::error::ApiError;
use chronik_rest_types::OpenTransaction;
use tokio::time::timeout;

use crate::cursor::{CursorEnd, CursorStart};
use crate::group;
use crate::reader::{EARLIEST, LATEST, LeaderReader};
use crate::scan::SearchScan;

/// After this time, a step reports its open transactions without their names.
const NAMING_WAIT: Duration = Duration::from_secs(3);

/// Which partitions' ends are looked up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EndOffsetScope {
    /// Those that have no offsets yet.
    New,
    /// All, for a search that follows.
    All,
    /// All, after a wait. If the wait brought no records, open transactions are reported again.
    AfterWait,
}

/// Gives offsets to the partitions that have none yet. Returns whether there were any.
pub async fn locate_offsets(
    reader: &LeaderReader<'_>,
    context: &ClientContext,
    scan: &mut SearchScan,
    scope: EndOffsetScope,
) -> Result<bool, ApiError> {
    let all = Vec::from_iter(scan.cursor.left.keys().copied());
    let mut new = all.clone();
    new.retain(|index| scan.cursor.left[index].is_none());
    let uncommitted = LeaderReader {
        admitted: reader.admitted,
        read_committed: false,
    };
    let watched = if scope == EndOffsetScope::AfterWait {
        &all
    } else {
        &new
    };
    let watermarks = offsets_for_timestamp(&uncommitted, scan, watched, LATEST).await;
    // Ends first. If no record has the time after that, none below the end has.
    let ends = if scope == EndOffsetScope::New && !reader.read_committed {
        watermarks.clone()
    } else {
        let moved = if scope == EndOffsetScope::New {
            &new
        } else {
            &all
        };
        offsets_for_timestamp(reader, scan, moved, LATEST).await
    };
    let (start, bound) = (scan.cursor.start, scan.cursor.end);
    let firsts = match start {
        CursorStart::Time(time_ms) => offsets_for_timestamp(reader, scan, &new, time_ms).await,
        _ => offsets_for_timestamp(reader, scan, &new, EARLIEST).await,
    };
    let stops = match bound {
        Some(CursorEnd::Time(time_ms)) if scan.cursor.group.is_some() => {
            offsets_for_timestamp(&uncommitted, scan, &new, time_ms.max(0)).await
        }
        Some(CursorEnd::Offset(offset)) => {
            new.iter().map(|index| (*index, offset.max(0))).collect()
        }
        // A record that was written late can have an early timestamp, so a time excludes no offset.
        Some(CursorEnd::Time(_)) | None => new.iter().map(|index| (*index, -1)).collect(),
    };
    let committed = group::fetch_start_offsets(context, reader.admitted, scan, &new).await?;

    let (mut has_located, mut stalled) = (false, Vec::new());
    for (index, end) in ends {
        let watermark = watermarks.get(&index).copied().unwrap_or(end);
        if let Some(Some(left)) = scan.cursor.left.get_mut(&index) {
            left.end = end;
            stalled.extend(detect_open_transaction(index, end, watermark));
        } else if let (Some(&first), Some(&stop)) = (firsts.get(&index), stops.get(&index))
            && scan.is_partition_active(index)
        {
            let stop = if stop < 0 { i64::MAX } else { stop };
            let own = committed.get(&index).copied();
            let range = own
                .map_or(start, CursorStart::Offset)
                .offsets_to_read(first, end.min(stop));
            if range.start < watermark.min(stop) {
                scan.open_transactions.extend(detect_open_transaction(
                    index,
                    end,
                    watermark.min(stop),
                ));
            }
            scan.cursor.left.insert(index, Some(range));
            has_located = true;
            if let Some(offset) = own.filter(|offset| !(first..=watermark).contains(offset)) {
                let detail = format!(
                    "the group's offset {offset} is outside the log, which spans the offsets {first}..{watermark}"
                );
                scan.fail_partition(index, detail, false);
            }
        }
    }
    if scan.cursor.remaining_offsets() == 0 {
        scan.open_transactions.extend(stalled);
    }
    Ok(has_located)
}

/// Adds the producer id and the transactional id to each open transaction, as far as the brokers respond in time.
pub async fn identify_transactions(
    reader: &LeaderReader<'_>,
    context: &ClientContext,
    scan: &mut SearchScan,
) {
    if !scan.open_transactions.is_empty() {
        let _ = timeout(
            NAMING_WAIT,
            look_up_transaction_ids(reader, context, &mut scan.open_transactions),
        )
        .await;
    }
}

async fn look_up_transaction_ids(
    reader: &LeaderReader<'_>,
    context: &ClientContext,
    open: &mut BTreeMap<i32, OpenTransaction>,
) {
    let mut requests = Vec::new();
    for index in open.keys() {
        requests.extend(reader.admitted.current_partition(*index).map(|partition| {
            PartitionRequest {
                request: partition.raft_group_id.0,
                partition,
            }
        }));
    }
    let gateway = &reader.admitted.shared.gateway;
    let responses = gateway.describe_producers(&requests).await;
    for one in open.values_mut() {
        let partition = reader.admitted.current_partition(one.partition);
        let response = partition.and_then(|partition| responses.get(&partition.raft_group_id.0));
        if let Some(Ok(response)) = response {
            one.producer_id = response
                .producers
                .iter()
                .find(|producer| producer.transaction_start_offset == one.start_offset)
                .map(|producer| producer.producer_id);
        }
    }
    if open.values().all(|one| one.producer_id.is_none()) {
        return;
    }
    let lists = gateway.list_transactions().await;
    let transactions = lists.into_iter().flat_map(|list| list.transactions);
    for found in transactions {
        for one in open.values_mut() {
            if one.producer_id == Some(found.producer_id)
                && context.is_allowed(LIST_TRANSACTIONAL_ID, &found.transactional_id)
            {
                one.transactional_id = Some(found.transactional_id.clone());
            }
        }
    }
}

/// The offsets for a timestamp. A partition that has failed in this step is left out, and is not asked again.
async fn offsets_for_timestamp(
    reader: &LeaderReader<'_>,
    scan: &mut SearchScan,
    partitions: &[i32],
    timestamp: i64,
) -> BTreeMap<i32, i64> {
    let mut requested = partitions.to_vec();
    requested.retain(|index| scan.is_partition_active(*index));
    let mut offsets = BTreeMap::new();
    for (index, response) in reader.list_offsets(&requested, timestamp).await {
        match response {
            Ok(offset) => {
                offsets.insert(index, offset);
            }
            Err(detail) => scan.fail_partition(index, detail, true),
        }
    }
    offsets
}

fn detect_open_transaction(
    partition: i32,
    stable_end: i64,
    end: i64,
) -> Option<(i32, OpenTransaction)> {
    let transaction = OpenTransaction {
        partition,
        start_offset: stable_end,
        waiting_offsets: end.abs_diff(stable_end),
        producer_id: None,
        transactional_id: None,
    };
    (stable_end < end).then_some((partition, transaction))
}
