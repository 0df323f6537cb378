//! Tests of fetch sessions with real replicas: what ends a long poll, and what its response names.

use chronik_broker_testing::batches::transactional;

use super::*;

const OTHER_GROUP: u64 = 2;

fn ask(raft_group_id: u64, fetch_offset: i64) -> v1::PartitionFetch {
    v1::PartitionFetch {
        raft_group_id,
        fetch_offset,
        max_bytes: 1 << 20,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        from_follower: false,
    }
}

/// A gateway's side of one session.
struct Consumer {
    stream: FetchStream,
    session_id: Bytes,
    max_bytes: u32,
    read_committed: bool,
}

impl Consumer {
    async fn new(client: &mut DataClient<Channel>) -> Consumer {
        Consumer {
            stream: fetch_stream(client).await,
            session_id: Bytes::new(),
            max_bytes: 1 << 20,
            read_committed: false,
        }
    }

    /// A fetch that waits does so for longer than the test waits for its response.
    async fn send(&mut self, partitions: &[v1::PartitionFetch], waits: bool) {
        let mut start = v1::FetchStart {
            max_wait_ms: if waits { u32::MAX } else { 0 },
            min_bytes: 1,
            max_bytes: self.max_bytes,
            read_committed: self.read_committed,
            ..Default::default()
        };
        if self.session_id.is_empty() {
            (start.begins_session, start.partitions) = (true, partitions.to_vec());
        } else {
            start.session = Some(v1::FetchSessionChange {
                session_id: self.session_id.clone(),
                forgotten: Vec::new(),
                partitions: partitions.to_vec(),
            });
        }
        let request = v1::FetchRequest {
            request_id: 1,
            kind: Some(v1::fetch_request::Kind::Start(start)),
        };
        self.stream.send(request).await;
    }

    async fn next_response(&mut self) -> Vec<v1::PartitionFetchResult> {
        let response = self.stream.next_response().await;
        self.session_id = response.session_id;
        response.partitions
    }

    async fn poll(&mut self, partitions: &[v1::PartitionFetch]) -> Vec<v1::PartitionFetchResult> {
        self.send(partitions, false).await;
        self.next_response().await
    }

    /// Starts a long poll, and returns once the broker has it: a later request on the stream has its response.
    async fn wait(&mut self, partitions: &[v1::PartitionFetch]) {
        self.send(partitions, true).await;
        let empty = v1::FetchRequest {
            request_id: 2,
            kind: None,
        };
        self.stream.send(empty).await;
        assert_eq!(self.stream.next_response().await.request_id, 2);
    }
}

/// The group and the base offsets of each partition.
fn named(results: &[v1::PartitionFetchResult]) -> Vec<(u64, Vec<i64>)> {
    let one = |result: &v1::PartitionFetchResult| (result.raft_group_id, base_offsets(result));
    results.iter().map(one).collect()
}

