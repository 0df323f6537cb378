//! One of the two clusters, as its operator sees it.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use chronik_fuzz::Random;
use serde_json::Value;

use super::Options;
use crate::checker::balancer;
use crate::checker::fleet::{Fleet, Shape};
use crate::login::Login;
use crate::operator::Operator;
use crate::tools::Finished;
use crate::wait::{holds, measure_over, quietly_within};

/// The number of the fault that keeps services down until `start`.
pub const HELD: usize = 0;
/// How long a mishap gets to do harm before the operator acts. Less time can only hide an anomaly.
pub const UNNOTICED: Duration = Duration::from_secs(12);
/// Time between two attempts of a command. Each costs a process, a TLS handshake and a login.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub struct Site {
    pub name: &'static str,
    pub fleet: Fleet,
    pub operator: Operator,
    /// Backups of the controllers since a topic was last deleted. An older one would bring that topic back.
    pub backups: Vec<PathBuf>,
    /// Time limit for clients, and for the steps of the manual.
    pub patience: Duration,
    files: usize,
}

/// The balancer is eager, but its timers leave most of a core to others.
pub fn shape(controllers: usize, brokers: usize) -> Shape {
    let shape = Shape {
        controllers,
        brokers,
        gateways: 1,
        secure: true,
        has_gateway_rest: true,
        ..Shape::default()
    };
    let mut shape = balancer::prepared(&shape, true);
    let variable = |role: &str, (name, value): (&str, usize)| {
        (format!("CHRONIK_{role}_{name}"), value.to_string())
    };
    let of_controllers = [
        ("BALANCER__INTERVAL_MS", 1000),
        ("BALANCER__HEAL_AFTER_MS", 3000),
        ("SAMPLE_INTERVAL_MS", 2000),
        ("MIRROR_SYNC_INTERVAL_MS", 2000),
        ("TOPIC_DEFAULTS__REPLICATION_FACTOR", brokers.min(3)),
        ("TOPIC_DEFAULTS__TRANSACTION_STATE_PARTITION_COUNT", 1),
    ];
    let of_brokers = [
        ("TIER__CHECK_INTERVAL_MS", 1000),
        ("TIER__UPLOAD_AFTER_MS", 3000),
        ("TIER__BACKUP_AFTER_MS", 3000),
    ];
    shape
        .controller_environment
        .extend(of_controllers.map(|it| variable("CONTROLLER", it)));
    shape
        .broker_environment
        .extend(of_brokers.map(|it| variable("BROKER", it)));
    shape
}

impl Site {
    pub fn new(name: &'static str, fleet: Fleet, options: &Options) -> Self {
        Self {
            name,
            operator: fleet.operator(),
            fleet,
            backups: Vec::new(),
            patience: options.bound * 2,
            files: 0,
        }
    }

    pub fn login(&self, user: &str) -> Login {
        Login::new(
            user,
            &self
                .fleet
                .client_login()
                .expect("the cluster is secured")
                .ca_file,
        )
    }

    /// Runs a command once, and adds it with its output to `commands.log`.
    pub fn run(&self, line: &str) -> Finished {
        self.run_with(line, "")
    }

    fn run_with(&self, line: &str, input: &str) -> Finished {
        let finished = self.operator.run_with(line, input);
        let Finished {
            success,
            stdout,
            stderr,
        } = &finished;
        let path = self.fleet.folder().join("commands.log");
        let log = File::options().create(true).append(true).open(path);
        let now = jiff::Timestamp::now();
        log.and_then(|mut log| {
            writeln!(
                log,
                "{now} chronik {line}: success {success}\n{stdout}{stderr}"
            )
        })
        .expect("the folder is writable");
        finished
    }

