//! Record batches are stored as Apache Kafka stores them, and refused where Apache Kafka refuses them, record by
//! record. They are also refused if a consumer could not read them. The batches are built by hand, since current
//! clients do not send any like these.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::CONSOLE_CONSUMER;
use chronik_tests::kcat::Kcat;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{franz_go, kafka_tool, python, run_ok, words};
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::{RawConnection, RawResponse, crc32c, put_varint, request_header};
use serde_json::{Value, json};

use crate::shared_cluster::SharedCluster;

const DEADLINE: Duration = Duration::from_secs(60);
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

const NONE: i16 = 0;
const INVALID_TIMESTAMP: i16 = 32;
const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
pub const INVALID_RECORD: i16 = 87;

const ZSTD: i16 = 4;

pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("the clock is right").as_millis() as i64
}

/// A batch with these timestamps but no maximum timestamp in its header, as Sarama up to 1.45 sends it.
fn batch(attributes: i16, timestamps: &[i64]) -> Vec<u8> {
    let (base, mut body) = (timestamps[0], Vec::new());
    for (index, timestamp) in timestamps.iter().enumerate() {
        let mut record = vec![0];
        put_varint(&mut record, timestamp - base);
        put_varint(&mut record, index as i64);
        // No key, a value of one byte, no headers.
        record.extend([1, 2, b'v', 0]);
        put_varint(&mut body, record.len() as i64);
        body.extend(record);
    }
    with_header(attributes, timestamps.len() as i32, base, &body)
}

pub fn with_header(attributes: i16, count: i32, base: i64, body: &[u8]) -> Vec<u8> {
    // The part that the checksum covers, from the attributes on.
    let mut covered = attributes.to_be_bytes().to_vec();
    covered.extend((count - 1).to_be_bytes());
    covered.extend(base.to_be_bytes());
    covered.extend((-1i64).to_be_bytes());
    covered.extend((-1i64).to_be_bytes());
    covered.extend((-1i16).to_be_bytes());
    covered.extend((-1i32).to_be_bytes());
    covered.extend(count.to_be_bytes());
    covered.extend(body);
    let mut out = 0i64.to_be_bytes().to_vec();
    out.extend((covered.len() as i32 + 9).to_be_bytes());
    out.extend((-1i32).to_be_bytes());
    out.push(2);
    out.extend(crc32c(&covered).to_be_bytes());
    out.extend(covered);
    out
}

/// The response to a producer: the error, and the records that caused it.
type Verdict = (i16, Vec<i32>);

/// Sends the batch to partition 0 with acks=all, in version 6 or 8.
fn produce(cluster: &Cluster, version: i16, topic: &str, batch: &[u8]) -> Verdict {
    let (error, reasons) = produce_with_reasons(cluster, version, topic, batch);
    (error, reasons.into_iter().map(|(index, _)| index).collect())
}

/// Like `produce`, with the message for each refused record.
pub fn produce_with_reasons(
    cluster: &Cluster,
    version: i16,
    topic: &str,
    batch: &[u8],
) -> (i16, Vec<(i32, String)>) {
    let mut request = request_header(0, version, 1, false);
    request.extend((-1i16).to_be_bytes());
    request.extend((-1i16).to_be_bytes());
    request.extend(30_000i32.to_be_bytes());
    request.extend(1i32.to_be_bytes());
    request.extend((topic.len() as i16).to_be_bytes());
    request.extend(topic.as_bytes());
    request.extend(1i32.to_be_bytes());
    request.extend(0i32.to_be_bytes());
    request.extend((batch.len() as i32).to_be_bytes());
    request.extend(batch);
    let mut connection = RawConnection::open(&cluster.kafka()[0]);
    assert!(connection.send_frame(&request), "the connection is closed");
    let RawResponse::Frame(response) = connection.read_response("a produce request") else {
        panic!("a produce request closed the connection");
    };
    // Skips correlation id, one topic and its name, one partition and its number.
    let mut at = 4 + 4 + 2 + topic.len() + 4 + 4;
    let mut take = |count: usize| {
        at += count;
        &response[at - count..at]
    };
    let int = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(0i64, |sum, byte| sum << 8 | i64::from(*byte))
    };
    let error = int(take(2)) as i16;
    take(3 * 8);
    let mut refused = Vec::new();
    if version >= 8 {
        for _ in 0..int(take(4)) {
            let index = int(take(4)) as i32;
            let length = int(take(2)) as usize;
            assert!(length > 0, "a record is refused without a reason");
            refused.push((index, String::from_utf8_lossy(take(length)).into_owned()));
        }
    }
    (error, refused)
}

