//! A real Prometheus that scrapes a test's cluster, with the configuration and the alert rules in `deploy/`.
//!
//! Only addresses, paths and durations differ from those files: an alert fires within seconds.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::ports::Ports;
use crate::process::OwnChild;
use crate::project_root;
use crate::rest::Rest;
use crate::tools::cached;
use crate::wait::{holds, wait_quietly_for};

const DEADLINE: Duration = Duration::from_secs(120);

/// Ends when it is dropped. Its log and data are in the cluster's folder.
pub struct Prometheus {
    _process: OwnChild,
    _ports: Ports,
    api: Rest,
}

impl Prometheus {
    /// Returns when it has scraped every service.
    pub fn scrape(cluster: &Cluster) -> Self {
        let folder = cluster.file("prometheus");
        fs::create_dir_all(folder.join("alerts")).expect("the folder is writable");
        for (file, rules) in files_in("deploy/monitoring/alerts") {
            let copy = folder
                .join("alerts")
                .join(file.file_name().expect("a file"));
            fs::write(copy, with_short_durations(&rules)).expect("the folder is writable");
        }
        write_config(cluster, &folder);
        let mut ports = Ports::default();
        let address = ports.pick();
        let mut command = Command::new(cached("prometheus/prometheus"));
        command
            .current_dir(&folder)
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .args([
                "--enable-feature=exemplar-storage",
                "--web.listen-address",
                &address,
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(folder.join("log")).expect("the folder is writable"));
        let prometheus = Self {
            _process: OwnChild::spawn(&mut command),
            _ports: ports,
            api: Rest::new(vec![address]),
        };
        wait_quietly_for("Prometheus to scrape every service", DEADLINE, || {
            let scraped = prometheus.query("last_over_time(chronik_build_info[10m])")?;
            holds(
                scraped.len() == cluster.services().count(),
                prometheus.api.get("/api/v1/targets")?,
            )
        });
        prometheus
    }

    /// The series at this moment, each with its labels in `metric`.
    pub fn query(&self, query: &str) -> Result<Vec<Value>, String> {
        serde_json::from_value(self.ask("query", query)?["result"].take())
            .map_err(|error| error.to_string())
    }

    /// The labels of one exemplar of the series in a query, or null.
    pub fn exemplar(&self, query: &str) -> Result<Value, String> {
        Ok(self.ask("query_exemplars", query)?[0]["exemplars"][0]["labels"].clone())
    }

    /// The names of the alerts that fire.
    pub fn firing(&self) -> Result<BTreeSet<String>, String> {
        let alerts = self.query("ALERTS{alertstate='firing'}")?;
        let names = alerts
            .iter()
            .filter_map(|alert| alert["metric"]["alertname"].as_str());
        Ok(names.map(str::to_owned).collect())
    }

    /// All rules, each with `name`, `query` and `health`.
    pub fn rules(&self) -> Result<Vec<Value>, String> {
        let response = self.api.get("/api/v1/rules")?;
        let groups = response["data"]["groups"]
            .as_array()
            .ok_or("no groups of rules")?;
        Ok(groups
            .iter()
            .filter_map(|group| group["rules"].as_array())
            .flatten()
            .cloned()
            .collect())
    }

    fn ask(&self, route: &str, query: &str) -> Result<Value, String> {
        let url = reqwest::Url::parse_with_params("http://localhost", [("query", query)])
            .expect("a valid URL");
        let path = format!("/api/v1/{route}?{}", url.query().unwrap_or_default());
        Ok(self.api.get(&path)?["data"].take())
    }
}

pub fn promtool(arguments: &[&str]) -> Command {
    let mut command = Command::new(cached("prometheus/promtool"));
    command.args(arguments);
    command
}

/// Path and text of each file in a folder of the project.
pub fn files_in(folder: &str) -> Vec<(PathBuf, String)> {
    let entries = fs::read_dir(project_root().join(folder)).expect(folder);
    let paths: BTreeSet<PathBuf> = entries.map(|entry| entry.expect(folder).path()).collect();
    assert!(!paths.is_empty(), "{folder} is empty");
    paths
        .iter()
        .map(|path| (path.clone(), fs::read_to_string(path).expect(folder)))
        .collect()
}

fn write_config(cluster: &Cluster, folder: &Path) {
    let sample = if cluster.login().is_some() {
        for file in [
            cluster.ca_file(),
            cluster.data_dir().join("metrics.password"),
        ] {
            fs::copy(&file, folder.join(file.file_name().expect("a file")))
                .expect("the cluster is secured");
        }
        "deploy/secure/prometheus.yml"
    } else {
        "deploy/prometheus.yml"
    };
    let sample = fs::read_to_string(project_root().join(sample)).expect(sample);
    let settings = sample
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let lines = settings.map(|line| {
        if let Some((indent, targets)) = line.split_once("targets: [\"") {
            let (role, _) = targets.split_once('-').expect("a target such as broker-1");
            let services = cluster
                .services()
                .filter(|service| service.name.starts_with(role));
            let addresses: Vec<&String> = services.map(|service| &service.http).collect();
            format!("{indent}targets: {}", json!(addresses))
        } else if let Some((name, _)) = line.split_once("_interval: ") {
            format!("{name}_interval: 1s")
        } else {
            line.replace("/etc/prometheus/", "")
                .replace("/secrets/", "")
        }
    });
    fs::write(
        folder.join("prometheus.yml"),
        Vec::from_iter(lines).join("\n"),
    )
    .expect("the folder is writable");
}

/// The rules give all durations in minutes.
fn with_short_durations(rules: &str) -> String {
    (1..=60).fold(rules.to_owned(), |rules, minutes| {
        rules
            .replace(&format!("for: {minutes}m"), "for: 1s")
            .replace(&format!("[{minutes}m]"), "[4s]")
            .replace(&format!("offset {minutes}m"), "offset 4s")
    })
}
