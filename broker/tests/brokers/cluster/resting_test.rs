//! Replicas at rest, whose Raft instance is closed, and what opens it again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use chronik_broker_replication::leadership::rest_election::{Campaign, Election, elect_at_rest};
use chronik_broker_replication::replica::raft::engine::{Engine, EngineStatus};
use chronik_broker_testing::wait::{stays, until};
use chronik_types::id::BrokerId;

use super::harness::{
    BROKERS, Cluster, all_in_sync, create_topic, first_leader, preferred_leaders, until_others_lead,
};
use crate::fake_controller::FakeController;

impl Cluster {
    async fn that_rests_soon() -> (Cluster, FakeController) {
        Cluster::tuned(|replication| replication.rest_after_ms = 200).await
    }

    /// Waits until every replica has closed its Raft instance, and no leader has a reason to wake a running follower.
    async fn wait_for_rest(&self) {
        let stopped = BROKERS
            .into_iter()
            .filter(|id| !self.brokers.contains_key(id));
        let stopped = BTreeSet::from_iter(stopped.map(BrokerId));
        let all = |holds: &dyn Fn(&Engine) -> bool| {
            let mut replicas = self
                .brokers
                .values()
                .flat_map(|broker| broker.replicas.all());
            replicas.all(|replica| holds(replica.engine()))
        };
        let rest = || all(&|engine| engine.status() == EngineStatus::AtRest);
        let none_is_behind = || all(&|engine| engine.behind_at_rest(&stopped).is_empty());
        // A follower may have opened its instance to catch up since the first look.
        until("every replica rests", || {
            rest() && none_is_behind() && rest()
        })
        .await;
    }

    /// How often replicas have opened their Raft instances, in total.
    fn opened(&self) -> u64 {
        self.brokers.keys().map(|id| self.opened_by(*id)).sum()
    }

    fn opened_by(&self, broker: i32) -> u64 {
        let replicas = self.brokers[&broker].replicas.all();
        let opened = replicas.iter().map(|replica| replica.engine().opened());
        opened.sum()
    }

    fn terms(&self) -> BTreeMap<u64, u64> {
        let replicas = self
            .brokers
            .values()
            .flat_map(|broker| broker.replicas.all());
        let mut terms = BTreeMap::new();
        for replica in replicas {
            let term: &mut u64 = terms.entry(replica.group_id().0).or_default();
            *term = (*term).max(replica.vote().leader_id.term);
        }
        terms
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_replicas_rest_and_wake_up_for_records() {
    let (mut cluster, controller) = Cluster::that_rests_soon().await;
    create_topic(&controller, 6).await;
    preferred_leaders(&controller).await;
    for group in 1..=6 {
        cluster.produce(group, "one").await;
    }
    cluster.wait_for_rest().await;
    // Nothing wakes idle replicas: neither heartbeats nor retries of a leader whose session rests.
    let opened = cluster.opened();
    stays("every replica rests", Duration::from_secs(2), || {
        cluster.opened() == opened
    })
    .await;

    for group in 1..=6 {
        cluster.produce(group, "two").await;
    }
    assert!(cluster.opened() >= opened + 6, "every partition was woken");
    cluster.wait_for_rest().await;

    let leader = cluster.produce(1, "three").await;
    cluster.wait_for_rest().await;
    let opened = cluster.opened() - cluster.opened_by(leader);
    cluster.kill(leader);
    // The election itself opens no Raft instance.
    until_others_lead(&controller, leader).await;
    assert_eq!(cluster.opened(), opened);
    let begun = Instant::now();
    cluster.produce(1, "four").await;
    println!(
        "from the death of a leader whose followers rest to the next acked write: {:?}",
        begun.elapsed()
    );
    assert!(begun.elapsed() < Duration::from_secs(15));
    let next = cluster.produce(1, "five").await;
    let expected = ["one", "two", "three", "four", "five"];
    assert_eq!(cluster.read(next, 1, 5).await, expected);
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resting_leader_keeps_few_entries_in_its_raft_log() {
    let (cluster, controller) = Cluster::that_rests_soon().await;
    create_topic(&controller, 1).await;
    preferred_leaders(&controller).await;
    for _ in 0..40 {
        cluster.produce(1, "early").await;
    }
    let leader = cluster.produce(1, "last").await;
    cluster.wait_for_rest().await;
    let log = cluster.replica_of(leader, 1).log().clone();
    let kept = log.last_entry_id().unwrap().0 - log.first_index();
    assert!(kept <= 16, "{kept}");
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_broker_causes_no_election() {
    let (mut cluster, controller) = Cluster::that_rests_soon().await;
    controller.keep_leaders();
    create_topic(&controller, 6).await;
    for group in 1..=6 {
        cluster.produce(group, "one").await;
    }
    // Make the two remaining brokers lead all six partitions.
    let leader = first_leader(&controller).unwrap();
    cluster.kill(leader);
    until_others_lead(&controller, leader).await;
    cluster.wait_for_rest().await;
    let before = cluster.terms();
    cluster.start_broker(leader, None);
    all_in_sync(&controller, "the restarted broker is in sync").await;
    cluster.wait_for_rest().await;
    assert_eq!(cluster.terms(), before, "no election");
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resting_candidate_learns_a_higher_term_from_its_pre_vote() {
    let (cluster, controller) = Cluster::that_rests_soon().await;
    controller.keep_leaders();
    create_topic(&controller, 1).await;
    let leader = cluster.produce(1, "one").await;
    cluster.wait_for_rest().await;
    let mut followers = BROKERS.into_iter().filter(|broker| *broker != leader);
    let (asking, ahead) = (followers.next().unwrap(), followers.next().unwrap());
    let engine = cluster.replica_of(ahead, 1).engine().clone();
    let taken = engine.stand_from(engine.vote(), 20).await;
    assert_eq!(taken.unwrap().vote.leader_id.term, 21);
    let replica = cluster.replica_of(asking, 1);
    let peers = &cluster.brokers[&asking].peers;
    let outcome = elect_at_rest(peers, &replica, Campaign::Elect, Duration::from_secs(20)).await;
    assert_eq!(outcome, Election::Lost);
    assert!(replica.vote().leader_id.term >= 21, "{}", replica.vote());
    let next = cluster.produce(1, "two").await;
    assert_eq!(cluster.read(next, 1, 2).await, ["one", "two"]);
    cluster.end();
}

/// The last message to a follower may be lost although no link breaks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resting_leader_contacts_followers_that_may_lack_the_commit_index() {
    let (cluster, controller) = Cluster::that_rests_soon().await;
    controller.keep_leaders();
    create_topic(&controller, 1).await;
    let leader = cluster.replica_of(cluster.produce(1, "one").await, 1);
    cluster.wait_for_rest().await;
    let behind = || leader.engine().behind_at_rest(&BTreeSet::new()).len();
    let opened = cluster.opened();
    leader
        .engine()
        .unsure_at_rest(&BROKERS.map(BrokerId).into());
    assert_eq!(behind(), 2);
    until("both followers have confirmed it again", || behind() == 0).await;
    assert_eq!(cluster.opened(), opened);
    cluster.end();
}
