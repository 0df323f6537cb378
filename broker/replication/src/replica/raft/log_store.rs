//! openraft's log storage on top of the partition's log, and the only place that assigns offsets.
//!
//! Invariant: a leader assigns the offsets of an entry's batches when it appends the entry, starting at the end of that
//! log. So offsets are contiguous in the order of the Raft log. Entries received from a leader already have offsets,
//! which must continue the log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chronik_service::memory::{Held, Pool, Waits};
use chronik_storage::{LogEntry, OnDurable, PartitionLog, Payload, StorageError};
use chronik_telemetry::{SpanKind, trace};
use chronik_types::backoff::Backoff;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use openraft::entry::EntryPayload;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::codec;
use super::completions::Inbox;
use super::config::{
    Batches, Entry, EntryData, LogId, REPLICATION_READ_SIZE_MAX, TypeConfig, Vote,
};
use super::read_memory::{counted, keep_with, try_count};
use super::traces::Traces;
use crate::disk::blocking;
use crate::memory::take_in_task;
use crate::replica::growth::Growth;
use crate::replica::write::in_flight::Pending;

/// Delays between attempts to append while the storage's memory is full, and between warnings about it.
const MEMORY_RETRY_MIN: Duration = Duration::from_millis(5);
const MEMORY_RETRY_MAX: Duration = Duration::from_millis(100);
const MEMORY_WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The log of one group as openraft sees it. Clones share everything.
#[derive(Clone)]
pub struct LogStore {
    log: PartitionLog,
    traces: Arc<Traces>,
    growth: Arc<Growth>,
    replay_memory: Pool,
    log_waits: Waits,
    /// Cancelled when the instance that uses this store is being closed: appends then stop waiting for memory.
    closing: CancellationToken,
    /// Without one, the WAL thread itself reports each durable append.
    inbox: Option<Arc<Inbox>>,
}

/// The last entry that was purged from the Raft log.
pub(crate) fn purged(log: &PartitionLog) -> Option<LogId> {
    log.purged()
        .map(|purged| codec::log_id(purged.term, purged.index))
}

fn io_error(error: StorageError) -> io::Error {
    io::Error::other(error)
}

fn invalid(what: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Converts an entry of the log to openraft's type.
pub(in crate::replica) fn to_raft(entry: LogEntry, traces: &Traces) -> io::Result<Entry> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Membership(bytes) => {
            EntryPayload::Membership(codec::decode_membership(&bytes).map_err(invalid)?)
        }
        Payload::Control(bytes) => {
            let control = codec::decode_control(&bytes).map_err(invalid)?;
            EntryPayload::Normal(EntryData::Control(control))
        }
        Payload::Batches { bytes, .. } => {
            let batches = Batches::stamped(bytes, traces.get(entry.index));
            EntryPayload::Normal(EntryData::Batches(batches))
        }
    };
    Ok(Entry {
        log_id: codec::log_id(entry.term, entry.index),
        payload,
    })
}

impl LogStore {
    pub fn new(
        log: PartitionLog,
        traces: Arc<Traces>,
        growth: Arc<Growth>,
        replay_memory: Pool,
        log_waits: Waits,
        closing: CancellationToken,
    ) -> LogStore {
        LogStore {
            log,
            traces,
            growth,
            replay_memory,
            log_waits,
            closing,
            inbox: None,
        }
    }

    /// Reports durable appends on the shard of `inbox`.
    #[must_use]
    pub fn with_inbox(mut self, inbox: Arc<Inbox>) -> LogStore {
        self.inbox = Some(inbox);
        self
    }

    fn purged(&self) -> Option<LogId> {
        purged(&self.log)
    }

