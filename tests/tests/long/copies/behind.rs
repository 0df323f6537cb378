//! A replica that falls behind the log start catches up by copying segment files.

use std::time::{Duration, Instant};

use chronik_tests::cluster::{BROKERS, Cluster, Options};
use chronik_tests::copies::{KEPT, PURGES_SOON, RECORDS, SEGMENT_BYTES, fall_behind};
use chronik_tests::figures::report;
use chronik_tests::log_files;
use chronik_tests::numbered::{read, write};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

/// `name=value` of the last line of a broker's log that has both `message` and `name`.
fn last_field(cluster: &Cluster, broker: &str, message: &str, name: &str) -> Option<f64> {
    let log = cluster.log(broker);
    let line = log.lines().rfind(|line| line.contains(message))?;
    let value = line.split_once(&format!("{name}="))?.1;
    value.split_whitespace().next()?.parse().ok()
}

#[test]
fn a_replica_behind_the_log_start_copies_files() {
    const MESSAGE: &str = "replica installed a copy of another replica's log";
    let options = Options::one_controller().with_settings("CHRONIK_BROKER_LOG__", &[PURGES_SOON]);
    let mut cluster = Cluster::start_with("catch-up", options.with_service_tls());
    let rest = cluster.rest();
    let configs = json!({"segment.bytes": SEGMENT_BYTES.to_string(), "min.insync.replicas": "2"});
    rest.create_topic("away", 1, 3, configs);
    rest.wait_until_healthy("away", DEADLINE);
    let leader = rest.wait_for_leader("away", 0);
    let follower = BROKERS[usize::from(leader == 1)];
    fall_behind(&mut cluster, "away", follower);
    let began = Instant::now();
    rest.wait_until_healthy("away", DEADLINE);
    let seconds = began.elapsed().as_secs_f64();
    let speed = last_field(&cluster, follower, MESSAGE, "mib_per_second");
    let speed = speed.expect("it took a copy instead of following Raft");
    report(&format!(
        "a replica that missed {} MiB: copied with TLS at {speed:.0} MiB/s, in sync {seconds:.1} s after its start",
        RECORDS / 1024
    ));
    // It is a full replica again: it accepts writes, and can replace the leader.
    write(&cluster, "away", KEPT.end, 1024);
    let end = KEPT.end + 1024;
    cluster.kill_9(&format!("broker-{leader}"));
    assert_eq!(read(&cluster, "away"), Vec::from_iter(KEPT.start..end));
    cluster.start_service(&format!("broker-{leader}"));
    rest.wait_until_healthy("away", DEADLINE);
    cluster.assert_no_panic();
    cluster.stop();
    let contents = BROKERS.map(|broker| {
        let folders = log_files::folders(&cluster, broker);
        assert_eq!(folders.len(), 1, "{folders:?}");
        log_files::content(&cluster, broker)
    });
    assert!(
        contents[0].len() as u64 > RECORDS * 1000,
        "{}",
        contents[0].len()
    );
    assert!(contents[0] == contents[1] && contents[1] == contents[2]);
}
