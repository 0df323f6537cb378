//! One simulated broker: a machine with a disk, and the process that may run on it, built from the real storage,
//! replicas, transport and leadership driver.
//!
//! Invariant: a process is connected to the outside only through its disk, its connections, its clock and the requests
//! of clients.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_broker_replication::disk::folder::DataFolder;
use chronik_broker_replication::disk::peer_processes::PeerProcesses;
use chronik_broker_replication::replica::PartitionState;
use chronik_broker_replication::replicas::Replicas;
use chronik_client::ClusterView;
use chronik_faulty_disk::{Fault, FaultyDisk, Operation};
use chronik_storage::{Disk, Driver, Storage, StorageConfig};
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::incarnation::under_lock;
use chronik_types::offset::Offset;
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::boot::Boot;
use crate::copies::Sources;
use crate::disk::LyingDisk;
use crate::network::Network;
use crate::plan::{Plan, Sabotage};
use crate::process::Process;
use crate::requests::{Request, Response};
use crate::trace::event;

/// Reserved disk space: more than a broker writes while it accepts no records.
pub const DISK_RESERVE_BYTES: u64 = 64 << 20;

/// What all brokers share.
pub struct Cluster {
    pub plan: Plan,
    pub network: Network,
    pub sources: Sources,
}

impl Cluster {
    pub fn new(plan: Plan, network: Network) -> Cluster {
        let sources = Sources::default();
        Cluster {
            plan,
            network,
            sources,
        }
    }
}

pub type Hosts = BTreeMap<BrokerId, Host>;

/// A machine, and the process that runs on it.
pub struct Host {
    pub id: BrokerId,
    pub disk: FaultyDisk,
    pub running: Option<Running>,
    /// The process is paused until this time.
    pub frozen_until: u64,
    /// The disk does not answer until this time.
    pub disk_stalls_until: u64,
    /// Maximum duration of an fsync.
    pub fsync_max_ms: u64,
    /// Number of processes started so far.
    pub process_count: u64,
    /// The process cannot read one of its segments, for as long as it runs.
    pub cannot_read: bool,
    /// Last time at which `cannot_read` was true.
    pub unreadable_at: Option<u64>,
    /// The process is about to die from a fault, so its errors are expected.
    pub is_dying: bool,
    /// Last time at which `is_dying` was true.
    pub dying_at: Option<u64>,
    /// An older state of the disk, which is about to replace it.
    pub backup: Option<Backup>,
    /// The disk has been replaced by an older state of itself.
    pub has_gone_back: bool,
    /// Stands for the inode of the data folder.
    disk_number: u64,
    /// These two stand for files of the data folder that are outside the storage.
    processes: Vec<Uuid>,
    peer_processes: PeerProcesses,
    /// The next process finds that its disk may have lost writes.
    pub is_incomplete: bool,
    /// For `Sabotage::ForgetVotes`: the votes at the previous start.
    votes: BTreeMap<RaftGroupId, bytes::Bytes>,
}

pub struct Backup {
    disk: FaultyDisk,
    processes: Vec<Uuid>,
}

pub struct Running {
    pub process: Process,
    driver: Driver,
    /// Closed when it is dropped.
    pub storage: Storage,
    pub folder: Arc<DataFolder>,
    pub replicas: Replicas,
    pub requests: mpsc::UnboundedSender<Request>,
    pub responses: Arc<Mutex<Vec<Response>>>,
    pub view: watch::Sender<ClusterView>,
    pub states: BTreeMap<RaftGroupId, watch::Sender<PartitionState>>,
    /// The offset up to which the committed log of each replica was checked.
    pub checked: BTreeMap<RaftGroupId, Offset>,
    wal_due_ms: Option<u64>,
    flusher_due_ms: Option<u64>,
    has_failed: watch::Receiver<bool>,
    /// Cancelled to ask the process for an orderly stop.
    pub stop: CancellationToken,
    has_stopped: watch::Receiver<bool>,
}

impl Host {
    pub fn new(id: BrokerId, fsync_max_ms: u64) -> Host {
        Host {
            id,
            disk: FaultyDisk::new(),
            running: None,
            frozen_until: 0,
            disk_stalls_until: 0,
            fsync_max_ms,
            process_count: 0,
            cannot_read: false,
            unreadable_at: None,
            is_dying: false,
            dying_at: None,
            backup: None,
            has_gone_back: false,
            disk_number: 0,
            processes: Vec::new(),
            peer_processes: PeerProcesses::default(),
            is_incomplete: false,
            votes: BTreeMap::new(),
        }
    }

