//! A bucket that fails: the cause is reported, the tail of the log is served, and nothing is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_tests::ledger::produce;
use chronik_tests::log_files::available;
use chronik_tests::process::Talking;
use chronik_tests::s3::relay::{Request, error};
use chronik_tests::tools::{kcat, words};
use jiff::{SignedDuration, Timestamp};

use super::*;

const TOPIC: &str = "shaky";
const STEP: u64 = 100;
const SHORT_TIMEOUT: (&str, &str) = ("CHRONIK_BROKER_BUCKET__REQUEST_TIMEOUT_MS", "700");

type Fault = fn(&Request) -> Vec<u8>;

/// Asserts that new records are written and read while uploads fail with this cause, and that they stay on the disk.
fn assert_tail_is_served(tiered: &Tiered, end: &mut u64, cause: &str) {
    write(&tiered.cluster, TOPIC, *end, STEP);
    let state = tiered.wait_for_failure(TOPIC, cause);
    assert!(
        state["local_start_offset"] == *end && state["waiting_bytes"].as_u64() > Some(0),
        "{state}"
    );
    let tail = tiered.kcat(TOPIC).read(&format!("-o {end} -f ."));
    assert_eq!(tail.len() as u64, STEP);
    *end += STEP;
}

/// A consumer from the beginning, which prints offsets.
fn start_consumer(tiered: &Tiered, count: u64) -> Talking {
    let (bootstrap, count) = (tiered.cluster.bootstrap(), count.to_string());
    let mut consume = kcat(&[
        "-C", "-b", &bootstrap, "-t", TOPIC, "-c", &count, "-q", "-u", "-f", "%o\n",
    ]);
    Talking::spawn("kcat", &mut consume, &tiered.cluster.file("kcat.log"))
}

fn offsets(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|offset| offset.to_string()).collect()
}

