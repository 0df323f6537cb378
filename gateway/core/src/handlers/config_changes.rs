//! Changes of configs, for both APIs that make them. Clients can change the configs of topics, brokers and
//! groups, and subscriptions to client metrics.

use std::collections::{BTreeMap, HashMap, HashSet};

use chronik_proto::v1;
use chronik_proto::v1::config_change::Operation;
use chronik_security::audit::{self, AuditEvent};
use chronik_types::group_config::{self, GroupConfigRanges};
use chronik_types::resource_configs::ResourceKind;
use chronik_types::{broker_config, client_metrics, topic_config};

use super::dead_letter_rights::authorize_group_changes;
use super::describe_configs::{BROKER, CLIENT_METRICS, GROUP, TOPIC, authorize_config_resource};
use super::topic_results::{
    AdminOutcome, admin_outcome, call_error_outcome, duplicate_outcome, outcomes_by_name,
    truncate_message,
};
use crate::authorization::needs::RequiredRight;
use crate::error::{CallError, ErrorCode};
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages::StrBytes;
use crate::services::{GatewayServices, RequestContext};

/// Kafka's number for the operation that sets a config.
pub const SET: i8 = 0;

/// A resource of a request, with the changes of its configs.
pub struct ResourceAlteration {
    /// Type and name.
    pub key: ConfigResourceKey,
    pub configs: Vec<ConfigAlteration>,
    /// Whether configs that the request does not name return to their defaults.
    pub resets_others: bool,
}

pub type ConfigResourceKey = (i8, StrBytes);

pub struct ConfigAlteration {
    pub name: StrBytes,
    pub operation: i8,
    pub value: Option<StrBytes>,
}

/// Makes the changes, and waits until the image shows them. Returns an outcome for each entry, in order.
/// As in Apache Kafka, a resource that is named more than once is refused each time.
pub async fn alter_resources(
    context: &RequestContext,
    [of_topic, of_group, of_cluster, write_topic]: [RequiredRight; 4],
    resources: Vec<ResourceAlteration>,
    validate_only: bool,
) -> Vec<(ConfigResourceKey, AdminOutcome)> {
    let (services, needs) = (&context.services, [of_topic, of_group, of_cluster]);
    let mut topics = Vec::new();
    let mut counts: HashMap<ConfigResourceKey, usize> = HashMap::new();
    for resource in &resources {
        *counts.entry(resource.key.clone()).or_default() += 1;
    }
    // `None` stands for a topic: the controllers decide about all topics together.
    let mut decided: Vec<Option<AdminOutcome>> = Vec::with_capacity(resources.len());
    for resource in &resources {
        let (resource_type, name) = &resource.key;
        // This comes before the changes are validated, so that a denied client learns nothing from the validation.
        let allowed = authorize_config_resource(context, needs, *resource_type, name);
        let allowed = allowed.map_err(|code| (code, code.denial_message()));
        let requested = allowed.and_then(|()| {
            let mut requested = validate_changes(resource)?;
            if let ResourceChanges::NonTopic(ResourceKind::Group, changes) = &mut requested {
                authorize_group_changes(context, [write_topic, of_cluster], name, changes)?;
            }
            Ok(requested)
        });
        let is_sent = matches!(
            requested,
            Ok(ResourceChanges::Topic(_) | ResourceChanges::NonTopic(..))
        );
        if is_sent && !validate_only && counts[&resource.key] == 1 {
            audit_change(context, resource);
        }
        decided.push(match requested {
            _ if counts[&resource.key] > 1 => Some(duplicate_outcome()),
            Ok(ResourceChanges::None) => Some((ErrorCode::None, None)),
            Ok(ResourceChanges::Topic(changes)) => {
                topics.push(changes);
                None
            }
            Ok(ResourceChanges::NonTopic(kind, changes)) => {
                Some(alter_non_topic_configs(services, kind, name, changes, validate_only).await)
            }
            Err(why) => Some(why),
        });
    }
    let mut outcome_of =
        outcomes_by_name(alter_topic_configs(services, topics, validate_only).await);
    resources
        .into_iter()
        .zip(decided)
        .map(|(resource, decided)| {
            let (_, name) = &resource.key;
            let outcome = decided.unwrap_or_else(|| outcome_of(name));
            (resource.key, outcome)
        })
        .collect()
}

