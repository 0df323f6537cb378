//! Fetch sessions (KIP-227). The gateway remembers which partitions a consumer fetches. So a request contains only the
//! partitions that the consumer adds, changes or removes, and a response only those with something new. A session
//! belongs to one gateway; at another one the client starts a new session.
//!
//! Invariants: sessions and their partitions are bounded. The epoch of a session rises with each request,
//! and a repeated or late request is refused. A session that is dropped costs its client one full request.
//! Only the principal that began a session can use or end it.

pub mod broker_sessions;
pub mod open_poll;
pub mod partition;
mod session_partitions;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_security::principal::Principal;
use chronik_service::memory::MemoryBudget;
use parking_lot::{Mutex, MutexGuard};

use self::broker_sessions::BrokerFetchSessions;
use self::partition::{CompletedPartition, PartitionKey, RequestedPartition};
use self::session_partitions::SessionPartitions;
use crate::error::ErrorCode;
use crate::protocol::fetch::{FetchResponse, FetchTopicResponse};
use crate::protocol::produce::TopicKey;

/// A gateway accepts as many connections by default.
pub const SESSIONS_MAX: usize = 10_000;
/// Most partitions in all sessions together, unless they would take more than their share of the memory budget.
const PARTITIONS_MAX: usize = 500_000;
const PARTITION_BYTES: usize = 200;
const BUDGET_PARTS: usize = 8;
/// A new session may replace one that was not used for this long, or a smaller one that
/// began this long ago (Kafka's rule).
const EVICTION_AGE: Duration = Duration::from_secs(120);

/// Epoch of a request that starts a session, and of one that ends its session or wants none.
const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

/// What a fetch request contains about its session.
#[derive(Debug)]
pub struct FetchSessionRequest {
    pub principal: Principal,

    /// 0 if there is no session yet.
    pub session_id: i32,
    pub epoch: i32,
    pub uses_topic_ids: bool,
    /// All partitions; in a session, only those that changed.
    pub partitions: Vec<RequestedPartition>,
    pub forgotten: Vec<PartitionKey>,
}

/// One fetch, from its request to its response.
#[derive(Debug)]
pub struct FetchSessionContext {
    /// Empty until `take_due_partitions`, and unless the fetch continues a session.
    pub broker_sessions: BrokerFetchSessions,
    /// Includes the partitions that the request does not name.
    pub partition_count: usize,
    /// The partitions of a request that continues no session.
    request_partitions: Vec<RequestedPartition>,
    kind: FetchKind,
}

#[derive(Debug)]
enum FetchKind {
    Sessionless,
    /// The response starts a session.
    Full {
        uses_topic_ids: bool,
        owner: Principal,
    },
    /// `epoch` is the epoch of the session while this request is being handled.
    Incremental {
        session_id: i32,
        epoch: i32,
        state: Arc<Mutex<FetchSessionState>>,
    },
}

#[derive(Debug)]
struct ClientFetchSession {
    owner: Principal,
    uses_topic_ids: bool,
    partition_count: usize,
    created_at: Instant,
    last_used: Instant,
    state: Arc<Mutex<FetchSessionState>>,
}

/// What a session shares with its fetch. It has a lock of its own, so that its fetches delay no other session.
#[derive(Debug)]
struct FetchSessionState {
    /// The epoch that the next request must have.
    epoch: i32,
    /// The partitions of the full request, until the next one. Many clients begin a session with every fetch.
    initial: Vec<RequestedPartition>,
    partitions: SessionPartitions,
}

/// All sessions of this gateway.
#[derive(Debug)]
pub struct FetchSessions {
    inner: Mutex<SessionCache>,
}

#[derive(Debug, Default)]
struct SessionCache {
    by_id: HashMap<i32, ClientFetchSession>,
    partition_count: usize,
    sessions_max: usize,
    partitions_max: usize,
}

impl FetchSessionContext {
    pub fn continues_session(&self) -> bool {
        matches!(self.kind, FetchKind::Incremental { .. })
    }

    /// Visits the topics of all partitions, due or not.
    pub fn visit_topics(&self, mut visit: impl FnMut(&Arc<TopicKey>)) {
        let watched = self.state().map(|state| state.partitions.topics());
        let named = self
            .request_partitions
            .chunk_by(|a, b| a.key.topic == b.key.topic);
        let named = named.map(|topic| &topic[0].key.topic);
        for topic in named.chain(watched.iter().flatten()) {
            visit(topic);
        }
    }

