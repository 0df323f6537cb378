//! Faults that only one seed in hundreds meets, as fixed sequences of events.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::mpsc;

use chronik_broker_replication::replica::{ReadIsolation, ReadResult, RequiredAcks};
use chronik_faulty_disk::{Fault, Operation};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use futures::FutureExt;

use crate::batches::{encode, keyed_record};
use crate::controller::partition_of;
use crate::plan::{CleanupPolicy, GroupPlan, LARGE_RESERVE_BYTES, Plan, Pools};
use crate::requests::{Ask, Request, RequestOutcome, read_request};
use crate::rig::Rig;

const GROUP: RaftGroupId = RaftGroupId(1);
const BROKERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
const LEADER: BrokerId = BROKERS[0];

fn start(cleanup: CleanupPolicy, level: ClusterLevel) -> Rig {
    let group = GroupPlan {
        cleanup,
        ..GroupPlan::new(GROUP.0, BROKERS.to_vec(), 2, 8 << 10)
    };
    let mut rig = Rig::start(1, |plan| Plan {
        level,
        brokers: BROKERS.to_vec(),
        groups: vec![group],
        pools: Pools::beside_log(64 << 20),
        ..plan
    });
    rig.step_until(|rig| rig.leads(LEADER, GROUP));
    rig
}

fn send_record(rig: &Rig, key: u64) {
    let batch = encode(&keyed_record(0, Some(key), &[b'x'; 500]), 1, 0, None);
    let (id, group, ask) = (
        key,
        GROUP,
        Ask::Produce(batch.into(), RequiredAcks::All, None),
    );
    rig.send(LEADER, Request { id, group, ask });
}

/// Returns whether the record was acknowledged.
fn try_write(rig: &mut Rig, key: u64) -> bool {
    send_record(rig, key);
    let response = std::iter::repeat_with(|| rig.step().pop()).find_map(|it| it);
    matches!(response.unwrap().outcome, RequestOutcome::Produced(Ok(_)))
}

fn write(rig: &mut Rig, keys: impl Iterator<Item = u64>) {
    for key in keys {
        assert!(try_write(rig, key), "{key}");
    }
}

/// Writes each key twice, and waits until these brokers have compacted all of that.
fn write_and_compact(rig: &mut Rig, keys: std::ops::Range<u64>, compacting: &[BrokerId]) {
    write(rig, keys.clone().chain(keys));
    let end = rig.world.replica(LEADER, GROUP).unwrap().high_watermark();
    for &broker in compacting {
        let log = rig.world.replica(broker, GROUP).unwrap().log().clone();
        rig.step_until(|_| {
            log.first_index() > log.committed_index().unwrap() && log.log_end_offset() == end
        });
    }
}

#[test]
fn a_compacted_log_is_repaired_after_its_peers_have_compacted_further() {
    check_repair_of_compacted_log(ClusterLevel::FLOOR, false);
}

#[test]
fn a_compacted_log_is_repaired_on_a_full_disk() {
    check_repair_of_compacted_log(ClusterLevel::TOP, true);
}

#[test]
fn a_repair_waits_for_the_compaction_of_its_peers_and_fetches_one_range() {
    let mut rig = start(CleanupPolicy::Compaction, ClusterLevel::TOP);
    let replicas = BROKERS.map(|broker| rig.world.replica(broker, GROUP).unwrap());
    let (damaged, log) = (BROKERS[2], replicas[2].log());
    let peers = replicas[..2].iter();
    let pauses = Vec::from_iter(peers.map(|it| it.lock_compaction().now_or_never().unwrap()));
    write_and_compact(&mut rig, 0..150, &[damaged]);
    rig.step_until(|_| log.size_bytes() < 100_000);
    flip_bit_in_first_segment(&rig, damaged);
    let read_all = || log.read(Offset::ZERO, log.log_end_offset(), usize::MAX);
    assert!(rig.running(damaged).process.enter(read_all).is_err());
    rig.step_until(|rig| {
        rig.running(damaged).metrics.repairs_failed.get() > 1 || !log.is_damaged()
    });
    drop(pauses);
    rig.step_until(|_| !log.is_damaged());
    let fetched_bytes = rig.running(damaged).metrics.copied_bytes.get();
    assert!(fetched_bytes < log.size_bytes() / 4, "{fetched_bytes}");
}