/// The line of the ACL decision names no config. Values stay out, as one may be a misplaced secret.
fn audit_change(context: &RequestContext, resource: &ResourceAlteration) {
    let (resource_type, name) = &resource.key;
    let mut names = Vec::from_iter(resource.configs.iter().map(|config| &*config.name));
    if resource.resets_others {
        names.push("(all others reset)");
    }
    context.services.audit.record_untruncated(&AuditEvent {
        principal: context.principal.as_str(),
        host: &context.origin.client_host,
        listener: context.origin.listener_name(),
        action: "change-configs",
        resource_type: match *resource_type {
            TOPIC => "TOPIC",
            GROUP => "GROUP",
            BROKER => "BROKER",
            _ => "CLIENT_METRICS",
        },
        resource: &format!("{} {}", &**name, names.join(",")),
        outcome: audit::AuditOutcome::Allowed,
        ..AuditEvent::default()
    });
}

async fn alter_topic_configs(
    services: &GatewayServices,
    topics: Vec<v1::TopicConfigChanges>,
    validate_only: bool,
) -> Result<v1::TopicResults, CallError> {
    if topics.is_empty() {
        return Ok(v1::TopicResults::default());
    }
    let request = v1::AlterTopicConfigsRequest {
        topics: topics.clone(),
        validate_only,
    };
    let response = services.controllers.alter_topic_configs(request).await?;
    let is_done =
        |result: &&v1::TopicResult| !validate_only && result.error() == v1::AdminError::None;
    let done: HashSet<&String> = response
        .topics
        .iter()
        .filter(is_done)
        .map(|result| &result.name)
        .collect();
    let is_changed = |topic: &&v1::TopicConfigChanges| done.contains(&topic.name);
    let changed: Vec<_> = topics.iter().filter(is_changed).collect();
    let canonical = |name: &str, value: &str| topic_config::canonical_value(name, value).ok();
    services
        .wait_for_image(|s| {
            changed.iter().all(|topic| {
                let known = s.image.topic_by_name(&topic.name);
                known.is_none_or(|known| {
                    configs_reflect_changes(&known.configs, &topic.changes, canonical)
                })
            })
        })
        .await;
    Ok(response)
}

async fn alter_non_topic_configs(
    services: &GatewayServices,
    kind: ResourceKind,
    name: &str,
    changes: Vec<v1::ConfigChange>,
    validate_only: bool,
) -> AdminOutcome {
    let request = v1::AlterResourceConfigsRequest {
        kind: v1::ResourceKind::from(kind).into(),
        name: name.to_owned(),
        changes: changes.clone(),
        validate_only,
    };
    let outcome = match services.controllers.alter_resource_configs(request).await {
        Ok(response) => admin_outcome(response.error(), &response.error_message),
        Err(error) => return call_error_outcome(&error),
    };
    if outcome.0 == ErrorCode::None && !validate_only {
        let canonical = |name: &str, value: &str| match kind {
            ResourceKind::Broker => broker_config::canonical_value(name, value).ok(),
            ResourceKind::ClientMetrics => client_metrics::canonical_value(name, value).ok(),
            ResourceKind::Group => {
                group_config::canonical_value(name, value, GroupConfigRanges::Wide).ok()
            }
            ResourceKind::DeletedTopic
            | ResourceKind::Cluster
            | ResourceKind::DeletedGroups
            | ResourceKind::Role
            | ResourceKind::GroupRole
            | ResourceKind::Credentials
            | ResourceKind::Acl
            | ResourceKind::Quota
            | ResourceKind::Mirror
            | ResourceKind::MirrorTopic
            | ResourceKind::Logouts
            | ResourceKind::Partition => None,
        };
        let is_shown = |s: &CachedMetadata| {
            configs_reflect_changes(
                s.image.resource_configs.get(kind, name),
                &changes,
                canonical,
            )
        };
        services.wait_for_image(is_shown).await;
    }
    outcome
}