    /// The partitions that the fetch has to read. The others are parked in `broker_sessions`.
    pub fn take_due_partitions(&mut self) -> Vec<RequestedPartition> {
        let taken = self
            .state()
            .map(|mut state| state.partitions.take_due_partitions());
        let Some((due, broker_sessions)) = taken else {
            return std::mem::take(&mut self.request_partitions);
        };
        self.broker_sessions = broker_sessions;
        due
    }

    /// Returns the partitions that were woken in `broker_sessions`.
    pub fn look_up_woken_partitions(&self, woken: Vec<PartitionKey>) -> Vec<RequestedPartition> {
        let found = self.state().map(|state| state.partitions.look_up(woken));
        found.unwrap_or_default()
    }

    /// A response without partitions, in place of `finish_fetch`. A session goes on, and a new one does not begin.
    pub fn into_empty_response(self) -> FetchResponse {
        let session_id = match self.kind {
            FetchKind::Incremental { session_id, .. } => session_id,
            FetchKind::Sessionless | FetchKind::Full { .. } => 0,
        };
        FetchResponse {
            session_id,
            ..FetchResponse::default()
        }
    }

    fn new(kind: FetchKind, named: Vec<RequestedPartition>, partition_count: usize) -> Self {
        FetchSessionContext {
            broker_sessions: BrokerFetchSessions::default(),
            partition_count,
            request_partitions: named,
            kind,
        }
    }

    /// `None` without a session, and once a later request has taken the session over. This fetch is refused then.
    fn state(&self) -> Option<MutexGuard<'_, FetchSessionState>> {
        let FetchKind::Incremental { epoch, state, .. } = &self.kind else {
            return None;
        };
        Some(state.lock()).filter(|state| state.epoch == *epoch)
    }
}

#[cfg(test)]
impl Default for FetchSessions {
    fn default() -> Self {
        Self::new(SESSIONS_MAX, PARTITIONS_MAX)
    }
}

impl FetchSessions {
    pub fn within(budget: MemoryBudget) -> Self {
        let affordable = budget.share_bytes(BUDGET_PARTS) / PARTITION_BYTES;
        Self::new(SESSIONS_MAX, affordable.min(PARTITIONS_MAX))
    }

    fn new(sessions_max: usize, partitions_max: usize) -> Self {
        Self {
            inner: Mutex::new(SessionCache {
                sessions_max,
                partitions_max,
                ..SessionCache::default()
            }),
        }
    }

    /// Applies a request to its session, if it has one.
    pub fn begin_fetch(
        &self,
        request: FetchSessionRequest,
        now: Instant,
    ) -> Result<FetchSessionContext, ErrorCode> {
        if matches!(request.epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            if request.session_id != 0 {
                let mut sessions = self.lock();
                if sessions.find_callers_session(&request).is_some() {
                    sessions.remove(request.session_id);
                }
            }
            let uses_topic_ids = request.uses_topic_ids;
            let kind = match request.epoch {
                INITIAL_EPOCH => FetchKind::Full {
                    uses_topic_ids,
                    owner: request.principal,
                },
                _ => FetchKind::Sessionless,
            };
            let count = request.partitions.len();
            return Ok(FetchSessionContext::new(kind, request.partitions, count));
        }
        let mut sessions = self.lock();
        let session = sessions.find_callers_session(&request);
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut state = session.state.lock();
        if state.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        state.epoch = next_epoch(state.epoch);
        session.last_used = now;
        let kind = FetchKind::Incremental {
            session_id: request.session_id,
            epoch: state.epoch,
            state: session.state.clone(),
        };
        let (changed, forgotten) = (&request.partitions, &request.forgotten);
        let initial = std::mem::take(&mut state.initial);
        if initial.is_empty() && changed.is_empty() && forgotten.is_empty() {
            return Ok(FetchSessionContext::new(
                kind,
                Vec::new(),
                session.partition_count,
            ));
        }
        state.partitions.apply_changes(&initial, &[]);
        state.partitions.apply_changes(changed, forgotten);
        let count = state.partitions.count();
        drop(state);
        let before = std::mem::replace(&mut session.partition_count, count);
        sessions.partition_count = sessions.partition_count - before + count;
        if count == 0 {
            sessions.remove(request.session_id);
            return Ok(FetchSessionContext::new(
                FetchKind::Sessionless,
                Vec::new(),
                0,
            ));
        }
        if sessions.partition_count > sessions.partitions_max {
            sessions.remove(request.session_id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(FetchSessionContext::new(kind, Vec::new(), count))
    }

    /// Builds the client's response. `results` has all partitions that were due or woken, in fetch order.
    pub fn finish_fetch(
        &self,
        fetch: FetchSessionContext,
        mut results: Vec<CompletedPartition>,
        now: Instant,
    ) -> FetchResponse {
        let mut response = FetchResponse::default();
        match fetch.kind {
            FetchKind::Sessionless => {}
            FetchKind::Full {
                uses_topic_ids,
                owner,
            } => {
                let state = FetchSessionState::new(&results);
                let session = ClientFetchSession {
                    owner,
                    uses_topic_ids,
                    partition_count: state.initial.len(),
                    created_at: now,
                    last_used: now,
                    state: Arc::new(Mutex::new(state)),
                };
                response.session_id = self.lock().add(session, now).unwrap_or(0);
            }
            FetchKind::Incremental {
                session_id,
                epoch,
                state,
            } => {
                response.session_id = session_id;
                // If the session was dropped meanwhile, the client's next request will be refused.
                let mut state = state.lock();
                if state.epoch != epoch {
                    response.error_code = ErrorCode::InvalidFetchSessionEpoch.code();
                    return response;
                }
                state
                    .partitions
                    .store_results(&mut results, fetch.broker_sessions);
            }
        }
        response.topics = group_by_topic(results);
        response
    }

    fn lock(&self) -> MutexGuard<'_, SessionCache> {
        self.inner.lock()
    }
}

impl FetchSessionState {
    /// The state after the response to a full request.
    fn new(results: &[CompletedPartition]) -> Self {
        // A partition that was named twice is refused the second time, and kept once.
        let refused = ErrorCode::InvalidRequest.code();
        let kept = results
            .iter()
            .filter(|one| one.response.error_code != refused);
        let mut initial = Vec::from_iter(kept.map(|one| {
            let mut requested = one.requested.clone();
            requested.cached.last_sent = one.sent_watermarks();
            requested
        }));
        initial.shrink_to_fit();
        FetchSessionState {
            epoch: next_epoch(INITIAL_EPOCH),
            initial,
            partitions: SessionPartitions::default(),
        }
    }
}

impl SessionCache {
    fn find_callers_session(
        &mut self,
        request: &FetchSessionRequest,
    ) -> Option<&mut ClientFetchSession> {
        let session = self.by_id.get_mut(&request.session_id);
        session.filter(|session| session.owner == request.principal)
    }

