//! Decides which replica campaigns for a partition, and when. Raft has no timers: idle groups cost nothing, and
//! leader failures are detected per broker, not per group.
//!
//! Invariant: a wrong decision costs at most a moment without a leader, never a record, because Raft still counts votes
//! and compares logs. `election` decides for one group, with the pure functions of this file, and `driver` carries
//! that out.

pub(crate) mod campaign;
mod campaign_queue;
mod driver;
mod election;
mod election_backoff;
mod hand_over;
mod hand_over_limit;
#[cfg(test)]
mod hand_over_test;
pub mod membership;
mod newer_members;
mod progress;
mod stopwatch;
pub(crate) mod survey;
mod witnesses;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::{Membership, Vote};
use chronik_types::cluster_image::Partition;
use chronik_types::epoch::PartitionEpoch;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId, TopicId};
use tokio::time::Instant;

pub use driver::{LeadershipDriverOptions, LeadershipEvent, run as run_driver};
pub use hand_over::{SuccessorFinder, hand_over_all, is_follower_caught_up};
pub use progress::{BrokerReachability, FollowerSyncState, IsrTracker};

use crate::peers::{LeaderContact, LinkState, LinkTable};
use crate::replica::{Replica, TopicIdPartition};
use crate::timing::{CampaignTiming, ELECTION_ROUND_TRIPS};

/// A group's replicas as assigned, preferred leader first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaAssignment {
    pub group: RaftGroupId,
    pub topic_partition: TopicIdPartition,
    pub replicas: Vec<ReplicaId>,
    /// The voters once any move has completed.
    pub voters: Vec<ReplicaId>,
    /// The replicas on brokers that did not have the partition before its move.
    pub adding: Vec<ReplicaId>,
    /// The partition epoch, while replicas are being moved.
    pub reassignment_epoch: Option<PartitionEpoch>,
}

impl ReplicaAssignment {
    pub fn new(topic_id: TopicId, partition: &Partition) -> ReplicaAssignment {
        let moving = partition.active_reassignment();
        let is_added =
            |id: &ReplicaId| moving.is_some_and(|it| !it.original.contains(&id.broker_id));
        ReplicaAssignment {
            group: partition.raft_group_id,
            topic_partition: TopicIdPartition {
                topic_id,
                partition: partition.partition,
            },
            replicas: partition.replicas.clone(),
            voters: partition.target_replicas(),
            adding: partition
                .replicas
                .iter()
                .copied()
                .filter(is_added)
                .collect(),
            reassignment_epoch: moving.map(|_| partition.partition_epoch),
        }
    }
}

/// Events from `reconcile` to the driver.
pub enum GroupEvent {
    Opened(ReplicaAssignment, Arc<Replica>),
    Assigned(ReplicaAssignment),
    Closed(RaftGroupId),
}

/// One replica's view of its group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupView<'a> {
    pub me: ReplicaId,
    /// The last membership in the log. The assignment may be older or newer, and Raft does not count it.
    pub membership: &'a Membership,
    /// The replicas that may campaign, preferred leader first.
    pub candidates: &'a [ReplicaId],
    /// The followers of this leader whose brokers respond, but do not run them.
    pub absent_followers: &'a [ReplicaId],
    pub leader: Option<ReplicaId>,
    pub is_leader: bool,
    pub vote: Vote,
    /// Parts of its log cannot be read, or its disk is full, so any other replica is a better leader.
    pub is_damaged: bool,
}

/// The state of the other brokers, as this broker sees it.
#[derive(Debug, Clone, Copy)]
pub struct BrokerLiveness<'a> {
    pub links: &'a LinkTable,
    /// Brokers that the controllers fenced; empty while no controller is connected.
    pub fenced: &'a BTreeSet<BrokerId>,
    /// The last leader of the group that contacted this process.
    pub contact: Option<LeaderContact>,
}

/// The state of a group's leader as this broker sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderStatus {
    /// This replica leads.
    Me,
    /// The leader is connected and has contacted this process.
    Live,
    /// No leader is known.
    None,
    /// The recorded leader is connected but has not contacted this process yet.
    Unconfirmed,
    /// Its process has restarted since its last contact. A restarted replica never continues to lead.
    Restarted,
    /// Its process is dead.
    Dead,
    /// Nothing arrives from it, for an unknown reason.
    Lost,
    /// The controllers fenced its broker, although it is connected to this one.
    Fenced,
}

