//! Changes topic configs: the leader computes the new configs and proposes them on condition that the old ones are
//! still in force. Other resources use the same computation.

use std::collections::HashSet;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::{Command, SetTopicConfigs, TopicRefusal};
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::{CHANGES_MAX, TOPICS_MAX, check_count};
use chronik_controller_metadata::mirror_configs;
use chronik_proto::v1;
use chronik_types::cluster_image::Topic;
use chronik_types::facts::{ChangedItem, ClusterFact};
use chronik_types::id::TopicId;
use chronik_types::resource_configs::{ALL_BROKERS, ConfigValues, ResourceConfigs};
use chronik_types::topic_config::tier::ORIGIN_CONFIGS;
use chronik_types::topic_config::{self, DELETE_PROTECTION_ENABLE, VALUE_BYTES_MAX, is_enabled};
use tonic::Status;

use super::{propose_topic_command, topic_named_twice, topic_result};
use crate::controller::ControllerHandle;

/// Attempts to change a topic's configs when other changes come first.
const ATTEMPTS: usize = 5;

/// What is known of the configs of one type of resource.
pub struct ConfigSchema {
    /// False only for a config that is known to be no list.
    pub is_list: fn(&str) -> bool,
    pub effective: for<'a, 'b> fn(&'a ConfigValues, &'b str) -> &'a str,
    pub canonical: fn(&str, &str) -> Result<String, AdminRefusal>,
}

const TOPIC_SCHEMA: ConfigSchema = ConfigSchema {
    is_list: |name| topic_config::find_key(name).is_none_or(|key| key.kind.is_list()),
    effective: topic_config::effective_value,
    canonical: |name, value| topic_config::canonical_value(name, value).map_err(invalid_config),
};

pub fn invalid_config(why: impl ToString) -> AdminRefusal {
    AdminRefusal::new(v1::AdminError::InvalidConfig, why.to_string())
}

pub async fn alter_topic_configs(
    controller: &ControllerHandle,
    request: v1::AlterTopicConfigsRequest,
) -> Result<v1::TopicResults, Status> {
    check_count("topics", request.topics.len(), TOPICS_MAX)?;
    let mut seen = HashSet::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        // A topic that needs no proposal does not yield otherwise.
        tokio::task::yield_now().await;
        let result = if seen.insert(topic.name.clone()) {
            alter_one_topic(controller, &topic, request.validate_only).await?
        } else {
            Err(topic_named_twice())
        };
        topics.push(topic_result(topic.name, result));
    }
    Ok(v1::TopicResults { topics })
}

async fn alter_one_topic(
    controller: &ControllerHandle,
    request: &v1::TopicConfigChanges,
    validate_only: bool,
) -> Result<Result<TopicId, AdminRefusal>, Status> {
    for _ in 0..ATTEMPTS {
        let image = controller.image();
        let topic = match super::find_planned_topic(&image, &request.name, &request.topic_id) {
            Ok(topic) => topic,
            Err(refused) => return Ok(Err(refused)),
        };
        let changes = match check_and_strip_expectations(
            &TOPIC_SCHEMA,
            &image.configs_with_defaults(topic, None),
            &request.changes,
        ) {
            Ok(changes) => changes,
            Err(refused) => return Ok(Err(refused)),
        };
        let checked = async {
            let next = apply_topic_changes(&image.resource_configs, &topic.configs, &changes)?;
            mirror_configs::check_mirrored_configs_unchanged(&image, topic, &next)?;
            super::tier_configs::check_config_change(controller, &image, topic, &next).await?;
            let next = super::internal_topics::checked_configs(topic, next)?;
            check_deletion_protection_kept(topic, &changes, &next)?;
            super::registry_configs::check_config_change(topic, &changes, &next)?;
            Ok::<_, AdminRefusal>(next)
        };
        let configs = match checked.await {
            Ok(configs) => configs,
            Err(refused) => return Ok(Err(refused)),
        };
        if validate_only {
            return Ok(Ok(topic.topic_id));
        }
        let confirmed = reasserted_configs(&topic.configs, &configs, &changes);
        if configs != topic.configs {
            let command = Command::SetTopicConfigs(SetTopicConfigs {
                topic_id: topic.topic_id,
                expected: topic.configs.clone(),
                configs,
            });
            match propose_topic_command(controller, command).await?.pop() {
                Some(Err(TopicRefusal::Changed)) => continue,
                Some(Err(refusal)) => {
                    return Ok(Err(AdminRefusal::for_topic(&topic.name, refusal)));
                }
                Some(Ok(_)) => {}
                None => {
                    return Err(error::unexpected_outcome("SetTopicConfigs"));
                }
            }
        }
        let item = |name| ChangedItem::TopicConfig(topic.topic_id, name);
        record_reasserted(controller, confirmed.into_iter().map(item)).await?;
        return Ok(Ok(topic.topic_id));
    }
    Err(Status::aborted(
        "other requests keep changing the configs of the topic: try again",
    ))
}

