//! Waits for the first leaders of new topics. If clients saw a topic before its partitions have leaders, they
//! would get errors that they do not get from Apache Kafka, where a new topic has leaders from the start.
//!
//! Invariant: the wait is limited. A topic that still lacks leaders after it does not delay any later request.

use std::collections::HashSet;
use std::time::Duration;

use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::debug;

use crate::metadata_cache::MetadataCache;

#[derive(Debug)]
pub struct FirstLeaderWaiter {
    wait_max: Duration,
    /// Topics that still had no leaders after a wait.
    late: Mutex<HashSet<TopicId>>,
}

impl FirstLeaderWaiter {
    pub fn new(wait_max: Duration) -> Self {
        Self {
            wait_max,
            late: Mutex::default(),
        }
    }

    /// Waits until every partition of the topics that `select_topics` selects has had a leader.
    pub async fn wait(
        &self,
        cache: &MetadataCache,
        select_topics: impl Fn(&ClusterImage) -> Vec<TopicId>,
    ) {
        let missing = |image: &ClusterImage| {
            let mut missing = select_topics(image);
            missing.retain(|id| awaits_first_leaders(image, *id));
            if !missing.is_empty() {
                let late = self.late.lock();
                missing.retain(|id| !late.contains(id));
            }
            missing
        };
        if missing(&cache.load().image).is_empty() {
            return;
        }
        let led = cache.wait_until(|snapshot| missing(&snapshot.image).is_empty());
        if timeout(self.wait_max, led).await.is_ok() {
            return;
        }
        let snapshot = cache.load();
        let missing = missing(&snapshot.image);
        debug!(
            topics = missing.len(),
            "new topics without leaders are shown to a client"
        );
        let mut late = self.late.lock();
        late.retain(|id| awaits_first_leaders(&snapshot.image, *id));
        late.extend(missing);
    }
}

fn awaits_first_leaders(image: &ClusterImage, topic_id: TopicId) -> bool {
    image
        .topic(topic_id)
        .is_some_and(|topic| !topic.has_had_leaders())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_types::cluster_image::{Partition, Topic};
    use chronik_types::epoch::LeaderEpoch;
    use futures::FutureExt;
    use uuid::Uuid;

    use super::*;

    const TOPIC: TopicId = TopicId(Uuid::from_u128(1));

    /// An image with one topic of two partitions, with these leader epochs.
    fn image(epochs: [i32; 2]) -> ClusterImage {
        let partition = |epoch| Partition {
            leader_epoch: LeaderEpoch(epoch),
            ..Partition::default()
        };
        let mut image = ClusterImage::default();
        image.put_topic(Arc::new(Topic {
            topic_id: TOPIC,
            name: "t".into(),
            configs: Default::default(),
            partitions: epochs.into_iter().map(partition).collect(),
        }));
        image
    }

    fn all(image: &ClusterImage) -> Vec<TopicId> {
        image.topics.keys().copied().collect()
    }

    #[tokio::test]
    async fn requests_wait_until_all_partitions_of_a_new_topic_have_leaders() {
        let (cache, first_leaders) = (
            MetadataCache::default(),
            FirstLeaderWaiter::new(Duration::from_secs(20)),
        );
        cache.store(image([1, 0]));
        let wait = async {
            first_leaders.wait(&cache, all).await;
            assert!(cache.load().image.topic(TOPIC).unwrap().has_had_leaders());
        };
        let elect = async {
            tokio::task::yield_now().await;
            cache.store(image([1, 1]));
        };
        tokio::join!(wait, elect);
    }

    #[tokio::test]
    async fn requests_wait_only_once_for_a_topic_that_gets_no_leaders() {
        let (cache, first_leaders) = (
            MetadataCache::default(),
            FirstLeaderWaiter::new(Duration::from_millis(1)),
        );
        cache.store(image([0, 0]));
        assert!(first_leaders.wait(&cache, all).now_or_never().is_none());
        first_leaders.wait(&cache, all).await;
        assert!(first_leaders.wait(&cache, all).now_or_never().is_some());
    }
}
