//! A replica: one broker's copy of a partition. Raft (openraft) keeps the copies identical.
//!
//! A record comes in through `write`, is replicated and stored by `raft`, and leaves through `read`.
//!
//! Invariant: only this module maps Raft log indexes to offsets. The rest of the broker sees offsets, the high
//! watermark and leader epochs.

pub mod raft;
pub mod read;
mod write;

mod cause;
pub mod decode;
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
pub(crate) mod log_start;
mod rebuild;
pub mod recovery;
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

use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_storage::PartitionLog;
use chronik_telemetry::metrics::LogEnds;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use chronik_types::leadership::Leadership;
use chronik_types::mirror::MirrorState;
use chronik_types::offset::Offset;
use chronik_types::topic_config;
use chronik_types::topic_config::tier::TierConfig;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{InitializeError, RaftError};
use openraft::network::{NetSnapshot, RaftNetworkFactory};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use crate::metrics::TrafficCounters;
use raft::engine::{Beginning, Engine, RaftHandle, WakeError};
use raft::log_store::LogStore;
use raft::state_machine::{ReplicaState, StateMachine};
use raft::{codec, engine};
use read::watermark::Watermark;
use write::pipeline;
use write::queue::Queue;

pub use error::{
    AppendError, InvalidRecordReason, InvalidRecords, LeaderHint, LogStartError, OpenError,
    ReadError, Stopped,
};
pub use mirror_entry::{MirrorEntry, MirrorFailure, MirrorPhase, SourceEpochs};
pub use mirrored::{MirrorGoal, MirroredBatches};
pub use raft::absences::Absences;
pub use raft::members::RaftMembers;
pub use raft::pace::Pace;
pub use read::aborted::AbortedBatches;
pub use read::offsets::TimestampOffset;
pub use write::admission::is_corrupt;

pub use dependencies::ReplicaDependencies;
pub use manifest_view::ManifestSummary;
pub use raft::config::{Batches, Raft, TypeConfig, Vote};
pub use read::tiered::{TierReader, TieredBatches, TieredLog};
pub use read::watermark::{Isolation, ReadLimits};
pub use read::{EpochEnd, ReadRequest, ReadResult};
pub use tier_state::TierState;
pub use write::queue::{Acks, AppendFuture, Appended, ENTRY_SIZE_MAX, ProduceItem};
pub use write::record_rules::RecordConfig;
pub use write::room::PeerDisks;

/// The part of the controllers' partition metadata that a replica needs. `reconcile` publishes each change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionState {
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
    pub tier: TierConfig,
    /// None: no mirror has the topic.
    pub mirror: Option<MirrorGoal>,
    pub place: TopicIdPartition,
}

/// A partition by its topic's id and its index, as the cluster image and the bucket name it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicIdPartition {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
}

