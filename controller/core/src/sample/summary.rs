//! Sums up the brokers' responses by broker, topic and group. Pure.
//!
//! Invariants: of two brokers that claim a partition, the one with the higher leader epoch counts. Lag is what
//! a group can still read. It is never negative, although positions and log ends are read at different times. For the
//! same reason, a position is beyond the end only if the next sample still finds the end below it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;
use std::time::Instant;

use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, TopicId};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use uuid::Uuid;

use crate::sample::broker_health::{BrokerFault, BrokerHealthTracker};
use crate::sample::response::{ClockOffset, SampledBroker};
use crate::sample::unread::{UnreadOffsets, offset_distance};

/// The state of a group whose coordinator did not respond.
const UNKNOWN: &str = "Unknown";
pub const GROUP_TYPES: [&str; 3] = ["classic", "consumer", "share"];
pub const GROUP_STATES: [&str; 7] = [
    "Empty",
    "Stable",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    UNKNOWN,
];

/// Never changes once it is made.
pub struct ClusterSample {
    pub begun: Instant,
    pub time_ms: i64,
    pub image: Arc<ClusterImage>,
    /// The brokers that responded.
    pub brokers: BTreeMap<BrokerId, BrokerSums>,
    pub broker_health: BrokerHealthTracker,
    pub topics: HashMap<TopicId, TopicSums>,
    pub groups: HashMap<Arc<str>, GroupSums>,
    pub has_all_groups: bool,
    /// What one replica of each partition takes on a disk.
    pub sizes: Arc<HashMap<RaftGroupId, u64>>,
    pub high_watermarks: Arc<HashMap<RaftGroupId, i64>>,
}

pub struct BrokerSums {
    /// The broker's report, without logs and coordinators.
    pub report: v1::BrokerSample,
    pub clock: ClockOffset,
    pub disk_bytes: u64,
}

#[derive(Default)]
pub struct TopicSums {
    pub size_bytes: Option<u64>,
    /// The size including what is only in the bucket, as the leaders report it.
    pub total_bytes: Option<u64>,
    pub disk_bytes: Option<u64>,
    pub offset_count: Option<u64>,
    pub group_count: u64,
    pub lag: Option<u64>,
    pub is_lag_incomplete: bool,
}

pub struct GroupSums {
    /// Its partition of `__consumer_offsets`.
    raft_group_id: u64,
    pub coordinator: Option<BrokerId>,
    pub group_type: String,
    pub state: String,
    pub member_count: Option<u64>,
    pub topics: BTreeMap<TopicId, GroupTopicProgress>,
    /// Its coordinator did not respond.
    may_lack_partitions: bool,
    beyond_end: PositionsBeyondEnd,
}

/// Positions that were above the high watermark, by Raft group id.
type PositionsBeyondEnd = BTreeMap<u64, i64>;

/// A group's progress in one topic.
#[derive(Clone, Copy, Default)]
pub struct GroupTopicProgress {
    pub lag: Option<u64>,
    /// Offsets between the positions and the starts of their logs. Known whenever `lag` is.
    pub skipped_offsets: Option<u64>,
    /// A position is beyond the end of its log.
    is_beyond_end: bool,
    /// A share group has not fetched from a partition of a member, so it has not chosen where to start.
    lacks_start: bool,
    /// Partitions with a position; 0 if the coordinator did not respond.
    pub partition_count: usize,
    /// Clients may commit any number, so 64 bits are too few.
    pub position_sum: i128,
}

/// The replicas of one partition.
#[derive(Default)]
struct PartitionReplicaSums {
    leader: Option<(BrokerId, v1::SampledLog)>,
    largest_bytes: u64,
    largest_disk_bytes: u64,
    disk_bytes: u64,
}

/// By Raft group id.
type ReplicaSumsByGroup = HashMap<u64, PartitionReplicaSums>;

