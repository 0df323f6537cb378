//! What all services of a controller share: the Raft node, the cluster image, the sessions,
//! and forwarding to the leader.
//!
//! Invariant: only the leader decides on writes, and only after it has applied its own
//! first command. By then it has applied everything that was committed before.

pub(crate) mod lanes;
pub(crate) mod member_levels;
pub mod security;
pub mod short_passwords;
pub mod tier_work;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use chronik_client::image_at;
use chronik_client::rpc::{self, Channel, Channels, REVISION_HEADER};
use chronik_oauth::Provider;
use chronik_security::audit::AuditLog;
use chronik_tier::Bucket;
use chronik_types::cluster_image::ClusterImage;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use crate::command::{Command, Outcome};
use crate::config::Config;
use crate::controller::lanes::Lanes;
use crate::controller::member_levels::MemberLevels;
use crate::controller::security::Security;
use crate::controller::tier_work::TierWork;
use crate::error;
use crate::image_feed::ImageFeed;
use crate::liveness::Liveness;
use crate::metrics::{Metrics, Readings};
use crate::mirror_syncs::Syncs;
use crate::peers::Peers;
use crate::placement::moves::Moves;
use crate::raft::caught_up::CaughtUp;
use crate::raft::{NO_MEMBER, ProposeError, RaftNode};
use crate::rules;
use crate::sample::Samples;

/// Metadata key of a forwarded request, which is not forwarded again.
const FORWARDED: &str = "chronik-forwarded";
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
    inner: Arc<Inner>,
}

struct Inner {
    config: Config,
    node: RaftNode,
    feed: ImageFeed,
    peers: Peers,
    brokers: Channels,
    bucket: Option<Bucket>,
    tier: TierWork,
    samples: Samples,
    lanes: Lanes,
    security: Security,
    liveness: Mutex<Liveness>,
    member_levels: Mutex<MemberLevels>,
    admission: tokio::sync::RwLock<()>,
    moves: Mutex<Moves>,
    caught_up: Mutex<CaughtUp>,
    behind: Mutex<Option<String>>,
    /// Held while the cluster's settings are read, changed and written, so that no change undoes another.
    settings: tokio::sync::Mutex<()>,
    /// Held while changes of mirror topics are planned and proposed.
    mirror_turn: tokio::sync::Mutex<()>,
    /// All controllers know the rules of this release. Only of use while this controller leads.
    rules_known: AtomicBool,
    role: watch::Sender<Role>,
    metrics: Metrics,
}

/// Where a request is decided.
pub enum Route {
    Local,
    Remote(Remote),
}

/// The leader, as a follower reaches it.
pub struct Remote {
    channel: Channel,
    timeout: Duration,
}

impl Controller {
    pub fn new(
        config: Config,
        node: RaftNode,
        feed: ImageFeed,
        peers: Peers,
        metrics: Metrics,
        bucket: Option<Bucket>,
        security: Security,
    ) -> Self {
        let liveness = Mutex::new(Liveness::new(config.session_timeout()));
        let role = watch::Sender::new(Role::Waiting);
        let inner = Inner {
            config,
            node,
            feed,
            brokers: Channels::new(peers.cluster().clone()),
            peers,
            bucket,
            tier: TierWork::default(),
            samples: Samples::default(),
            lanes: Lanes::default(),
            security,
            liveness,
            member_levels: Mutex::default(),
            moves: Mutex::default(),
            caught_up: Mutex::default(),
            behind: Mutex::default(),
            admission: tokio::sync::RwLock::default(),
            settings: tokio::sync::Mutex::default(),
            mirror_turn: tokio::sync::Mutex::default(),
            rules_known: AtomicBool::new(false),
            role,
            metrics,
        };
        Self {
            inner: Arc::new(inner),
        }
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
        let reassignment_lag = self.moves().total_lag(now());
        self.metrics().observe(Readings {
            image: &self.image(),
            census: &self.feed().census(),
            leads,
            audit: self.audit(),
            reassignment_lag,
            raft: self.node().gauges(),
            data_dir: &self.config().data_dir,
        });
    }

    pub fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    /// Connections to brokers, for the tier, health checks and recovery.
    pub fn brokers(&self) -> &Channels {
        &self.inner.brokers
    }

    pub fn bucket(&self) -> Option<&Bucket> {
        self.inner.bucket.as_ref()
    }

