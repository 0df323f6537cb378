//! The form of `ClusterFact` in databases, log entries, snapshots, backups and gRPC messages: a `ResourceEntry` of
//! strings. No other module depends on that form.
//!
//! Invariant: a resource is readable only if the fact that it gives is written as the same resource. So nothing that is
//! damaged, missing or unknown in it turns into a default, and reading and writing it again loses nothing.

use std::str::FromStr;
use std::sync::Arc;

use crate::cluster_image::{ClusterImage, ImageChange};
use crate::cluster_level::{ClusterLevel, LevelGated};
use crate::epoch::LeaderEpoch;
use crate::facts::{BalancerMode, ChangedItem, ClusterFact};
use crate::id::{BrokerId, ControllerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use crate::members::MemberId;
use crate::mirror::{MirrorDefinition, MirrorState, OwnedMirrorTopic};
use crate::recovery::{RecordedRecovery, RecoverySource, ReplicaHistory};
use crate::resource_configs::{ConfigValues, ResourceEntry, ResourceKind, VALUE};

// Names of resources of the cluster. The last seven are followed by '/' and what they are about.
const LEVEL: &str = "level";
const FOUNDING: &str = "founding";
const SECURITY_REVISION: &str = "security-revision";
const CHANGED_CONTROLLERS: &str = "changed-controllers";
const BALANCER: &str = "balancer";
const PAUSE: &str = "deletions-paused";
const DELETED_SCHEMAS_TOPIC: &str = "deleted-schemas-topic";
const LEADERSHIP: &str = "leadership";
const IP: &str = "ip";
const EXCLUDED: &str = "balancer-excludes";
const DECIDED: &str = "decided";
const DECIDED_GROUP: &str = "decided-group";
const CHANGED: &str = "changed";
const RESTORING_OFFSETS: &str = "restoring-offsets";

// Names of configs.
const TOPIC: &str = "topic";
const RECOVERY: &str = "recovery";
const RECOVERY_END: &str = "recovery-end";
const RECOVERY_REWINDS_GROUPS: &str = "recovery-rewinds-groups";
const FOLDER_PREFIX: &str = "folder/";
const TOPIC_CONFIG_PREFIX: &str = "config.";

/// A stored or received resource that this release cannot read. Its message has no credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unreadable metadata: {0:?}")]
pub struct UnreadableResource(pub ResourceEntry);

impl ResourceKind {
    /// Whether its resources are the stored form of facts, and no configs.
    pub fn is_fact(self) -> bool {
        matches!(
            self,
            Self::Cluster
                | Self::DeletedTopic
                | Self::DeletedGroups
                | Self::Partition
                | Self::Mirror
                | Self::MirrorTopic
        )
    }
}

impl ClusterImage {
    /// Its configs and facts, by kind and name.
    pub fn stored_resources(&self) -> Vec<ResourceEntry> {
        let mut all = self.resource_configs.all();
        all.extend(self.facts.to_list().iter().map(ClusterFact::to_resource));
        all.sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));
        all
    }
}

impl ImageChange {
    /// Its configs and facts. A later one replaces an earlier one.
    pub fn stored_resources(&self) -> impl Iterator<Item = ResourceEntry> + '_ {
        let facts = self.facts.iter().map(ClusterFact::to_resource);
        self.resources.iter().cloned().chain(facts)
    }

    /// The change that sets these configs and facts.
    pub fn from_stored(resources: Vec<ResourceEntry>) -> Result<Self, UnreadableResource> {
        let mut change = Self::default();
        for resource in resources {
            match resource.kind.is_fact() {
                true => change.facts.push(ClusterFact::try_from(resource)?),
                false => change.resources.push(resource),
            }
        }
        Ok(change)
    }
}

impl ClusterLevel {
    pub fn to_resource(self) -> ResourceEntry {
        ClusterFact::Level(self).to_resource()
    }

    /// The level that these resources set, if they set one.
    pub fn from_resources(resources: &[ResourceEntry]) -> Result<Option<Self>, UnreadableResource> {
        let is_level =
            |one: &&ResourceEntry| one.kind == ResourceKind::Cluster && one.name == LEVEL;
        let Some(resource) = resources.iter().rfind(is_level) else {
            return Ok(None);
        };
        match ClusterFact::try_from(resource.clone())? {
            ClusterFact::Level(level) => Ok(Some(level)),
            _ => Err(UnreadableResource(resource.clone())),
        }
    }
}

impl MirrorDefinition {
    /// The configs of its resource.
    pub fn to_configs(&self) -> ConfigValues {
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
        let mut configs = ConfigValues::from(fields.map(|(key, value)| (key.to_owned(), value)));
        configs.retain(|_, value| !value.is_empty());
        for (key, value) in &self.topic_configs {
            configs.insert(format!("{TOPIC_CONFIG_PREFIX}{key}"), value.clone());
        }
        configs
    }

