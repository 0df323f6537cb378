//! Reads a topic's hold from the cluster image.

use chronik_broker_core::maintenance::retention::RetentionLimits;
use chronik_broker_replication::replica::LogConfig;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::BrokerId;
use chronik_types::resource_configs::split_list;
use chronik_types::topic_config::{
    RETENTION_BYTES, RETENTION_HOLD_BYTES, RETENTION_HOLD_GROUPS, RETENTION_MS, effective_number,
    effective_value, has_cleanup_policy,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HoldConfig {
    pub topic: String,
    /// Not empty.
    pub groups: Vec<String>,
    pub limit_bytes: u64,
}

impl HoldConfig {
    /// `None` if the topic names no group, or retention never deletes from this log.
    pub fn for_log(image: &ClusterImage, log: &LogConfig) -> Option<HoldConfig> {
        let (topic, retention) = (
            image.topic(log.topic_partition.topic_id)?,
            RetentionLimits::for_whole_log(log),
        );
        let groups = split_list(effective_value(&topic.configs, RETENTION_HOLD_GROUPS));
        let is_in_force = !groups.is_empty() && (retention.ms >= 0 || retention.bytes >= 0);
        is_in_force.then(|| HoldConfig {
            topic: topic.name.to_string(),
            groups: groups.into_iter().map(str::to_owned).collect(),
            limit_bytes: effective_number(&topic.configs, RETENTION_HOLD_BYTES).unsigned_abs(),
        })
    }
}

/// Whether the log has the retention that the image gives it. It follows the image a moment later. One change can lift
/// a hold and extend retention, and the old retention must not meet the lifted hold.
pub fn is_retention_current(image: &ClusterImage, log: &LogConfig, broker_id: BrokerId) -> bool {
    image
        .topic(log.topic_partition.topic_id)
        .is_some_and(|topic| {
            let configs = image.configs_with_defaults(topic, Some(broker_id));
            has_cleanup_policy(&configs, "delete")
                && effective_number(&configs, RETENTION_MS) == log.retention_ms
                && effective_number(&configs, RETENTION_BYTES) == log.retention_bytes
        })
}