impl LeaderStatus {
    /// Whether the leader has certainly stopped leading or is about to be replaced.
    fn is_leadership_over(self) -> bool {
        matches!(self, Self::Restarted | Self::Dead | Self::Fenced)
    }
}

/// How much longer than usual an election takes now.
fn election_slowdown(replica: &Replica) -> Duration {
    replica.election_latency().extra_round_trip(Instant::now()) * ELECTION_ROUND_TRIPS
}

pub fn leader_status(view: &GroupView<'_>, liveness: &BrokerLiveness<'_>) -> LeaderStatus {
    if view.is_leader {
        return LeaderStatus::Me;
    }
    let Some(leader) = view.leader.filter(|leader| *leader != view.me) else {
        return LeaderStatus::None;
    };
    let link = liveness.links.status(leader.broker_id);
    let fenced = liveness.fenced.contains(&leader.broker_id);
    let Some(process) = link.live_incarnation() else {
        return match link.state {
            LinkState::Refused => LeaderStatus::Dead,
            LinkState::Connecting | LinkState::Silent | LinkState::Unreachable if fenced => {
                LeaderStatus::Dead
            }
            // A leader whose messages do not arrive cannot lead this replica, even if it is alive.
            LinkState::Connecting
            | LinkState::Silent
            | LinkState::Unreachable
            | LinkState::OneWay
            | LinkState::Up => LeaderStatus::Lost,
        };
    };
    match liveness.contact {
        Some(contact) if contact.broker == leader.broker_id && contact.term == view.vote.term => {
            if process != contact.incarnation {
                LeaderStatus::Restarted
            } else if fenced {
                LeaderStatus::Fenced
            } else {
                LeaderStatus::Live
            }
        }
        _ if fenced => LeaderStatus::Fenced,
        _ => LeaderStatus::Unconfirmed,
    }
}

/// Whether this replica reaches a quorum, so that it can win an election or commit at all.
pub fn reaches_majority(view: &GroupView<'_>, links: &LinkTable) -> bool {
    let responds = |id: ReplicaId| {
        links.status(id.broker_id).is_responsive() && !view.absent_followers.contains(&id)
    };
    view.membership
        .has_quorum(|id| id == view.me || responds(id))
}

/// This replica's rank among those that can campaign now; 0 campaigns first. `None` if it cannot campaign.
pub fn candidate_rank(
    view: &GroupView<'_>,
    liveness: &BrokerLiveness<'_>,
    status: LeaderStatus,
) -> Option<u32> {
    let gone = view.leader.filter(|_| status.is_leadership_over());
    // A broker that is still connecting keeps its rank, because after a start links come up one by one.
    let may_campaign = |broker: BrokerId| {
        let link = liveness.links.status(broker);
        matches!(link.state, LinkState::Up | LinkState::Connecting)
            && (view.is_damaged || !link.is_disk_full)
            && !liveness.fenced.contains(&broker)
    };
    let mut candidates = view.candidates.iter().filter(|replica| {
        **replica == view.me || (Some(**replica) != gone && may_campaign(replica.broker_id))
    });
    let position = candidates.position(|replica| *replica == view.me)?;
    u32::try_from(position).ok()
}

/// How long to wait before this replica campaigns; `None` if it should not. `attempts` are its campaigns
/// since it last had a live leader.
pub fn campaign_delay(
    view: &GroupView<'_>,
    liveness: &BrokerLiveness<'_>,
    status: LeaderStatus,
    attempts: u32,
    timing: &CampaignTiming,
) -> Option<Duration> {
    if !view.candidates.contains(&view.me) {
        // A learner or a removed replica has no vote.
        return None;
    }
    let is_silent =
        |leader: ReplicaId| liveness.links.status(leader.broker_id).state == LinkState::Silent;
    let base = match status {
        LeaderStatus::Me | LeaderStatus::Live => return None,
        LeaderStatus::None | LeaderStatus::Dead | LeaderStatus::Restarted => Duration::ZERO,
        LeaderStatus::Unconfirmed => timing.unconfirmed,
        // The silence was the wait. A broken connection gets time to be made again.
        LeaderStatus::Lost if view.leader.is_some_and(is_silent) => Duration::ZERO,
        LeaderStatus::Lost => timing.lost,
        LeaderStatus::Fenced => timing.fenced,
    };
    if !reaches_majority(view, liveness.links) {
        return None;
    }
    let rank = candidate_rank(view, liveness, status)?;
    let last = u32::try_from(view.candidates.len()).ok()?;
    let rank = if view.is_damaged { last + rank } else { rank };
    if attempts > 0 {
        let doubled = timing.retry_min.saturating_mul(1 << (attempts - 1).min(16));
        return Some(
            doubled
                .min(timing.retry_max)
                .saturating_add(timing.stagger / 4 * rank)
                .saturating_add(timing.extra * rank),
        );
    }
    // This replica led before its process restarted. The other replicas still consider it the leader and wait.
    let led_last =
        status == LeaderStatus::None && view.vote.term > 0 && view.vote.voted_for == view.me;
    let rank = if led_last && !view.is_damaged {
        0
    } else {
        rank
    };
    let stagger = timing.stagger.saturating_add(timing.extra);
    Some(base.saturating_add(stagger * rank))
}

