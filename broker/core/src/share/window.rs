//! The state of each offset of a share partition, from its oldest unfinished record on. Pure.
//!
//! Invariants: a record is locked by at most one member. A finished record stays finished. A delivery count is lowered
//! only for records that never left the broker. A dead record is never delivered again, and only `finish_dead_records`
//! finishes it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use chronik_coordinator::consumer_group::config::ShareDeliveryRules;
use chronik_proto::v1::{self, DeadLetterCause};
use tokio::time::Instant;

use super::ShareError;

/// How far a member may get beyond the limit of locks to finish a batch. Bounds the size of the stored state.
const OVERSHOOT_MAX: i64 = 20_000;

/// A member, and the session through which it got a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockHolder {
    pub member: Arc<str>,
    pub session: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RecordState {
    Available,
    Acquired {
        holder: LockHolder,
        until: Instant,
    },
    /// Released, and available again after the group's backoff.
    Paused {
        until: Instant,
    },
    /// It waits for its dead letter.
    Dead(DeadLetterCause),
    /// Acknowledged, given up, or no record for consumers.
    Finished,
    /// Released after the last delivery, and without a dead letter to wait for. `normalize` counts the records, and
    /// makes them finished.
    GivenUp,
}

/// Consecutive offsets in the same state.
#[derive(Debug, Clone)]
struct OffsetRun {
    end: i64,
    state: RecordState,
    delivery_count: u32,
}

#[derive(Debug)]
pub struct DeliveryWindow {
    /// Everything below it is finished.
    start: i64,
    /// By first offset, from `start` on and without gaps. Later offsets are available, and were never delivered.
    runs: BTreeMap<i64, OffsetRun>,
    /// Records that were released after their last delivery. Rejected ones do not count.
    given_up_count: u64,
}

/// A record batch of the log.
#[derive(Debug, Clone)]
pub struct LogBatch {
    pub offsets: Range<i64>,
    /// It has nothing for this group: it is a marker, empty, or aborted.
    pub is_skipped: bool,
    /// The timestamp of its newest record.
    pub timestamp: i64,
}

/// How many records a member asks for.
#[derive(Debug, Clone, Copy)]
pub struct RecordDemand {
    pub records_max: i64,
    /// Otherwise the member also gets the rest of the last batch.
    pub is_strict: bool,
    /// Whether the response has records of another partition, so that it cannot take one for its last delivery.
    pub has_records: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcquiredOffsets {
    pub offsets: Range<i64>,
    pub delivery_count: u32,
}

/// Records that wait for their dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadRecords {
    pub offsets: Range<i64>,
    pub delivery_count: u32,
    pub cause: DeadLetterCause,
}

/// How a member acknowledges records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// Accepted, or no record at this offset.
    Finish,
    Reject,
    Release,
    /// The member needs more time (KIP-1222).
    Renew,
}

impl DeliveryWindow {
    /// Locks are not stored. A stored pause begins again now, so that it rests on no other broker's clock.
    pub fn new(start: i64, ranges: &[v1::ShareRange], now: Instant) -> DeliveryWindow {
        let mut window = DeliveryWindow {
            start,
            runs: BTreeMap::new(),
            given_up_count: 0,
        };
        for range in ranges {
            let first = window.end_offset();
            let end = first.saturating_add_unsigned(range.offset_count);
            let state = match range.dead_letter() {
                _ if range.is_finished => RecordState::Finished,
                DeadLetterCause::None => {
                    RecordState::after_pause(now, Duration::from_millis(range.pause_ms.into()))
                }
                cause => RecordState::Dead(cause),
            };
            if first < end {
                let delivery_count = range.delivery_count;
                window.runs.insert(
                    first,
                    OffsetRun {
                        end,
                        state,
                        delivery_count,
                    },
                );
            }
        }
        window.normalize();
        window
    }

    /// Call it after `new`. A lock that has ended with its leader may have been that of the last delivery. Returns
    /// whether anything has changed.
    pub fn release_lost_locks(&mut self, (now, rules): (Instant, &ShareDeliveryRules)) -> bool {
        let mut has_changed = false;
        for run in self.runs.values_mut() {
            if run.state.may_be_delivered() && run.delivery_count >= rules.delivery_count_limit {
                run.release(now, rules);
                has_changed = true;
            }
        }
        self.normalize();
        has_changed
    }

