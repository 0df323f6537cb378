//! Runs work that decompresses records, within the broker's memory budget.
//!
//! Invariant: the memory stays reserved until the work has ended, even if its caller is cancelled.

use std::time::Duration;

use bytes::Bytes;
use chronik_records::Limit;
use chronik_storage::{Held, PartitionLog};
use chronik_types::record_batch::{self, Compression};
use tokio::task::JoinError;
use tokio::time::sleep;

use crate::disk::blocking;

/// Delay between attempts to reserve memory.
pub const MEMORY_RETRY: Duration = Duration::from_millis(2);

/// Waits for a share of the memory for decompression.
pub async fn memory_to_decode(log: &PartitionLog, bytes: usize) -> Held {
    loop {
        match log.hold_to_decode(bytes) {
            Ok(memory) => return memory,
            Err(_) => sleep(MEMORY_RETRY).await,
        }
    }
}

/// Runs `work` on `batches`, and on another thread if one of them is compressed. Only few valid batches need the widest
/// limit, so that is reserved only if the result with the usual one `may_need_more`.
pub async fn decode<T: Send + 'static>(
    log: &PartitionLog,
    batches: Bytes,
    work: impl FnOnce(&Bytes, Limit) -> T + Clone + Send + 'static,
    may_need_more: impl FnOnce(&T) -> bool,
) -> Result<T, JoinError> {
    let is_plain = record_batch::batches(&batches)
        .flatten()
        .all(|(_, header)| header.compression() == Ok(Compression::None));
    if is_plain {
        return Ok(work(&batches, Limit::WIDEST));
    }
    let usual = decode_within(log, batches.clone(), work.clone(), Limit::USUAL).await?;
    if !may_need_more(&usual) {
        return Ok(usual);
    }
    drop(usual);
    decode_within(log, batches, work, Limit::WIDEST).await
}

async fn decode_within<T: Send + 'static>(
    log: &PartitionLog,
    batches: Bytes,
    work: impl FnOnce(&Bytes, Limit) -> T + Send + 'static,
    limit: Limit,
) -> Result<T, JoinError> {
    let memory = memory_to_decode(log, limit.memory_bytes()).await;
    let work = move |_: &PartitionLog| {
        let _memory = memory;
        work(&batches, limit)
    };
    blocking::run(log, work).await
}
