//! Notices from the answers of other replicas that one of them is absent, or has lost entries that it confirmed.
//!
//! Invariant: openraft never sees a conflict at an entry that the follower has confirmed, since it would resend the
//! next entry for ever. The leader starts a new term instead, in which it searches every follower's log again.

use std::time::Duration;

use chronik_proto::v1;
use futures::FutureExt;
use tokio::time::timeout;
use tracing::error;

use super::{LinkError, Peers, Route};
use crate::replica::raft::config::{AppendAnswer, Rejection};

/// How long the follower may take to mark its logs.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

impl Peers {
    /// Records whether the receiver of a message answered for itself.
    pub(super) fn note_answer(&self, route: Route, error: Option<&LinkError>) {
        let is_absent = match error {
            None => false,
            Some(LinkError::UnknownReplica(_)) => true,
            Some(_) => return,
        };
        if let Some(sender) = self.groups().replica(route.group) {
            sender.absences().set(route.to, is_absent);
        }
    }

    /// The last index that the follower has confirmed to its leader in this term.
    pub(super) fn confirmed(&self, route: Route) -> Option<u64> {
        let progress = self.groups().replica(route.group)?.engine().progress()?;
        let mut followers = progress.followers.iter();
        followers.find(|known| known.replica == route.to)?.matched
    }

    /// Fails, and starts the refill, if the follower denies an entry that it has confirmed.
    pub(super) fn check_outcome(
        &self,
        route: Route,
        outcome: &AppendAnswer,
        confirmed: impl FnOnce() -> Option<u64>,
    ) -> Result<(), LinkError> {
        match outcome {
            Err(Rejection::Conflict { log_id: denied, .. })
                if Some(denied.index) <= confirmed() =>
            {
                self.refill(route, denied.index);
                Err(LinkError::LostEntries(route.to.broker_id))
            }
            _ => Ok(()),
        }
    }

    fn refill(&self, route: Route, index: u64) {
        let Some(leader) = self.groups().replica(route.group) else {
            return;
        };
        if !self.inner.refilling.lock().insert(route) {
            return;
        }
        error!(
            partition = %leader.log().name(),
            follower = route.to.broker_id.0,
            index,
            "follower lost entries that it had confirmed: it is refilled after an election; check its disk"
        );
        let peers = self.clone();
        self.tasks().spawn(
            async move {
                let link = peers.link(route.to.broker_id);
                let notice = v1::peer_request::Request::LostEntries(v1::LostEntries {});
                // A broker before 0.2 refuses the notice, and is refilled all the same.
                let _ = timeout(NOTICE_TIMEOUT, link.request(route, notice)).await;
                leader.step_down().await;
                peers.inner.refilling.lock().remove(&route);
            }
            .boxed(),
        );
    }
}
