//! Changes of the leader that are faster than the timeouts of its clients, and hand-overs that fail.
//!
//! Invariant: a leader is cut off by refusals. Its followers then campaign at once, and it leads on for seconds.

use std::sync::Arc;

use chronik_broker_replication::replica::Replica;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use rand::RngExt;

use super::sequences::{STEP_MAX_MS, broker_of, hand_over, has_busy_leader, leads, purge_past};
use super::{BegunFaults, Faults};
use crate::controller::partition_of;
use crate::plan::pick;
use crate::reached;
use crate::trace::event;
use crate::world::{World, WriteRoute};

/// Longer than a client pauses after an error.
const RETRY_MS: u64 = 150;
/// Longer than a broker takes to connect again, and a client to follow it.
const SETTLE_MS: u64 = 700;
/// A leader proposes no further entry once one has waited this long.
const TAIL_GROWS_MS: u64 = 1_000;
/// Long enough to see an entry that has left its leader and reached no follower.
const TRAVEL_MS: u64 = 10;
/// How long a fault waits for the preferred leader, and for its successor to be in sync.
const SUCCESSOR_WAIT_MAX_MS: u64 = 3_000;

impl Faults {
    /// The deposed leader returns while its clients still wait, and while its log is the longest. It crashes once it
    /// has truncated that.
    pub(super) fn shorten_log(&mut self, group: RaftGroupId, world: &World) {
        // Clients that an earlier fault has scattered find the leader first.
        let earliest_ms = world.now_ms + SETTLE_MS;
        let is_busy =
            move |world: &World| world.now_ms >= earliest_ms && has_busy_leader(world, group);
        self.when(world, is_busy, move |faults, world| {
            let leader = world.leader(group).unwrap();
            let (id, term) = (broker_of(&leader), leader.vote().term);
            let refusals = faults.refuse_peers(id, world);
            route_writes(group, id, STEP_MAX_MS, world);
            let latest_ms = world.now_ms + TAIL_GROWS_MS;
            let is_longest = move |world: &World| {
                let both = world.replica(id, group).zip(successor(world, group, term));
                both.is_some_and(|(old, new)| {
                    world.now_ms >= latest_ms || old.log_indexes().last > new.log_indexes().last + 1
                })
            };
            faults.when(world, is_longest, move |faults, world| {
                world.write_routes.remove(&group);
                faults.repair_early(refusals);
                faults.crash_after_truncation(id, group, term, world);
            });
        });
    }

    /// The deposed leader returns with entries that contradict its successor's, which has purged its own. So it
    /// learns of the conflict from the successor's files, and not from Raft.
    pub(super) fn purge_past_divergent_tail(&mut self, group: RaftGroupId, world: &World) {
        // A replica that has just served a copy does not purge, so it has to be the one that is cut off.
        let is_settled = move |world: &World| {
            let image = world.image();
            let partition = partition_of(&image, group).filter(|it| it.reassignment.is_none());
            partition.is_some_and(|it| leads(world, it.planned_brokers()[0], group))
                && has_busy_leader(world, group)
        };
        self.when(world, is_settled, move |faults, world| {
            let id = broker_of(&world.leader(group).unwrap());
            let mut followers = Vec::from_iter(world.replicas(group).map(|it| broker_of(&it)));
            followers.retain(|other| *other != id);
            // The refusal drops the entries that are still on their way.
            let delays = faults.begin(|faults| {
                for &to in &followers {
                    faults.delay(id, to, TRAVEL_MS, world.now_ms + STEP_MAX_MS, world);
                }
            });
            let has_own_tail = move |world: &World| {
                let is_behind =
                    |it: &BrokerId| last_index(world, *it, group) < last_index(world, id, group);
                followers.iter().all(is_behind)
            };
            faults.when(world, has_own_tail, move |faults, world| {
                let refusals = faults.refuse_peers(id, world);
                faults.repair_early(delays);
                faults.return_after_purge(id, group, refusals, world);
            });
        });
    }

    fn return_after_purge(
        &mut self,
        id: BrokerId,
        group: RaftGroupId,
        refusals: BegunFaults,
        world: &World,
    ) {
        let is_purged = move |world: &World| {
            let after_tail = last_index(world, id, group).map(|index| index + 1);
            let others = world.replicas(group).filter(|it| broker_of(it) != id);
            after_tail.is_some()
                && others
                    .filter(|it| !purge_past(world, it, after_tail))
                    .count()
                    == 0
        };
        self.when(world, is_purged, move |faults, world| {
            reached::note("divergent tail purged");
            faults.repair_early(refusals);
            let tail_end = last_index(world, id, group);
            faults.hold_until(move |world| {
                (world.replica(id, group)).is_some_and(|it| it.log().committed_index() > tail_end)
            });
        });
    }

