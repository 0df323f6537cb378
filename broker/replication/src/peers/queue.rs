//! The queue of messages of one connection, and the stream that packs them into frames.
//!
//! Invariant: control messages keep their order, and overtake those of sessions, so that a vote never waits behind
//! megabytes of appends. Dropping the stream closes the queue, and every later push fails.

#[cfg(test)]
mod queue_test;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use chronik_proto::v1;
use chronik_types::id::RaftGroupId;
use futures::Stream;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;
use v1::peer_message::Message;

use super::link_window::{Room, WindowShare};
use super::turns::{FRAME_SIZE_MAX, MESSAGE_OVERHEAD, Turns};

/// The connection closes if more messages than this are queued. The link's budget limits appends earlier.
const MESSAGES_MAX: usize = 262_144;
const RECEIPT: Message = Message::Receipt(v1::PeerReceipt {});

/// The connection that the queue belonged to is gone, or the peer does not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the connection is closed")]
pub struct Closed;

#[derive(Default)]
struct Lanes {
    control: VecDeque<Message>,
    sessions: Turns,
    /// `None` if the peer returns no receipts.
    window: Option<WindowShare>,
    was_used: bool,
    closed: bool,
    writer: Option<Waker>,
}

/// Shared by all writers to one connection and the one `FrameStream` that reads it.
#[derive(Default)]
pub struct FrameQueue {
    lanes: Mutex<Lanes>,
}

impl FrameQueue {
    /// A queue and its only reader.
    pub fn new() -> (Arc<FrameQueue>, FrameStream) {
        let queue = Arc::new(FrameQueue::default());
        let stream = FrameStream {
            queue: queue.clone(),
            yielded: false,
        };
        (queue, stream)
    }

    pub fn push_control(&self, message: Message) -> Result<(), Closed> {
        self.change(|lanes| {
            lanes.was_used |= !matches!(message, Message::Ping(_));
            lanes.control.push_back(message);
        })
    }

    /// Queues a message of a session. `size` is its payload in bytes.
    pub fn push_in_turn(
        &self,
        group: RaftGroupId,
        message: Message,
        size: usize,
    ) -> Result<(), Closed> {
        self.change(|lanes| {
            lanes.was_used = true;
            lanes.sessions.push(group, message, size);
        })
    }

    /// Queues the end of a session. Its unsent appends are dropped, because the link's budget no longer counts them.
    pub fn close_session(&self, group: RaftGroupId, session_id: u64) -> Result<(), Closed> {
        self.change(|lanes| {
            lanes.was_used = true;
            lanes.sessions.drop_appends(group, session_id);
            let close = Message::SessionClose(v1::AppendSessionClose { session_id });
            lanes.sessions.push(group, close, 0);
        })
    }

    /// From now on, the messages of sessions keep within `window`, in pieces if need be.
    pub fn limit(&self, mut window: WindowShare, appends_split: Counter, now: Instant) {
        // A closed queue sends nothing anyway.
        let _ = self.change(|lanes| {
            lanes
                .control
                .extend(window.begin_probe(now).then_some(RECEIPT));
            lanes.window = Some(window);
            lanes.sessions.appends_split = appends_split;
        });
    }

    pub fn receipt_arrived(&self, now: Instant) {
        let _ = self.change(|lanes| {
            if let Some(window) = &mut lanes.window {
                window.receipt_arrived(now);
                lanes
                    .control
                    .extend(window.begin_probe(now).then_some(RECEIPT));
            }
        });
    }

    /// Whether anything but pings was queued since the last call.
    pub fn take_was_used(&self) -> bool {
        std::mem::take(&mut self.lanes.lock().was_used)
    }

    /// Ends the stream and drops unsent messages.
    pub fn close(&self) {
        let _ = self.change(Lanes::close);
    }

    fn change(&self, change: impl FnOnce(&mut Lanes)) -> Result<(), Closed> {
        let writer = {
            let mut lanes = self.lanes.lock();
            if lanes.closed {
                return Err(Closed);
            }
            change(&mut lanes);
            if lanes.count() > MESSAGES_MAX {
                lanes.close();
            }
            let has_work = lanes.closed || lanes.count() > 0;
            lanes.writer.take_if(|_| has_work)
        };
        if let Some(writer) = writer {
            writer.wake();
        }
        Ok(())
    }
}

impl Lanes {
    fn count(&self) -> usize {
        self.control.len() + self.sessions.count()
    }

    fn close(&mut self) {
        self.closed = true;
        self.control.clear();
        self.sessions = Turns::default();
    }

    /// `None` if nothing may be sent now.
    fn take_frame(&mut self, writer: &Waker, now: Instant) -> Option<v1::PeerFrame> {
        let mut messages = Vec::new();
        let mut add = |message| {
            messages.push(v1::PeerMessage {
                message: Some(message),
            })
        };
        let count = self.control.len().min(FRAME_SIZE_MAX / MESSAGE_OVERHEAD);
        self.control.drain(..count).for_each(&mut add);
        if self.control.is_empty() && self.sessions.count() > 0 {
            let unlimited = Room::Open {
                share_bytes: usize::MAX,
            };
            let room = self
                .window
                .as_ref()
                .map_or(unlimited, |window| window.room(writer));
            let size = self.sessions.take(room, &mut add);
            if self
                .window
                .as_mut()
                .is_some_and(|window| window.count_frame(size, room, now))
            {
                add(RECEIPT);
            }
        }
        (!messages.is_empty()).then_some(v1::PeerFrame { messages })
    }
}

/// The frames to the peer, in order. The connection polls this stream when it can send more, so messages that are
/// queued meanwhile leave in one frame.
pub struct FrameStream {
    queue: Arc<FrameQueue>,
    /// Other tasks have run since the first queued message.
    yielded: bool,
}

impl Stream for FrameStream {
    type Item = v1::PeerFrame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<v1::PeerFrame>> {
        let this = &mut *self;
        let mut lanes = this.queue.lanes.lock();
        if lanes.closed {
            return Poll::Ready(None);
        }
        if lanes.count() > 0 {
            if !this.yielded {
                // Let the tasks that are ready now add their messages first: one write instead of several.
                this.yielded = true;
                drop(lanes);
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if let Some(frame) = lanes.take_frame(cx.waker(), Instant::now()) {
                this.yielded = false;
                return Poll::Ready(Some(frame));
            }
        }
        lanes.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for FrameStream {
    fn drop(&mut self) {
        self.queue.close();
    }
}
