//! The program `chronik` as operators use it against a cluster.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::bin_dir;
use crate::cluster::Cluster;
use crate::tools::{Finished, run};

const DEADLINE: Duration = Duration::from_secs(120);

pub struct Operator {
    urls: String,
    deadline: Duration,
}

impl Operator {
    pub fn of(cluster: &Cluster) -> Self {
        Self::with_deadline(cluster, DEADLINE)
    }

    /// Waits at most this long for each command.
    pub fn with_deadline(cluster: &Cluster, deadline: Duration) -> Self {
        Self::at(cluster.rest_addresses(), deadline)
    }

    /// The same for the controllers at these REST addresses.
    pub fn at(addresses: &[String], deadline: Duration) -> Self {
        let urls = addresses.iter();
        let urls: Vec<String> = urls.map(|address| format!("http://{address}")).collect();
        Self {
            urls: urls.join(","),
            deadline,
        }
    }

    /// The words of `line` are the arguments.
    pub fn run(&self, line: &str) -> Finished {
        let mut command = Command::new(bin_dir().join("chronik"));
        command.env("CHRONIK_REST_URL", &self.urls);
        run(command.args(line.split(' ')), "", self.deadline)
    }

    /// Runs a command that must succeed, and returns its JSON.
    pub fn chronik(&self, line: &str) -> Value {
        match self
            .run(&format!("{line} --output json"))
            .output_of_success(line)
            .trim()
        {
            "" => Value::Null,
            text => serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}")),
        }
    }

    /// Asserts that a command fails, and prints this text.
    pub fn assert_fails(&self, line: &str, text: &str) {
        let finished = self.run(line);
        let has_text = finished.stdout.contains(text) || finished.stderr.contains(text);
        assert!(
            !finished.success && has_text,
            "{line} must fail with '{text}': {finished:?}"
        );
    }
}
