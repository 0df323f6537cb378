//! Tests the warning about a partition whose incomplete replicas cannot elect a leader.

use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};

use crate::plan::{GroupPlan, Plan};
use crate::rig::Rig;
use crate::trace::{self, LogLines};

const GROUP: RaftGroupId = RaftGroupId(1);
const BROKERS: [BrokerId; 4] = [BrokerId(1), BrokerId(2), BrokerId(3), BrokerId(4)];

#[test]
fn an_incomplete_replica_names_the_empty_log_that_it_waits_for() {
    let lines = tracing_subscriber::fmt()
        .with_writer(LogLines)
        .with_ansi(false)
        .with_env_filter("warn");
    let _logging = tracing::subscriber::set_default(lines.finish());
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
    let warning = loop {
        rig.step();
        let mut lines = trace::finish().tail.into_iter();
        if let Some(line) = lines.find(|line| line.contains("does not vote")) {
            break line;
        }
    };
    assert!(
        warning.contains("log is empty") && warning.ends_with("brokers=[4]"),
        "{warning}"
    );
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
