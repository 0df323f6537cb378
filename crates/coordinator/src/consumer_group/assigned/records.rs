//! The records of consumer and share groups in `__consumer_offsets`. They have Apache Kafka's formats, except for the
//! state of a share partition, which Kafka keeps in another topic.
//!
//! Invariant: any bytes parse to a value or an error, in memory that is a small multiple of their size.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_proto::v1;
use chronik_types::id::TopicId;
use prost::Message;
use uuid::Uuid;

use super::GroupKind;
use super::member::{
    AssignedPartitions, ClassicMemberMetadata, CurrentAssignment, MemberMetadata,
    PartitionsWithEpochs, ReconciliationState, TopicIdAndPartition, group_by_topic,
};
use crate::runtime::batch::{CoordinatorRecord, UnreadableRecord};
use crate::runtime::fields::{
    for_each_tag, get_bytes, get_compact_list, get_i16, get_i32, get_i64, get_string, get_tag_zero,
    get_versioned_string, put_compact_length, put_compact_list, put_compact_nullable_string,
    put_compact_string, put_string, put_tag, put_tags, skip_tags,
};

/// What one record says about its group. `None` is a tombstone.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupChange {
    /// The group's epoch, and the hash of its subscriptions. The tombstone deletes the group.
    Epoch(Option<(i32, u64)>),
    /// The assignment epoch, and when the target was computed.
    AssignmentEpoch(Option<(i32, i64)>),
    /// The key is the member id. The tombstone removes the member.
    MemberMetadata(String, Option<MemberMetadata>),
    TargetAssignment(String, Option<AssignedPartitions>),
    CurrentAssignment(String, Option<CurrentAssignment>),
    ShareState(TopicIdAndPartition, Option<v1::ShareState>),
}

/// Record types: those of consumer groups, and those of share groups.
const EPOCH_TYPES: [i16; 2] = [3, 11];
const MEMBER_METADATA_TYPES: [i16; 2] = [5, 10];
const ASSIGNMENT_EPOCH_TYPES: [i16; 2] = [6, 12];
const TARGET_ASSIGNMENT_TYPES: [i16; 2] = [7, 13];
const CURRENT_ASSIGNMENT_TYPES: [i16; 2] = [8, 14];
/// Chronik's own record type, far from Kafka's numbers.
const SHARE_STATE_TYPE: i16 = 1000;
/// The tag of `MemberMetadata::caller`. Kafka's tools skip it.
const CALLER_TAG: u64 = 1000;

impl GroupChange {
    pub fn is_tombstone(&self) -> bool {
        use GroupChange as C;
        matches!(
            self,
            C::Epoch(None)
                | C::AssignmentEpoch(None)
                | C::MemberMetadata(_, None)
                | C::TargetAssignment(_, None)
                | C::CurrentAssignment(_, None)
                | C::ShareState(_, None)
        )
    }

    /// The ids are at most `STRING_MAX_BYTES` long.
    pub fn to_record(&self, kind: GroupKind, group: &str) -> CoordinatorRecord {
        let column = usize::from(kind == GroupKind::Share);
        let (record_type, member, value) = match self {
            GroupChange::Epoch(epoch) => (
                EPOCH_TYPES[column],
                None,
                encode_value(epoch, |out, epoch| put_epoch(out, kind, *epoch)),
            ),
            GroupChange::AssignmentEpoch(assignment) => (
                ASSIGNMENT_EPOCH_TYPES[column],
                None,
                encode_value(assignment, put_assignment_epoch),
            ),
            GroupChange::MemberMetadata(id, member_metadata) => (
                MEMBER_METADATA_TYPES[column],
                Some(id),
                encode_value(member_metadata, |out, one| {
                    put_member_metadata(out, kind, one)
                }),
            ),
            GroupChange::TargetAssignment(id, target) => (
                TARGET_ASSIGNMENT_TYPES[column],
                Some(id),
                encode_value(target, put_target),
            ),
            GroupChange::CurrentAssignment(id, current) => (
                CURRENT_ASSIGNMENT_TYPES[column],
                Some(id),
                encode_value(current, |out, one| put_current_assignment(out, kind, one)),
            ),
            GroupChange::ShareState(_, state) => (
                SHARE_STATE_TYPE,
                None,
                encode_value(state, |out, state| out.extend(state.encode_to_vec())),
            ),
        };
        let mut key = BytesMut::new();
        key.put_i16(record_type);
        put_string(&mut key, group);
        if let Some(member) = member {
            put_string(&mut key, member);
        }
        if let GroupChange::ShareState((topic, partition), _) = self {
            key.put_u128(topic.0.as_u128());
            key.put_i32(*partition);
        }
        CoordinatorRecord {
            key: key.freeze(),
            value,
        }
    }

