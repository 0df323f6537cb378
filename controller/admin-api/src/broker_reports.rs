//! Asks the live brokers what they observe, which the image does not show.
//!
//! Invariants: fetching the reports ends in bounded time. A response counts only if it comes from the registered
//! process. Nothing is concluded about the partitions of a broker that gave no report.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::rpc::{self, ServiceChannel};
use chronik_controller_core::broker_calls::call_each_broker;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::sample::broker_health::BrokerFault;
use chronik_controller_metadata::partition_state;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest_types::PartitionState;
use chronik_types::cluster_image::{Broker, ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::future::BoxFuture;

/// Longest wait for the response of a broker or another controller.
pub const HEALTH_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A list of brokers waits this long for their versions.
const VERSION_TIMEOUT: Duration = Duration::from_millis(500);
/// More than a hand-over or the opening of a new replica usually takes.
const RECHECK_DELAY: Duration = Duration::from_millis(100);

pub type BrokerHealthReport = v1::DescribeHealthResponse;
/// An error says why there is no response.
type ReportResult = Result<BrokerHealthReport, String>;

/// The responses of the brokers that are live in `image`.
pub struct BrokerReports {
    pub image: Arc<ClusterImage>,
    pub reports: BTreeMap<BrokerId, BrokerHealthReport>,
    /// Brokers that gave no response, and why.
    pub unreachable: BTreeMap<BrokerId, String>,
    /// Partitions whose leader has free space and a majority.
    writable: HashSet<RaftGroupId>,
}

impl BrokerReports {
    /// Fetches the reports twice if the first ones may only show a change in progress. A partition counts as
    /// writable if either says so, since leaders may be changing all the time.
    pub fn fetch(controller: &ControllerHandle) -> BoxFuture<'_, Self> {
        Box::pin(async move {
            let first = Self::fetch_once(controller).await;
            if !first.unreachable.is_empty() || first.all_running_and_writable() {
                return first;
            }
            tokio::time::sleep(RECHECK_DELAY).await;
            let mut second = Self::fetch_once(controller).await;
            second.writable.extend(first.writable);
            second
        })
    }

    /// A partition whose leader is changing may look offline in these.
    pub(crate) async fn fetch_once(controller: &ControllerHandle) -> Self {
        let image = controller.image();
        let request = v1::DescribeHealthRequest::default();
        let responses = request_reports(
            controller,
            image.brokers.values().collect(),
            request,
            HEALTH_RESPONSE_TIMEOUT,
        )
        .await;
        Self::new(image, responses)
    }

    /// Asks only one broker.
    pub async fn fetch_for_broker(controller: &ControllerHandle, broker_id: BrokerId) -> Self {
        let image = controller.image();
        let request = v1::DescribeHealthRequest::default();
        let broker = image.brokers.get(&broker_id).into_iter().collect();
        let responses = request_reports(controller, broker, request, HEALTH_RESPONSE_TIMEOUT).await;
        Self::new(image, responses)
    }

    /// Asks only for the versions.
    pub async fn fetch_versions(controller: &ControllerHandle) -> Self {
        let image = controller.image();
        let request = v1::DescribeHealthRequest { version_only: true };
        let responses = request_reports(
            controller,
            image.brokers.values().collect(),
            request,
            VERSION_TIMEOUT,
        )
        .await;
        Self::new(image, responses)
    }

    /// Without responses, the reports show only what the image does.
    pub fn new(image: Arc<ClusterImage>, responses: Vec<(BrokerId, ReportResult)>) -> Self {
        let (mut reports, mut unreachable) = (BTreeMap::new(), BTreeMap::new());
        for (broker_id, response) in responses {
            match response {
                Ok(report) => _ = reports.insert(broker_id, report),
                Err(why) => _ = unreachable.insert(broker_id, why),
            }
        }
        Self {
            writable: writable_partitions(&reports),
            image,
            reports,
            unreachable,
        }
    }

    /// Whether the broker sends heartbeats, and has responded if it was asked.
    pub fn is_broker_up(&self, id: BrokerId) -> bool {
        self.image.is_broker_live(id) && !self.unreachable.contains_key(&id)
    }

    /// Whether the broker is up, and its disks have no fault.
    pub fn is_broker_healthy(&self, id: BrokerId) -> bool {
        self.is_broker_up(id) && self.disk_fault(id).is_none()
    }

    /// Whether the partition is in this state. For `Offline`, the reports must come from `fetch`.
    pub fn is_partition_in_state(
        &self,
        topic: &Topic,
        partition: &Partition,
        state: PartitionState,
    ) -> bool {
        partition_state::is_in_state(&self.image, topic, partition, state)
            || (state == PartitionState::Offline && self.is_partition_unwritable(partition))
    }

    /// The worst fault of the broker's disks, if it has reported one.
    pub(crate) fn disk_fault(&self, id: BrokerId) -> Option<BrokerFault> {
        BrokerFault::worst_disk_fault(disks(self.reports.get(&id)?))
    }

    /// Whether the reports show that the partition takes no writes, whatever the image says.
    pub(crate) fn is_partition_unwritable(&self, partition: &Partition) -> bool {
        partition
            .leader
            .is_some_and(|leader| self.reports.contains_key(&leader))
            && !self.writable.contains(&partition.raft_group_id)
    }

    fn all_running_and_writable(&self) -> bool {
        let mut partitions = self
            .image
            .topics
            .values()
            .flat_map(|topic| &topic.partitions);
        self.reports
            .values()
            .all(|report| report.not_running.is_empty())
            && !partitions.any(|partition| self.is_partition_unwritable(partition))
    }
}

/// The disk of the data folder and, if it has its own, that of the WAL.
fn disks(report: &BrokerHealthReport) -> impl Iterator<Item = &v1::DiskHealth> {
    report.disk.iter().chain(&report.wal_disk)
}

fn writable_partitions(reports: &BTreeMap<BrokerId, BrokerHealthReport>) -> HashSet<RaftGroupId> {
    let mut not_running = HashSet::new();
    let mut blocked = HashSet::new();
    for (broker, report) in reports {
        not_running.extend(report.not_running.iter().map(|group| (broker.0, *group)));
        // A full follower still takes what is in flight, but leaders refuse new records that would need it.
        if disks(report).any(|disk| disk.is_stuck || disk.is_full) {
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

async fn request_reports(
    controller: &ControllerHandle,
    brokers: Vec<&Broker>,
    request: v1::DescribeHealthRequest,
    limit: Duration,
) -> Vec<(BrokerId, ReportResult)> {
    let call = |broker, channel| async move {
        let response = tokio::time::timeout(limit, request_report(broker, channel, request)).await;
        response.unwrap_or_else(|_| Err("no answer in time".to_owned()))
    };
    let responses = call_each_broker(controller, brokers, call).await;
    let invalid = || Err("invalid address".to_owned());
    let responses = responses.into_iter();
    responses
        .map(|(id, response)| (id, response.unwrap_or_else(invalid)))
        .collect()
}

async fn request_report(
    broker: &Broker,
    channel: ServiceChannel,
    request: v1::DescribeHealthRequest,
) -> ReportResult {
    let mut client = rpc::broker_health(channel);
    let mut response = client.describe_health(request).await;
    if response.is_err() {
        // The connection may have been one to the broker's previous process.
        response = client.describe_health(request).await;
    }
    match response.map(tonic::Response::into_inner) {
        Ok(report) if report.incarnation_id == uuid_bytes(broker.incarnation_id) => Ok(report),
        Ok(_) => Err("another process answers".to_owned()),
        Err(status) => Err(status.message().to_owned()),
    }
}
