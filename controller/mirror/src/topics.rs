//! Follows the topics of a source: creates new ones, adds partitions, and copies configs.
//!
//! Invariant: a topic is created only with the source's configs, and follows only the source topic that it was created
//! for. A topic that cannot be copied does not hold up the others. Each sync that sees a copy's source topic gives the
//! copy its configs, or pauses the copy's deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_controller_core::admin::TopicPlanner;
use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::mirror::MirrorAction;
use chronik_controller_metadata::command::{PartitionsPlan, SetTopicConfigs, TopicPlan};
use chronik_controller_metadata::limits::run_blocking;
use chronik_controller_metadata::mirror_configs::COPIED_CONFIGS;
use chronik_kafka_client::{Error, SourceConfigs, SourceMetadata, TopicMetadata};
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::mirror::{MirrorDefinition, MirrorState};
use chronik_types::resource_configs::ConfigValues;
use chronik_types::topic_config::CLEANUP_POLICY;
use tonic::Status;

use crate::configs::{
    TIMESTAMP_DIFFERENCE, copyable_configs, for_new_copy, next_configs_from_source,
    with_deletions_paused,
};
use crate::controller::MirrorController;
use crate::findings::{MirrorFindings, MirrorSeverity};
use crate::patterns::matches;
use crate::propose::outdated_error;
use crate::propose::propose;
use crate::source::{SourceCluster, source_unreadable_error};
use crate::{find_mirrored_topic, mirrored_topics};

const NONE_MATCHES: &str =
    "no topic of the source matches the patterns, or the credentials may not describe it";
const RECREATED: &str =
    "the source has another topic of this name now; to copy that, delete the one here";
const EXISTS: &str =
    "this cluster has another topic of this name: delete it, or exclude it from the mirror";
const UNDECIDED: &str = "the controllers were restored, and brokers may have this copy: run `chronik topic recover --all`";
const WITHOUT_ID: &str = "the topic has no id: the source needs Kafka's protocol 2.8 or later";
const PAUSED: &str = "retention and compaction of the copy are paused";
/// Each topic has a dozen configs, so this keeps a command below 1 MB.
const TOPICS_PER_COMMAND: usize = 500;

