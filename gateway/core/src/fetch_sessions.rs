//! Fetch sessions (KIP-227). The gateway remembers which partitions a consumer fetches. So a request contains only the
//! partitions that the consumer adds, changes or removes, and a response only those with something new. A session
//! belongs to one gateway; at another one the client starts a new session.
//!
//! Invariants: sessions and their partitions are bounded. The epoch of a session rises with each request,
//! and a repeated or late request is refused. A session that is dropped costs its client one full request.
//! Only the principal that began a session can use or end it.

pub mod at_brokers;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_security::principal::Principal;
use parking_lot::{Mutex, MutexGuard};

use self::at_brokers::BrokerSessions;
use crate::error::ErrorCode;
use crate::protocol::fetch::{FetchResponse, PartitionFetched};
use crate::protocol::produce::TopicKey;

/// A gateway accepts as many connections by default.
pub const SESSIONS_MAX: usize = 10_000;
/// Most partitions in all sessions together: about 70 MB, with the copies of what the brokers keep.
const PARTITIONS_MAX: usize = 500_000;
/// A new session may replace one that was not used for this long, or a smaller one that
/// began this long ago (Kafka's rule).
const EVICTION_AGE: Duration = Duration::from_secs(120);

/// Epoch of a request that starts a session, and of one that ends its session or wants none.
const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

/// A partition that a consumer fetches, and what the consumer was last sent about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedPartition {
    pub topic: TopicKey,
    pub index: i32,
    pub fetch_offset: i64,
    pub max_bytes: i32,
    pub current_leader_epoch: i32,
    pub last_fetched_epoch: i32,
    /// High watermark, last stable offset and log start offset in the last answer. `None`: the next answer contains the
    /// partition.
    pub sent: Option<[i64; 3]>,
}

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
    pub forgotten: Vec<(TopicKey, i32)>,
}

/// A fetch with its complete list of partitions.
#[derive(Debug)]
pub struct Fetch {
    pub partitions: Arc<Vec<WantedPartition>>,
    /// `None` unless the fetch continues a session. Many clients that begin one never use it.
    pub at_brokers: Option<BrokerSessions>,
    kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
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
    },
}

#[derive(Debug)]
struct Session {
    owner: Principal,

    /// The epoch that the next request must have.
    epoch: i32,
    uses_topic_ids: bool,
    partitions: Arc<Vec<WantedPartition>>,
    at_brokers: BrokerSessions,
    began: Instant,
    used: Instant,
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

