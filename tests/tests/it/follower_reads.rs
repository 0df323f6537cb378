//! Consumers read from an in-sync replica in their rack, and miss nothing when that replica hangs.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);
const RACKS: [&str; 3] = ["a", "b", "c"];
const RECORDS: usize = 3000;

fn write(cluster: &Cluster, numbers: std::ops::Range<usize>) {
    let lines: String = numbers.map(|number| format!("{number:06}\n")).collect();
    Kcat::of(cluster, "near", DEADLINE).write("-p 0", &lines);
}

/// All records of the partition, as a consumer in `rack` gets them.
fn read(cluster: &Cluster, rack: &str) -> Vec<usize> {
    // A follower learns a moment later than its leader what is committed, so the end that it reports may be too low.
    let options = format!("-X client.rack={rack} -X fetch.wait.max.ms=500");
    let lines = Kcat::of(cluster, "near", DEADLINE).read(&options);
    let numbers = lines.lines().map(|line| line.parse().expect("a number"));
    numbers.collect()
}

#[test]
fn a_consumer_reads_in_its_rack_and_from_the_leader_when_that_replica_hangs() {
    let mut cluster = Cluster::start_with("follower-reads", Options::one_controller());
    for (id, rack) in (1..).zip(RACKS) {
        let name = format!("broker-{id}");
        cluster.stop_service(&name);
        cluster.start_service_with(&name, &[("CHRONIK_BROKER_RACK", rack)]);
        cluster.wait_until_ready(&name, DEADLINE);
    }
    let rest = cluster.rest();
    rest.create_topic("near", 1, 3, json!({"min.insync.replicas": "2"}));
    let partition = rest.wait_until_healthy("near", DEADLINE).remove(0);
    let near = (1..=3).find(|id| Some(*id) != partition.leader);
    let near = near.expect("two brokers follow");
    let rack = RACKS[usize::try_from(near).expect("positive") - 1];
    let follower_reads = || cluster.metric("gateway-1", "chronik_gateway_follower_reads_total");

    write(&cluster, 0..RECORDS);
    assert_eq!(read(&cluster, "elsewhere"), Vec::from_iter(0..RECORDS));
    assert_eq!(follower_reads(), Ok(0.0));
    // The gateway gets racks and in-sync replicas a moment later than the controllers.
    wait_for("a read from the follower", DEADLINE, || {
        assert_eq!(read(&cluster, rack), Vec::from_iter(0..RECORDS));
        let count = follower_reads()?;
        holds(count > 0.0, count)
    });

    let still = cluster.service(&format!("broker-{near}")).process.clone();
    still.signal(libc::SIGSTOP);
    write(&cluster, RECORDS..2 * RECORDS);
    assert_eq!(read(&cluster, rack), Vec::from_iter(0..2 * RECORDS));
    still.signal(libc::SIGCONT);
    rest.wait_until_healthy("near", DEADLINE);
    cluster.assert_sound();
    cluster.stop();
}
