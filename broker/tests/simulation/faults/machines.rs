//! Faults of the brokers' processes and disks.

use std::collections::BTreeSet;

use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use rand::RngExt;

use super::damage::scrub;
use super::{Faults, random_broker};
use crate::fault_kinds::MachineFault;
use crate::plan::pick;
use crate::reached;
use crate::trace::event;
use crate::world::World;

/// A copy of a broker's disk, which replaces that disk later.
pub(super) struct OldDisk {
    broker: BrokerId,
    returns_at_ms: u64,
    replicas_with_entries: BTreeSet<(RaftGroupId, ReplicaId)>,
}

impl Faults {
    pub(super) fn strike_machine(
        &mut self,
        fault: MachineFault,
        until_ms: u64,
        world: &mut World,
    ) -> Result<(), String> {
        if fault == MachineFault::PowerFailureThatMarksLogs && self.may_have_empty_log(world) {
            return Ok(());
        }
        let (id, cluster) = (random_broker(world), world.cluster.clone());
        let (host, random) = (world.hosts.get_mut(&id).unwrap(), &mut world.random);
        let running = host.running.as_ref().filter(|_| !host.is_dying);
        match (fault, running) {
            (MachineFault::Crash, Some(_)) => self.crash(id, until_ms, world),
            (MachineFault::CrashInDiskOperation, Some(_)) => {
                let calls = random.random_range(0..12);
                event!("broker {id} dies after {calls} more disk operations");
                host.disk.fail_power_after(calls);
                host.is_dying = true;
                self.dying.insert(id, until_ms);
            }
            (MachineFault::FailedFsync, Some(_)) => self.fail_fsync(id, until_ms, world),
            (MachineFault::PowerFailureOfRack, _) => self.cut_power_of_rack(id, until_ms, world),
            (MachineFault::PowerFailureOfAll, _) => self.cut_all_power(world),
            (MachineFault::PowerFailureThatMarksLogs, _) => {
                event!("a power failure marks all logs as incomplete");
                self.cut_all_power(world);
                world
                    .hosts
                    .values_mut()
                    .for_each(|host| host.is_incomplete = true);
            }
            (MachineFault::OrderlyStop, Some(running)) => {
                event!("broker {id} is asked to stop");
                running.stop.cancel();
            }
            (MachineFault::Pause, Some(_)) => {
                event!("broker {id} is paused until {until_ms}");
                host.frozen_until = until_ms;
                cluster.network.set_frozen(id, true);
            }
            (MachineFault::SlowDisk, _) => self.slow_disk(id, until_ms, world),
            (MachineFault::StalledDisk, _) => {
                event!("the disk of broker {id} stalls until {until_ms}");
                host.disk_stalls_until = until_ms;
            }
            (MachineFault::FullDisk, _) => self.fill_disk(id, until_ms, world),
            (MachineFault::UnreadableSegment, Some(_)) => {
                self.make_unreadable(id, until_ms, world)?
            }
            (
                MachineFault::FlippedBit
                | MachineFault::DamagedWal
                | MachineFault::OldDisk
                | MachineFault::LostDisk,
                _,
            ) => {
                if let Some(weak) = cluster.plan.weak_broker {
                    self.lose_data(fault, weak, until_ms, world);
                }
            }
            (_, None) => {}
        }
        Ok(())
    }

    /// Ends the process by a signal or a power failure, and starts another one later.
    pub(super) fn crash(&mut self, id: BrokerId, until_ms: u64, world: &mut World) {
        match world.random.random() {
            true => cut_power(id, world),
            false => kill(id, world),
        }
        self.later(until_ms, move |world| world.start(id));
    }

    /// The process has to end unless it can write the file again. It is ended in any case, to show what its disk has.
    fn fail_fsync(&mut self, id: BrokerId, until_ms: u64, world: &mut World) {
        let part = pick(&[".wal", ".log", "/partitions/", "/"], &mut world.random);
        let after = world.random.random_range(0..4);
        event!("an fsync of {part} will fail on broker {id}, after {after} others");
        let host = world.host(id);
        host.disk.fail_one_sync(part, after);
        host.is_dying = true;
        self.dying.insert(id, until_ms);
    }

