//! The properties that must hold in every run, whatever fails: one per file. Each checks what the run passes to it, and
//! describes a violation in its error.

pub mod acked_records_survive;
pub mod acks_are_replicated;
pub mod bucket_has_uploads;
pub mod committed_log;
pub mod compaction_keeps_values;
pub mod copies_fetch_what_is_missing;
pub mod durable_entries_stay;
pub mod files_are_released;
pub mod gets_quiet;
pub mod health_is_true;
pub mod idempotent_once_in_order;
pub mod kept_offsets_are_in_range;
pub mod known_damage_stays;
pub mod last_copies_stay;
pub mod leaders_never_go_back;
pub mod life_despite_faults;
pub mod logs_keep_their_ids;
pub mod logs_stay_bounded;
pub mod moves_keep_racks;
pub mod new_voters_have_the_log;
pub mod one_leader_per_epoch;
pub mod order_holds;
pub mod producer_state_follows_log;
pub mod reads_are_final;
pub mod refused_stays_out;
pub mod replicas_agree;
pub mod retention_keeps_enough;
pub mod surveys_hear_every_voter;
pub mod times_find_first_record;
pub mod transactions_are_whole;
pub mod voters_are_assigned;
pub mod watermark_never_falls;
pub mod whole_folders_are_not_stale;

use std::hash::{DefaultHasher, Hasher};

use chronik_records::edit::take_record;
use chronik_records::marker::transaction_end;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{self, BatchHeader, HEADER_SIZE, crc32c};

/// The invariants that remember what they have seen.
#[derive(Default)]
pub struct Invariants {
    pub acked: acked_records_survive::AckedRecordsSurvive,
    pub acks: acks_are_replicated::AcksAreReplicated,
    pub durable: durable_entries_stay::DurableEntriesStay,
    pub health: health_is_true::HealthIsTrue,
    idempotent: idempotent_once_in_order::IdempotentOnceInOrder,
    pub ids: logs_keep_their_ids::LogsKeepTheirIds,
    pub leaders: one_leader_per_epoch::OneLeaderPerEpoch,
    pub leader_offsets: leaders_never_go_back::LeadersNeverGoBack,
    pub order: order_holds::OrderHolds,
    pub reads: reads_are_final::ReadsAreFinal,
    pub refused: refused_stays_out::RefusedStaysOut,
    pub replicas: replicas_agree::ReplicasAgree,
    pub transactions: transactions_are_whole::TransactionsAreWhole,
    pub watermarks: watermark_never_falls::WatermarkNeverFalls,
}

impl Invariants {
    /// Checks a batch that a replica has committed for the first time.
    pub fn committed(&mut self, group: RaftGroupId, batch: &Stored) -> Result<(), String> {
        self.acked.committed(group, batch)?;
        self.refused.committed(group, batch)?;
        self.idempotent.committed(group, batch)?;
        self.order.committed(batch)?;
        self.transactions.committed(group, batch)
    }

    /// The group's topic was deleted.
    pub fn forget(&mut self, group: RaftGroupId) {
        self.acked.forget(group);
        self.reads.forget(group);
        self.transactions.forget(group);
    }

    /// The checks at the end of a run.
    pub fn finish(&mut self) -> Result<(), String> {
        self.reads.confirm(&self.replicas)?;
        self.reads.finish()?;
        self.acked.finish(&self.replicas)?;
        self.transactions.finish()
    }
}

/// Identifies a batch by what its producer sent, whatever its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchKey(u64);

/// A batch in a log.
#[derive(Debug, Clone)]
pub struct Stored {
    pub key: BatchKey,
    pub base_offset: Offset,
    pub next_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    /// For a transaction marker: whether it commits.
    pub commits: Option<bool>,
    /// Only the records of a compacted topic have keys, and are listed.
    pub records: Vec<KeyedRecord>,
    pub header: BatchHeader,
}

#[derive(Debug, Clone, Copy)]
pub struct KeyedRecord {
    pub offset: Offset,
    pub key: u64,
    /// `None` for a tombstone.
    pub value_crc: Option<u32>,
    header_crc: Option<u32>,
    pub timestamp: i64,
    pub size_bytes: u64,
}

/// The first bytes of a batch, which its producer does not decide: base offset, length, epoch, magic.
const STAMPED_BYTES: usize = 17;
/// These reach the batch's name in its first record. The CRC among them stands for the rest.
const HASHED_BYTES: usize = HEADER_SIZE + 40;

impl BatchKey {
    pub fn of(batch: &[u8]) -> BatchKey {
        let mut hasher = DefaultHasher::new();
        hasher.write(&batch[STAMPED_BYTES..batch.len().min(HASHED_BYTES)]);
        BatchKey(hasher.finish())
    }
}

impl Stored {
    pub fn is_same(&self, other: &Stored) -> bool {
        self.key == other.key && self.header == other.header
    }
}

impl KeyedRecord {
    /// Compaction may change the size, when it encodes the timestamp again.
    pub fn is_same(&self, other: &KeyedRecord) -> bool {
        let content = |it: &KeyedRecord| (it.key, it.value_crc, it.header_crc, it.timestamp);
        self.offset == other.offset && content(self) == content(other)
    }
}

/// Parses batches that were read from a log, back to back.
pub fn stored(bytes: &[u8]) -> Result<Vec<Stored>, String> {
    let mut all = Vec::new();
    for batch in record_batch::batch_headers(bytes) {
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
            commits: transaction_end(&header, batch).map(|end| !end.is_abort),
            records: keyed_records(&header, &batch[HEADER_SIZE..])?,
            header,
        });
    }
    Ok(all)
}

/// Reads what `workload` has written. The key of a marker has another length.
fn keyed_records(header: &BatchHeader, mut body: &[u8]) -> Result<Vec<KeyedRecord>, String> {
    let mut records = Vec::new();
    for _ in 0..header.record_count {
        let left_bytes = body.len();
        let record = take_record(header, &mut body)
            .map_err(|error| format!("a batch with invalid records was read: {error}"))?;
        let Some(key) = record.key.and_then(<[u8]>::first_chunk) else {
            break;
        };
        records.push(KeyedRecord {
            offset: Offset(record.offset(header)),
            key: u64::from_be_bytes(*key),
            value_crc: record.value.map(crc32c),
            header_crc: record.headers().next().map(|first| crc32c(first.name)),
            timestamp: record.timestamp(header),
            size_bytes: (left_bytes - body.len()) as u64,
        });
    }
    Ok(records)
}
