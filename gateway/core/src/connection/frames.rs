//! Splits a connection's bytes into frames.
//!
//! Invariant: memory is counted for the bytes that have arrived, never for what a size field claims. Beyond a first
//! step, the buffer also grows with those bytes. Before login, that step is small. The rest of a large frame stays in
//! the socket until there is memory for it.

use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use chronik_service::accepting::{ConnectionSlot, EvictableConnections};
use futures::future::poll_immediate;
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::DisconnectReason;
use super::transport::ReadHalf;
use crate::memory::ranked_pool::{
    CHECK_INTERVAL, MemoryReservation, QueueTicket, RankedPool, TRANSFER_TIME_MAX,
};
use crate::protocol::frame::{SIZE_PREFIX, frame_size};

/// Least buffer space for a read.
const READ_SIZE: usize = 16 * 1024;
/// The same before login.
const LOGIN_READ_SIZE: usize = 1024;
/// Passwords and most tokens are smaller. Their connections are bounded by `limits.max-pending-logins` alone.
const LARGE_LOGIN_BYTES: usize = 4 * 1024;
/// Smaller frames never wait for memory, so heartbeats, metadata and fetches go on under any load.
const LARGE_FRAME_BYTES: usize = 64 * 1024;
/// The buffer of a large frame has space for this many times what has arrived, so that it is seldom moved.
const BUFFER_GROWTH_FACTOR: usize = 8;

/// The memory of a large frame.
pub struct LargeFrameMemory {
    pub reservation: MemoryReservation,
    /// When the frame first had to wait in the socket.
    pub waiting_since: Option<Instant>,
    ticket: QueueTicket,
    /// How long the gateway has waited for the client.
    client_wait_time: Duration,
}

pub struct RequestFrameReader {
    read: ReadHalf,
    buffer: BytesMut,
    limit: usize,
    stage: LoginStage,
    large_frame: Option<LargeFrameMemory>,
}

/// Where the memory of large frames is counted.
enum LoginStage {
    BeforeLogin {
        registry: EvictableConnections,
        close: CancellationToken,
        /// Set at the first large frame.
        slot: Option<ConnectionSlot>,
    },
    AfterLogin(RankedPool),
}

impl RequestFrameReader {
    /// `close` is cancelled if the connection has to free its memory for other connections in `registry`.
    pub fn before_login(
        read: ReadHalf,
        limit: usize,
        registry: EvictableConnections,
        close: CancellationToken,
    ) -> Self {
        Self {
            read,
            buffer: BytesMut::new(),
            limit,
            stage: LoginStage::BeforeLogin {
                registry,
                close,
                slot: None,
            },
            large_frame: None,
        }
    }

    pub fn after_login(self, limit: usize, pool: RankedPool) -> Self {
        Self {
            limit,
            stage: LoginStage::AfterLogin(pool),
            ..self
        }
    }

    pub async fn next(&mut self) -> Result<Bytes, DisconnectReason> {
        loop {
            if let Some(frame) = self.next_or_pause().await? {
                return Ok(frame);
            }
        }
    }

    /// Returns `None` once before it takes memory for a large frame.
    pub async fn next_or_pause(&mut self) -> Result<Option<Bytes>, DisconnectReason> {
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
                LoginStage::AfterLogin(pool) if needed > LARGE_FRAME_BYTES => {
                    let Some(large_frame) = &mut self.large_frame else {
                        self.large_frame = Some(LargeFrameMemory::new(pool));
                        return Ok(None);
                    };
                    large_frame
                        .read(&mut self.read, &mut self.buffer, needed)
                        .await?;
                }
                LoginStage::AfterLogin(_) => self.read_more(needed).await?,
                LoginStage::BeforeLogin { .. } => self.read_before_login(needed).await?,
            }
        }
    }

    /// Registers the socket with the current shard.
    pub fn move_to_current_shard(&self) {
        self.read.move_to_current_shard();
    }

    /// Notes that the large frame has waited in the socket from this time on.
    pub fn set_waiting_since(&mut self, since: Instant) {
        if let Some(large_frame) = &mut self.large_frame {
            large_frame.waiting_since = Some(since);
        }
    }

    /// Call this after each frame.
    pub fn take_frame_memory(&mut self) -> Option<LargeFrameMemory> {
        self.large_frame.take()
    }

    /// Reads once.
    async fn read_before_login(&mut self, needed: usize) -> Result<(), DisconnectReason> {
        self.read_more(needed).await?;
        if let LoginStage::BeforeLogin {
            registry,
            close,
            slot,
        } = &mut self.stage
            && self.buffer.len() > LARGE_LOGIN_BYTES
        {
            let slot = slot.get_or_insert_with(|| registry.add(close));
            slot.resize_and_evict(self.buffer.capacity());
            // The connections that this one has evicted free their memory only when their tasks run.
            yield_now().await;
        }
        Ok(())
    }

    /// Whether the client has disconnected, and has sent nothing else before that.
    pub async fn has_client_disconnected(&mut self) -> bool {
        self.read.check_for_eof(&mut self.buffer, READ_SIZE).await
    }

    /// Whether bytes of another frame have arrived.
    pub async fn has_pending_bytes(&mut self) -> bool {
        // If the connection has ended, the next read reports that again.
        !self.buffer.is_empty()
            || matches!(
                poll_immediate(unconstrained(self.read_more(SIZE_PREFIX))).await,
                Some(Ok(()))
            )
    }

    /// Reads once.
    async fn read_more(&mut self, needed: usize) -> Result<(), DisconnectReason> {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
        let filled = self.buffer.len();
        let (least, most) = match self.stage {
            LoginStage::BeforeLogin { .. } => (LOGIN_READ_SIZE, filled.max(LOGIN_READ_SIZE)),
            LoginStage::AfterLogin(_) => (READ_SIZE, LARGE_FRAME_BYTES),
        };
        let missing = (needed - filled).min(most);
        // Reserving more space for the last bytes of a frame would move all of it.
        let read_size = if filled + missing <= self.buffer.capacity() {
            missing
        } else {
            missing.max(least)
        };
        match self.read.read(&mut self.buffer, read_size).await? {
            0 => Err(DisconnectReason::Eof),
            _ => Ok(()),
        }
    }
}

