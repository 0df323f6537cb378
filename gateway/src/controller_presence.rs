//! Whether the controllers can decide anything at present. The gateway's own session shows that: its calls fail while
//! the controllers are down, frozen or without a quorum.
//!
//! Invariant: producers and consumers do not wait for absent controllers. A request that waited would hold up all later
//! ones of its connection.

use std::sync::Arc;

use chronik_client::{Member, Registered, Sessions, call_error};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::error::CallError;

/// Cheap to clone; all clones share it. The controllers count as present until a call has failed.
#[derive(Clone, Default)]
pub struct ControllerPresence {
    is_absent: Arc<watch::Sender<bool>>,
}

/// A member whose calls show whether the controllers are present.
pub struct Observed<M>(pub M, pub ControllerPresence);

/// Records its outcome when dropped, because a call that times out is dropped unfinished.
struct Call<'a> {
    presence: &'a ControllerPresence,
    is_answered: bool,
}

impl ControllerPresence {
    pub fn is_absent(&self) -> bool {
        *self.is_absent.borrow()
    }

    /// Runs work that needs the controllers. Returns `None` as soon as they are absent.
    pub async fn unless_absent<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut is_absent = self.is_absent.subscribe();
        tokio::select! {
            biased;
            _ = is_absent.wait_for(|is_absent| *is_absent) => None,
            done = work => Some(done),
        }
    }

    /// A new image shows that the controllers are back, often before the session's next call does.
    pub async fn follow_images(self, mut images: watch::Receiver<u64>, stop: CancellationToken) {
        while let Some(Ok(())) = stop.run_until_cancelled(images.changed()).await {
            self.is_absent.send_replace(false);
        }
    }

    async fn observe<T>(
        &self,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut call = Call {
            presence: self,
            is_answered: false,
        };
        let answer = answer.await;
        call.is_answered = matches!(
            answer.as_ref().map_err(call_error),
            Ok(_) | Err(CallError::Refused(_))
        );
        drop(call);
        answer
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.presence.is_absent.send_replace(!self.is_answered);
    }
}

impl<M: Member> Member for Observed<M> {
    type Session = M::Session;

    async fn register(
        &self,
        controller: Sessions,
        cluster_id: String,
    ) -> Result<Registered<M::Session>, Status> {
        self.1
            .observe(self.0.register(controller, cluster_id))
            .await
    }

    async fn heartbeat(
        &self,
        controller: Sessions,
        session: M::Session,
        leaves: bool,
    ) -> Result<bool, Status> {
        self.1
            .observe(self.0.heartbeat(controller, session, leaves))
            .await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn waits_end_when_a_call_fails_or_times_out() {
        let presence = ControllerPresence::default();
        let failed = ready(Err::<(), _>(Status::unavailable("no quorum")));
        for call in [failed.boxed(), pending().boxed()] {
            let mut wait = presence.unless_absent(pending::<()>()).boxed();
            assert_eq!((&mut wait).now_or_never(), None);
            drop(presence.observe(call).now_or_never());
            assert_eq!(wait.now_or_never(), Some(None));
            presence.observe(ready(Ok(()))).await.unwrap();
            assert_eq!(presence.unless_absent(ready(7)).await, Some(7));
        }
    }
}