/// Whether the configs of a resource show the changes. List operations are not checked.
fn configs_reflect_changes(
    configs: &BTreeMap<String, String>,
    changes: &[v1::ConfigChange],
    canonical: impl Fn(&str, &str) -> Option<String>,
) -> bool {
    let is_shown = |change: &v1::ConfigChange| {
        let canonical = |value: &str| canonical(&change.name, value);
        match change.operation() {
            Operation::Set => configs
                .get(&change.name)
                .is_some_and(|value| canonical(value) == canonical(&change.value)),
            Operation::Delete => !configs.contains_key(&change.name),
            Operation::ResetOthers => configs
                .keys()
                .all(|name| changes.iter().any(|change| change.name == *name)),
            Operation::Append | Operation::Subtract | Operation::Expect => true,
        }
    };
    changes.iter().all(is_shown)
}

/// What the controllers have to decide about a resource.
enum ResourceChanges {
    None,
    Topic(v1::TopicConfigChanges),
    NonTopic(ResourceKind, Vec<v1::ConfigChange>),
}

fn validate_changes(resource: &ResourceAlteration) -> Result<ResourceChanges, AdminOutcome> {
    let mut changes = Vec::with_capacity(resource.configs.len() + 1);
    let mut seen = HashSet::new();
    for config in &resource.configs {
        if !seen.insert(&config.name) {
            return Err(invalid_request(format!(
                "the request names config {} twice",
                &*config.name
            )));
        }
        changes.push(to_config_change(config)?);
    }
    if resource.resets_others {
        changes.push(v1::ConfigChange {
            operation: Operation::ResetOthers.into(),
            ..Default::default()
        });
    }
    let (resource_type, name) = &resource.key;
    let name = name.to_string();
    // kafka-reassign-partitions deletes its throttles from all brokers.
    let is_never_set = |change: &v1::ConfigChange| {
        change.operation() == Operation::Delete && broker_config::find_key(&change.name).is_err()
    };
    match *resource_type {
        TOPIC if name.is_empty() => Err(invalid_request("the topic has no name".to_owned())),
        TOPIC => Ok(ResourceChanges::Topic(v1::TopicConfigChanges {
            name,
            changes,
            ..Default::default()
        })),
        CLIENT_METRICS => Ok(ResourceChanges::NonTopic(
            ResourceKind::ClientMetrics,
            changes,
        )),
        GROUP => Ok(ResourceChanges::NonTopic(ResourceKind::Group, changes)),
        BROKER if changes.iter().all(is_never_set) => Ok(ResourceChanges::None),
        BROKER => Ok(ResourceChanges::NonTopic(ResourceKind::Broker, changes)),
        other => Err(invalid_request(format!(
            "resource type {other} has no configs"
        ))),
    }
}

fn to_config_change(config: &ConfigAlteration) -> Result<v1::ConfigChange, AdminOutcome> {
    let operation = match config.operation {
        SET => Operation::Set,
        1 => Operation::Delete,
        2 => Operation::Append,
        3 => Operation::Subtract,
        other => return Err(invalid_request(format!("unknown config operation {other}"))),
    };
    let value = match &config.value {
        Some(value) => value.to_string(),
        None if operation == Operation::Delete => String::new(),
        None => {
            return Err(invalid_request(format!(
                "Null value not supported for : {}",
                &*config.name
            )));
        }
    };
    Ok(v1::ConfigChange {
        name: config.name.to_string(),
        operation: operation.into(),
        value,
    })
}

fn invalid_request(why: String) -> AdminOutcome {
    (ErrorCode::InvalidRequest, Some(truncate_message(&why)))
}
