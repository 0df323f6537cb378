//! Tests of a share partition's window: examples, and random requests that are checked for each offset.

use std::ops::Range;
use std::time::Duration;

use chronik_coordinator::consumer_group::GroupConfig;
use chronik_coordinator::consumer_group::config::ShareDeliveryRules;
use chronik_proto::v1;
use chronik_proto::v1::DeadLetterCause::{Exhausted, Rejected};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::ShareError;
use super::window::AcknowledgeType::{Finish, Reject, Release, Renew};
use super::window::{
    AcknowledgeType, AcquiredOffsets, DeliveryWindow, LockHolder, LogBatch, RecordDemand,
};

struct Queue {
    window: DeliveryWindow,
    log: Vec<LogBatch>,
    rules: ShareDeliveryRules,
    now: Instant,
    /// Of another partition, in the same response.
    has_other_records: bool,
}

fn holder(member: &str) -> LockHolder {
    LockHolder {
        member: member.into(),
        session: 0,
    }
}

impl Queue {
    /// Ten batches of ten records.
    fn new() -> Queue {
        let batch = |n: i64| LogBatch {
            offsets: n * 10..n * 10 + 10,
            is_skipped: false,
            timestamp: 0,
        };
        Queue {
            window: DeliveryWindow::new(0, &[], Instant::now()),
            log: (0..10).map(batch).collect(),
            rules: GroupConfig::default().share_rules(&Default::default()),
            now: Instant::now(),
            has_other_records: false,
        }
    }

    fn acquire(&mut self, member: &str, records_max: i64, is_strict: bool) -> Vec<AcquiredOffsets> {
        let Some(from) = self.window.next_available(&self.rules) else {
            return Vec::new();
        };
        let demand = RecordDemand {
            records_max,
            is_strict,
            has_records: self.has_other_records,
        };
        self.window.acquire(
            (from, &self.log),
            demand,
            &holder(member),
            (self.now, &self.rules),
        )
    }

    /// As `first..end xdeliveries`.
    fn fetch(&mut self, member: &str, records_max: i64) -> String {
        let show = |one: &AcquiredOffsets| format!("{:?} x{}", one.offsets, one.delivery_count);
        self.acquire(member, records_max, false)
            .iter()
            .map(show)
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn say(
        &mut self,
        member: &str,
        offsets: Range<i64>,
        what: AcknowledgeType,
    ) -> Result<(), ShareError> {
        self.window
            .acknowledge(member, &[(offsets, what)], (self.now, &self.rules))
    }

    fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.window
            .release_locks_if((self.now, &self.rules), |_, until| until <= self.now);
    }

    fn start(&self) -> i64 {
        self.window
            .progress((self.now, &self.rules))
            .start_offset
            .unwrap()
    }

    fn reload(&mut self) {
        let progress = self.window.progress((self.now, &self.rules));
        self.window = DeliveryWindow::new(self.start(), &progress.ranges, self.now);
        self.window.release_lost_locks((self.now, &self.rules));
    }
}

#[test]
fn members_get_whole_batches_unless_they_are_strict() {
    let mut queue = Queue::new();
    assert_eq!(queue.fetch("a", 15), "0..20 x1");
    assert_eq!(queue.acquire("b", 3, true)[0].offsets, 20..23);
    assert_eq!(queue.fetch("c", 1), "23..30 x1");
}

#[test]
fn a_last_delivery_is_alone_in_its_response_and_the_last_also_after_a_failover() {
    let mut queue = Queue::new();
    (
        queue.rules.delivery_count_limit,
        queue.rules.has_dead_letters,
    ) = (2, true);
    assert_eq!(queue.fetch("a", 10), "0..10 x1");
    queue.reload();
    queue.has_other_records = true;
    assert_eq!(queue.fetch("a", 10), "");
    queue.has_other_records = false;
    assert_eq!(queue.fetch("a", 10), "0..1 x2");
    queue.reload();
    assert_eq!(queue.fetch("a", 10), "1..2 x2");
    let dead = queue.window.dead_records(9);
    assert_eq!(
        (dead.len(), &dead[0].offsets, dead[0].delivery_count),
        (1, &(0..1), 2)
    );
}

