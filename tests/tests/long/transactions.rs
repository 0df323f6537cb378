//! Java's transactional producer copies each record once while brokers are killed.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::process::{InteractiveProcess, ProcessId};
use chronik_tests::tools::kafka_tool;
use chronik_tests::transactions::expect_committed;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

/// Starts Kafka's own program that copies a partition in transactions, and aborts a third of them.
fn copier(cluster: &Cluster, partition: u32) -> InteractiveProcess {
    let (bootstrap, partition) = (cluster.bootstrap(), partition.to_string());
    let id = format!("copier-{partition}");
    let class = "org.apache.kafka.tools.TransactionalMessageCopier";
    let mut command = kafka_tool(class, &["--broker-list", &bootstrap]);
    command
        .args(["--input-topic", "source", "--input-partition", &partition])
        .args(["--output-topic", "copy", "--transaction-size", "20"])
        .args(["--consumer-group", &id, "--transactional-id", &id])
        .args(["--enable-random-aborts", "--use-group-metadata"]);
    InteractiveProcess::spawn(&id, &mut command, &cluster.file(&format!("{id}.log")))
}

#[test]
fn java_copies_each_record_once_while_brokers_are_killed() {
    const RECORDS: usize = 3_000;
    let mut cluster = Cluster::start_with("transactions-java", Options::one_controller());
    for topic in ["source", "copy"] {
        cluster.rest().create_topic(topic, 2, 3, json!({}));
    }
    let source = Kcat::of(&cluster, "source", DEADLINE);
    let values: Vec<String> = (0..RECORDS).map(|number| number.to_string()).collect();
    let input = values.join("\n") + "\n";
    for partition in ["0", "1"] {
        source.write(&format!("-p {partition} -X acks=all"), &input);
    }
    let copiers = [copier(&cluster, 0), copier(&cluster, 1)];
    let is_working = |line: &str| {
        let told: serde_json::Value = serde_json::from_str(line).ok()?;
        (told["totalProcessed"].as_u64()? >= 100).then_some(())
    };
    // Only a new line shows that there is still something to copy.
    let wait_for_copies = || {
        copiers[0].lines_so_far();
        copiers[0].wait_for_line("copied records", DEADLINE, is_working);
    };
    let signal_copiers = |signal: i32| {
        let running = copiers.iter().filter_map(|one| ProcessId::of(one.pid()));
        running.for_each(|copier| copier.signal(signal));
    };
    for broker in ["broker-1", "broker-2"] {
        wait_for_copies();
        cluster.kill_9(broker);
        wait_for_copies();
        // Otherwise everything may be copied before the next broker is killed.
        signal_copiers(libc::SIGSTOP);
        cluster.start_service(broker);
        cluster.wait_until_ready(broker, DEADLINE);
        signal_copiers(libc::SIGCONT);
    }
    for copier in copiers {
        copier.finish(DEADLINE);
    }
    for partition in 0..2 {
        expect_committed(&cluster, "copy", partition, &values);
    }
    cluster.assert_no_panic();
    cluster.stop();
}
