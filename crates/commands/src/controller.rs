//! `chronik controller`: lists, adds and removes controllers.

use anyhow::Context as _;
use chronik_rest_types::{Controller, Controllers, NewController};
use clap::Subcommand;
use reqwest::Method;
use serde::de::IgnoredAny;

use crate::access::AccessFlags;
use crate::check::StopCheckFlags;
use crate::confirm::ConfirmFlag;
use crate::request::{get_and_print, print_response, rest_client};
use crate::table::{Column, cell, render_table};
use crate::watch::ReadFlags;

#[derive(Subcommand)]
pub enum ControllerCommand {
    /// Make a controller a member. It need not run yet, and votes once it has caught up.
    Add {
        #[command(flatten)]
        access: AccessFlags,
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
        access: AccessFlags,
        /// The controller's id.
        controller_id: u64,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
    /// List the controllers and show which are up and which one leads.
    List {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Check whether a controller may stop now: a majority stays up and in sync.
    ///
    /// Exit codes: 0 it may; 1 it may not (the reasons are printed), or no controller responded; 64 usage error.
    MayStop {
        #[command(flatten)]
        check: StopCheckFlags,
        /// The controller's id.
        #[arg(env = "CHRONIK_CONTROLLER_CONTROLLER_ID")]
        controller_id: u64,
    },
}

pub async fn run(command: ControllerCommand) -> anyhow::Result<()> {
    match command {
        ControllerCommand::List { reading } => {
            get_and_print(&reading, "/v1/controllers", render).await
        }
        ControllerCommand::MayStop {
            check,
            controller_id,
        } => {
            check
                .check_may_stop("controller", controller_id.into())
                .await
        }
        ControllerCommand::Add {
            access,
            controller_id: id,
            rpc_address,
            rest_address,
        } => {
            let new = NewController {
                rpc_address,
                rest_address,
            };
            let response = rest_client(&access)?
                .send(Method::PUT, &format!("/v1/controllers/{id}"), &new)
                .await;
            let response = response.with_context(|| format!("cannot add controller {id}"))?;
            print_response(&access, &response, |_: &IgnoredAny| {
                format!("controller {id} is a member; it votes once it runs and has caught up\n")
            })
        }
        ControllerCommand::Remove {
            access,
            controller_id: id,
            consent,
        } => {
            consent.require_confirmation(&format!("Remove controller {id} from the cluster?"))?;
            let response = rest_client(&access)?
                .send_without_body(Method::DELETE, &format!("/v1/controllers/{id}"))
                .await;
            let response = response.with_context(|| format!("cannot remove controller {id}"))?;
            print_response(&access, &response, |_: &IgnoredAny| {
                format!("controller {id} is not a member now, and can be stopped\n")
            })
        }
    }
}

fn render(response: &Controllers) -> String {
    let columns: &[Column<Controller>] = &[
        ("CONTROLLER", |row| cell(&row.controller_id)),
        ("LEADER", |row| cell(&row.is_leader)),
        ("REST", |row| cell(&row.rest_address)),
        ("RPC", |row| cell(&row.rpc_address)),
        ("STATE", state_cell),
    ];
    render_table(columns, &response.controllers)
}

fn state_cell(row: &Controller) -> String {
    let state = match (row.is_up, row.is_voter) {
        (false, _) => "down",
        (true, false) => "joining",
        (true, true) => "up",
    };
    state.to_owned()
}
