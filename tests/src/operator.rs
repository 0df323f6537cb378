//! The program `chronik` as operators use it against a cluster.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::bin_dir;
use crate::cluster::Cluster;
use crate::login::Login;
use crate::tools::{Finished, run};

const DEADLINE: Duration = Duration::from_secs(120);

pub struct Operator {
    addresses: Vec<String>,
    /// Holds the profile and the password of a user.
    profile: Option<TempDir>,
    deadline: Duration,
}

impl Operator {
    pub fn of(cluster: &Cluster) -> Self {
        Self::with_deadline(cluster, DEADLINE)
    }

    /// Waits at most this long for each command.
    pub fn with_deadline(cluster: &Cluster, deadline: Duration) -> Self {
        Self::at(cluster.rest_addresses(), deadline).as_user(cluster.login())
    }

    /// The same for the controllers at these REST addresses.
    pub fn at(addresses: &[String], deadline: Duration) -> Self {
        Self {
            addresses: addresses.to_vec(),
            profile: None,
            deadline,
        }
    }

    /// With a login, commands get a profile for that user.
    #[must_use]
    pub fn as_user<'a>(mut self, login: impl Into<Option<&'a Login>>) -> Self {
        let Some(login) = login.into() else {
            return self;
        };
        let folder = tempfile::tempdir().expect("the temporary folder is writable");
        let profile = format!(
            "rest = {}\nca-file = {}\nuser = {}\npassword-file = 'password'\n",
            json!(self.urls("https")),
            json!(login.ca_file),
            json!(login.user)
        );
        for (name, text) in [("profile.toml", &profile), ("password", &login.password)] {
            std::fs::write(folder.path().join(name), text).expect("the folder is writable");
        }
        self.profile = Some(folder);
        self
    }

    /// The file of the profile, if there is a login.
    pub fn profile(&self) -> Option<PathBuf> {
        Some(self.profile.as_ref()?.path().join("profile.toml"))
    }

    fn urls(&self, scheme: &str) -> Vec<String> {
        let url = |address| format!("{scheme}://{address}");
        self.addresses.iter().map(url).collect()
    }

    /// The words of `line` are the arguments.
    pub fn run(&self, line: &str) -> Finished {
        self.run_with(line, "")
    }

    /// Like `run`, with this standard input.
    pub fn run_with(&self, line: &str, input: &str) -> Finished {
        run(&mut self.command(line), input, self.deadline)
    }

    /// For a test that runs the command in its own way.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(bin_dir().join("chronik"));
        command.args(line.split(' '));
        match self.profile() {
            Some(file) => command.arg("--profile").arg(file),
            None => command.env("CHRONIK_REST_URL", self.urls("http").join(",")),
        };
        command
    }

    pub fn create_user(&self, login: &Login, role: Option<&str>) {
        let role = role
            .map(|role| format!(" --role {role}"))
            .unwrap_or_default();
        let line = format!("user create {} --password-stdin{role}", login.user);
        self.run_with(&line, &login.password)
            .output_of_success(&line);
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

impl Cluster {
    /// Creates a user with a password, and waits until it can log in everywhere.
    pub fn create_user(&self, name: &str, role: Option<&str>) -> Login {
        let login = Login::new(name, &self.ca_file());
        Operator::of(self).create_user(&login, role);
        self.wait_until_spread();
        login
    }

    /// Runs `chronik acl add` with these flags, and waits until the rules count everywhere.
    pub fn add_acl(&self, flags: &str) {
        Operator::of(self).chronik(&format!("acl add {flags}"));
        self.wait_until_spread();
    }
}
