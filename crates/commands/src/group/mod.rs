//! `chronik group` commands.

mod configs;
mod offsets_file;
mod resend;
mod reset;
mod views;

use anyhow::Context as _;
use chronik_rest_types::{
    DeletedOffsets, GroupDeletionQuery, GroupDetails, OffsetDeletion, TopicSelection,
};
use clap::Subcommand;
use reqwest::Method;
use serde::de::IgnoredAny;

use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::id_path;
use crate::output::{count_with_noun, escaped};
use crate::paths::GROUPS;
use crate::recovery::{self, RecoverGroupsArgs};
use crate::request::{get_and_print, print_done, print_response, rest_client};
use crate::rest::with_query;
use crate::watch::ReadFlags;
pub(crate) use views::partitions_cell;

#[derive(Subcommand)]
pub enum GroupCommand {
    /// List groups of all types, with their lag.
    List {
        #[command(flatten)]
        filter: views::GroupFilterFlags,
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Show a group's state, offsets, lag and members.
    Describe {
        /// Group id.
        group: String,
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Show a group's configs, also those that are not set for it.
    Configs(configs::GroupConfigsArgs),
    /// Change configs of a group, such as a share group's dead-letter topic and delays.
    AlterConfig(configs::AlterGroupConfigArgs),
    /// Send the dead letters of share groups back to their topics.
    Resend(resend::ResendArgs),
    /// Set the offsets at which a group continues, or copy them from another group. Stop its members first.
    Reset(Box<reset::ResetOffsetsArgs>),
    /// Delete a group that has no members, and its offsets.
    Delete {
        /// Group id.
        group: String,
        #[command(flatten)]
        consent: ConfirmFlag,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Delete a group's offsets in topics that it no longer reads.
    DeleteOffsets {
        /// Group id.
        group: String,
        /// A topic, or some of its partitions, such as orders:0,1. Can be repeated.
        #[arg(long = "topic", value_name = "TOPIC", required = true, value_parser = parse_topic_selection)]
        topics: Vec<TopicSelection>,
        #[command(flatten)]
        consent: ConfirmFlag,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Bring back configs of groups that restored controllers have forgotten.
    Recover(RecoverGroupsArgs),
}

pub async fn run(command: GroupCommand) -> anyhow::Result<()> {
    match command {
        GroupCommand::List { filter, reading } => {
            crate::request::get_fresh_and_print(
                &reading,
                &with_query(GROUPS, &filter),
                views::render_list,
            )
            .await
        }
        GroupCommand::Describe { group, reading } => {
            get_and_print(
                &reading,
                &id_path::path(GROUPS, &group, ""),
                views::render_details,
            )
            .await
        }
        GroupCommand::Configs(command) => command.run().await,
        GroupCommand::AlterConfig(command) => command.run().await,
        GroupCommand::Resend(command) => command.run().await,
        GroupCommand::Reset(reset) => reset.run().await,
        GroupCommand::Delete {
            group,
            consent,
            access,
        } => delete(&access, &group, consent).await,
        GroupCommand::DeleteOffsets {
            group,
            topics,
            consent,
            access,
        } => delete_offsets(&access, &group, topics, consent).await,
        GroupCommand::Recover(command) => recovery::recover_groups(command).await,
    }
}

async fn delete(access: &AccessFlags, group: &str, consent: ConfirmFlag) -> anyhow::Result<()> {
    let (client, mut path, name) = (
        rest_client(access)?,
        id_path::path(GROUPS, group, ""),
        escaped(group),
    );
    if !consent.yes {
        let details = client.get::<GroupDetails>(&path).await?;
        let count = details
            .partitions
            .iter()
            .filter(|one| one.offset.is_some())
            .count();
        consent.require_confirmation(&format!(
            "Delete group '{name}' and its {}?",
            count_with_noun(count, "offset")
        ))?;
        let offset_count = Some(count);
        path = with_query(&path, &GroupDeletionQuery { offset_count });
    }
    let response = client
        .send_without_body::<IgnoredAny>(Method::DELETE, &path)
        .await
        .context("cannot delete the group")?;
    print_done(access, &response, &format!("deleted group '{name}'"))
}

async fn delete_offsets(
    access: &AccessFlags,
    group: &str,
    mut topics: Vec<TopicSelection>,
    consent: ConfirmFlag,
) -> anyhow::Result<()> {
    if !consent.yes {
        let path = id_path::path(GROUPS, group, "");
        let details = rest_client(access)?.get::<GroupDetails>(&path).await?;
        for selected in &mut topics {
            let row = details
                .partitions
                .iter()
                .find(|row| row.topic == selected.topic);
            selected.topic_id = row.and_then(|row| row.topic_id);
        }
    }
    consent.require_confirmation(&format!(
        "Delete these offsets of group '{}'?",
        escaped(group)
    ))?;
    let response = rest_client(access)?
        .send::<DeletedOffsets>(
            Method::POST,
            &id_path::path(GROUPS, group, "/offsets/delete"),
            &OffsetDeletion { topics },
        )
        .await
        .context("cannot delete the offsets")?;
    print_response(access, &response, |deleted| {
        format!(
            "deleted the offsets of {}\n",
            partitions_cell(Some(&deleted.topics))
        )
    })
}

fn parse_topic_selection(text: &str) -> anyhow::Result<TopicSelection> {
    let (topic, indexes) = text
        .split_once(':')
        .map_or((text, None), |(topic, indexes)| (topic, Some(indexes)));
    let partitions =
        indexes.map(|indexes| indexes.split(',').map(str::parse).collect::<Result<_, _>>());
    Ok(TopicSelection {
        topic: topic.to_owned(),
        topic_id: None,
        partitions: partitions
            .transpose()
            .context("expected TOPIC, or TOPIC:0,1 for some partitions")?,
    })
}
