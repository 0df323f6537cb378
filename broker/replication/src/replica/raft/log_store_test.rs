//! Runs openraft's storage test suite on the log store and the state machine, over a real folder. Also tests the
//! offsets, which the suite does not cover.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use chronik_faulty_disk::FaultyDisk;
use chronik_service::memory::{Pool, Waits};
use chronik_storage::{PartitionLog, RealDisk, Storage, StorageConfig};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{batches, stamp};
use futures::FutureExt;
use openraft::StorageError;
use openraft::entry::EntryPayload;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::codec;
use super::config::{Batches, Entry, EntryData, LogId, TypeConfig, Vote};
use super::log_store::LogStore;
use super::state_machine::{ReplicaState, StateMachine};
use crate::replica::ReplicaDependencies;
use crate::replica::testing::{blank, store_of};
use crate::testing::batches::{value, with_records};

fn config(dir: &TempDir) -> StorageConfig {
    StorageConfig {
        dir: dir.path().to_owned(),
        // So that the test also runs on a machine with a full disk.
        reserve_bytes: Some(0),
        ..StorageConfig::default()
    }
}

/// Closes the storage before its folder is deleted.
struct Folder {
    storage: Storage,
    _dir: TempDir,
}

impl Drop for Folder {
    fn drop(&mut self) {
        self.storage.close().unwrap();
    }
}

/// The suite purges logs that are empty or not committed, which no replica does and the storage refuses. Here such
/// purges are only remembered; everything else is the real store.
#[derive(Clone)]
struct SuiteStore {
    inner: LogStore,
    purged: Arc<Mutex<Option<LogId>>>,
}

impl SuiteStore {
    fn first(&self) -> u64 {
        self.purged.lock().map_or(0, |purged| purged.index + 1)
    }

    fn visible(&self, range: impl RangeBounds<u64>) -> (Bound<u64>, Bound<u64>) {
        let first = self.first();
        let start = match range.start_bound() {
            Bound::Included(index) => first.max(*index),
            Bound::Excluded(index) => first.max(*index + 1),
            Bound::Unbounded => first,
        };
        (Bound::Included(start), range.end_bound().cloned())
    }
}

impl RaftLogReader<TypeConfig> for SuiteStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let range = self.visible(range);
        self.inner.try_get_log_entries(range).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let start = start.max(self.first());
        self.inner.limited_get_log_entries(start, end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.inner.read_vote().await
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        self.inner.get_key_log_ids(range).await
    }
}

impl RaftLogStorage<TypeConfig> for SuiteStore {
    type LogReader = SuiteStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.inner.get_log_state().await?;
        let last_purged_log_id = *self.purged.lock();
        Ok(LogState {
            last_purged_log_id,
            last_log_id: state.last_log_id.max(last_purged_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> SuiteStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.inner.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.inner.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.inner.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        self.inner.append(entries, callback).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.inner.truncate_after(last_log_id).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let mut purged = self.purged.lock();
        *purged = (*purged).max(Some(log_id));
        Ok(())
    }
}

struct Builder;

impl StoreBuilder<TypeConfig, SuiteStore, StateMachine, Folder> for Builder {
    async fn build(&self) -> Result<(Folder, SuiteStore, StateMachine), StorageError<TypeConfig>> {
        let (folder, log, _) = new_log();
        let state = Arc::new(state_of(&log));
        let closing = CancellationToken::new();
        let store = SuiteStore {
            inner: LogStore::new(
                log,
                state.traces.clone(),
                Arc::default(),
                Pool::new(1),
                Waits::default(),
                closing,
            ),
            purged: Arc::default(),
        };
        Ok((folder, store, StateMachine::new(state)))
    }
}

#[tokio::test]
async fn openraft_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}

/// An entry of term 1 with a batch that begins at `offset`.
fn normal(index: u64, offset: i64, mut batch: Vec<u8>) -> Entry {
    stamp(&mut batch, Offset(offset), LeaderEpoch(1));
    let batches = Batches::stamped(Bytes::from(batch), None);
    Entry {
        log_id: codec::log_id(1, index),
        payload: EntryPayload::Normal(EntryData::Batches(batches)),
    }
}

#[tokio::test]
async fn purged_entries_are_gone_for_raft_and_their_records_stay() {
    let (_folder, log, mut store) = new_log();
    for index in 0..6 {
        let entry = normal(index, index as i64, value("x"));
        store.blocking_append([entry]).await.unwrap();
    }
    store
        .save_committed(Some(codec::log_id(1, 5)))
        .await
        .unwrap();
    // Refused until the state as of that entry is saved.
    assert!(store.purge(codec::log_id(1, 3)).await.is_err());
    log.save_replica_state(4, Bytes::from_static(b"state"));
    store.purge(codec::log_id(1, 3)).await.unwrap();
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(codec::log_id(1, 3)));
    assert_eq!(state.last_log_id, Some(codec::log_id(1, 5)));
    assert!(store.limited_get_log_entries(3, 6).await.is_err());
    assert_eq!(store.try_get_log_entries(4..6).await.unwrap().len(), 2);
    let read = log.read(Offset(0), Offset(6), 1 << 20).unwrap();
    assert_eq!(read.len(), 6);
}

