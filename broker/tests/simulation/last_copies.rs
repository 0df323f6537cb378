//! Moves and copies that meet records which the bucket has lost, as fixed sequences of events.

use std::ops::Range;
use std::sync::Arc;

use chronik_broker_replication::replica::{ReadIsolation, Replica, RequiredAcks, remnant};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use chronik_types::record_batch::batch_headers;
use chronik_types::topic_config::REMOTE_LOG_DELETE_ON_DISABLE;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::batches::{encode, keyed_record};
use crate::bucket::location_of;
use crate::controller::partition_of;
use crate::plan::{CleanupPolicy, GroupPlan, Plan, Pools};
use crate::requests::{Ask, Request, RequestOutcome};
use crate::rig::Rig;

const GROUP: RaftGroupId = RaftGroupId(1);
const RECORDS: i64 = 80;
/// Local retentions that keep all records of a test, and one segment.
const KEEPS_ALL: u64 = 1 << 20;
const KEEPS_LITTLE: u64 = 1;
/// Longer than a reader remembers a failure, and long enough for further checks of a kept log.
const RETRIES_MS: u64 = 1_500;

/// Five brokers, and a tiered partition on the first three.
fn start(local_bytes: u64) -> Rig {
    start_with(CleanupPolicy::Tier { local_bytes })
}

/// The brokers have a bucket only if the partition is tiered.
fn start_with(cleanup: CleanupPolicy) -> Rig {
    let group = GroupPlan {
        cleanup,
        ..GroupPlan::new(GROUP.0, [1, 2, 3].map(BrokerId).into(), 2, 8 << 10)
    };
    let mut rig = Rig::start(1, |plan| Plan {
        level: ClusterLevel::TOP,
        brokers: Vec::from_iter((1..=5).map(BrokerId)),
        groups: vec![group],
        pools: Pools::beside_log(64 << 20),
        copy_from_bytes: 1 << 10,
        image_save_ms: 0,
        ..plan
    });
    rig.step_until(|rig| rig.leads(BrokerId(1), GROUP));
    rig
}

fn leader(rig: &Rig) -> Arc<Replica> {
    rig.world.leader(GROUP).unwrap()
}

fn ask_leader(rig: &mut Rig, ask: Ask) -> RequestOutcome {
    let (id, group) = (0, GROUP);
    rig.send(
        leader(rig).replica_id().broker_id,
        Request { id, group, ask },
    );
    let response = std::iter::repeat_with(|| rig.step().pop()).find_map(|it| it);
    response.unwrap().outcome
}

fn write(rig: &mut Rig, count: i64) {
    for _ in 0..count {
        let batch = encode(&keyed_record(0, None, &[b'x'; 500]), 1, 0, None);
        let ask = Ask::Produce(batch.into(), RequiredAcks::All, None);
        // The first write waits for the manifest, which may take longer than a request.
        while !matches!(
            ask_leader(rig, ask.clone()),
            RequestOutcome::Produced(Ok(_))
        ) {}
    }
}

/// How many of the first `RECORDS` a consumer gets from the start.
fn readable_count(rig: &mut Rig) -> i64 {
    readable_end(rig, Offset::ZERO)
}

fn readable_end(rig: &mut Rig, mut next: Offset) -> i64 {
    while next.0 < RECORDS
        && let RequestOutcome::Read(Ok(read)) =
            ask_leader(rig, Ask::ReadAny(next, ReadIsolation::ReadCommitted))
    {
        for batch in read.records.iter().flat_map(|it| batch_headers(it)) {
            let (_, header) = batch.unwrap();
            assert_eq!(header.base_offset, next);
            next = header.next_offset();
        }
    }
    next.0.min(RECORDS)
}

fn wait_for_upload(rig: &mut Rig) {
    let leader = leader(rig);
    rig.step_until(|_| leader.uploaded_end() == leader.high_watermark());
}

/// Waits until the move is complete, and the first broker leads.
fn move_to(rig: &mut Rig, brokers: [i32; 3]) {
    let target = Vec::from(brokers.map(BrokerId));
    let controller = rig.world.cluster.controller.clone();
    controller.lock().reassign(GROUP, Some(target.clone()));
    rig.step_until(|rig| {
        let image = rig.world.image();
        let partition = partition_of(&image, GROUP).unwrap();
        partition.reassignment.is_none() && rig.leads(target[0], GROUP)
    });
}

fn logs(rig: &Rig, broker: i32) -> Vec<RaftGroupId> {
    rig.running(BrokerId(broker)).storage.group_ids()
}

fn kept_count(rig: &Rig, broker: i32) -> i64 {
    rig.running(BrokerId(broker)).metrics.logs_kept.get()
}

fn set_bucket_down(rig: &Rig, is_down: bool) {
    rig.world.cluster.bucket.faults.lock().lost_share = f64::from(u8::from(is_down));
}