/// The only replica is never repaired.
#[test]
fn the_backup_of_a_damaged_compacted_log_goes_on() {
    let group = |id, cleanup| GroupPlan {
        cleanup,
        ..GroupPlan::new(id, vec![LEADER], 1, 8 << 10)
    };
    // The tiered partition gives the cluster its bucket.
    let tiered = group(2, CleanupPolicy::Tier { local_bytes: 1 });
    let mut rig = Rig::start(1, |plan| Plan {
        brokers: vec![LEADER],
        groups: vec![group(GROUP.0, CleanupPolicy::Compaction), tiered],
        pools: Pools::beside_log(64 << 20),
        ..plan
    });
    rig.step_until(|rig| rig.leads(LEADER, GROUP));
    let replica = rig.world.replica(LEADER, GROUP).unwrap();
    let (log, is_backed_up) = (replica.log(), |_: &Rig| {
        (replica.tier_state()).is_some_and(|it| it.end_offset == replica.high_watermark())
    });
    while !try_write(&mut rig, 0) {}
    write(&mut rig, (0..40).chain(0..40));
    rig.step_until(|rig| is_backed_up(rig) && log.size_bytes() < 35_000);
    flip_bit_in_first_segment(&rig, LEADER);
    let read_all = || log.read(Offset::ZERO, log.log_end_offset(), usize::MAX);
    assert!(rig.running(LEADER).process.enter(read_all).is_err());

    write(&mut rig, (0..200).map(|number| 40 + number % 10));
    rig.step_until(|rig| is_backed_up(rig) && log.size_bytes() < 70_000);

    // A backup that no longer grows holds nothing up.
    rig.set_topic_config(GROUP, "remote.log.copy.disable", "true");
    write(&mut rig, (0..200).map(|number| 40 + number % 10));
    rig.step_until(|_| log.size_bytes() < 70_000);
    assert!(log.is_damaged() && !is_backed_up(&rig));
}

#[test]
fn the_only_replica_is_repaired_once_its_disk_can_be_read_again() {
    for cleanup in [CleanupPolicy::KeepAll, CleanupPolicy::Compaction] {
        let group = GroupPlan {
            cleanup,
            ..GroupPlan::new(GROUP.0, vec![LEADER], 1, 8 << 10)
        };
        let mut rig = Rig::start(1, |plan| Plan {
            brokers: vec![LEADER],
            groups: vec![group],
            pools: Pools::beside_log(64 << 20),
            ..plan
        });
        rig.step_until(|rig| rig.leads(LEADER, GROUP));
        write(&mut rig, (0..40).chain(0..40));
        let written_ms = rig.world.now_ms;
        rig.step_until(|rig| rig.world.now_ms > written_ms + 3_000);
        let log = rig.world.replica(LEADER, GROUP).unwrap().log().clone();
        let disk = rig.world.hosts[&LEADER].disk.clone();
        let read_all = || {
            log.read(Offset::ZERO, log.log_end_offset(), usize::MAX)
                .unwrap()
                .concat()
        };
        let records = rig.running(LEADER).process.enter(|| {
            let (records, last_index) = (read_all(), log.committed_index().unwrap());
            let segments = log.build_files_manifest(last_index).unwrap().segments;
            let segment = segments.iter().find(|it| it.log_bytes > 0).unwrap();
            assert_eq!(
                segment.is_compacted,
                matches!(cleanup, CleanupPolicy::Compaction)
            );
            let source = log.segment_source(&segment.into()).unwrap();
            disk.inject(Fault {
                operation: Operation::Read,
                path_contains: ".log",
                after: 0,
                error: ErrorKind::Other,
            });
            assert!(source.verify().is_err() && log.is_damaged());
            records
        });
        rig.step_until(|rig| rig.running(LEADER).metrics.repairs_failed.get() > 1);
        disk.clear_faults();
        rig.step_until(|_| !log.is_damaged());
        assert_eq!(rig.running(LEADER).process.enter(read_all), records);
    }
}

