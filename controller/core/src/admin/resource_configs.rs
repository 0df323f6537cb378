//! Changes the configs of brokers and groups, and subscriptions to the metrics of Kafka clients.
//!
//! Invariant: all stored values are valid.

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::Command;
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::run_blocking;
use chronik_proto::v1;
use chronik_proto::v1::AdminError as E;
use chronik_types::client_metrics::{self, InvalidClientMetricsConfig};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::facts::ChangedItem;
use chronik_types::group_config::{self, GroupConfigRanges};
use chronik_types::id::BrokerId;
use chronik_types::resource_configs::{
    ALL_BROKERS, ConfigValues, ResourceEntry, ResourceKind, ResourcesByName,
};
use chronik_types::topic_config::LEADER_RACKS;
use chronik_types::{broker_config, connection_limits};
use tonic::Status;

use super::configs::{
    ConfigSchema, apply_changes, check_and_strip_expectations, invalid_config, reasserted_configs,
    record_reasserted,
};
use crate::controller::ControllerHandle;

/// What is known of one kind of resource.
struct ResourceKindRules {
    /// What messages call a resource of this kind.
    noun: &'static str,
    /// Whether the empty name is refused. Among brokers it stands for all of them.
    needs_name: bool,
    schema: ConfigSchema,
    check_together: fn(&ConfigValues) -> Result<(), AdminRefusal>,
    /// Largest size of all resources of the kind together. They are part of the cluster image.
    all_bytes_max: usize,
}

const BROKERS: ResourceKindRules = ResourceKindRules {
    noun: "broker",
    needs_name: false,
    schema: ConfigSchema {
        is_list: |name| {
            broker_config::find_key(name)
                .ok()
                .is_none_or(|key| key.kind.is_list())
        },
        effective: broker_config::effective_value,
        canonical: |name, value| {
            broker_config::canonical_value(name, value)
                .map_err(|why| AdminRefusal::new(E::InvalidRequest, why.to_string()))
        },
    },
    check_together: |configs| connection_limits::check_consistency(configs).map_err(invalid_config),
    all_bytes_max: 1024 * 1024,
};

const CLIENT_METRICS: ResourceKindRules = ResourceKindRules {
    noun: "subscription",
    needs_name: true,
    schema: ConfigSchema {
        is_list: client_metrics::is_list_config,
        effective: client_metrics::effective_value,
        canonical: canonical_metrics_config,
    },
    check_together: |_| Ok(()),
    all_bytes_max: 256 * 1024,
};

const GROUPS: ResourceKindRules = ResourceKindRules {
    noun: "group",
    needs_name: true,
    schema: ConfigSchema {
        is_list: |_| false,
        effective: group_config::effective_value,
        canonical: |name, value| {
            group_config::canonical_value(name, value, GroupConfigRanges::Kafka)
                .map_err(invalid_config)
        },
    },
    check_together: |configs| group_config::check_consistency(configs).map_err(invalid_config),
    all_bytes_max: 8 * 1024 * 1024,
};

const WIDE_GROUPS: ResourceKindRules = ResourceKindRules {
    schema: ConfigSchema {
        canonical: |name, value| {
            group_config::canonical_value(name, value, GroupConfigRanges::Wide)
                .map_err(invalid_config)
        },
        ..GROUPS.schema
    },
    ..GROUPS
};

