//! The short scale test: the steps of `long/scale.rs` with 300 partitions instead of 10,000.

use std::time::Duration;

use chronik_tests::scale::{Plan, StepLimits, run};

#[test]
fn hundreds_of_partitions_rest_fail_over_and_restart() {
    run(
        "scale-300",
        &Plan {
            topics: 6,
            partitions_per_topic: 50,
            rest_after_ms: 2000,
            idle_window: Duration::from_secs(5),
            goals: StepLimits {
                created: Duration::from_secs(20),
                idle_cpu: 0.10,
                // Few replicas share the memory that a broker needs anyway.
                memory_kib_per_replica: 256.0,
                in_use: Duration::from_secs(1),
                all_led: Duration::from_secs(3),
                restarted: Duration::from_secs(30),
            },
        },
    );
}
