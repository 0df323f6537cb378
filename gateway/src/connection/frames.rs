//! Splits a connection's bytes into frames.
//!
//! Invariant: beyond a first step, the buffer grows with the bytes that have arrived, not with what a size field
//! claims. Before login, that step is small. A large frame stays in the socket until there is memory for it, and a size
//! field alone reserves that only for a moment.

use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use chronik_telemetry::memory::{Held, Pool};
use futures::future::poll_immediate;
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

use super::End;
use super::transport::ReadHalf;
use crate::protocol::frame::{SIZE_PREFIX, frame_size};

/// Least buffer space for a read. Frames up to `RESERVE_MAX` get all the space that they need at once.
const READ_SIZE: usize = 16 * 1024;
const RESERVE_MAX: usize = 2 * 1024 * 1024;
/// Both sizes before login.
const LOGIN_READ_SIZE: usize = 1024;
/// Smaller frames never wait for memory, so heartbeats, metadata and fetches go on under any load.
const LARGE_BYTES: usize = 64 * 1024;
/// A frame of which so much has arrived gets all its space.
const BELIEVED_FROM_BYTES: usize = 1024 * 1024;
/// After this time, only the bytes that have arrived count.
const RESERVED_FOR: Duration = Duration::from_secs(1);
/// While other frames wait for memory, one that takes longer than this ends its connection.
const ARRIVAL_MAX: Duration = Duration::from_secs(30);

/// The memory of a large frame.
pub struct Room {
    pub held: Held,
    /// When the frame began to wait for it, if it had to.
    pub awaited_since: Option<Instant>,
    granted: Instant,
}

pub struct Frames {
    read: ReadHalf,
    buffer: BytesMut,
    limit: usize,
    reserve_max: usize,
    /// `None` before login.
    pool: Option<Pool>,
    room: Option<Room>,
}

impl Frames {
    pub fn before_login(read: ReadHalf, limit: usize) -> Self {
        Self {
            read,
            buffer: BytesMut::new(),
            limit,
            reserve_max: LOGIN_READ_SIZE,
            pool: None,
            room: None,
        }
    }

    pub fn after_login(self, limit: usize, pool: Pool) -> Self {
        Self {
            limit,
            reserve_max: RESERVE_MAX,
            pool: Some(pool),
            ..self
        }
    }

    pub async fn next(&mut self) -> Result<Bytes, End> {
        loop {
            let needed = match self.buffer.first_chunk::<SIZE_PREFIX>() {
                None => SIZE_PREFIX,
                Some(prefix) => {
                    let size = frame_size(*prefix, self.limit)?;
                    if self.buffer.len() >= size.saturating_add(SIZE_PREFIX) {
                        self.buffer.advance(SIZE_PREFIX);
                        return Ok(self.buffer.split_to(size).freeze());
                    }
                    size.saturating_add(SIZE_PREFIX)
                }
            };
            match &self.pool {
                Some(pool) if needed > LARGE_BYTES => self.read_large(pool.clone(), needed).await?,
                _ => self.read_more(needed).await?,
            }
        }
    }

    /// Has the current shard watch the socket.
    pub fn move_here(&self) {
        self.read.move_here();
    }

    /// Call this after each frame.
    pub fn take_room(&mut self) -> Option<Room> {
        self.room.take()
    }

    /// Reads at most once.
    async fn read_large(&mut self, pool: Pool, needed: usize) -> Result<(), End> {
        if self.room.is_none() {
            let (awaited_since, held) = match pool.try_take(needed) {
                Some(held) => (None, held),
                None => (Some(Instant::now()), pool.take(needed).await),
            };
            self.room = Some(Room {
                held,
                awaited_since,
                granted: Instant::now(),
            });
        }
        // The buffer ends with the frame. Bytes of the next one would keep all of it alive while that waits for memory.
        let size = if self.buffer.len() < BELIEVED_FROM_BYTES {
            needed.min(RESERVE_MAX)
        } else {
            needed
        };
        if self.buffer.capacity() < size {
            let arrived = std::mem::replace(&mut self.buffer, BytesMut::with_capacity(size));
            self.buffer.extend_from_slice(&arrived);
        }
        if let Ok(read) = timeout(RESERVED_FOR, self.read.read(&mut self.buffer, 1)).await
            && read? == 0
        {
            return Err(End::Eof);
        }
        if let Some(room) = &mut self.room
            && room.granted.elapsed() >= RESERVED_FOR
        {
            room.held.resize(self.buffer.len());
            if room.granted.elapsed() >= ARRIVAL_MAX && pool.has_waiters() {
                return Err(End::Idle);
            }
        }
        Ok(())
    }

    /// Whether the client has disconnected, and has sent nothing else before that.
    pub async fn is_abandoned(&mut self) -> bool {
        self.read.is_at_end(&mut self.buffer, READ_SIZE).await
    }

    /// Whether bytes of another frame have arrived.
    pub async fn has_more(&mut self) -> bool {
        // If the connection has ended, the next read reports that again.
        !self.buffer.is_empty()
            || matches!(
                poll_immediate(unconstrained(self.read_more(SIZE_PREFIX))).await,
                Some(Ok(()))
            )
    }

    /// Reads once.
    async fn read_more(&mut self, needed: usize) -> Result<(), End> {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        let (filled, least) = (self.buffer.len(), READ_SIZE.min(self.reserve_max));
        let wanted = (needed - filled).min(filled.max(self.reserve_max));
        // More room for the last bytes of a frame would move all of it.
        let room = if filled + wanted <= self.buffer.capacity() {
            wanted
        } else {
            wanted.max(least)
        };
        match self.read.read(&mut self.buffer, room).await? {
            0 => Err(End::Eof),
            _ => Ok(()),
        }
    }
}
