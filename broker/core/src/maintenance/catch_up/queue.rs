//! The queue in which all copies and repairs of a broker wait for their turn. Pure.
//!
//! Invariant: a replica has at most one entry, and at most one job that runs. Nothing waits for a slot that less urgent
//! work holds, because a move can take hours. A request costs the same however many wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_broker_replication::failures::RetryDelays;
use chronik_broker_replication::peers::LogCopyRequest;
use chronik_broker_replication::replica::REPAIR_TTL;
use chronik_types::id::RaftGroupId;
use tokio::time::Instant;

/// Delay after a failed job. The leader repeats its request meanwhile.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);
pub const COPY_DELAY_MAX: Duration = Duration::from_secs(30);
/// Between two attempts, the sources have time to begin a compaction.
pub const REPAIR_DELAY_MAX: Duration = REPAIR_TTL.saturating_mul(2);
/// A leader repeats its request every second, for as long as it leads and the replica needs a copy.
const REQUEST_AGE_MAX: Duration = Duration::from_secs(10);

/// The kinds of work, the most urgent first. Each has slots of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CatchUpPriority {
    Repair,
    /// A replica that has a log, and has fallen behind. It usually needs little.
    Returning,
    /// A replica that has lost its log, as with its disk.
    Refill,
    /// A replica that a move adds. All other work that runs counts against its slots too.
    Move,
}

/// What to do for a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatchUpJob {
    Repair,
    Copy(LogCopyRequest),
}

/// Owned by the worker, which starts what `pop` returns, and calls `finish` for it.
pub struct CatchUpQueue {
    slot_count: usize,
    entries: BTreeMap<RaftGroupId, QueueEntry>,
    /// The entries that wait only for a slot, by priority and ticket.
    ready: [BTreeMap<u64, RaftGroupId>; CatchUpPriority::ALL.len()],
    /// The entries that wait until a failed job may be repeated.
    delayed: BTreeSet<(Instant, RaftGroupId)>,
    running_counts: [usize; CatchUpPriority::ALL.len()],
    last_ticket: u64,
    copy_failures: RetryDelays,
    repair_failures: RetryDelays,
}

/// What a replica needs. A ticket is its position in the order of arrival.
#[derive(Default)]
struct QueueEntry {
    repair_ticket: Option<u64>,
    copy: Option<RequestedCopy>,
    state: Option<EntryState>,
}

#[derive(Clone, Copy)]
struct RequestedCopy {
    request: LogCopyRequest,
    requested_at: Instant,
    priority: CatchUpPriority,
    ticket: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EntryState {
    Running(CatchUpPriority),
    Ready(CatchUpPriority, u64),
    Delayed(Instant),
}

impl CatchUpPriority {
    const ALL: [CatchUpPriority; 4] = [Self::Repair, Self::Returning, Self::Refill, Self::Move];
}

impl CatchUpQueue {
    pub fn new(slot_count: usize) -> CatchUpQueue {
        CatchUpQueue {
            slot_count,
            entries: BTreeMap::new(),
            ready: Default::default(),
            delayed: BTreeSet::new(),
            running_counts: Default::default(),
            last_ticket: 0,
            copy_failures: RetryDelays::new(RETRY_DELAY_MIN, COPY_DELAY_MAX),
            repair_failures: RetryDelays::new(RETRY_DELAY_MIN, REPAIR_DELAY_MAX),
        }
    }

    /// A repeated request replaces the one that waits, and keeps its position. One for a copy that runs is ignored.
    pub fn request_copy(
        &mut self,
        request: LogCopyRequest,
        priority: CatchUpPriority,
        now: Instant,
    ) {
        assert_ne!(priority, CatchUpPriority::Repair, "{request:?}");
        let next_ticket = self.take_ticket();
        let entry = self.entries.entry(request.group).or_default();
        if matches!(entry.state, Some(EntryState::Running(it)) if it != CatchUpPriority::Repair) {
            return;
        }
        entry.copy = Some(RequestedCopy {
            request,
            requested_at: now,
            priority,
            ticket: entry.copy.map_or(next_ticket, |copy| copy.ticket),
        });
        self.reschedule(request.group, now);
    }

    /// Takes all replicas that are damaged now. Each is repaired again and again until it is no longer among them.
    pub fn set_damaged(&mut self, damaged: &BTreeSet<RaftGroupId>, now: Instant) {
        let known = (self.entries.iter()).filter(|(_, entry)| entry.repair_ticket.is_some());
        let known = BTreeSet::from_iter(known.map(|(group, _)| *group));
        for group in known.symmetric_difference(damaged) {
            let ticket = damaged.contains(group).then(|| self.take_ticket());
            self.entries.entry(*group).or_default().repair_ticket = ticket;
            self.reschedule(*group, now);
        }
    }

