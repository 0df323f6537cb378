//! One replica whose disk and only peer are played by the test.
//!
//! Invariant: on a runtime with one thread, nothing happens between two calls unless the test awaits. No write becomes
//! durable before `sync`.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use bytes::Bytes;
use chronik_broker_raft::{RaftPayload, VoteResponse};
use chronik_faulty_disk::FaultyDisk;
use chronik_service::memory::{MemoryPool, PoolReservation};
use chronik_storage::{Storage, StorageConfig, StorageDriver};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::record_batch::stamp_offset_and_epoch;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::*;
use crate::replica::raft::entry::{
    EntryBatches, EntryData, PartitionAppendRequest, PartitionEntry,
};
use crate::replica::raft::network::{OutboundSession, RaftNetwork, RaftNetworkError};
use crate::replica::raft::shard::ShardTask;
use crate::replica::testing::{Outcomes, campaign, send};
use crate::replica::{
    LogConfig, PartitionSettings, RecordConfig, ReplicaDependencies, ReplicaOptions,
};
use crate::testing::values::replica_on;

pub struct Bench {
    pub replica: Arc<Replica>,
    pub driver: StorageDriver,
    dependencies: ReplicaDependencies,
    storage: Storage,
    disk: FaultyDisk,
    peer: Peer,
}

/// The replica on broker 2. It grants every vote. It is also the session to it.
#[derive(Clone)]
struct Peer {
    wire: Arc<Mutex<Wire>>,
    memory: MemoryPool,
}

#[derive(Default)]
struct Wire {
    appends: VecDeque<PartitionAppendRequest>,
    responses: VecDeque<(AppendResponse, bool)>,
    responding_since: Option<Instant>,
}

impl Bench {
    pub fn new() -> Bench {
        let memory_max_bytes = StorageConfig::default().memory_max_bytes;
        Bench::on(FaultyDisk::new(), memory_max_bytes, Default::default())
    }

    pub fn on(
        disk: FaultyDisk,
        memory_max_bytes: usize,
        dependencies: ReplicaDependencies,
    ) -> Bench {
        let config = StorageConfig {
            dir: "/data".into(),
            reserve_bytes: Some(0),
            wal_file_size_bytes: 4 << 20,
            memory_max_bytes,
            ..StorageConfig::default()
        };
        let (storage, driver) = Storage::open_driven(config, Arc::new(disk.clone())).unwrap();
        let peer = Peer {
            wire: Arc::default(),
            memory: MemoryPool::new(usize::MAX),
        };
        Bench {
            replica: open(&storage, 1, &peer, &dependencies),
            driver,
            dependencies,
            storage,
            disk,
            peer,
        }
    }

    /// The replica as it would start if the power failed now.
    pub fn after_power_failure(&self) -> Bench {
        let memory_max_bytes = StorageConfig::default().memory_max_bytes;
        Bench::on(self.disk.crash_copy(), memory_max_bytes, Default::default())
    }

    /// Closes the storage, but not the replica, which therefore does not save its state.
    pub fn close(self) -> FaultyDisk {
        self.driver.close().unwrap();
        self.disk
    }

    /// Opens a replica on the same storage. The first one is of group 1.
    pub fn open(&self, group: u64) -> Arc<Replica> {
        open(&self.storage, group, &self.peer, &self.dependencies)
    }

    /// Lets the replica do all that it can without its disk.
    pub fn step(&self) {
        (0..4).for_each(|_| self.replica.engine().step());
    }

    /// Makes the writes so far durable, and lets the replica go on.
    pub fn sync(&mut self) {
        self.step();
        while self.driver.step_wal() {}
        self.step();
    }

    /// The peer sends these entries of term 1, and waits for no response.
    pub fn append(&self, entries: Vec<PartitionEntry>, commit: Option<u64>) -> Outcomes {
        let outcomes = send(&self.replica, [append_of(entries, commit)]);
        self.step();
        outcomes
    }

    /// Makes the replica the leader of itself and the peer. Nothing is under way afterwards.
    pub fn lead(&mut self) {
        let voters = [1, 2].map(replica_on).into();
        let engine = self.replica.engine();
        engine
            .with_raft_mut(|raft| raft.initialize(voters))
            .unwrap();
        campaign(&self.replica);
        for _ in 0..4 {
            self.sync();
            self.confirm(false);
        }
        assert!(self.replica.watch_leadership().borrow().ready);
    }

    /// Appends a record of this size as the leader, and makes it durable.
    pub fn propose(&mut self, size_bytes: usize) {
        let offset = self.replica.log().log_end_offset().0;
        let data = records(offset, &"x".repeat(size_bytes));
        drop(self.replica.engine().propose(LeaderEpoch(1), data).unwrap());
        self.sync();
    }

