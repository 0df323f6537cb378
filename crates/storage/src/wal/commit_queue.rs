//! The records that wait for the WAL thread. Small ones overtake the bulk of other logs, and a frame has little bulk.
//!
//! Invariant: the records of one log keep their order. Each frame has room for bulk, so that never starves.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use chronik_types::id::RaftGroupId;
use chronik_types::id_map::IdMap;

use super::queue::QueuedWalRecord;

/// Most bytes that a thread takes at once, including prewritten ones, unless a single record is larger.
pub const GROUP_BYTES_MAX: usize = 4 << 20;
/// A frame may have so many write windows. The disk idles for one latency between two frames.
const FRAME_WINDOWS: usize = 2;
const FRAME_BYTES_MIN: usize = 1 << 20;
const SMALL_BYTES_MAX: usize = 8 << 10;
/// Further small records wait with the bulk.
const EXPRESS_BYTES_MAX: usize = FRAME_BYTES_MIN / 2;

#[derive(Default)]
pub struct GroupCommitQueue {
    /// Small records, which the next frame takes in any case.
    express: Vec<QueuedWalRecord>,
    express_bytes: usize,
    bulk: VecDeque<QueuedWalRecord>,
    /// How many records each log has in `bulk`.
    bulk_counts: IdMap<RaftGroupId, usize>,
}

impl GroupCommitQueue {
    /// Returns whether the queue was empty.
    pub fn push(&mut self, item: QueuedWalRecord) -> bool {
        let size_bytes = item.size_bytes();
        if size_bytes > SMALL_BYTES_MAX
            || self.express_bytes + size_bytes > EXPRESS_BYTES_MAX
            || self.bulk_counts.contains_key(&item.record.group())
        {
            return self.push_without_overtaking(item);
        }
        let was_empty = self.is_empty();
        self.express_bytes += size_bytes;
        self.express.push(item);
        was_empty
    }

    /// Like `push`, for a record that overtakes none.
    pub fn push_without_overtaking(&mut self, item: QueuedWalRecord) -> bool {
        let was_empty = self.is_empty();
        *self.bulk_counts.entry(item.record.group()).or_default() += 1;
        self.bulk.push_back(item);
        was_empty
    }

    /// Takes the records of the next frame, for a disk with this write window.
    pub fn take_frame(&mut self, window_bytes: usize) -> Vec<QueuedWalRecord> {
        let frame_bytes_max = (FRAME_WINDOWS * window_bytes).max(FRAME_BYTES_MIN);
        let mut group = std::mem::take(&mut self.express);
        let mut frame_bytes = std::mem::take(&mut self.express_bytes);
        let (mut total_bytes, express_count) = (frame_bytes, group.len());
        while let Some(item) = self.bulk.front() {
            frame_bytes += item.record.size_bytes();
            total_bytes += item.size_bytes();
            let is_full = frame_bytes > frame_bytes_max || total_bytes > GROUP_BYTES_MAX;
            if is_full && group.len() > express_count || item.starts_new_file && !group.is_empty() {
                break;
            }
            if let Entry::Occupied(mut count) = self.bulk_counts.entry(item.record.group()) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
            group.extend(self.bulk.pop_front());
        }
        group
    }

    pub fn is_empty(&self) -> bool {
        self.express.is_empty() && self.bulk.is_empty()
    }
}
