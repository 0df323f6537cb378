//! Configs of a broker: the Apache Kafka configs that apply here. Each value comes from the service that owns the
//! setting, because clients see gateway, broker and controllers as one broker.
//!
//! Invariant: a value that no service has returned is left out, never guessed.

use std::collections::HashMap;
use std::time::Duration;

use chronik_client::rpc::{self, OwnCluster, ServiceRole};
use chronik_proto::settings::{SettingOf, settings};
use chronik_proto::v1;
use chronik_types::broker_config;
use chronik_types::cluster_image::{Broker, ClusterImage};
use chronik_types::id::{BrokerId, ControllerId};
use chronik_types::resource_configs::{ALL_BROKERS, ResourceKind};
use chronik_types::topic_config::{self, ConfigKey};
use futures::future::join_all;
use tokio::time::timeout;
use tracing::debug;

use super::{
    ALL_BROKERS_SOURCE, BROKER_SOURCE, Config, Configs, DEFAULT_SOURCE, STATIC_BROKER_SOURCE, Type,
    invalid, listener,
};
use crate::config::Config as GatewayConfig;
use crate::handlers::api_versions::KAFKA_RELEASE;
use crate::metadata_cache::Snapshot;
use crate::services::{COORDINATOR_SEGMENT_BYTES, RequestContext, Services, TRANSACTIONS_MIN_ISR};

