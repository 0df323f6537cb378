//! Measures the rate at which a gap closes. Pure.
//!
//! Invariant: only the last one or two periods count, so the rate of a gap that stays the same becomes exactly zero.

use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(15);
/// Reports come about once a second, so a shorter measurement says little.
const MEASURED_MIN: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, Default)]
pub struct ClosingRate {
    /// The bytes by which the gap has closed, and the time that it took: in the previous period, and in this one.
    periods: [(i128, Duration); 2],
}

impl ClosingRate {
    /// `closed_bytes` is negative if the gap has grown.
    pub fn add(&mut self, closed_bytes: i128, elapsed: Duration) {
        let [previous, current] = &mut self.periods;
        if current.1 >= PERIOD {
            *previous = std::mem::take(current);
        }
        current.0 += closed_bytes;
        current.1 += elapsed;
    }

    pub fn is_measured(&self) -> bool {
        self.total().1 >= MEASURED_MIN
    }

    pub fn is_closing(&self) -> bool {
        self.total().0 > 0
    }

    /// `None` if the rate is not measured yet, or the gap does not close.
    pub fn time_left_ms(&self, remaining_bytes: u64) -> Option<u64> {
        let (closed, elapsed) = self.total();
        let time = || remaining_bytes as f64 / closed as f64 * elapsed.as_millis() as f64;
        match remaining_bytes {
            0 => Some(0),
            _ => (self.is_measured() && self.is_closing()).then(|| time().round() as u64),
        }
    }

    fn total(&self) -> (i128, Duration) {
        let [previous, current] = self.periods;
        (previous.0 + current.0, previous.1 + current.1)
    }
}