pub async fn alter_resource_configs(
    controller: &ControllerHandle,
    request: v1::AlterResourceConfigsRequest,
) -> Result<v1::AlterResourceConfigsResponse, Status> {
    let kind = chronik_proto::resource_kind(request.kind);
    let kind = kind.ok_or_else(|| Status::unimplemented("unknown kind of resource"))?;
    let rules = match kind {
        ResourceKind::Broker => &BROKERS,
        ResourceKind::ClientMetrics => &CLIENT_METRICS,
        ResourceKind::Group if controller.config().wide_group_configs => &WIDE_GROUPS,
        ResourceKind::Group => &GROUPS,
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
        | ResourceKind::Partition => {
            return Err(Status::invalid_argument(
                "this kind of resource has no configs",
            ));
        }
    };
    let refuse = |refused: AdminRefusal| {
        Ok(v1::AlterResourceConfigsResponse {
            error: refused.error.into(),
            error_message: refused.message,
        })
    };
    let _no_other_change = controller.lock_settings().await;
    let (image, name) = (controller.image(), request.name);
    let resources = &image.resource_configs;
    // Checking a subscription compiles its patterns.
    let (all, own_name, requested) = (resources.clone(), name.clone(), request.changes.clone());
    let configs = run_blocking(move || {
        let changes =
            check_and_strip_expectations(&rules.schema, all.get(kind, &own_name), &requested)?;
        apply_resource_changes(rules, all.of_kind(kind), &own_name, &changes)
    })
    .await?;
    let checked = configs.and_then(|configs| match kind {
        ResourceKind::Broker => check_broker_configs(&image, &name, &configs).map(|()| configs),
        _ => Ok(configs),
    });
    let configs = match checked {
        Ok(configs) => configs,
        Err(refused) => return refuse(refused),
    };
    if request.validate_only {
        return Ok(v1::AlterResourceConfigsResponse::default());
    }
    let confirmed = reasserted_configs(resources.get(kind, &name), &configs, &request.changes);
    if *resources.get(kind, &name) != configs {
        tracing::info!(kind = rules.noun, name, "changing configs");
        let command = Command::SetResourceConfigs(ResourceEntry {
            kind,
            name: name.clone(),
            configs,
        });
        controller
            .propose(command)
            .await
            .map_err(error::proposal_status)?;
    }
    if kind == ResourceKind::Broker {
        let item = |config| ChangedItem::BrokerConfig(name.clone(), config);
        record_reasserted(controller, confirmed.into_iter().map(item)).await?;
    }
    Ok(v1::AlterResourceConfigsResponse::default())
}

/// Checks that a broker's new configs would take effect, and contradict those of no topic.
fn check_broker_configs(
    image: &ClusterImage,
    name: &str,
    configs: &ConfigValues,
) -> Result<(), AdminRefusal> {
    let refuse = |why: String| Err(AdminRefusal::new(E::InvalidRequest, why));
    let is_named = |id: &BrokerId| id.0.to_string() == name;
    if !configs.is_empty() && name != ALL_BROKERS && !image.brokers.keys().any(is_named) {
        return refuse(format!("there is no broker '{name}'"));
    }
    for config in configs.keys() {
        if name != ALL_BROKERS && broker_config::CLUSTER_WIDE.contains(&config.as_str()) {
            return refuse(format!(
                "{config} can only be set for all brokers (--entity-default)"
            ));
        }
        if name != ALL_BROKERS && connection_limits::NAMES.contains(&config.as_str()) {
            return refuse(format!(
                "{config} can only be set for all brokers (--entity-default): clients connect to gateways"
            ));
        }
    }
    if name != ALL_BROKERS && configs.contains_key(LEADER_RACKS) {
        return refuse(format!(
            "{LEADER_RACKS} can only be set for all brokers, or for a topic"
        ));
    }
    let (before, mut after) = (&image.resource_configs, image.resource_configs.clone());
    after.set(ResourceEntry {
        kind: ResourceKind::Broker,
        name: name.to_owned(),
        configs: configs.clone(),
    });
    if let Err(why) = after.check_effective_topic_configs(&ConfigValues::new()) {
        return refuse(why.to_string());
    }
    for topic in image
        .topics
        .values()
        .filter(|topic| !topic.configs.is_empty())
    {
        if let Err(why) = after.check_effective_topic_configs(&topic.configs)
            && before.check_effective_topic_configs(&topic.configs).is_ok()
        {
            return refuse(format!(
                "topic '{}' would have contradicting configs: {why}",
                topic.name
            ));
        }
    }
    Ok(())
}