impl LargeFrameMemory {
    fn new(pool: &RankedPool) -> LargeFrameMemory {
        LargeFrameMemory {
            reservation: pool.force_reserve(0),
            waiting_since: None,
            ticket: pool.next_ticket(),
            client_wait_time: Duration::ZERO,
        }
    }

    /// Reads at most once. The buffer's free space is reserved only during the read, not while the socket is empty.
    async fn read(
        &mut self,
        socket: &mut ReadHalf,
        buffer: &mut BytesMut,
        needed: usize,
    ) -> Result<(), DisconnectReason> {
        // The buffer ends with the frame. Bytes of the next one would keep all of it alive while that waits for memory.
        let (filled, capacity) = (buffer.len(), buffer.capacity());
        let size = if filled >= capacity / 2 {
            needed.min(filled.saturating_mul(BUFFER_GROWTH_FACTOR))
        } else {
            capacity
        };
        if !self.reservation.try_grow(size) {
            self.waiting_since.get_or_insert_with(Instant::now);
            self.reservation.grow(size, self.ticket).await;
        }
        if capacity < size {
            let arrived = std::mem::replace(buffer, BytesMut::with_capacity(size));
            buffer.extend_from_slice(&arrived);
        }
        let read = poll_immediate(socket.read(buffer, 1)).await;
        self.reservation.resize(buffer.len());
        match read.transpose()? {
            Some(0) => return Err(DisconnectReason::Eof),
            Some(_) => {}
            None => {
                // The socket wakes this task when it has bytes.
                let since = Instant::now();
                let _ = timeout(CHECK_INTERVAL, async { futures::pending!() }).await;
                self.client_wait_time += since.elapsed();
            }
        }
        if self.client_wait_time >= TRANSFER_TIME_MAX
            && buffer.len() < needed
            && self.reservation.pool().has_waiters()
        {
            return Err(DisconnectReason::SlowClient);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use chronik_tls::MaybeTlsStream;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::connection::transport::split;

    /// Reads the 11th byte of a frame of `size` bytes, whose client has taken `client_time` so far.
    async fn read_byte(
        size: usize,
        client_time: Duration,
        is_awaited: bool,
    ) -> Result<(), DisconnectReason> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        client.write_all(&[0]).await.unwrap();
        socket.readable().await.unwrap();
        let (mut read, _write) = split(MaybeTlsStream::Plain(socket));

        let (pool, mut buffer) = (RankedPool::new(1), BytesMut::zeroed(10));
        let (mut room, mut other) = (LargeFrameMemory::new(&pool), pool.force_reserve(0));
        room.reservation.resize(buffer.len());
        room.client_wait_time = client_time;
        let mut waiting = pin!(other.grow(1, pool.next_ticket()));
        if is_awaited {
            assert!(poll_immediate(&mut waiting).await.is_none());
        }
        room.read(&mut read, &mut buffer, size).await?;
        assert_eq!((buffer.len(), room.client_wait_time), (11, client_time));
        if size > buffer.len() {
            // Only the time with an empty socket is the client's.
            let (outcome, sent) = tokio::join!(
                biased;
                room.read(&mut read, &mut buffer, size),
                client.write_all(&[0])
            );
            sent.unwrap();
            outcome?;
            assert!(room.client_wait_time > client_time);
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_slow_sender_is_cut_only_while_its_frame_is_incomplete_and_others_wait() {
        let cut = read_byte(100, TRANSFER_TIME_MAX, true).await;
        assert!(matches!(cut, Err(DisconnectReason::SlowClient)), "{cut:?}");
        read_byte(100, TRANSFER_TIME_MAX / 2, true).await.unwrap();
        read_byte(100, TRANSFER_TIME_MAX, false).await.unwrap();
        read_byte(11, TRANSFER_TIME_MAX, true).await.unwrap();
    }
}
