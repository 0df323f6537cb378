//! Producer ids for idempotent producers, in blocks from the controllers. Blocks are fetched ahead, so that producers
//! can start while the controllers are down.
//!
//! Invariant: an id is given out only once. Ids that are left of a block when the gateway stops are never used.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1::AllocateProducerIdsRequest;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::controller_availability::ControllerAvailability;
use crate::controllers::ControllerClient;
use crate::metadata_cache::MetadataCache;

/// Size of a block, as in Kafka's brokers. The next one is fetched when half of that is left.
const BLOCK_SIZE: u32 = 1000;
/// Longest wait of a producer for the next block.
const WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Cheap to clone; all clones share the ids.
#[derive(Debug, Clone, Default)]
pub struct ProducerIdAllocator {
    available: Arc<watch::Sender<VecDeque<i64>>>,
    demand: Arc<Notify>,
}

impl ProducerIdAllocator {
    /// Returns `None` if no id is left, and the controllers send none.
    pub async fn next_id(&self, availability: &ControllerAvailability) -> Option<i64> {
        let mut available = self.available.subscribe();
        loop {
            let mut id = None;
            self.available.send_if_modified(|available| {
                id = available.pop_front();
                id.is_some()
            });
            if id.is_some() {
                return id;
            }
            self.demand.notify_one();
            let refilled =
                async { drop(available.wait_for(|available| !available.is_empty()).await) };
            availability
                .run_while_available(timeout(WAIT_MAX, refilled))
                .await?
                .ok()?;
        }
    }

    /// Fetches blocks until dropped.
    pub async fn run_block_prefetch(
        self,
        controllers: ControllerClient,
        cache: Arc<MetadataCache>,
    ) {
        // An empty cluster may be restored from a bucket next. Ids from before that may belong to the old producers.
        tokio::select! {
            _ = cache.wait_until(|snapshot| !snapshot.image.topics.is_empty()) => {}
            () = self.demand.notified() => {}
        }
        let mut available = self.available.subscribe();
        let runs_low = |available: &VecDeque<i64>| available.len() <= BLOCK_SIZE as usize / 2;
        loop {
            drop(available.wait_for(runs_low).await);
            let request = AllocateProducerIdsRequest { count: BLOCK_SIZE };
            match controllers.allocate_producer_ids(request).await {
                Ok(block) => {
                    let end = block
                        .first
                        .saturating_add(block.count.min(BLOCK_SIZE).into());
                    self.available
                        .send_modify(|available| available.extend(block.first..end));
                }
                Err(error) => {
                    debug!(%error, "cannot get producer ids");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}
