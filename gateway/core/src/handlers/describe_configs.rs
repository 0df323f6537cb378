//! DescribeConfigs, versions 1 to 4: the configs of topics, brokers, groups and subscriptions to client metrics.
//!
//! Invariant: every described config has the value that is in force. The exception is a value for one broker: it is
//! shown as stored, and only in the description of that broker.

mod broker;
mod client_metrics;
mod group;
mod listener;
mod read_only;

use chronik_security::acl::CLUSTER;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::topic_config::{ConfigKey, ConfigKind, TOPIC_CONFIGS, described_value};
use chronik_types::topic_name;
use futures::future::join_all;

use crate::authorization::needs::RequiredRight;
use crate::authorization::needs::describe_configs::{
    DESCRIBE_CONFIGS_CLUSTER, DESCRIBE_CONFIGS_GROUP, DESCRIBE_CONFIGS_TOPIC,
};
use crate::error::ErrorCode;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::describe_configs_request::DescribeConfigsResource;
use crate::protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use crate::services::RequestContext;

/// Resource types.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const BROKER_LOGGER: i8 = 8;
pub const CLIENT_METRICS: i8 = 16;
pub const GROUP: i8 = 32;
/// Where a value comes from.
const TOPIC_SOURCE: i8 = 1;
const BROKER_SOURCE: i8 = 2;
const ALL_BROKERS_SOURCE: i8 = 3;
const STATIC_BROKER_SOURCE: i8 = 4;
const DEFAULT_SOURCE: i8 = 5;

/// Types of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
enum Type {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
}

impl From<ConfigKind> for Type {
    fn from(kind: ConfigKind) -> Self {
        match kind {
            ConfigKind::Long { .. } => Type::Long,
            ConfigKind::Int { .. } | ConfigKind::LevelOrDefault { .. } => Type::Int,
            ConfigKind::Double { .. } => Type::Double,
            ConfigKind::Boolean => Type::Boolean,
            ConfigKind::List(_) | ConfigKind::Replicas | ConfigKind::Names => Type::List,
            ConfigKind::OneOf(_)
            | ConfigKind::AddressCounts
            | ConfigKind::SchemaContext
            | ConfigKind::TopicPrefix => Type::String,
        }
    }
}

pub async fn handle(
    context: RequestContext,
    request: m::DescribeConfigsRequest,
) -> m::DescribeConfigsResponse {
    let snapshot = context.services.cache.load();
    let options = DescribeOptions {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
        types: context.version >= 3,
    };
    let settings = group::BrokerSettingsCache::new(&context.services.router, &snapshot);
    let resources = request.resources.into_iter();
    let results =
        resources.map(|one| describe_resource(&context, &snapshot, &settings, one, &options));
    message!(m::DescribeConfigsResponse {
        results: join_all(results).await
    })
}

/// Checks the right that fits the type of a resource. An unknown type has no configs to protect.
pub fn authorize_config_resource(
    context: &RequestContext,
    [of_topic, of_group, of_cluster]: [RequiredRight; 3],
    resource_type: i8,
    name: &str,
) -> Result<(), ErrorCode> {
    match resource_type {
        TOPIC => context.authorize(of_topic, name),
        GROUP => context.authorize(of_group, name),
        BROKER | BROKER_LOGGER | CLIENT_METRICS => context.authorize(of_cluster, CLUSTER),
        _ => Ok(()),
    }
}

async fn describe_resource(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    settings: &group::BrokerSettingsCache,
    resource: DescribeConfigsResource,
    options: &DescribeOptions,
) -> DescribeConfigsResult {
    let name = &*resource.resource_name;
    let mut result = message!(DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
    });
    let needs = [
        DESCRIBE_CONFIGS_TOPIC,
        DESCRIBE_CONFIGS_GROUP,
        DESCRIBE_CONFIGS_CLUSTER,
    ];
    if let Err(code) = authorize_config_resource(context, needs, resource.resource_type, name) {
        (result.error_code, result.error_message) = (code.code(), code.denial_message());
        return result;
    }
    let configs = match resource.resource_type {
        TOPIC => describe_topic_by_name(snapshot, name),
        BROKER => broker::describe_broker(context, snapshot, name).await,
        CLIENT_METRICS | GROUP if name.is_empty() => {
            Err(invalid_request_error("the resource has no name"))
        }
        CLIENT_METRICS => Ok(client_metrics::describe_subscription(snapshot, name)),
        GROUP => group::describe_group(snapshot, settings, name).await,
        _ => Err(invalid_request_error(
            "this type of resource has no configs",
        )),
    };

    match configs {
        Ok(mut configs) => {
            // An empty list of keys means all configs, like a missing list.
            if let Some(keys) = resource.configuration_keys.filter(|keys| !keys.is_empty()) {
                configs.retain(|config| keys.iter().any(|key| **key == *config.name));
            }
            result.configs = configs
                .into_iter()
                .map(|config| options.to_result(config))
                .collect();
        }
        Err((code, why)) => {
            result.error_code = code.code();
            result.error_message = Some(why.into());
        }
    }
    result
}

