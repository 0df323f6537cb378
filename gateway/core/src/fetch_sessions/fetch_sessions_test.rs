//! Tests fetch sessions by Kafka's rules, without a network.

use bytes::Bytes;

use super::*;
use crate::protocol::fetch::TopicFetched;

/// High watermark of every partition, unless a test changes it.
const END: i64 = 10;

fn topic() -> TopicKey {
    TopicKey::Name("t".into())
}

fn wanted(index: i32, fetch_offset: i64) -> WantedPartition {
    WantedPartition {
        topic: topic(),
        index,
        fetch_offset,
        max_bytes: 1 << 20,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        sent: None,
    }
}

fn request(session_id: i32, epoch: i32, partitions: Vec<WantedPartition>) -> SessionRequest {
    SessionRequest {
        principal: Principal::anonymous(),
        session_id,
        epoch,
        uses_topic_ids: false,
        partitions,
        forgotten: Vec::new(),
    }
}

fn indexes<'a>(partitions: impl IntoIterator<Item = &'a WantedPartition>) -> Vec<i32> {
    partitions.into_iter().map(|p| p.index).collect()
}

/// Answers a fetch; `change` modifies the partitions of the answer. Returns session id,
/// error code, and the partitions that the client gets.
fn answer(
    sessions: &FetchSessions,
    fetch: Fetch,
    now: Instant,
    change: impl Fn(&mut PartitionFetched),
) -> (i32, i16, Vec<i32>) {
    let answers = fetch.partitions.iter().map(|partition| {
        let mut answer = PartitionFetched::failed(partition.index, 0);
        (answer.high_watermark, answer.log_start_offset) = (END, 0);
        change(&mut answer);
        answer
    });
    let topic = TopicFetched {
        partitions: answers.collect(),
        ..TopicFetched::default()
    };
    let mut response = FetchResponse {
        topics: vec![topic],
        ..FetchResponse::default()
    };
    sessions.finish(fetch, &mut response, now);
    let returned = response.topics.iter().flat_map(|topic| &topic.partitions);
    let returned = returned.map(|partition| partition.index).collect();
    (response.session_id, response.error_code, returned)
}

/// A new session of partitions 0 to `count`.
fn begin(sessions: &FetchSessions, count: i32, now: Instant) -> i32 {
    let partitions = (0..count).map(|index| wanted(index, 0)).collect();
    let fetch = sessions.begin(request(0, 0, partitions), now).unwrap();
    let (session_id, error, returned) = answer(sessions, fetch, now, |_| {});
    assert_eq!((error, returned.len()), (0, count as usize));
    session_id
}

#[test]
fn a_session_takes_changes_and_returns_only_changed_partitions() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = begin(&sessions, 4, now);
    assert!(id > 0);

    let fetch = sessions.begin(request(id, 1, Vec::new()), now).unwrap();
    assert_eq!(indexes(&*fetch.partitions), [0, 1, 2, 3]);
    let moved = |answer: &mut PartitionFetched| match answer.index {
        0 => answer.records = vec![Bytes::from_static(b"records")],
        1 => answer.high_watermark = END + 1,
        2 => answer.error_code = 6,
        _ => {}
    };
    assert_eq!(answer(&sessions, fetch, now, moved), (id, 0, vec![0, 1, 2]));

    // The partition with records moves to the end. The one that failed is sent again once it works.
    let mut next = request(id, 2, vec![wanted(0, 5), wanted(7, 0)]);
    next.forgotten = vec![(topic(), 3), (topic(), 99)];
    let fetch = sessions.begin(next, now).unwrap();
    assert_eq!(indexes(&*fetch.partitions), [1, 2, 0, 7]);
    assert_eq!(fetch.partitions[2].fetch_offset, 5);
    let same = |answer: &mut PartitionFetched| {
        answer.high_watermark += i64::from(answer.index == 1);
    };
    assert_eq!(answer(&sessions, fetch, now, same), (id, 0, vec![2, 7]));
}

