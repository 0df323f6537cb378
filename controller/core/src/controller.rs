//! What all services of a controller share: the Raft node, the cluster image and the sessions.
//!
//! Invariant: only the leader decides on writes, and only after it has applied its own
//! first command. By then it has applied everything that was committed before.

pub mod forwarding;
pub(crate) mod member_levels;
pub mod security;
pub(crate) mod short_passwords;
pub mod work_pools;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use chronik_client::image_at;
use chronik_client::rpc::{self, Channel, Channels, REVISION_HEADER};
use chronik_controller_metadata::command::{Command, Outcome};
use chronik_controller_metadata::config::Config;
use chronik_controller_metadata::image_feed::ImageFeed;
use chronik_controller_metadata::opaque_arc::OpaqueArc;
use chronik_controller_metadata::peers::Peers;
use chronik_controller_metadata::raft::caught_up::CatchUpTimes;
use chronik_controller_metadata::raft::{NO_MEMBER, ProposeError, RaftNode};
use chronik_controller_metadata::rules;
use chronik_oauth::Provider;
use chronik_security::audit::AuditLog;
use chronik_types::cluster_image::{Broker, ClusterImage};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};

use crate::controller::member_levels::MemberLevels;
use crate::controller::security::SecurityState;
use crate::controller::work_pools::WorkPools;
use crate::feature::{Feature, Features};
use crate::liveness::Liveness;
use crate::metrics::{Metrics, Readings};
use crate::placement::catch_up::CatchUpOverview;
use crate::placement::moves::Moves;
use crate::sample::Samples;

/// How long a request waits for this controller to apply its change, before it asks the leader for the result.
const APPLY_WAIT: Duration = Duration::from_secs(1);

/// Where writes are decided, as seen by this controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// No leader is known, or this controller was elected and has not taken over yet.
    Waiting,
    Leader,
    Follower {
        leader: u64,
    },
}

/// Shared by all services of the process. Cheap to clone.
#[derive(Clone)]
pub struct Controller {
    inner: OpaqueArc<Inner>,
}

struct Inner {
    config: Config,
    node: RaftNode,
    feed: ImageFeed,
    peers: Peers,
    brokers: Channels,
    samples: Samples,
    work_pools: WorkPools,
    security: SecurityState,
    liveness: Mutex<Liveness>,
    member_levels: Mutex<MemberLevels>,
    admission: tokio::sync::RwLock<()>,
    moves: Mutex<Moves>,
    caught_up: Mutex<CatchUpTimes>,
    behind: Mutex<Option<String>>,
    /// Held while the cluster's settings are read, changed and written, so that no change undoes another.
    settings: tokio::sync::Mutex<()>,
    /// All controllers know the rules of this release. Only of use while this controller leads.
    rules_known: AtomicBool,
    role: watch::Sender<Role>,
    metrics: Metrics,
    /// Weak, because each feature holds the controller.
    features: OnceLock<Weak<[Box<dyn Feature>]>>,
}

impl Controller {
    pub fn new(
        config: Config,
        node: RaftNode,
        feed: ImageFeed,
        peers: Peers,
        metrics: Metrics,
        security: SecurityState,
    ) -> Self {
        let liveness = Mutex::new(Liveness::new(config.session_timeout()));
        let role = watch::Sender::new(Role::Waiting);
        let inner = Inner {
            config,
            node,
            feed,
            brokers: Channels::new(peers.cluster().clone()),
            peers,
            samples: Samples::default(),
            work_pools: WorkPools::default(),
            security,
            liveness,
            member_levels: Mutex::default(),
            moves: Mutex::default(),
            caught_up: Mutex::default(),
            behind: Mutex::default(),
            admission: tokio::sync::RwLock::default(),
            settings: tokio::sync::Mutex::default(),
            rules_known: AtomicBool::new(false),
            role,
            metrics,
            features: OnceLock::new(),
        };
        Self {
            inner: OpaqueArc::new(inner),
        }
    }

    /// Called once, before any request is served. The caller keeps the features alive while it serves.
    pub fn register_features(&self, features: &Features) {
        let registered = self.inner.features.set(Arc::downgrade(features));
        assert!(registered.is_ok(), "the features are registered already");
    }

    /// `None` only while the controller starts or stops.
    pub(crate) fn features(&self) -> Option<Features> {
        self.inner.features.get()?.upgrade()
    }

    pub fn config(&self) -> &Config {
        &self.inner.config
    }

    pub fn node(&self) -> &RaftNode {
        &self.inner.node
    }

    pub fn feed(&self) -> &ImageFeed {
        &self.inner.feed
    }

    pub fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    pub fn update_gauges(&self) {
        let leads = *self.role().borrow() == Role::Leader;
        let reassignment_lag = self.moves().catch_ups.lag_entries_of_moves(now());
        self.metrics().observe(Readings {
            image: &self.image(),
            census: &self.feed().census(),
            leads,
            audit: self.audit(),
            reassignment_lag,
            catch_up: self.catch_up_overview(),
            raft: self.node().gauges(),
            data_dir: &self.config().data_dir,
        });
    }

    /// Empty unless this controller leads.
    pub(crate) fn catch_up_overview(&self) -> CatchUpOverview {
        let leads = *self.role().borrow() == Role::Leader;
        match leads {
            true => self.moves().catch_ups.overview(now()),
            false => CatchUpOverview::default(),
        }
    }

    pub fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    /// `None`: the broker is fenced, or its address is invalid.
    pub fn live_broker_channel(&self, broker: &Broker) -> Option<Channel> {
        match broker.fenced {
            true => None,
            false => self.inner.brokers.get(&broker.rpc_address),
        }
    }

