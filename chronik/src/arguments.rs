//! The command line: every command, flag and default.
//!
//! Invariant: any mistake detectable without a controller is rejected here, with exit code 64.

mod topic;

use std::ffi::OsString;
use std::path::PathBuf;

use chronik_telemetry::build::version_and_commit;
use clap::{Args, Parser, Subcommand, ValueEnum};

pub use self::topic::{DescribeTopic, TopicCommand, key_value};
use crate::certs::CertsCommand;
use crate::commands::acl::AclCommand;
use crate::commands::balancer::BalancerCommand;
use crate::commands::check::{Check, StopCheck};
use crate::commands::doctor::Doctor;
use crate::commands::events::EventsCommand;
use crate::commands::group::GroupCommand;
use crate::commands::mirror::MirrorCommand;
use crate::commands::moves::MoveFlags;
use crate::commands::profile::ProfileCommand;
use crate::commands::quota::QuotaCommand;
use crate::commands::recovery::{DeleteKeptLogs, DeleteSetAside, RecoverPartitions};
use crate::commands::stats::history::ShowHistory;
use crate::commands::stats::top::Top;
use crate::commands::tier::TierCommand;
use crate::commands::transaction::TransactionCommand;
use crate::commands::upgrade::UpgradeCommand;
use crate::commands::user::UserCommand;
use crate::confirm::Consent;
use crate::dev::DevArguments;
use crate::target::LoginFlags;
use crate::watch::{Capture, Reading};

/// An invalid command line that the parser accepts, such as a contradiction.
#[derive(Debug)]
pub struct UsageError(pub String);

impl std::fmt::Display for UsageError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for UsageError {}

/// Runs and operates Chronik, a Kafka-compatible streaming platform.
///
/// Exit codes: 0 success; 1 the command was rejected or failed, or its result could not be written; 64 usage error.
#[derive(Parser)]
#[command(name = "chronik", version = version_and_commit())]
#[command(max_term_width = 100)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run a complete cluster on this machine, with one process per service.
    Dev(DevArguments),
    /// Run a controller or manage the controllers, which store the cluster's metadata.
    Controller(Role<chronik_controller::config::Args, ControllerCommand>),
    /// Run a broker or manage the brokers, which store the records.
    Broker(Role<chronik_broker::config::Args, BrokerCommand>),
    /// Run a gateway or list the gateways, which serve the Kafka clients.
    Gateway(Role<chronik_gateway::config::Args, GatewayCommand>),
    /// Manage the cluster: health, backup, rebalancing, settings.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage topics: list, create, describe, change, move, delete. Produce and consume records.
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Manage partitions: list them by state, move replicas, elect leaders.
    #[command(subcommand)]
    Partition(PartitionCommand),
    /// Manage the balancer, which replaces dead brokers and spreads load without a command.
    #[command(subcommand)]
    Balancer(BalancerCommand),
    /// Manage consumer groups and share groups: lag, members, offset resets.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Manage transactions: list, describe, abort, find hanging ones.
    #[command(subcommand)]
    Transaction(TransactionCommand),
    /// Show what has changed in the cluster, and when.
    Events(EventsCommand),
    /// Manage the S3 tier: its state, and topics or a whole cluster from the bucket.
    #[command(subcommand)]
    Tier(TierCommand),
    /// Copy topics of Apache Kafka or of another Chronik with their offsets, and switch over to the copies.
    #[command(subcommand)]
    Mirror(MirrorCommand),
    /// Make a CA, and certificates for services, listeners and clients.
    #[command(subcommand)]
    Certs(CertsCommand),
    /// Manage users: their passwords and roles.
    #[command(subcommand)]
    User(UserCommand),
    /// Manage ACLs, which say what Kafka clients may do.
    #[command(subcommand)]
    Acl(AclCommand),
    /// Manage quotas, which limit the load of Kafka clients: set, list, delete.
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Manage profiles, which hold a cluster's addresses and a login for these commands.
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Show health, traffic, the busiest topics and the groups with the most lag, live.
    Top(Top),
    /// Show the last hour of traffic, size and lag: of the cluster, a broker, a topic or a group.
    History(ShowHistory),
    /// Check health, disks, fsync times, clocks, limits and ports, and say what to do.
    ///
    /// Exit codes: 0 no problem, but maybe warnings; 1 there are problems, or no controller answered; 64 usage error.
    Doctor(Doctor),
    /// Check whether the service or local cluster of this container is ready. The images use it as their health check.
    ///
    /// Exit codes: 0 ready; 1 not ready, or the container's first process is neither.
    HealthCheck,
    /// Print the script with which a shell completes commands and flags.
    #[command(after_help = "Add one line to the shell's start file:
  bash  source <(chronik completion bash)
  zsh   source <(chronik completion zsh)
  fish  chronik completion fish | source")]
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

