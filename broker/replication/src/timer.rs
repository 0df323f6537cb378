//! A timer for code that is polled. It allocates nothing until it is first set, and is cheap to set again.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::time::{Instant, Sleep, sleep_until};

#[derive(Default)]
pub struct LazyTimer {
    sleep: Option<Pin<Box<Sleep>>>,
    is_set: bool,
}

impl LazyTimer {
    /// Sets the timer to `deadline` unless it is set. It is no longer set once it has been ready.
    pub fn poll(
        &mut self,
        context: &mut Context<'_>,
        deadline: impl FnOnce() -> Instant,
    ) -> Poll<()> {
        let sleep = match &mut self.sleep {
            Some(sleep) if self.is_set => sleep,
            Some(sleep) => {
                sleep.as_mut().reset(deadline());
                sleep
            }
            none @ None => none.insert(Box::pin(sleep_until(deadline()))),
        };
        self.is_set = true;
        ready!(sleep.as_mut().poll(context));
        *self = LazyTimer::default();
        Poll::Ready(())
    }

    /// Unsets the timer, which may still wake its task once. It stays in the runtime's wheel, where a later deadline is
    /// one atomic operation. A new entry there takes a lock to add it, and another to remove it.
    pub fn clear(&mut self) {
        self.is_set = false;
    }

    /// The output of `future`, or `None` at `deadline`.
    pub async fn timeout_at<T>(
        &mut self,
        deadline: Instant,
        mut future: Pin<&mut impl Future<Output = T>>,
    ) -> Option<T> {
        self.clear();
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => self.poll(context, || deadline).map(|()| None),
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;
    use std::task::Waker;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn only_the_last_deadline_counts() {
        let mut timer = LazyTimer::default();
        for (cleared_ms, last_ms) in [(2, 10), (3_600_000, 2)] {
            let [cleared, last] =
                [cleared_ms, last_ms].map(|ms| Instant::now() + Duration::from_millis(ms));
            let waker = &mut Context::from_waker(Waker::noop());
            // On a slow machine, the first deadline may have passed.
            let _ = timer.poll(waker, || cleared);
            assert_eq!(timer.timeout_at(last, pin!(pending::<()>())).await, None);
            assert!(Instant::now() >= last);
        }
    }
}
