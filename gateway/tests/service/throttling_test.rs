//! What clients see when they exceed a quota. Delays are far longer than a test, and a change of quotas ends them.

use chronik_fuzz::Random;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fetch_test::fetch;
use super::quotas_test::{alter, alteration};
use super::transactions_test::end;
use super::*;
use crate::testing::fakes::broker::transactions::CLOCK_MS;
use crate::testing::{batch, requests};
use chronik_gateway_core::protocol::Api;

const PRODUCE: &str = "producer_byte_rate";
const CONSUME: &str = "consumer_byte_rate";
const MUTATE: &str = "controller_mutation_rate";
const EXCEEDED: i16 = ErrorCode::ThrottlingQuotaExceeded as i16;

impl Cluster {
    /// Sets or removes the default quota of an entity type.
    pub(super) async fn set_quota(&self, entity_type: &str, key: &str, value: Option<f64>) {
        let mut client = self.client(0).await;
        client.client_id = "operator";
        let request = alter(vec![alteration(&[(entity_type, None)], &[(key, value)])]);
        assert_eq!(client.call(&request, 1).await.entries[0].error_code, 0);
    }

    pub(super) async fn until_at_least(&self, metric: &str, least: f64) {
        let name = format!("chronik_gateway_{metric} ");
        until(metric, async || {
            let mut http = TcpStream::connect(self.gateway.http_address).await.unwrap();
            http.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")
                .await
                .unwrap();
            let mut text = String::new();
            http.read_to_string(&mut text).await.unwrap();
            let value = text.lines().find_map(|line| line.strip_prefix(&name));
            value.unwrap().parse::<f64>().unwrap() >= least
        })
        .await;
    }

    /// A connection that is paused until the quotas change.
    async fn paused_client(&self) -> KafkaClient {
        self.set_quota("client-id", PRODUCE, Some(1.0)).await;
        let mut client = self.client(0).await;
        let response = client.call(&produce("t", 0, -1, 10_000), 7).await;
        assert_eq!(partition_of(&response).error_code, 0);
        assert!(response.throttle_time_ms > 90_000, "{response:?}");
        client
    }
}

#[tokio::test]
async fn a_throttled_produce_is_written_and_the_next_one_waits_also_with_acks_0() {
    let cluster = Cluster::start(1).await;
    let (mut paused, mut silent) = (cluster.paused_client().await, cluster.client(0).await);
    silent.send(&produce("t", 0, 0, 10_000), 7).await;
    for client in [&mut paused, &mut silent] {
        client.send(&produce("t", 0, -1, 10_000), 7).await;
    }
    cluster
        .until_at_least("quota_held_requests_total", 2.0)
        .await;
    cluster.brokers[0].state.wait_for_produced(2).await;
    let label = format!("{{quota=\"{PRODUCE}\"}}");
    cluster
        .until_at_least(&format!("quota_throttled_total{label}"), 2.0)
        .await;
    cluster
        .until_at_least(&format!("quota_throttle_seconds_total{label}"), 180.0)
        .await;
    cluster.until_at_least("quota_budgets", 1.0).await;
    assert_eq!(cluster.brokers[0].state.produced.lock().len(), 2);

    cluster.set_quota("client-id", PRODUCE, None).await;
    for client in [&mut paused, &mut silent] {
        let (_, response) = client.receive::<k::ProduceRequest>(7).await;
        assert_eq!(
            (
                partition_of(&response).error_code,
                response.throttle_time_ms
            ),
            (0, 0)
        );
    }
}

#[tokio::test]
async fn a_throttled_fetch_is_empty_and_its_session_goes_on() {
    let cluster = Cluster::start(1).await;
    let records = batch(&[0; 100_000]);
    cluster.brokers[0].set_records(10, records.clone());
    cluster.set_quota("client-id", CONSUME, Some(100.0)).await;
    let (mut client, mut other) = (cluster.client(0).await, cluster.client(0).await);
    let mut full = fetch("t", &[0], 10_000, 1 << 20);
    full.session_epoch = 0;
    let first = client.call(&full, 11).await;
    assert_eq!(
        (
            first.throttle_time_ms,
            &first.responses[0].partitions[0].records
        ),
        (0, &Some(records))
    );
    assert!((1000..=1100).contains(&cluster.brokers[0].state.fetches.lock()[0].max_bytes));

    let mut next = fetch("t", &[1], 0, 1 << 20);
    (next.session_id, next.session_epoch) = (first.session_id, 1);
    for (client, request) in [(&mut client, &next), (&mut other, &full)] {
        let empty = client.call(request, 11).await;
        assert_eq!(
            (empty.error_code, empty.session_id, empty.responses.len()),
            (0, request.session_id, 0)
        );
        assert!(
            (985_000..995_000).contains(&empty.throttle_time_ms),
            "{empty:?}"
        );
    }
    // Both are of the first fetch: for the size of its batch, and for the batch.
    assert_eq!(cluster.brokers[0].state.fetches.lock().len(), 2);

    cluster.set_quota("client-id", CONSUME, None).await;
    (next.topics, next.session_epoch) = (Vec::new(), 2);
    let resumed = client.call(&next, 11).await;
    let mut partitions = resumed.responses.iter().flat_map(|topic| &topic.partitions);
    assert!(
        partitions.any(|added| added.partition_index == 1),
        "{resumed:?}"
    );
}

