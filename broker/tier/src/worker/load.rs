//! Loads a backup into a partition's Raft log, from where that ends. So the next leader continues an interrupted load.
//!
//! Invariant: every committed record keeps its offset. The Raft log has no gaps, so empty batches stand for what was
//! compacted or aborted, and for markers. No batch keeps its producer: a transaction whose marker lies past the
//! backup's end would stay open for ever.

use std::collections::HashSet;
use std::time::Duration;

use chronik_broker_replication::replica::filler;
use chronik_storage::TimestampWindow;
use chronik_tier::manifest::PartitionManifest;
use chronik_tier::reader::{BucketBatches, TieredPartition};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{self, BatchHeader};
use tokio::time::Instant;

use super::TierWorker;
use super::pass::{TierPass, TierPassError};
use crate::manifests::partition_location;

/// Practically no limit: the batches have their offsets, so they must not be proposed twice in one leader epoch.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Bytes that are read for one Raft entry. Empty batches can almost double that.
const READ_BYTES: usize = 512 * 1024;

/// Batches without gaps, for one Raft entry.
struct PendingLoadEntry {
    bytes: Vec<u8>,
    end: Offset,
    leader_epoch: LeaderEpoch,
    /// A segment cannot end within an entry.
    timestamps: TimestampWindow,
}

pub async fn load_backup(
    pass: &TierPass,
    tier: &TierWorker,
    manifest: &PartitionManifest,
) -> Result<(), TierPassError> {
    let (replica, start, end) = (
        &pass.replica,
        Offset(manifest.start_offset),
        Offset(manifest.end_offset),
    );
    let source = TieredPartition {
        location: partition_location(replica.log_config().topic_partition),
        log_id: manifest.log_id,
        end_offset: end.0,
        foreign_end_offset: 0,
    };
    loop {
        let mut entry = PendingLoadEntry::starting_at_log_end(pass);
        let from = entry.end.max(start);
        if from >= end {
            break;
        }
        let read = tier.reads.reader.read(source, from.0, READ_BYTES).await?;
        let read = read
            .ok_or_else(|| TierPassError::Load(format!("offset {from} has just been deleted")))?;
        entry.add_batches(&read).map_err(TierPassError::Load)?;
        replica
            .log()
            .check_disk_space(entry.bytes.len())
            .map_err(|error| TierPassError::Load(error.to_string()))?;
        let size_bytes = entry.bytes.len() as u64;
        entry.append_to_raft_log(pass).await?;
        tier.metrics.read_bytes.inc_by(size_bytes);
    }
    pad_log(pass, end).await?;
    let deadline = Instant::now() + PROPOSE_TIMEOUT;
    Ok(replica
        .raise_mounted_log_start(&pass.leadership, start, deadline)
        .await?)
}

/// Fills the log with empty batches up to `end`.
pub async fn pad_log(pass: &TierPass, end: Offset) -> Result<(), TierPassError> {
    let mut entry = PendingLoadEntry::starting_at_log_end(pass);
    entry.pad_to(end);
    entry.append_to_raft_log(pass).await
}

impl PendingLoadEntry {
    fn starting_at_log_end(pass: &TierPass) -> PendingLoadEntry {
        PendingLoadEntry {
            bytes: Vec::new(),
            end: pass.replica.log().log_end_offset(),
            leader_epoch: pass.leadership.leader_epoch,
            timestamps: TimestampWindow::new(Some(pass.replica.log_config().segment_window_ms())),
        }
    }