/// Upkeep of the log saves the replica's state, concurrently with the replica itself. If an older state were
/// saved last, Raft could not purge, which would end its instance.
#[tokio::test]
async fn of_two_concurrent_saves_the_newer_state_is_kept() {
    let (_folder, log, mut store) = new_log();
    let state = Arc::new(state_of(&log));
    store
        .blocking_append((0..500).map(|index| blank(1, index)))
        .await
        .unwrap();
    let entries = log.read_entries(0..500, usize::MAX).unwrap();
    let stop = CancellationToken::new();
    let saves = {
        let (state, stop) = (state.clone(), stop.clone());
        std::thread::spawn(move || {
            while !stop.is_cancelled() {
                state.save();
            }
        })
    };
    for entry in entries {
        let index = entry.index;
        state.apply_at_rest(vec![entry]).unwrap();
        let saved = log.replica_state().map(|(saved, _)| saved);
        assert_eq!(saved, Some(index));
    }
    stop.cancel();
    saves.join().unwrap();
}

fn state_of(log: &PartitionLog) -> ReplicaState {
    let topic = chronik_types::id::TopicId(uuid::Uuid::nil());
    ReplicaState::load(log.clone(), topic, ReplicaDependencies::default()).unwrap()
}

fn new_log() -> (Folder, PartitionLog, LogStore) {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::open(config(&dir), Arc::new(RealDisk)).unwrap();
    let log = storage.open_log(RaftGroupId(1)).unwrap();
    let store = store_of(&log);
    (Folder { storage, _dir: dir }, log, store)
}

#[tokio::test]
async fn entries_from_a_leader_must_continue_the_offsets() {
    let (_folder, log, mut store) = new_log();
    let three = with_records(&[(1, b"a"), (2, b"b"), (3, b"c")]);
    store
        .blocking_append([blank(1, 0), normal(1, 0, three)])
        .await
        .unwrap();
    assert_eq!(log.log_end_offset(), Offset(3));
    let gap = store.blocking_append([normal(2, 4, value("d"))]).await;
    assert!(gap.is_err());
    store
        .blocking_append([normal(2, 3, value("d"))])
        .await
        .unwrap();
    assert_eq!(log.log_end_offset(), Offset(4));
}

#[tokio::test]
async fn applied_entries_can_be_purged_after_a_crash_that_lost_their_commit() {
    let open = |disk: &FaultyDisk| {
        let storage = Storage::open(StorageConfig::default(), Arc::new(disk.clone())).unwrap();
        let log = storage.open_log(RaftGroupId(1)).unwrap();
        (storage, log)
    };
    let disk = FaultyDisk::new();
    let (_storage, log) = open(&disk);
    let mut store = store_of(&log);
    let entries = (0..5).map(|index| blank(1, index));
    store.blocking_append(entries).await.unwrap();
    log.set_committed(4);
    let state = state_of(&log);
    let entries = log.read_entries(0..5, usize::MAX).unwrap();
    state.apply_at_rest(entries).unwrap();
    // Makes the state durable, but not the commit of the last two entries.
    store.purge(codec::log_id(1, 2)).await.unwrap();

    let (_storage, log) = open(&disk.crash_copy());
    assert_eq!(log.committed(), Some(2));
    let state = state_of(&log);
    assert_eq!(state.applied_index(), Some(4));
    store_of(&log).purge(codec::log_id(1, 4)).await.unwrap();
    assert_eq!(log.first_index(), 5);
}

#[tokio::test]
async fn replication_reads_are_bounded_by_bytes_and_apply_reads_everything() {
    use futures::StreamExt;

    let (_folder, _log, mut store) = new_log();
    let body = "x".repeat(300 * 1024);
    for index in 0..8 {
        let entry = normal(index, index as i64, value(&body));
        store.blocking_append([entry]).await.unwrap();
    }
    let part = store.limited_get_log_entries(0, 8).await.unwrap();
    assert!((1..8).contains(&part.len()), "{}", part.len());
    let all = store.try_get_log_entries(0..8).await.unwrap();
    assert_eq!(all.len(), 8);
    let mut reader = store.get_log_reader().await;
    let streamed: Vec<_> = reader.entries_stream(0..8).await.collect().await;
    assert_eq!(streamed.len(), 8);
    for (offset, entry) in streamed.into_iter().enumerate() {
        let EntryPayload::Normal(EntryData::Batches(batches_of)) = entry.unwrap().payload else {
            panic!("no data")
        };
        let (_, header) = batches(&batches_of.bytes).next().unwrap().unwrap();
        assert_eq!(header.base_offset, Offset(offset as i64));
    }
}

#[tokio::test]
async fn an_append_waits_for_the_flusher_and_never_for_a_commit() {
    let config = StorageConfig {
        dir: "/data".into(),
        reserve_bytes: Some(0),
        memory_max_bytes: 64 * 1024,
        ..StorageConfig::default()
    };
    let (storage, mut driver) = Storage::open_driven(config, Arc::new(FaultyDisk::new())).unwrap();
    let log = |group| storage.open_log(RaftGroupId(group)).unwrap();
    let entry = || [normal(0, 0, value(&"x".repeat(60 * 1024)))];
    for group in 1..=2 {
        let appended = store_of(&log(group))
            .append(entry(), IOFlushed::noop())
            .now_or_never();
        appended.expect("nothing is committed").unwrap();
    }
    while driver.step_wal() {}
    log(1).set_committed(0);

    let closing = CancellationToken::new();
    let mut closed = LogStore::new(
        log(3),
        Arc::default(),
        Arc::default(),
        Pool::new(1),
        Waits::default(),
        closing.clone(),
    );
    closing.cancel();
    let refused = closed.append(entry(), IOFlushed::noop()).await;
    assert!(refused.is_err(), "there is no free memory");

    let mut waits = store_of(&log(4));
    let mut append = std::pin::pin!(waits.append(entry(), IOFlushed::noop()));
    assert!(append.as_mut().now_or_never().is_none());
    while driver.step_flusher() {}
    append.await.unwrap();
    assert_eq!(log(4).log_end_offset(), Offset(1));
}
