//! Reads a topic's hold from the cluster image.

use chronik_broker_core::upkeep::retention::Retention;
use chronik_broker_replication::replica::LogConfig;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::BrokerId;
use chronik_types::resource_configs::words;
use chronik_types::topic_config::{
    RETENTION_BYTES, RETENTION_HOLD_BYTES, RETENTION_HOLD_GROUPS, RETENTION_MS, effective,
    effective_number, has_cleanup,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    pub topic: String,
    /// Not empty.
    pub groups: Vec<String>,
    pub limit_bytes: u64,
}

impl Hold {
    /// `None` if the topic names no group, or retention never deletes from this log.
    pub fn of(image: &ClusterImage, log: &LogConfig) -> Option<Hold> {
        let (topic, retention) = (image.topic(log.place.topic_id)?, Retention::of(log));
        let groups = words(effective(&topic.configs, RETENTION_HOLD_GROUPS));
        let is_in_force = !groups.is_empty() && (retention.ms >= 0 || retention.bytes >= 0);
        is_in_force.then(|| Hold {
            topic: topic.name.to_string(),
            groups: groups.into_iter().map(str::to_owned).collect(),
            limit_bytes: effective_number(&topic.configs, RETENTION_HOLD_BYTES).unsigned_abs(),
        })
    }
}

/// Whether the log has the retention that the image gives it. It follows the image a moment later. One change can lift
/// a hold and extend retention, and the old retention must not meet the lifted hold.
pub fn is_retention_current(image: &ClusterImage, log: &LogConfig, broker_id: BrokerId) -> bool {
    image.topic(log.place.topic_id).is_some_and(|topic| {
        let configs = image.configs_of(topic, Some(broker_id));
        has_cleanup(&configs, "delete")
            && effective_number(&configs, RETENTION_MS) == log.retention_ms
            && effective_number(&configs, RETENTION_BYTES) == log.retention_bytes
    })
}
