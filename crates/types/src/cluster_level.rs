//! The cluster level: which commands and stored formats the services may use.
//!
//! Invariant: below a level, nothing is stored or sent that the release before that level cannot read. Levels up to 1
//! are not stored, so an upgraded cluster has the same image as before until the upgrade is finalized.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterLevel(pub u32);

impl ClusterLevel {
    /// A member of the first release, which has no transactions, is still registered.
    pub const BASE: Self = Self(0);
    /// Consumer and share groups, and configs of brokers. Reached without a command, as release 0.1 does.
    pub const V0_1: Self = Self(1);
    /// Users, ACLs, quotas, mirrors, the balancer, recorded deletions, recoveries, and backups of compacted topics.
    pub const V0_2: Self = Self(2);
    /// Everything that release 0.2 cannot read.
    pub const V0_3: Self = Self(3);
    /// Everything that release 0.3 cannot read.
    pub const V0_4: Self = Self(4);
    /// Everything that release 0.4 cannot read.
    pub const V0_5: Self = Self(5);
    /// Everything that release 0.5 cannot read.
    pub const V0_6: Self = Self(6);
    /// The highest level that this program supports.
    pub const TOP: Self = Self::V0_6;

    /// The highest level that a member supports. Releases without levels report 0.
    pub fn from_reported(number: u32) -> Self {
        Self(number).max(Self::V0_1)
    }
}

impl fmt::Display for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A value that is stored or replicated. Its writer checks it against the cluster's level.
pub trait LevelGated {
    /// The lowest level at which this value may be written, and at least level 1. `tests/formats/` pins the results.
    fn needed_level(&self) -> ClusterLevel;
}

impl<T: LevelGated> LevelGated for Vec<T> {
    fn needed_level(&self) -> ClusterLevel {
        self.iter()
            .map(T::needed_level)
            .fold(ClusterLevel::V0_1, Ord::max)
    }
}

/// The level that a service has recorded in its data folder, which is the level at which it may write. It starts at
/// level 1 and never falls. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RecordedLevel(Arc<AtomicU32>);

impl RecordedLevel {
    pub fn new(level: ClusterLevel) -> Self {
        Self(Arc::new(level.0.into()))
    }

    #[inline]
    pub fn get(&self) -> ClusterLevel {
        ClusterLevel(self.0.load(Ordering::Acquire)).max(ClusterLevel::V0_1)
    }

    /// Call this only after the level is durable in the data folder.
    pub fn raise(&self, level: ClusterLevel) {
        self.0.fetch_max(level.0, Ordering::AcqRel);
    }

    pub fn check_allowed(
        &self,
        value: &dyn LevelGated,
        feature: &'static str,
    ) -> Result<(), LevelTooLow> {
        let needed = value.needed_level();
        if self.get() < needed {
            return Err(LevelTooLow { feature, needed });
        }
        Ok(())
    }
}

/// A feature was used before the upgrade that brings it was finalized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "{feature} needs cluster level {needed}: upgrade all services, then run `chronik cluster upgrade finalize`"
)]
pub struct LevelTooLow {
    pub feature: &'static str,
    pub needed: ClusterLevel,
}
