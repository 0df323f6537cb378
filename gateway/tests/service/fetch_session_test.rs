//! Fetch sessions that reach the brokers, and what happens when a broker has none.

use super::fetch_test::fetch;
use super::*;
use crate::testing::fakes::broker::HIGH_WATERMARK;
use crate::testing::hint;

/// A client whose session has the partitions of the topic "wide", at their ends. Broker 1 leads Raft groups 90 to 92,
/// and broker 2 leads 93.
struct Consumer {
    cluster: Cluster,
    client: KafkaClient,
    next: k::FetchRequest,
}

impl Consumer {
    /// Returns when broker 1 has the session too.
    async fn start() -> Consumer {
        let cluster = Cluster::start(1).await;
        let leaders = [Some(1), Some(1), Some(1), Some(2)];
        cluster.controller.add_topic("wide", 90, &leaders);
        *cluster.brokers[0].state.session.lock() = Some(Vec::new());
        let mut client = cluster.client(0).await;
        until("the gateway gets the topic", async || {
            client.call(&all_topics(), 1).await.topics.len() == 2
        })
        .await;
        let mut next = fetch("wide", &[], 0, 1 << 20);
        next.session_epoch = 0;
        let mut consumer = Consumer {
            cluster,
            client,
            next,
        };
        consumer.seek(&[0, 1, 2, 3], HIGH_WATERMARK);
        assert_eq!(consumer.poll().await.len(), 4);
        assert!(consumer.poll().await.is_empty());
        assert_eq!(consumer.sent(), ["full [90, 91, 92]", "begin [90, 91, 92]"]);
        consumer
    }

    /// Returns after two fetches with records of broker 2, which have left a long poll at broker 1 open. That poll
    /// responds when `released` is cancelled.
    async fn with_open_poll() -> Consumer {
        let mut consumer = Consumer::start().await;
        consumer.next.max_wait_ms = 60_000;
        consumer.cluster.brokers[1].set_records(93, batch_with_headers(&[]));
        *consumer.cluster.brokers[0].state.holds_fetches.lock() = true;
        assert_eq!(consumer.poll().await, [(3, 0, true)]);
        let broker = consumer.cluster.brokers[0].state.clone();
        until("broker 1 has the poll", async || {
            !broker.fetches.lock().is_empty()
        })
        .await;
        assert_eq!(consumer.poll().await, [(3, 0, true)]);
        *broker.holds_fetches.lock() = false;
        consumer
    }

    /// Index and error code of each partition in the response, and whether it has records.
    async fn poll(&mut self) -> Vec<(i32, i16, bool)> {
        let response = self.client.call(&self.next, 11).await;
        assert_eq!(response.error_code, 0);
        self.next.topics.clear();
        self.next.forgotten_topics_data.clear();
        self.next.session_id = response.session_id;
        self.next.session_epoch += 1;
        let partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        let seen = partitions.map(|one| {
            let has_records = one.records.as_ref().is_some_and(|all| !all.is_empty());
            (one.partition_index, one.error_code, has_records)
        });
        seen.collect()
    }

    /// Makes the next request add these partitions, or move them to `fetch_offset`.
    fn seek(&mut self, indexes: &[i32], fetch_offset: i64) {
        self.next.topics = fetch("wide", indexes, 0, 0).topics;
        for partition in &mut self.next.topics[0].partitions {
            partition.fetch_offset = fetch_offset;
        }
    }

    fn forget(&mut self, indexes: &[i32]) {
        self.next.forgotten_topics_data = vec![message!(k::fetch_request::ForgottenTopic {
            topic: "wide".into(),
            partitions: indexes.to_vec(),
        })];
    }

