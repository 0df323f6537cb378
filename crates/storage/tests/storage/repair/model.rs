//! Random damage, restarts, purges and repairs, compared with a log that was never damaged.

use super::*;

#[derive(Debug, Clone)]
enum Step {
    Fill(u64),
    Roll(bool),
    Purge(bool, usize),
    LogStart(usize),
    Restart(bool),
    Damage(usize, Damage),
    Repair(bool),
}

fn step() -> impl Strategy<Value = Step> {
    let damage = prop_oneof![
        any::<usize>().prop_map(Damage::Flip),
        Just(Damage::Short),
        Just(Damage::Gone)
    ];
    prop_oneof![
        4 => (1u64..12).prop_map(Step::Fill),
        2 => any::<bool>().prop_map(Step::Roll),
        1 => (any::<bool>(), any::<usize>()).prop_map(|(own, at)| Step::Purge(own, at)),
        1 => any::<usize>().prop_map(Step::LogStart),
        1 => any::<bool>().prop_map(Step::Restart),
        2 => (any::<usize>(), damage).prop_map(|(at, how)| Step::Damage(at, how)),
        3 => any::<bool>().prop_map(Step::Repair),
    ]
}

/// A replica that is damaged and repaired.
struct Checked {
    disk: FaultyDisk,
    storage: Storage,
    log: PartitionLog,
    was_damaged: bool,
}

impl Checked {
    fn new(segment_bytes: u64) -> Checked {
        let (disk, storage, log) = replica(0, segment_bytes);
        Checked {
            disk,
            storage,
            log,
            was_damaged: false,
        }
    }

    /// Restarts after a clean shutdown, or after a power failure.
    fn restart(&mut self, in_order: bool) {
        let segment_bytes = 2500;
        let end = next_index(&self.log);
        if in_order {
            self.storage.close().unwrap();
        }
        self.disk = self.disk.crash(&mut || false);
        self.storage = open(&self.disk);
        self.log = self.storage.open_log(group(1)).unwrap();
        self.log.set_segment_bytes(segment_bytes);
        if let Some((last, _)) = self.log.last_entry_id() {
            self.log.set_committed(last);
        }
        // The log ends before a damaged prewritten entry that is not known to be committed. Raft sends it again.
        if next_index(&self.log) < end {
            assert!(self.was_damaged && self.log.is_incomplete());
            fill_mixed(&self.log, next_index(&self.log)..end);
        }
    }

    fn purge(&self, upto: u64) {
        if self.log.committed_index().is_none_or(|last| upto > last) {
            return;
        }
        self.log.save_replica_state(upto, Bytes::new());
        let (done, receiver) = callback();
        // This may have to read the disk, and fail.
        if self.log.purge(upto, done).is_ok() {
            wait_for_outcome(&receiver).unwrap();
        }
    }

    /// Reads must return what was written, or an error that reports damage.
    fn check(&self, model: &PartitionLog) -> bool {
        let log = &self.log;
        assert_eq!(log.last_entry_id(), model.last_entry_id());
        assert_eq!(log.log_end_offset(), model.log_end_offset());
        let records = try_read_all(log);
        let end = next_index(log);
        let entries = log.read_entries(log.first_index()..end, usize::MAX);
        match &records {
            Ok(records) => {
                let (from, to) = (log.log_start_offset(), log.log_end_offset());
                assert_eq!(*records, model.read(from, to, usize::MAX).unwrap());
            }
            Err(error) => assert!(error.is_damage(), "{error}"),
        }
        match &entries {
            // The result may end before entries that cannot be read.
            Ok(entries) => {
                let expected = model.read_entries(log.first_index()..end, usize::MAX);
                assert_eq!(entries[..], expected.unwrap()[..entries.len()]);
            }
            Err(error) => assert!(error.is_damage(), "{error}"),
        }
        let is_whole = records.is_ok() && entries.is_ok();
        assert!(is_whole || log.is_damaged());
        is_whole
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_repair_restores_the_log_or_returns_an_error(
        steps in proptest::collection::vec(step(), 1..40),
        sizes in (800u64..5000, 800u64..5000),
    ) {
        let (_, _model_storage, model) = replica(0, 1_000_000);
        let (mut own, peer) = (Checked::new(sizes.0), Checked::new(sizes.1));
        let mut next = 0;
        for step in steps {
            match step {
                Step::Fill(count) => {
                    for log in [&model, &own.log, &peer.log] {
                        fill_mixed(log, next..next + count);
                    }
                    next += count;
                }
                Step::Roll(is_own) => match is_own {
                    true => own.log.roll().unwrap(),
                    false => peer.log.roll().unwrap(),
                },
                Step::Purge(is_own, at) if next > 0 => match is_own {
                    true => own.purge(at as u64 % next),
                    false => peer.purge(at as u64 % next),
                },
                // Replicas agree on a log start, but apply it at different times.
                Step::LogStart(at) => {
                    let offset = Offset(at as i64 % (model.log_end_offset().0 + 1));
                    set_log_start(&own.log, offset).unwrap();
                    if at % 3 > 0 {
                        set_log_start(&peer.log, offset).unwrap();
                    }
                }
                Step::Restart(in_order) => own.restart(in_order),
                Step::Damage(file, how) => {
                    let files = files(&own.disk);
                    if !files.is_empty() {
                        let path = files[file % files.len()].clone();
                        // The file may have been deleted meanwhile.
                        own.was_damaged |= damage(&own.disk, &path, how);
                    }
                }
                Step::Repair(all) => {
                    notice(&own.log);
                    let before = own.log.damage();
                    match repair_from_segments(&own.log, &peer.log, all) {
                        Ok(true) => {
                            // Entries in memory, or an open file, may have hidden other damage.
                            notice(&own.log);
                            prop_assert_ne!(own.log.damage(), before);
                        }
                        Ok(false) => prop_assert!(!own.log.is_damaged()),
                        Err(error) => prop_assert!(
                            // A segment that is deleted meanwhile takes its damage along.
                            matches!(
                                error,
                                StorageError::NotRepaired { .. } | StorageError::Superseded
                            ),
                            "{error}"
                        ),
                    }
                }
                Step::Purge(..) => {}
            }
            own.check(&model);
        }
        // The peer has everything, so the log can be repaired in the end, at the latest when both
        // have purged the same entries. Entries in memory hide some damage until the next start.
        own.restart(false);
        notice(&own.log);
        for _ in 0..10 {
            if !own.log.is_damaged() {
                break;
            }
            // A purge looks up the entry, which must not be damaged; new entries are in memory.
            for log in [&model, &own.log, &peer.log] {
                fill_mixed(log, next..next + 3);
            }
            next += 3;
            for replica in [&own, &peer] {
                let later = own.log.log_start_offset().max(peer.log.log_start_offset());
                set_log_start(&replica.log, later).unwrap();
                replica.purge(next - 1);
                eventually("segments below the log start are deleted", || {
                    let segments = replica.log.segments();
                    let start = replica.log.log_start_offset();
                    segments.first().is_none_or(|first| first.next_offset > start)
                });
            }
            repair_all(&own.log, &peer.log, true);
            own.restart(false);
            notice(&own.log);
        }
        prop_assert!(own.check(&model), "{:?}", own.log.damage());
    }
}
