//! `chronik doctor`: checks a cluster or a machine, and says what to do about each finding.
//!
//! Invariant: it changes nothing in the cluster. What could not be checked is reported as unknown, never as ok.

mod addresses;
mod bundle;
mod health;
mod limits;
mod machine;
mod members;
mod memory;
mod reachability;
mod replicas;

use std::path::PathBuf;

use chronik_rest_types::{ClusterHealth, Stats};
use chronik_service::config::ConfigError;
use clap::Args;
use console::style;
use serde::Serialize;
use serde_json::json;

use crate::access::AccessFlags;
use crate::output::{self, count_with_noun};
use crate::paths::STATS;
use crate::request::{print_response, rest_client};
use crate::rest::{RestClient, RestResponse};
use crate::screen::TerminalScreen;
use crate::table::cell;
use crate::watch::ReadFlags;
use crate::{private_file, progress};
pub(crate) use replicas::BROKERS_FOR_REPLICAS;

/// Where the text of a finding begins.
const INDENT: usize = 22;

#[derive(Args)]
pub struct DoctorArgs {
    /// Check this machine instead of a cluster, with this folder for a service's data or a broker's WAL. Writes a small
    /// temporary file.
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// Also save the cluster's state as a .tar.gz for a bug report. It has no records, users, passwords or keys.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data_dir", "watch"])]
    bundle: Option<PathBuf>,
    #[command(flatten)]
    reading: ReadFlags,
}

/// The services' own rules, by which `doctor` judges what it finds.
#[derive(Clone, Copy)]
pub struct ServiceCheckRules {
    /// Why a broker does not support the file system with this name. `None`: it does.
    pub file_system_risk: fn(&str) -> Option<&'static str>,
    pub broker_address: BrokerAddressRule,
}

/// The host and port that a value of the gateways' `broker-addresses` gives the broker with this id, if it has its own.
type BrokerAddressRule = fn(&str, i32) -> Result<Option<(String, u16)>, ConfigError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum FindingStatus {
    Ok,
    Unknown,
    Warning,
    Problem,
}

#[derive(Debug, Serialize)]
struct Finding {
    /// A stable name for scripts.
    check: &'static str,
    subject: String,
    status: FindingStatus,
    detail: String,
    /// What to do, unless it is ok.
    advice: Option<&'static str>,
}

impl Finding {
    fn new(
        check: &'static str,
        subject: &str,
        status: FindingStatus,
        detail: String,
        advice: &'static str,
    ) -> Self {
        Self {
            check,
            subject: subject.to_owned(),
            status,
            detail,
            advice: (status != FindingStatus::Ok).then_some(advice),
        }
    }
}

impl FindingStatus {
    fn from_conditions(is_warning: bool, is_problem: bool) -> Self {
        match (is_warning, is_problem) {
            (_, true) => Self::Problem,
            (true, _) => Self::Warning,
            _ => Self::Ok,
        }
    }
}

impl DoctorArgs {
    pub async fn run(self, rules: ServiceCheckRules) -> anyhow::Result<()> {
        self.bundle
            .as_deref()
            .map(private_file::check_can_create)
            .transpose()?;
        self.reading
            .run(async |access| self.run_checks(access, rules).await)
            .await
    }

    async fn run_checks(
        &self,
        access: &AccessFlags,
        rules: ServiceCheckRules,
    ) -> anyhow::Result<()> {
        let findings = match &self.data_dir {
            Some(folder) => {
                let _spinner = progress::spinner(access, "checking this machine");
                machine::check_local_machine(folder, rules)?
            }
            None => check_cluster(access, &rest_client(access)?, rules).await,
        };
        let is_ok = count_with_status(&findings, FindingStatus::Problem) == 0;
        let report = RestResponse {
            document: json!({"ok": is_ok, "findings": findings}),
            body: findings,
        };
        print_response(access, &report, |findings| render(findings))?;
        if let Some(path) = &self.bundle {
            bundle::save(&rest_client(access)?, &report.document, path).await?;
            output::note(&format!(
                "saved {}; it has addresses, and names of topics and groups",
                path.display()
            ));
        }
        anyhow::ensure!(is_ok, "there are problems");
        Ok(())
    }
}

