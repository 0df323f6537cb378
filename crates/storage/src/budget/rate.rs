//! Decides how many bytes per second the disk gets besides commits. No I/O, and time is an input.
//!
//! There is no limit until a commit is *late*: clearly slower than commits are while the disk has little else to do.
//! Late commits lower the rate. Without them it rises, slowly at first, and at last the limit is lifted.
//!
//! Invariant: the rate never falls below a floor that covers writing back and reading what is committed. Commits that
//! are slow even then become the new normal, so a disk that is slow for other reasons does not hold readers back.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The rate changes at most once in this time.
const ROUND: Duration = Duration::from_millis(50);
/// Bytes per second that the floor has on top of the I/O that commits cause.
const FLOOR_MIN: f64 = 8e6;
/// A limit begins no lower than this many bytes per second.
const FIRST_RATE_MIN: f64 = 64e6;
/// What is left of the rate after a late round, and after each further one in a row.
const CUT_FACTORS: [f64; 2] = [0.9, 0.8];
/// Growth in the first calm round, and its factor from one round to the next.
const GROWTH: (f64, f64) = (0.002, 1.12);
/// The longest time that the disk's queue gets to drain after a late commit.
const PAUSE_MAX: Duration = Duration::from_millis(20);
const LIFT_WITHOUT_COMMITS: Duration = Duration::from_secs(1);
const LIFT_WITHOUT_LATE_COMMITS: Duration = Duration::from_secs(30);
/// A piece takes about this long, so a commit may wait that much without being late.
const PIECE_TIME: Duration = Duration::from_millis(1);
const PIECE_STEP_BYTES: u64 = 64 << 10;
const PIECE_MAX_BYTES: u64 = 2 << 20;
/// The time that a commit may take for each byte of its own: 100 MB/s.
const NANOS_PER_BYTE: u64 = 10;
/// The part of the rate that write-back of committed records may take ahead of other work.
const WRITE_BACK_SHARE: f64 = 0.75;
const QUIET_ROUNDS_KEPT: usize = 64;
const QUIET_ROUNDS_AGE_MAX: Duration = Duration::from_secs(300);
/// Stands in for the usual time of a commit until one is known.
const BASELINE_LATENCY_DEFAULT: Duration = Duration::from_millis(3);

/// Bytes since the storage was opened.
#[derive(Debug, Clone, Copy, Default)]
pub struct IoTotals {
    /// Read from the disk, or written back to it.
    pub background_bytes: u64,
    /// The write-back that commits cause, and one read of their records.
    pub commit_induced_bytes: u64,
}

pub struct BackgroundRateLimiter {
    limit: Option<RateLimit>,
    floor: f64,
    round: SampleRound,
    /// Bytes per second of background work in the round before, if they were above the floor.
    previous_busy_rate: Option<f64>,
    /// The slowest commit of each recent round with little background work.
    quiet_rounds: VecDeque<(Instant, Duration)>,
    /// The usual time of a commit: nine in ten of those commits took no longer.
    baseline_latency: Duration,
    committed_at: Instant,
    last_commit_latency: Duration,
    pub cuts: u64,
}

/// Only a commit ends a round, so a slow commit is judged together with the work that it waited for.
struct SampleRound {
    began: Instant,
    totals: IoTotals,
    slowest: Duration,
}

struct RateLimit {
    bytes_per_second: f64,
    growth: f64,
    cut_at: Instant,
    changed_at: Instant,
    /// When the next piece may start.
    free_at: Instant,
    write_back_free_at: Instant,
}

impl BackgroundRateLimiter {
    pub fn new(now: Instant, totals: IoTotals) -> BackgroundRateLimiter {
        BackgroundRateLimiter {
            limit: None,
            floor: FLOOR_MIN,
            round: SampleRound::new(now, totals),
            previous_busy_rate: None,
            quiet_rounds: VecDeque::with_capacity(QUIET_ROUNDS_KEPT),
            baseline_latency: BASELINE_LATENCY_DEFAULT,
            committed_at: now,
            last_commit_latency: Duration::ZERO,
            cuts: 0,
        }
    }

    /// `None`: no limit.
    pub fn bytes_per_second(&mut self, now: Instant) -> Option<f64> {
        let is_idle = now - self.committed_at > LIFT_WITHOUT_COMMITS;
        self.limit
            .take_if(|limit| is_idle || now - limit.cut_at > LIFT_WITHOUT_LATE_COMMITS);
        self.limit.as_ref().map(|limit| limit.bytes_per_second)
    }

    /// How much should go to the disk at once. `None`: no limit.
    pub fn piece_bytes(&mut self, now: Instant) -> Option<u64> {
        let bytes = (self.bytes_per_second(now)? * PIECE_TIME.as_secs_f64()) as u64;
        Some(
            (bytes + PIECE_STEP_BYTES / 2).clamp(PIECE_STEP_BYTES, PIECE_MAX_BYTES)
                / PIECE_STEP_BYTES
                * PIECE_STEP_BYTES,
        )
    }

