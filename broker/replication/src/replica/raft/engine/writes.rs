//! Starts Raft's writes in the partition's log, and reports those that are durable. It is the only place that assigns
//! offsets.
//!
//! Invariant: a leader assigns the offsets of an entry's batches when it appends the entry, starting at the end of that
//! log. So offsets are contiguous in the order of the Raft log. Entries received from a leader already have offsets,
//! which must continue the log.

use std::cell::LazyCell;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use chronik_broker_raft::{DurableWrite, RaftPayload};
use chronik_storage::{LogEntry, LogEntryPayload as Stored, OnDurable, PartitionLog, StorageError};
use chronik_telemetry::trace;
use chronik_types::backoff::Backoff;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::{PartitionRaft, RaftEngine};
use crate::replica::raft::codec;
use crate::replica::raft::entry::{EntryBatches, EntryData, PartitionEntry};
use crate::replica::raft::stored::invalid_data;
use crate::replica::write::in_flight::{ProposalListener, SyncNotifier};

/// Delays between attempts to append while the storage's memory is full, and between warnings about it.
const MEMORY_RETRY_MIN: Duration = Duration::from_millis(5);
const MEMORY_RETRY_MAX: Duration = Duration::from_millis(100);
const MEMORY_WARN_INTERVAL: Duration = Duration::from_secs(10);

pub struct RaftLogWriter {
    completions: Arc<WriteCompletions>,
    /// One for each write that is not yet reported to Raft as durable, oldest first.
    pending: VecDeque<PendingLogWrite>,
    /// The last append, while it waits for this broker's disk to free memory. It never waits for a commit.
    blocked: Option<BoxFuture<'static, Result<(), StorageError>>>,
    /// When records were last appended.
    pub records_appended_at: Option<Instant>,
}

/// What the WAL's thread reports. The writes of one log become durable in order, so a count is enough.
struct WriteCompletions {
    durable_count: AtomicUsize,
    error: OnceLock<StorageError>,
    /// Otherwise a durable write wakes no thread, and the next step finds it.
    is_awaited: AtomicBool,
    waker: Waker,
}

/// What remains to be done once a write is durable.
#[derive(Default)]
struct PendingLogWrite {
    /// Only a leader's own entry has one, and Raft appends those one at a time.
    proposal: Option<ProposalListener>,
    spans: Vec<trace::RequestSpan>,
}

impl PendingLogWrite {
    fn is_awaited(&self) -> bool {
        let proposal = self.proposal.as_ref();
        !self.spans.is_empty() || proposal.is_none_or(ProposalListener::responds_when_durable)
    }
}

impl RaftLogWriter {
    pub fn new(waker: Waker) -> RaftLogWriter {
        RaftLogWriter {
            completions: Arc::new(WriteCompletions {
                durable_count: AtomicUsize::new(0),
                error: OnceLock::new(),
                is_awaited: AtomicBool::new(true),
                waker,
            }),
            pending: VecDeque::new(),
            blocked: None,
            records_appended_at: None,
        }
    }

    /// Ready when the log has taken all writes so far.
    pub fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(blocked) = &mut self.blocked {
            ready!(blocked.poll_unpin(context)).map_err(io::Error::other)?;
            self.blocked = None;
        }
        Poll::Ready(Ok(()))
    }

    pub fn start(&mut self, engine: &RaftEngine, write: DurableWrite<EntryData>) -> io::Result<()> {
        let (log, mut pending_write) = (&engine.log, PendingLogWrite::default());
        let callback = || self.completions.callback(SyncNotifier::default());
        let started = match write {
            DurableWrite::Vote(vote) => log.save_vote(codec::encode_vote(&vote), callback()),
            DurableWrite::Truncate(index) => log.truncate_after(index.checked_sub(1), callback()),
            DurableWrite::Append(entries) => {
                let entries = encode_entries(engine, entries, &mut pending_write)?;
                self.append(engine, entries, pending_write.proposal.as_ref())
            }
        };
        self.pending.push_back(pending_write);
        started.map_err(io::Error::other)
    }

    /// Disk space was checked before the entries reached Raft.
    fn append(
        &mut self,
        engine: &RaftEngine,
        entries: Vec<LogEntry>,
        proposal: Option<&ProposalListener>,
    ) -> Result<(), StorageError> {
        if (entries.iter()).any(|entry| matches!(entry.payload, Stored::Batches { .. })) {
            self.records_appended_at = Some(Instant::now());
        }
        let (log, is_replicated) = (&engine.log, proposal.is_none());
        let sequencer =
            proposal.map_or_else(SyncNotifier::default, ProposalListener::sync_notifier);
        let on_durable = self.completions.callback(sequencer.clone());
        match log.append_with_origin(&entries, is_replicated, on_durable) {
            Err(StorageError::Overloaded { .. }) => {}
            appended => {
                return appended.inspect(|()| engine.state.growth.notify_append(log.group_id()));
            }
        }
        let (log, completions) = (log.clone(), self.completions.clone());
        let (waits, state) = (engine.log_waits.clone(), engine.state.clone());
        self.blocked = Some(Box::pin(async move {
            let on_durable = || completions.callback(sequencer.clone());
            let append = append_when_memory_allows(&log, entries, is_replicated, on_durable);
            waits.track(append).await?;
            state.growth.notify_append(log.group_id());
            Ok(())
        }));
        Ok(())
    }

    /// Without a lease, records with acks=1 would probably be lost, so they wait for their commit.
    pub fn report_durable(
        &mut self,
        raft: &mut PartitionRaft,
        has_lease: impl Fn(&PartitionRaft) -> bool,
    ) -> io::Result<()> {
        let count = self.completions.durable_count.swap(0, Ordering::SeqCst);
        // This is checked after reading the count, which may include writes that have followed the failed one.
        if let Some(error) = self.completions.error.get() {
            return Err(io::Error::other(error.clone()));
        }
        for done in self.pending.drain(..count) {
            drop(done.spans);
            raft.on_write_durable();
            if let Some(proposal) = done.proposal {
                let has_lease = LazyCell::new(|| has_lease(raft));
                proposal.on_durable(|| *has_lease);
            }
        }
        Ok(())
    }

    /// Call this at the end of each step. A leader's own write mostly ends first, and the response of a follower then
    /// brings the next step anyway.
    pub fn wake_when_durable_if_awaited(&self, raft: &PartitionRaft) {
        if self.pending.is_empty() {
            return;
        }
        let is_awaited = !raft.is_waiting_only_for_followers()
            || self.pending.iter().any(PendingLogWrite::is_awaited);
        // No wake-up is lost: this stores the flag and then reads the count, and the callback does the opposite.
        let completions = &self.completions;
        completions.is_awaited.store(is_awaited, Ordering::SeqCst);
        if is_awaited && completions.durable_count.load(Ordering::SeqCst) > 0 {
            completions.waker.wake_by_ref();
        }
    }
}

