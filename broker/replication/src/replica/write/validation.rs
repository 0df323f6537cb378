//! Checks the records inside a producer's batch before the batch enters the log.
//!
//! Invariant: a batch keeps its place in the partition's queue however long its check takes. Compression, and all but
//! small decompressions, run on other threads with a bounded share of the broker's memory.

use bytes::Bytes;
use chronik_records::DecompressionLimit;
use chronik_storage::{PartitionLog, TimestampWindow};
use chronik_types::record_batch::{BatchHeader, CompressionType, batch_headers};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::sleep;

use super::admission::BatchOrigin;
use super::queue::{ENTRY_SIZE_MAX, ProduceQueue, QueuedItem};
use super::record_rules::{RecordRules, RecordsSummary};
use crate::disk::blocking;
use crate::replica::decode::{MEMORY_RETRY, reserve_decode_memory, run_decoder};
use crate::replica::error::AppendError;

/// Batches up to this size are decompressed on the calling thread: handing them to another one and back takes as long.
const INLINE_DECODE_LIMIT: DecompressionLimit = DecompressionLimit {
    records_bytes: 64 << 10,
    window_log: DecompressionLimit::WIDEST.window_log,
};

/// Result of the check of a batch's records, or the running check.
#[derive(Debug)]
pub struct RecordValidation {
    rules: RecordRules,
    summary: RecordsSummary,
    /// The check that still runs on another thread; until it ends, `summary` is not valid.
    running_check: Option<JoinHandle<Result<RecordsSummary, AppendError>>>,
}

impl RecordValidation {
    /// Checks the records of `batch`, or starts a task that does.
    pub fn start(
        log: &PartitionLog,
        header: &BatchHeader,
        batch: &Bytes,
        rules: RecordRules,
    ) -> Result<RecordValidation, AppendError> {
        let is_plain = header.compression()? == CompressionType::None;
        let limit = match is_plain || log.is_driven() {
            true => DecompressionLimit::WIDEST,
            false => INLINE_DECODE_LIMIT,
        };
        let checked = match batch.len() as u64 <= limit.records_bytes || is_plain {
            true => rules.check(header, batch, limit),
            false => Err(too_large_error(limit)),
        };
        let mut validation = RecordValidation {
            rules,
            summary: RecordsSummary::default(),
            running_check: None,
        };
        match checked {
            Err(AppendError::RecordsTooLarge { .. }) if limit == INLINE_DECODE_LIMIT => {
                let check = validate_in_background(log.clone(), *header, batch.clone(), rules);
                validation.running_check = Some(tokio::spawn(check));
            }
            checked => validation.summary = checked?,
        }
        Ok(validation)
    }

    /// For a marker or a copied batch, which is not checked and stays as it was written.
    pub fn skipped(timestamp_ms: i64) -> RecordValidation {
        RecordValidation {
            rules: RecordRules::NONE,
            summary: RecordsSummary {
                records_bytes: 0,
                max_timestamp: timestamp_ms,
                has_contiguous_deltas: true,
            },
            running_check: None,
        }
    }

    /// Waits for the check, and rewrites the batch if the topic requires another form.
    async fn complete_and_rewrite(
        &mut self,
        log: &PartitionLog,
        batch: &mut Bytes,
    ) -> Result<(), AppendError> {
        if let Some(checking) = self.running_check.take() {
            self.summary = checking.await.unwrap_or_else(shutdown_error)?;
        }
        let (rules, checked) = (self.rules, self.summary);
        let header = BatchHeader::parse(batch)?;
        if !rules.needs_rewrite(&header, checked) {
            return Ok(());
        }
        let memory = loop {
            // The memory covers the original records and the rewritten ones.
            let memory = reserve_decode_memory(log, checked.records_bytes.saturating_mul(2)).await;
            // The batch may grow far beyond its share of `produce`, so the `log` pool has to bound it.
            if checked.records_bytes <= batch.len() || log.has_capacity_beyond_produce_pool() {
                break memory;
            }
            drop(memory);
            sleep(MEMORY_RETRY).await;
        };
        let original = batch.clone();
        let rewrite = move |_: &PartitionLog| {
            let _memory = memory;
            rules.rewrite(&header, &original)
        };
        *batch = blocking::run_with_log(log, rewrite)
            .await
            .unwrap_or_else(shutdown_error)?;
        self.summary.has_contiguous_deltas = true;
        Ok(())
    }

    /// The largest timestamp of the records.
    pub fn max_timestamp(&self) -> i64 {
        assert!(
            self.running_check.is_none(),
            "a batch is proposed only after its records are checked"
        );
        self.summary.max_timestamp
    }
}

fn too_large_error(limit: DecompressionLimit) -> AppendError {
    AppendError::RecordsTooLarge {
        max_bytes: limit.records_bytes,
    }
}

async fn validate_in_background(
    log: PartitionLog,
    header: BatchHeader,
    batch: Bytes,
    rules: RecordRules,
) -> Result<RecordsSummary, AppendError> {
    let check = move |batch: &Bytes, limit| rules.check(&header, batch, limit);
    let checked = run_decoder(&log, batch, check, |checked| {
        matches!(
            checked,
            Err(AppendError::RecordsTooLarge { .. } | AppendError::UnreadableRecords(_))
        )
    });
    checked.await.unwrap_or_else(shutdown_error)
}

/// A task is lost only when the process shuts down; nothing is appended then.
fn shutdown_error<T>(_: JoinError) -> Result<T, AppendError> {
    Err(AppendError::NotLeader { leader: None })
}

/// Waits until the records of `items` are checked. Fails the invalid items and returns the others. Items that do not fit
/// into one entry, by their size or by `window`, go back to the queue. A segment cannot end within an entry.
pub async fn validate_batches(
    log: &PartitionLog,
    queue: &ProduceQueue,
    mut items: Vec<QueuedItem>,
    mut window: TimestampWindow,
) -> Vec<QueuedItem> {
    let mut size = 0;
    for at in 0..items.len() {
        let queued = &mut items[at];
        let validation = &mut queued.admitted.validation;
        if let Err(error) = validation
            .complete_and_rewrite(log, &mut queued.item.records)
            .await
        {
            queued.respond(Err(error));
            continue;
        }
        let is_too_large = size > 0 && size + queued.item.records.len() > ENTRY_SIZE_MAX;
        if is_too_large || (!try_add_timestamps(&mut window, queued) && size > 0) {
            queue.requeue_front(items.split_off(at));
            break;
        }
        size += queued.item.records.len();
    }
    items.retain(|queued| !queued.has_responded());
    items
}

fn try_add_timestamps(window: &mut TimestampWindow, queued: &QueuedItem) -> bool {
    if let BatchOrigin::Mirror { .. } = queued.admitted.origin {
        let mut headers = batch_headers(&queued.item.records).flatten();
        return headers.all(|(_, header)| window.try_add(header.max_timestamp));
    }
    let create_time = queued.admitted.validation.max_timestamp();
    window.try_add(queued.log_append_time_ms.unwrap_or(create_time))
}