    /// The part of `range` that the log has and that is not purged, half-open.
    fn visible(&self, range: impl RangeBounds<u64>) -> std::ops::Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        let next = self.log.last_entry_id().map_or(0, |(index, _)| index + 1);
        start.max(self.log.first_index())..end.min(next)
    }

    /// Reads up to `max_bytes` of entries, but at least one. Uses the copy in memory if there is one.
    async fn read(&self, range: std::ops::Range<u64>, max_bytes: usize) -> io::Result<Vec<Entry>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let cached = self.log.read_entries_cached(range.clone(), max_bytes);
        let entries = match cached.filter(|entries| try_count(entries)) {
            Some(entries) => entries,
            None => {
                Box::pin(counted(
                    &self.replay_memory,
                    self.read_any(range, max_bytes),
                ))
                .await?
            }
        };
        entries
            .into_iter()
            .map(|entry| to_raft(entry, &self.traces))
            .collect()
    }

    async fn read_any(
        &self,
        range: std::ops::Range<u64>,
        max_bytes: usize,
    ) -> io::Result<Vec<LogEntry>> {
        if let Some(entries) = self.log.read_entries_cached(range.clone(), max_bytes) {
            return Ok(entries);
        }
        let read = blocking::run(&self.log, move |log| log.read_entries(range, max_bytes));
        read.await.map_err(io::Error::other)?.map_err(io_error)
    }

    /// Reads exactly the entries of `range`, whatever their size, for an apply or an instance that opens. If that
    /// needs the disk, it waits once for all their memory, which they keep until they are dropped.
    async fn read_all(&self, range: std::ops::Range<u64>) -> io::Result<Vec<Entry>> {
        let (mut entries, mut held) = (Vec::new(), None);
        let mut next = range.start;
        while next < range.end {
            let part = match self.log.read_entries_cached(next..range.end, usize::MAX) {
                Some(part) => part,
                None => {
                    if held.is_none() {
                        held = Some(Box::pin(self.reserve(next..range.end)).await?);
                    }
                    Box::pin(self.read_any(next..range.end, usize::MAX)).await?
                }
            };
            match part.last() {
                Some(last) => next = last.index + 1,
                None => return Err(invalid(format!("log entry {next} is missing"))),
            }
            entries.extend(part);
        }
        if let Some(held) = held {
            keep_with(held, &mut entries);
        }
        entries
            .into_iter()
            .map(|entry| to_raft(entry, &self.traces))
            .collect()
    }

    /// Waits for the memory to read `range` from the disk. Its holders wait only for the disk and their state machine.
    async fn reserve(&self, range: std::ops::Range<u64>) -> io::Result<Held> {
        let bytes = blocking::run(&self.log, move |log| log.bytes_in_segments(range));
        let bytes = bytes.await.map_err(io::Error::other)?;
        let bytes = usize::try_from(bytes).map_err(io::Error::other)?;
        Ok(take_in_task(&self.replay_memory, bytes).await)
    }

    /// Appends entries. Waits while this broker's disk is behind, for as long as that takes: an error here would end
    /// this Raft instance. It never waits for a commit. The wait ends if the storage fails or closes, or if the
    /// instance is being closed, which waits for this call.
    ///
    /// Disk space was checked before the entries reached Raft, because Raft does nothing else during an append, not
    /// even vote.
    async fn append_when_memory_allows(
        &self,
        entries: Vec<LogEntry>,
        when_durable: WhenDurable,
    ) -> io::Result<()> {
        // Batches that were proposed here have a proposer.
        let is_replicated = when_durable.pending.is_empty();
        let when_durable = Arc::new(Mutex::new(Some(when_durable)));
        let mut backoff = Backoff::new(MEMORY_RETRY_MIN, MEMORY_RETRY_MAX);
        let mut warn_at = Instant::now() + MEMORY_WARN_INTERVAL;
        loop {
            let on_durable = match self.inbox.clone() {
                Some(inbox) => inbox.forward(callback(&when_durable)),
                None => callback(&when_durable),
            };
            match self
                .log
                .append_as(entries.clone(), is_replicated, on_durable)
            {
                Ok(()) => return Ok(()),
                Err(error @ StorageError::Overloaded { .. }) => {
                    if Instant::now() >= warn_at {
                        let partition = self.log.name();
                        tracing::warn!(%partition, %error, "replica waits for memory to append entries");
                        warn_at = Instant::now() + MEMORY_WARN_INTERVAL;
                    }
                }
                Err(error) => return Err(io_error(error)),
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay()) => {}
                () = self.closing.cancelled() => {
                    return Err(io::Error::other("the replica was closed while an append waited for memory"));
                }
            }
        }
    }

    /// The last log id of each term in `range`, which openraft needs when it starts.
    fn last_of_each_term(&self, range: RangeInclusive<LogId>) -> Vec<LogId> {
        let (first, last) = (range.start(), range.end());
        let starts = self.log.term_starts();
        let mut out = Vec::new();
        for (position, start) in starts.iter().enumerate() {
            let end = match starts.get(position + 1) {
                Some(next) => next.first_index.saturating_sub(1).min(last.index),
                None => last.index,
            };
            if end >= first.index && start.first_index <= last.index {
                out.push(codec::log_id(start.term, end));
            }
        }
        out
    }
}

