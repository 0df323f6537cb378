//! Waits for conditions in tests of the broker.
//!
//! Invariant: a condition that is not met in time fails the test with a message that names it.

use std::time::Duration;

use tokio::time::{sleep, timeout};

/// Longer than anything takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(40);
/// Time between two checks.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// Calls `look` until it returns a value.
pub async fn wait_for<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            sleep(LOOK_INTERVAL).await;
        }
    };
    let found = timeout(LIMIT, found).await;
    found.unwrap_or_else(|_| panic!("not in time: {what}"))
}

/// Waits until the condition holds.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, async || holds().then_some(())).await;
}

/// The future's result, within the limit.
pub async fn within<T>(future: impl Future<Output = T>) -> T {
    timeout(LIMIT, future).await.expect("in time")
}

/// Checks that the condition holds for all of `time`. For events that must not happen.
pub async fn stays(what: &str, time: Duration, holds: impl Fn() -> bool) {
    let ended = timeout(time, until(what, || !holds())).await;
    assert!(ended.is_err() && holds(), "no longer true: {what}");
}
