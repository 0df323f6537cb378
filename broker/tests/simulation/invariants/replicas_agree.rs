//! Invariant: below their high watermarks, all replicas of a partition have the same bytes, at all times and after
//! every restart, copy and repair. Only compaction removes anything (`compaction_keeps_values`).

use std::collections::BTreeMap;
use std::ops::Range;

use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{PartitionIndex, RaftGroupId};
use chronik_types::offset::Offset;
use chronik_types::topic_config::{
    DELETE_RETENTION_MS, MIN_COMPACTION_LAG_MS, effective_number, has_cleanup_policy,
};

use super::Stored;
use super::committed_log::CommittedLog;
use super::compaction_keeps_values::CompactionKeepsValues;

#[derive(Default)]
pub struct ReplicasAgree {
    logs: BTreeMap<RaftGroupId, CommittedLog>,
    compacted: BTreeMap<RaftGroupId, CompactionKeepsValues>,
    /// The highest log start that a replica has shown.
    log_starts: BTreeMap<RaftGroupId, Offset>,
    /// The highest offset that DeleteRecords has named.
    deletions: BTreeMap<RaftGroupId, Offset>,
    empty: CommittedLog,
}

impl ReplicasAgree {
    /// Call this with each image of the controllers, before the batches of its topics.
    pub fn follow_configs(&mut self, image: &ClusterImage) {
        let topics = image.topics.values();
        for topic in topics.filter(|topic| has_cleanup_policy(&topic.configs, "compact")) {
            let group = topic.partition(PartitionIndex(0)).unwrap().raft_group_id;
            let time_ms = effective_number(&topic.configs, DELETE_RETENTION_MS);
            let compacted = self.compacted.entry(group);
            let compacted = compacted.or_insert_with(|| CompactionKeepsValues::new(time_ms));
            compacted.add_delete_retention(time_ms);
            compacted.add_min_lag(effective_number(&topic.configs, MIN_COMPACTION_LAG_MS));
        }
    }

    /// Checks the batches that a replica has at these offsets, below its high watermark. Returns the new ones.
    pub fn committed<'a>(
        &mut self,
        group: RaftGroupId,
        offsets: Range<Offset>,
        batches: &'a [Stored],
    ) -> Result<&'a [Stored], String> {
        let (log, mut compacted) = (
            self.logs.entry(group).or_default(),
            self.compacted.get_mut(&group),
        );
        let new = &batches[batches.partition_point(|batch| batch.base_offset < log.end())..];
        for batch in new {
            let pushed = log.push(batch.clone());
            pushed.map_err(|why| format!("group {group}: {why}"))?;
            if let Some(compacted) = &mut compacted {
                compacted.committed(log, batch);
            }
        }
        if let Some(compacted) = compacted {
            compacted.note_postponed_markers(batches);
        }
        // The log has just been made of them.
        let is_all_new = new.first().map(|first| first.base_offset) == Some(offsets.start);
        if !is_all_new || offsets.end > self.end(group) {
            let compared = self.compare(group, offsets, batches);
            compared.map_err(|why| format!("replicas differ: {why}"))?;
        }
        Ok(new)
    }

    /// Compares the batches that one read has found at these offsets with the log.
    pub fn compare(
        &self,
        group: RaftGroupId,
        offsets: Range<Offset>,
        batches: &[Stored],
    ) -> Result<(), String> {
        let log = self.log(group);
        if offsets.end > log.end() {
            return Err(format!("group {group} has nothing at {}", log.end()));
        }
        if let Some(compacted) = self.compacted.get(&group) {
            let compared = compacted.compare(log, offsets, batches);
            return compared.map_err(|why| format!("group {group}: {why}"));
        }
        let (expected, mut read) = (log.batches_from(offsets.start).iter(), batches.iter());
        for expected in expected.take_while(|batch| batch.base_offset < offsets.end) {
            let found = read.next();
            if !found.is_some_and(|found| found.is_same(expected)) {
                return Err(format!(
                    "group {group} has {found:?} where {expected:?} was committed"
                ));
            }
        }
        match read.next() {
            Some(batch) => Err(format!("group {group} has {batch:?} out of order")),
            None => Ok(()),
        }
    }

    /// `None` if the topic is not compacted.
    pub fn compacted(&self, group: RaftGroupId) -> Option<&CompactionKeepsValues> {
        self.compacted.get(&group)
    }

    /// The size that compaction shrinks the log to.
    pub fn live_bytes(&self, group: RaftGroupId) -> u64 {
        self.compacted[&group].live_bytes()
    }

    pub fn log(&self, group: RaftGroupId) -> &CommittedLog {
        self.logs.get(&group).unwrap_or(&self.empty)
    }

    /// From the batch with this offset on.
    pub fn log_from(&self, group: RaftGroupId, from: Offset) -> &[Stored] {
        self.log(group).batches_from(from)
    }

    /// End of what any replica has committed.
    pub fn end(&self, group: RaftGroupId) -> Offset {
        self.log(group).end()
    }

    /// Retention has kept all records from this offset on.
    pub fn log_start(&self, group: RaftGroupId) -> Offset {
        self.log_starts.get(&group).copied().unwrap_or(Offset::ZERO)
    }

    pub fn allow_deletion(&mut self, group: RaftGroupId, below: Offset) {
        let highest = self.deletions.entry(group).or_default();
        *highest = below.max(*highest);
    }

    /// Whether DeleteRecords has asked for this log start, or a higher one.
    pub fn is_deletion_allowed(&self, group: RaftGroupId, log_start: Offset) -> bool {
        self.deletions.get(&group) >= Some(&log_start)
    }

    pub fn raise_log_start(&mut self, group: RaftGroupId, offset: Offset) {
        self.log_starts.insert(group, offset);
    }
}
