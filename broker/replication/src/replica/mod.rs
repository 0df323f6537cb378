//! A replica: one broker's copy of a partition. Raft keeps the copies identical.
//!
//! A record comes in through `write`, is replicated and stored by `raft`, and leaves through `read`.
//!
//! Invariant: only this module maps Raft log indexes to offsets. The rest of the broker sees offsets, the high
//! watermark and leader epochs.

pub mod raft;
pub mod read;
mod write;

mod bucket_proof;
mod cause;
pub mod decode;
pub mod deletion;
mod dependencies;
pub mod filler;
mod manifest_view;
mod mirror_entry;
mod mirrored;
mod producers;

pub mod copy;
pub mod copy_progress;
pub mod error;
mod gauges;
mod growth;
pub mod lag;
pub(crate) mod log_start;
mod missed_entries;
pub mod recovery;
pub mod remnant;
mod repair_source;
mod tier_state;

#[cfg(test)]
mod formats_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod log_life_test;
#[cfg(test)]
mod replica_test;
#[cfg(test)]
pub(crate) mod testing;

use chronik_broker_raft::{Membership, Vote};
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chronik_storage::PartitionLog;
use chronik_telemetry::metrics::FollowerLagTracker;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use chronik_types::leadership::PartitionLeadership;
use chronik_types::mirror::MirrorState;
use chronik_types::offset::Offset;
use chronik_types::topic_config;
use chronik_types::topic_config::tier::TopicTierConfig;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::metrics::TrafficCounters;
use crate::timing::RaftTiming;
use raft::codec;
use raft::engine::{PartitionRaft, RaftEngine};
use raft::network::RaftNetwork;
use raft::state_machine::ReplicaStateMachine;
use read::watermark::PartitionWatermarks;
use write::pipeline;
use write::queue::ProduceQueue;

pub use error::{
    AppendError, InvalidRecordReason, InvalidRecords, LeaderHint, LogStartError, ReplicaOpenError,
    ReplicaReadError, ReplicaStopped,
};
pub use mirror_entry::{MirrorEntry, MirrorFailure, MirrorPhase, SourceEpochs};
pub use mirrored::{MirrorGoal, MirroredBatches};
pub use raft::election_latency::ElectionLatency;
pub use raft::members::RaftMembers;
pub use read::offsets::TimestampOffset;
pub use write::admission::is_corrupt;

pub use bucket_proof::{BucketCheckFailure, BucketProof, UploadedRange};
pub use chronik_broker_raft::FollowerProgress;
pub use dependencies::ReplicaDependencies;
pub use log_start::LogStartOffsets;
pub use manifest_view::ManifestSummary;
pub use raft::engine::EngineStatus;
pub use read::tiered::{TierReader, TieredBatches, TieredLog};
pub use read::watermark::{ReadIsolation, ReadLimits};
pub use read::{EpochEnd, ReadRequest, ReadResult};
pub use repair_source::REPAIR_TTL;
pub use tier_state::TierState;
pub use write::disk_space::PeerDisks;
pub use write::queue::{AppendFuture, AppendedOffset, ENTRY_SIZE_MAX, ProduceItem, RequiredAcks};
pub use write::record_rules::RecordConfig;

/// The part of the controllers' partition metadata that a replica needs. `reconcile` publishes each change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionSettings {
    pub isr: Vec<BrokerId>,
    pub min_insync_replicas: usize,
    pub max_message_bytes: usize,
    pub log_append_time: bool,
    pub records: RecordConfig,
    pub log: LogConfig,
}

/// Retention, segment, compaction and tier settings of a partition's log, from the topic's configs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogConfig {
    /// `cleanup.policy` contains `delete`.
    pub deletes: bool,
    /// `cleanup.policy` contains `compact`.
    pub compacts: bool,
    /// Negative: no limit.
    pub retention_ms: i64,
    /// Negative: no limit.
    pub retention_bytes: i64,
    pub segment_bytes: u64,
    pub segment_ms: i64,
    pub delete_retention_ms: i64,
    pub min_compaction_lag_ms: i64,
    pub max_compaction_lag_ms: i64,
    pub min_cleanable_dirty_thousandths: i64,
    pub tier: TopicTierConfig,
    /// `None` if the topic is in no mirror.
    pub mirror: Option<MirrorGoal>,
    pub topic_partition: TopicIdPartition,
}

/// A partition by its topic's id and its index, as the cluster image and the bucket name it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicIdPartition {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

