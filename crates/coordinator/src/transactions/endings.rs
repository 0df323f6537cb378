//! Finishes a transaction after its coordinator decided to commit or abort: sends a marker to each of its partitions,
//! then completes it.
//!
//! Invariant: a marker is sent only after the decision is committed, and the transaction is complete only after each
//! partition has its marker or is deleted. A partition gets the markers of a transactional id in the order of their
//! transactions. A new leader starts again with all partitions; repeated markers change nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1::{self, PartitionError};
use chronik_storage::producer_state::{EPOCH_PER_TRANSACTION, NO_MARKER};
use chronik_types::backoff::Backoff;
use chronik_types::cluster_image::{ClusterImage, Partition};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, PartitionIndex};
use chronik_types::offset::Offset;
use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::markers::{CALL_TIMEOUT, Markers};
use super::table::{Ending, TransactionTable, cost_of};
use super::transaction::{Outcome, Partitions};
use crate::runtime::{Coordinator, CoordinatorError, CoordinatorStep};

/// Maximum number of markers in flight for one partition of `__transaction_state`. Further transactions wait.
const MARKERS_MAX: usize = 10_000;
/// The same for one transaction.
const MARKERS_OF_ONE_MAX: usize = 1_000;
/// Delay before a marker is sent again; doubles up to the maximum.
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// How long the first broker may take to answer; doubles up to `CALL_TIMEOUT`. A broker that stands still is replaced
/// as the leader within a second.
const PATIENCE_MIN: Duration = Duration::from_secs(1);
/// After so many attempts, which take 15 seconds or more, the log says what a transaction waits for.
const ATTEMPTS_REPORTED: usize = 20;

/// The answer to a marker that does not name the producer's last one.
const NAMES_ANOTHER: PartitionError = PartitionError::TransactionUnconfirmed;

/// The transactions that are being ended, by transactional id, while a coordinator leads.
type ById = HashMap<Arc<str>, Marking>;

#[derive(Debug)]
struct Marking {
    decided_at: Offset,
    /// Those without a marker.
    partitions: Partitions,
    /// Requests of the producer's next transaction.
    waiting: Vec<oneshot::Sender<Marked>>,
    _replaced: DropGuard,
}

/// Proof that each partition of a transaction has its marker. Its holder may complete the transaction. The coordinator
/// does that itself once all proofs are dropped.
#[derive(Debug)]
pub struct Marked {
    pub(super) decided_at: Offset,
    _held: mpsc::Sender<()>,
}

/// For operators, who look for the cause when a transaction does not end, and for requests that wait for its end.
#[derive(Debug, Clone, Default)]
pub struct Unmarked(Arc<Mutex<ById>>);

impl Unmarked {
    fn lock(&self) -> MutexGuard<'_, ById> {
        self.0.lock()
    }

    /// The partitions of the ending that lack a marker. None: the work on it has not begun, or is over.
    pub fn get(&self, ending: &Ending) -> Option<Partitions> {
        marking_of(&mut self.lock(), ending).map(|one| one.partitions.clone())
    }

    /// Begins to wait for the markers of the id's transaction. None: no marker is missing.
    pub fn wait(&self, transactional_id: &str) -> Option<oneshot::Receiver<Marked>> {
        let mut all = self.lock();
        let marking = all.get_mut(transactional_id)?;
        if marking.partitions.is_empty() {
            return None;
        }
        let (sender, marked) = oneshot::channel();
        marking.waiting.retain(|other| !other.is_closed());
        marking.waiting.push(sender);
        Some(marked)
    }

    fn take_waiting(&self, ending: &Ending) -> Vec<oneshot::Sender<Marked>> {
        let mut all = self.lock();
        let marking = marking_of(&mut all, ending);
        marking.map_or_else(Vec::new, |one| std::mem::take(&mut one.waiting))
    }

    /// The token is cancelled when the id's next ending takes the place. That one repeats the markers.
    fn add(&self, ending: &Ending, partitions: Partitions) -> CancellationToken {
        let replaced = CancellationToken::new();
        let unmarked = Marking {
            decided_at: ending.decided_at,
            partitions,
            waiting: Vec::new(),
            _replaced: replaced.clone().drop_guard(),
        };
        self.lock()
            .insert(ending.transactional_id.clone(), unmarked);
        replaced
    }

    fn remove(&self, ending: &Ending) {
        let mut all = self.lock();
        if marking_of(&mut all, ending).is_some() {
            all.remove(&ending.transactional_id);
        }
    }

    fn marked(&self, ending: &Ending, topic: &str, partition: i32) {
        let mut all = self.lock();
        let Some(marking) = marking_of(&mut all, ending) else {
            return;
        };
        let topics = &mut marking.partitions;
        if let Some(partitions) = topics.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                topics.remove(topic);
            }
        }
    }
}

/// The producer's next transaction may have been decided already, and have taken the place.
fn marking_of<'a>(all: &'a mut ById, ending: &Ending) -> Option<&'a mut Marking> {
    let marking = all.get_mut(&ending.transactional_id);
    marking.filter(|marking| marking.decided_at == ending.decided_at)
}

