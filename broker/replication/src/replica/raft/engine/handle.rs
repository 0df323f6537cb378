//! Counts the users of a replica's open Raft instance.
//!
//! Invariant: each use is counted once, under the lock that guards the instance, and released once. An instance in use
//! is therefore never closed for rest.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Engine, Inner, Seat};
use crate::replica::raft::config::Raft;

/// A replica's open Raft instance. It stays open while there is a handle, so do not store one.
pub struct RaftHandle {
    pub(super) raft: Raft,
    /// The use is already counted when a handle is created.
    pub(super) engine: Arc<Engine>,
}

impl Deref for RaftHandle {
    type Target = Raft;

    fn deref(&self) -> &Raft {
        &self.raft
    }
}

impl Drop for RaftHandle {
    fn drop(&mut self) {
        self.engine.leave(1);
    }
}

impl Engine {
    /// The instance, if it is open. It stays open while the handle lives.
    pub fn running(self: &Arc<Self>) -> Option<RaftHandle> {
        self.handle(&mut self.lock())
    }

    /// Reads the instance, if it is open. This is no use of it, so it does not put off its rest.
    pub fn peek<T>(&self, read: impl FnOnce(&Raft) -> T) -> Option<T> {
        match &self.lock().seat {
            Seat::Open(running) => Some(read(&running.raft)),
            _ => None,
        }
    }

    /// Completes once the open instance closes, or its role, vote or members differ from those at this call. A
    /// follower's also completes at each message of its leader. Without an instance, it completes at once. It is no use
    /// of the instance.
    pub fn next_role_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let watched = match &self.lock().seat {
            Seat::Open(running) => {
                let mut metrics = running.raft.server_metrics();
                drop(metrics.borrow_and_update());
                Some((metrics, running.closing.clone()))
            }
            _ => None,
        };
        async move {
            if let Some((mut metrics, closing)) = watched {
                // An instance that closes waits for its sessions, and reports the end only afterwards.
                let _ = closing.run_until_cancelled(metrics.changed()).await;
            }
        }
    }

    /// Like `running`, but opens the instance of a resting leader. None: the replica follows or has stopped.
    pub async fn leading(self: &Arc<Self>) -> Option<RaftHandle> {
        {
            // Both checks are under one lock, so a leader whose instance is being opened or closed is not missed.
            let mut inner = self.lock();
            let open = self.handle(&mut inner);
            if open.is_some() || !self.leads_at_rest() {
                return open;
            }
        }
        self.wake().await.ok()
    }

    fn handle(self: &Arc<Self>, inner: &mut Inner) -> Option<RaftHandle> {
        let Seat::Open(running) = &inner.seat else {
            return None;
        };
        let raft = running.raft.clone();
        inner.users += 1;
        Some(RaftHandle {
            raft,
            engine: self.clone(),
        })
    }

    /// For append sessions: adds a user to instance `number`. False: that instance accepts no more requests.
    pub(in crate::replica) fn enter(&self, number: u64) -> bool {
        let mut inner = self.lock();
        let open = matches!(&inner.seat, Seat::Open(running) if running.number == number);
        if open {
            inner.users += 1;
        }
        open
    }

    pub(in crate::replica) fn leave(&self, count: usize) {
        let mut inner = self.lock();
        inner.users -= count;
        inner.last_used = Instant::now();
    }

    /// Time since the instance was last used. Zero while it is in use.
    pub fn idle_for(&self) -> Duration {
        let inner = self.lock();
        match inner.users {
            0 => inner.last_used.elapsed(),
            _ => Duration::ZERO,
        }
    }

    /// The number of the open instance, and the token that is cancelled when it closes.
    pub(in crate::replica) fn instance(&self) -> Option<(u64, CancellationToken)> {
        match &self.lock().seat {
            Seat::Open(running) => Some((running.number, running.closing.clone())),
            _ => None,
        }
    }
}
