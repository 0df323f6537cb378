//! Stage 1 of a produce: the checks that do not depend on the partition's state.
//!
//! Invariant: pure. What passes is a single batch with a valid header. `record_rules` checks whether the records match
//! the header.

use chronik_storage::producer_state::{Confirmation, Marker, Sequence};
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, InvalidBatch};

use super::contents::Contents;
use crate::replica::error::AppendError;

/// What an accepted batch changes in the producer state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchOrigin {
    /// Nothing: its producer is not idempotent.
    Unknown,
    Producer(Sequence, Option<Confirmation>),
    Coordinator(Marker),
    /// Batches of another cluster, which have to get this offset. They may have fewer records than offsets.
    Mirror {
        base_offset: Offset,
        record_count: u64,
    },
}

/// What the sequencer needs from an accepted batch.
#[derive(Debug)]
pub struct Admitted {
    /// The offsets that it takes.
    pub record_count: i64,
    pub source: BatchOrigin,
    pub contents: Contents,
}

impl Admitted {
    pub fn new(
        header: &BatchHeader,
        confirmation: Option<Confirmation>,
        contents: Contents,
    ) -> Admitted {
        let source = Sequence::of(header).map_or(BatchOrigin::Unknown, |sequence| {
            BatchOrigin::Producer(sequence, confirmation)
        });
        Admitted {
            record_count: header.record_count.into(),
            source,
            contents,
        }
    }

    pub fn marker(marker: Marker, timestamp_ms: i64) -> Admitted {
        Admitted {
            record_count: 1,
            source: BatchOrigin::Coordinator(marker),
            contents: Contents::of_marker(timestamp_ms),
        }
    }
}

/// Checks what a producer sent for one partition, and returns the batch's header.
pub fn admit(records: &[u8], max_message_bytes: usize) -> Result<BatchHeader, AppendError> {
    let header = admit_unnumbered(records, max_message_bytes)?;
    let needs_fields = header.is_idempotent() || header.is_transactional();
    let has_fields = header.is_idempotent() && header.producer_epoch.0 >= 0;
    if needs_fields && !(has_fields && header.base_sequence >= 0) {
        return Err(AppendError::InvalidProducerFields {
            epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
        });
    }
    Ok(header)
}

/// Checks what a coordinator of this broker wrote. It has no sequence numbers, also as part of a transaction.
pub fn admit_unnumbered(
    records: &[u8],
    max_message_bytes: usize,
) -> Result<BatchHeader, AppendError> {
    if records.is_empty() {
        return Err(AppendError::Empty);
    }
    let header = BatchHeader::parse(records)?;
    let size_bytes = header.size_bytes();
    if size_bytes > max_message_bytes {
        return Err(AppendError::TooLarge {
            size_bytes,
            max_bytes: max_message_bytes,
        });
    }
    // The response has one offset per partition, and a retry of several batches could be a partial duplicate.
    if size_bytes < records.len() {
        return Err(AppendError::SeveralBatches);
    }
    header.verify_crc(records)?;
    header.verify_from_producer()?;
    if header.is_control() {
        return Err(AppendError::ControlBatch);
    }
    Ok(header)
}

/// Whether the bytes are damaged, as opposed to invalid content.
pub fn is_corrupt(invalid: &InvalidBatch) -> bool {
    matches!(
        invalid,
        InvalidBatch::Truncated { .. } | InvalidBatch::ChecksumMismatch { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::batches::{Spec, batch, idempotent, value};

    const MAX: usize = 1024;

    #[test]
    fn invalid_batches_are_refused() {
        let spec = |attributes| {
            let spec = Spec {
                attributes,
                ..Spec::default()
            };
            batch(spec, b"x")
        };
        assert_eq!(admit(&[], MAX), Err(AppendError::Empty));
        assert_eq!(admit(&spec(0x20), MAX), Err(AppendError::ControlBatch));
        // A transaction needs a producer id.
        assert!(matches!(
            admit(&spec(0x10), MAX),
            Err(AppendError::InvalidProducerFields { .. })
        ));
        assert!(matches!(
            admit(&value(&"x".repeat(MAX)), MAX),
            Err(AppendError::TooLarge { .. })
        ));
        let two = [value("a"), value("b")].concat();
        assert_eq!(admit(&two, MAX), Err(AppendError::SeveralBatches));
        assert!(matches!(
            admit(&idempotent(5, -1, 0, 1), MAX),
            Err(AppendError::InvalidProducerFields { .. })
        ));
        let good = idempotent(5, 1, 7, 3);
        assert_eq!(admit(&good, MAX).unwrap().record_count, 3);
        let mut elsewhere = good;
        elsewhere[7] = 1;
        let invalid = InvalidBatch::InvalidBaseOffset(Offset(1));
        assert_eq!(admit(&elsewhere, MAX), Err(invalid.into()));
    }

    #[test]
    fn damaged_batches_are_refused() {
        let mut bytes = value("hello");
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        let error = admit(&bytes, MAX).unwrap_err();
        assert!(
            matches!(&error, AppendError::InvalidBatch(invalid) if is_corrupt(invalid)),
            "{error}"
        );
        let short = &value("hello")[..70];
        assert!(matches!(
            admit(short, MAX),
            Err(AppendError::InvalidBatch(InvalidBatch::Truncated { .. }))
        ));
    }
}
