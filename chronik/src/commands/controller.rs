//! `chronik controller`: lists, adds and removes controllers.

use anyhow::Context as _;
use chronik_rest_types::{Controller, Controllers, NewController};
use reqwest::Method;
use serde::de::IgnoredAny;

use super::{Column, cell, client, read, show, table};
use crate::commands::arguments::ControllerCommand;

pub async fn run(command: ControllerCommand) -> anyhow::Result<()> {
    match command {
        ControllerCommand::List { reading } => read(&reading, "/v1/controllers", render).await,
        ControllerCommand::MayStop {
            check,
            controller_id,
        } => check.may_stop("controller", controller_id.into()).await,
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
            let answer = client(&access)?
                .send(Method::PUT, &format!("/v1/controllers/{id}"), &new)
                .await;
            let answer = answer.with_context(|| format!("cannot add controller {id}"))?;
            show(&access, &answer, |_: &IgnoredAny| {
                format!("controller {id} is a member; it votes once it runs and has caught up\n")
            })
        }
        ControllerCommand::Remove {
            access,
            controller_id: id,
            consent,
        } => {
            consent.ask_on_terminal(&format!("Remove controller {id} from the cluster?"))?;
            let answer = client(&access)?
                .request(Method::DELETE, &format!("/v1/controllers/{id}"))
                .await;
            let answer = answer.with_context(|| format!("cannot remove controller {id}"))?;
            show(&access, &answer, |_: &IgnoredAny| {
                format!("controller {id} is not a member now, and can be stopped\n")
            })
        }
    }
}

pub(super) fn render(answer: &Controllers) -> String {
    let columns: &[Column<Controller>] = &[
        ("CONTROLLER", |row| cell(&row.controller_id)),
        ("LEADER", |row| cell(&row.is_leader)),
        ("REST", |row| cell(&row.rest_address)),
        ("RPC", |row| cell(&row.rpc_address)),
        ("STATE", state),
    ];
    table(columns, &answer.controllers)
}

fn state(row: &Controller) -> String {
    let up = if row.is_voter == Some(false) {
        "joining"
    } else {
        "up"
    };
    let state = row.is_up.map(|is_up| if is_up { up } else { "down" });
    state.unwrap_or("-").to_owned()
}
