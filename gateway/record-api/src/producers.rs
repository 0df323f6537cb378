//! The idempotent producers under which the REST route writes, so that a batch can be sent again.
//!
//! Invariant: each request has a producer id to itself, in an epoch that was never used. So its one batch for each
//! partition has the sequence number 0, and no state is kept for partitions.

use std::sync::Arc;

use chronik_gateway_core::feature::GatewayHandle;
use parking_lot::Mutex;

/// Below the last epoch, which has a special meaning in transactions.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// The ids that no request is using, each with its next epoch. Ids are reused, because partitions remember every one.
#[derive(Clone, Default)]
pub struct ProducerIdPool(Arc<Mutex<Vec<(i64, i16)>>>);

/// Belongs to one request, and gives its id back when it is dropped.
pub struct ProducerIdLease {
    pub id: i64,
    pub epoch: i16,
    pool: ProducerIdPool,
}

impl ProducerIdPool {
    /// `None` if the gateway has no id left, and the controllers send none.
    pub async fn lease(&self, gateway: &GatewayHandle) -> Option<ProducerIdLease> {
        let idle = self.0.lock().pop();
        let (id, epoch) = match idle {
            Some(idle) => idle,
            None => (gateway.next_producer_id().await?, 0),
        };
        Some(ProducerIdLease {
            id,
            epoch,
            pool: self.clone(),
        })
    }
}

impl Drop for ProducerIdLease {
    fn drop(&mut self) {
        if self.epoch < EPOCH_MAX {
            self.pool.0.lock().push((self.id, self.epoch + 1));
        }
    }
}
