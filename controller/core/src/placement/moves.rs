//! What the leading controller remembers of moves and of replicas that are behind.
//!
//! Invariant: it is only in memory, so it costs no transaction, and a new leader begins without it.

use std::collections::HashSet;
use std::time::Instant;

use chronik_rest_types::{BalancerMoves, BalancerObstacle};

use super::catch_up::CatchUps;
use super::standstill::{NewReplica, Standstill};
use crate::placement::presence::Presence;

#[derive(Debug, Default)]
pub struct Moves {
    pub(crate) catch_ups: CatchUps,
    /// The numbers of the balancer's unfinished moves.
    pub(crate) automatic: Vec<BalancerMoves>,
    pub(crate) balancer: LastPass,
    /// What the last plan of the drains could not move.
    pub(crate) drain_obstacles: Vec<BalancerObstacle>,
    pub(crate) standstill: Standstill,
}

impl Moves {
    /// Compares the progress with that of earlier calls. Nothing is concluded while a partition's leader is silent.
    pub(crate) fn standing_still(&mut self, now: Instant) -> HashSet<NewReplica> {
        let positions = self.catch_ups.positions_of_new_replicas(now);
        self.standstill.observe(positions, now)
    }
}

#[derive(Debug, Clone, Default)]
pub struct LastPass {
    pub(crate) presence: Presence,
    pub(crate) obstacles: Vec<BalancerObstacle>,
}
