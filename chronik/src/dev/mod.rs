//! `chronik dev`: runs a complete cluster on this machine, with one process per service.
//!
//! Invariants: it reports the cluster as up only when clients can use it. When it ends, however it ends, all services
//! end too. Started again with the same data folder, it is the same cluster with its data.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use chronik_commands::output;
use chronik_commands::usage::UsageError;
use clap::{Args, Subcommand};

mod addresses;
mod budgets;
mod console_ports;
mod environment;
mod layout;
mod ports;
mod programs;

mod apply_file;
mod client_files;
mod cluster;
mod control;
mod control_files;
mod data_folder;
mod demo;
mod lock;
mod probe;
mod process;
mod ready;
mod report;
mod secrets;
mod service_config;
mod stop_signals;

use addresses::{AdvertiseFlag, AdvertisedAddress, ExtraListener, GatewayAddresses};
use budgets::RoleMemoryBudgets;
use cluster::LocalCluster;
use data_folder::LAYOUT_FILE;
use layout::{DEFAULT_REST_PORT, LocalClusterLayout, RequestedLayout};
use lock::FolderLock;
use ports::PortReservations;
use probe::ServiceProbe;
use process::ProcessSupervisor;
use programs::ProgramSource;
use report::LauncherReporter;
use secrets::{ADMIN_PASSWORD_FILE, LocalClusterSecrets};
use service_config::{BucketSection, CommonServiceSettings, LocalService, TelemetrySection};
use stop_signals::StopSignals;

/// After this time a start has failed.
const START_DEADLINE: Duration = Duration::from_secs(120);
const DEFAULT_DATA_DIR: &str = "./data";

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DevArgs {
    #[command(subcommand)]
    command: Option<DevCommand>,
    /// Number of controllers: 1, 3 or 5. Cannot be changed once the data folder exists. [default: 3]
    #[arg(long, value_name = "N", value_parser = parse_controller_count)]
    controllers: Option<u16>,
    /// Number of brokers. Can be raised later, but not lowered. [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=100))]
    brokers: Option<u16>,
    /// Number of gateways. With several, a client sees one node: the gateway that it bootstraps with. [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=20))]
    gateways: Option<u16>,
    /// Folder for the data, configs and logs of all services.
    #[arg(long, value_name = "FOLDER", default_value = DEFAULT_DATA_DIR)]
    data_dir: PathBuf,
    /// Port of the Kafka bootstrap address; the brokers get the next ports. 0 picks free ports and keeps them for later
    /// starts. [default: 9092]
    #[arg(long, value_name = "PORT")]
    kafka_port: Option<u16>,
    /// Port of the REST API of controller 1. 0 picks a free port and keeps it for later starts. If the default is
    /// taken, a free port is used. [default: 8080]
    #[arg(long, value_name = "PORT")]
    rest_port: Option<u16>,
    /// Port of the web console of gateway 1, kept for later starts. 0 picks a free port. With --program-dir, there is
    /// no console without this flag. [default: 8090 if that is free and the Kafka port is 9092 or the REST port 8080]
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// Host on which Kafka and the console listen, such as 0.0.0.0 in a container. With this flag or --advertise,
    /// clients of a single gateway need only one Kafka port. [default: 127.0.0.1]
    #[arg(long, value_name = "HOST", value_parser = addresses::parse_host)]
    listen: Option<String>,
    /// Kafka address that clients use. `later` waits for `chronik dev advertise`, for a port that is mapped at the
    /// start. Repeat the flag for clients in another network: each further address needs a port of its own, on which
    /// Kafka then listens too. :PORT stands for the name of this machine or container. [default: that of --listen and
    /// --kafka-port, with 127.0.0.1 for 0.0.0.0]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = AdvertiseFlag::parse)]
    advertise: Vec<AdvertiseFlag>,
    /// Memory of all processes together. [default: three quarters of the container's limit, or of the machine's memory]
    #[arg(long, value_name = "MIB")]
    memory_budget_mib: Option<usize>,
    /// Turn on TLS, logins, ACLs and audit logs. Writes a CA, an administrator's password, client.properties, kcat.conf
    /// and profile.toml into the data folder, which stays secured at later starts.
    #[arg(long)]
    secure: bool,
    /// At every start, give this file to `chronik apply --fit-brokers`. The start fails if the file has a mistake, if a
    /// step fails, or if the plan would delete something.
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
    /// Keep a small shop running in the cluster: records with schemas, a lagging group, transactions, and a queue with
    /// dead letters. Its topics and groups have `demo.` in their names.
    #[arg(long, conflicts_with = "program_dir")]
    demo: bool,
    /// Run for a test: on free ports, in a temporary folder, with --json, and by default with one controller and one
    /// broker. Standard input takes the lines `kill NAME` and `restart NAME`. The cluster and its files disappear when
    /// that input or the parent process ends.
    #[arg(long, conflicts_with = "data_dir")]
    embedded: bool,
    /// OTLP gRPC endpoint that receives traces, such as http://127.0.0.1:4317.
    #[arg(long, value_name = "URL")]
    otlp_endpoint: Option<String>,
    /// Fraction of client requests to trace, from 0 to 1. Default: that of the services.
    #[arg(long, value_name = "RATIO", value_parser = parse_ratio)]
    trace_sample_ratio: Option<f64>,
    /// Bucket of the tier: s3://BUCKET, gs://BUCKET, az://CONTAINER@ACCOUNT, or file:///FOLDER if that exists.
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    /// The bucket's server, if it is not that of AWS, Google or Azure, such as http://127.0.0.1:8333.
    #[arg(long, value_name = "URL", requires = "bucket")]
    bucket_endpoint: Option<String>,
    /// Run the programs chronik-controller, chronik-broker and chronik-gateway from this folder instead of this one,
    /// for example those of the previous release.
    #[arg(long, value_name = "FOLDER")]
    program_dir: Option<PathBuf>,
    /// Print one JSON line when the cluster is up, with its addresses, pids and files, and one for each process that
    /// ends.
    #[arg(long)]
    json: bool,
}

