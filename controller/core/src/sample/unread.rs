//! What a group of any type has not read in one partition. Pure.
//!
//! Invariant: lag is what the group can still read. Deleted offsets are a number of their own.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreadOffsets {
    pub lag: u64,
    /// Offsets that were deleted before the group read them.
    pub skipped: u64,
}

impl UnreadOffsets {
    /// Without a position, the whole log is left to read. Clients may commit any number, also one beyond the end.
    pub fn new(position: Option<i64>, start_offset: i64, end_offset: i64) -> Self {
        let position = position
            .filter(|offset| *offset >= 0)
            .unwrap_or(start_offset);
        Self {
            lag: offset_distance(position.max(start_offset), end_offset),
            skipped: offset_distance(position, start_offset),
        }
    }
}

/// The offsets from `from` up to `to`; 0 if `from` is ahead.
pub fn offset_distance(from: i64, to: i64) -> u64 {
    to.max(from).abs_diff(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_what_is_left_to_read() {
        let unread = |position| {
            let UnreadOffsets { lag, skipped } = UnreadOffsets::new(position, 5, 20);
            (lag, skipped)
        };
        assert_eq!(unread(Some(12)), (8, 0));
        assert_eq!(unread(Some(2)), (15, 3));
        assert_eq!(unread(Some(i64::MAX)), (0, 0));
        assert_eq!(unread(Some(i64::MIN)), (15, 0));
        assert_eq!(unread(None), (15, 0));
    }
}
