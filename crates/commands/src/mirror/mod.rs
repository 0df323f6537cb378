//! `chronik mirror`: copies topics of another cluster with their offsets, and switches between the two clusters.

mod failback;
mod reverse;
mod settings;
mod switch;
mod views;
mod wait;

use std::collections::BTreeMap;

use chronik_rest_types::{Mirror, MirrorTopic, MirrorTopicQuery, MirrorTopics};
use clap::Subcommand;
use reqwest::Method;
use serde_json::Value;

use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::request::{get_and_print, print_response, rest_client};
use crate::rest::{RestClient, RestError, path_segment, with_query};
use crate::table::cell;
use crate::watch::ReadFlags;

const MIRRORS: &str = "/v1/mirrors";

#[derive(Subcommand)]
pub enum MirrorCommand {
    /// Read a source cluster, and list what will not carry over. Changes nothing; exits with 1 if there is a blocker.
    Check(settings::MirrorCheckArgs),
    /// Start to copy topics of Apache Kafka or of another Chronik. The copies are read-only.
    Create(Box<settings::CreateMirrorArgs>),
    /// Change a mirror. Topics that are being copied go on, whatever the new patterns are.
    Alter(Box<settings::AlterMirrorArgs>),
    /// List the mirrors, with their lag.
    List(ReadFlags),
    /// Show a mirror's settings and lag, what it cannot copy, and why partitions fail.
    Describe {
        /// Name of the mirror.
        name: String,
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// List a mirror's topics, with their state and lag.
    Topics {
        /// Name of the mirror.
        name: String,
        /// Only topics that match; * stands for any text.
        pattern: Option<String>,
        /// Show a row for each partition.
        #[arg(long)]
        partitions: bool,
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Wait until all topics and records that the source has now are copied. Exits with 1 on a blocker or a stall.
    Wait {
        /// Name of the mirror.
        name: String,
        #[command(flatten)]
        access: AccessFlags,
    },
    /// Copy the last records and group offsets, then make the copies writable. Stop the source's clients first.
    Promote(switch::MirrorSwitchArgs),
    /// Make the copies writable at once, without the source. Shows what may be missing.
    Failover(switch::MirrorSwitchArgs),
    /// Swap roles with a source that is a Chronik cluster: the copies become writable, and the originals mirror them.
    Reverse(Box<reverse::ReverseArgs>),
    /// After a failover: save the records that only the old source has, then let it mirror this cluster.
    Failback(Box<failback::FailbackArgs>),
    /// Delete a mirror whose topics are switched. Topics, group offsets and ACLs stay.
    Delete {
        /// Name of the mirror.
        name: String,
        #[command(flatten)]
        access: AccessFlags,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
}

/// `copied_configs` names the topic configs that a mirror copies.
pub async fn run(command: MirrorCommand, copied_configs: &[&str]) -> anyhow::Result<()> {
    match command {
        MirrorCommand::Check(check) => check.run().await,
        MirrorCommand::Create(create) => create.run().await,
        MirrorCommand::Alter(alter) => alter.run().await,
        MirrorCommand::List(reading) => get_and_print(&reading, MIRRORS, views::render_list).await,
        MirrorCommand::Describe { name, reading } => {
            reading
                .run(async |access| describe(access, &name).await)
                .await
        }
        MirrorCommand::Topics {
            name,
            pattern,
            partitions,
            reading,
        } => {
            let view = if partitions {
                views::render_partitions
            } else {
                views::render_topics
            };
            let path = topics_path(&name, pattern);
            get_and_print(&reading, &path, |list: &MirrorTopics| view(&list.topics)).await
        }
        MirrorCommand::Wait { name, access } => wait::run(&access, &name).await,
        MirrorCommand::Promote(switch) => switch.promote().await,
        MirrorCommand::Failover(switch) => switch.fail_over().await,
        MirrorCommand::Reverse(reverse) => reverse.run().await,
        MirrorCommand::Failback(failback) => failback.run(copied_configs).await,
        MirrorCommand::Delete {
            name,
            access,
            consent,
        } => {
            consent.require_confirmation(&format!(
                "Delete mirror {}? Its topics stay.",
                cell(&name)
            ))?;
            let response = rest_client(&access)?
                .send_without_body::<Value>(Method::DELETE, &mirror_path(&name))
                .await?;
            print_response(&access, &response, |_| {
                format!("deleted mirror {name}; its topics stay\n")
            })
        }
    }
}

async fn describe(access: &AccessFlags, name: &str) -> anyhow::Result<()> {
    let client = rest_client(access)?;
    let mirror = client.get::<Mirror>(&mirror_path(name)).await?;
    let list = client.get::<MirrorTopics>(&topics_path(name, None)).await?;
    print_response(access, &mirror, |mirror| {
        views::render_mirror(mirror) + &views::render_failure_reasons(&list.topics)
    })
}

/// The topics of a mirror that match one of the patterns, by name. Without patterns: all.
async fn fetch_matching_topics(
    client: &RestClient,
    name: &str,
    patterns: Option<&[String]>,
) -> Result<Vec<MirrorTopic>, RestError> {
    let (all, mut found) = (["*".to_owned()], BTreeMap::new());
    for pattern in patterns.unwrap_or(&all) {
        let path = topics_path(name, Some(pattern.clone()));
        let topics = client.get::<MirrorTopics>(&path).await?.body.topics;
        found.extend(topics.into_iter().map(|topic| (topic.name.clone(), topic)));
    }
    Ok(found.into_values().collect())
}

fn mirror_path(name: &str) -> String {
    format!("{MIRRORS}/{}", path_segment(name))
}

fn topics_path(name: &str, topic: Option<String>) -> String {
    with_query(
        &format!("{}/topics", mirror_path(name)),
        &MirrorTopicQuery { topic },
    )
}
