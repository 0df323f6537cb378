//! A group whose coordinator assigns the partitions: a consumer group (KIP-848) or a share group (KIP-932). Requests
//! are decided in `table`; this is the state that their records change.
//!
//! ```text
//!  subscriptions or topics change      a target is computed        a member has revoked what it had to
//!  ------------------------------> group epoch ----------> assignment epoch ----------> member epoch
//! ```
//!
//! Invariant: in a consumer group, a partition is given to a member only while no other member holds it.

pub mod assignor;
pub mod member;
pub mod records;
pub mod subscriptions;
mod topic_spread;

use std::collections::{BTreeMap, HashMap};

use chronik_proto::v1;
/// In a consumer group, each partition has one member. In a share group, members may share a partition, and get its
/// records one by one.
pub use chronik_proto::v1::GroupKind;

use self::assignor::{MemberSpec, PartitionAssignor};
use self::member::{
    AssignedGroupMember, AssignedPartitions, CurrentAssignment, MemberMetadata, ReconcileContext,
    ReconciliationState, TopicIdAndPartition,
};
use self::records::GroupChange;
use self::subscriptions::GroupSubscriptions;
use super::GroupError;
use super::cluster_view::GroupClusterView;
use crate::runtime::MonotonicTime;

/// The epoch of a group before its first member. Members join with 0.
pub const FIRST_EPOCH: i32 = 1;

/// Owned by the coordinator's table.
#[derive(Debug)]
pub struct AssignedGroup {
    pub kind: GroupKind,
    pub epoch: i32,
    /// What `GroupSubscriptions::subscriptions_hash` was when the epoch last rose.
    pub subscriptions_hash: u64,
    pub assignment_epoch: i32,
    /// When the target assignment was computed, or 0 if it never was. For a consumer group without members, it is about
    /// when the last one left.
    pub assignment_ms: i64,
    pub members: BTreeMap<String, AssignedGroupMember>,
    pub subscriptions: GroupSubscriptions,
    /// A share group's progress in each partition.
    pub share_states: BTreeMap<TopicIdAndPartition, v1::ShareState>,
    /// Member ids by group instance id.
    static_members: HashMap<String, String>,
    /// How many members hold each partition. Counted, because records are loaded in any order.
    owner_counts: HashMap<TopicIdAndPartition, u32>,
}

impl AssignedGroup {
    pub fn new(kind: GroupKind) -> AssignedGroup {
        AssignedGroup {
            kind,
            epoch: FIRST_EPOCH,
            subscriptions_hash: 0,
            assignment_epoch: FIRST_EPOCH,
            assignment_ms: 0,
            members: BTreeMap::new(),
            subscriptions: GroupSubscriptions::default(),
            share_states: BTreeMap::new(),
            static_members: HashMap::new(),
            owner_counts: HashMap::new(),
        }
    }

    /// Applies a record. A tombstone for something unknown does nothing.
    pub fn apply(&mut self, change: GroupChange) {
        match change {
            GroupChange::Epoch(epoch) => {
                (self.epoch, self.subscriptions_hash) = epoch.unwrap_or_default()
            }
            GroupChange::AssignmentEpoch(assignment) => {
                (self.assignment_epoch, self.assignment_ms) = assignment.unwrap_or_default();
            }
            GroupChange::MemberMetadata(id, metadata) => self.set_metadata(id, metadata),
            GroupChange::CurrentAssignment(id, current) => {
                if current.is_some() || self.members.contains_key(&id) {
                    self.set_current_assignment(id, current.unwrap_or_default());
                }
            }
            GroupChange::TargetAssignment(id, target) => {
                if target.is_some() || self.members.contains_key(&id) {
                    self.members.entry(id).or_default().target = target.unwrap_or_default();
                }
            }
            GroupChange::ShareState(partition, Some(state)) => {
                _ = self.share_states.insert(partition, state)
            }
            GroupChange::ShareState(partition, None) => _ = self.share_states.remove(&partition),
        }
        let (instances, members) = (self.static_members.len(), self.members.len());
        assert!(
            instances <= members,
            "{members} members have {instances} instance ids"
        );
        if members == 0 {
            assert_eq!(
                self.owner_counts.len(),
                0,
                "partitions are held without members"
            );
            self.subscriptions.assert_empty();
        }
    }

    /// Kafka's name of the state.
    pub fn state(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.kind == GroupKind::Share || self.is_stable() {
            "Stable"
        } else if self.epoch > self.assignment_epoch {
            "Assigning"
        } else {
            "Reconciling"
        }
    }

    /// Whether each member has its part of an assignment that is up to date.
    pub fn is_stable(&self) -> bool {
        let mut members = self.members.values();
        self.epoch <= self.assignment_epoch && members.all(|member| self.is_reconciled(member))
    }

    pub fn is_reconciled(&self, member: &AssignedGroupMember) -> bool {
        member.current.state == ReconciliationState::Stable
            && member.current.epoch == self.assignment_epoch
    }

    /// The member id that has this group instance id.
    pub fn static_member_id(&self, instance: &str) -> Option<&String> {
        self.static_members.get(instance)
    }

