//! Asks the live brokers what they observe, which the image does not show.
//!
//! Invariants: a survey ends in bounded time. An answer counts only if it comes from the registered process. Nothing is
//! concluded about the partitions of a broker that gave no report.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::rpc::{self, Channel};
use chronik_controller_core::broker_calls::call_each_broker;
use chronik_controller_core::controller::Controller;
use chronik_controller_core::sample::soundness::BrokerFault;
use chronik_controller_metadata::partition_state;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest_types::PartitionState;
use chronik_types::cluster_image::{Broker, ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::future::BoxFuture;
use tonic::Code;

/// Longest wait for the answer of a broker or another controller.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A list of brokers waits this long for their versions.
const VERSION_TIMEOUT: Duration = Duration::from_millis(500);
/// More than a hand-over or the opening of a new replica usually takes.
const SECOND_LOOK_AFTER: Duration = Duration::from_millis(100);

pub type Report = v1::DescribeHealthResponse;
/// `None`: the broker is too old to report. An error says why there is no answer.
type Answer = Result<Option<Report>, String>;

/// The answers of the brokers that are live in `image`.
pub struct BrokerReports {
    pub image: Arc<ClusterImage>,
    pub reports: BTreeMap<BrokerId, Report>,
    /// Brokers that gave no answer, and why.
    pub unreachable: BTreeMap<BrokerId, String>,
    /// Partitions whose leader has room and a majority.
    writable: HashSet<RaftGroupId>,
}

impl BrokerReports {
    /// Asks twice if the first answers may only show a change in progress.
    pub fn take(controller: &Controller) -> BoxFuture<'_, Self> {
        Box::pin(async move {
            let first = Self::take_once(controller).await;
            if !first.unreachable.is_empty() || first.is_settled() {
                return first;
            }
            tokio::time::sleep(SECOND_LOOK_AFTER).await;
            Self::take_once(controller).await
        })
    }

    async fn take_once(controller: &Controller) -> Self {
        let image = controller.image();
        let request = v1::DescribeHealthRequest::default();
        let answers = ask_live(
            controller,
            image.brokers.values().collect(),
            request,
            ANSWER_TIMEOUT,
        )
        .await;
        Self::new(image, answers)
    }

    /// Asks only one broker.
    pub async fn of_broker(controller: &Controller, broker_id: BrokerId) -> Self {
        let image = controller.image();
        let request = v1::DescribeHealthRequest::default();
        let broker = image.brokers.get(&broker_id).into_iter().collect();
        let answers = ask_live(controller, broker, request, ANSWER_TIMEOUT).await;
        Self::new(image, answers)
    }

    /// Asks only for the versions.
    pub async fn of_versions(controller: &Controller) -> Self {
        let image = controller.image();
        let request = v1::DescribeHealthRequest { version_only: true };
        let answers = ask_live(
            controller,
            image.brokers.values().collect(),
            request,
            VERSION_TIMEOUT,
        )
        .await;
        Self::new(image, answers)
    }

    /// Without answers, the survey shows what the image does.
    pub fn new(image: Arc<ClusterImage>, answers: Vec<(BrokerId, Answer)>) -> Self {
        let (mut reports, mut unreachable) = (BTreeMap::new(), BTreeMap::new());
        for (broker_id, answer) in answers {
            match answer {
                Ok(report) => reports.extend(report.map(|report| (broker_id, report))),
                Err(why) => _ = unreachable.insert(broker_id, why),
            }
        }
        Self {
            writable: writable(&reports),
            image,
            reports,
            unreachable,
        }
    }

    /// Whether the broker sends heartbeats, and has answered if it was asked.
    pub fn is_up(&self, id: BrokerId) -> bool {
        self.image.is_live(id) && !self.unreachable.contains_key(&id)
    }

    /// Whether the broker is up, and its disks have no fault.
    pub fn is_sound(&self, id: BrokerId) -> bool {
        let report = self.reports.get(&id);
        self.is_up(id) && report.is_none_or(|report| BrokerFault::of_disks(disks(report)).is_none())
    }

    /// Whether the partition is in this state. For `Offline`, the survey must come from `take`.
    pub fn is_in(&self, topic: &Topic, partition: &Partition, state: PartitionState) -> bool {
        partition_state::is_in(&self.image, topic, partition, state)
            || (state == PartitionState::Offline && self.takes_no_writes(partition))
    }

    fn takes_no_writes(&self, partition: &Partition) -> bool {
        partition
            .leader
            .is_some_and(|leader| self.reports.contains_key(&leader))
            && !self.writable.contains(&partition.raft_group_id)
    }

    fn is_settled(&self) -> bool {
        let mut partitions = self
            .image
            .topics
            .values()
            .flat_map(|topic| &topic.partitions);
        self.reports
            .values()
            .all(|report| report.not_running.is_empty())
            && !partitions.any(|partition| self.takes_no_writes(partition))
    }
}

/// That of the data folder and, if it has its own, that of the WAL.
fn disks(report: &Report) -> impl Iterator<Item = &v1::DiskHealth> {
    report.disk.iter().chain(&report.wal_disk)
}

fn writable(reports: &BTreeMap<BrokerId, Report>) -> HashSet<RaftGroupId> {
    let mut not_running = HashSet::new();
    let mut blocked = HashSet::new();
    for (broker, report) in reports {
        not_running.extend(report.not_running.iter().map(|group| (broker.0, *group)));
        // Followers take records until half of the reserve is used.
        if disks(report).any(|disk| disk.is_stuck || disk.available_bytes < disk.reserve_bytes / 2)
        {
            blocked.insert(broker.0);
        }
    }
    let can_commit = |led: &&v1::LedPartition| {
        let appends = |broker: &&i32| {
            !blocked.contains(*broker) && !not_running.contains(&(**broker, led.raft_group_id))
        };
        let mut sets = led.voters.iter();
        sets.all(|set| set.reached.iter().filter(appends).count() > set.voter_count as usize / 2)
    };
    let with_room = reports
        .values()
        .filter(|report| !disks(report).any(|disk| disk.is_full));
    let led = with_room.flat_map(|report| &report.led);
    led.filter(can_commit)
        .map(|led| RaftGroupId(led.raft_group_id))
        .collect()
}

async fn ask_live(
    controller: &Controller,
    brokers: Vec<&Broker>,
    request: v1::DescribeHealthRequest,
    limit: Duration,
) -> Vec<(BrokerId, Answer)> {
    let call = |broker, channel| async move {
        let answer = tokio::time::timeout(limit, ask(broker, channel, request)).await;
        answer.unwrap_or_else(|_| Err("no answer in time".to_owned()))
    };
    let answers = call_each_broker(controller, brokers, call).await;
    let invalid = || Err("invalid address".to_owned());
    let answers = answers.into_iter();
    answers
        .map(|(id, answer)| (id, answer.unwrap_or_else(invalid)))
        .collect()
}

async fn ask(broker: &Broker, channel: Channel, request: v1::DescribeHealthRequest) -> Answer {
    let mut client = rpc::broker_health(channel);
    let mut answer = client.describe_health(request).await;
    if answer.is_err() {
        // The connection may have been one to the broker's previous process.
        answer = client.describe_health(request).await;
    }
    match answer.map(tonic::Response::into_inner) {
        Ok(report) if report.incarnation_id == uuid_bytes(broker.incarnation_id) => {
            Ok(Some(report))
        }
        Ok(_) => Err("another process answers".to_owned()),
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        Err(status) => Err(status.message().to_owned()),
    }
}