    /// Repeats an attempt until it succeeds, as the manual says after a crash or a timeout.
    pub fn insist<T>(&self, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
        let paced = || attempt().inspect_err(|_| measure_over(RETRY_INTERVAL));
        quietly_within(self.patience, paced)
            .map_err(|why| format!("in {}, after {:?}: {why}", self.name, self.patience))
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub fn succeed(&self, line: &str) -> Result<String, String> {
        self.insist(|| {
            let Finished {
                success,
                stdout,
                stderr,
            } = self.run(line);
            holds(success, format!("chronik {line}: {stdout}{stderr}")).map(|()| stdout)
        })
    }

    /// The same for a command that cannot be repeated: it is done when `path` exists, or when it does not.
    pub fn change(&self, line: &str, input: &str, path: &str, exists: bool) -> Result<(), String> {
        self.insist(|| {
            let finished = self.run_with(line, input);
            let is_done = || {
                let response = self.fleet.rest().ask(reqwest::Method::GET, path, None);
                response.is_some_and(|response| response.status == if exists { 200 } else { 404 })
            };
            holds(
                finished.success || is_done(),
                format!("chronik {line}: {}", finished.stderr),
            )
        })
    }

    pub fn create_topic(&self, name: &str, flags: &str) -> Result<(), String> {
        let line = format!("topic create {name} {flags}");
        self.change(&line, "", &format!("/v1/topics/{name}"), true)
    }

    /// `configs` is `NAME=VALUE`, with `--set` before each further one. Returns when all brokers have the change.
    pub fn alter_config(&self, topic: &str, configs: &str) -> Result<(), String> {
        self.succeed(&format!("topic alter-config {topic} --set {configs} --yes"))?;
        self.until_brokers_have_image()
    }

    fn until_brokers_have_image(&self) -> Result<(), String> {
        self.fleet.wait_until_spread_within(self.patience);
        let wanted = self.get("/v1/cluster")?["revision"].as_f64();
        self.fleet.names("broker").iter().try_for_each(|broker| {
            self.insist(|| {
                let revision = self.fleet.metric(broker, "chronik_broker_image_revision")?;
                holds(
                    Some(revision) >= wanted,
                    format!("{broker} has revision {revision} of {wanted:?}"),
                )
            })
        })
    }

    pub fn delete_topic(&mut self, name: &str) -> Result<(), String> {
        self.backups.clear();
        self.change(
            &format!("topic delete {name} --yes"),
            "",
            &format!("/v1/topics/{name}"),
            false,
        )
    }

    pub fn create_user(&self, user: &str, flags: &str) -> Result<(), String> {
        let line = format!("user create {user} --password-stdin{flags}");
        self.change(
            &line,
            &self.login(user).password,
            &format!("/v1/users/{user}"),
            true,
        )
    }

    pub fn get(&self, path: &str) -> Result<Value, String> {
        self.insist(|| self.fleet.rest().get(path))
    }

    pub fn back_up(&mut self) -> Result<(), String> {
        let file = self.new_path("backup");
        self.succeed(&format!("cluster backup --to {}", file.display()))?;
        self.backups.push(file);
        Ok(())
    }

    /// A path that was not used before.
    pub fn new_path(&mut self, label: &str) -> PathBuf {
        self.files += 1;
        self.fleet.folder().join(format!("{}-{label}", self.files))
    }

    /// Moves the data folder of a service away, and returns where it is.
    pub fn set_aside(&mut self, name: &str) -> Result<PathBuf, String> {
        let to = self.new_path(name);
        self.fleet.set_aside(name, &to).map(|()| to)
    }

    /// Kills services at once and copies their folders. Returns the copies when the cluster is healthy again.
    pub fn copy_folders(&mut self, names: &[String]) -> Result<Vec<PathBuf>, String> {
        let copies = Vec::from_iter(names.iter().map(|name| self.new_path(name)));
        self.kill(names);
        for (name, copy) in names.iter().zip(&copies) {
            self.fleet.copy_folder(name, copy);
        }
        self.start();
        for name in names {
            self.fleet.wait_until_ready(name, self.patience)?;
        }
        self.until_healthy().map(|()| copies)
    }

    /// Different services of a role, or of any role if it is empty.
    pub fn choose(&self, role: &str, count: usize, random: &mut Random) -> Vec<String> {
        let mut names = self.fleet.names(role);
        while names.len() > count {
            names.remove(random.index(names.len()));
        }
        names
    }

    pub fn kill(&mut self, names: &[String]) {
        self.fleet.kill(HELD, names);
    }

    /// Ends all that `HELD` holds.
    pub fn start(&mut self) {
        self.fleet.lift(HELD);
        self.fleet.settle();
    }

    /// The kinds of the problems that health reports, and its whole output. `Ok` means "healthy".
    pub fn health(&self) -> Result<(), (Vec<String>, String)> {
        let finished = self.run("cluster health --output json");
        if finished.success {
            return Ok(());
        }
        let health: Value = serde_json::from_str(&finished.stdout).unwrap_or_default();
        let problems = health["problems"].as_array().into_iter().flatten();
        let kinds = problems.filter_map(|problem| Some(problem["kind"].as_str()?.to_owned()));
        Err((
            kinds.collect(),
            format!("not healthy: {} {}", health["problems"], finished.stderr),
        ))
    }

    pub fn until_healthy(&self) -> Result<(), String> {
        self.until_mended(|_| {})
    }

    /// Waits for "healthy". Meanwhile, `mend` gets the kinds of the problems.
    pub fn until_mended(&self, mend: impl Fn(&[String])) -> Result<(), String> {
        self.insist(|| {
            self.health().map_err(|(kinds, text)| {
                mend(&kinds);
                text
            })
        })?;
        self.fleet.wait_until_spread_within(self.patience);
        Ok(())
    }

    /// Turns the balancer off and waits for its moves, so that the operator can rely on the places of replicas.
    pub fn hold_still(&self) -> Result<(), String> {
        self.succeed("balancer set --mode off")?;
        self.insist(|| self.fleet.is_surely_whole(None))
    }

    /// After a restore or a recovery, deletes the logs that remain once nothing else is wrong.
    pub fn delete_kept_logs(&self, problems: &[String]) {
        if problems == ["logs-kept"] {
            for id in 1..=self.fleet.names("broker").len() {
                self.run(&format!("broker delete-kept-logs {id} --all --yes"));
            }
        }
    }
}
