//! Decides whether a topic may get dead letters, by Apache Kafka's rules and two of our own. Pure.

use chronik_broker_core::share::SharePartitionKey;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::dead_letter;
use chronik_types::id::BrokerId;
use chronik_types::resource_configs::{ALL_BROKERS, ResourceKind};
use chronik_types::topic_config::{MAX_MESSAGE_BYTES, effective_number};

use crate::DeadLetterError;
use crate::letters::DeadLetterSizeLimits;

/// Dead letters are collected up to this size, even if the topic takes larger batches.
const BATCH_MAX_BYTES: usize = 512 * 1024;

/// A larger dead letter might not fit into a call between brokers.
const DEAD_LETTER_MAX_BYTES: usize = chronik_proto::MESSAGE_SIZE_MAX / 2;

pub struct DeadLetterDestination<'a> {
    pub partition: &'a Partition,
    pub limits: DeadLetterSizeLimits,
}

/// Where the dead letters of the partition `source` go. Returns `None` if the topic has to be created.
pub fn check_destination<'a>(
    image: &'a ClusterImage,
    name: &str,
    source: &SharePartitionKey,
) -> Result<Option<DeadLetterDestination<'a>>, DeadLetterError> {
    let topic = image.topic_by_name(name);
    let defaults = image
        .resource_configs
        .get(ResourceKind::Broker, ALL_BROKERS);
    dead_letter::check_topic(name, topic.map(|topic| &topic.configs), defaults)?;
    let Some(topic) = topic else {
        return Ok(None);
    };
    if topic.topic_id == source.topic_id {
        return Err(DeadLetterError::OwnSource(name.to_owned()));
    }
    let index = source.partition.0 % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let partition = topic
        .partition(index.into())
        .expect("a topic's partitions have no gaps");
    let dead_letter_bytes =
        message_max_bytes(image, topic, partition.leader).min(DEAD_LETTER_MAX_BYTES);
    let limits = DeadLetterSizeLimits {
        batch_bytes: dead_letter_bytes.min(BATCH_MAX_BYTES),
        dead_letter_bytes,
    };
    Ok(Some(DeadLetterDestination { partition, limits }))
}

pub fn message_max_bytes(image: &ClusterImage, topic: &Topic, broker: Option<BrokerId>) -> usize {
    usize::try_from(effective_number(
        &image.configs_with_defaults(topic, broker),
        MAX_MESSAGE_BYTES,
    ))
    .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use chronik_types::dead_letter::InvalidDeadLetterTopic;
    use chronik_types::id::TopicId;
    use chronik_types::topic_config::DEAD_LETTER_GROUP_ENABLE;

    use super::*;

    #[test]
    fn a_target_is_neither_the_source_nor_compacted() {
        let outcome = |policy: &str, source_id: u128| {
            let configs = [
                (DEAD_LETTER_GROUP_ENABLE, "true"),
                ("cleanup.policy", policy),
            ];
            let topic = Topic {
                topic_id: TopicId::default(),
                name: "dlq.jobs".into(),
                configs: configs
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .into(),
                partitions: [Partition::default()].into_iter().collect(),
            };
            let mut image = ClusterImage::default();
            image.topic_ids.insert(topic.name.clone(), topic.topic_id);
            image.topics.insert(topic.topic_id, topic.into());
            let source = SharePartitionKey {
                group: "g".into(),
                topic_id: TopicId(uuid::Uuid::from_u128(source_id)),
                partition: 7.into(),
            };
            check_destination(&image, "dlq.jobs", &source).map(|target| target.is_some())
        };
        assert!(matches!(outcome("delete", 1), Ok(true)));
        assert!(matches!(
            outcome("delete", 0),
            Err(DeadLetterError::OwnSource(_))
        ));
        assert!(matches!(
            outcome("compact,delete", 1),
            Err(DeadLetterError::Topic(InvalidDeadLetterTopic::Compacted(_)))
        ));
    }
}