    pub fn from_configs(name: &str, settings: ConfigValues) -> Result<Self, UnreadableResource> {
        let mirror = parse_mirror(name, &settings);
        if mirror.to_configs() != settings {
            return Err(UnreadableResource(ResourceEntry {
                kind: ResourceKind::Mirror,
                name: name.to_owned(),
                configs: settings,
            }));
        }
        Ok(mirror)
    }
}

impl ClusterFact {
    pub fn to_resource(&self) -> ResourceEntry {
        use ResourceKind as Kind;
        let cluster = |name: &str, configs: ConfigValues| (Kind::Cluster, name.to_owned(), configs);
        let (kind, name, configs) = match self {
            Self::Level(level) => cluster(LEVEL, single_value_configs(Some(level))),
            Self::Founding(id) => cluster(FOUNDING, single_value_configs(Some(id))),
            Self::Leadership(at, id) => {
                cluster(&format!("{LEADERSHIP}/{at}"), single_value_configs(*id))
            }
            Self::SecurityRevision(at) => {
                cluster(SECURITY_REVISION, single_value_configs(Some(at)))
            }
            Self::ChangedControllers(ids) => {
                let configs = ids.iter().map(|id| (id.to_string(), String::new()));
                cluster(CHANGED_CONTROLLERS, configs.collect())
            }
            Self::AnnouncedIp(member, ip) => {
                cluster(&format!("{IP}/{member}"), single_value_configs(*ip))
            }
            Self::BalancerMode(mode) => cluster(BALANCER, single_value_configs(Some(mode.name()))),
            Self::ExcludedTopic(id, is_excluded) => cluster(
                &format!("{EXCLUDED}/{id}"),
                single_value_configs(is_excluded.then_some(true)),
            ),
            Self::DeletionsPausedAt(at) => cluster(PAUSE, single_value_configs(*at)),
            Self::DecidedTopic(id, at) => {
                cluster(&format!("{DECIDED}/{id}"), single_value_configs(Some(at)))
            }
            Self::DecidedGroup(group, at) => cluster(
                &format!("{DECIDED_GROUP}/{group}"),
                single_value_configs(Some(at)),
            ),
            Self::ChangedAt(item, at) => cluster(
                &format!("{CHANGED}/{}", encode_changed_item(item)),
                single_value_configs(*at),
            ),
            Self::DeletedTopic(id, name) => {
                let configs = name.iter().map(|name| (TOPIC.to_owned(), name.clone()));
                (Kind::DeletedTopic, id.to_string(), configs.collect())
            }
            // These names sort as numbers do.
            Self::DeletedGroups(start, end) => (
                Kind::DeletedGroups,
                format!("{start:020}"),
                single_value_configs(*end),
            ),
            Self::DeletedSchemasTopic(value) => {
                cluster(DELETED_SCHEMAS_TOPIC, single_value_configs(Some(value)))
            }
            Self::Partition(group, history) => (
                Kind::Partition,
                group.to_string(),
                encode_replica_history(history),
            ),
            Self::RestoringOffsets(index, at) => cluster(
                &format!("{RESTORING_OFFSETS}/{index}"),
                single_value_configs(*at),
            ),
            Self::Mirror(name, mirror) => {
                let settings = mirror.as_deref().map(MirrorDefinition::to_configs);
                (Kind::Mirror, name.clone(), settings.unwrap_or_default())
            }
            Self::MirrorTopic(id, topic) => {
                let value = topic.as_ref().map(encode_mirror_topic);
                (
                    Kind::MirrorTopic,
                    id.to_string(),
                    single_value_configs(value),
                )
            }
        };
        ResourceEntry {
            kind,
            name,
            configs,
        }
    }
}

impl From<ClusterFact> for ResourceEntry {
    fn from(fact: ClusterFact) -> Self {
        fact.to_resource()
    }
}

impl TryFrom<ResourceEntry> for ClusterFact {
    type Error = UnreadableResource;

    fn try_from(resource: ResourceEntry) -> Result<Self, UnreadableResource> {
        let fact = parse_fact(&resource).filter(|fact| fact.to_resource() == resource);
        fact.ok_or(UnreadableResource(resource))
    }
}

impl LevelGated for ResourceEntry {
    fn needed_level(&self) -> ClusterLevel {
        use ResourceKind::*;
        match self.kind {
            Cluster if self.name == DELETED_SCHEMAS_TOPIC => ClusterLevel::V0_6,
            ClientMetrics | Group | DeletedTopic | Broker | Cluster | DeletedGroups | Partition
            | Role | Credentials | Acl | Quota | Mirror | MirrorTopic | GroupRole | Logouts => {
                ClusterLevel::FLOOR
            }
        }
    }
}

