//! The topic `_schemas` as the cluster image shows it, and the requests that create and read it.

use std::time::Duration;

use chronik_gateway_core::PartitionRequest;
use chronik_gateway_core::feature::{FetchOptions, GatewayHandle, TopicCreationError};
use chronik_proto::v1::{self, PartitionError};
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::mirror::MirrorState;
use chronik_types::topic_config::tier::TopicTierConfig;
use chronik_types::topic_config::{SCHEMA_REGISTRY_STORE, SCHEMAS_TOPIC, is_registry_store};
use tokio_util::sync::CancellationToken;

use crate::ids::SchemasTopicHistory;

const FETCH_BYTES: u32 = 1 << 20;
/// An offset that no log reaches.
const BEYOND_END: i64 = i64::MAX / 2;

const CONFIGS: [(&str, &str); 6] = [
    (SCHEMA_REGISTRY_STORE, "true"),
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    // A hundred years: a gateway must see each tombstone, however long it was cut off.
    ("delete.retention.ms", "3153600000000"),
    // JSON's escapes can make the largest schema several times as long.
    ("max.message.bytes", "8388608"),
    ("segment.bytes", "16777216"),
];

pub struct SchemasTopic {
    pub history: SchemasTopicHistory,
    pub partition: Partition,
    pub partition_count: usize,
    /// Why this registry must not write to it.
    pub read_only_reason: Option<String>,
}

impl SchemasTopic {
    pub fn from_image(image: &ClusterImage) -> Option<Self> {
        let topic = image.topic_by_name(SCHEMAS_TOPIC)?;
        let partition = topic.partition(0.into())?.clone();
        Some(Self {
            history: SchemasTopicHistory::from_image(image, topic, partition.raft_group_id),
            partition,
            partition_count: topic.partitions.len(),
            read_only_reason: read_only_reason(image, topic),
        })
    }

    /// The response may carry an error of the partition.
    pub async fn fetch(
        &self,
        gateway: &GatewayHandle,
        fetch_offset: i64,
        max_wait: Duration,
    ) -> Result<v1::PartitionFetchResult, String> {
        let request = v1::PartitionFetch {
            raft_group_id: self.partition.raft_group_id.0,
            fetch_offset,
            max_bytes: FETCH_BYTES,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            from_follower: false,
        };
        let partition = self.partition.clone();
        let requests = [PartitionRequest { partition, request }];
        let options = FetchOptions {
            max_wait,
            read_committed: false,
            first_batch_max_bytes: None,
        };
        let responded = CancellationToken::new();
        let responses = gateway.fetch(&requests, options, &responded).await;
        let response = responses.into_values().next();
        let response = response.ok_or("its topic has no leader")?;
        response.map_err(|_| "the leader of its topic does not respond".to_owned())
    }

    /// A leader asks a majority before it rejects an offset beyond its log, so a deposed one cannot respond.
    pub async fn fetch_high_watermark(&self, gateway: &GatewayHandle) -> Result<i64, String> {
        let response = self.fetch(gateway, BEYOND_END, Duration::ZERO).await?;
        match response.error() {
            PartitionError::OffsetOutOfRange => Ok(response.high_watermark),
            _ => Err(format!(
                "its topic is unreadable: {}",
                response.error_message
            )),
        }
    }
}

fn read_only_reason(image: &ClusterImage, topic: &Topic) -> Option<String> {
    let mirror = image.mirror_topic(topic.topic_id);
    if let Some(mirror) = mirror.filter(|mirror| mirror.state != MirrorState::Stopped) {
        Some(format!(
            "the registry is read-only, because the mirror '{}' copies {SCHEMAS_TOPIC}",
            mirror.mirror
        ))
    } else if TopicTierConfig::new(&topic.configs).is_read_only() {
        Some(format!(
            "{SCHEMAS_TOPIC} is mounted read-only from the bucket"
        ))
    } else if !is_registry_store(&topic.configs) {
        Some(format!(
            "the registry is read-only, because {SCHEMAS_TOPIC} belongs to another registry: stop that one, and set \
             {SCHEMA_REGISTRY_STORE}=true on the topic"
        ))
    } else {
        None
    }
}

/// Asks a controller, because another gateway may just have created the topic.
pub async fn confirm_topic_absent(gateway: &GatewayHandle) -> Result<(), String> {
    let probe = v1::NewTopic {
        name: SCHEMAS_TOPIC.to_owned(),
        partition_count: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let checked = gateway.create_topic(probe, true).await;
    checked.map_err(|error| format!("this gateway does not know its topic: {error}"))
}

/// It also succeeds if another gateway was faster.
pub async fn create_schemas_topic(gateway: &GatewayHandle) -> Result<(), TopicCreationError> {
    let configs = CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let topic = v1::NewTopic {
        name: SCHEMAS_TOPIC.to_owned(),
        partition_count: 1,
        replication_factor: -1,
        configs: configs.into(),
        ..Default::default()
    };
    match gateway.create_topic(topic, false).await {
        Err(TopicCreationError::Exists) => Ok(()),
        created => created,
    }
}
