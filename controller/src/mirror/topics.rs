//! Follows the topics of a source: creates new ones, adds partitions, and copies configs.
//!
//! Invariant: a topic is created only with the source's configs, and follows only the source topic that it was created
//! for. A topic that cannot be copied does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_kafka_client::{Error, Metadata, SourceConfigs, TopicMetadata};
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::mirror::{Mirror, MirrorState};
use chronik_types::resource_configs::Configs;
use chronik_types::topic_config::CLEANUP_POLICY;
use tonic::Status;

use super::findings::{Findings, Severity};
use super::patterns::matches;
use super::source::{Source, unreadable};
use super::{member, members};
use crate::admin::Planner;
use crate::command::mirror::Action;
use crate::command::{PartitionsPlan, SetTopicConfigs, TopicPlan};
use crate::controller::Controller;
use crate::limits::off_thread;
use crate::mirror::propose::outdated;
use crate::mirror_configs::{COPIED, TIMESTAMP_DIFFERENCE, fit_tier, merged};
use crate::refused::Refused;

const NONE_MATCHES: &str =
    "no topic of the source matches the patterns, or the credentials may not describe it";
const RECREATED: &str =
    "the source has another topic of this name now; to copy that, delete the one here";
const EXISTS: &str =
    "this cluster has another topic of this name: delete it, or exclude it from the mirror";
const UNDECIDED: &str = "the controllers were restored, and brokers may have this copy: run `chronik topic recover --all`";
const WITHOUT_ID: &str = "the topic has no id: the source needs Kafka's protocol 2.8 or later";
/// Each has a dozen configs, so this keeps a command below 1 MB.
const TOPICS_PER_COMMAND: usize = 500;

