//! Reads the cluster images that earlier releases have saved in a broker's folder.

use std::sync::Arc;

use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::legacy::LEVEL_3;

/// The saved image if it is below the floor, and otherwise an empty one. The broker does not serve from it, but if the
/// controllers were restored while the broker was stopped, it is the only record of what they have forgotten.
pub(crate) fn unserved_image(saved: &Arc<ClusterImage>) -> Arc<ClusterImage> {
    match saved.level() < ClusterLevel::FLOOR {
        true => saved.clone(),
        false => Arc::default(),
    }
}

/// An image from before a restore that is below level 3 is removed once the controllers have forgotten nothing of it.
/// A later one stays even then, because it outranks that of a broker that returns later.
pub(crate) fn is_pre_restore_image_obsolete(now: &ClusterImage, before: &ClusterImage) -> bool {
    now.is_revision_forgotten(before.revision)
        && before.level() < LEVEL_3
        && before.topics.is_empty()
        && now.all_forgotten_group_configs(before).is_empty()
}
