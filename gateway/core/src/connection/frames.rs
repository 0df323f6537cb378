//! Splits a connection's bytes into frames.
//!
//! Invariant: memory is counted for the bytes that have arrived, never for what a size field claims. Beyond a first
//! step, the buffer also grows with those bytes. Before login, that step is small. The rest of a large frame stays in
//! the socket until there is memory for it.

use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use chronik_service::accepting::{Place, Silent};
use futures::future::poll_immediate;
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::End;
use super::transport::ReadHalf;
use crate::memory::ranked_pool::{
    CHECK_INTERVAL, MemoryReservation, RankedPool, TRANSFER_MAX, Ticket,
};
use crate::protocol::frame::{SIZE_PREFIX, frame_size};

/// Least buffer space for a read.
const READ_SIZE: usize = 16 * 1024;
/// The same before login.
const LOGIN_READ_SIZE: usize = 1024;
/// Passwords and most tokens are smaller. Their connections are bounded by `limits.max-pending-logins` alone.
const LARGE_LOGIN_BYTES: usize = 4 * 1024;
/// Smaller frames never wait for memory, so heartbeats, metadata and fetches go on under any load.
const LARGE_BYTES: usize = 64 * 1024;
/// The buffer of a large frame has space for this many times what has arrived, so that it is seldom moved.
const SPACE_AHEAD: usize = 8;

/// The memory of a large frame.
pub struct Room {
    pub held: MemoryReservation,
    /// When the frame first had to wait in the socket.
    pub awaited_since: Option<Instant>,
    ticket: Ticket,
    /// How long the gateway has waited for the client.
    client_time: Duration,
}

pub struct Frames {
    read: ReadHalf,
    buffer: BytesMut,
    limit: usize,
    stage: Stage,
    room: Option<Room>,
}

/// Where large frames count.
enum Stage {
    BeforeLogin {
        all: Silent,
        close: CancellationToken,
        /// From the first large frame on.
        place: Option<Place>,
    },
    AfterLogin(RankedPool),
}

impl Frames {
    /// `close` is cancelled if the connection has to make room for others of `all`.
    pub fn before_login(
        read: ReadHalf,
        limit: usize,
        all: Silent,
        close: CancellationToken,
    ) -> Self {
        Self {
            read,
            buffer: BytesMut::new(),
            limit,
            stage: Stage::BeforeLogin {
                all,
                close,
                place: None,
            },
            room: None,
        }
    }

    pub fn after_login(self, limit: usize, pool: RankedPool) -> Self {
        Self {
            limit,
            stage: Stage::AfterLogin(pool),
            ..self
        }
    }

    pub async fn next(&mut self) -> Result<Bytes, End> {
        loop {
            if let Some(frame) = self.next_or_pause().await? {
                return Ok(frame);
            }
        }
    }

    /// Returns `None` once before it takes memory for a large frame.
    pub async fn next_or_pause(&mut self) -> Result<Option<Bytes>, End> {
        loop {
            let needed = match self.buffer.first_chunk::<SIZE_PREFIX>() {
                None => SIZE_PREFIX,
                Some(prefix) => {
                    let size = frame_size(*prefix, self.limit)?;
                    if self.buffer.len() >= size.saturating_add(SIZE_PREFIX) {
                        self.buffer.advance(SIZE_PREFIX);
                        return Ok(Some(self.buffer.split_to(size).freeze()));
                    }
                    size.saturating_add(SIZE_PREFIX)
                }
            };
            match &self.stage {
                Stage::AfterLogin(pool) if needed > LARGE_BYTES => {
                    let Some(room) = &mut self.room else {
                        self.room = Some(Room::new(pool));
                        return Ok(None);
                    };
                    room.read(&mut self.read, &mut self.buffer, needed).await?;
                }
                Stage::AfterLogin(_) => self.read_more(needed).await?,
                Stage::BeforeLogin { .. } => self.read_before_login(needed).await?,
            }
        }
    }

    /// Has the current shard watch the socket.
    pub fn move_here(&self) {
        self.read.move_here();
    }

    /// Notes that the large frame has waited in the socket from this time on.
    pub fn paused_since(&mut self, since: Instant) {
        if let Some(room) = &mut self.room {
            room.awaited_since = Some(since);
        }
    }

    /// Call this after each frame.
    pub fn take_room(&mut self) -> Option<Room> {
        self.room.take()
    }

