//! Tests which logs incomplete replicas wait for before they elect a leader, and their warning.

use chronik_broker_replication::replica::RequiredAcks;
use chronik_storage::PartitionLog;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use tracing::subscriber::DefaultGuard;

use crate::batches::{encode, keyed_record};
use crate::host::Backup;
use crate::plan::{GroupPlan, Plan};
use crate::requests::{Ask, Request, RequestOutcome};
use crate::rig::Rig;
use crate::trace::{self, LogLines};

const GROUP: RaftGroupId = RaftGroupId(1);
const BROKERS: [BrokerId; 4] = [BrokerId(1), BrokerId(2), BrokerId(3), BrokerId(4)];

fn record_warnings() -> DefaultGuard {
    let lines = tracing_subscriber::fmt()
        .with_writer(LogLines)
        .with_ansi(false)
        .with_env_filter("warn");
    tracing::subscriber::set_default(lines.finish())
}

/// No replica leads until an incomplete one has warned that it waits for the log of this broker.
fn assert_waits_for(rig: &mut Rig, broker: BrokerId) {
    let warning = loop {
        rig.step();
        assert!(rig.world.leader(GROUP).is_none(), "a leader was elected");
        let mut lines = trace::finish().tail.into_iter();
        if let Some(line) = lines.find(|line| line.contains("does not vote")) {
            break line;
        }
    };
    assert!(
        warning.contains("log is empty or half filled")
            && warning.ends_with(&format!("brokers=[{broker}]")),
        "{warning}"
    );
}

/// Broker 3 loses its disk, and all processes are killed once the log of its replacement fulfils `is_reached`. Returns
/// copies of the other disks from before the records that broker 3 had confirmed.
fn interrupt_refill(is_reached: fn(&PartitionLog) -> bool) -> (Rig, [Backup; 2]) {
    let mut rig = Rig::start(1, |plan| Plan {
        brokers: BROKERS[..3].to_vec(),
        groups: vec![GroupPlan::new(GROUP.0, BROKERS[..3].to_vec(), 2, 8 << 20)],
        copy_from_bytes: u64::MAX,
        image_save_ms: 0,
        ..plan
    });
    let (leader, replaced, cluster) = (BROKERS[0], BROKERS[2], rig.world.cluster.clone());
    rig.step_until(|rig| rig.leads(leader, GROUP));
    write(&mut rig, 1);
    let backups = [0, 1].map(|index| rig.world.host(BROKERS[index]).back_up());
    write(&mut rig, 100);
    let written = rig.world.leader(GROUP).unwrap().log().durable_index();
    rig.world.host(replaced).kill(&cluster.network);
    rig.world.host(replaced).replace_disk();
    cluster.network.set_rate(leader, replaced, Some(10_000));
    rig.world.start(replaced).unwrap();
    let log = |rig: &Rig| {
        rig.world
            .replica(replaced, GROUP)
            .map(|it| it.log().clone())
    };
    rig.step_until(|rig| log(rig).is_some_and(|log| is_reached(&log)));
    assert!(
        log(&rig).unwrap().durable_index() < written,
        "the refill has ended"
    );
    for id in &BROKERS[..3] {
        rig.world.host(*id).kill(&cluster.network);
    }
    cluster.network.set_rate(leader, replaced, None);
    (rig, backups)
}

fn write(rig: &mut Rig, count: usize) {
    for _ in 0..count {
        let batch = encode(&keyed_record(0, None, &[b'x'; 50_000]), 1, 0, None);
        let (id, group, ask) = (
            0,
            GROUP,
            Ask::Produce(batch.into(), RequiredAcks::All, None),
        );
        rig.send(BROKERS[0], Request { id, group, ask });
        let response = std::iter::repeat_with(|| rig.step().pop()).find_map(|it| it);
        assert!(matches!(
            response.unwrap().outcome,
            RequestOutcome::Produced(Ok(_))
        ));
    }
}

const HAS_ENTRIES: fn(&PartitionLog) -> bool = |log| log.durable_index().is_some();
const HAS_COMMITS: fn(&PartitionLog) -> bool =
    |log| log.committed_index().is_some() && log.durable_index() > Some(50);

