//! Runs futures that compute a lot between their waits on blocking threads, so that the workers keep serving.
//!
//! Invariant: a future has a thread only while it is polled. Its timers, sockets and tasks stay with the runtime, and
//! dropping it cancels it as usual.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::{Notify, Semaphore};
use tracing::Instrument;

use chronik_telemetry::trace::{current, within};

pub type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A bounded number of threads, which futures get in turn. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Lane {
    threads: Arc<Semaphore>,
    thread_count: u16,
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl Lane {
    pub fn new(thread_count: u16) -> Self {
        Self {
            threads: Arc::new(Semaphore::new(thread_count.into())),
            thread_count,
        }
    }

    /// Polls `work` in this lane whenever `is_heavy`, and otherwise on the caller's thread. `work` must not use the
    /// same lane itself: it would be given a turn that it needs another turn to take.
    pub async fn run<T: Send + 'static>(&self, is_heavy: impl Fn() -> bool, work: Work<T>) -> T {
        let mut work = Box::pin(within(current(), work.in_current_span()));
        let woken = Arc::new(Woken::default());
        loop {
            let waker = Waker::from(woken.clone());
            let poll = move || (work.as_mut().poll(&mut Context::from_waker(&waker)), work);
            let polled = if is_heavy() {
                self.in_turn(poll).await
            } else {
                poll()
            };
            match polled {
                (Poll::Ready(output), _) => return output,
                (Poll::Pending, unfinished) => work = unfinished,
            }
            woken.0.notified().await;
        }
    }

    /// Waits for the polls in progress, and starts no more. A timer panics if it is polled after its runtime's end.
    pub async fn close(&self) {
        let _all = self.threads.acquire_many(self.thread_count.into()).await;
        self.threads.close();
    }

    async fn in_turn<T: Send + 'static>(&self, poll: impl FnOnce() -> T + Send + 'static) -> T {
        if let Ok(turn) = self.threads.clone().acquire_owned().await {
            let polled = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                poll()
            });
            match polled.await {
                Ok(polled) => return polled,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => {}
            }
        }
        // The process is stopping.
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn only_heavy_work_leaves_the_worker() {
        for is_heavy in [false, true] {
            let work = Box::pin(async {
                tokio::task::yield_now().await;
                thread::current().id()
            });
            let ran_on = Lane::new(1).run(|| is_heavy, work).await;
            assert_eq!(ran_on != thread::current().id(), is_heavy);
        }
    }

    #[tokio::test]
    async fn work_that_waits_takes_no_thread() {
        let (lane, (sender, receiver)) = (Lane::new(1), oneshot::channel());
        let sends = lane.run(|| true, Box::pin(async { sender.send(7) }));
        assert_eq!(
            tokio::join!(lane.run(|| true, Box::pin(receiver)), sends),
            (Ok(7), Ok(()))
        );
    }

    #[tokio::test]
    async fn work_ends_with_its_caller() {
        let (lane, (started, has_started), (held, ended)) =
            (Lane::new(1), oneshot::channel(), oneshot::channel::<()>());
        let work = Box::pin(async {
            let _held = (held, started.send(()));
            std::future::pending::<()>().await;
        });
        tokio::select! {
            () = lane.run(|| true, work) => {}
            _ = has_started => {}
        }
        lane.close().await;
        assert!(ended.await.is_err());
    }
}
