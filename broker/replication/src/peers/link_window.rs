//! Limits the bytes of a link that are in the network, where no message can pass another. Time is an input.
//!
//! The peer returns receipts as soon as it reads, so they measure the network and not its disk. The window is what the
//! link has delivered at its best within `allowed_delay`. If receipts take longer than that, the link lets the network
//! drain and measures the bare round trip again.
//!
//! Invariant: the window shrinks only for a delay that ends when this link pauses. So a longer route, or a queue that
//! other traffic keeps full, does not throttle replication.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

const FIRST_BYTES: usize = 256 * 1024;
const BYTES_MIN: usize = 64 * 1024;
/// The queue in front of a slow link. With less, a busy thread at either end would leave a fast link idle.
const QUEUE_DELAY: Duration = Duration::from_millis(20);
/// The window is at most this multiple of what one round trip has carried: rate limiters let short bursts pass.
const GROWTH_MAX: f64 = 4.0;
/// Delays are judged over this time, and over so many round trips. A probe leaves the link idle for two.
const PERIOD_MIN: Duration = Duration::from_millis(500);
const PERIOD_ROUND_TRIPS: u32 = 32;
/// A receipt is requested after an eighth of a connection's share, within these limits.
const RECEIPT_BYTES_MIN: usize = 16 * 1024;
const RECEIPT_BYTES_MAX: usize = 512 * 1024;

/// What a connection may send now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// One more frame. `share_bytes` is the connection's part of the window.
    Open { share_bytes: usize },
    /// Only so many bytes of small messages.
    Full { small_bytes: usize },
}

/// One connection's use of the window. All connections of a link share one, as they share the route.
pub struct WindowShare {
    window: Arc<Mutex<Window>>,
    connection: usize,
    /// One for each receipt that is due, oldest first.
    sent: VecDeque<Sent>,
    sent_bytes: usize,
    /// Sent after the last request for a receipt.
    uncounted_bytes: usize,
}

struct Window {
    size_bytes: usize,
    /// Without a queue of this link's own.
    round_trip: Duration,
    phase: Phase,
    sent_bytes: usize,
    /// Connections that wait for a receipt.
    busy_count: usize,
    delivered: Delivered,
    period: Period,
    /// By connection: writers that wait for the end of a probe.
    writers: Vec<Option<Waker>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Sending,
    Draining,
    Probing,
}

/// All that the link has delivered, with the times of the last frame in it.
#[derive(Clone, Copy)]
struct Delivered {
    bytes: u64,
    sent_at: Instant,
    at: Instant,
}

struct Sent {
    /// 0 for a probe.
    bytes: usize,
    at: Instant,
    before: Delivered,
}

#[derive(Clone, Copy, Default)]
struct Rate {
    bytes: u64,
    time: Duration,
}

struct Period {
    began: Instant,
    bytes: usize,
    /// The sum of each byte's delay.
    delay_seconds: f64,
    best: Rate,
}

impl WindowShare {
    /// A new window for `count` connections. The first one begins with a probe.
    pub fn of_link(count: usize, now: Instant) -> Vec<WindowShare> {
        let window = Arc::new(Mutex::new(Window {
            size_bytes: FIRST_BYTES,
            round_trip: Duration::ZERO,
            phase: Phase::Draining,
            sent_bytes: 0,
            busy_count: 0,
            delivered: Delivered {
                bytes: 0,
                sent_at: now,
                at: now,
            },
            period: Period::new(now),
            writers: vec![None; count],
        }));
        let share = |connection| WindowShare {
            window: window.clone(),
            connection,
            sent: VecDeque::new(),
            sent_bytes: 0,
            uncounted_bytes: 0,
        };
        (0..count).map(share).collect()
    }

    /// A full window opens with a receipt on this connection, or else wakes `writer`.
    pub fn room(&self, writer: &Waker) -> Room {
        let mut window = self.window.lock();
        let share_bytes =
            window.size_bytes / (window.busy_count + usize::from(self.sent.is_empty()));
        if window.phase != Phase::Sending {
            window.writers[self.connection] = Some(writer.clone());
        } else if self.sent_bytes < share_bytes || window.sent_bytes < window.size_bytes {
            return Room::Open { share_bytes };
        }
        let small_bytes = (share_bytes / 4)
            .max(BYTES_MIN)
            .saturating_sub(self.uncounted_bytes);
        Room::Full { small_bytes }
    }

