//! The records of `__consumer_offsets` in Apache Kafka's formats: `OffsetCommitKey` (versions 0 and 1),
//! `OffsetCommitValue` (0 to 4), `GroupMetadataKey` (2) and `GroupMetadataValue` (0 to 4, written as 3). Kafka's own
//! tools can read them.
//!
//! Invariant: any bytes parse to a value or an error, and parsing allocates no more than a small multiple of the
//! input's size.

#[cfg(test)]
mod records_test;

use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

use crate::runtime::batch::{CoordinatorRecord, UnreadableRecord, parse_versioned};
use crate::runtime::fields::{
    for_each_tag, get_bytes, get_i16, get_i32, get_i64, get_string, get_versioned_length,
    get_versioned_string, put_compact_string, put_length, put_nullable_string, put_string, put_tag,
    skip_tags,
};

/// Chronik's own tagged field of a committed offset, far above Kafka's: the recovery epoch, and the expiry time or -1.
const RECOVERY_TAG: u64 = 10_000;

/// What a record describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRecordKey {
    Offset {
        group: String,
        topic: String,
        partition: i32,
    },
    Group {
        group: String,
    },
    /// A key of another type, such as those of `assigned::records`.
    Unknown {
        version: i16,
    },
}

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetCommitValue {
    pub offset: i64,
    /// -1 if unknown.
    pub leader_epoch: i32,
    pub metadata: String,
    pub commit_timestamp_ms: i64,
    /// Set only if the client chose its own retention (OffsetCommit up to v4).
    pub expire_timestamp_ms: Option<i64>,
    /// Nil if the client committed by topic name.
    pub topic_id: Uuid,
    /// The leader epoch of the partition's last recovery before the commit, if that recovery rewinds groups.
    pub recovery_epoch: Option<i32>,
}

/// A member as stored in the group's record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMemberValue {
    pub member_id: String,
    pub group_instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

/// A group after a rebalance, or an empty one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMetadataValue {
    pub protocol_type: String,
    pub generation: i32,
    pub protocol: Option<String>,
    pub leader: Option<String>,
    /// -1 if unknown.
    pub current_state_timestamp_ms: i64,
    pub members: Vec<GroupMemberValue>,
}

/// Key of a committed offset. All strings are at most `STRING_MAX_BYTES` long.
pub fn offset_key(group: &str, topic: &str, partition: i32) -> Bytes {
    let mut out = BytesMut::with_capacity(10 + group.len() + topic.len());
    out.put_i16(1);
    put_string(&mut out, group);
    put_string(&mut out, topic);
    out.put_i32(partition);
    out.freeze()
}

/// Key of a group.
pub fn group_key(group: &str) -> Bytes {
    let mut out = BytesMut::with_capacity(4 + group.len());
    out.put_i16(2);
    put_string(&mut out, group);
    out.freeze()
}

impl GroupRecordKey {
    pub fn parse(mut bytes: &[u8]) -> Result<GroupRecordKey, UnreadableRecord> {
        let bytes = &mut bytes;
        let malformed = UnreadableRecord::Malformed("record key");
        let mut parse = || {
            Some(match get_i16(bytes)? {
                0 | 1 => GroupRecordKey::Offset {
                    group: get_string(bytes)?,
                    topic: get_string(bytes)?,
                    partition: get_i32(bytes)?,
                },
                2 => GroupRecordKey::Group {
                    group: get_string(bytes)?,
                },
                version => GroupRecordKey::Unknown { version },
            })
        };
        parse().ok_or(malformed)
    }
}

impl OffsetCommitValue {
    /// Chooses the version as Kafka does: 1 with an expiry time of its own, 4 with a topic id, otherwise 3.
    /// A recovery epoch needs the tagged fields of version 4.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64 + self.metadata.len());
        match self.expire_timestamp_ms {
            Some(expire_timestamp_ms) if self.recovery_epoch.is_none() => {
                out.put_i16(1);
                out.put_i64(self.offset);
                put_string(&mut out, &self.metadata);
                out.put_i64(self.commit_timestamp_ms);
                out.put_i64(expire_timestamp_ms);
            }
            None if self.topic_id.is_nil() && self.recovery_epoch.is_none() => {
                out.put_i16(3);
                out.put_i64(self.offset);
                out.put_i32(self.leader_epoch);
                put_string(&mut out, &self.metadata);
                out.put_i64(self.commit_timestamp_ms);
            }
            expire_timestamp_ms => {
                out.put_i16(4);
                out.put_i64(self.offset);
                out.put_i32(self.leader_epoch);
                put_compact_string(&mut out, &self.metadata);
                out.put_i64(self.commit_timestamp_ms);
                out.put_u8(1 + u8::from(self.recovery_epoch.is_some())); // tagged fields
                put_tag(&mut out, 0, self.topic_id.as_bytes());
                if let Some(epoch) = self.recovery_epoch {
                    let mut field = Vec::from(epoch.to_be_bytes());
                    field.put_i64(expire_timestamp_ms.unwrap_or(-1));
                    put_tag(&mut out, RECOVERY_TAG, &field);
                }
            }
        }
        out.freeze()
    }

    pub fn parse(bytes: &[u8]) -> Result<OffsetCommitValue, UnreadableRecord> {
        parse_versioned(bytes, "committed offset", 4, |bytes, version| {
            let offset = get_i64(bytes)?;
            let leader_epoch = if version >= 3 { get_i32(bytes)? } else { -1 };
            let metadata = get_versioned_string(bytes, version >= 4)??;
            let commit_timestamp_ms = get_i64(bytes)?;
            let mut expire = if version == 1 { get_i64(bytes)? } else { -1 };
            let (mut topic_id, mut recovery_epoch) = (Uuid::nil(), None);
            if version >= 4 {
                for_each_tag(bytes, |tag, mut value| {
                    if tag == 0 {
                        topic_id = Uuid::from_slice(value).ok()?;
                    } else if tag == RECOVERY_TAG {
                        recovery_epoch = Some(get_i32(&mut value)?);
                        expire = get_i64(&mut value)?;
                    }
                    Some(())
                })?;
            }
            Some(OffsetCommitValue {
                offset,
                leader_epoch,
                metadata,
                commit_timestamp_ms,
                expire_timestamp_ms: (expire >= 0).then_some(expire),
                topic_id,
                recovery_epoch,
            })
        })
    }
}

