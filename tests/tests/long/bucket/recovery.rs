//! Topics and whole clusters restored from the bucket.

use chronik_tests::kafka_tools::{CONFIGS, CONSUMER_GROUPS, KafkaTools};
use chronik_tests::ledger::produce;
use chronik_tests::s3::relay::error;
use chronik_tests::tiered::{outcomes, wait_until_seen_as_lost};
use chronik_tests::tools::run_franz_go;

use super::*;

#[test]
fn a_cluster_whose_disks_are_all_lost_comes_back_from_the_bucket() {
    let mut tiered = TieredCluster::start_with("tier-restore", |relay| {
        super::options(relay, &[AT_ONCE]).with_service_tls()
    });
    let rest = tiered.cluster.rest();
    rest.create_topic(
        "orders",
        3,
        3,
        json!({"remote.storage.enable": "true", "max.message.bytes": "7777777"}),
    );
    rest.create_topic("plain", 2, 3, json!({"cleanup.policy": "compact"}));
    tiered.create("cut", json!({}));
    let produced = produce(
        &tiered.cluster,
        "orders",
        &["-partitions", "3", "-records", "30000", "-size", "100"],
        DEADLINE,
    );
    produced.assert_all_acked(30_000);
    tiered.fill("cut", 0, 100);
    wait_for("the uploads", DEADLINE, || {
        let status = rest.get("/v1/tier?topic=orders")?;
        let topic = &status["topics"][0];
        holds(
            topic["waiting_bytes"] == 0 && topic["failing_count"] == 0,
            &status,
        )
    });
    const DEFAULT: &str = "log.retention.ms=999999999";
    let of_brokers = ["--entity-type", "brokers", "--entity-default"];
    let set_default = [&of_brokers[..], &["--alter", "--add-config", DEFAULT]].concat();
    KafkaTools::start(&tiered.cluster).ok(CONFIGS, &set_default);
    // A group has read records that never reach the bucket.
    tiered
        .relay
        .set(|request| match request.is("PUT", "/topics/") {
            true => request.reset(),
            false => request.forward(),
        });
    write(&tiered.cluster, "cut", 100, 50);
    for (group, topic, offsets) in [
        ("billing", "orders", "0=5,1=6,2=7"),
        ("ahead", "cut", "0=150"),
    ] {
        let arguments = ["-group", group, "-topic", topic, "-offsets", offsets];
        run_franz_go("hold", &tiered.cluster.bootstrap(), &arguments, DEADLINE);
    }
    wait_for("a backup with the groups", DEADLINE, || {
        let contents = rest.get("/v1/tier/contents")?;
        holds(contents["backups"][0]["group_count"] == 2, contents)
    });

    tiered.cluster.kill_9_everything();
    std::fs::remove_dir_all(tiered.cluster.data_dir()).expect("the folder can be removed");
    tiered
        .relay
        .set(|request| match request.is("PUT", "/topics/") {
            true => error(403, "AccessDenied", ""),
            false => request.forward(),
        });
    tiered.cluster.launch();
    let (operator, tools) = (tiered.operator(), KafkaTools::start(&tiered.cluster));
    let defaults = || tools.ok(CONFIGS, &[&of_brokers[..], &["--describe"]].concat());
    operator.assert_fails("tier restore --replication-factor 9 --yes", "replication");
    wait_until_seen_as_lost(&operator, "tier restore");
    operator.assert_fails("tier restore --yes", "AccessDenied");
    assert!(
        !defaults().contains(DEFAULT),
        "a failed restore has left it"
    );
    tiered.relay.heal();
    assert_eq!(
        outcomes(operator.chronik("tier restore --latest-offsets --yes")),
        ["cut taken-over", "orders taken-over", "plain taken-over"]
    );
    assert_eq!(
        outcomes(operator.chronik("tier restore --yes")),
        ["cut present", "orders present", "plain present"]
    );

    assert!(defaults().contains(DEFAULT));
    produced.verify(&tiered.cluster);
    let configs = tools.ok(chronik_tests::kafka_tools::TOPICS, &["--describe"]);
    assert!(
        configs.contains("max.message.bytes=7777777") && configs.contains("cleanup.policy=compact"),
        "{configs}"
    );
    assert!(!configs.contains("chronik.mount"), "{configs}");
    let groups = tools.ok(CONSUMER_GROUPS, &["--describe", "--all-groups"]);
    let rows = groups
        .lines()
        .filter(|line| line.starts_with("ahead") || line.starts_with("billing"));
    let mut rows: Vec<String> = rows
        .map(|row| Vec::from_iter(row.split_whitespace().take(4)).join(" "))
        .collect();
    rows.sort();
    assert_eq!(
        rows,
        [
            "ahead cut 0 100",
            "billing orders 0 5",
            "billing orders 1 6",
            "billing orders 2 7"
        ],
        "{groups}"
    );
    write(&tiered.cluster, "cut", 100, 100);
    tiered.restart_brokers(&[]);
    tiered.assert_whole("cut", 200);
    another_cluster_mounts_a_topic(&tiered);
    tiered.stop();
}

fn another_cluster_mounts_a_topic(tiered: &TieredCluster) {
    let options = Options {
        brokers: 1,
        ..options(&tiered.relay, &[AT_ONCE])
    };
    let mut other = tiered.cluster.start_another("tier-mount", options);
    let (operator, id) = (Operator::of(&other), tiered.topic_id("cut"));
    assert!(operator.run("tier list").stdout.contains(&id));
    let mount = format!("tier mount {id} --replication-factor 1");
    operator.chronik(&format!("{mount} --read-only --name seen"));
    assert_eq!(read(&other, "seen"), Vec::from_iter(0..200));
    let refused = Kcat::of(&other, "seen", DEADLINE).try_write("-p 0", "new\n");
    assert!(!refused.success, "{refused:?}");
    tiered.fill("cut", 200, 300);
    wait_for("the mount to follow", DEADLINE, || {
        let numbers = read(&other, "seen");
        holds(numbers == Vec::from_iter(0..300), numbers.len())
    });
    // This deletes no object.
    operator.chronik("topic delete seen --yes");

    operator.chronik(&format!("{mount} --take-over --yes"));
    write(&tiered.cluster, "cut", 9_000, 1);
    tiered.wait_for_failure("cut", "belongs to cluster");
    write(&other, "cut", 300, 100);
    assert_eq!(read(&other, "cut"), Vec::from_iter(0..400));
    operator.chronik("tier check");
    a_restore_leaves_a_topic_to_its_new_owner(tiered);
    other.assert_no_panic();
    other.stop();
}

fn a_restore_leaves_a_topic_to_its_new_owner(tiered: &TieredCluster) {
    let rest = tiered.cluster.rest();
    let id = rest.get("/v1/cluster").expect("an answer")["cluster_id"].take();
    wait_for("a backup with the topics", DEADLINE, || {
        let contents = rest.get("/v1/tier/contents")?;
        let mut backups = contents["backups"].as_array().into_iter().flatten();
        let has_topics = |backup: &Value| {
            backup["cluster_id"] == id && backup["topic_count"].as_u64() >= Some(3)
        };
        holds(backups.any(has_topics), &contents)
    });
    let options = Options {
        brokers: 1,
        ..options(&tiered.relay, &[])
    };
    let mut third = tiered.cluster.start_another("tier-third", options);
    let restore = format!(
        "tier restore --force --replication-factor 1 --cluster {} --yes",
        id.as_str().expect("a text")
    );
    assert_eq!(
        outcomes(Operator::of(&third).chronik(&restore)),
        ["cut read-only", "orders taken-over", "plain taken-over"]
    );
    third.stop();
}
