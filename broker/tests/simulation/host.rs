//! One simulated broker: a machine with a disk, and the process that may run on it, which `boot` builds from the real
//! parts.
//!
//! Invariant: a process is connected to the outside only through its disk, its connections, its clock and the requests
//! of clients.

mod segment_faults;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chronik_broker_core::rpc::health::BrokerHealthService;
use chronik_broker_replication::disk::folder::DataFolder;
use chronik_broker_replication::disk::peer_processes::PeerProcesses;
use chronik_broker_replication::metrics::BrokerMetrics;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_client::{ClusterView, SavedImage};
use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{Disk, PartitionLog, Storage, StorageConfig, StorageDriver};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::RecordedLevel;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::incarnation::new_id_for_lock;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::boot::Boot;
use crate::disk::LyingDisk;
use crate::network::Network;
use crate::plan::{Plan, Sabotage};
use crate::process::Process;
use crate::requests::{self, Request, Response};
use crate::session::ControllerSession;
use crate::trace::event;
use crate::world::Cluster;

/// A machine, and the process that runs on it.
pub struct Host {
    pub id: BrokerId,
    pub disk: FaultyDisk,
    pub running: Option<Running>,
    /// The process is paused until this time.
    pub frozen_until: u64,
    /// The disk does not respond until this time.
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
    /// The disk has been replaced by an older state of itself.
    pub has_gone_back: bool,
    /// A bit of a segment has flipped on this disk.
    pub has_flipped_bit: bool,
    /// None: the disk has no limit.
    pub capacity_bytes: Option<u64>,
    /// Last time at which the process was paused.
    pub frozen_at: Option<u64>,
    /// Stands for the inode of the data folder.
    pub disk_number: u64,
    /// These three stand for files of the data folder that are outside the storage.
    pub saved_image: SavedImage,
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
    image: Arc<ClusterImage>,
}

pub struct Running {
    pub process: Process,
    driver: StorageDriver,
    /// Closed when it is dropped.
    pub storage: Storage,
    pub folder: Arc<DataFolder>,
    pub replicas: ReplicaRegistry,
    pub requests: mpsc::UnboundedSender<Request>,
    pub responses: Arc<Mutex<Vec<Response>>>,
    pub health: BrokerHealthService,
    pub metrics: BrokerMetrics,
    wal_due_ms: Option<u64>,
    flusher_due_ms: Option<u64>,
    has_failed: watch::Receiver<bool>,
    /// Cancelled to ask the process for an orderly stop.
    pub stop: CancellationToken,
    has_stopped: watch::Receiver<bool>,
}

impl Host {
    pub fn new(id: BrokerId, plan: &Plan) -> Host {
        Host {
            id,
            disk: FaultyDisk::new(),
            running: None,
            frozen_until: 0,
            disk_stalls_until: 0,
            fsync_max_ms: plan.fsync_max_ms,
            has_flipped_bit: false,
            capacity_bytes: plan.disk_bytes,
            frozen_at: None,
            saved_image: SavedImage::default(),
            process_count: 0,
            cannot_read: false,
            unreadable_at: None,
            is_dying: false,
            dying_at: None,
            has_gone_back: false,
            disk_number: 0,
            processes: Vec::new(),
            peer_processes: PeerProcesses::default(),
            is_incomplete: false,
            votes: BTreeMap::new(),
        }
    }