impl TopicIdPartition {
    /// The partition, if the image has it and it still belongs to `group`.
    pub fn find_in_image(self, image: &ClusterImage, group: RaftGroupId) -> Option<&Partition> {
        let partition = image.topic(self.topic_id)?.partition(self.partition)?;
        (partition.raft_group_id == group).then_some(partition)
    }
}

impl LogConfig {
    /// Whether a mirror still writes the log.
    pub fn is_mirror(&self) -> bool {
        self.mirror
            .is_some_and(|goal| goal.state != MirrorState::Stopped)
    }

    /// How much time a segment may cover. Only sealed segments are compacted, so the longest lag limits it too.
    pub fn segment_window_ms(&self) -> i64 {
        match self.compacts {
            true => self.segment_ms.min(self.max_compaction_lag_ms),
            false => self.segment_ms,
        }
    }

    /// How much time segments may cover that a compaction merges, or that an upload puts into one object. Their records
    /// expire together, and so at most this much later. `None` if records do not expire.
    pub fn merge_window_ms(&self) -> Option<i64> {
        (self.deletes && self.retention_ms >= 0).then_some(self.retention_ms / 10)
    }

    /// Lets the log seal its segments by these settings from now on.
    pub fn apply_segment_limits(&self, log: &PartitionLog) {
        log.set_segment_bytes(self.segment_bytes);
        log.set_segment_ms(self.segment_window_ms());
    }

    fn new(topic: &Topic, partition: &Partition) -> LogConfig {
        let configs = &topic.configs;
        let number = |name| topic_config::effective_number(configs, name);
        let tier = TopicTierConfig::new(configs);
        LogConfig {
            // An internal topic may have any policy, if an earlier release has stored it.
            deletes: topic_config::has_cleanup_policy(configs, "delete") && !topic.is_internal(),
            // Controllers refuse this combination, but two changes at the same time could make it.
            compacts: (topic_config::has_cleanup_policy(configs, "compact") || topic.is_internal())
                && !tier.is_enabled,
            retention_ms: number(topic_config::RETENTION_MS),
            retention_bytes: number(topic_config::RETENTION_BYTES),
            segment_bytes: u64::try_from(number(topic_config::SEGMENT_BYTES)).unwrap_or(1 << 30),
            segment_ms: number(topic_config::SEGMENT_MS),
            delete_retention_ms: number(topic_config::DELETE_RETENTION_MS),
            min_compaction_lag_ms: number(topic_config::MIN_COMPACTION_LAG_MS),
            max_compaction_lag_ms: number(topic_config::MAX_COMPACTION_LAG_MS),
            min_cleanable_dirty_thousandths: topic_config::effective_thousandths(
                configs,
                topic_config::MIN_CLEANABLE_DIRTY_RATIO,
            ),
            tier,
            mirror: None,
            topic_partition: TopicIdPartition {
                topic_id: topic.topic_id,
                partition: partition.partition,
            },
        }
    }
}

impl PartitionSettings {
    pub fn new(topic: &Topic, partition: &Partition) -> PartitionSettings {
        let number = |name| {
            usize::try_from(topic_config::effective_number(&topic.configs, name)).unwrap_or(0)
        };
        PartitionSettings {
            isr: partition.isr.clone(),
            min_insync_replicas: partition.min_insync_replicas(&topic.configs),
            max_message_bytes: number(topic_config::MAX_MESSAGE_BYTES),
            log_append_time: topic_config::effective_value(
                &topic.configs,
                topic_config::MESSAGE_TIMESTAMP_TYPE,
            ) == "LogAppendTime",
            records: RecordConfig::new(topic),
            log: LogConfig::new(topic, partition),
        }
    }
}

/// Replication progress of the group, as its leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationProgress {
    /// Last Raft index of the leader's log.
    pub last_index: Option<u64>,
    /// The oldest entry in flight, or else the last one. Followers are measured against it: under steady load, even the
    /// fastest is a round trip behind `last_index`.
    pub due_index: Option<u64>,
    pub followers: Vec<FollowerProgress>,
}

/// What a replica is built from.
pub struct ReplicaOptions {
    pub replica_id: ReplicaId,
    pub log: PartitionLog,
    pub network: Arc<dyn RaftNetwork>,
    pub timing: RaftTiming,
    pub state: watch::Receiver<PartitionSettings>,
    pub dependencies: ReplicaDependencies,
}

