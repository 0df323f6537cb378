//! What is uploaded when, and how clients read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::records::{Records, offsets};
use chronik_tests::tools::{kafka_tool, kcat, run_franz_go, run_ok, words};

use super::*;

const RECORDS: u64 = 24_000;

#[test]
fn sealed_segments_leave_the_disks_and_are_read_from_the_bucket() {
    let mut tiered = TieredCluster::start(
        "tier-reading",
        &[("CHRONIK_CONTROLLER_SAMPLE_INTERVAL_MS", "1000")],
    );
    let tools = KafkaTools::start(&tiered.cluster);
    // Large enough for an upload in parts.
    tiered.create("old", json!({"segment.bytes": (20 * MIB).to_string()}));
    write(&tiered.cluster, "old", 0, 1_000);
    let later_ms = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970")
        .as_millis()
        + 1;
    write(&tiered.cluster, "old", 1_000, RECORDS - 1_000);
    let state = tiered.wait_until("old", "the sealed segment to leave the disk", |state| {
        state["local_start_offset"].as_i64() > Some(0)
    });
    let sealed_end = state["bucket_end_offset"].as_u64().expect("a number");
    assert!(
        (18_000..21_000).contains(&sealed_end) && state["waiting_bytes"].as_u64() > Some(MIB),
        "{state}"
    );
    let offset_at = |time: &str| {
        let found = tools.ok(
            "org.apache.kafka.tools.GetOffsetShell",
            &["--topic", "old", "--time", time],
        );
        found
            .trim()
            .trim_start_matches("old:0:")
            .parse::<u64>()
            .unwrap_or_else(|_| panic!("{time}: {found}"))
    };
    assert_eq!(
        [
            "earliest",
            &later_ms.to_string(),
            "latest-tiered",
            "earliest-local",
            "latest"
        ]
        .map(offset_at),
        [0, 1_000, sealed_end - 1, sealed_end, RECORDS]
    );
    assert_eq!(read(&tiered.cluster, "old"), Vec::from_iter(0..RECORDS));

    // The topic is quiet now.
    tiered.alter("old", "--set segment.ms=100");
    tiered.wait_until_only_in_bucket("old", RECORDS);
    tiered.wait_for_empty_disks("old");
    kafka_reads_the_objects(&tiered);
    the_topic_is_listed_with_its_mark_and_its_whole_size(&tiered.operator());
    tiered.restart_brokers(&[]);
    let leader = tiered.wait_for_preferred_leader("old");
    consumers_share_downloads(&tiered);
    aborted_records_are_left_out(&tiered);
    a_follower_reads_the_bucket(&mut tiered, &leader);
    tiered.stop();
}

fn the_topic_is_listed_with_its_mark_and_its_whole_size(operator: &Operator) {
    wait_for("a sample of the empty disks", DEADLINE, || {
        let stats = operator.chronik("topic stats old");
        holds(
            stats["topics"][0]["size_bytes"]
                .as_u64()
                .is_some_and(|bytes| bytes < MIB),
            stats,
        )
    });
    wait_for("the size in the bucket", DEADLINE, || {
        let shown = operator.run("topic stats old").stdout;
        let row = shown
            .lines()
            .find(|row| row.starts_with("old "))
            .unwrap_or_default();
        let size = row.split_whitespace().nth(5).unwrap_or_default();
        let mib = size
            .strip_suffix("MiB")
            .and_then(|mib| mib.parse::<f64>().ok());
        let is_whole = mib.is_some_and(|mib| (23.0..25.0).contains(&mib));
        holds(is_whole && row.contains("tiered"), &shown)
    });
    let listed = operator.run("topic list").output_of_success("topic list");
    assert!(listed.contains("tiered"), "{listed}");
}

