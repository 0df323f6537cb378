//! Searches over logs in memory, by seed: gaps of any size, timestamps in any order, steps that end anywhere.

use std::cell::Cell;
use std::future::ready;
use std::ops::Range;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use chronik_fuzz::{Random, damaged, each};
use chronik_records::NewBatch;
use chronik_rest_types::{FoundRecord, RecordSearch, SearchStart};
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::TopicId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, Compression, stamp};
use futures::FutureExt;

use super::cursor::Cursor;
use super::preview::Decoder;
use super::reader::{Chunk, Unread, backwards};
use super::scan::Scan;
use crate::metrics::Metrics;

#[derive(Default)]
struct Log {
    batches: Vec<Bytes>,
    end: i64,
    fetch_count: Cell<usize>,
}

impl Log {
    fn append(&mut self, gap: i64, timestamps: &[i64], value: &[u8]) -> Range<i64> {
        let (mut batch, start) = (NewBatch::default(), self.end + gap);
        for timestamp in timestamps {
            self.end = start + 1 + i64::from(batch.push(*timestamp, None, Some(value), &[]));
        }
        let mut bytes = batch.encode(Compression::None).unwrap().to_vec();
        stamp(&mut bytes, Offset(start), LeaderEpoch(1));
        self.batches.push(bytes.into());
        start..self.end
    }

    /// At most two batches.
    fn fetch(&self, offsets: Range<i64>) -> Result<Chunk, Unread> {
        self.fetch_count.update(|count| count + 1);
        let is_before =
            |batch: &Bytes| BatchHeader::parse(batch).unwrap().last_offset().0 < offsets.start;
        let rest = &self.batches[self.batches.partition_point(is_before)..];
        Chunk::of(&rest[..rest.len().min(2)], offsets)
    }
}

fn topic(partition_count: usize) -> Topic {
    Topic {
        topic_id: TopicId(uuid::Uuid::nil()),
        name: "t".into(),
        configs: Default::default(),
        partitions: vec![Partition::default(); partition_count].into(),
    }
}

fn decoder() -> Decoder {
    Decoder {
        registry: None,
        metrics: Metrics::new(&mut Default::default()),
    }
}

/// A step that `is_cut` has one round, which ends at each partition's first record.
fn step(scan: &mut Scan, logs: &[Log], is_cut: bool) {
    for (index, left) in &mut scan.cursor.left {
        left.get_or_insert(0..logs[*index as usize].end);
    }
    let deadline = Instant::now() + Duration::from_secs(if is_cut { 0 } else { 3600 });
    while !scan.reads().is_empty() {
        for read in scan.reads() {
            let (log, offsets) = (&logs[read.partition as usize], read.offsets.clone());
            let chunk = if scan.cursor.is_backwards() {
                backwards(offsets, |offsets| ready(log.fetch(offsets)))
                    .now_or_never()
                    .unwrap()
            } else {
                log.fetch(offsets)
            };
            scan.take(&read, chunk, deadline);
        }
        if is_cut {
            return;
        }
    }
}

fn search(logs: &[Log], from: SearchStart, may_cut: bool, random: &mut Random) -> Vec<FoundRecord> {
    let (topic, decoder, mut found) = (topic(logs.len()), decoder(), Vec::new());
    let mut request = RecordSearch {
        from: Some(from),
        regex: Some("y".to_owned()),
        ..Default::default()
    };
    loop {
        request.limit = Some(1 + random.below(20) as u32);
        let mut scan = Scan::new(&request, &topic, decoder.clone()).unwrap();
        scan.answer_bytes_max = random.index(10_000);
        step(&mut scan, logs, may_cut && random.below(2) == 0);
        let answer = scan.finish(false, None);
        assert!(
            answer.problems.is_empty() && Some(answer.records.len() as u32) <= request.limit,
            "{answer:?}"
        );
        found.extend(answer.records);
        if answer.done {
            return found;
        }
        request.cursor = Some(answer.cursor);
    }
}

