//! A follower is full and behind, and another broker is lost. Each remedy that health and the runbook name brings the
//! partition back, whether the lost broker was its leader or not.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use chronik_broker_replication::replica::{Replica, RequiredAcks};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use chronik_types::topic_config::RETENTION_BYTES;
use tokio::time::Instant;

use crate::batches::{encode, keyed_record};
use crate::invariants::health_is_true::problems;
use crate::plan::{GroupPlan, Plan, Pools};
use crate::requests::{Ask, Request, RequestOutcome};
use crate::rig::Rig;

const GROUP: RaftGroupId = RaftGroupId(1);
const FIRST_LEADER: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);
const FULL: BrokerId = BrokerId(3);
const RECORD_BYTES: usize = 32 << 10;
const LOG_MEMORY_BYTES: usize = 2 << 20;
/// As with the defaults, half of it holds all that can be on its way from memory to segments.
const RESERVE_BYTES: u64 = 6 << 20;
/// The full follower has the first records, and lacks more than its disk can hold.
const RECORDS_BEFORE_FULL: i64 = 60;
const RECORD_COUNT: i64 = 340;
const LOW_RETENTION_BYTES: i64 = 256 << 10;

/// A partition that is offline.
struct StuckPartition {
    rig: Rig,
    leader: BrokerId,
}

impl StuckPartition {
    fn after_losing(lost: BrokerId, level: ClusterLevel) -> Self {
        let brokers = vec![FIRST_LEADER, OTHER, FULL];
        let rig = Rig::start(1, |plan| Plan {
            level,
            groups: vec![GroupPlan::new(GROUP.0, brokers.clone(), 2, 128 << 10)],
            brokers,
            pools: Pools::beside_log(LOG_MEMORY_BYTES),
            reserve_bytes: RESERVE_BYTES,
            wal_file_size_bytes: 128 << 10,
            ..plan
        });
        let mut stuck = StuckPartition {
            rig,
            leader: FIRST_LEADER,
        };
        stuck.rig.step_until(|rig| rig.leads(FIRST_LEADER, GROUP));
        (0..RECORDS_BEFORE_FULL).for_each(|_| assert!(stuck.try_write()));
        let host = stuck.rig.world.host(FULL);
        host.set_capacity(Some(host.disk.used_bytes() + RESERVE_BYTES));
        (RECORDS_BEFORE_FULL..RECORD_COUNT).for_each(|_| assert!(stuck.try_write()));
        let other = stuck.replica(OTHER);
        (stuck.rig).step_until(|_| other.high_watermark() == Offset(RECORD_COUNT));
        assert!(stuck.replica(FULL).high_watermark() < Offset(RECORD_COUNT / 2));
        assert_eq!(stuck.offline_problem(), None);

        stuck.kill(lost);
        stuck.leader = if lost == OTHER { FIRST_LEADER } else { OTHER };
        let leadership = stuck.replica(stuck.leader).watch_leadership();
        stuck.rig.step_until(|_| leadership.borrow().is_leader);
        while stuck.offline_problem().is_none() {
            stuck.rig.step();
        }
        assert!(!stuck.try_write());
        let expected = format!(
            "offline partitions, which take no writes: t1-0 (broker {lost} is down or unreachable, broker 3 has a \
             full disk); bring back the missing brokers; grow the full disks, or lower the retention of a large topic \
             on them; see docs/runbooks.md#chronikpartitionsoffline"
        );
        assert_eq!(stuck.offline_problem(), Some(expected));
        stuck
    }

    fn replica(&self, broker: BrokerId) -> Arc<Replica> {
        self.rig.world.replica(broker, GROUP).unwrap()
    }

    fn kill(&mut self, broker: BrokerId) {
        let network = self.rig.world.cluster.network.clone();
        self.rig.world.host(broker).kill(&network);
    }

    fn offline_problem(&self) -> Option<String> {
        let all = problems(&self.rig.world).into_iter();
        all.map(|problem| problem.detail)
            .find(|detail| detail.starts_with("offline"))
    }

    /// Returns whether the record was acknowledged.
    fn try_write(&mut self) -> bool {
        let batch = encode(&keyed_record(0, None, &[b'x'; RECORD_BYTES]), 1, 0, None);
        let (id, group) = (0, GROUP);
        let ask = Ask::Produce(batch.into(), RequiredAcks::All, None);
        self.rig.send(self.leader, Request { id, group, ask });
        let response = std::iter::repeat_with(|| self.rig.step().pop()).find_map(|it| it);
        matches!(response.unwrap().outcome, RequestOutcome::Produced(Ok(_)))
    }

    /// Returns the new log start, or `None` after an error.
    fn delete_records(&mut self, offset: Offset, limit: Duration) -> Option<Offset> {
        let (replica, (sender, results)) = (self.replica(self.leader), mpsc::channel());
        self.rig.running(self.leader).process.spawn(async move {
            let raised = replica.raise_log_start(Some(offset), Instant::now() + limit);
            sender.send(raised.await.ok()).unwrap();
        });
        let mut steps = std::iter::repeat_with(|| self.rig.step());
        steps.find_map(|_| results.try_recv().ok()).unwrap()
    }

