//! Brokers that are busy or respond late: they keep their sessions, elect leaders, and become quiet afterwards.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_broker_replication::replica::EngineStatus;
use chronik_broker_testing::wait::{stays, until, wait_for};
use chronik_proto::v1;
use chronik_telemetry::metrics::{RaftMetrics, RaftRpcKind};
use futures::future::join_all;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::harness::{
    BROKERS, Cluster, all_in_sync, all_registered, create_topic, preferred_leaders,
    until_others_lead,
};

/// Longer than any fixed timeout of an election or a hand-over.
const SLOW: Duration = Duration::from_millis(1_500);
const PARTITIONS: u64 = 12;

impl Cluster {
    /// The sum of a counter over the running brokers.
    fn total(&self, count: impl Fn(&RaftMetrics) -> u64) -> u64 {
        let of = |id: &i32| count(self.replica_of(*id, 1).metrics());
        self.brokers.keys().map(of).sum()
    }

    fn campaigns(&self) -> u64 {
        self.total(|raft| raft.campaigns.get())
    }

    /// Waits until no group sends a request for longer than any pause between two attempts.
    async fn wait_for_quiet(&self) {
        let kinds = [
            RaftRpcKind::Heartbeat,
            RaftRpcKind::PreVote,
            RaftRpcKind::Vote,
        ];
        let calls = || self.total(|raft| kinds.map(|kind| raft.rpc(kind).calls.get()).iter().sum());
        let is_quiet = async || {
            let before = calls();
            let call = until("a call", || calls() > before);
            tokio::time::timeout(2 * SLOW, call).await.err()
        };
        wait_for("the cluster is quiet", is_quiet).await;
    }

    fn active_replicas(&self, broker: i32) -> usize {
        let replicas = self.brokers[&broker].replicas.all();
        let states = replicas.iter().map(|replica| replica.engine().status());
        states
            .filter(|state| *state == EngineStatus::Active)
            .count()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_broker_sends_heartbeats_and_a_stuck_one_does_not() {
    const TASKS: u64 = 4_000;
    let (cluster, controller) = Cluster::start().await;
    all_registered(&controller).await;
    let shard = &cluster.brokers[&1].runtime;
    // Each task of the shard waits four seconds for its turn.
    let (turns, load) = (Arc::new(AtomicU64::new(0)), CancellationToken::new());
    let work = |turns: Arc<AtomicU64>, load: CancellationToken| async move {
        while !load.is_cancelled() {
            let began = std::time::Instant::now();
            while began.elapsed() < Duration::from_millis(1) {
                std::hint::spin_loop();
            }
            turns.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
        }
    };
    let tasks = Vec::from_iter((0..TASKS).map(|_| work(turns.clone(), load.clone())));
    shard.spawn(async { tasks.into_iter().for_each(|task| drop(tokio::spawn(task))) });
    until("the load begins", || turns.load(Ordering::Relaxed) > 0).await;
    let before = controller.heartbeats(1);
    let round = || turns.load(Ordering::Relaxed) >= TASKS;
    until("each task had a turn", round).await;
    let sent = controller.heartbeats(1) - before;
    load.cancel();
    assert!(sent >= 3, "{sent} heartbeats");

    let (stuck, is_stuck) = oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    shard.spawn(async move {
        stuck.send(()).unwrap();
        released.recv().unwrap_err();
    });
    is_stuck.await.unwrap();
    // One heartbeat may be on its way.
    let last = controller.heartbeats(1) + 1;
    stays("no heartbeats", SLOW, || controller.heartbeats(1) <= last).await;
    drop(release);
    until("heartbeats resume", || controller.heartbeats(1) > last).await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_votes_and_appends_elect_leaders_for_idle_partitions() {
    let (mut cluster, controller) = Cluster::start().await;
    controller.keep_leaders();
    cluster.links.delay_responses(SLOW);
    create_topic(&controller, PARTITIONS as usize).await;
    cluster.until_replicas_run(1).await;
    let campaigns = cluster.campaigns();
    assert!(campaigns <= 6 * PARTITIONS, "{campaigns} campaigns");

    cluster.kill(1);
    let before = cluster.campaigns();
    until_others_lead(&controller, 1).await;
    let campaigns = cluster.campaigns() - before;
    assert!(campaigns <= 2 * PARTITIONS, "{campaigns} campaigns");
    cluster.links.delay_responses(Duration::ZERO);
    for group in 1..=PARTITIONS {
        cluster.produce(group, "one").await;
    }
    cluster.wait_for_quiet().await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_votes_and_appends_elect_leaders_for_partitions_in_use() {
    let (mut cluster, controller) = Cluster::start().await;
    create_topic(&controller, PARTITIONS as usize).await;
    preferred_leaders(&controller).await;
    for group in 1..=PARTITIONS {
        cluster.produce(group, "one").await;
    }
    cluster.links.delay_responses(SLOW);
    let address = cluster.kill(1);
    let before = cluster.campaigns();
    until_others_lead(&controller, 1).await;
    let campaigns = cluster.campaigns() - before;
    // Broker 1 led a third of the partitions.
    assert!(campaigns <= 6 * PARTITIONS, "{campaigns} campaigns");

    // The partitions are handed back while responses are still slow.
    cluster.start_broker(1, Some(address));
    all_in_sync(&controller, "the restarted broker is in sync").await;
    preferred_leaders(&controller).await;
    cluster.links.delay_responses(Duration::ZERO);
    cluster.wait_for_quiet().await;
    cluster.end();
}

/// Every response takes longer than the lease, which depends only on pings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_answers_cause_no_refusal_and_no_heartbeat() {
    let (cluster, controller) = Cluster::tuned(|replication| {
        replication.heartbeat_interval_ms = 100;
        replication.election_timeout_max_ms = 1_000;
    })
    .await;
    controller.keep_leaders();
    create_topic(&controller, 1).await;
    cluster.until_replicas_run(1).await;
    let leader = cluster.produce(1, "one").await;
    cluster.links.delay_responses(SLOW);
    let heartbeats = || cluster.total(|raft| raft.rpc(RaftRpcKind::Heartbeat).calls.get());
    let before = heartbeats();
    for _ in 0..3 {
        let response = cluster.ask_to_produce_within(20 * SLOW, leader, 1, "two");
        assert_eq!(response.await, v1::PartitionError::None);
    }
    assert_eq!(heartbeats(), before);
    cluster.wait_for_quiet().await;
    cluster.links.delay_responses(Duration::ZERO);
    cluster.produce(1, "three").await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_number_of_partitions_may_be_active() {
    const MANY: u64 = 36;
    let (cluster, controller) =
        Cluster::tuned(|replication| replication.rest_after_ms = 3_600_000).await;
    create_topic(&controller, MANY as usize).await;
    preferred_leaders(&controller).await;
    // The image can show the preferred leaders while later campaigns of the first election still run.
    cluster.wait_for_quiet().await;
    let write = async |group| {
        let at_the_leader = async || {
            for broker in BROKERS {
                let response = cluster.ask_to_produce_within(20 * SLOW, broker, group, "one");
                match response.await {
                    v1::PartitionError::NotLeader => {}
                    response => return Some(response),
                }
            }
            None
        };
        wait_for("the leader answers", at_the_leader).await
    };
    let responses = join_all((1..=MANY).map(write)).await;
    assert_eq!(responses, [v1::PartitionError::None; MANY as usize]);
    let are_active = |broker: &i32| cluster.active_replicas(*broker) == MANY as usize;
    until("all replicas are active", || BROKERS.iter().all(are_active)).await;
    cluster.end();
}
