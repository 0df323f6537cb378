//! Searches over logs in memory, by seed: gaps of any size, timestamps in any order, steps that end anywhere.

use std::cell::Cell;
use std::future::ready;
use std::ops::Range;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use chronik_fuzz::{Random, damaged, each};
use chronik_records::RecordBatchBuilder;
use chronik_rest_types::{FoundRecord, FoundRecords, RecordFormat, RecordSearch, SearchStart};
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::TopicId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, CompressionType, stamp_offset_and_epoch};
use futures::FutureExt;

use crate::cursor::SearchCursor;
use crate::preview::RegistryDecoder;
use crate::reader::{FetchedBatches, LeaderReadError, read_backwards};
use crate::scan::SearchScan;

#[derive(Default)]
struct Log {
    batches: Vec<Bytes>,
    end: i64,
    fetch_count: Cell<usize>,
}

impl Log {
    fn append(&mut self, gap: i64, timestamps: &[i64], value: &[u8]) -> Range<i64> {
        let (mut batch, start) = (RecordBatchBuilder::default(), self.end + gap);
        for timestamp in timestamps {
            self.end = start + 1 + i64::from(batch.push(*timestamp, None, Some(value), &[]));
        }
        let mut bytes = batch.encode(CompressionType::None).unwrap().to_vec();
        stamp_offset_and_epoch(&mut bytes, Offset(start), LeaderEpoch(1));
        self.batches.push(bytes.into());
        start..self.end
    }

