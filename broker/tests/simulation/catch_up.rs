//! What copies and repairs wait for, and what they keep. The time is simulated, so it does not depend on the machine.
//! Each broker has two slots of each kind.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::{ReadIsolation, Replica, RequiredAcks};
use chronik_controller_metadata::command::Command;
use chronik_types::cluster_image::{ClusterSettings, DrainMode};
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;

use crate::batches::{encode, keyed_record};
use crate::controller::partition_of;
use crate::plan::{CleanupPolicy, GroupPlan, Plan, Pools};
use crate::requests::{Ask, Request, RequestOutcome};
use crate::rig::Rig;

const GROUP: RaftGroupId = RaftGroupId(1);
const SEGMENT_BYTES: u64 = 8 << 10;
const RECORD_BYTES: usize = 1 << 10;
/// A copy fetches three segments at once, and may fetch those again after an interruption.
const IN_FLIGHT_BYTES: u64 = 3 * SEGMENT_BYTES;
const RECEIVER: BrokerId = BrokerId(3);

/// Three brokers, and groups with these replicas. Leaders stay where they are.
fn start(assignments: &[&[i32]], cleanup: CleanupPolicy) -> Rig {
    let group = |(brokers, id): (&&[i32], u64)| GroupPlan {
        cleanup,
        ..GroupPlan::new(id, broker_ids(brokers), 1, SEGMENT_BYTES)
    };
    let mut rig = Rig::start(1, |plan| Plan {
        brokers: broker_ids(&[1, 2, 3]),
        groups: assignments.iter().zip(1..).map(group).collect(),
        fsync_max_ms: 2,
        image_save_ms: 1,
        wal_file_size_bytes: 4 << 20,
        copy_from_bytes: SEGMENT_BYTES,
        pools: Pools::beside_log(64 << 20),
        ..plan
    });
    rig.step_until(|rig| rig.groups().all(|it| rig.world.leader(it).is_some()));
    rig.throttle(None);
    rig
}

fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

impl Rig {
    fn groups(&self) -> impl Iterator<Item = RaftGroupId> + use<> {
        (1..=self.world.cluster.plan.groups.len() as u64).map(RaftGroupId)
    }

    fn leader_of(&self, group: RaftGroupId) -> Arc<Replica> {
        self.world.leader(group).unwrap()
    }

    fn throttle(&self, reassignment_bytes_per_second: Option<u64>) {
        let settings = ClusterSettings {
            reassignment_bytes_per_second,
            leader_balance_enable: false,
            ..self.world.image().settings
        };
        let mut controller = self.world.cluster.controller.lock();
        let outcome = controller.propose(Command::SetClusterSettings { settings });
        assert!(outcome.is_some());
    }

    /// Writes a record with each of these keys to every group.
    fn write_to_all(&mut self, keys: impl Iterator<Item = u64>) {
        for key in keys {
            let batch = encode(&keyed_record(0, Some(key), &[7; RECORD_BYTES]), 1, 0, None);
            for group in self.groups() {
                let ask = Ask::Produce(batch.clone().into(), RequiredAcks::All, None);
                let leader = self.leader_of(group).replica_id().broker_id;
                self.send(
                    leader,
                    Request {
                        id: key,
                        group,
                        ask,
                    },
                );
            }
            let mut open_count = self.groups().count();
            while open_count > 0 {
                for response in self.step() {
                    assert!(matches!(response.outcome, RequestOutcome::Produced(Ok(_))));
                    open_count -= 1;
                }
            }
        }
    }

    fn kill(&mut self, broker: BrokerId) {
        let network = self.world.cluster.network.clone();
        self.world.host(broker).kill(&network);
    }

    fn pass(&mut self, time: Duration) {
        (0..time.as_millis()).for_each(|_| self.world.step().unwrap());
    }

    fn fetched_bytes(&self) -> u64 {
        self.running(RECEIVER).metrics.copied_bytes.get()
    }

    fn is_receiver_in_sync(&self, group: RaftGroupId) -> bool {
        partition_of(&self.world.image(), group).is_some_and(|it| it.isr.contains(&RECEIVER))
    }

    /// Adds the receiver to the group, and returns when it has half of the log. Returns the size of the log.
    fn move_half(&mut self, group: RaftGroupId, target: &[i32]) -> u64 {
        let size_bytes = self.leader_of(group).log().size_bytes();
        self.throttle(Some(size_bytes));
        let target = Some(broker_ids(target));
        self.world.cluster.controller.lock().reassign(group, target);
        self.step_until(|rig| rig.fetched_bytes() > size_bytes / 2);
        size_bytes
    }

