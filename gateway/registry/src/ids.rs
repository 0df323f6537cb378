//! Chooses the id of a new schema.
//!
//! Within one history of the topic, the log's order decides: the ledger has the highest id, also after deletions. A
//! restore, a recovery or a failover may have lost the end of the log, while records with its ids survive in other
//! topics. So each starts a new history, whose ids begin far above any that the lost end can have had.

use std::sync::Arc;

use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::RaftGroupId;
use chronik_types::topic_config::SCHEMAS_TOPIC;
use chronik_types::topic_config::tier::{MOUNT, TAKE_OVER_COUNT};
use serde::{Deserialize, Serialize};

/// Records have four bytes for an id, and clients read them as signed.
pub const ID_MAX: u32 = i32::MAX as u32;
/// An import must leave room for new ids.
pub const IMPORTED_ID_MAX: u32 = 2_000_000_000;
/// More registrations than the lost end of a log is expected to hold.
const ID_GAP: u32 = 100_000;
/// The start of 2026, which is before any ledger.
const EARLIEST_LEDGER_MS: i64 = 1_767_225_600_000;

/// Written with every new id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaIdLedger {
    pub highest_id: u32,
    /// The history in which ids may continue from `highest_id`.
    pub history: SchemasTopicHistory,
    pub written_ms: i64,
}

/// The history that the topic is in, according to the cluster image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemasTopicHistory {
    pub name: String,
    /// How many clusters have taken the topic over from the bucket. The bucket counts a take-over before its cluster
    /// has the topic, so this includes histories of which the log has no trace.
    pub take_over_count: u32,
}

impl SchemasTopicHistory {
    pub fn from_image(image: &ClusterImage, topic: &Topic, group: RaftGroupId) -> Self {
        let count = topic.configs.get(TAKE_OVER_COUNT);
        let topic = topic.topic_id;
        let recovery = image
            .last_recovery(group)
            .map_or(0, |one| one.leader_epoch.0);
        let mirror = image.mirror_topic(topic).map_or(0, |one| one.epoch);
        let (cluster, restore) = (
            image.founding_id().unwrap_or_default(),
            image.last_restore_revision(),
        );
        Self {
            name: format!(
                "cluster {cluster}, topic {topic}, group {group}, restore {restore}, recovery {recovery}, \
                 mirror {mirror}"
            ),
            take_over_count: count.and_then(|count| count.parse().ok()).unwrap_or(0),
        }
    }
}

/// Whether the cluster may have records with ids of which an empty registry has no trace.
pub fn may_have_lost_ids(image: &ClusterImage) -> bool {
    let is_recovered = |topic: &Arc<Topic>| {
        let mut groups = topic.partitions.iter().map(|one| one.raft_group_id);
        groups.any(|group| image.last_recovery(group).is_some())
    };
    image.may_have_deleted_schemas_topic()
        || image.last_restore_revision() > 0
        || image.mirror_topics().next().is_some()
        || image.topic_by_name(SCHEMAS_TOPIC).is_some_and(is_recovered)
        || (image.topics.values()).any(|topic| topic.configs.contains_key(MOUNT))
}

/// The id above which new ones begin after this one was imported. No listing shows the ids that the source has given to
/// schemas which it deleted permanently, so it leaves the gap of a new history.
pub fn id_floor_after_import(id: u32) -> u32 {
    id + ID_GAP
}

/// The id above which `history` begins. It leaves a gap for the ledger's history, and one for each restore since.
///
/// The ledger's age also separates histories that nothing counts, such as a failover beside a recovery of its source.
pub fn id_floor_for_history(
    highest_id: u32,
    ledger: Option<&SchemaIdLedger>,
    history: &SchemasTopicHistory,
    now_ms: i64,
) -> u32 {
    let written_ms = ledger.map_or(EARLIEST_LEDGER_MS, |ledger| ledger.written_ms);
    let age_seconds = (now_ms.saturating_sub(written_ms) / 1000).clamp(0, ID_MAX.into()) as u32;
    let known = ledger.map_or(0, |ledger| ledger.history.take_over_count);
    // A mirror's copy has the ledger of another topic, whose count may be higher.
    let gaps = history.take_over_count.saturating_sub(known).max(1);
    (highest_id.saturating_add(ID_GAP.saturating_mul(gaps))).saturating_add(age_seconds)
}
