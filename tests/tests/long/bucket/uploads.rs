//! Uploads through each failure of the bucket: the cause is reported, the tail of the log is served, nothing is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_tests::s3::relay::{Request, error};
use jiff::{SignedDuration, Timestamp};

use super::*;

const TOPIC: &str = "shaky";
const STEP: u64 = 100;
const SHORT_TIMEOUT: (&str, &str) = ("CHRONIK_BROKER_BUCKET__REQUEST_TIMEOUT_MS", "700");

type Fault = fn(&Request) -> Vec<u8>;

/// Asserts that new records are written and read while uploads fail with this cause, and that they stay on the disk.
fn assert_tail_is_served(tiered: &TieredCluster, end: &mut u64, cause: &str) {
    write(&tiered.cluster, TOPIC, *end, STEP);
    let state = tiered.wait_for_failure(TOPIC, cause);
    // After a restart, the leader may be a replica that was killed before it had deleted its older records.
    let is_local = state["local_start_offset"].as_u64().expect("an offset") <= *end;
    assert!(
        is_local && state["bucket_end_offset"] == *end && state["waiting_bytes"].as_u64() > Some(0),
        "{state}"
    );
    let tail = tiered.kcat(TOPIC).read(&format!("-o {end} -f ."));
    assert_eq!(tail.len() as u64, STEP);
    *end += STEP;
}

#[test]
fn uploads_outlast_every_failure_of_the_bucket() {
    let mut tiered = TieredCluster::start("tier-uploads", &[AT_ONCE, SHORT_TIMEOUT]);
    tiered.create(TOPIC, json!({}));
    let mut end = STEP;
    tiered.fill(TOPIC, 0, end);
    let platform = Platform::chosen();
    let wrong_checksum = match chronik_tests::s3::is_minio() {
        true => "XAmzContentChecksumMismatch",
        false => "BadDigest",
    };
    let faults: [(&str, Fault); 5] = [
        ("503 SlowDown", |_| error(503, "SlowDown", "")),
        ("500 InternalError", |_| error(500, "InternalError", "")),
        ("no answer within", Request::hang),
        ("reset", Request::reset),
        (wrong_checksum, Request::forward_damaged),
    ];
    for (cause, fault) in faults {
        // Uploads to Azure carry no checksum.
        if (platform, cause) == (Platform::Azure, wrong_checksum) {
            continue;
        }
        tiered.relay.set(fault);
        assert_tail_is_served(&tiered, &mut end, cause);
        tiered.relay.heal();
        tiered.wait_until_only_in_bucket(TOPIC, end);
    }
    answers_to_writes_are_lost(&tiered, &mut end);
    if platform == Platform::S3 {
        clocks_differ(&tiered, &mut end);
    }
    let url = platform.url("absent");
    let absent = ("CHRONIK_BROKER_BUCKET__URL", url.as_str());
    let wrong = match platform {
        Platform::S3 => vec![
            ("SignatureDoesNotMatch", ("AWS_SECRET_ACCESS_KEY", "wrong")),
            ("NoSuchBucket", absent),
        ],
        // Its emulator checks no credentials.
        Platform::Google => vec![("NoSuchBucket", absent)],
        Platform::Azure => vec![
            (
                "AuthorizationFailure",
                ("AZURE_STORAGE_ACCOUNT_KEY", "d3Jvbmc="),
            ),
            ("ContainerNotFound", absent),
        ],
    };
    for (cause, setting) in wrong {
        tiered.restart_brokers(&[setting]);
        assert_tail_is_served(&tiered, &mut end, cause);
        // On a busy machine, some attempts time out instead.
        wait_for("the command to show the cause", DEADLINE, || {
            let status = tiered.operator().run("tier status").stdout;
            holds(status.contains(cause), status)
        });
        tiered.restart_brokers(&[]);
        tiered.wait_until_only_in_bucket(TOPIC, end);
    }
    // The emulator of Google lists all objects at once.
    if platform != Platform::Google {
        orphans_fill_several_pages(&tiered);
    }
    tiered.assert_whole(TOPIC, end);
    tiered.stop();
}

