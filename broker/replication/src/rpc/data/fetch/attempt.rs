//! One pass over the partitions of a fetch. It shares out the bytes in the order of the request, and reads records from
//! the disk only once the response is due.
//!
//! Invariant: the records stay within the fetch's limit, except for the first batch, which could otherwise block a
//! client for ever. Nothing is read for a partition that gets no bytes.

use std::sync::Arc;

use bytes::Bytes;
use chronik_proto::v1;
use chronik_storage::LocatedBatches;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::id_map::IdMap;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};

use super::{FetchContext, MAX_BYTES_MAX, epoch_end_to_wire};
use crate::memory::fetch::{FetchReservation, READ_MIN_BYTES};
use crate::replica::{ReadIsolation, ReadRequest, ReadResult, Replica, ReplicaReadError};
use crate::rpc::data::aborted::without_aborted;
use crate::rpc::error::{PartitionWireError, known_leader};

/// Each ends when a partition's records have come from the bucket.
type Downloads = Vec<BoxFuture<'static, ()>>;

pub struct FetchAttempt<'a> {
    source: &'a FetchContext,
    start: &'a v1::FetchStart,
    partitions: Vec<v1::PartitionFetchResult>,
    /// Shared out so far.
    bytes: usize,
    limit: usize,
    /// The records of a partition did not fit any more.
    is_full: bool,
    /// Index and size of a batch that the gateway has to ask for again.
    withheld: Option<(usize, usize)>,
    /// A partition has more to report than records, so the response must not wait.
    urgent: bool,
    /// A limit, or the end of a chunk, has cut a read short. Waiting would add nothing to it.
    has_backlog: bool,
    beyond_log_end: Vec<PartitionRead>,
    downloads: Downloads,
    /// Reserved from the first search of the disk on.
    memory: Option<FetchReservation>,
    /// What searches have found for later partitions, by index.
    located: IdMap<usize, Option<LocatedBatches>>,
    search_count: usize,
    pending_disk_reads: Vec<(PartitionRead, ReadResult, Arc<LocatedBatches>)>,
}

/// One partition of the fetch.
#[derive(Clone)]
struct PartitionRead {
    index: usize,
    replica: Arc<Replica>,
    request: ReadRequest,
    as_follower: bool,
    /// The epoch before the read.
    leader_epoch: LeaderEpoch,
}

impl<'a> FetchAttempt<'a> {
    pub fn new(source: &'a FetchContext, start: &'a v1::FetchStart) -> Self {
        FetchAttempt {
            source,
            start,
            partitions: Vec::with_capacity(start.partitions.len()),
            bytes: 0,
            limit: (start.max_bytes as usize).min(MAX_BYTES_MAX),
            is_full: false,
            withheld: None,
            urgent: false,
            has_backlog: false,
            beyond_log_end: Vec::new(),
            downloads: Downloads::new(),
            memory: None,
            located: IdMap::default(),
            search_count: 0,
            pending_disk_reads: Vec::new(),
        }
    }

    /// Takes the records that are in memory, and locates the others.
    pub async fn allocate_bytes(&mut self) {
        for (index, requested) in self.start.partitions.iter().enumerate() {
            let Some(replica) = self
                .source
                .replicas
                .get(RaftGroupId(requested.raft_group_id))
            else {
                self.urgent = true;
                self.partitions.push(error_result(
                    requested.raft_group_id,
                    &PartitionWireError::unknown_partition(),
                ));
                continue;
            };
            let leader_epoch = replica.watch_leadership().borrow().leader_epoch;
            let mut part = PartitionRead {
                index,
                request: self.build_read_request(requested),
                as_follower: requested.from_follower && self.source.can_read_as_follower(&replica),
                leader_epoch,
                replica,
            };
            let read = self.begin_partition_read(&mut part).await;
            let result = self.partition_result(part, read);
            self.partitions.push(result);
        }
    }

    pub fn can_respond(&self) -> bool {
        self.urgent || self.has_backlog || self.bytes >= self.start.min_bytes as usize
    }

    /// In the order of the request, and without the records that are still on the disk.
    pub fn results(&self) -> &[v1::PartitionFetchResult] {
        &self.partitions
    }

