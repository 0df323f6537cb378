//! Allocations per unbatched request and memory per replica, on the thread that runs a broker's tasks.
//! `tests/tests/it/budgets.rs` counts system calls and wakes.

use chronik_broker_testing::batches;
use chronik_broker_testing::requests::produce;
use chronik_broker_testing::wait::until;
use chronik_fuzz::{Budget, allocations, assert_within_budgets, held_bytes};
use chronik_proto::v1;
use futures::StreamExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::harness::{
    BROKERS, Cluster, all_registered, create_topic, first_leader, preferred_leaders,
};

const REQUESTS: u64 = 50;
const LEADER_BUDGET: f64 = 84.0;
const FOLLOWER_BUDGET: f64 = 25.0;
const PARTITIONS: u64 = 30;
const REPLICA_BUDGET_KIB: f64 = 145.0;

async fn allocations_of(cluster: &Cluster, id: i32) -> u64 {
    let runtime = &cluster.brokers[&id].runtime;
    runtime.spawn(async { allocations() }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_with_acks_all_stays_within_its_allocations() {
    let (cluster, controller) = Cluster::with_shards(1).await;
    all_registered(&controller).await;
    create_topic(&controller, 1).await;
    preferred_leaders(&controller).await;
    let leader = first_leader(&controller).unwrap();
    let follower = BROKERS[usize::from(leader == BROKERS[0])];
    let group = 1;
    let replica = cluster.started_replica_of(follower, group).await;
    cluster.produce(group, "first").await;
    let (sender, requests) = mpsc::channel(1);
    let mut client = cluster.client(leader).await;
    let responses = client.produce(ReceiverStream::new(requests)).await;
    let mut responses = responses.unwrap().into_inner();
    let (mut leaders, mut followers) = (Vec::new(), Vec::new());
    for _ in 0..10 {
        let before = (
            allocations_of(&cluster, leader).await,
            allocations_of(&cluster, follower).await,
        );
        for id in 0..REQUESTS {
            sender
                .send(produce(id, -1, group, batches::value("a")))
                .await
                .unwrap();
            let response = responses.next().await.unwrap().unwrap();
            assert_eq!(response.partitions[0].error(), v1::PartitionError::None);
        }
        // The last commit follows without another append.
        let end = cluster.replica_of(leader, group).high_watermark();
        until("the follower has applied all", || {
            replica.high_watermark() == end
        })
        .await;
        leaders.push(allocations_of(&cluster, leader).await - before.0);
        followers.push(allocations_of(&cluster, follower).await - before.1);
    }
    let budgets = [
        Budget::new("allocations of the leader", LEADER_BUDGET, leaders),
        Budget::new("allocations of a follower", FOLLOWER_BUDGET, followers),
    ];
    assert_within_budgets(REQUESTS, &budgets);
    cluster.end();
}

async fn held_by(cluster: &Cluster, id: i32) -> isize {
    let runtime = &cluster.brokers[&id].runtime;
    runtime.spawn(async { held_bytes() }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_in_use_stays_within_its_memory() {
    let (cluster, controller) = Cluster::with_shards(1).await;
    all_registered(&controller).await;
    let before = held_by(&cluster, BROKERS[0]).await;
    create_topic(&controller, PARTITIONS as usize).await;
    preferred_leaders(&controller).await;
    for group in 1..=PARTITIONS {
        cluster.produce(group, "first").await;
    }
    let kib = held_by(&cluster, BROKERS[0]).await.abs_diff(before) as u64 / 1024;
    let budget = Budget::new("KiB of a replica", REPLICA_BUDGET_KIB, vec![kib]);
    assert_within_budgets(PARTITIONS, &[budget]);
    cluster.end();
}
