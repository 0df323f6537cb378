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
    ];
    table(columns, items(answer, "controllers"))
}
