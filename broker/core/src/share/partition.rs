//! One share partition at its leader: reads the log for members, and takes their acknowledgements.
//!
//! Invariant: each change of the window gets the next sequence number. Responses wait until their change is stored.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_replication::disk::readers::DiskReaders;
use chronik_broker_replication::replica::{
    ReadIsolation, ReadRequest, ReadResult, Replica, ReplicaReadError,
};
use chronik_coordinator::consumer_group::config::ShareDeliveryRules;
use chronik_proto::v1;
use chronik_records::AbortedBatchTracker;
use chronik_storage::AbortedTransaction;
use chronik_types::clock::now_ms;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::ShareError;
use super::window::{
    AcknowledgeType, AcquiredOffsets, DeadRecords, DeliveryWindow, LockHolder, LogBatch,
    RecordDemand,
};

/// The least that is read at a time. More if the last read suggests that the requested records need it.
const READ_MIN_BYTES: usize = 64 * 1024;
/// How long a member's other partitions wait for one that is read from the bucket.
const COLD_WAIT_MAX: Duration = Duration::from_millis(50);

/// Lives as long as a session uses it or records wait in it, within one leader epoch. `partitions` runs its task.
pub struct SharePartition {
    pub leader_epoch: LeaderEpoch,
    state: Mutex<SharePartitionState>,
    /// Held from a read until its records are acquired, so that members do not read the same ones. It has the average
    /// size of a record in the last read.
    read_lock: tokio::sync::Mutex<usize>,
    /// Notified when the task has work.
    pub(super) task_wakeup: Notify,
    /// Notified when records may have died.
    changed: Notify,
    /// Why the last dead letters were not written.
    pub(super) dead_letter_failure: Mutex<Option<String>>,
    /// The last sequence number that the coordinator has; an error once the share partition is closed.
    stored: watch::Sender<Result<u64, ShareError>>,
}

#[derive(Default)]
struct SharePartitionState {
    /// None until it is loaded.
    window: Option<DeliveryWindow>,
    sequence: u64,
    /// The offsets and the time of a batch that was too young for the group's delay. It saves reading it again.
    delayed: Option<(Range<i64>, i64)>,
    /// The sessions that use the share partition, and how each is woken.
    sessions: HashMap<u64, Arc<Notify>>,
}

/// Records that were acquired for a member.
#[derive(Debug, Default)]
pub struct ShareDelivery {
    pub acquired: Vec<AcquiredOffsets>,
    /// The batches that contain them.
    pub records: Vec<Bytes>,
    /// Size of the read that they are from, all of which they may keep in memory.
    pub read_bytes: usize,
    /// Size of the next batch, if there was no capacity for it.
    pub withheld_bytes: usize,
}

impl ShareDelivery {
    pub fn withheld(withheld_bytes: usize) -> ShareDelivery {
        ShareDelivery {
            withheld_bytes,
            ..ShareDelivery::default()
        }
    }
}

impl SharePartition {
    pub(super) fn new(leader_epoch: LeaderEpoch) -> SharePartition {
        SharePartition {
            leader_epoch,
            state: Mutex::default(),
            read_lock: tokio::sync::Mutex::new(0),
            task_wakeup: Notify::new(),
            changed: Notify::new(),
            dead_letter_failure: Mutex::default(),
            stored: watch::Sender::new(Ok(0)),
        }
    }

