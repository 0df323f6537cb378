//! Brokers whose disk is full, fails to read or fails to sync: each keeps doing what it still can, and the other
//! brokers take over the rest.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::raft::engine::PartitionRaft;
use chronik_broker_replication::replica::{RaftMembers, Replica};
use chronik_broker_testing::batches::value;
use chronik_broker_testing::wait::{stays, until, wait_for};
use chronik_faulty_disk::{Fault, Operation};
use chronik_proto::v1::PartitionError;
use chronik_records::RecordBatchBuilder;
use chronik_telemetry::metrics::RaftRpcKind;
use chronik_types::clock::now_ms;
use chronik_types::offset::Offset;
use chronik_types::record_batch::CompressionType;

use super::harness::{
    BROKERS, Cluster, RESERVE_BYTES, all_in_sync, all_registered, create_topic, first_leader,
    preferred_leaders, read_log, roll, until_others_lead,
};
use crate::fake_controller::FakeController;

const GROUP: u64 = 1;
const LEADER: i32 = 1;
const FULL: i32 = 2;
const THIRD: i32 = 3;

/// A partition that broker 1 leads.
async fn start() -> (Cluster, FakeController) {
    let (cluster, controller) = Cluster::on_faulty_disks().await;
    all_registered(&controller).await;
    create_topic(&controller, 1).await;
    preferred_leaders(&controller).await;
    cluster.until_replicas_run(GROUP).await;
    (cluster, controller)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_is_full_votes_for_the_next_leader() {
    let (mut cluster, controller) = start().await;
    let mut wrote = vec!["with room".to_owned()];
    cluster.produce(GROUP, &wrote[0]).await;

    // Half of the reserve is for entries already in flight. Leave less than that.
    let disk = cluster.disks[&FULL].clone();
    let full = cluster.started_replica_of(FULL, GROUP).await.log().clone();
    until("broker 2 has the record", || {
        full.log_end_offset() == Offset(1)
    })
    .await;
    cluster.fill_disk(FULL, RESERVE_BYTES / 4).await;
    for number in 0..20 {
        wrote.push(format!("without broker {FULL}, {number}"));
        cluster.produce(GROUP, &wrote[wrote.len() - 1]).await;
    }
    assert_eq!(
        full.log_end_offset(),
        Offset(1),
        "a full follower appends nothing"
    );

    // The leader dies. Broker 3 has every record, but needs the vote of the full broker to win.
    cluster.kill(LEADER);
    let leads = || first_leader(&controller) == Some(THIRD);
    until("broker 3 leads", leads).await;
    // It cannot commit anything, but serves what it knew to be committed.
    let all = wrote.len() - 1;
    let earliest = async || cluster.earliest(THIRD, GROUP).await;
    assert_eq!(wait_for("broker 3 answers", earliest).await, 0);
    assert_eq!(cluster.read(THIRD, GROUP, all).await[..all], wrote[..all]);

    // With room again, the follower catches up and writes continue.
    disk.set_capacity(None);
    wrote.push("with room again".to_owned());
    assert_eq!(cluster.produce(GROUP, &wrote[wrote.len() - 1]).await, THIRD);
    assert_eq!(cluster.read(THIRD, GROUP, wrote.len()).await, wrote);
    cluster.start_broker(LEADER, None);
    all_in_sync(&controller, "every replica is in sync again").await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_ends_its_session_to_a_follower_whose_disk_is_full() {
    assert_ends_session_to_full_disk(async |leader| leader.engine().step_down()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_ends_its_session_to_a_removed_follower_whose_disk_is_full() {
    assert_ends_session_to_full_disk(async |leader| {
        let mut voters = RaftMembers::from_replica(leader).unwrap().all_voters();
        voters.retain(|voter| voter.broker_id.0 != FULL);
        // The first change makes the joint membership, and the second leaves it.
        wait_for("the follower is removed", async || {
            let change = |raft: &mut PartitionRaft| raft.change_membership(&voters, &voters);
            let is_removed = RaftMembers::from_replica(leader)?.nodes == voters;
            if !is_removed {
                // It is refused until the change before it is committed.
                let _ = leader.engine().with_raft_mut(change).unwrap();
            }
            is_removed.then_some(())
        })
        .await;
    })
    .await;
}

async fn assert_ends_session_to_full_disk(cause: impl AsyncFnOnce(&Replica)) {
    let (cluster, _controller) = start().await;
    cluster.produce(GROUP, "with room").await;
    // No append from before the third replica ran may fail later.
    let has_it = |id: &i32| cluster.replica_of(*id, GROUP).log().log_end_offset() == Offset(1);
    until("every broker has the record", || BROKERS.iter().all(has_it)).await;
    cluster.fill_disk(FULL, RESERVE_BYTES / 4).await;
    let leader = cluster.replica_of(LEADER, GROUP);
    let appends = leader.metrics().rpc(RaftRpcKind::Append);
    let (sent, failed) = (appends.calls.get(), appends.errors.get());
    cluster.produce(GROUP, "held back").await;
    until("it is sent to both", || appends.calls.get() >= sent + 2).await;
    stays("the session goes on", Duration::from_millis(2500), || {
        appends.errors.get() == failed
    })
    .await;
    cause(&leader).await;
    until("the unanswered append fails", || {
        appends.errors.get() > failed
    })
    .await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_in_flight_when_the_disks_fill_up_reach_all_replicas() {
    let (mut cluster, controller) = start().await;
    for other in [LEADER, THIRD] {
        cluster.links.cut(&[(other, FULL), (FULL, other)]);
    }
    let wrote: Vec<String> = (0..5).map(|number| format!("record {number}")).collect();
    for value in &wrote {
        cluster.produce_at(&[LEADER, THIRD], GROUP, value).await;
    }
    for id in BROKERS {
        cluster.fill_disk(id, RESERVE_BYTES * 3 / 4).await;
    }
    cluster.links.heal();
    let followed = cluster.replica_of(FULL, GROUP);
    until("broker 2 has caught up", || {
        followed.high_watermark() == Offset(5)
    })
    .await;
    drop(followed);
    // So any two of them can continue, though they accept no new records.
    cluster.kill(LEADER);
    until_others_lead(&controller, LEADER).await;
    let leader = until_refused(&cluster, &controller).await;
    assert_eq!(cluster.read(leader, GROUP, wrote.len()).await, wrote);
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_hands_over_until_it_has_room() {
    let (mut cluster, controller) = start().await;
    cluster.produce(GROUP, "with room").await;
    cluster.fill_disk(LEADER, RESERVE_BYTES / 4).await;
    until_others_lead(&controller, LEADER).await;
    // A clean shutdown fits into the reserve.
    cluster.stop_in_order(LEADER).await;
    cluster.start_broker(LEADER, None);
    all_in_sync(&controller, "the restarted broker is in sync").await;
    let follows = || first_leader(&controller) != Some(LEADER);
    stays("the full broker follows", Duration::from_secs(2), follows).await;
    assert_ne!(cluster.produce(GROUP, "elsewhere").await, LEADER);
    cluster.disks[&LEADER].set_capacity(None);
    preferred_leaders(&controller).await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_frees_disks_that_the_active_segment_has_filled() {
    let (cluster, controller) = start().await;
    let mut batch = RecordBatchBuilder::default();
    for key in 0..10 {
        batch.push(now_ms(), Some(&[key]), Some(&[0; 90_000]), &[]);
    }
    let batch = batch.encode(CompressionType::None).unwrap();
    let write = async || {
        let (limit, leader) = (Duration::from_secs(10), first_leader(&controller)?);
        let response = cluster.produce_batch(limit, leader, GROUP, batch.to_vec(), None);
        (response.await == PartitionError::None).then_some(())
    };
    for _ in 0..20 {
        wait_for("a batch is accepted", write).await;
    }
    let replicas = BROKERS.map(|id| cluster.replica_of(id, GROUP));
    let has_all = |replica: &Arc<Replica>| replica.high_watermark() >= Offset(200);
    until("every broker has the records", || {
        replicas.iter().all(has_all)
    })
    .await;
    // A follower takes records until half of the reserve is left.
    for id in BROKERS {
        let left_bytes = if id == FULL {
            RESERVE_BYTES / 2
        } else {
            RESERVE_BYTES - (1 << 20)
        };
        cluster.fill_disk(id, left_bytes).await;
    }
    // Compaction begins only now: it could otherwise free a disk before the test has seen it full.
    controller.change(|image| {
        let mut topic = (**image.topics.values().next().unwrap()).clone();
        topic
            .configs
            .insert("cleanup.policy".to_owned(), "compact".to_owned());
        image.put_topic(Arc::new(topic));
    });
    until("every broker has compacted", || {
        let is_compacted = |replica: &Arc<Replica>| replica.log().size_bytes() < 1 << 20;
        for (id, replica) in BROKERS.iter().zip(&replicas) {
            // A broker that deletes old WAL files can get room without a compaction.
            let disk = &cluster.disks[id];
            let used_bytes = disk.used_bytes();
            if !replica.log().is_disk_full() && !is_compacted(replica) {
                disk.set_capacity(Some(used_bytes + RESERVE_BYTES - (1 << 20)));
            }
            replica.request_maintenance();
        }
        replicas.iter().all(is_compacted)
    })
    .await;
    wait_for("records are accepted again", write).await;
    drop(replicas);
    cluster.end();
}

/// Returns the leader that refuses records.
async fn until_refused(cluster: &Cluster, controller: &FakeController) -> i32 {
    wait_for("records are refused", async || {
        let id = first_leader(controller)?;
        let response = cluster.ask_to_produce(id, GROUP, "refused").await;
        (response == PartitionError::Storage).then_some(id)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_segment_that_the_leader_cannot_read_is_repaired_from_a_peer() {
    let (mut cluster, controller) = start().await;
    let wrote: Vec<String> = (0..20).map(|number| format!("record {number}")).collect();
    for value in &wrote {
        cluster.produce(GROUP, value).await;
    }
    for id in BROKERS {
        let replica = cluster.started_replica_of(id, GROUP).await;
        let log = replica.log();
        until("every record is committed and durable", || {
            log.committed_index() == log.durable_index() && log.log_end_offset() == Offset(20)
        })
        .await;
        roll(&replica).await;
    }
    // Restart the leader, so that it reads from disk, not from memory.
    cluster.stop_in_order(LEADER).await;
    let disk = cluster.disks[&LEADER].clone();
    let is_segment = |path: &std::path::PathBuf| path.extension().is_some_and(|e| e == "log");
    let unreadable = disk.paths().into_iter().find(is_segment).unwrap();
    let unreadable = unreadable.to_str().unwrap().to_owned();
    disk.inject(Fault {
        operation: Operation::Read,
        path_contains: unreadable.clone().leak(),
        after: 0,
        error: ErrorKind::Other,
    });
    cluster.start_broker(LEADER, None);
    let replica = cluster.started_replica_of(LEADER, GROUP).await;
    let log = replica.log();
    // The first read finds the error: here a consumer's, otherwise the scrub's. No read returns wrong data.
    let is_found = async || {
        let found = cluster.fetch(LEADER, GROUP, Duration::ZERO).await;
        assert!(found.records.is_empty());
        (log.is_damaged() || !disk.paths().iter().any(|path| path.ends_with(&unreadable)))
            .then_some(())
    };
    wait_for("a read finds the error", is_found).await;
    until("the log is repaired", || !log.is_damaged()).await;
    assert_eq!(read_log(&replica, Offset(0)).await, wrote);
    drop(replica);
    all_in_sync(&controller, "every replica is in sync").await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_stops_after_a_failed_fsync_and_the_others_take_over() {
    let (mut cluster, controller) = start().await;
    cluster.produce(GROUP, "before").await;
    let disk = cluster.disks[&LEADER].clone();
    disk.inject(Fault {
        operation: Operation::Sync,
        path_contains: "/wal/",
        after: 0,
        error: ErrorKind::Other,
    });
    // The sync of the record before may still be due, and stop the broker first.
    let (limit, batch) = (Duration::from_secs(2), value("not durable here"));
    let response = cluster
        .try_produce_batch(limit, LEADER, GROUP, batch, None)
        .await;
    let why = cluster.ended_by_itself(LEADER).await;
    assert!(why.contains("wal"), "{why}");
    cluster.produce(GROUP, "after").await;
    until_others_lead(&controller, LEADER).await;
    // Unsynced data is lost with the process; acknowledged records are not.
    cluster.disks.insert(LEADER, disk.crash(&mut || false));
    cluster.start_broker(LEADER, None);
    all_in_sync(&controller, "the restarted broker is in sync").await;
    preferred_leaders(&controller).await;
    let read = wait_for("the restarted broker leads again", async || {
        let found = cluster.fetch(LEADER, GROUP, Duration::from_secs(1)).await;
        (found.error() == PartitionError::None)
            .then(|| super::client::values(&found.records.concat()))
    })
    .await;
    // The other two replicas may have committed and acknowledged it.
    let kept = read.contains(&"not durable here".to_owned());
    assert!(
        kept || response != Some(PartitionError::None),
        "an acknowledged record is lost"
    );
    assert_eq!(read.first().map(String::as_str), Some("before"));
    assert_eq!(read.last().map(String::as_str), Some("after"));
    cluster.end();
}
