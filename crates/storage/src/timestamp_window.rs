//! Limits how far apart in time the records may be that are kept, and therefore expire, together.
//!
//! Retention goes by the newest record of a segment or an object. So whatever puts records into one checks this limit
//! first: a leader that fills an entry, a flush, a compaction that merges segments, and an upload.

use chronik_types::record_batch::batch_headers;

use crate::entry::LogEntry;

/// Begins at the first timestamp that it is given, like a segment of Apache Kafka. Earlier timestamps always fit,
/// because a log is deleted from its front, so their records could not expire sooner anyway.
#[derive(Debug, Clone, Copy)]
pub struct TimestampWindow {
    /// Negative until there is one.
    first_ms: i64,
    /// `None`: no limit.
    length_ms: Option<i64>,
}

impl TimestampWindow {
    pub fn new(length_ms: Option<i64>) -> TimestampWindow {
        TimestampWindow {
            first_ms: -1,
            length_ms,
        }
    }

    /// Returns false, and changes nothing, if the timestamp lies past the window's end. A negative one stands for
    /// records without timestamps.
    pub fn try_add(&mut self, timestamp_ms: i64) -> bool {
        if self.first_ms < 0 {
            self.first_ms = timestamp_ms;
            return true;
        }
        let distance_ms = timestamp_ms.saturating_sub(self.first_ms);
        self.length_ms.is_none_or(|length| distance_ms <= length)
    }

    /// Returns whether all batches of the entry fit.
    pub(crate) fn try_add_entry(&mut self, entry: EntryTimestamps) -> bool {
        self.try_add(entry.first_ms) && self.try_add(entry.newest_ms)
    }

    /// Begins the window again, at this entry.
    pub(crate) fn restart_at(&mut self, entry: EntryTimestamps) {
        self.first_ms = entry.first_ms;
    }
}

/// From the headers of an entry's batches. Both are negative if no batch has a timestamp.
#[derive(Debug, Clone, Copy)]
pub struct EntryTimestamps {
    /// The largest timestamp of the first batch that has one.
    first_ms: i64,
    newest_ms: i64,
}

impl EntryTimestamps {
    pub fn from_entry(entry: &LogEntry) -> EntryTimestamps {
        let (mut first_ms, mut newest_ms) = (-1, -1);
        let batches = entry.batches().map_or(&[][..], |bytes| bytes);
        for (_, header) in batch_headers(batches).flatten() {
            if first_ms < 0 {
                first_ms = header.max_timestamp;
            }
            newest_ms = header.max_timestamp.max(newest_ms);
        }
        EntryTimestamps {
            first_ms,
            newest_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_timestamps_past_the_end_are_refused() {
        let mut window = TimestampWindow::new(Some(10));
        let fits = [-1, 100, 110, 111, 5, i64::MIN, i64::MAX, 110].map(|at| window.try_add(at));
        assert_eq!(fits, [true, true, true, false, true, true, false, true]);
        let mut unlimited = TimestampWindow::new(None);
        assert!(unlimited.try_add(0) && unlimited.try_add(i64::MAX));
    }
}
