//! Checks the batches that a source has sent, and makes Raft entries without gaps from them.
//!
//! Invariant: pure. No byte of a batch changes. Whatever the input, the entries continue the log, and their records are
//! well-formed. A batch that only some clients can read is copied too: the source has acknowledged it.

use std::collections::HashSet;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use chronik_broker_replication::replica::{MirrorFailure, MirroredBatches, SourceEpochs, filler};
use chronik_records::{DecompressionLimit, marker};
use chronik_storage::TimestampWindow;
use chronik_storage::producer_state::TRANSACTIONS_MAX;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, HEADER_SIZE, InvalidBatch};

/// The offsets that one response may add to a log. Their fillers take 2 MB.
pub const OFFSETS_MAX: i64 = 1 << 46;
/// The position of the magic byte, which is the same in all record formats.
const MAGIC_AT: usize = 16;
pub const MOUNTED_DETAIL: &str = "its records were mounted from a bucket";

/// The source's batches, and the log that they should continue.
#[derive(Clone)]
pub struct SourceBatches {
    pub bytes: Bytes,
    /// The offsets from the log's end to the source's high watermark.
    pub missing: Range<Offset>,
    /// The producers with an open transaction.
    pub open_transactions: HashSet<ProducerId>,
    pub entry_max_bytes: usize,
    /// The empty window for the timestamps of one entry. A segment cannot end within an entry.
    pub entry_window: TimestampWindow,
}

#[derive(Debug, Default)]
pub struct CheckedBatches {
    /// The entries, each with its leader epoch at the source.
    pub entries: Vec<(LeaderEpoch, MirroredBatches)>,
    /// Some offsets have no record.
    pub is_compacted: bool,
    /// What is wrong with the batch after the entries.
    pub fault: Option<SourceFault>,
}

#[derive(Debug)]
pub struct SourceFault(pub MirrorFailure, pub String);

/// A valid batch, and the offset from which it has to cover the log.
struct ValidBatch {
    at: usize,
    header: BatchHeader,
    from: Offset,
}

impl SourceBatches {
    pub fn validate_into_entries(mut self, limit: DecompressionLimit) -> CheckedBatches {
        let mut found = Vec::new();
        let fault = self.collect_valid(limit, &mut found).err();
        let (mut entries, mut rest) = (Vec::new(), &found[..]);
        while let Some(first) = rest.first() {
            let mut window = self.entry_window;
            window.try_add(first.header.max_timestamp);
            let fits = |next: &&ValidBatch| {
                next.header.leader_epoch == first.header.leader_epoch
                    && next.byte_range().end - first.at <= self.entry_max_bytes
                    && window.try_add(next.header.max_timestamp)
            };
            let (entry, later) = rest.split_at(1 + rest[1..].iter().take_while(fits).count());
            entries.push((
                first.header.leader_epoch.max(SourceEpochs::UNKNOWN),
                self.build_entry(entry),
            ));
            rest = later;
        }
        let lacks_records = |one: &ValidBatch| {
            one.from.plus(one.header.record_count.into()) < one.header.next_offset()
        };
        CheckedBatches {
            entries,
            is_compacted: found.iter().any(lacks_records),
            fault,
        }
    }

    fn collect_valid(
        &mut self,
        limit: DecompressionLimit,
        found: &mut Vec<ValidBatch>,
    ) -> Result<(), SourceFault> {
        let (mut at, mut from) = (0, self.missing.start);
        // Apache Kafka reads its high watermark first, so batches may lie above it. The next fetch gets them again.
        while at < self.bytes.len() && from < self.missing.end {
            let batch = &self.bytes[at..];
            let header = match (BatchHeader::parse(batch), batch.get(MAGIC_AT)) {
                (Ok(header), _) => header,
                (_, Some(magic @ (0 | 1))) => {
                    return Err(SourceFault(
                        MirrorFailure::OldFormat,
                        format!("format {magic}"),
                    ));
                }
                // The size limit cuts off the last batch, but never the first.
                (Err(InvalidBatch::Truncated { .. }), _) if at > 0 => break,
                (Err(error), _) => return Err(broken_batch_fault(error)),
            };
            check_batch(&header, batch, limit)?;
            let (base, next) = (header.base_offset, header.next_offset());
            if base >= self.missing.end
                || next >= self.missing.start.plus(OFFSETS_MAX)
                || base < from && at > 0
            {
                // No checksum covers base offsets, so the wrong one may be an earlier one.
                found.clear();
                return Err(broken_batch_fault(format!(
                    "a batch at offset {base} follows offset {from}"
                )));
            }
            // Only an empty batch may cover offsets that the log has already.
            if next <= from || base < from && header.record_count > 0 {
                return Err(SourceFault(
                    MirrorFailure::Truncated,
                    format!("its next batch begins at offset {base}"),
                ));
            }
            let is_in_transaction = header.is_transactional() && !header.is_control();
            if is_mounted_from_bucket(&header)
                && (is_in_transaction || !self.open_transactions.is_empty())
            {
                return Err(SourceFault(
                    MirrorFailure::MarkerMissing,
                    MOUNTED_DETAIL.to_owned(),
                ));
            }
            if marker::parse(&header, batch).is_some() {
                self.open_transactions.remove(&header.producer_id);
            } else if is_in_transaction {
                self.open_transactions.insert(header.producer_id);
            }
            if self.open_transactions.len() > TRANSACTIONS_MAX {
                return Err(SourceFault(
                    MirrorFailure::TooManyTransactions,
                    format!("at most {TRANSACTIONS_MAX}"),
                ));
            }
            found.push(ValidBatch { at, header, from });
            (at, from) = (at + header.size_bytes(), next);
        }
        Ok(())
    }