#[tokio::test]
async fn a_debt_of_mutations_refuses_new_versions_and_slows_old_ones() {
    let cluster = Cluster::start(1).await;
    cluster.set_quota("client-id", MUTATE, Some(0.001)).await;
    let create = async |client_id, names: &[&str], version| {
        let mut client = cluster.client(0).await;
        client.client_id = client_id;
        let response = client
            .call(
                &create_topics(names.iter().copied().map(creatable).collect()),
                version,
            )
            .await;
        (
            Vec::from_iter(response.topics.iter().map(|topic| topic.error_code)),
            response.throttle_time_ms > 0,
        )
    };
    let (invalid, exists) = (
        ErrorCode::InvalidTopic.code(),
        ErrorCode::TopicAlreadyExists.code(),
    );
    assert_eq!(
        create("test", &["not charged"], 6).await,
        (vec![invalid], false)
    );
    assert_eq!(
        create("test", &["a", "b", "t"], 6).await,
        (vec![0, EXCEEDED, exists], true)
    );
    assert_eq!(create("test", &["b"], 5).await, (vec![0], true));
    assert_eq!(create("other", &["c"], 6).await, (vec![0], false));

    let more = message!(k::create_partitions_request::CreatePartitionsTopic {
        name: "t".into(),
        count: 9,
        assignments: None
    });
    let grow = message!(k::CreatePartitionsRequest { topics: vec![more] });
    let grown = cluster.client(0).await.call(&grow, 3).await;
    assert_eq!(
        (grown.results[0].error_code, grown.throttle_time_ms > 0),
        (EXCEEDED, true)
    );
    let delete = message!(k::DeleteTopicsRequest {
        topic_names: vec!["a".into()]
    });
    for (version, code) in [(5, EXCEEDED), (4, 0)] {
        let deleted = cluster.client(0).await.call(&delete, version).await;
        assert_eq!(
            (
                deleted.responses[0].error_code,
                deleted.throttle_time_ms > 0
            ),
            (code, true)
        );
    }

    cluster.set_quota("user", MUTATE, Some(0.001)).await;
    assert_eq!(create("test", &["d"], 6).await, (vec![0], false));
    assert_eq!(create("third", &["e"], 6).await, (vec![EXCEEDED], true));
}

#[tokio::test]
async fn topics_that_are_created_automatically_count_as_mutations() {
    let cluster = Cluster::start_with(1, |config| config.auto_create_topics_enable = true).await;
    cluster.set_quota("user", MUTATE, Some(0.001)).await;
    let topic = |name: &str| {
        message!(k::metadata_request::MetadataRequestTopic {
            name: Some(name.into())
        })
    };
    let request = message!(k::MetadataRequest {
        topics: Some(vec![topic("a"), topic("b")])
    });
    let response = cluster.client(0).await.call(&request, 3).await;
    let codes = Vec::from_iter(response.topics.iter().map(|topic| topic.error_code));
    assert_eq!(codes, [0, ErrorCode::LeaderNotAvailable.code()]);
}

#[tokio::test]
async fn request_time_is_reported_by_every_api_that_has_the_field() {
    let cluster = Cluster::with_coordinators().await;
    cluster
        .set_quota("user", "request_percentage", Some(1e-9))
        .await;
    let mut random = Random(1);
    for (api, version) in requests::versions() {
        if matches!(
            api,
            Api::Produce
                | Api::SaslHandshake
                | Api::SaslAuthenticate
                | Api::WriteTxnMarkers
                | Api::DescribeQuorum
        ) {
            continue;
        }
        // Keeps the budget exceeded, however long the last request has waited.
        cluster.client(0).await.call(&all_topics(), 1).await;
        let mut client = cluster.client(0).await;
        client
            .send_frame(&requests::request(&mut random, api, version))
            .await;
        let frame = client
            .frame()
            .await
            .unwrap_or_else(|| panic!("{api:?} {version}"));
        let has_a_second = frame.windows(4).any(|bytes| bytes == 1000i32.to_be_bytes());
        assert!(
            has_a_second || version < api.versions().1.min(3),
            "{api:?} {version}"
        );
    }
    let produced = cluster
        .client(0)
        .await
        .call(&produce("t", 0, -1, 10_000), 9)
        .await;
    assert_eq!(produced.throttle_time_ms, 1000);
}