    /// Drops all else: a long poll holds no memory.
    pub fn into_downloads(self) -> Downloads {
        self.downloads
    }

    pub async fn finish(&mut self) -> Vec<v1::PartitionFetchResult> {
        if !self.pending_disk_reads.is_empty() {
            Box::pin(self.read_disk()).await;
        }
        if !self.beyond_log_end.is_empty() {
            Box::pin(self.confirm_out_of_range()).await;
        }
        if let Some((index, size)) = self.withheld {
            self.partitions[index].withheld_bytes = u32::try_from(size).unwrap_or(u32::MAX);
        }
        if let Some(memory) = self.memory.take() {
            memory.attach_to_response(&mut self.partitions);
        }
        std::mem::take(&mut self.partitions)
    }

    fn remaining_bytes(&self) -> usize {
        self.limit.saturating_sub(self.bytes)
    }

    fn build_read_request(&self, requested: &v1::PartitionFetch) -> ReadRequest {
        ReadRequest {
            offset: Offset(requested.fetch_offset),
            max_bytes: (requested.max_bytes as usize).min(self.remaining_bytes()),
            current_leader_epoch: LeaderEpoch(requested.current_leader_epoch),
            last_fetched_epoch: LeaderEpoch(requested.last_fetched_epoch),
            isolation: ReadIsolation::new(self.start.read_committed),
        }
    }

    /// The result has no records if they are on the disk.
    async fn begin_partition_read(
        &mut self,
        part: &mut PartitionRead,
    ) -> Result<ReadResult, ReplicaReadError> {
        let begun = part
            .replica
            .begin_read(&part.request, part.as_follower)
            .await?;
        let end = begun.read_limits().for_isolation(part.request.isolation);
        if begun.diverging.is_none() && part.replica.needs_disk_read(part.request.offset, end) {
            if self.is_full || self.bytes >= self.limit.max(1) {
                self.has_backlog = true;
                return Ok(begun);
            }
            let located = Box::pin(self.locate_batches(part, end)).await;
            // Otherwise the log has changed or is damaged, and the plain read finds out which.
            if let Some(located) = located.filter(|located| located.next_offset() <= end) {
                self.has_backlog |= located.next_offset() < end;
                Box::pin(self.reserve_for_first_batch(located.size_bytes())).await;
                if self.try_allocate(part.index, located.size_bytes(), true) {
                    self.pending_disk_reads
                        .push((part.clone(), begun.clone(), Arc::new(located)));
                }
                return Ok(begun);
            }
        }
        let read = part
            .replica
            .finish_read(&part.request, part.as_follower, begun, None)
            .await?;
        let mut read = self.read_from_tier_cache(part, read)?;
        self.has_backlog |= has_more_records(&read, end);
        // The cache drops a chunk that was read to its end, so a withheld batch would be downloaded again.
        if !self.try_allocate(part.index, size_of_records(&read), !read.is_cold) {
            (read.records, read.aborted) = (Vec::new(), Vec::new());
        }
        Ok(read)
    }

    /// Whether the gateway has no capacity for a first batch of this size.
    fn is_batch_too_large(&self, size: usize) -> bool {
        let first_max = self.start.first_batch_max_bytes;
        size > self.limit && first_max.is_some_and(|max| size > max as usize)
    }

    /// Waits for the memory of a first batch that is larger than what was reserved.
    async fn reserve_for_first_batch(&mut self, size: usize) {
        let is_sent = self.bytes == 0 && !self.is_batch_too_large(size);
        if is_sent && self.memory.take_if(|held| held.bytes() < size).is_some() {
            self.memory = Some(self.source.memory.reserve(size, size).await);
        }
    }

    /// Gives a partition `size` bytes of the response, if they fit.
    fn try_allocate(&mut self, index: usize, size: usize, may_withhold: bool) -> bool {
        let (fits, is_first) = (size <= self.remaining_bytes(), self.bytes == 0);
        let is_withheld = if is_first {
            may_withhold && self.is_batch_too_large(size)
        } else {
            // The gateway asks for a multiple of the last response, which may never be enough for this batch.
            !fits && size > self.bytes && self.start.first_batch_max_bytes.is_some()
        };
        if is_withheld {
            self.withheld.get_or_insert((index, size));
        }
        // No batch takes the place of a first one that is withheld.
        if is_first && self.withheld.is_some() || !is_first && !fits {
            (self.has_backlog, self.is_full) = (true, true);
            return false;
        }
        self.bytes += size;
        if let Some(memory) = &mut self.memory {
            memory.grow_to(self.bytes);
        }
        true
    }