    /// If the next leader loads this, the locks have ended, so their records are stored with the pause after that.
    pub fn progress(&self, (now, rules): (Instant, &ShareDeliveryRules)) -> v1::ShareProgress {
        let range = |(first, run): (&i64, &OffsetRun)| {
            let (pause, cause) = match run.state {
                RecordState::Acquired { .. } => (
                    rules.redelivery_backoff(run.delivery_count),
                    DeadLetterCause::None,
                ),
                RecordState::Paused { until } => (until - now, DeadLetterCause::None),
                RecordState::Dead(cause) => (Duration::ZERO, cause),
                _ => (Duration::ZERO, DeadLetterCause::None),
            };
            v1::ShareRange {
                offset_count: run.end.abs_diff(*first),
                is_finished: run.state == RecordState::Finished,
                delivery_count: run.delivery_count,
                dead_letter: cause.into(),
                pause_ms: u32::try_from(pause.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX),
            }
        };
        v1::ShareProgress {
            start_offset: Some(self.start),
            ranges: self.runs.iter().map(range).collect(),
        }
    }

    /// The first offset that a member can get. `None` if too many are unfinished.
    pub fn next_available(&self, rules: &ShareDeliveryRules) -> Option<i64> {
        let again = self
            .runs
            .iter()
            .find(|(_, run)| run.state == RecordState::Available);
        let new = Some(self.end_offset()).filter(|end| *end < self.lock_limit_offset(rules));
        again.map(|(first, _)| *first).or(new)
    }

    /// Finishes everything below the log's start offset. Returns whether anything has changed.
    pub fn skip_to(&mut self, log_start: i64) -> bool {
        let is_open = |(_, run): (Range<i64>, &OffsetRun)| {
            !matches!(run.state, RecordState::Dead(_) | RecordState::Finished)
        };
        let has_changed = self.end_offset() < log_start
            || self.overlapping_runs(self.start..log_start).any(is_open);
        if has_changed {
            self.finish_offsets(self.start..log_start);
        }
        has_changed
    }

    /// Locks available records for a member. `batches` are all that the log has from `from` on, up to some end.
    pub fn acquire(
        &mut self,
        (from, batches): (i64, &[LogBatch]),
        demand: RecordDemand,
        holder: &LockHolder,
        (now, rules): (Instant, &ShareDeliveryRules),
    ) -> Vec<AcquiredOffsets> {
        let until = self.scan_batches(from, batches, demand, rules);
        let (mut acquired, mut left) = (Vec::new(), demand.records_max);
        for (offsets, delivery_count) in self.available_ranges(from..until) {
            let redelivery_limit =
                redelivery_batch_limit(offsets.end - offsets.start, delivery_count, rules);
            let is_last = delivery_count.saturating_add(1) >= rules.delivery_count_limit;
            if left <= 0
                || redelivery_limit.is_some() && !acquired.is_empty()
                || is_last && demand.has_records
            {
                break;
            }
            let mut end = offsets
                .start
                .saturating_add(redelivery_limit.unwrap_or(left).min(left));
            if !demand.is_strict && redelivery_limit.is_none() {
                let last = batches.iter().find(|batch| batch.offsets.end >= end);
                end = last.map_or(end, |batch| batch.offsets.end);
            }
            let offsets = offsets.start..end.min(offsets.end);
            left = if redelivery_limit.is_some() {
                0
            } else {
                left - (offsets.end - offsets.start)
            };
            let delivery_count = delivery_count.saturating_add(1);
            self.update_range(offsets.clone(), |run| {
                assert_eq!(
                    run.state,
                    RecordState::Available,
                    "{offsets:?} are acquired, but were not available"
                );
                let (holder, until) = (holder.clone(), now + rules.lock_duration);
                (run.state, run.delivery_count) =
                    (RecordState::Acquired { holder, until }, delivery_count);
            });
            acquired.push(AcquiredOffsets {
                offsets,
                delivery_count,
            });
        }
        self.normalize();
        acquired
    }