    pub fn samples(&self) -> &Samples {
        &self.inner.samples
    }

    pub fn work_pools(&self) -> &WorkPools {
        &self.inner.work_pools
    }

    pub fn security(&self) -> &SecurityState {
        &self.inner.security
    }

    /// The identity provider, if there is the table `[oauth]`.
    pub fn provider(&self) -> Option<&Provider> {
        self.inner.security.provider.as_ref()
    }

    pub fn audit(&self) -> &AuditLog {
        &self.inner.security.audit
    }

    pub fn image(&self) -> Arc<ClusterImage> {
        self.inner.feed.image()
    }

    pub fn role(&self) -> &watch::Sender<Role> {
        &self.inner.role
    }

    pub(crate) fn liveness(&self) -> MutexGuard<'_, Liveness> {
        self.inner.liveness.lock()
    }

    pub(crate) fn member_levels(&self) -> MutexGuard<'_, MemberLevels> {
        self.inner.member_levels.lock()
    }

    pub fn moves(&self) -> MutexGuard<'_, Moves> {
        self.inner.moves.lock()
    }

    pub(crate) fn caught_up(&self) -> MutexGuard<'_, CatchUpTimes> {
        self.inner.caught_up.lock()
    }

    /// Set while this controller leads and a broker or controller has shown a newer revision. The text says which.
    pub fn behind(&self) -> MutexGuard<'_, Option<String>> {
        self.inner.behind.lock()
    }

    /// Shared by registrations, and exclusive while the cluster level is raised. Otherwise an old member could register
    /// between the check of all members and the command.
    pub(crate) fn admission(&self) -> &tokio::sync::RwLock<()> {
        &self.inner.admission
    }

    pub async fn settings(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.inner.settings.lock().await
    }

    pub(crate) fn set_rules_known(&self, are_known: bool) {
        self.inner.rules_known.store(are_known, Ordering::Release);
    }

    pub(crate) fn are_rules_known(&self) -> bool {
        self.inner.rules_known.load(Ordering::Acquire)
    }

    /// What the image should show of a broker or gateway that supports this version of transactions.
    pub fn transaction_version(&self, supported: u32) -> u32 {
        match self.are_rules_known() {
            true => supported,
            false => 0,
        }
    }

    /// Proposes a command and waits until it is applied. Succeeds only on the leader, and only if the cluster has
    /// the level that the command needs.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<Outcome, ProposeError>> {
        Box::pin(async move {
            let command = match self.are_rules_known() {
                true => command,
                false => rules::hold_back(command),
            };
            let behind = self.behind().clone();
            let result = match (behind, self.feed().level.allow(&command, "this change")) {
                (Some(why), _) => Err(ProposeError::Behind(why)),
                (None, Ok(())) => self.inner.node.propose(&command).await,
                (None, Err(too_low)) => Err(too_low.into()),
            };
            self.inner.metrics.proposed(&result);
            result
        })
    }

    /// A controller outside the group has no current metadata, and sends its callers on.
    pub fn require_membership(&self) -> Result<(), Status> {
        if self.node().presence().is_outside() {
            return Err(Status::unavailable(NO_MEMBER));
        }
        Ok(())
    }

    /// Adds to an answer the revision that it is based on.
    pub fn respond<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        let revision = MetadataValue::from(self.image().revision);
        response.metadata_mut().insert(REVISION_HEADER, revision);
        response
    }

    /// Waits until this controller has applied the revision that `response` is based on, so that a client that
    /// wrote through this controller can read its write here. Gives up after a while; reads may then be stale.
    pub async fn await_revision_of<T>(&self, response: &Response<T>) {
        let limit = self.inner.config.leader_wait();
        self.reaches(revision_of(response), limit).await;
    }

    /// The image that `response` is based on, or a later one, so that a request can show what it has changed. If this
    /// controller lags behind, the leader sends what is missing. `None`: it did not do so in time.
    pub async fn image_after<T>(&self, response: &Response<T>) -> Option<Arc<ClusterImage>> {
        self.image_at(revision_of(response)).await
    }

    fn image_at(&self, revision: u64) -> BoxFuture<'_, Option<Arc<ClusterImage>>> {
        Box::pin(async move {
            if self.reaches(revision, APPLY_WAIT).await {
                return Some(self.image());
            }
            let Role::Follower { leader } = *self.inner.role.borrow() else {
                return None;
            };
            let channel = self.inner.peers.channel(leader)?;
            let known = ClusterImage::clone(&self.image());
            let sent = image_at(channel, known, revision);
            match tokio::time::timeout(self.inner.config.leader_wait(), sent).await {
                Ok(Ok(image)) => Some(Arc::new(image)),
                Ok(Err(error)) => {
                    tracing::warn!(%error, revision, "this controller lags behind and cannot show a change");
                    None
                }
                Err(_) => None,
            }
        })
    }

    /// Whether this controller applies the revision within the limit.
    pub fn reaches(&self, revision: u64, limit: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut images = self.inner.feed.subscribe();
            let reached = images.wait_for(|image| image.revision >= revision);
            let reached = tokio::time::timeout(limit, reached).await;
            matches!(reached, Ok(Ok(_)))
        })
    }
}

/// The revision that an answer is based on; 0 if it names none.
pub(crate) fn revision_of<T>(response: &Response<T>) -> u64 {
    rpc::revision_of(response).unwrap_or(0)
}

/// The clock that sessions use.
pub fn now() -> Instant {
    Instant::now()
}