    /// Adds a session and returns its id; `None` if the cache is full.
    fn add(&mut self, session: ClientFetchSession, now: Instant) -> Option<i32> {
        let size = session.partition_count;
        if !self.evict_to_fit(size, now) {
            return None;
        }
        let id = loop {
            let id = rand::random_range(1..=i32::MAX);
            if !self.by_id.contains_key(&id) {
                break id;
            }
        };
        self.partition_count += size;
        self.by_id.insert(id, session);
        Some(id)
    }

    fn remove(&mut self, id: i32) {
        if let Some(session) = self.by_id.remove(&id) {
            self.partition_count -= session.partition_count;
        }
    }

    fn has_capacity(&self, size: usize) -> bool {
        self.by_id.len() < self.sessions_max && self.partition_count + size <= self.partitions_max
    }

    /// Frees capacity for a session with `size` partitions by dropping others: unused ones first, then the smallest.
    fn evict_to_fit(&mut self, size: usize, now: Instant) -> bool {
        if self.has_capacity(size) {
            return true;
        }
        let is_old = |at: Instant| now.saturating_duration_since(at) > EVICTION_AGE;
        let evictable = self.by_id.iter().filter_map(|(id, session)| {
            let (is_used, its_size) = (!is_old(session.last_used), session.partition_count);
            let may_go = !is_used || (is_old(session.created_at) && its_size < size);
            may_go.then_some((is_used, its_size, *id))
        });
        let mut evictable: Vec<(bool, usize, i32)> = evictable.collect();
        evictable.sort_unstable();
        for (_, _, id) in evictable {
            self.remove(id);
            if self.has_capacity(size) {
                return true;
            }
        }
        false
    }
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Consecutive partitions of the same topic form one topic of the response.
fn group_by_topic(results: Vec<CompletedPartition>) -> Vec<FetchTopicResponse> {
    let mut topics = Vec::new();
    let mut results = results.into_iter();
    while let Some(first) = results.as_slice().first() {
        let key = &first.requested.key.topic;
        let rest = results.as_slice().iter();
        let count = rest
            .take_while(|one| one.requested.key.topic == *key)
            .count();
        let (name, topic_id) = match TopicKey::clone(key) {
            TopicKey::Name(name) => (name, Default::default()),
            TopicKey::Id(id) => (Default::default(), id),
        };
        let partitions = results.by_ref().take(count).map(|one| one.response);
        topics.push(FetchTopicResponse {
            name,
            topic_id,
            partitions: partitions.collect(),
        });
    }
    topics
}

#[cfg(test)]
mod fetch_sessions_test;
