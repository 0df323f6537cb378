//! Whether the controllers can decide anything at present. The calls of the gateway's session fail while they are down,
//! frozen or without a leader. A leader that has lost its quorum still answers those, so a long wait starts a probe.
//! So does a partition without a leader, since such controllers could not record a new one.
//!
//! Invariant: producers and consumers do not wait for absent controllers. A request that waited would hold up all later
//! ones of its connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{ControllerClient, Member, Registered, Sessions, call_error};
use chronik_proto::v1::AllocateProducerIdsRequest;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::error::CallError;

/// A wait of this length starts a probe. Also the time between its attempts.
const PROBE_AFTER: Duration = Duration::from_millis(500);
/// Controllers that take longer to commit a probe count as absent until they have.
const COMMIT_MAX: Duration = Duration::from_secs(2);
/// Least time from a probe to one that only a suspicion starts.
const SUSPICION_INTERVAL: Duration = Duration::from_secs(5);

/// Cheap to clone; all clones share it. The controllers count as present until a call has failed.
#[derive(Clone, Default)]
pub struct ControllerPresence {
    signs: Arc<watch::Sender<Signs>>,
    long_wait: Arc<Notify>,
    suspicion: Arc<Notify>,
}

#[derive(Default)]
struct Signs {
    has_call_failed: bool,
    is_probe_late: bool,
}

/// A member whose calls show whether the controllers are present.
pub struct ObservedMember<M>(pub M, pub ControllerPresence);

/// Records its outcome when dropped, because a call that times out is dropped unfinished.
struct Call<'a> {
    presence: &'a ControllerPresence,
    is_answered: bool,
}

impl Signs {
    fn is_absent(&self) -> bool {
        self.has_call_failed || self.is_probe_late
    }
}

impl ControllerPresence {
    pub fn is_absent(&self) -> bool {
        self.signs.borrow().is_absent()
    }

    /// Like `is_absent`, for a caller that misses a decision of the controllers. If they seem present, a probe follows.
    pub fn check_absent(&self) -> bool {
        let is_absent = self.is_absent();
        if !is_absent {
            self.suspicion.notify_one();
        }
        is_absent
    }

    pub async fn until_absent(&self, wanted: bool) {
        // Cannot fail: `self` keeps the sender alive.
        let _ = self
            .signs
            .subscribe()
            .wait_for(|signs| signs.is_absent() == wanted)
            .await;
    }

    /// Runs work that needs the controllers. Returns `None` as soon as they are absent.
    pub async fn unless_absent<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let work = noting_delay(work, PROBE_AFTER, || self.long_wait.notify_one());
        let mut signs = self.signs.subscribe();
        tokio::select! {
            biased;
            _ = signs.wait_for(Signs::is_absent) => None,
            done = work => Some(done),
        }
    }

    /// A new image shows that the controllers are back, often before the session's next call does.
    pub async fn follow_images(self, mut images: watch::Receiver<u64>, stop: CancellationToken) {
        while let Some(Ok(())) = stop.run_until_cancelled(images.changed()).await {
            self.signs
                .send_modify(|signs| signs.has_call_failed = false);
        }
    }

    /// After a long wait or a suspicion, has the controllers commit the most harmless change: one producer id. Runs
    /// until dropped.
    pub async fn probe(self, controllers: ControllerClient) {
        let set_late = |is_late| {
            self.signs
                .send_modify(|signs| signs.is_probe_late = is_late)
        };
        let allocate =
            || controllers.allocate_producer_ids(AllocateProducerIdsRequest { count: 1 });
        let mut suspicions_from = Instant::now();
        loop {
            let suspected = async {
                sleep_until(suspicions_from).await;
                self.suspicion.notified().await;
            };
            tokio::select! {
                () = self.long_wait.notified() => {}
                () = suspected => {}
            }
            let committed = async {
                while !matches!(allocate().await, Ok(_) | Err(CallError::Refused(_))) {
                    sleep(PROBE_AFTER).await;
                }
            };
            noting_delay(committed, COMMIT_MAX, || set_late(true)).await;
            set_late(false);
            suspicions_from = Instant::now() + SUSPICION_INTERVAL;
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
        let signs = &self.presence.signs;
        signs.send_modify(|signs| signs.has_call_failed = !self.is_answered);
    }
}

impl<M: Member> Member for ObservedMember<M> {
    type Session = M::Session;

    const CHECKS_PASSWORDS: bool = M::CHECKS_PASSWORDS;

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

/// Runs work to its end, and calls `on_delay` if it is still running after `delay`.
async fn noting_delay<T>(
    work: impl Future<Output = T>,
    delay: Duration,
    on_delay: impl FnOnce(),
) -> T {
    let mut work = pin!(work);
    if let Ok(done) = timeout(delay, &mut work).await {
        return done;
    }
    on_delay();
    work.await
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