    /// Lets the move end. Its receiver, which had fetched `earlier_bytes` before it restarted, fetches nothing twice.
    fn finish_move(&mut self, size_bytes: u64, earlier_bytes: u64) {
        while !self.is_receiver_in_sync(GROUP) {
            self.pass(Duration::from_millis(10));
            assert!(self.world.now_ms < 200_000, "the move does not end");
        }
        let fetched_bytes = earlier_bytes + self.fetched_bytes();
        // A tenth is for the sidecars.
        let limit = size_bytes + size_bytes / 10 + IN_FLIGHT_BYTES;
        assert!(fetched_bytes <= limit, "{fetched_bytes} of {size_bytes}");
    }
}

/// Leaders repeat their requests once a second, so a broker that waited for those would need half a minute.
#[test]
fn partitions_with_deleted_records_are_copied_one_after_the_other_without_a_pause() {
    const COUNT: usize = 60;
    let mut rig = start(&[&[1, 2, 3][..]; COUNT], CleanupPolicy::KeepAll);
    rig.write_to_all(0..2);
    rig.kill(RECEIVER);
    rig.step_until(|rig| rig.groups().all(|it| rig.world.leader(it).is_some()));
    rig.write_to_all(2..5);
    for group in rig.groups() {
        let leader = rig.leader_of(group).replica_id().broker_id;
        let ask = Ask::DeleteRecords(Offset(5));
        rig.send(leader, Request { id: 0, group, ask });
    }
    let is_purged = |rig: &Rig, group| rig.leader_of(group).log().last_purged().is_some();
    rig.step_until(|rig| rig.groups().all(|it| is_purged(rig, it)));
    // Otherwise the next record would keep the missed ones in its segment.
    let is_empty = |rig: &Rig, group| rig.leader_of(group).log().segments().is_empty();
    rig.step_until(|rig| rig.groups().all(|it| is_empty(rig, it)));
    rig.write_to_all(5..6);
    rig.step_until(|rig| !rig.groups().any(|it| rig.is_receiver_in_sync(it)));
    let began_ms = rig.world.now_ms;
    rig.world.start(RECEIVER).unwrap();
    rig.step_until(|rig| rig.groups().all(|it| rig.is_receiver_in_sync(it)));
    let took_ms = rig.world.now_ms - began_ms;
    let described_count = rig.world.cluster.segment_servers.described.lock().len();
    let installed_count = rig.running(RECEIVER).metrics.raft.snapshot_transfers.get();
    println!("{took_ms} ms, {described_count} descriptions");
    assert_eq!((described_count, installed_count), (COUNT, COUNT as u64));
    assert!(took_ms < 3_000, "{took_ms} ms");
}

#[test]
fn a_repair_waits_neither_for_the_slots_nor_for_the_bytes_of_throttled_moves() {
    let mut rig = start(&[&[1, 2, 3], &[1], &[1], &[1]], CleanupPolicy::KeepAll);
    rig.write_to_all(0..60);
    let replica = rig.world.replica(RECEIVER, GROUP).unwrap();
    // A description makes the replica write its entries to segments.
    let flushed = replica.clone();
    let flush = async move { drop(flushed.describe_copy(Vec::new()).await.unwrap()) };
    rig.running(RECEIVER).process.spawn(flush);
    rig.throttle(Some(SEGMENT_BYTES));
    for group in rig.groups().skip(1) {
        let target = Some(broker_ids(&[1, 3]));
        rig.world.cluster.controller.lock().reassign(group, target);
    }
    rig.step_until(|rig| rig.fetched_bytes() > 4 * SEGMENT_BYTES);
    let disk = &rig.world.hosts[&RECEIVER].disk;
    let is_first = |path: &std::path::PathBuf| path.ends_with(format!("1/{:020}.log", 0));
    let path = disk.paths().into_iter().find(is_first).unwrap();
    let mut bytes = disk.content(&path).unwrap();
    bytes[100] ^= 1;
    disk.set_content(&path, bytes);
    // The next process has none of the records in memory.
    let network = rig.world.cluster.network.clone();
    rig.running(RECEIVER).stop.cancel();
    drop(replica);
    rig.step_until(|rig| rig.world.hosts[&RECEIVER].has_stopped());
    rig.world.host(RECEIVER).stop(&network).unwrap();
    rig.world.start(RECEIVER).unwrap();
    rig.step_until(|rig| rig.fetched_bytes() > 4 * SEGMENT_BYTES);
    let (group, ask) = (
        GROUP,
        Ask::ReadAny(Offset::ZERO, ReadIsolation::ReadUncommitted),
    );
    rig.send(RECEIVER, Request { id: 0, group, ask });
    let began_ms = rig.world.now_ms;
    rig.step_until(|rig| rig.running(RECEIVER).metrics.repairs.get() == 1);
    // Its own segment takes a second at this rate, and the six that the moves fetch at a time would take six more.
    let took_ms = rig.world.now_ms - began_ms;
    assert!(took_ms < 3_000, "{took_ms} ms");
    assert!(!rig.groups().skip(1).any(|it| rig.is_receiver_in_sync(it)));
}