    /// The group's kind and id, and the change. Returns `None` for a record of another type.
    pub fn parse(
        record: &CoordinatorRecord,
    ) -> Result<Option<(GroupKind, String, GroupChange)>, UnreadableRecord> {
        const WHAT: &str = "record of a group";
        let mut key = &record.key[..];
        let record_type = get_i16(&mut key).ok_or(UnreadableRecord::Malformed(WHAT))?;
        let all = [
            EPOCH_TYPES,
            MEMBER_METADATA_TYPES,
            ASSIGNMENT_EPOCH_TYPES,
            TARGET_ASSIGNMENT_TYPES,
            CURRENT_ASSIGNMENT_TYPES,
        ];
        let kind = match all.iter().find(|types| types.contains(&record_type)) {
            Some([consumer, _]) if *consumer == record_type => GroupKind::Consumer,
            None if record_type != SHARE_STATE_TYPE => return Ok(None),
            _ => GroupKind::Share,
        };
        let mut value = record.value.as_deref();
        if let Some(version) = value
            .as_mut()
            .and_then(get_i16)
            .filter(|version| *version != 0)
        {
            return Err(UnreadableRecord::UnknownVersion {
                what: WHAT,
                version,
            });
        }
        let parsed = get_string(&mut key).zip(parse_change(record_type, kind, &mut key, value));
        let (group, change) = parsed.ok_or(UnreadableRecord::Malformed(WHAT))?;
        Ok(Some((kind, group, change)))
    }
}

/// Encodes a value of version 0.
fn encode_value<T>(content: &Option<T>, put: impl FnOnce(&mut BytesMut, &T)) -> Option<Bytes> {
    let mut out = BytesMut::new();
    out.put_i16(0);
    put(&mut out, content.as_ref()?);
    Some(out.freeze())
}

fn parse_change(
    record_type: i16,
    kind: GroupKind,
    key: &mut &[u8],
    value: Option<&[u8]>,
) -> Option<GroupChange> {
    /// The outer `None` is malformed, the inner one a tombstone.
    fn parse_value<T>(
        value: Option<&[u8]>,
        get: impl FnOnce(&mut &[u8]) -> Option<T>,
    ) -> Option<Option<T>> {
        value.map_or(Some(None), |mut value| get(&mut value).map(Some))
    }
    Some(if EPOCH_TYPES.contains(&record_type) {
        GroupChange::Epoch(parse_value(value, |bytes| get_epoch(bytes, kind))?)
    } else if ASSIGNMENT_EPOCH_TYPES.contains(&record_type) {
        GroupChange::AssignmentEpoch(parse_value(value, |bytes| {
            Some((get_i32(bytes)?, get_tagged_i64(bytes)?))
        })?)
    } else if MEMBER_METADATA_TYPES.contains(&record_type) {
        GroupChange::MemberMetadata(
            get_string(key)?,
            parse_value(value, |bytes| get_member_metadata(bytes, kind))?,
        )
    } else if TARGET_ASSIGNMENT_TYPES.contains(&record_type) {
        let target =
            |bytes: &mut &[u8]| Some(get_partitions_with_epochs(bytes, 0)?.into_keys().collect());
        GroupChange::TargetAssignment(get_string(key)?, parse_value(value, target)?)
    } else if CURRENT_ASSIGNMENT_TYPES.contains(&record_type) {
        GroupChange::CurrentAssignment(
            get_string(key)?,
            parse_value(value, |bytes| get_current_assignment(bytes, kind))?,
        )
    } else {
        let partition = (get_topic_id(key)?, get_i32(key)?);
        GroupChange::ShareState(
            partition,
            parse_value(value, |bytes| v1::ShareState::decode(bytes).ok())?,
        )
    })
}

