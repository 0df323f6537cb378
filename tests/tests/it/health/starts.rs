//! What probes and scripts can rely on while services start.

use std::fs::File;
use std::process::Command;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::numbered::write;
use chronik_tests::rest::Rest;
use chronik_tests::tools::run_ok;
use chronik_tests::wait::wait_for;
use reqwest::Method;

use super::{DEADLINE, create};

#[test]
fn a_broker_answers_probes_while_it_recovers() {
    let mut cluster = Cluster::start_with("probes", Options::smallest());
    cluster.kill_9("broker-1");
    // Recovery begins by opening this file. As a pipe, it blocks until it has a reader.
    let lock = cluster.data_dir().join("broker-1/storage/lock");
    std::fs::remove_file(&lock).expect("the file is there");
    run_ok(Command::new("mkfifo").arg(&lock), "", DEADLINE);
    cluster.start_service("broker-1");
    let http = Rest::new(vec![cluster.service("broker-1").http.clone()]);
    assert_eq!(
        wait_for("/healthz", DEADLINE, || http.text("/healthz")),
        "ok\n"
    );
    let ready = http.ask(Method::GET, "/readyz", None).expect("it answers");
    assert_eq!(ready.status, 503);

    let _reader = File::open(&lock).expect("the pipe is there");
    cluster.wait_until_ready("broker-1", DEADLINE);
    assert_eq!(
        cluster.metric("broker-1", "chronik_broker_replicas"),
        Ok(0.0)
    );
    cluster.stop();
}

#[test]
fn after_a_crash_the_local_cluster_is_ready_when_partitions_have_leaders() {
    let mut cluster = Cluster::start_with("ready", Options::one_controller());
    create(&cluster, "orders", &[1, 2, 3]);
    write(&cluster, "orders", 0, 10);
    let partition =
        |cluster: &Cluster| cluster.rest().partition("orders", 0).expect("REST answers");
    let before = partition(&cluster);
    cluster.kill_9_everything();
    cluster.launch();
    let after = partition(&cluster);
    assert!(
        after.leader.is_some() && after.leader_epoch > before.leader_epoch,
        "{after:?}"
    );
    assert_eq!(Kcat::of(&cluster, "orders", DEADLINE).offset_at(-1), Ok(10));
}