    pub fn tier(&self) -> &TierWork {
        &self.inner.tier
    }

    pub fn samples(&self) -> &Samples {
        &self.inner.samples
    }

    pub(crate) fn lanes(&self) -> &Lanes {
        &self.inner.lanes
    }

    pub fn security(&self) -> &Security {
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

    pub fn liveness(&self) -> MutexGuard<'_, Liveness> {
        self.inner.liveness.lock()
    }

    pub fn member_levels(&self) -> MutexGuard<'_, MemberLevels> {
        self.inner.member_levels.lock()
    }

    pub fn moves(&self) -> MutexGuard<'_, Moves> {
        self.inner.moves.lock()
    }

    pub fn caught_up(&self) -> MutexGuard<'_, CaughtUp> {
        self.inner.caught_up.lock()
    }

    /// Set while this controller leads and a broker or controller has shown a newer revision. The text says which.
    pub fn behind(&self) -> MutexGuard<'_, Option<String>> {
        self.inner.behind.lock()
    }

    /// Shared by registrations, and exclusive while the cluster level is raised. Otherwise an old member could register
    /// between the check of all members and the command.
    pub fn admission(&self) -> &tokio::sync::RwLock<()> {
        &self.inner.admission
    }

    pub async fn settings(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.inner.settings.lock().await
    }

    pub async fn mirror_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.inner.mirror_turn.lock().await
    }

    pub fn mirror_syncs(&self) -> &Syncs {
        &self.inner.metrics.mirror_syncs
    }

    pub fn set_rules_known(&self, are_known: bool) {
        self.inner.rules_known.store(are_known, Ordering::Release);
    }

    pub fn are_rules_known(&self) -> bool {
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
    pub async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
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
    }

    /// Where `request` is decided; waits for a leader if none is known. `extra` is the time
    /// that the request itself may take.
    pub async fn route<T>(&self, request: &Request<T>, extra: Duration) -> Result<Route, Status> {
        self.require_membership()?;
        let forwarded = request.metadata().contains_key(FORWARDED);
        let mut roles = self.inner.role.subscribe();
        let wait = self.inner.config.leader_wait();
        let known = tokio::time::timeout(wait, roles.wait_for(|role| *role != Role::Waiting)).await;
        let role = match known {
            Ok(Ok(role)) => *role,
            _ => return Err(Status::unavailable("the controllers have no leader")),
        };
        match role {
            Role::Leader => Ok(Route::Local),
            Role::Follower { .. } if forwarded => Err(Status::unavailable(
                "this controller is no longer the leader",
            )),
            Role::Follower { leader } => match self.inner.peers.channel(leader) {
                Some(channel) => {
                    let timeout = wait + self.inner.config.write_timeout() + extra;
                    Ok(Route::Remote(Remote { channel, timeout }))
                }
                None => Err(Status::unavailable(format!(
                    "controller {leader}, which leads, has no address"
                ))),
            },
            Role::Waiting => Err(Status::unavailable("the controllers have no leader")),
        }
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
        let revision = revision_of(response);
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
    }

    /// Whether this controller applies the revision within the limit.
    pub async fn reaches(&self, revision: u64, limit: Duration) -> bool {
        let mut images = self.inner.feed.subscribe();
        let reached = images.wait_for(|image| image.revision >= revision);
        let reached = tokio::time::timeout(limit, reached).await;
        matches!(reached, Ok(Ok(_)))
    }
}

/// The revision that an answer is based on; 0 if it names none.
pub(crate) fn revision_of<T>(response: &Response<T>) -> u64 {
    rpc::revision_of(response).unwrap_or(0)
}

impl Remote {
    /// Forwards a request to the leader. If the leader may have received it and sends no
    /// answer, the result is DEADLINE_EXCEEDED: the outcome is unknown.
    pub async fn call<Req, Resp, F, Fut>(
        self,
        mut request: Request<Req>,
        call: F,
    ) -> Result<Response<Resp>, Status>
    where
        F: FnOnce(Channel, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        request
            .metadata_mut()
            .insert(FORWARDED, MetadataValue::from_static("1"));
        match tokio::time::timeout(self.timeout, call(self.channel, request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(status)) => Err(error::forwarded(status)),
            Err(_) => Err(error::unknown_outcome()),
        }
    }
}

/// The clock that sessions use.
pub fn now() -> Instant {
    Instant::now()
}