#[tokio::test]
async fn connections_above_the_rate_of_their_address_are_closed() {
    let cluster = Cluster::start(1).await;
    let mut earlier = cluster.client(0).await;
    earlier.call(&all_topics(), 1).await;
    cluster
        .set_quota("ip", "connection_creation_rate", Some(1.0))
        .await;
    let mut served = 0;
    loop {
        let mut client = cluster.client(0).await;
        client.send_frame(&[0, 18, 0, 0, 0, 0, 0, 1, 0, 0]).await;
        if client.frame().await.is_none() {
            break;
        }
        served += 1;
        assert!(served < 100);
    }
    assert!(served >= 10, "{served}");
    assert_eq!(earlier.call(&all_topics(), 3).await.throttle_time_ms, 0);
}

#[tokio::test]
async fn requests_that_waited_in_a_pause_do_not_look_new() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.paused_client().await;
    client.send(&end(true), 4).await;
    cluster
        .until_at_least("quota_held_requests_total", 1.0)
        .await;
    client.send(&end(true), 4).await;
    // The fake coordinator's clock stands still, so a request's age is how far its date lies before that clock.
    cluster
        .client(0)
        .await
        .call(&fetch("t", &[1], 1000, 1), 11)
        .await;
    cluster.set_quota("client-id", PRODUCE, None).await;
    for at in 0..2 {
        client.receive::<k::EndTxnRequest>(4).await;
        let age_ms = CLOCK_MS - cluster.coordinator().ended[at].arrived_ms;
        assert!(age_ms >= 900, "{age_ms}");
    }
}

#[tokio::test]
async fn a_request_whose_client_gave_up_in_a_pause_ends_no_transaction() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.paused_client().await;
    client.send(&end(false), 4).await;
    cluster
        .until_at_least("quota_held_requests_total", 1.0)
        .await;
    drop(client);
    cluster.set_quota("client-id", PRODUCE, None).await;
    assert_eq!(
        cluster.client(0).await.call(&end(true), 4).await.error_code,
        0
    );
    assert!(cluster.coordinator().ended.iter().all(|ended| ended.commit));
}

#[tokio::test]
async fn of_parallel_rest_writers_only_one_exceeds_the_quota() {
    let cluster = Cluster::start_with(1, |config| {
        config.rest_listen = Some("127.0.0.1:0".to_owned())
    })
    .await;
    cluster.set_quota("client-id", PRODUCE, Some(100.0)).await;
    let url = format!(
        "http://{}/v1/topics/t/records",
        cluster.gateway.rest_address.unwrap()
    );
    let record = serde_json::json!({"partition": 0, "value": "x".repeat(400_000)});
    let (http, body) = (
        super::rest_records_test::http(),
        serde_json::json!({"records": [record]}),
    );
    let mut statuses = Vec::new();
    for _ in 0..3 {
        let writers = (0..4).map(|_| http.post(&url).json(&body).send());
        let responses = futures::future::join_all(writers).await;
        // A refusal before the body is read can end the connection instead.
        statuses.extend(
            responses
                .into_iter()
                .flatten()
                .map(|one| one.status().as_u16()),
        );
    }
    statuses.retain(|status| *status != 429);
    assert_eq!(statuses, [200]);
    assert_eq!(cluster.brokers[0].state.produced.lock().len(), 1);
}

#[tokio::test]
async fn refusals_past_the_limit_of_the_audit_log_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(1, |config| {
        config.rest_listen = Some("127.0.0.1:0".to_owned());
        config.security.audit_log = Some(folder.path().join("audit"));
    })
    .await;
    let url = format!("http://{}/v1/topics", cluster.gateway.rest_address.unwrap());
    let http = super::rest_records_test::http();
    for _ in 0..1005 {
        let response = http.get(&url).header("host", "page.test").send().await;
        assert_eq!(response.unwrap().status(), 403);
    }
    cluster
        .until_at_least("audit_lines_left_out_total", 5.0)
        .await;
}