/// The arguments of `chronik broker` and its siblings: either the flags that run the service, or a command to manage
/// such services. Without arguments it only prints its help, so that no service is started by mistake.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true, arg_required_else_help = true)]
pub struct Role<S: Args, C: Subcommand> {
    #[command(flatten)]
    pub service: S,
    #[command(subcommand)]
    pub command: Option<C>,
}

pub const DEFAULT_REST_URL: &str = "http://127.0.0.1:8080";

/// How to reach the controllers and how to print the result: the same for every management command.
#[derive(Args)]
pub struct Access {
    /// REST address of a controller or gateway. Can be repeated or comma-separated: if one does not answer, the next is
    /// tried. srv:NAME stands for the targets of SRV records. Default: the profile's, or 127.0.0.1:8080.
    #[arg(
        long = "rest-url",
        value_name = "URL",
        env = "CHRONIK_REST_URL",
        value_delimiter = ',',
        hide_env_values = true
    )]
    pub rest_urls: Vec<String>,
    /// Output format: a table, or the JSON of the REST API.
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub output: OutputFormat,
    /// How long to wait for a response: milliseconds, or a duration such as 2m.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = crate::units::parse_millis)]
    pub timeout_ms: u64,
    #[command(flatten)]
    pub login: Box<LoginFlags>,
    #[arg(skip)]
    pub capture: Box<Capture>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    Table,
    Json,
}

#[derive(Subcommand)]
pub enum ClusterCommand {
    /// Show the cluster's id, its leading controller, and counts of brokers, topics and partitions.
    Describe {
        #[command(flatten)]
        reading: Reading,
    },
    /// Check whether the cluster is healthy, for scripts and alerts.
    ///
    /// Healthy means: all controllers are up and have a leader; all registered brokers are up; at least one gateway is
    /// registered; every partition takes writes, and all its replicas are in sync; no disk is full, stuck or damaged;
    /// brokers reach each other; uploads to the bucket succeed. Warnings do not change the exit code.
    ///
    /// Exit codes: 0 healthy; 1 not healthy (the problems are printed), or no controller answered; 64 usage error.
    Health(Check),
    /// Show the traffic, disks, CPU and memory of brokers and gateways.
    Stats {
        #[command(flatten)]
        reading: Reading,
    },
    /// Show how each service is secured, what is still open, and how to close it.
    Security {
        #[command(flatten)]
        reading: Reading,
        /// Exit with code 1 if anything is open. Warnings do not count.
        #[arg(long)]
        check: bool,
    },
    /// Save the cluster's metadata to a file. `chronik controller restore` creates controllers from it.
    Backup {
        #[command(flatten)]
        access: Access,
        /// The file to create, or - for standard output. An existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Prepare and finish a change of the number of members, as the hooks of the Helm chart do.
    #[command(subcommand)]
    Scale(crate::commands::scale::ScaleCommand),
    /// Spread replicas and leaders evenly over the brokers, for example after adding one.
    #[command(group = clap::ArgGroup::new("how").args(["dry_run", "execute"]).required(true))]
    Rebalance {
        #[command(flatten)]
        access: Access,
        /// Request the moves. They continue in the background; see `chronik partition reassignments`.
        #[arg(long, conflicts_with = "save_plan")]
        execute: bool,
        #[command(flatten)]
        flags: MoveFlags,
    },
    /// Show the settings that can be changed while the cluster runs.
    Settings {
        #[command(flatten)]
        reading: Reading,
    },
    /// Change settings of the whole cluster.
    #[command(group = clap::ArgGroup::new("settings").required(true).multiple(true))]
    Set {
        #[command(flatten)]
        access: Access,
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
        #[arg(long, value_name = "NAME=VALUE", value_parser = key_value, group = "settings")]
        connection_limit: Vec<(String, String)>,
    },
    /// Show or finalize an upgrade.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
}

/// States of partitions, as the REST API names them.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PartitionState {
    /// Fewer in-sync replicas than assigned.
    UnderReplicated,
    /// Fewer in-sync replicas than min.insync.replicas: produce requests with acks=all fail.
    UnderMinIsr,
    /// Exactly min.insync.replicas in-sync replicas: losing one more makes acks=all fail.
    AtMinIsr,
    /// No leader that can take writes.
    Offline,
    /// A move of replicas was requested and is not complete.
    Reassigning,
    /// The leader is not the preferred one.
    NotPreferredLeader,
}

impl From<PartitionState> for chronik_rest_types::PartitionState {
    fn from(state: PartitionState) -> Self {
        match state {
            PartitionState::UnderReplicated => Self::UnderReplicated,
            PartitionState::UnderMinIsr => Self::UnderMinIsr,
            PartitionState::AtMinIsr => Self::AtMinIsr,
            PartitionState::Offline => Self::Offline,
            PartitionState::Reassigning => Self::Reassigning,
            PartitionState::NotPreferredLeader => Self::NotPreferredLeader,
        }
    }
}

