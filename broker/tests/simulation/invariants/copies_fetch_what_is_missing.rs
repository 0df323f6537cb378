//! Invariant: a replica that catches up fetches no segment whose entries it has committed already. Only compaction
//! changes old segments.

use chronik_types::id::{BrokerId, RaftGroupId};

use crate::plan::Plan;

#[derive(Debug)]
pub struct FetchedSegment {
    pub group: RaftGroupId,
    /// The broker that fetches it.
    pub broker: BrokerId,
    /// The index after the segment's last entry.
    pub next_index: u64,
    /// What the fetching replica had committed before it asked.
    pub committed_index: Option<u64>,
    pub is_repair: bool,
}

pub fn check(plan: &Plan, fetched: &FetchedSegment) -> Result<(), String> {
    let FetchedSegment {
        group,
        broker,
        next_index,
        committed_index,
        is_repair,
    } = *fetched;
    let had_it = committed_index.is_some_and(|committed| next_index <= committed);
    match had_it && !is_repair && !plan.group(group).is_compacted() {
        true => Err(format!("broker {broker} fetches what it has: {fetched:?}")),
        false => Ok(()),
    }
}
