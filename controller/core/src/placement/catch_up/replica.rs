//! The progress of one replica, from the reports of its leader and of its own broker. Pure.
//!
//! Invariant: a jump of the gap that is no transfer, as when a copy resumes or a disk is replaced, is in no rate. A
//! replica that receives nothing has no time left and makes no progress, even if retention shrinks its gap.

use std::time::{Duration, Instant};

use chronik_controller_metadata::command::PartitionKey;
use chronik_proto::v1;
use chronik_rest_types::{CatchUp, CatchUpMethod, CatchUpState};
use chronik_types::id::BrokerId;

use super::best::BestProgress;
use super::rate::ClosingRate;

/// Older reports are not used: the leader no longer leads, or the copy has ended.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// Transfers pause now and then, for example to verify a segment. A longer pause counts as a stall.
pub const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Why a replica counts as behind, by the image.
#[derive(Debug, Clone, Copy)]
pub struct BehindReason {
    pub partition: PartitionKey,
    /// A move adds the replica.
    pub is_new: bool,
    /// The partition is under-replicated without it.
    pub is_needed: bool,
}

/// A leader's report on one follower.
#[derive(Debug, Clone, Copy)]
pub struct LagReport {
    pub leader_epoch: i32,
    pub log_entries: u64,
    pub lag: v1::move_progress::Replica,
    pub reported_at: Instant,
}

impl LagReport {
    /// The number of entries that the follower has.
    pub fn position(&self) -> Option<u64> {
        Some(self.log_entries.saturating_sub(self.lag.lag_entries?))
    }
}

#[derive(Debug, Clone, Copy)]
struct CopyReport {
    progress: v1::CopyProgress,
    /// The size of the leader's log when the copy got its present total. What is written later follows as entries.
    log_bytes_at_start: Option<u64>,
    reported_at: Instant,
}

/// What a replica lacks at one time.
#[derive(Debug, Clone, Copy, Default)]
struct ReplicaGap {
    bytes: Option<u64>,
    entries: Option<u64>,
    position: Option<u64>,
    needs_copy: bool,
    copy: Option<v1::CopyProgress>,
}

impl ReplicaGap {
    /// `None` if the two cannot be compared.
    fn closed_since(&self, before: &ReplicaGap) -> Option<i128> {
        let difference = i128::from(before.bytes?) - i128::from(self.bytes?);
        match (before.copy, self.copy) {
            (Some(old), Some(new)) if new.copied_bytes < old.copied_bytes => None,
            (Some(old), Some(new)) if new.total_bytes != old.total_bytes => {
                Some((new.copied_bytes - old.copied_bytes).into())
            }
            (Some(_), Some(_)) => Some(difference),
            // The copy is installed.
            (_, None) if before.needs_copy && !self.needs_copy => Some(difference),
            (None, None) if self.needs_copy => before.needs_copy.then_some(difference),
            (None, None) => (self.position >= before.position).then_some(difference),
            (Some(_), None) | (None, Some(_)) => None,
        }
    }

    fn copied_bytes(&self) -> u64 {
        self.copy.map_or(0, |copy| copy.copied_bytes)
    }

    fn reread_bytes(&self) -> u64 {
        self.copy.map_or(0, |copy| copy.reread_bytes)
    }

    fn is_closed(&self) -> bool {
        self.copy.is_none() && self.entries == Some(0)
    }
}

/// What a replica has achieved between two measurements.
pub struct ReplicaAdvance {
    pub closed_bytes: Option<i128>,
    /// It has received bytes of a copy, or entries that close its gap.
    pub has_gained: bool,
    /// It has also got further than at any time since it fell behind, or it checks its copy after a restart.
    pub is_progress: bool,
}

#[derive(Debug, Default)]
pub struct TrackedReplica {
    /// `None` for a replica in sync, which is only repaired.
    pub behind: Option<BehindReason>,
    fresh_lag_report: Option<LagReport>,
    copy_progress: Option<CopyReport>,
    measured: ReplicaGap,
    rate: ClosingRate,
    best: BestProgress,
    received_at: Option<Instant>,
}

impl TrackedReplica {
    /// Stores the report, unless a leader with a higher epoch has reported recently.
    pub fn record_lag(&mut self, report: LagReport) {
        let known = self.fresh_lag_report(report.reported_at);
        if known.is_none_or(|known| known.leader_epoch <= report.leader_epoch) {
            self.fresh_lag_report = Some(report);
        }
    }

    pub fn record_copy(&mut self, mut progress: v1::CopyProgress, now: Instant) {
        progress.copied_bytes = progress.copied_bytes.min(progress.total_bytes);
        let same = self.copy_progress.filter(|known| {
            known.progress.total_bytes == progress.total_bytes
                && is_report_fresh(known.reported_at, now)
        });
        let at_start = same.and_then(|known| known.log_bytes_at_start);
        self.copy_progress = Some(CopyReport {
            progress,
            log_bytes_at_start: at_start.or(self.log_bytes_to_copy(now)),
            reported_at: now,
        });
    }

    pub fn fresh_lag_report(&self, now: Instant) -> Option<LagReport> {
        self.fresh_lag_report
            .filter(|lag| is_report_fresh(lag.reported_at, now))
    }

    /// The copy or repair that the replica receives, or that lacks room.
    pub fn copy_progress(&self, now: Instant) -> Option<v1::CopyProgress> {
        let copy = self
            .copy_progress
            .filter(|copy| is_report_fresh(copy.reported_at, now))?;
        let lag = self.fresh_lag_report(now).map(|report| report.lag);
        // A broker does not report that a copy has ended.
        let is_installed = lag.is_some_and(|lag| lag.lag_bytes.is_some() && !lag.needs_copy);
        (copy.progress.is_repair || !is_installed).then_some(copy.progress)
    }

