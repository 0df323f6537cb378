//! Fetch sessions (KIP-227). The gateway remembers which partitions a consumer fetches. So a request contains only the
//! partitions that the consumer adds, changes or removes, and a response only those with something new. A session
//! belongs to one gateway; at another one the client starts a new session.
//!
//! Invariants: sessions and their partitions are bounded. The epoch of a session rises with each request,
//! and a repeated or late request is refused. A session that is dropped costs its client one full request.
//! Only the principal that began a session can use or end it.

pub mod at_brokers;
pub mod partition;
mod watched;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_security::principal::Principal;
use parking_lot::{Mutex, MutexGuard};

use self::at_brokers::BrokerSessions;
use self::partition::{AnsweredPartition, PartitionKey, WantedPartition};
use self::watched::WatchedPartitions;
use crate::error::ErrorCode;
use crate::protocol::fetch::{FetchResponse, TopicFetched};
use crate::protocol::produce::TopicKey;

/// A gateway accepts as many connections by default.
pub const SESSIONS_MAX: usize = 10_000;
/// Most partitions in all sessions together: about 100 MB, at 200 bytes each.
const PARTITIONS_MAX: usize = 500_000;
/// A new session may replace one that was not used for this long, or a smaller one that
/// began this long ago (Kafka's rule).
const EVICTION_AGE: Duration = Duration::from_secs(120);

/// Epoch of a request that starts a session, and of one that ends its session or wants none.
const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

/// What a fetch request contains about its session.
#[derive(Debug)]
pub struct SessionRequest {
    pub principal: Principal,

    /// 0 if there is no session yet.
    pub session_id: i32,
    pub epoch: i32,
    pub uses_topic_ids: bool,
    /// All partitions; in a session, only those that changed.
    pub partitions: Vec<WantedPartition>,
    pub forgotten: Vec<PartitionKey>,
}

/// One fetch, from its request to its answer.
#[derive(Debug)]
pub struct Fetch {
    /// Empty until `take_due`, and unless the fetch continues a session.
    pub at_brokers: BrokerSessions,
    /// With those that the request does not name.
    pub partition_count: usize,
    /// The partitions of a request that continues no session.
    named: Vec<WantedPartition>,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Sessionless,
    /// The answer starts a session.
    Full {
        uses_topic_ids: bool,
        owner: Principal,
    },
    /// `epoch` is the epoch of the session while this request is being answered.
    Incremental {
        session_id: i32,
        epoch: i32,
        state: Arc<Mutex<SessionState>>,
    },
}

#[derive(Debug)]
struct Session {
    owner: Principal,
    uses_topic_ids: bool,
    partition_count: usize,
    began: Instant,
    used: Instant,
    state: Arc<Mutex<SessionState>>,
}

/// What a session shares with its fetch. It has a lock of its own, so that its fetches delay no other session.
#[derive(Debug)]
struct SessionState {
    /// The epoch that the next request must have.
    epoch: i32,
    /// The partitions of the full request, until the next one. Many clients begin a session with every fetch.
    initial: Vec<WantedPartition>,
    partitions: WatchedPartitions,
}

/// All sessions of this gateway.
#[derive(Debug)]
pub struct FetchSessions {
    inner: Mutex<Sessions>,
}

#[derive(Debug, Default)]
struct Sessions {
    by_id: HashMap<i32, Session>,
    partition_count: usize,
    sessions_max: usize,
    partitions_max: usize,
}

impl Fetch {
    pub fn continues_session(&self) -> bool {
        matches!(self.kind, Kind::Incremental { .. })
    }

    /// Visits the topics of all partitions, due or not.
    pub fn visit_topics(&self, mut visit: impl FnMut(&Arc<TopicKey>)) {
        let watched = self.state().map(|state| state.partitions.topics());
        let named = self.named.chunk_by(|a, b| a.key.topic == b.key.topic);
        let named = named.map(|topic| &topic[0].key.topic);
        for topic in named.chain(watched.iter().flatten()) {
            visit(topic);
        }
    }