fn flip_bit_in_first_segment(rig: &Rig, broker: BrokerId) {
    let disk = &rig.world.hosts[&broker].disk;
    let logs = disk
        .paths()
        .into_iter()
        .filter(|it| it.extension().is_some_and(|it| it == "log"));
    let logs =
        BTreeMap::from_iter(logs.filter_map(|path| Some((path.clone(), disk.content(&path)?))));
    let (path, mut bytes) = logs
        .into_iter()
        .find(|(_, bytes)| !bytes.is_empty())
        .unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    disk.set_content(&path, bytes);
}

fn check_repair_of_compacted_log(level: ClusterLevel, is_full: bool) {
    let mut rig = start(CleanupPolicy::Compaction, level);
    let (damaged, peers) = (BROKERS[2], &BROKERS[..2]);
    write_and_compact(&mut rig, 0..40, &BROKERS);
    let network = rig.world.cluster.network.clone();
    peers.iter().for_each(|peer| network.refuse(damaged, *peer));
    let replica = rig.world.replica(damaged, GROUP).unwrap();
    rig.step_until(|_| replica.log().size_bytes() < 25_000);
    flip_bit_in_first_segment(&rig, damaged);
    // A new process has no records in memory.
    let end = replica.high_watermark();
    drop(replica);
    rig.world.host(damaged).kill(&network);
    rig.world.start(damaged).unwrap();
    rig.step_until(|rig| rig.world.replica(damaged, GROUP).is_some());
    let replica = rig.world.replica(damaged, GROUP).unwrap();
    let is_readable = |offset| replica.log().read(Offset(offset), end, 1).is_ok();
    assert!(!(0..end.0).all(is_readable));

    write_and_compact(&mut rig, 40..80, peers);
    if is_full {
        let host = rig.world.host(damaged);
        host.set_capacity(Some(host.disk.used_bytes() + LARGE_RESERVE_BYTES / 2));
        rig.step_until(|_| replica.log().is_disk_full());
    }
    peers.iter().for_each(|peer| network.heal(damaged, *peer));
    rig.step_until(|_| !replica.log().is_damaged());
    assert_eq!(replica.log().is_disk_full(), is_full);
    assert!((0..end.0).all(is_readable));
}

/// Makes the broker's repairs fail until the faults of its disk are cleared.
fn fail_repairs(rig: &Rig, broker: BrokerId) {
    for generation in 1..100 {
        rig.world.hosts[&broker].disk.inject(Fault {
            operation: Operation::Write,
            path_contains: format!(".{generation}.log").leak(),
            after: 0,
            error: ErrorKind::PermissionDenied,
        });
    }
}

/// Lets the broker find a flipped bit in one of its segments, which it cannot repair yet.
fn damage_for_a_while(rig: &mut Rig, broker: BrokerId, segment: usize) {
    fail_repairs(rig, broker);
    let disk = rig.world.hosts[&broker].disk.clone();
    let log = rig.world.replica(broker, GROUP).unwrap().log().clone();
    let manifest = log.build_files_manifest(log.committed_index().unwrap());
    let segment = manifest.unwrap().segments[segment];
    let name = format!("{:020}.log", segment.base_offset.0);
    let path = disk.paths().into_iter().find(|it| it.ends_with(&name));
    let mut bytes = disk.content(path.as_ref().unwrap()).unwrap();
    bytes[100] ^= 1;
    disk.set_content(&path.unwrap(), bytes);
    let source = log.segment_source(&(&segment).into()).unwrap();
    assert!(source.verify().is_err() && log.is_damaged());
}

