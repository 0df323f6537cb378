//! A replica of a mirror topic: what clients may do with it, and how the source's batches enter its log.
//!
//! Invariant: the image or the log can close a partition to clients, but once it is a copy, only its log opens it. A
//! copied batch is appended at the offset that it has at the source, or not at all.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_storage::producer_state::{
    MarkerWriteRequest, ProducerDescription, ProducerTable, StagedProducers,
};
use chronik_types::clock::now_ms;
use chronik_types::leadership::PartitionLeadership;
use chronik_types::mirror::{MirrorState, MirrorTopic};
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::raft::entry::{ControlEntry, EntryData};
use super::write::admission::{AdmittedBatch, BatchOrigin};
use super::write::append::{COORDINATOR_TIMEOUT, coordinator_produce_item};
use super::write::queue::AppendResult;
use super::write::validation::RecordValidation;
use super::{AppendError, AppendFuture, AppendedOffset, MirrorEntry, MirrorPhase, Replica};

/// How long copied batches wait for replicas beyond the majority.
const REPLICATE_TIMEOUT: Duration = Duration::from_secs(30);

/// The mirror state that the image requires of the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorGoal {
    pub state: MirrorState,
    pub epoch: u64,
}

/// Checked batches without gaps, for one Raft entry.
#[derive(Debug)]
pub struct MirroredBatches {
    pub bytes: Bytes,
    pub base_offset: Offset,
    pub next_offset: Offset,
    pub record_count: u64,
}

/// Decides which items of the sequencer's next entry the partition takes.
pub(super) struct MirrorWriteGate {
    /// The error that clients get; `None` if they may write.
    pub refusal: Option<AppendError>,
    is_copy: bool,
    /// Producers of two clusters may come here. If they share an id, equal records of both pass for retries.
    needs_unique_ids: bool,
    high_watermark: Offset,
}

impl From<MirrorTopic<'_>> for MirrorGoal {
    fn from(MirrorTopic { state, epoch, .. }: MirrorTopic) -> MirrorGoal {
        MirrorGoal { state, epoch }
    }
}

impl MirrorGoal {
    /// Whether the log has nothing to follow. A partition that is added after a mirror's end needs no entry.
    pub fn is_met_by(self, entry: Option<MirrorEntry>) -> bool {
        entry.map_or(self.state == MirrorState::Stopped, |entry| {
            entry.epoch >= self.epoch
        })
    }
}

impl MirrorWriteGate {
    fn new(
        goal: Option<MirrorGoal>,
        entry: Option<MirrorEntry>,
        high_watermark: Offset,
    ) -> MirrorWriteGate {
        let phase = entry.map_or(MirrorPhase::Stopped, |entry| entry.phase);
        let coming = goal
            .filter(|goal| !goal.is_met_by(entry))
            .map(|goal| goal.state);
        let refusal = match (coming, phase) {
            (None, MirrorPhase::Stopped) => None,
            // Clients try again after this error.
            (Some(MirrorState::Stopping | MirrorState::Stopped), _)
            | (None, MirrorPhase::Stopping) => Some(AppendError::NotLeader { leader: None }),
            (Some(MirrorState::Held), _) | (None, MirrorPhase::Sealed) => Some(AppendError::Sealed),
            _ => Some(AppendError::Mirrored),
        };
        MirrorWriteGate {
            refusal,
            is_copy: phase.has_source_producers(),
            needs_unique_ids: goal.is_some() || entry.is_some(),
            high_watermark,
        }
    }

    /// The response to an item that must not be appended at `end`.
    pub fn intercept(
        &self,
        source: &BatchOrigin,
        end: Offset,
        producers: &ProducerTable,
        staging: &StagedProducers,
    ) -> Option<AppendResult> {
        match (source, &self.refusal) {
            (BatchOrigin::Mirror { base_offset, .. }, _) => (!self.is_copy || *base_offset != end)
                .then_some(Err(AppendError::NotLeader { leader: None })),
            (BatchOrigin::Producer(batch, _), None)
                if self.needs_unique_ids && !batch.producer_id.is_unique_across_clusters() =>
            {
                Some(Err(AppendError::SharedProducerId(batch.producer_id)))
            }
            (_, None) => None,
            // A batch in flight may open the transaction. The marker waits for it, and comes here again.
            (BatchOrigin::Coordinator(marker), _) if staging.contains(marker.producer_id) => None,
            // A transaction without records here must be able to end, but must not move the log end.
            (BatchOrigin::Coordinator(marker), Some(_)) => {
                let is_open = !self.is_copy
                    && producers_with_open_transaction(producers)
                        .any(|open| open.producer_id == marker.producer_id);
                (!is_open).then_some(Ok(AppendedOffset {
                    base_offset: self.high_watermark,
                    log_append_time_ms: None,
                }))
            }
            (_, Some(refusal)) => Some(Err(refusal.clone())),
        }
    }
}

impl Replica {
    pub fn mirror_goal(&self) -> Option<MirrorGoal> {
        self.partition.borrow().log.mirror
    }

    /// The last applied entry, and the high watermark of the same moment.
    pub fn mirror_entry(&self) -> (Option<MirrorEntry>, Offset) {
        self.state.mirror_entry()
    }

    pub(super) fn mirror_gate(&self) -> MirrorWriteGate {
        let (entry, high_watermark) = self.mirror_entry();
        MirrorWriteGate::new(self.mirror_goal(), entry, high_watermark)
    }