#[cfg(test)]
mod tests {
    use LinkState::{Refused, Silent, Up};
    use uuid::Uuid;

    use super::*;
    use crate::testing::values::{links, replica_on};

    const MS: Duration = Duration::from_millis(1);

    fn incarnation(number: u128) -> Uuid {
        Uuid::from_u128(number)
    }

    fn contact(broker: i32, process: u128) -> Option<LeaderContact> {
        let incarnation = incarnation(process);
        Some(LeaderContact {
            term: 5,
            broker: BrokerId(broker),
            incarnation,
        })
    }

    struct Case {
        me: i32,
        leader: Option<i32>,
        voted_for: i32,
        links: LinkTable,
        contact: Option<LeaderContact>,
        fenced: BTreeSet<BrokerId>,
        attempts: u32,
        is_damaged: bool,
    }

    impl Case {
        fn new(me: i32, leader: Option<i32>, states: &[(i32, LinkState)]) -> Self {
            let contact = leader.and_then(|leader| contact(leader, 1));
            let (links, fenced) = (links(states), BTreeSet::new());
            Self {
                me,
                leader,
                voted_for: leader.unwrap_or(9),
                links,
                contact,
                fenced,
                attempts: 0,
                is_damaged: false,
            }
        }

        fn decide(&self) -> (LeaderStatus, Option<Duration>) {
            let replicas = [1, 2, 3].map(replica_on);
            let view = GroupView {
                me: replica_on(self.me),
                membership: &Membership::new(vec![replicas.into()], []),
                candidates: &replicas,
                absent_followers: &[],
                leader: self.leader.map(replica_on),
                is_leader: self.leader == Some(self.me),
                vote: Vote::new(5, replica_on(self.voted_for)),
                is_damaged: self.is_damaged,
            };
            let liveness = BrokerLiveness {
                links: &self.links,
                fenced: &self.fenced,
                contact: self.contact,
            };
            let status = leader_status(&view, &liveness);
            let timing = CampaignTiming::new(150 * MS);
            let delay = campaign_delay(&view, &liveness, status, self.attempts, &timing);
            (status, delay)
        }
    }

    #[test]
    fn survivors_of_a_dead_leader_campaign_in_order_of_preference() {
        let mut first = Case::new(2, Some(1), &[(1, Refused), (3, Up)]);
        assert_eq!(first.decide(), (LeaderStatus::Dead, Some(Duration::ZERO)));
        let second = Case::new(3, Some(1), &[(1, Refused), (2, Up)]);
        assert_eq!(second.decide(), (LeaderStatus::Dead, Some(150 * MS)));
        first.attempts = 3;
        assert_eq!(first.decide().1, Some(160 * MS));
    }

    #[test]
    fn no_replica_campaigns_against_a_live_leader_or_without_a_majority() {
        assert_eq!(
            Case::new(2, Some(1), &[(1, Up), (3, Up)]).decide(),
            (LeaderStatus::Live, None)
        );
        assert_eq!(
            Case::new(1, Some(1), &[(2, Refused)]).decide(),
            (LeaderStatus::Me, None)
        );
        let alone = Case::new(2, Some(1), &[(1, Refused), (3, Refused)]);
        assert_eq!(alone.decide(), (LeaderStatus::Dead, None));
    }

