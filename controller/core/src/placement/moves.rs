//! Progress of moves. Partition leaders report how many log entries each new replica still lacks. The brokers that copy
//! segment files report how much they have received. Both are only in the memory of the leading controller, so progress
//! costs no transaction.
//!
//! Invariant: the size is bounded by the number of moves and brokers. Progress that is no longer reported is not shown.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use chronik_proto::v1;
use chronik_rest_types::{BalancerMoves, BalancerObstacle};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};

use super::standstill::{NewReplica, Standstill};
use crate::placement::presence::Presence;

/// Older progress is not shown: the leader that reported it no longer leads.
const FRESH_FOR: Duration = Duration::from_secs(5);
/// Most partitions whose progress is kept.
const MOVES_MAX: usize = 100_000;
/// Most copies whose progress is kept per broker. A broker receives fewer at a time.
const COPIES_MAX: usize = 1_000;

/// Number of log entries, and how many of them each new replica still lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    pub leader_epoch: i32,
    pub log_entries: u64,
    /// `None` if nothing is known about the replica yet.
    pub lags: BTreeMap<BrokerId, Option<u64>>,
    reported_at: Instant,
}

/// How much of a copy a broker has received, in bytes.
#[derive(Debug, Clone, Copy)]
struct CopyProgress {
    copied: u64,
    total: u64,
    reported_at: Instant,
}

#[derive(Debug, Default)]
pub struct Moves {
    progress: HashMap<RaftGroupId, Progress>,
    /// By the broker that receives the copies.
    copies: HashMap<BrokerId, HashMap<RaftGroupId, CopyProgress>>,
    /// The numbers of the balancer's unfinished moves.
    pub(crate) automatic: Vec<BalancerMoves>,
    pub(crate) balancer: LastPass,
    /// What the last plan of the drains could not move.
    pub(crate) drain_obstacles: Vec<BalancerObstacle>,
    pub(crate) standstill: Standstill,
}

impl Moves {
    /// Stores what a leader reports, unless a leader with a higher epoch has reported recently.
    pub fn take(&mut self, reports: Vec<v1::MoveProgress>, now: Instant) {
        for one in reports {
            let group = RaftGroupId(one.raft_group_id);
            let known = self.progress.get(&group);
            let is_old = known.is_some_and(|known| {
                known.leader_epoch > one.leader_epoch && is_fresh(known.reported_at, now)
            });
            if is_old || (known.is_none() && self.progress.len() >= MOVES_MAX) {
                continue;
            }
            let lags = one.replicas.iter();
            let progress = Progress {
                leader_epoch: one.leader_epoch,
                log_entries: one.log_entries,
                lags: lags
                    .map(|r| (BrokerId(r.broker_id), r.lag_entries))
                    .collect(),
                reported_at: now,
            };
            self.progress.insert(group, progress);
        }
    }

    /// Stores what a broker reports about all copies that it receives. An empty report changes nothing.
    pub fn take_copies(&mut self, broker: BrokerId, reports: &[v1::CopyProgress], now: Instant) {
        if reports.is_empty() {
            return;
        }
        let copy = |one: &v1::CopyProgress| {
            let copy = CopyProgress {
                copied: one.copied_bytes.min(one.total_bytes),
                total: one.total_bytes,
                reported_at: now,
            };
            (RaftGroupId(one.raft_group_id), copy)
        };
        let copies = reports.iter().take(COPIES_MAX).map(copy).collect();
        self.copies.insert(broker, copies);
    }

    /// Progress of the partition's move, for the API.
    pub fn to_wire(&self, group: RaftGroupId, now: Instant) -> Option<v1::MoveProgress> {
        let known = self.of(group, now)?;
        let replica = |(id, lag): (&BrokerId, &Option<u64>)| v1::move_progress::Replica {
            broker_id: id.0,
            lag_entries: *lag,
            copy: self.copy(*id, group, now),
        };
        Some(v1::MoveProgress {
            raft_group_id: group.0,
            leader_epoch: known.leader_epoch,
            log_entries: known.log_entries,
            replicas: known.lags.iter().map(replica).collect(),
        })
    }

    fn copy(&self, broker: BrokerId, group: RaftGroupId, now: Instant) -> Option<v1::CopyProgress> {
        let copy = self.copies.get(&broker)?.get(&group)?;
        is_fresh(copy.reported_at, now).then_some(v1::CopyProgress {
            raft_group_id: group.0,
            copied_bytes: copy.copied,
            lacking_bytes: 0,
            is_repair: false,
            total_bytes: copy.total,
        })
    }

    pub fn of(&self, group: RaftGroupId, now: Instant) -> Option<&Progress> {
        let known = self.progress.get(&group);
        known.filter(|known| is_fresh(known.reported_at, now))
    }