impl WriteCompletions {
    fn callback(self: &Arc<Self>, sequencer: SyncNotifier) -> OnDurable {
        let completions = self.clone();
        Box::new(move |result| {
            if let Err(error) = result {
                // The first error is kept.
                let _ = completions.error.set(error);
                return completions.waker.wake_by_ref();
            }
            completions.durable_count.fetch_add(1, Ordering::SeqCst);
            sequencer.notify();
            if completions.is_awaited.load(Ordering::SeqCst) {
                completions.waker.wake_by_ref();
            }
        })
    }
}

async fn append_when_memory_allows(
    log: &PartitionLog,
    entries: Vec<LogEntry>,
    is_replicated: bool,
    on_durable: impl Fn() -> OnDurable,
) -> Result<(), StorageError> {
    let mut backoff = Backoff::new(MEMORY_RETRY_MIN, MEMORY_RETRY_MAX);
    let mut warn_at = Instant::now() + MEMORY_WARN_INTERVAL;
    loop {
        sleep(backoff.next_delay()).await;
        match log.append_with_origin(&entries, is_replicated, on_durable()) {
            Err(error @ StorageError::Overloaded { .. }) => {
                if Instant::now() >= warn_at {
                    let partition = log.name();
                    tracing::warn!(%partition, %error, "replica waits for memory to append entries");
                    warn_at = Instant::now() + MEMORY_WARN_INTERVAL;
                }
            }
            appended => return appended,
        }
    }
}

/// Converts entries that continue the log into the storage's form.
fn encode_entries(
    engine: &RaftEngine,
    entries: Vec<PartitionEntry>,
    pending_write: &mut PendingLogWrite,
) -> io::Result<Vec<LogEntry>> {
    let mut end = engine.log.log_end_offset();
    let mut encoded = Vec::with_capacity(entries.len());
    for PartitionEntry { log_id, payload } in entries {
        let (index, term) = (log_id.index, log_id.term);
        let payload = match payload {
            RaftPayload::Blank => Stored::Blank,
            RaftPayload::Membership(members) => {
                Stored::Membership(codec::encode_membership(&members))
            }
            RaftPayload::Data(EntryData::Control(control)) => {
                Stored::Control(codec::encode_control(control))
            }
            RaftPayload::Data(EntryData::Batches(EntryBatches {
                mut bytes,
                pending,
                trace,
            })) => {
                let base_offset = end;
                if let Some(pending) = pending {
                    let epoch = LeaderEpoch::try_from(term).map_err(invalid_data)?;
                    (bytes, end) = assign_offsets(
                        pending.on_appended(base_offset, index),
                        base_offset,
                        epoch,
                    )?;
                    pending_write.proposal = Some(pending);
                } else {
                    end = check_offsets(&bytes, base_offset)?;
                }
                if let Some(trace) = trace {
                    let span =
                        trace::partition_span(Some(&trace), "wal.append", || engine.log.name());
                    pending_write.spans.extend(span);
                    engine.state.traces.insert(index, trace);
                }
                Stored::Batches {
                    bytes,
                    base_offset,
                    next_offset: end,
                }
            }
        };
        encoded.push(LogEntry {
            index,
            term,
            payload,
        });
    }
    Ok(encoded)
}

/// Writes offsets from `base_offset` on and the leader epoch into the batches of an entry. Returns them with the next
/// offset.
fn assign_offsets(
    mut buffer: BytesMut,
    base_offset: Offset,
    epoch: LeaderEpoch,
) -> io::Result<(Bytes, Offset)> {
    let mut offset = base_offset;
    let mut position = 0;
    while position < buffer.len() {
        let header = record_batch::BatchHeader::parse(&buffer[position..]).map_err(invalid_data)?;
        record_batch::stamp_offset_and_epoch(&mut buffer[position..], offset, epoch);
        offset = offset.plus(i64::from(header.last_offset_delta)).plus(1);
        position += header.size_bytes();
    }
    Ok((buffer.freeze(), offset))
}

/// Checks that the batches of an entry have contiguous offsets from `base_offset` on. Returns the next offset.
fn check_offsets(bytes: &[u8], base_offset: Offset) -> io::Result<Offset> {
    let mut expected = base_offset;
    for batch in record_batch::batch_headers(bytes) {
        let (_, header) = batch.map_err(invalid_data)?;
        if header.base_offset != expected || header.last_offset_delta < 0 {
            return Err(invalid_data(format!(
                "batch at offset {} with last offset delta {} does not continue the log at {}",
                header.base_offset, header.last_offset_delta, expected
            )));
        }
        expected = header.next_offset();
    }
    Ok(expected)
}