    /// Starts a process. An error means that its disk is not in a valid state.
    pub fn start(&mut self, cluster: &Arc<Cluster>) -> Result<(), String> {
        self.process_count += 1;
        self.is_dying = false;
        self.cannot_read = false;
        self.disk.set_capacity(self.capacity_bytes);
        let image = self.saved_image.get();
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
            level: RecordedLevel::new(image.level()),
            open_files_max: 16,
            reserve_bytes: Some(cluster.plan.reserve_bytes),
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
        let incarnation = new_id_for_lock(&format!("{machine} {}", self.disk_number));
        let folder = Arc::new(DataFolder::new(
            storage.clone(),
            self.processes.clone(),
            Default::default(),
            self.peer_processes.clone(),
        ));
        self.processes.push(incarnation);
        let (request_sender, request_receiver) = mpsc::unbounded_channel();
        let (failure, has_failed) = watch::channel(false);
        let failed = storage.wait_for_failure();
        process.spawn(async move {
            failed.await;
            failure.send_replace(true);
        });
        let responses = Arc::new(Mutex::new(Vec::new()));
        if cluster.plan.sabotage == Sabotage::ForgetVotes {
            for group in storage.group_ids() {
                self.forget_vote(&storage, group);
            }
        }
        let session = ControllerSession {
            broker_id: self.id,
            incarnation,
            rack: cluster.plan.rack_of(self.id),
            storage: storage.clone(),
            network: cluster.network.clone(),
            controller: cluster.controller.clone(),
            image: Arc::new(ArcSwap::new(image.clone())),
            view: watch::Sender::new(ClusterView {
                image,
                ..ClusterView::default()
            }),
            saved: self.saved_image.clone(),
            current: Arc::default(),
        };
        let boot = process.enter(|| Boot::new(cluster.clone(), session, folder.clone()));
        let (replicas, health, metrics) = (
            boot.replicas.clone(),
            boot.health_service(),
            boot.metrics.clone(),
        );
        let memory_bytes = cluster.plan.pools.produce_bytes;
        process.spawn(requests::serve(
            replicas.clone(),
            memory_bytes,
            request_receiver,
            responses.clone(),
        ));
        let stop = CancellationToken::new();
        let (stopped, has_stopped) = watch::channel(false);
        let running = boot.run(stop.clone());
        process.spawn(async move {
            running.await;
            stopped.send_replace(true);
        });
        self.running = Some(Running {
            process,
            driver,
            storage,
            folder,
            replicas,
            requests: request_sender,
            responses,
            health,
            metrics,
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
            image: self.saved_image.get(),
        }
    }

    /// No process may run.
    pub fn go_back_to(&mut self, backup: Backup) {
        (self.disk, self.processes) = (backup.disk, backup.processes);
        self.saved_image.set(backup.image);
        (self.is_incomplete, self.has_gone_back) = (true, true);
    }

    /// No process may run.
    pub fn replace_disk(&mut self) {
        event!("broker {} gets an empty disk", self.id);
        self.disk = FaultyDisk::new();
        self.disk_number += 1;
        (self.processes, self.peer_processes, self.saved_image) = Default::default();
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

    /// All logs that the process has, whether a replica runs on them or not. Empty once its storage has failed.
    pub fn logs(&self) -> Vec<PartitionLog> {
        let Some(Running { storage, .. }) = &self.running else {
            return Vec::new();
        };
        let groups = storage.group_ids().into_iter();
        groups.filter_map(|id| storage.open_log(id).ok()).collect()
    }

    pub fn set_capacity(&mut self, bytes: Option<u64>) {
        self.capacity_bytes = bytes;
        self.disk.set_capacity(bytes);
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
            self.frozen_at = Some(now_ms);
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
        self.end_process(network);
        self.disk = disk;
        closed.map_err(|error| format!("broker {} cannot close its storage: {error}", self.id))
    }

    /// SIGKILL: everything that was written stays, synced or not.
    pub fn kill(&mut self, network: &Network) {
        event!("broker {} is killed", self.id);
        network.process_ends(self.id);
        let disk = self.disk.copy();
        self.end_process(network);
        self.disk = disk;
    }

    /// The machine loses its power. Chance decides what is left of data that was not synced.
    pub fn lose_power(&mut self, network: &Network, random: &mut StdRng, kept: f64) {
        event!("broker {} loses its power", self.id);
        network.power_fails(self.id);
        self.disk = self.disk.crash(&mut || random.random_bool(kept));
        self.end_process(network);
    }

    fn end_process(&mut self, network: &Network) {
        network.set_frozen(self.id, false);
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
            self.process.enter(|| {
                driver.step_timers();
                driver.step_flusher();
            });
        }
    }
}