async fn check_cluster(
    access: &AccessFlags,
    client: &RestClient,
    rules: ServiceCheckRules,
) -> Vec<Finding> {
    let _spinner = progress::spinner(access, "checking the cluster");
    let (health, stats, reached, addressed, replicated) = tokio::join!(
        client.get::<ClusterHealth>("/v1/cluster/health"),
        client.get::<Stats>(STATS),
        reachability::check_advertised_ports(client, rules.broker_address),
        addresses::check_broker_addressing(client),
        replicas::check_replication_factors(client)
    );
    let mut findings = match health {
        Ok(health) => health::health_findings(&health),
        Err(error) => {
            let advice = "Check the address and the login, and that a controller runs. `chronik doctor --data-dir` \
                checks a machine without a cluster.";
            return vec![Finding::new(
                "reach",
                "cluster",
                FindingStatus::Problem,
                error.to_string(),
                advice,
            )];
        }
    };
    let budgeted = match &stats {
        Ok(stats) => memory::check_memory_budgets(client, stats).await,
        // The check `sample` reports the error.
        Err(_) => Ok(Vec::new()),
    };
    for (check, found) in [
        ("reach", reached),
        ("addresses", addressed),
        ("replicas", replicated),
        ("memory", budgeted),
        (
            "sample",
            stats.map(|stats| members::check_member_resources(&stats, rules)),
        ),
    ] {
        let advice = "Try again. Disks, clocks and limits need a leading controller.";
        let unknown = |error| {
            vec![Finding::new(
                check,
                "cluster",
                FindingStatus::Unknown,
                format!("{error}"),
                advice,
            )]
        };
        findings.extend(found.unwrap_or_else(unknown));
    }
    findings
}

fn count_with_status(findings: &[Finding], status: FindingStatus) -> usize {
    findings.iter().filter(|one| one.status == status).count()
}

/// Findings that are ok are merged into one entry for each check. The worst come last, next to the prompt.
fn render(findings: &[Finding]) -> String {
    let mut sorted: Vec<_> = findings.iter().collect();
    sorted.sort_by_key(|one| (one.status as u8, one.check, one.advice));
    let mut text = String::new();
    for alike in
        sorted.chunk_by(|a, b| (a.status, a.check, a.advice) == (b.status, b.check, b.advice))
    {
        let Finding {
            status,
            check,
            advice,
            ..
        } = alike[0];
        let label = style(format!("{:9}", cell(status)));
        let label = match status {
            FindingStatus::Ok => label.green(),
            FindingStatus::Unknown | FindingStatus::Warning => label.yellow(),
            FindingStatus::Problem => label.red().bold(),
        };
        let mut lines = Vec::from_iter(
            alike
                .iter()
                .map(|one| cell(&format!("{}: {}", one.subject, one.detail))),
        );
        match advice {
            Some(advice) => lines.push(format!("To do: {advice}")),
            None if lines.len() > 1 => {
                lines = vec![format!("{} (and {} more)", lines[0], lines.len() - 1)]
            }
            None => {}
        }
        let width = if TerminalScreen::is_supported() {
            TerminalScreen::columns().saturating_sub(INDENT).max(20)
        } else {
            usize::MAX
        };
        let lines = Vec::from_iter(lines.iter().flat_map(|line| wrap_words(line, width)));
        text += &format!(
            "{label}{check:13}{}\n",
            lines.join(&format!("\n{:INDENT$}", ""))
        );
    }
    format!(
        "{text}\n{}, {}, {} unknown, {} ok\n",
        count_with_noun(
            count_with_status(findings, FindingStatus::Problem),
            "problem"
        ),
        count_with_noun(
            count_with_status(findings, FindingStatus::Warning),
            "warning"
        ),
        count_with_status(findings, FindingStatus::Unknown),
        count_with_status(findings, FindingStatus::Ok)
    )
}

fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < width => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
