//! What the storage writes at each cluster level is what `tests/formats/` has. The samples name every field, so a new
//! field does not compile until it is here. Give it a value that is not its default.

use std::panic::catch_unwind;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use chronik_faulty_disk::FaultyDisk;
use chronik_fuzz::formats::{assert_pinned, hex, numbers};
use chronik_records::marker::{self, TransactionEnd, TransactionMarker};
use chronik_types::cluster_level::{ClusterLevel, RecordedLevel};
use chronik_types::epoch::{LeaderEpoch, ProducerEpoch};
use chronik_types::id::{ProducerId, RaftGroupId};
use chronik_types::offset::Offset;
use chronik_types::record_batch::{crc32c, stamp_offset_and_epoch};
use uuid::Uuid;

use crate::checkpoint::{GroupCheckpoint, StorageCheckpoint, VERSION};
use crate::disk::Disk;
use crate::entry::{LastPurgedEntry, LogEntry, LogEntryPayload, SavedReplicaState, TermStart};
use crate::partition_log::{ReplacementOrigin, SegmentReplacement};
use crate::segment::{
    Segment, SegmentFileKind, file_name, marker_index, offset_index, sidecar, time_index,
};
use crate::wal::frame::FrameHeader;
use crate::wal::owner::WalFolderIdentity;
use crate::wal::recovery::WalStart;
use crate::wal::{PrewriteRequest, WalEndFile, WalRecord, record};
use crate::{Storage, StorageConfig, StoredFormat};

