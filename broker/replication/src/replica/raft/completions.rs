//! Moves the callbacks of durable appends from the WAL thread to the shards, many at a time. Each task that another
//! thread wakes costs a system call, and one fsync may cover the appends of hundreds of partitions.
//!
//! Invariant: a callback runs only after the WAL thread has reported its result. Those of one shard keep their order.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use chronik_storage::{OnDurable, StorageError};
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};

type Completion = (OnDurable, Result<(), StorageError>);

/// The inboxes of a broker's shards. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Completions(Arc<Mutex<HashMap<Id, Arc<Inbox>>>>);

/// The callbacks that wait for one shard.
pub struct Inbox {
    shard: Handle,
    /// `Some` while a task of the shard empties it.
    waiting: Mutex<Option<Vec<Completion>>>,
}

impl Completions {
    pub fn inbox_of(&self, shard: &Handle) -> Arc<Inbox> {
        let new = || {
            Arc::new(Inbox {
                shard: shard.clone(),
                waiting: Mutex::new(None),
            })
        };
        self.0.lock().entry(shard.id()).or_insert_with(new).clone()
    }
}

impl Inbox {
    /// A callback for the WAL thread that makes the shard run `on_durable`.
    pub fn forward(self: Arc<Self>, on_durable: OnDurable) -> OnDurable {
        Box::new(move |result| self.push((on_durable, result)))
    }

    fn push(self: Arc<Self>, completion: Completion) {
        let mut waiting = self.waiting.lock();
        let needs_task = waiting.is_none();
        waiting.get_or_insert_default().push(completion);
        drop(waiting);
        if needs_task {
            let inbox = self.clone();
            self.shard.spawn(async move {
                while let Some(completions) = inbox.take() {
                    for (on_durable, result) in completions {
                        on_durable(result);
                    }
                }
            });
        }
    }

    /// `None` if nothing waits. The next callback then starts a new task.
    fn take(&self) -> Option<Vec<Completion>> {
        let mut waiting = self.waiting.lock();
        let completions = waiting.take().filter(|all| !all.is_empty())?;
        *waiting = Some(Vec::new());
        Some(completions)
    }
}

impl fmt::Debug for Inbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inbox").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn the_callbacks_of_one_fsync_share_a_task_and_keep_their_order() {
        let (completions, shard) = (Completions::default(), Handle::current());
        let (sender, mut ran) = mpsc::unbounded_channel();
        for _ in 0..2 {
            for number in 0..100 {
                let sender = sender.clone();
                let report: OnDurable = Box::new(move |result| {
                    sender.send((number, result.is_ok())).unwrap();
                });
                let on_durable = completions.inbox_of(&shard).forward(report);
                on_durable(Ok(()));
            }
            assert!(ran.is_empty());
            assert_eq!(shard.metrics().num_alive_tasks(), 1);
            for number in 0..100 {
                assert_eq!(ran.recv().await, Some((number, true)));
            }
        }
    }
}
