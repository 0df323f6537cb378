//! Keeps a controller in touch with its group. While no leader reaches it, it announces its addresses, finds out
//! whether it is still a member, and asks to be admitted.
//!
//! Invariant: a removed controller keeps its data and its node id, so it votes only once in a term if it returns.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::greeting::Round;
use super::joining::{FIRST_WARNING_AFTER, REMINDER_INTERVAL};
use super::membership::Admission;
use super::node::{Leadership, RaftNode};
use crate::identity::NodeId;

/// Pause between two requests to join.
const JOIN_RETRY: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why a controller outside the group serves nothing.
pub const NO_MEMBER: &str = "this controller is not a member of the cluster: \
    `chronik controller add` needs its advertised addresses";

/// What a controller has heard from its group since its start.
#[derive(Default)]
pub struct Presence {
    last_heard: Mutex<Option<Instant>>,
    /// The index that a leader had committed when it first reached this process as a member.
    first_committed: Mutex<Option<u64>>,
    is_outside: watch::Sender<bool>,
}

impl Presence {
    /// Whether the group has reported that this controller was removed, or was never added.
    pub fn is_outside(&self) -> bool {
        *self.is_outside.borrow()
    }

    pub async fn until_outside(&self) {
        drop(
            self.is_outside
                .subscribe()
                .wait_for(|is_outside| *is_outside)
                .await,
        );
    }

    pub(super) fn set_outside(&self, is_outside: bool) {
        if self
            .is_outside
            .send_if_modified(|known| std::mem::replace(known, is_outside) != is_outside)
            && is_outside
        {
            *self.first_committed.lock() = None;
            warn!("{NO_MEMBER}");
        }
    }

    /// A leader that has taken over has all that was committed before.
    pub fn took_over(&self) {
        self.first_committed.lock().get_or_insert(0);
    }

    pub(super) fn heard_leader(&self, committed: Option<u64>) {
        *self.last_heard.lock() = Some(Instant::now());
        if let Some(index) = committed {
            self.first_committed.lock().get_or_insert(index);
        }
    }
}

impl RaftNode {
    /// Whether this process has led, or a leader has reached it and all that it had committed then is applied here.
    pub fn has_caught_up(&self) -> bool {
        let committed = *self.presence().first_committed.lock();
        committed.is_some_and(|index| self.status().applied_log_index >= index)
    }

    /// Never returns. `silence` is the time without a leader's message after which the others are asked.
    pub(super) async fn stay_in_group(&self, node_id: NodeId, silence: Duration) {
        let (presence, mut revision) = (self.presence(), 0);
        // Set while this controller waits for its vote.
        let mut warn_at = None;
        loop {
            let leads = matches!(*self.leadership().borrow(), Leadership::Local { .. });
            let is_in_touch = if leads {
                self.hears_majority(silence)
            } else {
                presence
                    .last_heard
                    .lock()
                    .is_some_and(|at| at.elapsed() < silence)
            };
            let mut refusal = None;
            if !is_in_touch || !self.is_settled() || presence.is_outside() {
                let round = self.greet_all().await;
                revision = self.peers().image().revision.max(revision);
                if let Some(newest) = round.newest().filter(|one| one.revision >= revision) {
                    revision = if self.peers().cluster().is_known() {
                        newest.revision
                    } else {
                        0
                    };
                    presence.set_outside(!self.is_among(&newest.members));
                }
                // Its own log may have it as a voter, although it has been removed and added since.
                if !presence.is_outside() {
                    refusal = self.ask_to_join(node_id, &round).await;
                }
            } else if self.peers().has_unrecorded_ip() {
                // The leader may have reached this controller by its name, before any greeting got through.
                self.greet_all().await;
            }
            let waits = !presence.is_outside() && !self.voters().contains(&node_id);
            if waits
                && *warn_at.get_or_insert(Instant::now() + FIRST_WARNING_AFTER) <= Instant::now()
            {
                warn_at = Some(Instant::now() + REMINDER_INTERVAL);
                warn!(
                    node = %node_id,
                    refusal,
                    "this controller is not a voter yet: it needs a majority of the controllers, with their disks"
                );
            } else if !waits && warn_at.take().is_some() && !presence.is_outside() {
                info!(node = %node_id, "this controller votes among the controllers");
            }
            tokio::time::sleep(if waits { JOIN_RETRY } else { CHECK_INTERVAL }).await;
        }
    }

    /// Returns the leader's refusal.
    async fn ask_to_join(&self, node_id: NodeId, round: &Round) -> Option<String> {
        for id in round.answers.keys() {
            let Some(channel) = self.peers().channel(*id) else {
                continue;
            };
            match super::introduction::join(channel, *id, node_id).await {
                Ok(Admission::Done | Admission::UnderWay) => break,
                Ok(Admission::Refused(why)) => return Some(why),
                Ok(Admission::NotLeader) | Err(_) => {}
            }
        }
        None
    }

    fn hears_majority(&self, silence: Duration) -> bool {
        let members = self
            .quorum()
            .map(|quorum| quorum.members)
            .unwrap_or_default();
        let voters = members.iter().filter(|one| one.is_voter);
        let heard = voters
            .clone()
            .filter(|one| one.last_contact.is_some_and(|at| at.elapsed() < silence));
        heard.count() > voters.count() / 2
    }
}
