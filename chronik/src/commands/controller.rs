//! `chronik controller list`.

use chronik_rest_types::{Controller, Controllers};

use super::{Column, cell, read, table};
use crate::arguments::ControllerCommand;

pub async fn run(command: ControllerCommand) -> anyhow::Result<()> {
    match command {
        ControllerCommand::List { reading } => read(&reading, "/v1/controllers", render).await,
        ControllerCommand::MayStop {
            check,
            controller_id,
        } => check.may_stop("controller", controller_id.into()).await,
    }
}

pub(super) fn render(answer: &Controllers) -> String {
    let columns: &[Column<Controller>] = &[
        ("CONTROLLER", |row| cell(&row.controller_id)),
        ("LEADER", |row| cell(&row.is_leader)),
        ("REST", |row| cell(&row.rest_address)),
        ("RPC", |row| cell(&row.rpc_address)),
        ("STATE", |row| state(row.is_up)),
    ];
    table(columns, &answer.controllers)
}

fn state(is_up: Option<bool>) -> String {
    let state = is_up.map(|is_up| if is_up { "up" } else { "down" });
    state.unwrap_or("-").to_owned()
}