    fn cut_power_of_rack(&mut self, id: BrokerId, until_ms: u64, world: &mut World) {
        for id in world.cluster.plan.rack_mates(id) {
            if world.hosts[&id].running.is_some() {
                cut_power(id, world);
                self.later(until_ms, move |world| world.start(id));
            }
        }
    }

    pub(super) fn slow_disk(&mut self, id: BrokerId, until_ms: u64, world: &mut World) {
        let (slow_ms, usual_ms) = (
            world.random.random_range(50..600),
            world.cluster.plan.fsync_max_ms,
        );
        world.host(id).fsync_max_ms = slow_ms;
        let fault = format!("the disk of broker {id} takes {slow_ms} ms");
        self.lasts(until_ms, fault, move |world| {
            world.host(id).fsync_max_ms = usual_ms
        });
    }

    /// Something else takes the disk's room, and half of the reserve or a little more. The broker takes no records.
    pub(super) fn fill_disk(&mut self, id: BrokerId, until_ms: u64, world: &mut World) {
        let (reserve_bytes, usual) = (
            world.cluster.plan.reserve_bytes,
            world.cluster.plan.disk_bytes,
        );
        let free_bytes = reserve_bytes / pick(&[2, 3], &mut world.random);
        let host = world.host(id);
        host.set_capacity(Some(host.disk.used_bytes() + free_bytes));
        let fault = format!("the disk of broker {id} is full");
        self.lasts(until_ms, fault, move |world| {
            world.host(id).set_capacity(usual)
        });
    }

    fn make_unreadable(
        &mut self,
        id: BrokerId,
        until_ms: u64,
        world: &mut World,
    ) -> Result<(), String> {
        // A new process has no records in memory.
        kill(id, world);
        world.start(id)?;
        let host = world.hosts.get_mut(&id).unwrap();
        if let Some(path) = host.make_unreadable(&mut world.random) {
            event!("broker {id} cannot read {path}");
            self.later(until_ms, move |world| {
                if !world.hosts[&id].cannot_read {
                    return Ok(());
                }
                kill(id, world);
                world.start(id)
            });
        }
        Ok(())
    }

    fn lose_data(&mut self, fault: MachineFault, id: BrokerId, until_ms: u64, world: &mut World) {
        let host = world.hosts.get_mut(&id).unwrap();
        match fault {
            MachineFault::FlippedBit => {
                host.flip_bit(&mut world.random);
                // Otherwise only a later read finds it.
                if let Some(running) = host.running.as_ref().filter(|_| world.random.random()) {
                    running.replicas.all().iter().for_each(|(_, it)| scrub(it));
                }
            }
            MachineFault::DamagedWal => {
                event!("broker {id} will find the end of its WAL damaged");
                host.is_incomplete = true;
                self.crash(id, until_ms, world);
            }
            MachineFault::OldDisk => {
                event!("the disk of broker {id} is copied");
                let backup = host.back_up();
                self.old_disks.push(OldDisk {
                    broker: id,
                    returns_at_ms: until_ms,
                    replicas_with_entries: replicas_with_entries(id, world),
                });
                self.later(until_ms, move |world| {
                    kill(id, world);
                    event!("broker {id} gets the copy of its disk back");
                    world.host(id).go_back_to(backup);
                    world.start(id)
                });
            }
            MachineFault::LostDisk if !std::mem::replace(&mut self.has_lost_disk, true) => {
                kill(id, world);
                world.host(id).replace_disk();
                self.later(until_ms, move |world| world.start(id));
            }
            _ => {}
        }
    }

