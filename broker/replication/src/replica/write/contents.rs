//! Checks the records inside a producer's batch before the batch enters the log.
//!
//! Invariant: a batch keeps its place in the partition's queue however long its check takes. Compression, and all but
//! small decompressions, run on other threads with a bounded share of the broker's memory.

use bytes::Bytes;
use chronik_records::Limit;
use chronik_storage::PartitionLog;
use chronik_types::record_batch::{BatchHeader, Compression};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::sleep;

use super::queue::{ENTRY_SIZE_MAX, Queue, Queued};
use super::record_rules::{Checked, RecordRules};
use crate::disk::blocking;
use crate::replica::decode::{MEMORY_RETRY, decode, memory_to_decode};
use crate::replica::error::AppendError;

/// Batches up to this size are decompressed on the calling thread: handing them to another one and back takes as long.
const HERE: Limit = Limit {
    records_bytes: 64 << 10,
    window_log: Limit::WIDEST.window_log,
};

/// Result of the check of a batch's records, or the running check.
#[derive(Debug)]
pub struct Contents {
    rules: RecordRules,
    checked: Checked,
    /// The check that still runs on another thread; until it ends, `checked` is not valid.
    checking: Option<JoinHandle<Result<Checked, AppendError>>>,
}

impl Contents {
    /// Checks the records of `batch`, or starts a task that does.
    pub fn check(
        log: &PartitionLog,
        header: &BatchHeader,
        batch: &Bytes,
        rules: RecordRules,
    ) -> Result<Contents, AppendError> {
        let is_plain = header.compression()? == Compression::None;
        let limit = match is_plain || log.is_driven() {
            true => Limit::WIDEST,
            false => HERE,
        };
        let checked = match batch.len() as u64 <= limit.records_bytes || is_plain {
            true => rules.check(header, batch, limit),
            false => Err(too_large(limit)),
        };
        let mut contents = Contents {
            rules,
            checked: Checked::default(),
            checking: None,
        };
        match checked {
            Err(AppendError::RecordsTooLarge { .. }) if limit == HERE => {
                let check = check_elsewhere(log.clone(), *header, batch.clone(), rules);
                contents.checking = Some(tokio::spawn(check));
            }
            checked => contents.checked = checked?,
        }
        Ok(contents)
    }

    /// A marker or a copied batch, which stays as it was written.
    pub fn of_marker(timestamp_ms: i64) -> Contents {
        Contents {
            rules: RecordRules::NONE,
            checked: Checked {
                records_bytes: 0,
                max_timestamp: timestamp_ms,
                is_numbered: true,
            },
            checking: None,
        }
    }

    /// Waits for the check, and rewrites the batch if the topic requires another form.
    async fn settle(&mut self, log: &PartitionLog, batch: &mut Bytes) -> Result<(), AppendError> {
        if let Some(checking) = self.checking.take() {
            self.checked = checking.await.unwrap_or_else(stopped)?;
        }
        let (rules, checked) = (self.rules, self.checked);
        let header = BatchHeader::parse(batch)?;
        if !rules.has_to_rewrite(&header, checked) {
            return Ok(());
        }
        let memory = loop {
            // For the original records and the rewritten ones.
            let memory = memory_to_decode(log, checked.records_bytes.saturating_mul(2)).await;
            // The batch may grow far beyond its share of `produce`, so the `log` pool has to bound it.
            if checked.records_bytes <= batch.len() || log.has_room_beyond_produce() {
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
        *batch = blocking::run(log, rewrite).await.unwrap_or_else(stopped)?;
        self.checked.is_numbered = true;
        Ok(())
    }

    /// The largest timestamp of the records.
    pub fn max_timestamp(&self) -> i64 {
        assert!(
            self.checking.is_none(),
            "a batch is proposed only after its records are checked"
        );
        self.checked.max_timestamp
    }
}

fn too_large(limit: Limit) -> AppendError {
    AppendError::RecordsTooLarge {
        max_bytes: limit.records_bytes,
    }
}

async fn check_elsewhere(
    log: PartitionLog,
    header: BatchHeader,
    batch: Bytes,
    rules: RecordRules,
) -> Result<Checked, AppendError> {
    let check = move |batch: &Bytes, limit| rules.check(&header, batch, limit);
    let checked = decode(&log, batch, check, |checked| {
        matches!(
            checked,
            Err(AppendError::RecordsTooLarge { .. } | AppendError::UnreadableRecords(_))
        )
    });
    checked.await.unwrap_or_else(stopped)
}

/// A task is lost only when the process shuts down; nothing is appended then.
fn stopped<T>(_: JoinError) -> Result<T, AppendError> {
    Err(AppendError::NotLeader { leader: None })
}

/// Waits until the records of `items` are checked. Answers rejected items and returns the others. Items that no longer
/// fit into one entry go back to the queue.
pub async fn settled(log: &PartitionLog, queue: &Queue, mut items: Vec<Queued>) -> Vec<Queued> {
    let mut size = 0;
    for at in 0..items.len() {
        let queued = &mut items[at];
        let contents = &mut queued.admitted.contents;
        if let Err(error) = contents.settle(log, &mut queued.item.records).await {
            queued.answer(Err(error));
            continue;
        }
        if size > 0 && size + queued.item.records.len() > ENTRY_SIZE_MAX {
            queue.put_back(items.split_off(at));
            break;
        }
        size += queued.item.records.len();
    }
    items.retain(|queued| !queued.is_answered());
    items
}
