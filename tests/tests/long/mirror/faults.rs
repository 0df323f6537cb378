//! Two clusters 60 ms apart, under load: kills on both sides, a cut link, then the failover and the way back of
//! docs/mirrors.md.

use std::net::TcpListener;
use std::time::Duration;

use chronik_tests::checker::network::{Effect, Network, Rule};
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::guide::Guide;
use chronik_tests::mirror::{
    Application, COMMITTED, DEADLINE, UNCOMMITTED, assert_group_continues, assert_same,
    assert_takes_transactions, assert_within, quick, read,
};
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

use super::{assert_catches_up, assert_read_only, kill_all, orders, run, start_all};

const ONE_WAY: Duration = Duration::from_millis(30);
/// Numbers of the network's rules.
const DISTANCE: usize = 0;
const OUTAGE: usize = 1;

/// Applications use a cluster's own listeners. The other cluster uses `remote`, which is a relay.
struct Site {
    cluster: Cluster,
    remote: String,
}

impl Site {
    fn new(name: &str, mut cluster: Cluster, network: &Network) -> Self {
        let relay = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let remote = relay.local_addr().expect("it is bound").to_string();
        let listener =
            cluster.add_one_port_listener("gateway-1", "remote", "protocol = 'PLAINTEXT'");
        network.relay(name, relay, listener.parse().expect("an address"));
        let advertised = json!([&remote, &cluster.kafka()[0]]);
        cluster.restart_with_config("gateway-1", |text| {
            format!("advertised-listeners = {advertised}\n{text}")
        });
        admit(&cluster, network);
        Self { cluster, remote }
    }
}

/// Relays refuse processes that they do not know.
fn admit(cluster: &Cluster, network: &Network) {
    let owners = cluster
        .services()
        .map(|one| (one.process.pid, one.name.clone()));
    network.owners().lock().extend(owners);
}

fn everywhere(effect: Effect) -> Vec<Rule> {
    vec![Rule {
        from: "*".to_owned(),
        to: "*".to_owned(),
        effect,
    }]
}

fn kill_each_role(cluster: &mut Cluster, network: &Network, writer: &mut Application) {
    let rest = cluster.rest();
    let leader = |partition| format!("broker-{}", rest.wait_for_leader("orders", partition));
    let controller = format!("controller-{}", rest.controller_leader(DEADLINE));
    for name in [leader(0), controller, "gateway-1".to_owned(), leader(1)] {
        cluster.kill_9(&name);
        if name != "gateway-1" {
            writer.wait_for_more(10);
        }
        cluster.start_service(&name);
        admit(cluster, network);
        cluster.wait_until_ready(&name, DEADLINE);
        run(cluster, "cluster health --wait 2m");
        writer.wait_for_more(10);
    }
}

fn copy_through_faults(east: &mut Cluster, west: &mut Cluster, network: &Network) {
    let mut writer = Application::start(east, &["write", &east.bootstrap(), "orders"]);
    writer.wait_for_more(10);
    kill_each_role(east, network, &mut writer);
    kill_each_role(west, network, &mut writer);
    for effect in [Effect::Cut, Effect::Reset] {
        run(west, "mirror wait standby");
        network.impose(OUTAGE, everywhere(effect));
        writer.wait_for_more(20);
        west.expect_metrics(
            "broker",
            "mirror_lag_seconds > 5; mirror_last_contact_seconds > 5",
        );
        assert!(!read(&orders(west), COMMITTED).is_empty());
        wait_quietly_for("health to report the mirror", DEADLINE, || {
            let health = west.rest().get("/v1/cluster/health")?;
            let is_reported = health["problems"][0]["kind"] == "mirrors-stalled";
            holds(is_reported && health["healthy"] == false, &health)
        });
        network.lift(OUTAGE);
        run(west, "cluster health --wait 2m");
    }
    writer.stop_after(0);
    assert_catches_up(east, west);
}

fn wait_for_group(east: &Cluster, west: &Cluster) {
    let offsets = |cluster: &Cluster| {
        let group = cluster.rest().get("/v1/groups/billing");
        group.map(|group| [0, 1, 2].map(|at| group["partitions"][at]["offset"].as_i64()))
    };
    wait_quietly_for("the group's offsets to be copied", DEADLINE, || {
        let (original, copy) = (offsets(east)?, offsets(west)?);
        holds(original == copy, format!("{copy:?}, not {original:?}"))
    });
}

/// The source is lost with an open transaction, and with records that never cross the link.
fn fail_over(east: &mut Cluster, west: &Cluster, network: &Network, guide: &Guide) {
    let mut holder = Application::start(east, &["hold", &east.bootstrap(), "orders"]);
    holder.wait_for_total(1);
    assert_catches_up(east, west);
    let copied = [UNCOMMITTED, COMMITTED].map(|isolation| read(&orders(west), isolation));
    network.impose(OUTAGE, everywhere(Effect::Cut));
    holder.stop_after(1);
    orders(east).write("-p 1", "only-in-east\n");
    kill_all(east);

    let report = guide.run("Fail over");
    assert!(
        report.contains("missing") && report.contains("abort"),
        "{report}"
    );
    // What waited behind the cut arrives only now.
    network.lift(OUTAGE);
    start_all(east);
    admit(east, network);
    assert!(copied == [UNCOMMITTED, COMMITTED].map(|isolation| read(&orders(west), isolation)));
    assert_takes_transactions(west);
    assert_within(&copied[1], &read(&orders(west), COMMITTED));
}

#[test]
fn a_distant_copy_survives_kills_and_a_cut_then_takes_over_and_hands_back() {
    let network = Network::new();
    network.impose(DISTANCE, everywhere(Effect::Delay(ONE_WAY)));
    let east = Cluster::start_with("faults-east", quick(Options::default()));
    let west = east.start_another("faults-west", quick(Options::default()));
    let (east, west) = (
        Site::new("east", east, &network),
        Site::new("west", west, &network),
    );
    let guide = Guide::open("mirrors.md", &east.cluster)
        .with_profile("east", &east.cluster)
        .with_profile("west", &west.cluster)
        .with("EAST", &east.remote)
        .with("WEST", &west.remote);
    let create = format!("mirror create standby --source {} --topics *", east.remote);
    let (mut east, mut west) = (east.cluster, west.cluster);
    east.rest().create_topic("orders", 3, 3, json!({}));
    east.wait_until_spread();
    run(&west, &create);
    copy_through_faults(&mut east, &mut west, &network);

    // After the kills, the group commits leader epochs that mean nothing in the other cluster.
    let mut seen = Application::start(&east, &["read", &east.bootstrap(), "orders", "billing"])
        .stop_after(100);
    wait_for_group(&east, &west);
    fail_over(&mut east, &west, &network, &guide);
    seen.extend(
        Application::start(&west, &["read", &west.bootstrap(), "orders", "billing"]).stop_after(10),
    );

    guide.run("Fail back");
    assert!(
        std::fs::read_to_string(east.file("of-east/orders.jsonl"))
            .unwrap()
            .contains("only-in-east")
    );
    assert_same(&orders(&west), &orders(&east));
    assert_read_only(&west);
    assert_takes_transactions(&east);
    assert_group_continues(&east, &seen);
    assert_catches_up(&east, &west);
    assert_eq!(
        Operator::of(&east).chronik("mirror describe standby")["state"],
        "stopped"
    );
    for cluster in [west, east] {
        cluster.assert_controllers_agree();
        cluster.assert_no_panic();
    }
}
