//! The clients of a run: one process with many real Kafka clients (`tests/clients/franz-go`). It takes commands on
//! standard input, and writes every operation of the clients and its outcome to the history.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use super::fleet::Fleet;
use super::history::{self, History};
use crate::login::Login;
use crate::process::InteractiveProcess;
use crate::tools::{cached, franz_go, kafka_tool, python};

/// Topics that readers follow, with their partition counts.
pub const TOPICS: &[(&str, usize)] = &[("checker-a", 4), ("checker-b", 2)];

/// Topics with one partition that are only read back, with their special configs. `checker_others.go` repeats their
/// names, and expects that retention keeps at least 200 records of 4 KB.
pub const OTHER_TOPICS: &[(&str, &[(&str, &str)])] = &[
    ("checker-flood", &[]),
    ("checker-stampless", &[]),
    ("checker-transacted-a", &[]),
    ("checker-transacted-b", &[]),
    ("checker-transacted-c", &[]),
    ("checker-copy", &[]),
    ("checker-newest", &[("retention.bytes", "1048576")]),
    (
        "checker-compacted",
        &[
            ("cleanup.policy", "compact"),
            ("min.cleanable.dirty.ratio", "0.01"),
        ],
    ),
];

/// The topic that bursts write to, and its partition count. `checker_overload.go` repeats both.
pub const BURST_TOPIC: (&str, usize) = ("checker-burst", 8);

/// The topics whose records leave the disks for the bucket within seconds.
pub const TIERED: &[&str] = &[
    "checker-a",
    "checker-stampless",
    "checker-transacted-a",
    "checker-transacted-b",
    "checker-copy",
    "checker-newest",
];

/// Workloads in addition to the steady producers. `flood` runs before the faults, the others all the time.
pub const WORKLOADS: &[&str] = &[
    // Finds records of new idempotent producers that overtake each other during a leader change.
    "short-lived",
    // Finds records without sequence numbers that overtake each other without an error.
    "pipelined",
    // This and the next find a broker that trusts the timestamps in a batch's header.
    "sarama",
    "stampless",
    // Finds records that are lost in a new topic.
    "first-use",
    // Finds deletions beyond the policy of retention or compaction.
    "trimmed",
    // Finds partial transactions, and reads of records that were aborted or not committed yet.
    "transactions",
    // Finds a group's offsets that transactions have lost or repeated.
    "copies",
    // Finds records that a share group skips, or gets again after it has accepted them.
    "shares",
    // Gives that group a dead-letter topic. Finds letters that are missing or wrong, and deliveries beyond the limit.
    "dead-letters",
    // Finds records that retention deletes although they are held for a group.
    "holds",
    // Finds records that are refused for load and resent out of order, and new topics without a leader.
    "flood",
];

/// The load that the clients generate.
#[derive(Debug, Clone)]
pub struct Load {
    pub seed: u64,
    /// Producers of each mode.
    pub producers: usize,
    /// Sends per second of each producer.
    pub rate: usize,
    /// Members of the group.
    pub members: usize,
    /// Names from `WORKLOADS`.
    pub workloads: Vec<String>,
    /// Time limit for progress after all faults ended.
    pub bound: Duration,
    /// Time limit of the whole run.
    pub timeout: Duration,
}

pub struct Workload {
    process: InteractiveProcess,
    history: PathBuf,
    bound: Duration,
    progress: String,
}

impl Workload {
    pub fn start(fleet: &Fleet, load: &Load) -> Self {
        let history = fleet.folder().join("history.jsonl");
        let topics: Vec<&str> = TOPICS.iter().map(|(topic, _)| *topic).collect();
        let counts: Vec<String> = TOPICS.iter().map(|(_, count)| count.to_string()).collect();
        let librdkafka = words(&python("producers.py", &[]));
        let transactor = words(&python("transactions.py", &[]));
        let copier = words(&copier(fleet));
        let mut command = franz_go("checker", &fleet.bootstrap(), &[]);
        command
            .envs(fleet.client_login().iter().flat_map(Login::environment))
            .args([
                "-topic",
                &topics.join(","),
                "-partitions",
                &counts.join(","),
            ])
            .arg("-history")
            .arg(&history)
            .args(["-seed", &(load.seed >> 1).to_string()])
            .args(["-producers", &load.producers.to_string()])
            .args(["-rate", &load.rate.to_string()])
            .args(["-members", &load.members.to_string()])
            .args(["-workloads", &load.workloads.join(",")])
            .args(["-librdkafka", &librdkafka])
            .args(["-transactor", &transactor])
            .args(["-copier", &copier])
            .args(["-sarama", &cached("bin/sarama-client").to_string_lossy()])
            .args(["-bound", &format!("{}s", load.bound.as_secs())])
            .args(["-timeout", &format!("{}s", load.timeout.as_secs())]);
        let errors = fleet.folder().join("workload.log");
        Self {
            process: InteractiveProcess::spawn("the workload", &mut command, &errors),
            history,
            bound: load.bound,
            progress: String::new(),
        }
    }