#[derive(Subcommand)]
enum DevCommand {
    /// Give its address to a cluster that was started with --advertise later, and wait until it serves clients.
    Advertise {
        /// Kafka address that clients use.
        #[arg(value_name = "HOST[:PORT]", value_parser = AdvertisedAddress::parse)]
        address: AdvertisedAddress,
        /// The data folder of that cluster.
        #[arg(long, value_name = "FOLDER", default_value = DEFAULT_DATA_DIR)]
        data_dir: PathBuf,
    },
}

fn parse_controller_count(text: &str) -> Result<u16, String> {
    match text.parse() {
        Ok(count @ (1 | 3 | 5)) => Ok(count),
        _ => Err("expected 1, 3 or 5".to_owned()),
    }
}

fn parse_ratio(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(ratio),
        _ => Err("expected a number from 0 to 1".to_owned()),
    }
}

pub async fn run(arguments: DevArgs) -> anyhow::Result<()> {
    match &arguments.command {
        Some(DevCommand::Advertise { address, data_dir }) => {
            control_files::send_address(data_dir, address).await
        }
        None if arguments.embedded => launch_embedded(arguments).await,
        None => launch(arguments, listen_for_stop_signals(false)?).await,
    }
}

/// Succeeds if the cluster that was started with these arguments is up, and each of its processes is ready.
pub async fn check_health(arguments: &DevArgs) -> anyhow::Result<()> {
    control_files::check_health(&arguments.data_dir).await
}

fn listen_for_stop_signals(ends_with_parent: bool) -> anyhow::Result<StopSignals> {
    StopSignals::listen(ends_with_parent).context("cannot listen for signals")
}

async fn launch_embedded(arguments: DevArgs) -> anyhow::Result<()> {
    if arguments.advertise.contains(&AdvertiseFlag::Later) {
        bail!(UsageError(
            "--embedded cannot wait for --advertise later".to_owned()
        ));
    }
    // From here on, no signal but SIGKILL can leave the folder behind.
    let signals = listen_for_stop_signals(true)?;
    let folder = tempfile::Builder::new().prefix("chronik-").tempdir();
    let folder = folder.context("cannot create a temporary folder; check TMPDIR")?;
    let arguments = DevArgs {
        controllers: arguments.controllers.or(Some(1)),
        brokers: arguments.brokers.or(Some(1)),
        kafka_port: arguments.kafka_port.or(Some(0)),
        rest_port: arguments.rest_port.or(Some(0)),
        data_dir: folder.path().to_owned(),
        json: true,
        ..arguments
    };
    let outcome = launch(arguments, signals).await;
    let removed = folder.close().context("cannot remove the cluster's files");
    outcome.and(removed)
}