#[test]
fn a_damaged_leader_hands_over_at_once_and_leads_again_after_its_repair() {
    let mut rig = start(CleanupPolicy::KeepAll, ClusterLevel::TOP);
    write(&mut rig, 0..60);
    for (segment, pair) in BROKERS.windows(2).enumerate() {
        damage_for_a_while(&mut rig, pair[0], segment);
        let found_ms = rig.world.now_ms;
        rig.step_until(|rig| rig.leads(pair[1], GROUP));
        let took_ms = rig.world.now_ms - found_ms;
        assert!(took_ms < 100, "{took_ms} ms for broker {}", pair[0]);
        // The other brokers learn of the damage with the next pong.
        rig.step_until(|rig| rig.world.now_ms > found_ms + 500);
    }
    // The controllers ask for the preferred leader meanwhile. After its restart, nothing reads its damaged segment.
    let (last, network) = (BROKERS[2], rig.world.cluster.network.clone());
    let term = |rig: &Rig| rig.world.replica(last, GROUP).unwrap().vote().term;
    let term_before = term(&rig);
    rig.running(LEADER).stop.cancel();
    rig.step_until(|rig| rig.world.hosts[&LEADER].has_stopped());
    rig.world.host(LEADER).stop(&network).unwrap();
    fail_repairs(&rig, LEADER);
    rig.world.start(LEADER).unwrap();
    let began_ms = rig.world.now_ms;
    rig.step_until(|rig| rig.world.now_ms > began_ms + 3_000);
    damage_for_a_while(&mut rig, last, 2);
    rig.step_until(|rig| rig.world.now_ms > began_ms + 4_000);
    assert!(rig.leads(last, GROUP) && term(&rig) == term_before);

    rig.world.hosts[&LEADER].disk.clear_faults();
    rig.step_until(|rig| rig.leads(LEADER, GROUP));
    assert!(!rig.world.replica(LEADER, GROUP).unwrap().log().is_damaged());
}

#[test]
fn a_full_leader_hands_over_even_to_a_damaged_replica() {
    let mut rig = start(CleanupPolicy::KeepAll, ClusterLevel::TOP);
    write(&mut rig, 0..40);
    let followers = &BROKERS[1..];
    for follower in followers {
        damage_for_a_while(&mut rig, *follower, 0);
    }
    let host = rig.world.host(LEADER);
    host.set_capacity(Some(host.disk.used_bytes() + LARGE_RESERVE_BYTES / 2));
    rig.step_until(|rig| followers.iter().any(|id| rig.leads(*id, GROUP)));
    let is_damaged = |id: &BrokerId| rig.world.replica(*id, GROUP).unwrap().log().is_damaged();
    assert!(followers.iter().all(is_damaged));
}

/// The partition has no majority until the copy is done.
#[test]
fn a_copy_goes_on_without_a_source_that_has_vanished() {
    let cleanup = CleanupPolicy::Retention { bytes: 32 << 10 };
    let mut rig = start(cleanup, ClusterLevel::TOP);
    let (vanishing, returning) = (BROKERS[1], BROKERS[2]);
    let network = rig.world.cluster.network.clone();
    write(&mut rig, 0..10);
    rig.world.host(returning).kill(&network);
    write(&mut rig, 10..200);
    let log = rig.world.replica(LEADER, GROUP).unwrap().log().clone();
    rig.step_until(|_| log.first_index() > 100);

    for other in [LEADER, returning] {
        network.cut(vanishing, other);
        network.cut(other, vanishing);
    }
    let began_ms = rig.world.now_ms;
    rig.world.start(returning).unwrap();
    rig.step_until(|rig| {
        let replica = rig.world.replica(returning, GROUP);
        replica.is_some_and(|replica| replica.log().log_end_offset() == log.log_end_offset())
    });
    let took_ms = rig.world.now_ms - began_ms;
    assert!(took_ms < 10_000, "the copy took {took_ms} ms");
}

/// The leader reaches the follower, and may need it for a majority.
#[test]
fn a_follower_that_cannot_connect_to_its_leader_catches_up_from_another_replica() {
    let cleanup = CleanupPolicy::Retention { bytes: 32 << 10 };
    let mut rig = start(cleanup, ClusterLevel::TOP);
    let (returning, network) = (BROKERS[2], rig.world.cluster.network.clone());
    write(&mut rig, 0..10);
    rig.world.host(returning).kill(&network);
    write(&mut rig, 10..200);
    let log = rig.world.replica(LEADER, GROUP).unwrap().log().clone();
    rig.step_until(|_| log.first_index() > 100);

    network.refuse(returning, LEADER);
    rig.world.start(returning).unwrap();
    rig.step_until(|rig| {
        let replica = rig.world.replica(returning, GROUP);
        replica.is_some_and(|replica| replica.log().log_end_offset() == log.log_end_offset())
    });
    assert!(rig.leads(LEADER, GROUP));
}