    /// At most two batches.
    fn fetch(&self, offsets: Range<i64>) -> Result<FetchedBatches, LeaderReadError> {
        self.fetch_count.update(|count| count + 1);
        let is_before =
            |batch: &Bytes| BatchHeader::parse(batch).unwrap().last_offset().0 < offsets.start;
        let rest = &self.batches[self.batches.partition_point(is_before)..];
        FetchedBatches::from_response(&rest[..rest.len().min(2)], offsets)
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

fn decoder() -> RegistryDecoder {
    RegistryDecoder {
        registry: None,
        key_subject: "t-key".into(),
        value_subject: "t-value".into(),
        may_describe: std::sync::Arc::new(|_| true),
        metrics: Default::default(),
    }
}

/// A step that `is_cut` has one round, which ends at each partition's first record.
fn step(scan: &mut SearchScan, logs: &[Log], is_cut: bool) {
    for (index, left) in &mut scan.cursor.left {
        left.get_or_insert(0..logs[*index as usize].end);
    }
    let deadline = Instant::now() + Duration::from_secs(if is_cut { 0 } else { 3600 });
    while !scan.plan_reads().is_empty() {
        for read in scan.plan_reads() {
            let (log, offsets) = (&logs[read.partition as usize], read.offsets.clone());
            let chunk = if scan.cursor.is_backwards() {
                read_backwards(offsets, |offsets| ready(log.fetch(offsets)))
                    .now_or_never()
                    .unwrap()
            } else {
                log.fetch(offsets)
            };
            scan.accept_read(&read, chunk, deadline);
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
    let count = |batch: &Bytes| BatchHeader::parse(batch).unwrap().record_count as u64;
    let mut unchecked: u64 = logs.iter().flat_map(|log| &log.batches).map(count).sum();
    loop {
        request.limit = Some(1 + random.below(20) as u32);
        let mut scan = SearchScan::new(&request, &topic, decoder.clone()).unwrap();
        scan.response_bytes_max = random.index(10_000);
        step(&mut scan, logs, may_cut && random.below(2) == 0);
        let response = scan.finish(false, None);
        assert!(
            response.problems.is_empty() && Some(response.records.len() as u32) <= request.limit,
            "{response:?}"
        );
        found.extend(response.records);
        unchecked -= response.scanned_records;
        if response.done {
            assert_eq!(unchecked, 0, "each record counts as checked once");
            return found;
        }
        request.cursor = Some(response.cursor);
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
    let mut scan = SearchScan::new(&RecordSearch::default(), &topic(1), decoder()).unwrap();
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
    bytes[22] = CompressionType::Gzip as u8;
    logs[0].batches[0] = bytes.into();
    let mut scan = SearchScan::new(&RecordSearch::default(), &topic(1), decoder()).unwrap();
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
        request.cursor = Some(
            SearchCursor::from_request(&request, &topic(1))
                .unwrap()
                .encode(),
        );
        assert_eq!(
            SearchCursor::from_request(&request, &topic(2))
                .unwrap()
                .left
                .get(&1),
            added
        );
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
        let mut cursor = SearchCursor::from_request(&request, &topic).unwrap();
        cursor
            .left
            .values_mut()
            .for_each(|left| *left = Some(random.number()..random.number()));
        let json = serde_json::to_vec(&cursor).unwrap();
        for json in [damaged(random, &json), json] {
            request.cursor = Some(BASE64_URL_SAFE_NO_PAD.encode(json));
            if let Ok(mut scan) = SearchScan::new(&request, &topic, decoder.clone()) {
                step(&mut scan, &logs, false);
                assert!(scan.finish(false, None).records.len() <= 3);
            }
        }
    });
}

/// One whole step over these values, from the oldest.
fn search_values(values: &[&[u8]], request: RecordSearch) -> FoundRecords {
    let mut logs = [Log::default()];
    for value in values {
        logs[0].append(0, &[1], value);
    }
    let request = RecordSearch {
        offset: Some(0),
        ..request
    };
    let mut scan = SearchScan::new(&request, &topic(1), decoder()).unwrap();
    step(&mut scan, &logs, false);
    scan.finish(false, None)
}

fn offsets(found: &FoundRecords) -> Vec<i64> {
    found.records.iter().map(|record| record.offset).collect()
}

#[test]
fn text_is_also_found_in_json_escapes() {
    let values = [
        r#""Köln 😀""#,
        r#""K\u00F6ln \ud83d\ude00""#,
        r#""K\\u00f6ln \ud83d"#,
    ]
    .map(str::as_bytes);
    let request = RecordSearch {
        text: Some("KÖLN 😀".to_owned()),
        ..Default::default()
    };
    assert_eq!(offsets(&search_values(&values, request)), [0, 1]);
}

#[test]
fn records_that_a_filter_cannot_decode_are_counted() {
    let values: [&[u8]; 4] = [
        br#"{"id":4711}"#,
        br#"{"id":1}"#,
        b"\0\0\0\0\x07\xce\x49",
        b"plain",
    ];
    let by_text = RecordSearch {
        text: Some("4711".to_owned()),
        ..Default::default()
    };
    let found = search_values(&values, by_text);
    assert_eq!((offsets(&found), found.undecoded_records), (vec![0], 1));
    assert!(
        found
            .undecoded_cause
            .unwrap()
            .contains("schema-registry.url")
    );
    let by_field = RecordSearch {
        fields: vec!["value.id>1".to_owned()],
        ..Default::default()
    };
    let found = search_values(&values, by_field);
    assert_eq!((offsets(&found), found.undecoded_records), (vec![0], 2));
}

#[test]
fn a_number_in_a_chosen_format_is_not_taken_for_a_schema_id() {
    let number = 123_456_789_012_345_i64.to_be_bytes();
    let request = RecordSearch {
        value_format: Some(RecordFormat::Int64),
        fields: vec!["value>=123456789012345".to_owned()],
        ..Default::default()
    };
    let mut found = search_values(&[&number, &[0; 8], b"short"], request);
    assert_eq!((offsets(&found), found.undecoded_records), (vec![0], 1));
    let value = found.records.remove(0).value.unwrap();
    assert!(value.schema.is_none());
    assert_eq!(value.formatted.unwrap().text.unwrap(), "123456789012345");
}

#[test]
fn only_a_search_without_a_group_skips_an_unreadable_batch() {
    let mut logs = [Log::default()];
    for _ in 0..3 {
        logs[0].append(0, &[1], b"x");
    }
    // The last byte of the record count.
    let mut broken = logs[0].batches[1].to_vec();
    broken[60] = 2;
    logs[0].batches[1] = broken.into();
    for (group, next) in [(None, 2), (Some("g"), 1)] {
        let request = RecordSearch {
            from: Some(SearchStart::Oldest),
            group: group.map(str::to_owned),
            ..Default::default()
        };
        let mut scan = SearchScan::new(&request, &topic(1), decoder()).unwrap();
        step(&mut scan, &logs, false);
        assert_eq!(scan.cursor.left[&0], Some(next..3));
        let found = scan.finish(false, None);
        assert_eq!(offsets(&found), [0]);
        assert_eq!(found.problems[0].retried, group.is_some());
    }
}

/// Returns the bytes that an export has fetched, in percent of the topic's size. It must find each record once.
fn export_percent(logs: &[Log], unmerged: bool) -> usize {
    let (topic, decoder) = (topic(logs.len()), decoder());
    let (mut fetched_bytes, mut next) = (0, vec![0; logs.len()]);
    let mut request = RecordSearch {
        offset: Some(0),
        limit: Some(250),
        unmerged,
        ..Default::default()
    };
    let deadline = Instant::now() + Duration::from_secs(3600);
    loop {
        let mut scan = SearchScan::new(&request, &topic, decoder.clone()).unwrap();
        for (index, left) in &mut scan.cursor.left {
            left.get_or_insert(0..logs[*index as usize].end);
        }
        let mut round = Vec::new();
        loop {
            if round.is_empty() {
                round = scan.plan_reads();
            }
            let wave = scan.take_next_reads(&mut round, 16);
            if wave.is_empty() {
                break;
            }
            for read in wave {
                // Like a broker: whole batches, and at least one. All have the same size.
                let batches = &logs[read.partition as usize].batches;
                let is_before = |batch: &Bytes| {
                    BatchHeader::parse(batch).unwrap().last_offset().0 < read.offsets.start
                };
                let rest = &batches[batches.partition_point(is_before)..];
                let count = (read.max_bytes / rest[0].len()).clamp(1, rest.len());
                fetched_bytes += count * rest[0].len();
                scan.accept_read(
                    &read,
                    FetchedBatches::from_response(&rest[..count], read.offsets.clone()),
                    deadline,
                );
            }
        }
        let response = scan.finish(false, None);
        for record in &response.records {
            assert_eq!(record.offset, next[record.partition as usize]);
            next[record.partition as usize] += 1;
        }
        if response.done {
            assert!(logs.iter().map(|log| log.end).eq(next));
            let size_bytes: usize = logs
                .iter()
                .flat_map(|log| &log.batches)
                .map(Bytes::len)
                .sum();
            return 100 * fetched_bytes / size_bytes;
        }
        request.cursor = Some(response.cursor);
    }
}

#[test]
fn an_export_reads_each_byte_about_once() {
    for batch_size in [4, 40] {
        let mut logs = Vec::from_iter((0..30).map(|_| Log::default()));
        for log in &mut logs {
            for time in 0..120 / batch_size {
                log.append(0, &vec![time as i64; batch_size], &[b'x'; 1000]);
            }
        }
        let [merged, unmerged] = [false, true].map(|unmerged| export_percent(&logs, unmerged));
        assert!(
            merged > 200 && unmerged <= 110,
            "{batch_size}: {merged} {unmerged}"
        );
    }
}
