//! Consumer groups with the consumer protocol (KIP-848), as Apache Kafka's own consumer and tools use them.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster, Options};
use chronik_tests::kafka_tools::{CONSUMER_GROUPS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::kafka_tool;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(90);
const TOPIC: &str = "orders";
const PARTITIONS: i64 = 4;

/// A `VerifiableConsumer`, and what it has reported so far.
struct Member {
    process: InteractiveProcess,
    assigned: BTreeSet<i64>,
}

struct Group<'a> {
    cluster: &'a mut Cluster,
    members: Vec<Member>,
    /// Partition and offset, in the order in which members reported them.
    consumed: Vec<(i64, i64)>,
    /// In each partition.
    written: i64,
}

impl Group<'_> {
    fn join(&mut self, protocol: &str) {
        let bootstrap = self.cluster.bootstrap();
        let mut command = kafka_tool("org.apache.kafka.tools.VerifiableConsumer", &["--verbose"]);
        command.args(["--bootstrap-server", &bootstrap]);
        command.args(["--topic", TOPIC, "--group-id", "g"]);
        command.args(["--group-protocol", protocol, "--reset-policy", "earliest"]);
        let process = InteractiveProcess::spawn(
            protocol,
            &mut command,
            &self.cluster.file(&format!("{protocol}.log")),
        );
        self.members.push(Member {
            process,
            assigned: BTreeSet::new(),
        });
    }

    fn leave_last(&mut self) {
        let member = self.members.pop().expect("a member");
        member.process.child().terminate();
        member.process.wait_for_line("its end", DEADLINE, |line| {
            line.contains("shutdown_complete").then_some(())
        });
    }

    fn take_reports(&mut self) {
        for member in &mut self.members {
            for line in member.process.lines_so_far() {
                let event: Value = serde_json::from_str(&line).expect("a line of JSON");
                let number = |value: &Value, name: &str| value[name].as_i64().expect("a number");
                let listed = event["partitions"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|one| number(one, "partition"));
                match event["name"].as_str() {
                    Some("partitions_assigned") => member.assigned.extend(listed),
                    Some("partitions_revoked") => {
                        listed.for_each(|partition| _ = member.assigned.remove(&partition))
                    }
                    Some("record_data") => self
                        .consumed
                        .push((number(&event, "partition"), number(&event, "offset"))),
                    _ => {}
                }
            }
        }
    }

    /// Waits until the members share the partitions evenly, and then until they have read and committed new records.
    fn check_works(&mut self, tools: &KafkaTools, group_type: &str) {
        let each = PARTITIONS as usize / self.members.len();
        wait_for("an even assignment", DEADLINE, || {
            self.take_reports();
            let assigned: Vec<_> = self.members.iter().map(|member| &member.assigned).collect();
            let all: BTreeSet<_> = assigned.iter().copied().flatten().collect();
            let is_even =
                all.len() == PARTITIONS as usize && assigned.iter().all(|own| own.len() == each);
            holds(is_even, format!("{assigned:?}"))
        });
        let client = Kcat::of(self.cluster, TOPIC, DEADLINE);
        for partition in 0..PARTITIONS {
            let options = format!("-p {partition} -X enable.idempotence=true");
            client.write(&options, &"a record\n".repeat(10));
        }
        self.written += 10;
        wait_for("commits of all records", DEADLINE, || {
            let described = tools
                .run(CONSUMER_GROUPS, &["--describe", "--group", "g"])
                .stdout;
            let is_done =
                |line: &&str| line.split_whitespace().nth(3) == Some(&self.written.to_string());
            holds(
                described.lines().filter(is_done).count() == PARTITIONS as usize,
                &described,
            )
        });
        wait_for("reports of all records", DEADLINE, || {
            self.take_reports();
            holds(
                self.consumed.len() as i64 >= PARTITIONS * self.written,
                self.consumed.len(),
            )
        });
        self.consumed.sort_unstable();
        let all: Vec<_> = (0..PARTITIONS)
            .flat_map(|partition| (0..self.written).map(move |at| (partition, at)))
            .collect();
        assert_eq!(self.consumed, all);
        let listed = tools.ok(CONSUMER_GROUPS, &["--list", "--type", "--state"]);
        assert_eq!(
            listed.split_whitespace().skip(3).collect::<Vec<_>>(),
            ["g", group_type, "Stable"]
        );
    }
}

#[test]
fn a_group_changes_its_protocol_and_back_while_it_consumes_each_record_once() {
    let heartbeat = "CHRONIK_BROKER_CONSUMER_GROUPS__CONSUMER_HEARTBEAT_INTERVAL_MS";
    let options = Options::one_controller().with_setting(heartbeat, 300);
    let mut cluster = Cluster::start_with("consumer-protocol", options);
    let tools = KafkaTools::start(&cluster);
    cluster
        .rest()
        .create_topic(TOPIC, PARTITIONS as u32, 3, json!({}));
    let mut group = Group {
        cluster: &mut cluster,
        members: Vec::new(),
        consumed: Vec::new(),
        written: 0,
    };
    group.join("classic");
    group.check_works(&tools, "Classic");
    group.join("consumer");
    group.check_works(&tools, "Consumer");
    let members = tools.ok(
        CONSUMER_GROUPS,
        &["--describe", "--group", "g", "--members", "--verbose"],
    );
    let upgraded: BTreeSet<_> = members
        .lines()
        .filter_map(|line| line.split_whitespace().last())
        .collect();
    assert_eq!(upgraded, ["UPGRADED", "false", "true"].into(), "{members}");
    // One of them is the coordinator.
    for broker in BROKERS {
        group.cluster.crash_and_restart(broker, DEADLINE);
    }
    group.check_works(&tools, "Consumer");
    group.leave_last();
    group.check_works(&tools, "Classic");
    drop(group);
    cluster.stop();
}
