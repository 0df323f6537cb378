//! A transfer names entries: any replica sends them as the segments that the receiver wants, a copy keeps what it has
//! at another source, and a repair fetches one segment.

use chronik_storage::{DecoderStep, EntryDecoder, LogEntry, ManifestSegment};
use chronik_types::offset::Offset;
use proptest::prelude::*;

use super::*;

/// Deletes the records below `offset`, with their files.
fn delete_below(log: &PartitionLog, offset: Offset) {
    let below = log
        .segments()
        .into_iter()
        .rfind(|it| it.next_offset <= offset);
    set_log_start(log, offset).unwrap();
    if let Some(last) = below {
        log.save_replica_state(last.last_index, Bytes::new());
        purge(log, last.last_index).unwrap();
    }
    log.wait_until_trimmed().unwrap();
}

fn bytes_of(segment: &ManifestSegment) -> u64 {
    segment.log_bytes + segment.sidecar_bytes
}

/// What the next attempt of a copy does, at a source that may be another one.
fn resume(installer: LogCopyInstaller, source: &PartitionLog) -> (LogCopyInstaller, Export) {
    let last = next_index(source) - 1;
    let described = source.build_manifest(Offset::ZERO, last, &installer.split_points());
    let mut manifest = described.unwrap();
    installer.keep_partial_segments(&mut manifest);
    let export = Export::of(source, manifest.clone());
    (installer.resume_with_manifest(manifest).unwrap(), export)
}

/// The entries of a segment from `from` on, as the decoder gets them from chunks of this size.
fn decode(
    export: &Export,
    segment: usize,
    from: u64,
    chunk_bytes: usize,
    flipped_bit: Option<(SegmentFile, u64)>,
) -> Result<Vec<LogEntry>, StorageError> {
    let mut decoder = EntryDecoder::new(&export.manifest().segments[segment], from);
    let mut entries = Vec::new();
    loop {
        match decoder.decode()? {
            DecoderStep::Entry(entry) => entries.push(entry),
            DecoderStep::End => return Ok(entries),
            DecoderStep::Needs(file, position) => {
                let mut bytes = export
                    .read_chunk(segment, file, position, chunk_bytes)?
                    .to_vec();
                assert!(!bytes.is_empty(), "{file:?} has no byte {position}");
                if let Some((_, bit)) = flipped_bit.filter(|(of, _)| *of == file)
                    && let Some(byte) = bytes.get_mut((bit / 8).wrapping_sub(position) as usize)
                {
                    *byte ^= 1 << (bit % 8);
                }
                decoder.push(file, &bytes);
            }
        }
    }
}

#[test]
fn replicas_that_divide_a_log_differently_send_the_same_files() {
    let (_, _storage, log) = replica(60, 3000);
    let own = log.export(59).unwrap();
    for segment_bytes in [500, 1100, 2000, 5000, 100_000] {
        let (_, _storage, other) = replica(60, segment_bytes);
        let theirs = Export::of(&other, own.manifest().clone());
        for segment in 0..own.manifest().segments.len() {
            for file in FILES {
                let [own, theirs] = [&own, &theirs].map(|it| pieces(it, segment, file).concat());
                assert_eq!(own, theirs, "{segment_bytes}: {file:?} of {segment}");
            }
        }
    }
}

#[test]
fn entries_that_a_replica_lacks_or_that_have_other_sizes_are_refused() {
    let (_, _storage, log) = replica(60, 3000);
    let segments = log.export(59).unwrap().manifest().segments.clone();
    let is_refused = |segment: ManifestSegment| {
        matches!(
            log.segment_source(&(&segment).into()),
            Err(StorageError::Unavailable)
        )
    };
    let second = segments[1];
    assert!(!is_refused(second));
    for (first_index, next_index) in [
        (0, 0),
        (9, 3),
        (0, u64::MAX),
        (u64::MAX, u64::MAX),
        (60, 61),
    ] {
        assert!(is_refused(ManifestSegment {
            first_index,
            next_index,
            ..second
        }));
    }
    assert!(is_refused(ManifestSegment {
        log_bytes: second.log_bytes + 1,
        ..second
    }));
    assert!(is_refused(ManifestSegment {
        base_offset: Offset(1),
        ..second
    }));
    let reading = log.segment_source(&(&segments[0]).into()).unwrap();
    delete_below(&log, second.base_offset);
    assert!(is_refused(segments[0]) && !is_refused(second));
    let read = reading.read_chunk(SegmentFile::Log, 0, 10);
    assert!(matches!(read, Err(StorageError::Unavailable)), "{read:?}");
}

