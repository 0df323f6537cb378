//! The Raft groups of topics that users have deleted. A broker needs this record to delete their logs.
//!
//! Invariant: the record is never dropped. Adjacent ids are stored as one range, so its size follows the number of
//! topics that exist, not of those that were deleted.

use std::collections::BTreeSet;
use std::ops::Range;

use rpds::RedBlackTreeMapSync;

use crate::cluster_image::ClusterImage;
use crate::facts::ClusterFact;
use crate::id::RaftGroupId;

impl ClusterImage {
    /// Whether a user has deleted the group's topic. Deletions from before level 2 are not recorded.
    pub fn is_raft_group_deleted(&self, group: RaftGroupId) -> bool {
        range_containing(&self.facts.deleted_groups, group.0).is_some()
    }

    /// Whether an earlier `_schemas` may have given out ids. Below level 6, any deleted topic counts.
    pub fn may_have_deleted_schemas_topic(&self) -> bool {
        (self.facts.deleted_schemas_topic).unwrap_or(!self.facts.deleted_groups.is_empty())
    }

    /// The changes that record the deletion of these groups.
    pub fn raft_group_deletion_facts(
        &self,
        groups: impl IntoIterator<Item = RaftGroupId>,
    ) -> Vec<ClusterFact> {
        let mut ranges = self.facts.deleted_groups.clone();
        let mut changed = BTreeSet::new();
        for RaftGroupId(id) in groups {
            if range_containing(&ranges, id).is_some() {
                continue;
            }
            let mut range = id..id.saturating_add(1);
            if let Some(before) = id
                .checked_sub(1)
                .and_then(|id| range_containing(&ranges, id))
            {
                range.start = before.start;
            }
            if let Some(after) = range_containing(&ranges, range.end) {
                ranges.remove_mut(&after.start);
                changed.insert(after.start);
                range.end = after.end;
            }
            ranges.insert_mut(range.start, range.end);
            changed.insert(range.start);
        }
        let changed = changed.into_iter();
        changed
            .map(|start| ClusterFact::DeletedGroups(start, ranges.get(&start).copied()))
            .collect()
    }
}

fn range_containing(ranges: &RedBlackTreeMapSync<u64, u64>, id: u64) -> Option<Range<u64>> {
    let (start, end) = ranges.range(..=id).next_back()?;
    (id < *end).then_some(*start..*end)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;

    proptest::proptest! {
        #[test]
        fn exactly_the_deleted_groups_are_recorded_in_the_fewest_ranges(deletions in vec(vec(0..30u64, 0..6), 0..10)) {
            let (mut image, mut deleted) = (ClusterImage::default(), BTreeSet::new());
            for ids in deletions {
                for fact in image.raft_group_deletion_facts(ids.iter().copied().map(RaftGroupId)) {
                    image.set_fact(fact);
                }
                deleted.extend(ids);
            }
            for id in 0..32 {
                assert_eq!(image.is_raft_group_deleted(RaftGroupId(id)), deleted.contains(&id), "{id}");
            }
            let ends = deleted.iter().filter(|id| !deleted.contains(&(*id + 1)));
            assert_eq!(image.facts.deleted_groups.size(), ends.count());
        }
    }
}