    /// Applies all acknowledgements or none. Offsets below the start are ignored, as in Apache Kafka.
    pub fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &[(Range<i64>, AcknowledgeType)],
        (now, rules): (Instant, &ShareDeliveryRules),
    ) -> Result<(), ShareError> {
        for (offsets, acknowledgement) in acknowledgements {
            if *acknowledgement == AcknowledgeType::Renew && !rules.may_renew {
                return Err(ShareError::InvalidAcknowledgement(
                    "the group does not allow renewals",
                ));
            }
            let is_own = |run: &OffsetRun| matches!(&run.state, RecordState::Acquired { holder, .. } if *holder.member == *member);
            if let Some((other, _)) = self
                .overlapping_runs(offsets.clone())
                .find(|(_, run)| !is_own(run))
            {
                return Err(ShareError::NotAcquired(other.start));
            }
            if offsets.end > self.end_offset() {
                return Err(ShareError::NotAcquired(
                    offsets.start.max(self.end_offset()),
                ));
            }
        }
        for (offsets, acknowledgement) in acknowledgements {
            self.update_range(offsets.clone(), |run| {
                match (acknowledgement, &mut run.state) {
                    (AcknowledgeType::Renew, RecordState::Acquired { until, .. }) => {
                        *until = now + rules.lock_duration
                    }
                    (AcknowledgeType::Release, _) => run.release(now, rules),
                    (AcknowledgeType::Reject, _) if rules.has_dead_letters => {
                        run.state = RecordState::Dead(DeadLetterCause::Rejected)
                    }
                    _ => run.state = RecordState::Finished,
                }
            });
        }
        self.normalize();
        Ok(())
    }

    /// Releases the locks for which `is_over` holds, given the holder and the end of the lock, and ends the pauses that
    /// are over. Returns whether anything has changed.
    pub fn release_locks_if(
        &mut self,
        (now, rules): (Instant, &ShareDeliveryRules),
        is_over: impl Fn(&LockHolder, Instant) -> bool,
    ) -> bool {
        let mut has_changed = false;
        for run in self.runs.values_mut() {
            match &run.state {
                RecordState::Acquired { holder, until } if is_over(holder, *until) => {
                    run.release(now, rules)
                }
                RecordState::Paused { until } if *until <= now => {
                    run.state = RecordState::Available
                }
                _ => continue,
            }
            has_changed = true;
        }
        if has_changed {
            self.normalize();
        }
        has_changed
    }

    /// Undoes an `acquire` whose records were never sent.
    pub fn undo_acquire(&mut self, holder: &LockHolder, acquired: &[AcquiredOffsets]) {
        for one in acquired {
            self.update_range(one.offsets.clone(), |run| {
                let is_held =
                    matches!(&run.state, RecordState::Acquired { holder: own, .. } if own == holder);
                if is_held && run.delivery_count == one.delivery_count {
                    (run.state, run.delivery_count) = (RecordState::Available, one.delivery_count - 1);
                }
            });
        }
        self.normalize();
    }

    /// The number of records that were given up since the last call.
    pub fn take_given_up_count(&mut self) -> u64 {
        std::mem::take(&mut self.given_up_count)
    }

    /// The first records that wait for their dead letters, at most so many.
    pub fn dead_records(&self, count_max: i64) -> Vec<DeadRecords> {
        let (mut dead, mut left) = (Vec::new(), count_max);
        for (first, run) in &self.runs {
            if let RecordState::Dead(cause) = run.state
                && left > 0
            {
                let offsets = *first..run.end.min(first + left);
                left -= offsets.end - offsets.start;
                dead.push(DeadRecords {
                    offsets,
                    delivery_count: run.delivery_count,
                    cause,
                });
            }
        }
        dead
    }

    /// Finishes those of these dead records that are below `end`.
    pub fn finish_dead_records(&mut self, dead: &[DeadRecords], end: i64) {
        for one in dead {
            self.update_range(one.offsets.start..one.offsets.end.min(end), |run| {
                assert_eq!(
                    run.state,
                    RecordState::Dead(one.cause),
                    "{:?} are finished as dead records, but were not dead",
                    one.offsets
                );
                run.state = match one.cause {
                    DeadLetterCause::Exhausted => RecordState::GivenUp,
                    _ => RecordState::Finished,
                }
            });
        }
        self.normalize();
    }

    /// Whether records wait for a pause to end or for their dead letters, which happens without a member.
    pub fn has_paused_or_dead(&self) -> bool {
        (self.runs.values())
            .any(|run| matches!(run.state, RecordState::Paused { .. } | RecordState::Dead(_)))
    }

    /// When the next lock or pause ends.
    pub fn next_expiry(&self) -> Option<Instant> {
        let until = |run: &OffsetRun| match run.state {
            RecordState::Acquired { until, .. } | RecordState::Paused { until } => Some(until),
            _ => None,
        };
        self.runs.values().filter_map(until).min()
    }

    fn end_offset(&self) -> i64 {
        self.runs
            .last_key_value()
            .map_or(self.start, |(_, run)| run.end)
    }

    /// No new batch is begun at or after this offset.
    fn lock_limit_offset(&self, rules: &ShareDeliveryRules) -> i64 {
        self.start.saturating_add(rules.record_locks_max.into())
    }

    /// Goes through the batches until they have enough available records, and finishes the offsets that have no record
    /// for the group. Returns the offset up to which records may be acquired.
    fn scan_batches(
        &mut self,
        from: i64,
        batches: &[LogBatch],
        demand: RecordDemand,
        rules: &ShareDeliveryRules,
    ) -> i64 {
        let (mut until, mut count) = (from, 0);
        for batch in batches.iter().filter(|batch| batch.offsets.end > from) {
            // Compaction has removed what lies between batches.
            self.finish_offsets(until..batch.offsets.start);
            let offsets = until.max(batch.offsets.start)..batch.offsets.end;
            if count >= demand.records_max
                || offsets.start >= self.lock_limit_offset(rules).max(self.end_offset())
            {
                break;
            }
            until = offsets.end;
            if batch.is_skipped {
                self.finish_offsets(offsets);
            } else {
                count += (self.available_ranges(offsets).iter())
                    .map(|(one, _)| one.end - one.start)
                    .sum::<i64>();
            }
        }
        until.min(
            self.lock_limit_offset(rules)
                .saturating_add(OVERSHOOT_MAX)
                .max(self.end_offset()),
        )
    }

    /// The available parts of a range, with their delivery counts.
    fn available_ranges(&self, offsets: Range<i64>) -> Vec<(Range<i64>, u32)> {
        let runs = self
            .overlapping_runs(offsets.clone())
            .filter(|(_, run)| run.state == RecordState::Available);
        let new = Some((offsets.start.max(self.end_offset())..offsets.end, 0))
            .filter(|(new, _)| !new.is_empty());
        runs.map(|(part, run)| (part, run.delivery_count))
            .chain(new)
            .collect()
    }

    /// The runs in a range, each with its part of the range.
    fn overlapping_runs(
        &self,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = (Range<i64>, &OffsetRun)> {
        let first = self
            .runs
            .range(..=offsets.start)
            .next_back()
            .map_or(offsets.start, |(first, _)| *first);
        let runs = self
            .runs
            .range(first..)
            .take_while(move |(first, _)| **first < offsets.end);
        let parts = runs
            .map(move |(first, run)| (offsets.start.max(*first)..offsets.end.min(run.end), run));
        parts.filter(|(part, _)| !part.is_empty())
    }

    /// Finishes offsets that have no record. Those that are dead still get their dead letters.
    fn finish_offsets(&mut self, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.update_range(offsets, |run| {
                if !run.state.is_dead() {
                    run.state = RecordState::Finished;
                }
            });
            self.advance_start();
        }
    }

    /// Changes the part of a range that is not below the start.
    fn update_range(&mut self, offsets: Range<i64>, mut change: impl FnMut(&mut OffsetRun)) {
        let offsets = offsets.start.max(self.start)..offsets.end;
        if offsets.is_empty() {
            return;
        }
        if self.end_offset() < offsets.end {
            let new = OffsetRun {
                end: offsets.end,
                state: RecordState::Available,
                delivery_count: 0,
            };
            self.runs.insert(self.end_offset(), new);
        }
        for at in [offsets.start, offsets.end] {
            if let Some((_, run)) = self
                .runs
                .range_mut(..at)
                .next_back()
                .filter(|(_, run)| run.end > at)
            {
                let rest = run.clone();
                run.end = at;
                self.runs.insert(at, rest);
            }
        }
        for (first, run) in self.runs.range_mut(offsets) {
            let (was_finished, was_dead) =
                (run.state == RecordState::Finished, run.state.is_dead());
            change(run);
            if was_finished {
                assert_eq!(
                    run.state,
                    RecordState::Finished,
                    "offset {first} was finished"
                );
            }
            if was_dead {
                assert!(
                    !run.state.may_be_delivered(),
                    "offset {first} was dead, and is {:?}",
                    run.state
                );
            }
        }
    }

    /// Moves the start over finished offsets.
    fn advance_start(&mut self) {
        while let Some(first) = self
            .runs
            .first_entry()
            .filter(|first| first.get().state == RecordState::Finished)
        {
            assert_eq!(*first.key(), self.start, "the start passes a gap");
            self.start = first.remove().end;
        }
    }

    /// Advances, joins equal neighbours, and drops a last run that says nothing.
    fn normalize(&mut self) {
        for (first, run) in self
            .runs
            .iter_mut()
            .filter(|(_, run)| run.state == RecordState::GivenUp)
        {
            self.given_up_count += run.end.abs_diff(*first);
            run.state = RecordState::Finished;
        }
        self.advance_start();
        let mut joined: Vec<(i64, OffsetRun)> = Vec::with_capacity(self.runs.len());
        for (first, run) in std::mem::take(&mut self.runs) {
            let expected = joined.last().map_or(self.start, |(_, last)| last.end);
            assert_eq!(first, expected, "runs overlap, or have a gap");
            assert!(first < run.end, "the run at {first} ends at {}", run.end);
            match joined.last_mut() {
                Some((_, last))
                    if last.state == run.state
                        && (last.delivery_count == run.delivery_count
                            || run.state == RecordState::Finished) =>
                {
                    last.end = run.end;
                }
                _ => joined.push((first, run)),
            }
        }
        joined.pop_if(|(_, last)| last.state == RecordState::Available && last.delivery_count == 0);
        self.runs = joined.into_iter().collect();
    }
}