/// Removes the segments that lie within these offsets.
fn lose_segments(rig: &Rig, offsets: Range<i64>) {
    let (server, location) = (&rig.world.cluster.bucket.server, location_of(GROUP));
    let mut segments = server.manifest(location).unwrap().segments;
    segments.retain(|one| offsets.start <= one.start_offset && one.end_offset <= offsets.end);
    assert_ne!(segments, []);
    for segment in segments {
        server
            .remove(&location.object_key(&segment.name, ".log"))
            .unwrap();
    }
}

fn wait(rig: &mut Rig, time_ms: u64) {
    let until_ms = rig.world.now_ms + time_ms;
    rig.step_until(|rig| rig.world.now_ms >= until_ms);
}

/// Only brokers 2 and 3 have the records on their disks, and broker 4 leads.
fn with_records_on_two_followers() -> Rig {
    let mut rig = start(KEEPS_ALL);
    write(&mut rig, RECORDS);
    wait_for_upload(&mut rig);
    move_to(&mut rig, [4, 2, 3]);
    rig.step_until(|rig| logs(rig, 1).is_empty());
    assert_eq!(leader(&rig).local_start_offset().0, RECORDS);
    rig
}

/// Broker 3 is down. It has all records, and no entry about their upload. The others have them only in the bucket.
fn with_records_on_a_broker_that_is_down() -> Rig {
    let mut rig = start(KEEPS_LITTLE);
    set_bucket_down(&rig, true);
    write(&mut rig, RECORDS);
    let log = rig.world.replica(BrokerId(3), GROUP).unwrap().log().clone();
    let end = leader(&rig).log().durable_index();
    rig.step_until(|_| log.durable_index() >= end);
    drop(log);
    let network = rig.world.cluster.network.clone();
    rig.world.host(BrokerId(3)).kill(&network);
    set_bucket_down(&rig, false);
    wait_for_upload(&mut rig);
    write(&mut rig, RECORDS);
    rig.step_until(|rig| {
        let mut replicas = rig.world.replicas(GROUP);
        replicas.all(|replica| replica.log().segments()[0].base_offset.0 > RECORDS)
    });
    rig
}

/// Starts broker 3 while the bucket is down, and waits until it has installed a copy.
fn catch_up_by_copy(rig: &mut Rig) {
    set_bucket_down(rig, true);
    rig.world.start(BrokerId(3)).unwrap();
    let end = leader(rig).high_watermark();
    rig.step_until(|rig| {
        let replica = rig.world.replica(BrokerId(3), GROUP);
        replica.is_some_and(|replica| replica.high_watermark() == end)
    });
}

#[test]
fn a_move_deletes_no_last_copy_of_tiered_records() {
    let mut rig = with_records_on_two_followers();
    lose_segments(&rig, 0..40);
    assert_eq!(readable_count(&mut rig), 0);
    move_to(&mut rig, [4, 1, 5]);
    rig.step_until(|rig| logs(rig, 2).is_empty() && logs(rig, 3).is_empty());
    wait(&mut rig, RETRIES_MS);
    assert_eq!(readable_count(&mut rig), RECORDS);
}

#[test]
fn without_a_bucket_delete_on_disable_keeps_no_moved_log() {
    let mut rig = start_with(CleanupPolicy::KeepAll);
    write(&mut rig, RECORDS);
    rig.set_topic_config(GROUP, REMOTE_LOG_DELETE_ON_DISABLE, "true");
    move_to(&mut rig, [4, 2, 3]);
    rig.step_until(|rig| {
        assert_eq!(kept_count(rig, 1), 0);
        logs(rig, 1).is_empty()
    });
    assert_eq!(readable_count(&mut rig), RECORDS);
}

#[test]
fn a_kept_log_serves_again_when_the_bucket_has_lost_its_whole_partition() {
    let mut rig = with_records_on_two_followers();
    let server = rig.world.cluster.bucket.server.clone();
    for key in server.keys(&location_of(GROUP).prefix()) {
        server.remove(&key);
    }
    move_to(&mut rig, [4, 1, 5]);
    rig.step_until(|rig| kept_count(rig, 2) == 1 && kept_count(rig, 3) == 1);
    wait(&mut rig, RETRIES_MS);
    assert_eq!((logs(&rig, 2), logs(&rig, 3)), (vec![GROUP], vec![GROUP]));

    move_to(&mut rig, [2, 4, 5]);
    rig.step_until(|_| server.manifest(location_of(GROUP)).is_some());
    rig.step_until(|rig| logs(rig, 3).is_empty());
    move_to(&mut rig, [4, 1, 5]);
    rig.step_until(|rig| logs(rig, 2).is_empty());
    assert_eq!(readable_count(&mut rig), RECORDS);
}

#[test]
fn a_replica_that_was_moved_while_it_was_down_keeps_records_whose_upload_it_has_missed() {
    let mut rig = with_records_on_a_broker_that_is_down();
    move_to(&mut rig, [1, 2, 4]);
    lose_segments(&rig, 0..RECORDS);
    // One segment is put back without its index, and one with it.
    let server = &rig.world.cluster.bucket.server;
    let mut indexes = server.keys(&location_of(GROUP).prefix());
    indexes.retain(|key| key.ends_with(".index.json"));
    assert!(indexes.len() > 1, "{indexes:?}");
    server.remove(&indexes[0]);
    set_bucket_down(&rig, true);
    rig.world.start(BrokerId(3)).unwrap();
    rig.step_until(|rig| kept_count(rig, 3) == 1);

    set_bucket_down(&rig, false);
    rig.step_until(|rig| logs(rig, 3).is_empty());
    assert_eq!(readable_count(&mut rig), RECORDS);
}

