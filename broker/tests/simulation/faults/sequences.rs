//! Sequences of faults, in which each step waits for what the one before has caused.
//!
//! Invariant: a sequence ends if its next step does not become due in time. Each of its faults ends by itself.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::leadership::{SuccessorFinder, hand_over_all};
use chronik_broker_replication::replica::{RaftMembers, Replica};
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use rand::RngExt;
use rand::seq::IteratorRandom;
use tokio::sync::watch;

use super::machines::kill;
use super::{Faults, random_broker};
use crate::controller::partition_of;
use crate::copies::CopyStall;
use crate::fault_kinds::FaultSequence;
use crate::plan::{CleanupPolicy, pick};
use crate::reached;
use crate::trace::event;
use crate::world::World;

/// How long a step waits for its condition.
pub(super) const STEP_MAX_MS: u64 = 5_000;
/// Longer than `last_copies_stay` excuses a replica for not having seen a loss.
const LOSS_SEEN_MS: u64 = 700;
/// Longer than a replica takes to look for records past their local retention, and to check the bucket.
const TRIM_MS: u64 = 400;
/// A local retention that no log of a run reaches.
const AMPLE_BYTES: u64 = 1 << 30;

type SequenceStep = Box<dyn FnOnce(&mut Faults, &mut World)>;

/// The next step of a sequence.
pub(super) struct Trigger {
    until_ms: u64,
    is_due: Box<dyn FnMut(&World) -> bool>,
    step: SequenceStep,
}

impl Faults {
    pub(super) fn begin_sequence(
        &mut self,
        sequence: FaultSequence,
        group: RaftGroupId,
        world: &mut World,
    ) {
        event!("the sequence {sequence:?} begins in group {group}");
        match sequence {
            FaultSequence::DivergentTail => self.isolate_busy_leader(group, world),
            FaultSequence::PurgedDivergentTail => self.purge_past_divergent_tail(group, world),
            FaultSequence::ShortenedLog => self.shorten_log(group, world),
            FaultSequence::UnnoticedSuccessor => self.replace_idle_leader(group, world),
            FaultSequence::MoveWithLateReplica => self.move_with_late_replica(group, world),
            FaultSequence::OvertakenCopy => self.overtake_copy(group, world),
            FaultSequence::FullFollowerOfTier => self.fill_follower_of_tier(group, world),
            FaultSequence::MoveOfLastCopies => self.move_last_copies(group, world),
            FaultSequence::RestartWithDamage => self.restart_with_damage(group, world),
            FaultSequence::CrashAfterChange => self.crash_after_change(group, world),
        }
    }

    pub(super) fn when(
        &mut self,
        world: &World,
        is_due: impl FnMut(&World) -> bool + 'static,
        step: impl FnOnce(&mut Faults, &mut World) + 'static,
    ) {
        self.triggers.push(Trigger {
            until_ms: world.now_ms + STEP_MAX_MS,
            is_due: Box::new(is_due),
            step: Box::new(step),
        });
    }

    /// Keeps the sequence from ending until this holds. During an opening, no other fault can then help a replica that
    /// is stuck.
    pub(super) fn hold_until(&mut self, holds: impl FnMut(&World) -> bool + 'static) {
        self.triggers.push(Trigger {
            until_ms: u64::MAX,
            is_due: Box::new(holds),
            step: Box::new(|_, _| {}),
        });
    }

    pub(super) fn after(
        &mut self,
        world: &World,
        delay_ms: u64,
        step: impl FnOnce(&mut Faults, &mut World) + 'static,
    ) {
        let at_ms = world.now_ms + delay_ms;
        self.when(world, move |world| world.now_ms >= at_ms, step);
    }

    pub(super) fn fire_triggers(&mut self, world: &mut World) {
        for mut trigger in std::mem::take(&mut self.triggers) {
            if (trigger.is_due)(world) {
                (trigger.step)(self, world);
            } else if world.now_ms < trigger.until_ms {
                self.triggers.push(trigger);
            }
        }
    }

    pub fn has_sequence(&self) -> bool {
        !self.triggers.is_empty()
    }

    pub(super) fn stall_copies(
        &mut self,
        id: BrokerId,
        stall: CopyStall,
        until_ms: u64,
        world: &World,
    ) {
        world.cluster.segment_servers.set_stall(id, Some(stall));
        let fault = format!("the copies of broker {id} stall: {stall:?}");
        self.lasts(until_ms, fault, move |world| resume_copies(id, world));
    }