    /// The requests that broker 1 has received since the last call.
    fn sent(&self) -> Vec<String> {
        let groups =
            |asks: &[v1::PartitionFetch]| Vec::from_iter(asks.iter().map(|ask| ask.raft_group_id));
        let describe = |start: &v1::FetchStart| match &start.session {
            Some(change) => format!("-{:?} +{:?}", change.forgotten, groups(&change.partitions)),
            None if start.begins_session => format!("begin {:?}", groups(&start.partitions)),
            None => format!("full {:?}", groups(&start.partitions)),
        };
        let fetches = std::mem::take(&mut *self.cluster.brokers[0].state.fetches.lock());
        fetches.iter().map(describe).collect()
    }
}

#[tokio::test]
async fn a_broker_gets_only_the_changes_of_a_session_and_its_rotation() {
    let mut consumer = Consumer::start().await;
    assert!(consumer.poll().await.is_empty());
    consumer.cluster.brokers[0].set_records(90, batch_with_headers(&[]));
    assert_eq!(consumer.poll().await, [(0, 0, true)]);
    assert_eq!(consumer.sent(), ["-[] +[]", "-[] +[]"]);

    consumer.cluster.brokers[0].state.records.lock().clear();
    consumer.seek(&[1], 5);
    assert!(consumer.poll().await.is_empty());
    assert_eq!(consumer.sent(), ["-[90] +[91, 90]"]);
}

#[tokio::test]
async fn a_broker_gets_the_partitions_that_a_client_removes_or_adds() {
    let mut consumer = Consumer::start().await;
    consumer.forget(&[1]);
    assert!(consumer.poll().await.is_empty());
    consumer.seek(&[1], HIGH_WATERMARK);
    assert_eq!(consumer.poll().await, [(1, 0, false)]);
    assert_eq!(consumer.sent(), ["-[91] +[]", "-[] +[91]"]);
}

#[tokio::test]
async fn a_session_that_a_fetch_has_not_used_is_replaced() {
    let mut consumer = Consumer::start().await;
    consumer.forget(&[0, 1, 2]);
    assert!(consumer.poll().await.is_empty());
    consumer.seek(&[0, 1], HIGH_WATERMARK);
    assert_eq!(consumer.poll().await, [(0, 0, false), (1, 0, false)]);
    let first = consumer.cluster.brokers[0].state.fetches.lock()[0].clone();
    assert_eq!(&first.replaced_session_id[..], b"id");
    assert_eq!(consumer.sent(), ["begin [90, 91]"]);
}

#[tokio::test]
async fn an_error_is_in_every_answer_and_new_offsets_are_in_one() {
    let mut consumer = Consumer::start().await;
    let broker = consumer.cluster.brokers[0].state.clone();
    consumer.cluster.brokers[0].set_not_leader(91, hint(1, 1));
    broker.high_watermarks.lock().insert(92, HIGH_WATERMARK + 1);
    let failed = (1, ErrorCode::NotLeaderOrFollower.code(), false);
    assert_eq!(consumer.poll().await, [failed, (2, 0, false)]);
    assert_eq!(consumer.poll().await, [failed]);
    broker.not_leader_of.lock().clear();
    assert_eq!(consumer.poll().await, [(1, 0, false)]);
    assert!(consumer.poll().await.is_empty());
}

#[tokio::test]
async fn a_client_does_not_notice_that_a_broker_has_lost_its_session() {
    let mut consumer = Consumer::start().await;
    *consumer.cluster.brokers[0].state.session.lock() = Some(Vec::new());
    consumer.cluster.brokers[0].set_records(92, batch_with_headers(&[]));
    assert_eq!(consumer.poll().await, [(2, 0, true)]);
    assert_eq!(consumer.sent(), ["-[] +[]", "begin [90, 91, 92]"]);

    // The broker declines further sessions.
    *consumer.cluster.brokers[0].state.session.lock() = None;
    for _ in 0..2 {
        assert_eq!(consumer.poll().await, [(2, 0, true)]);
    }
    let begin = "begin [90, 91, 92]";
    assert_eq!(consumer.sent(), ["-[] +[]", begin, begin]);
    let cluster = &consumer.cluster;
    cluster.until_at_least("full_fetches_total", 4.0).await;
}

