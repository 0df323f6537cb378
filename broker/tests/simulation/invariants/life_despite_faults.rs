//! Invariant: while faults last, every partition with a healthy majority takes writes, with or without controllers. Its
//! elections cease, a leader that was replaced stops serving, and one with a damaged log hands over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_broker_replication::replica::{RaftMembers, Replica, RequiredAcks};
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::incarnation::have_same_lock;
use chronik_types::offset::Offset;

use crate::clients::Clients;
use crate::faults::LastingFaults;
use crate::world::World;

const CHECK_INTERVAL_MS: u64 = 100;
/// Elections have ceased once there was none for this long.
const CALM_MS: u64 = 10_000;
/// Enough for the failover, the end of a move and the return of a preferred leader, each tried twice.
const ELECTIONS_MAX: usize = 6;
/// Longer than a leader takes to notice that it reaches no majority, and to step down.
const REPLACED_MAX_MS: u64 = 6_000;

pub struct LifeDespiteFaults {
    lasting: LastingFaults,
    groups: BTreeMap<RaftGroupId, ElectionHistory>,
    /// Since when each replica has served as the leader although a later one does.
    replaced: BTreeMap<(RaftGroupId, BrokerId), u64>,
    /// Each partition's high watermark once the faults have lasted for `CALM_MS`.
    settled_ends: BTreeMap<RaftGroupId, Offset>,
    began_ms: Option<u64>,
}

struct ElectionHistory {
    count_before: usize,
    count: usize,
    last_at_ms: u64,
}

impl LifeDespiteFaults {
    pub fn new(lasting: LastingFaults) -> LifeDespiteFaults {
        LifeDespiteFaults {
            lasting,
            groups: BTreeMap::new(),
            replaced: BTreeMap::new(),
            settled_ends: BTreeMap::new(),
            began_ms: None,
        }
    }

    /// `elections` are the counts of the whole run.
    pub fn check(
        &mut self,
        world: &World,
        elections: &BTreeMap<RaftGroupId, usize>,
    ) -> Result<(), String> {
        let now_ms = world.now_ms;
        if !now_ms.is_multiple_of(CHECK_INTERVAL_MS) {
            return Ok(());
        }
        let was_replaced = std::mem::take(&mut self.replaced);
        for group in world
            .image()
            .partitions()
            .map(|partition| partition.raft_group_id)
        {
            let count = elections.get(&group).copied().unwrap_or(0);
            let history = self.groups.entry(group).or_insert(ElectionHistory {
                count_before: count,
                count,
                last_at_ms: now_ms,
            });
            if std::mem::replace(&mut history.count, count) < count {
                history.last_at_ms = now_ms;
            }
            if count - history.count_before > ELECTIONS_MAX
                && healthy_voters(world, group, self.lasting).is_some()
            {
                return Err(format!(
                    "elections do not cease: group {group} had more than {ELECTIONS_MAX} with lasting faults"
                ));
            }
            let Some(leader) = world.leader(group) else {
                continue;
            };
            if now_ms >= *self.began_ms.get_or_insert(now_ms) + CALM_MS {
                self.settled_ends
                    .entry(group)
                    .or_insert(leader.high_watermark());
            }
            let serving = world
                .replicas(group)
                .filter(|replica| replica.watch_leadership().borrow().ready);
            for replaced in serving.filter(|replica| replica.vote().term < leader.vote().term) {
                let broker = replaced.replica_id().broker_id;
                let since_ms = was_replaced
                    .get(&(group, broker))
                    .copied()
                    .unwrap_or(now_ms);
                if now_ms - since_ms > REPLACED_MAX_MS {
                    return Err(format!(
                        "a replaced leader still serves: group {group} on broker {broker}"
                    ));
                }
                self.replaced.insert((group, broker), since_ms);
            }
        }
        Ok(())
    }