impl ClusterSample {
    pub fn new(
        image: Arc<ClusterImage>,
        responses: Vec<SampledBroker>,
        (begun, time_ms): (Instant, i64),
        last: Option<&ClusterSample>,
    ) -> Self {
        let (mut logs, mut brokers, mut coordinators) =
            (ReplicaSumsByGroup::new(), BTreeMap::new(), Vec::new());
        for SampledBroker {
            broker_id,
            sample: mut report,
            clock,
        } in responses
        {
            let disk_bytes = report.logs.iter().map(log_disk_bytes).sum();
            for log in take(&mut report.logs) {
                logs.entry(log.raft_group_id)
                    .or_default()
                    .add(broker_id, log);
            }
            coordinators.extend(
                take(&mut report.coordinators)
                    .into_iter()
                    .map(|one| (broker_id, one)),
            );
            brokers.insert(
                broker_id,
                BrokerSums {
                    report,
                    clock,
                    disk_bytes,
                },
            );
        }
        let partitions = image
            .topic_by_name(CONSUMER_OFFSETS)
            .into_iter()
            .flat_map(|topic| &topic.partitions);
        let mut silent: BTreeSet<u64> = partitions.map(|one| one.raft_group_id.0).collect();
        let mut groups = HashMap::new();
        for (broker_id, coordinator) in coordinators {
            let id = coordinator.raft_group_id;
            if leader_log(&logs, id).is_some_and(|(leader, _)| leader == broker_id)
                && silent.remove(&id)
            {
                for group in coordinator.groups {
                    let before = last.and_then(|last| last.groups.get(&*group.group_id));
                    let mut ahead = PositionsBeyondEnd::new();
                    let is_share = group.group_type == "share";
                    let topics = group
                        .topics
                        .iter()
                        .filter_map(|one| {
                            topic_progress(&image, &logs, one, is_share, before, &mut ahead)
                        })
                        .collect();
                    let sums = GroupSums {
                        raft_group_id: id,
                        coordinator: Some(broker_id),
                        topics,
                        may_lack_partitions: false,
                        beyond_end: ahead,
                        group_type: group.group_type,
                        state: group.state,
                        member_count: Some(group.member_count),
                    };
                    groups.insert(Arc::from(group.group_id), sums);
                }
            }
        }
        // A failover must not look as if groups were deleted.
        let known = last.into_iter().flat_map(|last| &last.groups);
        let without_response = known.filter(|(_, group)| silent.contains(&group.raft_group_id));
        groups.extend(without_response.map(|(id, group)| (id.clone(), group.without_numbers())));
        Self {
            begun,
            time_ms,
            broker_health: assess_broker_health(&image, &brokers, begun, last),
            topics: topic_sums(&image, &logs, &brokers, &groups),
            brokers,
            groups,
            has_all_groups: silent.is_empty() && !image.brokers.is_empty(),
            sizes: values_by_raft_group(&logs, |one| Some(one.replica_disk_bytes())),
            high_watermarks: values_by_raft_group(&logs, |one| Some(one.leader?.1.high_watermark)),
            image,
        }
    }

    /// Unknown if any part is: a partial sum would look like lost records.
    pub fn disk_bytes(&self) -> Option<u64> {
        let has_responded = |id: &BrokerId| self.brokers.contains_key(id);
        let mut partitions = (self.image.topics.values()).flat_map(|topic| &topic.partitions);
        let has_all_replicas = self.image.brokers.keys().all(has_responded)
            || partitions.all(|one| one.brokers().all(|id| has_responded(&id)));
        let sizes = self.brokers.values().map(|broker| broker.disk_bytes);
        sizes
            .reduce(u64::saturating_add)
            .filter(|_| has_all_replicas)
    }

    /// Unknown if any part is: a partial sum would look as if groups had caught up.
    pub fn lag(&self) -> Option<u64> {
        let all = self.groups.values().flat_map(|group| group.topics.values());
        all.map(|progress| progress.lag)
            .fold(self.has_all_groups.then_some(0), add_if_known)
    }

    pub fn is_lag_incomplete(&self) -> bool {
        !self.has_all_groups
            || self
                .groups
                .values()
                .any(|group| group.is_lag_incomplete(|_| true))
    }
}

