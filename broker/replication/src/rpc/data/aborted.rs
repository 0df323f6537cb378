//! Removes the records of aborted transactions from responses to readers that do not use the list of those
//! transactions, such as the gateways' record routes and schema registry.
//!
//! Invariant: the emptied batches stay in the response with their offsets, so that consumers continue after them.

use bytes::Bytes;
use chronik_records::{AbortedBatchTracker, edit};
use chronik_storage::{AbortedTransaction, split_into_batches};
use chronik_types::record_batch::BatchHeader;

/// Returns the batches, those of the aborted transactions without their records. Both are as a read gives them: whole
/// batches in order, and the transactions by first offset.
pub fn without_aborted(records: Vec<Bytes>, aborted: &[AbortedTransaction]) -> Vec<Bytes> {
    let mut hidden = AbortedBatchTracker::new(aborted);
    let mut visible = |batch: Bytes| {
        let Ok(header) = BatchHeader::parse(&batch) else {
            return batch;
        };
        match hidden.advance_and_check_aborted(&header) {
            true => edit::strip_records(&header, &batch).expect("a header has a valid size"),
            false => batch,
        }
    };
    match aborted.is_empty() {
        true => records,
        false => split_into_batches(&records).map(&mut visible).collect(),
    }
}

#[cfg(test)]
mod tests {
    use chronik_storage::producer_state::MarkerWriteRequest;
    use chronik_types::epoch::{LeaderEpoch, ProducerEpoch};
    use chronik_types::id::ProducerId;
    use chronik_types::offset::Offset;
    use chronik_types::record_batch::stamp_offset_and_epoch;

    use super::*;
    use crate::testing::batches::{transactional, value};

    #[test]
    fn aborted_records_are_hidden_and_their_batches_stay() {
        let at = |offset, mut batch: Vec<u8>| {
            stamp_offset_and_epoch(&mut batch, Offset(offset), LeaderEpoch(1));
            Bytes::from(batch)
        };
        let ends = MarkerWriteRequest {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            coordinator_epoch: 1,
            is_commit: false,
            transaction_version: 1,
            expected_last_marker: None,
        };
        let records = vec![
            at(10, transactional(7, 0, 0, 2)),
            at(12, transactional(8, 0, 0, 1)),
            at(13, value("plain")),
            at(14, ends.encode_batch(0)),
            at(15, transactional(7, 0, 2, 1)),
        ];
        let aborted = AbortedTransaction {
            producer_id: ProducerId(7),
            first_offset: Offset(10),
        };
        let left = without_aborted(vec![records.concat().into()], &[aborted]);
        assert_eq!(left.len(), records.len());
        let header = BatchHeader::parse(&left[0]).unwrap();
        assert_eq!(header.verify_crc(&left[0]), Ok(()));
        assert_eq!((header.record_count, header.next_offset()), (0, Offset(12)));
        assert_eq!(left[1..], records[1..]);
        assert_eq!(without_aborted(records.clone(), &[]), records);
    }
}
