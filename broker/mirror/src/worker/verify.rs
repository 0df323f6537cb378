//! Handles the answers that show whether a source still continues a partition's log. `continuity` compares the batches.
//!
//! Invariant: an answer that may lack a batch for lack of room proves nothing.

use bytes::Bytes;
use chronik_broker_replication::replica::{AppendError, MirrorFailure, MirrorPhase, ReadError};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::record_batch::{self, BatchHeader, InvalidBatch};
use tokio::time::Instant;

use super::continuity::{Search, contradicts, has_diverged, is_identical};
use super::copy::Answer;
use super::missing_record::{Unread, copy_lacks_last_record};

impl Answer {
    /// For an answer that begins at the last copied offset, or where the search for an earlier batch has got to.
    pub async fn verify_and_copy(mut self, leader_epoch: LeaderEpoch) -> Result<(), AppendError> {
        if self.led.copying() != Some((self.entry, self.end)) || self.defer_if_crowded_out() {
            return Ok(());
        }
        let search = self.led.progress.lock().search_in(leader_epoch);
        if search.is_some() || self.source_lacks_last_batch() {
            let search = search.unwrap_or(Search::begin(leader_epoch, self.end));
            self.compare_earlier_batch(search).await;
            return Ok(());
        }
        if !self.take_overlap().await {
            return Ok(());
        }
        self.led.progress.lock().verified_in = Some(leader_epoch);
        if self.note() {
            self.copy().await?;
        }
        Ok(())
    }

    /// For an answer that begins at the last copied offset, after the source was found to lack records. The partition
    /// copies again if they are back, and otherwise stays failed.
    pub async fn recheck(mut self) -> Result<(), AppendError> {
        let (led, bytes) = (self.led.clone(), self.records.batches.clone());
        if led.copying() != Some((self.entry, self.end)) || self.defer_if_crowded_out() {
            return Ok(());
        }
        let epoch = self.entry.source_epochs.last(self.end);
        let parsed = BatchHeader::parse(&bytes);
        let is_back = match parsed.and_then(|first| first.verify_crc(&bytes).map(|()| first)) {
            _ if self.has_nothing_left() || self.records.high_watermark < self.end => Ok(false),
            Ok(first) => is_identical(&led.replica, self.end, epoch, &first)
                .await
                .map_err(|error| error.to_string()),
            // Other partitions may have filled the answer.
            Err(error) => Err(error.to_string()),
        };
        match is_back {
            Ok(true) => {
                self.publish(|entry| entry.phase = MirrorPhase::Copying)
                    .await?;
                led.end_recheck();
            }
            Ok(false) => led.end_recheck(),
            Err(cause) => {
                let problem = format!("cannot compare the last copied batch: {cause}");
                led.progress.lock().postpone(problem, Instant::now());
            }
        }
        Ok(())
    }

    /// Whether the answer looks as if compaction had left the source without any batch from its offset on.
    fn has_nothing_left(&self) -> bool {
        self.records.batches.is_empty()
            && self.led.replica.log_config().compacts
            && self.records.high_watermark == self.end
    }

    /// If the answer may look like that for lack of room, asks the fetcher for one without the other partitions, and
    /// returns true.
    fn defer_if_crowded_out(&self) -> bool {
        let is_crowded_out = self.is_crowded && self.has_nothing_left();
        self.led.progress.lock().is_crowded_out = is_crowded_out;
        is_crowded_out
    }

    /// Whether the source's compaction has removed the records of the last copied batch.
    fn source_lacks_last_batch(&self) -> bool {
        match BatchHeader::parse(&self.records.batches) {
            Ok(first) => {
                self.led.replica.log_config().compacts
                    && (first.base_offset >= self.end || first.record_count == 0)
            }
            Err(_) => self.has_nothing_left(),
        }
    }