/// The offset that ListOffsets returns for a timestamp; -2 asks for the first offset.
fn offset_at(cluster: &Cluster, topic: &str, timestamp: i64) -> i64 {
    let offset = Kcat::of(cluster, topic, DEADLINE).offset_at(timestamp);
    offset.unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn record_batches_are_treated_as_by_apache_kafka() {
    let check_interval = "CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS";
    let options = Options::smallest().with_setting(check_interval, 200);
    SharedCluster::new(Cluster::start_with("record-batches", options))
        .run(retention_uses_the_timestamps_of_records)
        .run(batches_rejected_by_apache_kafka_are_rejected_with_its_errors)
        .run(produce_accepts_only_the_forms_of_batches_that_all_consumers_read)
        .finish();
}

fn retention_uses_the_timestamps_of_records(cluster: &Cluster) {
    let rest = cluster.rest();
    for topic in ["kept", "untimed", "old"] {
        rest.create_topic(topic, 1, 1, json!({}));
        rest.wait_until_healthy(topic, DEADLINE);
    }
    let now = now_ms();
    let times = [now - 3000, now - 1000, now - 2000];
    assert_eq!(
        produce(cluster, 8, "kept", &batch(0, &times)),
        (NONE, vec![])
    );
    assert_eq!(
        produce(cluster, 8, "untimed", &batch(0, &[-1, -1])),
        (NONE, vec![])
    );
    // After two deletions, retention has checked every partition.
    for round in 1..=2 {
        let old = batch(0, &[now - 30 * DAY_MS]);
        assert_eq!(produce(cluster, 8, "old", &old), (NONE, vec![]));
        wait_for("old records to be deleted", DEADLINE, || {
            let start = offset_at(cluster, "old", -2);
            holds(start == round, start)
        });
    }
    for topic in ["kept", "untimed"] {
        assert_eq!(
            offset_at(cluster, topic, -2),
            0,
            "the first offset of {topic}"
        );
    }
    assert_eq!(offset_at(cluster, "kept", now - 1500), 1);
}

fn batches_rejected_by_apache_kafka_are_rejected_with_its_errors(cluster: &Cluster) {
    let rest = cluster.rest();
    rest.create_topic("plain", 1, 1, json!({}));
    rest.create_topic("compacted", 1, 1, json!({"cleanup.policy": "compact"}));
    for topic in ["plain", "compacted"] {
        rest.wait_until_healthy(topic, DEADLINE);
    }
    let now = now_ms();
    let good = [now; 3];
    let check = |version, topic, batch: &[u8], expected: Verdict| {
        assert_eq!(produce(cluster, version, topic, batch), expected);
    };
    // The second timestamp is in microseconds.
    let ahead = batch(0, &[now, now * 1000, now]);
    check(8, "plain", &ahead, (INVALID_TIMESTAMP, vec![1]));
    check(
        8,
        "compacted",
        &batch(0, &good),
        (INVALID_RECORD, vec![0, 1, 2]),
    );
    check(
        6,
        "plain",
        &batch(ZSTD, &good),
        (UNSUPPORTED_COMPRESSION_TYPE, vec![]),
    );
    // Marked as zstd, but not compressed.
    check(8, "plain", &batch(ZSTD, &good), (INVALID_RECORD, vec![]));
    let two = [batch(0, &good), batch(0, &good)].concat();
    check(8, "plain", &two, (INVALID_RECORD, vec![]));
    check(8, "plain", &batch(0, &good), (NONE, vec![]));
    assert_eq!(offset_at(cluster, "plain", -1), 3);
}

fn produce_accepts_only_the_forms_of_batches_that_all_consumers_read(cluster: &Cluster) {
    cluster.rest().create_topic("forms", 1, 1, json!({}));
    cluster.rest().wait_until_healthy("forms", DEADLINE);
    let (mut stored, mut wrong) = (Vec::new(), Vec::new());
    for line in run_ok(&mut python("batch_forms.py", &[]), "", DEADLINE).lines() {
        let form: Value = serde_json::from_str(line).expect("it is JSON");
        let (codec, hex, values): (i16, String, Vec<String>) =
            serde_json::from_value(json!([form["codec"], form["body"], form["values"]]))
                .expect("it is a form");
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("it is hexadecimal");
        let body: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let batch = with_header(codec, values.len() as i32, now_ms(), &body);
        let is_read_by_all = form["fails"] == "";
        match (produce(cluster, 8, "forms", &batch).0, is_read_by_all) {
            (NONE, true) => stored.extend(values),
            (INVALID_RECORD, false) => {}
            (error, _) => wrong.push(format!("{}: error {error}", form["name"])),
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    let bootstrap = cluster.bootstrap();
    let mut go = franz_go("group", &bootstrap, &words("-topic forms -group go"));
    let go = InteractiveProcess::spawn("franz-go", &mut go, &cluster.file("franz-go.log"));
    let count = stored.len();
    let java = format!(
        "--bootstrap-server {bootstrap} --topic forms --partition 0 --offset 0 --max-messages {count}"
    );
    let java = run_ok(
        &mut kafka_tool(CONSOLE_CONSUMER, &words(&java)),
        "",
        DEADLINE,
    );
    assert!(java.lines().eq(&stored), "Java has read other values");
    let librdkafka = Kcat::of(cluster, "forms", DEADLINE).read("-o beginning");
    assert!(
        librdkafka.lines().eq(&stored),
        "librdkafka has read other values"
    );
    wait_for("franz-go to read all records", DEADLINE, || {
        let lines = go.lines_so_far();
        let read = lines
            .iter()
            .filter(|line| line.starts_with("record "))
            .count();
        holds(read == count, format!("{read} of {count}"))
    });
    go.finish(DEADLINE);
}
