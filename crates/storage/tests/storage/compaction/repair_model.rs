//! Two replicas get the same records and transactions, and compact at their own times. One is damaged, restarted and
//! repaired meanwhile. No deleted key comes back, no last value is lost, and no aborted record is seen.

use std::collections::HashSet;

use super::repair::{flip_segment, repair_steps};
use super::*;

#[derive(Debug, Clone)]
enum Step {
    /// A key, whether it gets a tombstone, and the producer if it is in a transaction.
    Write(u8, bool, Option<i64>),
    End(i64, bool),
    Roll(usize),
    Compact(usize, bool),
    /// With whether the segment loses its index of markers too.
    Damage(usize, bool),
    Restart,
    /// At most so many steps.
    Repair(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let producer = proptest::option::weighted(0.7, 1i64..4);
    prop_oneof![
        12 => (0u8..10, proptest::bool::weighted(0.4), producer)
            .prop_map(|(key, deletes, producer)| Step::Write(key, deletes, producer)),
        9 => (1i64..4, proptest::bool::weighted(0.3)).prop_map(|(producer, aborts)| Step::End(producer, aborts)),
        3 => (0usize..2).prop_map(Step::Roll),
        9 => (0usize..2, any::<bool>()).prop_map(|(replica, sorts)| Step::Compact(replica, sorts)),
        1 => (any::<usize>(), proptest::bool::weighted(0.3)).prop_map(|(at, both)| Step::Damage(at, both)),
        1 => Just(Step::Restart),
        2 => (1usize..8).prop_map(Step::Repair),
    ]
}

struct Replicas {
    /// The first one gets the damage.
    all: [(FaultyDisk, Storage, PartitionLog); 2],
    own_segment_bytes: u64,
    committed: BTreeMap<i64, Pair>,
    open: BTreeMap<i64, Vec<(i64, Pair)>>,
    now_ms: i64,
}

impl Replicas {
    fn own(&self) -> &PartitionLog {
        &self.all[0].2
    }

    fn stable_offset(&self) -> Offset {
        let first = self.open.values().map(|records| records[0].0).min();
        first.map_or(self.own().log_end_offset(), Offset)
    }

    fn append(&self, attributes: i16, producer: i64, pairs: &[Pair]) {
        for (_, _, log) in &self.all {
            append_batch(log, |base| keyed(base, 10, attributes, producer, pairs)).unwrap();
        }
    }

    fn apply(&mut self, step: &Step) {
        let offset = self.own().log_end_offset().0;
        match *step {
            Step::Write(key, deletes, producer) => {
                let pair = (vec![key], (!deletes).then(|| vec![offset as u8]));
                let attributes = producer.map_or(0, |_| TRANSACTIONAL);
                self.append(
                    attributes,
                    producer.unwrap_or(-1),
                    std::slice::from_ref(&pair),
                );
                match producer {
                    Some(producer) => self.open.entry(producer).or_default().push((offset, pair)),
                    None => _ = self.committed.insert(offset, pair),
                }
            }
            Step::End(producer, aborts) => {
                self.append(TRANSACTIONAL | CONTROL, producer, &marker_pair(aborts));
                let records = self.open.remove(&producer).filter(|_| !aborts);
                self.committed.extend(records.unwrap_or_default());
            }
            Step::Roll(replica) => self.all[replica].2.roll().unwrap(),
            Step::Compact(replica, sorts) => {
                self.now_ms += 600;
                let log = &self.all[replica].2;
                roll_and_purge(log);
                let mut request = request_at(log, self.now_ms, if sorts { 100 } else { MAP_BYTES });
                request.limit = self.stable_offset();
                compact(log, &request);
            }
            Step::Damage(at, loses_index) => {
                self.own().roll().unwrap();
                let mut segments = self.own().segments();
                segments.retain(|segment| segment.size_bytes > 0);
                if !segments.is_empty() && self.all[0].1.close().is_ok() {
                    let segment = segments[at % segments.len()];
                    let disk = flip_segment(&self.all[0].0, segment.base_offset, loses_index);
                    self.start(disk);
                    let _ = self
                        .own()
                        .read(segment.base_offset, segment.next_offset, usize::MAX);
                    assert!(self.own().is_damaged());
                }
            }
            Step::Restart => self.start(self.all[0].0.copy()),
            Step::Repair(steps_max) => match self.repair(steps_max) {
                Ok(()) | Err(StorageError::NotRepaired { .. }) => {}
                Err(error) => panic!("{error}"),
            },
        }
    }

    fn start(&mut self, disk: FaultyDisk) {
        let (storage, log) = open_with_log(&disk);
        log.set_segment_bytes(self.own_segment_bytes);
        if let Some((last, _)) = log.last_entry_id() {
            log.set_committed(last);
        }
        self.all[0] = (disk, storage, log);
    }

    /// In the order of a broker: the same entries if the peer has them, and otherwise what it has left of them.
    fn repair(&self, steps_max: usize) -> Result<(), StorageError> {
        let (log, peer) = (self.own(), &self.all[1].2);
        if let Some((installer, repair)) = log.begin_repair(0)?
            && super::repair::receive(&installer, peer).is_ok()
        {
            return repair.commit(installer);
        }
        purge_all(log)?;
        repair_steps(log, peer, steps_max).map(drop)
    }

    /// A consumer with `read_committed` sees only committed records, and ends with the right value of each key.
    fn check(&self) {
        let end = self.stable_offset();
        let visible: HashSet<i64> = committed::visible(self.own(), end, 1000);
        let mut found = records(self.own()).unwrap();
        found.retain(|(offset, _)| *offset < end.0);
        for (offset, _) in &found {
            assert_eq!(
                visible.contains(offset),
                self.committed.contains_key(offset),
                "at {offset}"
            );
        }
        found.retain(|(offset, _)| visible.contains(offset));
        let written = self
            .committed
            .range(..end.0)
            .map(|(offset, pair)| (*offset, pair.clone()));
        assert_eq!(
            super::repair::last_values(found),
            super::repair::last_values(written)
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 60,
        max_shrink_iters: 300,
        failure_persistence: None,
        ..Default::default()
    })]

    #[test]
    fn no_repair_or_compaction_beside_damage_changes_what_a_log_means(
        steps in proptest::collection::vec(step(), 30..120),
        sizes in (100u64..400, 100u64..600),
    ) {
        let mut replicas = Replicas {
            all: [replica(0, sizes.0), replica(0, sizes.1)],
            own_segment_bytes: sizes.0,
            committed: BTreeMap::new(),
            open: BTreeMap::new(),
            now_ms: 0,
        };
        for step in &steps {
            replicas.apply(step);
            if matches!(step, Step::Repair(_) | Step::Compact(0, _)) && !replicas.own().is_damaged() {
                replicas.check();
            }
        }
        for step in [1, 2, 3].map(|producer| Step::End(producer, false)) {
            replicas.apply(&step);
        }
        replicas.apply(&Step::Compact(1, false));
        let has_lost_markers = steps.iter().any(|step| matches!(step, Step::Damage(_, true)));
        while replicas.own().is_damaged() {
            if let Err(error) = replicas.repair(usize::MAX) {
                // Only then does a repair need the whole compacted part.
                prop_assert!(has_lost_markers, "{error}");
                prop_assert!(repair_from_segments(replicas.own(), &replicas.all[1].2, true).unwrap());
            }
        }
        for _ in 0..4 {
            replicas.check();
            replicas.apply(&Step::Compact(0, false));
        }
    }
}
