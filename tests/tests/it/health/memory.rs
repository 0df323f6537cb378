//! Health names the memory pools in which work is stuck, and their processes.

use chronik_tests::checker::stall::{LOG_THREAD, Stall};
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{DEADLINE, wait_for_health};

const OF_BROKER: &str = "`produce` of broker 1 (";
const OF_GATEWAY: &str = "`requests` of gateway ";
const PATIENT: &str = "-X acks=0 -X message.max.bytes=50000000 -X request.timeout.ms=280000 -X socket.timeout.ms=290000";

#[test]
fn pools_that_a_hanging_disk_fills_are_named_until_it_works_again() {
    let options = Options {
        controllers: 3,
        ..Options::smallest()
    };
    let mut cluster = Cluster::start_with("stalled-pools", options.with_least_budgets());
    let rest = cluster.rest();
    rest.create_topic("large", 1, 1, json!({"max.message.bytes": "50000000"}));
    rest.wait_until_healthy("large", DEADLINE);
    let (kcat, file) = (
        Kcat::of(&cluster, "large", DEADLINE * 3),
        cluster.file("record"),
    );
    // Too large for the `log` pool to carry it while its partition is stalled.
    std::fs::write(&file, vec![b'x'; 26_000_000]).unwrap();

    std::thread::scope(|scope| {
        let pid = cluster.service("broker-1").process.pid;
        let _stall = Stall::begin(pid, LOG_THREAD).expect("the thread can be stopped");
        // The first records fill the pools, and the last one waits.
        for _ in 0..4 {
            scope.spawn(|| kcat.write(&format!("{PATIENT} {}", file.display()), ""));
        }
        wait_for_health(
            &cluster,
            false,
            &[OF_BROKER, OF_GATEWAY, "check the brokers' disks"],
        );
        // Only the leading controller gets the gateway's heartbeats.
        for controller in rest.each(DEADLINE) {
            wait_for("each controller to name both pools", DEADLINE, || {
                let health = controller.get("/v1/cluster/health")?;
                let mut problems = health["problems"].as_array().into_iter().flatten();
                let found = problems.find(|one| one["kind"] == "memory-pools-stalled");
                let detail = found
                    .and_then(|one| one["detail"].as_str())
                    .unwrap_or_default();
                holds(
                    detail.contains(OF_BROKER) && detail.contains(OF_GATEWAY),
                    &health,
                )
            });
        }
        for (command, part) in [
            ("doctor", "Repair other problems first"),
            ("broker describe 1", OF_BROKER),
        ] {
            wait_for(command, DEADLINE, || {
                let shown = Operator::of(&cluster).run(command).stdout;
                holds(shown.contains(part), shown)
            });
        }
        cluster.expect_metrics(
            "gateway",
            "chronik_memory_pool_stalled_seconds{pool=requests} > 10",
        );
    });

    wait_for_health(&cluster, true, &[]);
    cluster.expect_metrics("gateway", "chronik_memory_pool_stalled_seconds = 0");
    cluster.assert_no_panic();
    cluster.stop();
}
