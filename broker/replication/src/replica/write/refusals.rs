//! Remembers the batches of idempotent producers that were refused, and whose sequence numbers may be sent again.
//!
//! Invariant: while a partition has no state for a producer, no later batch of that producer overtakes a refused one. A
//! partition accepts any first sequence number from an unknown producer, since its earlier records may have been
//! deleted. Without this:
//!
//! 1. A new producer sends batches 0 and 1.
//! 2. Batch 0 is refused, because too few replicas are in sync.
//! 3. A moment later there are enough, and batch 1 is appended as the producer's first.
//! 4. Batch 0 is sent again and is out of order. librdkafka then assumes that it is already in the log.

use std::collections::HashMap;
use std::time::Duration;

use chronik_storage::producer_state::{
    PRODUCERS_MAX, ProducerBatchSequence, ProducerError, out_of_order_error,
};
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Clients abandon a batch sooner, and then continue with a new epoch.
const REMEMBERED_FOR: Duration = Duration::from_secs(300);

/// The first refused batch of a producer.
#[derive(Debug, Clone, Copy)]
struct RefusedBatch {
    epoch: ProducerEpoch,
    first_sequence: i32,
    at: Instant,
}

impl RefusedBatch {
    fn is_expired(&self, now: Instant) -> bool {
        now.duration_since(self.at) >= REMEMBERED_FOR
    }
}

#[derive(Debug, Default)]
pub struct RefusedBatches(Mutex<HashMap<ProducerId, RefusedBatch>>);

impl RefusedBatches {
    fn lock(&self) -> MutexGuard<'_, HashMap<ProducerId, RefusedBatch>> {
        self.0.lock()
    }

    /// Notes a batch that was refused with an error after which its producer sends it again. Each retry of the first
    /// one starts its time again.
    pub fn record(&self, batch: &ProducerBatchSequence, now: Instant) {
        let mut refusals = self.lock();
        let known = refusals.get(&batch.producer_id);
        if known
            .is_some_and(|known| known.epoch == batch.epoch && known.first_sequence < batch.first)
        {
            return;
        }
        if known.is_none() && refusals.len() >= PRODUCERS_MAX {
            // The batch that could overtake a refused one follows it closely, so the newest refusals matter most.
            let mut oldest = Vec::from_iter(refusals.iter().map(|(id, refused)| (refused.at, *id)));
            for (_, id) in oldest.select_nth_unstable(PRODUCERS_MAX / 10).0 {
                refusals.remove(id);
            }
        }
        let refused = RefusedBatch {
            epoch: batch.epoch,
            first_sequence: batch.first,
            at: now,
        };
        refusals.insert(batch.producer_id, refused);
    }

    /// Call it for a producer whose sequence the partition's state tracks. Its refusal would otherwise outlast that
    /// state, and reject a later batch.
    pub fn forget(&self, producer_id: ProducerId) {
        let mut refusals = self.lock();
        // Even an empty table hashes the key.
        if !refusals.is_empty() {
            refusals.remove(&producer_id);
        }
    }

    /// Forgets the producers that have not come back, and those that the partition has learned of from another leader.
    pub fn expire(&self, now: Instant, is_known: impl Fn(ProducerId) -> bool) {
        let mut refusals = self.lock();
        refusals.retain(|id, refused| !refused.is_expired(now) && !is_known(*id));
        refusals.shrink_to_fit();
    }

    /// Checks the first batch that is to be appended of a producer.
    pub fn check_order(
        &self,
        batch: &ProducerBatchSequence,
        now: Instant,
    ) -> Result<(), ProducerError> {
        let mut refusals = self.lock();
        let Some(refused) = refusals.get(&batch.producer_id) else {
            return Ok(());
        };
        let is_behind = refused.epoch == batch.epoch && refused.first_sequence < batch.first;
        if is_behind && !refused.is_expired(now) {
            return Err(out_of_order_error(batch, refused.first_sequence));
        }
        refusals.remove(&batch.producer_id);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(epoch: i16, first: i32) -> ProducerBatchSequence {
        ProducerBatchSequence {
            producer_id: ProducerId(7),
            epoch: ProducerEpoch(epoch),
            first,
            last: first,
            is_transactional: false,
        }
    }

    #[test]
    fn what_follows_a_refused_batch_waits_for_it() {
        let (refusals, now) = (RefusedBatches::default(), Instant::now());
        assert_eq!(refusals.check_order(&batch(0, 3), now), Ok(()));
        refusals.record(&batch(0, 4), now);
        refusals.record(&batch(0, 5), now);
        let behind = refusals.check_order(&batch(0, 5), now);
        assert_eq!(behind, Err(out_of_order_error(&batch(0, 5), 4)));
        assert_eq!(refusals.check_order(&batch(0, 4), now), Ok(()));
        assert_eq!(refusals.check_order(&batch(0, 5), now), Ok(()));
        // A producer that gave the batch up continues with a new epoch.
        refusals.record(&batch(0, 6), now);
        assert_eq!(refusals.check_order(&batch(1, 0), now), Ok(()));
        refusals.record(&batch(1, 0), now);
        let later = now + REMEMBERED_FOR;
        assert_eq!(refusals.check_order(&batch(1, 1), later), Ok(()));
    }

    #[test]
    fn a_refusal_does_not_outlast_the_state_of_its_producer() {
        let (refusals, now) = (RefusedBatches::default(), Instant::now());
        refusals.record(&batch(0, 4), now);
        refusals.expire(now, |_| false);
        assert!(refusals.check_order(&batch(0, 9), now).is_err());
        refusals.expire(now, |_| true);
        assert_eq!(refusals.check_order(&batch(0, 9), now), Ok(()));
        refusals.record(&batch(0, 10), now);
        refusals.forget(ProducerId(7));
        assert_eq!(refusals.check_order(&batch(0, 15), now), Ok(()));
    }

    #[test]
    fn the_number_of_remembered_producers_is_bounded() {
        let (refusals, now) = (RefusedBatches::default(), Instant::now());
        for id in 0..2 * PRODUCERS_MAX as i64 {
            let of_producer = |first| ProducerBatchSequence {
                producer_id: ProducerId(id),
                ..batch(0, first)
            };
            refusals.record(&of_producer(0), now);
            assert!(refusals.check_order(&of_producer(1), now).is_err());
            assert!(refusals.lock().len() <= PRODUCERS_MAX);
        }
        refusals.expire(now + REMEMBERED_FOR, |_| false);
        assert_eq!(refusals.lock().capacity(), 0);
    }
}
