//! Decides whether a topic may get dead letters, by Apache Kafka's rules. Pure.

use chronik_types::broker_config::{DEAD_LETTER_AUTO_CREATE, DEAD_LETTER_PREFIX};
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::id::PartitionIndex;
use chronik_types::topic_config::{
    DEAD_LETTER_GROUP_ENABLE, MAX_MESSAGE_BYTES, effective_number, is_on,
};

use crate::Failure;

/// Letters are collected up to this size, even if the topic takes larger batches.
const BATCH_MAX_BYTES: usize = 512 * 1024;

pub struct Target<'a> {
    pub partition: &'a Partition,
    pub batch_max_bytes: usize,
}

/// Where the letters of the partition `source` go. `None`: the topic is to be created.
pub fn check<'a>(
    image: &'a ClusterImage,
    name: &str,
    source: PartitionIndex,
) -> Result<Option<Target<'a>>, Failure> {
    let prefix = image.cluster_config(DEAD_LETTER_PREFIX);
    if !name.starts_with(prefix) {
        let (topic, prefix) = (name.to_owned(), prefix.to_owned());
        return Err(Failure::WrongPrefix { topic, prefix });
    }
    let Some(topic) = image.topic_by_name(name) else {
        let creates = image.cluster_config(DEAD_LETTER_AUTO_CREATE) == "true";
        return creates
            .then_some(None)
            .ok_or_else(|| Failure::Missing(name.to_owned()));
    };
    if !is_on(&topic.configs, DEAD_LETTER_GROUP_ENABLE) {
        return Err(Failure::NotEnabled(name.to_owned()));
    }
    let index = source.0 % i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let partition = topic
        .partition(index.into())
        .expect("a topic's partitions have no gaps");
    let size_max = effective_number(
        &image.configs_of(topic, partition.leader),
        MAX_MESSAGE_BYTES,
    );
    Ok(Some(Target {
        partition,
        batch_max_bytes: usize::try_from(size_max).unwrap_or(0).min(BATCH_MAX_BYTES),
    }))
}