#[test]
fn the_start_moves_over_finished_records_and_released_ones_come_first() {
    let mut queue = Queue::new();
    queue.fetch("a", 20);
    queue.say("a", 5..20, Finish).unwrap();
    queue.say("a", 2..5, Release).unwrap();
    assert_eq!(queue.fetch("b", 5), "2..5 x2, 20..30 x1");
    queue.say("a", 0..2, Finish).unwrap();
    assert_eq!(queue.start(), 2);
    queue.say("b", 2..5, Finish).unwrap();
    assert_eq!(queue.start(), 20);
}

#[test]
fn only_the_holder_of_a_lock_acknowledges_and_a_refusal_changes_nothing() {
    let mut queue = Queue::new();
    queue.fetch("a", 10);
    queue.fetch("b", 10);
    assert!(matches!(
        queue.say("a", 0..11, Finish),
        Err(ShareError::NotAcquired(10))
    ));
    assert!(matches!(
        queue.say("b", 10..21, Finish),
        Err(ShareError::NotAcquired(20))
    ));
    queue.wait(29);
    queue.say("b", 10..20, Renew).unwrap();
    queue.wait(1);
    assert!(matches!(
        queue.say("a", 0..10, Finish),
        Err(ShareError::NotAcquired(0))
    ));
    assert_eq!(queue.fetch("c", 11), "0..10 x2, 20..30 x1");
    queue.rules.may_renew = false;
    assert!(matches!(
        queue.say("b", 10..20, Renew),
        Err(ShareError::InvalidAcknowledgement(_))
    ));
}

#[test]
fn records_that_keep_coming_back_come_in_smaller_parts_and_are_given_up() {
    let mut queue = Queue::new();
    let mut deliveries = Vec::new();
    while queue.start() == 0 {
        deliveries.push(queue.fetch("a", 10));
        queue.wait(30);
    }
    assert_eq!(
        deliveries,
        ["0..10 x1", "0..10 x2", "0..10 x3", "0..5 x4", "0..1 x5"]
    );
    assert_eq!((queue.start(), queue.window.take_given_up_count()), (1, 1));
}

#[test]
fn an_unfinished_record_limits_how_far_the_group_gets() {
    let mut queue = Queue::new();
    queue.rules.record_locks_max = 25;
    assert_eq!(queue.fetch("a", 100), "0..30 x1");
    queue.say("a", 1..30, Finish).unwrap();
    assert_eq!(queue.fetch("a", 100), "");
    queue.say("a", 0..1, Finish).unwrap();
    assert_eq!(queue.fetch("a", 100), "30..60 x1");
}

#[test]
fn gaps_markers_and_deleted_records_need_no_acknowledgement() {
    let mut queue = Queue::new();
    queue.log.drain(2..4);
    queue.log[2].is_skipped = true;
    assert!(queue.window.skip_to(15));
    assert_eq!(queue.fetch("a", 10), "15..20 x1, 50..60 x1");
    queue.say("a", 15..20, Finish).unwrap();
    assert_eq!(queue.start(), 50);
}

#[test]
fn a_new_leader_has_the_delivery_counts_and_no_locks() {
    let mut queue = Queue::new();
    queue.fetch("a", 20);
    queue.say("a", 5..15, Finish).unwrap();
    let unsent = queue.acquire("b", 10, true);
    queue.window.undo_acquire(&holder("b"), &unsent);
    queue.reload();
    assert_eq!(queue.fetch("b", 20), "0..5 x2, 15..20 x2, 20..30 x1");
}