    fn crash_after_truncation(
        &mut self,
        id: BrokerId,
        group: RaftGroupId,
        term: u64,
        world: &World,
    ) {
        let is_truncated = move |world: &World| {
            let durable_term = |replica: Arc<Replica>| {
                replica.log().term_at(replica.log().durable_index()?).ok()?
            };
            world.replica(id, group).and_then(durable_term) > Some(term)
        };
        self.when(world, is_truncated, move |faults, world| {
            let delay_ms = pick(&[1, 2, 5], &mut world.random);
            faults.after(world, delay_ms, move |faults, world| {
                reached::note("crash after a truncation");
                let until_ms = world.now_ms + world.random.random_range(50..300);
                faults.crash(id, until_ms, world);
            });
        });
    }

    /// The leader gets no writes while it is replaced. Clients write to its successor, and then reach it again
    /// through a gateway with an outdated image.
    pub(super) fn replace_idle_leader(&mut self, group: RaftGroupId, world: &World) {
        let has_records = move |world: &World| {
            world
                .leader(group)
                .is_some_and(|it| it.high_watermark() > Offset::ZERO)
        };
        self.when(world, has_records, move |faults, world| {
            let leader = world.leader(group).unwrap();
            let (id, term) = (broker_of(&leader), leader.vote().term);
            let Some(follower) = leader.isr().into_iter().find(|other| *other != id) else {
                return;
            };
            route_writes(group, follower, STEP_MAX_MS, world);
            let arrived_at_ms = world.now_ms + world.cluster.plan.latency_max_ms;
            let is_idle = move |world: &World| {
                world.now_ms > arrived_at_ms
                    && leads(world, id, group)
                    && !has_busy_leader(world, group)
            };
            faults.when(world, is_idle, move |faults, world| {
                let refusals = faults.refuse_peers(id, world);
                let is_replaced = move |world: &World| successor(world, group, term).is_some();
                faults.when(world, is_replaced, move |faults, world| {
                    faults.write_to_both_leaders(id, group, refusals, world);
                });
            });
        });
    }

    fn write_to_both_leaders(
        &mut self,
        old: BrokerId,
        group: RaftGroupId,
        refusals: BegunFaults,
        world: &mut World,
    ) {
        let (plan, new) = (&world.cluster.plan, world.leader(group).unwrap());
        // Each producer has a batch acknowledged in this time.
        let turn_ms = RETRY_MS + plan.pace_ms + 6 * plan.latency_max_ms + 2 * plan.fsync_max_ms;
        route_writes(group, broker_of(&new), STEP_MAX_MS, world);
        self.after(world, turn_ms, move |faults, world| {
            route_writes(group, old, turn_ms, world);
            if (world.replica(old, group)).is_some_and(|it| it.watch_leadership().borrow().ready) {
                reached::note("writes routed to a replaced leader");
            }
            faults.after(world, turn_ms, move |faults, _| {
                faults.repair_early(refusals)
            });
        });
    }

    /// The broker crashes just as its partitions are handed over to it. That waits until `group` has a leader that
    /// the controllers leave in place, because a further election would end the failed hand-over.
    pub(super) fn crash_successor(
        &mut self,
        id: BrokerId,
        group: RaftGroupId,
        until_ms: u64,
        world: &World,
    ) {
        let latest_ms = world.now_ms + SUCCESSOR_WAIT_MAX_MS;
        let can_take_over = move |world: &World| {
            let preferred = partition_of(&world.image(), group).map(|it| it.planned_brokers()[0]);
            let has_controllers = world.cluster.controller.lock().is_up();
            let stays = |leader| leader != id && (Some(leader) == preferred || !has_controllers);
            (world.leader(group)).is_some_and(|it| stays(broker_of(&it)) && it.isr().contains(&id))
        };
        let is_due = move |world: &World| world.now_ms >= latest_ms || can_take_over(world);
        self.when(world, is_due, move |faults, world| {
            if can_take_over(world) {
                reached::note("successor crashed");
            }
            for partition in world.image().partitions() {
                hand_over(world, partition.raft_group_id, id);
            }
            faults.crash(id, until_ms, world);
        });
    }

    /// Refuses all connections between this broker and the others. It still reaches the controllers and the clients.
    fn refuse_peers(&mut self, id: BrokerId, world: &World) -> BegunFaults {
        let until_ms = world.now_ms + STEP_MAX_MS;
        self.begin(|faults| {
            for &other in world
                .cluster
                .plan
                .brokers
                .iter()
                .filter(|other| **other != id)
            {
                faults.refuse(id, other, until_ms, world);
                faults.refuse(other, id, until_ms, world);
            }
        })
    }
}

/// The group's leader, if its term is later than this one.
fn successor(world: &World, group: RaftGroupId, term: u64) -> Option<Arc<Replica>> {
    world.leader(group).filter(|it| it.vote().term > term)
}

fn last_index(world: &World, id: BrokerId, group: RaftGroupId) -> Option<u64> {
    Some(world.replica(id, group)?.log().last_entry_id()?.0)
}

fn route_writes(group: RaftGroupId, broker: BrokerId, span_ms: u64, world: &mut World) {
    event!("the writes of group {group} go to broker {broker}");
    let until_ms = world.now_ms + span_ms;
    world
        .write_routes
        .insert(group, WriteRoute { broker, until_ms });
}
