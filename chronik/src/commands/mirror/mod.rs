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

use super::{cell, client, read, show};
use crate::access::Access;
use crate::confirm::Consent;
use crate::rest::{RestClient, RestError, path_segment, with_query};
use crate::watch::Reading;

const MIRRORS: &str = "/v1/mirrors";

#[derive(Subcommand)]
pub enum MirrorCommand {
    /// Read a source cluster, and list what will not carry over. Changes nothing; exits with 1 if there is a blocker.
    Check(settings::Check),
    /// Start to copy topics of Apache Kafka or of another Chronik. The copies are read-only.
    Create(Box<settings::Create>),
    /// Change a mirror. Topics that are being copied go on, whatever the new patterns are.
    Alter(Box<settings::Alter>),
    /// List the mirrors, with their lag.
    List(Reading),
    /// Show a mirror's settings and lag, what it cannot copy, and why partitions fail.
    Describe {
        /// Name of the mirror.
        name: String,
        #[command(flatten)]
        reading: Reading,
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
        reading: Reading,
    },
    /// Wait until all topics and records that the source has now are copied. Exits with 1 on a blocker or a stall.
    Wait {
        /// Name of the mirror.
        name: String,
        #[command(flatten)]
        access: Access,
    },
    /// Copy the last records and group offsets, then make the copies writable. Stop the source's clients first.
    Promote(switch::Switch),
    /// Make the copies writable at once, without the source. Shows what may be missing.
    Failover(switch::Switch),
    /// Swap roles with a source that is a Chronik cluster: the copies become writable, and the originals mirror them.
    Reverse(Box<reverse::Reverse>),
    /// After a failover: save the records that only the old source has, then let it mirror this cluster.
    Failback(Box<failback::Failback>),
    /// Delete a mirror whose topics are switched. Topics, group offsets and ACLs stay.
    Delete {
        /// Name of the mirror.
        name: String,
        #[command(flatten)]
        access: Access,
        #[command(flatten)]
        consent: Consent,
    },
}

pub async fn run(command: MirrorCommand) -> anyhow::Result<()> {
    match command {
        MirrorCommand::Check(check) => check.run().await,
        MirrorCommand::Create(create) => create.run().await,
        MirrorCommand::Alter(alter) => alter.run().await,
        MirrorCommand::List(reading) => read(&reading, MIRRORS, views::list).await,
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
                views::partitions
            } else {
                views::topics
            };
            let path = topics_path(&name, pattern);
            read(&reading, &path, |list: &MirrorTopics| view(&list.topics)).await
        }
        MirrorCommand::Wait { name, access } => wait::run(&access, &name).await,
        MirrorCommand::Promote(switch) => switch.promote().await,
        MirrorCommand::Failover(switch) => switch.fail_over().await,
        MirrorCommand::Reverse(reverse) => reverse.run().await,
        MirrorCommand::Failback(failback) => failback.run().await,
        MirrorCommand::Delete {
            name,
            access,
            consent,
        } => {
            consent.ask_on_terminal(&format!("Delete mirror {}? Its topics stay.", cell(&name)))?;
            let answer = client(&access)?
                .request::<Value>(Method::DELETE, &path(&name))
                .await?;
            show(&access, &answer, |_| {
                format!("deleted mirror {name}; its topics stay\n")
            })
        }
    }
}

async fn describe(access: &Access, name: &str) -> anyhow::Result<()> {
    let client = client(access)?;
    let mirror = client.get::<Mirror>(&path(name)).await?;
    let list = client.get::<MirrorTopics>(&topics_path(name, None)).await?;
    show(access, &mirror, |mirror| {
        views::mirror(mirror) + &views::reasons(&list.topics)
    })
}

/// The topics of a mirror that match one of the patterns, by name. Without patterns: all.
async fn matching(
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

fn path(name: &str) -> String {
    format!("{MIRRORS}/{}", path_segment(name))
}

fn topics_path(name: &str, topic: Option<String>) -> String {
    with_query(
        &format!("{}/topics", path(name)),
        &MirrorTopicQuery { topic },
    )
}
