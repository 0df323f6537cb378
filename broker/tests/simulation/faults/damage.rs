//! Flipped bits, the scrub that finds them, and repairs that have to wait.
//!
//! Invariant: bits flip only on the weak broker.

use std::path::PathBuf;

use chronik_broker_replication::replica::Replica;
use chronik_storage::SegmentState;
use chronik_types::id::{BrokerId, RaftGroupId};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::Faults;
use super::sequences::{hand_over, leads};
use crate::copies::CopyStall;
use crate::invariants::known_damage_stays::segment_of_file;
use crate::invariants::stored;
use crate::reached;
use crate::world::World;

/// A flip may hit a file that has left its log already.
const FLIPS_MAX: usize = 4;
/// Time between two looks for sealed segments.
const LOOK_INTERVAL_MS: u64 = 20;
/// Time between two attempts to make a broker the leader. It is a multiple of the time between two looks.
const HAND_OVER_INTERVAL_MS: u64 = 500;
/// Longer than an orderly stop takes.
const STOP_MAX_MS: u64 = 3_000;

impl Faults {
    pub(super) fn restart_with_damage(&mut self, group: RaftGroupId, world: &mut World) {
        let Some(id) = world.cluster.plan.weak_broker else {
            return;
        };
        let is_ready = move |world: &World| {
            world.now_ms.is_multiple_of(LOOK_INTERVAL_MS)
                && !sealed_files(world, id, group).is_empty()
        };
        self.when(world, is_ready, move |faults, world| {
            let restart_at_ms = world.now_ms + world.random.random_range(600..1_500);
            faults.stall_copies(id, CopyStall::AllCalls, restart_at_ms + STOP_MAX_MS, world);
            damage(id, group, world);
            let is_due = move |world: &World| world.now_ms >= restart_at_ms;
            faults.when(world, is_due, move |faults, world| {
                match &world.hosts[&id].running {
                    Some(running) if world.random.random() => running.stop.cancel(),
                    Some(_) => faults.crash(id, world.now_ms + 100, world),
                    None => {}
                }
            });
        });
    }

    /// Makes the broker the leader of its partitions, and damages each of those logs.
    pub(super) fn damage_leader(&mut self, id: BrokerId, until_ms: u64, world: &mut World) {
        self.stall_copies(id, CopyStall::AllCalls, until_ms, world);
        for group in world.image().partitions().map(|one| one.raft_group_id) {
            let is_ready = move |world: &World| {
                // The controllers take an undamaged log back, and those elections would count as the cluster's own.
                if !world.now_ms.is_multiple_of(LOOK_INTERVAL_MS)
                    || sealed_files(world, id, group).is_empty()
                {
                    return false;
                }
                if world.now_ms.is_multiple_of(HAND_OVER_INTERVAL_MS) {
                    hand_over(world, group, id);
                }
                leads(world, id, group)
            };
            self.when(world, is_ready, move |_, world| {
                if damage(id, group, world) {
                    reached::note("leader damaged");
                }
            });
        }
    }
}

/// The files of the sealed segments that the broker's replica has.
fn sealed_files(world: &World, id: BrokerId, group: RaftGroupId) -> Vec<PathBuf> {
    let Some(replica) = world.replica(id, group) else {
        return Vec::new();
    };
    let mut paths = world.hosts[&id].segment_paths();
    paths.retain(|path| {
        path.parent()
            .is_some_and(|dir| dir.ends_with(group.to_string()))
            && segment_of_file(replica.log(), path)
                .is_some_and(|it| it.state == SegmentState::Sealed)
    });
    paths
}

/// Flips bits until the broker finds its log damaged. Returns whether it has.
fn damage(id: BrokerId, group: RaftGroupId, world: &mut World) -> bool {
    let files = sealed_files(world, id, group);
    let files = Vec::from_iter(files.sample(&mut world.random, FLIPS_MAX));
    files.into_iter().any(|path| {
        (world.hosts.get_mut(&id).unwrap()).flip_bit_in(path, &mut world.random);
        let replica = world.replica(id, group).unwrap();
        scrub(&replica);
        replica.log().is_damaged()
    })
}

/// Reads the log up to its first damage, which the storage then has on record.
pub(super) fn scrub(replica: &Replica) {
    let (mut from, end) = (replica.local_start_offset(), replica.high_watermark());
    while from < end
        && let Ok(read) = replica.log().read(from, end, 1 << 20)
        && let Some(last) = read.last().and_then(|bytes| stored(bytes).ok()?.pop())
    {
        from = last.next_offset;
    }
}
