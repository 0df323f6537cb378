//! Sends brokers the requests that a gateway sends.

use std::time::Duration;

use chronik_broker_testing::batches;
use chronik_broker_testing::requests::{list_offset, open_fetch_stream, produce};
use chronik_broker_testing::wait::wait_for;
use chronik_proto::v1;
use chronik_proto::v1::data_client::DataClient;
use futures::{Stream, StreamExt};
use tonic::transport::Channel;

use super::harness::Cluster;

/// One request on a stream that stays open, like a gateway's.
pub fn left_open<T>(request: T) -> impl Stream<Item = T> {
    futures::stream::once(async { request }).chain(futures::stream::pending())
}

const PRODUCE_LIMIT: Duration = Duration::from_secs(2);

impl Cluster {
    pub async fn client(&self, id: i32) -> DataClient<Channel> {
        self.try_client(id).await.expect("the broker runs")
    }

    async fn try_client(&self, id: i32) -> Option<DataClient<Channel>> {
        let address = format!("http://{}", self.brokers[&id].rpc_address);
        DataClient::connect(address).await.ok()
    }

    /// Appends one record with acks=all at the partition's leader, and returns that broker.
    pub async fn produce(&self, group: u64, value: &str) -> i32 {
        let all: Vec<i32> = self.brokers.keys().copied().collect();
        self.produce_at(&all, group, value).await
    }

    /// Like `produce`, but tries only these brokers.
    pub async fn produce_at(&self, brokers: &[i32], group: u64, value: &str) -> i32 {
        let what = format!("one of the brokers {brokers:?} accepts {value}");
        // An attempt that times out may be stored all the same.
        let batch = batches::value_once(value);
        let take = async || {
            for id in brokers {
                let response = self.produce_batch(PRODUCE_LIMIT, *id, group, batch.clone(), None);
                if response.await == v1::PartitionError::None {
                    return Some(*id);
                }
            }
            None
        };
        wait_for(&what, take).await
    }

    /// The broker's response to one record with acks=all.
    pub async fn ask_to_produce(&self, id: i32, group: u64, value: &str) -> v1::PartitionError {
        self.ask_to_produce_within(PRODUCE_LIMIT, id, group, value)
            .await
    }

    pub async fn ask_to_produce_within(
        &self,
        limit: Duration,
        id: i32,
        group: u64,
        value: &str,
    ) -> v1::PartitionError {
        let batch = batches::value(value);
        self.produce_batch(limit, id, group, batch, None).await
    }

    /// Like `ask_to_produce_within`, with a batch that may belong to a transaction.
    pub async fn produce_batch(
        &self,
        limit: Duration,
        id: i32,
        group: u64,
        batch: Vec<u8>,
        confirmation: Option<v1::TransactionConfirmation>,
    ) -> v1::PartitionError {
        let response = self.try_produce_batch(limit, id, group, batch, confirmation);
        response.await.expect("the broker runs")
    }

    /// Like `produce_batch`. Returns `None` if the broker has stopped.
    pub async fn try_produce_batch(
        &self,
        limit: Duration,
        id: i32,
        group: u64,
        batch: Vec<u8>,
        confirmation: Option<v1::TransactionConfirmation>,
    ) -> Option<v1::PartitionError> {
        let mut request = produce(1, -1, group, batch);
        request.timeout_ms = limit.as_millis() as u32;
        request.partitions[0].confirmation = confirmation;
        let mut client = self.try_client(id).await?;
        let responses = client.produce(left_open(request)).await.ok()?;
        match responses.into_inner().next().await {
            Some(Ok(response)) => Some(response.partitions[0].error()),
            _ => Some(v1::PartitionError::TimedOut),
        }
    }

    /// Fetches the partition from offset 0 on. Waits up to `wait` for data.
    pub async fn fetch(&self, id: i32, group: u64, wait: Duration) -> v1::PartitionFetchResult {
        let start = v1::FetchStart {
            max_wait_ms: wait.as_millis() as u32,
            min_bytes: 1,
            max_bytes: 10_000_000,
            read_committed: false,
            partitions: vec![v1::PartitionFetch {
                raft_group_id: group,
                fetch_offset: 0,
                max_bytes: 10_000_000,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                from_follower: false,
            }],
            traceparent: String::new(),
            knows_aborted: true,
            ..Default::default()
        };
        let request = v1::FetchRequest {
            request_id: 1,
            kind: Some(v1::fetch_request::Kind::Start(start)),
        };
        let mut client = self.client(id).await;
        let mut responses = open_fetch_stream(&mut client, left_open(request)).await;
        let response = responses.next().await;
        response.unwrap().unwrap().partitions.remove(0)
    }

    /// All committed records of the partition, read from its leader. If the leadership has moved on from broker `id`,
    /// this follows its hint, as a gateway does.
    pub async fn read(&self, id: i32, group: u64, at_least: usize) -> Vec<String> {
        let wait = Duration::from_secs(2);
        let is_led =
            |found: &v1::PartitionFetchResult| found.error() != v1::PartitionError::NotLeader;
        let fetch = async || {
            let found = self.fetch(id, group, wait).await;
            if is_led(&found) {
                return Some(found);
            }
            let next = found.leader?.broker_id;
            let is_ready = self
                .find_replica(next, group)?
                .watch_leadership()
                .borrow()
                .ready;
            if !is_ready {
                return None;
            }
            Some(self.fetch(next, group, wait).await).filter(is_led)
        };
        let partition = wait_for("the leader answers the fetch", fetch).await;
        assert_eq!(
            partition.error(),
            v1::PartitionError::None,
            "{}",
            partition.error_message
        );
        let values = values(&partition.records.concat());
        assert!(values.len() >= at_least, "{values:?}");
        values
    }

    /// The partition's log start offset, as its leader reports it.
    pub async fn earliest(&self, id: i32, group: u64) -> Option<i64> {
        let found = list_offset(&mut self.client(id).await, group, -2, false).await;
        (found.error() == v1::PartitionError::None).then_some(found.offset)
    }

    pub async fn replica_exists(&self, id: i32, group: u64) -> bool {
        let found = list_offset(&mut self.client(id).await, group, -1, false).await;
        found.error() != v1::PartitionError::UnknownPartition
    }
}

/// The values of single-record batches made by `batches::value`.
pub fn values(mut bytes: &[u8]) -> Vec<String> {
    let mut values = Vec::new();
    while bytes.len() >= 12 {
        let length = 12 + i32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
        // Header, then length, attributes, timestamp, offset, key and value length: one byte each.
        let record = &bytes[61..length];
        values.push(String::from_utf8(record[6..record.len() - 1].to_vec()).unwrap());
        bytes = &bytes[length..];
    }
    values
}
