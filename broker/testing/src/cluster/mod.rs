//! A partition with several replicas in one process, for tests: real Raft, real storage on in-memory disks that can
//! lose power, and a network that can be cut. More partitions can be added.

mod partitions;
mod router;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_raft::Candidacy;
use chronik_broker_replication::replica::{
    AppendError, AppendedOffset, LogConfig, PartitionSettings, ProduceItem, ReadIsolation,
    RecordConfig, Replica, ReplicaDependencies, ReplicaOptions, RequiredAcks,
};
use chronik_broker_replication::timing::RaftTiming;
use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{Storage, StorageConfig};
use chronik_types::cluster_level::{ClusterLevel, RecordedLevel};
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::leadership::PartitionLeadership;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::wait::wait_for;

pub use router::{Line, Router, copy_log};

/// Time limit of every wait in these tests.
pub const LIMIT: Duration = Duration::from_secs(20);

/// A produce item whose client waits until `deadline`.
pub fn item(records: Vec<u8>, acks: RequiredAcks, deadline: Instant) -> ProduceItem {
    ProduceItem {
        records: Bytes::from(records),
        acks,
        deadline,
        leader_epoch: None,
        base_offset: None,
        confirmation: None,
        trace: None,
        memory: None,
    }
}

/// One broker: a disk, and a replica while it runs.
pub struct Node {
    pub id: ReplicaId,
    disk: FaultyDisk,
    pub storage: Option<Storage>,
    replica: Option<Arc<Replica>>,
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub router: Router,
    pub state: watch::Sender<PartitionSettings>,
    timing: RaftTiming,
    /// Memory for the log entries of each node.
    memory_max_bytes: usize,
}

impl Cluster {
    /// `count` replicas with the given `min.insync.replicas`, the first one leading.
    pub async fn start(count: usize, min_insync_replicas: usize) -> Cluster {
        Self::start_with(count, min_insync_replicas, RaftTiming::default()).await
    }

    /// Like `start`, with a lease and a patience that outlast the test. A leader that is cut off then appends records,
    /// and acknowledges those with acks=1, however late they come.
    pub async fn start_with_long_lease(count: usize, min_insync_replicas: usize) -> Cluster {
        let timing = RaftTiming {
            commit_stall_timeout: Duration::from_secs(200),
            lease: Duration::from_secs(200),
            ..RaftTiming::default()
        };
        let cluster = Self::start_with(count, min_insync_replicas, timing).await;
        cluster.router.let_sessions_outlast_cuts();
        cluster
    }

    pub async fn start_with(
        count: usize,
        min_insync_replicas: usize,
        timing: RaftTiming,
    ) -> Cluster {
        let memory_max_bytes = StorageConfig::default().memory_max_bytes;
        Self::start_limited(count, min_insync_replicas, timing, memory_max_bytes).await
    }

    /// Like `start`, with this much memory for the log entries of each node.
    pub async fn start_with_memory(count: usize, memory_max_bytes: usize) -> Cluster {
        Self::start_limited(count, 1, RaftTiming::default(), memory_max_bytes).await
    }

    async fn start_limited(
        count: usize,
        min_insync_replicas: usize,
        timing: RaftTiming,
        memory_max_bytes: usize,
    ) -> Cluster {
        let id = |n: usize| ReplicaId {
            broker_id: BrokerId(n as i32 + 1),
            incarnation: 7,
        };
        let state = PartitionSettings {
            isr: (0..count).map(|n| id(n).broker_id).collect(),
            min_insync_replicas,
            max_message_bytes: 2 * 1024 * 1024,
            log_append_time: false,
            records: RecordConfig::default(),
            log: LogConfig {
                segment_bytes: 1 << 30,
                segment_ms: i64::MAX,
                max_compaction_lag_ms: i64::MAX,
                ..LogConfig::default()
            },
        };
        let nodes = (0..count)
            .map(|n| Node {
                id: id(n),
                disk: FaultyDisk::new(),
                storage: None,
                replica: None,
            })
            .collect();
        let mut cluster = Cluster {
            nodes,
            router: Router::default(),
            state: watch::Sender::new(state),
            timing,
            memory_max_bytes,
        };
        let voters: BTreeSet<ReplicaId> = cluster.nodes.iter().map(|node| node.id).collect();
        for n in 0..count {
            cluster.open(n).await;
            cluster.replica(n).initialize(voters.clone()).await.unwrap();
            // A second call changes nothing.
            cluster.replica(n).initialize(voters.clone()).await.unwrap();
        }
        cluster.elect(0).await;
        cluster
    }