    /// Adds a note to the history.
    pub fn note(&mut self, what: &str) {
        self.process.write_input(&format!("note {what}\n"));
    }

    /// Records in the history that the cluster has not recovered.
    pub fn stuck(&mut self, why: &str) {
        self.begin(&format!("stuck {}", why.trim_end().replace('\n', " | ")));
    }

    /// Writes to `BURST_TOPIC` as fast as the cluster takes it, until `relieve`.
    pub fn burst(&mut self, fault: usize, record_bytes: usize, acks: i16) {
        self.begin(&format!("overload {fault} burst {record_bytes} {acks}"));
    }

    /// Starts consumers that read until `relieve`.
    pub fn read_slowly(&mut self, fault: usize, readers: usize, bytes_per_second: u64) {
        self.begin(&format!(
            "overload {fault} read {readers} {bytes_per_second}"
        ));
    }

    /// Ends the load of a fault, if it has any.
    pub fn relieve(&mut self, fault: usize) {
        self.begin(&format!("relieve {fault}"));
    }

    /// Sends a command to the clients, and waits until it is done. Returns how long it took.
    pub fn command(&mut self, command: &str) -> Duration {
        self.begin(command);
        self.wait_until_done(command)
    }

    pub fn begin(&mut self, command: &str) {
        self.process.write_input(&format!("{command}\n"));
    }

    pub fn wait_until_done(&mut self, command: &str) -> Duration {
        let name = command.split(' ').next().unwrap_or_default();
        let prefix = format!("done {name} ");
        // On a busy machine, the copier and the share group have a backlog. The clients report if that stands still.
        let bounds = if name == "finish" { 30 } else { 5 };
        let deadline = self.bound * bounds + Duration::from_secs(30);
        let millis = self.process.wait_for_line(&prefix, deadline, |line| {
            line.strip_prefix(&prefix)?.parse().ok()
        });
        Duration::from_millis(millis)
    }

    /// A summary of what the clients have done so far.
    pub fn progress(&mut self) -> String {
        let lines = self.process.lines_so_far();
        let last = lines
            .iter()
            .rev()
            .find_map(|line| line.strip_prefix("progress "));
        if let Some(counts) = last.and_then(|text| serde_json::from_str::<Value>(text).ok()) {
            let count = |name: &str| counts[name].as_u64().unwrap_or_default();
            self.progress = format!(
                "{} sent, {} acked, {} failed, {} unknown, {} read, {} commits, {} MB of bursts",
                count("sent"),
                count("acked"),
                count("failed"),
                count("unknown"),
                count("polled"),
                count("commits"),
                count("burst_mb")
            );
        }
        self.progress.clone()
    }

    /// Ends the clients, and reads the history that they wrote.
    pub fn finish(mut self) -> anyhow::Result<History> {
        self.process.write_input("quit\n");
        self.process.finish(Duration::from_secs(30));
        read_history(&self.history)
    }
}

fn copier(fleet: &Fleet) -> Command {
    let class = "org.apache.kafka.tools.TransactionalMessageCopier";
    let Some(login) = fleet.client_login() else {
        return kafka_tool(class, &[]);
    };
    let file = fleet.folder().join("client.properties");
    std::fs::write(&file, login.properties()).expect("the folder is writable");
    kafka_tool("WithSettings", &[&file.to_string_lossy(), class])
}

/// A command as one argument. None of its words has spaces.
fn words(command: &Command) -> String {
    let arguments = command.get_args();
    let words = std::iter::once(command.get_program()).chain(arguments);
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    words.join(" ")
}

pub fn read_history(path: &Path) -> anyhow::Result<History> {
    let file = std::fs::File::open(path)?;
    history::read(std::io::BufReader::new(file))
}
