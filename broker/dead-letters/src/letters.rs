//! Makes one batch of dead letters, with Apache Kafka's headers. Pure.
//!
//! Invariant: the batch has a letter for each dead offset below its `end_offset`, and at least one.

use std::io;

use bytes::Bytes;
use chronik_broker_core::share::DeadRecords;
use chronik_proto::v1::DeadLetterCause;
use chronik_records::NewBatch;
use chronik_records::edit::{Header, body_of, take_record};
use chronik_types::dead_letter::HEADERS;
use chronik_types::record_batch::{BatchHeader, Compression, HEADER_SIZE};

/// More than the lengths and deltas of a record with six headers take.
const RECORD_OVERHEAD_BYTES: usize = 64;

/// What all letters of one share partition have in common.
pub struct LetterSource {
    pub topic: String,
    pub partition: i32,
    pub group: String,
}

/// All batches that the log has from the first dead offset up to `end_offset`.
pub struct Originals {
    batches: Vec<Bytes>,
    pub end_offset: i64,
}

pub struct LetterBatch {
    pub bytes: Bytes,
    pub count: u64,
    pub end_offset: i64,
}

struct Composer<'a> {
    source: &'a LetterSource,
    batch: NewBatch,
    count: u64,
    size_bytes: usize,
    size_max_bytes: usize,
    now_ms: i64,
}

impl Originals {
    pub fn of(batches: Vec<Bytes>) -> Self {
        let last = batches
            .last()
            .and_then(|last| BatchHeader::parse(last).ok());
        let end_offset = last.map_or(0, |header| header.next_offset().0);
        Self {
            batches,
            end_offset,
        }
    }

    pub fn none_below(end_offset: i64) -> Self {
        Self {
            batches: Vec::new(),
            end_offset,
        }
    }
}

/// The first letter may exceed `size_max_bytes`. One whose record is not among the originals has only headers.
pub fn compose(
    source: &LetterSource,
    dead: &[DeadRecords],
    originals: &Originals,
    size_max_bytes: usize,
    now_ms: i64,
) -> io::Result<LetterBatch> {
    let mut composer = Composer {
        source,
        batch: NewBatch::default(),
        count: 0,
        size_bytes: HEADER_SIZE,
        size_max_bytes,
        now_ms,
    };
    let offsets = dead
        .iter()
        .flat_map(|run| run.offsets.clone().map(move |offset| (offset, run)));
    let mut offsets = offsets
        .take_while(|(offset, _)| *offset < originals.end_offset)
        .peekable();
    for batch in &originals.batches {
        let header = BatchHeader::parse(batch).map_err(io::Error::other)?;
        if offsets
            .peek()
            .is_none_or(|(next, _)| *next >= header.next_offset().0)
        {
            continue;
        }
        let body = body_of(&header, batch)?;
        let mut left = &body[..];
        for _ in 0..header.record_count {
            let record = take_record(&header, &mut left)?;
            let own = record.offset(&header);
            while let Some((offset, run)) = offsets.next_if(|(offset, _)| *offset <= own) {
                let copy = (offset == own).then_some((record.key, record.value));
                if !composer.add(offset, run, copy.unwrap_or_default()) {
                    return composer.finish(offset);
                }
            }
        }
    }
    let left_out = offsets.find(|(offset, run)| !composer.add(*offset, run, (None, None)));
    composer.finish(left_out.map_or(originals.end_offset, |(offset, _)| offset))
}

