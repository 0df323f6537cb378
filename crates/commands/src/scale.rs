//! `chronik cluster scale`: the steps before and after a platform changes the number of brokers or controllers.
//!
//! Invariant: both steps can be repeated. A change of a count never succeeds without a response of the cluster.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use chronik_rest_types::{Broker, Brokers, Controllers, Drain, DrainKind, NewController, NewDrain};
use clap::{Args, Subcommand, value_parser};
use reqwest::{Method, StatusCode};
use serde::de::IgnoredAny;

use crate::access::AccessFlags;
use crate::moves::wait::for_drain;
use crate::output::{self, count_with_noun};
use crate::request::rest_client;
use crate::rest::{RestClient, RestError};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a broker may take to stop.
const STOP_MAX: Duration = Duration::from_secs(180);
const ID_PLACEHOLDER: &str = "{id}";

#[derive(Subcommand)]
pub enum ScaleCommand {
    /// Before the change: move all replicas off the brokers that will stop, then add and remove controllers.
    Prepare {
        #[command(flatten)]
        scale: ScaleFlags,
        #[command(flatten)]
        plan: ScalePrepareFlags,
    },
    /// After the change: wait until the emptied brokers have stopped, and unregister them.
    Finish(ScaleFlags),
}

#[derive(Args)]
pub struct ScaleFlags {
    /// Brokers with a higher id leave the cluster.
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    brokers: i32,
    /// Do nothing if the brokers cannot be listed, unless a previous count differs from the new one.
    #[arg(long)]
    if_reachable: bool,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Args)]
pub struct ScalePrepareFlags {
    /// The controllers will be those with the ids 1 to N. Default: no change.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..=7))]
    #[arg(requires_all = ["rpc_address", "rest_address"])]
    controllers: Option<u64>,
    /// The gRPC address of a new controller, with `{id}` in place of its id.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address_pattern, requires = "controllers")]
    rpc_address: Option<String>,
    /// The REST address of a new controller, likewise.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address_pattern, requires = "controllers")]
    rest_address: Option<String>,
    /// The number of brokers before the change, for --if-reachable.
    #[arg(long, value_name = "N", env = "CHRONIK_PREVIOUS_BROKERS")]
    previous_brokers: Option<i32>,
    /// The number of controllers before the change, for --if-reachable.
    #[arg(long, value_name = "N", env = "CHRONIK_PREVIOUS_CONTROLLERS")]
    previous_controllers: Option<u64>,
    /// Take back an abandoned scale-down: end the decommission of the highest brokers that stay.
    #[arg(long, env = "CHRONIK_SCALE_ROLLBACK")]
    rollback: bool,
}

pub async fn run(command: ScaleCommand) -> anyhow::Result<()> {
    let (scale, plan) = match command {
        ScaleCommand::Prepare { scale, plan } => (scale, Some(plan)),
        ScaleCommand::Finish(scale) => (scale, None),
    };
    let access = &scale.access;
    let is_change = plan.as_ref().is_some_and(|plan| {
        let controllers = plan.previous_controllers.zip(plan.controllers);
        plan.previous_brokers
            .is_some_and(|old| old != scale.brokers)
            || controllers.is_some_and(|(old, new)| old != new)
    });
    let mut brokers = match list_brokers(access).await {
        Ok(brokers) => brokers,
        // An update that repairs a cluster must not need that cluster.
        Err(error) if scale.if_reachable && !is_change => {
            output::note(&format!("nothing was done: {error:#}"));
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    brokers.sort_by_key(|broker| Reverse(broker.broker_id));
    let (leaving, staying) =
        brokers.split_at(brokers.partition_point(|one| one.broker_id > scale.brokers));
    let Some(plan) = plan else {
        for broker in leaving {
            let id = broker.broker_id;
            unregister(access, broker)
                .await
                .with_context(|| format!("cannot unregister broker {id}"))?;
            output::note(&format!("unregistered broker {id}"));
        }
        return Ok(());
    };
    let is_drained = |one: &&Broker| one.drain == DrainKind::Replicas.into();
    // A scale-down drains the highest ids. Outside a rollback, such a drain may be an operator's.
    let is_abandoned = |one: &&Broker| plan.rollback && is_drained(one);
    for broker in staying.iter().take_while(is_abandoned) {
        set_drain(access, broker, None).await?;
        output::note(&format!("ended the drain of broker {}", broker.broker_id));
    }
    for broker in staying.iter().skip_while(is_abandoned).filter(is_drained) {
        let id = broker.broker_id;
        output::note(&format!(
            "warning: broker {id} stays, but gets no replicas until `chronik broker undrain {id}`"
        ));
    }
    decommission_brokers(access, leaving).await?;
    change_controllers(access, &plan).await
}

fn parse_address_pattern(text: &str) -> Result<String, String> {
    if text.contains(ID_PLACEHOLDER) {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "it needs {ID_PLACEHOLDER} in place of the controller's id"
        ))
    }
}

async fn list_brokers(access: &AccessFlags) -> anyhow::Result<Vec<Broker>> {
    let listed = with_retries(access, async |client| {
        client.get::<Brokers>("/v1/brokers").await
    });
    Ok(listed
        .await
        .context("cannot list the brokers")?
        .body
        .brokers)
}

