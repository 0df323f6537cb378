//! Names the history of each revision: every leadership of a controller records a random id where it begins.
//!
//! Invariant: controllers that start from copies of their folders give out revisions again, but under another name. So
//! two images are of one history only if they have the same name for the older one's revision (docs/decisions/0054).

use uuid::Uuid;

use crate::cluster_image::ClusterImage;
use crate::resource_configs::{Resource, ResourceKind};

/// Has an id for the first revision of each leadership.
const LEADERSHIPS: &str = "leaderships";
/// Older ones are dropped, and their revisions are no longer checked.
const LEADERSHIPS_MAX: usize = 256;

/// Sorts as the numbers do.
fn key(revision: u64) -> String {
    format!("{revision:020}")
}

impl ClusterImage {
    /// Records that the leadership `id` begins with `revision`.
    pub fn leadership_resource(&self, id: Uuid, revision: u64) -> Resource {
        let mut resource = self
            .resource_configs
            .resource(ResourceKind::Cluster, LEADERSHIPS.to_owned());
        resource.configs.insert(key(revision), id.to_string());
        if resource.configs.len() > LEADERSHIPS_MAX {
            resource.configs.pop_first();
        }
        resource
    }

    /// The id of the leadership that gave out `revision`; empty if none is recorded.
    pub fn leadership_at(&self, revision: u64) -> &str {
        let all = self
            .resource_configs
            .get(ResourceKind::Cluster, LEADERSHIPS);
        let begun = all.range(..=key(revision)).next_back();
        begun.map_or("", |(_, id)| id.as_str())
    }

    /// Whether `revision` of `leadership` is another one than that of this image's history. A restore accounts for the
    /// revisions that it has skipped.
    pub fn has_diverged_from(&self, revision: u64, leadership: &str) -> bool {
        let ours = self.leadership_at(revision);
        revision <= self.revision
            && !self.is_forgotten(revision)
            && !ours.is_empty()
            && ours != leadership
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_image::Restore;

    /// An image at revision 100, with these ids and first revisions.
    fn image(leaderships: &[(u128, u64)]) -> ClusterImage {
        let mut image = ClusterImage {
            revision: 100,
            ..ClusterImage::default()
        };
        for (id, revision) in leaderships {
            let resource = image.leadership_resource(Uuid::from_u128(*id), *revision);
            image.resource_configs.set(resource);
        }
        image
    }

    #[test]
    fn a_copy_diverges_where_its_first_leader_begins() {
        let mut copy = image(&[(1, 5), (3, 10)]);
        for original in [image(&[(1, 5)]), image(&[(1, 5), (2, 10)])] {
            let diverges =
                |revision| copy.has_diverged_from(revision, original.leadership_at(revision));
            assert_eq!([0, 9, 10, 100].map(diverges), [false, false, true, true]);
        }
        assert!(copy.has_diverged_from(10, ""));
        assert!(!copy.has_diverged_from(50, copy.leadership_at(50)));
        copy.restores.push(Restore {
            backup_revision: 9,
            revision: 60,
        });
        assert!(!copy.has_diverged_from(10, ""));
    }

    #[test]
    fn revisions_before_the_oldest_recorded_leadership_are_not_checked() {
        let many = Vec::from_iter((1..=257_u64).map(|count| (u128::from(count), count)));
        let image = image(&many);
        assert!(!image.has_diverged_from(1, "other"));
        assert!(image.has_diverged_from(2, "other"));
    }
}
