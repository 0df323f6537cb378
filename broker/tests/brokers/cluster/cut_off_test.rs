//! Network partitions between three real brokers, in one direction or both: a leader keeps leading only while a
//! majority responds to it, and a broker that returns causes no election.

use std::time::{Duration, Instant};

use chronik_broker::config::ReplicationSettings;
use chronik_broker_replication::peers::LinkState;
use chronik_broker_testing::batches;
use chronik_broker_testing::requests::produce;
use chronik_broker_testing::wait::{stays, until, wait_for};
use chronik_proto::v1;
use chronik_types::id::BrokerId;
use tokio::time::{MissedTickBehavior, interval};

use super::client::left_open;
use super::harness::{BROKERS, Cluster, all_in_sync, create_topic};
use super::links::{Direction, both_directions};
use crate::fake_controller::FakeController;

/// One partition with a record in it, its leader, and the others.
struct Scene {
    cluster: Cluster,
    controller: FakeController,
    leader: i32,
    others: Vec<i32>,
}

const GROUP: u64 = 1;

/// The silence after which brokers suspect each other, as outside of tests.
fn usual_silence(settings: &mut ReplicationSettings) {
    settings.peer_silence_ms = ReplicationSettings::default().peer_silence_ms;
}

async fn scene() -> Scene {
    scene_of(Cluster::tuned(usual_silence).await).await
}

async fn scene_of((cluster, controller): (Cluster, FakeController)) -> Scene {
    // Do not move leadership to the preferred leader: only the links that a test cuts may move it.
    controller.keep_leaders();
    create_topic(&controller, 1).await;
    cluster.until_replicas_run(GROUP).await;
    let leader = cluster.produce(GROUP, "one").await;
    let others = BROKERS.into_iter().filter(|id| *id != leader).collect();
    Scene {
        cluster,
        controller,
        leader,
        others,
    }
}

impl Scene {
    /// The broker's response to one record with acks=all.
    async fn ask(&self, id: i32, value: &str) -> v1::PartitionError {
        self.cluster.ask_to_produce(id, GROUP, value).await
    }

    fn term(&self, id: i32) -> u64 {
        let replicas = self.cluster.brokers[&id].replicas.all();
        replicas[0].vote().term
    }

    fn leads(&self, id: i32) -> bool {
        let replicas = self.cluster.brokers[&id].replicas.all();
        replicas[0].watch_leadership().borrow().is_leader
    }

    /// Refuses the connections of one broker to another, and waits until it has noticed.
    async fn refuse(&self, from: i32, to: i32) {
        self.cluster.links.refuse(&[(from, to)]);
        let links = self.cluster.brokers[&from].peers.watch_links();
        let is_refused = || links.borrow().status(BrokerId(to)).state == LinkState::Refused;
        until("the connection is refused", is_refused).await;
    }

    /// Appends the value at one of the other brokers.
    async fn produce_elsewhere(&self, value: &str) -> i32 {
        self.cluster.produce_at(&self.others, GROUP, value).await
    }

    /// Heals the network, and checks that no election follows and that no record is lost or added.
    async fn heal(self, expected: &[&str]) {
        let leader = *BROKERS
            .iter()
            .find(|id| self.leads(**id) && **id != self.leader)
            .unwrap_or(&self.leader);
        let term = self.term(leader);
        self.cluster.links.heal();
        all_in_sync(&self.controller, "every replica is in sync again").await;
        let others: Vec<i32> = BROKERS.into_iter().filter(|id| *id != leader).collect();
        until("the other brokers follow the leader", || {
            others
                .iter()
                .all(|id| self.term(*id) == term && !self.leads(*id))
        })
        .await;
        assert!(
            self.leads(leader) && self.term(leader) == term,
            "no election"
        );
        assert_eq!(
            self.cluster.read(leader, GROUP, expected.len()).await,
            expected
        );
        self.cluster.end();
    }
}

