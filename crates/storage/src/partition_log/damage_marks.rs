//! Keeps known damage through a restart: a damaged segment has a file `.damaged` beside its own, and loses it with them.
//!
//! Invariant: the file's name is the mark, so a full disk needs no block for it. Its content only adds details, and is
//! ignored unless its checksum is right. Release 0.5 ignores the file, and deletes it with the log's folder.

use std::io::{self, ErrorKind, IoSlice};
use std::path::Path;
use std::time::Duration;

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::crc32c;
use parking_lot::MutexGuard;

use super::SharedLog;
use super::damage::DamagedSegment;
use super::state::LogState;
use crate::disk::{Disk, read_whole_file};
use crate::error::{LogDamage, StorageError};
use crate::segment::open_files::remove_file;
use crate::segment::{
    SegmentFileKind, SegmentId, damage_mark_name, file_name, parse_damage_mark_name,
    parse_file_name,
};

/// Time until a mark that could not be stored is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl SharedLog {
    /// Records the damage that the error reports, if any, and stores its mark. Waits for the disk.
    pub fn report_damage(
        &self,
        mut state: MutexGuard<'_, LogState>,
        id: SegmentId,
        error: &StorageError,
    ) {
        let is_new = state.record_damage(self.group, id, error);
        drop(state);
        if is_new {
            self.store_damage_marks();
            self.core.damage_signal.notify();
        }
    }

    /// Returns whether all known damage of the log is durable. If not, the flusher tries again.
    pub fn store_damage_marks(&self) -> bool {
        let unstored: Vec<DamagedSegment> = {
            let state = self.lock();
            let damaged = state.damaged.iter().filter(|_| !state.is_deleted);
            damaged.filter(|it| !it.is_stored).cloned().collect()
        };
        for segment in unstored {
            if let Err(error) = self.store_damage_mark(&segment) {
                tracing::debug!(raft_group_id = %self.group, %error, "damage mark not stored, will retry");
                self.core.flusher_queue.schedule_retry(RETRY_INTERVAL);
                return false;
            }
            let mut state = self.lock();
            let same = state.damaged.iter_mut().filter(|it| it.id == segment.id);
            same.for_each(|it| it.is_stored = true);
        }
        true
    }

    fn store_damage_mark(&self, segment: &DamagedSegment) -> Result<(), StorageError> {
        let (disk, path) = (
            self.core.files.disk(),
            self.core.files.damage_mark_path(self.group, segment.id),
        );
        let file = match disk.open(&path, true) {
            // Without its folder, the log is either deleted or found damaged at each start.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(|e| StorageError::io("cannot create", &path, e))?,
        };
        if let Err(error) = file.write_at(&[IoSlice::new(encode(segment).as_bytes())], 0) {
            tracing::debug!(file = %path.display(), %error, "damage mark stored without details");
        }
        let dir = path.parent().expect("a mark is in the folder of its log");
        disk.sync_dir(dir)
            .map_err(|e| self.core.handle_sync_error(dir, e))
    }
}

impl LogState {
    /// For recovery: records the damage that the marks in the log's folder name. Removes those whose segments are gone,
    /// before another segment can take the name.
    pub fn restore_damage(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        group: RaftGroupId,
    ) -> io::Result<()> {
        for name in disk.list(dir)? {
            let Some(id) = parse_damage_mark_name(&name) else {
                continue;
            };
            let path = dir.join(damage_mark_name(id));
            if !self.segments.iter().any(|segment| segment.id() == id) {
                self.has_new_files |= remove_file(disk, &path);
                continue;
            }
            let content = read_whole_file(disk, &path).unwrap_or_default();
            let (tombstones_kept_from, damage) =
                decode(&content, dir, group).unwrap_or_else(|| {
                    let damage = LogDamage {
                        group,
                        file: dir.join(file_name(id, SegmentFileKind::Log)),
                        position: 0,
                        why: "the segment was found damaged before this start".into(),
                    };
                    (self.compacted_end(), damage)
                });
            match self.damaged.iter().position(|it| it.id == id) {
                Some(at) => _ = self.damaged.remove(at),
                None => damage.log_error(&self.name_or_group_id(group)),
            }
            self.damaged.push(DamagedSegment {
                id,
                damage,
                tombstones_kept_from,
                is_stored: true,
                rewrite_call_count: 0,
            });
        }
        Ok(())
    }
}

/// One line of text, with the checksum of the rest at its start.
fn encode(segment: &DamagedSegment) -> String {
    let LogDamage {
        file,
        position,
        why,
        ..
    } = &segment.damage;
    let name = file.file_name().unwrap_or_default().display();
    let details = format!("{} {name} {position} {why}\n", segment.tombstones_kept_from);
    format!("{:08x} {details}", crc32c(details.as_bytes()))
}

fn decode(content: &[u8], dir: &Path, group: RaftGroupId) -> Option<(Offset, LogDamage)> {
    let (crc, details) = str::from_utf8(content).ok()?.split_once(' ')?;
    if crc != format!("{:08x}", crc32c(details.as_bytes())) {
        return None;
    }
    let mut fields = details.strip_suffix('\n')?.splitn(4, ' ');
    let tombstones_kept_from = Offset(fields.next()?.parse().ok()?);
    let name = fields.next().filter(|it| parse_file_name(it).is_some())?;
    let damage = LogDamage {
        group,
        file: dir.join(name),
        position: fields.next()?.parse().ok()?,
        why: fields.next()?.into(),
    };
    Some((tombstones_kept_from, damage))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_details_round_trip_and_any_damage_to_them_is_found() {
        let (dir, group) = (Path::new("/log"), RaftGroupId(7));
        let (base_offset, generation) = (Offset(12), 3);
        let id = SegmentId {
            base_offset,
            generation,
        };
        let damage = LogDamage {
            group,
            file: dir.join(file_name(id, SegmentFileKind::Sidecar)),
            position: 52,
            why: "the slot is wrong".into(),
        };
        let text = encode(&DamagedSegment {
            id,
            damage: damage.clone(),
            tombstones_kept_from: Offset(40),
            is_stored: false,
            rewrite_call_count: 0,
        });
        assert_eq!(
            (damage_mark_name(id).as_str(), &text[8..]),
            (
                "00000000000000000012.3.damaged",
                " 40 00000000000000000012.3.raft 52 the slot is wrong\n"
            )
        );
        let mut bytes = text.into_bytes();
        assert_eq!(decode(&bytes, dir, group), Some((Offset(40), damage)));
        for bit in 0..bytes.len() * 8 {
            assert_eq!(decode(&bytes[..bit / 8], dir, group), None);
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bytes, dir, group), None);
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
