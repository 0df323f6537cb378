//! The client's side of identity: a connection whose calls name their cluster.
//!
//! Invariant: a connection that has reached another cluster or member is dropped, so the next call looks the name up
//! again. So is one to a member that has announced another IP address.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use chronik_telemetry::log_limit::ReminderLogLimit;
use chronik_types::id::ControllerId;
use futures::future::BoxFuture;
use http::{Request, Response};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::{self, Error};
use tower::{Service, ServiceExt};
use tracing::warn;

use super::guard::OTHER_CLUSTER_HEADER;
use super::identity::OwnCluster;
use super::member::{self, OTHER_MEMBER_HEADER};
use super::sharded::{SHARD_HEADER, SHARDS_HEADER, number_header};
use super::target::{ChannelDialler, DialTarget};

/// A connection to one service. All clones share it.
#[derive(Debug, Clone)]
pub struct ServiceChannel(Arc<ChannelState>);

#[derive(Debug)]
struct ChannelState {
    dialler: Arc<ChannelDialler>,
    transport: Mutex<transport::Channel>,
    /// The runtime on which the channel was made. It stays there, whichever task makes it reconnect.
    runtime: Handle,
    /// `None` if the owner logs failures.
    reminder: Option<ReminderLogLimit>,
    /// The shard of the broker that is to serve this connection.
    shard: OnceLock<usize>,
    /// 0 if unknown.
    peer_shards: AtomicUsize,
}

impl ServiceChannel {
    /// Connects now. The caller logs failures.
    pub async fn connect(target: DialTarget, cluster: OwnCluster) -> Result<Self, Error> {
        let dialler = ChannelDialler::new(target, cluster, None);
        let transport = dialler.connect().await?;
        Ok(Self::new(dialler, transport, None))
    }

    pub(super) fn lazy(
        target: DialTarget,
        cluster: OwnCluster,
        controller: Option<ControllerId>,
    ) -> Self {
        let dialler = ChannelDialler::new(target, cluster, controller);
        let transport = dialler.connect_lazy();
        Self::new(dialler, transport, Some(ReminderLogLimit::default()))
    }

    fn new(
        dialler: Arc<ChannelDialler>,
        transport: transport::Channel,
        reminder: Option<ReminderLogLimit>,
    ) -> Self {
        Self(Arc::new(ChannelState {
            dialler,
            transport: Mutex::new(transport),
            runtime: Handle::current(),
            reminder,
            shard: OnceLock::new(),
            peer_shards: AtomicUsize::new(0),
        }))
    }

    /// Asks the broker to serve this connection on one of its shards. Indexes wrap around.
    pub fn pin_to_shard(self, index: usize) -> Self {
        self.0.shard.get_or_init(|| index);
        self
    }

    /// How many shards the broker has, by its last response.
    pub fn peer_shard_count(&self) -> Option<usize> {
        Some(self.0.peer_shards.load(Ordering::Relaxed)).filter(|count| *count > 0)
    }

    /// The address that the channel was made for.
    pub fn address(&self) -> &str {
        &self.0.dialler.target.name
    }

    /// Lets the next call go to another IP address of the name, if it has several. Open calls go on.
    pub(crate) fn switch_to_next_address(&self) {
        if self.0.dialler.deprioritize_last_address() {
            self.0.reconnect();
        }
    }
}

/// Clones of one channel are equal.
impl PartialEq for ServiceChannel {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl ChannelState {
    fn reconnect(&self) {
        let _entered = self.runtime.enter();
        *self.transport.lock() = self.dialler.connect_lazy();
    }

    fn reconnect_if_misrouted(&self, response: &Response<Body>) {
        let is_other_cluster = response.headers().contains_key(OTHER_CLUSTER_HEADER);
        if !is_other_cluster && !response.headers().contains_key(OTHER_MEMBER_HEADER) {
            return;
        }
        self.dialler.deprioritize_last_address();
        self.reconnect();
        if self
            .reminder
            .as_ref()
            .is_some_and(ReminderLogLimit::admit_now)
        {
            let status = Status::from_header_map(response.headers());
            let (address, error) = (
                &self.dialler.target.name,
                status.as_ref().map(Status::message),
            );
            if is_other_cluster {
                warn!(address, error, "an address leads to another cluster");
            } else {
                warn!(
                    address,
                    error, "a name leads to another member of the cluster"
                );
            }
        }
    }
}

impl Service<Request<Body>> for ServiceChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let shared = self.0.clone();
        let dialler = &shared.dialler;
        if let Some(identity) = dialler.cluster.identity() {
            identity.write_headers(request.headers_mut());
        }
        member::write_headers(&dialler.cluster, dialler.callee(), request.headers_mut());
        if let Some(shard) = shared.shard.get() {
            request.headers_mut().insert(SHARD_HEADER, (*shard).into());
        }
        if dialler.take_address_change() {
            shared.reconnect();
        }
        let call = shared.transport.lock().clone().oneshot(request);
        Box::pin(async move {
            let response = call.await?;
            let shards = number_header(response.headers(), &SHARDS_HEADER);
            shared
                .peer_shards
                .store(shards.unwrap_or(0), Ordering::Relaxed);
            shared.reconnect_if_misrouted(&response);
            Ok(response)
        })
    }
}
