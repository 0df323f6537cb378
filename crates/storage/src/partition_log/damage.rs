//! Records which segments of a log are damaged, and notifies of changes.
//!
//! Invariant: a damaged segment stays on record for as long as it is part of the log, also through a restart
//! (`damage_marks`). The read that found the damage still returns its error.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use parking_lot::Mutex;

use super::state::LogState;
use crate::error::{LogDamage, StorageError};
use crate::segment::{Segment, SegmentId};
use crate::wakers::WakerList;

/// A segment with a file that cannot be read as it was written.
#[derive(Debug, Clone)]
pub struct DamagedSegment {
    pub id: SegmentId,
    pub damage: LogDamage,
    /// Compaction has removed no tombstone or marker from this offset on, and removes none while the log is damaged.
    pub tombstones_kept_from: Offset,
    /// Its mark is durable.
    pub is_stored: bool,
    /// How often this process was asked to rewrite it.
    pub rewrite_call_count: u64,
}

impl LogDamage {
    pub(super) fn log_error(&self, partition: &str) {
        let LogDamage {
            group,
            file,
            position,
            why,
        } = self;
        tracing::error!(%partition, raft_group_id = %group, file = %file.display(), position, %why, "a log is damaged");
    }
}

impl LogState {
    /// Records and logs the first damage of each segment. Returns false if nothing new was recorded.
    pub fn record_damage(
        &mut self,
        group: RaftGroupId,
        id: SegmentId,
        error: &StorageError,
    ) -> bool {
        let StorageError::Corrupt {
            file,
            position,
            why,
        } = error
        else {
            return false;
        };
        if self.damaged.iter().any(|segment| segment.id == id) {
            return false;
        }
        let damage = LogDamage {
            group,
            file: file.clone(),
            position: *position,
            why: why.clone(),
        };
        damage.log_error(&self.name_or_group_id(group));
        self.damaged.push(DamagedSegment {
            id,
            damage,
            tombstones_kept_from: self.tombstones_kept_from(),
            is_stored: false,
            rewrite_call_count: 0,
        });
        true
    }

    /// No tombstone or marker is missing from this offset on, and no compaction that has begun will remove one.
    pub fn tombstones_kept_from(&self) -> Offset {
        let while_damaged = self.damaged.iter().map(|it| it.tombstones_kept_from).min();
        let kept_from = while_damaged.unwrap_or_else(|| {
            // A mirror copies batches with their horizons, so a segment can have one before its first compaction.
            let may_lose_some =
                |it: &&Segment| self.is_compacting && it.delete_horizon_ms != i64::MAX;
            let last = self.segments.iter().rfind(may_lose_some);
            (last.map_or(Offset::ZERO, |last| last.next_offset)).max(self.compacted_end())
        });
        // A repair raises the clean offset past the segments that it takes from another replica.
        kept_from.max(self.cleaned_offset)
    }

    /// The offset below which compaction may have removed records here. A compaction that ended early has changed
    /// segments above the clean offset.
    pub fn compacted_end(&self) -> Offset {
        let last = self.segments.iter().rfind(|own| own.is_compacted);
        last.map_or(self.cleaned_offset, |last| {
            last.next_offset.max(self.cleaned_offset)
        })
    }

    /// The first damage that was found.
    pub fn damage(&self) -> Option<&LogDamage> {
        self.damaged.first().map(|segment| &segment.damage)
    }

    pub fn is_segment_damaged(&self, segment: &Segment) -> bool {
        self.damaged.iter().any(|found| found.id == segment.id())
    }

    /// Call this after segments have left the log. Returns whether any damage went with them.
    pub fn prune_damage(&mut self) -> bool {
        let count = self.damaged.len();
        let segments = &self.segments;
        self.damaged
            .retain(|found| segments.iter().any(|segment| segment.id() == found.id));
        self.damaged.len() != count
    }
}

/// Notifies when damage is found or removed.
#[derive(Default)]
pub struct DamageSignal {
    inner: Mutex<SignalState>,
}

#[derive(Default)]
struct SignalState {
    changes: u64,
    wakers: WakerList,
}

impl DamageSignal {
    pub fn notify(&self) {
        let mut inner = self.inner.lock();
        inner.changes += 1;
        let wakers = inner.wakers.take();
        drop(inner);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// Waits for changes of the recorded damage. Earlier damage counts as one change. Does not keep the
/// storage open.
pub struct DamageChanges {
    signal: Arc<DamageSignal>,
    seen: u64,
}

impl DamageChanges {
    pub(crate) fn new(signal: Arc<DamageSignal>) -> Self {
        DamageChanges { signal, seen: 0 }
    }

    /// Resolves when anything has changed since the last call; never if nothing does.
    pub async fn changed(&mut self) {
        let (signal, seen) = (&self.signal, &mut self.seen);
        poll_fn(|context| {
            let mut inner = signal.inner.lock();
            if inner.changes != *seen {
                *seen = inner.changes;
                return Poll::Ready(());
            }
            inner.wakers.add(context.waker());
            Poll::Pending
        })
        .await;
    }
}