/// An isolated leader steps down within this time: the longest silence under overload (8 s), its lease (3 s), and a
/// stall.
const STEP_DOWN_BOUND: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_acknowledges_nothing_and_steps_down() {
    let scene = scene().await;
    let old = scene.leader;
    let isolated = both_directions(old, &scene.others);
    scene.cluster.links.cut(&isolated);
    let begun = Instant::now();
    assert_eq!(scene.ask(old, "lost").await, v1::PartitionError::TimedOut);
    scene.produce_elsewhere("two").await;
    println!(
        "from the cut to the next acked write elsewhere: {:?}",
        begun.elapsed()
    );
    until("the old leader steps down", || !scene.leads(old)).await;
    println!(
        "from the cut to the end of the old leadership: {:?}",
        begun.elapsed()
    );
    assert!(begun.elapsed() < STEP_DOWN_BOUND);
    assert_eq!(
        scene.ask(old, "lost too").await,
        v1::PartitionError::NotLeader
    );
    // An isolated broker keeps its term: it starts no election that it cannot win.
    let term = scene.term(old);
    stays("the term is unchanged", Duration::from_secs(2), || {
        scene.term(old) == term
    })
    .await;
    scene.heal(&["one", "two"]).await;
}

/// The links show that the leader is gone, so its followers do not wait for the end of its lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_is_replaced_before_its_lease_ends() {
    let started = Cluster::tuned(|settings| {
        usual_silence(settings);
        // Longer than any wait of these tests.
        settings.election_timeout_max_ms = 600_000;
    });
    let scene = scene_of(started.await).await;
    let isolated = both_directions(scene.leader, &scene.others);
    scene.cluster.links.cut(&isolated);
    let next = scene.produce_elsewhere("two").await;
    assert_eq!(scene.cluster.read(next, GROUP, 2).await, ["one", "two"]);
    scene.cluster.end();
}

/// The record would probably be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_pings_are_unanswered_does_not_acknowledge_acks_1() {
    let scene = scene_of(Cluster::start().await).await;
    let lease = ReplicationSettings::default().raft_timing().lease;
    let isolated = both_directions(scene.leader, &scene.others);
    scene.cluster.links.cut(&isolated);
    let leader = scene.cluster.replica_of(scene.leader, GROUP);
    let has_responded = |id: &i32| {
        (leader.engine().network())
            .responsive_since(BrokerId(*id), lease)
            .is_some()
    };
    until("the lease ends", || !scene.others.iter().any(has_responded)).await;
    let mut request = produce(1, 1, GROUP, batches::value("lost"));
    request.timeout_ms = 1_000;
    let mut client = scene.cluster.client(scene.leader).await;
    let responses = client.produce(left_open(request)).await.unwrap();
    let response = responses.into_inner().message().await.unwrap().unwrap();
    assert_ne!(response.partitions[0].error(), v1::PartitionError::None);
    drop(leader);
    scene.cluster.end();
}

