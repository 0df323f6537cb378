//! The scrub: reads sealed segments at a low rate and checks every byte, so that bit rot is found
//! while the other replicas still have the data.
//!
//! Invariant: the scrub changes no log. It reports damage in the same way as a read does. A round checks each log up to
//! the last segment that was sealed when it got there, so it ends however fast the logs grow. The saved position never
//! passes damage that a restart would forget.

mod place;

pub use place::ScrubPositionFile;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use chronik_types::clock::now_ms;
use parking_lot::{Condvar, Mutex};

use self::place::{ScrubPosition, SegmentEnd};
use crate::counters::StorageCounters;
use crate::partition_log::SharedLog;
use crate::partition_log::core::{LogRegistry, StorageCore};
use crate::segment::Segment;

/// Leaves the disk to the broker while it starts up.
const FIRST_READ_AFTER: Duration = Duration::from_secs(60);
/// The time for which the default rate plans a round. The manual promises two weeks, which leaves two days for restarts
/// and for times in which commits come first.
const PLANNED_ROUND: Duration = Duration::from_secs(12 * 24 * 60 * 60);
const DEFAULT_RATE_MIN: u64 = 1 << 20;
/// How often the default rate follows the stored bytes.
const RATE_INTERVAL: Duration = Duration::from_secs(60);
/// Longest pause after one read, however low the rate.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Ends the scrub.
#[derive(Default)]
pub struct ScrubStopSignal {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl ScrubStopSignal {
    pub fn set(&self) {
        *self.is_set.lock() = true;
        self.changed.notify_all();
    }