/// Regression: the survey ended, and the offsets of the records in the lost folder were used again.
#[test]
fn incomplete_replicas_wait_for_the_half_filled_replacement_of_a_lost_disk() {
    for is_reached in [HAS_ENTRIES, HAS_COMMITS] {
        let _logging = record_warnings();
        let (mut rig, backups) = interrupt_refill(is_reached);
        for (id, backup) in BROKERS.into_iter().zip(backups) {
            rig.world.host(id).go_back_to(backup);
        }
        rig.world.start_all().unwrap();
        assert_waits_for(&mut rig, BROKERS[2]);
    }
}

#[test]
fn a_log_that_names_the_replacement_ends_the_wait_for_it() {
    for is_reached in [HAS_ENTRIES, HAS_COMMITS] {
        let (mut rig, _) = interrupt_refill(is_reached);
        for id in &BROKERS[..3] {
            rig.world.host(*id).is_incomplete = true;
        }
        rig.world.start_all().unwrap();
        rig.step_until(|rig| rig.world.leader(GROUP).is_some());
        assert_eq!(
            rig.world.leader(GROUP).unwrap().log().log_end_offset(),
            Offset(101)
        );
    }
}

#[test]
fn an_incomplete_replica_names_the_empty_log_that_it_waits_for() {
    let _logging = record_warnings();
    let mut rig = Rig::start(1, |plan| Plan {
        brokers: BROKERS.to_vec(),
        groups: vec![GroupPlan::new(GROUP.0, BROKERS[..3].to_vec(), 2, 8 << 10)],
        image_save_ms: 0,
        ..plan
    });
    let (new, cluster) = (BROKERS[3], rig.world.cluster.clone());
    rig.step_until(|rig| {
        rig.leads(BROKERS[0], GROUP) && rig.world.image().partitions().all(|it| it.leader.is_some())
    });
    (cluster.controller.lock()).reassign(GROUP, Some(BROKERS.to_vec()));
    rig.step_until(|rig| rig.world.replica(new, GROUP).is_some());
    let empty_disk = rig.world.host(new).back_up();
    let has_moved = |image: &ClusterImage| {
        image
            .partitions()
            .all(|it| it.reassignment.is_none() && it.replicas.len() == 4)
    };
    rig.step_until(|rig| has_moved(&rig.world.image()));
    for id in BROKERS {
        rig.world.host(id).kill(&cluster.network);
        rig.world.host(id).is_incomplete = true;
    }
    rig.world.host(new).go_back_to(empty_disk);
    rig.world.start_all().unwrap();
    assert_waits_for(&mut rig, new);
}

/// The new replica has not heard that it votes, nor recorded a commit, so it reports no last entry to a survey.
#[test]
fn a_new_voter_that_has_missed_its_promotion_does_not_block_the_election() {
    let mut rig = Rig::start(1, |plan| Plan {
        brokers: BROKERS.to_vec(),
        groups: vec![GroupPlan::new(GROUP.0, BROKERS[..3].to_vec(), 2, 8 << 10)],
        image_save_ms: 0,
        ..plan
    });
    let (leader, new, cluster) = (BROKERS[0], BROKERS[3], rig.world.cluster.clone());
    rig.step_until(|rig| {
        rig.leads(leader, GROUP) && rig.world.image().partitions().all(|it| it.leader.is_some())
    });
    (cluster.controller.lock()).reassign(GROUP, Some(BROKERS.to_vec()));
    let log = |rig: &Rig| rig.world.replica(new, GROUP).map(|it| it.log().clone());
    rig.step_until(|rig| log(rig).is_some_and(|log| log.durable_index().is_some()));
    cluster.network.cut(leader, new);
    rig.step_until(|rig| (rig.world.image().partitions()).all(|it| it.reassignment.is_none()));
    for id in BROKERS {
        rig.world.host(id).kill(&cluster.network);
        rig.world.host(id).is_incomplete = true;
    }
    cluster.network.heal(leader, new);
    rig.world.start_all().unwrap();
    rig.step_until(|rig| log(rig).is_some());
    assert_eq!(log(&rig).unwrap().committed_index(), None);
    rig.step_until(|rig| BROKERS.iter().any(|id| rig.leads(*id, GROUP)));
}
