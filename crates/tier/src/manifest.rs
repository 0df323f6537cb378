//! A partition's metadata in the bucket: its manifest, and the pages and indexes that the manifest refers to. All are
//! JSON, with a checksum.
//!
//! Invariant: `decode` accepts only contiguous offset ranges, and object names within the partition's prefix.

use bytes::Bytes;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::{ClusterLevel, LevelGated};
use chronik_types::record_batch::crc32c;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::TierError;
use crate::layout::parse_name_offset;

const FORMAT_VERSION: u32 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
pub struct PartitionManifest {
    /// The cluster that writes the partition.
    pub cluster_id: String,
    /// None if a release before 0.2 founded the cluster, or wrote this manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founding_id: Option<String>,
    pub topic: String,
    /// Chosen by the partition's Raft group. One that has lost all its replicas starts another log.
    pub log_id: u64,
    /// The last writer's Raft group.
    #[serde(default)]
    pub raft_group_id: u64,
    /// The leader epoch of that group's last recovery, which may have dropped records; 0 if there was none.
    #[serde(default)]
    pub recovery_epoch: i32,
    /// The leader epoch of the last writer. A leader with an older one does not write.
    pub leader_epoch: i32,
    /// Rises with each write, so that no ETag comes back.
    pub sequence: u64,
    /// The log start offset. It may lie within the first segment.
    pub start_offset: i64,
    /// The offset after the last segment, which stays if that is deleted.
    pub end_offset: i64,
    /// Each stands for a list of segments. They come before `segments`.
    pub pages: Vec<BucketSegment>,
    pub segments: Vec<BucketSegment>,
    /// The topic was deleted, and its objects are being removed. No cluster can take it over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// This is the backup of a compacted topic. Its segments are replaced from time to time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_compacted: bool,
    /// Retention or a user has given up the objects that begin below this offset.
    #[serde(default)]
    pub given_up_below: i64,
    /// Names of other objects that were replaced or given up, and may not be deleted yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given_up: Vec<String>,
    /// How often a cluster has taken the partition over. It is counted only for the schema registry's topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub take_over_count: Option<u32>,
    /// How far the leader's log was compacted when this backup replaced the last one. It is recorded from level 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compacted_end_offset: Option<i64>,
}

/// A cluster that writes to the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnerCluster {
    pub cluster_id: String,
    pub founding_id: Option<String>,
}

/// A range of the log in one object, or the sum of a page's segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
pub struct BucketSegment {
    pub name: String,
    pub start_offset: i64,
    pub end_offset: i64,
    pub size_bytes: u64,
    /// Negative if no record has a timestamp.
    pub max_timestamp: i64,
    /// For retention: `max_timestamp`, or the time of the upload if there is none.
    pub newest_ms: i64,
    /// Set if the segment is one chunk without aborted transactions, and so has no index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crc32c: Option<u32>,
}

/// Whole batches of a segment, which are downloaded together. An index is the list of a segment's chunks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
pub struct SegmentChunk {
    pub end_offset: i64,
    pub position: u64,
    pub size_bytes: u32,
    pub max_timestamp: i64,
    /// The checksum of the chunk, because a batch's own checksum leaves out its offset and length.
    pub crc32c: u32,
    /// Producer id and first offset in this chunk of each aborted transaction, in the order of the offsets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aborted: Vec<(i64, i64)>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, serde(deny_unknown_fields))]
struct ChecksumEnvelope<'a> {
    format: u32,
    /// The checksum of the bytes of `content`.
    crc32c: u32,
    #[serde(borrow)]
    content: &'a RawValue,
}

impl OwnerCluster {
    pub fn from_image(image: &ClusterImage) -> OwnerCluster {
        OwnerCluster {
            cluster_id: image.cluster_id.clone(),
            founding_id: image.founding_id().map(|id| id.to_string()),
        }
    }

    /// `CLUSTER-ID.FOUNDING-ID`. A cluster's id may be any text.
    pub fn folder(&self) -> String {
        let escape = |byte: u8| {
            if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) {
                char::from(byte).to_string()
            } else {
                format!("={byte:02x}")
            }
        };
        let ids = std::iter::once(&self.cluster_id).chain(&self.founding_id);
        let ids: Vec<String> = ids.map(|id| id.bytes().map(escape).collect()).collect();
        ids.join(".")
    }
}

/// A cluster without a founding id.
impl<Id: AsRef<str> + ?Sized> From<&Id> for OwnerCluster {
    fn from(cluster_id: &Id) -> OwnerCluster {
        OwnerCluster {
            cluster_id: cluster_id.as_ref().to_owned(),
            founding_id: None,
        }
    }
}

impl PartitionManifest {
    pub fn decode(key: &str, bytes: &[u8]) -> Result<PartitionManifest, TierError> {
        let manifest: PartitionManifest = decode(key, bytes)?;
        let is_valid = manifest.is_contiguous();
        require_valid_ranges(key, manifest, is_valid)
    }

    /// Whether its parts cover its offsets without a gap.
    pub(crate) fn is_contiguous(&self) -> bool {
        let first = self.pages_and_segments().next();
        let start = first.map_or(self.end_offset, |first| first.start_offset);
        parts_cover_range(self.pages_and_segments(), start, self.end_offset)
            && (start.max(0)..=self.end_offset).contains(&self.start_offset)
    }

    pub fn owner(&self) -> OwnerCluster {
        OwnerCluster {
            cluster_id: self.cluster_id.clone(),
            founding_id: self.founding_id.clone(),
        }
    }

