//! A move does not delete a log that has records which a recovery gave up.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::numbered::write;
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(90);

fn wait_for_kept_log(cluster: &Cluster) {
    wait_for("the kept log", DEADLINE, || {
        let answer = cluster.rest().get("/v1/recovery/kept-logs")?;
        holds(answer["logs"][0]["log_end_offset"] == 350, &answer)
    });
}

#[test]
fn a_move_waits_until_an_operator_has_deleted_a_kept_log() {
    let mut cluster = Cluster::start_with("kept-log-and-move", Options::one_controller());
    let operator = Operator::of(&cluster);
    cluster.rest().create_topic("orders", 1, 3, json!({}));
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    operator.chronik("topic alter-config orders --set min.insync.replicas=3");
    write(&cluster, "orders", 0, 300);
    operator.chronik("topic alter-config orders --set min.insync.replicas=2");
    cluster.stop_service("broker-1");
    write(&cluster, "orders", 300, 50);
    cluster.stop_service("broker-3");
    cluster.stop_service("broker-2");
    cluster.start_service("broker-1");
    wait_for("the plan", DEADLINE, || {
        let line = "partition recover --all --dry-run";
        let attempt = operator.run(line);
        holds(attempt.success, attempt.stderr)?;
        let plan = operator.chronik(line);
        holds(plan["partitions"][0]["end_offset"] == 300, &plan)
    });
    operator.chronik("partition recover --all --yes");
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    cluster.start_service("broker-2");
    wait_for_kept_log(&cluster);

    operator.chronik("partition reassign orders:0=2");
    let wait_for_replicas = |count: usize| {
        wait_for("the assignment", DEADLINE, || {
            let partition = cluster.rest().partition("orders", 0)?;
            holds(partition.replicas.len() == count, format!("{partition:?}"))
        });
    };
    wait_for_replicas(2);
    wait_for_kept_log(&cluster);
    operator.chronik("broker delete-kept-logs 2 --all --yes");
    wait_for_replicas(1);
    cluster.assert_no_panic();
    cluster.stop();
}