fn put_epoch(out: &mut BytesMut, kind: GroupKind, (epoch, hash): (i32, u64)) {
    out.put_i32(epoch);
    match kind {
        GroupKind::Consumer => put_tags(out, Some(&hash.to_be_bytes())),
        GroupKind::Share => {
            out.put_u64(hash);
            put_tags(out, None);
        }
    }
}

fn get_epoch(bytes: &mut &[u8], kind: GroupKind) -> Option<(i32, u64)> {
    let epoch = get_i32(bytes)?;
    let hash = match kind {
        GroupKind::Consumer => get_tagged_i64(bytes)?,
        GroupKind::Share => get_i64(bytes)?,
    };
    Some((epoch, hash.cast_unsigned()))
}

fn put_assignment_epoch(out: &mut BytesMut, (epoch, at_ms): &(i32, i64)) {
    out.put_i32(*epoch);
    put_tags(out, Some(&at_ms.to_be_bytes()));
}

/// Reads the field with tag 0. Its default is 0.
fn get_tagged_i64(bytes: &mut &[u8]) -> Option<i64> {
    get_tag_zero(bytes)?.map_or(Some(0), |mut tag| get_i64(&mut tag))
}

fn put_member_metadata(out: &mut BytesMut, kind: GroupKind, member_metadata: &MemberMetadata) {
    if kind == GroupKind::Consumer {
        put_compact_nullable_string(out, member_metadata.instance_id.as_deref());
    }
    put_compact_nullable_string(out, member_metadata.rack.as_deref());
    put_compact_string(out, &member_metadata.client_id);
    put_compact_string(out, &member_metadata.client_host);
    put_compact_list(out, &member_metadata.topics, |out, topic| {
        put_compact_string(out, topic)
    });
    if kind == GroupKind::Share {
        return put_tags(out, None);
    }
    put_compact_string(out, member_metadata.regex.as_deref().unwrap_or_default());
    out.put_i32(member_metadata.rebalance_timeout_ms);
    put_compact_nullable_string(out, member_metadata.assignor.as_deref());
    // The first byte says whether the rest is there.
    let mut tag = BytesMut::from(&[u8::from(member_metadata.classic.is_some())][..]);
    if let Some(classic) = &member_metadata.classic {
        tag.put_i32(classic.session_timeout_ms);
        put_compact_list(&mut tag, &classic.protocols, |out, (name, metadata)| {
            put_compact_string(out, name);
            put_compact_length(out, metadata.len());
            out.extend_from_slice(metadata);
            put_tags(out, None);
        });
        put_tags(&mut tag, None);
    }
    out.put_u8(1 + u8::from(member_metadata.caller.is_some()));
    put_tag(out, 0, &tag);
    if let Some(caller) = &member_metadata.caller {
        put_tag(out, CALLER_TAG, &caller.encode_to_vec());
    }
}

fn get_member_metadata(bytes: &mut &[u8], kind: GroupKind) -> Option<MemberMetadata> {
    let nullable = |bytes: &mut &[u8]| get_versioned_string(bytes, true);
    let mut member_metadata = MemberMetadata {
        instance_id: if kind == GroupKind::Consumer {
            nullable(bytes)?
        } else {
            None
        },
        rack: nullable(bytes)?,
        client_id: nullable(bytes)??,
        client_host: nullable(bytes)??,
        topics: get_compact_list(bytes, |bytes| nullable(bytes)?)?,
        ..MemberMetadata::default()
    };
    if kind == GroupKind::Share {
        return Some(member_metadata);
    }
    member_metadata.regex = nullable(bytes)?.filter(|regex| !regex.is_empty());
    member_metadata.rebalance_timeout_ms = get_i32(bytes)?;
    member_metadata.assignor = nullable(bytes)?;
    let mut caller = None;
    for_each_tag(&mut &bytes[..], |tag, value| {
        if tag == CALLER_TAG {
            caller = Some(v1::MemberCaller::decode(value).ok()?);
        }
        Some(())
    })?;
    member_metadata.caller = caller.map(Box::new);
    if let Some(mut tag) = get_tag_zero(bytes)?
        && tag.try_get_u8().ok()? == 1
    {
        member_metadata.classic = Some(ClassicMemberMetadata {
            session_timeout_ms: get_i32(&mut tag)?,
            protocols: get_compact_list(&mut tag, |bytes| {
                let protocol = (nullable(bytes)??, get_bytes(bytes, true)?);
                skip_tags(bytes).map(|()| protocol)
            })?,
        });
    }
    Some(member_metadata)
}