impl LevelGated for ClusterFact {
    fn needed_level(&self) -> ClusterLevel {
        self.to_resource().needed_level()
    }
}

/// Whether the resource is about where members are. A restore drops those, because it founds a new group.
pub fn is_membership_resource(resource: &ResourceEntry) -> bool {
    matches!(
        parse_fact(resource),
        Some(ClusterFact::ChangedControllers(_) | ClusterFact::AnnouncedIp(..))
    )
}

fn single_value_configs(value: Option<impl ToString>) -> ConfigValues {
    ConfigValues::from_iter(value.map(|value| (VALUE.to_owned(), value.to_string())))
}

fn encode_changed_item(item: &ChangedItem) -> String {
    match item {
        ChangedItem::TopicConfig(id, name) => format!("topic/{id}/{name}"),
        ChangedItem::BrokerConfig(broker, name) => format!("broker/{broker}/{name}"),
        ChangedItem::Voters(group) => format!("voters/{group}"),
    }
}

fn encode_replica_history(history: &ReplicaHistory) -> ConfigValues {
    let mut configs = ConfigValues::new();
    if let Some(recovery) = &history.recovery {
        let ReplicaId {
            broker_id,
            incarnation,
        } = recovery.first_voter;
        let (source, epoch) = (recovery.source.name(), recovery.leader_epoch.0);
        let value = format!("{source} {broker_id} {incarnation} {epoch}");
        configs.insert(RECOVERY.to_owned(), value);
        let end = recovery.end_offset;
        configs.extend(end.map(|end| (RECOVERY_END.to_owned(), end.to_string())));
        if recovery.rewinds_groups {
            configs.insert(RECOVERY_REWINDS_GROUPS.to_owned(), true.to_string());
        }
    }
    for ((broker_id, folder), incarnation) in &history.former_folders {
        let key = format!("{FOLDER_PREFIX}{broker_id}/{folder}");
        configs.insert(key, incarnation.to_string());
    }
    configs
}

fn encode_mirror_topic(topic: &OwnedMirrorTopic) -> String {
    let (mirror, source) = (&topic.mirror, topic.source_topic_id);
    format!("{mirror} {source} {} {}", topic.state.name(), topic.epoch)
}

/// The only fact that `resource` can be. This and the functions below skip what they cannot read, so the caller has to
/// compare the result's resource.
fn parse_fact(resource: &ResourceEntry) -> Option<ClusterFact> {
    let (name, configs) = (resource.name.as_str(), &resource.configs);
    Some(match resource.kind {
        ResourceKind::Cluster => parse_cluster_fact(name, configs)?,
        ResourceKind::DeletedTopic => {
            ClusterFact::DeletedTopic(TopicId(parse(name)?), configs.get(TOPIC).cloned())
        }
        ResourceKind::DeletedGroups => {
            ClusterFact::DeletedGroups(parse(name)?, parse_single_value(configs))
        }
        ResourceKind::Partition => {
            ClusterFact::Partition(RaftGroupId(parse(name)?), parse_replica_history(configs))
        }
        ResourceKind::Mirror => {
            let mirror = (!configs.is_empty()).then(|| Arc::new(parse_mirror(name, configs)));
            ClusterFact::Mirror(name.to_owned(), mirror)
        }
        ResourceKind::MirrorTopic => {
            ClusterFact::MirrorTopic(TopicId(parse(name)?), parse_mirror_topic(configs))
        }
        _ => return None,
    })
}

fn parse_cluster_fact(name: &str, configs: &ConfigValues) -> Option<ClusterFact> {
    let (name, about) = name.split_once('/').unwrap_or((name, ""));
    Some(match name {
        LEVEL => ClusterFact::Level(ClusterLevel(parse_single_value(configs)?)),
        FOUNDING => ClusterFact::Founding(parse_single_value(configs)?),
        LEADERSHIP => ClusterFact::Leadership(parse(about)?, parse_single_value(configs)),
        SECURITY_REVISION => ClusterFact::SecurityRevision(parse_single_value(configs)?),
        CHANGED_CONTROLLERS => {
            let ids = configs.keys().filter_map(|id| parse(id).map(ControllerId));
            ClusterFact::ChangedControllers(ids.collect())
        }
        BALANCER => {
            let stored = configs.get(VALUE)?;
            ClusterFact::BalancerMode(find_by_name(BalancerMode::ALL, BalancerMode::name, stored)?)
        }
        PAUSE => ClusterFact::DeletionsPausedAt(parse_single_value(configs)),
        DELETED_SCHEMAS_TOPIC => ClusterFact::DeletedSchemasTopic(parse_single_value(configs)?),
        IP => {
            let member = match about.split_once(' ')? {
                ("broker", id) => MemberId::Broker(BrokerId(parse(id)?)),
                (_, id) => MemberId::Controller(ControllerId(parse(id)?)),
            };
            ClusterFact::AnnouncedIp(member, parse_single_value(configs))
        }
        EXCLUDED => ClusterFact::ExcludedTopic(TopicId(parse(about)?), !configs.is_empty()),
        DECIDED => ClusterFact::DecidedTopic(TopicId(parse(about)?), parse_single_value(configs)?),
        DECIDED_GROUP => ClusterFact::DecidedGroup(about.to_owned(), parse_single_value(configs)?),
        RESTORING_OFFSETS => ClusterFact::RestoringOffsets(
            PartitionIndex(parse(about)?),
            parse_single_value(configs),
        ),
        CHANGED => ClusterFact::ChangedAt(parse_changed_item(about)?, parse_single_value(configs)),
        _ => return None,
    })
}

