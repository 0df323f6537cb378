//! Tests of the service `Data` over a real connection, as a gateway uses it.

mod disk_test;
mod follower_test;
mod refusal_test;
mod session_test;
mod stall_test;
mod transaction_test;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_broker::config::Config;
use chronik_broker_core::share::{SharePartitionRegistry, ShareService};
use chronik_broker_replication::memory::MemoryPools;
use chronik_broker_replication::memory::produce::ProduceMemory;
use chronik_broker_replication::peers::LinkTable;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::rpc::data::DataService;
use chronik_broker_testing::batches::{value, with_records};
use chronik_broker_testing::cluster::{Cluster, LIMIT};
use chronik_broker_testing::requests::{list_offset, open_fetch_stream, produce};
use chronik_broker_testing::wait::wait_for;
use chronik_proto::v1;
use chronik_proto::v1::PartitionError;
use chronik_proto::v1::data_client::DataClient;
use chronik_proto::v1::data_server::DataServer;
use chronik_storage::Storage;
use chronik_types::id::RaftGroupId;
use chronik_types::record_batch::batch_headers;
use futures::stream::{BoxStream, StreamExt};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::Status;
use tonic::transport::{Channel, Server};

const GROUP: u64 = 1;
const UNKNOWN_GROUP: u64 = 99;

/// Serves the broker of replica `n` until the test ends.
async fn serve(cluster: &Cluster, n: usize) -> DataClient<Channel> {
    let links = watch::channel(LinkTable::default()).1;
    serve_with(cluster, n, links, 64 << 20).await
}

/// Like `serve`, with the given state of the links to other brokers and memory for records that wait to be committed.
async fn serve_with(
    cluster: &Cluster,
    n: usize,
    links: watch::Receiver<LinkTable>,
    produce_memory: usize,
) -> DataClient<Channel> {
    let replicas = ReplicaRegistry::default();
    replicas.insert(RaftGroupId(GROUP), cluster.replica(n).clone());
    serve_replicas(replicas, cluster.storage(n), links, produce_memory).await
}

async fn serve_replicas(
    replicas: ReplicaRegistry,
    storage: Storage,
    links: watch::Receiver<LinkTable>,
    produce_memory: usize,
) -> DataClient<Channel> {
    let memory = MemoryPools {
        produce: ProduceMemory::new(produce_memory),
        ..Config::default().memory_pools()
    };
    serve_in(&memory, replicas, storage, links).await
}

async fn serve_in(
    memory: &MemoryPools,
    replicas: ReplicaRegistry,
    storage: Storage,
    links: watch::Receiver<LinkTable>,
) -> DataClient<Channel> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let shares = SharePartitionRegistry::new(
        Default::default(),
        replicas.clone(),
        Arc::default(),
        Default::default(),
        Default::default(),
        Default::default(),
        Default::default(),
    );
    let shares = Arc::new(ShareService(shares));
    let service = DataService::new(replicas, links, storage, "/data".into(), shares, memory);
    let service = DataServer::new(service);
    let incoming = TcpListenerStream::new(listener);
    tokio::spawn(
        Server::builder()
            .add_service(service)
            .serve_with_incoming(incoming),
    );
    DataClient::connect(format!("http://{address}"))
        .await
        .unwrap()
}

/// A stream in both directions.
struct Talk<Q, A> {
    requests: mpsc::Sender<Q>,
    responses: BoxStream<'static, Result<A, Status>>,
}

impl<Q, A> Talk<Q, A> {
    async fn send(&self, request: Q) {
        self.requests
            .send(request)
            .await
            .unwrap_or_else(|_| panic!("the stream is closed"));
    }

    async fn next_response(&mut self) -> A {
        let response = timeout(LIMIT, self.responses.next()).await;
        response.unwrap().unwrap().unwrap()
    }
}

type ProduceStream = Talk<v1::ProduceRequest, v1::ProduceResponse>;
type FetchStream = Talk<v1::FetchRequest, v1::FetchResponse>;

impl ProduceStream {
    async fn ask(&mut self, request: v1::ProduceRequest) -> v1::PartitionProduceResult {
        self.send(request).await;
        self.next_response().await.partitions.remove(0)
    }
}

impl FetchStream {
    async fn ask(&mut self, request: v1::FetchRequest) -> v1::PartitionFetchResult {
        self.send(request).await;
        self.next_response().await.partitions.remove(0)
    }
}