    /// The leader goes on taking records for a moment, which no other replica gets.
    fn isolate_busy_leader(&mut self, group: RaftGroupId, world: &World) {
        self.when(
            world,
            move |world| has_busy_leader(world, group),
            move |faults, world| {
                let id = broker_of(&world.leader(group).unwrap());
                let isolation =
                    faults.begin(|it| it.isolate(&[id], world.now_ms + STEP_MAX_MS, world));
                let is_passed = move |world: &World| {
                    let (Some(old), Some(new)) = (world.replica(id, group), world.leader(group))
                    else {
                        return false;
                    };
                    let tail_end = old.log().last_entry_id().map(|(index, _)| index);
                    new.log().committed_index() > tail_end
                };
                faults.when(world, is_passed, move |faults, _| {
                    faults.repair_early(isolation)
                });
            },
        );
    }

    /// Two replicas move at once, to the racks that they leave. One of the new brokers is out of reach until the other
    /// votes.
    fn move_with_late_replica(&mut self, group: RaftGroupId, world: &World) {
        let (plan, image) = (&world.cluster.plan, world.image());
        let Some(present) = partition_of(&image, group).map(|it| it.planned_brokers()) else {
            return;
        };
        let spares = Vec::from_iter(
            plan.brokers
                .iter()
                .copied()
                .filter(|id| !present.contains(id)),
        );
        let stays = |id: &&BrokerId| {
            !plan
                .rack_mates(**id)
                .iter()
                .any(|mate| spares.contains(mate))
        };
        let (&[late, early], Some(&staying)) = (&spares[..], present.iter().find(stays)) else {
            return;
        };
        let isolation = self.begin(|it| it.isolate(&[late], world.now_ms + STEP_MAX_MS, world));
        reassign(world, group, vec![staying, late, early]);
        let votes = move |world: &World| {
            let members = world
                .leader(group)
                .and_then(|it| RaftMembers::from_replica(&it));
            members.is_some_and(|it| it.all_voters().iter().any(|id| id.broker_id == early))
        };
        self.when(world, votes, move |faults, _| {
            faults.repair_early(isolation)
        });
    }

    /// Only the leader has purged its log, so its successor can send all entries to the replica that copies it.
    fn overtake_copy(&mut self, group: RaftGroupId, world: &World) {
        let has_purged = move |world: &World| {
            let leader = world
                .leader(group)
                .filter(|it| it.high_watermark() > Offset::ZERO);
            leader.is_some_and(|leader| purge_past(world, &leader, Some(0)))
        };
        self.when(world, has_purged, move |faults, world| {
            let Some(SpareBroker {
                spare,
                leader,
                followers,
            }) = SpareBroker::find(group, world)
            else {
                return;
            };
            faults.stall_copies(spare, CopyStall::Reads, world.now_ms + STEP_MAX_MS, world);
            let mut target = [&[leader], &followers[..], &[spare]].concat();
            reassign(world, group, target.clone());
            let is_copying = move |world: &World| {
                let stalls = world.cluster.segment_servers.stalls.borrow();
                stalls.get(&spare) == Some(&CopyStall::BegunReads)
            };
            faults.when(world, is_copying, move |faults, world| {
                let copy_end =
                    (world.replica(leader, group)).and_then(|it| it.log().committed_index());
                target.rotate_left(1);
                hand_over(world, group, target[0]);
                reassign(world, group, target.clone());
                let is_overtaken = move |world: &World| {
                    (world.replica(spare, group))
                        .is_some_and(|it| it.log().committed_index() > copy_end)
                };
                faults.when(world, is_overtaken, move |_, world| {
                    reached::note("copy overtaken");
                    resume_copies(spare, world);
                    target.rotate_right(1);
                    hand_over(world, group, leader);
                    reassign(world, group, target);
                });
            });
        });
    }

