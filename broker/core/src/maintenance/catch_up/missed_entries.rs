//! Fetches the entries that a follower has missed from its leader's files, if the leader has purged them from its Raft
//! log but still stores them. That is so if it got its own log as a copy.
//!
//! Invariant: the entries are committed, and come from a replica in the term in which the leader has asked for a copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_broker_raft::{LogId, Vote};
use chronik_broker_replication::peers::LogCopyRequest;
use chronik_broker_replication::replica::Replica;
use chronik_storage::{DecoderStep, EntryDecoder, LogEntry, ManifestSegment, SegmentFile};
use chronik_types::id::BrokerId;
use tracing::info;

use super::context::{CatchUpContext, CatchUpError};
use super::queue::CatchUpPriority::Move;
use super::source::{CatchUpSource, FileChunks, SourceLogDescription};

/// An append takes entries until it has so many bytes, or so many of them.
const APPEND_BYTES: usize = 2 << 20;
const APPEND_ENTRIES: usize = 4096;

/// Entries of the leader's files that continue a follower's log.
pub struct MissedEntries<'a> {
    leader: Vote,
    /// The last entry that the follower has.
    previous: LogId,
    last_index: u64,
    segments: &'a [ManifestSegment],
}

/// One file of the segment that is being read.
struct SegmentFileReader {
    /// Each file has a connection of its own, so that unread bytes of one cannot hold up the other.
    source: CatchUpSource,
    chunks: Option<FileChunks>,
}

impl<'a> MissedEntries<'a> {
    /// `None` if the replica needs the whole log: it is empty, or entries after its end are deleted or compacted.
    pub fn find(
        replica: &Replica,
        request: &LogCopyRequest,
        description: &'a SourceLogDescription,
    ) -> Option<MissedEntries<'a>> {
        let (manifest, committed) = (&description.manifest, replica.log().committed_index()?);
        // Raft sends the entries after the purged ones.
        let last_index = request.purged_index.min(manifest.last_index);
        Some(MissedEntries {
            leader: Vote::committed(request.term, request.leader),
            previous: LogId::new(manifest.term_at(committed)?, committed),
            last_index,
            segments: manifest.segments_covering_entries(committed + 1..=last_index)?,
        })
    }

    /// Appends the entries to the replica's log, from the broker that has described them. Those that were appended stay
    /// after a failure.
    pub async fn fetch(
        mut self,
        shared: &CatchUpContext,
        replica: &Replica,
        from: BrokerId,
    ) -> Result<(), CatchUpError> {
        let (fetched, bytes) = (Arc::new(AtomicU64::new(0)), self.estimated_bytes());
        let _listed = (shared.copies).begin_entry_fetch(replica.group_id(), fetched.clone(), bytes);
        let first_index = self.previous.index + 1;
        info!(
            partition = %replica.log().name(),
            from = from.0,
            first_index,
            last_index = self.last_index,
            bytes,
            "replica fetches the entries that it has missed from another replica's files"
        );
        let reader = || {
            let (source, chunks) = (shared.source(replica, from)?, None);
            Ok::<_, CatchUpError>(SegmentFileReader { source, chunks })
        };
        // As with the entries that Raft sends, only a learner is throttled.
        let is_voter = replica.applied_voters().contains(&replica.replica_id());
        let (mut log, mut sidecar) = (reader()?, reader()?);
        let (mut entries, mut size_bytes) = (Vec::<LogEntry>::new(), 0);
        for segment in self.segments {
            let mut decoder = EntryDecoder::new(segment, first_index);
            (log.chunks, sidecar.chunks) = (None, None);
            while self.previous.index < self.last_index {
                let decoded = decoder.decode();
                if decoded.is_err() {
                    log.source.request_verification(segment).await?;
                }
                match decoded? {
                    DecoderStep::End => break,
                    DecoderStep::Needs(file, position) => {
                        let reader = match file {
                            SegmentFile::Log => &mut log,
                            SegmentFile::Sidecar => &mut sidecar,
                        };
                        let bytes = reader.next_chunk(segment, file, position).await?;
                        decoder.push(file, &bytes);
                        fetched.fetch_add(bytes.len() as u64, Ordering::Relaxed);
                        match is_voter {
                            true => _ = shared.metrics.copied_bytes.inc_by(bytes.len() as u64),
                            false => shared.count_and_throttle(Move, bytes.len()).await,
                        }
                    }
                    DecoderStep::Entry(entry) => {
                        let is_last = entry.index == self.last_index;
                        size_bytes += entry.payload.size_bytes();
                        entries.push(entry);
                        if is_last || size_bytes >= APPEND_BYTES || entries.len() >= APPEND_ENTRIES
                        {
                            // An append would wait for disk space, and keep other replicas from their turn.
                            replica.log().check_disk_space_as_follower(size_bytes)?;
                            let entries = std::mem::take(&mut entries);
                            let appended =
                                replica.append_missed_entries(self.leader, self.previous, entries);
                            (self.previous, size_bytes) = (appended.await?, 0);
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// A segment counts with its share of the entries.
    fn estimated_bytes(&self) -> u64 {
        let share = |segment: &ManifestSegment| {
            let first = segment.first_index.max(self.previous.index + 1);
            let count = segment
                .next_index
                .min(self.last_index + 1)
                .saturating_sub(first);
            let all = (segment.next_index - segment.first_index).max(1);
            ((segment.log_bytes + segment.sidecar_bytes) as f64 * count as f64 / all as f64) as u64
        };
        self.segments.iter().map(share).sum()
    }
}

impl SegmentFileReader {
    /// The next bytes of the file. The first call for a segment begins at `position`.
    async fn next_chunk(
        &mut self,
        segment: &ManifestSegment,
        file: SegmentFile,
        position: u64,
    ) -> Result<bytes::Bytes, CatchUpError> {
        let chunks = match &mut self.chunks {
            Some(chunks) => chunks,
            none => none.insert(
                self.source
                    .read_segment_file(segment, file, position)
                    .await?,
            ),
        };
        let chunk = chunks.next_chunk().await?;
        let (_, bytes) =
            chunk.ok_or_else(|| self.source.invalid_response_error("a file ends too early"))?;
        Ok(bytes)
    }
}