/// Works for one coordinator, in its task, until it is dropped.
pub struct Endings {
    pub coordinator: Coordinator<TransactionTable>,
    pub markers: Arc<Markers>,
    pub unmarked: Unmarked,
}

impl Endings {
    pub async fn run(self) {
        let mut progress = self.coordinator.progress();
        loop {
            let lead = match progress.wait_for(|progress| progress.lead.is_some()).await {
                Ok(progress) => progress.lead.clone(),
                Err(_) => return,
            };
            if let Some(lead) = lead {
                let finish = self.finish_all(lead.leader_epoch);
                lead.ended.run_until_cancelled(finish).await;
                self.unmarked.lock().clear();
            }
        }
    }

    /// Finishes all transactions, in the order in which they were decided.
    async fn finish_all(&self, leader_epoch: LeaderEpoch) {
        let mut progress = self.coordinator.progress();
        let mut running = FuturesUnordered::new();
        let (mut marker_count, mut from) = (0, Offset::ZERO);
        loop {
            let committed = progress.borrow_and_update().committed;
            while marker_count < MARKERS_MAX {
                let next = self
                    .coordinator
                    .peek(|table| table.next_ending(from, committed));
                let Ok(Some(ending)) = next else {
                    break;
                };
                from = ending.decided_at.plus(1);
                let partitions = ending.partitions();
                let count = partitions.values().map(|all| all.len()).sum();
                let count = MARKERS_OF_ONE_MAX.min(count);
                marker_count += count;
                running.push(async move {
                    self.finish(ending, partitions, leader_epoch).await;
                    count
                });
            }
            tokio::select! {
                Some(count) = running.next() => marker_count -= count,
                changed = progress.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }

    async fn finish(&self, ending: Ending, topics: Partitions, leader_epoch: LeaderEpoch) {
        let ending = &ending;
        let mut partitions = Vec::new();
        for (topic, added) in &topics {
            let topic: Arc<str> = topic.as_str().into();
            partitions.extend(added.iter().map(|partition| (topic.clone(), *partition)));
        }
        let replaced = self.unmarked.add(ending, topics);
        let mark_in = |(topic, partition): (Arc<str>, i32)| async move {
            let id = &ending.transactional_id;
            for outcome in ending.outcomes_in(&topic, partition) {
                self.mark(id, outcome, leader_epoch, &topic, partition)
                    .await;
            }
            self.unmarked.marked(ending, &topic, partition);
        };
        tokio::select! {
            () = stream::iter(partitions).for_each_concurrent(MARKERS_OF_ONE_MAX, mark_in) => {}
            () = replaced.cancelled() => return,
        }
        if !self.is_completed_by_next(ending).await {
            self.complete(ending).await;
        }
        self.unmarked.remove(ending);
    }

    /// Lets the requests that wait for the markers complete the transaction, which saves them a round of the log.
    /// Returns whether one of them has.
    async fn is_completed_by_next(&self, ending: &Ending) -> bool {
        let waiting = self.unmarked.take_waiting(ending);
        if waiting.is_empty() {
            return false;
        }
        let decided_at = ending.decided_at;
        let (held, mut released) = mpsc::channel(1);
        for request in waiting {
            // The request may have stopped waiting.
            let _ = request.send(Marked {
                decided_at,
                _held: held.clone(),
            });
        }
        drop(held);
        released.recv().await;
        let left = |table: &TransactionTable| table.next_ending(decided_at, decided_at.plus(1));
        matches!(self.coordinator.peek(left), Ok(None))
    }

    /// Returns when the partition has the marker, or is deleted.
    async fn mark(
        &self,
        transactional_id: &str,
        outcome: &Outcome,
        leader_epoch: LeaderEpoch,
        topic: &str,
        partition: i32,
    ) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut timeouts = Backoff::new(PATIENCE_MIN, CALL_TIMEOUT);
        let mut patience = timeouts.next_delay();
        let (mut hint, mut attempt) = (None, 0);
        // With the old protocol, the next transaction has the same producer epoch. So the marker names the one before
        // it. Once a marker is written, no other copy that is still under way can end anything.
        let mut last_marker = (outcome.version < EPOCH_PER_TRANSACTION).then_some(NO_MARKER);
        loop {
            let image = self.markers.image();
            let found = image
                .topic_by_name(topic)
                .and_then(|topic| topic.partition(PartitionIndex(partition)));
            match found {
                Some(found) => {
                    if let Some(broker) = target(found, hint.take(), attempt) {
                        let marker = marker(outcome, leader_epoch, found, last_marker);
                        let write = self.markers.write(broker, attempt > 0, marker);
                        let written = timeout(patience, write).await;
                        match written.ok().flatten() {
                            Some(result) if is_marked(&result) => return,
                            Some(result) if result.error() == NAMES_ANOTHER => {
                                last_marker = Some(Offset(result.last_marker));
                                hint = Some(broker);
                                continue;
                            }
                            Some(result) => {
                                // A leader that is cut off names itself.
                                let leader = result.leader.map(|l| BrokerId(l.broker_id));
                                hint = leader.filter(|id| *id != broker);
                            }
                            None => {}
                        }
                    }
                }
                None if was_deleted(&image, outcome) => return,
                None => {}
            }
            if attempt == ATTEMPTS_REPORTED {
                tracing::warn!(
                    transactional_id,
                    topic,
                    partition,
                    is_commit = outcome.is_commit,
                    "transaction cannot complete: a partition accepts no marker"
                );
            }
            sleep(backoff.next_delay()).await;
            attempt += 1;
            patience = timeouts.next_delay();
        }
    }

    async fn complete(&self, ending: &Ending) {
        loop {
            let (id, decided_at) = (ending.transactional_id.clone(), ending.decided_at);
            let complete = move |table: &mut TransactionTable, step: &mut CoordinatorStep<'_>| {
                let records = table.complete(&id, decided_at, step.now);
                step.write(table, records)
            };
            let cost = cost_of(&ending.transactional_id);
            match self.coordinator.run(cost, complete).await.flatten() {
                Ok(()) | Err(CoordinatorError::NotCoordinator | CoordinatorError::Loading) => {
                    return;
                }
                Err(
                    CoordinatorError::Unavailable
                    | CoordinatorError::Unknown
                    | CoordinatorError::TooLarge { .. },
                ) => sleep(RETRY_MAX).await,
            }
        }
    }
}