fn parse_changed_item(about: &str) -> Option<ChangedItem> {
    let (kind, rest) = about.split_once('/')?;
    let (owner, name) = rest.split_once('/').unwrap_or((rest, ""));
    Some(match kind {
        "topic" => ChangedItem::TopicConfig(TopicId(parse(owner)?), name.to_owned()),
        "broker" => ChangedItem::BrokerConfig(owner.to_owned(), name.to_owned()),
        _ => ChangedItem::Voters(RaftGroupId(parse(owner)?)),
    })
}

fn parse_replica_history(configs: &ConfigValues) -> ReplicaHistory {
    let folders = configs.iter().filter_map(|(key, incarnation)| {
        let (broker_id, folder) = key.strip_prefix(FOLDER_PREFIX)?.split_once('/')?;
        Some((
            (BrokerId(parse(broker_id)?), parse(folder)?),
            parse(incarnation)?,
        ))
    });
    ReplicaHistory {
        recovery: parse_recovery(configs),
        former_folders: folders.collect(),
    }
}

fn parse_recovery(configs: &ConfigValues) -> Option<RecordedRecovery> {
    let mut words = configs.get(RECOVERY)?.split(' ');
    Some(RecordedRecovery {
        source: find_by_name(RecoverySource::ALL, RecoverySource::name, words.next()?)?,
        first_voter: ReplicaId {
            broker_id: BrokerId(parse(words.next()?)?),
            incarnation: parse(words.next()?)?,
        },
        leader_epoch: LeaderEpoch(parse(words.next()?)?),
        end_offset: configs.get(RECOVERY_END).and_then(|end| parse(end)),
        rewinds_groups: configs.contains_key(RECOVERY_REWINDS_GROUPS),
    })
}

fn parse_mirror(name: &str, stored: &ConfigValues) -> MirrorDefinition {
    let text = |key: &str| stored.get(key).map_or("", String::as_str);
    let list = |key: &str| -> Vec<String> {
        let entries = stored.get(key).into_iter().flat_map(|all| all.split('\n'));
        entries.map(str::to_owned).collect()
    };
    let topic_configs = stored.iter().filter_map(|(key, value)| {
        Some((
            key.strip_prefix(TOPIC_CONFIG_PREFIX)?.to_owned(),
            value.clone(),
        ))
    });
    MirrorDefinition {
        name: name.to_owned(),
        source: list("source"),
        source_cluster_id: text("source-cluster-id").to_owned(),
        credentials: stored.get("credentials").cloned(),
        topics: list("topics"),
        exclude_topics: list("exclude-topics"),
        groups: list("groups"),
        exclude_groups: list("exclude-groups"),
        copies_acls: text("acls") == "true",
        bytes_per_second: parse(text("bytes-per-second")),
        replication_factor: parse(text("replication-factor")),
        topic_configs: topic_configs.collect(),
        is_stopped: text("stopped") == "true",
    }
}

fn parse_mirror_topic(configs: &ConfigValues) -> Option<OwnedMirrorTopic> {
    let mut words = configs.get(VALUE)?.split(' ');
    Some(OwnedMirrorTopic {
        mirror: words.next()?.to_owned(),
        source_topic_id: TopicId(parse(words.next()?)?),
        state: find_by_name(MirrorState::ALL, MirrorState::name, words.next()?)?,
        epoch: parse(words.next()?)?,
    })
}

fn find_by_name<T: Copy, const N: usize>(
    all: [T; N],
    name: fn(T) -> &'static str,
    text: &str,
) -> Option<T> {
    all.into_iter().find(|one| name(*one) == text)
}

fn parse_single_value<T: FromStr>(configs: &ConfigValues) -> Option<T> {
    parse(configs.get(VALUE)?)
}

fn parse<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

#[cfg(test)]
#[path = "stored_test.rs"]
mod tests;