    /// The partitions that the fetch has to look at. The others are settled in `at_brokers`.
    pub fn take_due(&mut self) -> Vec<WantedPartition> {
        let taken = self.state().map(|mut state| state.partitions.take_due());
        let Some((due, at_brokers)) = taken else {
            return std::mem::take(&mut self.named);
        };
        self.at_brokers = at_brokers;
        due
    }

    /// Returns the partitions that were woken in `at_brokers`.
    pub fn look_up(&self, woken: Vec<PartitionKey>) -> Vec<WantedPartition> {
        let found = self.state().map(|state| state.partitions.look_up(woken));
        found.unwrap_or_default()
    }

    /// An answer without partitions, in place of `finish`. A session goes on, and a new one does not begin.
    pub fn unanswered(self) -> FetchResponse {
        let session_id = match self.kind {
            Kind::Incremental { session_id, .. } => session_id,
            Kind::Sessionless | Kind::Full { .. } => 0,
        };
        FetchResponse {
            session_id,
            ..FetchResponse::default()
        }
    }

    fn new(kind: Kind, named: Vec<WantedPartition>, partition_count: usize) -> Self {
        Fetch {
            at_brokers: BrokerSessions::default(),
            partition_count,
            named,
            kind,
        }
    }

    /// `None` without a session, and once a later request has taken the session over. This fetch is refused then.
    fn state(&self) -> Option<MutexGuard<'_, SessionState>> {
        let Kind::Incremental { epoch, state, .. } = &self.kind else {
            return None;
        };
        Some(state.lock()).filter(|state| state.epoch == *epoch)
    }
}

impl Default for FetchSessions {
    fn default() -> Self {
        Self::new(SESSIONS_MAX, PARTITIONS_MAX)
    }
}

impl FetchSessions {
    fn new(sessions_max: usize, partitions_max: usize) -> Self {
        Self {
            inner: Mutex::new(Sessions {
                sessions_max,
                partitions_max,
                ..Sessions::default()
            }),
        }
    }