#[test]
fn fuzzed_searches_find_each_match_once_and_in_order() {
    each(60, |random| {
        let mut logs = Vec::from_iter((0..=random.below(4)).map(|_| Log::default()));
        let (is_orderly, mut expected) = (random.below(2) == 0, Vec::new());
        for number in 0..30 {
            let partition = random.index(logs.len());
            let times = (0..=random.below(5) as i64).map(|at| {
                if is_orderly {
                    10 * number + at
                } else {
                    random.number()
                }
            });
            let (times, matches) = (Vec::from_iter(times), random.below(3) > 0);
            let gap = [0, 0, 1, 100_000][random.index(4)];
            let offsets = logs[partition].append(gap, &times, if matches { b"y" } else { b"n" });
            expected.extend(
                offsets
                    .filter(|_| matches)
                    .map(|offset| (partition as i32, offset)),
            );
        }
        for from in [SearchStart::Oldest, SearchStart::Newest] {
            let found = search(&logs, from, !is_orderly, random);
            let mut found =
                Vec::from_iter(found.iter().map(|record| (record.partition, record.offset)));
            if !is_orderly {
                found.sort_by_key(|(partition, _)| *partition);
                expected.sort_by_key(|(partition, _)| *partition);
            }
            assert_eq!(found, expected, "{from:?}");
            expected.reverse();
        }
    });
}

#[test]
fn the_newest_fifty_take_few_fetches_across_a_huge_gap() {
    let mut logs = [Log::default()];
    for _ in 0..2000 {
        logs[0].append(0, &[1], &[b'x'; 20_000]);
    }
    let last = logs[0].append(1_000_000, &[2], b"last");
    let mut scan = Scan::new(&RecordSearch::default(), &topic(1), decoder()).unwrap();
    step(&mut scan, &logs, false);
    let found = scan.finish(false, None).records;
    assert!(
        found
            .iter()
            .map(|record| record.offset)
            .eq(last.chain((1951..2000).rev()))
    );
    // Reading all of it would take 1,000.
    assert!(logs[0].fetch_count.get() < 500, "{:?}", logs[0].fetch_count);
}

#[test]
fn an_unreadable_batch_is_reported_and_passed() {
    let mut logs = [Log::default()];
    logs[0].append(0, &[1, 2], b"v");
    let mut bytes = logs[0].batches[0].to_vec();
    bytes[22] = Compression::Gzip as u8;
    logs[0].batches[0] = bytes.into();
    let mut scan = Scan::new(&RecordSearch::default(), &topic(1), decoder()).unwrap();
    step(&mut scan, &logs, false);
    assert!(
        scan.cursor.is_done()
            && scan.problems[0]
                .detail
                .starts_with("offsets 0 to 1 are unreadable")
    );
}

#[test]
fn following_includes_new_partitions_from_their_start() {
    for (partitions, added) in [(vec![], Some(&Some(0..0))), (vec![0], None)] {
        let mut request = RecordSearch {
            from: Some(SearchStart::End),
            follow: true,
            partitions,
            ..Default::default()
        };
        request.cursor = Some(Cursor::of(&request, &topic(1)).unwrap().encode());
        assert_eq!(Cursor::of(&request, &topic(2)).unwrap().left.get(&1), added);
    }
}

#[test]
fn fuzzed_cursors_are_refused_or_harmless() {
    let (topic, decoder, mut logs) = (topic(2), decoder(), [Log::default(), Log::default()]);
    logs[0].append(0, &[1, 2, 3], b"v");
    each(200, |random| {
        let mut request = RecordSearch {
            offset: (random.below(2) == 0).then(|| random.number()),
            ..Default::default()
        };
        let mut cursor = Cursor::of(&request, &topic).unwrap();
        cursor
            .left
            .values_mut()
            .for_each(|left| *left = Some(random.number()..random.number()));
        let json = serde_json::to_vec(&cursor).unwrap();
        for json in [damaged(random, &json), json] {
            request.cursor = Some(BASE64_URL_SAFE_NO_PAD.encode(json));
            if let Ok(mut scan) = Scan::new(&request, &topic, decoder.clone()) {
                step(&mut scan, &logs, false);
                assert!(scan.finish(false, None).records.len() <= 3);
            }
        }
    });
}