    /// Reads once.
    async fn read_before_login(&mut self, needed: usize) -> Result<(), End> {
        self.read_more(needed).await?;
        if let Stage::BeforeLogin { all, close, place } = &mut self.stage
            && self.buffer.len() > LARGE_LOGIN_BYTES
        {
            let place = place.get_or_insert_with(|| all.add(close));
            place.weigh(self.buffer.capacity());
            // The connections that have lost their places to this one free their memory only when their tasks run.
            yield_now().await;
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
        let filled = self.buffer.len();
        let (least, most) = match self.stage {
            Stage::BeforeLogin { .. } => (LOGIN_READ_SIZE, filled.max(LOGIN_READ_SIZE)),
            Stage::AfterLogin(_) => (READ_SIZE, LARGE_BYTES),
        };
        let wanted = (needed - filled).min(most);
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

impl Room {
    fn new(pool: &RankedPool) -> Room {
        Room {
            held: pool.count(0),
            awaited_since: None,
            ticket: pool.ticket(),
            client_time: Duration::ZERO,
        }
    }

    /// Reads at most once. The buffer's free space is reserved only during the read, not while the socket is empty.
    async fn read(
        &mut self,
        socket: &mut ReadHalf,
        buffer: &mut BytesMut,
        needed: usize,
    ) -> Result<(), End> {
        // The buffer ends with the frame. Bytes of the next one would keep all of it alive while that waits for memory.
        let (filled, capacity) = (buffer.len(), buffer.capacity());
        let size = if filled >= capacity / 2 {
            needed.min(filled.saturating_mul(SPACE_AHEAD))
        } else {
            capacity
        };
        if !self.held.try_grow(size) {
            self.awaited_since.get_or_insert_with(Instant::now);
            self.held.grow(size, self.ticket).await;
        }
        if capacity < size {
            let arrived = std::mem::replace(buffer, BytesMut::with_capacity(size));
            buffer.extend_from_slice(&arrived);
        }
        let read = poll_immediate(socket.read(buffer, 1)).await;
        self.held.resize(buffer.len());
        match read.transpose()? {
            Some(0) => return Err(End::Eof),
            Some(_) => {}
            None => {
                // The socket wakes this task when it has bytes.
                let since = Instant::now();
                let _ = timeout(CHECK_INTERVAL, async { futures::pending!() }).await;
                self.client_time += since.elapsed();
            }
        }
        if self.client_time >= TRANSFER_MAX
            && buffer.len() < needed
            && self.held.pool().has_waiters()
        {
            return Err(End::Slow);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use chronik_tls::Stream;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::connection::transport::split;

    /// Reads the 11th byte of a frame of `size` bytes, whose client has taken `client_time` so far.
    async fn read_byte(size: usize, client_time: Duration, is_awaited: bool) -> Result<(), End> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        client.write_all(&[0]).await.unwrap();
        socket.readable().await.unwrap();
        let (mut read, _write) = split(Stream::Plain(socket));

        let (pool, mut buffer) = (RankedPool::new(1), BytesMut::zeroed(10));
        let (mut room, mut other) = (Room::new(&pool), pool.count(0));
        room.held.resize(buffer.len());
        room.client_time = client_time;
        let mut waiting = pin!(other.grow(1, pool.ticket()));
        if is_awaited {
            assert!(poll_immediate(&mut waiting).await.is_none());
        }
        room.read(&mut read, &mut buffer, size).await?;
        assert_eq!((buffer.len(), room.client_time), (11, client_time));
        if size > buffer.len() {
            // Only the time with an empty socket is the client's.
            let (outcome, sent) = tokio::join!(
                biased;
                room.read(&mut read, &mut buffer, size),
                client.write_all(&[0])
            );
            sent.unwrap();
            outcome?;
            assert!(room.client_time > client_time);
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_slow_sender_is_cut_only_while_its_frame_is_incomplete_and_others_wait() {
        let cut = read_byte(100, TRANSFER_MAX, true).await;
        assert!(matches!(cut, Err(End::Slow)), "{cut:?}");
        read_byte(100, TRANSFER_MAX / 2, true).await.unwrap();
        read_byte(100, TRANSFER_MAX, false).await.unwrap();
        read_byte(11, TRANSFER_MAX, true).await.unwrap();
    }
}