/// The changes without the expectations among them, if `in_force` meets those.
pub(super) fn check_and_strip_expectations(
    schema: &ConfigSchema,
    in_force: &ConfigValues,
    request: &[v1::ConfigChange],
) -> Result<Vec<v1::ConfigChange>, AdminRefusal> {
    let is_expectation =
        |one: &v1::ConfigChange| one.operation() == v1::config_change::Operation::Expect;
    let (expectations, changes): (Vec<_>, _) = request.iter().cloned().partition(is_expectation);
    if expectations.len() > CHANGES_MAX
        || expectations
            .iter()
            .any(|one| one.value.len() > VALUE_BYTES_MAX)
    {
        return Err(invalid_config(
            "the request expects too many or too long values",
        ));
    }
    for v1::ConfigChange { name, value, .. } in &expectations {
        let present = (schema.effective)(in_force, name);
        let canonical =
            |value: &str| (schema.canonical)(name, value).unwrap_or_else(|_| value.to_owned());
        if canonical(present) != canonical(value) {
            return Err(invalid_config(format!(
                "{name} is now '{present}', but the request expects '{value}'"
            )));
        }
    }
    Ok(changes)
}

/// A tool that replaces all configs with those that it knows must not lift the protection from deletion.
fn check_deletion_protection_kept(
    topic: &Topic,
    changes: &[v1::ConfigChange],
    next: &ConfigValues,
) -> Result<(), AdminRefusal> {
    let name = DELETE_PROTECTION_ENABLE;
    if is_enabled(&topic.configs, name)
        && !is_enabled(next, name)
        && changes.iter().all(|one| one.name != name)
    {
        return Err(invalid_config(format!(
            "the request replaces all configs, and would lift the protection from deletion: include {name}"
        )));
    }
    Ok(())
}

/// The configs that `changes` set to the values that they have already.
pub(super) fn reasserted_configs(
    old: &ConfigValues,
    new: &ConfigValues,
    changes: &[v1::ConfigChange],
) -> Vec<String> {
    let changes = changes
        .iter()
        .filter(|one| one.operation() != v1::config_change::Operation::Expect);
    let names = changes.map(|change| &change.name);
    names
        .filter(|name| new.contains_key(*name) && old.get(*name) == new.get(*name))
        .cloned()
        .collect()
}

/// After a restore, setting a config to the value that it has overrules the one that the brokers remember.
pub(super) async fn record_reasserted(
    controller: &ControllerHandle,
    items: impl Iterator<Item = ChangedItem>,
) -> Result<(), Status> {
    let image = controller.image();
    if image.deletion_pause_revision().is_none() {
        return Ok(());
    }
    for item in items {
        let fact = ClusterFact::ChangedAt(item, Some(image.revision));
        let command = Command::SetResourceConfigs(fact.to_resource());
        let proposed = controller.propose(command).await;
        proposed.map_err(error::proposal_status)?;
    }
    Ok(())
}