/// A replica that has just installed a copy knows more of the bucket than its high watermark covers.
#[test]
fn a_read_from_the_bucket_stops_at_the_ends_of_its_response() {
    let cleanup = CleanupPolicy::Tier {
        local_bytes: 16 << 10,
    };
    let mut rig = start(cleanup, ClusterLevel::TOP);
    write(&mut rig, 0..200);
    let replica = rig.world.replica(LEADER, GROUP).unwrap();
    rig.step_until(|_| replica.is_cold_offset(Offset(5)));
    for (isolation, expected) in [
        (ReadIsolation::ReadUncommitted, vec![0, 1, 2]),
        (ReadIsolation::ReadCommitted, vec![0]),
    ] {
        let begun = ReadResult {
            high_watermark: Offset(3),
            last_stable_offset: Offset(1),
            log_start_offset: Offset(0),
            records: Vec::new(),
            aborted: Vec::new(),
            diverging: None,
            is_cold: true,
        };
        let (replica, (sender, results)) = (replica.clone(), mpsc::channel());
        rig.running(LEADER).process.spawn(async move {
            let result = replica
                .read_cold(read_request(Offset(0), isolation), begun)
                .await;
            sender.send(result).unwrap();
        });
        let result = std::iter::repeat_with(|| rig.step()).find_map(|_| results.try_recv().ok());
        let batches = result.unwrap().unwrap().records;
        let offsets = batches
            .iter()
            .map(|batch| BatchHeader::parse(batch).unwrap().base_offset.0);
        assert_eq!(Vec::from_iter(offsets), expected);
    }
}

#[test]
fn without_controllers_a_restarted_leader_counts_the_voters_that_its_saved_image_lacks() {
    let added = [BrokerId(4), BrokerId(5)];
    let target = [LEADER, added[0], added[1]];
    let mut rig = Rig::start(1, |plan| Plan {
        level: ClusterLevel::TOP,
        brokers: (1..=5).map(BrokerId).collect(),
        groups: vec![GroupPlan::new(GROUP.0, BROKERS.to_vec(), 3, 8 << 10)],
        pools: Pools::beside_log(64 << 20),
        ..plan
    });
    let (cluster, partition) = (rig.world.cluster.clone(), |rig: &Rig| {
        partition_of(&rig.world.image(), GROUP).unwrap().clone()
    });
    rig.step_until(|rig| rig.leads(LEADER, GROUP));
    rig.world.host(BROKERS[2]).kill(&cluster.network);
    rig.step_until(|rig| partition(rig).isr.len() == 2);
    let image_before_move = rig.world.image();
    cluster
        .controller
        .lock()
        .reassign(GROUP, Some(target.to_vec()));
    rig.step_until(|rig| {
        partition(rig)
            .replicas
            .iter()
            .map(|replica| replica.broker_id)
            .eq(target)
    });
    while !try_write(&mut rig, 0) {}

    // Only the old leader can win the next election, with the longest log and the only links.
    cluster.controller.lock().stop();
    cluster.network.cut(added[0], added[1]);
    cluster.network.cut(added[1], added[0]);
    for broker in added {
        cluster.network.cut(LEADER, broker);
    }
    let log_end = |rig: &Rig| {
        rig.world
            .replica(LEADER, GROUP)
            .unwrap()
            .log()
            .log_end_offset()
    };
    let committed_end = log_end(&rig);
    send_record(&rig, 1);
    rig.step_until(|rig| log_end(rig) > committed_end);
    let appended_ms = rig.world.now_ms;
    rig.step_until(|rig| rig.world.now_ms > appended_ms + 200);
    let host = rig.world.host(LEADER);
    host.kill(&cluster.network);
    host.saved_image.set(image_before_move);

    for broker in added {
        cluster.network.heal(LEADER, broker);
    }
    rig.world.start(LEADER).unwrap();
    rig.step_until(|rig| rig.leads(LEADER, GROUP));
    while !try_write(&mut rig, 2) {}
}