#[tokio::test]
async fn a_session_is_woken_by_each_kind_of_news_and_names_nothing_else() {
    let mut cluster = Cluster::start(1, 1).await;
    let other = cluster.add_partition(RaftGroupId(OTHER_GROUP), 1).await;
    let replicas = ReplicaRegistry::default();
    replicas.insert(RaftGroupId(GROUP), cluster.replica(0).clone());
    replicas.insert(RaftGroupId(OTHER_GROUP), other[0].clone());
    let links = watch::channel(LinkTable::default()).1;
    let mut client = serve_replicas(replicas.clone(), cluster.storage(0), links, 64 << 20).await;
    let mut consumer = Consumer::new(&mut client).await;
    let all = consumer.poll(&[ask(GROUP, 0), ask(OTHER_GROUP, 0)]).await;
    assert_eq!(named(&all), [(GROUP, vec![]), (OTHER_GROUP, vec![])]);
    assert!(consumer.poll(&[]).await.is_empty());

    consumer.wait(&[]).await;
    cluster.ack(0, value("a")).await;
    assert_eq!(named(&consumer.next_response().await), [(GROUP, vec![0])]);
    // On another stream, and again until the client moves on.
    consumer.stream = fetch_stream(&mut client).await;
    assert_eq!(named(&consumer.poll(&[]).await), [(GROUP, vec![0])]);
    let moved = consumer.poll(&[ask(GROUP, 1)]).await;
    assert_eq!(named(&moved), [(GROUP, vec![])]);

    let deadline = tokio::time::Instant::now() + LIMIT;
    let raised = cluster.replica(0).raise_log_start(None, deadline).await;
    assert_eq!(raised.unwrap().0, 1);
    let log_start = async || Some(consumer.poll(&[]).await.first()?.log_start_offset);
    assert_eq!(wait_for("the log start is reported", log_start).await, 1);

    consumer.wait(&[]).await;
    consumer.stream.send(finish(1)).await;
    assert!(consumer.next_response().await.is_empty());

    consumer.wait(&[]).await;
    replicas.remove(RaftGroupId(GROUP));
    let removed = consumer.next_response().await;
    assert_eq!(named(&removed), [(GROUP, vec![])]);
    assert_eq!(removed[0].error(), PartitionError::UnknownPartition);

    replicas.insert(RaftGroupId(GROUP), cluster.replica(0).clone());
    assert_eq!(consumer.poll(&[]).await[0].error(), PartitionError::None);
    consumer.wait(&[]).await;
    other[0].shutdown().await;
    let stopped = consumer.next_response().await;
    assert_eq!(named(&stopped), [(OTHER_GROUP, vec![])]);
    assert_eq!(stopped[0].error(), PartitionError::NotLeader);

    // An unknown session does not wait.
    consumer.session_id = Bytes::from_static(&[0; 16]);
    consumer.send(&[ask(GROUP, 1)], true).await;
    assert!(consumer.next_response().await.is_empty() && consumer.session_id.is_empty());
    cluster.stop_all().await;
}

#[tokio::test]
async fn records_that_had_no_room_come_with_the_next_fetch_of_a_session() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ack(0, value("a")).await;
    cluster.wait_for_watermark(0, 1).await;
    let replicas = ReplicaRegistry::default();
    for group in [GROUP, OTHER_GROUP] {
        replicas.insert(RaftGroupId(group), cluster.replica(0).clone());
    }
    let links = watch::channel(LinkTable::default()).1;
    let mut client = serve_replicas(replicas, cluster.storage(0), links, 64 << 20).await;
    let mut consumer = Consumer::new(&mut client).await;
    consumer.max_bytes = 1;
    let first = consumer.poll(&[ask(GROUP, 0), ask(OTHER_GROUP, 0)]).await;
    assert_eq!(named(&first), [(GROUP, vec![0]), (OTHER_GROUP, vec![])]);
    consumer.send(&[ask(GROUP, 1)], true).await;
    let second = consumer.next_response().await;
    assert_eq!(named(&second), [(GROUP, vec![]), (OTHER_GROUP, vec![0])]);
    cluster.stop_all().await;
}

#[tokio::test]
async fn the_end_of_a_transaction_wakes_a_session_that_reads_committed_records() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut client = serve(&cluster, 0).await;
    let mut consumer = Consumer::new(&mut client).await;
    consumer.read_committed = true;
    consumer.poll(&[ask(GROUP, 0)]).await;
    let mut request = produce(1, -1, GROUP, transactional(7, 0, 0, 2));
    let last_marker = Some(-1);
    request.partitions[0].confirmation = Some(v1::TransactionConfirmation { last_marker });
    let written = produce_stream(&mut client).await.ask(request).await;
    assert_eq!(written.error(), PartitionError::None);
    let ends = async || {
        let results = consumer.poll(&[]).await;
        let open = results.first()?;
        Some((open.high_watermark, open.last_stable_offset))
    };
    assert_eq!(
        wait_for("the high watermark is reported", ends).await,
        (2, 0)
    );

    consumer.wait(&[]).await;
    let marker = v1::PartitionMarker {
        raft_group_id: GROUP,
        producer_id: 7,
        coordinator_epoch: 3,
        commit: true,
        transaction_version: 1,
        ..Default::default()
    };
    let markers = vec![marker];
    let request = v1::WriteMarkersRequest { markers };
    client.write_markers(request).await.unwrap();
    let committed = consumer.next_response().await;
    assert_eq!(committed[0].last_stable_offset, 3);
    assert_eq!(base_offsets(&committed[0])[0], 0);
    cluster.stop_all().await;
}