fn assess_broker_health(
    image: &ClusterImage,
    brokers: &BTreeMap<BrokerId, BrokerSums>,
    begun: Instant,
    last: Option<&ClusterSample>,
) -> BrokerHealthTracker {
    let mut responses = BTreeMap::new();
    for (id, BrokerSums { report, .. }) in brokers {
        let disks = report.disk.iter().chain(&report.wal_disk);
        responses.insert(*id, BrokerFault::worst_disk_fault(disks));
    }
    let before = last
        .map(|last| last.broker_health.clone())
        .unwrap_or_default();
    before.with_sample(image, &responses, begun)
}

impl GroupSums {
    /// Unknown unless it is known in each selected topic, and there is one.
    pub fn lag(&self, is_selected: impl Fn(TopicId) -> bool) -> Option<u64> {
        self.sum(is_selected, |progress| progress.lag)
    }

    pub fn skipped_offsets(&self, is_selected: impl Fn(TopicId) -> bool) -> Option<u64> {
        self.sum(is_selected, |progress| progress.skipped_offsets)
    }

    fn sum(
        &self,
        is_selected: impl Fn(TopicId) -> bool,
        of: fn(&GroupTopicProgress) -> Option<u64>,
    ) -> Option<u64> {
        let selected = self.topics.iter().filter(|(id, _)| is_selected(**id));
        selected
            .map(|(_, progress)| of(progress))
            .reduce(add_if_known)
            .flatten()
    }

    pub fn is_lag_incomplete(&self, is_selected: impl Fn(TopicId) -> bool) -> bool {
        self.may_lack_partitions
            || self
                .topics
                .iter()
                .any(|(id, one)| is_selected(*id) && self.is_topic_lag_incomplete(one))
    }

    /// Whether the lag in one of the group's `topics` is incomplete.
    pub fn is_topic_lag_incomplete(&self, progress: &GroupTopicProgress) -> bool {
        self.may_lack_partitions
            || progress.lag.is_none()
            || progress.is_beyond_end
            || progress.lacks_start
    }

    fn without_numbers(&self) -> Self {
        Self {
            raft_group_id: self.raft_group_id,
            coordinator: None,
            group_type: self.group_type.clone(),
            state: UNKNOWN.to_owned(),
            member_count: None,
            may_lack_partitions: true,
            beyond_end: PositionsBeyondEnd::new(),
            topics: self
                .topics
                .keys()
                .map(|id| (*id, GroupTopicProgress::default()))
                .collect(),
        }
    }
}

impl PartitionReplicaSums {
    fn add(&mut self, broker_id: BrokerId, log: v1::SampledLog) {
        self.disk_bytes += log_disk_bytes(&log);
        self.largest_disk_bytes = self.largest_disk_bytes.max(log_disk_bytes(&log));
        self.largest_bytes = self.largest_bytes.max(log.size_bytes);
        if log.leader_epoch > self.leader.and_then(|(_, log)| log.leader_epoch) {
            self.leader = Some((broker_id, log));
        }
    }

    fn size_bytes(&self) -> u64 {
        self.leader
            .map_or(self.largest_bytes, |(_, log)| log.size_bytes)
    }

    fn replica_disk_bytes(&self) -> u64 {
        self.leader
            .map_or(self.largest_disk_bytes, |(_, log)| log_disk_bytes(&log))
    }
}

fn log_disk_bytes(log: &v1::SampledLog) -> u64 {
    log.disk_bytes.unwrap_or(log.size_bytes)
}

pub fn parse_topic_id(bytes: &[u8]) -> Option<TopicId> {
    Uuid::from_slice(bytes).ok().map(TopicId)
}

fn values_by_raft_group<T>(
    logs: &ReplicaSumsByGroup,
    value: fn(&PartitionReplicaSums) -> Option<T>,
) -> Arc<HashMap<RaftGroupId, T>> {
    Arc::new(
        logs.iter()
            .filter_map(|(id, one)| Some((RaftGroupId(*id), value(one)?)))
            .collect(),
    )
}

fn add_if_known(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    Some(a?.saturating_add(b?))
}

fn leader_log(logs: &ReplicaSumsByGroup, raft_group_id: u64) -> Option<(BrokerId, v1::SampledLog)> {
    logs.get(&raft_group_id)?.leader
}

