//! The session of a broker or gateway with the controllers: registration and heartbeats.
//!
//! Invariant: when a session ends, the broker or gateway registers again, unless it is stopping. It continues to work
//! while no controller is reachable.

use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1::sessions_client::SessionsClient;
use chronik_telemetry::log_limit::{LogLimit, ReminderLogLimit};
use chronik_types::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};
use tracing::{error, info, warn};

use super::ControllerClient;
use crate::rpc::{self, TracedChannel};
use crate::{CALL_TIMEOUT, RETRY_MAX, RETRY_MIN};

/// Used if a controller does not set an interval.
const HEARTBEAT_INTERVAL_DEFAULT: Duration = Duration::from_millis(500);
/// A heartbeat without a response by then has failed. It is repeated at other controllers before the session expires.
const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Marks the refusal of a process that has run at the same time as the registered one.
const CLONE_HEADER: &str = "chronik-clone";
/// In a broker's registration: the epoch of the last session of the same process.
pub const LAST_EPOCH_HEADER: &str = "chronik-last-epoch";
/// In a broker's heartbeat: a number that the process raises by a random step after each accepted heartbeat.
pub const COUNTER_HEADER: &str = "chronik-counter";

/// The client for calls of a session.
pub type SessionRpcClient = SessionsClient<TracedChannel>;

/// A broker or gateway, which holds a session.
pub trait SessionMember: Send + Sync + 'static {
    /// Identifies the session to the controllers.
    type Session: Copy + PartialEq + Send + Sync + 'static;

    /// Whether its image has the users' credentials.
    const CHECKS_PASSWORDS: bool;

    /// `cluster_id` is the cluster to which this process belongs; empty until it is known.
    fn register(
        &self,
        controller: SessionRpcClient,
        cluster_id: String,
    ) -> impl Future<Output = Result<SessionGrant<Self::Session>, Status>> + Send;

    /// Returns whether the session is still valid. `leaves` ends it, because the member is stopping.
    ///
    /// Calls may overlap. The first that returns `Ok` cancels the others, so it must not wait after its response.
    fn heartbeat(
        &self,
        controller: SessionRpcClient,
        session: Self::Session,
        leaves: bool,
    ) -> impl Future<Output = Result<bool, Status>> + Send;
}

/// A controller's response to a registration.
pub struct SessionGrant<S> {
    pub session: S,
    pub cluster_id: String,
    /// 0 if the controller does not set one.
    pub heartbeat_interval_ms: u32,
}

/// The current session of a member, if any. Cheap to clone; all clones share it.
#[derive(Clone)]
pub struct SessionHandle<S> {
    subscribe: Arc<watch::Sender<Option<S>>>,
    is_leaving: Arc<watch::Sender<bool>>,
    /// A controller has confirmed that the member is leaving.
    has_left: Arc<watch::Sender<bool>>,
}

impl<S> Default for SessionHandle<S> {
    fn default() -> Self {
        Self {
            subscribe: Arc::new(watch::Sender::new(None)),
            is_leaving: Arc::default(),
            has_left: Arc::default(),
        }
    }
}

impl<S: Copy + PartialEq + Send + Sync + 'static> SessionHandle<S> {
    /// The current session, and all changes of it.
    pub fn subscribe(&self) -> watch::Receiver<Option<S>> {
        self.subscribe.subscribe()
    }

    /// The controllers have ended `session`. A member that is leaving does not register again.
    pub fn mark_lost(&self, session: S) {
        if *self.is_leaving.borrow() {
            return;
        }
        let lost = self.subscribe.send_if_modified(|current| {
            let is_current = *current == Some(session);
            if is_current {
                *current = None;
            }
            is_current
        });
        if lost {
            warn!("the controllers ended the session; registering again");
        }
    }

    /// Ends the session because the member is stopping. Returns false if there is no session, or if
    /// no controller has confirmed the end within `limit`.
    pub async fn leave(&self, limit: Duration) -> bool {
        let mut left = self.has_left.subscribe();
        self.is_leaving.send_replace(true);
        if self.subscribe.borrow().is_none() {
            return false;
        }
        matches!(timeout(limit, left.wait_for(|left| *left)).await, Ok(Ok(_)))
    }

    /// Registers `member` and sends heartbeats until dropped.
    pub(crate) async fn keep_alive<M>(self, client: ControllerClient, member: M)
    where
        M: SessionMember<Session = S>,
    {
        let mut view = client.watch_view();
        while !client.may_register() && view.changed().await.is_ok() {}
        while !*self.is_leaving.borrow() {
            let (session, interval) = register_with_retries(&client, &member).await;
            self.subscribe.send_replace(Some(session));
            self.send_heartbeats(&client, &member, session, interval)
                .await;
        }
    }

    /// Sends heartbeats until the session is lost.
    async fn send_heartbeats<M>(
        &self,
        client: &ControllerClient,
        member: &M,
        session: S,
        interval: Duration,
    ) where
        M: SessionMember<Session = S>,
    {
        let (mut current, mut leaves) = (self.subscribe.subscribe(), self.is_leaving.subscribe());
        let limit = interval.max(HEARTBEAT_TIMEOUT_MIN);
        let retry_delay = (interval / 4).max(RETRY_MIN);
        let (controllers, mut is_failing) = (client.controllers(), false);
        loop {
            client.inner.session_runtime.wait_for_shard_progress().await;
            let is_leaving = *leaves.borrow_and_update();
            let beat = |channel| member.heartbeat(rpc::sessions(channel), session, is_leaving);
            let outcome = match is_failing {
                false => controllers.call_once(limit, beat).await,
                // With one call at a time, the session would expire during the wait for a second silent controller.
                true => controllers.call_staggered(limit, retry_delay, beat).await,
            };
            let wait = match outcome {
                Ok(is_valid) => {
                    if std::mem::take(&mut is_failing) {
                        info!("a controller accepts heartbeats again");
                    }
                    if is_leaving {
                        self.has_left.send_replace(true);
                    } else if !is_valid {
                        self.mark_lost(session);
                    }
                    interval
                }
                Err(status) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        let error = status.message();
                        warn!(error, "a heartbeat failed; trying the next controller");
                    }
                    retry_delay
                }
            };
            tokio::select! {
                biased;
                _ = current.wait_for(|current| *current != Some(session)) => return,
                () = sleep(wait) => {}
                _ = leaves.changed() => {}
            }
        }
    }
}