    /// Applies a request to its session, if it has one.
    pub fn begin(&self, request: SessionRequest, now: Instant) -> Result<Fetch, ErrorCode> {
        if matches!(request.epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            if request.session_id != 0 {
                let mut sessions = self.lock();
                if sessions.of(&request).is_some() {
                    sessions.remove(request.session_id);
                }
            }
            let uses_topic_ids = request.uses_topic_ids;
            let kind = match request.epoch {
                INITIAL_EPOCH => Kind::Full {
                    uses_topic_ids,
                    owner: request.principal,
                },
                _ => Kind::Sessionless,
            };
            let count = request.partitions.len();
            return Ok(Fetch::new(kind, request.partitions, count));
        }
        let mut sessions = self.lock();
        let session = sessions.of(&request);
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        let mut state = session.state.lock();
        if state.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        state.epoch = next_epoch(state.epoch);
        session.used = now;
        let kind = Kind::Incremental {
            session_id: request.session_id,
            epoch: state.epoch,
            state: session.state.clone(),
        };
        let (changed, forgotten) = (&request.partitions, &request.forgotten);
        let initial = std::mem::take(&mut state.initial);
        if initial.is_empty() && changed.is_empty() && forgotten.is_empty() {
            return Ok(Fetch::new(kind, Vec::new(), session.partition_count));
        }
        state.partitions.change(&initial, &[]);
        state.partitions.change(changed, forgotten);
        let count = state.partitions.count();
        drop(state);
        let before = std::mem::replace(&mut session.partition_count, count);
        sessions.partition_count = sessions.partition_count - before + count;
        if count == 0 {
            sessions.remove(request.session_id);
            return Ok(Fetch::new(Kind::Sessionless, Vec::new(), 0));
        }
        if sessions.partition_count > sessions.partitions_max {
            sessions.remove(request.session_id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(Fetch::new(kind, Vec::new(), count))
    }

    /// Builds the client's answer. `answers` has all partitions that were due or woken, in the order of their places.
    pub fn finish(
        &self,
        fetch: Fetch,
        mut answers: Vec<AnsweredPartition>,
        now: Instant,
    ) -> FetchResponse {
        let mut response = FetchResponse::default();
        match fetch.kind {
            Kind::Sessionless => {}
            Kind::Full {
                uses_topic_ids,
                owner,
            } => {
                let state = SessionState::new(&answers);
                let session = Session {
                    owner,
                    uses_topic_ids,
                    partition_count: state.initial.len(),
                    began: now,
                    used: now,
                    state: Arc::new(Mutex::new(state)),
                };
                response.session_id = self.lock().add(session, now).unwrap_or(0);
            }
            Kind::Incremental {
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
                state.partitions.store(&mut answers, fetch.at_brokers);
            }
        }
        response.topics = by_topic(answers);
        response
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.inner.lock()
    }
}

impl SessionState {
    /// After the answer to a full request.
    fn new(answers: &[AnsweredPartition]) -> Self {
        // A partition that was named twice is refused the second time, and kept once.
        let refused = ErrorCode::InvalidRequest.code();
        let kept = answers
            .iter()
            .filter(|one| one.answer.error_code != refused);
        let mut initial = Vec::from_iter(kept.map(|one| {
            let mut wanted = one.wanted.clone();
            wanted.slot.sent = one.sent();
            wanted
        }));
        initial.shrink_to_fit();
        SessionState {
            epoch: next_epoch(INITIAL_EPOCH),
            initial,
            partitions: WatchedPartitions::default(),
        }
    }
}

impl Sessions {
    fn of(&mut self, request: &SessionRequest) -> Option<&mut Session> {
        let session = self.by_id.get_mut(&request.session_id);
        session.filter(|session| session.owner == request.principal)
    }

    /// Adds a session and returns its id; `None` if there is no room.
    fn add(&mut self, session: Session, now: Instant) -> Option<i32> {
        let size = session.partition_count;
        if !self.make_room(size, now) {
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

    fn has_room(&self, size: usize) -> bool {
        self.by_id.len() < self.sessions_max && self.partition_count + size <= self.partitions_max
    }

    /// Makes room for a session with `size` partitions by dropping others: unused ones first, then the smallest.
    fn make_room(&mut self, size: usize, now: Instant) -> bool {
        if self.has_room(size) {
            return true;
        }
        let is_old = |at: Instant| now.saturating_duration_since(at) > EVICTION_AGE;
        let evictable = self.by_id.iter().filter_map(|(id, session)| {
            let (is_used, its_size) = (!is_old(session.used), session.partition_count);
            let may_go = !is_used || (is_old(session.began) && its_size < size);
            may_go.then_some((is_used, its_size, *id))
        });
        let mut evictable: Vec<(bool, usize, i32)> = evictable.collect();
        evictable.sort_unstable();
        for (_, _, id) in evictable {
            self.remove(id);
            if self.has_room(size) {
                return true;
            }
        }
        false
    }
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Consecutive partitions of the same topic form one topic of the answer.
fn by_topic(answers: Vec<AnsweredPartition>) -> Vec<TopicFetched> {
    let mut topics = Vec::new();
    let mut answers = answers.into_iter();
    while let Some(first) = answers.as_slice().first() {
        let key = &first.wanted.key.topic;
        let rest = answers.as_slice().iter();
        let count = rest.take_while(|one| one.wanted.key.topic == *key).count();
        let (name, topic_id) = match TopicKey::clone(key) {
            TopicKey::Name(name) => (name, Default::default()),
            TopicKey::Id(id) => (Default::default(), id),
        };
        let partitions = answers.by_ref().take(count).map(|one| one.answer);
        topics.push(TopicFetched {
            name,
            topic_id,
            partitions: partitions.collect(),
        });
    }
    topics
}

#[cfg(test)]
mod fetch_sessions_test;