/// The configs of a topic after the changes.
fn apply_topic_changes(
    defaults: &ResourceConfigs,
    present: &ConfigValues,
    changes: &[v1::ConfigChange],
) -> Result<ConfigValues, AdminRefusal> {
    // Words are appended to the list that is in force.
    let mut start = defaults.topic_configs_with_defaults(present, ALL_BROKERS);
    start.retain(|name, _| {
        present.contains_key(name) || changes.iter().any(|change| change.name == *name)
    });
    let mut configs = apply_changes(&TOPIC_SCHEMA, &start, changes)?;
    let origin = ORIGIN_CONFIGS.map(|name| present.get_key_value(name));
    configs
        .extend((origin.into_iter().flatten()).map(|(name, value)| (name.clone(), value.clone())));
    // A topic whose configs contradict each other, because an earlier version allowed it, can still be changed.
    if defaults.check_effective_topic_configs(present).is_ok() {
        defaults
            .check_effective_topic_configs(&configs)
            .map_err(invalid_config)?;
    }
    Ok(configs)
}

/// The configs after the changes, or what is wrong with the changes.
pub fn apply_changes(
    schema: &ConfigSchema,
    present: &ConfigValues,
    changes: &[v1::ConfigChange],
) -> Result<ConfigValues, AdminRefusal> {
    use v1::config_change::Operation;
    if changes.len() > CHANGES_MAX {
        return Err(invalid_config(format!(
            "one request can change at most {CHANGES_MAX} configs of a resource"
        )));
    }
    let named: HashSet<&str> = changes.iter().map(|change| change.name.as_str()).collect();
    let mut configs = present.clone();
    let mut seen = HashSet::new();
    for change in changes {
        let name = change.name.as_str();
        if !seen.insert(name) {
            return Err(invalid_config(format!(
                "the request names config '{name}' twice"
            )));
        }
        if change.value.len() > VALUE_BYTES_MAX {
            return Err(invalid_config(format!(
                "the value of '{name}' is longer than {VALUE_BYTES_MAX} bytes"
            )));
        }
        let operation = Operation::try_from(change.operation)
            .map_err(|_| invalid_config(format!("unknown operation on config '{name}'")))?;
        let value = match operation {
            Operation::Set => change.value.clone(),
            Operation::Expect => continue,
            Operation::Delete => {
                // Deleting an unknown config is no error, as in Apache Kafka: mirroring
                // tools delete every config that has its default value in the other cluster.
                configs.remove(name);
                continue;
            }
            Operation::ResetOthers => {
                configs.retain(|name, _| named.contains(name.as_str()));
                continue;
            }
            Operation::Append | Operation::Subtract => {
                if !(schema.is_list)(name) {
                    return Err(invalid_config(format!("config '{name}' is not a list")));
                }
                let present = (schema.effective)(&configs, name);
                append_or_subtract(present, &change.value, operation == Operation::Append)
            }
        };
        configs.insert(name.to_owned(), (schema.canonical)(name, &value)?);
    }
    Ok(configs)
}