#[test]
fn consumers_of_a_damaged_leader_do_not_wait_for_unrelated_moves() {
    let mut rig = start(&[&[3, 1, 2], &[1], &[1], &[1]], CleanupPolicy::KeepAll);
    rig.write_to_all(0..60);
    rig.throttle(Some(SEGMENT_BYTES));
    for group in rig.groups().skip(1) {
        let target = Some(broker_ids(&[1, 3]));
        rig.world.cluster.controller.lock().reassign(group, target);
    }
    rig.step_until(|rig| rig.fetched_bytes() > 2 * SEGMENT_BYTES);
    let damaged = rig.leader_of(GROUP);
    assert_eq!(damaged.replica_id().broker_id, RECEIVER);
    let (log, disk) = (damaged.log(), &rig.world.hosts[&RECEIVER].disk);
    rig.running(RECEIVER).process.enter(|| {
        let manifest = log.build_files_manifest(log.committed_index().unwrap());
        let is_first = |path: &std::path::PathBuf| path.ends_with(format!("1/{:020}.log", 0));
        let path = disk.paths().into_iter().find(is_first).unwrap();
        let mut bytes = disk.content(&path).unwrap();
        bytes[100] ^= 1;
        disk.set_content(&path, bytes);
        let source = log.segment_source(&(&manifest.unwrap().segments[0]).into());
        assert!(source.unwrap().verify().is_err());
    });
    let found_ms = rig.world.now_ms;
    rig.step_until(|rig| broker_ids(&[1, 2]).iter().any(|id| rig.leads(*id, GROUP)));
    let took_ms = rig.world.now_ms - found_ms;
    assert!(took_ms < 100, "{took_ms} ms");
    let records = rig
        .leader_of(GROUP)
        .log()
        .read(Offset::ZERO, Offset(60), usize::MAX);
    assert_eq!(records.unwrap().len(), 60);
    assert!(!rig.groups().skip(1).any(|it| rig.is_receiver_in_sync(it)));
}

#[test]
fn a_copy_stays_while_its_only_source_is_down_for_minutes() {
    let mut rig = start(&[&[1]], CleanupPolicy::KeepAll);
    rig.write_to_all(0..200);
    let size_bytes = rig.move_half(GROUP, &[1, 3]);
    rig.kill(BrokerId(1));
    rig.pass(Duration::from_secs(130));
    rig.world.start(BrokerId(1)).unwrap();
    rig.finish_move(size_bytes, 0);
}

#[test]
fn an_unfinished_copy_gives_way_to_a_full_disk() {
    let mut rig = start(&[&[1]], CleanupPolicy::KeepAll);
    rig.write_to_all(0..100);
    let size_bytes = rig.move_half(GROUP, &[1, 3]);
    rig.kill(BrokerId(1));
    rig.step_until(|rig| rig.running(RECEIVER).storage.unfinished_copies() == [GROUP]);
    let used_bytes = |rig: &Rig| rig.world.hosts[&RECEIVER].disk.used_bytes();
    let before = used_bytes(&rig);
    let capacity = before + rig.world.cluster.plan.reserve_bytes - 1;
    rig.world.host(RECEIVER).set_capacity(Some(capacity));
    rig.step_until(|rig| used_bytes(rig) <= before - size_bytes / 3);
    assert_eq!(rig.running(RECEIVER).storage.unfinished_copies(), []);
}

#[test]
fn a_copy_of_a_compacted_log_stays_with_its_source_under_a_new_leader() {
    let mut rig = start(&[&[1, 2]], CleanupPolicy::Compaction);
    rig.write_to_all((0..240).map(|n| n % 200));
    rig.pass(Duration::from_secs(5));
    for broker in broker_ids(&[1, 2]) {
        assert!(rig.running(broker).metrics.compactions.get() > 0);
    }
    let size_bytes = rig.move_half(GROUP, &[1, 2, 3]);
    let earlier_bytes = rig.fetched_bytes();
    rig.kill(RECEIVER);
    let source = rig.leader_of(GROUP);
    let mut replicas = rig.world.replicas(GROUP).map(|it| it.replica_id());
    let successor = replicas.find(|id| *id != source.replica_id()).unwrap();
    drop(replicas);
    let (broker_id, drain) = (source.replica_id().broker_id, DrainMode::Leaders);
    let command = Command::SetBrokerDrain { broker_id, drain };
    rig.world.cluster.controller.lock().propose(command);
    rig.step_until(|rig| rig.leads(successor.broker_id, GROUP));
    rig.world.start(RECEIVER).unwrap();
    rig.finish_move(size_bytes, earlier_bytes);
    assert!(rig.leads(successor.broker_id, GROUP));
}
