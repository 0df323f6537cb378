//! Tests fetch sessions by Kafka's rules, without a network.

use bytes::Bytes;
use chronik_fuzz::held_bytes;
use chronik_proto::v1;
use chronik_service::memory::MemoryNeeds;
use chronik_types::id::BrokerId;

use super::partition::PartitionFetchParams;
use super::*;
use crate::protocol::fetch::FetchPartitionResponse;

/// High watermark of every partition, unless a test changes it.
const END: i64 = 10;

fn key(index: i32) -> PartitionKey {
    let topic = Arc::new(TopicKey::Name("t".into()));
    PartitionKey { topic, index }
}

fn wanted(index: i32, fetch_offset: i64) -> RequestedPartition {
    let ask = PartitionFetchParams {
        fetch_offset,
        max_bytes: 1 << 20,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
    };
    RequestedPartition::new(key(index), ask, index as u64)
}

fn request(
    session_id: i32,
    epoch: i32,
    partitions: Vec<RequestedPartition>,
) -> FetchSessionRequest {
    FetchSessionRequest {
        principal: Principal::anonymous(),
        session_id,
        epoch,
        uses_topic_ids: false,
        partitions,
        forgotten: Vec::new(),
    }
}

/// A fetch with its due partitions, in order.
struct Running {
    fetch: FetchSessionContext,
    due: Vec<RequestedPartition>,
}

fn running(sessions: &FetchSessions, request: FetchSessionRequest, now: Instant) -> Running {
    let mut fetch = sessions.begin_fetch(request, now).unwrap();
    let mut due = fetch.take_due_partitions();
    due.sort_by_key(|partition| partition.cached.fetch_order);
    Running { fetch, due }
}

impl Running {
    fn indexes(&self) -> Vec<i32> {
        self.due.iter().map(|one| one.key.index).collect()
    }

    /// Lets a broker keep the due partitions in its session.
    fn with_broker(mut self) -> Self {
        let session = self.fetch.broker_sessions.by_broker.entry(BrokerId(1));
        let (session, mut start) = (session.or_default(), v1::FetchStart::default());
        session.begin_request(&mut start);
        for one in &mut self.due {
            let ask = v1::PartitionFetch {
                raft_group_id: one.key.index as u64,
                ..Default::default()
            };
            session.add_to_request(&mut start, BrokerId(1), ask, &mut one.cached);
        }
        session.record_response(b"id");
        self
    }
}

/// Responds to a fetch; `change` modifies the partitions of the response. Returns session id, error code, and the
/// partitions that the client gets.
fn respond(
    sessions: &FetchSessions,
    Running { fetch, due }: Running,
    now: Instant,
    change: impl Fn(&mut FetchPartitionResponse),
) -> (i32, i16, Vec<i32>) {
    let responses = due.into_iter().map(|wanted| {
        let mut response = FetchPartitionResponse::failed(wanted.key.index, 0);
        (response.high_watermark, response.log_start_offset) = (END, 0);
        change(&mut response);
        CompletedPartition {
            requested: wanted,
            response,
            reported: Some([END, -1, 0]),
        }
    });
    let response = sessions.finish_fetch(fetch, responses.collect(), now);
    let returned = response.topics.iter().flat_map(|topic| &topic.partitions);
    let returned = returned.map(|partition| partition.index).collect();
    (response.session_id, response.error_code, returned)
}

/// A new session of partitions 0 to `count`.
fn begin(sessions: &FetchSessions, count: i32, now: Instant) -> i32 {
    let partitions = (0..count).map(|index| wanted(index, 0)).collect();
    let fetch = running(sessions, request(0, 0, partitions), now);
    let (session_id, error, returned) = respond(sessions, fetch, now, |_| {});
    assert_eq!((error, returned.len()), (0, count as usize));
    session_id
}

#[test]
fn a_session_takes_changes_and_returns_only_changed_partitions() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = begin(&sessions, 4, now);
    assert!(id > 0);

    let fetch = running(&sessions, request(id, 1, Vec::new()), now);
    assert_eq!(fetch.indexes(), [0, 1, 2, 3]);
    let moved = |response: &mut FetchPartitionResponse| match response.index {
        0 => response.records = vec![Bytes::from_static(b"records")],
        1 => response.high_watermark = END + 1,
        2 => response.error_code = 6,
        _ => {}
    };
    assert_eq!(
        respond(&sessions, fetch, now, moved),
        (id, 0, vec![0, 1, 2])
    );

    // The partition with records moves to the end. The one that failed is sent again once it works.
    let mut next = request(id, 2, vec![wanted(0, 5), wanted(7, 0)]);
    next.forgotten = vec![key(3), key(99)];
    let fetch = running(&sessions, next, now);
    assert_eq!(fetch.indexes(), [1, 2, 0, 7]);
    assert_eq!(fetch.due[2].cached.params.fetch_offset, 5);
    let same = |response: &mut FetchPartitionResponse| {
        response.high_watermark += i64::from(response.index == 1);
    };
    assert_eq!(respond(&sessions, fetch, now, same), (id, 0, vec![2, 7]));
}

