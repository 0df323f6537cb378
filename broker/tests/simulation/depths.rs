//! Counts the entries that leaders have in flight, to show that faults meet full pipelines.

use std::collections::BTreeMap;

use chronik_types::id::{BrokerId, RaftGroupId};

use crate::host::Hosts;

/// What a run has covered.
#[derive(Debug, Clone, Copy, Default)]
pub struct Covered {
    /// The most entries that one leader had in flight.
    deepest: u64,
    /// Leaders whose process ended while they had several entries in flight.
    died: usize,
    /// Leaders that stepped down or were replaced while they had several.
    deposed: usize,
}

#[derive(Default)]
pub struct Depths {
    /// The leaders that had several entries in flight at the last step, with the number of their process.
    deep: BTreeMap<(BrokerId, RaftGroupId), u64>,
    pub covered: Covered,
}

impl Depths {
    pub fn observe(&mut self, hosts: &Hosts) {
        let before = std::mem::take(&mut self.deep);
        let mut survivors = 0;
        for host in hosts.values() {
            for (group, replica) in host
                .running
                .iter()
                .flat_map(|running| running.replicas.all())
            {
                let was_deep = before.get(&(host.id, group)) == Some(&host.process_count);
                survivors += usize::from(was_deep);
                if !replica.leadership().borrow().ready {
                    self.covered.deposed += usize::from(was_deep);
                    continue;
                }
                let indexes = replica.log_indexes();
                let depth = indexes.last.saturating_sub(indexes.applied);
                self.covered.deepest = self.covered.deepest.max(depth);
                if depth > 1 {
                    self.deep.insert((host.id, group), host.process_count);
                }
            }
        }
        self.covered.died += before.len() - survivors;
    }
}