    /// The next job for which a slot is free. It runs until `finish`.
    pub fn pop(&mut self, now: Instant) -> Option<(RaftGroupId, CatchUpJob)> {
        while let Some(&(_, group)) = self.delayed.first().filter(|(at, _)| *at <= now) {
            self.reschedule(group, now);
        }
        loop {
            let first_with_slot = |priority: CatchUpPriority| {
                let (_, group) = self.ready[priority as usize].first_key_value()?;
                self.has_free_slot(priority).then_some((priority, *group))
            };
            let (priority, group) = CatchUpPriority::ALL.into_iter().find_map(first_with_slot)?;
            let entry = self.entries.get_mut(&group).expect("it is ready");
            let job = match entry.copy.take_if(|_| priority != CatchUpPriority::Repair) {
                None => CatchUpJob::Repair,
                Some(copy) if now - copy.requested_at <= REQUEST_AGE_MAX => {
                    CatchUpJob::Copy(copy.request)
                }
                Some(_) => {
                    self.reschedule(group, now);
                    continue;
                }
            };
            self.set_state(group, Some(EntryState::Running(priority)));
            return Some((group, job));
        }
    }

    /// Frees the slot of the replica's job. After a failure, it returns how long the next such job has to wait.
    pub fn finish(
        &mut self,
        group: RaftGroupId,
        has_failed: bool,
        now: Instant,
    ) -> Option<Duration> {
        let next_ticket = self.take_ticket();
        let entry = self.entries.get_mut(&group).expect("a job runs");
        let failures = match entry.state {
            Some(EntryState::Running(CatchUpPriority::Repair)) => {
                entry.repair_ticket = entry.repair_ticket.and(Some(next_ticket));
                &mut self.repair_failures
            }
            Some(EntryState::Running(_)) => &mut self.copy_failures,
            _ => panic!("no job runs for {group:?}"),
        };
        let delay = has_failed.then(|| failures.record_failure(group, now));
        if !has_failed {
            failures.forget(group);
        }
        self.set_state(group, None);
        self.reschedule(group, now);
        delay
    }

    /// When the next failed job may be repeated. Nothing else in the queue waits for a time.
    pub fn next_retry_at(&self) -> Option<Instant> {
        self.delayed.first().map(|(at, _)| *at)
    }

    pub fn is_running(&self, group: RaftGroupId) -> bool {
        let state = self.entries.get(&group).and_then(|entry| entry.state);
        matches!(state, Some(EntryState::Running(_)))
    }

    fn has_free_slot(&self, priority: CatchUpPriority) -> bool {
        let running_count = match priority {
            CatchUpPriority::Move => self.running_counts.iter().sum(),
            _ => self.running_counts[priority as usize],
        };
        running_count < self.slot_count
    }

    fn take_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Makes an entry wait for its most urgent job, unless one runs. It is removed if it has none.
    fn reschedule(&mut self, group: RaftGroupId, now: Instant) {
        if self.is_running(group) {
            return;
        }
        let entry = &self.entries[&group];
        let state = |failures: &RetryDelays, priority, ticket| {
            let retry_at = failures.next_attempt_at(group, now);
            retry_at.map_or(EntryState::Ready(priority, ticket), EntryState::Delayed)
        };
        let repair = (entry.repair_ticket)
            .map(|ticket| state(&self.repair_failures, CatchUpPriority::Repair, ticket));
        let copy = (entry.copy).map(|copy| state(&self.copy_failures, copy.priority, copy.ticket));
        let state = repair.into_iter().chain(copy).min();
        self.set_state(group, state);
        if state.is_none() {
            self.entries.remove(&group);
        }
    }