/// The server does every write, but the broker gets only every second response.
fn answers_to_writes_are_lost(tiered: &TieredCluster, end: &mut u64) {
    let writes = Arc::new(AtomicUsize::new(0));
    let counter = writes.clone();
    tiered.relay.set(move |request| {
        let (response, is_write) = (
            request.forward(),
            request.is("PUT", "/topics/") || request.is("POST", "uploadId"),
        );
        match is_write && counter.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            true => request.reset(),
            false => response,
        }
    });
    tiered.fill(TOPIC, *end, *end + STEP);
    *end += STEP;
    assert!(
        writes.load(Ordering::Relaxed) >= 4,
        "the segment and the manifest were each written twice"
    );
}

/// The relay's clock is ten minutes ahead, and it tolerates five.
fn clocks_differ(tiered: &TieredCluster, end: &mut u64) {
    let refused = Arc::new(AtomicBool::new(false));
    let noted = refused.clone();
    tiered.relay.set(move |request| {
        let now = Timestamp::now() + SignedDuration::from_mins(10);
        let date = now
            .strftime("date: %a, %d %b %Y %H:%M:%S GMT\r\n")
            .to_string();
        let oldest = (now - SignedDuration::from_mins(5))
            .strftime("%Y%m%dT%H%M%SZ")
            .to_string();
        if request.header("x-amz-date") < Some(&oldest) {
            noted.store(true, Ordering::Relaxed);
            return error(403, "RequestTimeTooSkewed", &date);
        }
        request.forward()
    });
    tiered.fill(TOPIC, *end, *end + STEP);
    *end += STEP;
    assert!(refused.load(Ordering::Relaxed));
    tiered.relay.heal();
}

fn orphans_fill_several_pages(tiered: &TieredCluster) {
    // The random part of a name begins with the tag of its writer.
    let segment = tiered.segments(TOPIC).remove(0);
    let tag = &segment.rsplit_once('-').expect("a name").1[..8];
    // No cleaning until all are there.
    tiered.relay.set(|_| error(503, "SlowDown", ""));
    tiered.s3.put(
        &format!("{}{:020}-{tag}0000[1000-2100].log", tiered.prefix(TOPIC), 7),
        b"orphan",
    );
    let paged = Arc::new(AtomicBool::new(false));
    let noted = paged.clone();
    tiered.relay.set(move |request| {
        let is_next_page = request.is("GET", "continuation-token") || request.is("GET", "&marker=");
        noted.fetch_or(is_next_page, Ordering::Relaxed);
        request.forward()
    });
    wait_for("a second page", DEADLINE, || {
        holds(paged.load(Ordering::Relaxed), "none")
    });
}

#[test]
fn a_heartbeat_that_comes_late_is_not_reported_as_a_wrong_bucket() {
    let tiered = TieredCluster::start("tier-late-heartbeat", &[AT_ONCE]);
    // The relay delays the heartbeat, so the test does not depend on how soon the server takes its first write.
    tiered.cluster.rest().create_topic("plain", 1, 1, json!({}));
    wait_for("the heartbeat", DEADLINE, || {
        holds(!tiered.s3.keys("heartbeats/").is_empty(), "there is none")
    });
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = reads.clone();
    tiered.relay.set(move |request| {
        match request.is("GET", "heartbeat") && counted.fetch_add(1, Ordering::Relaxed) < 3 {
            true => error(404, "NoSuchKey", ""),
            false => request.forward(),
        }
    });
    tiered.create(TOPIC, json!({}));
    tiered.fill(TOPIC, 0, STEP);
    assert!(reads.load(Ordering::Relaxed) > 3);
    let log = tiered.cluster.log(&tiered.leader(TOPIC));
    assert!(!log.contains("lacks this cluster's heartbeat"), "{log}");
    tiered.stop();
}

#[test]
fn a_take_back_fails_while_a_leader_is_unreachable() {
    let mut tiered = TieredCluster::start("tier-take-back-offline", &[AT_ONCE]);
    tiered.create(TOPIC, json!({}));
    tiered.fill(TOPIC, 0, STEP);
    for broker in ["broker-1", "broker-2", "broker-3"] {
        tiered.cluster.kill_9(broker);
    }
    let cause = format!("the leader of {TOPIC}-0 does not answer");
    tiered
        .operator()
        .assert_fails("tier take-back --yes", &cause);
    tiered.stop();
}
