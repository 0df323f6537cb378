//! A partition's part in a mirror, kept in its Raft log. The leader appends the whole state as one entry.
//!
//! ```text
//!                 +------ Failed ------+
//!                 |         |          v
//!  new topic -> Starting - Copying -> Stopping -> Stopped
//!                           ^                       |
//!  own topic ------------> Sealed <---------------->+
//! ```
//!
//! Invariant: the producer table never mixes the producers of two clusters.

use bytes::BufMut;
use chronik_storage::versioned::{VersionedDecodeError, VersionedReader};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MirrorEntry {
    /// The epoch of the image's state that this entry follows.
    pub epoch: u64,
    pub phase: MirrorPhase,
    pub source_epochs: SourceEpochs,
    /// The source's high watermark at `contact_ms`.
    pub source_end_offset: Offset,
    /// When the source last responded; 0: never.
    pub contact_ms: i64,
    /// The log has everything that the source had at this time, or was empty then. 0: unknown.
    pub synced_ms: i64,
    pub lost_offset_count: u64,
    /// Where copying has ended. Before that: how far lost offsets are counted.
    pub end_offset: Offset,
    /// The transactions that were open when copying ended.
    pub aborted_count: u16,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MirrorPhase {
    /// The log does not start where the source's does yet, so it is not served.
    #[default]
    Starting,
    Copying,
    Failed(MirrorFailure),
    /// Nothing is fetched from here on, because local markers follow.
    Stopping,
    Stopped,
    /// The topic's own records are complete, but its open transactions may still end.
    Sealed,
}

/// Why a partition cannot follow its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MirrorFailure {
    #[error("the source's addresses belong to another cluster now")]
    OtherCluster,
    #[error("the source has deleted the topic")]
    Deleted,
    #[error("the source has deleted the topic and created it again")]
    Recreated,
    #[error("the source has truncated its log, and lacks records that were copied")]
    Truncated,
    #[error("the source sends a broken record batch")]
    Broken,
    #[error("the source has records in format 0 or 1, from before Apache Kafka 0.11")]
    OldFormat,
    #[error(
        "the copy was behind for longer than delete.retention.ms, so the source's compaction may have removed \
         tombstones and markers that it lacks: copy the topic again"
    )]
    Overtaken,
    #[error("the source has more open transactions in the partition than Chronik supports")]
    TooManyTransactions,
    #[error(
        "the source may have lost the marker of a transaction that is open here, so its outcome is unknown: upgrade \
         the source if it runs release 0.2, and copy the topic again"
    )]
    MarkerMissing,
}

/// The source's leader epochs around the log end. The log's own batches have the local epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceEpochs {
    before: LeaderEpoch,
    /// Recorded ahead of its first batch, which may never arrive.
    newest: LeaderEpoch,
    newest_from: Offset,
}

/// A phase is stored as its index in this list.
const PHASES: [MirrorPhase; 14] = [
    MirrorPhase::Starting,
    MirrorPhase::Copying,
    MirrorPhase::Stopping,
    MirrorPhase::Stopped,
    MirrorPhase::Sealed,
    MirrorPhase::Failed(MirrorFailure::OtherCluster),
    MirrorPhase::Failed(MirrorFailure::Deleted),
    MirrorPhase::Failed(MirrorFailure::Recreated),
    MirrorPhase::Failed(MirrorFailure::Truncated),
    MirrorPhase::Failed(MirrorFailure::Broken),
    MirrorPhase::Failed(MirrorFailure::OldFormat),
    MirrorPhase::Failed(MirrorFailure::Overtaken),
    MirrorPhase::Failed(MirrorFailure::TooManyTransactions),
    MirrorPhase::Failed(MirrorFailure::MarkerMissing),
];

impl MirrorPhase {
    /// Whether the log's producers are those of the source.
    pub fn has_source_producers(self) -> bool {
        !matches!(self, MirrorPhase::Stopped | MirrorPhase::Sealed)
    }

    pub fn is_fetching(self) -> bool {
        matches!(self, MirrorPhase::Starting | MirrorPhase::Copying)
    }
}

impl Default for SourceEpochs {
    fn default() -> Self {
        SourceEpochs {
            before: Self::UNKNOWN,
            newest: Self::UNKNOWN,
            newest_from: Offset::ZERO,
        }
    }
}