fn put_target(out: &mut BytesMut, target: &AssignedPartitions) {
    put_partitions(out, target, None);
    put_tags(out, None);
}

fn put_current_assignment(out: &mut BytesMut, kind: GroupKind, current: &CurrentAssignment) {
    out.put_i32(current.epoch);
    out.put_i32(current.previous_epoch);
    out.put_i8(current.state as i8);
    match kind {
        GroupKind::Share => put_partitions(out, current.assigned.keys(), None),
        GroupKind::Consumer => {
            for held in [&current.assigned, &current.revoking] {
                put_partitions(out, held.keys(), Some(held));
            }
        }
    }
    put_tags(out, None);
}

fn get_current_assignment(bytes: &mut &[u8], kind: GroupKind) -> Option<CurrentAssignment> {
    let epoch = get_i32(bytes)?;
    let states = [
        ReconciliationState::Stable,
        ReconciliationState::UnrevokedPartitions,
        ReconciliationState::UnreleasedPartitions,
    ];
    Some(CurrentAssignment {
        epoch,
        previous_epoch: get_i32(bytes)?,
        state: *states.get(usize::from(bytes.try_get_u8().ok()?))?,
        assigned: get_partitions_with_epochs(bytes, epoch)?,
        revoking: if kind == GroupKind::Consumer {
            get_partitions_with_epochs(bytes, epoch)?
        } else {
            PartitionsWithEpochs::new()
        },
    })
}

/// Writes the partitions, each with the epoch at which it was assigned if `epochs` are given.
fn put_partitions<'a>(
    out: &mut BytesMut,
    partitions: impl IntoIterator<Item = &'a TopicIdAndPartition>,
    epochs: Option<&PartitionsWithEpochs>,
) {
    put_compact_list(
        out,
        &group_by_topic(partitions),
        |out, (topic, partitions)| {
            out.put_u128(topic.0.as_u128());
            put_compact_list(out, partitions, |out, partition| out.put_i32(*partition));
            let tag = epochs.map(|epochs| {
                let mut tag = BytesMut::new();
                put_compact_list(&mut tag, partitions, |out, at| {
                    out.put_i32(epochs[&(*topic, *at)])
                });
                tag
            });
            put_tags(out, tag.as_deref());
        },
    );
}

/// Partitions without an epoch of their own get `epoch`.
fn get_partitions_with_epochs(bytes: &mut &[u8], epoch: i32) -> Option<PartitionsWithEpochs> {
    let mut held = PartitionsWithEpochs::new();
    get_compact_list::<(), ()>(bytes, |bytes| {
        let topic = get_topic_id(bytes)?;
        let partitions: Vec<i32> = get_compact_list(bytes, get_i32)?;
        let epochs: Vec<i32> = match get_tag_zero(bytes)? {
            // The list may be null.
            None | Some([0]) => Vec::new(),
            Some(mut tag) => get_compact_list(&mut tag, get_i32)?,
        };
        let epochs = epochs.into_iter().chain(std::iter::repeat(epoch));
        held.extend(
            partitions
                .into_iter()
                .map(|partition| (topic, partition))
                .zip(epochs),
        );
        Some(())
    })?;
    Some(held)
}

fn get_topic_id(bytes: &mut &[u8]) -> Option<TopicId> {
    Some(TopicId(Uuid::from_u128(bytes.try_get_u128().ok()?)))
}

#[cfg(test)]
#[path = "records_test.rs"]
pub(crate) mod tests;
