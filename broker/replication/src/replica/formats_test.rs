//! What a replica stores and replicates at each cluster level is what `tests/formats/` has. The samples name every
//! field, so a new field does not compile until it is here. Give it a value that is not its default.

use chronik_broker_raft::{LogId, Membership, Vote};
use chronik_fuzz::formats::{assert_pinned, hex, numbers};
use chronik_storage::producer_state::ProducerTable;
use chronik_types::cluster_level::{ClusterLevel, LevelGated};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, ReplicaId};
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;

use super::TierState;
use super::mirror_entry::{MirrorEntry, MirrorPhase, SourceEpochs};
use super::raft::applied::AppliedState;
use super::raft::codec::{decode_control, encode_control, encode_membership, encode_vote};
use super::raft::entry::ControlEntry;
use crate::testing::batches::{idempotent, transactional};

/// Positions in an encoded control entry.
const TIER_MODE_AT: usize = 58;
const MIRROR_PHASE_AT: usize = 10;

const TIER: TierState = TierState {
    log_id: 1,
    start_offset: Offset(2),
    kept_offset: Offset(3),
    end_offset: Offset(4),
    foreign_end_offset: Offset(5),
    size_bytes: 6,
    oldest_ms: 7,
    is_closed: true,
    is_backup: false,
    revision: 8,
};

fn mirror() -> MirrorEntry {
    MirrorEntry {
        epoch: 1,
        phase: MirrorPhase::Sealed,
        source_epochs: SourceEpochs::default().with_next_epoch(LeaderEpoch(2), Offset(3)),
        source_end_offset: Offset(4),
        contact_ms: 5,
        synced_ms: 6,
        lost_offset_count: 7,
        end_offset: Offset(8),
        aborted_count: 9,
    }
}

fn replica(id: i32) -> ReplicaId {
    ReplicaId {
        broker_id: BrokerId(id),
        incarnation: 9,
    }
}

fn membership() -> Membership {
    Membership::new(vec![[replica(1)].into(), [replica(2)].into()], [replica(3)])
}

fn producers(batch: &[u8]) -> ProducerTable {
    let mut producers = ProducerTable::default();
    producers.apply(&BatchHeader::parse(batch).unwrap(), batch, 5);
    producers
}

fn applied(tier: Option<TierState>, mirror: Option<MirrorEntry>) -> AppliedState {
    AppliedState {
        log_id: Some(LogId::new(3, 4)),
        membership: membership(),
        membership_log_id: Some(LogId::new(1, 2)),
        high_watermark: Offset(6),
        log_start_offset: Offset(5),
        producers: producers(&idempotent(1, 2, 0, 4)),
        tier,
        mirror,
    }
}

#[test]
fn each_level_writes_its_formats() {
    assert_pinned(ClusterLevel::TOP.0, &|level| {
        let level = ClusterLevel(level);
        let vote = Vote {
            term: 1,
            voted_for: replica(2),
            is_committed: true,
        };
        let written = [
            ("vote", encode_vote(&vote)),
            ("membership", encode_membership(&membership())),
            (
                "log start entry",
                encode_control(ControlEntry::LogStart(Offset(1))),
            ),
            ("tier entry", encode_control(ControlEntry::Tier(TIER))),
            (
                "producer state with a transaction",
                producers(&transactional(1, 2, 0, 4)).encode(level),
            ),
            ("replica state", applied(None, None).encode(level)),
            (
                "replica state with a tier",
                applied(Some(TIER), None).encode(level),
            ),
            (
                "mirror entry",
                encode_control(ControlEntry::Mirror(mirror())),
            ),
            (
                "replica state with a mirror",
                applied(Some(TIER), Some(mirror())).encode(level),
            ),
        ];
        written
            .iter()
            .map(|(name, bytes)| (*name, hex(bytes)))
            .collect()
    });
}

/// Asks the decoder which entries exist, so that a new one needs no sample to be found.
#[test]
fn each_level_allows_its_control_entries() {
    assert_pinned(ClusterLevel::TOP.0, &|level| {
        let is_allowed =
            |bytes: &[u8]| decode_control(bytes).is_ok_and(|entry| entry.needed_level().0 <= level);
        let is_kind = |kind| {
            let bytes = [&[1, kind][..], &[0; 256]].concat();
            (2..bytes.len()).any(|size| is_allowed(&bytes[..size]))
        };
        let values_at = |entry, at: usize| {
            numbers(&|value| {
                let mut bytes = encode_control(entry).to_vec();
                bytes[at] = value;
                is_allowed(&bytes)
            })
        };
        vec![
            ("control entry kinds", numbers(&is_kind)),
            (
                "tier modes",
                values_at(ControlEntry::Tier(TIER), TIER_MODE_AT),
            ),
            (
                "mirror phases",
                values_at(ControlEntry::Mirror(mirror()), MIRROR_PHASE_AT),
            ),
        ]
    });
}
