//! The verified producer and reader (`tests/clients/franz-go`): records what was acknowledged, and checks that all of
//! it can be read once, in order and unchanged.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::login::Login;
use crate::process::InteractiveProcess;
use crate::tools::{franz_go, run};

const VERIFY_DEADLINE: Duration = Duration::from_secs(300);

/// A running producer.
pub struct RunningProducer {
    process: InteractiveProcess,
    topic: String,
    ledger: PathBuf,
}

/// The result of a producer.
#[derive(Debug)]
pub struct ProducerResult {
    pub topic: String,
    pub ledger: PathBuf,
    pub sent: u64,
    pub acked: u64,
    /// Sends without a response, or with an error: written once or not at all.
    pub unknown: u64,
    pub first_error: String,
    pub seconds: f64,
}

impl RunningProducer {
    /// `arguments` are those of `franz-go-client produce`.
    pub fn start(cluster: &Cluster, topic: &str, arguments: &[&str]) -> Self {
        let (bootstrap, folder) = (cluster.bootstrap(), cluster.file(""));
        Self::start_as(cluster.login(), &bootstrap, &folder, topic, arguments)
    }

    /// Writes its files to `folder`.
    pub fn start_at(bootstrap: &str, folder: &Path, topic: &str, arguments: &[&str]) -> Self {
        Self::start_as(None, bootstrap, folder, topic, arguments)
    }

    pub fn start_as(
        login: Option<&Login>,
        bootstrap: &str,
        folder: &Path,
        topic: &str,
        arguments: &[&str],
    ) -> Self {
        let ledger = folder.join(format!("{topic}.ledger"));
        let path = ledger.to_string_lossy().into_owned();
        let mut command = franz_go("produce", bootstrap, &["-topic", topic, "-ledger", &path]);
        command.args(arguments);
        command.envs(login.into_iter().flat_map(Login::environment));
        let errors = folder.join(format!("{topic}.produce.log"));
        let process =
            InteractiveProcess::spawn(&format!("producer of {topic}"), &mut command, &errors);
        Self {
            process,
            topic: topic.to_owned(),
            ledger,
        }
    }

    /// Waits until this many records are acknowledged.
    pub fn wait_until_acked(&self, records: u64, deadline: Duration) {
        self.process
            .wait_for_line(&format!("{records} acks"), deadline, |line| {
                (acked(line)? >= records).then_some(())
            });
    }

    /// Waits until this many more records are acknowledged.
    pub fn wait_until_acked_more(&self, records: u64, deadline: Duration) {
        let lines = self.process.lines_so_far();
        let so_far = lines.iter().filter_map(|line| acked(line)).max();
        // The producer prints a count every 1,000 acks: without a recent one, wait for the next.
        let so_far = so_far.unwrap_or_else(|| self.process.wait_for_line("acks", deadline, acked));
        self.wait_until_acked(so_far.saturating_add(records), deadline);
    }

    /// Waits for the producer to end. One started with `-until-told` stops now.
    pub fn finish(self, deadline: Duration) -> ProducerResult {
        let lines = self.process.finish(deadline);
        let last = lines.last().cloned().unwrap_or_default();
        let told: Value = serde_json::from_str(&last)
            .unwrap_or_else(|error| panic!("producer of {}: {error}: {last:?}", self.topic));
        let count = |field: &str| {
            told[field]
                .as_u64()
                .unwrap_or_else(|| panic!("{field}: {told}"))
        };
        ProducerResult {
            sent: count("sent"),
            acked: count("acked"),
            unknown: count("unknown"),
            first_error: told["first_error"].as_str().unwrap_or_default().to_owned(),
            seconds: told["seconds"].as_f64().unwrap_or_default(),
            topic: self.topic,
            ledger: self.ledger,
        }
    }
}

/// The count in a progress line of the producer.
fn acked(line: &str) -> Option<u64> {
    line.strip_prefix("acked ")?.parse().ok()
}

/// Runs a producer to its end.
pub fn produce(
    cluster: &Cluster,
    topic: &str,
    arguments: &[&str],
    deadline: Duration,
) -> ProducerResult {
    RunningProducer::start(cluster, topic, arguments).finish(deadline)
}

/// Reads everything back and returns the reader's verdict. Panics if a guarantee is broken.
pub fn verify(bootstrap: &str, topic: &str, ledger: &Path) -> Value {
    verify_as(None, bootstrap, topic, ledger)
}

pub fn verify_as(login: Option<&Login>, bootstrap: &str, topic: &str, ledger: &Path) -> Value {
    let path = ledger.to_string_lossy();
    let arguments = ["-topic", topic, "-ledger", &path, "-timeout", "4m"];
    let finished = run(
        franz_go("verify", bootstrap, &arguments)
            .envs(login.into_iter().flat_map(Login::environment)),
        "",
        VERIFY_DEADLINE,
    );
    assert!(
        finished.success,
        "{topic}: {}{}",
        finished.stdout, finished.stderr
    );
    serde_json::from_str(&finished.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", finished.stdout))
}

impl ProducerResult {
    pub fn verify(&self, cluster: &Cluster) -> Value {
        let verdict = verify_as(
            cluster.login(),
            &cluster.bootstrap(),
            &self.topic,
            &self.ledger,
        );
        assert_eq!(verdict["acked"].as_u64(), Some(self.acked), "{verdict}");
        verdict
    }

    /// Asserts that every record sent was acknowledged, and that there were at least this many.
    pub fn assert_at_least_acked(&self, records: u64) {
        assert!(self.acked >= records, "{}: {}", self.topic, self.acked);
        self.assert_all_acked(self.sent);
    }

    /// Asserts that all of these records were acknowledged.
    pub fn assert_all_acked(&self, records: u64) {
        assert_eq!(
            (self.acked, self.unknown),
            (records, 0),
            "{}: first error: {}",
            self.topic,
            self.first_error
        );
    }
}