impl SourceEpochs {
    pub const UNKNOWN: LeaderEpoch = LeaderEpoch(-1);

    /// The epoch of the last batch of a log that ends at `end`.
    pub fn last_epoch(self, end: Offset) -> LeaderEpoch {
        if end > self.newest_from {
            self.newest
        } else {
            self.before
        }
    }

    /// What has to be recorded before batches of `epoch` are appended at `end`.
    pub fn with_next_epoch(self, epoch: LeaderEpoch, end: Offset) -> SourceEpochs {
        if epoch == self.newest {
            return self;
        }
        SourceEpochs {
            before: self.last_epoch(end),
            newest: epoch,
            newest_from: end,
        }
    }
}

impl MirrorEntry {
    /// Whether this entry empties the producer table: the log changes clusters, or has lost the offsets with the
    /// markers of its open transactions.
    pub(super) fn forgets_producers(&self, before: Option<MirrorEntry>) -> bool {
        self.phase.has_source_producers()
            != before.is_some_and(|before| before.phase.has_source_producers())
            || self.lost_offset_count > before.map_or(0, |before| before.lost_offset_count)
    }

    pub(super) fn encode(&self, out: &mut impl BufMut) {
        out.put_u64(self.epoch);
        let phase = PHASES.iter().position(|phase| *phase == self.phase);
        out.put_u8(phase.expect("every phase is listed") as u8);
        out.put_i32(self.source_epochs.before.0);
        out.put_i32(self.source_epochs.newest.0);
        out.put_i64(self.source_epochs.newest_from.0);
        out.put_i64(self.source_end_offset.0);
        out.put_i64(self.contact_ms);
        out.put_i64(self.synced_ms);
        out.put_u64(self.lost_offset_count);
        out.put_i64(self.end_offset.0);
        out.put_u16(self.aborted_count);
    }

    pub(super) fn decode(
        reader: &mut VersionedReader<'_>,
    ) -> Result<MirrorEntry, VersionedDecodeError> {
        Ok(MirrorEntry {
            epoch: reader.u64()?,
            phase: *PHASES
                .get(usize::from(reader.u8()?))
                .ok_or_else(|| reader.invalid_data_error())?,
            source_epochs: SourceEpochs {
                before: LeaderEpoch(reader.i32()?),
                newest: LeaderEpoch(reader.i32()?),
                newest_from: Offset(reader.i64()?),
            },
            source_end_offset: Offset(reader.i64()?),
            contact_ms: reader.i64()?,
            synced_ms: reader.i64()?,
            lost_offset_count: reader.u64()?,
            end_offset: Offset(reader.i64()?),
            aborted_count: reader.i16()?.cast_unsigned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::cluster_level::ClusterLevel;

    use super::*;
    use crate::replica::TierState;
    use crate::replica::raft::applied::AppliedState;
    use crate::replica::raft::codec::{decode_control, encode_control};
    use crate::replica::raft::entry::ControlEntry;

    #[test]
    fn each_phase_is_read_back_from_the_log_and_from_a_snapshot() {
        for phase in PHASES {
            let entry = MirrorEntry {
                epoch: 1,
                phase,
                source_epochs: SourceEpochs::default().with_next_epoch(LeaderEpoch(2), Offset(3)),
                source_end_offset: Offset(4),
                contact_ms: 5,
                synced_ms: 6,
                lost_offset_count: 7,
                end_offset: Offset(8),
                aborted_count: 9,
            };
            let control = ControlEntry::Mirror(entry);
            assert_eq!(decode_control(&encode_control(control)), Ok(control));
            for tier in [None, Some(TierState::default())] {
                let applied = AppliedState {
                    tier,
                    mirror: Some(entry),
                    ..AppliedState::default()
                };
                let read = AppliedState::decode(&applied.encode(ClusterLevel::TOP)).unwrap();
                assert_eq!((read.tier, read.mirror), (tier, Some(entry)));
            }
        }
    }

    #[test]
    fn an_epoch_counts_only_once_a_batch_of_it_is_copied() {
        let epochs = [(3, 0), (5, 10), (6, 10)]
            .iter()
            .fold(SourceEpochs::default(), |epochs, (epoch, end)| {
                epochs.with_next_epoch(LeaderEpoch(*epoch), Offset(*end))
            });
        assert_eq!([10, 11].map(|end| epochs.last_epoch(Offset(end)).0), [3, 6]);
    }
}