#[tokio::test]
async fn a_partition_leaves_the_session_of_a_broker_that_no_longer_leads_it() {
    let mut consumer = Consumer::start().await;
    consumer.cluster.brokers[0].set_not_leader(91, hint(2, 9));
    consumer.cluster.brokers[1].set_records(91, batch_with_headers(&[]));
    assert_eq!(consumer.poll().await, [(1, 0, true)]);
    assert_eq!(consumer.poll().await, [(1, 0, true)]);
    assert_eq!(consumer.sent(), ["-[] +[]", "full [90, 92]", "-[91] +[]"]);
}

#[tokio::test]
async fn the_quiet_partitions_of_a_broker_that_does_not_answer_get_errors() {
    let mut consumer = Consumer::start().await;
    *consumer.cluster.brokers[0].state.holds_fetches.lock() = true;
    let failed = [0, 1, 2].map(|index| (index, ErrorCode::NotLeaderOrFollower.code(), false));
    assert_eq!(consumer.poll().await, failed);
    *consumer.cluster.brokers[0].state.holds_fetches.lock() = false;
    assert_eq!(
        consumer.poll().await,
        [0, 1, 2].map(|index| (index, 0, false))
    );
    assert_eq!(consumer.sent(), ["-[] +[]", "begin [90, 91, 92]"]);
}

#[tokio::test]
async fn a_long_poll_at_a_quiet_broker_serves_several_fetches() {
    let mut consumer = Consumer::with_open_poll().await;
    let brokers = &consumer.cluster.brokers;
    brokers[1].state.records.lock().clear();
    brokers[0].set_records(91, batch_with_headers(&[]));
    brokers[0].state.released.cancel();
    assert_eq!(consumer.poll().await, [(1, 0, true)]);
    assert_eq!(consumer.sent(), ["-[] +[]"]);
}

#[tokio::test]
async fn records_of_an_open_poll_are_dropped_and_read_again_if_the_client_has_changed_its_request()
{
    let mut consumer = Consumer::with_open_poll().await;
    let brokers = &consumer.cluster.brokers;
    let broker = brokers[0].state.clone();
    brokers[0].set_records(91, batch_with_headers(&[]));
    broker.released.cancel();
    let at_end = HIGH_WATERMARK + 1;
    consumer.seek(&[0], at_end);
    // The fetch waits for them, although the other broker has records too.
    assert_eq!(consumer.poll().await, [(1, 0, true), (3, 0, true)]);
    // A broker that is late with the old response gets a new session.
    let sent = consumer.sent();
    assert!(
        sent == ["-[] +[]", "-[] +[90, 91]"] || sent == ["-[] +[]", "begin [90, 91, 92]"],
        "{sent:?}"
    );
    let kept = broker.session.lock().clone().unwrap();
    assert_eq!((kept[0].raft_group_id, kept[0].fetch_offset), (90, at_end));
}

#[tokio::test]
async fn a_broker_that_does_not_end_an_open_poll_gets_a_full_request() {
    let mut consumer = Consumer::with_open_poll().await;
    consumer.next.max_wait_ms = 0;
    assert_eq!(consumer.poll().await, [(3, 0, true)]);
    assert_eq!(consumer.sent(), ["-[] +[]", "begin [90, 91, 92]"]);
}

#[tokio::test]
async fn an_open_poll_gives_its_memory_back_with_its_connection() {
    let Consumer {
        cluster, client, ..
    } = Consumer::with_open_poll().await;
    assert!(cluster.used_bytes("fetch").await >= 64 * 1024);
    drop(client);
    until("the memory is free", async || {
        cluster.used_bytes("fetch").await == 0
    })
    .await;
}

/// A quota changes that limit from one fetch to the next.
#[tokio::test]
async fn a_new_limit_for_the_whole_fetch_changes_no_partition() {
    let mut consumer = Consumer::start().await;
    consumer.next.max_bytes = 100;
    assert!(consumer.poll().await.is_empty());
    assert_eq!(consumer.sent(), ["-[] +[]"]);
}
