//! Counts what a run has met, to show that the faults reach the rare paths.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use chronik_types::id::{BrokerId, RaftGroupId};

use crate::world::World;

const COUNT_INTERVAL_MS: u64 = 50;

#[derive(Default)]
pub struct Coverage {
    /// The leaders that had several entries in flight at the last step, with the number of their process.
    busy_leaders: BTreeMap<(BrokerId, RaftGroupId), u64>,
    moving: BTreeSet<RaftGroupId>,
    /// The index and the term of each replica's last entry at the last step, with the number of its process.
    last_entries: BTreeMap<(BrokerId, u64, RaftGroupId), (u64, u64)>,
    /// Only what has happened is listed.
    counts: BTreeMap<&'static str, u64>,
}

/// All that a run can meet.
pub const EVENTS: [&str; 11] = [
    "busy leader died",
    "busy leader deposed",
    "move ended",
    "copy installed",
    "log repaired",
    "retention",
    "compaction",
    "records only in the bucket",
    "start with an outdated image",
    "log truncated",
    "missed entries fetched",
];

impl Coverage {
    pub fn observe(&mut self, world: &World) {
        self.observe_leaders(world);
        self.observe_tails(world);
        if !world.now_ms.is_multiple_of(COUNT_INTERVAL_MS) {
            return;
        }
        let image = world.image();
        for partition in image.partitions() {
            let group = partition.raft_group_id;
            if partition.active_reassignment().is_some() {
                self.moving.insert(group);
            } else if self.moving.remove(&group) {
                self.add("move ended", 1);
            }
            let is_tiered = world
                .replicas(group)
                .any(|one| one.local_start_offset() > one.log_start_offset());
            self.raise("records only in the bucket", is_tiered.into());
        }
        for running in world.hosts.values().flat_map(|host| &host.running) {
            let (metrics, view) = (&running.metrics, running.health.view.borrow());
            self.raise("copy installed", metrics.raft.snapshot_transfers.get());
            self.raise("log repaired", metrics.repairs.get());
            self.raise("retention", metrics.retention_runs.get());
            self.raise("compaction", metrics.compactions.get());
            let is_outdated = !view.live && (1..image.revision).contains(&view.image.revision);
            self.raise("start with an outdated image", is_outdated.into());
        }
    }

    fn observe_leaders(&mut self, world: &World) {
        let before = std::mem::take(&mut self.busy_leaders);
        let mut survivors = 0;
        for host in world.hosts.values() {
            for (group, replica) in host
                .running
                .iter()
                .flat_map(|running| running.replicas.all())
            {
                let was_busy = before.get(&(host.id, group)) == Some(&host.process_count);
                survivors += usize::from(was_busy);
                if !replica.watch_leadership().borrow().ready {
                    self.add("busy leader deposed", was_busy.into());
                    continue;
                }
                let indexes = replica.log_indexes();
                if indexes.last > indexes.applied + 1 {
                    self.busy_leaders
                        .insert((host.id, group), host.process_count);
                }
            }
        }
        self.add("busy leader died", (before.len() - survivors) as u64);
    }

    fn observe_tails(&mut self, world: &World) {
        for host in world.hosts.values() {
            for (group, replica) in host.running.iter().flat_map(|it| it.replicas.all()) {
                let Some(last) = replica.log().last_entry_id() else {
                    continue;
                };
                let key = (host.id, host.process_count, group);
                let (index, term) = self.last_entries.insert(key, last).unwrap_or(last);
                let starts = (last.1 != term).then(|| replica.log().term_starts());
                let is_replaced =
                    (starts.iter().flatten()).any(|it| it.term > term && it.first_index <= index);
                self.add("log truncated", (last.0 < index || is_replaced).into());
            }
        }
        for group in world.cluster.segment_servers.continued.lock().drain(..) {
            // A compacted segment only comes with the whole log.
            let is_compacted = world.cluster.plan.group(group).is_compacted();
            self.add("missed entries fetched", (!is_compacted).into());
        }
    }

    fn add(&mut self, event: &'static str, count: u64) {
        if count > 0 {
            *self.counts.entry(event).or_default() += count;
        }
    }

    /// For the counters of a process: the highest one stays.
    fn raise(&mut self, event: &'static str, count: u64) {
        self.add(
            event,
            count.saturating_sub(self.counts.get(event).copied().unwrap_or(0)),
        );
    }
}

impl fmt::Debug for Coverage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts.fmt(formatter)
    }
}
