//! Encodes Raft data other than record batches: votes, memberships and control entries.
//!
//! Invariant: decoding any bytes returns a value or an error, never panics, and reverses the encoding. Integers are big
//! endian. The first byte of each format is its version.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use chronik_broker_raft::{Membership, Vote};
use chronik_storage::versioned::{VersionedDecodeError, VersionedReader, put_count};
use chronik_types::cluster_level::{ClusterLevel, LevelGated};
use chronik_types::id::{BrokerId, ReplicaId};
use chronik_types::offset::Offset;

use super::entry::ControlEntry;
use crate::replica::mirror_entry::MirrorEntry;
use crate::replica::tier_state::TierState;

const VERSION: u8 = 1;
/// A Raft group has one configuration, or two while its membership changes, and few members.
const CONFIGS_MAX: usize = 8;
const MEMBERS_MAX: usize = 1024;

/// Starts after the version byte, which must be `VERSION`.
fn versioned_reader<'a>(
    what: &'static str,
    bytes: &'a [u8],
) -> Result<VersionedReader<'a>, VersionedDecodeError> {
    Ok(VersionedReader::with_version(what, bytes, VERSION..=VERSION)?.0)
}

fn read_replica_id(reader: &mut VersionedReader) -> Result<ReplicaId, VersionedDecodeError> {
    Ok(ReplicaId {
        broker_id: BrokerId(reader.i32()?),
        incarnation: reader.u64()?,
    })
}

pub(in crate::replica) fn put_version(out: &mut impl BufMut) {
    out.put_u8(VERSION);
}

fn put_replica_id(out: &mut impl BufMut, id: ReplicaId) {
    out.put_i32(id.broker_id.0);
    out.put_u64(id.incarnation);
}

pub fn encode_vote(vote: &Vote) -> Bytes {
    let mut out = BytesMut::with_capacity(22);
    put_version(&mut out);
    out.put_u64(vote.term);
    put_replica_id(&mut out, vote.voted_for);
    out.put_u8(u8::from(vote.is_committed));
    out.freeze()
}

pub fn decode_vote(bytes: &[u8]) -> Result<Vote, VersionedDecodeError> {
    let mut reader = versioned_reader("vote", bytes)?;
    let (term, voted_for) = (reader.u64()?, read_replica_id(&mut reader)?);
    let is_committed = match reader.u8()? {
        0 => false,
        1 => true,
        _ => return Err(reader.invalid_data_error()),
    };
    reader.expect_end()?;
    Ok(Vote {
        term,
        voted_for,
        is_committed,
    })
}

pub fn encode_membership(membership: &Membership) -> Bytes {
    let mut out = BytesMut::new();
    put_version(&mut out);
    put_count(&mut out, membership.voter_sets().len());
    for config in membership.voter_sets() {
        put_count(&mut out, config.len());
        for id in config {
            put_replica_id(&mut out, *id);
        }
    }
    put_count(&mut out, membership.members().len());
    for id in membership.members() {
        put_replica_id(&mut out, *id);
    }
    out.freeze()
}

pub fn decode_membership(bytes: &[u8]) -> Result<Membership, VersionedDecodeError> {
    let mut reader = versioned_reader("membership", bytes)?;
    let mut configs = Vec::new();
    for _ in 0..reader.read_count(CONFIGS_MAX)? {
        let mut config = BTreeSet::new();
        for _ in 0..reader.read_count(MEMBERS_MAX)? {
            config.insert(read_replica_id(&mut reader)?);
        }
        configs.push(config);
    }
    let mut nodes = BTreeSet::new();
    for _ in 0..reader.read_count(MEMBERS_MAX)? {
        nodes.insert(read_replica_id(&mut reader)?);
    }
    // Every voter is a member.
    if configs.iter().flatten().any(|voter| !nodes.contains(voter)) {
        return Err(reader.invalid_data_error());
    }
    reader.expect_end()?;
    Ok(Membership::new(configs, nodes))
}

const CONTROL_LOG_START: u8 = 1;
const CONTROL_TIER: u8 = 2;
const CONTROL_MIRROR: u8 = 3;

impl LevelGated for ControlEntry {
    fn needed_level(&self) -> ClusterLevel {
        match self {
            ControlEntry::LogStart(_) | ControlEntry::Tier(_) | ControlEntry::Mirror(_) => {
                ClusterLevel::FLOOR
            }
        }
    }
}

pub fn encode_control(control: ControlEntry) -> Bytes {
    let mut out = BytesMut::with_capacity(10);
    put_version(&mut out);
    match control {
        ControlEntry::LogStart(offset) => {
            out.put_u8(CONTROL_LOG_START);
            out.put_i64(offset.0);
        }
        ControlEntry::Tier(tier) => {
            out.put_u8(CONTROL_TIER);
            tier.encode(&mut out);
        }
        ControlEntry::Mirror(entry) => {
            out.put_u8(CONTROL_MIRROR);
            entry.encode(&mut out);
        }
    }
    out.freeze()
}

pub fn decode_control(bytes: &[u8]) -> Result<ControlEntry, VersionedDecodeError> {
    let mut reader = versioned_reader("control entry", bytes)?;
    let control = match reader.u8()? {
        CONTROL_LOG_START => {
            let offset = Offset(reader.i64()?);
            if offset < Offset::ZERO {
                return Err(reader.invalid_data_error());
            }
            ControlEntry::LogStart(offset)
        }
        CONTROL_TIER => ControlEntry::Tier(TierState::decode(&mut reader)?),
        CONTROL_MIRROR => ControlEntry::Mirror(MirrorEntry::decode(&mut reader)?),
        _ => return Err(reader.invalid_data_error()),
    };
    reader.expect_end()?;
    Ok(control)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn replica(broker: i32, incarnation: u64) -> ReplicaId {
        ReplicaId {
            broker_id: BrokerId(broker),
            incarnation,
        }
    }

    #[test]
    fn votes_round_trip() {
        for is_committed in [false, true] {
            let vote = Vote {
                term: 7,
                voted_for: replica(3, 99),
                is_committed,
            };
            assert_eq!(decode_vote(&encode_vote(&vote)), Ok(vote));
        }
    }

    #[test]
    fn memberships_round_trip() {
        let a = BTreeSet::from([replica(1, 1), replica(2, 1), replica(3, 5)]);
        let b = BTreeSet::from([replica(1, 1), replica(4, 8)]);
        for configs in [vec![], vec![a.clone()], vec![a, b]] {
            let learner = BTreeSet::from([replica(9, 9)]);
            let membership = Membership::new(configs, learner);
            assert_eq!(
                decode_membership(&encode_membership(&membership)),
                Ok(membership)
            );
        }
    }

    #[test]
    fn controls_round_trip() {
        let control = ControlEntry::LogStart(Offset(77));
        assert_eq!(decode_control(&encode_control(control)), Ok(control));
        let negative = encode_control(ControlEntry::LogStart(Offset(-1)));
        assert!(decode_control(&negative).is_err());
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_fail(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _ = decode_vote(&bytes);
            let _ = decode_membership(&bytes);
            let _ = decode_control(&bytes);
            let versioned = [&[VERSION], &bytes[..]].concat();
            let _ = decode_vote(&versioned);
            let _ = decode_membership(&versioned);
            let _ = decode_control(&versioned);
        }
    }
}