impl Composer<'_> {
    /// Returns false if the batch is full.
    fn add(
        &mut self,
        offset: i64,
        run: &DeadRecords,
        (key, value): (Option<&[u8]>, Option<&[u8]>),
    ) -> bool {
        let message = match run.cause {
            DeadLetterCause::Rejected => "Offset rejected by client.",
            _ => "Offset delivery count exceeded the threshold.",
        };
        let [partition, offset, count] = [
            self.source.partition.into(),
            offset,
            run.delivery_count.into(),
        ]
        .map(|number: i64| number.to_string());
        let values: [&str; 6] = [
            &self.source.topic,
            &partition,
            &offset,
            &self.source.group,
            &count,
            message,
        ];
        let headers = Vec::from_iter(HEADERS.iter().zip(values).map(|(name, value)| Header {
            name: name.as_bytes(),
            value: Some(value.as_bytes()),
        }));
        let parts = headers
            .iter()
            .flat_map(|header| [Some(header.name), header.value]);
        self.size_bytes += RECORD_OVERHEAD_BYTES
            + parts
                .chain([key, value])
                .flatten()
                .map(<[u8]>::len)
                .sum::<usize>();
        if self.count > 0 && self.size_bytes > self.size_max_bytes {
            return false;
        }
        self.batch.push(self.now_ms, key, value, &headers);
        self.count += 1;
        true
    }

    fn finish(self, end_offset: i64) -> io::Result<LetterBatch> {
        // A record that is too large alone may have fitted its own topic because it was compressed.
        let compression = match self.count == 1 && self.size_bytes > self.size_max_bytes {
            true => Compression::Zstd,
            false => Compression::None,
        };
        Ok(LetterBatch {
            bytes: self.batch.encode(compression)?,
            count: self.count,
            end_offset,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use chronik_records::edit::records_of;

    use super::*;

    /// Records whose values are their offsets.
    fn batch(offsets: Range<i64>) -> Bytes {
        let mut batch = NewBatch::default();
        for offset in offsets.clone() {
            batch.push(1, Some(b"key"), Some(offset.to_string().as_bytes()), &[]);
        }
        let mut bytes = batch.encode(Compression::Zstd).unwrap().to_vec();
        bytes[..8].copy_from_slice(&offsets.start.to_be_bytes());
        bytes.into()
    }

    /// Each letter's value and headers, and the end offset.
    fn letters(originals: &Originals, size_max_bytes: usize) -> (Vec<String>, i64) {
        let source = LetterSource {
            topic: "jobs".to_owned(),
            partition: 2,
            group: "workers".to_owned(),
        };
        let dead = [
            (1..2, 1, DeadLetterCause::Rejected),
            (3..6, 5, DeadLetterCause::Exhausted),
        ]
        .map(|(offsets, delivery_count, cause)| DeadRecords {
            offsets,
            delivery_count,
            cause,
        });
        let batch = compose(&source, &dead, originals, size_max_bytes, 7).unwrap();
        assert!(size_max_bytes == 0 || batch.bytes.len() <= size_max_bytes);
        let header = BatchHeader::parse(&batch.bytes).unwrap();
        let body = body_of(&header, &batch.bytes).unwrap();
        let letters = records_of(&header, &body)
            .unwrap()
            .into_iter()
            .map(|record| {
                let parts = [record.value]
                    .into_iter()
                    .chain(record.headers().map(|header| header.value));
                Vec::from_iter(parts.map(|part| String::from_utf8_lossy(part.unwrap_or(b"-"))))
                    .join(" ")
            });
        (letters.collect(), batch.end_offset)
    }

    #[test]
    fn letters_copy_the_records_that_the_log_has_and_end_with_the_read() {
        let exhausted = "workers 5 Offset delivery count exceeded the threshold.";
        let expected = [
            "1 jobs 2 1 workers 1 Offset rejected by client.".to_owned(),
            format!("- jobs 2 3 {exhausted}"),
            format!("4 jobs 2 4 {exhausted}"),
        ];
        let with_gap = Originals::of(vec![batch(0..3), batch(4..5)]);
        assert_eq!(letters(&with_gap, 10_000), (expected.to_vec(), 5));
    }

    #[test]
    fn a_letter_that_is_too_large_is_compressed() {
        let mut batch = NewBatch::default();
        for _ in 0..2 {
            batch.push(1, None, Some(&[b'x'; 100_000]), &[]);
        }
        let originals = Originals::of(vec![batch.encode(Compression::Zstd).unwrap()]);
        assert!(letters(&originals, 1000).0[0].len() > 100_000);
    }

    #[test]
    fn a_full_batch_ends_before_the_first_letter_that_it_lacks() {
        for originals in [Originals::of(vec![batch(0..9)]), Originals::none_below(9)] {
            for (size_max_bytes, expected) in [(0, (1, 3)), (700, (2, 4)), (10_000, (4, 9))] {
                let (letters, end_offset) = letters(&originals, size_max_bytes);
                assert_eq!((letters.len(), end_offset), expected);
            }
        }
    }
}
