//! Lists the partitions whose route may have changed lately, so that a fetch session need not check all of its own.
//!
//! Invariant: a reader gets every change since its cursor, or else has to check all partitions.

use std::collections::VecDeque;

/// A reader that is further behind checks all of its partitions once.
const CHANGES_MAX: usize = 4096;

/// The latest changes, from images and from the leaders that brokers have reported. Owned by the router.
#[derive(Debug, Default)]
pub struct RouteChanges {
    /// Raft groups, oldest first.
    groups: VecDeque<u64>,
    /// How many changes there have been.
    end: u64,
    /// The revision of the last image.
    revision: u64,
}

/// How far one reader has read. `None` means that the reader must check all its partitions.
#[derive(Debug, Clone, Copy, Default)]
pub struct RouteChangeCursor(Option<u64>);

impl RouteChanges {
    pub fn add(&mut self, raft_group_id: u64) {
        if self.groups.len() == CHANGES_MAX {
            self.groups.pop_front();
        }
        self.groups.push_back(raft_group_id);
        self.end += 1;
    }

    /// Adds the Raft groups that the image of `revision` has changed or removed.
    pub fn apply_image(&mut self, changed: Vec<u64>, revision: u64) {
        changed.into_iter().for_each(|group| self.add(group));
        self.revision = revision;
    }

    /// The Raft groups since `cursor`, for a reader that routes by the image of `revision`. `None` if they are unknown,
    /// or more than `count_max`.
    pub fn next_changes(
        &self,
        cursor: &mut RouteChangeCursor,
        revision: u64,
        count_max: usize,
    ) -> Option<Vec<u64>> {
        // The router may skip the reader's image. A topic that exists only there would never be listed as removed.
        if revision != self.revision {
            cursor.0 = None;
            return None;
        }
        let count = self.end - cursor.0.replace(self.end)?;
        let count = usize::try_from(count).ok()?;
        let first = self.groups.len().checked_sub(count)?;
        (count <= count_max).then(|| self.groups.range(first..).copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_each_change_once_or_has_to_check_everything() {
        let (mut changes, mut cursor) = (RouteChanges::default(), RouteChangeCursor::default());
        assert_eq!(
            changes.next_changes(&mut cursor, 0, 9),
            None,
            "a new reader"
        );
        changes.add(7);
        changes.add(8);
        assert_eq!(changes.next_changes(&mut cursor, 0, 9), Some(vec![7, 8]));
        assert_eq!(changes.next_changes(&mut cursor, 0, 9), Some(vec![]));
        changes.add(9);
        assert_eq!(changes.next_changes(&mut cursor, 0, 0), None, "too many");
        for _ in 0..=CHANGES_MAX {
            changes.add(1);
        }
        assert_eq!(
            changes.next_changes(&mut cursor, 0, usize::MAX),
            None,
            "too old"
        );
        changes.add(2);
        assert_eq!(changes.next_changes(&mut cursor, 0, 9), Some(vec![2]));
        assert_eq!(
            changes.next_changes(&mut cursor, 1, 9),
            None,
            "another image"
        );
        assert_eq!(
            changes.next_changes(&mut cursor, 0, 9),
            None,
            "after another image"
        );
        assert_eq!(changes.next_changes(&mut cursor, 0, 9), Some(vec![]));
    }
}
