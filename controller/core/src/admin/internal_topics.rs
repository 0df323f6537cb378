//! Protects `__consumer_offsets` and `__transaction_state`, whose logs are the only state that coordinators have.
//!
//! Invariant: no request deletes one of them, changes its number of partitions, or gives it a config with which it
//! would lose records or refuse those of its coordinators.

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::TopicRefusal;
use chronik_proto::v1::admin_server::Admin as _;
use chronik_proto::v1::{self, AdminError};
use chronik_types::cluster_image::Topic;
use chronik_types::resource_configs::ConfigValues;
use chronik_types::topic_config::{self as config, effective_number, effective_value};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use futures::future::BoxFuture;
use tonic::Status;

use super::configs::invalid_config;
use crate::admin::service::AdminRpc;
use crate::controller::ControllerHandle;

const NAMES: [&str; 2] = [CONSUMER_OFFSETS, TRANSACTION_STATE];
const COMPACT: &str = "compact";
const HOUR_MS: i64 = 3_600_000;
const REFUSES_RECORDS: &str = "it could refuse the records of its coordinators";
/// Configs with their least values, and what would happen below them.
const MINIMUMS: [(&str, i64, &str); 4] = [
    (
        config::DELETE_RETENTION_MS,
        HOUR_MS,
        "a coordinator that loads it could miss the end of a transaction",
    ),
    (config::MAX_MESSAGE_BYTES, 1 << 20, REFUSES_RECORDS),
    (
        config::MESSAGE_TIMESTAMP_AFTER_MAX_MS,
        HOUR_MS,
        REFUSES_RECORDS,
    ),
    (
        config::MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
        HOUR_MS,
        REFUSES_RECORDS,
    ),
];
/// The segment size with which gateways create `__consumer_offsets`.
const SEGMENT_BYTES: &str = "104857600";
const CREATE_TIMEOUT_MS: u32 = 20_000;

/// Gateways create the topic for the first consumer, but offsets may be imported before there is one.
pub fn ensure_offsets_topic(controller: &ControllerHandle) -> BoxFuture<'_, Result<(), Status>> {
    Box::pin(async move {
        if controller.image().topic_by_name(CONSUMER_OFFSETS).is_some() {
            return Ok(());
        }
        let topics = vec![v1::NewTopic {
            name: CONSUMER_OFFSETS.to_owned(),
            partition_count: -1,
            replication_factor: -1,
            configs: [("segment.bytes".to_owned(), SEGMENT_BYTES.to_owned())].into(),
            ..Default::default()
        }];
        let request = v1::CreateTopicsRequest {
            topics,
            timeout_ms: CREATE_TIMEOUT_MS,
            validate_only: false,
        };
        let response = AdminRpc::new(controller.clone())
            .create_topics(tonic::Request::new(request))
            .await?;
        let created = response.into_inner().topics.pop().unwrap_or_default();
        match created.error() {
            AdminError::None | AdminError::TopicAlreadyExists | AdminError::TimedOut => Ok(()),
            _ => Err(Status::failed_precondition(format!(
                "cannot create {CONSUMER_OFFSETS}: {}",
                created.error_message
            ))),
        }
    })
}

pub fn check_deletable(topic: &Topic) -> Result<&Topic, AdminRefusal> {
    if topic.is_internal() {
        let why =
            "an internal topic cannot be deleted: it holds the state of all groups or transactions";
        return Err(AdminRefusal::new(AdminError::InvalidRequest, why));
    }
    Ok(topic)
}

pub fn check_can_add_partitions(topic: &Topic) -> Result<(), AdminRefusal> {
    if topic.is_internal() {
        let why = "an internal topic cannot get more partitions: groups or transactions would lose their state";
        return Err(AdminRefusal::new(AdminError::InvalidPartitions, why));
    }
    Ok(())
}

/// Checks a topic that is to be created. An internal one is compacted.
pub fn prepare_new_topic(name: &str, configs: &mut ConfigValues) -> Result<(), AdminRefusal> {
    let key = name.replace('.', "_");
    let Some(internal) = NAMES.into_iter().find(|internal| *internal == key) else {
        return Ok(());
    };
    if name != internal {
        // The internal topic could not be created any more.
        let collision = TopicRefusal::NameCollides(internal.to_owned());
        return Err(AdminRefusal::for_topic(name, collision));
    }
    configs
        .entry(config::CLEANUP_POLICY.to_owned())
        .or_insert_with(|| COMPACT.to_owned());
    forbidden_configs(configs)
        .pop()
        .map_or(Ok(()), |(_, why)| Err(invalid_config(why)))
}

/// Checks the next configs of a topic. A value that an earlier release accepted does not prevent other changes.
pub fn checked_configs(topic: &Topic, next: ConfigValues) -> Result<ConfigValues, AdminRefusal> {
    if !topic.is_internal() {
        return Ok(next);
    }
    let is_changed =
        |name: &str| effective_value(&topic.configs, name) != effective_value(&next, name);
    match forbidden_configs(&next)
        .into_iter()
        .find(|(name, _)| is_changed(name))
    {
        Some((_, why)) => Err(invalid_config(why)),
        None => Ok(next),
    }
}

/// A topic from a backup, without the configs that would prevent its creation.
pub fn without_forbidden_configs(topic: &v1::NewTopic) -> v1::NewTopic {
    let mut topic = topic.clone();
    if NAMES.contains(&topic.name.as_str()) {
        for (name, _) in forbidden_configs(&topic.configs.clone().into_iter().collect()) {
            topic.configs.remove(name);
        }
    }
    topic
}

/// The configs whose values an internal topic must not have, each with the reason.
fn forbidden_configs(configs: &ConfigValues) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    if effective_value(configs, config::CLEANUP_POLICY) != COMPACT {
        let why = "an internal topic needs cleanup.policy=compact: its oldest records may still be in force";
        found.push((config::CLEANUP_POLICY, why.to_owned()));
    }
    for (name, least, harm) in MINIMUMS {
        if effective_number(configs, name) < least {
            found.push((
                name,
                format!("an internal topic needs {name} of at least {least}: {harm}"),
            ));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{configs, topic_id};

    use super::*;

    #[test]
    fn a_harmful_config_of_an_earlier_release_prevents_neither_changes_nor_a_restore() {
        let (policy, small) = (("cleanup.policy", "delete"), ("segment.ms", "9"));
        let topic = Topic {
            topic_id: topic_id(1),
            name: CONSUMER_OFFSETS.into(),
            configs: configs(&[policy]),
            partitions: Default::default(),
        };
        assert!(checked_configs(&topic, configs(&[policy, small])).is_ok());
        assert!(checked_configs(&topic, configs(&[policy, ("max.message.bytes", "9")])).is_err());
        let saved = v1::NewTopic {
            name: CONSUMER_OFFSETS.to_owned(),
            configs: configs(&[policy, small]).into_iter().collect(),
            ..Default::default()
        };
        let mut restored = without_forbidden_configs(&saved)
            .configs
            .into_iter()
            .collect();
        assert_eq!(prepare_new_topic(CONSUMER_OFFSETS, &mut restored), Ok(()));
        assert_eq!(restored, configs(&[("cleanup.policy", "compact"), small]));
    }
}
