//! Decides which replicas must respond to the survey of an incomplete one. Its own log may have lost the latest
//! memberships, and its image may be older than its log, so neither is enough alone.
//!
//! Invariant: pure. A replica is left out only if a later state shows that it was removed: a committed membership, or
//! an image. Each change of members is on a quorum of the members before it, so their responses name the next ones.

use std::collections::BTreeSet;

use chronik_types::id::ReplicaId;

use crate::replica::raft::survey::LoggedMembership;

/// What the logs of a group say about its members: the latest committed membership, and all later ones.
#[derive(Debug, Default)]
pub struct SurveyWitnesses(BTreeSet<LoggedMembership>);

impl SurveyWitnesses {
    pub fn add_memberships(&mut self, memberships: &[LoggedMembership]) {
        self.0.extend(memberships.iter().cloned());
        let committed = self.0.iter().filter(|logged| logged.is_committed);
        let latest = committed.map(|logged| logged.index).max();
        self.0.retain(|logged| Some(logged.index) >= latest);
    }

    /// The replicas that may have votes or entries that count. The image that assigns `assigned` has at least
    /// `revision`. It says nothing about a replica whose assignment restored controllers have forgotten.
    pub fn required_replicas(
        &self,
        assigned: &[ReplicaId],
        revision: u64,
        is_forgotten: impl Fn(u64) -> bool,
    ) -> BTreeSet<ReplicaId> {
        // An incarnation is the revision at which the replica was assigned.
        let revision = (assigned.iter().map(|id| id.incarnation)).fold(revision, u64::max);
        let is_newer = |id: &ReplicaId| id.incarnation > revision;
        let mut committed = self.0.iter().filter(|logged| logged.is_committed);
        let is_image_older = committed.any(|logged| logged.members.iter().any(is_newer));

        let members = self.0.iter().flat_map(|logged| &logged.members);
        let members = members
            .filter(|id| is_newer(id) || is_forgotten(id.incarnation) || assigned.contains(id));
        let assigned = assigned.iter().filter(|_| !is_image_older);
        members.chain(assigned).copied().collect()
    }

    pub fn has_earlier_replica_on_broker(&self, replica: &ReplicaId) -> bool {
        let mut members = self.0.iter().flat_map(|logged| &logged.members);
        members.any(|id| id.broker_id == replica.broker_id && id.incarnation < replica.incarnation)
    }
}

/// Whether the logs that name these members all end before `replica` was assigned.
///
/// Suppose that A and B have committed a record, and A' replaces A after the loss of its disk. The leader that then
/// adds A' has the record, like every log that has this membership or a later one. If B loses writes and no such log is
/// left, the record may be only in A's lost folder, or among the entries that A' cannot report.
pub fn are_older_than<'a>(
    members: impl Iterator<Item = &'a ReplicaId>,
    replica: &ReplicaId,
) -> bool {
    let newest = members.map(|id| id.incarnation).max();
    newest.is_some_and(|newest| newest < replica.incarnation)
}

#[cfg(test)]
mod tests {
    use chronik_types::id::BrokerId;

    use super::*;

    /// The replicas up to 3 are the first ones. Replica 4 was assigned at revision 40, and so on.
    fn replica(broker: &i32) -> ReplicaId {
        ReplicaId {
            broker_id: BrokerId(*broker),
            incarnation: if *broker <= 3 { 1 } else { *broker as u64 * 10 },
        }
    }

    /// Each membership has its index, whether it is committed, and its members.
    fn required(assigned: &[i32], revision: u64, logs: &[(u64, bool, &[i32])]) -> Vec<i32> {
        let mut witnesses = SurveyWitnesses::default();
        for &(index, is_committed, members) in logs {
            witnesses.add_memberships(&[LoggedMembership {
                index,
                is_committed,
                members: members.iter().map(replica).collect(),
            }]);
        }
        let is_forgotten = |incarnation| revision == RESTORED && incarnation > 30;
        let assigned = Vec::from_iter(assigned.iter().map(replica));
        let required = witnesses.required_replicas(&assigned, revision, is_forgotten);
        required.iter().map(|id| id.broker_id.0).collect()
    }

    /// The revision after a restore from a backup of revision 30.
    const RESTORED: u64 = 1_000;
    const FIRST: (u64, bool, &[i32]) = (5, true, &[1, 2, 3]);
    const MOVED: (u64, bool, &[i32]) = (9, true, &[1, 2, 4]);

    /// Regression: only the assigned replicas were heard, and the records on replicas 1 and 4 were lost.
    #[test]
    fn members_that_are_newer_than_the_image_are_heard() {
        let moving = (8, false, [1, 2, 3, 4].as_slice());
        assert_eq!(required(&[1, 2, 3], 30, &[FIRST, moving]), [1, 2, 3, 4]);
        assert_eq!(required(&[1, 2, 3], 30, &[FIRST, MOVED]), [1, 2, 4]);
        assert_eq!(required(&[1, 2, 3], 30, &[MOVED, FIRST]), [1, 2, 4]);
    }

    #[test]
    fn members_that_a_later_membership_or_image_has_removed_are_not_heard() {
        let moved_on = (12, true, [1, 2, 5].as_slice());
        assert_eq!(required(&[1, 2, 3], 30, &[MOVED, moved_on]), [1, 2, 5]);
        assert_eq!(required(&[1, 2, 4], 0, &[FIRST]), [1, 2, 4]);
        assert_eq!(required(&[1, 2, 3], 45, &[MOVED]), [1, 2, 3]);
    }

    #[test]
    fn members_that_restored_controllers_have_forgotten_are_heard() {
        assert_eq!(required(&[1, 2, 3], RESTORED, &[MOVED]), [1, 2, 3, 4]);
    }

    /// The logs may have lost the entries that added them.
    #[test]
    fn assigned_replicas_are_heard_unless_the_image_is_known_to_be_older() {
        assert_eq!(required(&[1, 2, 3], 30, &[]), [1, 2, 3]);
        assert_eq!(required(&[1, 4, 5], 50, &[(5, true, &[1])]), [1, 4, 5]);
    }
}
