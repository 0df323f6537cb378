//! How much one replication session may have in flight. Pure.
//!
//! Invariant: small appends are spread over the round trip. If they used up the window in a burst, the entries after
//! them would wait for most of a round trip.

use std::time::Duration;

use super::append_scheduler::SizeClass;

pub const SESSION_APPENDS_MAX: usize = 128;
/// So many appends are sent without a pause.
const BURST_APPENDS: usize = 8;
/// Covers the follower's fsync.
pub const SESSION_BYTES_MIN: usize = 4 * 1024 * 1024;
/// Added for the round trip: about 1 GB/s.
const BYTES_PER_MICROSECOND: usize = 1024;
const NEAR_ROUND_TRIP_MAX: Duration = Duration::from_millis(5);
/// The resolution of timers.
const PAUSE_MIN: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy)]
pub struct SessionWindow {
    bytes: usize,
    linger: Duration,
    /// The round trip is so short that a small share of the link carries all that a disk can.
    pub is_near: bool,
}

impl SessionWindow {
    /// Leaves half of the link's budget to the other sessions.
    pub fn new(round_trip: Duration, budget_bytes: usize) -> SessionWindow {
        let bytes = SESSION_BYTES_MIN + round_trip.as_micros() as usize * BYTES_PER_MICROSECOND;
        SessionWindow {
            bytes: bytes.min(budget_bytes / 2).max(SESSION_BYTES_MIN),
            linger: PAUSE_MIN.max(round_trip * 2 / SESSION_APPENDS_MAX as u32),
            is_near: round_trip <= NEAR_ROUND_TRIP_MAX,
        }
    }

    /// Whether so many appends of so many bytes in all may be in flight. One may have any size.
    pub fn allows(&self, appends: usize, bytes: usize) -> bool {
        appends == 1 || (appends <= SESSION_APPENDS_MAX && bytes <= self.bytes)
    }

    /// How long entries gather after an append of `last_bytes`, with so many appends in flight.
    pub fn linger(&self, appends: usize, last_bytes: usize) -> Option<Duration> {
        (appends >= BURST_APPENDS && SizeClass::from_size(last_bytes) != SizeClass::Large)
            .then_some(self.linger)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn bytes_follow_the_round_trip_within_the_budget() {
        let mebibytes = |round_trip_ms, budget_mib: usize| {
            let window = SessionWindow::new(Duration::from_millis(round_trip_ms), budget_mib * MIB);
            (1..)
                .take_while(|count| window.allows(*count, count * MIB))
                .count()
        };
        assert_eq!([0, 5, 20, 100].map(|ms| mebibytes(ms, 64)), [4, 8, 23, 32]);
        assert_eq!(mebibytes(100, 6), 4);
    }

    #[test]
    fn small_appends_cannot_fill_the_window_within_a_round_trip() {
        for round_trip in [2, 20, 100, 200, 900].map(Duration::from_millis) {
            let window = SessionWindow::new(round_trip, 64 * MIB);
            let counts = (1..).take_while(|count| window.allows(*count, count * 100));
            let pauses: Vec<_> = counts
                .filter_map(|count| window.linger(count, 100))
                .collect();
            assert!(pauses.iter().sum::<Duration>() > round_trip * 3 / 2);
            assert!(pauses[0] <= PAUSE_MIN.max(round_trip / 50));
            assert_eq!(window.linger(100, MIB), None);
        }
    }
}