#[test]
fn uploads_outlast_every_failure_of_the_bucket() {
    let mut tiered = Tiered::start("tier-uploads", &[AT_ONCE, SHORT_TIMEOUT]);
    tiered.create(TOPIC, json!({}));
    let mut end = STEP;
    tiered.fill(TOPIC, 0, end);
    let platform = Platform::chosen();
    let faults: [(&str, Fault); 5] = [
        ("503 SlowDown", |_| error(503, "SlowDown", "")),
        ("500 InternalError", |_| error(500, "InternalError", "")),
        ("no answer within", Request::hang),
        ("reset", Request::reset),
        // The relay compares the checksum.
        ("BadDigest", Request::forward_damaged),
    ];
    for (cause, fault) in faults {
        // Uploads to Azure carry no checksum.
        if (platform, cause) == (Platform::Azure, "BadDigest") {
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

/// The server does every write, but the broker gets only every second answer.
fn answers_to_writes_are_lost(tiered: &Tiered, end: &mut u64) {
    let writes = Arc::new(AtomicUsize::new(0));
    let counter = writes.clone();
    tiered.relay.set(move |request| {
        let (answer, is_write) = (
            request.forward(),
            request.is("PUT", "/topics/") || request.is("POST", "uploadId"),
        );
        match is_write && counter.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            true => request.reset(),
            false => answer,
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
fn clocks_differ(tiered: &Tiered, end: &mut u64) {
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

fn orphans_fill_several_pages(tiered: &Tiered) {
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
fn consumers_wait_for_objects_that_cannot_be_read_and_never_get_wrong_records() {
    let tiered = Tiered::start("tier-reads", &[AT_ONCE, SHORT_TIMEOUT]);
    tiered.create(TOPIC, json!({}));
    (0..5).for_each(|round| tiered.fill(TOPIC, round * STEP, round * STEP + STEP));
    let segments = tiered.segments(TOPIC);
    let at = |offset: u64| {
        segments
            .iter()
            .find(|key| key.contains(&format!("/{offset:020}-")))
            .expect("an object")
    };
    let (missing, damaged, short) = (at(STEP), at(2 * STEP), at(3 * STEP));
    let originals = [missing, damaged, short].map(|key| tiered.s3.get(key));
    tiered.s3.delete(missing);
    let mut changed = originals[1].clone();
    changed[500] ^= 1;
    tiered.s3.put(damaged, &changed);
    tiered.s3.put(short, &originals[2][..500]);
    tiered
        .operator()
        .assert_fails("tier check", &format!("object {missing} is missing"));
    tiered
        .operator()
        .assert_fails("tier check", &format!("object {short} is damaged"));

    tiered.relay.set(|request| match request.is("GET", ".log") {
        true => request.hang(),
        false => request.forward(),
    });
    let consumer = start_consumer(&tiered, 5 * STEP);
    tiered.wait_for_failure(TOPIC, "no answer within");
    tiered.fill(TOPIC, 5 * STEP, 6 * STEP);
    // Answers break off.
    tiered.relay.set(|request| {
        let mut answer = request.forward();
        answer.truncate(answer.len() - usize::from(request.is("GET", ".log")));
        answer
    });
    tiered.wait_for_failure(TOPIC, "end of file");
    assert_eq!(consumer.lines_so_far(), offsets(0..0));
    tiered.relay.heal();

    let mut read = Vec::new();
    for (round, (key, original)) in (1..).zip([missing, damaged, short].into_iter().zip(&originals))
    {
        wait_for("the records before the object", DEADLINE, || {
            read.extend(consumer.lines_so_far());
            holds(read.len() as u64 >= round * STEP, read.len())
        });
        tiered.wait_for_failure(TOPIC, key);
        read.extend(consumer.lines_so_far());
        assert_eq!(read, offsets(0..round * STEP));
        tiered.s3.put(key, original);
    }
    read.extend(consumer.finish(DEADLINE));
    assert_eq!(read, offsets(0..5 * STEP));
    tiered.assert_whole(TOPIC, 6 * STEP);
    tiered.stop();
}

#[test]
fn a_disk_that_fills_without_the_bucket_refuses_records_and_keeps_all_others() {
    // A file system whose free space no other test changes.
    let disk = tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable");
    let free = available(disk.path());
    let reserve = (free - (600 * MIB).min(free / 4 * 3)).to_string();
    let mut tiered = Tiered::start("tier-full", &[AT_ONCE]);
    for broker in BROKERS {
        let folder = disk.path().join(broker).display().to_string();
        let settings = [
            ("CHRONIK_BROKER_DATA_DIR", &*folder),
            ("CHRONIK_BROKER_STORAGE__RESERVE_BYTES", &reserve),
            // The WAL stays small, so that records fill the disk.
            ("CHRONIK_BROKER_STORAGE__WAL_FILE_SIZE_BYTES", "1048576"),
            ("CHRONIK_BROKER_STORAGE__MEMORY_MAX_BYTES", "8388608"),
        ];
        tiered.cluster.stop_service(broker);
        tiered.cluster.start_service_with(broker, &settings);
        tiered.cluster.wait_until_ready(broker, DEADLINE);
    }
    tiered.create(
        TOPIC,
        json!({"segment.bytes": MIB.to_string(), "local.retention.ms": "-2"}),
    );
    tiered.relay.set(Request::reset);
    let more_than_fits = "-partitions 1 -records 30000 -size 10000 -retries 0 -idempotent=false";
    let produced = produce(&tiered.cluster, TOPIC, &words(more_than_fits), DEADLINE);
    assert!(
        produced.acked > 100 && produced.first_error.contains("KAFKA_STORAGE_ERROR"),
        "{produced:?}"
    );
    let state = tiered.wait_for_failure(TOPIC, "the bucket is unavailable");
    assert!(
        state["local_start_offset"] == 0 && state["bucket_end_offset"] == 0,
        "{state}"
    );

    // Local retention would keep everything, but the disks are full.
    tiered.relay.heal();
    tiered.wait_until(TOPIC, "uploaded records to leave the disk", |state| {
        state["local_start_offset"].as_i64() > Some(0)
    });
    produced.verify(&tiered.cluster);
    tiered.create("next", json!({}));
    write(&tiered.cluster, "next", 0, STEP);
    tiered.stop();
}
