//! Decodes a large gRPC message from the HTTP/2 frames in which it arrived, without a copy.
//!
//! tonic copies every frame into a buffer of its own. So the body keeps the frames of a large message, and gives tonic
//! an empty message instead. tonic decodes that in the same poll, and the codec then takes the frames. A byte field
//! that lies within one frame becomes a slice of it, and `splice` sends large fields that way.
//!
//! Invariant: the caller receives the same messages and errors as without this module, except that the only size limit
//! is `MESSAGE_SIZE_MAX`.

use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;

use crate::{MESSAGE_PREFIX_SIZE, MESSAGE_SIZE_MAX};

/// For smaller messages, the copy costs less than keeping their frames.
const LARGE_BYTES: usize = 16 * 1024;
/// Smaller frames are copied, so that a message in tiny frames takes no more memory than its size.
const KEPT_BYTES_MIN: usize = 4 * 1024;
const EMPTY_MESSAGE: &[u8] = &[0; MESSAGE_PREFIX_SIZE];

thread_local! {
    /// The large message, on its way from the body to the codec.
    static GATHERED: Cell<Option<MessagePieces>> = const { Cell::new(None) };
}

/// Wraps the body of an incoming request or response. It must be decoded with this crate's codec.
pub fn gather(body: Body) -> Body {
    Body::new(GatherBody {
        body,
        rest: Bytes::new(),
        state: GatherState::Small { left: 0 },
    })
}

/// The large message that an empty one stands for, if any.
pub(crate) fn take_gathered() -> Option<MessagePieces> {
    GATHERED.take()
}

struct GatherBody {
    body: Body,
    /// What is left of the last frame.
    rest: Bytes,
    state: GatherState,
}

/// `left` is the number of bytes up to the next message.
enum GatherState {
    Small {
        left: usize,
    },
    Large {
        left: usize,
        pieces: MessagePieces,
        /// The small frames that follow `pieces`.
        copied: BytesMut,
    },
}

impl GatherBody {
    /// The next bytes for tonic. `None` if that takes another frame.
    fn next_bytes(&mut self) -> Option<Bytes> {
        match &mut self.state {
            GatherState::Small { left } => {
                let mut end = *left;
                while let Some((size, false)) = peek_message_prefix(&self.rest, end) {
                    end += MESSAGE_PREFIX_SIZE + size;
                }
                let count = end.min(self.rest.len());
                if end > 0 {
                    *left = end - count;
                    return (count > 0).then(|| self.rest.split_to(count));
                }
                let (left, _) = peek_message_prefix(&self.rest, 0)?;
                self.rest.advance(MESSAGE_PREFIX_SIZE);
                self.state = GatherState::Large {
                    left,
                    pieces: MessagePieces::default(),
                    copied: BytesMut::new(),
                };
                self.next_bytes()
            }
            GatherState::Large {
                left,
                pieces,
                copied,
            } => {
                let count = self.rest.len().min(*left);
                *left -= count;
                let piece = self.rest.split_to(count);
                if count < KEPT_BYTES_MIN {
                    copied.extend_from_slice(&piece);
                } else {
                    pieces.push(copied.split().freeze());
                    pieces.push(piece);
                }
                if *left > 0 {
                    return None;
                }
                pieces.push(copied.split().freeze());
                GATHERED.set(Some(std::mem::take(pieces)));
                self.state = GatherState::Small { left: 0 };
                Some(Bytes::from_static(EMPTY_MESSAGE))
            }
        }
    }

    fn has_buffered_bytes(&self) -> bool {
        !self.rest.is_empty() || matches!(self.state, GatherState::Large { .. })
    }
}

/// The size of the message whose prefix is at `at`, and whether it is gathered. tonic has to see one that is compressed
/// or too large, to reject it.
fn peek_message_prefix(bytes: &[u8], at: usize) -> Option<(usize, bool)> {
    let [compression, size @ ..] = *bytes.get(at..)?.first_chunk::<MESSAGE_PREFIX_SIZE>()?;
    let size = u32::from_be_bytes(size) as usize;
    Some((
        size,
        compression == 0 && (LARGE_BYTES..=MESSAGE_SIZE_MAX).contains(&size),
    ))
}

impl http_body::Body for GatherBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            if let Some(bytes) = this.next_bytes() {
                return Poll::Ready(Some(Ok(Frame::data(bytes))));
            }
            match ready!(Pin::new(&mut this.body).poll_frame(context)?).map(Frame::into_data) {
                Some(Ok(data)) if this.rest.is_empty() => this.rest = data,
                // The last frame ended within a prefix.
                Some(Ok(data)) => this.rest = [&this.rest[..], &data].concat().into(),
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => {
                    let cut = || Err(Status::internal("the stream ends within a message"));
                    return Poll::Ready(this.has_buffered_bytes().then(cut));
                }
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        !self.has_buffered_bytes() && self.body.is_end_stream()
    }
}

/// The bytes of one message.
#[derive(Default)]
pub(crate) struct MessagePieces {
    /// Empty only at the end of the message.
    first: Bytes,
    later: VecDeque<Bytes>,
    later_bytes: usize,
}

impl MessagePieces {
    fn push(&mut self, piece: Bytes) {
        if self.first.is_empty() {
            self.first = piece;
        } else if !piece.is_empty() {
            self.later_bytes += piece.len();
            self.later.push_back(piece);
        }
    }

    /// Out of line, so that the usual case is inlined where a number is decoded.
    #[cold]
    fn advance_over_pieces(&mut self, mut count: usize) {
        while self.first.len() <= count && self.later_bytes > 0 {
            count -= self.pop().len();
        }
        self.first.advance(count);
    }

    fn pop(&mut self) -> Bytes {
        let next = self.later.pop_front().unwrap_or_default();
        self.later_bytes -= next.len();
        std::mem::replace(&mut self.first, next)
    }
}

impl From<Bytes> for MessagePieces {
    fn from(first: Bytes) -> Self {
        MessagePieces {
            first,
            ..MessagePieces::default()
        }
    }
}

impl Buf for MessagePieces {
    #[inline]
    fn remaining(&self) -> usize {
        self.first.len() + self.later_bytes
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        &self.first
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        if self.later_bytes == 0 || count < self.first.len() {
            self.first.advance(count);
        } else {
            self.advance_over_pieces(count);
        }
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        match count.cmp(&self.first.len()) {
            Ordering::Less => self.first.split_to(count),
            Ordering::Equal => self.pop(),
            Ordering::Greater => {
                let mut field = BytesMut::with_capacity(count);
                field.put(self.take(count));
                field.freeze()
            }
        }
    }
}
