//! The second half of a compaction: decides what stays of each batch.
//!
//! Invariant: a batch that stays keeps its base offset and last offset, so no offset changes its
//! meaning. A batch of records that is removed leaves a gap, but never at the end of the log.

use std::collections::{HashMap, HashSet};
use std::io;

use bytes::Bytes;
use chronik_records::edit::{self, Filtered, Record};
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;

use super::job::Halt;
use super::keys::Learned;

/// Time until a marker that had to stay is checked again.
const RETRY_AFTER_MS: i64 = 60 * 60 * 1000;

/// Decides what stays. It must see the batches in order, from the first one of the log.
pub struct Retention<'a> {
    pub learned: Learned<'a>,
    pub now_ms: i64,
    pub delete_retention_ms: i64,
    pub active_producers: &'a HashMap<ProducerId, Offset>,
    /// The end of what is committed.
    pub limit: Offset,
    /// Producers with remaining batches, perhaps without records, of a transaction whose marker is
    /// still to come.
    pub has_batches: HashSet<i64>,
    /// Earlier records are not compacted, and may need later tombstones and markers.
    pub keeps_tombstones: bool,
    pub records_removed: u64,
    pub unreadable_batches: u64,
}

impl Retention<'_> {
    /// Returns what stays of a batch. A batch that cannot be read stays as it is: it is too large, or an
    /// earlier version accepted it, which took whatever producers sent.
    pub fn of(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<Filtered, Halt> {
        if header.next_offset() > self.learned.end || (header.is_control() && self.keeps_tombstones)
        {
            return Ok(Filtered::Whole);
        }
        let body = edit::body_of(header, batch).ok();
        let found = body.as_ref().map(|body| edit::records_of(header, body));
        let left = match found {
            Some(Ok(found)) if header.is_control() => self.marker(header, batch, &found).ok(),
            Some(Ok(found)) => {
                let are_newest = self.learned.are_newest(header, &found)?;
                self.data(header, batch, &found, are_newest).ok()
            }
            Some(Err(_)) | None => None,
        };
        Ok(left.unwrap_or_else(|| {
            self.unreadable_batches += 1;
            if header.is_transactional() && !header.is_control() {
                self.has_batches.insert(header.producer_id.0);
            }
            Filtered::Whole
        }))
    }

    /// A marker stays as long as batches of its transaction do, and then until consumers had enough
    /// time to read it.
    fn marker(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        found: &[Record<'_>],
    ) -> io::Result<Filtered> {
        if edit::is_abort(found).is_none() || self.has_batches.remove(&header.producer_id.0) {
            return Ok(Filtered::Whole);
        }
        match header.delete_horizon_ms() {
            None => {
                let all = vec![true; found.len()];
                edit::filter(header, batch, found, &all, Some(self.horizon()))
            }
            Some(horizon) if horizon > self.now_ms => Ok(Filtered::Whole),
            Some(_) if self.is_needed_empty(header) => {
                // Set a later horizon, or compaction would be due again at once.
                let all = vec![true; found.len()];
                let later = self.now_ms.saturating_add(RETRY_AFTER_MS);
                let horizon = self.horizon().max(later);
                edit::filter(header, batch, found, &all, Some(horizon))
            }
            Some(_) => {
                self.records_removed += found.len() as u64;
                Ok(Filtered::Nothing)
            }
        }
    }

    /// `keep` has the records that are the newest of their keys.
    fn data(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
        found: &[Record<'_>],
        mut keep: Vec<bool>,
    ) -> io::Result<Filtered> {
        let horizon = header.delete_horizon_ms();
        let is_over = !self.keeps_tombstones && horizon.is_some_and(|at| at <= self.now_ms);
        let mut has_tombstone = false;
        for (record, stays) in found.iter().zip(&mut keep) {
            *stays &= record.value.is_some() || !is_over;
            has_tombstone |= *stays && record.value.is_none();
        }
        let kept = keep.iter().filter(|keep| **keep).count();
        self.records_removed += (found.len() - kept) as u64;
        let needs_horizon = has_tombstone && horizon.is_none() && !self.keeps_tombstones;
        let new_horizon = needs_horizon.then(|| self.horizon());
        let left = match edit::filter(header, batch, found, &keep, new_horizon)? {
            Filtered::Nothing if !self.is_needed_empty(header) => Filtered::Nothing,
            Filtered::Nothing if found.is_empty() => Filtered::Whole,
            Filtered::Nothing => Filtered::Part(edit::emptied(header, batch)?),
            other => other,
        };
        if left != Filtered::Nothing && header.is_transactional() {
            self.has_batches.insert(header.producer_id.0);
        }
        Ok(left)
    }

    fn horizon(&self) -> i64 {
        self.now_ms.saturating_add(self.delete_retention_ms)
    }

    /// Whether the batch stays even without records that anybody needs. Consumers that read a log to its end wait until
    /// their position has reached it, so the last batch must lead them there.
    fn is_needed_empty(&self, header: &BatchHeader) -> bool {
        header.next_offset() == self.limit || self.is_last_of_producer(header)
    }

    /// The last batch of a producer is needed to recognize it if the producer sends it again.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        header.is_idempotent()
            && self.active_producers.get(&header.producer_id) == Some(&header.last_offset())
    }
}