    /// Whether an assigned replica has no entries, now or once its broker gets an old disk back. Beside incomplete
    /// logs, an empty one looks like a lost one, and their partition would need an operator.
    fn may_have_empty_log(&self, world: &World) -> bool {
        let is_empty = |group, id: ReplicaId| {
            let mut old_disks = (self.old_disks.iter())
                .filter(|disk| disk.broker == id.broker_id && disk.returns_at_ms > world.now_ms);
            !replicas_with_entries(id.broker_id, world).contains(&(group, id))
                || old_disks.any(|disk| !disk.replicas_with_entries.contains(&(group, id)))
        };
        (world.image().partitions())
            .any(|one| (one.replicas.iter()).any(|id| is_empty(one.raft_group_id, *id)))
    }

    pub(super) fn cut_all_power(&mut self, world: &mut World) {
        for id in world.cluster.plan.brokers.clone() {
            if world.hosts[&id].running.is_some() {
                cut_power(id, world);
            }
            let at_ms = world.now_ms + world.random.random_range(50..1_000);
            self.later(at_ms, move |world| world.start(id));
        }
    }

    /// Ends the processes that have stopped in order, and the dying ones whose storage has failed or whose time is up.
    pub(super) fn end_processes(&mut self, world: &mut World) -> Result<(), String> {
        let cluster = world.cluster.clone();
        for &id in &cluster.plan.brokers {
            let (now_ms, host) = (world.now_ms, &world.hosts[&id]);
            if let Some(path) = host.disk.take_failed_sync() {
                event!("broker {id} could not sync {}", path.display());
                reached::note("fsync failed");
                if path.extension().is_some_and(|it| it == "wal") && !host.has_failed() {
                    return Err(format!(
                        "broker {id} goes on after a failed fsync of its WAL"
                    ));
                }
            }
            let is_due = self
                .dying
                .get(&id)
                .is_some_and(|at_ms| *at_ms <= now_ms || host.has_failed());
            let dies = is_due && host.is_dying && host.running.is_some();
            if is_due {
                self.dying.remove(&id);
            }
            if dies {
                let until_ms = now_ms + world.random.random_range(50..4_000);
                self.crash(id, until_ms, world);
            } else if host.has_stopped() && !host.is_dying {
                world.host(id).stop(&cluster.network)?;
                let at_ms = now_ms + world.random.random_range(50..4_000);
                self.later(at_ms, move |world| world.start(id));
            }
        }
        Ok(())
    }
}

pub(super) fn kill(id: BrokerId, world: &mut World) {
    world
        .hosts
        .get_mut(&id)
        .unwrap()
        .kill(&world.cluster.network);
}

fn cut_power(id: BrokerId, world: &mut World) {
    let kept = pick(&[0.0, 0.5, 1.0], &mut world.random);
    let host = world.hosts.get_mut(&id).unwrap();
    host.lose_power(&world.cluster.network, &mut world.random, kept);
}

/// The replicas that run on the broker, and have an entry on its disk.
fn replicas_with_entries(id: BrokerId, world: &World) -> BTreeSet<(RaftGroupId, ReplicaId)> {
    let running = world.hosts[&id].running.iter();
    running
        .flat_map(|running| running.replicas.all())
        .filter(|(_, replica)| replica.log().durable_index().is_some())
        .map(|(group, replica)| (group, replica.replica_id()))
        .collect()
}

#[test]
fn an_empty_log_on_an_old_disk_counts_until_that_disk_is_back() {
    use crate::plan::{GroupPlan, Plan};
    use crate::rig::Rig;

    let brokers = [1, 2, 3].map(BrokerId);
    let mut rig = Rig::start(1, |plan| Plan {
        brokers: brokers.to_vec(),
        groups: vec![GroupPlan::new(1, brokers.to_vec(), 2, 8 << 10)],
        ..plan
    });
    let mut faults = Faults::new(&rig.world.cluster.plan);
    faults.lose_data(MachineFault::OldDisk, brokers[2], u64::MAX, &mut rig.world);
    rig.step_until(|rig| {
        (brokers.iter()).all(|id| !replicas_with_entries(*id, &rig.world).is_empty())
    });
    assert!(faults.may_have_empty_log(&rig.world));
    faults.old_disks[0].returns_at_ms = rig.world.now_ms;
    assert!(!faults.may_have_empty_log(&rig.world));
}
