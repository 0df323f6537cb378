//! Fetches of records that are only on the disk: what they deliver, and how much they read for it.

use chronik_broker_testing::batches::value_once;
use chronik_broker_testing::wait::until;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use super::*;

const BATCHES: i64 = 6;
const VALUE_BYTES: u32 = 70_000;
/// With room for its headers.
const BATCH_BYTES: u32 = VALUE_BYTES + 100;
const PARTITIONS: usize = 10;

struct OnDisk {
    cluster: Cluster,
    memory: MemoryPools,
    stream: FetchStream,
}

impl OnDisk {
    /// Serves one replica as each of the partitions.
    async fn start() -> OnDisk {
        Self::with_values_of(VALUE_BYTES as usize).await
    }

    async fn with_values_of(value_bytes: usize) -> OnDisk {
        let cluster = Cluster::with_batches_on_disk(BATCHES, value_bytes).await;
        let (replicas, memory) = (ReplicaRegistry::default(), Config::default().memory_pools());
        for group in 0..PARTITIONS {
            replicas.insert(RaftGroupId(group as u64), cluster.replica(0).clone());
        }
        let links = watch::channel(LinkTable::default()).1;
        let mut client = serve_in(&memory, replicas, cluster.storage(0), links).await;
        let stream = fetch_stream(&mut client).await;
        OnDisk {
            cluster,
            memory,
            stream,
        }
    }

    /// The response, and how many bytes were read from files for it.
    async fn fetch(&mut self, start: v1::FetchStart) -> (Vec<v1::PartitionFetchResult>, u64) {
        let before = self.cluster.disk_read_bytes(0);
        let kind = Some(v1::fetch_request::Kind::Start(start));
        self.stream
            .send(v1::FetchRequest {
                request_id: 1,
                kind,
            })
            .await;
        let partitions = self.stream.next_response().await.partitions;
        assert!(partitions.iter().all(|one| one.high_watermark == BATCHES));
        (partitions, self.cluster.disk_read_bytes(0) - before)
    }

    fn metric(&self, name: &str) -> u64 {
        let (mut registry, mut text) = (Registry::default(), String::new());
        self.memory.readers.register_metrics(&mut registry);
        encode(&mut text, &registry).unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap().trim().parse().unwrap()
    }
}

fn from(offsets: &[i64], partition_bytes: u32, max_bytes: u32) -> v1::FetchStart {
    let partitions = offsets
        .iter()
        .zip(0..)
        .map(|(offset, raft_group_id)| v1::PartitionFetch {
            raft_group_id,
            fetch_offset: *offset,
            max_bytes: partition_bytes,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            from_follower: false,
        });
    v1::FetchStart {
        max_bytes,
        partitions: partitions.collect(),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_fetch_reads_only_what_it_delivers_whatever_its_limits() {
    let mut broker = OnDisk::start().await;
    let mut total = 0;
    // Limits in half batches, and the batches of the first partitions.
    for (partition, all, expected) in [
        (4, 1, [1, 0, 0]),
        (1, 5, [1, 1, 0]),
        (5, 11, [2, 2, 1]),
        (99, 15, [6, 1, 0]),
    ] {
        let mut offsets = [0; PARTITIONS];
        while offsets != [BATCHES; PARTITIONS] {
            let start = from(&offsets, partition * BATCH_BYTES / 2, all * BATCH_BYTES / 2);
            let (partitions, read) = broker.fetch(start).await;
            let is_first = offsets[0] == 0;
            for (next, result) in offsets.iter_mut().zip(&partitions) {
                for offset in base_offsets(result) {
                    assert_eq!(offset, *next);
                    *next += 1;
                }
            }
            assert!(!is_first || offsets[..3] == expected, "{offsets:?}");
            let delivered: u64 = partitions
                .iter()
                .flat_map(|one| &one.records)
                .map(|run| run.len() as u64)
                .sum();
            assert!(
                delivered > 0 && read <= delivered * 11 / 10,
                "{read} for {delivered}"
            );
            total += delivered;
        }
    }
    assert_eq!(
        broker.metric("chronik_broker_fetch_segment_bytes_total"),
        total
    );
    until("it has read ahead", || {
        broker.metric("chronik_broker_fetch_read_ahead_bytes_total") > 0
    })
    .await;
    until("the memory is free", || {
        broker.memory.fetch.used_bytes() == 0
    })
    .await;
    broker.cluster.stop_all().await;
}

#[tokio::test]
async fn a_long_poll_reads_once_and_a_withheld_batch_is_not_read() {
    let mut broker = OnDisk::start().await;
    let mut start = from(&[BATCHES - 1], 1 << 20, 1 << 20);
    (start.min_bytes, start.max_wait_ms) = (1 << 19, 20);
    let (partitions, read) = broker.fetch(start).await;
    let size = partitions[0].records[0].len() as u32;
    assert!(read < u64::from(size) * 11 / 10, "{read}");

    let mut start = from(&[BATCHES, 0, 0], 1 << 20, 1000);
    (start.min_bytes, start.max_wait_ms) = (1, u32::MAX);
    start.first_batch_max_bytes = Some(size - 1);
    let (partitions, read) = broker.fetch(start.clone()).await;
    let seen = Vec::from_iter(
        partitions
            .iter()
            .map(|one| (one.withheld_bytes, one.records.len())),
    );
    assert_eq!(seen, [(0, 0), (size, 0), (0, 0)]);
    assert!(read < 2000, "{read}");
    start.first_batch_max_bytes = Some(size);
    assert_eq!(base_offsets(&broker.fetch(start).await.0[1]), [0]);
    broker.cluster.stop_all().await;
}

#[tokio::test]
async fn a_batch_that_is_larger_than_the_records_before_it_is_reported_if_it_is_left_out() {
    let mut broker = OnDisk::start().await;
    let mut start = from(&[BATCHES - 1, 0], 1 << 20, BATCH_BYTES);
    start.first_batch_max_bytes = Some(BATCH_BYTES);
    // A larger window takes in a batch of the same size.
    assert_eq!(broker.fetch(start.clone()).await.0[1].withheld_bytes, 0);

    broker.cluster.ack(0, value_once("small")).await;
    broker.cluster.wait_for_watermark(0, BATCHES + 1).await;
    start.partitions[0].fetch_offset = BATCHES;
    (start.max_bytes, start.first_batch_max_bytes) = (64 << 10, Some(64 << 10));
    let kind = Some(v1::fetch_request::Kind::Start(start));
    broker
        .stream
        .send(v1::FetchRequest {
            request_id: 2,
            kind,
        })
        .await;
    let partitions = broker.stream.next_response().await.partitions;
    assert_eq!(base_offsets(&partitions[0]), [BATCHES]);
    assert!((VALUE_BYTES..BATCH_BYTES).contains(&partitions[1].withheld_bytes));
    broker.cluster.stop_all().await;
}

#[tokio::test]
async fn a_large_first_batch_waits_for_all_of_its_memory() {
    let mut broker = OnDisk::with_values_of(1_500_000).await;
    let pool = broker.memory.fetch.clone();
    let others = pool.force_reserve(pool.size_bytes() - 1_200_000);
    let free = async {
        until("the read waits", || pool.has_waiters()).await;
        drop(others);
    };
    let ((partitions, _), ()) = tokio::join!(broker.fetch(from(&[0], 1000, 1000)), free);
    assert_eq!(base_offsets(&partitions[0]), [0]);
    broker.cluster.stop_all().await;
}
