//! Invariant: a search by time finds the first record with that timestamp or a later one, on the disk or in the bucket.

use chronik_storage::PartitionLog;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::replicas_agree::ReplicasAgree;
use super::{Stored, stored};
use crate::reached;
use crate::requests::TimeSearch;

/// Fewer batches have just been committed, and are in memory.
const SAMPLE_GAP_MIN: usize = 8;

/// Searches a replica's log for the times of a few `batches`, which are all that it has from the first to the last. An
/// error of the disk is left to other checks.
pub fn check_log(log: &PartitionLog, batches: &[Stored]) -> Result<(), String> {
    let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
        return Ok(());
    };
    for sample in batches
        .iter()
        .skip(SAMPLE_GAP_MIN)
        .step_by(SAMPLE_GAP_MIN.max(batches.len() / 5))
    {
        let time_ms = sample.header.max_timestamp;
        let Ok(found) = log.batch_for_timestamp_from(first.base_offset, time_ms, last.next_offset)
        else {
            continue;
        };
        let found = stored(&found.unwrap_or_default())?.pop();
        let expected = (batches.iter()).find(|batch| batch.header.max_timestamp >= time_ms);
        if found.as_ref().map(|it| it.base_offset) != expected.map(|it| it.base_offset) {
            return Err(format!(
                "a search by time has missed a record: {time_ms} gives {found:?}, not {expected:?}"
            ));
        }
    }
    Ok(())
}

/// Checks a leader's response.
pub fn check(
    group: RaftGroupId,
    search: &TimeSearch,
    committed: &ReplicasAgree,
) -> Result<(), String> {
    let time_ms = search.time_ms;
    let end = (search.found).map_or(search.offsets.end, |found| found.offset);
    // A leader that was replaced does not know that its successor has deleted objects from the bucket.
    let passed = search.offsets.start.max(committed.log_start(group))..end;
    let is_match = |batch: &&Stored| batch.header.max_timestamp >= time_ms;
    // Records without keys have the timestamp of their batch.
    let must_be_found = |batch: &&Stored| match committed.compacted(group) {
        None => passed.start.max(batch.base_offset) < passed.end,
        Some(compacted) => batch.records.iter().any(|record| {
            record.timestamp >= time_ms
                && passed.contains(&record.offset)
                && compacted.is_last_value(record.offset)
        }),
    };
    let batches = committed.log_from(group, passed.start).iter();
    let batches = batches.take_while(|batch| batch.base_offset < end);
    if let Some(missed) = batches.filter(is_match).find(must_be_found) {
        return Err(format!(
            "a search by time has missed a record: group {group}: {search:?}, {missed:?}"
        ));
    }
    let batch_at = |offset: Offset| committed.log_from(group, offset).first();
    if let Some(found) = search.found
        && let Some(batch) = batch_at(found.offset)
    {
        reached::note("record found by time");
        let is_in_time = (time_ms..=batch.header.max_timestamp).contains(&found.timestamp);
        if !is_in_time || found.leader_epoch != batch.leader_epoch {
            return Err(format!(
                "a search by time has found a wrong record: group {group}: {search:?}, {batch:?}"
            ));
        }
    }
    Ok(())
}
