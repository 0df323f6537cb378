//! Tests that stalled partitions block no healthy one.

use chronik_broker_testing::wait::until;
use futures::future::join_all;

use super::*;

const STOPPED: u64 = 200;
const WORKS: u64 = 1_000;
const RECORD_BYTES: usize = 16 << 10;
const MIB: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_that_commit_nothing_leave_room_for_one_that_works() {
    // One entry of each partition is more than the memory for waiting records. The leaders do not know of the full
    // disk.
    let mut cluster = Cluster::start_with_memory(2, 6 * MIB).await;
    let stopped = (0..STOPPED).map(|n| cluster.add_partition(RaftGroupId(100 + n), 2));
    let mut opened = join_all(stopped).await;
    opened.push(cluster.add_partition(RaftGroupId(WORKS), 1).await);
    let replicas = ReplicaRegistry::default();
    for partition in &opened {
        replicas.insert(partition[0].group_id(), partition[0].clone());
    }
    // The followers' disk is full.
    cluster.set_disk_capacity(1, Some(MIB as u64));
    let follower = cluster.replica(1).log();
    until("the disk is full", || follower.check_disk_space(1).is_err()).await;

    let links = watch::channel(LinkTable::default()).1;
    // Clients send everything twice, which is more than the memory for waiting records.
    let mut client = serve_replicas(replicas, cluster.storage(0), links, 2 * MIB).await;
    let mut to_stopped = produce_stream(&mut client).await;
    let mut to_working = produce_stream(&mut client).await;
    let record = value(&"x".repeat(RECORD_BYTES));
    let requests = to_stopped.requests.clone();
    let sent = record.clone();
    let sending = tokio::spawn(async move {
        for n in 0..2 * STOPPED {
            let mut request = produce(n, -1, 100 + n % STOPPED, sent.clone());
            // Longer than it takes until the partition stands still.
            request.timeout_ms = 8_000;
            requests.send(request).await.unwrap();
        }
    });
    for n in 0..2 * STOPPED {
        let response = to_working.ask(produce(n, -1, WORKS, record.clone())).await;
        assert_eq!(response.error(), PartitionError::None);
        assert_eq!(response.base_offset, n as i64);
    }
    sending.await.unwrap();
    for _ in 0..2 * STOPPED {
        let error = to_stopped.next_response().await.partitions[0].error();
        // On a busy machine a leader may be replaced.
        let expected = [
            PartitionError::TimedOut,
            PartitionError::NotEnoughReplicas,
            PartitionError::NotLeader,
        ];
        assert!(expected.contains(&error), "{error:?}");
    }

    cluster.set_disk_capacity(1, None);
    let mut groups = (100..100 + STOPPED).cycle();
    let accepted = async || {
        let group = groups.next()?;
        let response = to_stopped.ask(produce(0, -1, group, record.clone())).await;
        (response.error() == PartitionError::None).then_some(())
    };
    wait_for("a partition takes records again", accepted).await;
    for replica in opened.iter().flatten() {
        replica.shutdown().await;
    }
    cluster.stop_all().await;
}