/// Adds to a refused registration that another process has kept the session alive meanwhile.
pub fn mark_as_duplicate_process(mut refusal: Status) -> Status {
    refusal
        .metadata_mut()
        .insert(CLONE_HEADER, MetadataValue::from_static("1"));
    refusal
}

pub fn is_duplicate_process_refusal(refusal: &Status) -> bool {
    refusal.metadata().contains_key(CLONE_HEADER)
}

pub fn request_with_number_header<T>(message: T, header: &'static str, number: u64) -> Request<T> {
    let mut request = Request::new(message);
    let value = MetadataValue::from(number);
    request.metadata_mut().insert(header, value);
    request
}

/// Returns 0 if the request has no such header.
pub fn read_number_header<T>(request: &Request<T>, header: &'static str) -> Result<u64, Status> {
    let Some(value) = request.metadata().get(header) else {
        return Ok(0);
    };
    let number = value.to_str().ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| Status::invalid_argument(format!("the header {header} is not a number")))
}

/// Calls one controller after the other until one has registered the member.
async fn register_with_retries<M: SessionMember>(
    client: &ControllerClient,
    member: &M,
) -> (M::Session, Duration) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let other_cluster = ReminderLogLimit::default();
    let unregistered = LogLimit::<5>::default();
    loop {
        client.inner.session_runtime.wait_for_shard_progress().await;
        let ours = client.cluster_id();
        let mut address = String::new();
        let outcome = client.controllers().call_once(CALL_TIMEOUT, |channel| {
            address.push_str(channel.address());
            member.register(rpc::sessions(channel), ours.to_owned())
        });
        let outcome = outcome.await;
        match outcome {
            Ok(registered) if ours.is_empty() || ours == registered.cluster_id => {
                let interval = match registered.heartbeat_interval_ms {
                    0 => HEARTBEAT_INTERVAL_DEFAULT,
                    ms => Duration::from_millis(ms.into()),
                };
                return (registered.session, interval);
            }
            Ok(registered) => {
                error!(
                    ours,
                    theirs = registered.cluster_id,
                    "the controllers belong to another cluster; check controllers and data-dir"
                );
                backoff.skip_to_max();
            }
            Err(status) if rpc::is_wrong_cluster_error(&status) => {
                if other_cluster.admit_now() {
                    error!(
                        error = status.message(),
                        "the controllers belong to another cluster"
                    );
                }
            }
            Err(status) => {
                // Log the first failure, then one every few seconds: controllers may start last.
                if unregistered.admit_now() {
                    info!(
                        address,
                        code = ?status.code(),
                        error = status.message(),
                        "not registered with the controllers yet"
                    );
                }
            }
        }
        sleep(backoff.next_delay_with_jitter()).await;
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::cluster_level::RecordedLevel;
    use tokio::sync::Mutex;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::rpc::OwnCluster;
    use crate::{ControllerClientOptions, JoinPolicy};

    /// A heartbeat gets a response only while another one waits in vain.
    #[derive(Default)]
    struct BehindSilentControllers {
        waiting: Mutex<()>,
        responded: CancellationToken,
    }

    impl SessionMember for BehindSilentControllers {
        type Session = ();

        const CHECKS_PASSWORDS: bool = false;

        async fn register(
            &self,
            _: SessionRpcClient,
            _: String,
        ) -> Result<SessionGrant<()>, Status> {
            Err(Status::unimplemented("the test begins with a session"))
        }

        async fn heartbeat(&self, _: SessionRpcClient, (): (), _: bool) -> Result<bool, Status> {
            if let Ok(_waiting) = self.waiting.try_lock() {
                std::future::pending::<()>().await;
            }
            self.responded.cancel();
            Ok(true)
        }
    }

    #[tokio::test]
    async fn a_repeated_heartbeat_does_not_wait_for_a_silent_controller() {
        let folder = tempfile::tempdir().unwrap();
        let client = ControllerClient::open(ControllerClientOptions {
            controllers: Vec::from_iter((1..=3).map(|id| format!("c{id}.test:1"))),
            data_dir: folder.path().to_owned(),
            join_policy: JoinPolicy::AnyCluster,
            level: RecordedLevel::default(),
            cluster: OwnCluster::default(),
            stop: CancellationToken::new(),
        });
        let (client, member) = (client.unwrap(), BehindSilentControllers::default());
        let session = SessionHandle::default();
        session.subscribe.send_replace(Some(()));
        let heartbeats = session.send_heartbeats(&client, &member, (), RETRY_MIN);
        let heartbeats = member.responded.run_until_cancelled(heartbeats);
        assert_eq!(timeout(Duration::from_secs(30), heartbeats).await, Ok(None));
    }
}