    /// Determines which partitions a request is about.
    pub fn begin(&self, request: SessionRequest, now: Instant) -> Result<Fetch, ErrorCode> {
        let fetch = |partitions, at_brokers, kind| Fetch {
            partitions,
            at_brokers,
            kind,
        };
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
            return Ok(fetch(Arc::new(request.partitions), None, kind));
        }
        let mut sessions = self.lock();
        let session = sessions.of(&request);
        let session = session.ok_or(ErrorCode::FetchSessionIdNotFound)?;
        if session.epoch != request.epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        session.epoch = next_epoch(session.epoch);
        session.used = now;
        let kind = Kind::Incremental {
            session_id: request.session_id,
            epoch: session.epoch,
        };
        let at_brokers = Some(session.at_brokers.clone());
        if request.partitions.is_empty() && request.forgotten.is_empty() {
            return Ok(fetch(session.partitions.clone(), at_brokers, kind));
        }
        let before = session.partitions.len();
        let partitions = Arc::make_mut(&mut session.partitions);
        change(partitions, request.partitions, &request.forgotten);
        let partitions = session.partitions.clone();
        sessions.partition_count = sessions.partition_count - before + partitions.len();
        if partitions.is_empty() {
            sessions.remove(request.session_id);
            return Ok(fetch(partitions, None, Kind::Sessionless));
        }
        if sessions.partition_count > sessions.partitions_max {
            sessions.remove(request.session_id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        Ok(fetch(partitions, at_brokers, kind))
    }

    /// Turns an answer about all partitions of `fetch`, in their order, into the one that the client gets.
    pub fn finish(&self, fetch: Fetch, response: &mut FetchResponse, now: Instant) {
        let Fetch {
            mut partitions,
            kind,
            ..
        } = fetch;
        match kind {
            Kind::Sessionless => {}
            Kind::Full {
                uses_topic_ids,
                owner,
            } => {
                let answers = response.topics.iter().flat_map(|topic| &topic.partitions);
                let answered = Arc::unwrap_or_clone(partitions).into_iter().zip(answers);
                // A partition that was named twice is refused the second time, and kept once.
                let refused = ErrorCode::InvalidRequest.code();
                let answered = answered.filter(|(_, answer)| answer.error_code != refused);
                let partitions = answered.map(|(mut partition, answer)| {
                    partition.sent = sent(answer);
                    partition
                });
                let session = Session {
                    owner,
                    epoch: next_epoch(INITIAL_EPOCH),
                    uses_topic_ids,
                    partitions: Arc::new(partitions.collect()),
                    at_brokers: BrokerSessions::default(),
                    began: now,
                    used: now,
                };
                response.session_id = self.lock().add(session, now).unwrap_or(0);
            }
            Kind::Incremental { session_id, epoch } => {
                response.session_id = session_id;
                let mut sessions = self.lock();
                match sessions.by_id.get_mut(&session_id) {
                    Some(session) if session.epoch != epoch => {
                        response.error_code = ErrorCode::InvalidFetchSessionEpoch.code();
                        response.topics.clear();
                    }
                    Some(session) => {
                        drop(partitions);
                        keep_changes(Arc::make_mut(&mut session.partitions), response);
                    }
                    // The session was dropped meanwhile. The client's next request will be refused.
                    None => keep_changes(Arc::make_mut(&mut partitions), response),
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.inner.lock()
    }
}

impl Sessions {
    fn of(&mut self, request: &SessionRequest) -> Option<&mut Session> {
        let session = self.by_id.get_mut(&request.session_id);
        session.filter(|session| session.owner == request.principal)
    }

    /// Adds a session and returns its id; `None` if there is no room.
    fn add(&mut self, session: Session, now: Instant) -> Option<i32> {
        let size = session.partitions.len();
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
            self.partition_count -= session.partitions.len();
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
            let (is_used, its_size) = (!is_old(session.used), session.partitions.len());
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

/// Applies the changes that a request makes to the partitions of its session.
fn change(
    partitions: &mut Vec<WantedPartition>,
    changed: Vec<WantedPartition>,
    forgotten: &[(TopicKey, i32)],
) {
    let key = |partition: &WantedPartition| (partition.topic.clone(), partition.index);
    // Most requests name few partitions, and it is cheaper to compare indexes than to hash all keys.
    let indexes = changed.iter().map(|partition| partition.index);
    let indexes: BTreeSet<i32> = indexes.chain(forgotten.iter().map(|key| key.1)).collect();
    let mut places: HashMap<(TopicKey, i32), usize> = HashMap::new();
    for (place, partition) in partitions.iter().enumerate() {
        if indexes.contains(&partition.index) {
            places.insert(key(partition), place);
        }
    }
    for mut partition in changed {
        let next = partitions.len();
        let place = *places.entry(key(&partition)).or_insert(next);
        match partitions.get_mut(place) {
            Some(known) => {
                partition.sent = known.sent;
                *known = partition;
            }
            None => partitions.push(partition),
        }
    }
    let gone: BTreeSet<usize> = forgotten
        .iter()
        .filter_map(|key| places.get(key).copied())
        .collect();
    if !gone.is_empty() {
        let mut place = 0..;
        partitions.retain(|_| place.next().is_none_or(|place| !gone.contains(&place)));
    }
}

/// Removes from the answer what the client has already been sent, and stores what it is sent now.
/// Partitions with records move to the end, so that they do not use up the room of the others next time.
fn keep_changes(partitions: &mut Vec<WantedPartition>, response: &mut FetchResponse) {
    let mut known = partitions.iter_mut();
    let mut has_records = Vec::with_capacity(known.len());
    for topic in &mut response.topics {
        topic.partitions.retain(|answer| {
            let partition = known.next();
            let partition = partition.expect("an answer is about the partitions of its session");
            assert_eq!(
                partition.index, answer.index,
                "answers are in the order asked"
            );
            let (now, records_size) = (sent(answer), answer.records_size());
            has_records.push(records_size > 0);
            let has_changed = now.is_none()
                || now != partition.sent
                || records_size > 0
                || answer.diverging_epoch.is_some();
            partition.sent = now;
            has_changed
        });
    }
    response.topics.retain(|topic| !topic.partitions.is_empty());
    if has_records.contains(&true) {
        let mut has_records = has_records.into_iter();
        let all = std::mem::take(partitions).into_iter();
        let (served, mut quiet): (Vec<_>, Vec<_>) =
            all.partition(|_| has_records.next().unwrap_or(false));
        quiet.extend(served);
        *partitions = quiet;
    }
}

/// What the client has been sent after this answer. `None` after an error, so that everything is sent again.
fn sent(answer: &PartitionFetched) -> Option<[i64; 3]> {
    let known = [
        answer.high_watermark,
        answer.last_stable_offset,
        answer.log_start_offset,
    ];
    (answer.error_code == 0).then_some(known)
}

#[cfg(test)]
mod fetch_sessions_test;
