//! Tests which partitions of a session are due, and when a session ends. The tests supply the time and the results.

use super::*;
use crate::testing::cluster::Cluster;

struct Fixture {
    sessions: FetchSessionCache,
    links: watch::Sender<LinkTable>,
    now: Instant,
}

impl Fixture {
    fn with_memory(bytes: usize) -> Fixture {
        Fixture {
            sessions: FetchSessionCache::new(MemoryPool::new(bytes)),
            links: watch::Sender::new(LinkTable::default()),
            now: Instant::now(),
        }
    }

    fn open(&self, mut start: v1::FetchStart) -> Option<ActiveFetchSession> {
        let links = self.links.subscribe();
        self.sessions.begin_or_resume(&mut start, &links, self.now)
    }

    fn begin(&self, groups: &[u64]) -> Option<ActiveFetchSession> {
        self.open(v1::FetchStart {
            begins_session: true,
            partitions: asks(groups),
            ..Default::default()
        })
    }

    fn resume(&self, id: &Bytes, forgotten: &[u64], groups: &[u64]) -> Option<ActiveFetchSession> {
        self.open(v1::FetchStart {
            session: Some(v1::FetchSessionChange {
                session_id: id.clone(),
                forgotten: forgotten.to_vec(),
                partitions: asks(groups),
            }),
            ..Default::default()
        })
    }

    fn due(&self, session: &mut ActiveFetchSession, replicas: &ReplicaRegistry) -> Vec<u64> {
        let due = session.watch_due_partitions(replicas, self.now);
        due.iter().map(|ask| ask.raft_group_id).collect()
    }

    /// Responds to a fetch, and returns the groups that were read and those that the response names.
    fn respond(
        &self,
        session: &mut ActiveFetchSession,
        replicas: &ReplicaRegistry,
        change: fn(&mut v1::PartitionFetchResult),
    ) -> [Vec<u64>; 2] {
        let due = self.due(session, replicas);
        let mut results = Vec::from_iter(due.iter().map(|group| v1::PartitionFetchResult {
            raft_group_id: *group,
            ..Default::default()
        }));
        results.iter_mut().for_each(change);
        session.retain_changed(&mut results);
        [due, results.iter().map(|one| one.raft_group_id).collect()]
    }
}

fn asks(groups: &[u64]) -> Vec<v1::PartitionFetch> {
    let ask = |group: &u64| v1::PartitionFetch {
        raft_group_id: *group,
        ..Default::default()
    };
    groups.iter().map(ask).collect()
}

