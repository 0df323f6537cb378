//! Invariant: once the cluster is quiet, a log has no files but those of its segments. Compaction, retention, copies
//! and repairs leave nothing behind, also if a crash has interrupted them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use chronik_storage::SegmentState;
use chronik_types::id::RaftGroupId;

use crate::world::World;

/// The files that are still to be removed.
pub fn missing(world: &World) -> Vec<String> {
    let mut missing = Vec::new();
    for host in world.hosts.values() {
        let Some(running) = &host.running else {
            continue;
        };
        let (paths, groups) = (host.disk.paths(), running.storage.group_ids());
        let mut stems = BTreeMap::<_, BTreeSet<_>>::new();
        for (group, path) in paths.iter().filter_map(|it| Some((group_of(it)?, it))) {
            stems.entry(group).or_default().extend(path.file_stem());
        }
        for (group, stems) in stems {
            let segments = match running.replicas.get(group) {
                // A repair that cannot end keeps what it has fetched.
                Some(replica) if !replica.log().is_damaged() => replica.log().segments(),
                _ if groups.contains(&group) => continue,
                _ => Vec::new(),
            };
            let flushed = (segments.iter()).filter(|it| it.state != SegmentState::Unflushed);
            let count = flushed.count();
            if stems.len() > count {
                let broker = host.id;
                missing.push(format!(
                    "group {group}: broker {broker} has the files {stems:?} for {count} segments"
                ));
            }
        }
    }
    missing
}

fn group_of(file: &Path) -> Option<RaftGroupId> {
    let folder = file.parent()?;
    let number = folder.file_name()?.to_str()?.parse().ok()?;
    (folder.parent()?.ends_with("partitions")).then_some(RaftGroupId(number))
}
