//! The conditions under which releases before the floor applied commands and stored their state.
//!
//! Invariant: none of them ever changes. A controller replays entries of any release at the level that they had, and
//! all controllers must get the same revisions, because epochs and incarnations are revisions.

use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::legacy::{LEVEL_1, LEVEL_2, LEVEL_3};

/// The level of a database that stores none: an empty one, or one of release 0.1 or the preview.
pub const UNSTORED_LEVEL: ClusterLevel = LEVEL_1;

/// Whether a database at this level has a seal. Below level 3 it gets none, so that the old program, which would not
/// update it, can still use a database that this one has only opened.
pub fn is_sealed(level: ClusterLevel) -> bool {
    level >= LEVEL_3
}

/// Whether commands are checked again when they are applied, and deleted topics are recorded for the bucket. The
/// preview did neither. Release 0.1 stores no level, so this holds while any member with transactions is registered.
pub fn uses_level_one_rules(image: &ClusterImage) -> bool {
    let brokers = image.brokers.values().map(|one| one.transaction_version);
    let gateways = image.gateways.values().map(|one| one.transaction_version);
    brokers.chain(gateways).any(|version| version > 0)
}

/// Whether commands record facts: deletions, former folders, exclusions from balancing and decided groups.
pub fn records_facts(image: &ClusterImage) -> bool {
    image.level() >= LEVEL_2
}

/// Whether a restore after an earlier one continues at the time of the clock. Release 0.1 always adds a fixed step.
pub fn restores_to_clock(image: &ClusterImage) -> bool {
    image.level() >= LEVEL_2
}

/// Whether a restore pauses deletions, can begin again at a higher revision, records what changes after it, and lets a
/// recovery replace a partition that has a leader.
pub fn guards_restores(image: &ClusterImage) -> bool {
    image.level() >= LEVEL_3
}