    /// Keeps the sets and the counts in step with the entries.
    fn set_state(&mut self, group: RaftGroupId, state: Option<EntryState>) {
        let entry = self
            .entries
            .get_mut(&group)
            .expect("the caller has found it");
        match std::mem::replace(&mut entry.state, state) {
            Some(EntryState::Running(priority)) => self.running_counts[priority as usize] -= 1,
            Some(EntryState::Ready(priority, ticket)) => {
                self.ready[priority as usize].remove(&ticket);
            }
            Some(EntryState::Delayed(at)) => _ = self.delayed.remove(&(at, group)),
            None => {}
        }
        match state {
            Some(EntryState::Running(priority)) => self.running_counts[priority as usize] += 1,
            Some(EntryState::Ready(priority, ticket)) => {
                self.ready[priority as usize].insert(ticket, group);
            }
            Some(EntryState::Delayed(at)) => _ = self.delayed.insert((at, group)),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::id::{BrokerId, ReplicaId};

    use super::CatchUpPriority::{Move, Refill, Returning};
    use super::*;

    /// A queue with two slots.
    struct Case {
        queue: CatchUpQueue,
        now: Instant,
    }

    impl Case {
        fn new() -> Case {
            let (queue, now) = (CatchUpQueue::new(2), Instant::now());
            Case { queue, now }
        }

        fn request(&mut self, groups: &[u64], priority: CatchUpPriority, term: u64) {
            for group in groups {
                let request = LogCopyRequest {
                    group: RaftGroupId(*group),
                    leader: ReplicaId {
                        broker_id: BrokerId(1),
                        incarnation: 1,
                    },
                    term,
                    purged_index: 9,
                };
                self.queue.request_copy(request, priority, self.now);
            }
        }

        fn damage(&mut self, groups: &[u64]) {
            let damaged = groups.iter().copied().map(RaftGroupId).collect();
            self.queue.set_damaged(&damaged, self.now);
        }

        fn finish(&mut self, group: u64, has_failed: bool) -> Option<Duration> {
            self.queue.finish(RaftGroupId(group), has_failed, self.now)
        }

        /// Starts all that can start.
        fn started(&mut self) -> Vec<String> {
            let jobs = std::iter::from_fn(|| self.queue.pop(self.now));
            let name = |(group, job): (RaftGroupId, CatchUpJob)| match job {
                CatchUpJob::Repair => format!("repair {}", group.0),
                CatchUpJob::Copy(request) => format!("copy {} in term {}", group.0, request.term),
            };
            jobs.map(name).collect()
        }
    }

    const NOTHING: [&str; 0] = [];

    #[test]
    fn the_next_copy_starts_when_a_slot_is_free_in_the_order_of_the_first_requests() {
        let mut case = Case::new();
        case.request(&[5, 1, 4, 2], Move, 1);
        assert_eq!(case.started(), ["copy 5 in term 1", "copy 1 in term 1"]);
        case.request(&[1, 2, 4, 5], Move, 2);
        assert_eq!((case.queue.entries.len(), case.started().len()), (4, 0));
        for (finished, next) in [(1, "copy 4 in term 2"), (5, "copy 2 in term 2")] {
            assert_eq!(case.finish(finished, false), None);
            assert_eq!(case.started(), [next]);
        }
        case.finish(2, false);
        case.finish(4, false);
        assert_eq!(case.started(), NOTHING);
        assert!(case.queue.entries.is_empty() && case.queue.next_retry_at().is_none());
    }

    #[test]
    fn nothing_waits_for_less_urgent_work_and_moves_wait_for_all_other() {
        let mut case = Case::new();
        case.request(&[1, 2, 3], Move, 1);
        assert_eq!(case.started().len(), 2);
        case.request(&[4, 5, 6], Refill, 1);
        assert_eq!(case.started(), ["copy 4 in term 1", "copy 5 in term 1"]);
        case.request(&[7], Returning, 1);
        case.damage(&[8]);
        assert_eq!(case.started(), ["repair 8", "copy 7 in term 1"]);
        case.damage(&[]);
        for group in [1, 2, 4] {
            case.finish(group, false);
        }
        assert_eq!(case.started(), ["copy 6 in term 1"]);
        for group in [5, 6] {
            case.finish(group, false);
            assert_eq!(case.started(), NOTHING);
        }
        case.finish(8, false);
        assert_eq!(case.started(), ["copy 3 in term 1"]);
    }

    #[test]
    fn a_failed_job_holds_no_slot_until_it_is_repeated() {
        let mut case = Case::new();
        case.damage(&[1, 2, 3]);
        assert_eq!(case.started(), ["repair 1", "repair 2"]);
        assert_eq!(case.finish(1, true), Some(RETRY_DELAY_MIN));
        assert_eq!(case.started(), ["repair 3"]);
        case.damage(&[1, 3]);
        case.finish(2, false);
        assert_eq!(case.started(), NOTHING);
        case.now += RETRY_DELAY_MIN;
        assert_eq!(case.queue.next_retry_at(), Some(case.now));
        assert_eq!(case.started(), ["repair 1"]);
        assert_eq!(case.finish(1, true), Some(2 * RETRY_DELAY_MIN));
        case.damage(&[3]);
        assert_eq!(case.queue.next_retry_at(), None);
    }

    #[test]
    fn a_damaged_replica_gets_its_copy_between_its_repairs_and_never_both_at_once() {
        let mut case = Case::new();
        case.request(&[1], Returning, 1);
        case.damage(&[1]);
        assert_eq!(case.started(), ["repair 1"]);
        case.request(&[1], Returning, 2);
        assert_eq!(case.started(), NOTHING);
        case.finish(1, true);
        assert_eq!(case.started(), ["copy 1 in term 2"]);
        case.now += REPAIR_DELAY_MAX;
        assert_eq!(case.started(), NOTHING);
        case.finish(1, true);
        assert_eq!(case.started(), ["repair 1"]);
    }

    #[test]
    fn a_copy_starts_only_while_a_leader_asks_for_it() {
        let mut case = Case::new();
        case.request(&[1, 2, 3, 4], Move, 1);
        assert_eq!(case.started().len(), 2);
        case.now += 2 * REQUEST_AGE_MAX;
        case.request(&[4], Move, 1);
        case.finish(1, true);
        assert_eq!(case.started(), ["copy 4 in term 1"]);
        case.finish(2, false);
        assert_eq!(Vec::from_iter(case.queue.entries.keys()), [&RaftGroupId(4)]);
        case.request(&[1], Move, 1);
        assert_eq!(case.started(), NOTHING);
        case.now += RETRY_DELAY_MIN;
        assert_eq!(case.started(), ["copy 1 in term 1"]);
    }
}