/// A running replica. `reconcile` shuts it down and then drops it.
pub struct Replica {
    replica_id: ReplicaId,
    log: PartitionLog,
    engine: Arc<RaftEngine>,
    commit_stall_timeout: Duration,
    copy_from_bytes: u64,
    new_remnants: remnant::NewRemnants,
    pub(crate) state: Arc<ReplicaStateMachine>,
    queue: ProduceQueue,
    proposal_window: pipeline::ProposalWindow,
    peer_disks: Option<Arc<dyn PeerDisks>>,
    assignment_trace: cause::AssignmentTrace,
    traffic: Arc<TrafficCounters>,
    log_ends: Mutex<FollowerLagTracker>,
    partition: watch::Receiver<PartitionSettings>,
    /// The replicas that this leader finds in sync while no controller can record them. Otherwise 0.
    unrecorded_isr_size: AtomicUsize,
}

impl Replica {
    /// Starts the replica on its log. A new one waits for `initialize` or for a leader's first message.
    pub fn open(options: ReplicaOptions) -> Result<Arc<Replica>, ReplicaOpenError> {
        let ReplicaOptions {
            replica_id,
            log,
            network,
            timing,
            state: partition,
            dependencies,
        } = options;
        if let Some(vote) = log.vote() {
            codec::decode_vote(&vote)?;
        }
        partition.borrow().log.apply_segment_limits(&log);
        let topic_id = partition.borrow().log.topic_partition.topic_id;
        let state = Arc::new(ReplicaStateMachine::load(
            log.clone(),
            topic_id,
            &dependencies,
        )?);
        Ok(Arc::new(Replica {
            replica_id,
            engine: RaftEngine::start(
                replica_id,
                log.clone(),
                state.clone(),
                network,
                timing,
                &dependencies,
            ),
            log,
            commit_stall_timeout: timing.commit_stall_timeout,
            copy_from_bytes: dependencies.copy_from_bytes,
            new_remnants: dependencies.new_remnants.clone(),
            state,
            queue: ProduceQueue::default(),
            proposal_window: pipeline::ProposalWindow::default(),
            peer_disks: dependencies.peer_disks,
            traffic: dependencies.traffic.get_or_create_counters(topic_id),
            log_ends: Mutex::default(),
            assignment_trace: cause::AssignmentTrace::default(),
            partition,
            unrecorded_isr_size: AtomicUsize::new(0),
        }))
    }

    pub fn replica_id(&self) -> ReplicaId {
        self.replica_id
    }

    pub fn group_id(&self) -> RaftGroupId {
        self.log.group_id()
    }

    /// Runs the Raft of this replica.
    pub fn engine(&self) -> &Arc<RaftEngine> {
        &self.engine
    }

    /// The delays that the replicas of this broker have observed.
    pub fn election_latency(&self) -> &ElectionLatency {
        &self.engine.election_latency
    }

    /// The vote that this replica holds.
    pub fn vote(&self) -> Vote {
        self.engine.vote()
    }

    /// The index of the last Raft entry that was applied.
    pub fn applied_index(&self) -> Option<u64> {
        self.state.applied_index()
    }

    pub fn log(&self) -> &PartitionLog {
        &self.log
    }