    /// Waits for memory the first time, which may lower the limits.
    async fn locate_batches(
        &mut self,
        part: &mut PartitionRead,
        end: Offset,
    ) -> Option<LocatedBatches> {
        if self.memory.is_none() {
            // A partition's first batch may exceed its limit.
            let limits = self.start.partitions[part.index..].iter();
            let requested_bytes = limits
                .map(|one| (one.max_bytes as usize).max(READ_MIN_BYTES))
                .sum();
            let reserved = self
                .source
                .memory
                .reserve(self.remaining_bytes().min(requested_bytes), 0)
                .await;
            self.limit = self.limit.min(self.bytes + reserved.bytes());
            self.memory = Some(reserved);
        }
        let left = self.remaining_bytes();
        part.request.max_bytes = part.request.max_bytes.min(left);
        let most = match self.located.remove(&part.index) {
            None => usize::MAX,
            // The partitions before it have left less than it was searched with.
            Some(Some(found)) if found.size_bytes() > left && found.first_batch_bytes() <= left => {
                1
            }
            Some(found) => return found,
        };
        self.locate_in_parallel(part, end, most).await;
        self.located.remove(&part.index)?
    }

    /// Locates up to `most` partitions in parallel: this one, and the next ones that are likely to get bytes.
    async fn locate_in_parallel(&mut self, first: &PartitionRead, end: Offset, most: usize) {
        let mut indexes = vec![first.index];
        let mut searches = vec![(first.replica.log().clone(), first.request, end)];
        let mut bytes = first.request.max_bytes;
        for (index, requested) in self
            .start
            .partitions
            .iter()
            .enumerate()
            .skip(first.index + 1)
        {
            // Partitions may have far less than their limits, so each search takes more of them.
            if indexes.len() >= most
                || bytes >= self.remaining_bytes() && indexes.len() > self.search_count
            {
                break;
            }
            let Some(replica) = self
                .source
                .replicas
                .get(RaftGroupId(requested.raft_group_id))
            else {
                continue;
            };
            let request = self.build_read_request(requested);
            let end = replica.read_limits().for_isolation(request.isolation);
            if replica.needs_disk_read(request.offset, end) {
                bytes += request.max_bytes;
                indexes.push(index);
                searches.push((replica.log().clone(), request, end));
            }
        }
        self.search_count += 1;
        let found = self
            .source
            .readers
            .map_in_parallel(searches, |(log, request, end)| {
                log.locate_batches(request.offset, end, request.max_bytes)
            });
        self.located.extend(indexes.into_iter().zip(found.await));
    }

    async fn read_disk(&mut self) {
        let unread = std::mem::take(&mut self.pending_disk_reads);
        let located = Vec::from_iter(unread.iter().map(|(_, _, located)| located.clone()));
        let all = self.source.readers.read(located).await;
        for ((mut part, begun, located), runs) in unread.into_iter().zip(all) {
            let (index, share) = (part.index, located.size_bytes());
            part.request.max_bytes = share;
            let mut read = part
                .replica
                .finish_read(&part.request, part.as_follower, begun, runs)
                .await;
            // The batch after fillers, or that of a replaced segment, may be larger than what was located.
            if let Ok(read) = &mut read
                && size_of_records(read) > share
                && !self.try_allocate(index, size_of_records(read) - share, false)
                && self.partitions[..index]
                    .iter()
                    .any(|one| !one.records.is_empty())
            {
                (read.records, read.aborted) = (Vec::new(), Vec::new());
            }
            self.partitions[index] = self.partition_result(part, read);
        }
    }

