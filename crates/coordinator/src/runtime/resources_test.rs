//! Tests that a coordinator's work holds up neither the shard nor other coordinators. The test's thread is the shard.

use std::sync::{Arc, mpsc};
use std::thread::{self, ThreadId};
use std::time::Duration;

use bytes::Bytes;
use chronik_service::memory::{MIB, MemoryPool};
use chronik_service::shards::ShardRuntimes;
use chronik_types::offset::Offset;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::batch::{self, CoordinatorRecord};
use super::{
    ClockReading, CoordinatorClock, CoordinatorError, CoordinatorHandle, CoordinatorOptions,
    CoordinatorResources, CoordinatorStateMachine, CoordinatorStep, MonotonicTime, StepCost,
};
use crate::testing::memory_log::MemoryLog;
use crate::testing::resources;
use crate::testing::wait::{until, within};

const PATIENT: Duration = Duration::from_secs(30);

type Calls = Arc<Mutex<Vec<(&'static str, ThreadId)>>>;

/// A state that notes which thread calls it.
struct Witness {
    calls: Calls,
    is_due: bool,
}

impl Witness {
    fn note(&self, call: &'static str) {
        self.calls.lock().push((call, thread::current().id()));
    }
}

impl CoordinatorStateMachine for Witness {
    fn replay(&mut self, _: &CoordinatorRecord, _: Offset) {
        self.note("replay");
    }

    fn on_loaded(&mut self, _: ClockReading) {
        self.note("loaded");
    }

    fn next_deadline(&self, now: ClockReading) -> Option<MonotonicTime> {
        self.is_due.then_some(now.monotonic)
    }

    fn handle_deadlines(&mut self, _: &mut CoordinatorStep<'_>) {
        self.is_due = false;
        self.note("timers");
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.note("drop");
    }
}

/// Starts a coordinator that is elected at once.
fn start(
    log: &MemoryLog,
    resources: &CoordinatorResources,
    calls: &Calls,
    write_timeout: Duration,
) -> CoordinatorHandle<Witness> {
    let options = CoordinatorOptions {
        clock: CoordinatorClock::start(),
        resources: resources.clone(),
        write_timeout,
        waiting_max_bytes: MIB,
    };
    let calls = calls.clone();
    let new = move || Witness {
        calls: calls.clone(),
        is_due: true,
    };
    log.lead(1);
    let (coordinator, task) =
        CoordinatorHandle::new_with_task(options, log.clone(), new, CancellationToken::new());
    coordinator.spawn(&TaskTracker::new(), task);
    coordinator
}

async fn until_leading(coordinator: &CoordinatorHandle<Witness>) {
    until("it leads", || coordinator.check_leading().is_ok()).await;
}

/// A log that takes so many reads.
fn log_of(read_count: usize) -> MemoryLog {
    let record = CoordinatorRecord {
        key: Bytes::from(vec![0; MIB * 3 / 4]),
        value: None,
    };
    let (log, batch) = (MemoryLog::new(), batch::encode(&[record], 0));
    for _ in 0..read_count {
        log.push(batch.clone(), 0);
    }
    log
}

fn count(calls: &Calls, name: &str) -> usize {
    calls
        .lock()
        .iter()
        .filter(|(call, _)| *call == name)
        .count()
}

#[tokio::test]
async fn the_shard_runs_only_light_steps() {
    let (log, calls) = (log_of(1), Calls::default());
    let coordinator = start(&log, &resources(), &calls, PATIENT);
    until("the timers have run", || count(&calls, "timers") > 0).await;
    within(coordinator.run(StepCost::Heavy, |state, _| state.note("step")))
        .await
        .unwrap();
    within(coordinator.read(|state| state.note("read")))
        .await
        .unwrap();
    let is_on_shard = async |cost| {
        let ran_on = coordinator.run(cost, |_, _| thread::current().id());
        within(ran_on).await == Ok(thread::current().id())
    };
    assert!(!is_on_shard(StepCost::light_if(|_| false)).await);
    // A thread that is awake takes light steps too.
    within(async { while !is_on_shard(StepCost::light_if(|_| true)).await {} }).await;
    log.follow();
    until("the state is dropped", || count(&calls, "drop") > 0).await;
    let (names, threads): (Vec<_>, Vec<_>) = calls.lock().iter().copied().unzip();
    assert_eq!(
        names,
        ["replay", "loaded", "timers", "step", "read", "drop"]
    );
    assert!(!threads.contains(&thread::current().id()));
}

#[tokio::test]
async fn a_light_step_needs_no_turn_of_the_task_and_passes_no_request() {
    let calls = Calls::default();
    let coordinator = start(&MemoryLog::new(), &resources(), &calls, PATIENT);
    until("the timers have run", || count(&calls, "timers") > 0).await;
    let response_at_once = || coordinator.run(StepCost::Light, |_, _| ()).now_or_never();
    until("the task is idle", || response_at_once() == Some(Ok(()))).await;

    // A request keeps its place even if its caller has stopped waiting.
    let heavy = coordinator.run(StepCost::Heavy, |state, _| state.note("heavy"));
    let _ = heavy.now_or_never();
    let light = coordinator.run(StepCost::Light, |state, _| state.note("light"));
    assert_eq!(within(light).await, Ok(()));
    let names = Vec::from_iter(calls.lock().iter().map(|(name, _)| *name));
    assert_eq!(names, ["loaded", "timers", "heavy", "light"]);

    // The task would sleep for longer than this test waits.
    until("the task is idle", || response_at_once() == Some(Ok(()))).await;
    let make_due = coordinator.run(StepCost::Light, |state, _| state.is_due = true);
    assert_eq!(within(make_due).await, Ok(()));
    until("the timers run again", || count(&calls, "timers") > 1).await;
}

#[tokio::test]
async fn a_load_that_is_cut_off_is_not_dropped_on_the_shard() {
    let (log, calls, pool) = (log_of(1), Calls::default(), MemoryPool::new(MIB));
    log.hold_reads();
    start(
        &log,
        &CoordinatorResources::new(ShardRuntimes::default(), pool.clone()),
        &calls,
        PATIENT,
    );
    until("the load has begun", || pool.used_bytes() > 0).await;
    log.follow();
    until("the state is dropped", || count(&calls, "drop") > 0).await;
    assert_ne!(calls.lock()[0].1, thread::current().id());
}

#[tokio::test]
async fn a_slow_step_delays_only_its_coordinator_and_what_gave_up_behind_it_never_runs() {
    let (resources, calls) = (resources(), Calls::default());
    let slow = start(
        &MemoryLog::new(),
        &resources,
        &calls,
        Duration::from_secs(1),
    );
    until_leading(&slow).await;
    // On a busy machine, the step may not begin in time.
    let stick = async {
        loop {
            let (release, released) = mpsc::channel::<()>();
            let stuck = slow.run(StepCost::Heavy, move |_, _| released.recv().unwrap_err());
            if stuck.await == Err(CoordinatorError::Unknown) {
                break release;
            }
        }
    };
    let release = within(stick).await;

    let other = start(&log_of(1), &resources, &calls, PATIENT);
    until_leading(&other).await;
    assert_eq!(within(other.run(StepCost::Heavy, |_, _| ())).await, Ok(()));
    let behind = slow.run(StepCost::Heavy, |state, _| state.note("late"));
    assert_eq!(within(behind).await, Err(CoordinatorError::Unavailable));

    drop(release);
    within(async { while slow.read(|_| ()).await.is_err() {} }).await;
    assert_eq!(count(&calls, "late"), 0);
}

#[tokio::test]
async fn loads_wait_for_their_pool_and_a_short_one_passes_a_long_one() {
    let pool = MemoryPool::new(MIB);
    let (resources, calls) = (
        CoordinatorResources::new(ShardRuntimes::default(), pool.clone()),
        Calls::default(),
    );
    let (long_log, short_log) = (log_of(20), log_of(1));
    long_log.hold_reads();
    let long = start(&long_log, &resources, &calls, PATIENT);
    until("the first read is counted", || pool.used_bytes() == MIB).await;
    let short = start(&short_log, &resources, &calls, PATIENT);
    until("the second load waits", || pool.has_waiters()).await;
    assert_eq!(short.check_leading(), Err(CoordinatorError::Loading));

    long_log.release_reads();
    until_leading(&short).await;
    until_leading(&long).await;
    let first_loaded = calls.lock().iter().position(|(call, _)| *call == "loaded");
    assert_eq!((first_loaded, count(&calls, "replay")), (Some(2), 21));
    assert_eq!(pool.used_bytes(), 0);
}