    /// Starts a process. An error means that its disk is not in a valid state.
    pub fn start(&mut self, cluster: &Cluster, view: ClusterView) -> Result<(), String> {
        self.process_count += 1;
        self.is_dying = false;
        self.cannot_read = false;
        let disk: Arc<dyn Disk> = match cluster.plan.sabotage {
            Sabotage::LyingDisks => Arc::new(LyingDisk(self.disk.clone())),
            _ => Arc::new(self.disk.clone()),
        };
        let config = StorageConfig {
            dir: PathBuf::from("/data"),
            wal_file_size_bytes: cluster.plan.wal_file_size_bytes,
            wal_files_max: 2,
            // So that short runs have appends of both kinds.
            prewrite_from_bytes: 300,
            memory_max_bytes: cluster.plan.pools.log_bytes,
            segment_bytes: cluster.plan.segment_bytes,
            open_files_max: 16,
            reserve_bytes: Some(DISK_RESERVE_BYTES),
            ..StorageConfig::default()
        };
        let process = Process::new();
        let opened = process.enter(|| Storage::open_driven(config, disk));
        let (storage, driver) = opened
            .map_err(|error| format!("broker {} cannot open its storage: {error}", self.id))?;
        if std::mem::take(&mut self.is_incomplete) {
            process.enter(|| storage.mark_all_incomplete()).unwrap();
        }
        // Each process runs on one of three machines, so the disk keeps returning to an earlier one.
        let machine = rand::random_range(0..3);
        let incarnation = under_lock(&format!("{machine} {}", self.disk_number));
        let folder = Arc::new(DataFolder::new(
            storage.clone(),
            self.processes.clone(),
            Default::default(),
            self.peer_processes.clone(),
        ));
        self.processes.push(incarnation);
        let (request_sender, request_receiver) = mpsc::unbounded_channel();
        let (failure, has_failed) = watch::channel(false);
        let failed = storage.failed();
        process.spawn(async move {
            failed.await;
            failure.send_replace(true);
        });
        let responses = Arc::new(Mutex::new(Vec::new()));
        let replicas = Replicas::default();
        let view = watch::Sender::new(view);
        let stop = CancellationToken::new();
        let (stopped, has_stopped) = watch::channel(false);
        let mut boot = Boot {
            stop: stop.clone(),
            stopped,
            broker_id: self.id,
            incarnation,
            storage: storage.clone(),
            folder: folder.clone(),
            replicas: replicas.clone(),
            network: cluster.network.clone(),
            view: view.subscribe(),
            groups: Vec::new(),
            sources: cluster.sources.clone(),
            purge_every: cluster.plan.purge_every,
            pools: cluster.plan.pools,
            stagger_ms: cluster.plan.stagger_ms,
            rest_after: cluster.plan.rest_after,
            requests: request_receiver,
            responses: responses.clone(),
        };
        let mut states = BTreeMap::new();
        for group in cluster.plan.groups_of(self.id) {
            let state = watch::Sender::new(group.state());
            boot.groups.push((group.clone(), state.subscribe()));
            states.insert(group.id, state);
            if cluster.plan.sabotage == Sabotage::ForgetVotes {
                self.forget_vote(&storage, group.id);
            }
        }
        process.spawn(boot.run());
        let checked = states.keys().map(|group| (*group, Offset::ZERO)).collect();
        self.running = Some(Running {
            process,
            driver,
            storage,
            folder,
            replicas,
            requests: request_sender,
            responses,
            view,
            states,
            checked,
            wal_due_ms: None,
            flusher_due_ms: None,
            has_failed,
            stop,
            has_stopped,
        });
        Ok(())
    }

    pub fn back_up(&self) -> Backup {
        Backup {
            disk: self.disk.copy(),
            processes: self.processes.clone(),
        }
    }

    /// No process may run.
    pub fn go_back_to(&mut self, backup: Backup) {
        (self.disk, self.processes) = (backup.disk, backup.processes);
        (self.is_incomplete, self.has_gone_back) = (true, true);
    }

    /// No process may run.
    pub fn replace_disk(&mut self) {
        event!("broker {} gets an empty disk", self.id);
        self.disk = FaultyDisk::new();
        self.disk_number += 1;
        (self.processes, self.peer_processes) = Default::default();
    }

