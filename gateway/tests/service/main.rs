//! Tests the whole gateway in this process, with fake brokers and a fake controller. This
//! file has the cluster under test, and the requests that most tests send.
//!
//! Invariant: each test starts a cluster of its own, and fails if what it waits for does not happen in time.
#![allow(clippy::unwrap_used)]

mod addresses_test;
mod admin_test;
mod authentication_test;
mod authorization_test;
mod bounds_test;
mod broker_list_test;
mod budget_test;
mod client_metrics_test;
mod configs_test;
mod fetch_memory_test;
mod fetch_session_model_test;
mod fetch_session_test;
mod fetch_test;
mod fuzz_test;
mod groups_test;
mod life_test;
mod listeners_test;
mod memory_test;
mod metadata_test;
mod produce_test;
mod protocol_test;
mod quotas_test;
mod rest_port_test;
mod rest_records_test;
mod security_changes_test;
mod shards_test;
mod throttling_test;
mod topic_names_test;
mod transactions_test;
mod validation_test;

mod testing;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use chronik_proto::v1::{self, PartitionError};
use futures::future::BoxFuture;
use kafka_wire as k;
use tokio::time::Instant;

use chronik_gateway_core::config::Config;
use chronik_gateway_core::{ErrorCode, RunningGateway, message};
use listeners_test::GatewayPages;
use testing::batch_with_headers;
use testing::fakes::broker::{FakeBroker, ProduceMode};
use testing::fakes::controller::FakeController;
use testing::kafka_client::KafkaClient;

struct Cluster {
    brokers: Vec<FakeBroker>,
    controller: FakeController,
    gateway: RunningGateway,
    folder: tempfile::TempDir,
}

fn config(controller: SocketAddr, folder: &tempfile::TempDir, listeners: usize) -> Config {
    Config {
        listeners: vec!["127.0.0.1:0".to_owned(); listeners],
        controllers: vec![controller.to_string()],
        data_dir: folder.path().to_owned(),
        http_listen: "127.0.0.1:0".to_owned(),
        // Some tests rely on sharing the gateway's thread.
        worker_threads: 1,
        ..Config::default()
    }
}

/// The first of five free ports in a row, below those that end-to-end tests and the kernel pick.
fn free_ports() -> u16 {
    static BLOCKS: AtomicU32 = AtomicU32::new(0);
    let is_free = |port| std::net::TcpListener::bind(("127.0.0.1", port)).is_ok();
    let next = || std::process::id() + BLOCKS.fetch_add(1, Ordering::Relaxed);
    let mut firsts = (0..1000).map(|_| 2000 + 5 * (next() % 1000) as u16);
    firsts
        .find(|first| (*first..first + 5).all(is_free))
        .unwrap()
}

impl Cluster {
    /// A single listener has a port for each broker, unless the test chooses otherwise. Several have no entry.
    async fn start(listeners: usize) -> Self {
        Self::start_with(listeners, |_| {}).await
    }

    async fn start_with(listeners: usize, change: impl FnOnce(&mut Config)) -> Self {
        Self::start_on((1..=3).map(FakeBroker::start).collect(), listeners, change).await
    }

    async fn start_on(
        brokers: Vec<FakeBroker>,
        listeners: usize,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        Self::start_by(chronik_gateway::start, brokers, listeners, change).await
    }

    async fn start_by(
        start: impl FnOnce(Config) -> BoxFuture<'static, anyhow::Result<RunningGateway>>,
        brokers: Vec<FakeBroker>,
        listeners: usize,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        let controller = FakeController::start(&brokers.iter().collect::<Vec<_>>());
        controller.add_topic("t", 10, &[Some(1), Some(2), Some(3)]);
        let folder = tempfile::tempdir().unwrap();
        let mut config = config(controller.address, &folder, listeners);
        if listeners == 1 {
            config.broker_addresses = vec![format!("127.0.0.1:{{{}+id}}", free_ports())];
        }
        change(&mut config);
        let gateway = start(config).await.unwrap();
        let cluster = Self {
            brokers,
            controller,
            gateway,
            folder,
        };
        cluster.ready().await;
        cluster
    }

    /// Waits until the gateway has an image that contains itself, and its links to all brokers. A request waits only
    /// briefly for a link that is being opened.
    async fn ready(&self) {
        let mut client = self.client(0).await;
        until("the gateway gets an image", async || {
            let metadata = client.call(&all_topics(), 1).await;
            let registered = !self.controller.image.borrow().gateways.is_empty();
            !metadata.brokers.is_empty() && registered
        })
        .await;
        let links = 2.0 * self.brokers.len() as f64;
        self.gateway
            .until_metric("broker_links_up", |up| up >= links)
            .await;
    }

    async fn client(&self, endpoint: usize) -> KafkaClient {
        KafkaClient::connect(self.gateway.kafka_addresses[endpoint]).await
    }

    async fn used_bytes(&self, pool: &str) -> usize {
        let name = format!("chronik_memory_pool_used_bytes{{pool=\"{pool}\"}} ");
        let page = self.gateway.page("/metrics").await;
        let value = page.lines().find_map(|line| line.strip_prefix(&name));
        value.unwrap().parse().unwrap()
    }

    fn topic_id(&self) -> kafka_wire_core::Uuid {
        let image = self.controller.image.borrow();
        let topic_id = image.topic_by_name("t").unwrap().topic_id;
        kafka_wire_core::Uuid::from_bytes(*topic_id.0.as_bytes())
    }
}

/// Checks until the condition holds.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(40);
    while !holds().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::task::yield_now().await;
    }
}

fn all_topics() -> k::MetadataRequest {
    let mut request = k::MetadataRequest::default();
    request.topics = None;
    request
}

/// A topic of two partitions with one replica each.
fn creatable(name: &str) -> k::create_topics_request::CreatableTopic {
    let mut topic = k::create_topics_request::CreatableTopic::default();
    topic.name = name.into();
    (topic.num_partitions, topic.replication_factor) = (2, 1);
    topic
}

fn create_topics(topics: Vec<k::create_topics_request::CreatableTopic>) -> k::CreateTopicsRequest {
    let mut request = k::CreateTopicsRequest::default();
    request.topics = topics;
    request.timeout_ms = 10_000;
    request
}

fn produce(topic: &str, partition: i32, acks: i16, timeout_ms: i32) -> k::ProduceRequest {
    let mut data = k::produce_request::PartitionProduceData::default();
    data.index = partition;
    data.records = Some(batch_with_headers(&[]));
    let mut topic_data = k::produce_request::TopicProduceData::default();
    topic_data.name = topic.into();
    topic_data.partition_data = vec![data];
    let mut request = k::ProduceRequest::default();
    request.acks = acks;
    request.timeout_ms = timeout_ms;
    request.topic_data = vec![topic_data];
    request
}

fn partition_of(response: &k::ProduceResponse) -> &k::produce_response::PartitionProduceResponse {
    &response.responses[0].partition_responses[0]
}

/// Produces with acks=all and returns the partition's error code.
async fn produce_code(
    client: &mut KafkaClient,
    topic: &str,
    partition: i32,
    timeout_ms: i32,
) -> i16 {
    let request = produce(topic, partition, -1, timeout_ms);
    partition_of(&client.call(&request, 7).await).error_code
}