    /// Makes `voters` the group's first membership; does nothing if the log has entries. Call it on every replica of a
    /// new group with the same voters. It starts no election.
    pub fn initialize(
        &self,
        voters: BTreeSet<ReplicaId>,
    ) -> BoxFuture<'_, Result<(), ReplicaOpenError>> {
        Box::pin(async move {
            if !voters.contains(&self.replica_id) {
                let why = "the replica is not among the voters";
                return Err(ReplicaOpenError::Initialize(why.to_owned()));
            }
            let initialized = async {
                self.engine.wait_until_started().await?;
                self.engine.with_raft_mut(|raft| raft.initialize(voters))?;
                let is_durable = |_: &PartitionRaft| self.log.durable_index().map(drop);
                self.engine.wait_for(is_durable).await
            };
            let initialized = initialized.await;
            initialized.map_err(|error| ReplicaOpenError::Initialize(error.to_string()))
        })
    }

    /// Calls `observer` when Raft starts, and after each change of the leadership or of the followers that are absent.
    /// It must not call the replica.
    pub fn set_leadership_callback(&self, observer: Box<dyn Fn() + Send>) {
        *self.state.observer.lock() = Some(observer);
    }

    pub fn watch_leadership(&self) -> watch::Receiver<PartitionLeadership> {
        self.state.leadership.subscribe()
    }

    /// Advances whenever records are committed and transactions end; long polls wait on it.
    pub fn watermark(&self) -> &Arc<PartitionWatermarks> {
        &self.state.watermark
    }

    pub fn high_watermark(&self) -> Offset {
        self.state.watermark.high_watermark()
    }

    /// Notifies `watcher` of the next append to the log. Pass the same watcher each time.
    pub fn watch_growth(&self, watcher: &mpsc::UnboundedSender<RaftGroupId>) {
        self.state.growth.watch(watcher);
    }

    /// Brokers in the partition's ISR, as last published by the controllers.
    pub fn isr(&self) -> Vec<BrokerId> {
        self.partition.borrow().isr.clone()
    }

    /// The log's settings, as last published by the controllers.
    pub fn log_config(&self) -> LogConfig {
        self.partition.borrow().log
    }

    /// The current leader, for a client that sent its request to the wrong replica.
    pub fn leader_hint(&self) -> Option<LeaderHint> {
        let leadership = *self.state.leadership.borrow();
        let leader = leadership.leader?;
        Some(LeaderHint {
            broker_id: leader.broker_id,
            leader_epoch: leadership.leader_epoch,
        })
    }

    /// None if this replica does not lead. An absent follower counts as having nothing.
    pub fn replication_progress(&self) -> Option<ReplicationProgress> {
        let of_leader = |raft: &PartitionRaft| {
            let last_index = raft.last_log_id().map(|last| last.index);
            // Until its first entry is committed, a new leader may have an outdated commit index.
            let committed = raft.commit_index().filter(|_| raft.has_committed_in_term());
            raft.is_leader().then(|| ReplicationProgress {
                last_index,
                due_index: committed.map_or(last_index, |index| last_index.min(Some(index + 1))),
                followers: raft.followers().collect(),
            })
        };
        let mut progress = self.engine.with_raft(of_leader).ok()??;
        let absent = self.engine.absent_followers();
        for follower in &mut progress.followers {
            follower
                .matched
                .take_if(|_| absent.contains(&follower.replica));
        }
        Some(progress)
    }

    /// Stops Raft and saves the replica's state. The log stays open.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.queue.close();
            self.engine.close().await;
            self.state.save();
        })
    }

    fn not_leader_error(&self) -> AppendError {
        // During a hand-over, this replica is still published as the leader.
        let leader = self
            .leader_hint()
            .filter(|hint| hint.broker_id != self.replica_id.broker_id);
        AppendError::NotLeader { leader }
    }

    /// Size of the ISR, and the size that acks=all requires.
    fn isr_size_and_minimum(&self) -> (usize, usize) {
        let partition = self.partition.borrow();
        let unrecorded = self.unrecorded_isr_size.load(Ordering::Relaxed);
        (
            partition.isr.len().max(unrecorded),
            partition.min_insync_replicas,
        )
    }

    /// Lets a leader without controllers count the followers that have caught up since its image. That only admits
    /// records: their acknowledgement still waits until enough voters have them.
    pub fn set_unrecorded_isr_size(&self, size: usize) {
        self.unrecorded_isr_size.store(size, Ordering::Relaxed);
    }

    /// Whether enough replicas are in sync for acks=all.
    pub fn has_enough_in_sync(&self) -> bool {
        let (in_sync, required) = self.isr_size_and_minimum();
        in_sync >= required
    }

    /// Whether the partition commits nothing and rejects records for now.
    pub fn is_stalled(&self) -> bool {
        self.queue.is_stalled()
    }

    /// Number of voters known to have the entry `index` on disk.
    fn count_voters_with_entry(&self, index: u64) -> usize {
        let has = |last: Option<u64>| last.is_some_and(|last| last >= index);
        let voters = self.state.voters();
        let followers = self.replication_progress().map_or(0, |progress| {
            progress
                .followers
                .iter()
                .filter(|follower| voters.contains(&follower.replica) && has(follower.matched))
                .count()
        });
        let here = voters.contains(&self.replica_id) && has(self.log.durable_index());
        followers + usize::from(here)
    }

    /// Lower bound for the number of replicas that have every committed entry on disk: the smallest majority of all
    /// memberships that may have been in force. Raft switches when it appends the entry, the state machine when it
    /// applies it, so both are considered.
    fn commit_quorum_size(&self) -> usize {
        let smallest = |membership: &Membership| {
            let sizes = membership.voter_sets().iter().map(|set| set.len() / 2 + 1);
            sizes.min().unwrap_or(0)
        };
        let applied = self.state.with_membership(smallest);
        let latest = self.engine.with_raft(|raft| smallest(raft.membership()));
        latest.map_or(applied, |latest| latest.min(applied))
    }
}