    pub async fn open(&mut self, n: usize) {
        let config = StorageConfig {
            dir: PathBuf::from("/data"),
            level: RecordedLevel::new(ClusterLevel::TOP),
            wal_file_size_bytes: 4 << 20,
            memory_max_bytes: self.memory_max_bytes,
            ..StorageConfig::default()
        };
        let (id, disk) = (self.nodes[n].id, self.nodes[n].disk.clone());
        let storage = Storage::open(config, Arc::new(disk)).unwrap();
        let replica = self.open_replica(id, RaftGroupId(1), &storage);
        self.nodes[n].storage = Some(storage);
        self.nodes[n].replica = Some(replica);
    }

    /// Crashes the node and replaces its disk with an empty one.
    pub async fn lose_disk(&mut self, n: usize) {
        self.crash(n).await;
        self.nodes[n].disk = FaultyDisk::new();
    }

    pub fn storage(&self, n: usize) -> Storage {
        self.nodes[n].storage.clone().unwrap()
    }

    /// Sets the size of the node's disk in bytes. None: unlimited.
    pub fn set_disk_capacity(&self, n: usize, bytes: Option<u64>) {
        self.nodes[n].disk.set_capacity(bytes);
    }

    /// Lets the node's power fail after this many more changes of its disk.
    pub fn fail_power_after(&self, n: usize, changes: usize) {
        self.nodes[n].disk.fail_power_after(changes);
    }

    /// How many changes the node has made to its disk.
    pub fn disk_changes(&self, n: usize) -> usize {
        self.nodes[n].disk.changing_calls()
    }

    pub fn replica(&self, n: usize) -> &Arc<Replica> {
        self.nodes[n].replica.as_ref().unwrap()
    }

    /// Shuts a node down cleanly.
    pub async fn stop(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        self.router.remove(node.id);
        if let Some(replica) = node.replica.take() {
            replica.shutdown().await;
        }
        if let Some(storage) = node.storage.take() {
            tokio::task::spawn_blocking(move || storage.close().unwrap())
                .await
                .unwrap();
        }
    }

    /// Lets the node's power fail: what was not synced is lost.
    pub async fn crash(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        self.router.remove(node.id);
        node.disk = node.disk.crash(&mut || false);
        if let Some(replica) = node.replica.take() {
            replica.shutdown().await;
        }
        if let Some(storage) = node.storage.take() {
            tokio::task::spawn_blocking(move || drop(storage))
                .await
                .unwrap();
        }
    }

    /// Lets the power of all nodes fail, then starts them again. None of them leads.
    pub async fn crash_and_reopen_all(&mut self) {
        for n in 0..self.nodes.len() {
            self.crash(n).await;
        }
        for n in 0..self.nodes.len() {
            self.open(n).await;
        }
    }

    /// Campaigns with `n` until it leads and is ready.
    pub async fn elect(&self, n: usize) {
        Self::elect_replica(self.replica(n)).await;
    }

    async fn elect_replica(replica: &Replica) {
        let mut leadership = replica.watch_leadership();
        let deadline = Instant::now() + LIMIT;
        loop {
            // A leader that is slow to become ready must not start another election.
            let leads = leadership.borrow().is_leader;
            if !leads {
                replica.engine().wait_until_started().await.unwrap();
                // It is refused if the last campaign has been won meanwhile.
                let _ = replica
                    .engine()
                    .with_raft_mut(|raft| raft.campaign(Candidacy::Forced));
            }
            let ready = leadership.wait_for(|l| l.ready);
            if let Ok(ready) = timeout(Duration::from_millis(700), ready).await {
                ready.unwrap();
                return;
            }
            let id = replica.replica_id();
            assert!(Instant::now() < deadline, "{id:?} is not elected");
        }
    }