fn kafka_reads_the_objects(tiered: &TieredCluster) {
    let file = tiered.cluster.file(&format!("{:020}.log", 0));
    let objects: Vec<_> = tiered
        .segments("old")
        .iter()
        .map(|key| tiered.s3.get(key))
        .collect();
    std::fs::write(&file, objects.concat()).expect("the folder is writable");
    let mut dump = kafka_tool(
        "org.apache.kafka.tools.DumpLogSegments",
        &["--files", &file.to_string_lossy()],
    );
    let dumped = run_ok(&mut dump, "", DEADLINE);
    let valid = dumped
        .lines()
        .filter(|line| line.ends_with("isvalid: true"));
    let counts = valid.filter_map(|line| {
        line.split_once("count: ")?
            .1
            .split(' ')
            .next()?
            .parse::<u64>()
            .ok()
    });
    assert_eq!(counts.sum::<u64>(), RECORDS, "{dumped}");
}

fn consumers_share_downloads(tiered: &TieredCluster) {
    let downloaded = Arc::new(AtomicUsize::new(0));
    let counter = downloaded.clone();
    tiered.relay.set(move |request| {
        let response = request.forward();
        if request.is("GET", ".log") {
            counter.fetch_add(response.len(), Ordering::Relaxed);
        }
        response
    });
    let old = tiered.kcat("old");
    let count = || assert_eq!(old.read("-f .").len() as u64, RECORDS);
    std::thread::scope(|scope| drop([(); 3].map(|()| scope.spawn(count))));
    let downloaded = downloaded.load(Ordering::Relaxed) as u64;
    assert!(
        (23 * MIB..25 * MIB).contains(&downloaded),
        "{downloaded} bytes"
    );
}

fn aborted_records_are_left_out(tiered: &TieredCluster) {
    tiered.create("paid", json!({"segment.ms": "100"}));
    let bootstrap = tiered.cluster.bootstrap();
    let arguments = words("-topic paid -partitions 1 -transactions 6 -records 1");
    run_franz_go("transact", &bootstrap, &arguments, DEADLINE);
    // Each transaction has a marker, or two if its coordinator had to retry.
    tiered.wait_until("paid", "all to be only in the bucket", |state| {
        let end = &state["high_watermark"];
        end.as_u64() >= Some(12) && state["local_start_offset"] == *end
    });
    for (level, expected) in [
        ("read_committed", &[0, 1, 3, 4][..]),
        ("read_uncommitted", &[0, 1, 2, 3, 4, 5]),
    ] {
        // First, while no broker has the records in its cache.
        let search = json!({"read_uncommitted": level == "read_uncommitted"});
        let newest_first = offsets(&Records::of(&tiered.cluster, "paid", None).all(search));
        assert_eq!(newest_first.len(), expected.len());
        let options = format!("-X isolation.level={level} -f %o=%s,");
        let found = tiered.kcat("paid").read(&options);
        assert_eq!(
            found,
            expected
                .iter()
                .zip(newest_first.iter().rev())
                .map(|(number, offset)| format!("{offset}=transact:{number}:0,"))
                .collect::<String>()
        );
    }
}

fn a_follower_reads_the_bucket(tiered: &mut TieredCluster, leader: &str) {
    let near = BROKERS
        .into_iter()
        .find(|name| *name != leader)
        .expect("a follower");
    tiered.cluster.stop_service(near);
    tiered
        .cluster
        .start_service_with(near, &[("CHRONIK_BROKER_RACK", "near")]);
    let bootstrap = tiered.cluster.bootstrap();
    let mut consume = kcat(&["-C", "-b", &bootstrap, "-t", "old"]);
    consume.args(words("-c 3 -o 70 -X client.rack=near"));
    wait_for("a read from the follower", DEADLINE, || {
        let found = run_ok(&mut consume, "", DEADLINE);
        assert!(
            found
                .lines()
                .map(|line| &line[..8])
                .eq(["00000070", "00000071", "00000072"]),
            "{found}"
        );
        let bytes = tiered
            .cluster
            .metric(near, "chronik_broker_tier_read_bytes_total")?;
        holds(bytes > 0.0, bytes)
    });
}
