//! Makes resting leaders contact followers that may lag: a message may have been lost, the follower may have restarted,
//! or a link may have failed for a moment, unnoticed.
//!
//! Invariant: a leader contacts each connected follower within a few passes, unless the follower is known to have the
//! whole log and the latest commit index. Followers on a broker that does not answer delay no others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use futures::StreamExt;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;
use uuid::Uuid;

use crate::peers::contact::contact_follower;
use crate::peers::{LinkTable, Peers};
use crate::replica::Replica;

/// Leaders that contact followers on one broker at the same time.
const CONTACTS_MAX: usize = 64;

/// State that is kept between passes.
pub(super) struct LaggingFollowers {
    peers: Peers,
    stop: CancellationToken,
    /// Followers that were behind in the previous pass. One that is behind for the first time may just have a message
    /// in flight.
    before: BTreeSet<(RaftGroupId, ReplicaId)>,
    incarnations: BTreeMap<BrokerId, Option<Uuid>>,
    contacting: BTreeMap<BrokerId, TaskTracker>,
}

impl LaggingFollowers {
    pub(super) fn new(peers: Peers, stop: CancellationToken) -> Self {
        Self {
            peers,
            stop,
            before: BTreeSet::new(),
            incarnations: BTreeMap::new(),
            contacting: BTreeMap::new(),
        }
    }

    /// Runs one pass over all replicas. Separate tasks contact the followers, so that passes never wait for answers.
    pub(super) fn check(&mut self, all: &[(RaftGroupId, Arc<Replica>)], links: &LinkTable) {
        self.forget_the_restarted(all, links);
        let unreachable = links.unreachable();
        let mut to_contact: BTreeMap<BrokerId, Vec<(Arc<Replica>, ReplicaId)>> = BTreeMap::new();
        let mut behind = BTreeSet::new();
        for (group, leader) in all {
            let mut followers = BTreeSet::from_iter(leader.engine().behind_at_rest(&unreachable));
            followers.extend(absent_followers(leader, links));
            for follower in followers {
                behind.insert((*group, follower));
                if self.before.contains(&(*group, follower)) {
                    let broker = to_contact.entry(follower.broker_id).or_default();
                    broker.push((leader.clone(), follower));
                }
            }
        }
        self.before = behind;
        for (broker, leaders) in to_contact {
            let contacting = self.contacting.entry(broker).or_default();
            if contacting.is_empty() {
                debug!(
                    peer = broker.0,
                    leaders = leaders.len(),
                    "resting leaders contact followers that are behind"
                );
                let contact = contact_followers(self.peers.clone(), leaders);
                contacting.spawn(self.stop.clone().run_until_cancelled_owned(contact));
            }
        }
    }

    /// A follower may have lost its commit index when its broker restarted, so it counts as behind again.
    fn forget_the_restarted(&mut self, all: &[(RaftGroupId, Arc<Replica>)], links: &LinkTable) {
        let is_other = |broker: &BrokerId, incarnation: Option<Uuid>| {
            self.incarnations.get(broker) != Some(&incarnation)
        };
        let restarted: BTreeSet<BrokerId> = links
            .0
            .iter()
            .filter(|(broker, status)| !status.is_up() || is_other(broker, status.incarnation))
            .map(|(broker, _)| *broker)
            .collect();
        if restarted.is_empty() {
            return;
        }
        for (_, replica) in all {
            replica.engine().unsure_at_rest(&restarted);
        }
        let links = links.0.iter();
        self.incarnations = links
            .map(|(broker, status)| (*broker, status.incarnation))
            .collect();
    }
}

/// Connected followers that are absent. An idle leader, resting or not, has to ask whether they still are.
fn absent_followers(leader: &Replica, links: &LinkTable) -> Vec<ReplicaId> {
    if leader.absences().is_empty() {
        return Vec::new();
    }
    let followers = leader
        .progress()
        .into_iter()
        .flat_map(|progress| progress.followers);
    followers
        .map(|follower| follower.replica)
        .filter(|id| leader.absences().contains(*id) && links.status(id.broker_id).is_up())
        .collect()
}

/// Has each leader contact its follower; all followers are on one broker. The next pass retries those that did not
/// answer.
async fn contact_followers(peers: Peers, leaders: Vec<(Arc<Replica>, ReplicaId)>) {
    let unanswered = AtomicUsize::new(0);
    let leaders = futures::stream::iter(leaders);
    let contact = leaders.for_each_concurrent(CONTACTS_MAX, |(leader, follower)| {
        let (peers, unanswered) = (&peers, &unanswered);
        async move {
            if unanswered.load(Ordering::Relaxed) < CONTACTS_MAX
                && !contact_follower(peers, &leader, follower).await
            {
                unanswered.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    contact.await;
}
