//! The cluster levels below the floor. They occur only in stored data, which `legacy` modules read and replay.

use crate::cluster_level::ClusterLevel;

/// Release 0.1 and the preview. They store no level.
pub const LEVEL_1: ClusterLevel = ClusterLevel(1);
/// Release 0.2.
pub const LEVEL_2: ClusterLevel = ClusterLevel(2);
/// Release 0.3.
pub const LEVEL_3: ClusterLevel = ClusterLevel(3);