#[test]
fn requests_with_a_wrong_epoch_are_rejected() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = begin(&sessions, 2, now);
    let refused = |request| sessions.begin(request, now).unwrap_err();
    let unknown = request(id ^ 1, 1, Vec::new());
    assert_eq!(refused(unknown), ErrorCode::FetchSessionIdNotFound);
    let without_id = request(0, 1, Vec::new());
    assert_eq!(refused(without_id), ErrorCode::FetchSessionIdNotFound);
    let early = request(id, 2, Vec::new());
    assert_eq!(refused(early), ErrorCode::InvalidFetchSessionEpoch);
    let mut by_id = request(id, 1, Vec::new());
    by_id.uses_topic_ids = true;
    assert_eq!(refused(by_id), ErrorCode::FetchSessionTopicIdError);

    // The second request arrives before the first is answered: only one of the two can be right.
    let first = sessions.begin(request(id, 1, Vec::new()), now).unwrap();
    let second = sessions.begin(request(id, 2, Vec::new()), now).unwrap();
    let invalid = ErrorCode::InvalidFetchSessionEpoch.code();
    assert_eq!(answer(&sessions, first, now, |_| {}), (id, invalid, vec![]));
    assert_eq!(answer(&sessions, second, now, |_| {}), (id, 0, vec![]));
}

#[test]
fn a_session_ends_with_its_last_partition_or_when_it_is_closed() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let id = begin(&sessions, 1, now);
    let mut empty = request(id, 1, Vec::new());
    empty.forgotten = vec![(topic(), 0)];
    let fetch = sessions.begin(empty, now).unwrap();
    assert_eq!(answer(&sessions, fetch, now, |_| {}), (0, 0, vec![]));

    let id = begin(&sessions, 1, now);
    let last = request(id, FINAL_EPOCH, vec![wanted(0, 0)]);
    let fetch = sessions.begin(last, now).unwrap();
    assert_eq!(answer(&sessions, fetch, now, |_| {}), (0, 0, vec![0]));
    let ended = sessions.begin(request(id, 1, Vec::new()), now);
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
        let fetch = sessions.begin(request(id, 1, Vec::new()), later).unwrap();
        answer(&sessions, fetch, later, |_| {});
    }
    assert_eq!(begin(&sessions, 1, later), 0, "none is smaller");
    assert_ne!(begin(&sessions, 5, later), 0);
    let evicted = sessions.begin(request(small, 2, Vec::new()), later);
    assert_eq!(evicted.unwrap_err(), ErrorCode::FetchSessionIdNotFound);

    // A session that grows too large is dropped, and its client continues with full requests.
    let growing = (10..20).map(|index| wanted(index, 0)).collect();
    let grown = sessions.begin(request(medium, 2, growing), later);
    assert_eq!(grown.unwrap_err(), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(sessions.lock().partition_count, 5);

    let unused = later + EVICTION_AGE + Duration::from_secs(1);
    assert_ne!(begin(&sessions, 1, unused), 0);
    assert_ne!(begin(&sessions, 1, unused), 0, "the large one is unused");
}

#[test]
fn another_principal_can_neither_use_nor_end_a_session() {
    let (sessions, now) = (FetchSessions::default(), Instant::now());
    let first = sessions
        .begin(request(0, 0, vec![wanted(0, 0)]), now)
        .unwrap();
    let (id, ..) = answer(&sessions, first, now, |_| {});
    let foreign = |epoch| SessionRequest {
        principal: Principal::user("reader"),
        ..request(id, epoch, Vec::new())
    };
    assert_eq!(
        sessions.begin(foreign(1), now).unwrap_err(),
        ErrorCode::FetchSessionIdNotFound
    );
    for epoch in [INITIAL_EPOCH, FINAL_EPOCH] {
        sessions.begin(foreign(epoch), now).unwrap();
    }
    let next = sessions.begin(request(id, 1, Vec::new()), now).unwrap();
    assert_eq!(indexes(next.partitions.iter()), [0]);
}