pub type ConfigsByTopic = BTreeMap<String, Result<SourceConfigs, Error>>;
/// The kind and message of a finding.
type TopicBlocker = (&'static str, String);

#[derive(Default)]
pub struct TopicSyncPlan {
    created: Vec<(TopicPlan, TopicId)>,
    grown: Vec<PartitionsPlan>,
    configured: Vec<SetTopicConfigs>,
    pub findings: MirrorFindings,
}

/// Also returns the image that has the changes, and none of a later sync.
pub async fn sync_topics(
    controller: &MirrorController,
    source: &SourceCluster,
    metadata: &SourceMetadata,
    dry_run: bool,
) -> Result<(MirrorFindings, Arc<ClusterImage>), Status> {
    let keys = [&COPIED_CONFIGS[..], &[TIMESTAMP_DIFFERENCE]].concat();
    let described = describe_configs(source, metadata, Some(&keys)).await?;
    let _lock = controller.lock_changes().await;
    let (image, mirror) = (controller.image(), &source.mirror);
    if image.mirror(&mirror.name).as_ref() != Some(mirror) {
        return Err(outdated_error());
    }
    let plan = TopicSyncPlan::new(controller, image.clone(), mirror, metadata, described).await?;
    if !dry_run {
        for action in plan.actions() {
            propose(controller, &image, &mirror.name, action).await?;
        }
    }
    Ok((plan.findings, controller.image()))
}

/// Pauses the deletions of these copies, until a sync reads their source's configs again.
pub async fn pause_deletions(
    controller: &MirrorController,
    mirror: &str,
    topic_ids: &BTreeSet<TopicId>,
) -> Result<(), Status> {
    let _lock = controller.lock_changes().await;
    let (image, mut plan) = (controller.image(), TopicSyncPlan::default());
    for (topic, record) in mirrored_topics(&image, mirror) {
        if record.state == MirrorState::Copying && topic_ids.contains(&topic.topic_id) {
            plan.plan_deletion_pause(topic);
        }
    }
    for action in plan.actions() {
        propose(controller, &image, mirror, action).await?;
    }
    Ok(())
}

/// Names the patterns that match nothing, as after a typing error. `metadata` has the topics that are followed.
pub fn report_unmatched_patterns(
    image: &ClusterImage,
    mirror: &MirrorDefinition,
    metadata: &SourceMetadata,
    findings: &mut MirrorFindings,
) {
    let own = mirrored_topics(image, &mirror.name);
    let mut names = BTreeSet::from_iter(metadata.topics.iter().map(|one| one.name.as_str()));
    names.extend(own.iter().map(|(topic, _)| &*topic.name));
    if names.is_empty() {
        return findings.add(MirrorSeverity::Warning, "no-topics", NONE_MATCHES, "");
    }
    for pattern in &mirror.topics {
        let is_used = if pattern.contains('*') {
            names.iter().any(|name| matches(pattern, name))
        } else {
            names.contains(pattern.as_str())
        };
        if !is_used {
            findings.add(MirrorSeverity::Warning, "no-topics", NONE_MATCHES, pattern);
        }
    }
}

pub async fn describe_configs(
    source: &SourceCluster,
    metadata: &SourceMetadata,
    keys: Option<&[&str]>,
) -> Result<ConfigsByTopic, Status> {
    let names = Vec::from_iter(metadata.topics.iter().map(|topic| topic.name.as_str()));
    source
        .client
        .describe_topic_configs(&names, keys)
        .await
        .map_err(source_unreadable_error)
}

impl TopicSyncPlan {
    pub async fn new(
        controller: &MirrorController,
        image: Arc<ClusterImage>,
        mirror: &MirrorDefinition,
        metadata: &SourceMetadata,
        described: ConfigsByTopic,
    ) -> Result<Self, Status> {
        let (controller, mirror, topics) =
            (controller.clone(), mirror.clone(), metadata.topics.clone());
        run_blocking(move || {
            let (mut plan, mut planner) = (
                Self::default(),
                TopicPlanner::new(
                    controller.config(),
                    &image,
                    &controller.feed().partition_state_counts(),
                )
                .deprioritize_faulty_brokers(&controller.samples().last_usage()),
            );
            for topic in &topics {
                let added = plan.plan_topic(&mut planner, &image, &mirror, topic, &described);
                for (kind, message) in added.into_iter().filter_map(Result::err) {
                    plan.findings
                        .add(MirrorSeverity::Blocker, kind, message, &topic.name);
                }
            }
            plan
        })
        .await
    }

    fn actions(&self) -> Vec<MirrorAction> {
        let configured = self
            .configured
            .chunks(TOPICS_PER_COMMAND)
            .map(Vec::from)
            .map(MirrorAction::SetConfigs);
        let grown = self
            .grown
            .chunks(TOPICS_PER_COMMAND)
            .map(Vec::from)
            .map(MirrorAction::CreatePartitions);
        let created = self
            .created
            .chunks(TOPICS_PER_COMMAND)
            .map(Vec::from)
            .map(MirrorAction::CreateTopics);
        configured.chain(grown).chain(created).collect()
    }

    /// The configs and the partitions of a copy follow independently, so each has its outcome.
    fn plan_topic(
        &mut self,
        planner: &mut TopicPlanner,
        image: &ClusterImage,
        mirror: &MirrorDefinition,
        topic: &TopicMetadata,
        described: &ConfigsByTopic,
    ) -> Vec<Result<(), TopicBlocker>> {
        let source = source_configs(topic, described).map(copyable_configs);
        let source = source.as_ref().map_err(TopicBlocker::clone);
        match find_mirrored_topic(image, &mirror.name, &topic.name) {
            Some((_, record)) if record.state != MirrorState::Copying => Vec::new(),
            // A topic with an error may come without its id.
            Some((_, record))
                if topic.error.is_none() && record.source_topic_id != topic.topic_id =>
            {
                vec![Err(("topic-recreated", RECREATED.to_owned()))]
            }
            Some((present, _)) => vec![
                self.plan_configs(image, present, source),
                self.plan_new_partitions(planner, image, present, topic),
            ],
            None => vec![self.plan_creation(planner, image, mirror, topic, source)],
        }
    }

    fn plan_creation(
        &mut self,
        planner: &mut TopicPlanner,
        image: &ClusterImage,
        mirror: &MirrorDefinition,
        topic: &TopicMetadata,
        source: Result<&ConfigValues, TopicBlocker>,
    ) -> Result<(), TopicBlocker> {
        check_no_metadata_error(topic)?;
        if image.topic_by_name(&topic.name).is_some() {
            return Err(("topic-exists", EXISTS.to_owned()));
        }
        if topic.topic_id.0.is_nil() {
            return Err(("topic-without-id", WITHOUT_ID.to_owned()));
        }
        check_restore_decided(image)?;
        let configs = for_new_copy(&image.resource_configs, &mirror.topic_configs, source?);
        let planned = planner.plan_topic(&v1::NewTopic {
            name: topic.name.clone(),
            partition_count: partition_count(topic),
            replication_factor: mirror.replication_factor.map_or(-1, i32::from),
            configs: configs
                .map_err(configs_refused_blocker)?
                .into_iter()
                .collect(),
            ..Default::default()
        });
        self.created
            .push((planned.map_err(topic_refused_blocker)?, topic.topic_id));
        Ok(())
    }

    fn plan_new_partitions(
        &mut self,
        planner: &mut TopicPlanner,
        image: &ClusterImage,
        present: &Topic,
        topic: &TopicMetadata,
    ) -> Result<(), TopicBlocker> {
        if topic.error.is_none() && present.partitions.len() < topic.partitions.len() {
            check_restore_decided(image)?;
            let grown = planner.plan_partitions(&v1::NewPartitions {
                name: topic.name.clone(),
                total_count: partition_count(topic),
                ..Default::default()
            });
            self.grown.push(grown.map_err(topic_refused_blocker)?);
        }
        Ok(())
    }

    fn plan_configs(
        &mut self,
        image: &ClusterImage,
        topic: &Topic,
        source: Result<&ConfigValues, TopicBlocker>,
    ) -> Result<(), TopicBlocker> {
        let taken = match source {
            Ok(source) => {
                let (configs, refusal) =
                    next_configs_from_source(&image.resource_configs, &topic.configs, source);
                self.set_configs(topic, configs);
                refusal.map(configs_refused_blocker).map_or(Ok(()), Err)
            }
            Err(blocker) => {
                self.plan_deletion_pause(topic);
                Err(blocker)
            }
        };
        taken.map_err(|(kind, cause)| (kind, format!("{cause}; {PAUSED}")))
    }

    fn plan_deletion_pause(&mut self, topic: &Topic) {
        self.set_configs(topic, with_deletions_paused(topic.configs.clone()));
    }

    fn set_configs(&mut self, topic: &Topic, configs: ConfigValues) {
        if configs != topic.configs {
            self.configured.push(SetTopicConfigs {
                topic_id: topic.topic_id,
                expected: topic.configs.clone(),
                configs,
            });
        }
    }
}

fn partition_count(topic: &TopicMetadata) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

fn check_no_metadata_error(topic: &TopicMetadata) -> Result<(), TopicBlocker> {
    topic.error.map_or(Ok(()), |error| {
        let message = format!("the source does not describe the topic: {error}");
        Err(("topic-unreadable", message))
    })
}

/// A new topic or partition would take the place of a forgotten one, which may have been switched and written to.
fn check_restore_decided(image: &ClusterImage) -> Result<(), TopicBlocker> {
    match image.deletion_pause_revision() {
        Some(_) => Err(("restore-undecided", UNDECIDED.to_owned())),
        None => Ok(()),
    }
}

/// The effective configs of a topic of the source.
pub fn source_configs<'a>(
    topic: &TopicMetadata,
    described: &'a ConfigsByTopic,
) -> Result<&'a ConfigValues, TopicBlocker> {
    check_no_metadata_error(topic)?;
    let cause = match described.get(&topic.name) {
        Some(Ok(source)) if source.effective.contains_key(CLEANUP_POLICY) => {
            return Ok(&source.effective);
        }
        Some(Err(error)) => error.to_string(),
        _ => "the answer lacks them".to_owned(),
    };
    Err((
        "configs-unreadable",
        format!("cannot read the configs, which needs DESCRIBE_CONFIGS: {cause}"),
    ))
}