/// A config with everything that a client can request about it.
pub(super) struct DescribedConfig {
    pub name: &'static str,
    /// `None` if it is not set and has no default.
    pub value: Option<String>,
    value_type: Type,
    pub source: i8,
    /// True if clients cannot set it.
    read_only: bool,
    documentation: String,
    /// Possible sources of the value, the one in force first: name, value, source.
    synonyms: Vec<(String, String, i8)>,
}

type DescribedConfigsResult = Result<Vec<DescribedConfig>, (ErrorCode, String)>;

fn broker_unavailable_error(why: &str) -> (ErrorCode, String) {
    (ErrorCode::BrokerNotAvailable, why.to_owned())
}

fn invalid_request_error(why: &str) -> (ErrorCode, String) {
    (ErrorCode::InvalidRequest, why.to_owned())
}

/// What the client requested about each config, as far as its version can carry it.
struct DescribeOptions {
    synonyms: bool,
    documentation: bool,
    types: bool,
}

impl DescribeOptions {
    fn to_result(&self, config: DescribedConfig) -> DescribeConfigsResourceResult {
        let mut result = message!(DescribeConfigsResourceResult {
            name: config.name.into(),
            value: config.value.map(StrBytes::from),
            read_only: config.read_only,
            config_source: config.source,
        });
        if self.types {
            result.config_type = config.value_type as i8;
            result.documentation = self.documentation.then(|| config.documentation.into());
        }
        if self.synonyms {
            let synonym = |(name, value, source): (String, String, i8)| {
                message!(DescribeConfigsSynonym {
                    name: name.into(),
                    value: Some(value.into()),
                    source: source,
                })
            };
            result.synonyms = config.synonyms.into_iter().map(synonym).collect();
        }
        result
    }
}

fn describe_topic_by_name(snapshot: &CachedMetadata, name: &str) -> DescribedConfigsResult {
    topic_name::check(name).map_err(|why| {
        (
            ErrorCode::InvalidTopic,
            format!("Topic name is invalid: {why}"),
        )
    })?;
    let topic = snapshot.image.topic_by_name(name).ok_or_else(|| {
        let code = ErrorCode::UnknownTopicOrPartition;
        (
            code,
            code.with_standard_words("this topic does not exist")
                .to_string(),
        )
    })?;
    Ok(describe_topic_configs(&snapshot.image, topic))
}

pub(super) fn describe_topic_configs(image: &ClusterImage, topic: &Topic) -> Vec<DescribedConfig> {
    let in_force = image.configs_with_defaults(topic, None);
    let config = |key: &ConfigKey| {
        let value = described_value(&in_force, key);
        let source = if topic.configs.contains_key(key.name) {
            TOPIC_SOURCE
        } else if in_force.contains_key(key.name) {
            ALL_BROKERS_SOURCE
        } else {
            DEFAULT_SOURCE
        };
        let own = (source == TOPIC_SOURCE).then(|| (key.name.to_owned(), value.clone(), source));
        let defaults = key
            .broker_name
            .map(|name| broker::synonyms(image, None, name, key));
        DescribedConfig {
            name: key.name,
            value: Some(value),
            value_type: key.kind.into(),
            source,
            read_only: false,
            documentation: key.documentation.to_owned(),
            synonyms: own
                .into_iter()
                .chain(defaults.into_iter().flatten())
                .collect(),
        }
    };
    let is_shown = |key: &&ConfigKey| key.exists_in_kafka() || in_force.contains_key(key.name);
    TOPIC_CONFIGS.iter().filter(is_shown).map(config).collect()
}
