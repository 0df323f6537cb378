//! Keeps a controller in touch with its group. While no leader reaches it, it announces its addresses, finds out
//! whether it is still a member, and asks to be admitted.
//!
//! Invariant: a removed controller keeps its data and its node id, so it votes only once in a term if it returns.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::joining::{FIRST_WARNING_AFTER, REMINDER_INTERVAL};
use super::membership::JoinOutcome;
use super::node::{RaftLeadership, RaftNode};
use super::probe::ProbeResults;
use crate::identity::ControllerNodeId;

/// Pause between two requests to join.
const JOIN_RETRY: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why a controller outside the group serves nothing.
pub const NOT_A_MEMBER_MESSAGE: &str = "this controller is not a member of the cluster: \
    `chronik controller add` needs its advertised addresses";

/// What a controller has learned from its group since its start.
#[derive(Default)]
pub struct MembershipState {
    last_leader_contact: Mutex<Option<Instant>>,
    /// The index that a leader had committed when it first reached this process as a member.
    first_committed: Mutex<Option<u64>>,
    is_non_member: watch::Sender<bool>,
}

impl MembershipState {
    /// Whether the group has reported that this controller was removed, or was never added.
    pub fn is_non_member(&self) -> bool {
        *self.is_non_member.borrow()
    }

    pub async fn wait_until_non_member(&self) {
        drop(
            self.is_non_member
                .subscribe()
                .wait_for(|is_non_member| *is_non_member)
                .await,
        );
    }

    pub(super) fn set_non_member(&self, is_non_member: bool) {
        if self
            .is_non_member
            .send_if_modified(|known| std::mem::replace(known, is_non_member) != is_non_member)
            && is_non_member
        {
            *self.first_committed.lock() = None;
            warn!("{NOT_A_MEMBER_MESSAGE}");
        }
    }

    /// A controller that has become the leader has all that was committed before.
    pub fn record_became_leader(&self) {
        self.first_committed.lock().get_or_insert(0);
    }

    pub(super) fn record_leader_contact(&self, committed: Option<u64>) {
        *self.last_leader_contact.lock() = Some(Instant::now());
        if let Some(index) = committed {
            self.first_committed.lock().get_or_insert(index);
        }
    }
}

impl RaftNode {
    /// Whether this process has led, or a leader has reached it and all that it had committed then is applied here.
    pub fn has_caught_up(&self) -> bool {
        let committed = *self.membership_state().first_committed.lock();
        committed.is_some_and(|index| self.status().applied_log_index >= index)
    }

    /// Never returns. The peers are probed after `contact_timeout` without a message from a leader.
    pub(super) async fn maintain_membership(
        &self,
        node_id: ControllerNodeId,
        contact_timeout: Duration,
    ) {
        let (state, mut revision) = (self.membership_state(), 0);
        // Set while this controller waits to become a voter.
        let mut warn_at = None;
        loop {
            let leads = matches!(*self.leadership().borrow(), RaftLeadership::Local { .. });
            let has_contact = if leads {
                self.has_majority_contact(contact_timeout)
            } else {
                state
                    .last_leader_contact
                    .lock()
                    .is_some_and(|at| at.elapsed() < contact_timeout)
            };
            let mut refusal = None;
            if !has_contact || !self.is_fully_admitted() || state.is_non_member() {
                let probes = self.probe_peers().await;
                revision = self.peers().image().revision.max(revision);
                if let Some(newest) = probes
                    .peer_with_newest_image()
                    .filter(|one| one.revision >= revision)
                {
                    revision = if self.peers().cluster().is_identity_known() {
                        newest.revision
                    } else {
                        0
                    };
                    state.set_non_member(!self.is_self_listed(&newest.members));
                }
                // Its own log may have it as a voter, although it has been removed and added since.
                if !state.is_non_member() {
                    refusal = self.request_admission(node_id, &probes).await;
                }
            } else if self.peers().has_unrecorded_ip() {
                // The leader may have reached this controller by its name, before any probe got through.
                self.probe_peers().await;
            }
            let awaits_admission = !state.is_non_member() && !self.voters().contains(&node_id);
            if awaits_admission
                && *warn_at.get_or_insert(Instant::now() + FIRST_WARNING_AFTER) <= Instant::now()
            {
                warn_at = Some(Instant::now() + REMINDER_INTERVAL);
                warn!(
                    node = %node_id,
                    refusal,
                    "this controller is not a voter yet: it needs a majority of the controllers, with their disks"
                );
            } else if !awaits_admission && warn_at.take().is_some() && !state.is_non_member() {
                info!(node = %node_id, "this controller votes among the controllers");
            }
            tokio::time::sleep(if awaits_admission {
                JOIN_RETRY
            } else {
                CHECK_INTERVAL
            })
            .await;
        }
    }

    /// Returns the leader's refusal.
    async fn request_admission(
        &self,
        node_id: ControllerNodeId,
        probes: &ProbeResults,
    ) -> Option<String> {
        for id in probes.responses.keys() {
            let Some(channel) = self.peers().channel(*id) else {
                continue;
            };
            match super::peer_rpc::request_join(channel, *id, node_id).await {
                Ok(JoinOutcome::Done | JoinOutcome::InProgress) => break,
                Ok(JoinOutcome::Refused(why)) => return Some(why),
                Ok(JoinOutcome::NotLeader) | Err(_) => {}
            }
        }
        None
    }

    fn has_majority_contact(&self, contact_timeout: Duration) -> bool {
        let members = self
            .quorum_state()
            .map(|quorum| quorum.members)
            .unwrap_or_default();
        let voters = members.iter().filter(|one| one.is_voter);
        let in_contact = voters.clone().filter(|one| {
            one.last_contact
                .is_some_and(|at| at.elapsed() < contact_timeout)
        });
        in_contact.count() > voters.count() / 2
    }
}
