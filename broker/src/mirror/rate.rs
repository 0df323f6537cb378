//! This broker's share of a mirror's rate limit.
//!
//! Invariant: over any period no more bytes are fetched than the rate allows, plus two answers per fetcher.

use std::num::NonZeroU64;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Longest sleep, since the rate may change meanwhile.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Bytes per second, and the time at which all fetched bytes are paid for. None: no limit.
#[derive(Default)]
pub struct Rate(Mutex<Option<(NonZeroU64, Instant)>>);

impl Rate {
    pub fn get(&self) -> Option<NonZeroU64> {
        self.0.lock().map(|(rate, _)| rate)
    }

    /// Bytes that are not paid for yet are paid at the new rate.
    pub fn set(&self, rate: Option<NonZeroU64>) {
        let (mut account, now) = (self.0.lock(), Instant::now());
        let owed = account.map_or(0.0, |(old, paid_at)| {
            (paid_at - now).as_secs_f64() * old.get() as f64
        });
        *account = rate.map(|rate| {
            (
                rate,
                now + Duration::from_secs_f64(owed / rate.get() as f64),
            )
        });
    }

    /// The time since the fetch began counts, so that a distant source reaches the rate too.
    pub fn charge(&self, bytes: usize, began: Instant) {
        if let Some((rate, paid_at)) = &mut *self.0.lock() {
            *paid_at =
                began.max(*paid_at) + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        }
    }

    pub async fn paid(&self) {
        while let Some(paid_at) = self.paid_at().filter(|at| *at > Instant::now()) {
            sleep_until(paid_at.min(Instant::now() + LOOK_INTERVAL)).await;
        }
    }

    fn paid_at(&self) -> Option<Instant> {
        self.0.lock().map(|(_, paid_at)| paid_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debts_add_up_and_follow_the_rate() {
        let (rate, began) = (Rate::default(), Instant::now());
        let hours = || {
            rate.paid_at()
                .map(|at| ((at - began).as_secs_f64() / 3600.0).round())
        };
        rate.set(NonZeroU64::new(1));
        rate.charge(3600, began);
        rate.charge(5 * 3600, began);
        assert_eq!(hours(), Some(6.0));
        rate.set(NonZeroU64::new(3));
        assert_eq!(hours(), Some(2.0));
        rate.set(None);
        assert_eq!(hours(), None);
    }
}