/// What remains to be done once an append is durable.
struct WhenDurable {
    pending: Vec<Pending>,
    spans: Vec<trace::Span>,
    flushed: IOFlushed<TypeConfig>,
}

impl WhenDurable {
    fn run(self, result: Result<(), StorageError>) {
        drop(self.spans);
        if result.is_ok() {
            for pending in self.pending {
                pending.durable();
            }
        }
        self.flushed.io_completed(result.map_err(io_error));
    }
}

/// The callback for one attempt to append. If the attempt is rejected, `when_durable` is kept for the next one.
fn callback(when_durable: &Arc<Mutex<Option<WhenDurable>>>) -> OnDurable {
    let when_durable = when_durable.clone();
    Box::new(move |result| {
        let taken = when_durable.lock().take();
        if let Some(when_durable) = taken {
            when_durable.run(result);
        }
    })
}

/// Writes offsets from `base_offset` on and the leader epoch into the batches of an entry. Returns them with the next
/// offset.
fn stamp(
    mut buffer: BytesMut,
    base_offset: Offset,
    epoch: LeaderEpoch,
) -> io::Result<(Bytes, Offset)> {
    let mut offset = base_offset;
    let mut position = 0;
    while position < buffer.len() {
        let header = record_batch::BatchHeader::parse(&buffer[position..]).map_err(invalid)?;
        record_batch::stamp(&mut buffer[position..], offset, epoch);
        offset = offset.plus(i64::from(header.last_offset_delta)).plus(1);
        position += header.size_bytes();
    }
    Ok((buffer.freeze(), offset))
}

/// Checks that the batches of an entry have contiguous offsets from `base_offset` on. Returns the next offset.
fn check_stamped(bytes: &[u8], base_offset: Offset) -> io::Result<Offset> {
    let mut expected = base_offset;
    for batch in record_batch::batches(bytes) {
        let (_, header) = batch.map_err(invalid)?;
        if header.base_offset != expected || header.last_offset_delta < 0 {
            return Err(invalid(format!(
                "batch at offset {} with last offset delta {} does not continue the log at {}",
                header.base_offset, header.last_offset_delta, expected
            )));
        }
        expected = header.next_offset();
    }
    Ok(expected)
}

/// Runs a write and waits until it is durable.
pub(in crate::replica) async fn durably(
    write: impl FnOnce(OnDurable) -> Result<(), StorageError>,
) -> io::Result<()> {
    let (on_durable, receiver) = told_when_durable();
    write(on_durable).map_err(io_error)?;
    receiver.await.map_err(io::Error::other)?.map_err(io_error)
}

