//! Appends the rounds of a coordinator, and follows its log, into which other coordinators write transaction markers.
//!
//! Invariant: every batch in the log is either one of a round or a marker. Otherwise the state has to be dropped.

use bytes::Bytes;
use chronik_records::marker;
use chronik_types::clock::now_ms;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;

use super::{End, Task};
use crate::runtime::batch;
use crate::runtime::log::{AppendError, CoordinatorLog};
use crate::runtime::reader::for_each_batch;
use crate::runtime::state_machine::StateMachine;
use crate::runtime::writes::{Batch, Outcome};

/// A larger round is encoded off the shard.
const LIGHT_ROUND_MAX_BYTES: usize = 256 * 1024;

/// The batches of a round, each with the answer of the log.
pub(super) type Round = Vec<(Batch, Result<Offset, AppendError>)>;

impl<M, L, N> Task<M, L, N>
where
    M: StateMachine,
    L: CoordinatorLog,
    N: Fn() -> M + Send + Sync + 'static,
{
    pub(super) async fn append(&self, epoch: LeaderEpoch, batches: Vec<Batch>) -> Round {
        if batches.iter().map(Batch::size_bytes).sum::<usize>() > LIGHT_ROUND_MAX_BYTES {
            self.shared.place.leave_shard().await;
        }
        let encode = |batch: &Batch| {
            let transaction = batch.transactional.as_ref().map(|one| one.transaction);
            let producer = transaction.map(|one| (one.producer_id, one.producer_epoch));
            let bytes = batch::encode_from(producer, &batch.records, now_ms());
            (bytes, transaction.and_then(|one| one.confirmation))
        };
        let encoded = batches.iter().map(encode).collect();
        let outcomes = self.log.append(epoch, encoded).await;
        assert_eq!(
            outcomes.len(),
            batches.len(),
            "the batches and their outcomes differ in number"
        );
        batches.into_iter().zip(outcomes).collect()
    }

    /// Checks that the state can go on after a round. It can without a batch of a transaction.
    fn check_round(&self, round: &Round) -> Result<(), End> {
        let (mut has_appended, mut end) = (false, None);
        for (batch, appended) in round {
            match appended {
                Ok(_) | Err(AppendError::UnderReplicated) => has_appended = true,
                Err(AppendError::Unknown) => return Err(End::OutcomeUnknown),
                Err(AppendError::NotLeader) => end = Some(End::NotLeader),
                Err(_) if batch.transactional.is_some() => {}
                Err(error) => {
                    tracing::warn!(partition = %self.log.name(), %error, "log rejected the coordinator's records");
                    end = Some(End::Refused);
                }
            }
        }
        match end {
            Some(_) if has_appended => Err(End::Diverged),
            Some(end) => Err(end),
            None => Ok(()),
        }
    }

    /// Follows the log to the end of the round, and releases the answers that waited for it.
    pub(super) async fn appended(&self, round: Round, log_end: &mut Offset) -> Result<(), End> {
        self.check_round(&round)?;
        let mut outcome = Outcome::Committed;
        for (batch, appended) in round {
            let mut refusal = None;
            match appended {
                Ok(base) => self.read_only_markers(log_end, base).await?,
                Err(AppendError::UnderReplicated) => {
                    // The offset is not reported: the batch is the first that is no marker.
                    if self
                        .read_markers(log_end, self.log.high_watermark())
                        .await?
                    {
                        return Err(End::Diverged);
                    }
                    outcome = Outcome::UnderReplicated;
                }
                Err(error) => refusal = Some(error),
            }
            if refusal.is_none() {
                *log_end = log_end.plus(batch.records.len() as i64);
            }
            if let Some(transactional) = batch.transactional {
                let producer = refusal
                    .is_none()
                    .then_some(transactional.transaction.producer_id);
                self.leading().machine.settle(transactional.from, producer);
                if let Some(refusal) = refusal {
                    // Sending fails if the caller has stopped waiting.
                    let _ = transactional.refused.send(refusal);
                }
            }
        }
        let mut leading = self.leading();
        leading.writes.appended(outcome);
        let committed = leading.writes.committed();
        drop(leading);
        self.shared
            .progress
            .send_modify(|progress| progress.committed = committed);
        Ok(())
    }

    /// Like `read_markers`, where nothing else is expected.
    pub(super) async fn read_only_markers(
        &self,
        log_end: &mut Offset,
        until: Offset,
    ) -> Result<(), End> {
        if self.read_markers(log_end, until).await? {
            return Ok(());
        }
        tracing::warn!(
            partition = %self.log.name(),
            offset = %log_end,
            "coordinator reloads its state: its partition has records of another writer"
        );
        Err(End::Diverged)
    }

    /// Applies the transaction markers from `log_end` on, and moves it along. Returns whether `until` was reached;
    /// otherwise `log_end` is at a batch that is no marker.
    async fn read_markers(&self, log_end: &mut Offset, until: Offset) -> Result<bool, End> {
        let mut other = None;
        let apply = |bytes: &Bytes| {
            let header = BatchHeader::parse(bytes)?;
            header.verify_crc(bytes)?;
            if !header.is_control() {
                other = other.or(Some(header.base_offset));
            } else if other.is_none()
                && let Some(end) = marker::transaction_end(&header, bytes)
            {
                self.leading().machine.end_transaction(&end);
            }
            Ok(header.next_offset())
        };
        let read = for_each_batch(&*self.log, *log_end..until, None, apply).await;
        let reached = read.map_err(|error| {
            let partition = self.log.name();
            tracing::error!(%partition, %error, "coordinator cannot read transaction markers");
            End::Diverged
        })?;
        *log_end = other.unwrap_or(reached);
        Ok(other.is_none())
    }
}