#[derive(Subcommand)]
pub enum PartitionCommand {
    /// List partitions, optionally only those in a state that needs attention.
    List {
        #[command(flatten)]
        reading: Reading,
        /// Only partitions of this topic.
        #[arg(long)]
        topic: Option<String>,
        /// Only partitions in this state.
        #[arg(long)]
        state: Option<PartitionState>,
        /// Only partitions with a replica on this broker.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Leave out internal topics, such as __consumer_offsets. Otherwise they come last.
        #[arg(long)]
        no_internal: bool,
    },
    /// Move replicas to the given brokers, preferred leader first. Continues in the background; see `reassignments`.
    Reassign {
        #[command(flatten)]
        access: Access,
        #[arg(
            required_unless_present = "plan",
            value_name = "TOPIC:PARTITION=BROKER,BROKER,.."
        )]
        moves: Vec<String>,
        /// Take the moves from a JSON file of --save-plan, --save-undo or kafka-reassign-partitions.sh.
        #[arg(long, value_name = "FILE", conflicts_with = "moves")]
        plan: Option<PathBuf>,
        #[command(flatten)]
        flags: MoveFlags,
        #[command(flatten)]
        consent: Consent,
    },
    /// Show unfinished moves of replicas and their progress.
    Reassignments {
        #[command(flatten)]
        reading: Reading,
        /// Then wait until these moves are done.
        #[arg(long, conflicts_with = "watch")]
        wait: bool,
    },
    /// Cancel moves of replicas: the partitions return to their original brokers.
    Cancel {
        #[command(flatten)]
        access: Access,
        /// Cancel all moves.
        #[arg(long)]
        all: bool,
        #[arg(value_name = "TOPIC[:PARTITION]")]
        partitions: Vec<String>,
    },
    /// Make preferred leaders take over now.
    ElectLeaders {
        #[command(flatten)]
        access: Access,
        /// All partitions that are not led by their preferred leader.
        #[arg(long)]
        all: bool,
        #[arg(value_name = "TOPIC[:PARTITION]")]
        partitions: Vec<String>,
    },
    /// Continue partitions that have lost their majority, from a surviving replica or from the bucket.
    Recover(RecoverPartitions),
}

#[derive(Subcommand)]
pub enum ControllerCommand {
    /// Make a controller a member. It need not run yet, and votes once it has caught up.
    Add {
        #[command(flatten)]
        access: Access,
        /// The controller's id.
        controller_id: u64,
        /// Its setting rpc-advertised.
        #[arg(long, value_name = "HOST:PORT")]
        rpc_address: String,
        /// Its setting rest-advertised.
        #[arg(long, value_name = "HOST:PORT")]
        rest_address: String,
    },
    /// Remove a controller, unless no majority of the remaining ones is up. Stop it afterwards.
    Remove {
        #[command(flatten)]
        access: Access,
        /// The controller's id.
        controller_id: u64,
        #[command(flatten)]
        consent: Consent,
    },
    /// List the controllers and show which are up and which one leads.
    List {
        #[command(flatten)]
        reading: Reading,
    },
    /// Check whether a controller may stop now: a majority stays up and in sync.
    ///
    /// Exit codes: 0 it may; 1 it may not (the reasons are printed), or no controller answered; 64 usage error.
    MayStop {
        #[command(flatten)]
        check: StopCheck,
        /// The controller's id.
        #[arg(env = "CHRONIK_CONTROLLER_CONTROLLER_ID")]
        controller_id: u64,
    },
}

#[derive(Subcommand)]
pub enum BrokerCommand {
    /// List registered brokers.
    List {
        #[command(flatten)]
        reading: Reading,
    },
    /// Show one broker, with its version, its disk and its problems.
    Describe {
        #[command(flatten)]
        reading: Reading,
        /// The broker's id.
        broker_id: i32,
    },
    /// Move leadership off a broker, or all its replicas with --decommission.
    Drain {
        #[command(flatten)]
        access: Access,
        /// The broker's id.
        broker_id: i32,
        /// Also move all replicas off the broker, so that it can be removed from the cluster.
        #[arg(long)]
        decommission: bool,
        /// Wait until the drain is done. Ctrl-C ends the wait, but not the drain.
        #[arg(long)]
        wait: bool,
    },
    /// Check whether a broker may stop now: all its partitions keep taking writes.
    ///
    /// Exit codes: 0 it may; 1 it may not (the reasons are printed), or no controller answered; 64 usage error.
    MayStop {
        #[command(flatten)]
        check: StopCheck,
        /// The broker's id.
        #[arg(env = "CHRONIK_BROKER_BROKER_ID")]
        broker_id: i32,
    },
    /// Show how many leaders and replicas a drain still has to move.
    DrainStatus {
        #[command(flatten)]
        reading: Reading,
        /// The broker's id.
        broker_id: i32,
    },
    /// End a drain: the broker can lead and get replicas again. Unfinished moves are cancelled.
    Undrain {
        #[command(flatten)]
        access: Access,
        /// The broker's id.
        broker_id: i32,
    },
    /// Remove a stopped broker without replicas from the cluster.
    Unregister {
        #[command(flatten)]
        access: Access,
        /// The broker's id.
        broker_id: i32,
        #[command(flatten)]
        consent: Consent,
    },
    /// List logs that brokers keep although no partition uses them.
    KeptLogs {
        #[command(flatten)]
        reading: Reading,
    },
    /// Delete kept logs of a broker for good.
    DeleteKeptLogs(DeleteKeptLogs),
    /// Show the files that a broker has set aside after damage, and delete them for good.
    DeleteSetAside(DeleteSetAside),
}