impl TopicIdPartition {
    /// The partition, if the image has it and it still belongs to `group`.
    pub fn find(self, image: &ClusterImage, group: RaftGroupId) -> Option<&Partition> {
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

    fn new(topic: &Topic, partition: &Partition) -> LogConfig {
        let configs = &topic.configs;
        let number = |name| topic_config::effective_number(configs, name);
        let tier = TierConfig::new(configs);
        LogConfig {
            // Earlier releases accepted any policy for internal topics.
            deletes: topic_config::has_cleanup(configs, "delete") && !topic.is_internal(),
            // Controllers refuse this combination, but two changes at the same time could make it.
            compacts: (topic_config::has_cleanup(configs, "compact") || topic.is_internal())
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
            place: TopicIdPartition {
                topic_id: topic.topic_id,
                partition: partition.partition,
            },
        }
    }
}

impl PartitionState {
    pub fn new(topic: &Topic, partition: &Partition) -> PartitionState {
        let number = |name| {
            usize::try_from(topic_config::effective_number(&topic.configs, name)).unwrap_or(0)
        };
        PartitionState {
            isr: partition.isr.clone(),
            min_insync_replicas: partition.min_insync_replicas(&topic.configs),
            max_message_bytes: number(topic_config::MAX_MESSAGE_BYTES),
            log_append_time: topic_config::effective(
                &topic.configs,
                topic_config::MESSAGE_TIMESTAMP_TYPE,
            ) == "LogAppendTime",
            records: RecordConfig::new(topic),
            log: LogConfig::new(topic, partition),
        }
    }
}

/// A follower's replication progress as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerProgress {
    pub replica: ReplicaId,
    /// Last Raft index known to be durable on the follower.
    pub matched: Option<u64>,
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
pub struct ReplicaOptions<N> {
    pub replica_id: ReplicaId,
    pub log: PartitionLog,
    pub network: N,
    pub raft_config: Arc<openraft::Config>,
    pub state: watch::Receiver<PartitionState>,
    pub dependencies: ReplicaDependencies,
}

/// A running replica. `reconcile` shuts it down and then drops it.
pub struct Replica {
    replica_id: ReplicaId,
    log: PartitionLog,
    engine: Arc<Engine>,
    heartbeat_interval: Duration,
    pace: Arc<Pace>,
    pub(crate) state: Arc<ReplicaState>,
    queue: Queue,
    window: pipeline::Window,
    absences: Arc<Absences>,
    peer_disks: Option<Arc<dyn PeerDisks>>,
    cause: cause::Cause,
    traffic: Arc<TrafficCounters>,
    log_ends: Mutex<LogEnds>,
    partition: watch::Receiver<PartitionState>,
}

impl Replica {
    /// Opens the log. Raft is started on demand. A new replica waits for `initialize` or for a leader's first message.
    pub fn open_at_rest<N>(options: ReplicaOptions<N>) -> Result<Arc<Replica>, OpenError>
    where
        N: RaftNetworkFactory<TypeConfig> + Clone + Sync,
        N::Network: NetSnapshot<TypeConfig, SnapshotData = Bytes>,
    {
        let ReplicaOptions {
            replica_id,
            log,
            network,
            raft_config,
            state: partition,
            dependencies,
        } = options;
        if let Some(vote) = log.vote() {
            codec::decode_vote(&vote)?;
        }
        log.set_segment_bytes(partition.borrow().log.segment_bytes);
        let topic_id = partition.borrow().log.place.topic_id;
        let traffic = dependencies.traffic.counters_of(topic_id);
        let shard = dependencies.shards.of(log.group_id().0);
        let inbox = dependencies.completions.inbox_of(&shard);
        let (replay_memory, log_waits) = (
            dependencies.replay_memory.clone(),
            dependencies.log_waits.clone(),
        );
        let peer_disks = dependencies.peer_disks.clone();
        let (pace, instances) = (dependencies.pace.clone(), dependencies.instances.clone());
        let state = Arc::new(ReplicaState::load(log.clone(), topic_id, dependencies)?);
        let heartbeat_interval = Duration::from_millis(raft_config.heartbeat_interval);
        let (raft_log, raft_state) = (log.clone(), state.clone());
        let start: engine::Start = Box::new(move |beginning| {
            let Beginning { ended, closing } = beginning;
            let log_store = LogStore::new(
                raft_log.clone(),
                raft_state.traces.clone(),
                raft_state.growth.clone(),
                replay_memory.clone(),
                log_waits.clone(),
                closing,
            )
            .with_inbox(inbox.clone());
            let state_machine = StateMachine::new(raft_state.clone()).telling(ended);
            let network = network.clone();
            let config = raft_config.clone();
            Box::pin(async move {
                Raft::new(replica_id, config, network, log_store, state_machine)
                    .await
                    .map_err(|fatal| OpenError::Raft(fatal.to_string()))
            })
        });
        Ok(Arc::new(Replica {
            replica_id,
            engine: Engine::new(
                replica_id,
                log.clone(),
                state.clone(),
                start,
                shard,
                instances,
            ),
            log,
            heartbeat_interval,
            pace,
            state,
            queue: Queue::default(),
            window: pipeline::Window::default(),
            absences: Arc::default(),
            peer_disks,
            traffic,
            log_ends: Mutex::default(),
            cause: cause::Cause::default(),
            partition,
        }))
    }

    pub fn replica_id(&self) -> ReplicaId {
        self.replica_id
    }

    pub fn group_id(&self) -> RaftGroupId {
        self.log.group_id()
    }

    /// The open Raft instance of this replica; None while the replica rests. The instance stays open as long as the
    /// handle lives, so do not store the handle.
    pub fn raft(&self) -> Option<RaftHandle> {
        self.engine.running()
    }

    /// The Raft instance of this replica. Opens it if needed, which takes milliseconds.
    pub fn wake(&self) -> BoxFuture<'_, Result<RaftHandle, WakeError>> {
        Box::pin(async move { self.engine.wake().await })
    }

    /// The Raft instance if it is open, or if this replica leads: a resting leader's instance is opened. None: the
    /// replica follows or has stopped.
    pub async fn leading_raft(&self) -> Option<RaftHandle> {
        self.engine.leading().await
    }