    /// The member that a request names.
    pub fn member(
        &self,
        id: &str,
        instance: Option<&str>,
    ) -> Result<&AssignedGroupMember, GroupError> {
        if let Some(instance) = instance
            && self
                .static_member_id(instance)
                .ok_or(GroupError::UnknownMember)?
                != id
        {
            return Err(GroupError::FencedInstance);
        }
        self.members.get(id).ok_or(GroupError::UnknownMember)
    }

    /// The assignor that most members prefer.
    pub fn preferred_assignor(&self) -> PartitionAssignor {
        let votes = |assignor: PartitionAssignor| {
            let prefers = |member: &&AssignedGroupMember| {
                member.metadata.assignor.as_deref() == Some(assignor.name())
            };
            self.members.values().filter(prefers).count()
        };
        match self.kind {
            GroupKind::Share => PartitionAssignor::Simple,
            GroupKind::Consumer
                if votes(PartitionAssignor::Range) > votes(PartitionAssignor::Uniform) =>
            {
                PartitionAssignor::Range
            }
            GroupKind::Consumer => PartitionAssignor::Uniform,
        }
    }

    /// The targets that differ from the present ones. `GroupSubscriptions::refresh_hash` must have run with this view.
    pub fn compute_changed_targets<'a>(
        &'a self,
        view: &GroupClusterView,
    ) -> Vec<(String, AssignedPartitions)> {
        let mut members: Vec<(&String, &AssignedGroupMember)> = self.members.iter().collect();
        // Static members keep their position in the order when their member id changes.
        members.sort_by_key(|(_, member)| {
            let instance = member.metadata.instance_id.as_ref();
            (instance.is_none(), instance)
        });
        let all_metadata = members.iter().map(|(_, member)| &member.metadata);
        let (subscriptions, indexes) = self
            .subscriptions
            .distinct_subscriptions(all_metadata, view);
        let subscriber =
            |((_, member), subscription): (&(_, &'a AssignedGroupMember), _)| MemberSpec {
                subscription,
                target: &member.target,
            };
        let subscribers: Vec<_> = members.iter().zip(indexes).map(subscriber).collect();
        let partition_count = |topic| view.partition_count(topic);
        let targets =
            (self.preferred_assignor()).assign(&subscriptions, &subscribers, &partition_count);
        assert_eq!(
            targets.len(),
            members.len(),
            "the members and their targets differ in number"
        );
        let changed = members.into_iter().zip(targets);
        changed
            .filter(|((_, member), target)| member.target != *target)
            .map(|((id, _), target)| (id.clone(), target))
            .collect()
    }

    /// The member's next step towards its target. `owned` are the partitions that the client reports, if it does.
    pub fn next_assignment(
        &self,
        member: &AssignedGroupMember,
        owned: Option<&AssignedPartitions>,
        view: &GroupClusterView,
    ) -> CurrentAssignment {
        let nothing = AssignedPartitions::new();
        let is_shared = self.kind == GroupKind::Share;
        let context = ReconcileContext {
            target: &member.target,
            assignment_epoch: self.assignment_epoch,
            is_subscribed: &self.subscriptions.topic_filter(&member.metadata, view),
            owned: if is_shared { Some(&nothing) } else { owned },
            is_held: &|partition| !is_shared && self.owner_counts.contains_key(partition),
        };
        let next = member.current.reconcile(&context);
        member.current.assert_valid_transition(&next, &context);
        next
    }

    /// Whether another member still holds a partition of the member's target.
    pub fn has_unreleased_partitions(&self, member: &AssignedGroupMember) -> bool {
        let is_missing =
            |partition: &&TopicIdAndPartition| !member.current.assigned.contains_key(partition);
        let mut missing = member.target.iter().filter(is_missing);
        missing.any(|partition| self.owner_counts.contains_key(partition))
    }

    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        self.members
            .values()
            .map(AssignedGroupMember::deadline)
            .min()
    }

    fn set_metadata(&mut self, id: String, metadata: Option<MemberMetadata>) {
        let before = match metadata {
            Some(metadata) => {
                self.subscriptions.add(&id, &metadata);
                std::mem::replace(
                    &mut self.members.entry(id.clone()).or_default().metadata,
                    metadata,
                )
            }
            None => {
                self.set_current_assignment(id.clone(), CurrentAssignment::default());
                self.members.remove(&id).unwrap_or_default().metadata
            }
        };
        self.subscriptions.remove(&id, &before);
        if let Some(instance) = &before.instance_id
            && self.static_members.get(instance) == Some(&id)
        {
            self.static_members.remove(instance);
        }
        let member = self.members.get(&id);
        if let Some(instance) = member.and_then(|member| member.metadata.instance_id.clone()) {
            self.static_members.insert(instance, id);
        }
    }

    fn set_current_assignment(&mut self, id: String, current: CurrentAssignment) {
        for partition in current.partitions() {
            *self.owner_counts.entry(*partition).or_default() += 1;
        }
        let before = std::mem::replace(&mut self.members.entry(id).or_default().current, current);
        for partition in before.partitions() {
            let count = self
                .owner_counts
                .get_mut(partition)
                .expect("it was counted with the holding");
            *count -= 1;
            if *count == 0 {
                self.owner_counts.remove(partition);
            }
        }
    }
}
