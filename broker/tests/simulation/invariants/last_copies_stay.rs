//! Invariant: a replica drops records of a tiered log from its disk, or leaves them out of a copy, only while the
//! bucket has them. No broker deletes or replaces a log that has the last copy of a record. A broker cannot see a loss
//! that follows its check of the bucket, so the checks here excuse that time.

use std::collections::BTreeMap;
use std::ops::Range;

use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replica::remnant::source_group;
use chronik_storage::PartitionLog;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;

use super::known_damage_stays::segment_of_file;
use super::replicas_agree::ReplicasAgree;
use super::stored;
use crate::bucket::{SLOW_REQUEST_MAX_MS, location_of};
use crate::controller::partition_of;
use crate::host::Host;
use crate::world::World;

/// Longer than a check of the bucket takes, with its retries, unless the process is paused.
const CHECK_MAX_MS: u64 = 500;

/// The offsets of tiered topics that the disks have, whether a replica runs on them or not.
#[derive(Default)]
pub struct LastCopiesStay {
    disks: BTreeMap<BrokerId, DiskContents>,
}

#[derive(Default)]
struct DiskContents {
    /// The number of the process that has shown them.
    process: u64,
    logs: Vec<(RaftGroupId, Range<Offset>)>,
}

impl LastCopiesStay {
    /// Checks all that has left a disk in this step, in whichever way.
    pub fn check_disks(&mut self, world: &World, committed: &ReplicasAgree) -> Result<(), String> {
        let mut dropped = Vec::new();
        // A storage that has failed opens no log.
        let is_working = |host: &&Host| host.running.is_some() && !host.has_failed();
        for host in world.hosts.values().filter(is_working) {
            let logs = tiered_logs(world, host).map(|(group, log)| (group, offsets_of(&log)));
            let now = DiskContents {
                process: host.process_count,
                logs: logs.collect(),
            };
            let before = std::mem::replace(self.disks.entry(host.id).or_default(), now);
            // Between two processes, faults take records away.
            if before.process == host.process_count {
                dropped.extend(
                    before
                        .logs
                        .into_iter()
                        .map(|(group, had)| (host, group, had)),
                );
            }
        }
        for (host, group, had) in dropped {
            let had = had.start.max(committed.log_start(group))..had.end.min(committed.end(group));
            if partition_of(&world.image(), group).is_some()
                && self.first_missing(group, &had, Vec::new()).is_some()
                && !may_be_unaware_of_loss(world, host, group)
                && let Some(offset) = self.first_missing(group, &had, in_bucket(world, group)?)
            {
                return Err(format!(
                    "broker {} deletes the last copy of records: group {group}, offset {offset} of {had:?}",
                    host.id
                ));
            }
        }
        Ok(())
    }

    /// The first of these offsets that is on no disk, and in none of the `other` ranges.
    fn first_missing(
        &self,
        group: RaftGroupId,
        offsets: &Range<Offset>,
        mut other: Vec<Range<Offset>>,
    ) -> Option<Offset> {
        let logs = self.disks.values().flat_map(|disk| &disk.logs);
        other.extend(
            logs.filter(|(id, _)| *id == group)
                .map(|(_, has)| has.clone()),
        );
        first_uncovered(offsets, other)
    }
}

/// Checks the records that a replica has dropped by local retention, or has left out of a copy.
pub fn check(
    world: &World,
    host: &Host,
    replica: &Replica,
    dropped: Range<Offset>,
) -> Result<(), String> {
    let group = replica.group_id();
    if dropped.is_empty()
        || !world.cluster.plan.group(group).is_tiered()
        || may_be_unaware_of_loss(world, host, group)
    {
        return Ok(());
    }
    match first_uncovered(&dropped, in_bucket(world, group)?) {
        Some(offset) => Err(format!(
            "broker {} gives up records that the bucket lacks: group {group}, offset {offset} of {dropped:?}",
            host.id
        )),
        None => Ok(()),
    }
}

/// Whether nothing can end the damage of this replica: no other replica has the segment, and it may not be dropped,
/// because the bucket has lost records in it or before it.
pub fn has_damaged_last_copy(world: &World, replica: &Replica) -> bool {
    let (group, log) = (replica.group_id(), replica.log());
    let Some(segment) = log.damage().and_then(|it| segment_of_file(log, &it.file)) else {
        return false;
    };
    let mut others = (world.replicas(group)).filter(|it| it.replica_id() != replica.replica_id());
    others.all(|other| other.local_start_offset() > segment.base_offset)
        && has_bucket_lost(world, group, &(log.log_start_offset()..segment.next_offset))
}

/// Whether the broker has a log that is no longer assigned to it, with records that the bucket has lost.
pub fn keeps_lost_records(world: &World, host: &Host) -> bool {
    let mut logs = tiered_logs(world, host)
        .filter(|(_, log)| world.replica(host.id, log.group_id()).is_none());
    logs.any(|(_, log)| has_lost_records(world, &log))
}

/// Whether the bucket has lost objects of the log's partition, and lacks records that the log has.
pub fn has_lost_records(world: &World, log: &PartitionLog) -> bool {
    has_bucket_lost(world, source_group(log.group_id()), &offsets_of(log))
}

fn has_bucket_lost(world: &World, group: RaftGroupId, offsets: &Range<Offset>) -> bool {
    let has_lost = world
        .cluster
        .bucket
        .faults
        .lock()
        .lost_at_ms
        .contains_key(&group);
    has_lost && in_bucket(world, group).is_ok_and(|has| first_uncovered(offsets, has).is_some())
}

/// The logs of tiered topics on a running broker, each with the group of its partition.
fn tiered_logs(world: &World, host: &Host) -> impl Iterator<Item = (RaftGroupId, PartitionLog)> {
    let logs = host
        .logs()
        .into_iter()
        .map(|log| (source_group(log.group_id()), log));
    logs.filter(|(group, _)| world.cluster.plan.group(*group).is_tiered())
}

fn offsets_of(log: &PartitionLog) -> Range<Offset> {
    log.log_start_offset()..log.log_end_offset()
}

fn in_bucket(world: &World, group: RaftGroupId) -> Result<Vec<Range<Offset>>, String> {
    let mut ranges = Vec::new();
    for bytes in (world.cluster.bucket.server).readable_batches(location_of(group)) {
        ranges.extend(
            stored(&bytes)?
                .iter()
                .map(|it| it.base_offset..it.next_offset),
        );
    }
    Ok(ranges)
}

fn first_uncovered(offsets: &Range<Offset>, mut ranges: Vec<Range<Offset>>) -> Option<Offset> {
    ranges.sort_by_key(|range| range.start);
    let next = ranges
        .iter()
        .fold(offsets.start, |next, range| match range.start <= next {
            true => next.max(range.end),
            false => next,
        });
    (next < offsets.end).then_some(next)
}

/// Whether the bucket may have lost objects after the broker's last check of it began.
fn may_be_unaware_of_loss(world: &World, host: &Host, group: RaftGroupId) -> bool {
    let faults = world.cluster.bucket.faults.lock();
    let is_recent =
        |at_ms: Option<u64>, time_ms| at_ms.is_some_and(|at_ms| world.now_ms < at_ms + time_ms);
    let check_ms = if faults.may_be_slow(world.now_ms) {
        SLOW_REQUEST_MAX_MS
    } else {
        CHECK_MAX_MS
    };
    let lost_at_ms = faults.lost_at_ms.get(&group);
    is_recent(
        lost_at_ms.map(|at_ms| host.frozen_at.unwrap_or(0).max(*at_ms)),
        check_ms,
    )
}
