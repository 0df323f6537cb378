//! Runs the programs of docs/connect.md, and the commands of docs/production.md, as they are printed.

use std::fs;
use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::guide::Guide;
use chronik_tests::tools::{cached, client_source, kafka_tool, run_ok};

const DEADLINE: Duration = Duration::from_secs(180);

/// All programs use one group. So each prints only its own record, if the one before it has committed its offset.
#[test]
fn the_example_of_each_language_writes_reads_and_commits() {
    let options = Options::one_controller().with_setting(
        "CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS",
        0,
    );
    let mut cluster = Cluster::start_with("connect", options);
    let guide = Guide::open("connect.md", &cluster);
    guide.run("Connect an application");

    let folder = tempfile::tempdir().unwrap();
    for name in ["go.mod", "go.sum"] {
        fs::copy(
            client_source("franz-go").join(name),
            folder.path().join(name),
        )
        .unwrap();
    }
    let java = kafka_tool("Orders.java", &[]);
    let mut python = Command::new(cached("python/bin/python"));
    python.arg("orders.py");
    let mut go = Command::new("go");
    // With the flag of the clients' build, their compiled dependencies are reused.
    go.args(["run", "-trimpath", "orders.go"]);
    let mut node = Command::new("node");
    node.arg("orders.js")
        .env("NODE_PATH", cached("kafkajs/node_modules"));

    for (heading, language, file, mut program) in [
        ("Node.js", "js", "orders.js", node),
        ("Java", "java", "Orders.java", java),
        ("Python", "python", "orders.py", python),
        ("Go", "go", "orders.go", go),
    ] {
        fs::write(folder.path().join(file), guide.blocks(heading, language)[0]).unwrap();
        program
            .current_dir(folder.path())
            .env("KAFKA", cluster.bootstrap());
        let output = run_ok(&mut program, "", DEADLINE);
        let records = Vec::from_iter(output.lines().filter(|line| line.starts_with("customer-")));
        assert_eq!(records, [format!("customer-1: hello from {heading}")]);
    }
    cluster.stop();
}

#[test]
fn the_user_for_a_secured_cluster_may_do_what_the_examples_do() {
    let options = Options::secure().with_setting(
        "CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS",
        0,
    );
    let mut cluster = Cluster::start_with("connect-secured", options);
    let heading = "Connect to a secured cluster";
    let guide = Guide::open("connect.md", &cluster).with("KAFKA", &cluster.bootstrap());
    guide.run(heading);
    let for_librdkafka = guide.blocks(heading, "properties")[1];
    fs::write(cluster.file("billing.conf"), for_librdkafka).unwrap();
    fs::copy(cluster.ca_file(), cluster.file("ca.crt")).unwrap();
    let read = guide.run_script(
        r#"echo hello | kcat -F billing.conf -b "$KAFKA" -t orders -P
        kcat -F billing.conf -b "$KAFKA" -X auto.offset.reset=earliest -c 1 -G billing orders"#,
    );
    assert_eq!(read, "hello\n");
    cluster.stop();
}

#[test]
fn the_commands_of_the_checklist_for_production_work() {
    let mut cluster = Cluster::start_with("production", Options::one_controller());
    let checklist = Guide::open("production.md", &cluster);
    checklist.run("3. Topics");
    checklist.run("5. Backups");
    // The second block runs the doctor, which judges the disk and the clock of this machine.
    checklist.run_script("chronik cluster health --wait");
    checklist.run_script(checklist.blocks("6. Rehearse", "sh")[0]);
    cluster.stop();
}
