//! The broker's settings. In order of precedence: flags, environment variables, the TOML file, defaults.
//!
//! Invariant: a `Config` that passed `validate` can be started. Mistakes are reported before any port is bound.

mod memory;
mod validation;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use chronik_broker_mirror::settings::MirrorSettings;
use chronik_broker_replication::timing::{CampaignTiming, LinkTiming, RaftTiming};
use chronik_broker_tier::settings::TierSettings;
use chronik_coordinator::consumer_group::GroupConfig;
use chronik_coordinator::transactions::TransactionConfig;
use chronik_kafka_client::Credentials;
use chronik_service::config::{ConfigError, TelemetryConfig, main_settings_help, settings_help};
use chronik_service::memory::{MIB, MemoryNeeds};
use chronik_service::settings;
use chronik_service::tls::{HttpTlsConfig, ServiceTlsConfig};
use chronik_telemetry::build::version_and_commit;
use chronik_tier::BucketConfig;
use clap::Parser;

pub use self::memory::UPLOAD_BYTES;

pub const ENV_PREFIX: &str = "CHRONIK_BROKER_";

settings! {
    /// The WAL and the partitions' logs.
    pub struct StorageSettings {
        /// Size of one WAL file.
        wal_file_size_bytes: u64 = 64 * 1024 * 1024, at_least 1024 * 1024;
        /// The more partitions are written, the longer the WAL grows between two checkpoints: about 1 MiB for each.
        /// At this size, or at five files if that is more, a checkpoint begins in any case. Lower it for a faster
        /// start after a crash, at the cost of more fsyncs.
        checkpoint_interval_max_bytes: u64 = 2 * 1024 * 1024 * 1024;
        /// An append of at least this size goes straight into its segment, and is not written to the WAL first. That
        /// halves the bytes, but takes an fsync of its own: lower it for disks with a capped rate and a fast fsync.
        /// If an fsync takes over 1 ms, the size rises in proportion, up to sixfold.
        prewrite_from_bytes: usize = 128 * 1024, at_least 1;
        /// Memory for the newest batches of all partitions together. Those that are already in segments get a quarter.
        /// Not set: a share of `memory-budget-bytes`, at most 256 MiB.
        memory_max_bytes: Option<usize> = None, at_least 1024 * 1024;
        /// Records are rejected while the disk has less free space than this. By default a twentieth of the disk,
        /// between 1 and 4 GiB, but at most a tenth of it.
        reserve_bytes: Option<u64> = None;
        /// How fast sealed segments are read to detect damage; 0: never. Not set: at least 1 MiB/s, and fast enough to
        /// read all in 12 days, or in `scrub-interval-ms` if that is longer.
        scrub_bytes_per_second: Option<u64> = None;
        /// How often all sealed segments are read, if the rate allows it.
        scrub_interval_ms: u64 = 24 * 60 * 60 * 1000, at_least 1;
    }
}

settings! {
    /// Replication and leadership.
    pub struct ReplicationSettings {
        /// The longest round trip between two brokers. Set it if they are in several sites: elections then wait for
        /// distant votes.
        round_trip_ms: u64 = 0, at_most 200;
        /// Time between two pings of a peer.
        ping_interval_ms: u64 = 250, at_least 1;
        /// A connected peer that sends nothing for this long counts as stopped. For 30 s after either broker was late,
        /// the limit is up to twice as long, and up to eight times while they are late again and again.
        peer_silence_ms: u64 = 1_000;
        /// A broker whose WAL makes no progress for this long gives up leadership; 0: never.
        disk_stuck_ms: u64 = 5_000;
        /// Timeout for connecting to a peer.
        connect_timeout_ms: u64 = 1_000, at_least 1;
        /// A leader proposes no further entry once one has waited twice this long for its commit.
        heartbeat_interval_ms: u64 = 500, at_least 1;
        /// Without effect: a replica campaigns when the leader's broker is unreachable, not after a timeout.
        election_timeout_min_ms: u64 = 1_500;
        /// A leader steps down when it has reached no majority for this long. It acknowledges acks=1 before the commit
        /// only while a majority has responded to a ping within this time.
        election_timeout_max_ms: u64 = 3_000;
        /// After a leader has died, the first surviving replica campaigns at once, and each further one this much
        /// later.
        campaign_stagger_ms: u64 = 150;
        /// A follower that has not reached the log end for this long leaves the ISR.
        replica_lag_time_max_ms: u64 = 10_000, at_least 1;
        /// How long a stopping broker waits for other brokers to take over its partitions.
        shutdown_transfer_timeout_ms: u64 = 10_000;
        /// A replica that has had no entry for this long saves its state, and is reported as resting. 0: never.
        rest_after_ms: u64 = 30_000;
        /// Without effect: any number of replicas may be active.
        open_replicas_max: Option<usize> = None;
    }
}

