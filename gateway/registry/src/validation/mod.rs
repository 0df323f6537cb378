//! Validates what producers send to a topic. This file decides where the work runs, and `records` does it.
//!
//! Invariant: a schema is reported as unknown only by a state that has caught up since the batch arrived.

mod definitions;
mod records;

use std::io::Read;
use std::num::NonZero;
use std::sync::Arc;

use bytes::Bytes;
use chronik_gateway_core::feature::{RecordValidator, ValidationError};
use chronik_records::codec::{self, DecompressionStrictness};
use chronik_records::{BatchReadError, DecompressionLimit};
use chronik_schemas::PATTERN_ENGINE_BYTES_MAX;
use chronik_types::record_batch::{BatchHeader, CompressionType, HEADER_SIZE};
use chronik_types::topic_config::{SubjectStrategy, TopicValidation};
use futures::future::BoxFuture;

use crate::store::{RegistrySnapshot, RegistryStore};
use crate::threads::BlockingThreadLimit;
use definitions::ParsedSchemaCache;
use records::{BatchSchemaCheck, BatchSchemaCheckResult};

/// Ids in an uncompressed batch of this size are checked in less time than a change of threads takes.
const INLINE_BYTES_MAX: usize = 2 << 20;
/// The threads that validate take this share of the memory budget together.
const BUDGET_PARTS: usize = 8;
/// The share of the parsed schemas.
const CACHE_BUDGET_PARTS: usize = 8;

pub struct SchemaValidator {
    store: Arc<RegistryStore>,
    definitions: Arc<ParsedSchemaCache>,
    threads: BlockingThreadLimit,
    /// For the rare batches that exceed `DecompressionLimit::USUAL`.
    large_batch_thread: BlockingThreadLimit,
}

/// One batch, and what it must fit.
#[derive(Clone)]
struct BatchValidationJob {
    topic: Arc<str>,
    validation: TopicValidation,
    header: BatchHeader,
    batch: Bytes,
    definitions: Arc<ParsedSchemaCache>,
}

impl SchemaValidator {
    pub fn new(store: Arc<RegistryStore>) -> Self {
        let budget = store.gateway.memory_budget();
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            store,
            definitions: Arc::new(ParsedSchemaCache::new(
                budget.share_bytes(CACHE_BUDGET_PARTS),
            )),
            threads: BlockingThreadLimit::new(thread_count(
                budget.share_bytes(BUDGET_PARTS),
                cores,
            )),
            large_batch_thread: BlockingThreadLimit::new(1),
        }
    }

    async fn validate_batch(
        &self,
        job: &BatchValidationJob,
    ) -> Result<BatchSchemaCheckResult, ValidationError> {
        if let Some(snapshot) = self.store.local_snapshot() {
            let result = self.validate_against_snapshot(job, snapshot).await?;
            if !result.has_unknown_schema {
                return Ok(result);
            }
        }
        let latest = self.store.linearizable_snapshot().await;
        let latest = latest.map_err(|error| ValidationError::Unavailable(error.to_string()))?;
        self.validate_against_snapshot(job, latest).await
    }

    async fn validate_against_snapshot(
        &self,
        job: &BatchValidationJob,
        snapshot: Arc<RegistrySnapshot>,
    ) -> Result<BatchSchemaCheckResult, ValidationError> {
        if job.can_run_inline() {
            return job
                .check_records(&snapshot, DecompressionLimit::USUAL)
                .map_err(unreadable_batch_error);
        }
        let on = async |threads: &BlockingThreadLimit, limit| {
            let (job, snapshot) = (job.clone(), snapshot.clone());
            let checked = threads
                .run(move || job.check_records(&snapshot, limit))
                .await;
            checked.map_err(|error| ValidationError::Unavailable(error.to_string()))
        };
        match on(&self.threads, DecompressionLimit::USUAL).await? {
            Err(BatchReadError::TooLarge(_) | BatchReadError::Compression(_)) => {
                let mut limit = DecompressionLimit::WIDEST;
                let affordable =
                    self.store.gateway.memory_budget().share_bytes(BUDGET_PARTS) as u64;
                limit.records_bytes = limit.records_bytes.min(affordable);
                on(&self.large_batch_thread, limit)
                    .await?
                    .map_err(unreadable_batch_error)
            }
            checked => checked.map_err(unreadable_batch_error),
        }
    }
}

impl RecordValidator for SchemaValidator {
    fn validate(
        &self,
        topic: Arc<str>,
        validation: TopicValidation,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<(), ValidationError>> {
        Box::pin(async move {
            let header =
                BatchHeader::parse(&batch).map_err(|error| unreadable_batch_error(error.into()))?;
            if header.size_bytes() != batch.len() {
                return Err(unreadable_batch_error(BatchReadError::Malformed(
                    "it is not exactly one batch",
                )));
            }
            let job = BatchValidationJob {
                topic,
                validation,
                header,
                batch,
                definitions: self.definitions.clone(),
            };
            let result = self.validate_batch(&job).await?;
            let metrics = &self.store.metrics;
            metrics.invalid_records.inc_by(result.invalid.len() as u64);
            result.into_result()?;
            let count = u64::try_from(job.header.record_count).unwrap_or(0);
            metrics.valid_records.inc_by(count);
            Ok(())
        })
    }
}

impl BatchValidationJob {
    /// Whether it needs neither decompression nor a parsed schema.
    fn can_run_inline(&self) -> bool {
        let mut parts = self.validation.key.iter().chain(&self.validation.value);
        parts.all(|part| !part.checks_payload && part.strategy == SubjectStrategy::Topic)
            && self.batch.len() <= INLINE_BYTES_MAX
            && matches!(self.header.compression(), Ok(CompressionType::None))
    }

    fn check_records(
        &self,
        snapshot: &RegistrySnapshot,
        limit: DecompressionLimit,
    ) -> Result<BatchSchemaCheckResult, BatchReadError> {
        let (mut body, mut decompressed) = (&self.batch[HEADER_SIZE..], Vec::new());
        let compression = self.header.compression()?;
        if compression != CompressionType::None {
            let reader = codec::decompressing_reader(
                compression,
                body,
                limit.window_log,
                DecompressionStrictness::Strict,
            )?;
            (reader.take(limit.records_bytes + 1)).read_to_end(&mut decompressed)?;
            if decompressed.len() as u64 > limit.records_bytes {
                return Err(BatchReadError::TooLarge(limit.records_bytes));
            }
            body = &decompressed;
        }
        let check = BatchSchemaCheck {
            state: &snapshot.state,
            definitions: &self.definitions,
            topic: &self.topic,
            validation: &self.validation,
        };
        check.run(&self.header, body)
    }
}

/// Each thread may hold a decompressed batch, its window, and an engine for patterns.
fn thread_count(share_bytes: usize, core_count: usize) -> usize {
    let usual = DecompressionLimit::USUAL;
    let thread_bytes =
        usual.records_bytes as usize + usual.memory_bytes() + PATTERN_ENGINE_BYTES_MAX;
    (share_bytes / thread_bytes).clamp(1, core_count)
}

fn unreadable_batch_error(error: BatchReadError) -> ValidationError {
    ValidationError::Invalid {
        message: format!("the batch cannot be validated: {error}"),
        records: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_charged_its_batch_its_window_and_its_engine() {
        let counts = [10, 43, 44, 1000].map(|share_mib| thread_count(share_mib << 20, 8));
        assert_eq!(counts, [1, 1, 2, 8]);
    }
}