impl RecordState {
    fn is_dead(&self) -> bool {
        matches!(self, RecordState::Dead(_))
    }

    /// Whether the records may be delivered, now or later.
    fn may_be_delivered(&self) -> bool {
        matches!(
            self,
            RecordState::Available | RecordState::Acquired { .. } | RecordState::Paused { .. }
        )
    }

    fn after_pause(now: Instant, pause: Duration) -> RecordState {
        match pause.is_zero() {
            true => RecordState::Available,
            false => RecordState::Paused { until: now + pause },
        }
    }
}

impl OffsetRun {
    fn release(&mut self, now: Instant, rules: &ShareDeliveryRules) {
        assert!(
            self.state.may_be_delivered(),
            "{self:?} cannot have had a lock"
        );
        self.state = if self.delivery_count < rules.delivery_count_limit {
            RecordState::after_pause(now, rules.redelivery_backoff(self.delivery_count))
        } else if rules.has_dead_letters {
            RecordState::Dead(DeadLetterCause::Exhausted)
        } else {
            RecordState::GivenUp
        };
    }
}

/// How many of these records are delivered together if they have often come back. One of them may be what its consumers
/// fail on, and it should not take the others along. So they come in ever smaller parts, and for the last time one by
/// one.
fn redelivery_batch_limit(
    count: i64,
    delivery_count: u32,
    rules: &ShareDeliveryRules,
) -> Option<i64> {
    let limit = rules.delivery_count_limit;
    if delivery_count >= limit - 1 {
        return Some(1);
    }
    let excess = delivery_count.checked_sub(limit.div_ceil(2).max(2))?;
    Some((count >> (excess + 1)).max(1))
}