async fn launch(arguments: DevArgs, mut signals: StopSignals) -> anyhow::Result<()> {
    let started = Instant::now();
    let extra_listeners = ExtraListener::from_flags(&arguments.advertise)?;
    let programs = ProgramSource::find(arguments.program_dir.as_deref())?;
    let data_dir = data_folder::prepare(&arguments.data_dir)?;
    let _lock = FolderLock::acquire(&data_dir)?;
    control_files::mark_starting(&data_dir)?;
    environment::warn_of_ignored_variables();
    // Keeps the ports reserved until this function returns.
    let mut ports = PortReservations::default();
    let (layout, budgets) =
        plan_and_save_layout(&arguments, &extra_listeners, &data_dir, &mut ports)?;
    let report = LauncherReporter::new(
        arguments.json,
        layout.secure,
        arguments.demo,
        data_dir.clone(),
    );
    let addresses = tokio::select! {
        addresses = resolve_addresses(&arguments, extra_listeners, &data_dir) => addresses?,
        () = signals.next() => return report.report_stopped(),
    };
    let (services, probe) = configure_services(
        &arguments, &layout, addresses, budgets, &data_dir, &mut ports,
    )?;
    ports.release_if_unshareable();

    let mut cluster = LocalCluster {
        services,
        probe,
        programs,
        processes: ProcessSupervisor::new(),
        report,
    };
    let outcome = tokio::select! {
        outcome = start_and_supervise(&mut cluster, &arguments, &data_dir, started) => outcome,
        () = signals.next() => Ok(()),
    };
    if arguments.embedded {
        // Its data is about to be removed, so an orderly stop would only take time.
        cluster.processes.kill_all().await;
        return outcome.and_then(|()| cluster.report.report_stopped());
    }
    match (outcome, cluster.stop(&mut signals).await) {
        (Err(error), Err(stop_error)) => {
            output::note(&format!("{stop_error:#}"));
            Err(error)
        }
        (outcome, stopped) => outcome.and(stopped),
    }
}