    /// Opens and closes the Raft instance, and answers in its place while it is closed.
    pub fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// The delays that the replicas of this broker have observed.
    pub fn pace(&self) -> &Pace {
        &self.pace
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

    /// Makes `voters` the group's first membership; does nothing if the group has one. Call it on every replica of a
    /// new group with the same voters. It starts no election unless a Raft instance is already open.
    pub fn initialize(&self, voters: BTreeSet<ReplicaId>) -> BoxFuture<'_, Result<(), OpenError>> {
        Box::pin(async move {
            if self.engine.found(voters.clone()).await? {
                return Ok(());
            }
            let failed = |error: &dyn std::fmt::Display| OpenError::Initialize(error.to_string());
            let raft = self.wake().await.map_err(|error| failed(&error))?;
            if raft
                .is_initialized()
                .await
                .map_err(|error| failed(&error))?
            {
                return Ok(());
            }
            match raft.initialize(voters).await {
                // A leader's first message arrived between the check and this call.
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
                Err(error) => Err(failed(&error)),
            }
        })
    }

    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.state.leadership.subscribe()
    }

    /// Advances whenever records are committed and transactions end; long polls wait on it.
    pub fn watermark(&self) -> &Arc<Watermark> {
        &self.state.watermark
    }

    pub fn high_watermark(&self) -> Offset {
        self.state.watermark.get()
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

    pub fn absences(&self) -> &Arc<Absences> {
        &self.absences
    }

    /// None if this replica does not lead. An absent follower counts as having nothing.
    pub fn progress(&self) -> Option<ReplicationProgress> {
        let mut progress = self.engine.progress()?;
        for follower in &mut progress.followers {
            if self.absences.contains(follower.replica) {
                follower.matched = None;
            }
        }
        Some(progress)
    }

    /// Asks Raft to hand over leadership. Watch `leadership` to see when that has happened.
    pub async fn transfer_leadership(&self, to: ReplicaId) -> Result<(), AppendError> {
        let stopped = AppendError::NotLeader { leader: None };
        let raft = self.leading_raft().await.ok_or(stopped.clone())?;
        let asked = raft.trigger().transfer_leader(to).await;
        asked.map_err(|_| stopped)
    }

    /// Starts an election, after a pre-vote round if `pre_vote`.
    pub async fn campaign(&self, pre_vote: bool) -> Result<(), AppendError> {
        let stopped = AppendError::NotLeader { leader: None };
        if self.log.is_incomplete() {
            return Err(stopped);
        }
        let raft = self.wake().await.map_err(|_| stopped.clone())?;
        let asked = raft.trigger().elect(pre_vote).await;
        asked.map_err(|_| stopped)
    }

    /// Steps down at once, even with proposals in flight: their outcome is then unknown. For a leader whose messages do
    /// not reach its followers.
    pub fn step_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.engine.step_down().await;
        })
    }

    /// Stops Raft and saves the replica's state. The log stays open.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.queue.close();
            self.engine.shut_down().await;
            self.state
                .update_leadership(|leadership| *leadership = Leadership::default());
            self.state.save();
        })
    }

    fn not_leader(&self) -> AppendError {
        // During a hand-over, this replica is still published as the leader.
        let leader = self
            .leader_hint()
            .filter(|hint| hint.broker_id != self.replica_id.broker_id);
        AppendError::NotLeader { leader }
    }

    /// Size of the ISR, and the size that acks=all requires.
    fn in_sync(&self) -> (usize, usize) {
        let partition = self.partition.borrow();
        (partition.isr.len(), partition.min_insync_replicas)
    }

    /// Whether enough replicas are in sync for acks=all.
    pub fn has_enough_in_sync(&self) -> bool {
        let (in_sync, required) = self.in_sync();
        in_sync >= required
    }

    /// Whether the partition commits nothing and rejects records for now.
    pub fn stands_still(&self) -> bool {
        self.queue.stands_still()
    }

    /// Number of voters known to have the entry `index` on disk.
    fn replicated_count(&self, index: u64) -> usize {
        let has = |last: Option<u64>| last.is_some_and(|last| last >= index);
        let voters = self.state.voters();
        let followers = self.progress().map_or(0, |progress| {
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
    /// configurations that may be in force. Raft switches configurations when it appends the entry, the state machine
    /// when it applies it, so both are considered.
    fn committed_count(&self) -> usize {
        let smallest = |configs: &[BTreeSet<ReplicaId>]| {
            let sizes = configs.iter().map(|config| config.len() / 2 + 1);
            sizes.min().unwrap_or(0)
        };
        let applied = self
            .state
            .with_membership(|m| smallest(m.get_joint_config()));
        let Some(raft) = self.raft() else {
            return applied;
        };
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        applied.min(smallest(
            metrics.membership_config.membership().get_joint_config(),
        ))
    }
}
