//! A partition's tiered storage state, kept in its Raft log. The leader appends the whole state as one entry, after it
//! has replaced the manifest.
//!
//! Invariant: the manifest reaches at least to `end_offset`. Replicas delete local records only below it, so a
//! leader raises it only over objects that it has uploaded from its log, or compared with it.

use bytes::BufMut;
use chronik_storage::versioned::{VersionedDecodeError, VersionedReader};
use chronik_types::offset::Offset;

/// Stored in place of `is_closed`.
const BACKUP: u8 = 2;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TierState {
    /// Ties the manifest to this Raft group's log. 0: a read-only partition has no manifest yet.
    pub log_id: u64,
    /// The partition's log start offset. That of the local log may be higher.
    pub start_offset: Offset,
    /// The manifest's start offset, which follows the partition's.
    pub kept_offset: Offset,
    pub end_offset: Offset,
    /// The records below it were written in another cluster. The local log has empty batches in their place.
    pub foreign_end_offset: Offset,
    pub size_bytes: u64,
    /// Retention by time deletes nothing before records of this time expire.
    pub oldest_ms: i64,
    /// The tier was turned off, and the log start was raised for that.
    pub is_closed: bool,
    /// The bucket has a backup of a compacted log, and the replicas have all its records. Implies `is_closed`.
    pub is_backup: bool,
    /// Revision of the image by which the tier was last turned on or off.
    pub revision: u64,
}

impl TierState {
    /// Whether any record that is not deleted is in the bucket.
    pub fn has_records(&self) -> bool {
        self.start_offset < self.end_offset
    }

    /// Whether a replica may lack records that the bucket has.
    pub fn relies_on_bucket(&self) -> bool {
        self.has_records() && !self.is_backup
    }

    /// The state according to an image of this revision. `None` if the image is older than the last change and
    /// contradicts it, as the saved image of a broker that cannot reach the controllers may be.
    pub fn with_enabled(self, is_enabled: bool, revision: u64) -> Option<TierState> {
        match self.is_closed == is_enabled {
            true => (revision >= self.revision).then_some(TierState {
                is_closed: !is_enabled,
                is_backup: false,
                revision,
                ..self
            }),
            false => Some(self),
        }
    }

    /// The state after an entry. The first id stays: its proposer may have tried again with another.
    pub(super) fn after_entry(
        before: Option<TierState>,
        entry: TierState,
        log_start_offset: Offset,
    ) -> TierState {
        let next = before
            .filter(|before| before.log_id != 0 && before.log_id != entry.log_id)
            .unwrap_or(entry);
        TierState {
            start_offset: next.start_offset.max(log_start_offset),
            ..next
        }
    }

    pub(super) fn encode(&self, out: &mut impl BufMut) {
        out.put_u64(self.log_id);
        for offset in [
            self.start_offset,
            self.kept_offset,
            self.end_offset,
            self.foreign_end_offset,
        ] {
            out.put_i64(offset.0);
        }
        out.put_u64(self.size_bytes);
        out.put_i64(self.oldest_ms);
        out.put_u8(if self.is_backup {
            BACKUP
        } else {
            self.is_closed.into()
        });
        out.put_u64(self.revision);
    }

    pub(super) fn decode(
        reader: &mut VersionedReader<'_>,
    ) -> Result<TierState, VersionedDecodeError> {
        let offset = |reader: &mut VersionedReader<'_>| match reader.i64()? {
            ..0 => Err(reader.invalid_data_error()),
            offset => Ok(Offset(offset)),
        };
        let state = TierState {
            log_id: reader.u64()?,
            start_offset: offset(reader)?,
            kept_offset: offset(reader)?,
            end_offset: offset(reader)?,
            foreign_end_offset: offset(reader)?,
            size_bytes: reader.u64()?,
            oldest_ms: reader.i64()?,
            ..TierState::default()
        };
        let mode = reader.u8()?;
        if mode > BACKUP {
            return Err(reader.invalid_data_error());
        }
        Ok(TierState {
            is_closed: mode > 0,
            is_backup: mode == BACKUP,
            revision: reader.u64()?,
            ..state
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::raft::codec::{decode_control, encode_control};
    use crate::replica::raft::entry::ControlEntry;

    #[test]
    fn each_mode_is_read_back() {
        for (is_closed, is_backup) in [(false, false), (true, false), (true, true)] {
            let entry = ControlEntry::Tier(TierState {
                is_closed,
                is_backup,
                revision: 7,
                ..TierState::default()
            });
            assert_eq!(decode_control(&encode_control(entry)).unwrap(), entry);
        }
    }

    #[test]
    fn an_old_image_turns_the_tier_neither_off_nor_on() {
        let on = TierState {
            revision: 10,
            ..TierState::default()
        };
        assert_eq!(on.with_enabled(false, 9), None);
        assert_eq!(on.with_enabled(true, 12), Some(on));
        let off = on.with_enabled(false, 11).unwrap();
        assert!(off.is_closed);
        assert_eq!(off.with_enabled(true, 10), None);
        assert_eq!(
            off.with_enabled(true, 12),
            Some(TierState { revision: 12, ..on })
        );
    }
}
