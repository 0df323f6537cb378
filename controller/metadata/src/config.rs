//! The controller's settings. A flag takes precedence over an environment variable, then come the TOML file and the
//! default.
//!
//! Invariant: a `Config` that passed `validate` can be started. Mistakes are reported before any port is bound.

mod balancer;
mod security;
mod validation;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use chronik_kafka_client::Credentials;
use chronik_oauth::OauthConfig;
use chronik_rest::sign_on::SsoConfig;
use chronik_service::config::{ConfigError, TelemetryConfig, main_settings_help, settings_help};
use chronik_service::settings;
use chronik_service::tls::{HttpTlsConfig, ServiceTlsConfig};
use chronik_telemetry::build::version_and_commit;
use chronik_tier::BucketConfig;
use clap::{Parser, Subcommand};
use serde::{Deserialize, Serialize};

use crate::events::EVENTS_MAX;

pub use balancer::BalancerSettings;
pub use security::SecuritySettings;
pub use validation::MEMORY_NEEDS;

pub const ENV_PREFIX: &str = "CHRONIK_CONTROLLER_";

/// One controller, with the addresses at which other services reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ControllerAddress {
    /// Its `controller-id`.
    pub id: u64,
    /// `host:port` of its gRPC services.
    pub rpc_address: String,
    /// `host:port` of its REST admin API.
    pub rest_address: String,
}

settings! {
    /// The controllers' Raft group.
    pub struct RaftSettings {
        /// Time between two heartbeats of the leader.
        heartbeat_interval_ms: u64 = 500, at_least 10;
        /// Lower bound of the election timeout. A follower without a heartbeat for that long starts an election.
        election_timeout_min_ms: u64 = 1000;
        /// Upper bound of the election timeout. Each election picks a random one in between.
        election_timeout_max_ms: u64 = 1500;
        /// Log entries after which a snapshot is taken.
        snapshot_log_entries: u64 = 5000, at_least 1;
        /// Log size in bytes at which a snapshot is taken and the log before it is removed.
        snapshot_log_bytes: u64 = 64 * 1024 * 1024, at_least 64 * 1024;
        /// Entries before a snapshot that are kept for followers that are behind.
        retained_log_entries: u64 = 1000;
    }
}

settings! {
    /// Defaults for new topics.
    pub struct TopicDefaults {
        /// Kafka's `num.partitions`.
        partition_count: i32 = 1, at_least 1;
        /// Kafka's `default.replication.factor`. Topics cannot be created while there are fewer brokers.
        replication_factor: i32 = 3, at_least 1;
        /// Partitions of `__consumer_offsets`.
        consumer_offsets_partition_count: i32 = 50, at_least 1;
        /// Partitions of `__transaction_state`.
        transaction_state_partition_count: i32 = 50, at_least 1;
    }
}