impl GroupMetadataValue {
    /// Encodes version 3. The caller has limited the length of the strings and the number of members.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.size_bytes_max());
        out.put_i16(3);
        put_string(&mut out, &self.protocol_type);
        out.put_i32(self.generation);
        put_nullable_string(&mut out, self.protocol.as_deref());
        put_nullable_string(&mut out, self.leader.as_deref());
        out.put_i64(self.current_state_timestamp_ms);
        put_length(&mut out, self.members.len());
        for member in &self.members {
            put_string(&mut out, &member.member_id);
            put_nullable_string(&mut out, member.group_instance_id.as_deref());
            put_string(&mut out, &member.client_id);
            put_string(&mut out, &member.client_host);
            out.put_i32(member.rebalance_timeout_ms);
            out.put_i32(member.session_timeout_ms);
            for bytes in [&member.subscription, &member.assignment] {
                put_length(&mut out, bytes.len());
                out.extend_from_slice(bytes);
            }
        }
        out.freeze()
    }

    /// Upper bound for the encoded size.
    pub fn size_bytes_max(&self) -> usize {
        let optional = |s: &Option<String>| s.as_ref().map_or(0, String::len);
        let members: usize = self
            .members
            .iter()
            .map(GroupMemberValue::size_bytes_max)
            .sum();
        32 + self.protocol_type.len() + optional(&self.protocol) + optional(&self.leader) + members
    }

    pub fn parse(bytes: &[u8]) -> Result<GroupMetadataValue, UnreadableRecord> {
        parse_versioned(bytes, "group metadata", 4, parse_group)
    }
}

impl GroupMemberValue {
    fn size_bytes_max(&self) -> usize {
        let strings = self.member_id.len() + self.client_id.len() + self.client_host.len();
        let instance = self.group_instance_id.as_ref().map_or(0, String::len);
        32 + strings + instance + self.subscription.len() + self.assignment.len()
    }
}

fn parse_group(bytes: &mut &[u8], version: i16) -> Option<GroupMetadataValue> {
    let flexible = version >= 4;
    let protocol_type = get_versioned_string(bytes, flexible)??;
    let generation = get_i32(bytes)?;
    let protocol = get_versioned_string(bytes, flexible)?;
    let leader = get_versioned_string(bytes, flexible)?;
    let current_state_timestamp_ms = if version >= 2 { get_i64(bytes)? } else { -1 };
    let count = get_versioned_length(bytes, flexible)??;
    let mut members = Vec::new();
    for _ in 0..count {
        members.push(parse_member(bytes, version)?);
    }
    if flexible {
        skip_tags(bytes)?;
    }
    Some(GroupMetadataValue {
        protocol_type,
        generation,
        protocol,
        leader,
        current_state_timestamp_ms,
        members,
    })
}

fn parse_member(bytes: &mut &[u8], version: i16) -> Option<GroupMemberValue> {
    let flexible = version >= 4;
    let member_id = get_versioned_string(bytes, flexible)??;
    let group_instance_id = if version >= 3 {
        get_versioned_string(bytes, flexible)?
    } else {
        None
    };
    let client_id = get_versioned_string(bytes, flexible)??;
    let client_host = get_versioned_string(bytes, flexible)??;
    let rebalance_timeout_ms = if version >= 1 {
        Some(get_i32(bytes)?)
    } else {
        None
    };
    let session_timeout_ms = get_i32(bytes)?;
    let subscription = get_bytes(bytes, flexible)?;
    let assignment = get_bytes(bytes, flexible)?;
    if flexible {
        skip_tags(bytes)?;
    }
    Some(GroupMemberValue {
        member_id,
        group_instance_id,
        client_id,
        client_host,
        // Version 0 has one timeout for both.
        rebalance_timeout_ms: rebalance_timeout_ms.unwrap_or(session_timeout_ms),
        session_timeout_ms,
        subscription,
        assignment,
    })
}

/// The record of a committed offset. `None` gives its tombstone.
pub fn offset_record(
    group: &str,
    topic: &str,
    partition: i32,
    value: Option<&OffsetCommitValue>,
) -> CoordinatorRecord {
    CoordinatorRecord {
        key: offset_key(group, topic, partition),
        value: value.map(OffsetCommitValue::encode),
    }
}

/// The record of a group. `None` gives its tombstone.
pub fn group_record(group: &str, value: Option<&GroupMetadataValue>) -> CoordinatorRecord {
    CoordinatorRecord {
        key: group_key(group),
        value: value.map(GroupMetadataValue::encode),
    }
}