pub type Described = BTreeMap<String, Result<SourceConfigs, Error>>;
/// The kind and message of a finding.
type Obstacle = (&'static str, String);

#[derive(Default)]
pub struct Plan {
    created: Vec<(TopicPlan, TopicId)>,
    grown: Vec<PartitionsPlan>,
    configured: Vec<SetTopicConfigs>,
    pub findings: Findings,
}

pub async fn follow(
    controller: &Controller,
    source: &Source,
    metadata: &Metadata,
    dry_run: bool,
) -> Result<Findings, Status> {
    let keys = [&COPIED[..], &[TIMESTAMP_DIFFERENCE]].concat();
    let described = describe(source, metadata, Some(&keys)).await?;
    let _turn = controller.mirror_turn().await;
    let (image, mirror) = (controller.image(), &source.mirror);
    if image.mirror(&mirror.name).as_ref() != Some(mirror) {
        return Err(outdated());
    }
    let plan = Plan::new(controller, image.clone(), mirror, metadata, described).await?;
    if !dry_run {
        for action in plan.actions() {
            action.propose(controller, &image, &mirror.name).await?;
        }
    }
    Ok(plan.findings)
}

/// Names the patterns that match nothing, as after a typing error. `metadata` has the topics that are followed.
pub fn add_unmatched(
    image: &ClusterImage,
    mirror: &Mirror,
    metadata: &Metadata,
    findings: &mut Findings,
) {
    let own = members(image, &mirror.name);
    let mut names = BTreeSet::from_iter(metadata.topics.iter().map(|one| one.name.as_str()));
    names.extend(own.iter().map(|(topic, _)| &*topic.name));
    if names.is_empty() {
        return findings.add(Severity::Warning, "no-topics", NONE_MATCHES, "");
    }
    for pattern in &mirror.topics {
        let is_used = if pattern.contains('*') {
            names.iter().any(|name| matches(pattern, name))
        } else {
            names.contains(pattern.as_str())
        };
        if !is_used {
            findings.add(Severity::Warning, "no-topics", NONE_MATCHES, pattern);
        }
    }
}

pub async fn describe(
    source: &Source,
    metadata: &Metadata,
    keys: Option<&[&str]>,
) -> Result<Described, Status> {
    let names = Vec::from_iter(metadata.topics.iter().map(|topic| topic.name.as_str()));
    source
        .client
        .topic_configs(&names, keys)
        .await
        .map_err(unreadable)
}

impl Plan {
    pub async fn new(
        controller: &Controller,
        image: Arc<ClusterImage>,
        mirror: &Mirror,
        metadata: &Metadata,
        described: Described,
    ) -> Result<Self, Status> {
        let (controller, mirror, topics) =
            (controller.clone(), mirror.clone(), metadata.topics.clone());
        off_thread(move || {
            let (mut plan, mut planner) = (
                Self::default(),
                Planner::new(controller.config(), &image, &controller.feed().census())
                    .avoiding_faults(&controller.samples().last_usage()),
            );
            for topic in &topics {
                if let Err((kind, message)) =
                    plan.add(&mut planner, &image, &mirror, topic, &described)
                {
                    plan.findings
                        .add(Severity::Blocker, kind, message, &topic.name);
                }
            }
            plan
        })
        .await
    }

    fn actions(&self) -> Vec<Action> {
        let configured = self
            .configured
            .chunks(TOPICS_PER_COMMAND)
            .map(Vec::from)
            .map(Action::SetConfigs);
        let grown = self
            .grown
            .chunks(TOPICS_PER_COMMAND)
            .map(Vec::from)
            .map(Action::CreatePartitions);
        let created = self
            .created
            .chunks(TOPICS_PER_COMMAND)
            .map(Vec::from)
            .map(Action::CreateTopics);
        configured.chain(grown).chain(created).collect()
    }

    fn add(
        &mut self,
        planner: &mut Planner,
        image: &ClusterImage,
        mirror: &Mirror,
        topic: &TopicMetadata,
        described: &Described,
    ) -> Result<(), Obstacle> {
        if let Some(error) = &topic.error {
            return Err((
                "topic-unreadable",
                format!("the source does not describe the topic: {error}"),
            ));
        }
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        match member(image, &mirror.name, &topic.name) {
            Some((_, record)) if record.state != MirrorState::Copying => Ok(()),
            Some((_, record)) if record.source_topic_id != topic.topic_id => {
                Err(("topic-recreated", RECREATED.to_owned()))
            }
            Some((present, _)) => {
                if present.partitions.len() < topic.partitions.len() {
                    check_decided(image)?;
                    let wanted = v1::NewPartitions {
                        name: topic.name.clone(),
                        total_count: count,
                        ..Default::default()
                    };
                    let grown = planner.partitions(&wanted);
                    self.grown.push(grown.map_err(refused_topic)?);
                }
                self.configure(
                    image,
                    present,
                    copied(&present.configs, &topic.name, described)?,
                )
            }
            None if image.topic_by_name(&topic.name).is_some() => {
                Err(("topic-exists", EXISTS.to_owned()))
            }
            None if topic.topic_id.0.is_nil() => Err(("topic-without-id", WITHOUT_ID.to_owned())),
            None => {
                check_decided(image)?;
                let mut configs = copied(&mirror.topic_configs, &topic.name, described)?;
                fit_tier(&mut configs);
                let planned = planner.topic(&v1::NewTopic {
                    name: topic.name.clone(),
                    partition_count: count,
                    replication_factor: mirror.replication_factor.map_or(-1, i32::from),
                    configs: configs.into_iter().collect(),
                    ..Default::default()
                });
                let planned = planned.map_err(refused_topic)?;
                self.created.push((planned, topic.topic_id));
                Ok(())
            }
        }
    }

    fn configure(
        &mut self,
        image: &ClusterImage,
        topic: &Topic,
        configs: Configs,
    ) -> Result<(), Obstacle> {
        if configs != topic.configs {
            image
                .resource_configs
                .check_with_defaults(&configs)
                .map_err(refused_configs)?;
            self.configured.push(SetTopicConfigs {
                topic_id: topic.topic_id,
                expected: topic.configs.clone(),
                configs,
            });
        }
        Ok(())
    }
}

/// A new topic or partition would take the place of a forgotten one, which may have been switched and written to.
fn check_decided(image: &ClusterImage) -> Result<(), Obstacle> {
    match image.deletions_paused_at() {
        Some(_) => Err(("restore-undecided", UNDECIDED.to_owned())),
        None => Ok(()),
    }
}

fn copied(local: &Configs, topic: &str, described: &Described) -> Result<Configs, Obstacle> {
    let cause = match described.get(topic) {
        Some(Ok(source)) if source.effective.contains_key(CLEANUP_POLICY) => {
            return merged(local, &source.effective).map_err(refused_configs);
        }
        Some(Err(error)) => error.to_string(),
        _ => "the answer lacks them".to_owned(),
    };
    Err((
        "configs-unreadable",
        format!("cannot read the configs, which needs DESCRIBE_CONFIGS: {cause}"),
    ))
}

fn refused_topic(why: Refused) -> Obstacle {
    (
        "topic-refused",
        format!("cannot create the partitions: {}", why.message),
    )
}

fn refused_configs(error: impl std::fmt::Display) -> Obstacle {
    (
        "configs-refused",
        format!("cannot take the source's configs: {error}"),
    )
}