    /// Compares the answer's newest batch from before the log's end, and takes the search a step further.
    async fn compare_earlier_batch(&self, mut search: Search) {
        let (led, bytes) = (&self.led, &self.records.batches);
        // Other partitions have filled the answer.
        if bytes.is_empty() && !self.has_nothing_left() {
            return;
        }
        // The size limit may have cut off the last batch.
        let whole = Vec::from_iter(record_batch::batches(bytes).map_while(Result::ok));
        let earlier = &whole[..whole.partition_point(|(_, header)| header.base_offset < self.end)];
        let newest = earlier.iter().rfind(|(_, header)| header.record_count > 0);
        if let Some((at, theirs)) = newest {
            if let Err(error) = theirs.verify_crc(&bytes[*at..]) {
                return self.suspect_broken(&error);
            }
            let has_diverged = match theirs.next_offset() > self.end {
                true => Ok(true),
                false => contradicts(&led.replica, theirs).await,
            };
            if !self.continues(has_diverged) {
                return;
            }
            match self.copy_lacks_record(theirs, bytes.slice(*at..)).await {
                Some(lacks) => search.copy_lacks_record = lacks,
                None => return,
            }
        }
        let found = match earlier.len() < whole.len() {
            // The answer goes on behind the log's end, so there is no newer batch to look for.
            true => newest.map(|_| self.end),
            false => newest
                .and(earlier.last())
                .map(|(_, last)| last.next_offset()),
        };
        let start = led.replica.log_start_offset();
        let start = start.max(self.records.log_start_offset);
        let mut progress = led.progress.lock();
        progress.search = search.next(found, start, self.end);
        if progress.search.is_some() {
            return;
        }
        match search.copy_lacks_record {
            true => progress.verdict = Some(MirrorFailure::Truncated),
            false => progress.verified_in = Some(search.leader_epoch),
        }
    }

    /// Whether a compacted copy lacks the last record of the source's batch. False if the copy was behind: the source
    /// may then have removed that record for one beyond the copy's end, on another of its replicas. None: it
    /// is unknown, and the comparison will be repeated.
    async fn copy_lacks_record(&self, theirs: &BatchHeader, batch: Bytes) -> Option<bool> {
        let (replica, seen) = (&self.led.replica, self.seen());
        let was_in_sync = seen.synced_ms >= seen.contact_ms
            && (theirs.next_offset()..=self.end).contains(&seen.source_end_offset);
        if !(replica.log_config().compacts && was_in_sync) {
            return Some(false);
        }
        match copy_lacks_last_record(replica, self.end, *theirs, batch).await {
            Ok(lacks) => return Some(lacks),
            Err(Unread::Source(error)) => self.suspect_broken(&error),
            Err(Unread::Copy(error)) => self.postpone_comparison(&error),
        }
        None
    }

    fn suspect_broken(&self, cause: &impl ToString) {
        let detail = cause.to_string();
        self.source
            .suspect(&self.led, MirrorFailure::Broken, Some(&detail));
    }

    /// Acts on the outcome of a comparison with the source. Returns whether it has found no difference.
    fn continues(&self, has_diverged: Result<bool, ReadError>) -> bool {
        match has_diverged {
            Ok(false) => return true,
            Ok(true) => self.led.progress.lock().verdict = Some(MirrorFailure::Truncated),
            Err(error) => self.postpone_comparison(&error),
        }
        false
    }

    fn postpone_comparison(&self, error: &ReadError) {
        let problem = format!("this cluster cannot read its last copied batch: {error}");
        self.led.progress.lock().postpone(problem, Instant::now());
    }

    /// Removes the batch that the log has already. Returns whether the rest continues the log.
    async fn take_overlap(&mut self) -> bool {
        let (led, bytes) = (self.led.clone(), self.records.batches.clone());
        // Other partitions have filled the answer.
        if bytes.is_empty() {
            return false;
        }
        let parsed = BatchHeader::parse(&bytes);
        let first = match parsed.and_then(|first| first.verify_crc(&bytes).map(|()| first)) {
            Ok(first) => first,
            Err(error) => {
                self.suspect_broken(&error);
                return false;
            }
        };
        let epoch = self.entry.source_epochs.last(self.end);
        if !self.continues(has_diverged(&led.replica, self.end, epoch, &first).await) {
            return false;
        }
        if first.next_offset() <= self.end {
            let lacks = self.copy_lacks_record(&first, bytes.clone()).await;
            if !lacks.is_some_and(|lacks| self.continues(Ok(lacks))) {
                return false;
            }
            self.records.batches = bytes.slice(first.size_bytes()..);
            // The size limit may have cut off the second batch.
            let next = BatchHeader::parse(&self.records.batches);
            if matches!(next, Err(InvalidBatch::Truncated { .. })) {
                self.records.batches.clear();
            }
        }
        true
    }
}
