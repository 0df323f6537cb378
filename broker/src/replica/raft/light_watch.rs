//! A watch channel for few receivers. A Raft instance has some twenty channels, and sends on many for each entry.
//! Tokio's channel locks eight lists of waiters for each value; this one has a single list.
//!
//! Invariant: no wake is lost. A receiver reads the version and registers its waker under the lock of the list, and a
//! sender takes that lock after it has raised the version.
//!
//! A waker stays registered until the next value or the end of its receiver. So a task that selects in a loop registers
//! once, and one that has stopped waiting may be woken once more.

use std::future::poll_fn;
use std::mem::take;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::task::coop::cooperative;

pub struct LightWatch;

pub struct Sender<T>(Arc<Shared<T>>);

pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    id: u64,
    /// The last version that it has seen.
    seen: u64,
}

/// Blocks senders while it lives.
pub struct Ref<'a, T>(RwLockReadGuard<'a, T>);

struct Shared<T> {
    /// Raised only while `value` is locked for writing.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    next_id: AtomicU64,
    /// At most one waker for each receiver, with its id. None is woken or dropped under the lock.
    waiting: Mutex<Vec<(u64, Waker)>>,
    value: RwLock<T>,
}

impl Watch for LightWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Self::Sender<T>, Self::Receiver<T>) {
        let shared = Arc::new(Shared {
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            next_id: AtomicU64::new(0),
            waiting: Mutex::new(Vec::new()),
            value: RwLock::new(init),
        });
        let receiver = Receiver::new(&shared, 0);
        (Sender(shared), receiver)
    }
}

impl<T> Shared<T> {
    fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    fn wake_all(&self) {
        let mut woken = {
            let mut waiting = self.waiting.lock();
            if waiting.is_empty() {
                return;
            }
            take(&mut *waiting)
        };
        for (_, waker) in woken.drain(..) {
            waker.wake();
        }
        // The list gets its memory back, so that the next wait allocates nothing.
        let mut waiting = self.waiting.lock();
        if waiting.is_empty() {
            *waiting = woken;
        }
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<LightWatch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::SeqCst) == 0 {
            return Err(SendError(value));
        }
        // The old value is dropped outside of the lock.
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, Ordering::SeqCst);
        drop(value);
        self.0.wake_all();
        true
    }

    fn borrow_watched(&self) -> <LightWatch as Watch>::Ref<'_, T> {
        Ref(self.0.value.read())
    }

    fn subscribe(&self) -> <LightWatch as Watch>::Receiver<T> {
        Receiver::new(&self.0, self.0.version())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::SeqCst);
        Sender(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.wake_all();
        }
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::SeqCst);
        Receiver {
            shared: shared.clone(),
            id: shared.next_id.fetch_add(1, Ordering::Relaxed),
            seen,
        }
    }

    fn poll_changed(&mut self, context: &Context<'_>) -> Poll<Result<(), RecvError>> {
        let mut waiting = self.shared.waiting.lock();
        // Read before the version, so that the last value is reported before the end.
        let is_closed = self.shared.senders.load(Ordering::SeqCst) == 0;
        let version = self.shared.version();
        if version != self.seen {
            self.seen = version;
            return Poll::Ready(Ok(()));
        }
        if is_closed {
            return Poll::Ready(Err(RecvError(())));
        }
        let waker = context.waker();
        match waiting.iter().position(|(id, _)| *id == self.id) {
            Some(place) if waiting[place].1.will_wake(waker) => {}
            Some(place) => {
                let replaced = std::mem::replace(&mut waiting[place].1, waker.clone());
                drop(waiting);
                drop(replaced);
            }
            None => waiting.push((self.id, waker.clone())),
        }
        Poll::Pending
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<LightWatch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        // As with Tokio's channels, a task that always finds a new value still yields to the others.
        cooperative(poll_fn(move |context| self.poll_changed(context)))
    }

    fn borrow_watched(&self) -> <LightWatch as Watch>::Ref<'_, T> {
        Ref(self.shared.value.read())
    }

    fn borrow_and_update(&mut self) -> <LightWatch as Watch>::Ref<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version();
        Ref(value)
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Receiver::new(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::SeqCst);
        let mut waiting = self.shared.waiting.lock();
        let place = waiting.iter().position(|(id, _)| *id == self.id);
        let removed = place.map(|place| waiting.remove(place));
        drop(waiting);
        drop(removed);
    }
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;
    use crate::replica::raft::runtime::Runtime;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[tokio::test]
    async fn it_passes_openrafts_tests_of_a_watch_channel() {
        type Suite = openraft::rt::testing::Suite<Runtime>;
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until_ge().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_changed_reports_final_value_before_close().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
        Suite::test_watch_send_if_different().await;
        Suite::test_watch_send_if_greater().await;
    }

    #[test]
    fn only_the_last_waker_of_a_living_receiver_is_woken() {
        let (sender, mut receiver) = LightWatch::channel(0_u8);
        let mut dropped = receiver.clone();
        let wakes: [Arc<Wakes>; 3] = Default::default();
        let wakers = wakes.clone().map(Waker::from);
        let [first, last, other] = wakers.each_ref().map(Context::from_waker);
        let counts = || wakes.each_ref().map(|one| one.0.load(Ordering::SeqCst));
        for context in [&first, &last, &last] {
            assert!(receiver.poll_changed(context).is_pending());
        }
        assert!(dropped.poll_changed(&other).is_pending());
        drop(dropped);
        sender.send(1).unwrap();
        sender.send(2).unwrap();
        assert_eq!(counts(), [0, 1, 0]);
        assert_eq!(receiver.poll_changed(&last), Poll::Ready(Ok(())));
        assert!(receiver.poll_changed(&last).is_pending());

        let second = sender.clone();
        drop(sender);
        assert_eq!(counts(), [0, 1, 0]);
        drop(second);
        assert_eq!(counts(), [0, 2, 0]);
        assert_eq!(
            receiver.poll_changed(&last),
            Poll::Ready(Err(RecvError(())))
        );
    }
}
