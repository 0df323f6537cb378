//! Transactions that a test drives step by step, and what readers see of them.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::kcat::Kcat;
use crate::mirror::COMMITTED;
use crate::process::InteractiveProcess;
use crate::tools::python;
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(120);

/// The values of a partition in their order, as a reader with this isolation level sees them.
pub fn read(cluster: &Cluster, topic: &str, partition: u32, isolation: &str) -> Vec<String> {
    let options = format!("-p {partition} -o beginning -X isolation.level={isolation}");
    let output = Kcat::of(cluster, topic, DEADLINE).read(&options);
    output.lines().map(str::to_owned).collect()
}

/// Waits until readers of committed records see exactly these values. The markers of a transaction may be written after
/// its client has the response.
pub fn expect_committed<S: AsRef<str>>(
    cluster: &Cluster,
    topic: &str,
    partition: u32,
    expected: &[S],
) {
    let expected: Vec<&str> = expected.iter().map(AsRef::as_ref).collect();
    wait_for(&format!("{topic}-{partition}"), DEADLINE, || {
        let seen = read(cluster, topic, partition, COMMITTED);
        let shown = format!("{} values, the last is {:?}", seen.len(), seen.last());
        holds(seen == expected, shown)
    });
}

/// Transactional producers of librdkafka in one process.
pub struct Producers(InteractiveProcess);

impl Producers {
    pub fn start(cluster: &Cluster) -> Producers {
        let mut command = python("transactions.py", &[&cluster.bootstrap()]);
        let log = cluster.file("transactions.log");
        Producers(InteractiveProcess::spawn(
            "transactions.py",
            &mut command,
            &log,
        ))
    }

    /// Runs a command, and returns why it failed.
    pub fn try_to(&mut self, command: &str) -> Result<(), String> {
        self.0.write_input(&format!("{command}\n"));
        let response = self
            .0
            .wait_for_line(command, DEADLINE, |line| Some(line.to_owned()));
        match response.starts_with("ok ") {
            true => Ok(()),
            false => Err(response),
        }
    }

    pub fn run(&mut self, commands: &[&str]) {
        for command in commands {
            self.try_to(command).unwrap_or_else(|why| panic!("{why}"));
        }
    }

    /// Waits until the process has ended successfully.
    pub fn finish(self) {
        self.0.finish(DEADLINE);
    }
}
