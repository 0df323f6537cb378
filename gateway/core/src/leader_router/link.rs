//! Keeps the first stream of one kind to a broker open, and with it a `StreamBundle`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_client::rpc::{self, InvalidAddress, OwnCluster, ServiceChannel};
use chronik_service::shards::ShardRuntimes;
use chronik_service::wake_filter::WakeFiltered;
use chronik_types::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use uuid::Uuid;

use super::bundle::{StreamBundle, StreamKey};
use super::stream::{OpenedStream, PendingResponse, StreamProtocol};
use crate::error::CallError;
use crate::metrics::Metrics;

/// Longest wait of a request for a stream that is being opened.
const OPENING_WAIT: Duration = Duration::from_millis(500);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// What it takes to open streams to one broker.
pub struct BrokerStreamTarget {
    pub broker_id: i32,
    pub address: String,
    /// Shows the broker which streams belong together.
    pub link_id: Uuid,
    pub cluster: OwnCluster,
    pub shards: ShardRuntimes,
    /// Streams opened so far, over all links.
    pub stream_counter: Arc<AtomicU64>,
    pub metrics: Arc<Metrics>,
}

/// Streams to a broker that are reopened whenever they break.
pub struct StreamLink<T: StreamProtocol> {
    state: watch::Receiver<LinkState<T>>,
}

enum LinkState<T: StreamProtocol> {
    Opening,
    Up(Arc<StreamBundle<T>>),
    Down,
}

impl BrokerStreamTarget {
    /// A new connection, whose tasks run on the caller's shard.
    pub fn new_channel(&self) -> Result<ServiceChannel, InvalidAddress> {
        rpc::records_channel(&self.address, &self.cluster)
    }
}

impl<T: StreamProtocol> StreamLink<T> {
    /// Starts the task that keeps the first stream open until `stop`. `bytes_max`: most bytes in flight, unless the
    /// broker allows less.
    pub fn start(
        peer: Arc<BrokerStreamTarget>,
        bytes_max: usize,
        stop: CancellationToken,
    ) -> Result<Self, InvalidAddress> {
        let (sender, state) = watch::channel(LinkState::Opening);
        let task = LinkTask {
            channel: peer.new_channel()?,
            peer,
            bytes_max,
            state: sender,
            has_warned: false,
        };
        tokio::spawn(task.run(stop));
        Ok(Self { state })
    }

    /// Whether a request can be sent now, or may be as soon as the first attempt to connect is over.
    pub fn is_usable(&self) -> bool {
        !matches!(*self.state.borrow(), LinkState::Down)
    }

    /// Whether any response has arrived since the last call.
    pub fn take_has_responded(&self) -> bool {
        match &*self.state.borrow() {
            LinkState::Up(bundle) => bundle
                .first
                .shared
                .has_responded
                .swap(false, Ordering::Relaxed),
            LinkState::Opening | LinkState::Down => false,
        }
    }

    pub fn bundle_if_open(&self) -> Option<Arc<StreamBundle<T>>> {
        match &*self.state.borrow() {
            LinkState::Up(bundle) => Some(bundle.clone()),
            LinkState::Opening | LinkState::Down => None,
        }
    }

    /// Waits while the first stream is being opened.
    pub async fn bundle(&self) -> Result<Arc<StreamBundle<T>>, CallError> {
        if let Some(bundle) = self.bundle_if_open() {
            return Ok(bundle);
        }
        let mut state = self.state.clone();
        let opened = state.wait_for(|state| !matches!(state, LinkState::Opening));
        // Boxed, so that other requests do not need more memory for it.
        drop(Box::pin(timeout(OPENING_WAIT, opened)).await);
        self.bundle_if_open()
            .ok_or(CallError::Unreachable("broker"))
    }

    /// Queues the request that `make` returns for a request id. Waits while the broker is behind.
    pub async fn begin_request(
        &self,
        stream_key: StreamKey,
        size_bytes: usize,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<PendingResponse<T>, CallError> {
        let stream = self.bundle().await?.choose_stream(stream_key);
        stream.begin_request(size_bytes, Vec::new(), make).await
    }
}

/// The task behind a link.
struct LinkTask<T: StreamProtocol> {
    peer: Arc<BrokerStreamTarget>,
    channel: ServiceChannel,
    bytes_max: usize,
    state: watch::Sender<LinkState<T>>,
    has_warned: bool,
}

impl<T: StreamProtocol> LinkTask<T> {
    async fn run(mut self, stop: CancellationToken) {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let since = Instant::now();
            let opened = tokio::select! {
                biased;
                () = WakeFiltered::new(Box::pin(stop.cancelled())) => break,
                opened = self.open_and_serve_stream() => opened,
            };
            // Reopen a broken stream at once. If it did not open or did not last, pause first.
            if opened && since.elapsed() > BACKOFF_MAX {
                backoff.reset();
                continue;
            }
            self.state.send_replace(LinkState::Down);
            tokio::select! {
                () = sleep(backoff.next_delay()) => {}
                () = stop.cancelled() => break,
            }
        }
        self.state.send_replace(LinkState::Down);
    }

    /// Opens the first stream and serves it until it breaks. Returns whether it was open.
    async fn open_and_serve_stream(&mut self) -> bool {
        let peer = &self.peer;
        let opened = match OpenedStream::<T>::open(peer, self.channel.clone()).await {
            Ok(opened) => opened,
            Err(why) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    warn!(
                        broker_id = peer.broker_id,
                        stream = T::NAME,
                        why,
                        "broker cannot be reached"
                    );
                }
                return false;
            }
        };
        self.has_warned = false;
        let common = opened.new_shared_state(self.bytes_max);
        let mut reader = opened.start(peer, common, false);
        let bundle = Arc::new(StreamBundle::new(
            peer.clone(),
            reader.stream.clone(),
            self.channel.peer_shard_count().unwrap_or(1),
        ));
        let _guard = bundle.mark_link_up();
        self.state.send_replace(LinkState::Up(bundle));
        reader.run().await;
        // This comes before the requests fail, because other shards act on their failure at once.
        self.state.send_replace(LinkState::Opening);
        true
    }
}
