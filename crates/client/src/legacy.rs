//! What only earlier releases have left in the folders of brokers.

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::legacy::LEVEL_1;

/// The level of a folder whose file `cluster-id` names none.
pub(crate) const UNRECORDED_LEVEL: ClusterLevel = LEVEL_1;
