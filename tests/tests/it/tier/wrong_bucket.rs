//! One broker has another `bucket.url` than the cluster.

use std::fs;
use std::process::Command;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::tools::run_ok;

use super::*;

#[test]
fn no_record_leaves_the_disks_for_another_bucket() {
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let [own, other] = ["own", "other"].map(|name| folder.path().join(name));
    let url = |path: &std::path::Path| {
        fs::create_dir(path).expect("the folder is writable");
        format!("file://{}", path.display())
    };
    let (own_url, other_url) = (url(&own), url(&other));
    let quick = [AT_ONCE, ("CHRONIK_BROKER_TIER__CHECK_INTERVAL_MS", "50")];
    let mut options = Options::one_controller().with_settings("", &quick);
    options.environment.extend(bucket_setting("URL", &own_url));
    let mut cluster = Cluster::start_with("tier-wrong-bucket", options);
    let (rest, operator) = (cluster.rest(), Operator::of(&cluster));
    let configs = json!({"remote.storage.enable": "true", "local.retention.ms": "1"});
    rest.create_topic("strayed", 1, 3, configs);
    rest.wait_until_healthy("strayed", DEADLINE);
    let wait_until = |what: &str, is_wanted: &dyn Fn(&Value) -> bool| {
        wait_for(what, DEADLINE, || {
            let state = rest.get("/v1/tier?topic=strayed")?["topics"][0]["partitions"][0].take();
            holds(is_wanted(&state), &state)
        });
    };
    let preferred = rest
        .partition("strayed", 0)
        .expect("the partition")
        .replicas[0];
    let broker = format!("broker-{preferred}");
    cluster.kill_9(&broker);
    cluster.start_service_with(&broker, &[("CHRONIK_BROKER_BUCKET__URL", &other_url)]);
    let leads = || {
        let leader = rest.partition("strayed", 0)?.leader;
        holds(leader == Some(preferred), format!("{leader:?}"))
    };
    cluster.wait_until_ready(&broker, DEADLINE);
    wait_for("the preferred leader", DEADLINE, leads);

    // Under another leader, these records would be uploaded.
    write(&cluster, "strayed", 0, 100);
    let cause = format!("{other_url} lacks this cluster's heartbeat");
    wait_until("a failure", &|state| {
        state["failure"]
            .as_str()
            .is_some_and(|why| why.contains(&cause))
    });
    assert!(!operator.run("cluster health").success);
    assert_eq!(fs::read_dir(&other).expect("the folder").count(), 0);

    // A copy of the bucket has the heartbeat. The other replicas do not find the upload, and keep their records.
    let mut copy = Command::new("cp");
    run_ok(
        copy.arg("--archive")
            .arg(own.join("heartbeats"))
            .arg(&other),
        "",
        DEADLINE,
    );
    wait_until("an upload", &|state| state["local_start_offset"] == 100);
    cluster.kill_9(&broker);
    write(&cluster, "strayed", 100, 100);
    wait_until("both uploads", &|state| state["local_start_offset"] == 200);
    cluster.start_service(&broker);
    cluster.wait_until_ready(&broker, DEADLINE);
    wait_for("the preferred leader", DEADLINE, leads);
    assert_eq!(read(&cluster, "strayed"), Vec::from_iter(0..200));
    operator.chronik("tier check");
    cluster.stop();
}