    /// Restores the vote of the previous start, as if no later one had reached the disk.
    fn forget_vote(&mut self, storage: &Storage, group: RaftGroupId) {
        let log = storage.open_log(group).unwrap();
        let old = self.votes.get(&group).cloned();
        if let Some(now) = log.vote() {
            self.votes.insert(group, now);
        }
        if let Some(old) = old {
            log.save_vote(old, Box::new(|_| {})).unwrap();
        }
    }

    /// From now on, the process gets an error for each read of one of its segments. Returns the segment's path.
    pub fn make_unreadable(&mut self, random: &mut StdRng) -> Option<String> {
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|e| e == "log");
        let segments = self.disk.paths().into_iter().filter(is_segment);
        let path = segments.choose(random)?.to_str()?.to_owned();
        self.disk.inject(Fault {
            operation: Operation::Read,
            path_contains: path.clone().leak(),
            after: 0,
            error: ErrorKind::Other,
        });
        self.cannot_read = true;
        Some(path)
    }

    /// Lets the disk and the process run for one step.
    pub fn step(&mut self, now_ms: u64, random: &mut StdRng) {
        if self.cannot_read {
            self.unreadable_at = Some(now_ms);
        }
        if self.is_dying && self.running.is_some() {
            self.dying_at = Some(now_ms);
        }
        let is_stalled = now_ms < self.disk_stalls_until;
        let Some(running) = &mut self.running else {
            return;
        };
        if now_ms < self.frozen_until {
            return;
        }
        if !is_stalled {
            running.step_disk(now_ms, self.fsync_max_ms, random);
        }
        running.process.run();
    }

    /// Whether the process has found that its storage failed.
    pub fn has_failed(&self) -> bool {
        let failed = |running: &Running| *running.has_failed.borrow();
        self.running.as_ref().is_some_and(failed)
    }

    pub fn is_asked_to_stop(&self) -> bool {
        let asked = |running: &Running| running.stop.is_cancelled();
        self.running.as_ref().is_some_and(asked)
    }

    /// Whether the process has stopped in order and only has to close its storage.
    pub fn has_stopped(&self) -> bool {
        let stopped = |running: &Running| *running.has_stopped.borrow();
        self.running.as_ref().is_some_and(stopped)
    }

    /// Ends a process that has stopped in order.
    pub fn stop(&mut self, network: &Network) -> Result<(), String> {
        event!("broker {} has stopped", self.id);
        network.process_ends(self.id);
        let Some(running) = self.running.take() else {
            return Ok(());
        };
        let Running {
            process, driver, ..
        } = running;
        let closed = process.enter(|| driver.close());
        drop(process);
        let disk = self.disk.copy();
        self.end_process();
        self.disk = disk;
        closed.map_err(|error| format!("broker {} cannot close its storage: {error}", self.id))
    }

    /// SIGKILL: everything that was written stays, synced or not.
    pub fn kill(&mut self, network: &Network) {
        event!("broker {} is killed", self.id);
        network.process_ends(self.id);
        let disk = self.disk.copy();
        self.end_process();
        self.disk = disk;
    }

    /// The machine loses its power. Chance decides what is left of data that was not synced.
    pub fn lose_power(&mut self, network: &Network, random: &mut StdRng, kept: f64) {
        event!("broker {} loses its power", self.id);
        network.power_fails(self.id);
        self.disk = self.disk.crash(&mut || random.random_bool(kept));
        self.end_process();
    }

    fn end_process(&mut self) {
        self.frozen_until = 0;
        self.disk_stalls_until = 0;
        self.running = None;
    }
}

impl Running {
    fn step_disk(&mut self, now_ms: u64, fsync_max_ms: u64, random: &mut StdRng) {
        if self.driver.has_wal_work() {
            let due = *self
                .wal_due_ms
                .get_or_insert_with(|| now_ms + random.random_range(0..=fsync_max_ms));
            if due <= now_ms {
                self.wal_due_ms = None;
                let driver = &mut self.driver;
                self.process.enter(|| driver.step_wal());
            }
        }
        let due = *self
            .flusher_due_ms
            .get_or_insert_with(|| now_ms + random.random_range(1..=fsync_max_ms * 4 + 1));
        if due <= now_ms {
            self.flusher_due_ms = None;
            let driver = &mut self.driver;
            self.process.enter(|| driver.step_flusher());
        }
    }
}

/// The id of a group's first replica on a broker. The controllers make sure that it is never used twice.
pub fn replica_id(broker_id: BrokerId) -> ReplicaId {
    ReplicaId {
        broker_id,
        incarnation: 1,
    }
}