    /// Founding ids are compared only if both have one.
    pub fn belongs_to(&self, owner: &OwnerCluster) -> bool {
        let foundings = self.founding_id.as_ref().zip(owner.founding_id.as_ref());
        self.cluster_id == owner.cluster_id && foundings.is_none_or(|(one, other)| one == other)
    }

    /// Marks the names of the objects that this writer's Raft group has uploaded since its last recovery.
    pub(crate) fn writer_tag(&self) -> u32 {
        let founding_id = self.founding_id.as_deref().unwrap_or_default();
        let writer = format!(
            "{} {founding_id} {} {} {}",
            self.cluster_id, self.log_id, self.raft_group_id, self.recovery_epoch
        );
        crc32c(writer.as_bytes())
    }

    /// Whether any record that is not deleted is in the segments.
    pub fn has_records(&self) -> bool {
        self.start_offset < self.end_offset
    }

    /// Pages, then segments.
    pub fn pages_and_segments(&self) -> impl Iterator<Item = &BucketSegment> {
        self.pages.iter().chain(&self.segments)
    }

    pub fn size_bytes(&self) -> u64 {
        self.pages_and_segments()
            .fold(0, |sum, part| sum.saturating_add(part.size_bytes))
    }
}

impl BucketSegment {
    /// Reads the page that this stands for.
    pub fn decode_page(&self, key: &str, bytes: &[u8]) -> Result<Vec<BucketSegment>, TierError> {
        let segments: Vec<BucketSegment> = decode(key, bytes)?;
        let is_valid = parts_cover_range(segments.iter(), self.start_offset, self.end_offset);
        require_valid_ranges(key, segments, is_valid)
    }

    pub fn decode_index(&self, key: &str, bytes: &[u8]) -> Result<Vec<SegmentChunk>, TierError> {
        let chunks: Vec<SegmentChunk> = decode(key, bytes)?;
        let ends =
            chunks
                .iter()
                .try_fold((self.start_offset, 0u64), |(offset, position), chunk| {
                    let follows = offset < chunk.end_offset
                        && position == chunk.position
                        && chunk.size_bytes > 0;
                    follows.then(|| (chunk.end_offset, position + u64::from(chunk.size_bytes)))
                });
        require_valid_ranges(
            key,
            chunks,
            ends == Some((self.end_offset, self.size_bytes)),
        )
    }

    /// The segment's single chunk, or `None` if the segment has an index.
    pub fn only_chunk(&self) -> Option<SegmentChunk> {
        Some(SegmentChunk {
            end_offset: self.end_offset,
            position: 0,
            size_bytes: self.size_bytes.try_into().ok()?,
            max_timestamp: self.max_timestamp,
            crc32c: self.crc32c?,
            aborted: Vec::new(),
        })
    }
}

impl LevelGated for PartitionManifest {
    fn needed_level(&self) -> ClusterLevel {
        let own = match self.compacted_end_offset {
            Some(_) => ClusterLevel::V0_6,
            None => ClusterLevel::FLOOR,
        };
        self.pages_and_segments()
            .map(LevelGated::needed_level)
            .fold(own, Ord::max)
    }
}

impl LevelGated for BucketSegment {
    fn needed_level(&self) -> ClusterLevel {
        ClusterLevel::FLOOR
    }
}

impl LevelGated for SegmentChunk {
    fn needed_level(&self) -> ClusterLevel {
        ClusterLevel::FLOOR
    }
}

/// Writers use `Bucket::encode`, which checks the level.
pub(crate) fn encode(content: &impl Serialize) -> Bytes {
    let content = serde_json::value::to_raw_value(content).expect("all keys of maps are strings");
    let envelope = ChecksumEnvelope {
        format: FORMAT_VERSION,
        crc32c: crc32c(content.get().as_bytes()),
        content: &content,
    };
    serde_json::to_vec(&envelope)
        .expect("it is numbers and JSON")
        .into()
}

pub fn decode<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, TierError> {
    let envelope: ChecksumEnvelope<'_> =
        serde_json::from_slice(bytes).map_err(|error| TierError::damaged(key, error))?;
    if envelope.format != FORMAT_VERSION {
        return Err(TierError::damaged(
            key,
            format!("it has format {}, of a later version", envelope.format),
        ));
    }
    if envelope.crc32c != crc32c(envelope.content.get().as_bytes()) {
        return Err(TierError::damaged(key, "its checksum is wrong"));
    }
    serde_json::from_str(envelope.content.get()).map_err(|error| TierError::damaged(key, error))
}

/// Whether a later release wrote this. It is not damaged then, though it cannot be decoded.
pub(crate) fn is_of_later_format(bytes: &[u8]) -> bool {
    serde_json::from_slice::<ChecksumEnvelope<'_>>(bytes)
        .is_ok_and(|envelope| envelope.format > FORMAT_VERSION)
}

fn parts_cover_range<'a>(
    mut parts: impl Iterator<Item = &'a BucketSegment>,
    start: i64,
    end: i64,
) -> bool {
    let next = |offset, part: &BucketSegment| {
        let follows =
            part.start_offset == offset && offset < part.end_offset && part.size_bytes > 0;
        (follows && parse_name_offset(&part.name) == Some(offset)).then_some(part.end_offset)
    };
    parts.try_fold(start, next) == Some(end)
}

fn require_valid_ranges<T>(key: &str, content: T, is_valid: bool) -> Result<T, TierError> {
    is_valid
        .then_some(content)
        .ok_or_else(|| TierError::damaged(key, "its ranges do not fit together"))
}
