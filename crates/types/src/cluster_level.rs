//! The cluster level: which commands and stored formats the services may use.
//!
//! Invariant: below a level, nothing is stored or sent that the release before that level cannot read. No service works
//! below the floor, so only `legacy` modules name a lower level.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterLevel(pub u32);

impl ClusterLevel {
    /// The level of the previous release. The controllers raise older data to it before any service serves.
    pub const FLOOR: Self = Self(5);
    /// Everything that release 0.5 cannot read.
    pub const V0_6: Self = Self(6);
    /// The highest level that this program supports.
    pub const TOP: Self = Self::V0_6;
}

/// What an operator has to do when this program meets a running member or cluster below the floor.
pub const BELOW_FLOOR_ADVICE: &str = "a rolling upgrade must pass through a finalized release 0.5; \
    or else stop all services, and then start them all with the new program";

impl fmt::Display for ClusterLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A value that is stored or replicated. Its writer checks it against the cluster's level.
pub trait LevelGated {
    /// The lowest level at which this value may be written, and at least the floor. `tests/formats/` pins the results.
    fn needed_level(&self) -> ClusterLevel;
}

impl<T: LevelGated> LevelGated for Vec<T> {
    fn needed_level(&self) -> ClusterLevel {
        self.iter()
            .map(T::needed_level)
            .fold(ClusterLevel::FLOOR, Ord::max)
    }
}

/// The level that a service has recorded in its data folder, which is the level at which it may write. It starts at
/// the floor and never falls. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RecordedLevel(Arc<AtomicU32>);

impl RecordedLevel {
    pub fn new(level: ClusterLevel) -> Self {
        Self(Arc::new(level.0.into()))
    }

    #[inline]
    pub fn get(&self) -> ClusterLevel {
        ClusterLevel(self.0.load(Ordering::Acquire)).max(ClusterLevel::FLOOR)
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
