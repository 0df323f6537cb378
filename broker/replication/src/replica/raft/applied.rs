//! The state that a replica derives from its log up to one index. It is saved with the log, and sent along with copies
//! of the log.
//!
//! Invariant: replicas that applied the same entries have the same state, except for idle producers that one of them
//! has already forgotten.

use bytes::{BufMut, Bytes, BytesMut};
use chronik_broker_raft::{LogId, Membership};
use chronik_storage::StoredFormat;
use chronik_storage::producer_state::ProducerTable;
use chronik_storage::versioned::{VersionedDecodeError, VersionedReader, put_count};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::offset::Offset;

use super::codec;
use crate::replica::mirror_entry::MirrorEntry;
use crate::replica::read::watermark::ReadLimits;
use crate::replica::tier_state::TierState;

/// Only for partitions that are or were part of a mirror.
const VERSION_WITH_MIRROR: u8 = 4;
/// Only for partitions that use the tier.
const VERSION_WITH_TIER: u8 = 3;
/// Includes the log start offset.
const VERSION: u8 = 2;
/// Only read: the first version, from when the log start offset was always 0.
const VERSION_WITHOUT_LOG_START: u8 = 1;

/// The state as of one log index.
#[derive(Debug, Clone, Default)]
pub struct AppliedState {
    pub log_id: Option<LogId>,
    pub membership: Membership,
    /// The entry that has the membership.
    pub membership_log_id: Option<LogId>,
    pub high_watermark: Offset,
    /// Set by committed entries. At most the high watermark.
    pub log_start_offset: Offset,
    pub producers: ProducerTable,
    pub tier: Option<TierState>,
    pub mirror: Option<MirrorEntry>,
}

impl AppliedState {
    /// How far consumers may read.
    pub fn read_limits(&self) -> ReadLimits {
        let high_watermark = self.high_watermark;
        // Records of an open transaction may be deleted; the transaction stays open all the same.
        let first_open = self
            .producers
            .first_open_transaction_offset()
            .unwrap_or(high_watermark);
        ReadLimits {
            high_watermark,
            last_stable_offset: first_open.clamp(self.log_start_offset, high_watermark),
        }
    }

    pub fn encode(&self, level: ClusterLevel) -> Bytes {
        let mut out = BytesMut::new();
        let version = if self.mirror.is_some() {
            VERSION_WITH_MIRROR
        } else if self.tier.is_some() {
            VERSION_WITH_TIER
        } else {
            VERSION
        };
        out.put_u8(StoredFormat::ReplicaState.assert_allowed(version, level));
        put_log_id(&mut out, &self.log_id);
        out.put_i64(self.high_watermark.0);
        put_log_id(&mut out, &self.membership_log_id);
        for part in [
            codec::encode_membership(&self.membership),
            self.producers.encode(level),
        ] {
            put_count(&mut out, part.len());
            out.put(part);
        }
        out.put_i64(self.log_start_offset.0);
        if let Some(mirror) = &self.mirror {
            mirror.encode(&mut out);
            out.put_u8(self.tier.is_some().into());
        }
        if let Some(tier) = &self.tier {
            tier.encode(&mut out);
        }
        // The log keeps these bytes, so they get a buffer without spare capacity.
        Bytes::copy_from_slice(&out)
    }

    pub fn decode(bytes: &[u8]) -> Result<AppliedState, VersionedDecodeError> {
        let versions = VERSION_WITHOUT_LOG_START..=VERSION_WITH_MIRROR;
        let (mut reader, version) =
            VersionedReader::with_version("replica state", bytes, versions)?;
        let log_id = read_log_id(&mut reader)?;
        let high_watermark = Offset(reader.i64()?);
        let membership_log_id = read_log_id(&mut reader)?;
        let size = reader.read_count(bytes.len())?;
        let membership = codec::decode_membership(reader.bytes(size)?)?;
        let size = reader.read_count(bytes.len())?;
        let producers = ProducerTable::decode(reader.bytes(size)?)?;
        let log_start_offset = match version {
            VERSION_WITHOUT_LOG_START => Offset::ZERO,
            _ => Offset(reader.i64()?),
        };
        if high_watermark < Offset::ZERO
            || !(Offset::ZERO..=high_watermark).contains(&log_start_offset)
        {
            return Err(reader.invalid_data_error());
        }
        let mirror = (version == VERSION_WITH_MIRROR)
            .then(|| MirrorEntry::decode(&mut reader))
            .transpose()?;
        let tier = (version == VERSION_WITH_TIER || mirror.is_some() && reader.u8()? != 0)
            .then(|| TierState::decode(&mut reader))
            .transpose()?;
        reader.expect_end()?;
        Ok(AppliedState {
            log_id,
            membership,
            membership_log_id,
            high_watermark,
            log_start_offset,
            producers,
            tier,
            mirror,
        })
    }
}

