//! Clients that work while a cluster is changed: the verified producer, and kcat as a member of a group.

use std::collections::HashSet;

use chronik_tests::cluster::Cluster;
use chronik_tests::figures::report;
use chronik_tests::ledger::{RunningProducer, verify_as};
use chronik_tests::login::Login;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{kcat, words};
use serde_json::json;

use super::DEADLINE;

const PRODUCER: &str = "-partitions 6 -records 2000000 -rate 1000 -until-told -timeout 30m";

pub struct Load {
    topic: &'static str,
    bootstrap: String,
    login: Option<Login>,
    producer: RunningProducer,
    consumer: InteractiveProcess,
}

impl Load {
    /// Creates the topic. The group has the same name.
    pub fn start(
        cluster: &Cluster,
        topic: &'static str,
        bootstrap: &str,
        login: Option<&Login>,
    ) -> Self {
        let rest = cluster.rest();
        rest.create_topic(topic, 6, 3, json!({"min.insync.replicas": "2"}));
        cluster.wait_until_spread();
        // Without -E, kcat ends if it has no connection for a moment.
        let mut consumer = kcat(&words("-E -q -u -f %p/%o\n -X auto.offset.reset=earliest"));
        let settings = login.into_iter().flat_map(Login::librdkafka);
        consumer.args(settings.map(|(name, value)| format!("-X{name}={value}")));
        consumer.args(["-b", bootstrap, "-G", topic, topic]);
        let load = Self {
            topic,
            bootstrap: bootstrap.to_owned(),
            login: login.cloned(),
            producer: RunningProducer::start_as(
                login,
                bootstrap,
                &cluster.file(""),
                topic,
                &words(PRODUCER),
            ),
            consumer: InteractiveProcess::spawn(
                "kcat",
                &mut consumer,
                &cluster.file(&format!("{topic}.kcat.log")),
            ),
        };
        load.wait_for_progress();
        load
    }

    pub fn wait_for_progress(&self) {
        self.producer.wait_until_acked_more(1_000, DEADLINE);
    }

    /// Asserts that every record was acknowledged, consumed and stored once, and that the consumer was never refused.
    pub fn finish(self, cluster: &Cluster) {
        self.wait_for_progress();
        let topic = self.topic;
        let produced = self.producer.finish(DEADLINE);
        produced.assert_all_acked(produced.sent);
        let mut consumed = HashSet::new();
        self.consumer
            .wait_for_line("the last record", DEADLINE, |line| {
                consumed.insert(line.to_owned());
                (consumed.len() as u64 == produced.acked).then_some(())
            });
        let log = std::fs::read_to_string(cluster.file(&format!("{topic}.kcat.log")));
        let log = log.expect("kcat has a log");
        for refusal in [
            "authorization failed",
            "SASL authentication error",
            "certificate",
        ] {
            assert!(!log.contains(refusal), "{log}");
        }
        let verdict = verify_as(
            self.login.as_ref(),
            &self.bootstrap,
            topic,
            &produced.ledger,
        );
        report(&format!("{topic}, {:.0} s: {verdict}", produced.seconds));
    }
}