    /// Stops before the first batch that is too new for this entry.
    fn add_batches(&mut self, read: &BucketBatches) -> Result<(), String> {
        let (mut later, mut aborted, mut end) =
            (read.aborted.iter().peekable(), HashSet::new(), self.end);
        for batch in &read.batches {
            let header = BatchHeader::parse(batch).map_err(|error| error.to_string())?;
            header
                .verify_crc(batch)
                .map_err(|error| error.to_string())?;
            end = header.next_offset();
            while let Some((producer, _)) = later.next_if(|(_, first)| *first < end.0) {
                aborted.insert(*producer);
            }
            let is_aborted = header.is_transactional() && aborted.contains(&header.producer_id.0);
            if header.is_control() {
                aborted.remove(&header.producer_id.0);
            } else if header.record_count > 0 && !is_aborted {
                if header.base_offset < self.end || end <= header.base_offset {
                    return Err(format!(
                        "the batch at offset {} does not continue the log",
                        header.base_offset
                    ));
                }
                if !self.timestamps.try_add(header.max_timestamp) {
                    return Ok(());
                }
                self.pad_to(header.base_offset);
                self.push_batch(batch, end);
            }
        }
        self.pad_to(end);
        Ok(())
    }

    fn pad_to(&mut self, end: Offset) {
        filler::append_fillers(&mut self.bytes, self.end..end, self.leader_epoch);
        self.end = self.end.max(end);
    }

    /// Adds a batch without its producer.
    fn push_batch(&mut self, batch: &[u8], end: Offset) {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(batch);
        let batch = &mut self.bytes[at..];
        record_batch::stamp_offset_and_epoch(batch, self.end, self.leader_epoch);
        record_batch::remove_producer(batch);
        self.end = end;
    }

    async fn append_to_raft_log(self, pass: &TierPass) -> Result<(), TierPassError> {
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        Ok(pass
            .replica
            .append_mounted(&pass.leadership, self.bytes.into(), deadline)
            .await?)
    }
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::batches::{transactional, with_records};

    use super::*;

    #[test]
    fn an_entry_covers_no_more_time_than_a_segment() {
        let batches = [(0, 100), (4, 110), (9, 111)].map(|(offset, time)| {
            let mut bytes = with_records(&[(time, b"v")]);
            record_batch::stamp_offset_and_epoch(&mut bytes, Offset(offset), LeaderEpoch(0));
            bytes.into()
        });
        let read = BucketBatches {
            batches: batches.into(),
            aborted: Vec::new(),
        };
        let mut entry = PendingLoadEntry {
            bytes: Vec::new(),
            end: Offset(0),
            leader_epoch: LeaderEpoch(2),
            timestamps: TimestampWindow::new(Some(10)),
        };
        entry.add_batches(&read).unwrap();
        assert_eq!(entry.end, Offset(5));
    }

    #[test]
    fn committed_records_keep_their_offsets_and_nothing_else_is_loaded() {
        let batch = |producer, offset, is_marker: bool| {
            let mut bytes = transactional(producer, 0, 0, 1).to_vec();
            record_batch::stamp_offset_and_epoch(&mut bytes, Offset(offset), LeaderEpoch(99));
            bytes[22] |= u8::from(is_marker) << 5;
            let crc = record_batch::crc32c(&bytes[21..]);
            bytes[17..21].copy_from_slice(&crc.to_be_bytes());
            bytes.into()
        };
        let read = BucketBatches {
            batches: vec![
                batch(7, 3, false),
                batch(8, 4, false),
                batch(7, 5, false),
                batch(7, 6, true),
                batch(7, 9, false),
                batch(9, 10, false),
            ],
            aborted: vec![(7, 3), (9, 10)],
        };
        let mut entry = PendingLoadEntry {
            bytes: Vec::new(),
            end: Offset(0),
            leader_epoch: LeaderEpoch(2),
            timestamps: TimestampWindow::new(None),
        };
        entry.add_batches(&read).unwrap();
        let mut loaded = Vec::new();
        for (at, header) in record_batch::batch_headers(&entry.bytes).map(Result::unwrap) {
            header.verify_crc(&entry.bytes[at..]).unwrap();
            assert!(!header.is_transactional() && !header.is_idempotent());
            assert_eq!(header.leader_epoch.0, 2);
            loaded.push((
                header.base_offset.0..header.next_offset().0,
                header.record_count,
            ));
        }
        assert_eq!(
            loaded,
            [(0..4, 0), (4..5, 1), (5..9, 0), (9..10, 1), (10..11, 0)]
        );
        assert!(
            entry.add_batches(&read).is_err(),
            "offsets must not go back"
        );
    }
}