#[test]
fn requests_with_a_wrong_epoch_are_rejected() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = begin(&sessions, 2, now);
    let refused = |request| sessions.begin_fetch(request, now).unwrap_err();
    let unknown = request(id ^ 1, 1, Vec::new());
    assert_eq!(refused(unknown), ErrorCode::FetchSessionIdNotFound);
    let without_id = request(0, 1, Vec::new());
    assert_eq!(refused(without_id), ErrorCode::FetchSessionIdNotFound);
    let early = request(id, 2, Vec::new());
    assert_eq!(refused(early), ErrorCode::InvalidFetchSessionEpoch);
    let mut by_id = request(id, 1, Vec::new());
    by_id.uses_topic_ids = true;
    assert_eq!(refused(by_id), ErrorCode::FetchSessionTopicIdError);

    // The second request arrives before the first has a response: only one of the two can be right.
    let first = running(&sessions, request(id, 1, Vec::new()), now);
    let second = running(&sessions, request(id, 2, Vec::new()), now);
    let invalid = ErrorCode::InvalidFetchSessionEpoch.code();
    assert_eq!(
        respond(&sessions, first, now, |_| {}),
        (id, invalid, vec![])
    );
    assert_eq!(respond(&sessions, second, now, |_| {}), (id, 0, vec![]));
}

#[test]
fn a_session_ends_with_its_last_partition_or_when_it_is_closed() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = begin(&sessions, 1, now);
    let mut empty = request(id, 1, Vec::new());
    empty.forgotten = vec![key(0)];
    let fetch = running(&sessions, empty, now);
    assert_eq!(respond(&sessions, fetch, now, |_| {}), (0, 0, vec![]));

    let id = begin(&sessions, 1, now);
    let last = request(id, FINAL_EPOCH, vec![wanted(0, 0)]);
    let fetch = running(&sessions, last, now);
    assert_eq!(respond(&sessions, fetch, now, |_| {}), (0, 0, vec![0]));
    let ended = sessions.begin_fetch(request(id, 1, Vec::new()), now);
    assert_eq!(ended.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
    let inner = sessions.lock();
    assert_eq!((inner.by_id.len(), inner.partition_count), (0, 0));
}

#[test]
fn sessions_are_bounded_and_old_ones_are_evicted_for_larger_ones() {
    let (sessions, start) = (FetchSessions::new(2, 10), Instant::now());
    let small = begin(&sessions, 1, start);
    let medium = begin(&sessions, 3, start);
    assert_eq!(begin(&sessions, 5, start), 0, "both are young");

    let later = start + EVICTION_AGE + Duration::from_secs(1);
    for id in [small, medium] {
        let fetch = running(&sessions, request(id, 1, Vec::new()), later);
        respond(&sessions, fetch, later, |_| {});
    }
    assert_eq!(begin(&sessions, 1, later), 0, "none is smaller");
    assert_ne!(begin(&sessions, 5, later), 0);
    let evicted = sessions.begin_fetch(request(small, 2, Vec::new()), later);
    assert_eq!(evicted.unwrap_err(), ErrorCode::FetchSessionIdNotFound);

    // A session that grows too large is dropped, and its client continues with full requests.
    let growing = (10..20).map(|index| wanted(index, 0)).collect();
    let grown = sessions.begin_fetch(request(medium, 2, growing), later);
    assert_eq!(grown.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(sessions.lock().partition_count, 5);

    let unused = later + EVICTION_AGE + Duration::from_secs(1);
    assert_ne!(begin(&sessions, 1, unused), 0);
    assert_ne!(begin(&sessions, 1, unused), 0, "the large one is unused");
}

#[test]
fn another_principal_can_neither_use_nor_end_a_session() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let first = running(&sessions, request(0, 0, vec![wanted(0, 0)]), now);
    let (id, ..) = respond(&sessions, first, now, |_| {});
    let foreign = |epoch| FetchSessionRequest {
        principal: Principal::user("reader"),
        ..request(id, epoch, Vec::new())
    };
    assert_eq!(
        sessions.begin_fetch(foreign(1), now).unwrap_err(),
        ErrorCode::FetchSessionIdNotFound
    );
    for epoch in [INITIAL_EPOCH, FINAL_EPOCH] {
        sessions.begin_fetch(foreign(epoch), now).unwrap();
    }
    let next = running(&sessions, request(id, 1, Vec::new()), now);
    assert_eq!(next.indexes(), [0]);
}