settings! {
    /// Configuration of a controller.
    pub struct Config {
        /// Id of this controller, 1 or more. If `controllers` is set, it must be one of them.
        controller_id: u64 = 1;
        /// Folder for the database. Only one process can use it at a time.
        data_dir: PathBuf = PathBuf::from("data/controller"), folder;
        /// Address to listen on for gRPC from brokers, gateways and other controllers.
        rpc_listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 7001));
        /// Address to listen on for the REST API, `/metrics`, `/healthz` and `/readyz`.
        rest_listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 8080));
        /// Folder with the three files of the web console, served instead of those in the program.
        console_dir: Option<PathBuf> = None;
        /// Without `discovery`: the controllers (1, 3 or 5) that found a cluster, the same list on each:
        /// `[{ id = 1, rpc-address = "host:port", rest-address = "host:port" }, ..]`. Empty: this controller alone.
        controllers: Vec<ControllerAddress> = Vec::new();
        /// Where other controllers are found, instead of `controllers`: `host:port` of their gRPC services, or
        /// `srv:NAME`. Needs `rpc-advertised` and `rest-advertised`.
        discovery: Vec<String> = Vec::new();
        /// With `discovery`: the controllers from id 1 to this number (1, 3 or 5) found a cluster if they find none.
        /// 0: this controller only joins.
        founder_count: u64 = 0;
        /// Advertised address (`host:port`) of the gRPC services. Default: that in `controllers`, or `rpc-listen`.
        rpc_advertised: Option<String> = None;
        /// The IP address that the advertised name stands for now. Other services try it before the address from DNS.
        rpc_advertised_ip: Option<IpAddr> = None;
        /// Advertised address (`host:port`) of the REST API. Default: that in `controllers`, or `rest-listen`.
        rest_advertised: Option<String> = None;
        /// `IP:port` of the name servers for the names of other services. Empty: those of the system.
        name_servers: Vec<SocketAddr> = Vec::new();
        /// Id of a new cluster. Empty: the first leader generates one.
        cluster_id: String = String::new();
        /// A broker or gateway without a heartbeat for this long is fenced.
        session_timeout_ms: u32 = 3000;
        /// Time between two heartbeats of a broker or gateway.
        session_heartbeat_interval_ms: u32 = 1000, at_least 1;
        /// How long after its registration a broker gets back the partitions that it should lead.
        leader_balance_delay_ms: u64 = 3000;
        /// How long a request waits for a leading controller before it fails with UNAVAILABLE.
        leader_wait_ms: u64 = 4000, at_least 1;
        /// How long a change waits for a majority before its outcome is reported as unknown.
        write_timeout_ms: u64 = 5000, at_least 1;
        /// Maximum number of partitions that one request can create.
        partitions_per_request_max: u32 = 100_000;
        /// Accept configs of groups outside the ranges that Apache Kafka has by default, such as a session timeout of
        /// 10 s.
        wide_group_configs: bool = false;
        /// Time between two backups in the bucket, if anything has changed, and between two looks for objects of
        /// deleted topics.
        bucket_interval_ms: u64 = 60_000, at_least 1;
        /// Time between two samples of rates, sizes and lag. The history has 360 of them, or an hour.
        sample_interval_ms: u64 = 10_000, at_least 100;
        /// Time between two syncs of a mirror's topics, configs, group offsets and ACLs.
        mirror_sync_interval_ms: u64 = 5000, at_least 50;
        /// Number of metadata changes kept for brokers and gateways that reconnect.
        watch_history_max: usize = 10_000, at_least 1;
        /// Number of events that this controller keeps.
        events_max: usize = EVENTS_MAX, at_least 1;
        /// Memory of this process, at least 96 MiB. Pools and caches get shares of it. Not set: three quarters of the
        /// container's limit, or of the machine's memory.
        memory_budget_bytes: Option<usize> = None;
        /// Worker threads. 1 needs the least CPU time; 0: one per core.
        worker_threads: usize = 1, at_most 1024;
    }
    tables {
        topic_defaults: TopicDefaults = TopicDefaults::default();
        balancer: BalancerSettings = BalancerSettings::default();
        bucket: BucketConfig = BucketConfig::default();
        oauth: OauthConfig = OauthConfig::default();
        raft: RaftSettings = RaftSettings::default();
        security: SecuritySettings = SecuritySettings::default();
        sso: SsoConfig = SsoConfig::default();
        service_tls: ServiceTlsConfig = ServiceTlsConfig::default();
        http_tls: HttpTlsConfig = HttpTlsConfig::default();
        telemetry: TelemetryConfig = TelemetryConfig::default();
    }
    named_tables {
        mirror_credentials: Credentials;
        provider: OauthConfig;
    }
}

impl Config {
    /// The advertised addresses of this controller.
    pub fn own_address(&self) -> ControllerAddress {
        let listed = self
            .controllers
            .iter()
            .find(|one| one.id == self.controller_id);
        listed.cloned().unwrap_or_else(|| ControllerAddress {
            id: self.controller_id,
            rpc_address: self
                .rpc_advertised
                .clone()
                .unwrap_or(self.rpc_listen.to_string()),
            rest_address: self
                .rest_advertised
                .clone()
                .unwrap_or(self.rest_listen.to_string()),
        })
    }

    /// The controllers that would found a cluster. Once it exists, its members are those in the Raft log.
    pub fn founder_ids(&self) -> BTreeSet<u64> {
        if self.discovery.is_empty() {
            self.controllers
                .iter()
                .map(|one| one.id)
                .chain([self.controller_id])
                .collect()
        } else {
            (1..=self.founder_count).collect()
        }
    }

    /// Whether this controller would found a cluster on an empty disk without asking any other.
    pub fn founds_alone(&self) -> bool {
        let own = self.own_address().rpc_address;
        self.founder_ids() == BTreeSet::from([self.controller_id])
            && self.discovery.iter().all(|address| *address == own)
    }