/// What the members have seen of one offset.
#[derive(Clone, Default)]
struct Seen {
    lock: Option<(&'static str, Instant)>,
    delivery_count: u32,
    is_finished: bool,
}

fn simulate(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut queue = Queue::new();
    queue.rules.record_locks_max = random.random_range(1..60);
    queue
        .log
        .retain(|batch| batch.offsets.start == 90 || random.random_bool(0.9));
    queue
        .log
        .iter_mut()
        .for_each(|batch| batch.is_skipped = random.random_bool(0.2));
    let is_data = |at| {
        queue
            .log
            .iter()
            .any(|batch| !batch.is_skipped && batch.offsets.contains(&at))
    };
    let mut seen: Vec<Seen> = (0..100)
        .map(|at| Seen {
            is_finished: !is_data(at),
            ..Seen::default()
        })
        .collect();
    for _ in 0..20_000 {
        let member = ["a", "b"][random.random_range(0..2)];
        let first = random.random_range(queue.start()..100);
        let offsets = first..100.min(first + random.random_range(1..6));
        match random.random_range(0..100) {
            0..20 => {
                for one in queue.acquire(member, random.random_range(1..25), random.random()) {
                    for seen in &mut seen[one.offsets.start as usize..one.offsets.end as usize] {
                        assert!(
                            !seen.is_finished && seen.lock.is_none(),
                            "seed {seed}: {one:?}"
                        );
                        assert_eq!(one.delivery_count, seen.delivery_count + 1, "seed {seed}");
                        (seen.lock, seen.delivery_count) =
                            (Some((member, queue.now)), one.delivery_count);
                    }
                }
            }
            20 => {
                queue.reload();
                for seen in &mut seen {
                    if seen.lock.take().is_some() {
                        seen.is_finished = seen.delivery_count >= 5;
                    }
                }
            }
            21..24 => {
                queue.wait(10);
                for seen in &mut seen {
                    if seen
                        .lock
                        .take_if(|(_, since)| *since + queue.rules.lock_duration <= queue.now)
                        .is_some()
                    {
                        seen.is_finished = seen.delivery_count >= 5;
                    }
                }
            }
            _ => {
                let what = if random.random_bool(0.8) {
                    Finish
                } else {
                    Release
                };
                let seen = &mut seen[offsets.start as usize..offsets.end as usize];
                let is_own = seen
                    .iter()
                    .all(|seen| seen.lock.is_some_and(|(holder, _)| holder == member));
                assert_eq!(
                    queue.say(member, offsets, what).is_ok(),
                    is_own,
                    "seed {seed}"
                );
                for seen in seen.iter_mut().filter(|_| is_own) {
                    (seen.lock, seen.is_finished) =
                        (None, what == Finish || seen.delivery_count >= 5);
                }
            }
        }
        assert!(
            seen[..queue.start() as usize]
                .iter()
                .all(|seen| seen.is_finished),
            "seed {seed}"
        );
        if queue.start() == 100 {
            return;
        }
    }
    panic!("seed {seed}: stuck at {:?}", queue.window);
}

#[test]
fn no_record_is_lost_locked_twice_or_delivered_after_it_was_finished() {
    (0..100).for_each(simulate);
}

#[test]
fn the_pause_before_a_redelivery_doubles_up_to_its_limit() {
    let mut queue = Queue::new();
    queue.log.truncate(1);
    queue.rules.delivery_count_limit = 25;
    (queue.rules.backoff, queue.rules.backoff_max) =
        (Duration::from_secs(2), Duration::from_secs(6));
    queue.fetch("a", 10);
    for (pause, delivery) in [(2, "0..10 x2"), (4, "0..10 x3"), (6, "0..10 x4")] {
        queue.say("a", 0..10, Release).unwrap();
        queue.wait(pause - 1);
        assert_eq!(queue.fetch("a", 10), "");
        queue.wait(1);
        assert_eq!(queue.fetch("a", 10), delivery);
    }
}

#[test]
fn a_new_leader_shortens_no_pause_and_paused_records_hold_up_no_others() {
    let mut queue = Queue::new();
    queue.rules.backoff = Duration::from_secs(10);
    queue.fetch("a", 20);
    queue.say("a", 0..10, Release).unwrap();
    queue.wait(4);
    // The locks of 10..20 end with the leader.
    queue.reload();
    queue.wait(5);
    assert_eq!(queue.fetch("b", 10), "20..30 x1");
    queue.wait(1);
    assert_eq!(queue.fetch("b", 20), "0..10 x2, 30..40 x1");
    queue.wait(4);
    assert_eq!(queue.fetch("b", 10), "10..20 x2");
}

#[test]
fn dead_records_outlast_leaders_and_retention_and_hold_the_group_back() {
    let mut queue = Queue::new();
    (queue.rules.has_dead_letters, queue.rules.record_locks_max) = (true, 20);
    queue.rules.delivery_count_limit = 2;
    queue.fetch("a", 20);
    for (offsets, what) in [(0..2, Reject), (2..3, Release), (3..20, Finish)] {
        queue.say("a", offsets, what).unwrap();
    }
    assert_eq!(queue.fetch("a", 10), "2..3 x2");
    queue.wait(30);
    queue.reload();
    assert!(!queue.window.skip_to(10));
    assert_eq!((queue.fetch("a", 10).as_str(), queue.start()), ("", 0));
    let dead = queue.window.dead_records(100);
    let shown = Vec::from_iter(
        dead.iter()
            .map(|one| (one.offsets.clone(), one.delivery_count, one.cause)),
    );
    assert_eq!(shown, [(0..2, 1, Rejected), (2..3, 2, Exhausted)]);
    assert_eq!(queue.window.dead_records(1)[0].offsets, 0..1);

    queue.window.finish_dead_records(&dead, 1);
    assert_eq!(
        (queue.start(), queue.window.has_paused_or_dead()),
        (1, true)
    );
    queue.window.finish_dead_records(&dead, i64::MAX);
    assert_eq!((queue.start(), queue.window.take_given_up_count()), (20, 1));
    assert_eq!(queue.fetch("a", 10), "20..30 x1");
}

/// Begins with any stored state, and changes the group's rules on the way. The model above has neither.
fn drain_from_any_state(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut queue = Queue::new();
    let range = |_| v1::ShareRange {
        offset_count: random.random_range(0..10),
        is_finished: random.random_bool(0.3),
        delivery_count: [0, 1, 7, u32::MAX][random.random_range(0..4)],
        dead_letter: random.random_range(-1..4),
        pause_ms: random.random_range(0..2) * 5_000,
    };
    let ranges = Vec::from_iter((0..8).map(range));
    queue.window = DeliveryWindow::new(0, &ranges, queue.now);
    let (mut dead, mut start) = (Vec::new(), 0);
    for _ in 0..20_000 {
        let member = ["a", "b"][random.random_range(0..2)];
        let first = random.random_range(start - 2..100.min(start + 30));
        match random.random_range(0..100) {
            0..20 => {
                let acquired = queue.acquire(member, random.random_range(1..25), random.random());
                if random.random_bool(0.2) {
                    queue.window.undo_acquire(&holder(member), &acquired);
                }
            }
            20..25 => queue.wait(10),
            // Requests come between the search for dead records and the commit of their letters.
            25..30 if dead.is_empty() => {
                dead = queue.window.dead_records(random.random_range(1..20))
            }
            25..30 => queue
                .window
                .finish_dead_records(&std::mem::take(&mut dead), first + 10),
            30 => _ = queue.window.skip_to(first),
            31 => {
                queue.reload();
                dead.clear();
            }
            32..35 => {
                queue.rules.has_dead_letters = random.random();
                queue.rules.delivery_count_limit = random.random_range(2..6);
                queue.rules.record_locks_max = random.random_range(1..60);
                queue.rules.backoff = Duration::from_secs(random.random_range(0..2));
            }
            _ => {
                let what = [Finish, Reject, Release, Renew][random.random_range(0..4)];
                // The member may not hold these records.
                let _ = queue.say(member, first..first + random.random_range(1..4), what);
            }
        }
        assert!(queue.start() >= start, "seed {seed}");
        start = queue.start();
        if start == 100 {
            return;
        }
    }
    panic!("seed {seed}: stuck at {:?}", queue.window);
}

#[test]
fn no_stored_state_fails_an_assertion_or_holds_the_group_back() {
    (0..100).for_each(drain_from_any_state);
}
