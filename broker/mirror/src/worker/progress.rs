//! What a leader has seen of a partition's source: how far behind the copy is, and what goes wrong.
//!
//! Invariant: no I/O, and times are inputs. Lag is measured on this cluster's clock, never by records' timestamps.

use std::collections::VecDeque;
use std::time::Duration;

use chronik_broker_replication::replica::{MirrorEntry, MirrorFailure};
use chronik_types::backoff::Backoff;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::mirror::LAG_UNKNOWN;
use chronik_types::offset::Offset;
use tokio::time::Instant;

use super::continuity::LastBatchSearch;

const SAMPLES_MAX: usize = 64;
/// An idle source responds several times within this time.
const CONTACT_FRESH_MS: i64 = 5_000;
/// A partition fails only after this many responses that show the same fault.
const FAULT_COUNT_MIN: u32 = 3;

#[derive(Debug)]
pub struct MirrorCopyProgress {
    /// The source's high watermark and the time of the last response.
    last_contact: Option<(Offset, i64)>,
    /// Ends of the source that the log has yet to reach, with their times and earlier stable offsets. Oldest first.
    samples: VecDeque<(Offset, i64, Offset)>,
    synced_ms: i64,
    /// The source's log start, while it is above this log's end.
    pub skip_to: Option<Offset>,
    /// The source's leader epoch in which its log was found to continue this one.
    pub verified_epoch: Option<LeaderEpoch>,
    /// A response had no batch to compare, but records of other partitions, which may have filled it.
    pub is_crowded_out: bool,
    /// Set while the fetcher searches the source for a batch to compare.
    pub search: Option<LastBatchSearch>,
    /// The source's leader epoch in which it was found to have mounted no record of a transaction that is open here.
    pub not_mounted_epoch: Option<LeaderEpoch>,
    /// The source's high watermark is below this log's end, so there is no batch to compare yet.
    pub is_source_short: bool,
    /// The source's leader epoch and last stable offset in the last response. That offset counts with the same leader's
    /// next end, because Apache Kafka reads its high watermark first. Another leader may start with a lower end.
    last_received_stable_end: (Option<LeaderEpoch>, Offset),
    /// The source's last stable offset before the newest end that the log has reached. The markers of all transactions
    /// that began below it were before that end.
    pub source_stable_end: Offset,
    /// Why the last attempt has failed.
    pub last_error: Option<String>,
    /// The first and the last failed attempt since one has succeeded.
    failures: Option<(Instant, Instant)>,
    suspected_failure: Option<(MirrorFailure, Instant, u32)>,
    /// A failure that is certain, and has yet to be committed.
    pub confirmed_failure: Option<MirrorFailure>,
    retry_at: Option<Instant>,
    backoff: Backoff,
}

impl Default for MirrorCopyProgress {
    fn default() -> Self {
        MirrorCopyProgress {
            last_contact: None,
            samples: VecDeque::new(),
            synced_ms: 0,
            skip_to: None,
            verified_epoch: None,
            is_crowded_out: false,
            search: None,
            not_mounted_epoch: None,
            is_source_short: false,
            last_received_stable_end: (None, Offset::ZERO),
            source_stable_end: Offset::ZERO,
            last_error: None,
            failures: None,
            suspected_failure: None,
            confirmed_failure: None,
            retry_at: None,
            backoff: super::BACKOFF,
        }
    }
}

impl MirrorCopyProgress {
    /// The search that is under way in this leader epoch of the source.
    pub fn active_batch_search(&self, leader_epoch: LeaderEpoch) -> Option<LastBatchSearch> {
        self.search
            .filter(|search| search.leader_epoch == leader_epoch)
    }

    /// Records the source's end, from a response to a request at `requested_ms`.
    pub fn record_source_end(&mut self, source_end: Offset, stable_end: Offset, requested_ms: i64) {
        self.last_contact = Some((source_end, requested_ms));
        while self
            .samples
            .back()
            .is_some_and(|(end, ..)| *end >= source_end)
        {
            self.samples.pop_back();
        }
        let (epoch, earlier) = std::mem::replace(
            &mut self.last_received_stable_end,
            (self.verified_epoch, stable_end),
        );
        let earlier = if epoch == self.verified_epoch {
            earlier.min(stable_end)
        } else {
            Offset::ZERO
        };
        self.samples.push_back((source_end, requested_ms, earlier));
        if self.samples.len() > SAMPLES_MAX {
            let span = |at: &usize| self.samples[at + 1].1.abs_diff(self.samples[at - 1].1);
            let densest = (1..SAMPLES_MAX).min_by_key(span).unwrap_or(1);
            self.samples.remove(densest);
        }
    }

    /// The entry with what was seen since it was committed, for a log that ends at `end`.
    pub fn update_entry(&mut self, mut entry: MirrorEntry, end: Offset) -> MirrorEntry {
        while let Some((_, time_ms, stable_end)) =
            self.samples.pop_front_if(|(sample, ..)| *sample <= end)
        {
            (self.synced_ms, self.source_stable_end) = (time_ms, stable_end);
        }
        entry.synced_ms = entry.synced_ms.max(self.synced_ms);
        if let Some(contact) = self.last_contact {
            (entry.source_end_offset, entry.contact_ms) = contact;
        }
        entry
    }

