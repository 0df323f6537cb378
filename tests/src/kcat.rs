//! Writes, reads and queries one topic with kcat. Options are a line of words, such as `-p 0 -X acks=all`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::login::Login;
use crate::process::InteractiveProcess;
use crate::tools::{Finished, kcat, python, run, run_ok, words};
use crate::wait::holds;

/// Each call runs kcat to its end, and panics at the deadline.
pub struct Kcat {
    bootstrap: String,
    topic: String,
    deadline: Duration,
    /// The options that log in.
    login: Vec<String>,
}

impl Kcat {
    pub fn of(cluster: &Cluster, topic: &str, deadline: Duration) -> Self {
        Self::at(&cluster.bootstrap(), topic, deadline).as_user(cluster.login())
    }

    pub fn at(bootstrap: &str, topic: &str, deadline: Duration) -> Self {
        Self {
            bootstrap: bootstrap.to_owned(),
            topic: topic.to_owned(),
            deadline,
            login: Vec::new(),
        }
    }

    #[must_use]
    pub fn as_user<'a>(mut self, login: impl Into<Option<&'a Login>>) -> Self {
        let settings = login.into().into_iter().flat_map(Login::librdkafka);
        self.login = settings
            .map(|(name, value)| format!("-X{name}={value}"))
            .collect();
        self
    }

    /// Writes each line as a record.
    pub fn write(&self, options: &str, lines: &str) {
        run_ok(&mut self.command("-P", options), lines, self.deadline);
    }

    /// Like `write`, for records that may be refused.
    pub fn try_write(&self, options: &str, lines: &str) -> Finished {
        run(&mut self.command("-P", options), lines, self.deadline)
    }

    /// Starts an idempotent producer that writes each line KEY:VALUE it is given, and appends its errors to a file. It
    /// is not kcat, whose librdkafka 2.0 can fail for good if a leader changes just after a lost connection.
    pub fn start_writing(&self, errors: &Path) -> InteractiveProcess {
        let name = format!("producer of {}", self.topic);
        let mut command = python("keyed_lines.py", &[&self.bootstrap, &self.topic]);
        command.args(
            self.login
                .iter()
                .map(|option| option.trim_start_matches("-X")),
        );
        InteractiveProcess::spawn(&name, &mut command, errors)
    }

    /// Reads to the end of the log.
    pub fn read(&self, options: &str) -> String {
        run_ok(&mut self.command("-C -q -e", options), "", self.deadline)
    }

    /// Like `read`, for a topic that may be refused.
    pub fn try_read(&self, options: &str) -> Finished {
        run(&mut self.command("-C -q -e", options), "", self.deadline)
    }

    pub fn metadata(&self) -> Result<Value, String> {
        let list = run_ok(&mut self.command("-L", "-J"), "", self.deadline);
        serde_json::from_str(&list).map_err(|error| format!("{error}: {list}"))
    }

    /// The offset that ListOffsets returns for a timestamp in partition 0; -2 asks for the first offset.
    pub fn offset_at(&self, timestamp: i64) -> Result<i64, String> {
        let query = format!("{}:0:{timestamp}", self.topic);
        let mut command = kcat(&["-Q", "-b", &self.bootstrap, "-t", &query]);
        let asked = run(command.args(&self.login), "", self.deadline);
        holds(asked.success, &asked.stderr)?;
        let offset = asked.stdout.trim().rsplit(' ').next().unwrap_or_default();
        offset.parse().map_err(|_| asked.stdout.clone())
    }

    fn command(&self, mode: &str, options: &str) -> Command {
        let mut command = kcat(&words(mode));
        command.args(["-b", &self.bootstrap, "-t", &self.topic]);
        command.args(&self.login).args(words(options));
        command
    }
}