    pub fn is_added_by_move(&self) -> bool {
        self.behind.is_some_and(|behind| behind.is_new)
    }

    /// Whether the cluster is not healthy without this replica. That holds for every repair.
    pub fn is_needed_for_health(&self) -> bool {
        self.behind.is_none_or(|behind| behind.is_needed)
    }

    /// The remaining bytes as of the last measurement.
    pub fn last_remaining_bytes(&self) -> Option<u64> {
        self.measured.bytes
    }

    /// Compares the gap with that of the last call, which was `elapsed` ago.
    pub fn record_measurement(&mut self, elapsed: Duration, now: Instant) -> ReplicaAdvance {
        let gap = self.gap(now);
        let before = std::mem::replace(&mut self.measured, gap);
        let closed_bytes = gap.closed_since(&before);
        match closed_bytes {
            Some(closed) => self.rate.add(closed, elapsed),
            None => self.rate = ClosingRate::default(),
        }
        let has_copied = gap.copied_bytes() > before.copied_bytes();
        let has_appended =
            (before.position.is_some() || before.needs_copy) && gap.position > before.position;
        // A broker reads each byte of an earlier process only once, so this cannot go on for ever.
        let has_reread = gap.reread_bytes() > before.reread_bytes();
        if has_copied || has_appended || has_reread {
            self.received_at = Some(now);
        }
        let is_closing = match gap.bytes {
            Some(_) => closed_bytes > Some(0) && self.rate.is_closing(),
            None => gap.entries < before.entries,
        };
        let is_best = match gap.copy {
            // A repair reports each segment as a copy of its own, so the next one looks like a repetition.
            Some(copy) if copy.is_repair => true,
            Some(copy) => self.best.record_copy(copy.copied_bytes, copy.total_bytes),
            None => !gap.needs_copy && self.best.record_gap(gap.bytes, gap.entries),
        };
        let is_progress = has_reread || (is_best && (has_copied || has_appended));
        ReplicaAdvance {
            closed_bytes,
            has_gained: is_progress || has_copied || (has_appended && is_closing),
            is_progress,
        }
    }

    /// `is_broker_busy` says whether the broker has other replicas to fill, and has lately gained on any.
    pub fn describe(&self, broker: BrokerId, is_broker_busy: bool, now: Instant) -> CatchUp {
        let gap = self.gap(now);
        let lacking_bytes = gap.copy.map(|copy| copy.lacking_bytes);
        let lacking_bytes = lacking_bytes.filter(|bytes| *bytes > 0);
        let is_idle = !gap.is_closed() && !is_within_transfer_pause(self.received_at, now);
        let time_left_ms = gap.bytes.and_then(|bytes| self.rate.time_left_ms(bytes));
        let time_left_ms = time_left_ms.filter(|_| !is_idle);
        let state = match (lacking_bytes, gap.bytes, time_left_ms) {
            (Some(_), ..) => CatchUpState::NoRoom,
            (_, None, _) => CatchUpState::Unknown,
            _ if is_idle && gap.copy.is_none() && is_broker_busy => CatchUpState::Waiting,
            (.., Some(_)) => CatchUpState::CatchingUp,
            _ if self.rate.is_measured() => CatchUpState::NotCatchingUp,
            _ => CatchUpState::Unknown,
        };
        let method = match gap.copy {
            Some(copy) if copy.is_repair => CatchUpMethod::Repair,
            None if !gap.needs_copy => CatchUpMethod::Entries,
            Some(_) | None => CatchUpMethod::Copy,
        };
        CatchUp {
            broker_id: broker.0,
            method: method.into(),
            state: state.into(),
            remaining_bytes: gap.bytes,
            time_left_ms: time_left_ms.filter(|_| state == CatchUpState::CatchingUp),
            lacking_bytes,
        }
    }

    fn log_bytes_to_copy(&self, now: Instant) -> Option<u64> {
        let lag = self.fresh_lag_report(now)?.lag;
        lag.lag_bytes.filter(|_| lag.needs_copy)
    }

    fn gap(&self, now: Instant) -> ReplicaGap {
        let (report, copy) = (self.fresh_lag_report(now), self.copy_progress(now));
        let lag = report.map(|report| report.lag).unwrap_or_default();
        let with_later_entries = |copy: v1::CopyProgress| {
            let at_start = self.copy_progress.and_then(|copy| copy.log_bytes_at_start);
            let later = match (copy.is_repair, self.log_bytes_to_copy(now), at_start) {
                (true, ..) => lag.lag_bytes.unwrap_or(0),
                (false, Some(log_bytes), Some(at_start)) => log_bytes.saturating_sub(at_start),
                (false, ..) => 0,
            };
            (copy.total_bytes - copy.copied_bytes).saturating_add(later)
        };
        ReplicaGap {
            bytes: copy.map(with_later_entries).or(lag.lag_bytes),
            entries: lag.lag_entries,
            position: report.and_then(|report| report.position()),
            needs_copy: lag.needs_copy,
            copy,
        }
    }
}

/// Whether no more than a pause of a transfer has passed since `at`.
pub fn is_within_transfer_pause(at: Option<Instant>, now: Instant) -> bool {
    at.is_some_and(|at| now - at <= PAUSE_MAX)
}

fn is_report_fresh(reported_at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(reported_at) <= REPORT_AGE_MAX
}
