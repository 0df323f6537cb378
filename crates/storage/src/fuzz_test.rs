//! Fuzz tests: for any bytes on the disk, decoders return a value or an error. Damaged input gets valid checksums,
//! so that it also reaches the code behind the checksum test.

use bytes::Bytes;
use chronik_fuzz::{Counted, Random, Subject, check};
use chronik_records::marker::TransactionEnd;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{ProducerId, RaftGroupId};
use chronik_types::offset::Offset;
use chronik_types::record_batch::crc32c;
use uuid::Uuid;

use crate::checkpoint::{GroupCheckpoint, StorageCheckpoint};
use crate::entry::{LastPurgedEntry, LogEntry, LogEntryPayload, SavedReplicaState, TermStart};
use crate::manifest::{LogManifest, ManifestSegment};
use crate::partition_log::{ReplacementOrigin, SegmentReplacement};
use crate::segment::sidecar::{self, SLOT_SIZE};
use crate::segment::{Segment, SegmentId, marker_index, offset_index, time_index};
use crate::wal::frame::FrameHeader;
use crate::wal::owner::WalFolderIdentity;
use crate::wal::record::{self, WalOperation, WalRecord};
use crate::wal::recovery::WalStart;

#[global_allocator]
static ALLOCATOR: Counted = Counted;

const SEEDS: u64 = 200;

fn some_bytes(random: &mut Random) -> Bytes {
    let size = random.index(60);
    random.bytes(size).into()
}

/// The input with a right checksum at `at`, which covers everything from `from` on.
fn sealed(input: &[u8], at: usize, from: usize) -> Vec<u8> {
    let mut sealed = input.to_vec();
    if let (Some(covered), Some(checksum_field)) = (input.get(from..), sealed.get_mut(at..at + 4)) {
        checksum_field.copy_from_slice(&crc32c(covered).to_le_bytes());
    }
    sealed
}

fn owner(random: &mut Random) -> Vec<u8> {
    let [storage_id, folder_id] =
        [random.any(), random.any()].map(|id| Uuid::from_u64_pair(id, id));
    let dir = "/wal".into();
    WalFolderIdentity {
        storage_id,
        folder_id,
        dir,
    }
    .encode()
}

fn segment(random: &mut Random) -> Segment {
    let id = SegmentId {
        base_offset: Offset(random.number()),
        generation: random.any() as u32,
    };
    Segment {
        is_sealed: random.below(2) == 0,
        marker_index_entries: random.below(3),
        ..Segment::new(id, random.any(), random.number())
    }
}

fn group(random: &mut Random) -> GroupCheckpoint {
    let start = |random: &mut Random| TermStart {
        term: random.any(),
        first_index: random.any(),
        first_offset: Offset(random.number()),
    };
    GroupCheckpoint {
        group: RaftGroupId(random.any()),
        first_index: random.any(),
        flushed_next: random.any(),
        flushed_offset: Offset(random.number()),
        purged: Some(LastPurgedEntry {
            index: random.any(),
            term: random.any(),
            next_offset: Offset(random.number()),
        }),
        log_start: Offset(random.number()),
        cleaned_offset: Offset(random.number()),
        generation: random.any() as u32,
        committed_next: random.any(),
        replay_from_record: random.any(),
        segments: (0..random.below(3)).map(|_| segment(random)).collect(),
        term_starts: (0..random.below(3)).map(|_| start(random)).collect(),
        vote: Some(some_bytes(random)),
        replica_state: Some(SavedReplicaState {
            index: random.any(),
            state: some_bytes(random),
        }),
    }
}

fn checkpoint(random: &mut Random) -> Vec<u8> {
    let checkpoint = StorageCheckpoint {
        storage_id: Uuid::nil(),
        wal: WalStart {
            sequence: random.any(),
            frame: random.any(),
            record: random.any(),
            confirmed_frame: random.any(),
        },
        clean_at_record: None,
        groups: (0..random.below(3)).map(|_| group(random)).collect(),
    };
    checkpoint.encode(ClusterLevel::TOP)
}

fn manifest(random: &mut Random) -> Vec<u8> {
    let count = random.below(4);
    let segment = |number: u64| ManifestSegment {
        base_offset: Offset(10 * number as i64),
        next_offset: Offset(10 * number as i64 + 10),
        first_index: 5 * number,
        next_index: 5 * number + 5,
        log_bytes: 1000,
        sidecar_bytes: 5 * SLOT_SIZE as u64,
        is_compacted: number == 2,
        compacted_file: (number == 2).then_some(crate::CompactedFile {
            storage_id: uuid::Uuid::from_u128(6),
            generation: 2,
        }),
        created_ms: 7,
        appended_ms: 8,
    };
    let manifest = LogManifest {
        log_start_offset: Offset::ZERO,
        next_offset: Offset(10 * count as i64),
        last_index: 5 * count,
        last_term: 2,
        term_starts: vec![TermStart {
            term: 2,
            first_index: 0,
            first_offset: Offset::ZERO,
        }],
        cleaned_offset: Offset::ZERO,
        segments: (0..count).map(segment).collect(),
    };
    manifest.encode(ClusterLevel::TOP).to_vec()
}

