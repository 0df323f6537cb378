//! Accepts connections for the gRPC and HTTP ports, and bounds the memory of those that have not logged in or are idle.
//!
//! Invariant: a connection always gets the memory that it needs, and others are closed for it. Of the connections of
//! the size that takes most in total, the oldest goes first. So a flood closes its own kind, whether its connections
//! are many or large.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::memory::{Held, Pool};

/// The time that a new connection has for its TLS handshake and, with HTTP, the head of its first request.
pub const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// How many connections of the least size a port keeps by default.
pub const SILENT_MAX: usize = 1024;
/// The least size of a connection: its task and its first buffers. Sizes are multiples of it.
pub const PLACE_BYTES: usize = 16 * 1024;
/// Without free file descriptors, accepting fails again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(500);

/// Connections that may be closed to make room. Clones share them.
#[derive(Clone)]
pub struct Silent(Arc<Mutex<Places>>);

struct Places {
    next: u64,
    /// By size, and then from the oldest.
    taken: BTreeMap<usize, BTreeMap<u64, CancellationToken>>,
    /// The sum of the sizes.
    memory: Held,
}

/// Dropped when the connection must no longer be closed, or has ended.
pub struct Place {
    silent: Silent,
    number: u64,
    size_bytes: usize,
}

impl Default for Silent {
    fn default() -> Self {
        Self::within(&Pool::new(SILENT_MAX * PLACE_BYTES))
    }
}

impl Silent {
    /// `pool` must have no other use.
    pub fn within(pool: &Pool) -> Self {
        Self(Arc::new(Mutex::new(Places {
            next: 0,
            taken: BTreeMap::new(),
            memory: pool.count(0),
        })))
    }

    /// `close` is cancelled if the connection has to make room.
    pub fn add(&self, close: &CancellationToken) -> Place {
        let mut places = self.0.lock();
        let number = places.next;
        places.next += 1;
        let place = Place {
            silent: self.clone(),
            number,
            size_bytes: PLACE_BYTES,
        };
        places.insert(place.size_bytes, number, close.clone());
        place
    }
}

impl Places {
    fn insert(&mut self, size_bytes: usize, number: u64, close: CancellationToken) {
        let of_size = self.taken.entry(size_bytes).or_default();
        of_size.insert(number, close);
        self.memory.resize(self.memory.bytes() + size_bytes);
        while self.memory.bytes() > self.memory.pool().size_bytes()
            && let Some((size, all)) = self
                .taken
                .iter()
                .max_by_key(|(size, all)| *size * all.len())
            && let Some(oldest) = all.keys().next()
            && let Some(close) = self.remove(*size, *oldest)
        {
            close.cancel();
        }
    }

    /// `None` if the connection has lost its place.
    fn remove(&mut self, size_bytes: usize, number: u64) -> Option<CancellationToken> {
        let of_size = self.taken.get_mut(&size_bytes)?;
        let close = of_size.remove(&number)?;
        if of_size.is_empty() {
            self.taken.remove(&size_bytes);
        }
        self.memory.resize(self.memory.bytes() - size_bytes);
        Some(close)
    }
}

impl Place {
    /// Counts `bytes` on top of the least size from now on. Returns whether the size has changed.
    pub fn weigh(&mut self, bytes: usize) -> bool {
        let size_bytes = (1 + bytes / PLACE_BYTES) * PLACE_BYTES;
        let before = std::mem::replace(&mut self.size_bytes, size_bytes);
        if size_bytes != before {
            let mut places = self.silent.0.lock();
            if let Some(close) = places.remove(before, self.number) {
                places.insert(size_bytes, self.number, close);
            }
        }
        size_bytes != before
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.silent.0.lock().remove(self.size_bytes, self.number);
    }
}

/// The next connection, and its peer. An IPv4 peer of an IPv6 socket gets its IPv4 address.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((socket, peer)) => {
                // This fails only if the peer has closed already, which the first read shows too.
                let _ = socket.set_nodelay(true);
                return (
                    socket,
                    SocketAddr::new(peer.ip().to_canonical(), peer.port()),
                );
            }
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(error) => {
                warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of the connections of these sizes stay open, if there is room for ten of the least.
    fn kept(sizes: &[usize]) -> Vec<usize> {
        let pool = Pool::new(10 * PLACE_BYTES);
        let silent = Silent::within(&pool);
        let all = Vec::from_iter(sizes.iter().map(|size| {
            let close = CancellationToken::new();
            let mut place = silent.add(&close);
            place.weigh((size - 1) * PLACE_BYTES);
            assert!(pool.used_bytes() <= pool.size_bytes());
            (close, place)
        }));
        let kept = Vec::from_iter((0..sizes.len()).filter(|at| !all[*at].0.is_cancelled()));
        drop(all);
        assert_eq!(pool.used_bytes(), 0);
        kept
    }

    #[test]
    fn a_flood_closes_the_oldest_connections_of_its_own_size() {
        assert_eq!(kept(&[1, 4, 4, 4, 4, 4]), [0, 4, 5]);
        assert_eq!(kept(&[4, 1, 1, 1, 1, 1, 1, 1, 1]), [0, 3, 4, 5, 6, 7, 8]);
        assert_eq!(kept(&[1, 11]), [0]);
    }
}