/// A session whose client has read all of its partitions, which a broker keeps. Its next epoch is 2.
fn settled(sessions: &FetchSessions, count: i32, now: Instant) -> i32 {
    let id = begin(sessions, count, now);
    let at_end = (0..count).map(|index| wanted(index, END)).collect();
    let fetch = running(sessions, request(id, 1, at_end), now).with_broker();
    assert_eq!(respond(sessions, fetch, now, |_| {}), (id, 0, vec![]));
    id
}

#[test]
fn a_partition_is_due_from_a_change_until_its_client_has_read_all_of_it() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = settled(&sessions, 4, now);
    let mut epochs = 2..;
    let mut due = |changed| {
        let request = request(id, epochs.next().unwrap(), changed);
        let fetch = running(&sessions, request, now).with_broker();
        let due = fetch.indexes();
        respond(&sessions, fetch, now, |_| {});
        due
    };
    assert!(due(vec![wanted(0, END)]).is_empty());
    assert_eq!(due(vec![wanted(2, END - 1), wanted(7, END)]), [2, 7]);
    assert_eq!(due(vec![]), [2]);
    assert_eq!(due(vec![wanted(2, END)]), [2]);
    assert!(due(vec![]).is_empty());
}

#[test]
fn a_throttled_fetch_keeps_its_changes_and_an_abandoned_one_makes_everything_due() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = settled(&sessions, 3, now);
    let throttled = sessions.begin_fetch(request(id, 2, vec![wanted(1, 0)]), now);
    assert_eq!(throttled.unwrap().into_empty_response().session_id, id);
    let mut abandoned = running(&sessions, request(id, 3, Vec::new()), now);
    assert_eq!(abandoned.indexes(), [1]);

    let mut next = request(id, 4, Vec::new());
    next.forgotten = vec![key(0)];
    let next = running(&sessions, next, now);
    assert_eq!(next.indexes(), [1, 2]);
    assert!(next.due.iter().all(|one| one.cached.at_broker.is_none()));
    let woken = abandoned.fetch.broker_sessions.wake_all();
    assert_eq!(woken.len(), 2);
    assert!(abandoned.fetch.look_up_woken_partitions(woken).is_empty());
}

#[test]
fn a_session_takes_memory_by_the_partitions_that_it_has_now() {
    const COUNT: i32 = 4000;
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let before = held_bytes();
    let id = settled(&sessions, COUNT, now);
    let each = (held_bytes() - before) / COUNT as isize;
    assert!((1..=200).contains(&each), "{each} bytes per partition");

    let mut smaller = request(id, 2, Vec::new());
    smaller.forgotten = (2..COUNT).map(key).collect();
    let fetch = running(&sessions, smaller, now).with_broker();
    respond(&sessions, fetch, now, |_| {});
    let left = held_bytes() - before;
    assert!(left < 8192, "{left} bytes for two partitions");
}

#[test]
fn a_session_forgets_the_denials_of_topics_that_it_no_longer_has() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = settled(&sessions, 1, now);
    let mut other = wanted(1, END);
    other.key.topic = Arc::new(TopicKey::Name("u".into()));
    let mut first = running(&sessions, request(id, 2, vec![other.clone()]), now);
    let denied = &mut first.fetch.broker_sessions.conditions.denied;
    denied.insert(other.key.topic.clone(), ErrorCode::TopicAuthorizationFailed);
    respond(&sessions, first, now, |_| {});

    let mut smaller = request(id, 3, Vec::new());
    smaller.forgotten = vec![other.key];
    let next = running(&sessions, smaller, now);
    assert!(next.fetch.broker_sessions.conditions.denied.is_empty());
}

#[test]
fn the_sessions_get_an_eighth_of_the_memory_budget() {
    let within = |bytes: usize| {
        let needs = MemoryNeeds {
            least_bytes: 0,
            base_bytes: 0,
        };
        FetchSessions::within(MemoryBudget::new(Some(bytes), needs))
    };
    let now = Instant::now();
    for (count, has_session) in [(10, true), (11, false)] {
        let sessions = within(8 * 10 * PARTITION_BYTES);
        let session_id = begin(&sessions, count, now);
        assert_eq!(session_id != 0, has_session, "{count} partitions");
    }
    assert_eq!(within(1 << 31).lock().partitions_max, PARTITIONS_MAX);
}
