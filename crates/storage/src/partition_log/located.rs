//! Reads for consumers, in two steps: `locate_batches` finds the size of a read, so that a fetch can share out its
//! bytes before it reads any records. These reads stay in the page cache for further consumers.
//!
//! Invariant: the result is that of `PartitionLog::read`, or `None`. Then only `read` can determine whether the log has
//! changed or is damaged.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::offset::Offset;
use chronik_types::record_batch::batch_headers;

use super::PartitionLog;
use crate::disk::DiskFile;
use crate::error::StorageError;
use crate::segment::SegmentFileKind;
use crate::segment::span::{BatchSpan, SpanSearchResult};

/// One read from a file, unless a batch is larger. It is checked while it is in the processor's cache.
const SPAN_MAX_BYTES: usize = 1 << 20;

/// The batches of a read, at least one. It does not keep their segments from being deleted.
pub struct LocatedBatches {
    log: PartitionLog,
    spans: Vec<BatchSpan>,
    /// The batches that follow them in memory.
    tail: Vec<Bytes>,
    size_bytes: usize,
    next_offset: Offset,
}

impl PartitionLog {
    /// Finds what `read` would return, if that begins on the disk. Reads indexes and a few headers.
    pub fn locate_batches(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Option<LocatedBatches> {
        let mut located = LocatedBatches {
            log: self.clone(),
            spans: Vec::new(),
            tail: Vec::new(),
            size_bytes: 0,
            next_offset: from,
        };
        while located.next_offset < limit
            && (located.spans.is_empty() || located.size_bytes < max_bytes)
        {
            let (from, remaining_bytes) = (located.next_offset, max_bytes - located.size_bytes);
            let mut state = self.log.lock();
            if from < state.log_start {
                return None;
            }
            if from >= state.tail_base {
                drop(state);
                located.add_in_memory_batches(
                    self.read_cached(from, limit, remaining_bytes)?,
                    remaining_bytes,
                );
                break;
            }
            state.record_lagging_reader();
            let segment = state.segment_containing_offset(from)?;
            drop(state);
            match self.log.segment_view(segment).find_span(
                from,
                limit,
                remaining_bytes.min(SPAN_MAX_BYTES),
            )? {
                SpanSearchResult::Gap => located.next_offset = segment.next_offset.min(limit),
                SpanSearchResult::Batches(span)
                    if located.spans.is_empty() || span.size_bytes() <= remaining_bytes =>
                {
                    let is_full =
                        remaining_bytes <= SPAN_MAX_BYTES && span.positions.end < segment.log_bytes;
                    located.size_bytes += span.size_bytes();
                    located.next_offset = span.offsets.end;
                    located.spans.push(span);
                    if is_full {
                        break;
                    }
                }
                SpanSearchResult::Batches(_) | SpanSearchResult::AboveLimit => break,
            }
        }
        (!located.spans.is_empty()).then_some(located)
    }

    /// Like `read`, but what comes from the disk stays in the page cache.
    pub fn read_keeping_page_cache(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, StorageError> {
        match self
            .locate_batches(from, limit, max_bytes)
            .and_then(|located| located.read())
        {
            Some(runs) => Ok(split_into_batches(&runs).collect()),
            None => self.read(from, limit, max_bytes),
        }
    }
}

impl LocatedBatches {
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub fn first_batch_bytes(&self) -> usize {
        self.spans[0].first_bytes
    }

    /// Where the next read would begin.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Reads and checks the batches, and returns runs of whole ones. A batch without records is a run of its own.
    pub fn read(&self) -> Option<Vec<Bytes>> {
        let log = &self.log.log;
        let mut runs = Vec::with_capacity(self.spans.len() + self.tail.len());
        for span in &self.spans {
            log.segment_view(span.segment).read_span(span, &mut runs)?;
            let state = log.lock();
            log.check_usable(&state).ok()?;
            if state.segment_containing_offset(span.offsets.start)?.id() != span.segment.id() {
                return None;
            }
        }
        runs.extend_from_slice(&self.tail);
        Some(runs)
    }

    /// Whether `read_ahead` has anything to load. That takes much less time.
    pub fn needs_read_ahead(&self) -> bool {
        (self.following_bytes()).is_some_and(|(file, bytes)| !file.is_cached(bytes))
    }

    /// Starts to load as many bytes again into the page cache, as far as the segment goes. Returns their number.
    pub fn read_ahead(&self) -> u64 {
        self.following_bytes().map_or(0, |(file, bytes)| {
            file.read_ahead(bytes.clone());
            bytes.end - bytes.start
        })
    }

    fn following_bytes(&self) -> Option<(Arc<dyn DiskFile>, Range<u64>)> {
        let last = self.spans.last()?;
        let (log, from) = (&self.log.log, last.positions.end);
        let size = (self.size_bytes as u64).min(last.segment.log_bytes - from);
        if size == 0 || !self.log.is_only_on_disk(self.next_offset) {
            return None;
        }
        // The next read gets the error itself.
        let file = (log.core.files).open(log.group, last.segment.id(), SegmentFileKind::Log, false);
        Some((file.ok()?, from..from + size))
    }

    fn add_in_memory_batches(&mut self, tail: Vec<Bytes>, remaining_bytes: usize) {
        let size: usize = tail.iter().map(Bytes::len).sum();
        let last = tail
            .last()
            .and_then(|batch| batch_headers(batch).flatten().next());
        if let Some((_, last)) = last.filter(|_| size <= remaining_bytes) {
            self.size_bytes += size;
            (self.tail, self.next_offset) = (tail, last.next_offset());
        }
    }
}

/// Splits runs of whole batches, without a copy.
pub fn split_into_batches(runs: &[Bytes]) -> impl Iterator<Item = Bytes> {
    runs.iter().flat_map(|run| {
        batch_headers(run)
            .flatten()
            .map(|(at, header)| run.slice(at..at + header.size_bytes()))
    })
}
