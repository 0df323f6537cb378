//! `chronik controller list`.

use serde_json::Value;

use super::{Column, cell, client, items, show, table};
use crate::arguments::ControllerCommand;

pub async fn run(command: ControllerCommand) -> anyhow::Result<()> {
    let ControllerCommand::List { access } = command;
    let answer = client(&access)?.get("/v1/controllers").await?;
    show(&access, &answer, render)
}

fn render(answer: &Value) -> String {
    let columns: &[Column] = &[
        ("CONTROLLER", "controller_id", cell),
        ("LEADER", "is_leader", cell),
        ("REST", "rest_address", cell),
        ("RPC", "rpc_address", cell),
        ("STATE", "is_up", state),
    ];
    table(columns, items(answer, "controllers"))
}

fn state(is_up: &Value) -> String {
    let state = is_up
        .as_bool()
        .map(|is_up| if is_up { "up" } else { "down" });
    state.unwrap_or("-").to_owned()
}
