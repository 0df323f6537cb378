//! Producer ids for idempotent producers, in blocks from the controllers. Blocks are fetched ahead, so that producers
//! can start while the controllers are down.
//!
//! Invariant: an id is given out only once. Ids that are left of a block when the gateway stops are never used. Nor
//! are those that a controller of release 0.2 has sent, once an upgraded one answers: other clusters use them too.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1::AllocateProducerIdsRequest;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::ProducerId;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::controller_presence::ControllerPresence;
use crate::controllers::ControllerClient;
use crate::metadata_cache::MetadataCache;

/// Size of a block, as in Kafka's brokers. The next one is fetched when half of that is left.
const BLOCK: u32 = 1000;
/// Longest wait of a producer for the next block.
const WAIT_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often a gateway with ids of release 0.2 asks for others, so that producers get those before `finalize`.
const REPLACE_INTERVAL: Duration = Duration::from_secs(5);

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
            let has_old = left.borrow().iter().any(|id| !ProducerId(*id).is_unique());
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
                () = sleep(REPLACE_INTERVAL), if has_old => {}
            }
            let request = AllocateProducerIdsRequest { count: BLOCK };
            match controllers.allocate_producer_ids(request).await {
                Ok(block) => {
                    let end = block.first.saturating_add(block.count.min(BLOCK).into());
                    self.left.send_modify(|left| add(left, block.first..end));
                }
                Err(error) => {
                    debug!(%error, "cannot get producer ids");
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Takes a block if it is needed. Unique ids replace those of release 0.2.
fn add(left: &mut VecDeque<i64>, block: Range<i64>) {
    if ProducerId(block.start).is_unique() {
        left.retain(|id| ProducerId(*id).is_unique());
    }
    if left.len() <= BLOCK as usize / 2 {
        left.extend(block);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_block_of_an_upgraded_controller_replaces_all_older_ids() {
        let (mut left, unique) = (VecDeque::new(), ProducerId::LOWEST_UNIQUE.0);
        add(&mut left, 0..1000);
        add(&mut left, 1000..2000);
        assert!(left.iter().copied().eq(0..1000));
        add(&mut left, unique..unique + 1000);
        assert!(left.iter().copied().eq(unique..unique + 1000));
    }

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
