//! Configs of a broker: the Apache Kafka configs that apply here. Each value comes from the service that owns the
//! setting, because clients see gateway, broker and controllers as one broker.
//!
//! Invariant: a response is whole, or an error. No value is guessed.

use std::collections::HashMap;
use std::time::Duration;

use chronik_client::rpc::{self, OwnCluster, ServiceRole};
use chronik_proto::settings::{KafkaSetting, kafka_settings};
use chronik_proto::v1;
use chronik_types::broker_config;
use chronik_types::cluster_image::{Broker, ClusterImage};
use chronik_types::id::{BrokerId, ControllerId};
use chronik_types::resource_configs::{ALL_BROKERS, ResourceKind};
use chronik_types::topic_config::{self, ConfigKey};
use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use tokio::time::timeout;
use tracing::debug;

use super::read_only::READ_ONLY;
use super::{
    ALL_BROKERS_SOURCE, BROKER_SOURCE, DEFAULT_SOURCE, DescribedConfig, DescribedConfigsResult,
    STATIC_BROKER_SOURCE, Type, broker_unavailable_error, invalid_request_error, listener,
};
use crate::client_metrics::METRICS_PUSH_BYTES_MAX;
use crate::config::Config as GatewayConfig;
use crate::handlers::api_versions::KAFKA_RELEASE;
use crate::handlers::describe_topic_partitions;
use crate::metadata_cache::CachedMetadata;
use crate::services::{
    COORDINATOR_SEGMENT_BYTES, GatewayServices, RequestContext, TRANSACTIONS_MIN_ISR,
};
use crate::{fetch_sessions, quotas, sasl};

const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

