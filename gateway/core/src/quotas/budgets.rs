//! The usage of all budgets of this gateway.
//!
//! Invariants: memory is bounded, although clients choose their ids. A full table forgives no usage and exempts no
//! client: new clients then share a budget with the other new clients of their user.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::time::{Duration, Instant};

use chronik_security::quota::QuotaKey;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;

use super::usage::Usage;

/// About 10 MB.
const BUDGETS_MAX: usize = 50_000;
/// Budgets per key that are shared while the table is full.
const SHARED_COUNT: u64 = 1024;
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

pub struct Budgets {
    /// Names are kept as hashes with a secret key, so their length takes no memory.
    hasher: RandomState,
    table: Mutex<Table>,
    size: Gauge,
}

/// Identifies a budget, and carries its quota.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    pub key: QuotaKey,
    rate: f64,
    own: u64,
    shared: u64,
}

#[derive(Default)]
struct Table {
    usages: HashMap<(QuotaKey, u64), Usage>,
    swept: Option<Instant>,
}

impl Budgets {
    pub fn new(size: Gauge) -> Self {
        Self {
            hasher: RandomState::new(),
            table: Mutex::default(),
            size,
        }
    }

    /// `owner` is a user or an address.
    pub(super) fn budget(
        &self,
        key: QuotaKey,
        rate: f64,
        owner: impl Hash,
        client_id: Option<&str>,
    ) -> Budget {
        let owner = self.hasher.hash_one(owner);
        Budget {
            key,
            rate,
            own: self.hasher.hash_one((owner, client_id)),
            shared: owner % SHARED_COUNT,
        }
    }

    pub(super) fn update<T>(
        &self,
        budget: Budget,
        now: Instant,
        change: impl FnOnce(&mut Usage) -> T,
    ) -> T {
        let Budget {
            key,
            rate,
            own,
            shared,
        } = budget;
        let Table { usages, swept } = &mut *self.table.lock();
        if swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL) {
            *swept = Some(now);
            usages.retain(|_, usage| {
                usage.advance(now);
                usage.used() > 0.0
            });
        }
        let has_room = usages.len() < BUDGETS_MAX || usages.contains_key(&(key, own));
        let entry = usages.entry((key, if has_room { own } else { shared }));
        let usage = entry.or_insert_with(|| Usage::new(key, rate, now));
        usage.set_rate(rate);
        usage.advance(now);
        let result = change(usage);
        self.size.set(usages.len() as i64);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_keeps_its_budgets_and_new_clients_share_one() {
        let (budgets, start) = (Budgets::new(Gauge::default()), Instant::now());
        let spend = |client: usize, seconds| {
            let budget = budgets.budget(
                QuotaKey::ProducerByteRate,
                1.0,
                "billing",
                Some(&client.to_string()),
            );
            budgets.update(budget, start + Duration::from_secs(seconds), |usage| {
                usage.add(1.0);
                usage.used() as usize
            })
        };
        assert!((0..BUDGETS_MAX).all(|client| spend(client, 0) == 1));
        assert!((1..100).all(|more| spend(BUDGETS_MAX + more, 10) == more));
        assert_eq!(
            (spend(0, 10), budgets.size.get()),
            (2, BUDGETS_MAX as i64 + 1)
        );
        assert_eq!((spend(0, 30), budgets.size.get()), (1, 1));
    }
}
