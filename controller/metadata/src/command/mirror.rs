//! The command that changes a mirror and its topics.
//!
//! Invariant: it names the state that it was planned on, and is `Outdated` if that has changed. A switch of any number
//! of topics is one command, so no crash leaves some of them switched.

use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::mirror::{MirrorDefinition, MirrorState, MirrorTopic};
use chronik_types::resource_configs::ConfigValues;
use serde::{Deserialize, Serialize};

use crate::command::{Command, PartitionsPlan, SetTopicConfigs, TopicPlan};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorCommand {
    pub name: String,
    /// The mirror's resource when the command was planned; empty if there was none.
    pub expected: ConfigValues,
    pub action: MirrorAction,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum MirrorAction {
    /// Replaces the mirror's resource, and changes the states of topics: all of it, or nothing.
    Store {
        settings: ConfigValues,
        steps: Vec<MirrorTopicTransition>,
    },
    /// Its topics and ACLs stay, as ordinary ones.
    Delete,
    /// Each topic comes with its id at the source.
    CreateTopics(Vec<(TopicPlan, TopicId)>),
    CreatePartitions(Vec<PartitionsPlan>),
    SetConfigs(Vec<SetTopicConfigs>),
}

/// The next state of a topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorTopicTransition {
    pub topic_id: TopicId,
    /// The topic's epoch when the transition was planned, or `None` if it belonged to no mirror.
    pub epoch: Option<u64>,
    pub partition_count: usize,
    pub source_topic_id: TopicId,
    pub state: MirrorState,
}

impl MirrorTopicTransition {
    pub fn with_target_state(
        state: MirrorState,
        (topic, record): &(&Topic, MirrorTopic<'_>),
    ) -> Self {
        Self {
            topic_id: topic.topic_id,
            epoch: Some(record.epoch),
            partition_count: topic.partitions.len(),
            source_topic_id: record.source_topic_id,
            state,
        }
    }
}

impl MirrorAction {
    pub fn store(mirror: &MirrorDefinition, steps: Vec<MirrorTopicTransition>) -> Self {
        Self::Store {
            settings: mirror.to_configs(),
            steps,
        }
    }

    pub fn into_command(self, image: &ClusterImage, name: &str) -> Command {
        Command::ChangeMirror(MirrorCommand {
            name: name.to_owned(),
            expected: current_mirror_settings(image, name),
            action: self,
        })
    }
}

/// The value of `MirrorCommand::expected` for this image.
pub(crate) fn current_mirror_settings(image: &ClusterImage, name: &str) -> ConfigValues {
    let mirror = image.facts.mirrors.get(name);
    mirror.map(|mirror| mirror.to_configs()).unwrap_or_default()
}
