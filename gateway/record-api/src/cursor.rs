//! What is left of a search. The client keeps it, so any gateway can take the next step.
//!
//! Invariant: a cursor grants nothing. It is checked like any other input, and each step checks the ACLs again.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use chronik_rest_types::{RecordSearch, SearchStart};
use chronik_types::cluster_image::Topic;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::admission::check_partition_exists;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SearchCursor {
    topic_id: Uuid,
    /// Whether a search that follows also reads partitions that are added later.
    has_all: bool,
    pub start: CursorStart,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<CursorEnd>,
    /// The earliest timestamp that matches. A start by time alone says where to read, as when a search follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since_ms: Option<i64>,
    /// Where this group has an offset, it takes the place of `start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    pub read_committed: bool,
    /// The offsets to read, by partition. `None` until its leader has responded.
    pub left: BTreeMap<i32, Option<Range<i64>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CursorStart {
    Newest,
    /// A negative one counts back from the end.
    Offset(i64),
    Time(i64),
    End,
}

/// What a search ends before. A time is a filter on each record, except in a search for a group.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum CursorEnd {
    Offset(i64),
    Time(i64),
}

impl SearchCursor {
    /// The request's cursor, or a new one.
    pub fn from_request(request: &RecordSearch, topic: &Topic) -> Result<Self, String> {
        let all = 0..topic.partitions.len() as i32;
        let mut cursor = match &request.cursor {
            Some(text) => {
                Self::decode(text).ok_or("the cursor is not one that a search has returned")?
            }
            None => {
                let has_all = request.partitions.is_empty();
                let partitions = if has_all {
                    &all.clone().collect()
                } else {
                    &request.partitions
                };
                Self {
                    topic_id: topic.topic_id.0,
                    has_all,
                    start: CursorStart::from_request(request)?,
                    end: CursorEnd::from_request(request)?,
                    since_ms: request.time_ms,
                    group: request.group.clone(),
                    read_committed: !request.read_uncommitted,
                    left: partitions.iter().map(|index| (*index, None)).collect(),
                }
            }
        };
        if cursor.topic_id != topic.topic_id.0 {
            return Err(
                "the cursor belongs to another topic, or to a deleted one with this name"
                    .to_owned(),
            );
        }
        cursor
            .left
            .keys()
            .try_for_each(|index| check_partition_exists(topic, *index))?;
        if request.follow && cursor.is_backwards() {
            return Err(
                "a search from newest cannot follow; start from end, or use its follow_cursor"
                    .to_owned(),
            );
        }
        if request.follow && cursor.end.is_some() {
            return Err("a search with an end cannot follow".to_owned());
        }
        if request.follow && cursor.has_all {
            for index in all {
                cursor.left.entry(index).or_insert(Some(0..0));
            }
        }
        Ok(cursor)
    }

    pub fn encode(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).expect("a cursor is plain data"))
    }

    fn decode(text: &str) -> Option<Self> {
        let cursor: Self =
            serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        let is_valid = cursor
            .left
            .values()
            .flatten()
            .all(|range| range.start >= 0 && range.end >= 0);
        is_valid.then_some(cursor)
    }

    pub fn is_backwards(&self) -> bool {
        self.start == CursorStart::Newest
    }

    /// Whether a record with this timestamp is in the search's range of time. A record without one is in no range.
    pub fn includes_time(&self, timestamp: i64) -> bool {
        let is_late_enough = |since: i64| timestamp >= since.max(0);
        let is_early_enough = |until| (0..until).contains(&timestamp);
        self.since_ms.is_none_or(is_late_enough) && self.until_ms().is_none_or(is_early_enough)
    }

    /// The timestamp from which on no record matches. A group commits a position, which must pass no unread record.
    pub fn until_ms(&self) -> Option<i64> {
        match self.end {
            Some(CursorEnd::Time(time_ms)) if self.group.is_none() => Some(time_ms),
            _ => None,
        }
    }

    pub fn remaining_offsets(&self) -> u64 {
        let ranges = self
            .left
            .values()
            .flatten()
            .filter(|range| !range.is_empty());
        ranges.fold(0, |sum: u64, range| {
            sum.saturating_add(range.end.abs_diff(range.start))
        })
    }

    pub fn is_done(&self) -> bool {
        self.remaining_offsets() == 0 && self.left.values().all(Option::is_some)
    }

    /// A cursor for what comes after this one's offsets. A partition whose end is not known yet starts by time, so that
    /// it misses nothing that is written between its election and the next step.
    pub fn cursor_for_new_records(&self, now_ms: i64) -> Self {
        let mut after = Self {
            start: CursorStart::Time(now_ms),
            end: None,
            ..self.clone()
        };
        after
            .left
            .values_mut()
            .flatten()
            .for_each(|range| range.start = range.end);
        after
    }
}

impl CursorEnd {
    fn from_request(request: &RecordSearch) -> Result<Option<Self>, &'static str> {
        match (request.end_offset, request.end_time_ms) {
            (Some(_), Some(_)) => Err("give either end_offset or end_time_ms"),
            (Some(..0), None) => Err("end_offset must not be negative"),
            (offset, time_ms) => Ok(offset.map(Self::Offset).or(time_ms.map(Self::Time))),
        }
    }
}

impl CursorStart {
    fn from_request(request: &RecordSearch) -> Result<Self, &'static str> {
        use SearchStart as From;
        match (request.from, request.offset, request.time_ms) {
            (None | Some(From::Oldest), None, None) if request.group.is_some() => {
                Ok(Self::Offset(0))
            }
            _ if request.group.is_some() => {
                Err("a search with a group starts at the group's offsets; give no other start")
            }
            (None | Some(From::Newest), None, None) => Ok(Self::Newest),
            (Some(From::Oldest), None, None) => Ok(Self::Offset(0)),
            (Some(From::End), None, None) => Ok(Self::End),
            (None | Some(From::Offset), Some(offset), None) => Ok(Self::Offset(offset)),
            (None | Some(From::Time), None, Some(time_ms)) => Ok(Self::Time(time_ms.max(0))),
            (Some(From::Offset), None, _) => Err("a search from offset needs the field offset"),
            (Some(From::Time), _, None) => Err("a search from time needs the field time_ms"),
            _ => Err("from, offset and time_ms name different starts; give only one"),
        }
    }

    /// The offsets to read. `first` is the log start, or for `Time` the offset of that time, or -1 if it has none.
    pub fn offsets_to_read(self, first: i64, end: i64) -> Range<i64> {
        match self {
            Self::Offset(back @ ..0) => (end + back).max(first)..end,
            Self::Offset(offset) => offset.max(first)..end,
            Self::Newest | Self::Time(_) if first >= 0 => first..end,
            _ => end..end,
        }
    }
}