/// Starts the cluster with all that the flags ask for, reports it as up, and supervises it.
async fn start_and_supervise(
    cluster: &mut LocalCluster,
    arguments: &DevArgs,
    data_dir: &Path,
    started: Instant,
) -> anyhow::Result<()> {
    cluster.start().await?;
    let (services, secrets) = (&cluster.services, cluster.probe.secrets());
    if let Some(file) = &arguments.apply {
        apply_file::apply(file, services, data_dir, secrets.is_some()).await?;
    }
    let demo = match arguments.demo {
        true => Some(demo::start(services, data_dir, &cluster.probe).await?),
        false => None,
    };
    control_files::mark_ready(data_dir, services)?;
    cluster
        .report
        .report_up(services, &cluster.processes, started.elapsed())?;
    let traffic = async {
        match demo {
            Some(demo) => {
                demo.run(|error| output::warn([format!("a part of the demo fails, until the cluster is mended or started again: {error:#}")]))
                    .await
            }
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        outcome = cluster.supervise(arguments.embedded.then(control::spawn_stdin_reader)) => outcome,
        () = traffic => Ok(()),
    }
}

async fn resolve_addresses(
    arguments: &DevArgs,
    extra_listeners: Vec<ExtraListener>,
    data_dir: &Path,
) -> anyhow::Result<GatewayAddresses> {
    let advertised = match arguments.advertise.first().cloned() {
        None => None,
        Some(AdvertiseFlag::Now(address)) => Some(address),
        Some(AdvertiseFlag::Later) => {
            output::note("waiting for `chronik dev advertise HOST:PORT`");
            Some(control_files::receive_address(data_dir).await?)
        }
    };
    Ok(GatewayAddresses {
        listen: arguments.listen.clone(),
        advertised,
        extra_listeners,
    })
}

/// The services with their configurations, and a client for them. Also writes the files of a secured cluster.
fn configure_services(
    arguments: &DevArgs,
    layout: &LocalClusterLayout,
    addresses: GatewayAddresses,
    budgets: RoleMemoryBudgets,
    data_dir: &Path,
    ports: &mut PortReservations,
) -> anyhow::Result<(Vec<LocalService>, ServiceProbe)> {
    if addresses.listens_beyond_loopback() && !layout.secure {
        output::note(&format!(
            "warning: Kafka and the console listen on {} without a login; --secure adds one",
            addresses.listen_host()
        ));
    }
    if let Some(host) = addresses.unserved_advertised_host() {
        output::note(&format!(
            "warning: clients get the host {host}, but Kafka and the console listen only on {}; add --listen",
            addresses.listen_host()
        ));
    }
    let secrets = layout
        .secure
        .then(|| LocalClusterSecrets::load_or_generate(data_dir, &addresses))
        .transpose()?;
    let telemetry = TelemetrySection {
        otlp_endpoint: arguments.otlp_endpoint.clone(),
        trace_sample_ratio: arguments.trace_sample_ratio,
        metrics_password_file: secrets
            .as_ref()
            .map(LocalClusterSecrets::metrics_password_file),
    };
    let bucket = arguments.bucket.clone().map(|url| BucketSection {
        url,
        endpoint: arguments.bucket_endpoint.clone(),
    });
    let consoles = if arguments.program_dir.is_none() || arguments.console_port.is_some() {
        console_ports::reserve(layout, arguments.console_port, data_dir, ports)?
    } else {
        Vec::new()
    };
    let shared = CommonServiceSettings {
        addresses,
        budgets,
        telemetry,
        bucket,
        serves_registry: !environment::disables_built_in_registry(std::env::vars_os()),
    };
    let mut services = service_config::build_services(layout, &consoles, data_dir, &shared)?;
    if let Some(secrets) = &secrets {
        for service in &mut services {
            secrets.secure_service(service)?;
        }
        client_files::write_client_configs(data_dir, &services, secrets)?;
    }
    Ok((services, ServiceProbe::new(secrets)?))
}

/// Saves the layout only if the other flags suit it, because a saved one cannot shrink.
fn plan_and_save_layout(
    arguments: &DevArgs,
    extra_listeners: &[ExtraListener],
    data_dir: &Path,
    ports: &mut PortReservations,
) -> anyhow::Result<(LocalClusterLayout, RoleMemoryBudgets)> {
    let path = data_dir.join(LAYOUT_FILE);
    let kept: Option<LocalClusterLayout> = match std::fs::read_to_string(&path) {
        Ok(text) => Some(toml::from_str(&text).with_context(|| {
            format!(
                "{} is invalid; repair it, or use another --data-dir",
                path.display()
            )
        })?),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => {
            return Err(error).with_context(|| format!("cannot read {}", path.display()));
        }
    };
    // Many other programs use the default port.
    let avoids_default = arguments.rest_port.is_none()
        && kept
            .as_ref()
            .is_none_or(|layout| layout.rest_port == DEFAULT_REST_PORT)
        && PortReservations::default()
            .reserve(DEFAULT_REST_PORT)
            .is_err();
    let requested = RequestedLayout {
        controllers: arguments.controllers,
        brokers: arguments.brokers,
        gateways: arguments.gateways,
        kafka_port: arguments.kafka_port,
        rest_port: if avoids_default {
            Some(0)
        } else {
            arguments.rest_port
        },
        secure: arguments.secure || (kept.is_none() && data_dir.join(ADMIN_PASSWORD_FILE).exists()),
    };
    reserve_extra_listener_ports(extra_listeners, ports)?;
    let mut layout = LocalClusterLayout::plan(kept.clone(), requested, ports)?;
    check_advertise_flags(&arguments.advertise, extra_listeners, &layout)?;
    if avoids_default {
        output::note(&format!(
            "port {DEFAULT_REST_PORT} is taken, so the REST API gets a free port"
        ));
        // The next start tries it again.
        layout.rest_port = DEFAULT_REST_PORT;
    }
    let budgets = RoleMemoryBudgets::plan(&layout, arguments.memory_budget_mib)?;
    if kept.as_ref() != Some(&layout) {
        let text = format!(
            "# Kept by `chronik dev`: the ports of this cluster, the same at every start.\n{}",
            toml::to_string(&layout)?
        );
        chronik_client::replace_file(data_dir, LAYOUT_FILE, text.as_bytes())
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok((layout, budgets))
}

/// Call this before the layout is planned, so that it picks none of these ports.
fn reserve_extra_listener_ports(
    extra_listeners: &[ExtraListener],
    ports: &mut PortReservations,
) -> anyhow::Result<()> {
    for (index, address) in extra_listeners.iter().enumerate() {
        if extra_listeners[..index]
            .iter()
            .any(|one| one.port == address.port)
        {
            return Err(address.port_conflict_error().into());
        }
        ports.reserve(address.port).with_context(|| {
            format!("the port of --advertise {address} cannot be used; choose another one")
        })?;
    }
    Ok(())
}

fn check_advertise_flags(
    all: &[AdvertiseFlag],
    extra_listeners: &[ExtraListener],
    layout: &LocalClusterLayout,
) -> Result<(), UsageError> {
    if all.iter().any(AdvertiseFlag::may_have_port) && layout.broker_port_base().is_none() {
        let why = "one advertised port needs a single gateway; give --advertise only a host, and only once";
        return Err(UsageError(why.to_owned()));
    }
    match extra_listeners.iter().find(|one| layout.has_port(one.port)) {
        Some(address) => Err(address.port_conflict_error()),
        None => Ok(()),
    }
}
