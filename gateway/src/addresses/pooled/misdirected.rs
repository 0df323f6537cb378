//! Recognises batches that a client has sent to a former leader's endpoint, because its metadata is outdated.
//!
//! If such a batch succeeded, the client would move to the leader's endpoint at some later refresh of its metadata, and
//! a request on the new connection could overtake one on the old (decision 0020). A pooled endpoint does not identify
//! a broker for certain, so it cannot refuse such batches for good.
//!
//! Invariant: a client that stays at an endpoint is served there after `TIME_TO_MOVE`.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;
use parking_lot::Mutex;

use super::Pool;
use crate::services::Context;

/// Clients follow a new leader within a second. One that is still there after this time ignores metadata, or has it
/// from a gateway with other endpoints.
const TIME_TO_MOVE: Duration = Duration::from_secs(5);
/// In this epoch, a partition has no former leader.
const FIRST_LEADER_EPOCH: i32 = 1;
/// With more entries than this, all are forgotten, and their time to move starts again.
const ENTRIES_MAX: usize = 100_000;

/// The brokers that a connection is meant for: those at its endpoint when it first produced. Clients may keep a
/// connection after its broker has got another endpoint.
#[derive(Debug, Default)]
pub struct MeantFor(OnceLock<Vec<BrokerId>>);

impl MeantFor {
    /// Whether a batch without sequence numbers must be refused, because `target` has another endpoint.
    pub fn refuses(
        &self,
        context: &Context,
        pool: &Pool<'_>,
        partition: &Partition,
        target: BrokerId,
    ) -> bool {
        let (services, origin) = (&context.services, &context.origin);
        let brokers = self.0.get_or_init(|| pool.brokers_here());
        // An endpoint without brokers serves all of them.
        let is_here = brokers.is_empty()
            || brokers.contains(&target)
            || pool.endpoint_of(target) == Some(pool.here);
        // Libraries name their software. A program that writes requests itself may not read metadata at all.
        if is_here || origin.software.get().is_none() {
            return false;
        }
        let leader = services.router.leader(partition);
        let epoch = leader.map_or(FIRST_LEADER_EPOCH, |leader| leader.leader_epoch);
        let client = (&origin.client_host, &context.client_id);
        let key = (client, partition.raft_group_id.0, epoch);
        epoch > FIRST_LEADER_EPOCH && services.misdirected.may_move(key, context.arrived)
    }
}

/// When each client first sent a misdirected batch, by partition and leader epoch. This outlives connections, because a
/// refusal can end them.
#[derive(Debug, Default)]
pub struct Misdirected {
    /// By the hash of the key, which contains a client id of any length.
    since: Mutex<HashMap<u64, Instant>>,
}

impl Misdirected {
    fn may_move(&self, key: impl Hash, now: Instant) -> bool {
        let mut since = self.since.lock();
        if since.len() > ENTRIES_MAX {
            since.clear();
        }
        let hash = since.hasher().hash_one(key);
        now.saturating_duration_since(*since.entry(hash).or_insert(now)) < TIME_TO_MOVE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_stays_is_served_and_others_keep_their_time_to_move() {
        let (misdirected, start) = (Misdirected::default(), Instant::now());
        assert!(misdirected.may_move("stays", start));
        assert!(misdirected.may_move("stays", start + TIME_TO_MOVE / 2));
        assert!(!misdirected.may_move("stays", start + TIME_TO_MOVE));
        assert!(!misdirected.may_move("stays", start + 100 * TIME_TO_MOVE));
        assert!(misdirected.may_move("other", start + TIME_TO_MOVE));
    }

    #[test]
    fn many_client_ids_take_bounded_memory() {
        let (misdirected, now) = (Misdirected::default(), Instant::now());
        for client in 0..2 * ENTRIES_MAX {
            assert!(misdirected.may_move(client, now));
        }
        assert!(misdirected.since.lock().len() <= ENTRIES_MAX + 1);
    }
}