fn told_when_durable() -> (OnDurable, oneshot::Receiver<Result<(), StorageError>>) {
    let (sender, receiver) = oneshot::channel();
    let on_durable: OnDurable = Box::new(move |result| {
        // The receiver is gone if Raft is shutting down.
        let _ = sender.send(result);
    });
    (on_durable, receiver)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.read_all(self.visible(range)).await
    }

    /// For replication: as many entries as fit into one message.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let range = self.visible(start..end);
        if range.start != start && start < end {
            return Err(invalid(format!("log entry {start} is missing")));
        }
        self.read(range, REPLICATION_READ_SIZE_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.log
            .vote()
            .map(|bytes| codec::decode_vote(&bytes).map_err(invalid))
            .transpose()
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        Ok(self.last_of_each_term(range))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_purged_log_id = self.purged();
        let last = self
            .log
            .last_entry_id()
            .map(|(index, term)| codec::log_id(term, index));
        Ok(LogState {
            last_purged_log_id,
            last_log_id: last.max(last_purged_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = codec::encode_vote(vote);
        // As after a leader's rest. The stored vote is durable: a replica saves one at a time, and waits for it.
        if self.log.vote().as_ref() == Some(&bytes) {
            return Ok(());
        }
        durably(|on_durable| self.log.save_vote(bytes, on_durable)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.log.set_committed(committed.index);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let Some(index) = self.log.committed() else {
            return Ok(None);
        };
        let term = self.log.term_at(index).map_err(io_error)?;
        Ok(term.map(|term| codec::log_id(term, index)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut end = self.log.log_end_offset();
        let mut when_durable = WhenDurable {
            pending: Vec::new(),
            spans: Vec::new(),
            flushed: callback,
        };
        let mut out = Vec::new();
        for entry in entries {
            let (index, term) = (entry.log_id.index, codec::term(&entry.log_id));
            let payload = match entry.payload {
                EntryPayload::Blank => Payload::Blank,
                EntryPayload::Membership(m) => Payload::Membership(codec::encode_membership(&m)),
                EntryPayload::Normal(EntryData::Control(control)) => {
                    Payload::Control(codec::encode_control(control))
                }
                EntryPayload::Normal(EntryData::Batches(batches)) => {
                    let Batches {
                        bytes,
                        pending,
                        trace,
                    } = batches;
                    let base_offset = end;
                    let bytes = match pending {
                        Some(pending) => {
                            let epoch = LeaderEpoch::try_from(term).map_err(invalid)?;
                            let unstamped = pending.appended(base_offset, index);
                            let (bytes, next) = stamp(unstamped, base_offset, epoch)?;
                            when_durable.pending.push(pending);
                            end = next;
                            bytes
                        }
                        None => {
                            end = check_stamped(&bytes, base_offset)?;
                            bytes
                        }
                    };
                    if let Some(trace) = trace {
                        let span = trace::span(Some(&trace), "wal.append", SpanKind::Internal);
                        when_durable.spans.extend(span);
                        self.traces.insert(index, trace);
                    }
                    Payload::Batches {
                        bytes,
                        base_offset,
                        next_offset: end,
                    }
                }
            };
            out.push(LogEntry {
                index,
                term,
                payload,
            });
        }
        let append = self.append_when_memory_allows(out, when_durable);
        let appended = self.log_waits.during(append).await;
        self.growth.grew(self.log.group_id());
        appended
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let index = last_log_id.map(|log_id| log_id.index);
        durably(|on_durable| self.log.truncate_after(index, on_durable)).await
    }

    /// Moves the first entry that Raft may read. The records stay until the log start offset passes them.
    /// `Replica::purge` has already saved the replica's state as of `log_id` or later.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let (on_durable, receiver) = told_when_durable();
        // Looking up the entry may access the disk.
        blocking::run(&self.log, move |log| log.purge(log_id.index, on_durable))
            .await
            .map_err(io::Error::other)?
            .map_err(io_error)?;
        receiver.await.map_err(io::Error::other)?.map_err(io_error)
    }
}
