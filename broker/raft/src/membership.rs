//! The members of a group, and their majorities (chapter 4, where this is called a configuration).
//!
//! Invariant: every voter is a member. Two memberships that follow each other in a log have a set of voters in common,
//! so any two of their quorums overlap (§4.3).

use std::collections::BTreeSet;

use chronik_types::id::ReplicaId;

/// The replicas to which the leader sends its log. The default has none, and no quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// One set, or the old and the new one during a joint change. A quorum has a majority of each.
    voter_sets: Vec<BTreeSet<ReplicaId>>,
    /// The voters, and the learners, which get the log but count for no quorum (§4.2.1).
    members: BTreeSet<ReplicaId>,
}

impl Membership {
    /// Of `members`, those that are in no set of voters are learners.
    pub fn new(
        voter_sets: Vec<BTreeSet<ReplicaId>>,
        members: impl IntoIterator<Item = ReplicaId>,
    ) -> Membership {
        let voters = voter_sets.iter().flatten().copied();
        Membership {
            members: voters.chain(members).collect(),
            voter_sets,
        }
    }

    pub fn voter_sets(&self) -> &[BTreeSet<ReplicaId>] {
        &self.voter_sets
    }

    /// The voters of all sets, each once.
    pub fn voters(&self) -> impl Iterator<Item = ReplicaId> {
        let members = self.members.iter().copied();
        members.filter(|member| self.is_voter(*member))
    }

    pub fn members(&self) -> &BTreeSet<ReplicaId> {
        &self.members
    }

    pub fn is_voter(&self, replica: ReplicaId) -> bool {
        self.voter_sets.iter().any(|set| set.contains(&replica))
    }

    /// Whether the voters that agree are a majority of each set.
    pub fn has_quorum(&self, agrees: impl Fn(ReplicaId) -> bool) -> bool {
        let has_majority = |set: &BTreeSet<ReplicaId>| {
            set.iter().filter(|voter| agrees(**voter)).count() > set.len() / 2
        };
        !self.voter_sets.is_empty() && self.voter_sets.iter().all(has_majority)
    }

    /// The highest index that a quorum has, given the last index of each voter.
    pub(crate) fn quorum_index(&self, last_of: impl Fn(ReplicaId) -> Option<u64>) -> Option<u64> {
        let of_majority = |set: &BTreeSet<ReplicaId>| {
            let mut indexes = Vec::from_iter(set.iter().map(|voter| last_of(*voter)));
            indexes.sort_unstable();
            indexes.into_iter().nth_back(set.len() / 2).flatten()
        };
        self.voter_sets.iter().map(of_majority).min().flatten()
    }

    /// The next membership on the way to these voters and members. It has them if that is safe. Otherwise it is joint,
    /// and the step after it has them.
    pub(crate) fn step_towards(
        &self,
        voters: &BTreeSet<ReplicaId>,
        members: &BTreeSet<ReplicaId>,
    ) -> Membership {
        let shared = self.voter_sets.last();
        let shared = shared.filter(|_| !self.voter_sets.contains(voters));
        let sets = shared.into_iter().chain([voters]).cloned().collect();
        Membership::new(sets, members.iter().copied())
    }
}
