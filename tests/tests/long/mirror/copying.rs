//! What follows from the source by itself, the tier, and the rate limit.

use std::time::Instant;

use chronik_tests::cluster::Options;
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::kcat::Kcat;
use chronik_tests::mirror::{Application, DEADLINE, assert_same, assert_takes_transactions};
use chronik_tests::numbered;
use chronik_tests::s3::{self, S3Server};
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

use super::{
    assert_catches_up, crash, create_mirror, create_topic, orders, run, start_pair,
    wait_until_shown,
};

#[test]
fn topics_partitions_configs_and_the_log_start_follow() {
    let (east, west) = start_pair("follow", Options::smallest());
    let tools = KafkaTools::start(&east);
    numbered::write(&east, "orders", 0, 100);
    create_mirror(&east, &west, "--topics orders* --exclude-topics *-local");
    assert_catches_up(&east, &west);

    for topic in ["other", "orders-local", "orders-late"] {
        create_topic(&east, topic, 1);
    }
    run(&east, "topic add-partitions orders-late --total 3");
    run(
        &east,
        "topic alter-config orders --set retention.ms=987654321 --yes",
    );
    wait_until_shown(&west, "mirror topics standby", "orders-late copying 3");
    wait_until_shown(&west, "topic configs orders", "987654321");
    wait_until_shown(&west, "mirror list", "standby active 2 4");
    let [late, copy] = [&east, &west].map(|cluster| Kcat::of(cluster, "orders-late", DEADLINE));
    late.write("-p 2", "late\n");
    run(&west, "mirror wait standby");
    assert_same(&late, &copy);

    // The copy must follow the new log start without any new record.
    let file = east.file("start.json").display().to_string();
    let start =
        json!({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": 40}]});
    std::fs::write(&file, start.to_string()).unwrap();
    tools.ok(
        "org.apache.kafka.tools.DeleteRecordsCommand",
        &["--offset-json-file", &file],
    );
    wait_quietly_for("the log start to follow", DEADLINE, || {
        orders(&west)
            .offset_at(-2)
            .and_then(|start| holds(start == 40, start))
    });
    assert_eq!(numbered::read(&west, "orders"), Vec::from_iter(40..100));
    west.assert_sound();
}

#[test]
fn a_copy_leaves_the_disk_for_the_tier() {
    let s3 = S3Server::start();
    let settings = [
        ("TIER__CHECK_INTERVAL_MS", "50"),
        ("LOG__RETENTION_CHECK_INTERVAL_MS", "200"),
    ];
    let options = Options {
        environment: s3::environment(s3.address()),
        ..Options::one_controller()
    };
    let (east, mut west) = start_pair("tier", options.with_settings("CHRONIK_BROKER_", &settings));
    assert_takes_transactions(&east);
    numbered::write_full_batches(&east, "orders", 0, 6000);
    let configs = "--config remote.storage.enable=true --config local.retention.ms=1 --config segment.bytes=1048576";
    create_mirror(&east, &west, &format!("--topics orders {configs}"));
    wait_quietly_for("records to leave the disk", DEADLINE, || {
        let state = west.rest().get("/v1/tier?topic=orders")?;
        holds(
            state["topics"][0]["partitions"][0]["local_start_offset"].as_i64() > Some(1000),
            state,
        )
    });
    crash(&mut west);
    Application::start(&east, &["write", &east.bootstrap(), "orders"]).stop_after(3);
    assert_catches_up(&east, &west);
    run(&west, "mirror promote standby --yes");
    assert_takes_transactions(&west);
    west.assert_no_panic();
}

#[test]
fn the_rate_limit_holds_for_all_brokers_together_until_it_is_lifted() {
    const LIMIT: u64 = 200_000;
    /// What the three brokers may take at once.
    const BURST_BYTES: u64 = 500_000;
    let (east, west) = start_pair("limit", Options::one_controller());
    create_topic(&east, "bulk", 3);
    // At the limit, this would outlast the deadline.
    let lines = format!("{}\n", "x".repeat(1000)).repeat(15_000);
    for partition in 0..3 {
        Kcat::of(&east, "bulk", DEADLINE)
            .write(&format!("-p {partition} -X batch.size=20000"), &lines);
    }
    let began = Instant::now();
    create_mirror(
        &east,
        &west,
        &format!("--topics bulk --bytes-per-second {LIMIT}"),
    );
    // A slow machine only copies less.
    wait_quietly_for("a part of the backlog", DEADLINE, || {
        let lag = west.rest().get("/v1/mirrors/standby")?["progress"]["lag_offsets"].as_u64();
        let copied = (45_000 - lag.ok_or("the lag is unknown")?) * 1000;
        let seconds = began.elapsed().as_secs() + 1;
        assert!(
            copied <= BURST_BYTES + LIMIT * seconds,
            "{copied} bytes in {seconds} s"
        );
        holds(copied > 1_500_000, copied)
    });
    west.expect_metrics("broker", "mirror_lag_offsets > 0; mirror_lag_seconds > 1");
    run(&west, "mirror alter standby --bytes-per-second 0");
    run(&west, "mirror wait standby");
    west.expect_metrics("broker", "mirror_lag_offsets = 0");
}
