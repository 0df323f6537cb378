//! The balancer gives a new broker its share, replaces a dead one, and pins leaders to a rack, while a client writes.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, EAGER_BALANCER, Options};
use chronik_tests::ledger::RunningProducer;
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
/// Each has four partitions of three replicas.
const TOPICS: [&str; 2] = ["orders", "__consumer_offsets"];

/// Waits until brokers 1 to 4 have these numbers of replicas in sync, and if given of leaders.
fn wait_for_counts(
    cluster: &Cluster,
    topics: &[&str],
    replicas: [usize; 4],
    leaders: Option<[usize; 4]>,
) {
    let rest = cluster.rest();
    for topic in topics {
        wait_for(
            &format!("{topic} at {replicas:?}, led by {leaders:?}"),
            DEADLINE,
            || {
                let all = rest.partitions(topic)?;
                let held = [1, 2, 3, 4]
                    .map(|id| all.iter().filter(|one| one.replicas.contains(&id)).count());
                let led =
                    [1, 2, 3, 4].map(|id| all.iter().filter(|one| one.leader == Some(id)).count());
                let is_placed = held == replicas && leaders.is_none_or(|leaders| leaders == led);
                holds(
                    is_placed && all.iter().all(|one| one.is_healthy()),
                    format!("{all:?}"),
                )
            },
        );
    }
}

fn wait_for_output(operator: &Operator, command: &str, parts: &[&str]) {
    wait_for(command, DEADLINE, || {
        let finished = operator.run(command);
        holds(
            parts.iter().all(|part| finished.stdout.contains(part)),
            format!("{finished:?}"),
        )
    });
}

/// Broker 4 is neither running nor registered.
fn three_brokers() -> Cluster {
    let options = Options {
        brokers: 4,
        ..Options::default()
    };
    let mut cluster = Cluster::start_with("balancer", options.with_settings("", &EAGER_BALANCER));
    let (operator, rest) = (Operator::of(&cluster), cluster.rest());
    cluster.stop_service("broker-4");
    wait_for_output(
        &operator,
        "balancer status",
        &["full", "chronik broker unregister 4"],
    );
    operator.chronik("broker unregister 4 --yes");
    for name in TOPICS {
        rest.create_topic_in_the_end(
            &json!({"name": name, "partition_count": 4, "replication_factor": 3}),
            DEADLINE,
        );
    }
    rest.create_topic_in_the_end(
        &json!({"name": "placed", "assignments": [[2], [2], [2], [2]]}),
        DEADLINE,
    );
    cluster
}

#[test]
fn a_new_broker_gets_its_share_and_a_dead_one_is_replaced_without_a_command() {
    let mut cluster = three_brokers();
    let operator = Operator::of(&cluster);
    let arguments = chronik_tests::tools::words(
        "-partitions 4 -until-told -records 3000000 -rate 3000 -timeout 900s",
    );
    let producer = RunningProducer::start(&cluster, "orders", &arguments);
    producer.wait_until_acked(1_000, DEADLINE);

    cluster.start_service("broker-4");
    wait_for_counts(&cluster, &TOPICS, [3; 4], Some([1; 4]));
    wait_for_counts(&cluster, &["placed"], [0, 4, 0, 0], None);
    wait_for_output(&operator, "balancer status", &["excluded topics  placed\n"]);
    operator.chronik("balancer include placed");
    wait_for_counts(&cluster, &["placed"], [1; 4], None);

    cluster.kill_9("broker-2");
    wait_for_counts(&cluster, &TOPICS, [4, 0, 4, 4], None);
    wait_for_output(
        &operator,
        "balancer status",
        &["placed-", "no leader with a majority"],
    );
    wait_for_output(
        &operator,
        "cluster health",
        &["not being replaced (see `chronik balancer status`): broker 2"],
    );
    cluster.expect_metrics(
        "controller",
        "chronik_controller_balancer_moves_total{task=heal} > 0; chronik_controller_balancer_mode{mode=full} > 0;
         chronik_controller_balancer_obstacles{task=heal} > 0; chronik_controller_balancer_plan_duration_seconds > 0",
    );

    cluster.stop_service("broker-4");
    wait_for_output(&operator, "balancer status", &["more than a third"]);
    cluster.expect_metrics("controller", "chronik_controller_balancer_paused > 0");

    cluster.start_service_with("broker-4", &[("CHRONIK_BROKER_RACK", "east")]);
    operator.chronik("balancer set --mode heal --leader-racks east,west");
    wait_for_counts(&cluster, &TOPICS, [4, 0, 4, 4], Some([0, 0, 0, 4]));
    let produced = producer.finish(DEADLINE);
    produced.assert_at_least_acked(1_000);
    produced.verify(&cluster);

    let events = [
        "to spread replicas evenly",
        "to replace a broker that is down",
        "no longer excluded",
        "mode is now heal",
    ];
    wait_for_output(&operator, "events --limit 1000", &events);
    operator.assert_fails("balancer exclude absent", "absent");
    operator.assert_fails("balancer set --leader-racks east,east", "different names");
    assert_eq!(
        operator.chronik("balancer set --leader-racks=")["leader_racks"],
        json!([])
    );
    cluster.assert_no_panic();
    cluster.assert_controllers_agree();
}