    /// The rig fails the test if that takes minutes.
    fn assert_comes_back(&mut self) {
        while !self.try_write() {
            let leader = self.rig.world.leader(GROUP);
            self.leader = leader.map_or(self.leader, |it| it.replica_id().broker_id);
        }
        while self.offline_problem().is_some() {
            self.rig.step();
        }
    }
}

#[test]
fn a_lower_retention_frees_the_full_follower_and_writes_are_acknowledged_again() {
    for lost in [OTHER, FIRST_LEADER] {
        let mut stuck = StuckPartition::after_losing(lost, ClusterLevel::TOP);
        let bytes = LOW_RETENTION_BYTES.to_string();
        stuck.rig.set_topic_config(GROUP, RETENTION_BYTES, &bytes);
        // The deletion counts before its commit, because the follower acts on the proposal.
        let runs = stuck
            .rig
            .running(stuck.leader)
            .metrics
            .retention_runs
            .clone();
        assert_eq!(runs.get(), 0);
        stuck.rig.step_until(|_| runs.get() > 0);
        let committed_start = stuck.replica(stuck.leader).log_start_offset();
        assert_eq!((runs.get(), committed_start), (1, Offset::ZERO));

        stuck.assert_comes_back();
        let (leader, follower) = (stuck.replica(stuck.leader), stuck.replica(FULL));
        stuck.rig.step_until(|_| {
            follower.log_start_offset() == leader.log_start_offset()
                && follower.log().size_bytes() < 1 << 20
        });
        let kept_count = RECORD_COUNT + 1 - leader.log_start_offset().0;
        assert!(kept_count * RECORD_BYTES as i64 >= LOW_RETENTION_BYTES);
    }
}

#[test]
fn deleting_records_frees_the_full_follower_and_succeeds() {
    for lost in [OTHER, FIRST_LEADER] {
        let mut stuck = StuckPartition::after_losing(lost, ClusterLevel::TOP);
        let offset = Offset(RECORD_COUNT - 5);
        let raised = stuck.delete_records(offset, Duration::from_secs(30));
        assert_eq!(raised, Some(offset));
        stuck.assert_comes_back();
        assert_eq!(stuck.replica(FULL).log_start_offset(), offset);
    }
}

#[test]
fn the_lost_broker_or_a_larger_disk_brings_the_partition_back_with_all_records() {
    let remedies: [fn(&mut Rig); 2] = [
        |rig| rig.world.start(FIRST_LEADER).unwrap(),
        |rig| rig.world.host(FULL).set_capacity(None),
    ];
    for remedy in remedies {
        let mut stuck = StuckPartition::after_losing(FIRST_LEADER, ClusterLevel::TOP);
        remedy(&mut stuck.rig);
        stuck.assert_comes_back();
        assert_eq!(stuck.replica(FULL).log_start_offset(), Offset::ZERO);
    }
}

#[test]
fn a_follower_that_leads_after_the_entry_was_lost_commits_its_own_log_start() {
    let mut stuck = StuckPartition::after_losing(OTHER, ClusterLevel::TOP);
    let (follower, offset) = (stuck.replica(FULL), Offset(50));
    assert_eq!(stuck.delete_records(offset, Duration::ZERO), None);
    (stuck.rig).step_until(|_| follower.log_start_offset() == offset);
    stuck.kill(FIRST_LEADER);
    stuck.rig.world.host(FULL).set_capacity(None);
    stuck.rig.world.start(OTHER).unwrap();
    stuck.rig.step_until(|rig| rig.leads(OTHER, GROUP));
    assert_eq!(stuck.replica(OTHER).log_start_offset(), Offset::ZERO);

    // The first leader lacks the new term, so only the follower can win.
    stuck.kill(OTHER);
    stuck.rig.world.start(FIRST_LEADER).unwrap();
    stuck.rig.step_until(|rig| rig.leads(FULL, GROUP));
    assert_eq!(follower.log_start_offset(), offset);
    let first_leader = stuck.replica(FIRST_LEADER);
    (stuck.rig).step_until(|_| first_leader.log_start_offset() == offset);
    assert_eq!(first_leader.high_watermark(), Offset(RECORD_COUNT));
}

/// Release 0.5 would take such a follower's log start for a committed one.
#[test]
fn no_follower_deletes_ahead_of_the_commit_before_the_upgrade_is_finalized() {
    let mut stuck = StuckPartition::after_losing(OTHER, ClusterLevel::FLOOR);
    let raised = stuck.delete_records(Offset(RECORD_COUNT), Duration::from_secs(3));
    assert_eq!(raised, None);
    assert_eq!(stuck.replica(FULL).log_start_offset(), Offset::ZERO);
}
