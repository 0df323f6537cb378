//! Apache Kafka's own command line tools, one after the other in one JVM (`tests/clients/java/Tools.java`), since its
//! start takes longer than most of them do.

use std::cell::RefCell;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::process::InteractiveProcess;
use crate::tools::{Finished, kafka_tool};

const DEADLINE: Duration = Duration::from_secs(120);

pub const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
pub const CONSOLE_CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
pub const CONSOLE_PRODUCER: &str = "org.apache.kafka.tools.ConsoleProducer";
pub const CONSUMER_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
pub const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";

/// A running JVM. It ends with the test.
pub struct KafkaTools {
    jvm: RefCell<InteractiveProcess>,
    bootstrap: String,
}

impl KafkaTools {
    pub fn start(cluster: &Cluster) -> Self {
        Self::start_at(cluster, &cluster.bootstrap())
    }

    /// For tools that get only this bootstrap address. Does not wait for the JVM.
    pub fn start_at(cluster: &Cluster, bootstrap: &str) -> Self {
        let log = cluster.file("kafka-tools.log");
        let jvm = InteractiveProcess::spawn("Kafka's tools", &mut kafka_tool("Tools", &[]), &log);
        Self {
            jvm: RefCell::new(jvm),
            bootstrap: bootstrap.to_owned(),
        }
    }

    /// Runs a main class against the cluster.
    pub fn run(&self, class: &str, arguments: &[&str]) -> Finished {
        self.run_with(class, arguments, "")
    }

    /// Like `run`, with this standard input.
    pub fn run_with(&self, class: &str, arguments: &[&str], input: &str) -> Finished {
        let arguments = [&["--bootstrap-server", &self.bootstrap], arguments].concat();
        let command = json!({"class": class, "arguments": arguments, "stdin": input});
        let mut jvm = self.jvm.borrow_mut();
        jvm.write_input(&format!("{command}\n"));
        let response: Value = jvm.wait_for_line(class, DEADLINE, |line| {
            let response: Value = serde_json::from_str(line).ok()?;
            response["exit"].is_i64().then_some(response)
        });
        let text = |name: &str| response[name].as_str().unwrap_or_default().to_owned();
        Finished {
            success: response["exit"] == 0,
            stdout: text("stdout"),
            stderr: text("stderr"),
        }
    }

    /// Runs a main class that must succeed, and returns its standard output.
    pub fn ok(&self, class: &str, arguments: &[&str]) -> String {
        let finished = self.run(class, arguments);
        finished.output_of_success(&format!("{class} {arguments:?}"))
    }
}
