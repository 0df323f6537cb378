//! The streams of one kind to a broker, each on a connection of its own. Each cell of the `grid` has one for small
//! requests and one for bulk. They open at their first use, and close when they are idle.
//!
//! Invariants: all streams share one window, and end with the first one, which has announced the broker's shards. So
//! the grid never changes. The first stream stands in for any that is not open, so no request waits for a connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chronik_service::wake_filter::WakeFiltered;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::grid::StreamGrid;
use super::link::BrokerStreamTarget;
use super::stream::{BrokerStream, OpenedStream, StreamProtocol};

/// A client that has this much in flight, or has fetched this much at once, uses the streams for bulk.
pub const BULK_BYTES: usize = 128 * 1024;
const IDLE_TIME: Duration = Duration::from_secs(60);
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// What selects the stream of a request.
#[derive(Debug, Clone, Copy, Default)]
pub struct StreamKey {
    /// The shard of the client's connection.
    pub shard: usize,
    /// With `None`, the broker's shards take turns.
    pub raft_group_id: Option<u64>,
    pub is_bulk: bool,
}

pub struct StreamBundle<T: StreamProtocol> {
    peer: Arc<BrokerStreamTarget>,
    /// The stream for the small requests of cell 0.
    pub(super) first: Arc<BrokerStream<T>>,
    grid: StreamGrid,
    /// For each cell: small, bulk.
    slots: Vec<[Mutex<StreamSlot<T>>; 2]>,
    round_robin: AtomicUsize,
    ended: CancellationToken,
}

enum StreamSlot<T: StreamProtocol> {
    Closed,
    /// It is being opened, or has ended a moment ago.
    Pending,
    Open(Arc<BrokerStream<T>>),
}

/// Ends all streams of a bundle, and all waits for its window, when it is dropped.
pub(super) struct BundleGuard<T: StreamProtocol>(Arc<StreamBundle<T>>);

impl<T: StreamProtocol> StreamBundle<T> {
    pub(super) fn new(
        peer: Arc<BrokerStreamTarget>,
        first: Arc<BrokerStream<T>>,
        broker_shards: usize,
    ) -> Self {
        let grid = StreamGrid::new(peer.shards.count(), broker_shards);
        let slots = (0..grid.cell_count())
            .map(|_| [StreamSlot::Closed, StreamSlot::Closed].map(Mutex::new));
        StreamBundle {
            peer,
            first,
            grid,
            slots: slots.collect(),
            round_robin: AtomicUsize::new(0),
            ended: CancellationToken::new(),
        }
    }

    /// Counts the link as up, until the result is dropped.
    pub(super) fn mark_link_up(self: &Arc<Self>) -> BundleGuard<T> {
        if T::CARRIES_RECORDS {
            self.peer.metrics.broker_links_up.inc();
        }
        BundleGuard(self.clone())
    }

    /// The result may change from one call to the next. Requests that must keep their order use `find_stream`.
    pub fn choose_stream(self: &Arc<Self>, stream_key: StreamKey) -> Arc<BrokerStream<T>> {
        self.additional_stream(stream_key)
            .unwrap_or_else(|| self.first.clone())
    }

    /// The stream with this number, unless it has ended or belongs to another bundle.
    pub fn find_stream(&self, number: u64) -> Option<Arc<BrokerStream<T>>> {
        if number == self.first.number() {
            return Some(self.first.clone());
        }
        self.slots
            .iter()
            .flatten()
            .find_map(|slot| match &*slot.lock() {
                StreamSlot::Open(stream) if stream.number() == number => Some(stream.clone()),
                _ => None,
            })
    }

    fn additional_stream(self: &Arc<Self>, stream_key: StreamKey) -> Option<Arc<BrokerStream<T>>> {
        let grid = self.grid;
        let column = match stream_key.raft_group_id {
            Some(group) => grid.column_for_raft_group(group),
            // A plain count could give each row the same column every time.
            None => {
                grid.column_for_raft_group(self.round_robin.fetch_add(1, Ordering::Relaxed) as u64)
            }
        };
        let cell = grid.cell(stream_key.shard, column);
        if cell == 0 && !stream_key.is_bulk {
            return None;
        }
        match &mut *self.slots[cell][usize::from(stream_key.is_bulk)].lock() {
            StreamSlot::Open(stream) => return Some(stream.clone()),
            StreamSlot::Pending => return None,
            slot @ StreamSlot::Closed => *slot = StreamSlot::Pending,
        }
        let (own_shard, broker_shard) =
            grid.shards_of_cell(cell, self.peer.broker_id.unsigned_abs() as usize);
        let task = self
            .clone()
            .run_stream(cell, stream_key.is_bulk, broker_shard);
        let ended = WakeFiltered::new(Box::pin(self.ended.clone().cancelled_owned()));
        self.peer.shards.spawn(own_shard, async move {
            tokio::select! {
                biased;
                () = ended => {}
                () = task => {}
            }
        });
        None
    }

    /// Opens a stream, and serves it until it breaks or is idle.
    async fn run_stream(self: Arc<Self>, cell: usize, is_bulk: bool, broker_shard: usize) {
        let (peer, slot) = (&self.peer, &self.slots[cell][usize::from(is_bulk)]);
        let channel = peer
            .new_channel()
            .expect("the first stream has the same address");
        match OpenedStream::<T>::open(peer, channel.pin_to_shard(broker_shard)).await {
            Ok(opened) => {
                let mut reader = opened.start(peer, self.first.shared.clone(), is_bulk);
                *slot.lock() = StreamSlot::Open(reader.stream.clone());
                tokio::select! {
                    biased;
                    () = WakeFiltered::new(Box::pin(close_when_idle(slot))) => {}
                    () = reader.run() => *slot.lock() = StreamSlot::Pending,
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
        *slot.lock() = StreamSlot::Closed;
    }
}

async fn close_when_idle<T: StreamProtocol>(slot: &Mutex<StreamSlot<T>>) {
    let mut before = None;
    loop {
        sleep(IDLE_TIME).await;
        if slot.lock().close_if_idle(&mut before) {
            return;
        }
    }
}

impl<T: StreamProtocol> StreamSlot<T> {
    /// Closes the stream if it was not used since the last call, which has set `before`.
    fn close_if_idle(&mut self, before: &mut Option<u64>) -> bool {
        // If only the slot and the reader have the stream, no request can begin meanwhile.
        let now = match self {
            StreamSlot::Open(stream) if Arc::strong_count(stream) == 2 => {
                stream.request_count_if_idle()
            }
            _ => None,
        };
        let is_idle = std::mem::replace(before, now) == now && now.is_some();
        if is_idle {
            *self = StreamSlot::Pending;
        }
        is_idle
    }
}

impl<T: StreamProtocol> Drop for BundleGuard<T> {
    fn drop(&mut self) {
        if T::CARRIES_RECORDS {
            self.0.peer.metrics.broker_links_up.dec();
        }
        self.0.ended.cancel();
        self.0.first.shared.window.close();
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
        let stream: Arc<BrokerStream<ProduceTraffic>> = link_to(&router, address, 1).await;
        drop(router);
        while Arc::strong_count(&stream) > 1 {
            tokio::task::yield_now().await;
        }
        // `stream` stands for the reader.
        let (mut slot, request, mut before) =
            (StreamSlot::Open(stream.clone()), stream.clone(), None);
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
