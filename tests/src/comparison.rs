//! Sends the same requests to Chronik and to a live Apache Kafka, and compares the responses field by field. The
//! requests and the form in which responses are compared are in `tests/clients/franz-go/answers*.go`.
//!
//! Invariant: `tests/kafka-differences.txt` lists exactly the differences that occur, each with its reason.

mod difference;
mod known;
mod rights;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::kafka_cluster::{KafkaCluster, KafkaOptions};
use crate::project_root;
use crate::tools::{franz_go, run};
use difference::{Transcript, differences};
use known::KnownDifferences;

const KNOWN: &str = "tests/kafka-differences.txt";
/// The client gives up before it is killed, and says where it was.
const CLIENT_TIMEOUT: &str = "600s";
const DEADLINE: Duration = Duration::from_secs(660);

/// The result of a comparison.
#[derive(Debug)]
pub struct Report {
    /// Has the responses of both clusters.
    pub folder: PathBuf,
    pub apis: usize,
    /// Versions of all APIs together.
    pub versions: usize,
    pub response_count: usize,
    pub equal_response_count: usize,
    /// Differences that the list lacks, and lines of the list that match none.
    pub wrong: Vec<String>,
}

/// Starts an open and a secured cluster of each kind, and records their responses in a new folder.
pub fn record() -> PathBuf {
    let folder = tempfile::Builder::new()
        .prefix("chronik-comparison-")
        .tempdir()
        .expect("the temporary folder is writable")
        .keep();
    let [ours, theirs] = ["chronik.jsonl", "kafka.jsonl"].map(|name| folder.join(name));
    rights::record_chronik(&ours);
    let mut chronik = Cluster::start("comparison");
    let versions_of = chronik.bootstrap();
    record_one(franz_go("answers", &versions_of, &[]), &versions_of, &ours);
    chronik.assert_no_panic();

    rights::record_kafka(&versions_of, &theirs);
    let options = KafkaOptions {
        properties: vec![no_rebalance_delay()],
        ..KafkaOptions::default()
    };
    let mut kafka = KafkaCluster::start_with("comparison", &options);
    let command = franz_go("answers", &kafka.bootstrap(), &[]);
    record_one(command, &versions_of, &theirs);
    kafka.assert_runs();
    chronik.stop();
    folder
}

/// Compares the responses in a folder of `record`.
pub fn compare(folder: &Path) -> Report {
    let kafka = Transcript::parse(&read(&folder.join("kafka.jsonl")));
    let chronik = Transcript::parse(&read(&folder.join("chronik.jsonl")));
    let found = differences(&kafka, &chronik);
    let known = KnownDifferences::parse(&read(&project_root().join(KNOWN)))
        .unwrap_or_else(|error| panic!("{KNOWN}: {error}"));
    let responses = chronik.0.values();
    let versions: BTreeSet<_> = responses.map(|one| (&one.api, one.version)).collect();
    let apis: BTreeSet<_> = versions.iter().map(|(api, _)| api).collect();
    let is_equal = |(step, one): &(_, _)| kafka.0.get(*step) == Some(*one);
    Report {
        folder: folder.to_owned(),
        apis: apis.len(),
        versions: versions.len(),
        response_count: chronik.0.len(),
        equal_response_count: chronik.0.iter().filter(is_equal).count(),
        wrong: known.judge(&found),
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for line in &self.wrong {
            writeln!(out, "{line}")?;
        }
        writeln!(out, "answers of both clusters: {}", self.folder.display())?;
        writeln!(
            out,
            "{} APIs in {} versions: {} of {} answers are equal",
            self.apis, self.versions, self.equal_response_count, self.response_count
        )?;
        match self.wrong.len() {
            0 => write!(out, "{KNOWN} lists exactly what differs"),
            count => write!(out, "{count} lines disagree with {KNOWN}"),
        }
    }
}

/// As in `chronik dev`, the first member of a group does not wait for others.
fn no_rebalance_delay() -> (String, String) {
    ("group.initial.rebalance.delay.ms".into(), "0".into())
}

/// Runs a recording command of the franz-go client, and appends the responses to a file.
fn record_one(mut command: Command, versions_of: &str, file: &Path) {
    command.args(["-versions-of", versions_of, "-timeout", CLIENT_TIMEOUT]);
    let finished = run(&mut command, "", DEADLINE);
    let earlier = std::fs::read_to_string(file).unwrap_or_default();
    std::fs::write(file, earlier + &finished.stdout).expect("the folder is writable");
    assert!(finished.success, "{}: {}", file.display(), finished.stderr);
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