const GATEWAY_SETTINGS: &[KafkaSetting<GatewayConfig>] = &[
    ("allow.everyone.if.no.acl.found", |config| {
        config.security.allow_everyone_if_no_acl_found.to_string()
    }),
    ("auto.create.topics.enable", |config| {
        config.auto_create_topics_enable.to_string()
    }),
    ("connection.failed.authentication.delay.ms", |_| {
        sasl::FAILURE_DELAY.as_millis().to_string()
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
    ("max.incremental.fetch.session.cache.slots", |_| {
        fetch_sessions::SESSIONS_MAX.to_string()
    }),
    ("max.request.partition.size.limit", |_| {
        describe_topic_partitions::PARTITIONS_MAX.to_string()
    }),
    ("queued.max.request.bytes", |config| {
        let bytes = config.limits.queued_max_request_bytes;
        bytes.map(|bytes| bytes.to_string()).unwrap_or_default()
    }),
    ("quota.window.num", |_| quotas::SAMPLES.to_string()),
    ("sasl.server.max.receive.size", |config| {
        config.limits.sasl_max_receive_bytes.to_string()
    }),
    ("socket.request.max.bytes", |config| {
        config.limits.socket_request_max_bytes.to_string()
    }),
    ("telemetry.max.bytes", |_| {
        METRICS_PUSH_BYTES_MAX.to_string()
    }),
];

/// Values that are the same in every cluster of this version.
const FIXED_SETTINGS: &[(&str, &str)] = &[
    ("group.consumer.assignors", "uniform,range"),
    ("group.share.assignors", "simple"),
    ("inter.broker.protocol.version", KAFKA_RELEASE),
    ("log.retention.hours", "168"),
    ("log.roll.hours", "168"),
    ("offsets.topic.segment.bytes", COORDINATOR_SEGMENT_BYTES),
    ("process.roles", "broker"),
    ("quota.window.size.seconds", "1"),
    ("transaction.state.log.min.isr", TRANSACTIONS_MIN_ISR),
    (
        "transaction.state.log.segment.bytes",
        COORDINATOR_SEGMENT_BYTES,
    ),
];

/// Configs of one broker, or those that clients have set for all brokers.
pub async fn describe_broker(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    name: &str,
) -> DescribedConfigsResult {
    let services = &context.services;
    if name == ALL_BROKERS {
        let all = dynamic_configs(&snapshot.image, None, &ServiceSettings::default());
        return Ok(all
            .into_iter()
            .filter(|config| config.source == ALL_BROKERS_SOURCE)
            .collect());
    }
    let broker_id = name
        .parse()
        .map_err(|_| invalid_request_error("a broker id must be a number"))?;
    let broker = snapshot.image.brokers.get(&BrokerId(broker_id));
    let broker = broker.ok_or_else(|| invalid_request_error("this broker does not exist"))?;
    let cluster = services.router.cluster(&snapshot.image);
    // If the client sees several brokers as this one node, any of them can supply its settings.
    let view = context.origin.address_view(snapshot);
    let others = snapshot.image.brokers.values().filter(|one| {
        one.broker_id != broker.broker_id
            && !one.fenced
            && view.node_id(one.broker_id) == broker.broker_id
    });
    let addresses = std::iter::once(broker)
        .chain(others)
        .map(|one| one.rpc_address.as_str());
    let (of_broker, of_controllers) = tokio::join!(
        fetch_settings_from_any(&cluster, ServiceRole::Broker, addresses.collect()),
        fetch_controller_settings(&cluster, snapshot)
    );
    let of_broker =
        of_broker.ok_or_else(|| broker_unavailable_error("the broker does not respond"))?;
    let of_controllers =
        of_controllers.ok_or_else(|| broker_unavailable_error("no controller responds"))?;
    let mut values = ServiceSettings::default();
    values.merge(
        FIXED_SETTINGS
            .iter()
            .map(|(name, value)| setting(name, value, value)),
    );
    values.merge(of_broker);
    values.merge(of_controllers);
    values.merge(kafka_settings(&services.config, GATEWAY_SETTINGS));
    values.merge(image_settings(snapshot, broker));
    values.merge(listener::listener_settings(context, snapshot, broker));
    values.merge(coordinator_topic_settings(services, &values));
    let own = READ_ONLY
        .iter()
        .filter_map(|known| values.describe_read_only(known));
    let mut configs: Vec<DescribedConfig> = own
        .chain(dynamic_configs(
            &snapshot.image,
            Some(broker.broker_id),
            &values,
        ))
        .collect();
    configs.sort_unstable_by_key(|config| config.name);
    Ok(configs)
}

/// Settings that services returned, by name.
#[derive(Default)]
struct ServiceSettings(HashMap<String, v1::Setting>);

impl ServiceSettings {
    /// Later settings replace earlier ones.
    fn merge(&mut self, settings: impl IntoIterator<Item = v1::Setting>) {
        let by_name = |setting: v1::Setting| (setting.name.clone(), setting);
        self.0.extend(settings.into_iter().map(by_name));
    }

    fn describe_read_only(
        &self,
        (name, value_type, documentation): &(&'static str, Type, &str),
    ) -> Option<DescribedConfig> {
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
        Some(DescribedConfig {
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

fn image_settings(snapshot: &CachedMetadata, broker: &Broker) -> Vec<v1::Setting> {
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
fn coordinator_topic_settings(
    services: &GatewayServices,
    known: &ServiceSettings,
) -> Vec<v1::Setting> {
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
fn dynamic_configs(
    image: &ClusterImage,
    broker: Option<BrokerId>,
    values: &ServiceSettings,
) -> Vec<DescribedConfig> {
    let set = image
        .resource_configs
        .get(ResourceKind::Broker, ALL_BROKERS);
    let shown = broker_config::keys()
        .filter(move |(name, key)| key.exists_in_kafka() || set.contains_key(*name));
    let configs = shown.map(move |(name, key)| {
        let mut synonyms = synonyms(image, broker, name, key);
        if let Some(own) = values.0.get(name)
            && !own.value.is_empty()
            && own.value != key.default
        {
            let own = (name.to_owned(), own.value.clone(), STATIC_BROKER_SOURCE);
            synonyms.insert(synonyms.len() - 1, own);
        }
        let (_, value, source) = synonyms[0].clone();
        DescribedConfig {
            name,
            value: Some(value),
            value_type: key.kind.into(),
            source,
            read_only: false,
            documentation: match key.has_effect && topic_config::find_key(key.name).is_some() {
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

/// The settings of the leading controller or, if it does not respond, of another one.
async fn fetch_controller_settings(
    cluster: &OwnCluster,
    snapshot: &CachedMetadata,
) -> Option<Vec<v1::Setting>> {
    let image = &snapshot.image;
    let mut ids: Vec<ControllerId> = image.controllers.keys().copied().collect();
    ids.sort_by_key(|id| Some(*id) != image.controller_leader);
    let addresses = ids
        .iter()
        .map(|id| image.controllers[id].rpc_address.as_str());
    fetch_settings_from_any(cluster, ServiceRole::Controller, addresses.collect()).await
}

/// The settings of the first of these services that responds. All are asked at once.
async fn fetch_settings_from_any(
    cluster: &OwnCluster,
    role: ServiceRole,
    addresses: Vec<&str>,
) -> Option<Vec<v1::Setting>> {
    let mut responses = FuturesOrdered::from_iter(
        addresses
            .into_iter()
            .map(|address| fetch_settings(cluster, role, address)),
    );
    while let Some(response) = responses.next().await {
        if response.is_some() {
            return response;
        }
    }
    None
}

/// The settings of a broker or controller. `None` if it does not respond.
pub(super) async fn fetch_settings(
    cluster: &OwnCluster,
    role: ServiceRole,
    address: &str,
) -> Option<Vec<v1::Setting>> {
    let call = async {
        let mut client = rpc::settings(rpc::channel(address, role, cluster)?);
        let request = v1::DescribeSettingsRequest {};
        let response = client.describe_settings(request).await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(response.into_inner().settings)
    };
    let settings = timeout(SETTINGS_TIMEOUT, call)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    settings
        .inspect_err(|error| debug!(address, %error, "cannot get the settings of a service"))
        .ok()
}