    /// Compares the progress with that of earlier calls. Nothing is concluded while a partition's leader is silent.
    pub(crate) fn standing_still(&mut self, now: Instant) -> HashSet<NewReplica> {
        let mut positions = Vec::new();
        for (group, known) in &self.progress {
            if !is_fresh(known.reported_at, now) {
                continue;
            }
            for (id, lag) in known.lags.iter().filter(|(_, lag)| **lag != Some(0)) {
                let entries = lag.map(|lag| known.log_entries.saturating_sub(lag));
                let bytes = self.copy(*id, *group, now).map(|copy| copy.copied_bytes);
                positions.push(((*group, *id), (entries, bytes)));
            }
        }
        self.standstill.observe(positions, now)
    }

    /// Log entries that all new replicas still lack together. One without a known position has none yet.
    pub fn total_lag(&self, now: Instant) -> u64 {
        let fresh = self
            .progress
            .values()
            .filter(|known| is_fresh(known.reported_at, now));
        let lags = fresh.flat_map(|known| {
            known
                .lags
                .values()
                .map(|lag| lag.unwrap_or(known.log_entries))
        });
        lags.fold(0, u64::saturating_add)
    }

    /// Forgets partitions that are no longer being moved, and brokers that are no longer registered.
    pub fn retain_moving(&mut self, image: &ClusterImage, moving: &HashSet<RaftGroupId>) {
        self.copies
            .retain(|broker, _| image.brokers.contains_key(broker));
        self.progress.retain(|group, _| moving.contains(group));
    }
}

fn is_fresh(reported_at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(reported_at) <= FRESH_FOR
}

#[derive(Debug, Clone, Default)]
pub struct LastPass {
    pub(crate) presence: Presence,
    pub(crate) obstacles: Vec<BalancerObstacle>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reports(leader_epoch: i32, lag: u64) -> Vec<v1::MoveProgress> {
        vec![v1::MoveProgress {
            raft_group_id: 1,
            leader_epoch,
            log_entries: 10,
            replicas: vec![v1::move_progress::Replica {
                broker_id: 4,
                lag_entries: Some(lag),
                copy: None,
            }],
        }]
    }

    #[test]
    fn progress_of_the_latest_leader_is_shown_while_it_reports() {
        let start = Instant::now();
        let mut moves = Moves::default();
        let lag = |moves: &Moves, now| {
            let progress = moves.of(RaftGroupId(1), now)?;
            progress.lags[&BrokerId(4)]
        };
        moves.take(reports(5, 7), start);
        moves.take(reports(4, 9), start + Duration::from_secs(1));
        assert_eq!(lag(&moves, start), Some(7));
        assert_eq!(lag(&moves, start + Duration::from_secs(6)), None);
        moves.take(reports(4, 9), start + Duration::from_secs(6));
        assert_eq!(lag(&moves, start + Duration::from_secs(6)), Some(9));
        moves.retain_moving(&ClusterImage::default(), &HashSet::new());
        assert_eq!(lag(&moves, start + Duration::from_secs(6)), None);
    }

    #[test]
    fn only_a_replica_that_is_behind_stands_still() {
        for (lag, count) in [(7, 1), (0, 0)] {
            let (mut moves, start) = (Moves::default(), Instant::now());
            moves.take(reports(5, lag), start);
            assert!(moves.standing_still(start).is_empty());
            let later = start + Duration::from_secs(120);
            moves.take(reports(5, lag), later);
            assert_eq!(moves.standing_still(later).len(), count);
        }
    }

    #[test]
    fn a_copy_is_shown_while_its_broker_reports_it() {
        let start = Instant::now();
        let mut moves = Moves::default();
        let copy = |group, copied_bytes| v1::CopyProgress {
            raft_group_id: group,
            copied_bytes,
            lacking_bytes: 0,
            is_repair: false,
            total_bytes: 100,
        };
        let shown = |moves: &Moves, now| {
            let shown = moves.to_wire(RaftGroupId(1), now)?;
            let copy = shown.replicas[0].copy?;
            Some((copy.copied_bytes, copy.total_bytes))
        };
        moves.take(reports(5, 7), start);
        assert_eq!(shown(&moves, start), None);
        moves.take_copies(BrokerId(4), &[copy(1, 30), copy(2, 60)], start);
        moves.take_copies(BrokerId(3), &[copy(1, 99)], start);
        assert_eq!(shown(&moves, start), Some((30, 100)));
        let later = start + Duration::from_secs(3);
        moves.take_copies(BrokerId(4), &[copy(1, 500)], later);
        assert_eq!(
            shown(&moves, later),
            Some((100, 100)),
            "never more than the total"
        );
        moves.take_copies(BrokerId(4), &[copy(2, 70)], later);
        assert_eq!(shown(&moves, later), None, "it is done, or was given up");
        moves.take_copies(BrokerId(4), &[copy(1, 60)], later);
        let much_later = later + Duration::from_secs(6);
        moves.take(reports(5, 7), much_later);
        assert_eq!(shown(&moves, much_later), None);
        moves.retain_moving(&ClusterImage::default(), &HashSet::new());
        assert!(moves.copies.is_empty());
    }
}