    /// Counts a frame that was made for `room`. Returns whether it must end with a request for a receipt.
    pub fn count_frame(&mut self, bytes: usize, room: Room, now: Instant) -> bool {
        self.uncounted_bytes += bytes;
        let is_due = matches!(room, Room::Open { share_bytes }
            if self.uncounted_bytes >= (share_bytes / 8).clamp(RECEIPT_BYTES_MIN, RECEIPT_BYTES_MAX));
        if is_due {
            let bytes = std::mem::take(&mut self.uncounted_bytes);
            self.expect_receipt(bytes, now);
        }
        is_due
    }

    /// Returns whether a request for a receipt must be sent now, as a probe. Call it first, and after each receipt.
    pub fn begin_probe(&mut self, now: Instant) -> bool {
        let mut window = self.window.lock();
        if window.phase != Phase::Draining || window.busy_count > 0 {
            return false;
        }
        window.phase = Phase::Probing;
        drop(window);
        self.expect_receipt(0, now);
        true
    }

    fn expect_receipt(&mut self, bytes: usize, now: Instant) {
        let mut window = self.window.lock();
        if window.busy_count == 0 {
            // Idle time says nothing about the rate.
            (window.delivered.sent_at, window.delivered.at) = (now, now);
        }
        window.busy_count += usize::from(self.sent.is_empty());
        window.sent_bytes += bytes;
        self.sent_bytes += bytes;
        self.sent.push_back(Sent {
            bytes,
            at: now,
            before: window.delivered,
        });
    }

    /// Ignores a receipt that was not requested.
    pub fn receipt_arrived(&mut self, now: Instant) {
        let Some(sent) = self.sent.pop_front() else {
            return;
        };
        let mut window = self.window.lock();
        window.busy_count -= usize::from(self.sent.is_empty());
        window.sent_bytes -= sent.bytes;
        self.sent_bytes -= sent.bytes;
        if sent.bytes == 0 {
            window.end_probe(now - sent.at, now);
        } else {
            window.measure(&sent, now);
        }
    }
}

impl Window {
    /// The half round trip lets the window grow on a long route.
    fn allowed_delay(&self) -> Duration {
        self.round_trip * 3 / 2 + QUEUE_DELAY
    }

    fn size_for(&self, rate: Rate) -> usize {
        (rate.bytes as f64
            * self
                .allowed_delay()
                .div_duration_f64(rate.time)
                .min(GROWTH_MAX)) as usize
    }

    fn is_late(&self) -> bool {
        self.period.delay_seconds > self.period.bytes as f64 * self.allowed_delay().as_secs_f64()
    }

    fn measure(&mut self, sent: &Sent, now: Instant) {
        let delay = now - sent.at;
        self.round_trip = self.round_trip.min(delay);
        self.delivered = Delivered {
            bytes: self.delivered.bytes + sent.bytes as u64,
            sent_at: sent.at,
            at: now,
        };
        // Receipts that were held up arrive in a burst. The time that the sending took corrects for that.
        let rate = Rate {
            bytes: self.delivered.bytes - sent.before.bytes,
            time: (now - sent.before.at).max(sent.at - sent.before.sent_at),
        };
        self.size_bytes = self.size_bytes.max(self.size_for(rate));
        if self.size_for(rate) > self.size_for(self.period.best) {
            self.period.best = rate;
        }
        self.period.bytes += sent.bytes;
        self.period.delay_seconds += sent.bytes as f64 * delay.as_secs_f64();
        let length = PERIOD_MIN.max(self.round_trip * PERIOD_ROUND_TRIPS);
        if self.phase != Phase::Sending
            || now < self.period.began + length
            || self.period.bytes < FIRST_BYTES
        {
            return;
        }
        if self.is_late() {
            self.phase = Phase::Draining;
        } else {
            self.period = Period::new(now);
        }
    }

    fn end_probe(&mut self, round_trip: Duration, now: Instant) {
        self.round_trip = round_trip;
        if self.is_late() {
            self.size_bytes = self
                .size_for(self.period.best)
                .clamp(BYTES_MIN, self.size_bytes);
            debug!(
                window_bytes = self.size_bytes,
                ?round_trip,
                "peer link is saturated"
            );
        }
        self.period = Period::new(now);
        self.phase = Phase::Sending;
        self.writers
            .iter_mut()
            .filter_map(Option::take)
            .for_each(Waker::wake);
    }
}

impl Period {
    fn new(began: Instant) -> Period {
        Period {
            began,
            bytes: 0,
            delay_seconds: 0.0,
            best: Rate::default(),
        }
    }
}
