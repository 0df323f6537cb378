//! Mirrors, which copy topics of another cluster with their offsets, as the image records them.
//!
//! Invariant: the image has only the name of a mirror's credentials. It says what leaders should do; whether a
//! partition takes writes again is decided by its log.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::cluster_image::ClusterImage;
use crate::id::TopicId;
use crate::resource_configs::{Configs, Resource, ResourceKind};

const TOPIC_CONFIG_PREFIX: &str = "config.";

/// No entry of its lists is empty or has a line break.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mirror {
    pub name: String,
    /// `host:port` of some Kafka listeners of the source.
    pub source: Vec<String>,
    pub source_cluster_id: String,
    pub credentials: Option<String>,
    pub topics: Vec<String>,
    pub exclude_topics: Vec<String>,
    pub groups: Vec<String>,
    pub exclude_groups: Vec<String>,
    pub copies_acls: bool,
    /// Limit for all brokers together.
    pub bytes_per_second: Option<u64>,
    /// For new topics.
    pub replication_factor: Option<i16>,
    /// For new topics.
    pub topic_configs: Configs,
    /// All its topics were switched, so nothing more is taken from the source.
    pub is_stopped: bool,
}

/// What ties a topic to a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorTopic<'a> {
    pub mirror: &'a str,
    pub source_topic_id: TopicId,
    pub state: MirrorState,
    /// The revision that set `state`; `Stopped` keeps that of `Stopping`. A partition follows no epoch below its log's.
    pub epoch: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MirrorState {
    /// An ordinary topic refuses records, until its copy in the other cluster has them all.
    Held,
    Copying,
    Stopping,
    /// Every partition has recorded the end. The topic is an ordinary one.
    Stopped,
}

impl MirrorState {
    const ALL: [Self; 4] = [Self::Held, Self::Copying, Self::Stopping, Self::Stopped];

    pub fn name(self) -> &'static str {
        match self {
            Self::Held => "held",
            Self::Copying => "copying",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
        }
    }
}

impl Mirror {
    pub fn resource(&self) -> Resource {
        let limit = self.bytes_per_second.map(|limit| limit.to_string());
        let factor = self.replication_factor.map(|factor| factor.to_string());
        let fields = [
            ("source", self.source.join("\n")),
            ("source-cluster-id", self.source_cluster_id.clone()),
            ("credentials", self.credentials.clone().unwrap_or_default()),
            ("topics", self.topics.join("\n")),
            ("exclude-topics", self.exclude_topics.join("\n")),
            ("groups", self.groups.join("\n")),
            ("exclude-groups", self.exclude_groups.join("\n")),
            ("acls", self.copies_acls.to_string()),
            ("bytes-per-second", limit.unwrap_or_default()),
            ("replication-factor", factor.unwrap_or_default()),
            ("stopped", self.is_stopped.to_string()),
        ];
        let mut configs = Configs::from(fields.map(|(key, value)| (key.to_owned(), value)));
        configs.retain(|_, value| !value.is_empty());
        for (key, value) in &self.topic_configs {
            configs.insert(format!("{TOPIC_CONFIG_PREFIX}{key}"), value.clone());
        }
        Resource {
            kind: ResourceKind::Mirror,
            name: self.name.clone(),
            configs,
        }
    }

    /// Reads what `resource` has stored.
    pub fn read(name: &str, stored: &Configs) -> Self {
        let text = |key: &str| stored.get(key).map_or("", String::as_str);
        let list = |key: &str| text(key).lines().map(str::to_owned).collect();
        let topic_configs = stored.iter().filter_map(|(key, value)| {
            Some((
                key.strip_prefix(TOPIC_CONFIG_PREFIX)?.to_owned(),
                value.clone(),
            ))
        });
        Self {
            name: name.to_owned(),
            source: list("source"),
            source_cluster_id: text("source-cluster-id").to_owned(),
            credentials: stored.get("credentials").cloned(),
            topics: list("topics"),
            exclude_topics: list("exclude-topics"),
            groups: list("groups"),
            exclude_groups: list("exclude-groups"),
            copies_acls: text("acls") == "true",
            bytes_per_second: text("bytes-per-second").parse().ok(),
            replication_factor: text("replication-factor").parse().ok(),
            topic_configs: topic_configs.collect(),
            is_stopped: text("stopped") == "true",
        }
    }
}

impl<'a> MirrorTopic<'a> {
    pub fn resource(&self, topic_id: TopicId) -> Resource {
        let value = format!(
            "{} {} {} {}",
            self.mirror,
            self.source_topic_id,
            self.state.name(),
            self.epoch
        );
        Resource::with_value(ResourceKind::MirrorTopic, topic_id.to_string(), value)
    }

    /// Reads what `resource` has stored.
    pub fn read(stored: &'a Configs) -> Option<Self> {
        let mut words = stored.values().next()?.split(' ');
        let (mirror, source_topic_id, state) = (words.next()?, words.next()?, words.next()?);
        Some(Self {
            mirror,
            source_topic_id: TopicId(source_topic_id.parse().ok()?),
            state: MirrorState::ALL
                .into_iter()
                .find(|one| one.name() == state)?,
            epoch: words.next()?.parse().ok()?,
        })
    }
}

impl ClusterImage {
    pub fn mirror(&self, name: &str) -> Option<Mirror> {
        let stored = self.resource_configs.of(ResourceKind::Mirror).get(name)?;
        Some(Mirror::read(name, stored))
    }

    /// By name.
    pub fn mirrors(&self) -> impl Iterator<Item = Mirror> + '_ {
        let stored = self.resource_configs.of(ResourceKind::Mirror).iter();
        stored.map(|(name, stored)| Mirror::read(name, stored))
    }

    /// Does not allocate.
    pub fn mirror_topic(&self, topic_id: TopicId) -> Option<MirrorTopic<'_>> {
        let mut buffer = Uuid::encode_buffer();
        let name = topic_id.0.hyphenated().encode_lower(&mut buffer);
        MirrorTopic::read(self.resource_configs.get(ResourceKind::MirrorTopic, name))
    }

    /// The topics of all mirrors.
    pub fn mirror_topics(&self) -> impl Iterator<Item = (TopicId, MirrorTopic<'_>)> {
        let stored = self.resource_configs.of(ResourceKind::MirrorTopic).iter();
        stored.filter_map(|(id, stored)| {
            Some((TopicId(id.parse().ok()?), MirrorTopic::read(stored)?))
        })
    }

    /// The mirror that makes the topic read-only.
    pub fn mirrored_by(&self, topic_id: TopicId) -> Option<&str> {
        let topic = self.mirror_topic(topic_id)?;
        (topic.state != MirrorState::Stopped).then_some(topic.mirror)
    }
}
