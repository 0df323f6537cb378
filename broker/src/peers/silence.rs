//! Decides when a connected peer has been silent for too long. Pure: time is an input.
//!
//! Invariant: the limit is between the configured one and twice that. It is longer only after this process or the peer
//! was late, so a quiet machine detects a vanished host quickly, and a busy one starts no needless election.

use std::time::Duration;

use tokio::time::Instant;

use super::LinkTiming;

/// Timers and pings are up to this late on any machine.
const JITTER: Duration = Duration::from_millis(50);
/// How long a delay extends the limit.
const DELAY_REMEMBERED: Duration = Duration::from_secs(30);

/// Watches the frames of one connection.
pub(super) struct Silence {
    timing: LinkTiming,
    last_frame: Instant,
    /// The longest recent delay, and when it ended.
    delay: (Duration, Instant),
}

impl Silence {
    pub(super) fn new(timing: LinkTiming, now: Instant) -> Self {
        Self {
            timing,
            last_frame: now,
            delay: (Duration::ZERO, now),
        }
    }

    pub(super) fn frame_arrived(&mut self, now: Instant) {
        self.note_delay(
            self.length(now).saturating_sub(self.timing.ping_interval),
            now,
        );
        self.last_frame = now;
    }

    /// A late timer means that this process was paused or starved. That time says nothing about the peer.
    pub(super) fn timer_fired(&mut self, due: Instant, now: Instant) {
        let late = now.saturating_duration_since(due);
        if late > JITTER {
            self.last_frame = now.min(self.last_frame + late);
            self.note_delay(late, now);
        }
    }

    pub(super) fn length(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_frame)
    }

    /// From when the peer counts as silent, unless a frame arrives.
    pub(super) fn deadline(&self) -> Instant {
        let limit = self.timing.silence;
        self.last_frame + limit + limit.min(self.delay.0 * 2)
    }

    fn note_delay(&mut self, delay: Duration, now: Instant) {
        let delay = delay.saturating_sub(JITTER);
        let (longest, at) = self.delay;
        if delay >= longest || now.saturating_duration_since(at) > DELAY_REMEMBERED {
            self.delay = (delay, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The limit after frames with these gaps between them.
    fn limit_after(gaps_ms: &[u32]) -> Duration {
        let mut now = Instant::now();
        let mut silence = Silence::new(LinkTiming::default(), now);
        for gap in gaps_ms {
            now += *gap * MS;
            silence.frame_arrived(now);
        }
        silence.deadline() - now
    }

    #[test]
    fn a_punctual_peer_gets_the_configured_limit() {
        assert_eq!(limit_after(&[250, 1, 290, 210]), 1000 * MS);
    }

    #[test]
    fn a_late_peer_gets_up_to_twice_the_limit_for_a_while() {
        assert_eq!(limit_after(&[500, 250]), 1400 * MS);
        assert_eq!(limit_after(&[2900, 250]), 2000 * MS);
        assert_eq!(
            limit_after(&[[2900].as_slice(), &[250; 121]].concat()),
            1000 * MS
        );
    }

    #[test]
    fn a_pause_of_this_process_is_no_silence_of_the_peer() {
        let start = Instant::now();
        let mut silence = Silence::new(LinkTiming::default(), start);
        let woken = start + 60_000 * MS;
        silence.timer_fired(silence.deadline(), woken);
        assert_eq!(silence.deadline(), woken + 1000 * MS);
    }
}