fn put_log_id(out: &mut impl BufMut, log_id: &Option<LogId>) {
    out.put_u8(u8::from(log_id.is_some()));
    if let Some(log_id) = log_id {
        out.put_u64(log_id.term);
        out.put_u64(log_id.index);
    }
}

fn read_log_id(reader: &mut VersionedReader<'_>) -> Result<Option<LogId>, VersionedDecodeError> {
    match reader.u8()? {
        0 => Ok(None),
        1 => {
            let (term, index) = (reader.u64()?, reader.u64()?);
            Ok(Some(LogId::new(term, index)))
        }
        _ => Err(reader.invalid_data_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use chronik_types::id::{BrokerId, ReplicaId};

    use super::*;

    fn applied() -> AppliedState {
        let voter = ReplicaId {
            broker_id: BrokerId(1),
            incarnation: 3,
        };
        let membership = Membership::new(vec![BTreeSet::from([voter])], []);
        AppliedState {
            log_id: Some(LogId::new(4, 77)),
            membership,
            membership_log_id: Some(LogId::new(1, 0)),
            high_watermark: Offset(1234),
            log_start_offset: Offset(1000),
            ..AppliedState::default()
        }
    }

    #[test]
    fn the_state_round_trips_and_survives_truncation() {
        let applied = applied();
        let bytes = applied.encode(ClusterLevel::FLOOR);
        let decoded = AppliedState::decode(&bytes).unwrap();
        assert_eq!(decoded.log_id, applied.log_id);
        assert_eq!(decoded.membership, applied.membership);
        assert_eq!(decoded.membership_log_id, applied.membership_log_id);
        assert_eq!(decoded.high_watermark, applied.high_watermark);
        assert_eq!(decoded.log_start_offset, applied.log_start_offset);
        for end in 0..bytes.len() {
            assert!(AppliedState::decode(&bytes[..end]).is_err(), "{end}");
        }
    }

    #[test]
    fn only_a_state_with_a_tier_has_the_version_with_a_tier() {
        let tier = Some(TierState {
            log_id: 9,
            end_offset: Offset(1100),
            is_closed: true,
            ..TierState::default()
        });
        let bytes = AppliedState { tier, ..applied() }.encode(ClusterLevel::FLOOR);
        assert_eq!((applied().encode(ClusterLevel::FLOOR)[0], bytes[0]), (2, 3));
        assert_eq!(AppliedState::decode(&bytes).unwrap().tier, tier);
    }

    #[test]
    fn a_state_of_the_first_version_is_read() {
        let bytes = applied().encode(ClusterLevel::FLOOR);
        let mut old = bytes[..bytes.len() - 8].to_vec();
        old[0] = VERSION_WITHOUT_LOG_START;
        let decoded = AppliedState::decode(&old).unwrap();
        assert_eq!(decoded.high_watermark, Offset(1234));
        assert_eq!(decoded.log_start_offset, Offset::ZERO);
    }

    #[test]
    fn a_log_start_above_the_high_watermark_is_refused() {
        let mut bytes = applied().encode(ClusterLevel::FLOOR).to_vec();
        let at = bytes.len() - 8;
        bytes[at..].copy_from_slice(&1235i64.to_be_bytes());
        assert!(AppliedState::decode(&bytes).is_err());
    }
}