fn entry(random: &mut Random) -> LogEntry {
    let bytes = some_bytes(random);
    let payload = match random.below(4) {
        0 => LogEntryPayload::Blank,
        1 => LogEntryPayload::Membership(bytes),
        2 => LogEntryPayload::Control(bytes),
        _ => LogEntryPayload::Batches {
            bytes,
            base_offset: Offset(random.number()),
            next_offset: Offset(random.number()),
        },
    };
    LogEntry {
        index: random.any(),
        term: random.any(),
        payload,
    }
}

fn wal_records(random: &mut Random) -> Vec<u8> {
    let replacement = SegmentReplacement {
        old: vec![segment(random).id()],
        new: (0..random.below(3)).map(|_| segment(random)).collect(),
        cleaned_offset: Offset(random.number()),
        origin: ReplacementOrigin::Replica,
    };
    let entries: Vec<LogEntry> = (0..random.below(4)).map(|_| entry(random)).collect();
    let id = RaftGroupId(random.any());
    let records = [
        WalRecord::entries(id, false, random.any(), entries.iter()),
        WalRecord::vote(id, &some_bytes(random)),
        WalRecord::truncate(id, random.any()),
        WalRecord::replace(id, &replacement.encode(ClusterLevel::TOP)),
        WalRecord::install(id, &group(random).encode_with_version(ClusterLevel::TOP)),
    ];
    let mut out = Vec::new();
    for record in &records {
        record.parts().for_each(|part| out.extend_from_slice(part));
    }
    out
}

fn read_wal(input: &[u8]) {
    let _ = FrameHeader::parse(input, 1);
    let records = record::decode_frame_records(&Bytes::copy_from_slice(input));
    for record in records.unwrap_or_default() {
        match record.operation {
            WalOperation::Replace(body) => drop(SegmentReplacement::decode(&body)),
            WalOperation::Install(body) => drop(GroupCheckpoint::decode_with_version(&body)),
            _ => {}
        }
    }
}

/// Some entries of each file beside a segment's log.
fn side_files(random: &mut Random) -> Vec<u8> {
    let mut out = Vec::new();
    match random.below(4) {
        0 => {
            let slot_fields = sidecar::SlotFields {
                position: random.any(),
                next_offset: Offset(random.number()),
                max_timestamp: random.number(),
                leader_epoch: LeaderEpoch(3),
            };
            sidecar::encode(&mut out, &entry(random), slot_fields);
        }
        1 => offset_index::encode(&mut out, random.any() as u32, random.any() as u32),
        2 => time_index::encode(&mut out, random.number(), random.any() as u32),
        _ => {
            let end = TransactionEnd {
                producer_id: ProducerId(random.number()),
                offset: Offset(random.number()),
                is_abort: random.below(2) == 0,
            };
            marker_index::encode(&mut out, end);
        }
    }
    out
}

/// Reads the input as each of the files. Their entries end with a checksum.
fn read_side_files(input: &[u8]) {
    let entries = |size: usize| {
        let chunks = input.chunks(size);
        chunks.map(move |entry| match entry.split_last_chunk::<4>() {
            Some((covered, _)) => [covered, &crc32c(covered).to_le_bytes()].concat(),
            None => entry.to_vec(),
        })
    };
    for entry in entries(SLOT_SIZE) {
        if let Some(slot) = sidecar::decode(&entry) {
            let _ = sidecar::continuation_bytes(&slot, &entry);
        }
    }
    for entry in entries(offset_index::ENTRY_SIZE) {
        let _ = offset_index::decode(&entry);
    }
    for entry in entries(time_index::ENTRY_SIZE) {
        let _ = time_index::decode(&entry);
    }
    for entry in entries(marker_index::ENTRY_SIZE) {
        let _ = marker_index::decode(&entry);
    }
}

#[test]
fn broken_input_is_refused() {
    let subjects = vec![
        Subject::new("WAL records", wal_records, read_wal),
        Subject::new("files of a segment", side_files, read_side_files),
        Subject::new("a checkpoint", checkpoint, |input| {
            let _ = StorageCheckpoint::decode(&sealed(input, 8, 12));
        }),
        Subject::new("the owner of a WAL", owner, |input| {
            drop(WalFolderIdentity::decode(input))
        }),
        Subject::new("a manifest", manifest, |input| {
            if let Ok(manifest) = LogManifest::decode(&sealed(input, 1, 5)) {
                assert_eq!(
                    LogManifest::decode(&manifest.encode(ClusterLevel::TOP)).unwrap(),
                    manifest
                );
            }
        }),
    ];
    check(subjects, SEEDS);
}
