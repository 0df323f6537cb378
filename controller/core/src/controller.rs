//! What all services of a controller share: the Raft node, the cluster image and the sessions.
//!
//! Invariant: only the leader decides on writes, and only after it has applied its own
//! first command. By then it has applied everything that was committed before.

pub mod forwarding;
pub(crate) mod member_reports;
pub mod security;
pub(crate) mod short_passwords;
pub mod work_pools;

use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use chronik_client::fetch_image_at_least;
use chronik_client::rpc::{self, BrokerChannels, REVISION_HEADER, ServiceChannel};
use chronik_controller_metadata::command::{Command, CommandOutcome};
use chronik_controller_metadata::config::Config;
use chronik_controller_metadata::image_feed::ImageFeed;
use chronik_controller_metadata::opaque_arc::OpaqueArc;
use chronik_controller_metadata::peers::ControllerPeers;
use chronik_controller_metadata::raft::caught_up::CatchUpTimes;
use chronik_controller_metadata::raft::{NOT_A_MEMBER_MESSAGE, ProposeError, RaftNode};
use chronik_oauth::OauthVerifier;
use chronik_security::audit::AuditLog;
use chronik_types::cluster_image::{Broker, ClusterImage};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};

use crate::controller::member_reports::MemberReports;
use crate::controller::security::SecurityState;
use crate::controller::work_pools::WorkPools;
use crate::feature::{ControllerFeature, ControllerFeatures};
use crate::metrics::{GaugeReadings, Metrics};
use crate::placement::catch_up::CatchUpOverview;
use crate::placement::moves::MoveTracker;
use crate::sample::SampleStore;
use crate::session_tracker::SessionTracker;

/// How long a request waits for this controller to apply its change, before it asks the leader for the result.
const APPLY_WAIT: Duration = Duration::from_secs(1);

/// Where writes are decided, as seen by this controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControllerRole {
    /// No leader is known, or this controller was elected and has not taken over yet.
    Waiting,
    Leader,
    Follower {
        leader: u64,
    },
}

/// Shared by all services of the process. Cheap to clone.
#[derive(Clone)]
pub struct ControllerHandle {
    inner: OpaqueArc<ControllerShared>,
}

struct ControllerShared {
    config: Config,
    node: RaftNode,
    feed: ImageFeed,
    peers: ControllerPeers,
    brokers: BrokerChannels,
    samples: SampleStore,
    work_pools: WorkPools,
    security: SecurityState,
    liveness: Mutex<SessionTracker>,
    member_reports: Mutex<MemberReports>,
    registration_lock: tokio::sync::RwLock<()>,
    moves: Mutex<MoveTracker>,
    catch_up_times: Mutex<CatchUpTimes>,
    behind_reason: Mutex<Option<String>>,
    /// Held while the cluster's settings are read, changed and written, so that no change undoes another.
    settings_lock: tokio::sync::Mutex<()>,
    role: watch::Sender<ControllerRole>,
    metrics: Metrics,
    /// Weak, because each feature holds the controller.
    features: OnceLock<Weak<[Box<dyn ControllerFeature>]>>,
}

impl ControllerHandle {
    pub fn new(
        config: Config,
        node: RaftNode,
        feed: ImageFeed,
        peers: ControllerPeers,
        metrics: Metrics,
        security: SecurityState,
    ) -> Self {
        let liveness = Mutex::new(SessionTracker::new(config.session_timeout()));
        let role = watch::Sender::new(ControllerRole::Waiting);
        let inner = ControllerShared {
            config,
            node,
            feed,
            brokers: BrokerChannels::new(peers.cluster().clone()),
            peers,
            samples: SampleStore::default(),
            work_pools: WorkPools::default(),
            security,
            liveness,
            member_reports: Mutex::default(),
            moves: Mutex::default(),
            catch_up_times: Mutex::default(),
            behind_reason: Mutex::default(),
            registration_lock: tokio::sync::RwLock::default(),
            settings_lock: tokio::sync::Mutex::default(),
            role,
            metrics,
            features: OnceLock::new(),
        };
        Self {
            inner: OpaqueArc::new(inner),
        }
    }

    /// Called once, before any request is served. The caller keeps the features alive while it serves.
    pub fn register_features(&self, features: &ControllerFeatures) {
        let registered = self.inner.features.set(Arc::downgrade(features));
        assert!(registered.is_ok(), "the features are registered already");
    }

    /// `None` only while the controller starts or stops.
    pub(crate) fn features(&self) -> Option<ControllerFeatures> {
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
        let leads = *self.role().borrow() == ControllerRole::Leader;
        let reassignment_lag = self
            .lock_move_tracker()
            .catch_ups
            .lag_entries_of_moves(now());
        self.metrics().update_gauges(GaugeReadings {
            image: &self.image(),
            partition_counts: &self.feed().partition_state_counts(),
            is_leader: leads,
            audit: self.audit(),
            reassignment_lag,
            catch_up: self.catch_up_overview(),
            raft: self.node().gauges(),
            data_dir: &self.config().data_dir,
        });
    }

    /// Empty unless this controller leads.
    pub(crate) fn catch_up_overview(&self) -> CatchUpOverview {
        let leads = *self.role().borrow() == ControllerRole::Leader;
        match leads {
            true => self.lock_move_tracker().catch_ups.overview(now()),
            false => CatchUpOverview::default(),
        }
    }

