//! Invariant: while health reports no problem, a majority of each partition's replicas reaches the last acknowledged
//! offset. If it stays so, every assigned replica votes.

use std::collections::BTreeSet;

use chronik_broker_replication::replica::RaftMembers;
use chronik_controller_admin_api::{BrokerReports, problems_in_reports};
use chronik_rest_types::{HealthProblem, ProblemKind};
use chronik_types::cluster_image::{Broker, Partition};

use super::acked_records_survive::AckedRecordsSurvive;
use crate::controller::CONTROLLER;
use crate::world::World;

/// Longer than a leader takes to report a change.
const REPORT_MAX_MS: u64 = 5_000;

#[derive(Default)]
pub struct HealthIsTrue {
    /// Since when the cluster has been healthy with other voters than the assigned ones.
    suspect_since_ms: Option<u64>,
}

impl HealthIsTrue {
    pub fn check(&mut self, world: &World, acked: &AckedRecordsSurvive) -> Result<(), String> {
        let image = world.image();
        let settled = || {
            image
                .partitions()
                .filter(|partition| partition.reassignment.is_none())
        };
        let lacking = settled().find(|partition| lacks_acked_records(world, partition, acked));
        let misled = settled().find(|partition| has_other_voters(world, partition));
        if lacking.or(misled).is_none() || !problems(world).is_empty() {
            self.suspect_since_ms = None;
            return Ok(());
        }
        if let Some(partition) = lacking {
            let group = partition.raft_group_id;
            return Err(format!(
                "healthy, but most replicas of group {group} lack an acknowledged record"
            ));
        }
        match world.now_ms - *self.suspect_since_ms.get_or_insert(world.now_ms) > REPORT_MAX_MS {
            true => Err(format!(
                "healthy, but the voters are not the replicas of {misled:?}"
            )),
            false => Ok(()),
        }
    }
}

/// What the controllers would report now.
pub fn problems(world: &World) -> Vec<HealthProblem> {
    if !world.cluster.controller.lock().is_up() {
        return vec![HealthProblem {
            kind: ProblemKind::NoControllerLeader.into(),
            count: 1,
            detail: "no controller leads".to_owned(),
        }];
    }
    let image = world.image();
    let ask = |broker: &Broker| {
        let running = world.hosts[&broker.broker_id].running.as_ref();
        let running = running.filter(|running| {
            running.health.incarnation == broker.incarnation_id
                && world.cluster.network.is_open(CONTROLLER, broker.broker_id)
        });
        let report = running.map(|running| {
            running
                .process
                .enter(|| running.health.build_health_report())
        });
        (broker.broker_id, report.ok_or("no response".to_owned()))
    };
    let responses = image
        .brokers
        .values()
        .filter(|broker| !broker.fenced)
        .map(ask)
        .collect();
    problems_in_reports(&BrokerReports::new(image, responses))
}

fn lacks_acked_records(world: &World, partition: &Partition, acked: &AckedRecordsSurvive) -> bool {
    let group = partition.raft_group_id;
    let replicas = partition
        .brokers()
        .filter_map(|broker| world.replica(broker, group));
    let holders =
        replicas.filter(|replica| Some(replica.log().log_end_offset()) > acked.last(group));
    holders.count() <= partition.replicas.len() / 2
}

fn has_other_voters(world: &World, partition: &Partition) -> bool {
    let members = world
        .leader(partition.raft_group_id)
        .and_then(|leader| RaftMembers::from_replica(&leader));
    members.is_some_and(|members| {
        !members.voters_equal(&BTreeSet::from_iter(partition.replicas.iter().copied()))
    })
}
