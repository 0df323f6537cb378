//! Finds the new replicas that receive nothing, so that their moves are planned again. Pure.
//!
//! Invariant: a replica that waits for its turn is not stalled, as long as its broker receives another one.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use chronik_types::id::{BrokerId, RaftGroupId};

const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// For this long, a plan prefers other brokers for the partition.
const AVOIDED_FOR: Duration = Duration::from_secs(3600);

/// A partition, and the broker that a move adds to it.
pub type NewReplica = (RaftGroupId, BrokerId);
/// The log entries that a new replica has, and the bytes of its copy, where they are known.
pub type NewReplicaPosition = (Option<u64>, Option<u64>);

/// Part of the leading controller's memory of moves.
#[derive(Debug, Default)]
pub struct MoveStallDetector {
    /// Each position with the time at which it was first seen.
    positions: HashMap<NewReplica, (NewReplicaPosition, Instant)>,
    /// When each replica was last found stalled.
    stalled_at: HashMap<NewReplica, Instant>,
}

impl MoveStallDetector {
    /// Takes the positions of all new replicas that are behind, and returns those that are stalled.
    pub fn detect_stalled(
        &mut self,
        positions: Vec<(NewReplica, NewReplicaPosition)>,
        now: Instant,
    ) -> HashSet<NewReplica> {
        let before = std::mem::take(&mut self.positions);
        let mut advancing = HashSet::new();
        for (replica, position) in positions {
            let since = match before.get(&replica) {
                Some((known, since)) if *known == position => *since,
                Some(_) => {
                    advancing.insert(replica.1);
                    self.stalled_at.remove(&replica);
                    now
                }
                None => now,
            };
            self.positions.insert(replica, (position, since));
        }
        let mut stalled = HashSet::new();
        for (replica, (_, since)) in &mut self.positions {
            if advancing.contains(&replica.1) {
                *since = now;
            } else if now.saturating_duration_since(*since) >= STALL_TIMEOUT {
                stalled.insert(*replica);
                self.stalled_at.insert(*replica, now);
            }
        }
        self.stalled_at
            .retain(|_, at| now.saturating_duration_since(*at) < AVOIDED_FOR);
        stalled
    }

    /// The replicas that have stalled recently, and have not advanced since.
    pub fn recently_stalled(&self) -> HashSet<NewReplica> {
        self.stalled_at.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_stands_still_once_its_broker_has_received_nothing_for_two_minutes() {
        let (mut detector, start) = (MoveStallDetector::default(), Instant::now());
        let [copied, queued, stuck] =
            [(1, 4), (2, 4), (3, 5)].map(|(group, id)| (RaftGroupId(group), BrokerId(id)));
        let mut observe = |second: u64, bytes: u64| {
            let positions = vec![
                (copied, (None, Some(bytes))),
                (queued, (None, None)),
                (stuck, (Some(7), None)),
            ];
            detector.detect_stalled(positions, start + Duration::from_secs(second))
        };
        assert!(observe(0, 1).is_empty());
        assert!(observe(119, 2).is_empty());
        assert_eq!(observe(120, 2), HashSet::from([stuck]));
        assert_eq!(observe(239, 2), HashSet::from([copied, queued, stuck]));
        assert_eq!(observe(240, 3), HashSet::from([stuck]));
        assert_eq!(detector.recently_stalled(), HashSet::from([queued, stuck]));
        detector.detect_stalled(Vec::new(), start + 2 * AVOIDED_FOR);
        assert!(detector.recently_stalled().is_empty());
    }
}
