//! `chronik cluster upgrade` commands: show and raise the cluster level.

use anyhow::Context as _;
use chronik_rest_types::{UpgradeMember, UpgradeStatus};
use clap::Subcommand;
use reqwest::Method;

use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::request::{get_and_print, print_response, rest_client};
use crate::table::{Column, cell, render_table};
use crate::watch::ReadFlags;

#[derive(Subcommand)]
pub enum UpgradeCommand {
    /// Show the cluster level, each member's version, and what blocks the upgrade.
    Status {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Switch on the features of this release. Afterwards, no service can go back to an earlier one.
    Finalize {
        #[command(flatten)]
        access: AccessFlags,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
}

pub async fn run(command: UpgradeCommand) -> anyhow::Result<()> {
    match command {
        UpgradeCommand::Status { reading } => {
            get_and_print(&reading, "/v1/cluster/upgrade", render).await
        }
        UpgradeCommand::Finalize { access, consent } => {
            consent.require_confirmation(
                "There is no way back to an earlier release afterwards. Finalize?",
            )?;
            let status = rest_client(&access)?
                .send_without_body(Method::POST, "/v1/cluster/upgrade/finalize")
                .await
                .context("cannot finalize the upgrade")?;
            print_response(&access, &status, render)
        }
    }
}

fn render(status: &UpgradeStatus) -> String {
    let columns: &[Column<UpgradeMember>] = &[
        ("ROLE", |row| cell(&row.role)),
        ("ID", |row| cell(&row.id)),
        ("VERSION", |row| cell(&row.version)),
        ("COMMIT", |row| cell(&row.commit)),
        ("HIGHEST LEVEL", |row| cell(&row.level_max)),
    ];
    let members = render_table(columns, &status.members);
    let blockers: Vec<String> = status.blockers.iter().map(cell).collect();
    let state = if status.level == status.level_max {
        "finalized".to_owned()
    } else if blockers.is_empty() {
        "ready for `chronik cluster upgrade finalize`".to_owned()
    } else {
        format!("the upgrade is blocked\n  {}", blockers.join("\n  "))
    };
    format!("{members}\ncluster level {}: {state}\n", status.level)
}
