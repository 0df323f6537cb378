//! An operator's decision to continue a partition that has lost the majority of its replicas.
//!
//! Invariant: a recovery stays in the image until the next one, or until the topic is deleted. A log from before it can
//! return at any time, and must then be recognized.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::epoch::LeaderEpoch;
use crate::id::{BrokerId, ReplicaId};

/// What the image records about the earlier replicas of a Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaHistory {
    pub recovery: Option<RecordedRecovery>,
    /// The incarnation of the replica that each former data folder of a broker holds.
    pub former_folders: BTreeMap<(BrokerId, Uuid), u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordedRecovery {
    pub source: RecoverySource,
    /// The replica that becomes the only voter, and then adds the others.
    pub first_voter: ReplicaId,
    /// Above all terms before the recovery, and below those of all leaders after it.
    pub leader_epoch: LeaderEpoch,
    /// The offsets from this one on are used again. It is `None` if the recovery was made below level 4.
    pub end_offset: Option<i64>,
    /// Groups that had read beyond `end_offset` continue there. Below level 6, coordinators did not record which of
    /// their offsets are from after the recovery.
    pub rewinds_groups: bool,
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