    /// The follower lacks the entries about further uploads, and drops those records because its leader has.
    fn fill_follower_of_tier(&mut self, group: RaftGroupId, world: &mut World) {
        let cleanup = world.configs.latest(group).cleanup;
        end_local_retention(group, world);
        let find_follower = move |world: &World| {
            let leader = broker_of(&*world.leader(group)?);
            let mut followers = world.replicas(group).filter(|it| broker_of(it) != leader);
            followers
                .find(|it| it.uploaded_end() > Offset::ZERO)
                .map(|it| broker_of(&it))
        };
        let has_uploaded = move |world: &World| find_follower(world).is_some();
        self.when(world, has_uploaded, move |faults, world| {
            let id = find_follower(world).unwrap();
            let full_disk = faults.begin(|it| it.fill_disk(id, world.now_ms + STEP_MAX_MS, world));
            let has_dropped = move |world: &World| {
                (world.replica(id, group))
                    .is_some_and(|it| it.local_start_offset() > it.uploaded_end())
            };
            faults.when(world, has_dropped, move |faults, world| {
                faults.repair_early(full_disk);
                world.change_configs(group, |configs| configs.cleanup = cleanup);
            });
        });
    }

    fn move_last_copies(&mut self, group: RaftGroupId, world: &mut World) {
        let cleanup = world.configs.latest(group).cleanup;
        let ample = CleanupPolicy::Tier {
            local_bytes: AMPLE_BYTES,
        };
        if !world.configs.latest(group).is_tiered() {
            return;
        }
        // The present replicas keep what the new one leaves out of its copy.
        world.change_configs(group, |configs| configs.cleanup = ample);
        let has_uploaded = move |world: &World| {
            let leader = world.leader(group);
            leader.is_some_and(|it| {
                it.uploaded_end() > it.local_start_offset() && purge_past(world, &it, Some(0))
            })
        };
        self.when(world, has_uploaded, move |faults, world| {
            let Some(SpareBroker {
                spare, followers, ..
            }) = SpareBroker::find(group, world)
            else {
                return;
            };
            reassign(world, group, [&[spare], &followers[..]].concat());
            let has_moved = move |world: &World| {
                leads(world, spare, group)
                    && partition_of(&world.image(), group)
                        .is_some_and(|it| it.reassignment.is_none())
            };
            faults.when(world, has_moved, move |faults, world| {
                faults.lose_uploads(group, world, move |world| {
                    reached::note("last copies moved away");
                    reassign(world, group, vec![spare]);
                    world.change_configs(group, |configs| configs.cleanup = cleanup);
                });
            });
        });
    }

    /// The bucket loses the segments that its manifest names, and the local retention ends. Then the manifest may go
    /// too. `next` follows once no broker can be unaware of the loss.
    fn lose_uploads(
        &mut self,
        group: RaftGroupId,
        world: &World,
        next: impl FnOnce(&mut World) + 'static,
    ) {
        world.cluster.bucket.lose_segments(group, world.now_ms);
        self.after(world, LOSS_SEEN_MS, move |faults, world| {
            end_local_retention(group, world);
            faults.after(world, TRIM_MS, move |faults, world| {
                if world.random.random() {
                    return next(world);
                }
                world.cluster.bucket.lose_all_objects(group, world.now_ms);
                faults.after(world, LOSS_SEEN_MS, move |_, world| next(world));
            });
        });
    }

    fn crash_after_change(&mut self, group: RaftGroupId, world: &mut World) {
        let (id, watched) = (random_broker(world), world.random.random_range(0..4));
        let delay_ms = pick(&[0, 1, 2, 5, 20], &mut world.random);
        // Each of these falls only when the log is changed otherwise than by an append.
        let measure = move |replica: Arc<Replica>| match watched {
            0 => -replica.log().first_index().cast_signed(),
            1 => -replica.local_start_offset().0,
            2 => replica.log().size_bytes().cast_signed(),
            _ => replica.log().log_end_offset().0 + i64::from(replica.log().is_damaged()),
        };
        let (mut before, mut crash_at_ms) = (None, u64::MAX);
        let is_due = move |world: &World| {
            let now = world.replica(id, group).map(measure);
            if now.is_some() && now < std::mem::replace(&mut before, now) {
                crash_at_ms = crash_at_ms.min(world.now_ms + delay_ms);
            }
            now.is_some() && world.now_ms >= crash_at_ms
        };
        self.when(world, is_due, move |faults, world| {
            let until_ms = world.now_ms + world.random.random_range(50..1_000);
            faults.crash(id, until_ms, world);
        });
    }