async fn produce_stream(client: &mut DataClient<Channel>) -> ProduceStream {
    let (requests, receiver) = mpsc::channel(64);
    let response = client.produce(ReceiverStream::new(receiver)).await;
    let responses = response.unwrap().into_inner().boxed();
    Talk {
        requests,
        responses,
    }
}

async fn fetch_stream(client: &mut DataClient<Channel>) -> FetchStream {
    let (requests, receiver) = mpsc::channel(64);
    let responses = open_fetch_stream(client, ReceiverStream::new(receiver)).await;
    Talk {
        requests,
        responses,
    }
}

struct Fetch {
    offset: i64,
    min_bytes: u32,
    max_bytes: u32,
    max_wait: Duration,
    from_follower: bool,
}

impl Fetch {
    fn at(offset: i64) -> Fetch {
        Fetch {
            offset,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_wait: LIMIT,
            from_follower: false,
        }
    }
}

fn fetch(request_id: u64, fetch: Fetch) -> v1::FetchRequest {
    let start = v1::FetchStart {
        max_wait_ms: fetch.max_wait.as_millis() as u32,
        min_bytes: fetch.min_bytes,
        max_bytes: fetch.max_bytes,
        partitions: vec![v1::PartitionFetch {
            raft_group_id: GROUP,
            fetch_offset: fetch.offset,
            max_bytes: fetch.max_bytes,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            from_follower: fetch.from_follower,
        }],
        ..Default::default()
    };
    v1::FetchRequest {
        request_id,
        kind: Some(v1::fetch_request::Kind::Start(start)),
    }
}

fn finish(request_id: u64) -> v1::FetchRequest {
    let kind = v1::fetch_request::Kind::Finish(v1::FetchFinish {});
    v1::FetchRequest {
        request_id,
        kind: Some(kind),
    }
}

fn base_offsets(result: &v1::PartitionFetchResult) -> Vec<i64> {
    // A piece may end within a batch.
    let records = result.records.concat();
    let headers = batch_headers(&records).map(|b| b.unwrap().1);
    headers.map(|header| header.base_offset.0).collect()
}

#[tokio::test]
async fn requests_of_a_stream_enter_the_log_in_order() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut client = serve(&cluster, 0).await;
    let mut stream = produce_stream(&mut client).await;
    for request_id in 0..200 {
        stream
            .send(produce(request_id, -1, GROUP, value("x")))
            .await;
    }
    let mut offsets = vec![-1; 200];
    for _ in 0..200 {
        let response = stream.next_response().await;
        assert_eq!(response.partitions[0].error(), PartitionError::None);
        assert_eq!(response.partitions[0].leader.unwrap().broker_id, 1);
        offsets[response.request_id as usize] = response.partitions[0].base_offset;
    }
    assert_eq!(offsets, (0..200).collect::<Vec<i64>>());
    cluster.stop_all().await;
}

#[tokio::test]
async fn requests_beyond_the_memory_limit_wait_and_keep_their_order() {
    const COUNT: usize = 40;
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ack(0, value("a")).await;
    cluster.router.cut(cluster.nodes[0].id);
    let links = watch::channel(LinkTable::default()).1;
    let mut client = serve_with(&cluster, 0, links, 64 << 10).await;
    let mut stream = produce_stream(&mut client).await;
    let large = value(&"x".repeat(10 << 10));
    for request_id in 0..COUNT {
        let request = produce(request_id as u64, -1, GROUP, large.clone());
        stream.send(request).await;
    }
    cluster.heal();
    let mut offsets = vec![-1; COUNT];
    for _ in 0..COUNT {
        let response = stream.next_response().await;
        assert_eq!(response.partitions[0].error(), PartitionError::None);
        offsets[response.request_id as usize] = response.partitions[0].base_offset;
    }
    assert_eq!(offsets, (1..=COUNT as i64).collect::<Vec<i64>>());
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_request_that_is_bound_to_another_leader_epoch_is_refused() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ack(0, value("a")).await;
    let epoch = cluster
        .replica(0)
        .watch_leadership()
        .borrow()
        .leader_epoch
        .0;
    let mut client = serve(&cluster, 0).await;
    let mut stream = produce_stream(&mut client).await;
    let mut send = async |leader_epoch| {
        let mut request = produce(1, -1, GROUP, value("b"));
        request.partitions[0].leader_epoch = Some(leader_epoch);
        stream.ask(request).await
    };
    let refused = send(epoch - 1).await;
    assert_eq!(refused.error(), PartitionError::NotLeader);
    // The gateway learns the current epoch.
    assert_eq!(refused.leader.unwrap().leader_epoch, epoch);
    assert_eq!(send(epoch).await.base_offset, 1);
    cluster.stop_all().await;
}