#[tokio::test]
async fn a_partition_is_due_only_while_it_may_have_news() {
    let mut cluster = Cluster::start(1, 1).await;
    let (replica, replicas) = (cluster.replica(0).clone(), ReplicaRegistry::default());
    // Nothing but this test changes a stopped replica.
    cluster.stop_all().await;
    replicas.insert(RaftGroupId(1), replica.clone());
    let mut fixture = Fixture::with_memory(1 << 20);
    let mut session = fixture.begin(&[1]).unwrap();
    let [named, read, skipped]: [[Vec<u64>; 2]; 3] =
        [[vec![1], vec![1]], [vec![1], vec![]], [vec![], vec![]]];
    let mut response = |fixture: &Fixture, change: fn(&mut v1::PartitionFetchResult)| {
        fixture.respond(&mut session, &replicas, change)
    };
    assert_eq!(response(&fixture, |_| {}), named);
    assert_eq!(response(&fixture, |_| {}), skipped);

    replica.watermark().wake_all();
    assert_eq!(response(&fixture, |_| {}), read);
    fixture.links.send_replace(LinkTable::default());
    assert_eq!(response(&fixture, |_| {}), read);
    fixture.now += SWEEP_INTERVAL;
    assert_eq!(response(&fixture, |_| {}), read);
    assert_eq!(response(&fixture, |_| {}), skipped);

    // Each change of a result, and what the next fetch does if the result stays the same.
    type Change = fn(&mut v1::PartitionFetchResult);
    let cases: [(Change, &[Vec<u64>; 2]); 8] = [
        (|one| one.last_stable_offset = 1, &skipped),
        (|one| one.log_start_offset = 1, &skipped),
        (|one| one.leader = Some(v1::Leader::default()), &skipped),
        // Records that did not fit, or that are still in the bucket.
        (|one| one.high_watermark = 1, &read),
        (|one| one.records = vec!["x".into()], &named),
        (|one| one.withheld_bytes = 1, &named),
        (|one| one.diverging_epoch = Some(Default::default()), &named),
        (|one| one.set_error(v1::PartitionError::NotLeader), &named),
    ];
    for (number, (change, next)) in cases.into_iter().enumerate() {
        replica.watermark().wake_all();
        assert_eq!(response(&fixture, change), named, "case {number}");
        assert_eq!(&response(&fixture, change), next, "case {number}");
        replica.watermark().wake_all();
        response(&fixture, |_| {});
    }

    // Another isolation level has another end.
    let change = v1::FetchSessionChange {
        session_id: session.store(fixture.now),
        ..Default::default()
    };
    let start = v1::FetchStart {
        session: Some(change),
        read_committed: true,
        ..Default::default()
    };
    let mut session = fixture.open(start).unwrap();
    let open_transaction: Change = |one| one.high_watermark = 1;
    for expected in [&named, &skipped] {
        let returned = fixture.respond(&mut session, &replicas, open_transaction);
        assert_eq!(&returned, expected);
    }
    replicas.remove(RaftGroupId(1));
    assert_eq!(fixture.due(&mut session, &replicas), [1]);
}

#[tokio::test]
async fn a_changed_partition_keeps_its_place_and_an_added_one_is_last() {
    let fixture = Fixture::with_memory(1 << 20);
    let id = fixture.begin(&[1, 2, 3, 4]).unwrap().store(fixture.now);
    let mut session = fixture.resume(&id, &[1, 4], &[2, 5, 1]).unwrap();
    assert_eq!(
        fixture.due(&mut session, &ReplicaRegistry::default()),
        [2, 3, 5, 1]
    );
}

#[tokio::test]
async fn an_id_is_valid_once_and_only_at_its_broker() {
    let [fixture, restarted] = [1 << 20; 2].map(Fixture::with_memory);
    let id = fixture.begin(&[1]).unwrap().store(fixture.now);
    restarted.begin(&[1]).unwrap().store(fixture.now);
    assert!(restarted.resume(&id, &[], &[]).is_none());
    assert!(fixture.resume(&id.slice(1..), &[], &[]).is_none());
    let next = fixture.resume(&id, &[], &[]).unwrap().store(fixture.now);
    assert!(fixture.resume(&id, &[], &[]).is_none());
    assert!(fixture.resume(&next, &[], &[]).is_some());
}

#[tokio::test]
async fn sessions_stay_within_their_memory_and_idle_ones_give_it_back() {
    let mut fixture = Fixture::with_memory(SESSION_BYTES + 2 * PARTITION_BYTES);
    let id = fixture.begin(&[1, 2]).unwrap().store(fixture.now);
    assert!(fixture.begin(&[1]).is_none());
    let session = fixture.resume(&id, &[1], &[2, 3]).unwrap();
    let id = session.store(fixture.now);
    assert!(fixture.resume(&id, &[], &[4]).is_none());
    assert_eq!(fixture.sessions.memory.used_bytes(), 0);

    let replacement = v1::FetchStart {
        begins_session: true,
        replaced_session_id: fixture.begin(&[1, 2]).unwrap().store(fixture.now),
        partitions: asks(&[3, 4]),
        ..Default::default()
    };
    let id = fixture.open(replacement).unwrap().store(fixture.now);
    fixture.now += 2 * IDLE_MAX;
    assert!(fixture.begin(&[1]).is_some());
    assert!(fixture.resume(&id, &[], &[]).is_none());
}