    /// Reserves the next free turn, and returns the time until it. Work that `goes_ahead` delays the later turns
    /// instead.
    pub fn reserve(&mut self, now: Instant, bytes: u64, goes_ahead: bool) -> Duration {
        let Some(limit) = &mut self.limit else {
            return Duration::ZERO;
        };
        let takes = limit.time_for_bytes(bytes);
        // A thread that woke up late may make up for one piece.
        let earliest = now.checked_sub(PIECE_TIME).unwrap_or(now);
        let mut turn = limit.free_at.max(earliest);
        limit.free_at = turn + takes;
        if goes_ahead {
            turn = limit.write_back_free_at.max(earliest);
            limit.write_back_free_at = turn + takes.div_f64(WRITE_BACK_SHARE);
        }
        // Only a rate that holds something back has been tried out.
        if turn > now && now - limit.changed_at >= ROUND {
            limit.bytes_per_second *= 1.0 + limit.growth;
            limit.growth = (limit.growth * GROWTH.1).min(0.25);
            limit.changed_at = now;
        }
        turn - now
    }

    /// Returns bytes that were reserved and did not go to the disk.
    pub fn refund(&mut self, bytes: u64) {
        if let Some(limit) = &mut self.limit {
            limit.free_at = limit
                .free_at
                .checked_sub(limit.time_for_bytes(bytes))
                .unwrap_or(limit.free_at);
        }
    }

    /// Records a commit that ended `now`. Calls `totals` only at the end of a round.
    pub fn record_commit(
        &mut self,
        now: Instant,
        size_bytes: u64,
        took: Duration,
        totals: impl FnOnce() -> IoTotals,
    ) {
        let is_alone = now - self.committed_at > took + LIFT_WITHOUT_COMMITS;
        self.committed_at = now;
        let took = took.saturating_sub(Duration::from_nanos(size_bytes * NANOS_PER_BYTE));
        // A queue at the disk delays one commit after the other. A single slow one has mostly waited for a core.
        let before = std::mem::replace(&mut self.last_commit_latency, took);
        let took = if took < PAUSE_MAX {
            took.min(before)
        } else {
            took
        };
        self.round.slowest = self.round.slowest.max(took);
        if self.is_commit_slow(took)
            && self.previous_busy_rate.is_some()
            && let Some(limit) = &mut self.limit
        {
            limit.free_at = limit.free_at.max(now) + (took - self.baseline_latency).min(PAUSE_MAX);
        }
        if now - self.round.began >= ROUND {
            self.end_round(now, totals());
        }
        if is_alone {
            self.limit = None;
        }
    }

    fn is_commit_slow(&self, took: Duration) -> bool {
        took > self.baseline_latency * 3 / 2 + PIECE_TIME
    }

    fn end_round(&mut self, now: Instant, totals: IoTotals) {
        let round = std::mem::replace(&mut self.round, SampleRound::new(now, totals));
        // After a long round, the work may all have been at its end.
        let seconds = (now - round.began).as_secs_f64().min(1.0);
        let floor = FLOOR_MIN
            + (totals.commit_induced_bytes - round.totals.commit_induced_bytes) as f64 / seconds;
        self.floor += (floor - self.floor) * seconds;
        let background = totals
            .background_bytes
            .saturating_sub(round.totals.background_bytes) as f64
            / seconds;
        let busy = Some(background).filter(|rate| *rate > 1.5 * self.floor.max(floor));
        let before = std::mem::replace(&mut self.previous_busy_rate, busy);
        match busy.or(before) {
            Some(rate) if self.is_commit_slow(round.slowest) => self.lower_rate(now, rate),
            Some(_) => {}
            None => self.quiet_rounds.push_back((now, round.slowest)),
        }
        if let Some(limit) = &mut self.limit {
            limit.bytes_per_second = limit.bytes_per_second.max(self.floor);
        }
        self.update_baseline_latency(now);
    }

    fn lower_rate(&mut self, now: Instant, observed: f64) {
        self.cuts += 1;
        let limit = self.limit.get_or_insert(RateLimit {
            bytes_per_second: observed.max(FIRST_RATE_MIN),
            growth: GROWTH.0,
            cut_at: now,
            changed_at: now,
            free_at: now,
            write_back_free_at: now,
        });
        let is_in_a_row = now - limit.cut_at < 2 * ROUND;
        // A rate far above what the disk delivered would take many cuts to have any effect.
        let rate = limit
            .bytes_per_second
            .min((2.0 * observed).max(limit.bytes_per_second / 2.0));
        limit.bytes_per_second = rate * CUT_FACTORS[usize::from(is_in_a_row)];
        (limit.growth, limit.cut_at, limit.changed_at) = (GROWTH.0, now, now);
    }

    fn update_baseline_latency(&mut self, now: Instant) {
        let is_old = |(at, _): &mut (Instant, Duration)| now - *at >= QUIET_ROUNDS_AGE_MAX;
        while self.quiet_rounds.pop_front_if(is_old).is_some() {}
        let mut times = [BASELINE_LATENCY_DEFAULT; QUIET_ROUNDS_KEPT];
        for (time, (_, slowest)) in times.iter_mut().zip(&self.quiet_rounds) {
            *time = *slowest;
        }
        let count = self.quiet_rounds.len().max(1);
        self.baseline_latency = *times[..count].select_nth_unstable((count - 1) * 9 / 10).1;
        if count == QUIET_ROUNDS_KEPT {
            self.quiet_rounds.pop_front();
        }
    }
}

impl SampleRound {
    fn new(began: Instant, totals: IoTotals) -> SampleRound {
        SampleRound {
            began,
            totals,
            slowest: Duration::ZERO,
        }
    }
}

impl RateLimit {
    fn time_for_bytes(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second)
    }
}

#[cfg(test)]
#[path = "rate_test.rs"]
mod tests;