#[tokio::test]
async fn acks_zero_is_appended_and_has_no_answer_unless_it_asks_for_a_receipt() {
    for (acks, receipt) in [(0, true), (1, false)] {
        let mut cluster = Cluster::start(1, 1).await;
        let mut client = serve(&cluster, 0).await;
        let mut stream = produce_stream(&mut client).await;
        stream.send(produce(1, 0, GROUP, value("a"))).await;
        let mut request = produce(2, acks, GROUP, value("b"));
        request.receipt = receipt;
        stream.send(request).await;
        let response = stream.next_response().await;
        let received = (response.request_id, response.partitions[0].base_offset);
        assert_eq!(received, (2, 1), "acks {acks}, receipt {receipt}");
        cluster.stop_all().await;
    }
}

#[tokio::test]
async fn produce_errors_are_reported_per_partition() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.wait_for_leadership(1, |l| l.leader.is_some()).await;
    let mut follower = serve(&cluster, 1).await;
    let mut stream = produce_stream(&mut follower).await;
    let refused = stream.ask(produce(1, -1, GROUP, value("a"))).await;
    assert_eq!(refused.error(), PartitionError::NotLeader);
    assert_eq!(refused.leader.unwrap().broker_id, 1);
    assert_eq!(refused.base_offset, -1);

    let mut leader = serve(&cluster, 0).await;
    let mut stream = produce_stream(&mut leader).await;
    let mut refused = async |request| stream.ask(request).await.error();
    let unknown = refused(produce(1, -1, UNKNOWN_GROUP, value("a"))).await;
    assert_eq!(unknown, PartitionError::UnknownPartition);
    let empty = refused(produce(2, -1, GROUP, Vec::new())).await;
    assert_eq!(empty, PartitionError::InvalidBatch);
    let acks = refused(produce(3, 7, GROUP, value("a"))).await;
    assert_eq!(acks, PartitionError::InvalidBatch);
    let mut damaged = value("a");
    *damaged.last_mut().unwrap() ^= 1;
    let damaged = refused(produce(4, -1, GROUP, damaged)).await;
    assert_eq!(damaged, PartitionError::CorruptBatch);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_waiting_fetch_returns_as_soon_as_there_are_records() {
    let mut cluster = Cluster::start(1, 1).await;
    let mut client = serve(&cluster, 0).await;
    let mut stream = fetch_stream(&mut client).await;
    stream.send(fetch(1, Fetch::at(0))).await;
    cluster.ack(0, value("a")).await;
    let started = Instant::now();
    let response = stream.next_response().await;
    assert!(started.elapsed() < LIMIT / 2);
    assert_eq!(response.request_id, 1);
    assert_eq!(base_offsets(&response.partitions[0]), vec![0]);
    assert_eq!(response.partitions[0].high_watermark, 1);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_fetch_below_min_bytes_ends_at_max_wait_or_on_request() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.ack(0, value("a")).await;
    let mut client = serve(&cluster, 0).await;
    let mut stream = fetch_stream(&mut client).await;
    let much = |max_wait| Fetch {
        min_bytes: 1_000_000,
        max_wait,
        ..Fetch::at(0)
    };
    stream.send(fetch(1, much(LIMIT))).await;
    stream
        .send(fetch(2, much(Duration::from_millis(200))))
        .await;
    let response = stream.next_response().await;
    assert_eq!(
        (response.request_id, base_offsets(&response.partitions[0])),
        (2, vec![0])
    );
    stream.send(finish(1)).await;
    // This one is already complete, so there is nothing to finish.
    stream.send(finish(2)).await;
    let response = stream.next_response().await;
    assert_eq!(
        (response.request_id, base_offsets(&response.partitions[0])),
        (1, vec![0])
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_fetch_is_cut_by_bytes_but_never_below_one_batch() {
    let mut cluster = Cluster::start(1, 1).await;
    let body = "x".repeat(1000);
    for _ in 0..5 {
        cluster.ack(0, value(&body)).await;
    }
    let mut client = serve(&cluster, 0).await;
    let mut stream = fetch_stream(&mut client).await;
    let limited = |offset, max_bytes| Fetch {
        max_bytes,
        ..Fetch::at(offset)
    };
    let response = stream.ask(fetch(1, limited(0, 10))).await;
    assert_eq!(base_offsets(&response), vec![0]);
    let response = stream.ask(fetch(2, limited(1, 2500))).await;
    assert_eq!(base_offsets(&response), vec![1, 2]);
    let response = stream.ask(fetch(3, Fetch::at(6))).await;
    assert_eq!(response.error(), PartitionError::OffsetOutOfRange);
    assert_eq!((response.log_start_offset, response.high_watermark), (0, 5));
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_leader_that_was_replaced_unnoticed_reports_no_offset_out_of_range() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("a")).await;
    let mut client = serve(&cluster, 0).await;
    let mut stream = fetch_stream(&mut client).await;
    let mut fetch_beyond = async || stream.ask(fetch(1, Fetch::at(2))).await.error();
    let refused = async || match fetch_beyond().await {
        // On a busy machine a majority may not respond in time.
        PartitionError::NotLeader => None,
        error => Some(error),
    };
    let refused = wait_for("the leader refuses for good", refused).await;
    assert_eq!(refused, PartitionError::OffsetOutOfRange);
    cluster.wait_for_followers(0).await;
    cluster.router.cut(cluster.nodes[0].id);
    cluster.elect(1).await;
    cluster.ack(1, value("b")).await;
    // The old leader's log ends before the offset that a consumer has read up to since.
    assert!(cluster.replica(0).watch_leadership().borrow().ready);
    assert_eq!(fetch_beyond().await, PartitionError::NotLeader);
    assert!(cluster.replica(0).watch_leadership().borrow().is_leader);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_waiting_fetch_ends_when_leadership_moves() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("a")).await;
    let mut client = serve(&cluster, 0).await;
    let mut stream = fetch_stream(&mut client).await;
    stream.send(fetch(1, Fetch::at(1))).await;
    let started = Instant::now();
    let to = cluster.nodes[1].id;
    let asked = cluster
        .replica(0)
        .engine()
        .with_raft_mut(|raft| raft.hand_over(to));
    assert_eq!(asked, Ok(Ok(())));
    let response = stream.next_response().await.partitions.remove(0);
    assert!(started.elapsed() < LIMIT / 2);
    assert_eq!(response.error(), PartitionError::NotLeader);
    cluster.stop_all().await;
}

