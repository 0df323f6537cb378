//! Raises the log start offset by an entry in the Raft log, so that all replicas agree on it. The tier proposes its
//! entries the same way.
//!
//! Invariant: only a leader proposes the entry, never above its high watermark. Only a full follower deletes before it
//! is committed, because the commit may need that room, and never in a tiered log. A request succeeds only with a
//! committed log start. An error other than `TimedOut` means that nothing was proposed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_storage::{LogManifest, StorageError};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::ReplicaId;
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::Replica;
use super::copy::LogCopyError;
use super::deletion::ReleasedRecords;
use super::error::{AppendError, LogStartError};
use super::raft::applied::AppliedState;
use super::raft::entry::{ControlEntry, EntryData};

/// Where a replica's log starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogStartOffsets {
    /// Retention or a user has given up the records below it. The entry that says so may not be committed yet.
    pub released: Offset,
    /// The records from `released` up to it are only in the bucket.
    pub local: Offset,
}

impl LogStartOffsets {
    /// The log start offsets of a replica that has installed this copy.
    pub fn from_copy(
        manifest: &LogManifest,
        state: &[u8],
    ) -> Result<LogStartOffsets, LogCopyError> {
        Ok(LogStartOffsets {
            released: AppliedState::decode(state)?.log_start_offset,
            local: manifest.log_start_offset,
        })
    }
}

impl Replica {
    /// Raises the log start offset to `offset` (None: to the high watermark) and returns the resulting one. Returns at
    /// once if the log already starts there or later. Leader only.
    pub fn raise_log_start(
        self: &Arc<Self>,
        offset: Option<Offset>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Offset, LogStartError>> {
        Box::pin(async move {
            let current = *self.state.leadership.borrow();
            // A new leader may need a full follower for its first commit. Its high watermark is low, but never wrong.
            let is_in_range = offset.is_some_and(|offset| offset <= self.high_watermark());
            let leadership = match current.is_leader && is_in_range && !self.may_use_tier() {
                true => current,
                false => self.wait_until_leading(deadline).await?,
            };
            self.check_writable()?;
            self.mirror_gate().refusal.map_or(Ok(()), Err)?;
            let high_watermark = self.high_watermark();
            let offset = offset.unwrap_or(high_watermark);
            // If this leader was replaced unnoticed, the offset may be in range on the new leader.
            if offset > high_watermark && !self.confirm_leadership(leadership.leader_epoch).await {
                return Err(AppendError::NotLeader { leader: None }.into());
            }
            if offset < Offset::ZERO || offset > high_watermark {
                return Err(LogStartError::OutOfRange {
                    offset,
                    high_watermark,
                });
            }
            Ok(self.commit_log_start(&leadership, offset, deadline).await?)
        })
    }

    /// Like `raise_log_start`, also in a mirror topic. `offset` is at most the high watermark.
    pub fn commit_log_start<'a>(
        &'a self,
        leadership: &'a PartitionLeadership,
        offset: Offset,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Offset, AppendError>> {
        Box::pin(async move {
            if offset > self.committed_log_start() {
                let entry = EntryData::Control(ControlEntry::LogStart(offset));
                self.propose(entry, leadership, deadline).await?;
            }
            Ok(self.committed_log_start())
        })
    }

    /// Where this leader's log starts, if it has deleted records as a full follower and their entry was lost. It has to
    /// propose that again, or the log start would fall with the next leader.
    pub fn uncommitted_log_start(&self) -> Option<Offset> {
        // A ready leader has applied all that is committed, so no entry of the tier can explain the difference.
        let is_certain = self.state.leadership.borrow().ready && !self.may_use_tier();
        let local = self.log.log_start_offset();
        (is_certain && local > self.committed_log_start()).then_some(local)
    }

    /// Where this replica's log starts, for a member of its group that cannot append the entries which say so. `None`
    /// for any other replica, whose log may be of another history.
    pub fn log_starts_for_member(&self, member: ReplicaId) -> Option<LogStartOffsets> {
        let is_member = self
            .state
            .with_membership(|it| it.members().contains(&member));
        is_member.then(|| LogStartOffsets {
            released: self.log_start_for_full_followers(),
            local: self.log.log_start_offset(),
        })
    }

    /// Deletes what another member has deleted, without waiting for the entries that allow it. Records that are only
    /// in the bucket there are left to the tier, which first looks for them in this broker's.
    pub fn adopt_log_starts(&self, starts: LogStartOffsets) -> Result<(), StorageError> {
        self.delete_applied(ReleasedRecords::below_log_start(starts.released))?;
        self.state
            .uploaded_by_leader
            .fetch_max(starts.local.0, Ordering::Relaxed);
        Ok(())
    }

    /// The log start that no later leader can lower.
    fn committed_log_start(&self) -> Offset {
        match self.tier_state() {
            Some(_) => self.log_start_offset(),
            None => self.state.log_start_offset(),
        }
    }

    /// Includes what this leader has only proposed, if a follower that leads later can propose it again. In a tiered
    /// log, that follower could not distinguish those records from ones in the bucket. A mirror's log start depends on
    /// its other entries.
    fn log_start_for_full_followers(&self) -> Offset {
        let may_be_early = self.log.cluster_level().get() >= ClusterLevel::V0_6
            && !self.may_use_tier()
            && self.mirror_gate().refusal.is_none();
        let proposed = self.engine.proposed_log_start().filter(|_| may_be_early);
        proposed
            .unwrap_or_default()
            .max(self.state.log_start_offset())
    }

    /// Whether replicas may leave records to the bucket. Those of a compacted topic with a backup do not.
    fn may_use_tier(&self) -> bool {
        self.tier_state().is_some_and(|tier| !tier.is_backup)
            || self.log_config().tier.may_have_objects()
    }

    /// Proposes an entry without going through the partition's queue, and waits until it is applied.
    pub(super) async fn propose(
        &self,
        entry: EntryData,
        leadership: &PartitionLeadership,
        deadline: Instant,
    ) -> Result<(), AppendError> {
        if let EntryData::Control(control) = &entry
            && let Err(error) = self
                .log
                .cluster_level()
                .check_allowed(control, "this entry")
        {
            tracing::warn!(partition = %self.log.name(), %entry, %error, "the data folder lacks the cluster level");
            return Err(AppendError::Storage);
        }
        let proposed = self.engine.propose(leadership.leader_epoch, entry);
        let applied = proposed.map_err(|_| self.not_leader_error())?;
        match timeout_at(deadline, applied).await {
            Ok(Ok(())) => Ok(()),
            // Truncated under another leader, or no majority in time: the entry may still be committed.
            Ok(Err(_)) | Err(_) => Err(AppendError::TimedOut),
        }
    }

    /// Waits until this replica leads and has applied the entries of earlier leaders. Before that, its high watermark
    /// is incomplete.
    async fn wait_until_leading(
        &self,
        deadline: Instant,
    ) -> Result<PartitionLeadership, AppendError> {
        let mut receiver = self.state.leadership.subscribe();
        let decided = receiver.wait_for(|l| !l.is_leader || l.ready);
        match timeout_at(deadline, decided).await {
            Ok(Ok(leadership)) if leadership.ready => Ok(*leadership),
            Ok(_) => Err(self.not_leader_error()),
            // Nothing was proposed, but the client's timeout has expired.
            Err(_elapsed) => Err(AppendError::TimedOut),
        }
    }
}