    /// Waits for `time`. Returns `Break` if the scrub has to stop.
    fn wait(&self, time: Duration) -> ControlFlow<()> {
        let mut is_set = self.is_set.lock();
        self.changed
            .wait_while_for(&mut is_set, |is_set| !*is_set, time);
        if *is_set {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

/// State of the scrub thread.
pub struct SegmentScrubber {
    pub core: Arc<StorageCore>,
    pub logs: Arc<LogRegistry>,
    pub stop: Arc<ScrubStopSignal>,
    pub file: ScrubPositionFile,
    /// `None`: it follows the stored bytes.
    pub bytes_per_second: Option<u64>,
    /// Time from the start of one round to the start of the next; a longer round delays the next one.
    pub interval: Duration,
}

/// Throttles the reads of a round.
struct ScrubThrottle<'a> {
    scrub: &'a SegmentScrubber,
    bytes_per_second: u64,
    rate_set_at: Instant,
    last_pause_ended_at: Instant,
}

impl SegmentScrubber {
    /// Runs until `stop` is set.
    pub fn run(self) {
        let mut last = self.file.read();
        last.inspect(|position| self.publish_round_start(position));
        let mut pause_min = FIRST_READ_AFTER.min(self.interval);
        loop {
            let due_in = last.map_or(Duration::ZERO, |last| {
                time_until_due(&last, self.interval, now_ms())
            });
            if self.stop.wait(due_in.max(pause_min)).is_break() {
                return;
            }
            let unfinished = last.filter(|last| !last.is_complete);
            let mut position = unfinished.unwrap_or_else(|| ScrubPosition::at_start(now_ms()));
            if self.scrub_remaining_segments(&mut position).is_break() {
                return;
            }
            StorageCounters::add(&self.core.counters.scrub_rounds, 1);
            (last, pause_min) = (Some(position), Duration::ZERO);
        }
    }

    fn scrub_remaining_segments(&self, position: &mut ScrubPosition) -> ControlFlow<()> {
        // The checked logs whose damage may not be durable yet.
        let mut unmarked: Vec<Arc<SharedLog>> = Vec::new();
        self.save_position_if_marked(position, &mut unmarked);
        let mut throttle = ScrubThrottle {
            scrub: self,
            bytes_per_second: self.rate(),
            rate_set_at: Instant::now(),
            last_pause_ended_at: Instant::now(),
        };
        let mut groups = self.logs.group_ids();
        groups.retain(|group| *group >= position.group);
        for log in groups.into_iter().filter_map(|group| self.logs.get(group)) {
            if log.group != position.group {
                (position.group, position.end) = (log.group, SegmentEnd::default());
            }
            let last = last_sealed_end(&log);
            while position.end < last
                && let Some(segment) = next_sealed_segment(&log, position.end)
            {
                verify_segment(&log, segment, &mut throttle)?;
                position.end = SegmentEnd::from_segment(&segment);
                if unmarked.last().is_none_or(|last| last.group != log.group) {
                    unmarked.push(log.clone());
                }
                self.save_position_if_marked(position, &mut unmarked);
            }
        }
        position.is_complete = true;
        self.save_position_if_marked(position, &mut unmarked);
        ControlFlow::Continue(())
    }

    /// Saves the position only if all damage of these logs is durable. Leaves those in the list whose damage is not.
    fn save_position_if_marked(&self, position: &ScrubPosition, logs: &mut Vec<Arc<SharedLog>>) {
        logs.retain(|log| !log.store_damage_marks());
        if logs.is_empty() {
            self.file.write(position);
        }
        self.publish_round_start(position);
    }

    fn publish_round_start(&self, position: &ScrubPosition) {
        let began_ms = if position.is_complete {
            0
        } else {
            position.began_ms
        };
        let published = &self.core.counters.scrub_began_ms;
        published.store(began_ms, Ordering::Relaxed);
    }

    fn rate(&self) -> u64 {
        self.bytes_per_second.unwrap_or_else(|| {
            let logs = self.logs.all().into_iter();
            let sizes = logs.map(|log| log.lock().segments.sizes().disk_bytes);
            default_rate(sizes.sum(), self.interval)
        })
    }
}

impl ScrubThrottle<'_> {
    /// Waits until these bytes have taken their time. The read counts, but a slow one earns no burst.
    fn throttle_read(&mut self, bytes: u64) -> ControlFlow<()> {
        StorageCounters::add(&self.scrub.core.counters.scrubbed_bytes, bytes);
        if self.rate_set_at.elapsed() >= RATE_INTERVAL {
            (self.bytes_per_second, self.rate_set_at) = (self.scrub.rate(), Instant::now());
        }
        let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(self.bytes_per_second.max(1));
        let time = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        let pause = time.saturating_sub(self.last_pause_ended_at.elapsed());
        self.scrub.stop.wait(pause.min(PAUSE_MAX))?;
        self.last_pause_ended_at = Instant::now();
        ControlFlow::Continue(())
    }
}

/// An interval that is longer than the planned round calls for less work, so the round may take all of it.
fn default_rate(stored_bytes: u64, interval: Duration) -> u64 {
    let seconds = PLANNED_ROUND.max(interval).as_secs();
    stored_bytes.div_ceil(seconds).max(DEFAULT_RATE_MIN)
}

/// Time until the scrub goes on from this position. It is at most the interval, even if the clock was set back.
fn time_until_due(position: &ScrubPosition, interval: Duration, now_ms: i64) -> Duration {
    if !position.is_complete {
        return Duration::ZERO;
    }
    let passed_ms = u64::try_from(now_ms.saturating_sub(position.began_ms)).unwrap_or(0);
    interval.saturating_sub(Duration::from_millis(passed_ms))
}

fn last_sealed_end(log: &SharedLog) -> SegmentEnd {
    let state = log.lock();
    let last = state.segments.iter().rfind(|segment| segment.is_sealed);
    last.map(SegmentEnd::from_segment).unwrap_or_default()
}

fn next_sealed_segment(log: &SharedLog, end: SegmentEnd) -> Option<Segment> {
    let state = log.lock();
    let at = state
        .segments
        .partition_point(|segment| SegmentEnd::from_segment(segment) <= end);
    let next = state.segments.get(at).copied();
    next.filter(|segment| segment.is_sealed && !state.is_deleted)
}

fn verify_segment(
    log: &SharedLog,
    segment: Segment,
    throttle: &mut ScrubThrottle<'_>,
) -> ControlFlow<()> {
    let verified = log
        .segment_view(segment)
        .verify(&mut |_, _, _, _| Ok(()), &mut |bytes| {
            throttle.throttle_read(bytes)
        });
    match log.interpret_segment_read(&segment, verified) {
        Ok(Some(flow)) => flow,
        // The segment has left the log, or its damage is recorded now.
        Ok(None) | Err(_) => ControlFlow::Continue(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    const TB: u64 = 1_000_000_000_000;

    #[test]
    fn the_default_rate_finishes_a_round_in_twelve_days_at_any_size() {
        assert_eq!(default_rate(0, DAY), 1 << 20);
        assert_eq!(default_rate(TB, DAY), 1 << 20);
        assert_eq!(default_rate(10 * TB, DAY), 9_645_062);
        for stored_bytes in [TB, 2 * TB, 10 * TB, 100 * TB] {
            assert!(default_rate(stored_bytes, DAY) * 12 * DAY.as_secs() >= stored_bytes);
        }
        assert_eq!(default_rate(10 * TB, Duration::from_millis(1)), 9_645_062);
        assert_eq!(default_rate(10 * TB, 60 * DAY), 1_929_013);
    }

    #[test]
    fn the_interval_counts_from_the_start_of_the_last_complete_round() {
        let unfinished = ScrubPosition::at_start(5_000);
        let complete = ScrubPosition {
            is_complete: true,
            ..unfinished
        };
        let due_ms = |position, now_ms| {
            time_until_due(position, Duration::from_secs(10), now_ms).as_millis()
        };
        assert_eq!(due_ms(&unfinished, 6_000), 0);
        assert_eq!(due_ms(&complete, 6_000), 9_000);
        assert_eq!(due_ms(&complete, 16_000), 0);
        assert_eq!(due_ms(&complete, 0), 10_000);
    }
}