    /// Ends the local retention of a quiet tiered log, and kills all brokers once its leader has dropped all records.
    /// No later append has then recorded that the last upload is committed.
    pub fn kill_all_after_trim(&mut self, group: RaftGroupId, world: &mut World) {
        let Some(id) = world.leader(group).map(|leader| broker_of(&leader)) else {
            return;
        };
        world.host(id).fsync_max_ms = 0;
        end_local_retention(group, world);
        // The WAL has the new start one step later.
        let mut was_trimmed = false;
        let is_written = move |world: &World| {
            let is_trimmed = (world.replica(id, group))
                .is_some_and(|it| it.local_start_offset() == it.log().log_end_offset());
            std::mem::replace(&mut was_trimmed, is_trimmed)
        };
        self.when(world, is_written, |faults, world| {
            for id in world.cluster.plan.brokers.clone() {
                kill(id, world);
                faults.later(world.now_ms, move |world| world.start(id));
            }
        });
    }
}

/// A broker that can get a partition's only replica, and the brokers that have the partition now.
struct SpareBroker {
    spare: BrokerId,
    leader: BrokerId,
    followers: Vec<BrokerId>,
}

impl SpareBroker {
    /// `None` unless the partition has a leader and two followers.
    fn find(group: RaftGroupId, world: &mut World) -> Option<SpareBroker> {
        let (leader, plan) = (broker_of(&*world.leader(group)?), &world.cluster.plan);
        let mut followers = partition_of(&world.image(), group)?.planned_brokers();
        let is_spare = |id: &BrokerId| {
            !followers.contains(id) && *id != leader && Some(*id) != plan.weak_broker
        };
        let spare = plan
            .brokers
            .iter()
            .copied()
            .filter(is_spare)
            .choose(&mut world.random)?;
        followers.retain(|id| *id != leader);
        (followers.len() >= 2).then_some(SpareBroker {
            spare,
            leader,
            followers,
        })
    }
}

pub(super) fn broker_of(replica: &Replica) -> BrokerId {
    replica.replica_id().broker_id
}

pub(super) fn leads(world: &World, id: BrokerId, group: RaftGroupId) -> bool {
    world.leader(group).is_some_and(|it| broker_of(&it) == id)
}

pub(super) fn has_busy_leader(world: &World, group: RaftGroupId) -> bool {
    let indexes = world.leader(group).map(|leader| leader.log_indexes());
    indexes.is_some_and(|indexes| indexes.last > indexes.applied)
}

fn reassign(world: &World, group: RaftGroupId, target: Vec<BrokerId>) {
    world
        .cluster
        .controller
        .lock()
        .reassign(group, Some(target));
}

fn end_local_retention(group: RaftGroupId, world: &mut World) {
    world.change_configs(group, |configs| {
        configs.cleanup = CleanupPolicy::Tier { local_bytes: 0 }
    });
}

fn resume_copies(id: BrokerId, world: &World) {
    world.cluster.segment_servers.set_stall(id, None);
}

/// Returns whether the replica has purged this entry. Until then, it is asked now and then to purge all that it may. It
/// keeps the files, like a replica that got its log as a copy.
pub(super) fn purge_past(world: &World, replica: &Arc<Replica>, index: Option<u64>) -> bool {
    let is_purged =
        replica.log().last_purged().is_some() && Some(replica.log().first_index()) > index;
    if !is_purged && world.now_ms.is_multiple_of(100) {
        let purging = replica.clone();
        spawn_beside(world, replica, async move {
            drop(purging.purge(u64::MAX).await)
        });
    }
    is_purged
}

/// Asks the group's leader to hand over to this broker and to no other, if that is in sync.
pub(super) fn hand_over(world: &World, group: RaftGroupId, to: BrokerId) {
    let (Some(leader), Some(successor)) = (world.leader(group), world.replica(to, group)) else {
        return;
    };
    if broker_of(&leader) != to && leader.isr().contains(&to) && !successor.log().is_damaged() {
        let health = &world.hosts[&broker_of(&leader)]
            .running
            .as_ref()
            .unwrap()
            .health;
        let mut links = health.links.borrow().clone();
        links.0.retain(|id, _| *id == to);
        let successors = SuccessorFinder {
            links: watch::channel(links).1,
            view: health.view.clone(),
        };
        let led = vec![(leader.clone(), vec![to])];
        spawn_beside(world, &leader, async move {
            hand_over_all(led, &successors, Duration::from_secs(1)).await;
        });
    }
}

/// Runs a task in the replica's process.
fn spawn_beside(world: &World, replica: &Replica, task: impl Future<Output = ()> + Send + 'static) {
    let running = world.hosts[&broker_of(replica)].running.as_ref();
    running.unwrap().process.spawn(task);
}