impl ReplicationSettings {
    pub fn link_timing(&self) -> LinkTiming {
        LinkTiming {
            ping_interval: Duration::from_millis(self.ping_interval_ms),
            silence: Duration::from_millis(self.peer_silence_ms),
            connect_timeout: Duration::from_millis(self.connect_timeout_ms),
            ..LinkTiming::default()
        }
    }

    pub fn campaign_timing(&self) -> CampaignTiming {
        CampaignTiming::new(Duration::from_millis(self.campaign_stagger_ms))
            .with_round_trip(Duration::from_millis(self.round_trip_ms))
    }

    pub fn raft_timing(&self) -> RaftTiming {
        RaftTiming {
            commit_stall_timeout: Duration::from_millis(
                self.heartbeat_interval_ms.saturating_mul(2),
            ),
            lease: Duration::from_millis(self.election_timeout_max_ms),
            idle_after: (self.rest_after_ms > 0).then(|| Duration::from_millis(self.rest_after_ms)),
        }
    }
}

settings! {
    /// Retention, compaction and copies of the partitions' logs.
    pub struct LogSettings {
        /// Time between two checks for retention, sealing and compaction: `log.retention.check.interval.ms` of Apache
        /// Kafka.
        retention_check_interval_ms: u64 = 300_000, at_least 1;
        /// A new replica copies the segment files of a larger log than this, and gets the entries of a smaller one from
        /// Raft. It does not limit how far a follower may fall behind.
        raft_keep_bytes: u64 = 64 * 1024 * 1024, at_least 1024 * 1024;
        /// Time between two further checks of compacted topics only: `log.cleaner.backoff.ms` of Apache Kafka.
        compaction_check_interval_ms: u64 = 15_000, at_least 1;
        /// Limit for the bytes that compaction reads and writes per second; 0: no limit.
        compaction_bytes_per_second: u64 = 0;
        /// Memory for the keys of all compactions: `log.cleaner.dedupe.buffer.size` of Apache Kafka. More keys are
        /// sorted on the disk. Not set: a share of `memory-budget-bytes`, at most 128 MiB.
        compaction_map_max_bytes: Option<usize> = None, at_least 1024 * 1024;
        /// Limit for all copies from other brokers together, in bytes per second; 0: no limit. Copies slow down by
        /// themselves when commits are late, but they share the network and the cores with clients.
        copy_bytes_per_second: u64 = 0;
        /// Logs that are copied from other brokers at the same time for moves. Repairs, replicas that return and the
        /// replicas of an empty disk each have as many slots of their own, and go before moves.
        copies_max: usize = 4, at_least 1;
    }
}