#[test]
fn a_repair_fetches_only_the_damaged_segment_however_the_peer_divides_the_log() {
    let (_, _peer_storage, peer) = replica(200, 4700);
    let (disk, storage, log) = replica(200, 3000);
    log.roll().unwrap();
    let (records, segments) = (read_all(&log), log.segments());
    storage.close().unwrap();
    drop((storage, log));
    let disk = with_flipped_bit(&disk, &log_files(&disk, 1)[9], 1000);
    let (_storage, log) = open_with_log(&disk);
    assert!(try_read_all(&log).is_err());
    let (installer, repair) = log.begin_repair(0).unwrap().unwrap();
    let export = Export::of(&peer, installer.manifest().clone());
    assert_eq!(
        export.manifest().segments[0].log_bytes,
        segments[9].size_bytes
    );
    assert_eq!(
        send_rest(&export, &installer, 0),
        export.manifest().total_bytes()
    );
    // Retention goes on meanwhile.
    let start = segments[3].base_offset;
    delete_below(&log, start);
    repair.commit(installer).unwrap();
    assert!(log.begin_repair(0).unwrap().is_none());
    let left = records.iter().filter(|it| base_offset_of(it) >= start.0);
    let (_storage, log) = open_with_log(&disk.crash_copy());
    assert_eq!(read_all(&log), Vec::from_iter(left.cloned()));
    assert_eq!(log.segments().len(), segments.len() - 3);
}

#[test]
fn a_repair_from_the_files_of_a_peer_finishes_although_retention_deletes_its_first_segment() {
    let (_, _peer_storage, peer) = replica(60, 100_000);
    let (disk, storage, log) = replica(60, 3000);
    log.roll().unwrap();
    let (records, segments) = (read_all(&log), log.segments());
    storage.close().unwrap();
    drop((storage, log));
    let disk = with_flipped_bit(&disk, &log_files(&disk, 1)[3], 1000);
    let (_storage, log) = open_with_log(&disk);
    assert!(try_read_all(&log).is_err());
    let export = peer.export_files(segments[3].last_index).unwrap();
    let (installer, repair) = log
        .begin_repair_from_segments(export.manifest().clone())
        .unwrap()
        .unwrap();
    send_rest(&export, &installer, 0);
    let start = segments[1].base_offset;
    delete_below(&log, start);
    repair.commit(installer).unwrap();
    let left = records.iter().filter(|it| base_offset_of(it) >= start.0);
    let (_storage, log) = open_with_log(&disk.crash_copy());
    assert_eq!(read_all(&log), Vec::from_iter(left.cloned()));
}

#[test]
fn entries_are_decoded_from_the_files_of_a_segment_from_any_one_on() {
    let (_, _storage, log) = replica(60, 6000);
    let (export, all) = (log.export(59).unwrap(), entries(&log));
    for (from, chunk_bytes) in (0..60).zip([7, 52, 300, 1 << 20].into_iter().cycle()) {
        let segments = 0..export.manifest().segments.len();
        let decoded = segments.flat_map(|it| decode(&export, it, from, chunk_bytes, None).unwrap());
        assert_eq!(Vec::from_iter(decoded), all[from as usize..], "from {from}");
    }
}

