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

use super::append_scheduler::{AppendScheduler, FRAME_SIZE_MAX, MESSAGE_OVERHEAD};
use super::link_window::{SendAllowance, WindowShare};

/// The connection closes if more messages than this are queued. The link's budget limits appends earlier.
const MESSAGES_MAX: usize = 262_144;
/// A frame with more messages grows as it is filled.
const RESERVED_MESSAGES_MAX: usize = 64;
const RECEIPT: Message = Message::Receipt(v1::PeerReceipt {});

/// The connection that the queue belonged to is gone, or the peer does not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the connection is closed")]
pub struct ConnectionClosed;

#[derive(Default)]
struct QueueState {
    control: VecDeque<Message>,
    sessions: AppendScheduler,
    /// `None` at the end that has accepted the connection, which sends no appends.
    window: Option<WindowShare>,
    was_used: bool,
    closed: bool,
    writer: Option<Waker>,
}

/// Shared by all writers to one connection and the one `FrameStream` that reads it.
#[derive(Default)]
pub struct FrameQueue {
    state: Mutex<QueueState>,
}

impl FrameQueue {
    /// A queue and its only reader.
    pub fn new() -> (Arc<FrameQueue>, FrameStream) {
        let queue = Arc::new(FrameQueue::default());
        let stream = FrameStream {
            queue: queue.clone(),
        };
        (queue, stream)
    }

    pub fn push_control(&self, message: Message) -> Result<(), ConnectionClosed> {
        self.update_and_wake_writer(|state| {
            state.was_used |= !matches!(message, Message::Ping(_));
            state.control.push_back(message);
        })
    }

    /// Queues a message of a session. `size` is its payload in bytes.
    pub fn push_session_message(
        &self,
        group: RaftGroupId,
        message: Message,
        size: usize,
    ) -> Result<(), ConnectionClosed> {
        self.update_and_wake_writer(|state| {
            state.was_used = true;
            state.sessions.push(group, message, size);
        })
    }

    /// Queues the end of a session. Its unsent appends are dropped, because the link's budget no longer counts them.
    pub fn close_session(
        &self,
        group: RaftGroupId,
        session_id: u64,
    ) -> Result<(), ConnectionClosed> {
        self.update_and_wake_writer(|state| {
            state.was_used = true;
            state.sessions.drop_appends(group, session_id);
            let close = Message::SessionClose(v1::AppendSessionClose { session_id });
            state.sessions.push(group, close, 0);
        })
    }

    /// From now on, the messages of sessions keep within `window`, in pieces if need be.
    pub fn set_window(&self, mut window: WindowShare, appends_split: Counter, now: Instant) {
        // A closed queue sends nothing anyway.
        let _ = self.update_and_wake_writer(|state| {
            state
                .control
                .extend(window.begin_probe(now).then_some(RECEIPT));
            state.window = Some(window);
            state.sessions.appends_split = appends_split;
        });
    }

    pub fn on_receipt(&self, now: Instant) {
        let _ = self.update_and_wake_writer(|state| {
            if let Some(window) = &mut state.window {
                window.on_receipt(now);
                state
                    .control
                    .extend(window.begin_probe(now).then_some(RECEIPT));
            }
        });
    }

    /// Whether anything but pings was queued since the last call.
    pub fn take_activity_flag(&self) -> bool {
        std::mem::take(&mut self.state.lock().was_used)
    }

    /// Ends the stream and drops unsent messages.
    pub fn close(&self) {
        let _ = self.update_and_wake_writer(QueueState::close);
    }

    fn update_and_wake_writer(
        &self,
        change: impl FnOnce(&mut QueueState),
    ) -> Result<(), ConnectionClosed> {
        let writer = {
            let mut state = self.state.lock();
            if state.closed {
                return Err(ConnectionClosed);
            }
            change(&mut state);
            if state.message_count() > MESSAGES_MAX {
                state.close();
            }
            let has_work = state.closed || state.message_count() > 0;
            state.writer.take_if(|_| has_work)
        };
        if let Some(writer) = writer {
            writer.wake();
        }
        Ok(())
    }
}

impl QueueState {
    fn message_count(&self) -> usize {
        self.control.len() + self.sessions.count()
    }

    fn close(&mut self) {
        self.closed = true;
        self.control.clear();
        self.sessions = AppendScheduler::default();
    }

    /// `None` if nothing may be sent now.
    fn take_frame(&mut self, writer: &Waker, now: Instant) -> Option<v1::PeerFrame> {
        let mut messages = Vec::with_capacity(self.message_count().min(RESERVED_MESSAGES_MAX));
        let mut add = |message| {
            messages.push(v1::PeerMessage {
                message: Some(message),
            })
        };
        let count = self.control.len().min(FRAME_SIZE_MAX / MESSAGE_OVERHEAD);
        self.control.drain(..count).for_each(&mut add);
        if self.control.is_empty() && self.sessions.count() > 0 {
            let unlimited = SendAllowance::Open {
                share_bytes: usize::MAX,
            };
            let allowance = self
                .window
                .as_ref()
                .map_or(unlimited, |window| window.allowance(writer));
            let size = self.sessions.fill_frame(allowance, &mut add);
            if self
                .window
                .as_mut()
                .is_some_and(|window| window.record_sent_frame(size, allowance, now))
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
}

impl Stream for FrameStream {
    type Item = v1::PeerFrame;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<v1::PeerFrame>> {
        let mut state = self.queue.state.lock();
        if state.closed {
            return Poll::Ready(None);
        }
        if state.message_count() > 0
            && let Some(frame) = state.take_frame(cx.waker(), Instant::now())
        {
            return Poll::Ready(Some(frame));
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for FrameStream {
    fn drop(&mut self) {
        self.queue.close();
    }
}