/// Its broker is alive, so its followers would wait for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_raft_has_failed_is_replaced() {
    let scene = scene_of(Cluster::start().await).await;
    wait_for("another broker leads", async || {
        // On a slow machine, it may be reopened and elected again.
        if scene.leads(scene.leader) {
            let leader = scene.cluster.replica_of(scene.leader, GROUP);
            leader.engine().inject_failure();
        }
        scene.others.iter().any(|id| scene.leads(*id)).then_some(())
    })
    .await;
    let next = scene.produce_elsewhere("two").await;
    assert_eq!(scene.cluster.read(next, GROUP, 2).await, ["one", "two"]);
    scene.heal(&["one", "two"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_receives_nothing_is_replaced() {
    let scene = scene().await;
    let old = scene.leader;
    let inbound: Vec<Direction> = scene.others.iter().map(|other| (*other, old)).collect();
    scene.cluster.links.cut(&inbound);
    // Its entries still reach the followers, and the next leader may commit them: the outcome is unknown.
    let unknown = scene.ask(old, "unknown").await;
    assert_eq!(unknown, v1::PartitionError::TimedOut);
    let next = scene.produce_elsewhere("two").await;
    let now = scene.cluster.read(next, GROUP, 2).await;
    let now: Vec<&str> = now.iter().map(String::as_str).collect();
    let expected = [["one", "unknown", "two"].as_slice(), &["one", "two"]];
    assert!(expected.contains(&now.as_slice()), "{now:?}");
    until("the old leader steps down", || !scene.leads(old)).await;
    scene.heal(&now).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_messages_are_lost_is_replaced() {
    let scene = scene().await;
    let old = scene.leader;
    let outbound: Vec<Direction> = scene.others.iter().map(|other| (old, *other)).collect();
    scene.cluster.links.cut(&outbound);
    let next = scene.produce_elsewhere("two").await;
    until("the old leader steps down", || !scene.leads(old)).await;
    assert_ne!(scene.ask(old, "lost").await, v1::PartitionError::None);
    assert_eq!(scene.cluster.read(next, GROUP, 2).await, ["one", "two"]);
    scene.heal(&["one", "two"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_only_loses_its_leader_causes_no_election() {
    // As long as possible, so that the third broker sits out stalls. The cut link is closed after three times this.
    let started = Cluster::tuned(|settings| settings.peer_silence_ms = 2_500);
    let scene = scene_of(started.await).await;
    let (leader, follower) = (scene.leader, scene.others[0]);
    let term = scene.term(leader);
    let separated = both_directions(leader, &[follower]);
    scene.cluster.links.cut(&separated);
    // Longer than any lease or campaign delay. The third broker still hears from the leader.
    let begun = Instant::now();
    let mut pace = interval(Duration::from_millis(200));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut count = 0;
    while begun.elapsed() < Duration::from_secs(8) {
        pace.tick().await;
        let value = format!("more {count}");
        // Allows for a slow disk. Nothing else may delay the write.
        let limit = Duration::from_secs(20);
        let asked = scene
            .cluster
            .ask_to_produce_within(limit, leader, GROUP, &value);
        assert_eq!(asked.await, v1::PartitionError::None);
        count += 1;
    }
    assert!(
        scene.leads(leader) && scene.term(leader) == term,
        "no election"
    );
    let mut expected = vec!["one".to_owned()];
    expected.extend((0..count).map(|n| format!("more {n}")));
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    scene.heal(&expected).await;
}

/// Regression: the follower took the refusal for the death of its leader, and forced an election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_connections_the_leader_refuses_causes_no_election() {
    let scene = scene_of(Cluster::start().await).await;
    let (leader, follower) = (scene.leader, scene.others[0]);
    let links = scene.cluster.brokers[&follower].peers.watch_links();
    let is_heard = || links.borrow().status(BrokerId(leader)).inbound.is_some();
    until("the leader's pings arrive", is_heard).await;
    let term = scene.term(leader);
    scene.refuse(follower, leader).await;
    let has_same_term = || BROKERS.iter().all(|id| scene.term(*id) <= term);
    stays(
        "there is no election",
        Duration::from_secs(2),
        has_same_term,
    )
    .await;
    assert_eq!(scene.ask(leader, "two").await, v1::PartitionError::None);
    scene.heal(&["one", "two"]).await;
}

/// Regression: the third broker still responded to pings, so the old leader served its outdated end for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_leader_learns_that_it_was_replaced_from_a_follower_that_cannot_connect_to_it() {
    let scene = scene_of(Cluster::start().await).await;
    let (old, successor, third) = (scene.leader, scene.others[0], scene.others[1]);
    let has_commit = |id: &i32| scene.cluster.replica_of(*id, GROUP).high_watermark().0 == 1;
    until("nothing is left to send", || BROKERS.iter().all(has_commit)).await;
    for (from, to) in [(third, old), (old, successor), (successor, old)] {
        scene.refuse(from, to).await;
    }
    scene.produce_elsewhere("two").await;
    until("the old leader steps down", || !scene.leads(old)).await;
    let replica = scene.cluster.replica_of(old, GROUP);
    let knows_leader = || replica.leader_hint().is_some();
    until("it can name the new leader", knows_leader).await;
    drop(replica);
    scene.heal(&["one", "two"]).await;
}