/// The configs of a resource after the changes.
fn apply_resource_changes(
    rules: &ResourceKindRules,
    all: &ResourcesByName,
    name: &str,
    changes: &[v1::ConfigChange],
) -> Result<ConfigValues, AdminRefusal> {
    let (noun, bytes_max) = (rules.noun, rules.all_bytes_max);
    if name.is_empty() && rules.needs_name {
        return Err(AdminRefusal::new(
            E::InvalidRequest,
            format!("the {noun} has no name"),
        ));
    }
    let none = ConfigValues::new();
    let configs = apply_changes(&rules.schema, all.get(name).unwrap_or(&none), changes)?;
    (rules.check_together)(&configs)?;
    let size = |name: &str, configs: &ConfigValues| {
        let values = configs.iter().map(|(name, value)| name.len() + value.len());
        name.len() + values.sum::<usize>()
    };
    let others = all.iter().filter(|(other, _)| *other != name);
    let others: usize = others.map(|(name, configs)| size(name, configs)).sum();
    if !configs.is_empty() && others + size(name, &configs) > bytes_max {
        let why = format!("the configs of all {noun}s together may have at most {bytes_max} bytes");
        return Err(AdminRefusal::new(E::InvalidRequest, why));
    }
    Ok(configs)
}

/// Returns the same error for each mistake as Apache Kafka does.
fn canonical_metrics_config(name: &str, value: &str) -> Result<String, AdminRefusal> {
    client_metrics::canonical_value(name, value).map_err(|invalid| {
        let error = match &invalid {
            InvalidClientMetricsConfig::UnknownName(_)
            | InvalidClientMetricsConfig::IntervalOutOfRange(_) => E::InvalidRequest,
            InvalidClientMetricsConfig::IntervalNotANumber(_)
            | InvalidClientMetricsConfig::InvalidPattern(_)
            | InvalidClientMetricsConfig::TooManyPatterns
            | InvalidClientMetricsConfig::TooLong(_) => E::InvalidConfig,
        };
        AdminRefusal::new(error, invalid.to_string())
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chronik_controller_fixtures::{configs, image, topic_mut};
    use v1::config_change::Operation;

    use super::*;

    fn alter(
        all: &BTreeMap<String, ConfigValues>,
        name: &str,
        (config, operation, value): (&str, Operation, &str),
    ) -> Result<ConfigValues, E> {
        let change = v1::ConfigChange {
            name: config.to_owned(),
            operation: operation.into(),
            value: value.to_owned(),
        };
        apply_resource_changes(
            &CLIENT_METRICS,
            &all.clone().into_iter().collect(),
            name,
            &[change],
        )
        .map_err(|refused| refused.error)
    }

    #[test]
    fn values_are_set_appended_and_deleted() {
        let configs = |value: &str| ConfigValues::from([("metrics".to_owned(), value.to_owned())]);
        let all = BTreeMap::from([("s".to_owned(), configs("a"))]);
        let change = |operation, value| alter(&all, "s", ("metrics", operation, value));
        assert_eq!(change(Operation::Append, "b"), Ok(configs("a,b")));
        assert_eq!(change(Operation::Subtract, "a"), Ok(configs("")));
        assert_eq!(change(Operation::Delete, ""), Ok(ConfigValues::new()));
        let other = alter(&all, "other", ("metrics", Operation::Set, "*"));
        assert_eq!(other, Ok(configs("*")));
    }

    #[test]
    fn errors_are_those_of_kafka() {
        let none = BTreeMap::new();
        let set = |name, value| alter(&none, "s", (name, Operation::Set, value));
        assert_eq!(set("push", "1"), Err(E::InvalidRequest));
        assert_eq!(set("interval.ms", "1"), Err(E::InvalidRequest));
        assert_eq!(set("interval.ms", "soon"), Err(E::InvalidConfig));
        assert_eq!(set("match", "client_id"), Err(E::InvalidConfig));
        let appended = alter(&none, "s", ("interval.ms", Operation::Append, "200"));
        assert_eq!(appended, Err(E::InvalidConfig));
        let nameless = alter(&none, "", ("metrics", Operation::Set, "*"));
        assert_eq!(nameless, Err(E::InvalidRequest));
    }

    #[test]
    fn groups_have_kafkas_ranges_unless_wide_ones_are_allowed() {
        let set = |rules, configs: &[(&str, &str)]| {
            let change = |(name, value): &(&str, &str)| v1::ConfigChange {
                name: (*name).to_owned(),
                operation: Operation::Set.into(),
                value: (*value).to_owned(),
            };
            let changes: Vec<_> = configs.iter().map(change).collect();
            let altered = apply_resource_changes(rules, &ResourcesByName::default(), "g", &changes);
            altered
                .map(|configs| configs.len())
                .map_err(|refused| refused.error)
        };
        let session = ("consumer.session.timeout.ms", "6000");
        assert_eq!(set(&GROUPS, &[session]), Err(E::InvalidConfig));
        assert_eq!(set(&WIDE_GROUPS, &[session]), Ok(1));
        let heartbeat = ("consumer.heartbeat.interval.ms", "6000");
        assert_eq!(
            set(&WIDE_GROUPS, &[session, heartbeat]),
            Err(E::InvalidConfig)
        );
    }

    #[track_caller]
    fn assert_refused(image: &ClusterImage, broker: &str, pairs: &[(&str, &str)], why: &str) {
        let refused = check_broker_configs(image, broker, &configs(pairs)).unwrap_err();
        assert!(refused.message.contains(why), "{}", refused.message);
    }

    #[test]
    fn defaults_are_refused_where_they_would_be_ignored() {
        let image = image(1, &[]);
        let for_ever = [("log.retention.ms", "-1")];
        assert_eq!(
            check_broker_configs(&image, "2", &ConfigValues::new()),
            Ok(())
        );
        assert_refused(&image, "2", &for_ever, "there is no broker '2'");
        assert_eq!(
            check_broker_configs(&image, "1", &configs(&for_ever)),
            Ok(())
        );
        assert_refused(&image, "1", &[(LEADER_RACKS, "a")], "for all brokers");
        let new = [
            (broker_config::PRODUCER_ID_EXPIRATION_MS, "3600000"),
            (broker_config::LEADER_THROTTLED_RATE, "1000"),
            (connection_limits::MAX_CONNECTIONS, "10"),
        ];
        assert_eq!(
            check_broker_configs(&image, ALL_BROKERS, &configs(&new)),
            Ok(())
        );
        assert_eq!(
            check_broker_configs(&image, "1", &configs(&new[..2])),
            Ok(())
        );
        assert_refused(&image, "1", &new, "clients connect to gateways");
    }

    #[test]
    fn defaults_are_refused_if_they_contradict_each_other_or_a_topic() {
        let mut image = image(1, &[&[1]]);
        let lags = configs(&[
            ("log.cleaner.min.compaction.lag.ms", "6"),
            ("log.cleaner.max.compaction.lag.ms", "5"),
        ]);
        assert!(check_broker_configs(&image, ALL_BROKERS, &lags).is_err());

        let tiered = |local_ms| {
            configs(&[
                ("remote.storage.enable", "true"),
                ("local.retention.ms", local_ms),
            ])
        };
        topic_mut(&mut image).configs = tiered("1000");
        let shorter = [("log.retention.ms", "999")];
        assert_refused(&image, ALL_BROKERS, &shorter, "topic 't'");
        assert_refused(&image, "1", &shorter, "topic 't'");
        let as_long = configs(&[("log.retention.ms", "1000")]);
        assert_eq!(check_broker_configs(&image, ALL_BROKERS, &as_long), Ok(()));
        // A topic that contradicts the present defaults too does not block a change.
        topic_mut(&mut image).configs = tiered("9999999999");
        assert_eq!(check_broker_configs(&image, ALL_BROKERS, &as_long), Ok(()));
    }

    #[test]
    fn the_size_of_all_subscriptions_is_bounded() {
        let value = "m".repeat(30_000);
        let mut all = BTreeMap::new();
        let refused = (0..100).find_map(|number: u32| {
            let name = number.to_string();
            match alter(&all, &name, ("metrics", Operation::Set, &value)) {
                Ok(configs) => {
                    all.insert(name, configs);
                    None
                }
                Err(error) => Some((all.len(), error)),
            }
        });
        assert_eq!(refused, Some((8, E::InvalidRequest)));
        // What is there can still be changed and removed.
        for operation in [Operation::Set, Operation::Delete] {
            assert!(alter(&all, "0", ("metrics", operation, "a")).is_ok());
        }
    }
}