/// Whether a partition of the transaction that the image lacks was deleted. Instead, the image may be older than the
/// gateway's was, or restored controllers may have forgotten the topic. It can come back, with its records.
fn was_deleted(image: &ClusterImage, outcome: &Outcome) -> bool {
    let (first, last) = outcome.image_revisions.clone().into_inner();
    let mut restores = image.restores.iter();
    image.revision >= last
        && !restores.any(|restore| first < restore.revision && restore.backup_revision < last)
}

/// Whether the transaction has ended in the partition.
fn is_marked(result: &v1::PartitionMarkerResult) -> bool {
    match result.error() {
        PartitionError::None => true,
        // The producer has a later epoch there, which it cannot have while the transaction is open.
        PartitionError::InvalidProducerEpoch => true,
        _ => false,
    }
}

/// The broker to ask: the leader as far as known. Every other time one replica after the other, because the image may
/// be out of date while no controller is up.
fn target(partition: &Partition, hint: Option<BrokerId>, attempt: usize) -> Option<BrokerId> {
    let next_replica = || {
        let turn = (attempt / 2).checked_rem(partition.replicas.len())?;
        Some(partition.replicas.get(turn)?.broker_id)
    };
    let leader = partition.leader.filter(|_| attempt.is_multiple_of(2));
    hint.or(leader).or_else(next_replica)
}

fn marker(
    outcome: &Outcome,
    leader_epoch: LeaderEpoch,
    partition: &Partition,
    last_marker: Option<Offset>,
) -> v1::PartitionMarker {
    v1::PartitionMarker {
        raft_group_id: partition.raft_group_id.0,
        producer_id: outcome.producer.id.0,
        producer_epoch: outcome.producer.epoch.0.into(),
        coordinator_epoch: leader_epoch.0,
        commit: outcome.is_commit,
        transaction_version: outcome.version,
        last_marker: last_marker.map(|offset| offset.0),
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::id::ReplicaId;

    use super::*;

    #[test]
    fn the_token_of_an_ending_is_cancelled_when_the_next_one_takes_its_place() {
        let unmarked = Unmarked::default();
        let add = |id: &str, offset| {
            let ending = Ending {
                transactional_id: id.into(),
                decided_at: Offset(offset),
                outcomes: Vec::new(),
            };
            unmarked.add(&ending, Partitions::new())
        };
        let all = [add("a", 1), add("b", 2), add("a", 3)];
        assert_eq!(all.map(|one| one.is_cancelled()), [true, false, false]);
    }

    #[test]
    fn the_leader_is_found_without_a_current_image() {
        let replica = |id| ReplicaId {
            broker_id: BrokerId(id),
            incarnation: 1,
        };
        let mut partition = Partition {
            leader: Some(BrokerId(1)),
            replicas: vec![replica(1), replica(2), replica(3)],
            ..Partition::default()
        };
        let asked = |partition: &Partition| -> Vec<i32> {
            let targets = (0..6).filter_map(|attempt| target(partition, None, attempt));
            targets.map(|broker| broker.0).collect()
        };
        assert_eq!(asked(&partition), [1, 1, 1, 2, 1, 3]);
        assert_eq!(target(&partition, Some(BrokerId(3)), 0), Some(BrokerId(3)));
        partition.leader = None;
        assert_eq!(asked(&partition), [1, 1, 2, 2, 3, 3]);
        partition.replicas.clear();
        assert_eq!(target(&partition, None, 0), None);
    }
}