#[tokio::test]
async fn offsets_by_time_and_by_epoch() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster
        .ack(0, with_records(&[(1_000, b"a"), (2_000, b"b")]))
        .await;
    let mut client = serve(&cluster, 0).await;
    let mut list = async |group, timestamp| {
        let response = list_offset(&mut client, group, timestamp, false).await;
        (response.error(), response.offset, response.timestamp)
    };
    assert_eq!(list(GROUP, -1).await, (PartitionError::None, 2, -1));
    assert_eq!(list(GROUP, 1_500).await, (PartitionError::None, 1, 2_000));
    assert_eq!(list(GROUP, 9_000).await, (PartitionError::None, -1, -1));
    assert_eq!(
        list(UNKNOWN_GROUP, -1).await,
        (PartitionError::UnknownPartition, -1, -1)
    );
    let epoch = cluster
        .replica(0)
        .watch_leadership()
        .borrow()
        .leader_epoch
        .0;
    let mut end = async |leader_epoch| {
        let asked = v1::PartitionLeaderEpoch {
            raft_group_id: GROUP,
            current_leader_epoch: -1,
            leader_epoch,
        };
        let request = v1::OffsetForLeaderEpochRequest {
            partitions: vec![asked],
        };
        let response = client
            .offset_for_leader_epoch(request)
            .await
            .unwrap()
            .into_inner();
        let end = response.partitions[0].end.unwrap();
        (end.leader_epoch, end.end_offset)
    };
    assert_eq!(end(epoch).await, (epoch, 2));
    assert_eq!(end(epoch + 1).await, (-1, -1));
    cluster.stop_all().await;
}
