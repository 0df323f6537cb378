//! `chronik broker` commands: list, describe, drain and unregister brokers.

use anyhow::Context as _;
use chronik_rest_types::{Broker, Brokers, Drain, DrainKind, LastCopyCheck, NewDrain};
use clap::Subcommand;
use reqwest::Method;
use serde::de::IgnoredAny;

use crate::access::AccessFlags;
use crate::check::StopCheckFlags;
use crate::confirm::ConfirmFlag;
use crate::output::TextTable;
use crate::recovery::{DeleteKeptLogsArgs, DeleteSetAsideArgs};
use crate::request::{print_response, rest_client};
use crate::table::{cell, render_labelled};
use crate::watch::ReadFlags;

#[derive(Subcommand)]
pub enum BrokerCommand {
    /// List registered brokers.
    List {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Show one broker, with its version, its disk and its problems.
    Describe {
        #[command(flatten)]
        reading: ReadFlags,
        /// The broker's id.
        broker_id: i32,
    },
    /// Move leadership off a broker, or all its replicas with --decommission.
    Drain {
        #[command(flatten)]
        access: AccessFlags,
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
    /// Exit codes: 0 it may; 1 it may not (the reasons are printed), or no controller responded; 64 usage error.
    MayStop {
        #[command(flatten)]
        check: StopCheckFlags,
        /// The broker's id.
        #[arg(env = "CHRONIK_BROKER_BROKER_ID")]
        broker_id: i32,
    },
    /// Show how many leaders and replicas a drain still has to move.
    DrainStatus {
        #[command(flatten)]
        reading: ReadFlags,
        /// The broker's id.
        broker_id: i32,
    },
    /// End a drain: the broker can lead and get replicas again. Unfinished moves are cancelled.
    Undrain {
        #[command(flatten)]
        access: AccessFlags,
        /// The broker's id.
        broker_id: i32,
    },
    /// Remove a stopped broker without replicas from the cluster.
    Unregister {
        #[command(flatten)]
        access: AccessFlags,
        /// The broker's id.
        broker_id: i32,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
    /// List logs that brokers keep although no partition uses them.
    KeptLogs {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Delete kept logs of a broker for good.
    DeleteKeptLogs(DeleteKeptLogsArgs),
    /// Show the files that a broker has set aside after damage, and delete them for good.
    DeleteSetAside(DeleteSetAsideArgs),
}

pub async fn run(command: BrokerCommand) -> anyhow::Result<()> {
    match command {
        BrokerCommand::KeptLogs { reading } => reading.run(crate::recovery::list_kept_logs).await,
        BrokerCommand::DeleteKeptLogs(command) => crate::recovery::delete_kept_logs(command).await,
        BrokerCommand::DeleteSetAside(command) => crate::recovery::delete_set_aside(command).await,
        BrokerCommand::List { reading } => reading.run(list).await,
        BrokerCommand::Describe { reading, broker_id } => {
            reading
                .run(async |access| describe(access, broker_id).await)
                .await
        }
        BrokerCommand::Drain {
            access,
            broker_id,
            decommission,
            wait,
        } => {
            let body = NewDrain { decommission };
            send_drain_request(&access, Method::POST, broker_id, Some(&body), wait).await
        }
        BrokerCommand::DrainStatus { reading, broker_id } => {
            reading
                .run(async |access| {
                    send_drain_request(access, Method::GET, broker_id, None, false).await
                })
                .await
        }
        BrokerCommand::MayStop { check, broker_id } => {
            check.check_may_stop("broker", broker_id.into()).await
        }
        BrokerCommand::Undrain { access, broker_id } => {
            send_drain_request(&access, Method::DELETE, broker_id, None, false).await
        }
        BrokerCommand::Unregister {
            access,
            broker_id,
            consent,
        } => {
            consent
                .require_confirmation(&format!("Remove broker {broker_id} from the cluster?"))?;
            let response = rest_client(&access)?
                .send_without_body(Method::DELETE, &format!("/v1/brokers/{broker_id}"))
                .await
                .with_context(|| format!("cannot unregister broker {broker_id}"))?;
            print_response(&access, &response, |_: &IgnoredAny| {
                format!("unregistered broker {broker_id}\n")
            })
        }
    }
}

async fn send_drain_request(
    access: &AccessFlags,
    method: Method,
    broker_id: i32,
    body: Option<&NewDrain>,
    waits: bool,
) -> anyhow::Result<()> {
    let (client, path) = (
        rest_client(access)?,
        format!("/v1/brokers/{broker_id}/drain"),
    );
    let response = match body {
        Some(body) => client.send(method, &path, body).await,
        None => client.send_without_body(method, &path).await,
    };
    let mut response = response.with_context(|| format!("drain of broker {broker_id}"))?;
    if waits {
        response = crate::moves::wait::for_drain(&client, &path, &response.body).await?;
    }
    print_response(access, &response, render_drain)
}

fn render_drain(drain: &Drain) -> String {
    let lines = [
        ("broker", cell(&drain.broker_id)),
        ("drain", cell(&drain.drain)),
        ("leaders left", cell(&drain.leader_count)),
        ("  no other can lead", cell(&drain.stuck_leader_count)),
        ("replicas left", cell(&drain.replica_count)),
        ("  being moved", cell(&drain.moving_count)),
        ("done", cell(&drain.done)),
    ];
    let waits_for = drain.waits_for.as_ref().map(|why| format!("{why}\n"));
    let skipped = match drain.last_copy_check == Some(LastCopyCheck::Skipped.into()) {
        true => {
            "the broker is down, so it may have the last copy of tiered records: run `chronik tier check` before \
                 you discard its disk\n"
        }
        false => "",
    };
    let next = (drain.done && drain.drain == DrainKind::Replicas.into()).then(|| {
        format!(
            "to remove the broker, stop it and run `chronik broker unregister {}`\n",
            drain.broker_id
        )
    });
    render_labelled(26, &lines)
        + &waits_for.unwrap_or_default()
        + skipped
        + &next.unwrap_or_default()
}

async fn list(access: &AccessFlags) -> anyhow::Result<()> {
    let response = rest_client(access)?.get("/v1/brokers").await?;
    print_response(access, &response, |response: &Brokers| {
        render(&response.brokers)
    })
}

async fn describe(access: &AccessFlags, broker_id: i32) -> anyhow::Result<()> {
    let broker = rest_client(access)?
        .get(&format!("/v1/brokers/{broker_id}"))
        .await
        .with_context(|| format!("cannot describe broker {broker_id}"))?;
    print_response(access, &broker, render_details)
}

pub(crate) fn render_details(broker: &Broker) -> String {
    let mut text = render(std::slice::from_ref(broker)) + "\n";
    let mut line = |label: &str, value: String| text += &format!("{label:<15}{value}\n");
    line("process", cell(&broker.incarnation_id));
    for (name, disk) in [("disk", broker.disk), ("WAL disk", broker.wal_disk)] {
        let Some(disk) = disk else { continue };
        let mib = |bytes: u64| format!("{} MiB", bytes >> 20);
        line(&format!("{name} size"), mib(disk.total_bytes));
        line("  free", mib(disk.available_bytes));
        line("  reserve", mib(disk.reserve_bytes));
    }
    for problem in &broker.problems {
        line("problem", cell(&problem.detail));
    }
    text
}

fn render(brokers: &[Broker]) -> String {
    let mut table = TextTable::new(&[
        "BROKER", "STATE", "DRAIN", "LEADERS", "REPLICAS", "EPOCH", "RACK", "RPC", "VERSION",
    ]);
    for broker in brokers {
        let state = if broker.fenced { "fenced" } else { "active" };
        table.add_row(vec![
            cell(&broker.broker_id),
            state.to_owned(),
            cell(&broker.drain),
            cell(&broker.leader_count),
            cell(&broker.replica_count),
            cell(&broker.broker_epoch),
            cell(&broker.rack),
            cell(&broker.rpc_address),
            cell(&broker.version),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::releases_test::read;

    #[test]
    fn only_a_finished_decommission_names_the_command_that_removes_the_broker() {
        for (drain, done, expected) in [
            ("replicas", true, true),
            ("replicas", false, false),
            ("leaders", true, false),
        ] {
            let text = render_drain(&read(json!({
                "broker_id": 2, "drain": drain, "leader_count": 0, "replica_count": 0, "moving_count": 0,
                "stuck_leader_count": 0, "done": done,
            })));
            assert_eq!(
                text.contains("chronik broker unregister 2"),
                expected,
                "{text}"
            );
        }
    }
}
