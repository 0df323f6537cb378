//! Whether the controllers can decide anything at present. The calls of the gateway's session fail while they are down,
//! frozen or without a leader. A leader that has lost its quorum still responds to those, so a long wait starts a
//! probe. So does a partition without a leader, since such controllers could not record a new one.
//!
//! Invariant: producers and consumers do not wait for unavailable controllers. A request that waited would hold up all
//! later ones of its connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{ControllerClient, SessionGrant, SessionMember, SessionRpcClient, call_error};
use chronik_proto::v1::AllocateProducerIdsRequest;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::error::CallError;

/// A wait of this length starts a probe. Also the time between its attempts.
const PROBE_AFTER: Duration = Duration::from_millis(500);
/// Controllers that take longer to commit a probe count as unavailable until they have.
const PROBE_COMMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// Least time from a probe to one that only a suspicion starts.
const SUSPICION_INTERVAL: Duration = Duration::from_secs(5);

/// Tracks whether the controllers are available. All clones share the state. The controllers count as available until a
/// call has failed.
#[derive(Clone, Default)]
pub struct ControllerAvailability {
    signals: Arc<watch::Sender<OutageSignals>>,
    long_wait: Arc<Notify>,
    suspicion: Arc<Notify>,
}

#[derive(Default)]
struct OutageSignals {
    has_call_failed: bool,
    is_probe_late: bool,
}

/// A member whose calls show whether the controllers are available.
pub struct AvailabilityTrackingMember<M>(pub M, pub ControllerAvailability);

/// Records its outcome when dropped, because a call that times out is dropped unfinished.
struct TrackedControllerCall<'a> {
    availability: &'a ControllerAvailability,
    has_response: bool,
}

impl OutageSignals {
    fn is_unavailable(&self) -> bool {
        self.has_call_failed || self.is_probe_late
    }
}

impl ControllerAvailability {
    pub fn is_unavailable(&self) -> bool {
        self.signals.borrow().is_unavailable()
    }

    /// Like `is_unavailable`, for a caller that is waiting for a decision of the controllers. If they seem available, a
    /// probe follows.
    pub fn probe_unless_unavailable(&self) -> bool {
        let is_unavailable = self.is_unavailable();
        if !is_unavailable {
            self.suspicion.notify_one();
        }
        is_unavailable
    }

    pub async fn until_unavailable(&self, desired: bool) {
        // Cannot fail: `self` keeps the sender alive.
        let _ = self
            .signals
            .subscribe()
            .wait_for(|signals| signals.is_unavailable() == desired)
            .await;
    }

    /// Runs work that needs the controllers. Returns `None` as soon as they are unavailable.
    pub async fn run_while_available<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let work = run_with_slow_callback(work, PROBE_AFTER, || self.long_wait.notify_one());
        let mut signals = self.signals.subscribe();
        tokio::select! {
            biased;
            _ = signals.wait_for(OutageSignals::is_unavailable) => None,
            done = work => Some(done),
        }
    }

    /// A new image shows that the controllers are back, often before the session's next call does.
    pub async fn mark_available_on_images(
        self,
        mut images: watch::Receiver<u64>,
        stop: CancellationToken,
    ) {
        while let Some(Ok(())) = stop.run_until_cancelled(images.changed()).await {
            self.signals
                .send_modify(|signals| signals.has_call_failed = false);
        }
    }

    /// After a long wait or a suspicion, has the controllers commit the most harmless change: one producer id. Runs
    /// until dropped.
    pub async fn run_probes(self, controllers: ControllerClient) {
        let set_late = |is_late| {
            self.signals
                .send_modify(|signals| signals.is_probe_late = is_late)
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
            run_with_slow_callback(committed, PROBE_COMMIT_TIMEOUT, || set_late(true)).await;
            set_late(false);
            suspicions_from = Instant::now() + SUSPICION_INTERVAL;
        }
    }

    async fn track_call<T>(
        &self,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut call = TrackedControllerCall {
            availability: self,
            has_response: false,
        };
        let response = response.await;
        call.has_response = matches!(
            response.as_ref().map_err(call_error),
            Ok(_) | Err(CallError::Refused(_))
        );
        drop(call);
        response
    }
}

impl Drop for TrackedControllerCall<'_> {
    fn drop(&mut self) {
        let signals = &self.availability.signals;
        signals.send_modify(|signals| signals.has_call_failed = !self.has_response);
    }
}

impl<M: SessionMember> SessionMember for AvailabilityTrackingMember<M> {
    type Session = M::Session;

    const CHECKS_PASSWORDS: bool = M::CHECKS_PASSWORDS;

    async fn register(
        &self,
        controller: SessionRpcClient,
        cluster_id: String,
    ) -> Result<SessionGrant<M::Session>, Status> {
        self.1
            .track_call(self.0.register(controller, cluster_id))
            .await
    }

    async fn heartbeat(
        &self,
        controller: SessionRpcClient,
        session: M::Session,
        leaves: bool,
    ) -> Result<bool, Status> {
        self.1
            .track_call(self.0.heartbeat(controller, session, leaves))
            .await
    }
}

/// Runs work to its end, and calls `on_delay` if it is still running after `delay`.
async fn run_with_slow_callback<T>(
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
        let availability = ControllerAvailability::default();
        let failed = ready(Err::<(), _>(Status::unavailable("no quorum")));
        for call in [failed.boxed(), pending().boxed()] {
            let mut wait = availability.run_while_available(pending::<()>()).boxed();
            assert_eq!((&mut wait).now_or_never(), None);
            drop(availability.track_call(call).now_or_never());
            assert_eq!(wait.now_or_never(), Some(None));
            availability.track_call(ready(Ok(()))).await.unwrap();
            assert_eq!(availability.run_while_available(ready(7)).await, Some(7));
        }
    }
}