fn topic_progress(
    image: &ClusterImage,
    logs: &ReplicaSumsByGroup,
    group: &v1::GroupPositions,
    is_share_group: bool,
    before: Option<&GroupSums>,
    ahead: &mut PositionsBeyondEnd,
) -> Option<(TopicId, GroupTopicProgress)> {
    let topic = image.topic(parse_topic_id(&group.topic_id)?)?;
    let mut progress = GroupTopicProgress {
        lag: Some(0),
        skipped_offsets: Some(0),
        ..GroupTopicProgress::default()
    };
    let committed = group
        .partitions
        .iter()
        .zip(group.positions.iter().copied().map(Some));
    let uncommitted = group.uncommitted.iter().map(|index| (index, None));
    let mut has_partitions = false;
    for (index, position) in committed.chain(uncommitted) {
        let Some(partition) = topic.partition(PartitionIndex(*index)) else {
            continue;
        };
        has_partitions = true;
        if is_share_group && position.is_none() {
            progress.lacks_start = true;
            continue;
        }
        let id = partition.raft_group_id.0;
        let log = leader_log(logs, id).map(|(_, log)| log);
        let left =
            log.map(|log| UnreadOffsets::new(position, log.start_offset, log.high_watermark));
        progress.lag = add_if_known(progress.lag, left.map(|left| left.lag));
        progress.skipped_offsets =
            add_if_known(progress.skipped_offsets, left.map(|left| left.skipped));
        let Some(position) = position else { continue };
        progress.partition_count += 1;
        progress.position_sum += i128::from(position);
        if let Some(log) = log.filter(|log| position > log.high_watermark) {
            let earlier = before.and_then(|before| before.beyond_end.get(&id));
            progress.is_beyond_end |= earlier.is_some_and(|earlier| *earlier > log.high_watermark);
            ahead.insert(id, position);
        }
    }
    has_partitions.then_some((topic.topic_id, progress))
}

fn topic_sums(
    image: &ClusterImage,
    logs: &ReplicaSumsByGroup,
    brokers: &BTreeMap<BrokerId, BrokerSums>,
    groups: &HashMap<Arc<str>, GroupSums>,
) -> HashMap<TopicId, TopicSums> {
    let mut topics: HashMap<_, _> = image
        .topics
        .iter()
        .map(|(id, topic)| (*id, topic_sizes(topic, logs, brokers)))
        .collect();
    let all = groups
        .values()
        .flat_map(|group| group.topics.iter().map(move |one| (group, one)));
    for (group, (id, progress)) in all {
        if let Some(topic) = topics.get_mut(id) {
            topic.is_lag_incomplete |= group.is_topic_lag_incomplete(progress);
            let highest = if topic.group_count == 0 {
                Some(0)
            } else {
                topic.lag
            };
            topic.lag = highest.zip(progress.lag).map(|(a, b)| a.max(b));
            topic.group_count += 1;
        }
    }
    topics
}

fn topic_sizes(
    topic: &Topic,
    logs: &ReplicaSumsByGroup,
    brokers: &BTreeMap<BrokerId, BrokerSums>,
) -> TopicSums {
    let has_all_replicas =
        (topic.partitions.iter()).all(|one| one.brokers().all(|id| brokers.contains_key(&id)));
    let all: Vec<_> = topic
        .partitions
        .iter()
        .map(|one| logs.get(&one.raft_group_id.0))
        .collect();
    let sum = |of: fn(&PartitionReplicaSums) -> Option<u64>| {
        all.iter()
            .map(|one| one.and_then(of))
            .reduce(add_if_known)
            .flatten()
    };
    TopicSums {
        size_bytes: sum(|one| Some(one.size_bytes())),
        total_bytes: sum(|one| one.leader?.1.total_bytes),
        disk_bytes: sum(|one| Some(one.disk_bytes)).filter(|_| has_all_replicas),
        offset_count: sum(|one| {
            one.leader
                .map(|(_, log)| offset_distance(log.start_offset, log.high_watermark))
        }),
        ..TopicSums::default()
    }
}