    /// A filler is in the same entry as the batch that proves its gap.
    fn build_entry(&self, found: &[ValidBatch]) -> MirroredBatches {
        let (first, last) = (&found[0], &found[found.len() - 1]);
        let mut bytes = self.bytes.slice(first.at..last.byte_range().end);
        if found.iter().any(|one| one.from != one.header.base_offset) {
            let mut out = Vec::with_capacity(bytes.len() + found.len() * HEADER_SIZE);
            for one @ ValidBatch { header, from, .. } in found {
                if header.base_offset < *from {
                    filler::append_fillers(
                        &mut out,
                        *from..header.next_offset(),
                        header.leader_epoch,
                    );
                } else {
                    filler::append_fillers(
                        &mut out,
                        *from..header.base_offset,
                        header.leader_epoch,
                    );
                    out.extend_from_slice(&self.bytes[one.byte_range()]);
                }
            }
            bytes = Bytes::from_owner(PaddedBatches {
                bytes: out,
                _response: bytes,
            });
        }
        let with_records = found.iter().filter(|one| !one.header.is_control());
        MirroredBatches {
            bytes,
            base_offset: first.from,
            next_offset: last.header.next_offset(),
            record_count: with_records.map(|one| one.header.record_count as u64).sum(),
        }
    }
}

/// A copy that keeps the response's share of the memory for mirrors, so that no other response can use that memory.
struct PaddedBatches {
    bytes: Vec<u8>,
    _response: Bytes,
}

