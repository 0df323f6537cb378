//! Invariant: a search by time finds the first record with that timestamp or a later one, on the disk or in the bucket.

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::Stored;
use super::replicas_agree::ReplicasAgree;
use crate::reached;
use crate::requests::TimeSearch;

pub fn check(
    group: RaftGroupId,
    search: &TimeSearch,
    committed: &ReplicasAgree,
) -> Result<(), String> {
    let time_ms = search.time_ms;
    let end = (search.found).map_or(search.offsets.end, |found| found.offset);
    let passed = search.offsets.start..end;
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
