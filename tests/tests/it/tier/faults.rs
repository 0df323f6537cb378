//! A bucket that fails: the cause is reported, consumers wait, and nothing is lost.

use chronik_tests::ledger::produce;
use chronik_tests::log_files::{available, size};
use chronik_tests::process::InteractiveProcess;
use chronik_tests::s3::relay::Request;
use chronik_tests::tools::{kcat, words};

use super::*;

const TOPIC: &str = "shaky";
const STEP: u64 = 100;
const SHORT_TIMEOUT: (&str, &str) = ("CHRONIK_BROKER_BUCKET__REQUEST_TIMEOUT_MS", "700");

/// A consumer from the beginning, which prints offsets.
fn start_consumer(tiered: &TieredCluster, count: u64) -> InteractiveProcess {
    let (bootstrap, count) = (tiered.cluster.bootstrap(), count.to_string());
    let mut consume = kcat(&[
        "-C", "-b", &bootstrap, "-t", TOPIC, "-c", &count, "-q", "-u", "-f", "%o\n",
    ]);
    InteractiveProcess::spawn("kcat", &mut consume, &tiered.cluster.file("kcat.log"))
}

fn offsets(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|offset| offset.to_string()).collect()
}

#[test]
fn consumers_wait_for_objects_that_cannot_be_read_and_never_get_wrong_records() {
    let tiered = TieredCluster::start("tier-reads", &[AT_ONCE, SHORT_TIMEOUT]);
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

    tiered.relay.set(|request| match request.reads_records() {
        true => request.hang(),
        false => request.forward(),
    });
    let consumer = start_consumer(&tiered, 5 * STEP);
    tiered.wait_for_failure(TOPIC, "no answer within");
    tiered.fill(TOPIC, 5 * STEP, 6 * STEP);
    // Responses break off.
    tiered.relay.set(|request| {
        let mut response = request.forward();
        response.truncate(response.len() - usize::from(request.reads_records()));
        response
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
    let room = (600 * MIB).min(free / 4 * 3);
    let reserve = (free - room).to_string();
    let mut tiered = TieredCluster::start("tier-full", &[AT_ONCE]);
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
    let rest = tiered.cluster.rest();
    rest.create_topic("probe", 1, 3, json!({}));
    rest.wait_until_healthy("probe", DEADLINE);
    tiered.relay.set(Request::reset);
    let more_than_fits = "-partitions 1 -records 30000 -size 10000 -retries 0 -idempotent=false";
    let produced = produce(&tiered.cluster, TOPIC, &words(more_than_fits), DEADLINE);
    assert!((100..30_000).contains(&produced.acked), "{produced:?}");
    let state = tiered.wait_for_failure(TOPIC, "the bucket is unavailable");
    assert!(
        state["local_start_offset"] == 0 && state["bucket_end_offset"] == 0,
        "{state}"
    );

    // The WALs shrink after the load, so a broker that has not seen the full disk yet might never see it.
    let ballast = vec![1; usize::try_from(room / 8).expect("it is small")];
    std::fs::write(disk.path().join("ballast"), ballast).expect("the reserve has room");
    // The first error under load may be that of a hand-over, because the brokers notice one after the other.
    let once = words("-partitions 1 -records 1 -retries 0 -idempotent=false");
    wait_for("records to be refused", DEADLINE, || {
        let error = produce(&tiered.cluster, "probe", &once, DEADLINE).first_error;
        holds(error.contains("KAFKA_STORAGE_ERROR"), error)
    });

    // Local retention would keep everything, but the disks are full.
    tiered.relay.heal();
    // They share one file system, so the brokers that delete first make room for the others, even the leader.
    wait_for("uploaded records to leave the disk", DEADLINE, || {
        let available = available(disk.path());
        holds(available > free - room, available)
    });
    produced.verify(&tiered.cluster);
    tiered.create("next", json!({}));
    write(&tiered.cluster, "next", 0, STEP);
    tiered.stop();
}

#[test]
fn a_manifest_that_is_refused_keeps_no_other_partition_on_the_disks() {
    let mut tiered = TieredCluster::start("tier-one-refused", &[AT_ONCE]);
    tiered.create("refused", json!({}));
    tiered.create(TOPIC, json!({"segment.ms": "100"}));
    let refused = tiered.prefix("refused");
    tiered
        .relay
        .set(move |request| match request.is("GET", &refused) {
            true => s3::relay::error(403, "AccessDenied", ""),
            false => request.forward(),
        });
    tiered.restart_brokers(&[]);
    tiered.wait_for_preferred_leader(TOPIC);
    tiered.fill(TOPIC, 0, STEP);
    for broker in BROKERS {
        wait_for(&format!("{broker} to delete"), DEADLINE, || {
            let bytes = size(&tiered.cluster, broker);
            holds(bytes == 0, format!("{bytes} bytes"))
        });
    }
    tiered.stop();
}
