//! The configs that each topic has had in a run. A broker acts on those of its own image, so several can be in force.

use std::collections::BTreeMap;

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::Hosts;
use crate::host::Host;
use crate::plan::GroupPlan;

/// Longer than a broker with a working disk takes to apply an image, and to end what it has begun with the last one.
const APPLY_MAX_MS: u64 = 4_000;

/// One for each run.
pub struct ConfigHistory {
    latest: BTreeMap<RaftGroupId, GroupPlan>,
    replaced: Vec<ReplacedConfigs>,
    now_ms: u64,
}

struct ReplacedConfigs {
    group: GroupPlan,
    /// The revision of the first image without them.
    revision: u64,
    in_force_until_ms: u64,
    /// The end of the longest log while they were in force.
    log_end: Offset,
}

impl ConfigHistory {
    pub fn new(groups: &[GroupPlan]) -> ConfigHistory {
        ConfigHistory {
            latest: groups.iter().map(|one| (one.id, one.clone())).collect(),
            replaced: Vec::new(),
            now_ms: 0,
        }
    }

    pub fn latest(&self, group: RaftGroupId) -> &GroupPlan {
        &self.latest[&group]
    }

    /// The latest configs, and the earlier ones on which some broker may still act.
    pub fn in_force(&self, group: RaftGroupId) -> impl Iterator<Item = &GroupPlan> {
        (self.replaced.iter())
            .filter(move |old| old.group.id == group && old.in_force_until_ms > self.now_ms)
            .map(|old| &old.group)
            .chain([self.latest(group)])
    }

    /// All configs so far, each with the end of the records to which it may have been applied.
    pub fn all(&self, group: RaftGroupId) -> impl Iterator<Item = (&GroupPlan, Offset)> {
        (self.replaced.iter())
            .filter(move |old| old.group.id == group)
            .map(|old| (&old.group, old.log_end))
            .chain([(self.latest(group), Offset(i64::MAX))])
    }

    /// The image with this revision is the first that has these configs.
    pub(super) fn record_change(&mut self, group: GroupPlan, revision: u64) {
        self.replaced.push(ReplacedConfigs {
            group: self.latest.insert(group.id, group).unwrap(),
            revision,
            in_force_until_ms: self.now_ms + APPLY_MAX_MS,
            log_end: Offset::ZERO,
        });
    }

    pub(super) fn observe(&mut self, hosts: &Hosts, now_ms: u64) {
        self.now_ms = now_ms;
        let running = || hosts.values().flat_map(|host| &host.running);
        let is_held_up = |host: &Host| now_ms < host.frozen_until.max(host.disk_stalls_until);
        for old in &mut self.replaced {
            if running().any(|one| one.health.view.borrow().image.revision < old.revision)
                || (old.in_force_until_ms > now_ms && hosts.values().any(is_held_up))
            {
                old.in_force_until_ms = now_ms + APPLY_MAX_MS;
            }
            if old.in_force_until_ms > now_ms {
                let replicas = running().filter_map(|one| one.replicas.get(old.group.id));
                let ends = replicas.map(|replica| replica.log().log_end_offset());
                old.log_end = ends.fold(old.log_end, Ord::max);
            }
        }
    }
}