    /// Acquires available records. Returns none while the state is being loaded. The first batch may exceed
    /// `max_bytes`, up to `capacity_bytes`.
    pub async fn fetch(
        &self,
        replica: &Replica,
        (demand, max_bytes, capacity_bytes): (RecordDemand, usize, usize),
        holder: &LockHolder,
        rules: &ShareDeliveryRules,
    ) -> Result<ShareDelivery, ShareError> {
        let mut record_bytes = self.read_lock.lock().await;
        let isolation = ReadIsolation::new(rules.read_committed);
        loop {
            self.check_open()?;
            let Some(from) = self
                .advance_to_available_offset(replica, rules)
                .filter(|from| *from < replica.read_limits().for_isolation(isolation).0)
            else {
                return Ok(ShareDelivery::default());
            };
            let needed_bytes = usize::try_from(demand.records_max)
                .unwrap_or(0)
                .saturating_mul(*record_bytes * 2);
            let request = ReadRequest {
                offset: Offset(from),
                max_bytes: if *record_bytes == 0 {
                    16 * READ_MIN_BYTES
                } else {
                    needed_bytes.max(READ_MIN_BYTES)
                }
                .min(max_bytes),
                current_leader_epoch: self.leader_epoch,
                last_fetched_epoch: LeaderEpoch(-1),
                isolation,
            };
            let read = match read_local_or_tiered(replica, request).await {
                // The log start has moved meanwhile.
                Err(ReplicaReadError::OffsetOutOfRange {
                    log_start_offset, ..
                }) if from < log_start_offset.0 => continue,
                read => read?,
            };
            let mut batches = parse_log_batches(&read.records, &read.aborted)?;
            let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
                return Ok(ShareDelivery::default());
            };
            let offset_count =
                usize::try_from(last.offsets.end - first.offsets.start).unwrap_or(usize::MAX);
            let read_bytes: usize = read.records.iter().map(Bytes::len).sum();
            // The cache drops a chunk that was read to its end, so a withheld batch would be downloaded again.
            if read_bytes > capacity_bytes.max(max_bytes) && !read.is_cold {
                return Ok(ShareDelivery::withheld(read_bytes));
            }
            *record_bytes = read_bytes.div_ceil(offset_count.max(1));
            self.truncate_at_delayed(&mut batches, rules);
            let acquire = |window: &mut DeliveryWindow| {
                let acquired =
                    window.acquire((from, &batches), demand, holder, (Instant::now(), rules));
                let has_skipped = acquired.is_empty() && window.next_available(rules) != Some(from);
                (acquired, has_skipped)
            };
            let has_changed =
                |(acquired, has_skipped): &(Vec<_>, bool)| *has_skipped || !acquired.is_empty();
            let (acquired, has_skipped) =
                self.update_window(acquire, has_changed).unwrap_or_default();
            if !has_skipped {
                let records = batches_with_acquired(read.records, &batches, &acquired);
                return Ok(ShareDelivery {
                    acquired,
                    records,
                    read_bytes,
                    withheld_bytes: 0,
                });
            }
            // Nothing of it was for the group, but there may be more.
            tokio::task::yield_now().await;
        }
    }

    /// The size of the next available batch, unless it is in the log's memory. 0 if it is in the bucket, or cannot be
    /// located.
    pub async fn next_batch_size_on_disk(
        &self,
        replica: &Replica,
        rules: &ShareDeliveryRules,
        readers: &DiskReaders,
    ) -> Option<usize> {
        let end = replica
            .read_limits()
            .for_isolation(ReadIsolation::new(rules.read_committed));
        let from = self.advance_to_available_offset(replica, rules).map(Offset);
        if from.is_some_and(|from| from < end && replica.is_cold_offset(from)) {
            return Some(0);
        }
        let from = from.filter(|from| replica.needs_disk_read(*from, end))?;
        let search = vec![(replica.log().clone(), from, end)];
        let sizes = readers.map_in_parallel(search, |(log, from, end)| {
            Some(log.locate_batches(from, end, 1)?.first_batch_bytes())
        });
        Some(sizes.await.pop().flatten().unwrap_or(0))
    }

    pub fn acknowledge(
        &self,
        member: &str,
        acknowledgements: &[(Range<i64>, AcknowledgeType)],
        rules: &ShareDeliveryRules,
    ) -> Result<(), ShareError> {
        self.check_open()?;
        let acknowledge = |window: &mut DeliveryWindow| {
            window.acknowledge(member, acknowledgements, (Instant::now(), rules))
        };
        // A share partition that is being loaded has no locks.
        let first = acknowledgements
            .first()
            .map_or(0, |(offsets, _)| offsets.start);
        self.update_window(acknowledge, Result::is_ok)
            .unwrap_or(Err(ShareError::NotAcquired(first)))
    }

    /// Makes records available again that were acquired, but will not be sent.
    pub fn undo_acquire(&self, holder: &LockHolder, acquired: &[AcquiredOffsets]) {
        self.update_window(|window| window.undo_acquire(holder, acquired), |()| true);
    }

    /// The number of the last change.
    pub fn last_change_number(&self) -> u64 {
        self.lock().sequence
    }

    /// Waits until the coordinator has that change.
    pub async fn wait_until_stored(&self, sequence: u64) -> Result<(), ShareError> {
        let mut stored = self.stored.subscribe();
        let stored = stored
            .wait_for(|stored| stored.as_ref().map_or(true, |stored| *stored >= sequence))
            .await;
        stored.map_or(Err(ShareError::NotLeader), |stored| {
            stored.clone().map(|_| ())
        })
    }

    pub fn check_open(&self) -> Result<(), ShareError> {
        self.stored.borrow().clone().map(|_| ())
    }

    pub(super) fn attach(&self, session: u64, wake: Arc<Notify>) {
        let mut state = self.lock();
        state.sessions.insert(session, wake);
        let is_first = state.sessions.len() == 1;
        drop(state);
        // Waiting records have kept it loaded. Without members, the group may have been reset or deleted meanwhile.
        if is_first {
            self.confirm_ownership();
        }
    }

    /// Releases what the session holds.
    pub(super) fn detach(&self, session: u64, rules: &ShareDeliveryRules) {
        let release = |window: &mut DeliveryWindow| {
            window.release_locks_if((Instant::now(), rules), |holder, _| {
                holder.session == session
            })
        };
        self.update_window(release, |has_changed| *has_changed);
        self.lock().sessions.remove(&session);
        self.task_wakeup.notify_one();
    }

    /// `is_new` means that the coordinator does not have this state.
    pub(super) fn set_loaded(&self, window: DeliveryWindow, is_new: bool) {
        let mut state = self.lock();
        assert!(
            state.window.is_none(),
            "the share partition is loaded again after change {}",
            state.sequence
        );
        (state.window, state.sequence) = (Some(window), is_new.into());
        state.wake_sessions();
        self.changed.notify_one();
    }

    /// Ends the locks, the pauses and the delay that are over. Returns when the next one ends.
    pub(super) fn expire_locks_and_delays(&self, rules: &ShareDeliveryRules) -> Option<Instant> {
        let now = Instant::now();
        let expire = |window: &mut DeliveryWindow| {
            (
                window.release_locks_if((now, rules), |_, until| until <= now),
                window.next_expiry(),
            )
        };
        let expiry = self
            .update_window(expire, |(has_changed, _)| *has_changed)?
            .1;
        let mut state = self.lock();
        let delay =
            (state.delayed.as_ref()).and_then(|(_, timestamp)| delay_left(*timestamp, rules));
        if delay.is_none() && state.delayed.take().is_some() {
            state.wake_sessions();
        }
        expiry.into_iter().chain(delay.map(|left| now + left)).min()
    }

    /// Waits for dead records, and until the coordinator has them as dead. Before that, the next leader could still
    /// deliver a record whose dead letter is written.
    pub(super) async fn wait_for_dead_records(
        &self,
        count_max: i64,
    ) -> Result<Vec<DeadRecords>, ShareError> {
        loop {
            let (dead, sequence) = {
                let state = self.lock();
                let dead = state
                    .window
                    .as_ref()
                    .map(|window| window.dead_records(count_max));
                (dead.unwrap_or_default(), state.sequence)
            };
            if !dead.is_empty() {
                return self.wait_until_stored(sequence).await.map(|()| dead);
            }
            self.changed.notified().await;
        }
    }

    /// Finishes those of these dead records that are below `end`.
    pub(super) fn finish_dead_records(&self, dead: &[DeadRecords], end: i64) {
        self.update_window(|window| window.finish_dead_records(dead, end), |()| true);
    }

    /// Stores the state again. That closes the share partition if the group was deleted, or its offsets were changed.
    pub(super) fn confirm_ownership(&self) {
        self.update_window(|_| (), |()| true);
    }

    pub(super) fn take_given_up_count(&self) -> u64 {
        self.lock()
            .window
            .as_mut()
            .map_or(0, DeliveryWindow::take_given_up_count)
    }

    /// The state, if the coordinator lacks a change.
    pub(super) fn unstored_progress(
        &self,
        rules: &ShareDeliveryRules,
    ) -> Option<(u64, v1::ShareProgress)> {
        let state = self.lock();
        let window = state.window.as_ref().filter(|_| !self.is_stored(&state))?;
        Some((state.sequence, window.progress((Instant::now(), rules))))
    }

    pub(super) fn set_stored(&self, stored: Result<u64, ShareError>) {
        let is_closed = stored.is_err();
        self.stored.send_replace(stored).ok();
        if is_closed {
            self.lock().wake_sessions();
        }
    }

    /// Whether nothing would be lost without it.
    pub(super) fn is_unused(&self) -> bool {
        let state = self.lock();
        let has_waiting = || {
            state
                .window
                .as_ref()
                .is_some_and(DeliveryWindow::has_paused_or_dead)
        };
        state.sessions.is_empty() && self.is_stored(&state) && !has_waiting()
    }

    fn is_stored(&self, state: &SharePartitionState) -> bool {
        matches!(*self.stored.borrow(), Ok(stored) if stored == state.sequence)
    }

    fn advance_to_available_offset(
        &self,
        replica: &Replica,
        rules: &ShareDeliveryRules,
    ) -> Option<i64> {
        let log_start = replica.log_start_offset().0;
        let next =
            |window: &mut DeliveryWindow| (window.skip_to(log_start), window.next_available(rules));
        let next = self.update_window(next, |(has_moved, _)| *has_moved)?.1?;
        let is_delayed = |(offsets, timestamp): &(Range<i64>, i64)| {
            offsets.contains(&next) && delay_left(*timestamp, rules).is_some()
        };
        (!self.lock().delayed.as_ref().is_some_and(is_delayed)).then_some(next)
    }

    /// Cuts the batches off at the first one that is too young for the group's delay.
    fn truncate_at_delayed(&self, batches: &mut Vec<LogBatch>, rules: &ShareDeliveryRules) {
        let is_young =
            |batch: &LogBatch| !batch.is_skipped && delay_left(batch.timestamp, rules).is_some();
        if let Some(at) = batches.iter().position(is_young) {
            self.lock().delayed = Some((batches[at].offsets.clone(), batches[at].timestamp));
            self.task_wakeup.notify_one();
            batches.truncate(at);
        }
    }

    /// None if the state is not loaded yet.
    fn update_window<T>(
        &self,
        change: impl FnOnce(&mut DeliveryWindow) -> T,
        has_changed: impl FnOnce(&T) -> bool,
    ) -> Option<T> {
        let mut state = self.lock();
        let outcome = change(state.window.as_mut()?);
        if has_changed(&outcome) {
            state.sequence += 1;
            state.wake_sessions();
            self.task_wakeup.notify_one();
            self.changed.notify_one();
        }
        Some(outcome)
    }

    fn lock(&self) -> MutexGuard<'_, SharePartitionState> {
        self.state.lock()
    }
}

