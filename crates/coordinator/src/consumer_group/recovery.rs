//! Where groups continue in a partition that an operator has recovered. The offsets from the recovery's end on belong
//! to other records now, so a group that had read beyond it would skip them.
//!
//! Invariant: a position from before the partition's last recovery is read as at most that recovery's end. Nothing is
//! rewritten, so this also holds for a group whose coordinator was down during the recovery. But if a consumer
//! commits its old position again without a leader epoch, that counts as a new position.

use chronik_proto::v1;
use chronik_types::id::TopicId;

use super::cluster_view::GroupClusterView;
use super::records::OffsetCommitValue;

/// The point at which a partition's history was cut.
#[derive(Debug, Clone, Copy)]
pub struct RecoveryPoint {
    /// Below the epochs of all leaders after the recovery.
    pub leader_epoch: i32,
    end_offset: i64,
}

impl RecoveryPoint {
    pub fn find(view: &GroupClusterView, topic_id: TopicId, partition: i32) -> Option<Self> {
        let partition = view.image.topic(topic_id)?.partition(partition.into())?;
        let recovery = view.image.last_recovery(partition.raft_group_id)?;
        Some(Self {
            leader_epoch: recovery.leader_epoch.0,
            end_offset: recovery.end_offset.filter(|_| recovery.rewinds_groups)?,
        })
    }

    pub fn find_by_name(view: &GroupClusterView, topic: &str, partition: i32) -> Option<Self> {
        Self::find(view, view.topic_id(topic)?, partition)
    }

    /// The offset at which a group continues, if that is not the committed one.
    pub fn rewound_offset(self, committed: &OffsetCommitValue) -> Option<i64> {
        // A consumer that kept running commits its old position again, with the epoch of a lost record. Some clients
        // send 0 for an unknown epoch.
        let is_earlier = committed.recovery_epoch < Some(self.leader_epoch)
            || (1..=self.leader_epoch).contains(&committed.leader_epoch);
        (is_earlier && committed.offset > self.end_offset).then_some(self.end_offset)
    }

    /// Forgets what a share group has done with the lost records.
    pub fn rewind_share_state(self, state: &mut v1::ShareState) {
        if state.leader_epoch > self.leader_epoch {
            return;
        }
        let Some(progress) = &mut state.progress else {
            return;
        };
        let Some(start_offset) = &mut progress.start_offset else {
            return;
        };
        *start_offset = self.end_offset.min(*start_offset);
        let mut kept_count = self.end_offset.abs_diff(*start_offset);
        progress.ranges.retain_mut(|range| {
            range.offset_count = range.offset_count.min(kept_count);
            kept_count -= range.offset_count;
            range.offset_count > 0
        });
    }
}

/// A committed offset as clients get it.
pub fn current_offset(
    view: &GroupClusterView,
    topic: &str,
    partition: i32,
    committed: &OffsetCommitValue,
) -> OffsetCommitValue {
    let mut current = committed.clone();
    let point = RecoveryPoint::find_by_name(view, topic, partition);
    if let Some(offset) = point.and_then(|point| point.rewound_offset(committed)) {
        // The committed epoch is that of a lost record.
        (current.offset, current.leader_epoch) = (offset, -1);
    }
    current
}

/// A share group's state as the partition's next leader gets it.
pub fn current_share_state(
    view: &GroupClusterView,
    (topic_id, partition): (TopicId, i32),
    stored: &v1::ShareState,
) -> v1::ShareState {
    let mut current = stored.clone();
    if let Some(point) = RecoveryPoint::find(view, topic_id, partition) {
        point.rewind_share_state(&mut current);
    }
    current
}