#[derive(Subcommand)]
pub enum GatewayCommand {
    /// List registered gateways and their endpoints.
    List {
        #[command(flatten)]
        reading: Reading,
    },
}

/// An empty environment variable counts as not set.
pub fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Arguments, clap::Error> {
        Arguments::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory as _;
        Arguments::command().debug_assert();
    }

    #[test]
    fn configs_are_split_at_the_first_equals_sign() {
        let parsed = parse("chronik topic create t --config a.b=c=d --config e=").unwrap();
        let Command::Topic(TopicCommand::Create { configs, .. }) = parsed.command else {
            panic!("not a topic create");
        };
        assert_eq!(
            configs,
            [("a.b".into(), "c=d".into()), ("e".into(), String::new())]
        );
    }

    #[test]
    fn invalid_command_lines_are_rejected() {
        for line in [
            "chronik",
            "chronik topic",
            "chronik topic create",
            "chronik topic create t --partitions 0",
            "chronik topic create t --config novalue",
            "chronik topic create t --config =value",
            "chronik topic alter-config t",
            "chronik topic add-partitions t",
            "chronik topic list --output xml",
            "chronik broker",
            "chronik broker describe one",
            "chronik broker --config broker.toml list",
            "chronik controller list --data-dir data",
            "chronik topic describe",
            "chronik topic describe --under-replicated-partitions --unavailable-partitions",
            "chronik topic reassign t",
            "chronik partition reassign",
            "chronik partition list --state fine",
            "chronik cluster rebalance",
            "chronik cluster rebalance --dry-run --execute",
            "chronik cluster rebalance --execute --save-plan p",
            "chronik cluster rebalance --dry-run --wait",
            "chronik partition reassign t:0=1 --plan p",
            "chronik partition reassign t:0=1 --save-plan p",
            "chronik topic list --watch=0",
            "chronik topic list --watch=NaN",
            "chronik topic delete t --watch",
            "chronik topic consume t --last 1 --offset 0",
            "chronik topic produce t --tombstone",
            "chronik topic produce t --value v --file f",
            "chronik cluster set",
            "chronik cluster backup",
            "chronik dev --controllers 2",
            "chronik dev --brokers 0",
            "chronik dev --listen 0.0.0.0:9092",
            "chronik dev --advertise 0.0.0.0",
            "chronik dev advertise",
            "chronik dev --brokers 1 advertise localhost:1",
        ] {
            let error = parse(line)
                .err()
                .unwrap_or_else(|| panic!("accepted: {line}"));
            assert!(error.use_stderr(), "{line}");
        }
    }

    #[test]
    fn a_role_takes_the_flags_of_its_service_or_a_command() {
        let parsed = parse("chronik broker --config broker.toml --broker-id 3").unwrap();
        let Command::Broker(Role { service, command }) = parsed.command else {
            panic!("not a broker");
        };
        assert!(command.is_none());
        assert_eq!(service.broker_id, Some(3));

        let parsed = parse("chronik broker describe 3").unwrap();
        let Command::Broker(Role { command, .. }) = parsed.command else {
            panic!("not a broker");
        };
        assert!(matches!(
            command,
            Some(BrokerCommand::Describe { broker_id: 3, .. })
        ));

        let parsed = parse("chronik controller restore --from backup --controller-id 2").unwrap();
        let Command::Controller(Role { service, command }) = parsed.command else {
            panic!("not a controller");
        };
        assert!(command.is_none() && service.task.is_some());
    }

    #[test]
    fn several_rest_urls_are_accepted() {
        let parsed = parse("chronik topic list --rest-url http://a:1,http://b:2").unwrap();
        let Command::Topic(TopicCommand::List { reading, .. }) = parsed.command else {
            panic!("not a topic list");
        };
        assert_eq!(reading.access.rest_urls, ["http://a:1", "http://b:2"]);
    }
}