impl AsRef<[u8]> for PaddedBatches {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ValidBatch {
    fn byte_range(&self) -> Range<usize> {
        self.at..self.at + self.header.size_bytes()
    }
}

fn check_batch(
    header: &BatchHeader,
    batch: &[u8],
    limit: DecompressionLimit,
) -> Result<(), SourceFault> {
    header.verify_crc(batch).map_err(broken_batch_fault)?;
    if header.base_offset < Offset::ZERO || header.last_offset_delta < 0 || header.record_count < 0
    {
        return Err(broken_batch_fault("an offset or a count is negative"));
    }
    if header.is_transactional() && !header.is_idempotent()
        || header.is_control() && !header.is_transactional()
    {
        return Err(broken_batch_fault(
            "a part of a transaction has no producer",
        ));
    }
    if header.record_count == 0 && header.size_bytes() == HEADER_SIZE {
        return Ok(());
    }
    let (mut last, mut is_ordered) = (-1, true);
    let visit = |record: chronik_records::RecordSummary| {
        is_ordered &= record.offset_delta > last;
        last = record.offset_delta;
        ControlFlow::Continue(())
    };
    chronik_records::walk_records(header, batch, limit, visit).map_err(broken_batch_fault)?;
    if !is_ordered || last > header.last_offset_delta.into() {
        return Err(broken_batch_fault(
            "the offsets of its records are out of order",
        ));
    }
    Ok(())
}

/// Whether the source has mounted the batch from a bucket. Its log was cut off somewhere after that batch, so the next
/// marker of a producer may belong to a later transaction. No transaction may be open in a copy at such a batch.
pub fn is_mounted_from_bucket(header: &BatchHeader) -> bool {
    header.leader_epoch <= SourceEpochs::UNKNOWN
}

pub fn broken_batch_fault(cause: impl ToString) -> SourceFault {
    SourceFault(MirrorFailure::Broken, cause.to_string())
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::batches::{
        Spec, batch, commit_marker, idempotent, transactional, value, with_records,
    };
    use chronik_fuzz::{Random, Subject};
    use chronik_records::codec;
    use chronik_types::record_batch::{CompressionType, batch_headers, stamp_offset_and_epoch};

    use super::*;

    fn at(offset: i64, mut batch: Vec<u8>) -> Vec<u8> {
        stamp_offset_and_epoch(&mut batch, Offset(offset), LeaderEpoch(0));
        batch
    }

    /// The base offsets of what is appended to a log that ends at offset 10, and the flaw.
    fn check(bytes: &[u8]) -> (Vec<i64>, Option<MirrorFailure>) {
        let input = SourceBatches {
            bytes: Bytes::copy_from_slice(bytes),
            missing: Offset(10)..Offset(100_000),
            open_transactions: HashSet::new(),
            entry_max_bytes: 200,
            entry_window: TimestampWindow::new(Some(1000)),
        };
        let (checked, mut end, mut offsets) = (
            input.validate_into_entries(DecompressionLimit::USUAL),
            Offset(10),
            Vec::new(),
        );
        for (_, entry) in checked.entries {
            assert_eq!(entry.base_offset, end);
            for (at, header) in batch_headers(&entry.bytes).map(Result::unwrap) {
                header.verify_crc(&entry.bytes[at..]).unwrap();
                assert_eq!(header.base_offset, end);
                offsets.push(end.0);
                end = header.next_offset();
            }
            assert_eq!(entry.next_offset, end);
        }
        (offsets, checked.fault.map(|fault| fault.0))
    }

    #[test]
    fn an_entry_covers_no_more_time_than_a_segment() {
        let batches = [(0, 100), (1, 110), (2, 111)]
            .map(|(offset, time)| at(offset, with_records(&[(time, b"v")])));
        let input = SourceBatches {
            bytes: batches.concat().into(),
            missing: Offset(0)..Offset(3),
            open_transactions: HashSet::new(),
            entry_max_bytes: usize::MAX,
            entry_window: TimestampWindow::new(Some(10)),
        };
        let entries = input
            .validate_into_entries(DecompressionLimit::USUAL)
            .entries;
        let ends = entries.iter().map(|(_, entry)| entry.next_offset.0);
        assert_eq!(Vec::from_iter(ends), [2, 3]);
    }

    #[test]
    fn only_a_whole_batch_proves_a_gap() {
        let bytes = [10, 15, 16, 30]
            .map(|offset| at(offset, value("x")))
            .concat();
        assert_eq!(check(&bytes), (vec![10, 11, 15, 16, 17, 30], None));
        assert_eq!(
            check(&bytes[..bytes.len() - 1]),
            (vec![10, 11, 15, 16], None)
        );
        assert_eq!(check(&[]), (vec![], None));
        let mut overlapping = Vec::new();
        filler::append_fillers(&mut overlapping, Offset(5)..Offset(20), LeaderEpoch(0));
        assert_eq!(check(&overlapping), (vec![10], None));
    }

    #[test]
    fn nothing_is_copied_from_a_flaw_on() {
        use MirrorFailure::{Broken, OldFormat, TooManyTransactions, Truncated};
        let with = |position: usize, byte| {
            let mut second = at(11, value("b"));
            second[position] = byte;
            check(&[at(10, value("a")), second, at(12, value("c"))].concat())
        };
        assert_eq!(with(HEADER_SIZE + 6, b'?'), (vec![10], Some(Broken)));
        assert_eq!(with(MAGIC_AT, 1), (vec![10], Some(OldFormat)));
        for base_offset_byte in [0, 7] {
            assert_eq!(with(base_offset_byte, 99), (vec![], Some(Broken)));
        }
        assert_eq!(check(&at(10, value("a"))[..30]), (vec![], Some(Broken)));
        assert_eq!(
            check(&at(9, idempotent(1, 0, 0, 3))),
            (vec![], Some(Truncated))
        );
        let many: Vec<u8> = (10..6000)
            .flat_map(|id| at(id, transactional(id, 0, 0, 1)))
            .collect();
        assert_eq!(check(&many).1, Some(TooManyTransactions));
    }

    #[test]
    fn a_batch_that_produce_would_refuse_is_copied_if_its_records_can_be_read() {
        for compression in [CompressionType::Gzip, CompressionType::Lz4] {
            let mut padded = Vec::new();
            codec::compress(compression, None, &value("a")[HEADER_SIZE..], &mut padded).unwrap();
            padded.extend([0; 8]);
            let spec = Spec {
                attributes: compression as i16,
                record_count: 1,
                ..Spec::default()
            };
            assert_eq!(check(&at(10, batch(spec, &padded))), (vec![10], None));
        }
    }

    #[test]
    fn no_transaction_is_open_at_a_batch_that_the_source_has_mounted() {
        let mounted = |offset, mut batch: Vec<u8>| {
            stamp_offset_and_epoch(&mut batch, Offset(offset), SourceEpochs::UNKNOWN);
            batch
        };
        let (record, marker) = (
            transactional(7, 0, 0, 1),
            commit_marker(0, 1).encode_batch(0),
        );
        let missing = (vec![10], Some(MirrorFailure::MarkerMissing));
        let opened_before = [at(10, record.clone()), mounted(11, marker.clone())];
        assert_eq!(check(&opened_before.concat()), missing);
        let opened_within = [mounted(10, value("a")), mounted(11, record.clone())];
        assert_eq!(check(&opened_within.concat()), missing);
        let opened_after = [mounted(10, marker), at(11, record)];
        assert_eq!(check(&opened_after.concat()), (vec![10, 11], None));
    }

    #[test]
    fn any_bytes_give_entries_that_continue_the_log() {
        let valid = |random: &mut Random| {
            let batch = |number: i64| {
                at(
                    number * 10 + random.below(2) as i64,
                    transactional(number, 0, 0, 9),
                )
            };
            (1..4).flat_map(batch).collect()
        };
        chronik_fuzz::check(
            vec![Subject::new("a source's batches", valid, |bytes| {
                drop(check(bytes))
            })],
            30,
        );
    }
}