    /// A response that lacks the records which are due says nothing about a suspected fault.
    pub fn record_success(&mut self, is_conclusive: bool) {
        if is_conclusive || self.suspected_failure.is_none() {
            (self.last_error, self.suspected_failure, self.retry_at) = (None, None, None);
            self.failures = None;
            self.backoff.reset();
        }
    }

    pub fn record_error(&mut self, problem: String, now: Instant) {
        self.last_error = Some(problem);
        self.failures = Some((self.failures.map_or(now, |(first, _)| first), now));
        self.retry_at = Some(now + self.backoff.next_delay());
    }

    /// How long all attempts have failed. The wait for the next one does not count: a rate limit may cause it.
    pub fn failing_ms(&self) -> u64 {
        self.failures
            .map_or(0, |(first, last)| (last - first).as_millis() as u64)
    }

    /// Records a fault, which may come from a broker with old metadata or from the network. It is certain once it has
    /// lasted for `fail_after`.
    pub fn record_fault(&mut self, failure: MirrorFailure, fail_after: Duration, now: Instant) {
        let (_, since, count) = self
            .suspected_failure
            .filter(|(known, ..)| *known == failure)
            .unwrap_or((failure, now, 0));
        let count = count.saturating_add(1);
        self.suspected_failure = Some((failure, since, count));
        if count >= FAULT_COUNT_MIN && now - since >= fail_after {
            self.confirmed_failure.get_or_insert(failure);
        }
    }

    pub fn may_fetch(&self, now: Instant) -> bool {
        self.confirmed_failure.is_none() && self.retry_at.is_none_or(|at| at <= now)
    }
}

/// The lag in time of a log that ends at `end`.
pub fn lag_ms(entry: &MirrorEntry, end: Offset, now_ms: i64) -> u64 {
    let is_fresh = now_ms.saturating_sub(entry.contact_ms) < CONTACT_FRESH_MS;
    if is_fresh && end >= entry.source_end_offset {
        0
    } else if entry.synced_ms == 0 {
        LAG_UNKNOWN
    } else {
        age_ms(entry.synced_ms, now_ms)
    }
}

pub fn age_ms(time_ms: i64, now_ms: i64) -> u64 {
    now_ms.saturating_sub(time_ms).try_into().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_age_of_the_newest_end_that_is_copied() {
        let mut progress = MirrorCopyProgress::default();
        for second in 1..=1000 {
            progress.record_source_end(Offset(second), Offset(second), second * 1000);
        }
        assert_eq!(progress.samples.len(), SAMPLES_MAX);
        let mut lag = |end, second: i64| {
            lag_ms(
                &progress.update_entry(MirrorEntry::default(), Offset(end)),
                Offset(end),
                second * 1000,
            ) / 1000
        };
        assert_eq!(lag(0, 1000), LAG_UNKNOWN / 1000);
        assert!((400..450).contains(&lag(600, 1000)));
        assert_eq!(lag(1000, 1001), 0);
        assert_eq!(lag(1000, 1060), 60, "a silent source may have more");
    }

    #[test]
    fn a_stable_end_counts_once_the_next_end_is_copied_although_the_source_stays_ahead() {
        let mut progress = MirrorCopyProgress::default();
        for end in [10, 20, 30] {
            progress.record_source_end(Offset(end), Offset(end - 2), end);
        }
        let stable_ends = [19, 20, 30].map(|end| {
            progress.update_entry(MirrorEntry::default(), Offset(end));
            progress.source_stable_end.0
        });
        assert_eq!(stable_ends, [0, 8, 18]);
    }

    #[test]
    fn a_stable_end_does_not_count_with_the_lower_end_of_the_next_leader() {
        // A transaction begins at offset 5, and has its marker at 9. The new leader may apply that while it responds.
        for stable_end in [5, 10] {
            let mut progress = MirrorCopyProgress::default();
            for (epoch, end, stable_end) in [(1, 10, 10), (2, 8, stable_end)] {
                progress.verified_epoch = Some(LeaderEpoch(epoch));
                progress.record_source_end(Offset(end), Offset(stable_end), 1);
            }
            progress.update_entry(MirrorEntry::default(), Offset(8));
            assert_eq!(progress.source_stable_end, Offset::ZERO);
        }
    }

    #[test]
    fn attempts_count_as_failing_until_one_succeeds_even_if_the_source_answers() {
        let (mut progress, start) = (MirrorCopyProgress::default(), Instant::now());
        let fail_at = |progress: &mut MirrorCopyProgress, seconds| {
            progress.record_source_end(Offset(1), Offset(1), 1);
            progress.record_error(String::new(), start + Duration::from_secs(seconds));
            progress.failing_ms()
        };
        assert_eq!(fail_at(&mut progress, 100), 0);
        assert_eq!(fail_at(&mut progress, 140), 40_000);
        progress.record_success(true);
        assert_eq!(progress.failing_ms(), 0);
        assert_eq!(fail_at(&mut progress, 200), 0);
    }

    #[test]
    fn a_fault_is_certain_only_if_it_lasts() {
        let (mut progress, start, second) = (
            MirrorCopyProgress::default(),
            Instant::now(),
            Duration::from_secs(1),
        );
        for (seconds, is_certain) in [
            ([0, 1, 9], false),
            ([11, 12, 13], false),
            ([14, 15, 24], true),
        ] {
            for at in seconds {
                progress.record_fault(MirrorFailure::Deleted, second * 10, start + second * at);
            }
            assert_eq!(progress.confirmed_failure.is_some(), is_certain);
            progress.record_success(true);
        }
    }
}
