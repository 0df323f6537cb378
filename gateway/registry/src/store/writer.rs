//! Makes a change: decides it on the latest state, and appends its records as one batch.
//!
//! Invariant: the batch is appended only at the offset that the decision has seen, and only by a leader that the image
//! of that history knows. A recovery starts a new leader epoch, so a gateway that has missed one cannot write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_gateway_core::feature::ProduceCondition;
use chronik_proto::v1::PartitionError;
use chronik_records::RecordBatchBuilder;
use chronik_types::clock::now_ms;
use chronik_types::record_batch::CompressionType;
use tokio::time::{Instant, sleep, timeout_at};

use super::topic::{self, SchemasTopic};
use super::{RETRY_PAUSE, RegistrySnapshot, RegistryStore};
use crate::changes::{ChangeContext, RegistryChange};
use crate::error::RegistryError::{self, NotPermitted, Unavailable, UnknownOutcome};
use crate::error::Result;
use crate::ids::may_have_lost_ids;
use crate::record::RegistryRecord;
use crate::state::{DeletedFilter, RegistryState};

/// No attempt begins later than this.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Brokers respond by the deadline. The gateway stops waiting this much later.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);
/// The records that caused a conflict take about this long to be committed.
const CONFLICT_PAUSE: Duration = Duration::from_millis(2);

pub type DecideChangeFn<T> = dyn Fn(&ChangeContext<'_>) -> Result<RegistryChange<T>> + Send + Sync;

enum AppendOutcome {
    Appended,
    /// Nothing was appended. The next attempt follows after this pause.
    Retry(Duration, String),
}

impl RegistryStore {
    /// When it returns, this gateway's state normally has the change.
    pub async fn apply_change<T: Send + 'static>(
        &self,
        decide: Arc<DecideChangeFn<T>>,
    ) -> Result<T> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let turn = timeout_at(deadline, self.change_lock.lock()).await;
        let _turn = turn.map_err(|_| Unavailable("too many changes are waiting".to_owned()))?;
        loop {
            let snapshot = self.catch_up(deadline).await?;
            let (decide, basis, image) = (decide.clone(), snapshot.clone(), self.gateway.image());
            let decided = self.threads.run(move || {
                decide(&ChangeContext {
                    state: &basis.state,
                    history: &basis.history.clone().unwrap_or_default(),
                    may_have_lost_ids: basis.state.ledger.is_none() && may_have_lost_ids(&image),
                    now_ms: now_ms(),
                })
            });
            let RegistryChange { records, result } = decided.await??;
            if records.is_empty() {
                return Ok(result);
            }
            match self.try_append(&snapshot, &records).await? {
                AppendOutcome::Appended => return Ok(result),
                AppendOutcome::Retry(pause, _) if Instant::now() + pause < deadline => {
                    sleep(pause).await
                }
                AppendOutcome::Retry(_, why) => return Err(Unavailable(why)),
            }
        }
    }

    async fn try_append(
        &self,
        snapshot: &RegistrySnapshot,
        records: &[RegistryRecord],
    ) -> Result<AppendOutcome> {
        let image = self.gateway.image();
        let again = |why: &str| Ok(AppendOutcome::Retry(Duration::ZERO, why.to_owned()));
        let Some(topic) = SchemasTopic::from_image(&image) else {
            let created = topic::create_schemas_topic(&self.gateway).await;
            created
                .map_err(|error| Unavailable(format!("its topic cannot be created: {error}")))?;
            return again("its topic is being created");
        };
        if snapshot.history.as_ref() != Some(&topic.history) {
            return again("its topic has changed");
        }
        if let Some(refusal) = &topic.read_only_reason {
            return Err(NotPermitted(refusal.clone()));
        }
        self.check_capacity(&snapshot.state, records)?;
        let batch = encode_batch(&snapshot.state, records)?;
        let attempt = self.append(&topic, snapshot.next_offset, batch).await?;
        if matches!(attempt, AppendOutcome::Appended) {
            self.metrics.changes.inc();
            (self.wait_for_offset(&topic.history, snapshot.next_offset + 1)).await;
        }
        Ok(attempt)
    }

    /// Deletions still work in a full registry.
    fn check_capacity(&self, state: &RegistryState, records: &[RegistryRecord]) -> Result<()> {
        let grows = |record: &RegistryRecord| match record {
            RegistryRecord::Schema { is_deleted, .. } => !is_deleted,
            RegistryRecord::Config(scope, _) | RegistryRecord::Mode(scope, _) => scope
                .as_ref()
                .is_some_and(|name| state.require_subject(name, DeletedFilter::Shown).is_err()),
            _ => false,
        };
        if state.size_bytes > self.size_max_bytes() && records.iter().any(grows) {
            return Err(RegistryError::TooLarge(
                "the registry is full, because its schemas take a quarter of the gateway's memory budget: delete \
                 schemas permanently, or raise the budget"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    async fn append(
        &self,
        topic: &SchemasTopic,
        log_end_offset: i64,
        batch: Bytes,
    ) -> Result<AppendOutcome> {
        use PartitionError as E;
        let condition = Some(ProduceCondition {
            leader_epoch: topic.partition.leader_epoch,
            log_end_offset,
        });
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        let begun = (self.gateway).begin_produce(&topic.partition, batch, condition, deadline);
        let pending = match begun.await {
            Ok(pending) => pending,
            Err(error) => return Ok(AppendOutcome::Retry(RETRY_PAUSE, error.to_string())),
        };
        let Ok(Some(result)) = timeout_at(deadline + RESPONSE_GRACE, pending.result()).await else {
            return Err(UnknownOutcome(
                "the leader of its topic has not responded".to_owned(),
            ));
        };
        let why = result.error_message;
        match E::try_from(result.error) {
            Ok(E::None) => Ok(AppendOutcome::Appended),
            Ok(E::OffsetOutOfRange) => Ok(AppendOutcome::Retry(CONFLICT_PAUSE, why)),
            Ok(E::NotLeader | E::UnknownPartition | E::NotEnoughReplicas) => {
                Ok(AppendOutcome::Retry(RETRY_PAUSE, why))
            }
            Ok(E::BatchTooLarge) => Err(RegistryError::TooLarge(why)),
            Ok(E::ReadOnly) => Err(NotPermitted(why)),
            Ok(E::InvalidBatch | E::CorruptBatch | E::InvalidTimestamp) => Err(Unavailable(why)),
            _ => Err(UnknownOutcome(why)),
        }
    }
}

fn encode_batch(state: &RegistryState, records: &[RegistryRecord]) -> Result<Bytes> {
    let (mut batch, timestamp) = (RecordBatchBuilder::default(), now_ms());
    for (key, value) in state.encode_records(records) {
        batch.push(timestamp, Some(&key), value.as_deref(), &[]);
    }
    let encoded = batch.encode(CompressionType::None);
    encoded.map_err(|error| RegistryError::TooLarge(error.to_string()))
}
