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

use std::collections::{BTreeMap, HashMap};

use chronik_proto::v1;
/// In a consumer group, each partition has one member. In a share group, members may share a partition, and get its
/// records one by one.
pub use chronik_proto::v1::GroupKind;

use self::assignor::{Assignor, Subscriber};
use self::member::{
    Holding, Member, MemberState, Partitions, Profile, ReconcileContext, TopicPartition,
};
use self::records::Change;
use self::subscriptions::Subscriptions;
use super::GroupError;
use super::cluster_view::ClusterView;
use crate::runtime::Moment;

/// The epoch of a group before its first member. Members join with 0.
pub const FIRST_EPOCH: i32 = 1;

/// Owned by the coordinator's table.
#[derive(Debug)]
pub struct AssignedGroup {
    pub kind: GroupKind,
    pub epoch: i32,
    /// What `Subscriptions::hash` was when the epoch last rose.
    pub hash: u64,
    pub assignment_epoch: i32,
    /// When the target was computed; 0: never.
    pub assignment_ms: i64,
    pub members: BTreeMap<String, Member>,
    pub subscriptions: Subscriptions,
    /// How far a share group has come in each partition.
    pub shares: BTreeMap<TopicPartition, v1::ShareState>,
    /// Member ids by group instance id.
    instances: HashMap<String, String>,
    /// How many members hold each partition. Counted, because records are loaded in any order.
    holders: HashMap<TopicPartition, u32>,
}

impl AssignedGroup {
    pub fn new(kind: GroupKind) -> AssignedGroup {
        AssignedGroup {
            kind,
            epoch: FIRST_EPOCH,
            hash: 0,
            assignment_epoch: FIRST_EPOCH,
            assignment_ms: 0,
            members: BTreeMap::new(),
            subscriptions: Subscriptions::default(),
            shares: BTreeMap::new(),
            instances: HashMap::new(),
            holders: HashMap::new(),
        }
    }

    /// Applies a record. A tombstone for something unknown does nothing.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Epoch(epoch) => (self.epoch, self.hash) = epoch.unwrap_or_default(),
            Change::Assignment(assignment) => {
                (self.assignment_epoch, self.assignment_ms) = assignment.unwrap_or_default();
            }
            Change::Profile(id, profile) => self.set_profile(id, profile),
            Change::Holding(id, holding) => {
                if holding.is_some() || self.members.contains_key(&id) {
                    self.set_holding(id, holding.unwrap_or_default());
                }
            }
            Change::Target(id, target) => {
                if target.is_some() || self.members.contains_key(&id) {
                    self.members.entry(id).or_default().target = target.unwrap_or_default();
                }
            }
            Change::Share(partition, Some(state)) => _ = self.shares.insert(partition, state),
            Change::Share(partition, None) => _ = self.shares.remove(&partition),
        }
        let (instances, members) = (self.instances.len(), self.members.len());
        assert!(
            instances <= members,
            "{members} members have {instances} instance ids"
        );
        if members == 0 {
            assert_eq!(self.holders.len(), 0, "partitions are held without members");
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

    pub fn is_reconciled(&self, member: &Member) -> bool {
        member.holding.state == MemberState::Stable && member.holding.epoch == self.assignment_epoch
    }

    /// The member id that has this group instance id.
    pub fn owner_of(&self, instance: &str) -> Option<&String> {
        self.instances.get(instance)
    }

    /// The member that a request names.
    pub fn member(&self, id: &str, instance: Option<&str>) -> Result<&Member, GroupError> {
        if let Some(instance) = instance
            && self.owner_of(instance).ok_or(GroupError::UnknownMember)? != id
        {
            return Err(GroupError::FencedInstance);
        }
        self.members.get(id).ok_or(GroupError::UnknownMember)
    }

    /// The assignor that most members ask for.
    pub fn assignor(&self) -> Assignor {
        let votes = |assignor: Assignor| {
            let asks =
                |member: &&Member| member.profile.assignor.as_deref() == Some(assignor.name());
            self.members.values().filter(asks).count()
        };
        match self.kind {
            GroupKind::Share => Assignor::Simple,
            GroupKind::Consumer if votes(Assignor::Range) > votes(Assignor::Uniform) => {
                Assignor::Range
            }
            GroupKind::Consumer => Assignor::Uniform,
        }
    }

    /// The targets that differ from the present ones. `Subscriptions::hash` has seen this view.
    pub fn next_targets<'a>(&'a self, view: &ClusterView) -> Vec<(String, Partitions)> {
        let mut members: Vec<(&String, &Member)> = self.members.iter().collect();
        // Static members keep their place when their member id changes.
        members.sort_by_key(|(_, member)| {
            let instance = member.profile.instance_id.as_ref();
            (instance.is_none(), instance)
        });
        let profiles = members.iter().map(|(_, member)| &member.profile);
        let (subscriptions, indexes) = self.subscriptions.distinct(profiles, view);
        let subscriber = |((_, member), subscription): (&(_, &'a Member), _)| Subscriber {
            subscription,
            target: &member.target,
        };
        let subscribers: Vec<_> = members.iter().zip(indexes).map(subscriber).collect();
        let partition_count = |topic| view.partition_count(topic);
        let targets = (self.assignor()).assign(&subscriptions, &subscribers, &partition_count);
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

    /// The member's next step towards its target. `owned`: what the client reports, if it does.
    pub fn next_holding(
        &self,
        member: &Member,
        owned: Option<&Partitions>,
        view: &ClusterView,
    ) -> Holding {
        let nothing = Partitions::new();
        let is_shared = self.kind == GroupKind::Share;
        let context = ReconcileContext {
            target: &member.target,
            assignment_epoch: self.assignment_epoch,
            is_subscribed: &self.subscriptions.has_topic(&member.profile, view),
            owned: if is_shared { Some(&nothing) } else { owned },
            is_held: &|partition| !is_shared && self.holders.contains_key(partition),
        };
        let next = member.holding.next(&context);
        member.holding.assert_step(&next, &context);
        next
    }

    /// Whether another member still holds a partition of the member's target.
    pub fn is_waiting(&self, member: &Member) -> bool {
        let is_missing =
            |partition: &&TopicPartition| !member.holding.assigned.contains_key(partition);
        let mut missing = member.target.iter().filter(is_missing);
        missing.any(|partition| self.holders.contains_key(partition))
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.members.values().map(Member::deadline).min()
    }

    fn set_profile(&mut self, id: String, profile: Option<Profile>) {
        let before = match profile {
            Some(profile) => {
                self.subscriptions.add(&id, &profile);
                std::mem::replace(
                    &mut self.members.entry(id.clone()).or_default().profile,
                    profile,
                )
            }
            None => {
                self.set_holding(id.clone(), Holding::default());
                self.members.remove(&id).unwrap_or_default().profile
            }
        };
        self.subscriptions.remove(&id, &before);
        if let Some(instance) = &before.instance_id
            && self.instances.get(instance) == Some(&id)
        {
            self.instances.remove(instance);
        }
        let member = self.members.get(&id);
        if let Some(instance) = member.and_then(|member| member.profile.instance_id.clone()) {
            self.instances.insert(instance, id);
        }
    }

    fn set_holding(&mut self, id: String, holding: Holding) {
        for partition in holding.partitions() {
            *self.holders.entry(*partition).or_default() += 1;
        }
        let before = std::mem::replace(&mut self.members.entry(id).or_default().holding, holding);
        for partition in before.partitions() {
            let count = self
                .holders
                .get_mut(partition)
                .expect("it was counted with the holding");
            *count -= 1;
            if *count == 0 {
                self.holders.remove(partition);
            }
        }
    }
}
