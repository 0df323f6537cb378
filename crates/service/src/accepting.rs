//! Accepts connections for the gRPC and HTTP ports, and bounds the memory of those that have not logged in or are idle.
//!
//! Invariant: a connection always gets the memory that it needs, and others are closed for it. Connections are grouped
//! by address and size, and the oldest of the group that takes most goes first. So a flood closes its own connections,
//! whether they are many or large.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use chronik_security::address::source_of;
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
pub struct Silent {
    places: Arc<Mutex<Places>>,
    /// Of the connections that are added through this clone.
    source: IpAddr,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    source: IpAddr,
    size_bytes: usize,
}

struct Places {
    next: u64,
    /// Each group from its oldest.
    taken: BTreeMap<Group, BTreeMap<u64, CancellationToken>>,
    /// The sum of the sizes.
    memory: Held,
}

/// Dropped when the connection must no longer be closed, or has ended.
pub struct Place {
    places: Arc<Mutex<Places>>,
    number: u64,
    group: Group,
}

impl Default for Silent {
    fn default() -> Self {
        Self::within(&Pool::new(SILENT_MAX * PLACE_BYTES))
    }
}

impl Silent {
    /// `pool` must have no other use.
    pub fn within(pool: &Pool) -> Self {
        let places = Places {
            next: 0,
            taken: BTreeMap::new(),
            memory: pool.count(0),
        };
        Self {
            places: Arc::new(Mutex::new(places)),
            source: Ipv6Addr::UNSPECIFIED.into(),
        }
    }

    /// A clone that adds the connections of this client.
    pub fn of(&self, client: IpAddr) -> Self {
        Self {
            places: self.places.clone(),
            source: source_of(client),
        }
    }

    /// `close` is cancelled if the connection has to make room.
    pub fn add(&self, close: &CancellationToken) -> Place {
        let mut places = self.places.lock();
        let number = places.next;
        places.next += 1;
        let group = Group {
            source: self.source,
            size_bytes: PLACE_BYTES,
        };
        places.insert(group, number, close.clone());
        Place {
            places: self.places.clone(),
            number,
            group,
        }
    }
}

impl Places {
    fn insert(&mut self, group: Group, number: u64, close: CancellationToken) {
        self.taken.entry(group).or_default().insert(number, close);
        self.memory.resize(self.memory.bytes() + group.size_bytes);
        while self.memory.bytes() > self.memory.pool().size_bytes()
            && let Some((largest, all)) = self.taken.iter().max_by_key(|&(group, all)| {
                (group.size_bytes * all.len(), Reverse(all.keys().next()))
            })
            && let Some(oldest) = all.keys().next()
            && let Some(close) = self.remove(*largest, *oldest)
        {
            close.cancel();
        }
    }

    /// `None` if the connection has lost its place.
    fn remove(&mut self, group: Group, number: u64) -> Option<CancellationToken> {
        let all = self.taken.get_mut(&group)?;
        let close = all.remove(&number)?;
        if all.is_empty() {
            self.taken.remove(&group);
        }
        self.memory.resize(self.memory.bytes() - group.size_bytes);
        Some(close)
    }
}

impl Place {
    /// Counts `bytes` on top of the least size from now on. Returns whether the size has changed.
    pub fn weigh(&mut self, bytes: usize) -> bool {
        let before = self.group;
        self.group.size_bytes = (1 + bytes / PLACE_BYTES) * PLACE_BYTES;
        if self.group != before {
            let mut places = self.places.lock();
            if let Some(close) = places.remove(before, self.number) {
                places.insert(self.group, self.number, close);
            }
        }
        self.group != before
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.lock().remove(self.group, self.number);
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

    #[test]
    fn a_flood_closes_no_connection_of_another_address() {
        let silent = Silent::within(&Pool::new(4 * PLACE_BYTES));
        let all = [1, 2, 2, 2, 2, 2, 3].map(|host| {
            let close = CancellationToken::new();
            (silent.of([192, 0, 2, host].into()).add(&close), close)
        });
        let kept = Vec::from_iter((0..all.len()).filter(|at| !all[*at].1.is_cancelled()));
        assert_eq!(kept, [0, 4, 5, 6]);
    }
}
