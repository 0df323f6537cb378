//! Decides which appends are sent next. Raft groups take turns, in one queue for each size class.
//!
//! Invariant: the messages of one group keep their order, also across its sessions. At most one append is partly sent.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use chronik_proto::v1;
use chronik_types::id::RaftGroupId;
use chronik_types::id_map::IdMap;
use prometheus_client::metrics::counter::Counter;
use v1::peer_message::Message;

use super::link_window::SendAllowance;
use super::pieces::AppendSplitter;

/// Size limit of a frame's small messages, and of its others. One append may exceed it.
pub const FRAME_SIZE_MAX: usize = 1024 * 1024;
const FRAME_SIZE_MIN: usize = 16 * 1024;
/// Counted for each message in addition to its payload.
pub const MESSAGE_OVERHEAD: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SizeClass {
    /// Goes first, and may pass a full window.
    Small,
    Medium,
    /// May go in pieces.
    Large,
}

impl SizeClass {
    pub fn from_size(bytes: usize) -> SizeClass {
        match bytes {
            0..=4_096 => SizeClass::Small,
            4_097..=65_536 => SizeClass::Medium,
            _ => SizeClass::Large,
        }
    }
}

struct QueuedMessage {
    group: RaftGroupId,
    message: Message,
    size: usize,
}

/// The unsent messages of the sessions of one connection.
#[derive(Default)]
pub struct AppendScheduler {
    /// The first message of each group, by `SizeClass`.
    heads: [VecDeque<QueuedMessage>; 3],
    /// The remaining messages. A group is listed for as long as it has a first message.
    backlogs: IdMap<RaftGroupId, VecDeque<QueuedMessage>>,
    /// Takes all turns of the large messages until it is sent.
    partly_sent: Option<(RaftGroupId, AppendSplitter)>,
    /// Medium and large messages take turns by frames, so that they get about equally many bytes.
    is_large_next: bool,
    /// Small messages left no room for any other in the last frame.
    is_overdue: bool,
    count: usize,
    pub appends_split: Counter,
}

impl AppendScheduler {
    pub fn count(&self) -> usize {
        self.count
    }

    pub fn push(&mut self, group: RaftGroupId, message: Message, payload_bytes: usize) {
        let size = payload_bytes + MESSAGE_OVERHEAD;
        let queued = QueuedMessage {
            group,
            message,
            size,
        };
        self.count += 1;
        match self.backlogs.entry(group) {
            Entry::Occupied(later) => later.into_mut().push_back(queued),
            Entry::Vacant(later) => {
                later.insert(VecDeque::new());
                self.class_queue_mut(SizeClass::from_size(size))
                    .push_back(queued);
            }
        }
    }

    /// Drops the unsent appends of a session. One that is partly sent, or small and next in turn, is left.
    pub fn drop_appends(&mut self, group: RaftGroupId, session_id: u64) {
        let Some(later) = self.backlogs.get_mut(&group) else {
            return;
        };
        let is_dropped = |queued: &QueuedMessage| matches!(&queued.message, Message::Append(append) if append.session_id == session_id);
        self.count -= later.len();
        later.retain(|queued| !is_dropped(queued));
        self.count += later.len();
        for class in [SizeClass::Medium, SizeClass::Large] {
            if let Some(at) = self.class_queue_mut(class).iter().position(is_dropped) {
                self.class_queue_mut(class).remove(at);
                return self.rotate_group(group);
            }
        }
    }

    /// Passes the messages for one frame to `add`, and returns their size.
    pub fn fill_frame(&mut self, allowance: SendAllowance, add: &mut impl FnMut(Message)) -> usize {
        let share_bytes = match allowance {
            SendAllowance::Open { share_bytes } => share_bytes,
            SendAllowance::Full { small_bytes } => {
                return self.take_small(small_bytes.min(FRAME_SIZE_MAX), add);
            }
        };
        let limit = (share_bytes / 4).clamp(FRAME_SIZE_MIN, FRAME_SIZE_MAX);
        let (mut small, mut others) = (0, 0);
        let prefers_large = self.is_large_next;
        loop {
            small += self.take_small(limit.saturating_sub(small), add);
            let has_large =
                self.partly_sent.is_some() || !self.class_queue_mut(SizeClass::Large).is_empty();
            let is_large =
                has_large && (prefers_large || self.class_queue_mut(SizeClass::Medium).is_empty());
            // The peer reads a frame whole, so small messages leave on their own, but not twice in a row.
            let used = if self.is_overdue {
                others
            } else {
                small + others
            };
            let left = if used == 0 {
                usize::MAX
            } else {
                limit.saturating_sub(used)
            };
            let taken = if is_large {
                self.take_large(left, limit, share_bytes)
            } else {
                self.take_unsplit_message(SizeClass::Medium, left)
            };
            let Some((message, size)) = taken else {
                self.is_overdue = others == 0 && self.count > 0;
                return small + others;
            };
            if others == 0 {
                self.is_large_next = !is_large;
            }
            others += size;
            add(message);
        }
    }

    fn take_small(&mut self, limit: usize, add: &mut impl FnMut(Message)) -> usize {
        let mut taken = 0;
        while let Some((message, size)) = self.take_unsplit_message(SizeClass::Small, limit - taken)
        {
            taken += size;
            add(message);
        }
        taken
    }

    fn take_unsplit_message(&mut self, class: SizeClass, left: usize) -> Option<(Message, usize)> {
        self.class_queue_mut(class)
            .front()
            .filter(|next| next.size <= left)?;
        let next = self.class_queue_mut(class).pop_front()?;
        self.rotate_group(next.group);
        Some((next.message, next.size))
    }

    /// Only an append above the connection's share of the window goes in pieces, so a fast link copies nothing.
    fn take_large(
        &mut self,
        left: usize,
        piece_bytes: usize,
        share_bytes: usize,
    ) -> Option<(Message, usize)> {
        let line = &mut self.heads[SizeClass::Large as usize];
        if self.partly_sent.is_none()
            && let Some(QueuedMessage {
                group,
                message: Message::Append(append),
                size,
            }) = line.front()
            && *size > share_bytes
        {
            self.partly_sent = Some((*group, AppendSplitter::new(append)));
            self.appends_split.inc();
            line.pop_front();
        }
        let Some((group, pieces)) = &mut self.partly_sent else {
            return self.take_unsplit_message(SizeClass::Large, left);
        };
        if left < piece_bytes {
            return None;
        }
        let (group, piece) = (*group, pieces.next_piece(piece_bytes));
        if pieces.is_empty() {
            self.partly_sent = None;
            self.rotate_group(group);
        }
        let size = piece.data.len();
        Some((Message::AppendPiece(piece), size))
    }

    /// The group's next message goes to the end of its queue.
    fn rotate_group(&mut self, group: RaftGroupId) {
        self.count -= 1;
        if let Entry::Occupied(mut later) = self.backlogs.entry(group) {
            match later.get_mut().pop_front() {
                Some(next) => self
                    .class_queue_mut(SizeClass::from_size(next.size))
                    .push_back(next),
                None => drop(later.remove()),
            }
        }
    }

    fn class_queue_mut(&mut self, class: SizeClass) -> &mut VecDeque<QueuedMessage> {
        &mut self.heads[class as usize]
    }
}