fn append_or_subtract(present: &str, words: &str, append: bool) -> String {
    fn split(list: &str) -> impl Iterator<Item = &str> {
        list.split(',')
            .map(str::trim)
            .filter(|word| !word.is_empty())
    }
    let mut list: Vec<&str> = split(present).collect();
    if append {
        let mut seen: HashSet<&str> = split(present).collect();
        list.extend(split(words).filter(|word| seen.insert(word)));
    } else {
        let removed: HashSet<&str> = split(words).collect();
        list.retain(|word| !removed.contains(word));
    }
    list.join(",")
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::configs;
    use v1::config_change::Operation;

    use super::*;

    fn altered(
        present: &ConfigValues,
        changes: &[v1::ConfigChange],
    ) -> Result<ConfigValues, AdminRefusal> {
        super::apply_topic_changes(&ResourceConfigs::default(), present, changes)
    }

    fn change(name: &str, operation: Operation, value: &str) -> v1::ConfigChange {
        v1::ConfigChange {
            name: name.to_owned(),
            operation: operation.into(),
            value: value.to_owned(),
        }
    }

    fn check(
        present: &[(&str, &str)],
        change: v1::ConfigChange,
        expected: Option<&[(&str, &str)]>,
    ) {
        let altered = altered(&configs(present), &[change]);
        assert_eq!(altered.ok(), expected.map(configs));
    }

    #[test]
    fn configs_are_set_deleted_appended_and_subtracted() {
        let retention = |operation, value| change("retention.ms", operation, value);
        let five = [("retention.ms", "5")];
        check(&[], retention(Operation::Set, "5"), Some(&five));
        check(&[], retention(Operation::Set, "x"), None);
        check(&[], change("no.such", Operation::Set, "1"), None);
        check(&five, retention(Operation::Delete, ""), Some(&[]));
        check(&[], retention(Operation::Append, "1"), None);
        let policy = |value| [("cleanup.policy", value)];
        let append = || change("cleanup.policy", Operation::Append, "compact");
        let subtract = || change("cleanup.policy", Operation::Subtract, "delete");
        check(&[], append(), Some(&policy("delete,compact")));
        check(
            &policy("compact,delete"),
            subtract(),
            Some(&policy("compact")),
        );
        check(&[], subtract(), Some(&policy("")));
        check(&policy(""), append(), Some(&policy("compact")));
    }

    #[test]
    fn changes_start_from_the_defaults_that_are_set() {
        use chronik_types::resource_configs::{ResourceEntry, ResourceKind};
        let mut defaults = ResourceConfigs::default();
        defaults.set(ResourceEntry {
            kind: ResourceKind::Broker,
            name: ALL_BROKERS.to_owned(),
            configs: configs(&[("log.cleanup.policy", ""), ("log.retention.ms", "-1")]),
        });
        let append = change("cleanup.policy", Operation::Append, "compact");
        let appended = super::apply_topic_changes(&defaults, &ConfigValues::new(), &[append]);
        assert_eq!(appended, Ok(configs(&[("cleanup.policy", "compact")])));
        let tiered = configs(&[("remote.storage.enable", "true")]);
        let local = [change("local.retention.ms", Operation::Set, "9999999999")];
        assert!(super::apply_topic_changes(&defaults, &tiered, &local).is_ok());
        assert!(altered(&tiered, &local).is_err());
    }

    #[test]
    fn all_configs_of_a_topic_are_replaced() {
        let present = configs(&[
            ("retention.ms", "5"),
            ("segment.ms", "6"),
            ("flush.ms", "7"),
        ]);
        let others = change("", Operation::ResetOthers, "");
        let set = change("segment.ms", Operation::Set, "8");
        let expected = Ok(configs(&[("segment.ms", "8")]));
        assert_eq!(altered(&present, &[set.clone(), others.clone()]), expected);
        assert_eq!(altered(&present, &[others.clone(), set]), expected);
        assert_eq!(altered(&present, &[others]), Ok(ConfigValues::new()));
    }

    #[test]
    fn an_expectation_is_compared_with_the_value_in_force() {
        let set = change("retention.ms", Operation::Set, "7");
        let request = |expected| {
            [
                change("retention.ms", Operation::Expect, expected),
                set.clone(),
            ]
        };
        let unlimited = configs(&[("retention.ms", "-1")]);
        assert_eq!(
            check_and_strip_expectations(&TOPIC_SCHEMA, &unlimited, &request("-1")),
            Ok(vec![set.clone()])
        );
        assert!(
            check_and_strip_expectations(
                &TOPIC_SCHEMA,
                &ConfigValues::new(),
                &request("604800000")
            )
            .is_ok()
        );
        let refused =
            check_and_strip_expectations(&TOPIC_SCHEMA, &unlimited, &request("5")).unwrap_err();
        assert_eq!(
            refused.message,
            "retention.ms is now '-1', but the request expects '5'"
        );
    }

    #[test]
    fn resetting_an_unknown_config_does_nothing() {
        let retention = [("retention.ms", "5")];
        let unknown = change("no.such", Operation::Delete, "");
        check(&retention, unknown.clone(), Some(&retention));
        let set = change("segment.ms", Operation::Set, "7");
        let both = altered(&ConfigValues::new(), &[unknown, set]).unwrap();
        assert_eq!(both, configs(&[("segment.ms", "7")]));
    }

    #[test]
    fn a_topic_with_contradicting_configs_can_still_be_changed() {
        let lag = |value| change("min.compaction.lag.ms", Operation::Set, value);
        let max = ("max.compaction.lag.ms", "5");
        check(&[max], lag("6"), None);
        let stored = [max, ("min.compaction.lag.ms", "6")];
        let expected = [max, ("min.compaction.lag.ms", "7")];
        check(&stored, lag("7"), Some(&expected));
    }
}
