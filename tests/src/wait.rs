//! Waits for a condition with a deadline, never for a fixed time.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Least time between two checks of a condition.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// The same during a measurement, and the most for costly checks. A REST request every 10 ms takes a tenth of a core.
const QUIET_INTERVAL: Duration = Duration::from_millis(200);

/// Calls `look` until it returns a value. At the deadline, panics with its last error.
pub fn wait_for<T, E: Display>(
    what: &str,
    deadline: Duration,
    look: impl FnMut() -> Result<T, E>,
) -> T {
    expect(what, || within(deadline, look))
}

/// Like `wait_for`, but looks so seldom that it does not disturb a measurement.
pub fn wait_quietly_for<T, E: Display>(
    what: &str,
    deadline: Duration,
    look: impl FnMut() -> Result<T, E>,
) -> T {
    expect(what, || quietly_within(deadline, look))
}

fn expect<T, E: Display>(what: &str, wait: impl FnOnce() -> Result<T, E>) -> T {
    let started = Instant::now();
    wait().unwrap_or_else(|seen| {
        let waited = started.elapsed().as_secs_f64();
        panic!("waited {waited:.1} s for {what}: {seen}")
    })
}

/// Calls `look` until it returns a value. At the deadline, returns its last error.
pub fn within<T, E>(deadline: Duration, look: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    poll(LOOK_INTERVAL, deadline, look)
}

/// Like `within`, but looks so seldom that it leaves the processor to the cluster.
pub fn quietly_within<T, E>(
    deadline: Duration,
    look: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    poll(QUIET_INTERVAL, deadline, look)
}

fn poll<T, E>(
    interval: Duration,
    deadline: Duration,
    mut look: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let started = Instant::now();
    loop {
        let began = Instant::now();
        let seen = look();
        let waited = started.elapsed();
        if seen.is_ok() || waited >= deadline {
            return seen;
        }
        let pause = back_off(began.elapsed(), waited).max(interval);
        std::thread::sleep(pause.min(deadline.saturating_sub(waited)));
    }
}

/// A check that starts a process or reads all metrics gets a quarter of the time. A wait grows by a fifth at most.
fn back_off(look_took: Duration, waited: Duration) -> Duration {
    (look_took * 3).min(waited / 5).min(QUIET_INTERVAL)
}

/// Turns a condition into the result that `wait_for` expects.
pub fn holds(condition: bool, otherwise: impl Display) -> Result<(), String> {
    if condition {
        Ok(())
    } else {
        Err(otherwise.to_string())
    }
}

/// Sleeps for the duration of a measurement. Never use it to give something time to happen.
pub fn measure_over(duration: Duration) {
    std::thread::sleep(duration);
}

/// Yields each item after `interval`. For a simulated slow link, not for waiting until something has happened.
pub fn paced<T>(items: impl Iterator<Item = T>, interval: Duration) -> impl Iterator<Item = T> {
    items.inspect(move |_| std::thread::sleep(interval))
}