/// Settings of a service that does not answer within this time are left out.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Name, type and documentation of the configs, ordered by name. Those that clients can change are added to them.
const KNOWN: &[(&str, Type, &str)] = &[
    (
        "advertised.listeners",
        Type::List,
        "Address at which clients reach this broker: an endpoint of a gateway",
    ),
    (
        "auto.create.topics.enable",
        Type::Boolean,
        "Whether a missing topic is created when a client requests it",
    ),
    (
        "auto.leader.rebalance.enable",
        Type::Boolean,
        "Whether leadership returns to the preferred replicas automatically",
    ),
    (
        "broker.heartbeat.interval.ms",
        Type::Int,
        "Milliseconds between two heartbeats of a broker to the controllers",
    ),
    ("broker.id", Type::Int, "Id of this broker"),
    (
        "broker.rack",
        Type::String,
        "Rack of this broker; replicas of a partition are spread over racks",
    ),
    (
        "broker.session.timeout.ms",
        Type::Int,
        "Milliseconds without a heartbeat after which a broker is fenced",
    ),
    (
        "connections.max.idle.ms",
        Type::Long,
        "Milliseconds after which an idle connection of a client is closed",
    ),
    (
        "default.replication.factor",
        Type::Int,
        "Replicas of a topic that is created without a replication factor",
    ),
    (
        "fetch.max.bytes",
        Type::Int,
        "Maximum number of bytes that one fetch returns",
    ),
    (
        "group.consumer.assignment.interval.ms",
        Type::Int,
        "Default of a group's consumer.assignment.interval.ms",
    ),
    (
        "group.consumer.heartbeat.interval.ms",
        Type::Int,
        "Default of a group's consumer.heartbeat.interval.ms",
    ),
    (
        "group.consumer.max.size",
        Type::Int,
        "Maximum number of members of a group with the consumer protocol",
    ),
    (
        "group.consumer.migration.policy",
        Type::String,
        "In which directions a group with members changes between the classic and the consumer protocol",
    ),
    (
        "group.consumer.session.timeout.ms",
        Type::Int,
        "Default of a group's consumer.session.timeout.ms",
    ),
    (
        "group.initial.rebalance.delay.ms",
        Type::Int,
        "Milliseconds for which an empty group waits for more members",
    ),
    (
        "group.max.session.timeout.ms",
        Type::Int,
        "Longest session timeout that a member may request, in milliseconds",
    ),
    (
        "group.max.size",
        Type::Int,
        "Maximum number of members of a group",
    ),
    (
        "group.min.session.timeout.ms",
        Type::Int,
        "Shortest session timeout that a member may request, in milliseconds",
    ),
    (
        "group.share.assignment.interval.ms",
        Type::Int,
        "Default of a group's share.assignment.interval.ms",
    ),
    (
        "group.share.delivery.count.limit",
        Type::Int,
        "Default of a group's share.delivery.count.limit",
    ),
    (
        "group.share.heartbeat.interval.ms",
        Type::Int,
        "Default of a group's share.heartbeat.interval.ms",
    ),
    (
        "group.share.max.size",
        Type::Int,
        "Maximum number of members of a share group",
    ),
    (
        "group.share.partition.max.record.locks",
        Type::Int,
        "Default of a group's share.partition.max.record.locks",
    ),
    (
        "group.share.record.lock.duration.ms",
        Type::Int,
        "Default of a group's share.record.lock.duration.ms",
    ),
    (
        "group.share.session.timeout.ms",
        Type::Int,
        "Default of a group's share.session.timeout.ms",
    ),
    (
        "inter.broker.protocol.version",
        Type::String,
        "The release of Apache Kafka that consoles may assume. Brokers do not use Kafka's protocol among themselves",
    ),
    ("log.dirs", Type::List, "Data folder of this broker"),
    (
        "log.retention.check.interval.ms",
        Type::Long,
        "Milliseconds between two checks for segments that can be deleted",
    ),
    (
        "log.retention.hours",
        Type::Int,
        "Age in hours above which segments are deleted; log.retention.ms takes precedence",
    ),
    (
        "log.roll.hours",
        Type::Int,
        "Age in hours at which a segment is closed; log.roll.ms takes precedence",
    ),
    ("node.id", Type::Int, "Id of this broker"),
    (
        "num.partitions",
        Type::Int,
        "Partitions of a topic that is created without a number of partitions",
    ),
    (
        "offset.metadata.max.bytes",
        Type::Int,
        "Longest metadata of a committed offset, in bytes",
    ),
    (
        "offsets.commit.timeout.ms",
        Type::Int,
        "Milliseconds that an offset commit may take",
    ),
    (
        "offsets.retention.check.interval.ms",
        Type::Long,
        "Milliseconds between two checks for expired offsets",
    ),
    (
        "offsets.retention.minutes",
        Type::Int,
        "Minutes for which committed offsets are kept while no member of the group needs them",
    ),
    (
        "offsets.topic.num.partitions",
        Type::Int,
        "Partitions of __consumer_offsets when it is created",
    ),
    (
        "offsets.topic.replication.factor",
        Type::Short,
        "Replicas of __consumer_offsets when it is created",
    ),
    (
        "offsets.topic.segment.bytes",
        Type::Int,
        "Size in bytes at which a segment of __consumer_offsets is closed",
    ),
    (
        "process.roles",
        Type::List,
        "Roles of this node, as clients see it",
    ),
    (
        "replica.lag.time.max.ms",
        Type::Long,
        "Milliseconds behind the log end after which a replica leaves the ISR",
    ),
    (
        "socket.request.max.bytes",
        Type::Int,
        "Largest request, in bytes",
    ),
    (
        "transaction.state.log.min.isr",
        Type::Int,
        "In-sync replicas that a write to __transaction_state needs",
    ),
    (
        "transaction.state.log.num.partitions",
        Type::Int,
        "Partitions of __transaction_state when it is created",
    ),
    (
        "transaction.state.log.replication.factor",
        Type::Short,
        "Replicas of __transaction_state when it is created",
    ),
    (
        "transaction.state.log.segment.bytes",
        Type::Int,
        "Size in bytes at which a segment of __transaction_state is closed",
    ),
];

const OF_GATEWAY: &[SettingOf<GatewayConfig>] = &[
    ("auto.create.topics.enable", |config| {
        config.auto_create_topics_enable.to_string()
    }),
    ("connections.max.idle.ms", |config| {
        config.limits.connections_max_idle_ms.to_string()
    }),
    ("fetch.max.bytes", |config| {
        config.limits.fetch_max_bytes.to_string()
    }),
    ("max.connections", |config| {
        config.limits.max_connections.to_string()
    }),
    ("socket.request.max.bytes", |config| {
        config.limits.socket_request_max_bytes.to_string()
    }),
];

/// Values that are the same in every cluster of this version.
const FIXED: &[(&str, &str)] = &[
    ("inter.broker.protocol.version", KAFKA_RELEASE),
    ("log.retention.hours", "168"),
    ("log.roll.hours", "168"),
    ("offsets.topic.segment.bytes", COORDINATOR_SEGMENT_BYTES),
    ("process.roles", "broker"),
    ("transaction.state.log.min.isr", TRANSACTIONS_MIN_ISR),
    (
        "transaction.state.log.segment.bytes",
        COORDINATOR_SEGMENT_BYTES,
    ),
];

