//! The top of the command line. The subcommands and flags of each command are in `chronik_commands`.
//!
//! Invariant: any mistake detectable without a controller is rejected here, with exit code 64.

use chronik_commands::access::OutputFormat;
use chronik_commands::acl::AclCommand;
use chronik_commands::apply::{ApplyArgs, ExportArgs};
use chronik_commands::balancer::BalancerCommand;
use chronik_commands::broker::BrokerCommand;
use chronik_commands::cluster::ClusterCommand;
use chronik_commands::controller::ControllerCommand;
use chronik_commands::doctor::DoctorArgs;
use chronik_commands::events::EventsArgs;
use chronik_commands::gateway::GatewayCommand;
use chronik_commands::group::GroupCommand;
use chronik_commands::iceberg::IcebergArgs;
use chronik_commands::mirror::MirrorCommand;
use chronik_commands::partition::PartitionCommand;
use chronik_commands::profile::ProfileCommand;
use chronik_commands::quota::QuotaCommand;
use chronik_commands::schema::SchemaCommand;
use chronik_commands::stats::history::HistoryArgs;
use chronik_commands::stats::top::TopArgs;
use chronik_commands::tier::TierCommand;
use chronik_commands::topic::TopicCommand;
use chronik_commands::transaction::TransactionCommand;
use chronik_commands::user::UserCommand;
use chronik_telemetry::build::version_and_commit;
use clap::{Args, Parser, Subcommand};

use crate::certs::CertsCommand;
use crate::dev::DevArgs;

/// Runs and operates Chronik, a Kafka-compatible streaming platform.
///
/// Exit codes: 0 success; 1 the command was rejected or failed, or its result could not be written; 64 usage error.
#[derive(Parser)]
#[command(name = "chronik", version = version_and_commit())]
#[command(max_term_width = 100)]
#[command(
    after_help = "Flags for the connection and the output can also come first:
  chronik --profile prod -o json topic ls"
)]
pub struct CliArguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run a complete cluster on this machine, with one process per service.
    Dev(DevArgs),
    /// Run a controller or manage the controllers, which store the cluster's metadata.
    Controller(ServiceArgs<chronik_controller::config::Args, ControllerCommand>),
    /// Run a broker or manage the brokers, which store the records.
    Broker(ServiceArgs<chronik_broker::config::Args, BrokerCommand>),
    /// Run a gateway or list the gateways, which serve the Kafka clients.
    Gateway(ServiceArgs<chronik_gateway::config::Args, GatewayCommand>),
    /// Manage the cluster: health, backup, rebalancing, settings.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage topics: list, create, describe, change, move, delete. Produce and consume records.
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Manage the built-in schema registry: list, show, register, check, delete, import.
    #[command(subcommand)]
    Schema(SchemaCommand),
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
    Events(EventsArgs),
    /// Manage the tier: its state, and topics or a whole cluster from the bucket.
    #[command(subcommand)]
    Tier(TierCommand),
    /// Copy topics of Apache Kafka or of another Chronik with their offsets, and switch over to the copies.
    #[command(subcommand)]
    Mirror(MirrorCommand),
    /// Run chronik-iceberg, which writes topics into Iceberg tables. `iceberg list` shows each table's lag.
    Iceberg(IcebergArgs),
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
    /// Make topics, configs, ACLs, quotas and schemas what a file says. Shows its plan first, and deletes only where
    /// the file asks.
    Apply(ApplyArgs),
    /// Print the topics, ACLs, quotas and schemas as a file for `apply`.
    Export(ExportArgs),
    /// Manage profiles, which hold a cluster's addresses and a login for these commands.
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Show health, traffic, the busiest topics and the groups with the most lag, live.
    Top(TopArgs),
    /// Show the last hour of traffic, size and lag: of the cluster, a broker, a topic or a group.
    History(HistoryArgs),
    /// Check health, disks, fsync times, clocks, limits and ports, and say what to do.
    ///
    /// Exit codes: 0 no problem, but maybe warnings; 1 there are problems, or no controller responded; 64 usage error.
    Doctor(DoctorArgs),
    /// Check whether the service or local cluster of this container is ready. The images use it as their health check.
    ///
    /// Exit codes: 0 ready; 1 not ready, or the container's first process is neither.
    HealthCheck,
    /// Print the version of this program. `cluster upgrade status` shows those of a cluster.
    Version {
        /// Output format.
        #[arg(long, short, value_name = "FORMAT", default_value = "table")]
        output: OutputFormat,
    },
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
pub struct ServiceArgs<S: Args, C: Subcommand> {
    #[command(flatten)]
    pub service: S,
    #[command(subcommand)]
    pub command: Option<C>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<CliArguments, clap::Error> {
        CliArguments::try_parse_from(line.split_whitespace())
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
            "chronik schema show",
            "chronik schema show s --id 1 --version 1",
            "chronik schema show s --version 0",
            "chronik schema compatibility s sideways",
            "chronik schema compatibility --reset",
            "chronik schema mode s --global readonly",
            "chronik schema register s f.avsc --reference name=subject",
            "chronik cluster set",
            "chronik apply",
            "chronik apply a.toml -f b.toml",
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
        let Command::Broker(ServiceArgs { service, command }) = parsed.command else {
            panic!("not a broker");
        };
        assert!(command.is_none());
        assert_eq!(service.broker_id, Some(3));

        let parsed = parse("chronik broker describe 3").unwrap();
        let Command::Broker(ServiceArgs { command, .. }) = parsed.command else {
            panic!("not a broker");
        };
        assert!(matches!(
            command,
            Some(BrokerCommand::Describe { broker_id: 3, .. })
        ));

        let parsed = parse("chronik controller restore --from backup --controller-id 2").unwrap();
        let Command::Controller(ServiceArgs { service, command }) = parsed.command else {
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
