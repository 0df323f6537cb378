//! The streams of one kind to a broker, each on a connection of its own. Each cell of the `grid` has one for small
//! requests and one for bulk. They open at their first use, and close when they are idle.
//!
//! Invariants: all streams share one window, and end with the first one, which has announced the broker's shards. So
//! the grid never changes. The first stream stands in for any that is not open, so no request waits for a connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::grid::Grid;
use super::link::Peer;
use super::stream::{BrokerStream, Opened, Traffic};

/// A client that has this much under way, or has fetched this much at once, uses the streams for bulk.
pub const BULK_BYTES: usize = 128 * 1024;
const IDLE_TIME: Duration = Duration::from_secs(60);
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// What selects the stream of a request.
#[derive(Debug, Clone, Copy, Default)]
pub struct StreamKey {
    /// Of the client's connection.
    pub shard: usize,
    /// `None`: the broker's shards take turns.
    pub raft_group_id: Option<u64>,
    pub is_bulk: bool,
}

pub struct StreamBundle<T: Traffic> {
    peer: Arc<Peer>,
    /// For the small requests of cell 0.
    pub(super) first: Arc<BrokerStream<T>>,
    /// `None` for a broker of release 0.1, which expects one stream from each gateway.
    grid: Option<Grid>,
    /// For each cell: small, bulk.
    slots: Vec<[Mutex<Slot<T>>; 2]>,
    turn: AtomicUsize,
    ended: CancellationToken,
}

enum Slot<T: Traffic> {
    Closed,
    /// It is being opened, or has ended a moment ago.
    Pending,
    Open(Arc<BrokerStream<T>>),
}

/// Ends all streams of a bundle, and all waits for its window, when it is dropped.
pub(super) struct Ending<T: Traffic>(Arc<StreamBundle<T>>);

impl<T: Traffic> StreamBundle<T> {
    pub(super) fn new(
        peer: Arc<Peer>,
        first: Arc<BrokerStream<T>>,
        broker_shards: Option<usize>,
    ) -> Self {
        let grid = broker_shards.map(|count| Grid::new(peer.shards.count(), count));
        let slots = (0..grid.map_or(0, Grid::cell_count))
            .map(|_| [Slot::Closed, Slot::Closed].map(Mutex::new));
        StreamBundle {
            peer,
            first,
            grid,
            slots: slots.collect(),
            turn: AtomicUsize::new(0),
            ended: CancellationToken::new(),
        }
    }

    /// Counts the link as up, until the result is dropped.
    pub(super) fn begin(self: &Arc<Self>) -> Ending<T> {
        self.peer.metrics.broker_links_up.inc();
        Ending(self.clone())
    }

    /// The result may change from one call to the next. Requests that must keep their order use `find`.
    pub fn choose(self: &Arc<Self>, stream_key: StreamKey) -> Arc<BrokerStream<T>> {
        self.further(stream_key)
            .unwrap_or_else(|| self.first.clone())
    }

    /// The stream with this number, unless it has ended or belongs to another bundle.
    pub fn find(&self, number: u64) -> Option<Arc<BrokerStream<T>>> {
        if number == self.first.number() {
            return Some(self.first.clone());
        }
        self.slots
            .iter()
            .flatten()
            .find_map(|slot| match &*slot.lock() {
                Slot::Open(session) if session.number() == number => Some(session.clone()),
                _ => None,
            })
    }

    fn further(self: &Arc<Self>, stream_key: StreamKey) -> Option<Arc<BrokerStream<T>>> {
        let grid = self.grid?;
        let column = match stream_key.raft_group_id {
            Some(group) => grid.column_of(group),
            // A plain count could give each row the same column every time.
            None => grid.column_of(self.turn.fetch_add(1, Ordering::Relaxed) as u64),
        };
        let cell = grid.cell(stream_key.shard, column);
        if cell == 0 && !stream_key.is_bulk {
            return None;
        }
        match &mut *self.slots[cell][usize::from(stream_key.is_bulk)].lock() {
            Slot::Open(session) => return Some(session.clone()),
            Slot::Pending => return None,
            slot @ Slot::Closed => *slot = Slot::Pending,
        }
        let (own_shard, broker_shard) =
            grid.ends(cell, self.peer.broker_id.unsigned_abs() as usize);
        let keep = self.clone().keep(cell, stream_key.is_bulk, broker_shard);
        self.peer.shards.spawn(
            own_shard,
            self.ended.clone().run_until_cancelled_owned(keep),
        );
        None
    }

    /// Opens a stream, and serves it until it breaks or is idle.
    async fn keep(self: Arc<Self>, cell: usize, is_bulk: bool, broker_shard: usize) {
        let (peer, slot) = (&self.peer, &self.slots[cell][usize::from(is_bulk)]);
        let channel = peer
            .channel()
            .expect("the first stream has the same address");
        match Opened::<T>::open(peer, channel.to_shard(broker_shard)).await {
            Ok(opened) => {
                let mut reader = opened.start(peer, self.first.common.clone(), is_bulk);
                *slot.lock() = Slot::Open(reader.session.clone());
                tokio::select! {
                    () = reader.run() => *slot.lock() = Slot::Pending,
                    () = close_when_idle(slot) => {}
                }
            }
            Err(why) => debug!(
                broker_id = peer.broker_id,
                stream = T::NAME,
                why,
                "cannot open a further stream"
            ),
        }
        sleep(REOPEN_PAUSE).await;
        *slot.lock() = Slot::Closed;
    }
}

async fn close_when_idle<T: Traffic>(slot: &Mutex<Slot<T>>) {
    let mut before = None;
    loop {
        sleep(IDLE_TIME).await;
        if slot.lock().close_if_idle(&mut before) {
            return;
        }
    }
}

impl<T: Traffic> Slot<T> {
    /// Gives the session up if it was not used since the last call, which has set `before`.
    fn close_if_idle(&mut self, before: &mut Option<u64>) -> bool {
        // If only the slot and the reader have the session, no request can begin meanwhile.
        let now = match self {
            Slot::Open(session) if Arc::strong_count(session) == 2 => session.requests_if_idle(),
            _ => None,
        };
        let is_idle = std::mem::replace(before, now) == now && now.is_some();
        if is_idle {
            *self = Slot::Pending;
        }
        is_idle
    }
}

impl<T: Traffic> Drop for Ending<T> {
    fn drop(&mut self) {
        self.0.peer.metrics.broker_links_up.dec();
        self.0.ended.cancel();
        self.0.first.common.window.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader_router::ProduceTraffic;
    use crate::leader_router::tests::{link_to, router};
    use crate::testing::silent_broker;

    #[tokio::test]
    async fn a_stream_is_idle_only_if_nothing_holds_it() {
        let (address, router) = (silent_broker().await, router());
        let session: Arc<BrokerStream<ProduceTraffic>> = link_to(&router, address, 1).await;
        drop(router);
        while Arc::strong_count(&session) > 1 {
            tokio::task::yield_now().await;
        }
        // `session` stands for the reader.
        let (mut slot, request, mut before) = (Slot::Open(session.clone()), session.clone(), None);
        assert_eq!(
            [(); 2].map(|()| slot.close_if_idle(&mut before)),
            [false, false]
        );
        drop(request);
        assert_eq!(
            [(); 2].map(|()| slot.close_if_idle(&mut before)),
            [false, true]
        );
    }
}
