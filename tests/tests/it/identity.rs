//! Services of two clusters never work together, whatever their addresses lead to.

use std::fs;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);
const TOPIC: &str = "orders";
const LEADS_ELSEWHERE: &str = "an address leads to another cluster";

/// Waits for a log line that has all of `texts`.
fn wait_for_line(cluster: &Cluster, service: &str, texts: &[&str]) {
    wait_for(&format!("{service} to log {texts:?}"), DEADLINE, || {
        let has_all = |line: &str| texts.iter().all(|text| line.contains(text));
        holds(cluster.log(service).lines().any(has_all), "no such line")
    });
}

fn create_topic(cluster: &Cluster, replicas: u32) -> Kcat {
    cluster.rest().create_topic(TOPIC, 1, replicas, json!({}));
    cluster.rest().wait_until_healthy(TOPIC, DEADLINE);
    Kcat::of(cluster, TOPIC, DEADLINE)
}

/// Stops `service` in both clusters, and starts theirs on the address of ours, which is returned.
fn reuse_address(ours: &mut Cluster, theirs: &mut Cluster, service: &str, setting: &str) -> String {
    let config = fs::read_to_string(&ours.service(service).config).expect("its configuration");
    let address = config
        .lines()
        .find_map(|line| line.strip_prefix("rpc-listen = "));
    let address = address.expect("rpc-listen is set").trim_matches('"');
    ours.kill_9(service);
    theirs.kill_9(service);
    theirs.start_service_with(service, &[(setting, address)]);
    wait_for_line(
        theirs,
        service,
        &["WARN", "refused a call from another cluster"],
    );
    address.to_owned()
}

#[test]
fn a_broker_on_the_address_of_another_cluster_gets_none_of_its_records() {
    let mut ours = Cluster::start_with("identity-ours", Options::one_controller());
    let mut theirs = ours.start_another("identity-theirs", Options::one_controller());
    let (our_topic, their_topic) = (create_topic(&ours, 3), create_topic(&theirs, 3));
    our_topic.write("-X acks=all", "our first\n");
    their_topic.write("-X acks=all", "their only\n");

    let address = reuse_address(
        &mut ours,
        &mut theirs,
        "broker-3",
        "CHRONIK_BROKER_RPC_LISTEN",
    );
    our_topic.write("-X enable.idempotence=true", "our second\n");
    wait_for_line(&ours, "gateway-1", &["WARN", LEADS_ELSEWHERE, &address]);
    wait_for_line(&ours, "broker-1", &["WARN", "belongs to cluster", &address]);

    theirs.crash_and_restart("broker-3", DEADLINE);
    ours.start_service("broker-3");
    for cluster in [&ours, &theirs] {
        cluster.rest().wait_until_healthy(TOPIC, DEADLINE);
        cluster.assert_sound();
    }
    assert_eq!(our_topic.read("-o beginning"), "our first\nour second\n");
    assert_eq!(their_topic.read("-o beginning"), "their only\n");
}

#[test]
fn a_controller_of_another_cluster_counts_as_down() {
    let options = Options {
        brokers: 1,
        ..Options::default()
    };
    let mut ours = Cluster::start_with("identity-our-controllers", options.clone());
    let mut theirs = ours.start_another("identity-their-controllers", options);
    theirs.assert_controllers_agree();
    reuse_address(
        &mut ours,
        &mut theirs,
        "controller-3",
        "CHRONIK_CONTROLLER_RPC_LISTEN",
    );
    let health = ours.rest().get("/v1/cluster/health").unwrap().to_string();
    assert!(
        health.contains("controllers that do not answer"),
        "{health}"
    );

    theirs.crash_and_restart("controller-3", DEADLINE);
    ours.start_service("controller-3");
    ours.assert_controllers_agree();
    theirs.assert_controllers_agree();
}

#[test]
fn controllers_founded_again_with_the_same_cluster_id_get_no_broker_that_has_data() {
    let mut cluster = Cluster::start_with("identity-founded-again", Options::smallest());
    let described = cluster.rest().get("/v1/cluster").unwrap();
    let cluster_id = described["cluster_id"].as_str().unwrap();
    let topic = create_topic(&cluster, 1);
    topic.write("-X acks=all", "before\n");
    let (folder, aside) = (
        cluster.data_dir().join("controller-1"),
        cluster.file("aside"),
    );
    cluster.stop_service("broker-1");
    cluster.kill_9("controller-1");
    fs::rename(&folder, &aside).unwrap();
    cluster.start_service_with(
        "controller-1",
        &[("CHRONIK_CONTROLLER_CLUSTER_ID", cluster_id)],
    );
    cluster.start_service("broker-1");
    wait_for_line(
        &cluster,
        "broker-1",
        &[
            "ERROR",
            "the controllers belong to another cluster",
            "restore a backup",
        ],
    );
    assert!(cluster.rest().get("/v1/brokers/1").is_err());

    cluster.kill_9("controller-1");
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(&aside, &folder).unwrap();
    cluster.start_service("controller-1");
    cluster.rest().wait_until_healthy(TOPIC, DEADLINE);
    topic.write("-X enable.idempotence=true", "after\n");
    assert_eq!(topic.read("-o beginning"), "before\nafter\n");
}

#[test]
fn a_name_that_does_not_resolve_is_logged_with_the_reason() {
    // The resolver rejects the empty label without asking a name server.
    const NAME: &str = "broker..invalid:9093";
    let options = Options {
        brokers: 2,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("identity-names", options);
    create_topic(&cluster, 2);
    cluster.kill_9("broker-2");
    cluster.start_service_with("broker-2", &[("CHRONIK_BROKER_RPC_ADVERTISED", NAME)]);
    for service in ["gateway-1", "broker-1"] {
        wait_for_line(
            &cluster,
            service,
            &["WARN", "cannot resolve the name", NAME, "failed to lookup"],
        );
    }
    cluster.assert_sound();
}
