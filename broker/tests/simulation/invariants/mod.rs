//! The properties that must hold in every run, whatever fails: one per file. Each checks what the run passes to it, and
//! describes a violation in its error.

pub mod acked_records_survive;
pub mod gets_quiet;
pub mod idempotent_once_in_order;
pub mod life_after_healing;
pub mod one_leader_per_epoch;
pub mod order_holds;
pub mod reads_are_final;
pub mod refused_stays_out;
pub mod replicas_agree;
pub mod transactions_are_whole;
pub mod watermark_never_falls;
pub mod whole_folders_are_not_stale;

use std::hash::{DefaultHasher, Hash, Hasher};

use chronik_records::marker::transaction_end;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{self, BatchHeader};

/// Identifies a batch by what its producer sent, whatever its offset: by its bytes from the CRC on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchKey(u64);

/// A batch in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stored {
    pub key: BatchKey,
    pub base_offset: Offset,
    pub next_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    /// Hash of all its bytes.
    pub hash: u64,
    /// For a transaction marker: whether it commits.
    pub commits: Option<bool>,
    pub header: BatchHeader,
}

/// The first bytes of a batch, which its producer does not decide: base offset, length, epoch, magic.
const STAMPED_BYTES: usize = 17;

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

impl BatchKey {
    pub fn of(batch: &[u8]) -> BatchKey {
        BatchKey(hash(&batch[STAMPED_BYTES..]))
    }
}

/// Parses batches that were read from a log, back to back.
pub fn stored(bytes: &[u8]) -> Result<Vec<Stored>, String> {
    let mut all = Vec::new();
    for batch in record_batch::batches(bytes) {
        let (at, header) = batch.map_err(|error| format!("bytes that are no batch: {error}"))?;
        let batch = &bytes[at..at + header.size_bytes()];
        header
            .verify_crc(batch)
            .map_err(|error| format!("a damaged batch was read: {error}"))?;
        all.push(Stored {
            key: BatchKey::of(batch),
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            leader_epoch: header.leader_epoch,
            hash: hash(batch),
            commits: transaction_end(&header, batch).map(|end| !end.is_abort),
            header,
        });
    }
    Ok(all)
}