settings! {
    /// Configuration of a broker.
    pub struct Config {
        /// Id of this broker, 0 or more, as Kafka clients see it.
        broker_id: i32 = -1, required;
        /// Rack of this broker. Replicas of a partition are spread over racks.
        rack: Option<String> = None, name;
        /// Folder for all data of this broker. Only one process can use it at a time.
        data_dir: PathBuf = PathBuf::from("data/broker"), folder;
        /// An existing folder for the WAL, on a disk of its own. Not set: in `data-dir`. After a change, the next start
        /// moves the WAL, and needs both the old and the new folder.
        wal_dir: Option<PathBuf> = None, folder;
        /// Address to listen on for gRPC from gateways, controllers and other brokers.
        rpc_listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 7101));
        /// Advertised address (`host:port`) for gateways, controllers and other brokers. Default: `rpc-listen`.
        rpc_advertised: Option<String> = None;
        /// The IP address that the advertised name stands for now. Other services try it before the address from DNS.
        rpc_advertised_ip: Option<IpAddr> = None;
        /// `host:port` of the controllers' gRPC services, or `srv:NAME`. One is enough: the others are learned.
        controllers: Vec<String> = Vec::new(), required;
        /// `IP:port` of the name servers for the names of other services. Empty: those of the system.
        name_servers: Vec<SocketAddr> = Vec::new();
        /// Address to listen on for `/metrics`, `/healthz` and `/readyz`.
        http_listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 9645));
        /// Memory of this process, at least 192 MiB. Pools and caches get shares of it. Not set: three quarters of the
        /// container's limit, or of the machine's memory.
        memory_budget_bytes: Option<usize> = None;
        /// Number of shards: threads that each run a part of the replicas and their connections. 0: one per core,
        /// within the container's CPU limit, and at most 16. The storage has threads of its own.
        worker_threads: usize = 0, at_most 1024;
    }
    tables {
        storage: StorageSettings = StorageSettings::default();
        replication: ReplicationSettings = ReplicationSettings::default();
        log: LogSettings = LogSettings::default();
        bucket: BucketConfig = BucketConfig::default();
        tier: TierSettings = TierSettings::default();
        mirror: MirrorSettings = MirrorSettings::default();
        consumer_groups: GroupConfig = GroupConfig::default();
        transactions: TransactionConfig = TransactionConfig::default();
        service_tls: ServiceTlsConfig = ServiceTlsConfig::default();
        http_tls: HttpTlsConfig = HttpTlsConfig::default();
        telemetry: TelemetryConfig = TelemetryConfig {
            log_filter: "info".to_owned(),
            ..TelemetryConfig::default()
        };
    }
    named_tables {
        mirror_credentials: Credentials;
    }
}

/// Flags of `chronik-broker`.
#[derive(Debug, Clone, Parser)]
#[command(name = "chronik-broker", version = version_and_commit())]
#[command(about, after_long_help = settings_help::<Config>(ENV_PREFIX))]
#[command(after_help = main_settings_help::<Config>(ENV_PREFIX))]
pub struct Args {
    /// Configuration file (TOML). Its settings are listed below.
    #[arg(long)]
    pub config: Option<PathBuf>,
    /// Only check the configuration. Exit code 0: valid; 64: invalid.
    #[arg(long)]
    pub check_config: bool,
    /// Id of this broker, 0 or more.
    #[arg(long)]
    pub broker_id: Option<i32>,
    /// Rack of this broker.
    #[arg(long)]
    pub rack: Option<String>,
    /// Folder for all data of this broker.
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// An existing folder for the WAL, on a disk of its own.
    #[arg(long)]
    pub wal_dir: Option<PathBuf>,
    /// Address to listen on for gRPC from gateways, controllers and other brokers.
    #[arg(long)]
    pub rpc_listen: Option<SocketAddr>,
    /// Advertised address (`host:port`) for gateways, controllers and other brokers.
    #[arg(long)]
    pub rpc_advertised: Option<String>,
    /// `host:port` of a controller's gRPC services. Can be repeated.
    #[arg(long = "controller")]
    pub controllers: Vec<String>,
    /// Address to listen on for /metrics, /healthz and /readyz.
    #[arg(long)]
    pub http_listen: Option<SocketAddr>,
}

impl Args {
    /// Reads the settings from all sources and validates them.
    pub fn load(self) -> Result<Config, ConfigError> {
        let mut config: Config = chronik_service::config::load(self.config.as_deref(), ENV_PREFIX)?;
        config.broker_id = self.broker_id.unwrap_or(config.broker_id);
        config.data_dir = self.data_dir.unwrap_or(config.data_dir);
        config.rpc_listen = self.rpc_listen.unwrap_or(config.rpc_listen);
        config.http_listen = self.http_listen.unwrap_or(config.http_listen);
        if !self.controllers.is_empty() {
            config.controllers = self.controllers;
        }
        config.wal_dir = self.wal_dir.or(config.wal_dir);
        config.rack = self.rack.or(config.rack);
        config.rpc_advertised = self.rpc_advertised.or(config.rpc_advertised);
        config.validate()?;
        Ok(config)
    }
}

pub const MEMORY_NEEDS: MemoryNeeds = MemoryNeeds {
    least_bytes: 192 * MIB,
    base_bytes: 64 * MIB,
};
