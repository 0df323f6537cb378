//! Keeps the first stream of one kind to a broker open, and with it a `StreamBundle`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chronik_client::rpc::{self, Channel, InvalidAddress, OwnCluster};
use chronik_service::shards::Shards;
use chronik_types::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;
use uuid::Uuid;

use super::bundle::{StreamBundle, StreamKey};
use super::stream::{Opened, PendingResponse, Traffic};
use crate::error::CallError;
use crate::metrics::Metrics;

/// Longest wait of a request for a stream that is being opened.
const OPENING_WAIT: Duration = Duration::from_millis(500);
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// What it takes to open streams to one broker.
pub struct Peer {
    pub broker_id: i32,
    pub address: String,
    /// Shows the broker which streams belong together.
    pub link_id: Uuid,
    pub cluster: OwnCluster,
    pub shards: Shards,
    /// Streams opened so far, over all links.
    pub streams: Arc<AtomicU64>,
    pub metrics: Arc<Metrics>,
}

/// Streams to a broker that are reopened whenever they break.
pub struct Link<T: Traffic> {
    state: watch::Receiver<State<T>>,
}

enum State<T: Traffic> {
    Opening,
    Up(Arc<StreamBundle<T>>),
    Down,
}

impl Peer {
    /// A new connection, whose tasks run on the caller's shard.
    pub fn channel(&self) -> Result<Channel, InvalidAddress> {
        rpc::records_channel(&self.address, &self.cluster)
    }
}

impl<T: Traffic> Link<T> {
    /// Starts the task that keeps the first stream open until `stop`. `bytes_max`: most bytes under way, unless the
    /// broker allows less.
    pub fn start(
        peer: Arc<Peer>,
        bytes_max: usize,
        stop: CancellationToken,
    ) -> Result<Self, InvalidAddress> {
        let (sender, state) = watch::channel(State::Opening);
        let keeper = Keeper {
            channel: peer.channel()?,
            peer,
            bytes_max,
            state: sender,
            warned: false,
        };
        tokio::spawn(keeper.run(stop));
        Ok(Self { state })
    }

    /// Whether a request can be sent now, or may be as soon as the first attempt to connect is over.
    pub fn is_usable(&self) -> bool {
        !matches!(*self.state.borrow(), State::Down)
    }

    /// Whether any answer has arrived since the last call.
    pub fn take_has_answered(&self) -> bool {
        match &*self.state.borrow() {
            State::Up(bundle) => bundle
                .first
                .common
                .has_answered
                .swap(false, Ordering::Relaxed),
            State::Opening | State::Down => false,
        }
    }

    /// Waits while the first stream is being opened.
    pub async fn bundle(&self) -> Result<Arc<StreamBundle<T>>, CallError> {
        if matches!(*self.state.borrow(), State::Opening) {
            let mut state = self.state.clone();
            let settled = state.wait_for(|state| !matches!(state, State::Opening));
            drop(timeout(OPENING_WAIT, settled).await);
        }
        match &*self.state.borrow() {
            State::Up(bundle) => Ok(bundle.clone()),
            State::Opening | State::Down => Err(CallError::Unreachable("broker")),
        }
    }

    /// Queues the request that `make` returns for a request id. Waits while the broker is behind.
    pub async fn begin(
        &self,
        stream_key: StreamKey,
        size_bytes: usize,
        make: impl FnOnce(u64) -> T::Request,
    ) -> Result<PendingResponse<T>, CallError> {
        let session = self.bundle().await?.choose(stream_key);
        session.begin(size_bytes, Vec::new(), make).await
    }
}

/// The task behind a link.
struct Keeper<T: Traffic> {
    peer: Arc<Peer>,
    channel: Channel,
    bytes_max: usize,
    state: watch::Sender<State<T>>,
    warned: bool,
}

impl<T: Traffic> Keeper<T> {
    async fn run(mut self, stop: CancellationToken) {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let since = Instant::now();
            let opened = tokio::select! {
                opened = self.serve() => opened,
                () = stop.cancelled() => break,
            };
            // Reopen a broken stream at once. If it did not open or did not last, pause first.
            if opened && since.elapsed() > BACKOFF_MAX {
                backoff.reset();
                continue;
            }
            self.state.send_replace(State::Down);
            tokio::select! {
                () = sleep(backoff.next_delay()) => {}
                () = stop.cancelled() => break,
            }
        }
        self.state.send_replace(State::Down);
    }

    /// Opens the first stream and serves it until it breaks. Returns whether it was open.
    async fn serve(&mut self) -> bool {
        let peer = &self.peer;
        let opened = match Opened::<T>::open(peer, self.channel.clone()).await {
            Ok(opened) => opened,
            Err(why) => {
                if !std::mem::replace(&mut self.warned, true) {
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
        self.warned = false;
        let common = opened.common(self.bytes_max);
        let mut reader = opened.start(peer, common, false);
        let bundle = Arc::new(StreamBundle::new(
            peer.clone(),
            reader.session.clone(),
            self.channel.peer_shards(),
        ));
        let _ending = bundle.begin();
        self.state.send_replace(State::Up(bundle));
        reader.run().await;
        // Before the requests fail, because other shards act on that at once.
        self.state.send_replace(State::Opening);
        true
    }
}
