//! Producer ids for idempotent producers, in blocks from the controllers. Blocks are fetched ahead, so that producers
//! can start while the controllers are down.
//!
//! Invariant: an id is given out only once. Ids that are left of a block when the gateway stops are never used. Nor
//! are those that a controller of release 0.2 has sent, once the upgrade is finalized: other clusters use them too.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1::AllocateProducerIdsRequest;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::ProducerId;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::controller_client::ControllerClient;
use crate::controller_presence::ControllerPresence;
use crate::metadata_cache::MetadataCache;

/// Size of a block, as in Kafka's brokers. The next one is fetched when half of that is left.
const BLOCK: u32 = 1000;
/// Longest wait of a producer for the next block.
const WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Cheap to clone; all clones share the ids.
#[derive(Debug, Clone, Default)]
pub struct ProducerIds {
    left: Arc<watch::Sender<VecDeque<i64>>>,
    wanted: Arc<Notify>,
}

impl ProducerIds {
    /// Returns `None` if no id is left, and the controllers send none.
    pub async fn next(&self, presence: &ControllerPresence) -> Option<i64> {
        let mut left = self.left.subscribe();
        loop {
            let mut id = None;
            self.left.send_if_modified(|left| {
                id = left.pop_front();
                id.is_some()
            });
            if id.is_some() {
                return id;
            }
            self.wanted.notify_one();
            let refilled = async { drop(left.wait_for(|left| !left.is_empty()).await) };
            presence
                .unless_absent(timeout(WAIT_MAX, refilled))
                .await?
                .ok()?;
        }
    }

    /// Whether an id is ready that no other cluster gives out.
    pub fn has_unique(&self) -> bool {
        let next = self.left.borrow().front().copied();
        next.is_some_and(|id| ProducerId(id).is_unique())
    }

    /// Fetches blocks until dropped.
    pub async fn refill(self, controllers: ControllerClient, cache: Arc<MetadataCache>) {
        // An empty cluster may be restored from a bucket next. Ids from before that may belong to the old producers.
        tokio::select! {
            _ = cache.wait_until(|snapshot| !snapshot.image.topics.is_empty()) => {}
            () = self.wanted.notified() => {}
        }
        let (mut left, mut is_finalized) = (self.left.subscribe(), false);
        loop {
            let runs_low =
                async { drop(left.wait_for(|left| left.len() <= BLOCK as usize / 2).await) };
            let finalized =
                cache.wait_until(|snapshot| snapshot.image.level() >= ClusterLevel::V0_3);
            tokio::select! {
                biased;
                _ = finalized, if !is_finalized => {
                    is_finalized = true;
                    self.left.send_modify(|left| left.retain(|id| ProducerId(*id).is_unique()));
                    continue;
                }
                () = runs_low => {}
            }
            let request = AllocateProducerIdsRequest { count: BLOCK };
            match controllers.allocate_producer_ids(request).await {
                Ok(block) => {
                    let end = block.first.saturating_add(block.count.min(BLOCK).into());
                    self.left.send_modify(|left| left.extend(block.first..end));
                }
                Err(error) => {
                    debug!(%error, "cannot get producer ids");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_next_id_decides_whether_an_old_one_can_be_replaced() {
        let (ids, unique) = (ProducerIds::default(), ProducerId::LOWEST_UNIQUE.0);
        for (left, has_unique) in [
            (vec![], false),
            (vec![5, unique], false),
            (vec![unique], true),
        ] {
            ids.left.send_replace(left.into());
            assert_eq!(ids.has_unique(), has_unique);
        }
    }
}