    #[test]
    fn a_damaged_replica_campaigns_last() {
        let up = [(1, Up), (2, Up), (3, Up)];
        let mut case = Case::new(1, None, &up);
        case.is_damaged = true;
        assert_eq!(case.decide().1, Some(450 * MS));
        case.attempts = 1;
        let retry_if_damaged = case.decide().1;
        case.is_damaged = false;
        assert!(retry_if_damaged > case.decide().1);
    }

    #[test]
    fn a_silent_leader_is_replaced_at_once_and_a_disconnected_one_after_a_delay() {
        let case = Case::new(2, Some(1), &[(1, Silent), (3, Up)]);
        assert_eq!(case.decide(), (LeaderStatus::Lost, Some(Duration::ZERO)));
        let case = Case::new(2, Some(1), &[(1, LinkState::Unreachable), (3, Up)]);
        assert_eq!(case.decide(), (LeaderStatus::Lost, Some(300 * MS)));
    }

    #[test]
    fn a_live_leader_whose_messages_do_not_arrive_is_replaced() {
        use LinkState::OneWay;
        let case = Case::new(2, Some(1), &[(1, OneWay), (3, Up)]);
        assert_eq!(case.decide(), (LeaderStatus::Lost, Some(300 * MS)));
        // Broker 1 still responds to requests, so its vote alone is enough for a majority.
        let case = Case::new(2, Some(1), &[(1, OneWay)]);
        assert_eq!(case.decide(), (LeaderStatus::Lost, Some(300 * MS)));
    }

    #[test]
    fn a_leader_whose_messages_arrive_is_not_replaced() {
        use LinkState::{Connecting, Unreachable};
        for state in [Silent, Connecting, Unreachable, Refused] {
            let mut case = Case::new(2, Some(1), &[(1, state), (3, Up)]);
            let link = case.links.0.get_mut(&BrokerId(1)).unwrap();
            link.inbound = Some(incarnation(1));
            assert_eq!(case.decide(), (LeaderStatus::Live, None));
            let link = case.links.0.get_mut(&BrokerId(1)).unwrap();
            link.inbound = Some(incarnation(2));
            assert_eq!(
                case.decide(),
                (LeaderStatus::Restarted, Some(Duration::ZERO))
            );
        }
    }

    #[test]
    fn fencing_decides_when_the_link_state_is_unclear() {
        let mut silent = Case::new(2, Some(1), &[(1, Silent), (3, Up)]);
        silent.fenced.insert(BrokerId(1));
        assert_eq!(silent.decide(), (LeaderStatus::Dead, Some(Duration::ZERO)));
        let mut up = Case::new(2, Some(1), &[(1, Up), (3, Up)]);
        up.fenced.insert(BrokerId(1));
        assert_eq!(up.decide(), (LeaderStatus::Fenced, Some(1_000 * MS)));
    }

    #[test]
    fn a_restarted_leader_no_longer_leads() {
        let mut case = Case::new(2, Some(1), &[(1, Up), (3, Up)]);
        case.contact = contact(1, 77);
        assert_eq!(
            case.decide(),
            (LeaderStatus::Restarted, Some(Duration::ZERO))
        );
        // After a restart of this broker, the recorded leader gets time to contact it.
        case.contact = None;
        assert_eq!(case.decide(), (LeaderStatus::Unconfirmed, Some(550 * MS)));
    }

    #[test]
    fn the_first_reachable_replica_campaigns_in_a_leaderless_group() {
        let up = [(1, Up), (2, Up), (3, Up)];
        assert_eq!(
            Case::new(1, None, &up).decide(),
            (LeaderStatus::None, Some(Duration::ZERO))
        );
        assert_eq!(
            Case::new(3, None, &up).decide(),
            (LeaderStatus::None, Some(300 * MS))
        );
        // Broker 1 keeps its rank until it is known to be dead.
        assert_eq!(Case::new(2, None, &[(3, Up)]).decide().1, Some(150 * MS));
        let first_dead = [(1, Refused), (2, Up), (3, Up)];
        assert_eq!(
            Case::new(2, None, &first_dead).decide().1,
            Some(Duration::ZERO)
        );
    }

    #[test]
    fn a_replica_that_led_before_its_restart_campaigns_first() {
        let mut case = Case::new(3, None, &[(1, Up), (2, Up)]);
        case.voted_for = 3;
        assert_eq!(case.decide(), (LeaderStatus::None, Some(Duration::ZERO)));
    }
}