#[test]
fn no_entry_is_decoded_from_damaged_bytes() {
    let (_, _storage, log) = replica(5, 6000);
    let export = log.export(4).unwrap();
    let segment = export.manifest().segments[0];
    for file in FILES {
        for bit in 0..segment.file_bytes(file) * 8 {
            let decoded = decode(&export, 0, 0, 1 << 20, Some((file, bit)));
            assert!(decoded.is_err(), "bit {bit} of {file:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    /// Each attempt has a source with another division and a longer log, and perhaps a later log start.
    #[test]
    fn a_copy_keeps_what_it_has_through_changes_of_source_restarts_and_retention(
        attempts in proptest::collection::vec(
            (600u64..6000, 0u64..15, 0i64..12, any::<bool>(), proptest::collection::vec(0u8..4, 50)),
            2..5,
        ),
    ) {
        let mut disk = FaultyDisk::new();
        let mut storage = open(&disk);
        let (mut count, mut log_start) = (40, Offset::ZERO);
        let mut earlier: Option<LogCopyInstaller> = None;
        let last_attempt = attempts.len() - 1;
        for (number, (segment_bytes, more, deleted, restarts, progress)) in attempts.into_iter().enumerate() {
            (count, log_start) = (count + more, log_start.plus(deleted));
            let (_, _source_storage, source) = replica(count, segment_bytes);
            source.roll().unwrap();
            delete_below(&source, log_start);
            let (installer, export) = match earlier.take() {
                Some(installer) => {
                    let segments = installer.manifest().segments.iter().enumerate();
                    let had = |(at, segment): (usize, &ManifestSegment)| {
                        let bytes: u64 = FILES.iter().map(|file| installer.received_file_bytes(at, *file)).sum();
                        // The new source may lack the start of a segment that retention has partly given up.
                        let is_kept = segment.base_offset >= log_start
                            || (segment.next_offset > log_start && bytes == bytes_of(segment));
                        // Entries without records may be left out between segments, so the new source may lack some.
                        let may_be_lost = bytes < bytes_of(segment) || segment.log_bytes == 0;
                        if is_kept && !may_be_lost { bytes } else { 0 }
                    };
                    let expected_bytes: u64 = segments.map(had).sum();
                    let (installer, export) = resume(installer, &source);
                    prop_assert!(installer.received_bytes() >= expected_bytes);
                    (installer, export)
                }
                None => {
                    let export = source.export(count - 1).unwrap();
                    (storage.begin_install(group(1), export.manifest().clone()).unwrap(), export)
                }
            };
            for segment in 0..export.manifest().segments.len() {
                if number == last_attempt || progress[segment % 50] >= 2 {
                    send_rest(&export, &installer, segment);
                } else if progress[segment % 50] == 1 {
                    let position = installer.received_file_bytes(segment, SegmentFile::Log);
                    let bytes = export.read_chunk(segment, SegmentFile::Log, position, 100).unwrap();
                    installer.write(segment, SegmentFile::Log, position, &bytes).unwrap();
                }
            }
            if number == last_attempt {
                installer.commit(Bytes::new()).unwrap();
                let (_storage, copy) = open_with_log(&disk.crash_copy());
                prop_assert_eq!(copy.last_entry_id(), source.last_entry_id());
                prop_assert_eq!(read_all(&copy), read_all(&source));
            } else if restarts {
                disk = disk.copy();
                drop(installer);
                storage = open(&disk);
                earlier = storage.open_log(group(1)).unwrap().take_unfinished_copy();
            } else {
                earlier = Some(installer);
            }
        }
    }
}

#[test]
fn a_copy_keeps_a_partly_received_segment_at_a_source_that_divides_the_log_differently() {
    let ((_, _first_storage, first), (_, _second_storage, second)) =
        (replica(60, 3000), replica(70, 1700));
    let (export, storage) = (first.export(59).unwrap(), open(&FaultyDisk::new()));
    let installer = storage
        .begin_install(group(1), export.manifest().clone())
        .unwrap();
    send_segment(&export, &installer, 0);
    let piece = &pieces(&export, 1, SegmentFile::Log)[0];
    installer.write(1, SegmentFile::Log, 0, piece).unwrap();
    let received_bytes = installer.received_bytes();
    let (installer, export) = resume(installer, &second);
    let segments = 0..export.manifest().segments.len();
    let sent_bytes: u64 = segments.map(|it| send_rest(&export, &installer, it)).sum();
    let all_bytes = second.export(69).unwrap().manifest().total_bytes();
    assert_eq!(received_bytes + sent_bytes, all_bytes);
    installer.commit(Bytes::new()).unwrap();
    assert_eq!(
        read_all(&storage.open_log(group(1)).unwrap()),
        read_all(&second)
    );
}
