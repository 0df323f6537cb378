//! What a request may cost the real program, in counts that hardly depend on the machine's speed. The allocations are
//! counted by the `budget_test` modules of broker and gateway.

use std::sync::atomic::Ordering;
use std::time::Duration;

use chronik_fuzz::{Budget, assert_within_budgets};
use chronik_tests::cluster::{BROKERS, Cluster, Options};
use chronik_tests::figures::report;
use chronik_tests::released::requests::{Sequence, batch, produce_on};
use chronik_tests::system_calls::Tracer;
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::RawConnection;
use chronik_tests::{log_files, numbered};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const REQUESTS: u64 = 20;
/// For each process: wakes, and other system calls.
const BUDGETS: [(&str, [f64; 2]); 3] = [
    ("gateway", [2.0, 6.0]),
    ("leader", [5.0, 12.0]),
    ("follower", [3.0, 7.0]),
];

#[test]
fn an_unbatched_request_stays_within_its_wakes_and_system_calls() {
    // Periodic work counts for the requests too, and the more so the longer they take.
    let options = Options {
        alone: true,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("budgets", options);
    let rest = cluster.rest();
    // Each request waits for all replicas, so that none handles two at a time.
    rest.create_topic("counted", 1, 3, json!({"min.insync.replicas": "3"}));
    rest.wait_until_healthy("counted", DEADLINE);
    let leader = wait_for("the preferred leader", DEADLINE, || {
        let partition = rest.partition("counted", 0)?;
        let preferred = partition.replicas[0];
        holds(
            partition.leader == Some(preferred),
            format!("{partition:?}"),
        )
        .map(|()| preferred)
    });
    let batch = batch(&["a"], -1, Sequence::NONE);
    // A connection on which a batch has failed takes no later one for that partition.
    let mut connection = wait_for("a first record", DEADLINE, || {
        let mut connection = RawConnection::open(&cluster.kafka()[0]);
        produce_on(&mut connection, "counted", 0, &batch).map(|_| connection)
    });
    let services = [
        "gateway-1",
        &format!("broker-{leader}"),
        BROKERS[usize::from(leader == 1)],
    ];
    let tracers = services.map(|name| Tracer::attach(cluster.service(name).process.pid));
    let mut budgets: Vec<Budget> = Vec::new();
    for (name, [wakes, others]) in BUDGETS {
        budgets.push(Budget::new(
            format!("wakes of the {name}"),
            wakes,
            Vec::new(),
        ));
        budgets.push(Budget::new(
            format!("other calls of the {name}"),
            others,
            Vec::new(),
        ));
    }
    for _ in 0..25 {
        let counters = || {
            tracers
                .iter()
                .flat_map(|tracer| [&tracer.counts.wakes, &tracer.counts.others])
        };
        counters().for_each(|counter| counter.store(0, Ordering::Relaxed));
        for _ in 0..REQUESTS {
            produce_on(&mut connection, "counted", 0, &batch).unwrap();
        }
        for (budget, counter) in budgets.iter_mut().zip(counters()) {
            budget.rounds.push(counter.load(Ordering::Relaxed));
        }
    }
    drop(tracers);
    assert_within_budgets(REQUESTS, &budgets);
    cluster.stop();
}

#[test]
fn large_batches_are_written_once_and_survive_kill_9() {
    const RECORDS: u64 = 40_000;
    let options = Options::smallest()
        .with_setting("CHRONIK_BROKER_STORAGE__WAL_FILE_SIZE_BYTES", 2 << 20)
        // The batches are above six times this, so the speed of the disk does not matter.
        .with_setting("CHRONIK_BROKER_STORAGE__PREWRITE_FROM_BYTES", 64 << 10);
    let mut cluster = Cluster::start_with("written-once", options);
    cluster.rest().create_topic("once", 1, 1, json!({}));
    // Includes what goes to sockets, which is little without followers and consumers.
    let written = |cluster: &Cluster| {
        let bytes = cluster.service("broker-1").process.written_bytes();
        (bytes, log_files::size(cluster, "broker-1"))
    };
    // Meanwhile the first spare WAL files are filled with zeroes.
    numbered::write_full_batches(&cluster, "once", 0, RECORDS);
    let before = written(&cluster);
    numbered::write_full_batches(&cluster, "once", RECORDS, RECORDS);
    let after = written(&cluster);
    let factor = (after.0 - before.0) as f64 / (after.1 - before.1) as f64;
    report(&format!(
        "bytes written per byte of large batches: {factor:.2}"
    ));
    // A spare WAL file may be written meanwhile.
    assert!(factor < 1.3, "{factor}");
    cluster.expect_metrics(
        "broker",
        "prewritten_bytes_total > 3e7; prewrite_fsyncs_total > 0; prewrite_threshold_bytes > 65535;
        checkpoints_total > 0; checkpoint_bytes_total > 0; checkpoint_fsyncs_total > 0",
    );
    cluster.crash_and_restart("broker-1", DEADLINE);
    assert_eq!(
        numbered::read(&cluster, "once"),
        (0..2 * RECORDS).collect::<Vec<_>>()
    );
    cluster.assert_no_panic();
    cluster.stop();
}
