//! Fetch sessions that reach the brokers, and what happens when a broker has none.

use super::fetch_test::fetch;
use super::*;
use crate::testing::hint;

/// A client whose session has the partitions of the topic "wide". Broker 1 leads Raft groups 90 to 92, and broker 2
/// leads 93.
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
        let mut next = fetch("wide", &[0, 1, 2, 3], 0, 1 << 20);
        next.session_epoch = 0;
        let mut consumer = Consumer {
            cluster,
            client,
            next,
        };
        assert_eq!(consumer.poll().await.len(), 4);
        assert!(consumer.poll().await.is_empty());
        assert_eq!(consumer.sent(), ["full [90, 91, 92]", "begin [90, 91, 92]"]);
        consumer
    }

    /// Index and error code of each partition in the answer, and whether it has records.
    async fn poll(&mut self) -> Vec<(i32, i16, bool)> {
        let answer = self.client.call(&self.next, 11).await;
        assert_eq!(answer.error_code, 0);
        self.next.topics.clear();
        self.next.session_id = answer.session_id;
        self.next.session_epoch += 1;
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let seen = partitions.map(|one| {
            let has_records = one.records.as_ref().is_some_and(|all| !all.is_empty());
            (one.partition_index, one.error_code, has_records)
        });
        seen.collect()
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
    consumer.next.topics = fetch("wide", &[1], 0, 0).topics;
    consumer.next.topics[0].partitions[0].fetch_offset = 5;
    assert!(consumer.poll().await.is_empty());
    assert_eq!(consumer.sent(), ["-[90] +[91, 90]"]);
}

#[tokio::test]
async fn a_client_does_not_notice_that_a_broker_has_lost_its_session() {
    let mut consumer = Consumer::start().await;
    *consumer.cluster.brokers[0].state.session.lock() = Some(Vec::new());
    consumer.cluster.brokers[0].set_records(92, batch_with_headers(&[]));
    assert_eq!(consumer.poll().await, [(2, 0, true)]);
    assert_eq!(consumer.sent(), ["-[] +[]", "begin [90, 91, 92]"]);

    // The broker goes back to a release without sessions.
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
