//! A leader that is paused while a producer writes its first records: later records must not overtake an unanswered one
//! through the next leader.

use std::time::Duration;

use chronik_tests::cluster::Cluster;
use chronik_tests::kcat::Kcat;
use chronik_tests::process::Talking;
use chronik_tests::tools::python;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

/// The leader of a topic's only partition, as the gateway reports it to clients.
fn advertised_leader(bootstrap: &str, topic: &str) -> Result<i64, String> {
    let list = Kcat::at(bootstrap, topic, DEADLINE).metadata()?;
    let leader = &list["topics"][0]["partitions"][0]["leader"];
    leader.as_i64().ok_or_else(|| list.to_string())
}

#[test]
fn first_records_of_a_producer_survive_a_paused_leader() {
    let mut cluster = Cluster::start("paused-leader");
    let rest = cluster.rest();
    let bootstrap = cluster.bootstrap();
    for topic in ["other", "first-records"] {
        rest.create_topic(topic, 1, 3, json!({"min.insync.replicas": "2"}));
        rest.wait_until_healthy(topic, DEADLINE);
    }
    let mut command = python("producers.py", &[&bootstrap]);
    let mut producer = Talking::spawn("producer", &mut command, &cluster.file("producer.log"));
    let answer = |producer: &Talking| {
        producer.wait_for_line("an answer", DEADLINE, |line| Some(line.to_owned()))
    };
    // The producer gets its id and its connections before the pause.
    producer.say("open new enable.idempotence=true\nsend new 0 other 0 ready\n");
    assert_eq!(answer(&producer), "ok new 0 0");

    let before = advertised_leader(&bootstrap, "first-records").expect("a leader");
    let paused = cluster.service(&format!("broker-{before}")).process.clone();
    paused.signal(libc::SIGSTOP);
    producer.say("send new 1 first-records 0 first\n");
    wait_for("clients to see another leader", DEADLINE, || {
        let leader = advertised_leader(&bootstrap, "first-records")?;
        holds(leader >= 0 && leader != before, format!("{leader}"))
    });
    producer.say("send new 2 first-records 0 second\n");
    let outcomes = [answer(&producer), answer(&producer)];
    paused.signal(libc::SIGCONT);
    rest.wait_until_healthy("first-records", DEADLINE);

    let found = Kcat::at(&bootstrap, "first-records", DEADLINE).read("-p 0 -o beginning");
    assert_eq!(found, "first\nsecond\n", "reported: {outcomes:?}");
    let is_delivered = |outcome: &String| outcome.starts_with("ok ");
    assert!(outcomes.iter().all(is_delivered), "{outcomes:?}");
    producer.finish(DEADLINE);
    cluster.assert_no_panic();
    cluster.stop();
}
