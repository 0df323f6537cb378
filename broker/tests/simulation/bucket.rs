//! The bucket of a run, and its faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_tier::bucket::memory::{MemoryBucket, RequestFate};
use chronik_tier::layout::{self, PartitionLocation};
use chronik_tier::manifest::OwnerCluster;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{PartitionIndex, RaftGroupId};
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::plan::topic_of;
use crate::trace::event;

/// Longer than a request takes with all its retries.
pub const SLOW_REQUEST_MAX_MS: u64 = 10_000;

/// Clones share everything.
#[derive(Clone, Default)]
pub struct SimulatedBucket {
    pub server: MemoryBucket,
    pub faults: Arc<Mutex<BucketFaults>>,
}

#[derive(Default)]
pub struct BucketFaults {
    /// The share of requests that are lost, and likewise of responses.
    pub lost_share: f64,
    pub extra_delay_max_ms: u64,
    healed_at_ms: Option<u64>,
    /// When each partition last lost objects.
    pub lost_at_ms: BTreeMap<RaftGroupId, u64>,
}

impl BucketFaults {
    /// Whether a request that ends now may have been lost or delayed.
    pub fn may_be_slow(&self, now_ms: u64) -> bool {
        self.lost_share > 0.0
            || self.extra_delay_max_ms > 0
            || (self.healed_at_ms).is_some_and(|at_ms| now_ms < at_ms + SLOW_REQUEST_MAX_MS)
    }
}

impl SimulatedBucket {
    /// With the object by which the controllers claim the bucket.
    pub fn of_cluster(image: &ClusterImage) -> SimulatedBucket {
        let bucket = SimulatedBucket::default();
        let key = layout::heartbeat_key(&OwnerCluster::from_image(image).folder());
        bucket.server.put(&key, bytes::Bytes::new());
        bucket
    }

    /// Decides what happens to one request.
    pub fn fate(&self) -> RequestFate {
        let faults = self.faults.lock();
        let delay = || Duration::from_millis(rand::random_range(1..=5 + faults.extra_delay_max_ms));
        RequestFate {
            request_delay: delay(),
            response_delay: delay(),
            is_request_lost: rand::random_bool(faults.lost_share),
            is_response_lost: rand::random_bool(faults.lost_share),
        }
    }

    /// Removes one object of a partition, its segments, or all its objects.
    pub fn lose_objects(&self, group: RaftGroupId, now_ms: u64, random: &mut StdRng) {
        let keys = self.server.keys(&location_of(group).prefix());
        match random.random_range(0..4) {
            0 => self.lose_all_objects(group, now_ms),
            1 => self.lose_segments(group, now_ms),
            _ => self.lose(group, keys.sample(random, 1), now_ms),
        }
    }

    /// The manifest stays, as with a lifecycle rule for the large objects.
    pub fn lose_segments(&self, group: RaftGroupId, now_ms: u64) {
        let keys = self.server.keys(&location_of(group).prefix());
        let segments = keys
            .iter()
            .filter(|key| key.ends_with(layout::SEGMENT_SUFFIX));
        self.lose(group, segments, now_ms);
    }

    pub fn lose_all_objects(&self, group: RaftGroupId, now_ms: u64) {
        let keys = self.server.keys(&location_of(group).prefix());
        self.lose(group, keys.iter(), now_ms);
    }

    fn lose<'a>(&self, group: RaftGroupId, keys: impl Iterator<Item = &'a String>, now_ms: u64) {
        for key in keys {
            event!("the bucket loses {key}");
            self.server.remove(key);
            self.faults.lock().lost_at_ms.insert(group, now_ms);
        }
    }

    pub fn heal(&self, now_ms: u64) {
        let mut faults = self.faults.lock();
        faults.healed_at_ms = Some(now_ms);
        (faults.lost_share, faults.extra_delay_max_ms) = (0.0, 0);
    }
}

pub fn location_of(group: RaftGroupId) -> PartitionLocation {
    PartitionLocation {
        topic_id: topic_of(group),
        partition: PartitionIndex(0),
    }
}
