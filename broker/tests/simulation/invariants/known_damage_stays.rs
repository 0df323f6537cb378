//! Invariant: damage that a broker has found is still on record after a restart, for as long as the log has the file.
//! The run checks that as soon as the storage is open, before any read finds the damage again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chronik_storage::{PartitionLog, SegmentSummary};
use chronik_types::id::{BrokerId, RaftGroupId};

use crate::host::Host;
use crate::reached;
use crate::world::World;

/// Longer than a working disk takes to record damage.
const RECORD_MAX_MS: u64 = 500;

#[derive(Default)]
pub struct KnownDamageStays {
    known: BTreeMap<(BrokerId, RaftGroupId), KnownDamage>,
    checked_at_ms: u64,
}

struct KnownDamage {
    file: PathBuf,
    content: Option<Vec<u8>>,
    /// The number of the process that has it on record.
    process: u64,
    /// For how long the disk has worked since.
    working_ms: u64,
}

impl KnownDamageStays {
    pub fn check(&mut self, world: &World) -> Result<(), String> {
        let passed_ms = world.now_ms - std::mem::replace(&mut self.checked_at_ms, world.now_ms);
        for host in world.hosts.values().filter(|host| host.has_flipped_bit) {
            for log in &host.logs() {
                let group = log.group_id();
                let earlier = self.known.remove(&(host.id, group));
                if let Some(earlier) = earlier.as_ref().filter(|it| it.must_be_known(host, log)) {
                    if !log.is_damaged() {
                        let (id, file) = (host.id, earlier.file.display());
                        return Err(format!(
                            "a restart forgets known damage: {file} of broker {id}"
                        ));
                    }
                    reached::note("restart with known damage");
                }
                // A file that only this process cannot read is whole for the next one.
                let Some(damage) = log.damage().filter(|_| !host.cannot_read) else {
                    continue;
                };
                let same =
                    earlier.filter(|it| it.process == host.process_count && it.file == damage.file);
                let mut known = same.unwrap_or_else(|| KnownDamage {
                    content: host.disk.content(&damage.file),
                    file: damage.file,
                    process: host.process_count,
                    working_ms: 0,
                });
                known.working_ms += passed_ms * u64::from(has_working_disk(world, host));
                self.known.insert((host.id, group), known);
            }
        }
        Ok(())
    }
}

impl KnownDamage {
    /// Whether a new process has opened a log that still has this damage.
    fn must_be_known(&self, host: &Host, log: &PartitionLog) -> bool {
        self.process != host.process_count
            && self.working_ms > RECORD_MAX_MS
            && !host.has_gone_back
            && self.content.is_some()
            && host.disk.content(&self.file) == self.content
            && segment_of_file(log, &self.file)
                .is_some_and(|it| it.next_offset > log.log_start_offset())
    }
}

fn has_working_disk(world: &World, host: &Host) -> bool {
    let plan = &world.cluster.plan;
    world.now_ms >= host.frozen_until.max(host.disk_stalls_until)
        && !host.is_dying
        && (host.fsync_max_ms, host.capacity_bytes) == (plan.fsync_max_ms, plan.disk_bytes)
}

/// A segment's files are named after its base offset.
pub fn segment_of_file(log: &PartitionLog, file: &Path) -> Option<SegmentSummary> {
    let base_offset: i64 = file
        .file_name()?
        .to_str()?
        .split('.')
        .next()?
        .parse()
        .ok()?;
    let mut segments = log.segments().into_iter();
    segments.find(|it| it.base_offset.0 == base_offset && it.size_bytes > 0)
}
