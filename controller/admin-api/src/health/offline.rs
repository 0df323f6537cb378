//! Says why partitions are offline, and what brings them back.
//!
//! Invariant: no remedy needs the partition to commit anything. A move does, so it is never named.

use std::collections::{BTreeSet, HashSet};

use chronik_controller_core::health::problem_if_any;
use chronik_controller_core::sample::broker_health::BrokerFault;
use chronik_rest_types::{HealthProblem, PartitionState, ProblemKind};
use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;

use crate::broker_reports::{BrokerHealthReport, BrokerReports};

const RUNBOOK: &str = "see docs/runbooks.md#chronikpartitionsoffline";

/// What keeps one replica from helping its partition commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReplicaObstacle {
    BrokerDown,
    DiskFull,
    DiskFailing,
    NotRunning,
    Incomplete,
    CutOff,
}

/// The brokers' reports, with their lists of replicas by broker and Raft group.
struct ObstacleFinder<'a> {
    broker_reports: &'a BrokerReports,
    not_running: HashSet<(BrokerId, u64)>,
    incomplete: HashSet<(BrokerId, u64)>,
}

/// Names the first partitions with their obstacles, and the remedies for those of all.
pub fn offline_partitions_problem(broker_reports: &BrokerReports) -> Option<HealthProblem> {
    let finder = ObstacleFinder::new(broker_reports);
    let (mut names, mut kinds) = (Vec::new(), BTreeSet::new());
    for topic in broker_reports.image.topics.values() {
        for partition in &topic.partitions {
            if broker_reports.is_partition_in_state(topic, partition, PartitionState::Offline) {
                let obstacles = finder.find_all(partition);
                kinds.extend(obstacles.iter().map(|(_, obstacle)| *obstacle));
                let (index, why) = (partition.partition, describe_cause(&obstacles));
                let name = format!("{}-{index} ({why})", topic.name);
                names.push((topic.is_internal(), name));
            }
        }
    }
    let names = super::sort_internal_last(names);
    let what = "offline partitions, which take no writes";
    let mut problem = problem_if_any(ProblemKind::PartitionsOffline, what, &names)?;
    let remedies = kinds.into_iter().filter_map(ReplicaObstacle::remedy);
    for advice in remedies.chain([RUNBOOK]) {
        problem.detail.extend(["; ", advice]);
    }
    Some(problem)
}

fn describe_cause(obstacles: &[(BrokerId, ReplicaObstacle)]) -> String {
    let describe = |(broker, obstacle): &(BrokerId, ReplicaObstacle)| {
        format!("broker {broker} {}", obstacle.predicate())
    };
    match obstacles {
        [] => "no leader accepts records".to_owned(),
        _ => Vec::from_iter(obstacles.iter().map(describe)).join(", "),
    }
}

impl ReplicaObstacle {
    fn predicate(self) -> &'static str {
        match self {
            Self::BrokerDown => "is down or unreachable",
            Self::DiskFull => "has a full disk",
            Self::DiskFailing => "has a failing disk",
            Self::NotRunning => "does not run its replica",
            Self::Incomplete => "may have lost records",
            Self::CutOff => "is cut off from the leader",
        }
    }

    /// `None` if it takes more than a line to find the remedy.
    fn remedy(self) -> Option<&'static str> {
        match self {
            Self::BrokerDown => Some("bring back the missing brokers"),
            Self::DiskFull => {
                Some("grow the full disks, or lower the retention of a large topic on them")
            }
            Self::CutOff => Some("repair the network between the brokers"),
            Self::DiskFailing | Self::NotRunning | Self::Incomplete => None,
        }
    }
}

impl<'a> ObstacleFinder<'a> {
    fn new(broker_reports: &'a BrokerReports) -> Self {
        let replicas = |list: fn(&BrokerHealthReport) -> &[u64]| {
            let reports = broker_reports.reports.iter();
            let listed =
                reports.flat_map(|(id, report)| list(report).iter().map(|group| (*id, *group)));
            listed.collect()
        };
        Self {
            broker_reports,
            not_running: replicas(|report| &report.not_running),
            incomplete: replicas(|report| &report.incomplete),
        }
    }

    /// Without the replicas that a move is still filling, which no commit needs. There are none if the leader and an
    /// in-sync majority are fine, because the rest then does not explain why the partition is offline.
    fn find_all(&self, partition: &Partition) -> Vec<(BrokerId, ReplicaObstacle)> {
        let adding = partition.adding_brokers();
        let needed = |id: &BrokerId| !adding.contains(id) || partition.isr.contains(id);
        let brokers = partition.brokers().filter(needed);
        let found = Vec::from_iter(brokers.filter_map(|id| Some((id, self.find(partition, id)?))));
        let is_fine = |broker| found.iter().all(|(id, _)| *id != broker);
        let fine_count = partition.isr.iter().filter(|id| is_fine(**id)).count();
        // A move may need two majorities.
        let has_majority =
            partition.reassignment.is_none() && 2 * fine_count > partition.replicas.len();
        match has_majority && partition.leader.is_some_and(is_fine) {
            true => Vec::new(),
            false => found,
        }
    }

    fn find(&self, partition: &Partition, id: BrokerId) -> Option<ReplicaObstacle> {
        let (all, replica) = (self.broker_reports, (id, partition.raft_group_id.0));
        let leaders_report = partition.leader.and_then(|leader| all.reports.get(&leader));
        let is_cut_off = leaders_report.is_some_and(|it| it.unreachable_peers.contains(&id.0));
        match all.disk_fault(id) {
            _ if !all.is_broker_up(id) => Some(ReplicaObstacle::BrokerDown),
            Some(BrokerFault::DiskFull) => Some(ReplicaObstacle::DiskFull),
            Some(_) => Some(ReplicaObstacle::DiskFailing),
            None if self.not_running.contains(&replica) => Some(ReplicaObstacle::NotRunning),
            None if self.incomplete.contains(&replica) => Some(ReplicaObstacle::Incomplete),
            None => is_cut_off.then_some(ReplicaObstacle::CutOff),
        }
    }
}
