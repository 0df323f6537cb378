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

use chronik_security::address::rate_limit_address;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::memory::{MemoryPool, PoolReservation};

/// The time that a new connection has for its TLS handshake and, with HTTP, the head of its first request.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many connections of the least size a port keeps by default.
pub const EVICTABLE_CONNECTIONS_MAX: usize = 1024;
/// The least size of a connection: its task and its first buffers. Sizes are multiples of it.
pub const SLOT_BYTES: usize = 16 * 1024;
/// Without free file descriptors, accepting fails again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(500);

/// Connections that may be closed to free memory for others. Clones share them.
#[derive(Clone)]
pub struct EvictableConnections {
    slots: Arc<Mutex<SlotTable>>,
    /// The source address of the connections that are added through this clone.
    source: IpAddr,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct AddressAndSize {
    source: IpAddr,
    size_bytes: usize,
}

struct SlotTable {
    next_number: u64,
    /// The connections of each group, oldest first.
    by_group: BTreeMap<AddressAndSize, BTreeMap<u64, CancellationToken>>,
    /// The sum of the sizes.
    memory: PoolReservation,
}

/// The slot of an evictable connection. It is dropped when the connection must no longer be closed, or has ended.
pub struct ConnectionSlot {
    slots: Arc<Mutex<SlotTable>>,
    number: u64,
    group: AddressAndSize,
}

impl Default for EvictableConnections {
    fn default() -> Self {
        Self::with_pool(&MemoryPool::new(EVICTABLE_CONNECTIONS_MAX * SLOT_BYTES))
    }
}

impl EvictableConnections {
    /// `pool` must have no other use.
    pub fn with_pool(pool: &MemoryPool) -> Self {
        let slots = SlotTable {
            next_number: 0,
            by_group: BTreeMap::new(),
            memory: pool.force_reserve(0),
        };
        Self {
            slots: Arc::new(Mutex::new(slots)),
            source: Ipv6Addr::UNSPECIFIED.into(),
        }
    }

    /// A clone that adds the connections of this client.
    pub fn for_client(&self, client: IpAddr) -> Self {
        Self {
            slots: self.slots.clone(),
            source: rate_limit_address(client),
        }
    }

    /// `close` is cancelled if the connection is evicted.
    pub fn add(&self, close: &CancellationToken) -> ConnectionSlot {
        let mut slots = self.slots.lock();
        let number = slots.next_number;
        slots.next_number += 1;
        let group = AddressAndSize {
            source: self.source,
            size_bytes: SLOT_BYTES,
        };
        slots.insert(group, number, close.clone());
        ConnectionSlot {
            slots: self.slots.clone(),
            number,
            group,
        }
    }
}

impl SlotTable {
    fn insert(&mut self, group: AddressAndSize, number: u64, close: CancellationToken) {
        self.by_group
            .entry(group)
            .or_default()
            .insert(number, close);
        self.memory.resize(self.memory.bytes() + group.size_bytes);
        while self.memory.bytes() > self.memory.pool().size_bytes()
            && let Some((largest, all)) = self.by_group.iter().max_by_key(|&(group, all)| {
                (group.size_bytes * all.len(), Reverse(all.keys().next()))
            })
            && let Some(oldest) = all.keys().next()
            && let Some(close) = self.remove(*largest, *oldest)
        {
            close.cancel();
        }
    }

    /// Returns `None` if the connection has been evicted.
    fn remove(&mut self, group: AddressAndSize, number: u64) -> Option<CancellationToken> {
        let all = self.by_group.get_mut(&group)?;
        let close = all.remove(&number)?;
        if all.is_empty() {
            self.by_group.remove(&group);
        }
        self.memory.resize(self.memory.bytes() - group.size_bytes);
        Some(close)
    }
}

impl ConnectionSlot {
    /// Sets the size to `SLOT_BYTES` plus `bytes`, rounded down to whole slots. That may evict connections, including
    /// this one. Returns whether the size has changed.
    pub fn resize_and_evict(&mut self, bytes: usize) -> bool {
        let before = self.group;
        self.group.size_bytes = (1 + bytes / SLOT_BYTES) * SLOT_BYTES;
        if self.group != before {
            let mut slots = self.slots.lock();
            if let Some(close) = slots.remove(before, self.number) {
                slots.insert(self.group, self.number, close);
            }
        }
        self.group != before
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.lock().remove(self.group, self.number);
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
        let pool = MemoryPool::new(10 * SLOT_BYTES);
        let silent = EvictableConnections::with_pool(&pool);
        let all = Vec::from_iter(sizes.iter().map(|size| {
            let close = CancellationToken::new();
            let mut slot = silent.add(&close);
            slot.resize_and_evict((size - 1) * SLOT_BYTES);
            assert!(pool.used_bytes() <= pool.size_bytes());
            (close, slot)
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
        let silent = EvictableConnections::with_pool(&MemoryPool::new(4 * SLOT_BYTES));
        let all = [1, 2, 2, 2, 2, 2, 3].map(|host| {
            let close = CancellationToken::new();
            (
                silent.for_client([192, 0, 2, host].into()).add(&close),
                close,
            )
        });
        let kept = Vec::from_iter((0..all.len()).filter(|at| !all[*at].1.is_cancelled()));
        assert_eq!(kept, [0, 4, 5, 6]);
    }
}