impl SharePartitionState {
    fn wake_sessions(&self) {
        self.sessions.values().for_each(|wake| wake.notify_one());
    }
}

/// How long a batch with this timestamp is still delayed. Without a delay, even one from the future is due.
fn delay_left(timestamp: i64, rules: &ShareDeliveryRules) -> Option<Duration> {
    let delay_ms = i64::try_from(rules.delay.as_millis())
        .ok()
        .filter(|ms| *ms > 0)?;
    let left_ms = timestamp.saturating_add(delay_ms).saturating_sub(now_ms());
    // At most a day at a time, because a timestamp can be beyond what a timer takes.
    (left_ms > 0).then(|| Duration::from_millis(left_ms.unsigned_abs().min(86_400_000)))
}

/// The result has no records if they are still on their way from the bucket.
async fn read_local_or_tiered(
    replica: &Replica,
    request: ReadRequest,
) -> Result<ReadResult, ReplicaReadError> {
    let read = replica.read(request).await?;
    match read.is_cold {
        true => timeout(COLD_WAIT_MAX, replica.read_cold(request, read.clone()))
            .await
            .unwrap_or(Ok(read)),
        false => Ok(read),
    }
}

fn parse_log_batches(
    records: &[Bytes],
    aborted: &[AbortedTransaction],
) -> Result<Vec<LogBatch>, ReplicaReadError> {
    let mut aborted = AbortedBatchTracker::new(aborted);
    let batch = |bytes: &Bytes| {
        let header = BatchHeader::parse(bytes)
            .map_err(|error| ReplicaReadError::Corrupt(error.to_string()))?;
        Ok(LogBatch {
            offsets: header.base_offset.0..header.next_offset().0,
            timestamp: chronik_records::max_timestamp(&header, bytes),
            is_skipped: aborted.advance_and_check_aborted(&header)
                || header.is_control()
                || header.record_count == 0,
        })
    };
    records.iter().map(batch).collect()
}

/// The batches that have acquired records.
fn batches_with_acquired(
    records: Vec<Bytes>,
    batches: &[LogBatch],
    acquired: &[AcquiredOffsets],
) -> Vec<Bytes> {
    let has_acquired = |batch: &LogBatch| {
        let next = acquired.partition_point(|one| one.offsets.end <= batch.offsets.start);
        acquired
            .get(next)
            .is_some_and(|one| one.offsets.start < batch.offsets.end)
    };
    let all = records.into_iter().zip(batches);
    all.filter(|(_, batch)| has_acquired(batch))
        .map(|(bytes, _)| bytes)
        .collect()
}
