//! Polls a part of a task only after that part was woken. A task polls all its parts at each wake-up, and many of them
//! take a lock just to find that nothing has changed.
//!
//! Invariant: no wake-up is lost, also if the part moves to another task.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::Stream;
use parking_lot::Mutex;

/// A future or stream that is polled at first, after it was ready, and after its own wake-ups.
pub struct WakeFiltered<T> {
    inner: T,
    signal: Arc<WakeSignal>,
    /// Wakes `signal`.
    own_waker: Waker,
    /// A copy of the one in `signal`, which can be compared without the lock.
    task_waker: Waker,
}

struct WakeSignal {
    is_due: AtomicBool,
    task_waker: Mutex<Waker>,
}

impl<T: Unpin> WakeFiltered<T> {
    pub fn new(inner: T) -> Self {
        let signal = Arc::new(WakeSignal {
            is_due: AtomicBool::new(true),
            task_waker: Mutex::new(Waker::noop().clone()),
        });
        WakeFiltered {
            inner,
            own_waker: signal.clone().into(),
            signal,
            task_waker: Waker::noop().clone(),
        }
    }

    fn poll_if_due<R>(
        &mut self,
        context: &Context<'_>,
        poll: impl FnOnce(Pin<&mut T>, &mut Context<'_>) -> Poll<R>,
    ) -> Poll<R> {
        // A wake-up that still finds the former task has set the flag before it took the lock.
        if !self.task_waker.will_wake(context.waker()) {
            self.task_waker = context.waker().clone();
            *self.signal.task_waker.lock() = self.task_waker.clone();
        }
        if !self.signal.is_due.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        let polled = poll(
            Pin::new(&mut self.inner),
            &mut Context::from_waker(&self.own_waker),
        );
        if polled.is_ready() {
            self.signal.is_due.swap(true, Ordering::AcqRel);
        }
        polled
    }
}

impl<F: Future + Unpin> Future for WakeFiltered<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.get_mut().poll_if_due(context, F::poll)
    }
}

impl<S: Stream + Unpin> Stream for WakeFiltered<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        self.get_mut().poll_if_due(context, S::poll_next)
    }
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_due.swap(true, Ordering::AcqRel);
        self.task_waker.lock().wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::{FutureExt, StreamExt, stream};
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[test]
    fn a_stream_is_polled_only_after_an_item_or_its_own_wake_up() {
        let ((sender, mut receiver), poll_count) = (mpsc::channel(2), Cell::new(0));
        let mut filtered = WakeFiltered::new(stream::poll_fn(|context| {
            poll_count.set(poll_count.get() + 1);
            receiver.poll_recv(context)
        }));
        let mut next = || (filtered.next().now_or_never().flatten(), poll_count.get());
        assert_eq!([next(), next()], [(None, 1), (None, 1)]);
        sender.try_send('a').unwrap();
        sender.try_send('b').unwrap();
        assert_eq!(
            [next(), next(), next(), next()],
            [(Some('a'), 2), (Some('b'), 3), (None, 4), (None, 4)]
        );
    }

    #[tokio::test]
    async fn a_future_that_has_moved_wakes_its_new_task() {
        let (sender, receiver) = oneshot::channel();
        let mut filtered = WakeFiltered::new(receiver);
        assert!(futures::poll!(&mut filtered).is_pending());
        let moved = tokio::spawn(filtered);
        tokio::task::yield_now().await;
        sender.send(7).unwrap();
        assert_eq!(moved.await.unwrap(), Ok(7));
    }
}