    pub fn peers(&self) -> &ControllerPeers {
        &self.inner.peers
    }

    /// Returns `None` if the broker is fenced, or its address is invalid.
    pub fn live_broker_channel(&self, broker: &Broker) -> Option<ServiceChannel> {
        match broker.fenced {
            true => None,
            false => self.inner.brokers.get(&broker.rpc_address),
        }
    }

    pub fn samples(&self) -> &SampleStore {
        &self.inner.samples
    }

    pub fn work_pools(&self) -> &WorkPools {
        &self.inner.work_pools
    }

    pub fn security(&self) -> &SecurityState {
        &self.inner.security
    }

    /// The identity provider, if there is the table `[oauth]`.
    pub fn oauth_verifier(&self) -> Option<&OauthVerifier> {
        self.inner.security.provider.as_ref()
    }

    pub fn audit(&self) -> &AuditLog {
        &self.inner.security.audit
    }

    pub fn image(&self) -> Arc<ClusterImage> {
        self.inner.feed.image()
    }

    pub fn role(&self) -> &watch::Sender<ControllerRole> {
        &self.inner.role
    }

    pub(crate) fn lock_session_tracker(&self) -> MutexGuard<'_, SessionTracker> {
        self.inner.liveness.lock()
    }

    pub(crate) fn member_reports(&self) -> MutexGuard<'_, MemberReports> {
        self.inner.member_reports.lock()
    }

    pub fn lock_move_tracker(&self) -> MutexGuard<'_, MoveTracker> {
        self.inner.moves.lock()
    }

    pub(crate) fn catch_up_times(&self) -> MutexGuard<'_, CatchUpTimes> {
        self.inner.catch_up_times.lock()
    }

    /// Set while this controller leads and a broker or controller has shown a newer revision. The text says which.
    pub fn lock_stale_reason(&self) -> MutexGuard<'_, Option<String>> {
        self.inner.behind_reason.lock()
    }

    /// Shared by registrations, and exclusive while the cluster level is raised. Otherwise an old member could register
    /// between the check of all members and the command.
    pub(crate) fn registration_lock(&self) -> &tokio::sync::RwLock<()> {
        &self.inner.registration_lock
    }

    pub async fn lock_settings(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.inner.settings_lock.lock().await
    }

    /// Proposes a command and waits until it is applied. Succeeds only on the leader, and only if the cluster has
    /// the level that the command needs.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<CommandOutcome, ProposeError>> {
        Box::pin(async move {
            let behind = self.lock_stale_reason().clone();
            let result = match (
                behind,
                self.feed().level.check_allowed(&command, "this change"),
            ) {
                (Some(why), _) => Err(ProposeError::Behind(why)),
                (None, Ok(())) => self.inner.node.propose(&command).await,
                (None, Err(too_low)) => Err(too_low.into()),
            };
            self.inner.metrics.record_proposal(&result);
            result
        })
    }

    /// A controller outside the group has no current metadata, so its callers have to try another one.
    pub fn require_membership(&self) -> Result<(), Status> {
        if self.node().membership_state().is_non_member() {
            return Err(Status::unavailable(NOT_A_MEMBER_MESSAGE));
        }
        Ok(())
    }

    /// Adds to a response the revision that it is based on.
    pub fn respond<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        let revision = MetadataValue::from(self.image().revision);
        response.metadata_mut().insert(REVISION_HEADER, revision);
        response
    }

    /// Waits until this controller has applied the revision that `response` is based on, so that a client that wrote
    /// through this controller can read its write here. Stops waiting after a while; reads may then be stale.
    pub async fn await_response_revision<T>(&self, response: &Response<T>) {
        let limit = self.inner.config.leader_wait_timeout();
        self.wait_for_revision(response_revision(response), limit)
            .await;
    }

    /// The image that `response` is based on, or a later one, so that a request can show what it has changed. If this
    /// controller lags behind, the leader sends what is missing. Returns `None` if it did not do so in time.
    pub async fn await_image_for_response<T>(
        &self,
        response: &Response<T>,
    ) -> Option<Arc<ClusterImage>> {
        self.await_image_at_revision(response_revision(response))
            .await
    }

    fn await_image_at_revision(&self, revision: u64) -> BoxFuture<'_, Option<Arc<ClusterImage>>> {
        Box::pin(async move {
            if self.wait_for_revision(revision, APPLY_WAIT).await {
                return Some(self.image());
            }
            let ControllerRole::Follower { leader } = *self.inner.role.borrow() else {
                return None;
            };
            let channel = self.inner.peers.channel(leader)?;
            let known = ClusterImage::clone(&self.image());
            let sent = fetch_image_at_least(channel, known, revision);
            match tokio::time::timeout(self.inner.config.leader_wait_timeout(), sent).await {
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
    pub fn wait_for_revision(&self, revision: u64, limit: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut images = self.inner.feed.subscribe();
            let reached = images.wait_for(|image| image.revision >= revision);
            let reached = tokio::time::timeout(limit, reached).await;
            matches!(reached, Ok(Ok(_)))
        })
    }
}

/// The revision that a response is based on; 0 if it names none.
pub(crate) fn response_revision<T>(response: &Response<T>) -> u64 {
    rpc::response_revision(response).unwrap_or(0)
}

/// The clock that sessions use.
pub fn now() -> Instant {
    Instant::now()
}
