//! A member of a consumer or share group, and its reconciliation (KIP-848).
//!
//! Invariant: a member's epoch rises only after it revokes the partitions it loses.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chronik_proto::v1;
use chronik_types::id::TopicId;

use crate::runtime::Moment;

/// Special member epochs in a heartbeat.
pub const JOIN_EPOCH: i32 = 0;
pub const LEAVE_EPOCH: i32 = -1;
/// A static member leaves for a while, and its partitions wait for it.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

pub type TopicPartition = (TopicId, i32);
pub type Partitions = BTreeSet<TopicPartition>;
/// Partitions with the member epoch at which each was assigned (KIP-1251).
pub type Held = BTreeMap<TopicPartition, i32>;

/// Each of the first three fields has a record of its own.
#[derive(Debug, Default)]
pub struct Member {
    pub profile: Profile,
    pub target: Partitions,
    pub holding: Holding,
    /// When the member is removed unless it sends a heartbeat.
    pub session_deadline: Moment,
    /// When it is removed unless it has revoked its partitions or, with the classic protocol, joined or synced.
    pub rebalance_deadline: Option<Moment>,
}

/// What the client has said about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    pub instance_id: Option<String>,
    pub rack: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
    /// Never empty.
    pub regex: Option<String>,
    /// The client whose ACLs limit what `regex` matches. None without a regex, or if its gateway enforces no ACLs.
    pub caller: Option<Box<v1::MemberCaller>>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicProfile>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicProfile {
    pub session_timeout_ms: i32,
    /// The member's assignors in order of preference, with its subscription for each.
    pub protocols: Vec<(String, Bytes)>,
}

/// What the member has at present.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holding {
    pub epoch: i32,
    /// The client still has this one if it missed the last answer.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Held,
    pub revoking: Held,
}

/// The numbers are Kafka's, and are stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberState {
    #[default]
    Stable = 0,
    /// The member has to revoke partitions.
    Unrevoked = 1,
    /// The member waits for partitions that others have to revoke.
    Unreleased = 2,
}

/// What a member's next step depends on.
pub struct ReconcileContext<'a> {
    pub target: &'a Partitions,
    pub assignment_epoch: i32,
    /// Whether the member subscribes to the topic. The target may have been computed for more topics.
    pub is_subscribed: &'a dyn Fn(TopicId) -> bool,
    /// None: the client has not reported its partitions, so it may own any.
    pub owned: Option<&'a Partitions>,
    /// Whether any member holds the partition.
    pub is_held: &'a dyn Fn(&TopicPartition) -> bool,
}

impl Member {
    pub fn deadline(&self) -> Moment {
        self.session_deadline
            .min(self.rebalance_deadline.unwrap_or(Moment::MAX))
    }

    pub fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }

    /// The subscription for one of the classic protocol's assignors, if the member supports it.
    pub fn classic_metadata(&self, protocol: &str) -> Option<&Bytes> {
        let mut protocols = self
            .profile
            .classic
            .iter()
            .flat_map(|classic| &classic.protocols);
        protocols
            .find(|(name, _)| name == protocol)
            .map(|(_, metadata)| metadata)
    }
}

impl Holding {
    /// Everything that no other member may get yet.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether a heartbeat may have this epoch. The previous one is fine if only an answer was lost.
    pub fn accepts(&self, epoch: i32, owned: Option<&Partitions>) -> bool {
        let is_assigned = |partition| self.assigned.contains_key(partition);
        epoch == JOIN_EPOCH
            || epoch == self.epoch
            || epoch == self.previous_epoch
                && epoch < self.epoch
                && owned.is_some_and(|owned| owned.iter().all(is_assigned))
    }

    /// Whether a commit under `epoch` is the member's to make: it has held the partition ever since.
    pub fn has_held_since(&self, epoch: i32, partition: &TopicPartition) -> bool {
        let since = self
            .assigned
            .get(partition)
            .or(self.revoking.get(partition));
        epoch == self.epoch || since.is_some_and(|since| (*since..self.epoch).contains(&epoch))
    }

    /// The rules that give a partition one owner. They judge only the step, because loaded holdings may overlap.
    pub fn assert_step(&self, next: &Holding, around: &ReconcileContext<'_>) {
        for gained in next.partitions().filter(|one| !self.has(one)) {
            assert!(
                !(around.is_held)(gained),
                "{gained:?} is held by another member"
            );
            assert!(
                around.target.contains(gained),
                "{gained:?} is not in the member's target"
            );
        }
        for lost in self.partitions().filter(|one| !next.has(one)) {
            let is_released = around.owned.is_some_and(|owned| !owned.contains(lost));
            assert!(is_released, "the client may still own {lost:?}");
        }
        if !next.revoking.is_empty() {
            assert_eq!(
                next.epoch, self.epoch,
                "the epoch changes during a revocation"
            );
        }
    }

    fn has(&self, partition: &TopicPartition) -> bool {
        self.assigned.contains_key(partition) || self.revoking.contains_key(partition)
    }

    pub fn next(&self, around: &ReconcileContext<'_>) -> Holding {
        let owns_any = |partitions: &Held| match around.owned {
            Some(owned) => partitions.keys().any(|partition| owned.contains(partition)),
            None => !partitions.is_empty(),
        };
        // While a revocation is under way, newer targets wait.
        let is_revoking = owns_any(&self.revoking);
        let is_wanted = |partition: &TopicPartition| {
            (around.is_subscribed)(partition.0)
                && (is_revoking || around.target.contains(partition))
        };
        let held = self
            .assigned
            .iter()
            .map(|(partition, since)| (*partition, *since));
        let (mut assigned, mut revoking): (Held, Held) =
            held.partition(|(partition, _)| is_wanted(partition));
        if is_revoking {
            revoking.extend(&self.revoking);
        }
        if owns_any(&revoking) {
            return Holding {
                state: MemberState::Unrevoked,
                assigned,
                revoking,
                ..*self
            };
        }
        let epoch = around.assignment_epoch;
        let mut state = MemberState::Stable;
        for partition in around
            .target
            .iter()
            .filter(|partition| is_wanted(partition))
        {
            if assigned.contains_key(partition) {
                continue;
            }
            match (around.is_held)(partition) && !self.revoking.contains_key(partition) {
                true => state = MemberState::Unreleased,
                false => _ = assigned.insert(*partition, epoch),
            }
        }
        Holding {
            epoch,
            previous_epoch: if epoch == self.epoch {
                self.previous_epoch
            } else {
                self.epoch
            },
            state,
            assigned,
            revoking: Held::new(),
        }
    }
}

/// Partition numbers by topic. The partitions come in order.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for (topic, partition) in partitions {
        match topics.last_mut() {
            Some((last, partitions)) if last == topic => partitions.push(*partition),
            _ => topics.push((*topic, vec![*partition])),
        }
    }
    topics
}