    pub fn leader_wait_timeout(&self) -> Duration {
        Duration::from_millis(self.leader_wait_ms)
    }

    pub fn write_timeout(&self) -> Duration {
        Duration::from_millis(self.write_timeout_ms)
    }

    pub fn leader_balance_delay(&self) -> Duration {
        Duration::from_millis(self.leader_balance_delay_ms)
    }

    pub fn bucket_interval(&self) -> Duration {
        Duration::from_millis(self.bucket_interval_ms)
    }

    pub fn session_timeout(&self) -> Duration {
        Duration::from_millis(u64::from(self.session_timeout_ms))
    }
}

/// Flags of `chronik-controller`.
#[derive(Debug, Clone, Parser)]
#[command(name = "chronik-controller", version = version_and_commit())]
#[command(about, after_long_help = settings_help::<Config>(ENV_PREFIX))]
#[command(after_help = main_settings_help::<Config>(ENV_PREFIX))]
pub struct Args {
    #[command(flatten)]
    pub basics: CommonArgs,
    /// Address to listen on for gRPC from brokers, gateways and other controllers.
    #[arg(long)]
    pub rpc_listen: Option<SocketAddr>,
    /// Address to listen on for the REST API, /metrics, /healthz and /readyz.
    #[arg(long)]
    pub rest_listen: Option<SocketAddr>,
    /// Only check the configuration. Exit code 0: valid; 64: invalid.
    #[arg(long)]
    pub check_config: bool,
    #[command(subcommand)]
    pub task: Option<OfflineTask>,
}

/// Flags that can be set before or after the name of a task.
#[derive(Debug, Clone, clap::Args)]
pub struct CommonArgs {
    /// Configuration file (TOML). Its settings are listed below.
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Id of this controller, 1 or more.
    #[arg(long)]
    pub controller_id: Option<u64>,
    /// Folder for the database.
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
}

impl CommonArgs {
    fn or(self, other: Self) -> Self {
        Self {
            config: self.config.or(other.config),
            controller_id: self.controller_id.or(other.controller_id),
            data_dir: self.data_dir.or(other.data_dir),
        }
    }
}

/// What to do instead of running a controller.
#[derive(Debug, Clone, Subcommand)]
pub enum OfflineTask {
    /// Create this controller's data folder from a backup made by `chronik cluster backup`.
    ///
    /// Stop all controllers, restore each of them from the same file into an empty data folder, and start
    /// them again. Exit code 0: success; 1: nothing was changed, and the reason is printed.
    Restore {
        #[command(flatten)]
        basics: CommonArgs,
        /// The backup file, - for standard input, or `controller.db` in the data folder of a stopped controller.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// Accept that passwords, roles and ACLs that were revoked after the backup are valid again. A backup that has
        /// any is refused without this flag.
        #[arg(long)]
        revive_rights: bool,
    },
    /// Write a backup from this controller's data folder to standard output, when the others are lost.
    ///
    /// The controller may be running. Unlike `chronik cluster backup`, this needs no leader, so the backup may lack the
    /// latest changes. Keep it only if the exit code is 0. It has the users' credentials.
    Backup {
        #[command(flatten)]
        basics: CommonArgs,
    },
}

impl Args {
    /// Reads the settings from all sources and validates them.
    pub fn load(self) -> Result<Config, ConfigError> {
        let basics = match self.task {
            Some(OfflineTask::Restore { basics, .. } | OfflineTask::Backup { basics }) => {
                basics.or(self.basics)
            }
            None => self.basics,
        };
        let mut config: Config =
            chronik_service::config::load(basics.config.as_deref(), ENV_PREFIX)?;
        config.controller_id = basics.controller_id.unwrap_or(config.controller_id);
        config.data_dir = basics.data_dir.unwrap_or(config.data_dir);
        config.rpc_listen = self.rpc_listen.unwrap_or(config.rpc_listen);
        config.rest_listen = self.rest_listen.unwrap_or(config.rest_listen);
        config.validate()?;
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_file_is_valid() {
        let example = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../deploy/config/controller.toml"
        );
        let config: Config = chronik_service::config::load(
            Some(std::path::Path::new(example)),
            "CHRONIK_NO_SUCH_PREFIX_",
        )
        .unwrap();
        config.validate().unwrap();
    }
}