/// Begins all drains before it waits, so that few replicas move twice. If one is refused, the earlier drains are
/// undone.
async fn decommission_brokers(access: &AccessFlags, leaving: &[Broker]) -> anyhow::Result<()> {
    let mut begun = Vec::new();
    for broker in leaving {
        match set_drain(access, broker, Some(NewDrain { decommission: true })).await {
            Ok(drain) => begun.push((broker, drain)),
            Err(error) => {
                for (broker, _) in begun {
                    if let Err(error) = restore_drain(access, broker).await {
                        output::note(&format!("warning: {error:#}"));
                    }
                }
                return Err(error);
            }
        }
    }
    // Wait in the same order, because replicas of one broker may be moving to the next.
    for (broker, drain) in begun {
        let (id, replicas) = (
            broker.broker_id,
            count_with_noun(drain.replica_count, "replica"),
        );
        output::note(&format!("moving {replicas} off broker {id}"));
        for_drain(&rest_client(access)?, &drain_path(broker), &drain)
            .await
            .with_context(|| format!("broker {id} still holds replicas"))?;
    }
    Ok(())
}

/// Goes back from a decommission to the drain that the broker had when it was listed.
async fn restore_drain(access: &AccessFlags, broker: &Broker) -> anyhow::Result<()> {
    if broker.drain != DrainKind::Replicas.into() {
        set_drain(access, broker, None).await?;
    }
    if broker.drain == DrainKind::Leaders.into() {
        set_drain(access, broker, Some(NewDrain::default())).await?;
    }
    Ok(())
}

fn drain_path(broker: &Broker) -> String {
    format!("/v1/brokers/{}/drain", broker.broker_id)
}

async fn set_drain(
    access: &AccessFlags,
    broker: &Broker,
    drain: Option<NewDrain>,
) -> anyhow::Result<Drain> {
    let path = drain_path(broker);
    let response = with_retries(access, async |client| match &drain {
        Some(body) => client.send(Method::POST, &path, body).await,
        None => client.send_without_body(Method::DELETE, &path).await,
    });
    Ok(response
        .await
        .with_context(|| format!("drain of broker {}", broker.broker_id))?
        .body)
}

async fn change_controllers(access: &AccessFlags, plan: &ScalePrepareFlags) -> anyhow::Result<()> {
    let (Some(count), Some(rpc), Some(rest)) =
        (plan.controllers, &plan.rpc_address, &plan.rest_address)
    else {
        return Ok(());
    };
    let listed = with_retries(access, async |client| {
        client.get::<Controllers>("/v1/controllers").await
    });
    let mut members = listed
        .await
        .context("cannot list the controllers")?
        .body
        .controllers;
    for id in (1..=count).filter(|id| members.iter().all(|one| one.controller_id != *id)) {
        let [rpc_address, rest_address] =
            [rpc, rest].map(|address| address.replace(ID_PLACEHOLDER, &id.to_string()));
        let body = NewController {
            rpc_address,
            rest_address,
        };
        let path = format!("/v1/controllers/{id}");
        with_retries(access, async |client| {
            client.send::<IgnoredAny>(Method::PUT, &path, &body).await
        })
        .await
        .with_context(|| format!("cannot add controller {id}"))?;
        output::note(&format!("added controller {id}"));
    }
    // Those that are down go first, which keeps the majority largest.
    members.sort_by_key(|one| (one.is_up, one.is_leader));
    for id in members
        .iter()
        .map(|one| one.controller_id)
        .filter(|id| *id > count)
    {
        delete_if_exists(access, &format!("/v1/controllers/{id}"))
            .await
            .with_context(|| format!("cannot remove controller {id}"))?;
        output::note(&format!("removed controller {id}"));
    }
    Ok(())
}

async fn unregister(access: &AccessFlags, broker: &Broker) -> anyhow::Result<()> {
    ensure!(
        broker.replica_count == 0,
        "it holds {}; start it, and run `chronik cluster scale prepare`",
        count_with_noun(broker.replica_count, "replica")
    );
    let began = Instant::now();
    let is_running = |one: &Broker| one.broker_id == broker.broker_id && !one.fenced;
    while list_brokers(access).await?.iter().any(is_running) {
        ensure!(began.elapsed() < STOP_MAX, "it is still running");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    delete_if_exists(access, &format!("/v1/brokers/{}", broker.broker_id)).await
}

async fn delete_if_exists(access: &AccessFlags, path: &str) -> anyhow::Result<()> {
    with_retries(access, async |client| {
        match client
            .send_without_body::<IgnoredAny>(Method::DELETE, path)
            .await
        {
            Err(RestError::Refused {
                status: StatusCode::NOT_FOUND,
                ..
            })
            | Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    })
    .await
}

/// Repeats a request until `--timeout-ms` is over. Each attempt connects again, so that a load balancer can choose
/// another controller than one that was just removed.
async fn with_retries<T>(
    access: &AccessFlags,
    request: impl AsyncFn(RestClient) -> Result<T, RestError>,
) -> anyhow::Result<T> {
    let (began, timeout) = (Instant::now(), Duration::from_millis(access.timeout_ms));
    loop {
        match request(rest_client(access)?).await {
            Err(error) if error.is_transient() && began.elapsed() < timeout => {}
            result => return Ok(result?),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