/// Configs of one broker, or those that clients have set for all brokers.
pub async fn configs(context: &RequestContext, snapshot: &Snapshot, name: &str) -> Configs {
    let services = &context.services;
    if name == ALL_BROKERS {
        let all = changeable(&snapshot.image, None, &Values::default());
        return Ok(all
            .into_iter()
            .filter(|config| config.source == ALL_BROKERS_SOURCE)
            .collect());
    }
    let broker_id = name
        .parse()
        .map_err(|_| invalid("a broker id must be a number"))?;
    let broker = snapshot.image.brokers.get(&BrokerId(broker_id));
    let broker = broker.ok_or_else(|| invalid("this broker does not exist"))?;
    let cluster = services.router.cluster(&snapshot.image);
    let (of_broker, of_controllers) = tokio::join!(
        ask(&cluster, ServiceRole::Broker, &broker.rpc_address),
        ask_controllers(&cluster, snapshot)
    );
    let mut values = Values::default();
    values.take(
        FIXED
            .iter()
            .map(|(name, value)| setting(name, value, value)),
    );
    values.take(of_broker);
    values.take(of_controllers);
    values.take(settings(&services.config, OF_GATEWAY));
    values.take(of_image(snapshot, broker));
    values.take(listener::settings(context, snapshot, broker));
    values.take(of_coordinator_topics(services, &values));
    let own = KNOWN
        .iter()
        .chain(listener::KNOWN)
        .filter_map(|known| values.config(known));
    let mut configs: Vec<Config> = own
        .chain(changeable(&snapshot.image, Some(broker.broker_id), &values))
        .collect();
    configs.sort_unstable_by_key(|config| config.name);
    Ok(configs)
}

/// Settings that services returned, by name.
#[derive(Default)]
struct Values(HashMap<String, v1::Setting>);

impl Values {
    /// Later settings replace earlier ones.
    fn take(&mut self, settings: impl IntoIterator<Item = v1::Setting>) {
        let by_name = |setting: v1::Setting| (setting.name.clone(), setting);
        self.0.extend(settings.into_iter().map(by_name));
    }