    /// Waits for the replica's high watermark.
    pub async fn wait_for_watermark(&self, n: usize, offset: i64) {
        let replica = self.replica(n);
        let notify = Arc::new(tokio::sync::Notify::new());
        let _registered = replica
            .watermark()
            .register(ReadIsolation::default(), notify.clone());
        let reached = async {
            while replica.high_watermark().0 < offset {
                notify.notified().await;
            }
        };
        let reached = timeout(LIMIT, reached).await;
        let (id, at) = (replica.replica_id(), replica.high_watermark());
        assert!(reached.is_ok(), "{id:?} is at {at}");
    }

    /// Waits until every follower of the leader `n` has its whole log, and so could win an election.
    pub async fn wait_for_followers(&self, n: usize) {
        let replica = self.replica(n);
        let caught_up = replica.engine().wait_for(|raft| {
            assert!(raft.is_leader());
            let last = raft.last_log_id().map(|last| last.index);
            raft.followers()
                .all(|follower| follower.matched == last)
                .then_some(())
        });
        timeout(LIMIT, caught_up).await.unwrap().unwrap();
    }

    pub async fn wait_for_leadership(
        &self,
        n: usize,
        wanted: impl FnMut(&PartitionLeadership) -> bool,
    ) {
        let mut leadership = self.replica(n).watch_leadership();
        timeout(LIMIT, leadership.wait_for(wanted))
            .await
            .unwrap()
            .unwrap();
    }

    pub async fn produce(
        &self,
        n: usize,
        records: Vec<u8>,
        acks: RequiredAcks,
        limit: Duration,
    ) -> Result<AppendedOffset, AppendError> {
        let deadline = Instant::now() + limit;
        let item = item(records, acks, deadline);
        self.replica(n)
            .enqueue(item)?
            .await_with_deadline(deadline)
            .await
    }

    /// The final error of the leader for records that it rejects.
    pub async fn refusal(&self, n: usize, records: Vec<u8>) -> AppendError {
        let refusal = async || {
            let response = self
                .produce(n, records.clone(), RequiredAcks::All, LIMIT)
                .await;
            match response.unwrap_err() {
                // On a busy machine a majority may not respond in time.
                AppendError::NotLeader { leader: None } => None,
                refusal => Some(refusal),
            }
        };
        wait_for("the leader refuses for good", refusal).await
    }

    /// Produces with acks=all, as a client does, and returns the base offset. On a busy machine the replica may lose
    /// leadership at any time. Then nothing was appended, and it is elected again before the next attempt.
    pub async fn ack(&self, n: usize, records: Vec<u8>) -> i64 {
        let appended = async || {
            let response = self
                .produce(n, records.clone(), RequiredAcks::All, LIMIT)
                .await;
            if let Err(AppendError::NotLeader { .. }) = response {
                self.elect(n).await;
                return None;
            }
            Some(response.unwrap().base_offset.0)
        };
        wait_for("the leader takes the records", appended).await
    }

    /// Connects all nodes again, and makes their leader retry at once.
    pub fn heal(&self) {
        self.router.heal();
        for replica in self.nodes.iter().filter_map(|node| node.replica.as_ref()) {
            self.nodes
                .iter()
                .for_each(|node| replica.engine().contact_follower(node.id));
        }
    }

    /// All committed batches of a replica.
    pub async fn read_all(&self, n: usize) -> Vec<Bytes> {
        let replica = self.replica(n);
        let mut out = Vec::new();
        let mut from = replica.log_start_offset();
        loop {
            let batches = replica
                .read_to_high_watermark(from, 64 * 1024)
                .await
                .unwrap();
            let Some(last) = batches.last() else {
                return out;
            };
            let headers = chronik_types::record_batch::batch_headers(last);
            from = headers.last().unwrap().unwrap().1.next_offset();
            out.extend(batches);
        }
    }

    pub async fn stop_all(&mut self) {
        for n in 0..self.nodes.len() {
            self.stop(n).await;
        }
    }
}