#[test]
fn a_log_with_a_part_of_a_lost_object_is_kept_until_the_records_are_given_up() {
    let mut rig = with_records_on_a_broker_that_is_down();
    move_to(&mut rig, [1, 2, 4]);
    lose_segments(&rig, 0..RECORDS);
    let manifest = rig.world.cluster.bucket.server.manifest(location_of(GROUP));
    let first_end = Offset(manifest.unwrap().segments[0].end_offset);
    rig.world.start(BrokerId(3)).unwrap();
    let running = rig.running(BrokerId(3));
    let log = running.storage.open_log(GROUP).unwrap();
    let trim = || log.set_log_start(Offset(5), Box::new(drop)).unwrap();
    running.process.enter(trim);
    rig.step_until(|rig| kept_count(rig, 3) == 1);
    wait(&mut rig, RETRIES_MS);
    assert_eq!((log.log_start_offset().0, logs(&rig, 3)), (5, vec![GROUP]));

    let leader = leader(&rig);
    let process = &rig.running(leader.replica_id().broker_id).process;
    process.spawn(async move {
        let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(5);
        leader
            .raise_log_start(Some(first_end), deadline)
            .await
            .unwrap();
    });
    rig.step_until(|rig| logs(rig, 3).is_empty());
    assert_eq!(readable_end(&mut rig, first_end), RECORDS);
}

#[test]
fn a_copy_ends_and_deletes_no_last_copy_of_tiered_records() {
    let mut rig = with_records_on_a_broker_that_is_down();
    lose_segments(&rig, 0..RECORDS);
    catch_up_by_copy(&mut rig);
    rig.step_until(|rig| kept_count(rig, 3) == 1);

    let network = rig.world.cluster.network.clone();
    let mut random = StdRng::seed_from_u64(0);
    (rig.world.host(BrokerId(3))).lose_power(&network, &mut random, 0.0);
    rig.world.start(BrokerId(3)).unwrap();
    set_bucket_down(&rig, false);
    rig.step_until(|rig| logs(rig, 3) == [GROUP]);
    assert_eq!(readable_count(&mut rig), RECORDS);
}

#[test]
fn a_copy_leaves_no_remnant_if_the_bucket_has_the_records() {
    let mut rig = with_records_on_a_broker_that_is_down();
    rig.world.start(BrokerId(3)).unwrap();
    let end = leader(&rig).high_watermark();
    rig.step_until(|rig| {
        assert_eq!(logs(rig, 3), [GROUP]);
        let replica = rig.world.replica(BrokerId(3), GROUP);
        replica.is_some_and(|replica| replica.high_watermark() == end)
    });
}

#[test]
fn a_copy_keeps_the_readable_records_of_a_damaged_segment() {
    let mut rig = with_records_on_a_broker_that_is_down();
    let network = rig.world.cluster.network.clone();
    let peers = [1, 2].map(BrokerId);
    // It can neither repair its log nor fetch a copy yet.
    peers.iter().for_each(|id| network.refuse(BrokerId(3), *id));
    set_bucket_down(&rig, true);
    rig.world.start(BrokerId(3)).unwrap();
    rig.step_until(|rig| rig.world.replica(BrokerId(3), GROUP).is_some());
    let running = rig.running(BrokerId(3));
    let log = running.storage.open_log(GROUP).unwrap();
    let committed = log.committed_index().unwrap();
    let flush = || log.build_manifest(Offset::ZERO, committed, &[]).unwrap();
    let damaged = running.process.enter(flush).segments[1];
    let disk = &rig.world.hosts[&BrokerId(3)].disk;
    let name = format!("{:020}.log", damaged.base_offset.0);
    let mut paths = disk.paths().into_iter();
    let path = paths.find(|path| path.ends_with(&name)).unwrap();
    let mut bytes = disk.content(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    disk.set_content(&path, bytes);

    peers.iter().for_each(|id| network.heal(BrokerId(3), *id));
    catch_up_by_copy(&mut rig);
    let kept = logs(&rig, 3)
        .into_iter()
        .filter(|id| remnant::is_remnant(*id));
    let kept = kept.map(|id| rig.running(BrokerId(3)).storage.open_log(id).unwrap());
    let [kept] = Vec::from_iter(kept).try_into().ok().unwrap();
    let is_lost = |offset: &i64| kept.read(Offset(*offset), Offset(RECORDS), 1).is_err();
    let lost = || Vec::from_iter((0..RECORDS).filter(is_lost));
    let lost = rig.running(BrokerId(3)).process.enter(lost);
    assert_eq!(lost, [damaged.next_offset.0 - 1]);

    set_bucket_down(&rig, false);
    rig.step_until(|rig| logs(rig, 3) == [GROUP]);
}
