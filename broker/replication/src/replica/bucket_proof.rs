//! The proof that the bucket has some records of a partition.
//!
//! Invariant: only a check of the manifest and the objects makes a proof, and it serves for one deletion.

use std::ops::Range;
use std::time::Duration;

use chronik_types::offset::Offset;
use tokio::time::Instant;

use super::{ManifestSummary, Replica, TierReader, TopicIdPartition};

/// Offsets of a partition that its bucket should have.
#[derive(Debug, Clone)]
pub struct UploadedRange {
    pub partition: TopicIdPartition,
    /// As in `TierState`.
    pub log_id: u64,
    pub offsets: Range<Offset>,
}

/// Why a check has not found all offsets in the bucket.
#[derive(Debug, Clone)]
pub struct BucketCheckFailure {
    /// As it is shown to an operator.
    pub cause: String,
    /// Requests for other objects would fail as well.
    pub is_bucket_wide: bool,
    /// The offsets of the object that could not be read. `None` if the fault is in the manifest.
    pub offsets: Option<Range<i64>>,
}

/// The manifest and the objects of these offsets were in the bucket.
#[derive(Debug)]
pub struct BucketProof {
    offsets: Range<Offset>,
    /// When the first request of the check was sent.
    began: Instant,
}

impl BucketCheckFailure {
    /// For a check that could not be made.
    pub fn bucket_wide(cause: String) -> BucketCheckFailure {
        BucketCheckFailure {
            cause,
            is_bucket_wide: true,
            offsets: None,
        }
    }
}

impl BucketProof {
    /// A slow bucket or a paused process makes a proof older than this, and the check is then repeated.
    const AGE_MAX: Duration = Duration::from_secs(30);

    /// Looks for the range in the bucket, oldest offsets first. The proof ends at the failure, if there is one, or
    /// where the time has run out. See `TierReader::find_objects` for `replica`.
    pub async fn obtain(
        reader: &dyn TierReader,
        range: &UploadedRange,
        replica: Option<&Replica>,
    ) -> (BucketProof, Option<BucketCheckFailure>) {
        let began = Instant::now();
        let found = reader.find_objects(range, began + Self::AGE_MAX / 2, replica);
        let (end, failure) = found.await;
        let proof = BucketProof {
            offsets: range.offsets.start..end,
            began,
        };
        let late = proof.is_expired().then(|| {
            let seconds = Self::AGE_MAX.as_secs();
            BucketCheckFailure::bucket_wide(format!(
                "the bucket is unavailable: the check took over {seconds} s"
            ))
        });
        (proof, failure.or(late))
    }

    pub(super) fn is_expired(&self) -> bool {
        self.began.elapsed() > Self::AGE_MAX
    }

    /// How far the records from `start` on are proven to be in the bucket.
    pub(super) fn proven_end(&self, start: Offset) -> Offset {
        match !self.is_expired() && self.offsets.start <= start {
            true => self.offsets.end,
            false => Offset::ZERO,
        }
    }

    /// Like `proven_end`. The `last_read` of the manifest may be later than the proof, and voids what it does not list.
    pub(super) fn proven_end_after_read(
        &self,
        start: Offset,
        log_id: u64,
        last_read: &ManifestSummary,
    ) -> Offset {
        match last_read.log_id == log_id && last_read.start_offset <= start {
            true => self.proven_end(start).min(last_read.end_offset),
            false => Offset::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_void_after_a_worse_read_of_the_manifest_and_when_it_is_old() {
        let end_at = |age: Duration, local_start, log_id, offsets: Range<i64>| {
            let proof = BucketProof {
                offsets: Offset(50)..Offset(100),
                began: Instant::now() - age,
            };
            let last_read = ManifestSummary {
                log_id,
                start_offset: Offset(offsets.start),
                end_offset: Offset(offsets.end),
                has_own_records: true,
                read_at: Instant::now(),
                expected_end: Offset(100),
            };
            proof
                .proven_end_after_read(Offset(local_start), 7, &last_read)
                .0
        };
        let end = |start, log_id, offsets| end_at(Duration::ZERO, start, log_id, offsets);
        assert_eq!(end(50, 7, 0..200), 100);
        assert_eq!(end(50, 7, 0..70), 70, "shorter");
        assert_eq!(end(50, 7, 60..200), 0, "begins later");
        assert_eq!(end(50, 8, 0..200), 0, "of another log");
        assert_eq!(end(50, 0, 0..0), 0, "missing or damaged");
        assert_eq!(end(40, 7, 0..200), 0, "the disk has earlier records");
        assert_eq!(end_at(BucketProof::AGE_MAX * 2, 50, 7, 0..200), 0);
    }
}