    /// Completes a read with what the cache has of the bucket. Otherwise it stays without records for now.
    fn read_from_tier_cache(
        &mut self,
        part: &PartitionRead,
        read: ReadResult,
    ) -> Result<ReadResult, ReplicaReadError> {
        // The records would not fit, but would count as read.
        if !read.is_cold || self.is_full || self.bytes > 0 && part.request.max_bytes == 0 {
            return Ok(read);
        }
        let (replica, request, empty) = (part.replica.clone(), part.request, read.clone());
        let mut cold = async move { replica.read_cold(request, read).await }.boxed();
        (&mut cold).now_or_never().unwrap_or_else(|| {
            self.downloads.push(cold.map(drop).boxed());
            Ok(empty)
        })
    }

    fn partition_result(
        &mut self,
        part: PartitionRead,
        read: Result<ReadResult, ReplicaReadError>,
    ) -> v1::PartitionFetchResult {
        let (requested, replica) = (&self.start.partitions[part.index], &part.replica);
        match read {
            Ok(mut read) => {
                self.urgent |= read.diverging.is_some();
                if !self.start.knows_aborted {
                    read.records = without_aborted(read.records, &read.aborted);
                }
                v1::PartitionFetchResult {
                    leader: known_leader(replica),
                    ..success_result(requested.raft_group_id, read)
                }
            }
            Err(error) => {
                self.urgent |= !matches!(error, ReplicaReadError::Tier(_));
                if matches!(error, ReplicaReadError::NotLeader { .. }) && !requested.from_follower {
                    self.source
                        .replicas
                        .record_leaderless_request(replica.group_id());
                }
                if error.is_beyond_end() {
                    self.beyond_log_end.push(part.clone());
                }
                let mut result = error_result(
                    requested.raft_group_id,
                    &PartitionWireError::from_replica_error(replica, &error),
                );
                if let ReplicaReadError::OffsetOutOfRange {
                    log_start_offset, ..
                } = error
                {
                    result.log_start_offset = log_start_offset.0;
                    let limits = replica.read_limits();
                    result.high_watermark = limits.high_watermark.0;
                    result.last_stable_offset = limits.last_stable_offset.0;
                }
                result
            }
        }
    }

    /// Confirms with a majority that a replica still leads before it reports an offset past its log end. Without that
    /// check:
    ///
    /// 1. Another replica is elected. The old leader has not noticed, and its log is shorter.
    /// 2. A consumer that has read from the new leader asks the old one for its next offset.
    /// 3. The old leader reports the offset as out of range, and the consumer resets its position.
    async fn confirm_out_of_range(&mut self) {
        let confirm = |part: PartitionRead| async move {
            let leads = part.replica.confirm_leadership(part.leader_epoch).await;
            (part, leads)
        };
        for (part, leads) in join_all(self.beyond_log_end.drain(..).map(confirm)).await {
            if let Some(result) = self.partitions.get_mut(part.index).filter(|_| !leads) {
                let error = ReplicaReadError::NotLeader { leader: None };
                *result = error_result(
                    result.raft_group_id,
                    &PartitionWireError::from_replica_error(&part.replica, &error),
                );
            }
        }
    }
}

fn size_of_records(read: &ReadResult) -> usize {
    read.records.iter().map(Bytes::len).sum()
}

/// Whether records below `end` follow those that were read.
fn has_more_records(read: &ReadResult, end: Offset) -> bool {
    let last = read
        .records
        .last()
        .and_then(|bytes| record_batch::batch_headers(bytes).flatten().last());
    last.is_some_and(|(_, header)| header.next_offset() < end)
}

fn success_result(raft_group_id: u64, read: ReadResult) -> v1::PartitionFetchResult {
    let aborted = read.aborted.iter().map(|one| v1::AbortedTransaction {
        producer_id: one.producer_id.0,
        first_offset: one.first_offset.0,
    });
    v1::PartitionFetchResult {
        raft_group_id,
        high_watermark: read.high_watermark.0,
        last_stable_offset: read.last_stable_offset.0,
        log_start_offset: read.log_start_offset.0,
        records: read.records,
        diverging_epoch: read.diverging.as_ref().map(epoch_end_to_wire),
        aborted_transactions: aborted.collect(),
        ..Default::default()
    }
}

fn error_result(raft_group_id: u64, error: &PartitionWireError) -> v1::PartitionFetchResult {
    v1::PartitionFetchResult {
        raft_group_id,
        error: error.error.into(),
        error_message: error.message.clone(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        leader: error.leader,
        ..Default::default()
    }
}
