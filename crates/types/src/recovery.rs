//! An operator's decision to continue a partition that has lost the majority of its replicas.
//!
//! Invariant: a recovery stays in the image until the next one, or until the topic is deleted. A log from before it can
//! return at any time, and must then be recognized.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster_image::ClusterImage;
use crate::epoch::LeaderEpoch;
use crate::facts::Fact;
use crate::id::{BrokerId, RaftGroupId, ReplicaId};

/// What the image records about the earlier replicas of a Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionPast {
    pub recovery: Option<Recovery>,
    /// The incarnation of the replica that each former data folder of a broker holds.
    pub former_folders: BTreeMap<(BrokerId, Uuid), u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recovery {
    pub source: RecoverySource,
    /// The replica that becomes the only voter, and then adds the others.
    pub first_voter: ReplicaId,
    /// Above all terms before the recovery, and below those of all leaders after it.
    pub leader_epoch: LeaderEpoch,
}

/// Where the records of a recovered partition come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoverySource {
    /// The log of the first voter.
    Replica,
    Bucket,
    /// The partition starts again at offset 0.
    Empty,
}

impl RecoverySource {
    pub(crate) const ALL: [Self; 3] = [Self::Replica, Self::Bucket, Self::Empty];

    pub fn name(self) -> &'static str {
        match self {
            Self::Replica => "replica",
            Self::Bucket => "bucket",
            Self::Empty => "empty",
        }
    }
}

impl Recovery {
    /// Replaces all that the image has recorded for the group.
    pub fn fact(&self, group: RaftGroupId) -> Fact {
        let past = PartitionPast {
            recovery: Some(*self),
            former_folders: BTreeMap::new(),
        };
        Fact::Partition(group, past)
    }
}

impl ClusterImage {
    /// The last recovery of the group.
    pub fn recovery(&self, group: RaftGroupId) -> Option<Recovery> {
        self.facts.partitions.get(&group)?.recovery
    }

    /// A copy to change and set again. Empty if nothing is recorded.
    pub fn past_of(&self, group: RaftGroupId) -> PartitionPast {
        self.facts
            .partitions
            .get(&group)
            .cloned()
            .unwrap_or_default()
    }
}