    /// The producers that cannot write yet, and the partitions whose elections have not ceased.
    pub fn missing(&self, world: &World, clients: &Clients) -> Vec<String> {
        let mut missing = clients.failing(|group, acks| {
            let in_force = world.configs.in_force(group);
            let least = in_force.map(|it| it.min_insync_replicas).max().unwrap();
            let healthy = healthy_voters(world, group, self.lasting);
            // A slow disk or link is no reason for an election, and clients may give up before their records commit.
            let is_slow = self.lasting.is_slow && self.faulty_leader(world, group).is_some();
            let are_enough = |healthy| least <= eligible_count(world, group, &healthy);
            let settled_end = self.settled_ends.get(&group);
            let commits = world
                .leader(group)
                .zip(settled_end)
                .is_some_and(|(leader, end)| leader.high_watermark() > *end);
            let is_excused = is_slow && (clients.has_written_to(group) || commits);
            !is_excused
                && !self.is_out_of_memory(world, group)
                && healthy.is_some_and(|healthy| acks != RequiredAcks::All || are_enough(healthy))
        });
        for (group, history) in &self.groups {
            let is_calm = world.now_ms >= history.last_at_ms + CALM_MS;
            if healthy_voters(world, *group, self.lasting).is_none() {
                continue;
            }
            if !is_calm {
                missing.push(format!("elections do not cease in group {group}"));
            }
            let leader = self.faulty_leader(world, *group);
            if self.lasting.is_damaged && leader.is_some_and(|it| it.log().is_damaged()) {
                missing.push(format!("a damaged replica keeps leading group {group}"));
            }
        }
        missing
    }

    /// The group's leader, if that is on the faulty broker.
    fn faulty_leader(&self, world: &World, group: RaftGroupId) -> Option<Arc<Replica>> {
        (world.leader(group)).filter(|it| it.replica_id().broker_id == self.lasting.faulty_broker)
    }

    /// Whether the faulty broker leads the group while uncommitted entries fill its memory, so that its clients wait.
    /// One oversized batch does that to the smallest budget, and it stays until its outcome is known.
    fn is_out_of_memory(&self, world: &World, group: RaftGroupId) -> bool {
        if self.faulty_leader(world, group).is_none() {
            return false;
        }
        let running = world.hosts[&self.lasting.faulty_broker].running.iter();
        let mut replicas = running.flat_map(|running| running.replicas.all());
        replicas.any(|(_, replica)| {
            replica.is_stalled() && !replica.log().has_capacity_beyond_produce_pool()
        })
    }
}

/// How many of these voters can be in the ISR. A change of voters needs the controllers, and new voters count only
/// once it is complete.
fn eligible_count(world: &World, group: RaftGroupId, healthy: &BTreeSet<ReplicaId>) -> usize {
    let members = world
        .leader(group)
        .and_then(|leader| RaftMembers::from_replica(&leader));
    match members.filter(|_| !world.cluster.controller.lock().is_up()) {
        Some(members) => (healthy & &members.voters[0]).len(),
        None => healthy.len(),
    }
}

/// The voters that run without a fault, if they are a majority of the newest membership among them. A replica does not
/// run if its broker has started with an image from before its assignment, and no controller is there.
pub fn healthy_voters(
    world: &World,
    group: RaftGroupId,
    lasting: LastingFaults,
) -> Option<BTreeSet<ReplicaId>> {
    let replicas = world
        .replicas(group)
        .filter(|replica| replica.replica_id().broker_id != lasting.faulty_broker);
    let replicas = Vec::from_iter(replicas);
    let newest = replicas
        .iter()
        .max_by_key(|replica| replica.log().last_entry_id())?;
    let members = RaftMembers::from_replica(newest)?;
    let whole = replicas
        .iter()
        .filter(|replica| !replica.log().is_incomplete() && !replica.log().is_damaged());
    let healthy =
        &BTreeSet::from_iter(whole.map(|replica| replica.replica_id())) & &members.all_voters();
    // An only replica may be a clone after a reboot, so it waits for its broker's registration.
    let broker = healthy.first()?.broker_id;
    let health = &world.hosts[&broker].running.as_ref()?.health;
    let registered = health
        .view
        .borrow()
        .image
        .brokers
        .get(&broker)?
        .incarnation_id;
    if members.all_voters().len() == 1
        && have_same_lock(health.incarnation, registered) != Some(true)
        && !world.cluster.controller.lock().is_up()
    {
        return None;
    }
    let is_majority = |voters: &BTreeSet<ReplicaId>| (voters & &healthy).len() > voters.len() / 2;
    members.voters.iter().all(is_majority).then_some(healthy)
}
