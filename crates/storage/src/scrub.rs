//! The scrub: reads sealed segments at a low rate and checks every byte, so that bit rot is found
//! while the other replicas still have the data.
//!
//! Invariant: the scrub changes nothing. It reports damage in the same way as a read does.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::counters::Counters;
use crate::partition_log::Log;
use crate::partition_log::core::{Core, Logs};
use crate::segment::Segment;

/// Leaves the disk to the broker while it starts up.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(60);
/// Longest pause after one read, however low the rate.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Ends the scrub.
#[derive(Default)]
pub struct Stop {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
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
pub struct Scrub {
    pub core: Arc<Core>,
    pub logs: Arc<Logs>,
    pub stop: Arc<Stop>,
    pub bytes_per_second: u64,
    /// Time from the start of one pass to the start of the next; a longer pass delays the next one.
    pub interval: Duration,
}

impl Scrub {
    /// Runs until `stop` is set.
    pub fn run(self) {
        let mut pause = FIRST_PASS_AFTER.min(self.interval);
        while self.stop.wait(pause).is_continue() {
            let started = Instant::now();
            if self.pass().is_break() {
                return;
            }
            Counters::add(&self.core.counters.scrub_passes, 1);
            pause = self.interval.saturating_sub(started.elapsed());
        }
    }

    fn pass(&self) -> ControlFlow<()> {
        for log in self.logs.all() {
            let segments: Vec<Segment> = {
                let state = log.lock();
                let sealed = state.segments.iter().filter(|segment| segment.is_sealed);
                sealed.copied().collect()
            };
            for segment in segments {
                self.segment(&log, segment)?;
            }
        }
        ControlFlow::Continue(())
    }

    fn segment(&self, log: &Log, segment: Segment) -> ControlFlow<()> {
        let mut pace = |bytes: u64| {
            Counters::add(&self.core.counters.scrubbed_bytes, bytes);
            let nanos =
                u128::from(bytes) * 1_000_000_000 / u128::from(self.bytes_per_second.max(1));
            let pause = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
            self.stop.wait(pause.min(PAUSE_MAX))
        };
        let verified = log
            .view(segment)
            .verify(&mut |_, _, _, _| Ok(()), &mut pace);
        match log.explain(&segment, verified) {
            Ok(Some(flow)) => flow,
            // The segment has left the log, or its damage is recorded now.
            Ok(None) | Err(_) => ControlFlow::Continue(()),
        }
    }
}