fn topic_refused_blocker(why: AdminRefusal) -> TopicBlocker {
    (
        "topic-refused",
        format!("cannot create the partitions: {}", why.message),
    )
}

fn configs_refused_blocker(error: impl std::fmt::Display) -> TopicBlocker {
    (
        "configs-refused",
        format!("cannot take the source's configs: {error}"),
    )
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{configs, topic_id};
    use chronik_controller_metadata::config::Config;
    use chronik_controller_metadata::partition_counts::PartitionCounts;
    use chronik_kafka_client::{PartitionMetadata, SourceErrorCode};
    use chronik_types::facts::ClusterFact;

    use super::*;
    use crate::mirror_test::{mirror, with_topics};

    /// The kinds of the obstacles and the next policy of a copy, whose source has a partition that cannot be added.
    fn follow_with(
        error: Option<SourceErrorCode>,
        policy: Result<&str, Error>,
    ) -> (String, String) {
        let mut image = ClusterImage::clone(&with_topics(1).image);
        image.set_fact(ClusterFact::DeletionsPausedAt(Some(1)));
        let topic = TopicMetadata {
            name: "t1".to_owned(),
            topic_id: error.map_or(topic_id(1), |_| TopicId::default()),
            error,
            partitions: vec![PartitionMetadata::default(); 2],
            ..TopicMetadata::default()
        };
        let source = policy.map(|policy| SourceConfigs {
            effective: configs(&[(CLEANUP_POLICY, policy)]),
            set: Vec::new(),
        });
        let described = ConfigsByTopic::from([(topic.name.clone(), source)]);
        let (config, mut plan) = (Config::default(), TopicSyncPlan::default());
        let mut planner = TopicPlanner::new(&config, &image, &PartitionCounts::default());
        let outcomes = plan.plan_topic(&mut planner, &image, &mirror(), &topic, &described);
        let kinds = Vec::from_iter(outcomes.into_iter().filter_map(|one| Some(one.err()?.0)));
        (
            kinds.join(" "),
            plan.configured[0].configs[CLEANUP_POLICY].clone(),
        )
    }

    #[test]
    fn a_copy_gets_the_policy_of_its_source_or_none_whatever_else_is_blocked() {
        let denied = SourceErrorCode::TOPIC_AUTHORIZATION_FAILED;
        for (error, policy, kinds, expected) in [
            (None, Ok("compact"), "restore-undecided", "compact"),
            (None, Ok("archive"), "configs-refused restore-undecided", ""),
            (
                None,
                Err(Error::Refused(denied)),
                "configs-unreadable restore-undecided",
                "",
            ),
            (Some(denied), Ok("delete"), "topic-unreadable", ""),
        ] {
            assert_eq!(
                follow_with(error, policy),
                (kinds.to_owned(), expected.to_owned())
            );
        }
    }
}
