//! The gateway's copy of `_schemas`. `follower` keeps it up to date, `writer` appends to the topic, and this file
//! reads.
//!
//! Invariant: only a state that has caught up with the leader since a request began can show that something is absent.

mod follower;
mod topic;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use chronik_gateway_core::feature::GatewayHandle;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{RegistryError, Result};
use crate::ids::SchemasTopicHistory;
use crate::metrics::RegistryMetrics;
use crate::state::RegistryState;
use crate::threads::{BlockingThreadLimit, GatewayStoppingError};
use topic::SchemasTopic;

/// Long enough for the election of a leader.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const REQUEST_THREADS: usize = 2;

/// One per gateway.
pub struct RegistryStore {
    pub gateway: GatewayHandle,
    pub metrics: Arc<RegistryMetrics>,
    /// For the work of requests.
    pub threads: BlockingThreadLimit,
    /// Only the follower sends.
    snapshot: watch::Sender<Arc<RegistrySnapshot>>,
    /// The changes of one gateway would only conflict with each other.
    change_lock: Mutex<()>,
}

/// The state at one offset.
#[derive(Debug, Clone, Default)]
pub struct RegistrySnapshot {
    pub state: RegistryState,
    /// `None` if there is no topic.
    history: Option<SchemasTopicHistory>,
    next_offset: i64,
    /// It has reached the end of the log at least once.
    is_loaded: bool,
    /// Why the follower has stopped.
    failure: Option<String>,
}

/// The state on which a request is served.
pub struct RegistryView {
    snapshot: Arc<RegistrySnapshot>,
    /// Why it may lack recent changes.
    stale_reason: Option<RegistryError>,
}

impl RegistryStore {
    pub fn new(gateway: GatewayHandle, metrics: Arc<RegistryMetrics>) -> Self {
        Self {
            gateway,
            metrics,
            threads: BlockingThreadLimit::new(REQUEST_THREADS),
            snapshot: watch::Sender::default(),
            change_lock: Mutex::default(),
        }
    }

    /// The state as it is, without a request to the leader. `None` while it is being loaded.
    pub fn local_snapshot(&self) -> Option<Arc<RegistrySnapshot>> {
        let snapshot = self.snapshot.borrow();
        (snapshot.is_loaded && snapshot.failure.is_none()).then(|| snapshot.clone())
    }

    /// Whether the gateway's image has the registry's topic, without which there is no schema.
    pub fn has_topic(&self) -> bool {
        SchemasTopic::from_image(&self.gateway.image()).is_some()
    }

    /// Catches up with the leader. If that is unreachable, the view is the last state.
    pub async fn fresh_or_stale_view(&self) -> Result<RegistryView> {
        let (snapshot, stale) = match self.linearizable_snapshot().await {
            Ok(snapshot) => (snapshot, None),
            Err(error) => (
                self.local_snapshot().ok_or_else(|| error.clone())?,
                Some(error),
            ),
        };
        Ok(RegistryView {
            snapshot,
            stale_reason: stale,
        })
    }

    /// The current state if `has_item` holds for it, and else a `fresh_or_stale_view`. For items that never change.
    pub async fn local_or_fresh_view(
        &self,
        has_item: impl Fn(&RegistryState) -> bool,
    ) -> Result<RegistryView> {
        match self
            .local_snapshot()
            .filter(|snapshot| has_item(&snapshot.state))
        {
            Some(snapshot) => Ok(snapshot.into()),
            None => self.fresh_or_stale_view().await,
        }
    }

    /// A state with every change that was acknowledged before this call.
    pub async fn linearizable_snapshot(&self) -> Result<Arc<RegistrySnapshot>> {
        self.catch_up(Instant::now() + READ_TIMEOUT).await
    }

    async fn catch_up(&self, deadline: Instant) -> Result<Arc<RegistrySnapshot>> {
        let mut why = "the leader of its topic does not respond".to_owned();
        let attempts = async {
            loop {
                match self.try_catch_up(&mut why).await {
                    Some(snapshot) => return snapshot,
                    None => sleep(RETRY_PAUSE).await,
                }
            }
        };
        match timeout_at(deadline, attempts).await {
            Ok(snapshot) => match &snapshot.failure {
                Some(failure) => Err(RegistryError::Unavailable(failure.clone())),
                None => Ok(snapshot),
            },
            Err(_) => Err(RegistryError::Unavailable(why)),
        }
    }

    /// Keeps `why` up to date with what it waits for, or what has failed.
    async fn try_catch_up(&self, why: &mut String) -> Option<Arc<RegistrySnapshot>> {
        let Some(topic) = SchemasTopic::from_image(&self.gateway.image()) else {
            let absent = topic::confirm_topic_absent(&self.gateway).await;
            return absent
                .map_err(|cause| *why = cause)
                .ok()
                .map(|()| Arc::default());
        };
        let end = topic.fetch_high_watermark(&self.gateway).await;
        let end = end.map_err(|cause| *why = cause).ok()?;
        "this gateway is still loading the schemas".clone_into(why);
        self.wait_for_offset(&topic.history, end).await
    }

    /// `None` after a while, because the topic may have entered another history.
    async fn wait_for_offset(
        &self,
        history: &SchemasTopicHistory,
        offset: i64,
    ) -> Option<Arc<RegistrySnapshot>> {
        let mut snapshots = self.snapshot.subscribe();
        let reached = snapshots.wait_for(|snapshot| {
            snapshot.history.as_ref() == Some(history)
                && (snapshot.next_offset >= offset || snapshot.failure.is_some())
        });
        let reached = timeout_at(Instant::now() + READ_TIMEOUT, reached).await;
        Some(reached.ok()?.ok()?.clone())
    }

    /// Fails if this registry must not write to the topic, whatever its mode is.
    pub fn check_writable(&self) -> Result<()> {
        let refusal = SchemasTopic::from_image(&self.gateway.image())
            .and_then(|topic| topic.read_only_reason);
        refusal.map_or(Ok(()), |why| Err(RegistryError::NotPermitted(why)))
    }

    /// A registry that has more refuses new schemas.
    fn size_max_bytes(&self) -> usize {
        self.gateway.memory_budget().share_bytes(4)
    }
}

impl RegistryView {
    /// Runs a query. What a stale state lacks is not reported as absent.
    pub fn query<T>(&self, query: impl FnOnce(&RegistryState) -> Result<T>) -> Result<T> {
        query(&self.snapshot.state).map_err(|error| match &self.stale_reason {
            Some(stale) if error.is_not_found() => stale.clone(),
            _ => error,
        })
    }
}

impl From<Arc<RegistrySnapshot>> for RegistryView {
    fn from(snapshot: Arc<RegistrySnapshot>) -> Self {
        Self {
            snapshot,
            stale_reason: None,
        }
    }
}

impl From<GatewayStoppingError> for RegistryError {
    fn from(error: GatewayStoppingError) -> Self {
        Self::Unavailable(error.to_string())
    }
}
