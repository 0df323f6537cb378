//! Estimates a broker's clock from the times in its answers.
//!
//! Invariant: estimates err on the early side, by at most one round-trip time, so that an old request is not mistaken
//! for a recent one. The estimate for a moment after an answer is never earlier than the time in that answer.

use std::time::Instant;

use parking_lot::Mutex;

/// Clocks that drift apart need a day or more for this.
const JUMP_US: i64 = 5_000_000;

#[derive(Debug)]
pub struct BrokerClock {
    started: Instant,
    /// `None` before the first answer.
    known: Mutex<Option<Known>>,
}

/// What the answers show.
#[derive(Debug, Clone, Copy)]
struct Known {
    /// What the broker's clock showed at `started`, in microseconds: the least and the most.
    earliest_us: i64,
    latest_us: i64,
    /// The clocks have jumped apart before this moment: the broker's was set, or this machine stood still with its
    /// clock. Nobody knows what the broker's clock showed at earlier moments.
    jumped: Option<Instant>,
}

impl BrokerClock {
    pub fn new() -> BrokerClock {
        BrokerClock {
            started: Instant::now(),
            known: Mutex::new(None),
        }
    }

    /// Takes the time in an answer to a request that was sent at `sent` and answered at `answered`.
    pub fn learn(&self, clock_ms: i64, sent: Instant, answered: Instant) {
        let clock_us = clock_ms.saturating_mul(1000);
        // The broker read its clock after `sent` and before `answered`.
        let earliest_us = clock_us.saturating_sub(self.since_start_us(answered));
        // The time in the answer is rounded down to a millisecond.
        let latest_us = clock_us
            .saturating_add(1000)
            .saturating_sub(self.since_start_us(sent));
        let mut known = self.lock();
        let mut next = Known {
            earliest_us,
            latest_us,
            jumped: known.and_then(|known| known.jumped),
        };
        // The answer that was fastest shows the clock best. But if the broker's clock was set back, that one is wrong.
        if let Some(known) = known.filter(|known| known.earliest_us <= latest_us) {
            if earliest_us > known.latest_us.saturating_add(JUMP_US) {
                next.jumped = Some(answered);
            } else {
                next.earliest_us = known.earliest_us.max(earliest_us);
                next.latest_us = known.latest_us.min(latest_us).max(next.earliest_us);
            }
        }
        *known = Some(next);
    }

    /// The time in milliseconds that the broker's clock showed at a moment; `None` before the first answer, and 0 if it
    /// cannot be known any more.
    pub fn at(&self, moment: Instant) -> Option<i64> {
        let known = (*self.lock())?;
        if known.jumped.is_some_and(|jumped| moment < jumped) {
            return Some(0);
        }
        let us = known
            .earliest_us
            .saturating_add(self.since_start_us(moment));
        Some(us.div_euclid(1000))
    }

    fn since_start_us(&self, moment: Instant) -> i64 {
        let us =
            |duration: std::time::Duration| i64::try_from(duration.as_micros()).unwrap_or(i64::MAX);
        match moment.checked_duration_since(self.started) {
            Some(after) => us(after),
            None => -us(self.started.duration_since(moment)),
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Option<Known>> {
        self.known.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_fastest_answer_shows_the_clock_best() {
        let clock = BrokerClock::new();
        let start = clock.started + ms(1000);
        assert_eq!(clock.at(start), None);
        // The answer was under way for 300 ms.
        clock.learn(50_000, start, start + ms(300));
        assert_eq!(clock.at(start + ms(300)), Some(50_000));
        assert_eq!(clock.at(start), Some(49_700));
        clock.learn(51_000, start + ms(1000), start + ms(1002));
        assert_eq!(clock.at(start + ms(1002)), Some(51_000));
        clock.learn(52_000, start + ms(2000), start + ms(2900));
        assert_eq!(clock.at(start + ms(2002)), Some(52_000));
    }

    #[test]
    fn a_clock_that_was_set_back_is_followed() {
        let clock = BrokerClock::new();
        let start = clock.started;
        clock.learn(50_000, start, start);
        clock.learn(20_000, start + ms(1000), start + ms(1010));
        assert_eq!(clock.at(start + ms(1010)), Some(20_000));
    }

    #[test]
    fn an_old_request_does_not_become_recent_while_the_machine_stands_still() {
        let clock = BrokerClock::new();
        let start = clock.started + ms(1000);
        clock.learn(50_000, start, start + ms(1));
        let arrived = start + ms(10);
        assert_eq!(clock.at(arrived), Some(50_009));
        // For 40 s, the machine and its clock were suspended.
        clock.learn(90_020, start + ms(20), start + ms(21));
        assert_eq!(clock.at(arrived), Some(0));
        assert_eq!(clock.at(start + ms(30)), Some(90_029));
    }

    #[test]
    fn a_request_after_an_answer_is_not_older_than_the_answer() {
        let clock = BrokerClock::new();
        let start = clock.started;
        for (at_us, clock_ms) in [(0, 7), (1900, 9), (2100, 9), (2500, 9), (3999, 11)] {
            let answered = start + Duration::from_micros(at_us);
            clock.learn(clock_ms, start, answered);
            assert!(clock.at(answered) >= Some(clock_ms), "{at_us}");
        }
    }
}