type Lines = Vec<(&'static str, String)>;

const GROUP: RaftGroupId = RaftGroupId(7);
const ID: Uuid = Uuid::from_u128(8);
const PURGED: LastPurgedEntry = LastPurgedEntry {
    index: 1,
    term: 2,
    next_offset: Offset(3),
};

fn segment(marker_index_entries: u64) -> Segment {
    Segment {
        base_offset: Offset(1),
        generation: 2,
        is_sealed: true,
        is_compacted: marker_index_entries > 0,
        has_record_times: true,
        next_offset: Offset(3),
        first_index: 4,
        next_index: 5,
        log_bytes: 6,
        slots: 7,
        offset_index_entries: 8,
        time_index_entries: 9,
        marker_index_entries,
        unindexed_bytes: 10,
        max_timestamp: 11,
        indexed_timestamp: 12,
        first_timestamp: 13,
        created_ms: 14,
        appended_ms: 15,
        delete_horizon_ms: 16,
    }
}

fn group(marker_count: u64) -> GroupCheckpoint {
    GroupCheckpoint {
        group: GROUP,
        first_index: 1,
        flushed_next: 2,
        flushed_offset: Offset(3),
        purged: Some(PURGED),
        log_start: Offset(4),
        cleaned_offset: Offset(5),
        generation: 6,
        committed_next: 8,
        replay_from_record: 9,
        segments: vec![segment(marker_count)],
        term_starts: vec![TermStart {
            term: 10,
            first_index: 11,
            first_offset: Offset(12),
        }],
        vote: Some("vote".into()),
        replica_state: Some(SavedReplicaState {
            index: 13,
            state: "state".into(),
        }),
    }
}

fn entries() -> Vec<LogEntry> {
    let marker = TransactionMarker {
        producer_id: ProducerId(1),
        producer_epoch: ProducerEpoch(2),
        coordinator_epoch: 3,
        is_abort: true,
    };
    let mut batch = marker::encode(&marker, 4);
    stamp_offset_and_epoch(&mut batch, Offset::ZERO, LeaderEpoch(5));
    let payloads = [
        LogEntryPayload::Blank,
        LogEntryPayload::Membership("members".into()),
        LogEntryPayload::Control("control".into()),
        LogEntryPayload::Batches {
            bytes: batch.into(),
            base_offset: Offset::ZERO,
            next_offset: Offset(1),
        },
    ];
    let entry = |(index, payload)| LogEntry {
        index,
        term: 5,
        payload,
    };
    (0..).zip(payloads).map(entry).collect()
}

fn wal_records(level: ClusterLevel) -> Lines {
    let prewrite = PrewriteRequest {
        group: GROUP,
        segment: segment(0).id(),
        position: 3,
        is_replicated: false,
        is_name_durable: true,
        creates_file: false,
        has_readers: false,
        committed_next: 4,
        entries: entries(),
    };
    let replace = |origin, new| {
        let replacement = SegmentReplacement {
            old: vec![segment(0).id()],
            new,
            cleaned_offset: Offset(3),
            origin,
        };
        WalRecord::replace(GROUP, &replacement.encode(level))
    };
    let records = [
        (
            "WAL append",
            WalRecord::entries(GROUP, false, 1, entries().iter()),
        ),
        (
            "WAL relocated",
            WalRecord::entries(GROUP, true, 1, [].iter()),
        ),
        ("WAL prewritten", WalRecord::prewritten(&prewrite)),
        ("WAL vote", WalRecord::vote(GROUP, b"vote")),
        ("WAL truncate", WalRecord::truncate(GROUP, 1)),
        ("WAL delete", WalRecord::delete(GROUP)),
        ("WAL mark", WalRecord::mark()),
        (
            "WAL purge",
            WalRecord::purge(GROUP, PURGED, 4, &"state".into()),
        ),
        ("WAL log start", WalRecord::log_start(GROUP, Offset(1))),
        (
            "WAL emptied",
            replace(ReplacementOrigin::Compaction, vec![]),
        ),
        (
            "WAL compacted",
            replace(ReplacementOrigin::Compaction, vec![segment(0)]),
        ),
        (
            "WAL rebuilt",
            replace(ReplacementOrigin::Replica, vec![segment(1)]),
        ),
        (
            "WAL install",
            WalRecord::install(GROUP, &group(0).encode_with_version(level)),
        ),
        (
            "WAL segments",
            WalRecord::segments(GROUP, &group(0).encode_with_version(level)),
        ),
    ];
    records
        .into_iter()
        .map(|(name, record)| (name, record.parts().map(hex).collect()))
        .collect()
}

fn small_files(level: ClusterLevel) -> Lines {
    let checkpoint = |marker_count| StorageCheckpoint {
        storage_id: ID,
        wal: WalStart {
            sequence: 1,
            frame: 2,
            record: 3,
            confirmed_frame: 4,
        },
        clean_at_record: Some(5),
        groups: vec![group(marker_count)],
    };
    let frame = FrameHeader {
        file_sequence: 1,
        frame_number: 2,
        first_record: 3,
        body_size: 4,
        record_count: 5,
    };
    let owner = WalFolderIdentity {
        storage_id: ID,
        folder_id: Uuid::nil(),
        dir: "/wal".into(),
    };
    let (disk, dir) = (FaultyDisk::new(), Path::new("/data"));
    disk.create_dir_all(dir).unwrap();
    WalEndFile::new(Arc::new(disk.clone()), dir, ID)
        .reset(1)
        .unwrap();
    vec![
        ("checkpoint", hex(&checkpoint(0).encode(level))),
        ("checkpoint with markers", hex(&checkpoint(1).encode(level))),
        (
            "WAL frame",
            hex(&frame.encode(ID, [&b"body"[..]].into_iter())),
        ),
        ("WAL owner", hex(&owner.encode())),
        ("WAL end", hex(&disk.content(&dir.join("wal-end")).unwrap())),
    ]
}

fn segment_files() -> Lines {
    let [mut slots, mut offsets, mut times, mut markers] = [const { Vec::new() }; 4];
    let slot_fields = sidecar::SlotFields {
        position: 1,
        next_offset: Offset(2),
        max_timestamp: 3,
        leader_epoch: LeaderEpoch(4),
    };
    for entry in entries() {
        sidecar::encode(&mut slots, &entry, slot_fields);
    }
    sidecar::encode_compacted(&mut slots, 5, Offset(6), slot_fields, 7);
    offset_index::encode(&mut offsets, 1, 2);
    time_index::encode(&mut times, 1, 2);
    let end = TransactionEnd {
        producer_id: ProducerId(1),
        offset: Offset(2),
        is_abort: true,
    };
    marker_index::encode(&mut markers, end);
    // The kind is in the three highest bits of the length.
    let is_slot_kind = |kind: u8| {
        let mut slot = [&[0; 43][..], &[kind << 5], &[0; 4]].concat();
        slot.extend(crc32c(&slot).to_le_bytes());
        kind < 8 && sidecar::decode(&slot).is_some()
    };
    let names = SegmentFileKind::ALL.map(|kind| file_name(segment(0).id(), kind));
    vec![
        ("files of a segment", names.join(" ")),
        ("sidecar", hex(&slots)),
        ("sidecar kinds", numbers(&is_slot_kind)),
        ("offset index", hex(&offsets)),
        ("time index", hex(&times)),
        ("marker index", hex(&markers)),
    ]
}

/// The files that a storage with a WAL folder leaves.
fn folder(level: ClusterLevel) -> Lines {
    let disk = FaultyDisk::new();
    disk.create_dir_all(Path::new("/wal")).unwrap();
    let config = StorageConfig {
        dir: "/data".into(),
        wal_dir: Some("/wal".into()),
        level: RecordedLevel::new(level),
        wal_file_size_bytes: 4096,
        ..StorageConfig::default()
    };
    let (storage, mut driver) = Storage::open_driven(config, Arc::new(disk.clone())).unwrap();
    let log = storage.open_log(GROUP).unwrap();
    log.append(entries(), Box::new(Result::unwrap)).unwrap();
    while driver.step_wal() {}
    log.set_committed(3);
    storage.mark_all_incomplete().unwrap();
    driver.close().unwrap();
    // How many WAL files there are, and when segments are written, is no part of the format.
    let without_numbers = |path: &Path| path.to_string_lossy().replace(char::is_numeric, "");
    let mut names = Vec::from_iter(disk.paths().iter().map(|path| without_numbers(path)));
    names.retain(|name| !name.contains("spare") && !name.contains("partitions"));
    names.sort();
    names.dedup();
    vec![("files of a storage", names.join(" "))]
}

fn kinds(level: ClusterLevel) -> Lines {
    let of = |format: StoredFormat| numbers(&|number| format.required_level(number) <= level);
    vec![
        ("WAL record kinds", of(StoredFormat::WalRecord)),
        ("WAL payload kinds", of(StoredFormat::WalPayload)),
        ("checkpoint versions", of(StoredFormat::Checkpoint)),
        ("producer state versions", of(StoredFormat::ProducerState)),
        ("replica state versions", of(StoredFormat::ReplicaState)),
    ]
}

#[test]
fn each_level_writes_its_formats() {
    assert_pinned(ClusterLevel::TOP.0, &|level| {
        let level = ClusterLevel(level);
        [
            kinds(level),
            wal_records(level),
            small_files(level),
            segment_files(),
            folder(level),
        ]
        .concat()
    });
}

#[test]
fn every_kind_that_is_read_has_a_level() {
    let listed = |format: StoredFormat| {
        numbers(&|number| format.required_level(number) <= ClusterLevel::TOP)
    };
    let error = |parts: &[&[u8]]| record::decode_frame_records(&Bytes::from(parts.concat())).err();
    let is_record = |kind| error(&[&[kind], &[0; 8]]) != Some("record is of an unknown kind");
    assert_eq!(numbers(&is_record), listed(StoredFormat::WalRecord));
    let append_of_one = [&[1][..], &[0; 16], &1_u32.to_le_bytes()].concat();
    let is_payload =
        |kind| error(&[&append_of_one, &[kind], &[0; 20]]) != Some("entry is of an unknown kind");
    assert_eq!(numbers(&is_payload), listed(StoredFormat::WalPayload));
    assert!(StoredFormat::Checkpoint.required_level(VERSION) <= ClusterLevel::TOP);
}

#[test]
fn a_writer_stops_below_the_level_of_its_format() {
    let write =
        |level| catch_unwind(move || StoredFormat::CopyDescription.assert_allowed(2, level));
    assert!(write(ClusterLevel::FLOOR).is_err());
    assert!(write(ClusterLevel::V0_6).is_ok());
}