    /// The number of entries and the commit index of each append that the peer has not confirmed.
    pub fn unconfirmed(&self) -> Vec<(usize, Option<u64>)> {
        let of =
            |it: &PartitionAppendRequest| (it.entries.len(), it.leader_commit.map(|id| id.index));
        self.peer.wire.lock().appends.iter().map(of).collect()
    }

    /// The peer's broker has responded to every ping since this time, or responds to none.
    pub fn respond_to_pings_since(&self, since: Option<Instant>) {
        self.peer.wire.lock().responding_since = since;
    }

    /// The peer confirms all appends.
    pub fn confirm(&self, has_readers: bool) {
        let mut wire = self.peer.wire.lock();
        while let Some(append) = wire.appends.pop_front() {
            let last = append.entries.last().map(|entry| entry.log_id);
            let response = AppendResponse::Matched(last.or(append.prev_log_id));
            wire.responses.push_back((response, has_readers));
        }
        drop(wire);
        self.step();
    }
}

fn open(
    storage: &Storage,
    group: u64,
    peer: &Peer,
    dependencies: &ReplicaDependencies,
) -> Arc<Replica> {
    let state = PartitionSettings {
        isr: vec![BrokerId(1)],
        min_insync_replicas: 1,
        max_message_bytes: 1 << 20,
        log_append_time: false,
        records: RecordConfig::default(),
        log: LogConfig {
            segment_bytes: 1 << 30,
            ..LogConfig::default()
        },
    };
    let replica = Replica::open(ReplicaOptions {
        replica_id: replica_on(1),
        log: storage.open_log(RaftGroupId(group)).unwrap(),
        network: Arc::new(peer.clone()),
        timing: RaftTiming::default(),
        state: watch::channel(state).1,
        dependencies: dependencies.clone(),
    });
    replica.unwrap()
}

fn records(offset: i64, text: &str) -> EntryData {
    let mut batch = value(text);
    stamp_offset_and_epoch(&mut batch, Offset(offset), LeaderEpoch(1));
    EntryData::Batches(EntryBatches::with_assigned_offsets(
        Bytes::from(batch),
        None,
    ))
}

/// An entry of term 1 with one record.
pub fn entry(index: u64, offset: i64, text: &str) -> PartitionEntry {
    PartitionEntry {
        log_id: LogId::new(1, index),
        payload: RaftPayload::Data(records(offset, text)),
    }
}

/// An append of the peer as the leader of term 1.
pub fn append_of(entries: Vec<PartitionEntry>, commit: Option<u64>) -> PartitionAppendRequest {
    let id = |index| LogId::new(1, index);
    PartitionAppendRequest {
        vote: Vote::committed(1, replica_on(2)),
        prev_log_id: entries[0].log_id.index.checked_sub(1).map(id),
        entries,
        leader_commit: commit.map(id),
    }
}

impl RaftNetwork for Peer {
    fn open_session(&self, _: ReplicaId) -> BoxFuture<'static, Box<dyn OutboundSession>> {
        ready(Box::new(self.clone()) as Box<dyn OutboundSession>).boxed()
    }

    fn request(
        &self,
        _: ReplicaId,
        request: RaftRequest,
    ) -> BoxFuture<'static, Result<RaftResponse, RaftNetworkError>> {
        let RaftRequest::Vote(request) = request else {
            panic!("{request:?}")
        };
        let response = VoteResponse {
            vote: request.vote,
            last_log_id: None,
            is_granted: true,
        };
        ready(Ok(RaftResponse::Vote(response))).boxed()
    }

    fn report_lost_entries(&self, _: ReplicaId) {}

    fn responsive_since(&self, _: BrokerId, _: Duration) -> Option<Instant> {
        self.wire.lock().responding_since
    }
}

impl OutboundSession for Peer {
    fn poll_ready(&mut self, _: &mut Context<'_>, _: bool) -> Poll<()> {
        Poll::Ready(())
    }

    fn send(&mut self, request: PartitionAppendRequest, _: Option<PoolReservation>) {
        self.wire.lock().appends.push_back(request);
    }

    fn poll_response(
        &mut self,
        _: &mut Context<'_>,
    ) -> Poll<Result<(AppendResponse, bool), RaftNetworkError>> {
        let response = self.wire.lock().responses.pop_front();
        response.map_or(Poll::Pending, |response| Poll::Ready(Ok(response)))
    }

    fn is_idle(&self) -> bool {
        self.wire.lock().appends.is_empty()
    }

    fn read_memory(&self) -> &MemoryPool {
        &self.memory
    }
}