    fn config(
        &self,
        (name, value_type, documentation): &(&'static str, Type, &str),
    ) -> Option<Config> {
        let setting = self.0.get(*name)?;
        let is_default = setting.value == setting.default_value;
        let source = if is_default {
            DEFAULT_SOURCE
        } else {
            STATIC_BROKER_SOURCE
        };
        let own = (!is_default).then(|| {
            (
                (*name).to_owned(),
                setting.value.clone(),
                STATIC_BROKER_SOURCE,
            )
        });
        let default = Some(&setting.default_value).filter(|default| !default.is_empty());
        let default = default.map(|default| ((*name).to_owned(), default.clone(), DEFAULT_SOURCE));
        Some(Config {
            name,
            value: Some(setting.value.clone()).filter(|value| !value.is_empty()),
            value_type: *value_type,
            source,
            read_only: true,
            documentation: (*documentation).to_owned(),
            synonyms: own.into_iter().chain(default).collect(),
        })
    }
}

pub fn setting(name: &str, value: &str, default_value: &str) -> v1::Setting {
    v1::Setting {
        name: name.to_owned(),
        value: value.to_owned(),
        default_value: default_value.to_owned(),
    }
}

fn of_image(snapshot: &Snapshot, broker: &Broker) -> Vec<v1::Setting> {
    let broker_id = broker.broker_id.0.to_string();
    let balance = snapshot.image.settings.leader_balance_enable.to_string();
    vec![
        setting("auto.leader.rebalance.enable", &balance, "true"),
        setting("broker.id", &broker_id, "-1"),
        setting(
            "broker.rack",
            broker.rack.as_deref().unwrap_or_default(),
            "",
        ),
        setting("node.id", &broker_id, ""),
    ]
}

/// The gateway's settings take precedence over the controllers' defaults, as when the gateway creates the topic.
fn of_coordinator_topics(services: &Services, known: &Values) -> Vec<v1::Setting> {
    const OFFSETS_PARTITIONS: &str = "offsets.topic.num.partitions";
    const TRANSACTIONS_PARTITIONS: &str = "transaction.state.log.num.partitions";
    const REPLICATION_FACTOR: &str = "default.replication.factor";
    let offsets = &services.config.offsets_topic;
    let transactions = &services.config.transactions_topic;
    let mut settings = Vec::new();
    for (name, own, of_controllers) in [
        (OFFSETS_PARTITIONS, offsets.partitions, OFFSETS_PARTITIONS),
        (
            "offsets.topic.replication.factor",
            offsets.replication_factor,
            REPLICATION_FACTOR,
        ),
        (
            TRANSACTIONS_PARTITIONS,
            transactions.partitions,
            TRANSACTIONS_PARTITIONS,
        ),
        (
            "transaction.state.log.replication.factor",
            transactions.replication_factor,
            REPLICATION_FACTOR,
        ),
    ] {
        let inherited = known.0.get(of_controllers);
        let default = inherited.map_or("", |setting| setting.default_value.as_str());
        match (own, inherited) {
            (-1, None) => {}
            (-1, Some(inherited)) => settings.push(setting(name, &inherited.value, default)),
            (own, _) => settings.push(setting(name, &own.to_string(), default)),
        }
    }
    settings
}

/// The configs that clients can change. A service's own setting of such a config comes before the built-in default.
fn changeable(image: &ClusterImage, broker: Option<BrokerId>, values: &Values) -> Vec<Config> {
    let set = image
        .resource_configs
        .get(ResourceKind::Broker, ALL_BROKERS);
    let shown =
        broker_config::keys().filter(move |(name, key)| key.is_kafkas() || set.contains_key(*name));
    let configs = shown.map(move |(name, key)| {
        let mut synonyms = synonyms(image, broker, name, key);
        if let Some(own) = values.0.get(name)
            && own.value != key.default
        {
            let own = (name.to_owned(), own.value.clone(), STATIC_BROKER_SOURCE);
            synonyms.insert(synonyms.len() - 1, own);
        }
        let (_, value, source) = synonyms[0].clone();
        Config {
            name,
            value: Some(value),
            value_type: key.kind.into(),
            source,
            read_only: false,
            documentation: match key.has_effect && topic_config::key(key.name).is_some() {
                true => format!("Default of {} of topics. {}", key.name, key.documentation),
                false => key.documentation.to_owned(),
            },
            synonyms,
        }
    });
    configs.collect()
}

/// The values of a config that clients can change: the broker's, the one for all brokers, and the built-in default.
pub(super) fn synonyms(
    image: &ClusterImage,
    broker: Option<BrokerId>,
    name: &str,
    key: &ConfigKey,
) -> Vec<(String, String, i8)> {
    let set = |resource: &str, source| {
        let configs = image.resource_configs.get(ResourceKind::Broker, resource);
        Some((name.to_owned(), configs.get(name)?.clone(), source))
    };
    let own = broker.and_then(|broker| set(&broker.0.to_string(), BROKER_SOURCE));
    let default = (name.to_owned(), key.default.to_owned(), DEFAULT_SOURCE);
    let values = [own, set(ALL_BROKERS, ALL_BROKERS_SOURCE), Some(default)];
    values.into_iter().flatten().collect()
}

/// The settings of the leading controller or, if it does not answer, of another one.
async fn ask_controllers(cluster: &OwnCluster, snapshot: &Snapshot) -> Vec<v1::Setting> {
    let image = &snapshot.image;
    let mut ids: Vec<ControllerId> = image.controllers.keys().copied().collect();
    ids.sort_by_key(|id| Some(*id) != image.controller_leader);
    let addresses = ids.iter().map(|id| &image.controllers[id].rpc_address);
    let answers =
        join_all(addresses.map(|address| ask(cluster, ServiceRole::Controller, address))).await;
    let mut answers = answers.into_iter();
    answers
        .find(|settings| !settings.is_empty())
        .unwrap_or_default()
}

/// The settings of a broker or controller. Empty if it does not answer, or if its version is too old.
pub(super) async fn ask(
    cluster: &OwnCluster,
    role: ServiceRole,
    address: &str,
) -> Vec<v1::Setting> {
    let call = async {
        let request = v1::DescribeSettingsRequest {};
        let answer = rpc::settings(rpc::channel(address, role, cluster)?)
            .describe_settings(request)
            .await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(answer.into_inner().settings)
    };
    match timeout(ASK_TIMEOUT, call).await {
        Ok(Ok(settings)) => settings,
        Ok(Err(error)) => {
            debug!(address, %error, "cannot get the settings of a service");
            Vec::new()
        }
        Err(_elapsed) => {
            debug!(address, "cannot get the settings of a service in time");
            Vec::new()
        }
    }
}
