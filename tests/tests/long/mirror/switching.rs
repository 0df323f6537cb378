//! Crashes in the middle of a promotion, a failover and a reversal.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::mirror::sync::send;
use chronik_tests::mirror::{Application, DEADLINE, assert_takes_transactions};
use chronik_tests::numbered;
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::run_ok;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{
    assert_catches_up, assert_read_only, crash, create_mirror, create_topic, kill_all, orders,
    reverse, run, start_pair, wait_until_shown,
};

const TOPIC_COUNT: usize = 2000;
const PATIENTLY: &str = "--yes --timeout-ms 150000";

fn begin(cluster: &Cluster, line: &str) -> InteractiveProcess {
    let mut command = Operator::of(cluster).command(&format!("{line} {PATIENTLY}"));
    InteractiveProcess::spawn(line, &mut command, &cluster.file("switch.log"))
}

#[test]
fn thousands_of_topics_are_reversed_and_then_promoted_through_a_crash() {
    let (mut east, west) = start_pair("thousands", Options::smallest());
    let rest = east.rest();
    for number in 1..TOPIC_COUNT {
        let topic =
            json!({"name": format!("topic-{number}"), "partition_count": 1, "timeout_ms": 0});
        rest.create_topic_in_the_end(&topic, DEADLINE);
    }
    east.wait_until_spread();
    numbered::write(&east, "topic-1999", 0, 1);
    create_mirror(&east, &west, "--topics *");
    wait_until_shown(&west, "mirror list", &format!("active {TOPIC_COUNT}"));
    run(&west, "mirror wait standby");
    let done = format!("writable here now: {TOPIC_COUNT} topics");
    assert!(run(&west, &format!("{} {PATIENTLY}", reverse(&east, &west))).contains(&done));
    numbered::write(&west, "topic-1999", 1, 1);

    let promotion = begin(&east, "mirror promote standby");
    wait_for("the decision", DEADLINE, || {
        let list = rest.get("/v1/mirrors/standby/topics?topic=orders")?;
        holds(list["topics"][0]["state"] != "copying", list)
    });
    crash(&mut east);
    assert_eq!(promotion.finish(DEADLINE).last(), Some(&done));
    wait_until_shown(
        &east,
        "mirror describe standby",
        &format!("{TOPIC_COUNT} switched"),
    );
    numbered::write(&east, "topic-1999", 2, 1);
    assert_eq!(numbered::read(&east, "topic-1999"), [0, 1, 2]);
    east.assert_no_panic();
}

#[test]
fn a_failover_that_a_crash_interrupts_completes_by_itself() {
    let (mut east, mut west) = start_pair("halfway", Options::one_controller());
    run(&east, "topic add-partitions orders --total 3");
    east.wait_until_spread();
    assert_takes_transactions(&east);
    let mut holder = Application::start(&east, &["hold", &east.bootstrap(), "orders"]);
    holder.wait_for_total(1);
    create_mirror(&east, &west, "--topics * --replication-factor 1");
    assert_catches_up(&east, &west);
    kill_all(&mut east);

    // The partition with the open transaction cannot stop yet.
    west.kill_9(&format!(
        "broker-{}",
        west.rest().wait_for_leader("orders", 0)
    ));
    Operator::of(&west).assert_fails(
        "mirror failover standby --yes --timeout-ms 1000",
        "take no writes yet",
    );
    wait_until_shown(&west, "mirror describe standby", "2 switched");
    crash(&mut west);
    wait_until_shown(&west, "mirror topics standby", "orders stopped");
    assert_takes_transactions(&west);
    assert!(!orders(&west).read("").contains("held"));
    run(&west, "mirror failover standby --yes");
    west.assert_no_panic();
}

#[test]
fn an_interrupted_reversal_is_writable_nowhere_and_can_be_repeated() {
    let (mut east, mut west) = start_pair("reversal", Options::smallest());
    assert_takes_transactions(&east);
    create_mirror(&east, &west, "--topics *");
    // The reversal waits for this transaction.
    let mut holder = Application::start(&east, &["hold", &east.bootstrap(), "orders"]);
    holder.wait_for_total(1);
    // As if it had begun just before the source became read-only. An older one would prevent that.
    assert_catches_up(&east, &west);
    let hold = json!({
        "mirror": {"name": "standby", "source": west.kafka(), "topics": ["*"]},
        "source_cluster_id": west.rest().get("/v1/cluster").unwrap()["cluster_id"],
        "topic_ids": [east.rest().get("/v1/topics/orders").unwrap()["topic_id"]],
        "hold_only": true,
    });
    send(&east, "POST /v1/mirror-reversals", hold, 200, "done");
    let line = reverse(&east, &west);
    let reversal = begin(&west, &line);
    wait_until_shown(&east, "mirror topics standby --partitions", "orders 0 held");
    kill_all(&mut east);
    drop(reversal);
    for cluster in [&mut east, &mut west] {
        crash(cluster);
        assert_read_only(cluster);
    }
    holder.stop_after(1);
    for _ in 0..2 {
        run(&west, &format!("{line} {PATIENTLY}"));
    }
    assert!(orders(&west).read("").contains("held"));
    assert_read_only(&east);
    assert_takes_transactions(&west);
    assert_catches_up(&west, &east);
}

#[test]
fn secured_clusters_are_reversed_with_a_login_for_each() {
    let mut east = Cluster::start_with("logins-east", Options::secure());
    let mut west = east.start_another("logins-west", Options::secure());
    let (of_east, of_west) = (east.data_dir(), west.data_dir());
    for (cluster, other) in [
        (&mut east, of_west.display()),
        (&mut west, of_east.display()),
    ] {
        let table = format!(
            "[mirror-credentials.other]\nprotocol = 'SASL_SSL'\nca-file = '{other}/certs/ca.crt'\n\
             sources = ['127.0.0.1']\nusername = 'admin'\npassword-file = '{other}/admin.password'\n"
        );
        for service in ["controller-1", "broker-1"] {
            cluster.restart_with_config(service, |text| text + &table);
        }
        run(cluster, "cluster health --wait 2m");
    }
    create_topic(&east, "orders", 1);
    numbered::write(&east, "orders", 0, 2);
    create_mirror(&east, &west, "--topics * --credentials other");

    let (profile, new) = (of_east.join("profile.toml"), west.bootstrap());
    let line =
        format!("mirror reverse standby --new-source {new} --new-credentials other {PATIENTLY}");
    let operator = Operator::of(&west);
    let mut command = operator.command(&line);
    // The variable overrides the password of this cluster's profile, but not that of the source's.
    command.env("CHRONIK_PASSWORD", west.admin().password);
    run_ok(command.arg("--source-profile").arg(profile), "", DEADLINE);
    numbered::write(&west, "orders", 2, 2);
    assert_catches_up(&west, &east);
}
