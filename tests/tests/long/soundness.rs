//! Members that send heartbeats but do not work: placement avoids them, and health reports them.

use std::time::Duration;

use chronik_tests::checker::fleet::{Fleet, Shape};
use chronik_tests::checker::network::{Effect, Rule};
use chronik_tests::cluster::{Cluster, EAGER_BALANCER, ONLY_HEALING, Options, SMALL_RESERVE};
use chronik_tests::operator::Operator;
use chronik_tests::ports::Ports;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(120);

/// An eager balancer that only heals, and the partition `orders-0` on brokers 1 to 3.
fn start(name: &str, options: Options) -> Cluster {
    let settings = Vec::from_iter(
        EAGER_BALANCER
            .into_iter()
            .filter(|(setting, _)| *setting != ONLY_HEALING.0),
    );
    let cluster = Cluster::start_with(name, options.with_settings("", &settings));
    let body = json!({"name": "orders", "assignments": [[1, 2, 3]]});
    cluster.rest().create_topic_in_the_end(&body, DEADLINE);
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    cluster
}

fn wait_for_output(cluster: &Cluster, command: &str, part: &str) {
    wait_for(part, DEADLINE, || {
        let shown = Operator::of(cluster).run(command).stdout;
        holds(shown.contains(part), shown)
    });
}

#[test]
fn a_broker_whose_folder_has_vanished_is_replaced_by_one_that_is_reachable() {
    let options = Options {
        brokers: 5,
        ..Options::one_controller()
    };
    let (mut cluster, mut ports) = (start("vanished", options), Ports::default());
    cluster.stop_service("broker-4");
    cluster.start_service_with(
        "broker-4",
        &[("CHRONIK_BROKER_RPC_ADVERTISED", &ports.pick())],
    );
    wait_for_output(&cluster, "balancer status", "`rpc-advertised`");

    std::fs::rename(cluster.data_dir().join("broker-2"), cluster.file("away")).unwrap();
    wait_for("/readyz to name the cause", DEADLINE, || {
        let reply = cluster.http("broker-2").exchange("GET /readyz", &[], None);
        holds(
            reply.status == 503 && reply.text.contains("vanished"),
            reply.text,
        )
    });
    wait_for_output(&cluster, "balancer status", "its folder has vanished");
    // The broker then stops, because it cannot delete its former replica.
    let rest = cluster.rest();
    wait_for("the replacement", DEADLINE, || {
        let partition = rest.partition("orders", 0)?;
        let is_healed = partition.replicas == [1, 5, 3] && partition.is_healthy();
        holds(is_healed, format!("{partition:?}"))
    });
    rest.create_topic("new", 10, 1, json!({}));
    for partition in rest.wait_until_healthy("new", DEADLINE) {
        assert!(![2, 4].contains(&partition.replicas[0]), "{partition:?}");
    }
    cluster.assert_no_panic();
}

#[test]
fn a_scale_down_is_refused_if_the_other_brokers_have_no_room() {
    let options = Options {
        brokers: 4,
        ..Options::one_controller()
    };
    let mut cluster = start("no-room", options);
    let operator = Operator::of(&cluster);
    operator.chronik("balancer set --mode off");
    let body = json!({"name": "last", "assignments": [[4, 1, 2]]});
    cluster.rest().create_topic_in_the_end(&body, DEADLINE);
    cluster.stop_service("broker-3");
    cluster.start_service_with("broker-3", &[(SMALL_RESERVE.0, &(1_u64 << 60).to_string())]);
    wait_for_output(&cluster, "cluster health", "which refuse records: broker 3");
    wait_for("a sample of the full disk", DEADLINE, || {
        let stats = cluster.rest().text("/v1/stats")?;
        holds(stats.contains(&(1_u64 << 60).to_string()), stats)
    });
    operator.assert_fails("cluster scale prepare --brokers 3", "no room for");
    assert_eq!(operator.chronik("broker drain-status 4")["drain"], "none");
    cluster.assert_no_panic();
}

#[test]
fn a_gateway_that_reaches_no_broker_is_not_healthy() {
    let folder = TempDir::with_prefix("chronik-test-cut-off-").unwrap();
    let shape = Shape {
        brokers: 3,
        gateways: 1,
        ..Shape::default()
    };
    let fleet = Fleet::start(folder.path(), &shape);
    fleet.rest().create_topic("orders", 3, 3, json!({}));
    let wait_for_health = |is_healthy: bool, part: &str| {
        wait_for("the verdict of health", DEADLINE, || {
            let health = fleet.rest().get("/v1/cluster/health")?;
            let text = health.to_string();
            holds(health["healthy"] == is_healthy && text.contains(part), text)
        });
    };
    wait_for_health(true, "");
    let cut = fleet.names("broker").into_iter().map(|to| Rule {
        from: "gateway-1".to_owned(),
        to,
        effect: Effect::Cut,
    });
    fleet.network().impose(0, cut.collect());
    wait_for_health(false, "gateways-cut-off");
    fleet.network().lift(0);
    wait_for_health(true, "");
}