    /// Whether the log has yet to get its offsets, from the bucket or from a source. A consumer would take a position
    /// that is out of range a moment later.
    pub(super) fn awaits_initial_offsets(&self) -> bool {
        let is_starting = || match self.mirror_entry() {
            (Some(entry), _) => entry.phase == MirrorPhase::Starting,
            (None, end) => end == Offset::ZERO,
        };
        self.is_mounting()
            || self
                .mirror_goal()
                .is_some_and(|goal| goal.state == MirrorState::Copying)
                && is_starting()
    }

    /// Whether every item that was queued so far is applied or refused.
    pub fn is_write_queue_idle(&self) -> bool {
        self.queue.is_idle()
    }

    pub fn open_transactions(&self) -> Vec<ProducerDescription> {
        self.state
            .with_producers(|producers| producers_with_open_transaction(producers).collect())
    }

    /// Waits for the outcome without a limit, so that no entry can follow a later one of its leader.
    pub fn commit_mirror_entry<'a>(
        &'a self,
        leadership: &'a PartitionLeadership,
        entry: MirrorEntry,
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(async move {
            let entry = EntryData::Control(ControlEntry::Mirror(entry));
            self.propose(entry, leadership, Instant::now() + COORDINATOR_TIMEOUT)
                .await
        })
    }

    /// Queues batches as they are. None of the rules for producers applies: the source has accepted them.
    pub fn append_mirrored(
        self: &Arc<Self>,
        leadership: &PartitionLeadership,
        batches: MirroredBatches,
    ) -> Result<AppendFuture, AppendError> {
        let MirroredBatches {
            bytes,
            base_offset,
            next_offset,
            record_count,
        } = batches;
        let leader_epoch = Some(leadership.leader_epoch);
        self.check_may_append(leader_epoch, bytes.len())?;
        self.check_majority_has_disk_space()?;
        let admitted = AdmittedBatch {
            record_count: next_offset.0 - base_offset.0,
            origin: BatchOrigin::Mirror {
                base_offset,
                record_count,
            },
            validation: RecordValidation::skipped(chronik_records::NO_TIMESTAMP),
        };
        self.enqueue_admitted(
            coordinator_produce_item(bytes, leader_epoch, None, REPLICATE_TIMEOUT),
            admitted,
        )
    }

    /// Aborts the source's open transactions, whose markers will never be copied.
    pub fn abort_source_transactions<'a>(
        self: &'a Arc<Self>,
        leadership: &'a PartitionLeadership,
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(async move {
            let (open, (_, base_offset)) = (self.open_transactions(), self.mirror_entry());
            if open.is_empty() {
                return Ok(());
            }
            let marker = |open: &ProducerDescription| MarkerWriteRequest {
                producer_id: open.producer_id,
                producer_epoch: open.epoch,
                coordinator_epoch: open.coordinator_epoch.max(0),
                is_commit: false,
                transaction_version: 1,
                expected_last_marker: None,
            };
            let batches = MirroredBatches {
                bytes: open
                    .iter()
                    .flat_map(|open| marker(open).encode_batch(now_ms()))
                    .collect(),
                base_offset,
                next_offset: base_offset.plus(open.len() as i64),
                record_count: 0,
            };
            self.append_mirrored(leadership, batches)?.await.map(drop)
        })
    }
}

fn producers_with_open_transaction(
    producers: &ProducerTable,
) -> impl Iterator<Item = ProducerDescription> {
    let all = producers
        .first_open_transaction_offset()
        .map(|_| producers.describe());
    all.into_iter()
        .flatten()
        .filter(|producer| producer.transaction_start.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newer_of_image_and_log_closes_a_partition_and_only_the_log_opens_it() {
        use {MirrorPhase as Log, MirrorState as Image};
        let retry = AppendError::NotLeader { leader: None };
        for (goal, phase, refusal) in [
            (None, None, None),
            (Some((Image::Copying, 5)), None, Some(AppendError::Mirrored)),
            (Some((Image::Stopped, 5)), None, None),
            (None, Some(Log::Copying), Some(AppendError::Mirrored)),
            (
                Some((Image::Stopped, 6)),
                Some(Log::Copying),
                Some(retry.clone()),
            ),
            (Some((Image::Stopping, 5)), Some(Log::Stopping), Some(retry)),
            (Some((Image::Copying, 4)), Some(Log::Stopped), None),
            (
                Some((Image::Held, 6)),
                Some(Log::Stopped),
                Some(AppendError::Sealed),
            ),
            (
                Some((Image::Stopped, 4)),
                Some(Log::Sealed),
                Some(AppendError::Sealed),
            ),
        ] {
            let goal = goal.map(|(state, epoch)| MirrorGoal { state, epoch });
            let entry = phase.map(|phase| MirrorEntry {
                epoch: 5,
                phase,
                ..MirrorEntry::default()
            });
            assert_eq!(
                MirrorWriteGate::new(goal, entry, Offset::ZERO).refusal,
                refusal,
                "{goal:?}, {phase:?}"
            );
        }
    }

    #[test]
    fn a_copied_batch_has_to_continue_the_log() {
        let is_taken = |entry, offset| {
            let source = BatchOrigin::Mirror {
                base_offset: Offset(offset),
                record_count: 1,
            };
            // Two offsets are in flight.
            MirrorWriteGate::new(None, entry, Offset(5))
                .intercept(
                    &source,
                    Offset(7),
                    &ProducerTable::default(),
                    &StagedProducers::default(),
                )
                .is_none()
        };
        assert_eq!(
            [6, 7, 8].map(|offset| is_taken(Some(MirrorEntry::default()), offset)),
            [false, true, false]
        );
        assert!(!is_taken(None, 7));
    }
}
