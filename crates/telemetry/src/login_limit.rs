//! Paces the failed logins of each address, on the REST ports and for SASL.
//!
//! Invariants: a login counts as failed from its start until it has succeeded, so neither parallel guesses nor hanging
//! up gets around the limit. A login waits only for those of its own address. No account is locked, and memory is
//! bounded.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use chronik_security::address::source_of_host;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// One failure in this time, once the burst is used up.
const INTERVAL: Duration = Duration::from_millis(100);
/// Failures that pass at once after a quiet time. So it is also the most logins that one address has in a check.
const BURST: u32 = 32;
/// Further addresses with recent failures share one limit.
const ADDRESSES_MAX: usize = 10_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// One for each REST port, and one for all SASL listeners of a gateway.
#[derive(Default)]
pub struct LoginLimit(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_source: HashMap<Option<IpAddr>, Arc<Source>>,
    swept: Option<Instant>,
}

struct Source {
    /// Held by the login that is next.
    turn: tokio::sync::Mutex<()>,
    /// When the rate has covered all failures so far.
    covered_at: Mutex<Instant>,
}

/// A login that may be checked now. It has failed if it is only dropped.
#[must_use]
pub struct Attempt(Arc<Source>);

impl LoginLimit {
    /// Waits until the client at `host` may have a login checked. The caller bounds how many wait.
    pub async fn begin(&self, host: &str) -> Attempt {
        Attempt::begin(self.source(host, Instant::now())).await
    }

    /// Like `begin`. `None` if the address has `count_max` logins that wait or are in a check.
    pub async fn begin_among(&self, host: &str, count_max: usize) -> Option<Attempt> {
        let source = self.source(host, Instant::now());
        // The table and this call have one reference each.
        if Arc::strong_count(&source) >= count_max + 2 {
            return None;
        }
        Some(Attempt::begin(source).await)
    }

    fn source(&self, host: &str, now: Instant) -> Arc<Source> {
        let own = Some(source_of_host(host));
        let mut table = self.0.lock();
        let Table { by_source, swept } = &mut *table;
        if swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL) {
            *swept = Some(now);
            by_source.retain(|_, one| Arc::strong_count(one) > 1 || *one.covered_at.lock() > now);
        }
        let has_room = by_source.len() < ADDRESSES_MAX || by_source.contains_key(&own);
        let new = || {
            Arc::new(Source {
                turn: tokio::sync::Mutex::default(),
                covered_at: Mutex::new(now),
            })
        };
        let key = own.filter(|_| has_room);
        by_source.entry(key).or_insert_with(new).clone()
    }
}

impl Source {
    /// Counts a failure, or says when there is room for it.
    fn charge(&self, now: Instant) -> Result<(), Instant> {
        let mut covered_at = self.covered_at.lock();
        let next = (*covered_at).max(now) + INTERVAL;
        if next > now + INTERVAL * BURST {
            return Err(next - INTERVAL * BURST);
        }
        *covered_at = next;
        Ok(())
    }
}

impl Attempt {
    async fn begin(source: Arc<Source>) -> Self {
        let turn = source.turn.lock().await;
        while let Err(room_at) = source.charge(Instant::now()) {
            sleep_until(room_at).await;
        }
        drop(turn);
        Self(source)
    }

    pub fn succeed(self) {
        *self.0.covered_at.lock() -= INTERVAL;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "2001:db8::1";

    #[test]
    fn failures_are_paced_for_their_address_alone() {
        let (limit, now) = (LoginLimit::default(), Instant::now());
        let charge = |host: &str, at| limit.source(host, at).charge(at);
        for _ in 0..10 * BURST {
            assert_eq!(charge(HOST, now), Ok(()));
            Attempt(limit.source(HOST, now)).succeed();
        }
        assert!((0..BURST).all(|_| charge(HOST, now).is_ok()));
        assert_eq!(charge("2001:db8::2", now), Err(now + INTERVAL));
        assert_eq!(charge("192.0.2.1", now), Ok(()));
        let later = now + 2 * SWEEP_INTERVAL;
        let passed = (0..100).filter(|_| charge(HOST, later).is_ok());
        assert_eq!(passed.count(), 20);
    }

    #[test]
    fn the_table_is_bounded_and_forgets_quiet_addresses() {
        let (limit, now) = (LoginLimit::default(), Instant::now());
        for number in 0..2 * ADDRESSES_MAX as u32 {
            let host = IpAddr::from(number.to_be_bytes()).to_string();
            let _ = limit.source(&host, now).charge(now);
        }
        assert_eq!(limit.0.lock().by_source.len(), ADDRESSES_MAX + 1);
        limit.source(HOST, now + INTERVAL * BURST);
        assert_eq!(limit.0.lock().by_source.len(), 1);
    }

    #[tokio::test]
    async fn an_address_has_a_bounded_number_of_logins() {
        let limit = LoginLimit::default();
        let first = limit.begin_among(HOST, 1).await;
        assert!(first.is_some() && limit.begin_among(HOST, 1).await.is_none());
        drop(first);
        assert!(limit.begin_among(HOST, 1).await.is_some());
    }
}
