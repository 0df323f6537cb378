//! The cluster level that each kind and version of a stored format needs.
//!
//! Invariant: nothing is written above the level that the data folder has recorded. A writer chooses its kind or
//! version by that level, and this table stops one that has not. `tests/formats/` pins the table and the bytes.

use chronik_types::cluster_level::ClusterLevel;

/// A format with several kinds or versions. The other formats get a row here with their second version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoredFormat {
    WalRecord,
    /// An entry in a WAL record.
    WalPayload,
    /// Also the WAL records that describe segments.
    Checkpoint,
    ProducerState,
    /// What a replica saves with its log.
    ReplicaState,
    /// The description of a log for a copy.
    Manifest,
    /// The file that describes an unfinished copy.
    CopyDescription,
}

impl StoredFormat {
    /// The level that a kind or version needs. No level allows one that is not listed.
    #[inline]
    pub fn required_level(self, number: u8) -> ClusterLevel {
        match (self, number) {
            (Self::WalRecord, 1..=11)
            | (Self::WalPayload, 0..=4)
            | (Self::Checkpoint | Self::ReplicaState, 1..=4)
            | (Self::ProducerState | Self::Manifest, 1..=2)
            | (Self::CopyDescription, 1) => ClusterLevel::FLOOR,
            (Self::CopyDescription, 2) => ClusterLevel::V0_6,
            _ => ClusterLevel(u32::MAX),
        }
    }

    /// Returns `number`. Panics if `level` does not allow it: a stopped broker can still go back one release.
    #[inline]
    pub fn assert_allowed(self, number: u8, level: ClusterLevel) -> u8 {
        assert!(
            self.required_level(number) <= level,
            "{self:?} {number} must not be written at cluster level {level}"
        );
        number
    }
}
