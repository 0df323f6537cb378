//! Decides when the backup of a compacted log is replaced. In between, new records are appended to it. No I/O.
//!
//! Invariant: a backup has the newest record below its end of every key that is not deleted, and no deleted key without
//! its tombstone.

use chronik_broker_replication::replica::TierState;
use chronik_storage::SegmentSummary;
use chronik_tier::manifest::Manifest;

/// Pages below this size stand for many small objects, which make a restore slow.
const SMALL_PAGE_BYTES: u64 = 256 << 20;

/// Whether compaction has removed more than half of what the backup has.
pub fn is_bloated(state: &TierState, local: &[SegmentSummary]) -> bool {
    state.is_backup && state.has_records() && state.size_bytes / 2 > size_bytes(local)
}

/// `tidies`: it is time for the daily cleaning, so any gain is enough.
pub fn needs_replacing(
    state: &TierState,
    manifest: &Manifest,
    local: &[SegmentSummary],
    tidies: bool,
) -> bool {
    // Compaction may have removed the tombstone of a key that the backup has.
    let is_overtaken = local
        .iter()
        .any(|one| one.is_compacted && one.next_offset.0 > manifest.end_offset);
    // Another cluster may have compacted it with records of its own.
    let is_unknown = manifest.size_bytes() != state.size_bytes;
    let is_untidy = state.size_bytes > size_bytes(local)
        || state.size_bytes < manifest.pages.len() as u64 * SMALL_PAGE_BYTES;
    is_overtaken || is_unknown || is_bloated(state, local) || tidies && is_untidy
}

fn size_bytes(local: &[SegmentSummary]) -> u64 {
    local.iter().map(|one| one.size_bytes).sum()
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::values::segments;
    use chronik_storage::SegmentState::{Active, Sealed};
    use chronik_tier::manifest::Segment;
    use chronik_types::offset::Offset;

    use super::*;

    #[test]
    fn a_backup_is_replaced_when_compaction_overtakes_it_or_has_removed_enough() {
        let mut local = segments(&[(Sealed, 500, 0), (Active, 500, 0)]);
        local[0].is_compacted = true;
        for (end_offset, size_bytes, tidies, expected) in [
            (100, 500, true, false),
            (99, 500, false, true),
            (200, 2_000, false, false),
            (200, 2_002, false, true),
            (200, 1_000, true, false),
            (200, 1_001, true, true),
        ] {
            let state = TierState {
                is_backup: true,
                end_offset: Offset(end_offset),
                size_bytes,
                ..TierState::default()
            };
            let manifest = Manifest {
                end_offset,
                segments: vec![Segment {
                    size_bytes,
                    ..Segment::default()
                }],
                ..Manifest::default()
            };
            assert_eq!(
                needs_replacing(&state, &manifest, &local, tidies),
                expected,
                "{state:?}"
            );
        }
    }
}
