//! Brokers with the least budgets take more than their pools hold, and go on.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
/// More than half of the `log` pool.
const RECORD_BYTES: usize = 20_000_000;

#[test]
fn each_broker_commits_a_large_record_while_it_follows_those_of_the_others() {
    let options = Options::one_controller().with_least_budgets();
    let mut cluster = Cluster::start_with("large-records", options);
    let rest = cluster.rest();
    rest.create_topic("large", 3, 3, json!({"max.message.bytes": "30000000"}));
    rest.wait_until_healthy("large", DEADLINE);
    let kcat = Kcat::of(&cluster, "large", DEADLINE);
    let file = cluster.file("record");
    std::fs::write(&file, vec![b'x'; RECORD_BYTES]).unwrap();
    std::thread::scope(|scope| {
        for partition in 0..3 {
            let options = format!(
                "-p {partition} -X message.max.bytes=30000000 -X enable.idempotence=true {0} {0}",
                file.display()
            );
            let kcat = &kcat;
            scope.spawn(move || kcat.write(&options, ""));
        }
    });
    let sizes = kcat.read("-o beginning -f %S,");
    assert_eq!(sizes, format!("{RECORD_BYTES},").repeat(6));
    cluster.expect_metrics("broker", "chronik_memory_pool_used_bytes{pool=produce} = 0");
    cluster.assert_no_panic();
    cluster.stop();
}
