//! `chronik cluster` commands: overview and settings.

use std::path::PathBuf;

use anyhow::Context as _;
use chronik_rest_types::{Cluster, ClusterSettings, ClusterSettingsChange};
use clap::Subcommand;
use reqwest::Method;

use crate::access::AccessFlags;
use crate::check::CheckFlags;
use crate::config_changes::parse_key_value;
use crate::moves::{self, MoveFlags};
use crate::paths::STATS;
use crate::request::{get_and_print, print_response, rest_client};
use crate::scale::ScaleCommand;
use crate::table::{cell, render_labelled};
use crate::upgrade::UpgradeCommand;
use crate::watch::ReadFlags;
use crate::{backup, stats};

const SETTINGS: &str = "/v1/cluster/settings";

#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster's id, its leading controller, and counts of brokers, topics and partitions.
    Describe {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Check whether the cluster is healthy, for scripts and alerts.
    ///
    /// Healthy means: all controllers are up and have a leader; all registered brokers are up; at least one gateway is
    /// registered; every partition takes writes, and all its replicas are in sync; no disk is full, stuck or damaged;
    /// brokers reach each other; uploads to the bucket succeed; no mirror fails. Warnings do not change the exit code.
    ///
    /// Exit codes: 0 healthy; 1 not healthy (the problems are printed), or no controller responded; 64 usage error.
    Health(CheckFlags),
    /// Show the traffic, disks, CPU and memory of brokers and gateways.
    Stats {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Show how each service is secured, what is still open, and how to close it.
    Security {
        #[command(flatten)]
        reading: ReadFlags,
        /// Exit with code 1 if anything is open. Warnings do not count.
        #[arg(long)]
        check: bool,
    },
    /// Save the cluster's metadata to a file. `chronik controller restore` creates controllers from it.
    Backup {
        #[command(flatten)]
        access: AccessFlags,
        /// The file to create, or - for standard output. An existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Prepare and finish a change of the number of members, as the hooks of the Helm chart do.
    #[command(subcommand)]
    Scale(ScaleCommand),
    /// Spread replicas and leaders evenly over the brokers, for example after adding one.
    #[command(group = clap::ArgGroup::new("how").args(["dry_run", "execute"]).required(true))]
    Rebalance {
        #[command(flatten)]
        access: AccessFlags,
        /// Request the moves. They continue in the background; see `chronik partition reassignments`.
        #[arg(long, conflicts_with = "save_plan")]
        execute: bool,
        /// Also move the replicas of topics that are excluded from balancing, such as those placed by hand.
        #[arg(long)]
        include_excluded: bool,
        #[command(flatten)]
        flags: MoveFlags,
    },
    /// Show the settings that can be changed while the cluster runs.
    Settings {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Change settings of the whole cluster.
    #[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
    Set {
        #[command(flatten)]
        access: AccessFlags,
        /// How many partitions may move replicas at the same time.
        #[arg(long, value_name = "N", group = "settings")]
        reassignment_parallel_max: Option<u32>,
        /// Limit for copying segment files to one broker, in bytes per second; 0: unlimited.
        #[arg(long, value_name = "BYTES", group = "settings")]
        reassignment_bytes_per_second: Option<u64>,
        /// Whether leadership returns to preferred leaders automatically.
        #[arg(long, value_name = "true|false", group = "settings")]
        leader_balance_enable: Option<bool>,
        /// A limit of each gateway: max.connections, max.connections.per.ip, max.connections.per.ip.overrides or
        /// max.connection.creation.rate. An empty value removes it. Repeatable.
        #[arg(long, value_name = "NAME=VALUE", value_parser = parse_key_value, group = "settings")]
        connection_limit: Vec<(String, String)>,
    },
    /// Show or finalize an upgrade.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
}

pub async fn run(command: ClusterCommand) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Upgrade(command) => crate::upgrade::run(command).await,
        ClusterCommand::Describe { reading } => {
            get_and_print(&reading, "/v1/cluster", render).await
        }
        ClusterCommand::Health(check) => check.check_health().await,
        ClusterCommand::Stats { reading } => {
            get_and_print(&reading, STATS, stats::render_cluster).await
        }
        ClusterCommand::Security { reading, check } => {
            reading
                .run(async |access| crate::security::run(access, check).await)
                .await
        }
        ClusterCommand::Backup { access, to } => backup::run(&access, &to).await,
        ClusterCommand::Rebalance {
            access,
            flags,
            include_excluded,
            ..
        } => moves::rebalance(&access, &flags, include_excluded).await,
        ClusterCommand::Scale(command) => crate::scale::run(command).await,
        ClusterCommand::Settings { reading } => {
            get_and_print(&reading, SETTINGS, render_settings).await
        }
        ClusterCommand::Set {
            access,
            reassignment_parallel_max,
            reassignment_bytes_per_second,
            leader_balance_enable,
            connection_limit,
        } => {
            let limits = connection_limit.into_iter();
            let limits = limits.map(|(name, value)| (name, Some(value).filter(|v| !v.is_empty())));
            let change = ClusterSettingsChange {
                reassignment_parallel_max,
                reassignment_bytes_per_second,
                leader_balance_enable,
                connection_limits: limits.collect(),
            };
            let response = rest_client(&access)?
                .send(Method::PATCH, SETTINGS, &change)
                .await
                .context("cannot change the settings")?;
            print_response(&access, &response, render_settings)
        }
    }
}

fn render_settings(settings: &ClusterSettings) -> String {
    let mut lines = vec![
        (
            "reassignment_parallel_max",
            cell(&settings.reassignment_parallel_max),
        ),
        (
            "reassignment_bytes_per_second",
            cell(&settings.reassignment_bytes_per_second),
        ),
        (
            "leader_balance_enable",
            cell(&settings.leader_balance_enable),
        ),
    ];
    let limits = settings.connection_limits.iter();
    lines.extend(limits.map(|(name, value)| (name.as_str(), cell(value))));
    render_labelled(34, &lines)
}

fn render(cluster: &Cluster) -> String {
    let lines = [
        ("cluster id", cell(&cluster.cluster_id)),
        ("revision", cell(&cluster.revision)),
        ("leading controller", cell(&cluster.controller_leader)),
        ("controllers", cell(&cluster.controller_count)),
        ("brokers", cell(&cluster.broker_count)),
        ("  fenced", cell(&cluster.fenced_broker_count)),
        ("gateways", cell(&cluster.gateway_count)),
        ("topics", cell(&cluster.topic_count)),
        ("partitions", cell(&cluster.partition_count)),
        ("  offline", cell(&cluster.offline_partition_count)),
        (
            "  without leader",
            cell(&cluster.leaderless_partition_count),
        ),
        (
            "  under-replicated",
            cell(&cluster.under_replicated_partition_count),
        ),
        ("  reassigning", cell(&cluster.reassigning_partition_count)),
    ];
    render_labelled(20, &lines)
}
