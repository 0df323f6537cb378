//! The `chronik` program: runs each service, manages a cluster through the controllers' REST API, and runs a local
//! cluster (`chronik dev`). When started under the name of a service, such as `chronik-broker`, it runs that service.
//!
//! Invariant: exit code 0 means success, 1 that the command failed or its result could not be written, 64 a usage
//! error. Results go to standard output, everything else to standard error.

mod allocator;
mod arguments;
mod command_line;
mod service_name;

mod certs;
mod completion;
mod dev;
mod health_check;
mod http_port;

use std::io::Write as _;
use std::pin::Pin;
use std::process::ExitCode;

use chronik_commands::access::OutputFormat;
use chronik_commands::doctor::ServiceCheckRules;
use chronik_commands::iceberg::{self, IcebergArgs};
use chronik_commands::usage::UsageError;
use chronik_commands::{
    acl, balancer, broker, cluster, controller, events, gateway, group, mirror, output, partition,
    profile, quota, schema, tier, topic, transaction, user,
};
use chronik_rest::console::ConsoleAssets;
use chronik_telemetry::build;
use chronik_workspace_features as _;
use clap::Parser as _;
use serde_json::json;

use crate::arguments::{Command, ServiceArgs};

const EXIT_FAILED: u8 = 1;
const EXIT_USAGE: u8 = 64;

const CONSOLE: ConsoleAssets = ConsoleAssets {
    html: include_bytes!("../../console/dist/index.html"),
    script: include_bytes!("../../console/dist/console.js"),
    styles: include_bytes!("../../console/dist/console.css"),
};

const SERVICE_RULES: ServiceCheckRules = ServiceCheckRules {
    file_system_risk: chronik_broker::file_system_risk,
    broker_address: chronik_gateway::broker_address,
};

/// A command that needs the async runtime. The services start their own.
type CommandFuture = Pin<Box<dyn Future<Output = anyhow::Result<()>>>>;

fn main() -> ExitCode {
    chronik_service::memory::heap::disable_page_caching();
    if let Some(commit) = option_env!("CHRONIK_BUILT_FROM") {
        build::set_commit(commit);
    }
    if let Some(exit_code) = run_implied_service() {
        return exit_code;
    }
    let words: Vec<_> = std::env::args_os().collect();
    if let Some(outcome) = iceberg::service::run_help(&words) {
        return exit_code(outcome);
    }
    let arguments = match command_line::parse(words) {
        Ok(arguments) => arguments,
        Err(error) => {
            if error.use_stderr() {
                // If this fails, the exit code still reports the error.
                let _ = error.print();
                return EXIT_USAGE.into();
            }
            // `--help` and `--version`.
            let printed = error.print().and_then(|()| std::io::stdout().flush());
            return exit_code(output::ignore_broken_pipe(printed));
        }
    };
    run(arguments.command)
}

fn run(command: Command) -> ExitCode {
    let task: CommandFuture = match command {
        Command::Controller(ServiceArgs { service, command }) => match command {
            None => return chronik_controller::run(service, CONSOLE),
            Some(command) => Box::pin(controller::run(command)),
        },
        Command::Broker(ServiceArgs { service, command }) => match command {
            None => return chronik_broker::run(service),
            Some(command) => Box::pin(broker::run(command)),
        },
        Command::Gateway(ServiceArgs { service, command }) => match command {
            None => return chronik_gateway::run(service, CONSOLE),
            Some(command) => Box::pin(gateway::run(command)),
        },
        Command::Iceberg(IcebergArgs { arguments, command }) => match command {
            None => return exit_code(iceberg::service::run(&arguments)),
            Some(command) => Box::pin(iceberg::run(command)),
        },
        Command::Certs(command) => return exit_code(certs::run(command)),
        Command::Dev(arguments) => Box::pin(dev::run(arguments)),
        Command::Cluster(command) => Box::pin(cluster::run(command)),
        Command::Topic(command) => Box::pin(topic::run(command)),
        Command::Schema(command) => Box::pin(schema::run(command)),
        Command::Partition(command) => Box::pin(partition::run(command)),
        Command::Balancer(command) => Box::pin(balancer::run(command)),
        Command::Group(command) => Box::pin(group::run(command)),
        Command::Transaction(command) => Box::pin(transaction::run(command)),
        Command::Events(command) => Box::pin(events::run(command)),
        Command::Quota(command) => Box::pin(quota::run(command)),
        Command::Tier(command) => Box::pin(tier::run(command)),
        Command::Mirror(command) => {
            Box::pin(mirror::run(command, &chronik_controller::MIRRORED_CONFIGS))
        }
        Command::User(command) => Box::pin(user::run(command)),
        Command::Acl(command) => Box::pin(acl::run(command)),
        Command::Profile(command) => Box::pin(profile::run(command)),
        Command::Apply(command) => Box::pin(command.run()),
        Command::Export(command) => Box::pin(command.run()),
        Command::Top(command) => Box::pin(command.run()),
        Command::History(command) => Box::pin(command.run()),
        Command::Doctor(command) => Box::pin(command.run(SERVICE_RULES)),
        Command::HealthCheck => Box::pin(health_check::run()),
        Command::Version { output } => return exit_code(print_version(output)),
        Command::Completion { shell } => return exit_code(completion::run(shell)),
    };
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            output::note(&format!("chronik: cannot start the async runtime: {error}"));
            return EXIT_FAILED.into();
        }
    };
    exit_code(runtime.block_on(task))
}

fn print_version(format: OutputFormat) -> anyhow::Result<()> {
    match format {
        OutputFormat::Table => {
            output::print_line(&format!("chronik {}", build::version_and_commit()))
        }
        OutputFormat::Json => {
            output::print_json(&json!({"version": build::VERSION, "commit": build::commit()}))
        }
    }
}

/// `None` unless the program's name implies a service.
fn run_implied_service() -> Option<ExitCode> {
    match service_name::from_program_name(&std::env::args_os().next()?)? {
        "controller" => Some(chronik_controller::run(
            chronik_controller::config::Args::parse(),
            CONSOLE,
        )),
        "broker" => Some(chronik_broker::run(chronik_broker::config::Args::parse())),
        "gateway" => Some(chronik_gateway::run(
            chronik_gateway::config::Args::parse(),
            CONSOLE,
        )),
        _ => None,
    }
}

fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            output::note(&format!("chronik: {error:#}"));
            match error.is::<UsageError>() {
                true => EXIT_USAGE.into(),
                false => EXIT_FAILED.into(),
            }
        }
    }
}
