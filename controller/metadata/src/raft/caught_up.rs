//! Follows the progress of the members of the Raft group.
//!
//! Invariant: a member's last caught-up time is T only if it now has every entry that the leader had at T.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::raft::{MemberProgress, QuorumState};

/// When each member last had the leader's whole log. Only in the memory of the leading controller.
#[derive(Debug, Default)]
pub struct CatchUpTimes {
    members: BTreeMap<u64, CatchUpMark>,
}

#[derive(Debug)]
struct CatchUpMark {
    /// The leader's log end at some moment. Once the member has that much, it was caught up at that moment.
    mark: u64,
    marked_at: Instant,
    caught_up_at: Option<Instant>,
}

impl CatchUpTimes {
    /// Forgets what an earlier leadership has seen.
    pub fn reset(&mut self) {
        self.members.clear();
    }

    pub fn update_from_quorum(&mut self, quorum: &QuorumState, now: Instant) {
        let leader = quorum.members.iter().find(|m| m.node == quorum.leader);
        let leader_end = leader.and_then(|leader| leader.log_end).unwrap_or(0);
        let is_member = |id: &u64| quorum.members.iter().any(|m| m.node.to_raft() == *id);
        self.members.retain(|id, _| is_member(id));
        for member in &quorum.members {
            let follower = self
                .members
                .entry(member.node.to_raft())
                .or_insert(CatchUpMark {
                    mark: leader_end,
                    marked_at: now,
                    caught_up_at: None,
                });
            let log_end = member.log_end.unwrap_or(0);
            let caught_up_at = if log_end >= leader_end {
                member.last_contact
            } else if log_end >= follower.mark {
                member.last_contact.min(Some(follower.marked_at))
            } else {
                continue;
            };
            follower.caught_up_at = follower.caught_up_at.max(caught_up_at);
            (follower.mark, follower.marked_at) = (leader_end, now);
        }
    }

    pub fn caught_up_at(&self, member: &MemberProgress) -> Option<Instant> {
        self.members.get(&member.node.to_raft())?.caught_up_at
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::identity::ControllerNodeId;

    #[test]
    fn a_member_was_last_caught_up_at_the_latest_time_whose_entries_it_has() {
        let began = Instant::now();
        let at = |seconds: u64| began + Duration::from_secs(seconds);
        let member = |id: u64, log_end: u64, last_contact: u64| MemberProgress {
            node: ControllerNodeId::founder(id),
            is_voter: true,
            log_end: Some(log_end),
            last_contact: Some(at(last_contact)),
        };
        let mut caught_up = CatchUpTimes::default();
        let mut check = |now, leader_end, log_end, contact, expected: Option<Instant>| {
            let follower = member(2, log_end, contact);
            let quorum = QuorumState {
                leader: ControllerNodeId::founder(1),
                term: 1,
                committed_end: None,
                members: vec![member(1, leader_end, now), follower.clone()],
            };
            caught_up.update_from_quorum(&quorum, at(now));
            assert_eq!(caught_up.caught_up_at(&follower), expected, "after {now} s");
        };
        // Behind from the start: nothing is known.
        check(10, 100, 50, 10, None);
        check(11, 120, 99, 11, None);
        // It has what the leader had after 10 s, although the leader has more by now.
        check(12, 140, 100, 12, Some(at(10)));
        check(13, 160, 140, 13, Some(at(12)));
        // It has everything, and stops responding. The leader goes on after a while.
        check(14, 160, 160, 14, Some(at(14)));
        check(20, 160, 160, 15, Some(at(15)));
        check(30, 170, 160, 15, Some(at(15)));
        check(40, 180, 160, 15, Some(at(15)));
    }
}
