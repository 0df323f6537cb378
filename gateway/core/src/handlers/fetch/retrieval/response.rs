//! Accepts the responses of the brokers to a fetch, and builds the client's response from them.
//!
//! Invariant: the client's response has no more records than it asked for, except for the first batch (KIP-74).

use chronik_proto::v1;
use chronik_proto::v1::PartitionError;
use chronik_types::id::BrokerId;

use super::FetchOperation;
use crate::error::read_error;
use crate::fetch_sessions::partition::{CompletedPartition, PartitionKey};
use crate::handlers::resolve;
use crate::memory::fetch::FetchMemory;
use crate::metrics::{ErrorLabels, Metrics};
use crate::protocol::fetch::{FetchPartitionResponse, NodeEndpoint};
use crate::services::ClientConnection;

impl FetchOperation<'_> {
    pub fn accept_response(&mut self, mut response: v1::FetchResponse) {
        let bytes = response.record_bytes();
        let withheld = response
            .partitions
            .iter()
            .map(|one| one.withheld_bytes as usize);
        self.largest_response_bytes = self
            .largest_response_bytes
            .max(bytes + withheld.sum::<usize>());
        if self
            .memory
            .try_add(bytes.saturating_sub(self.covered_bytes))
        {
            self.received_bytes += bytes;
        } else {
            self.services
                .metrics
                .fetch_dropped_bytes
                .inc_by(bytes as u64);
            mark_as_withheld(&mut response.partitions);
        }
        for result in response.partitions {
            let group = result.raft_group_id;
            self.services.router.learn_leader_from_response(&result);
            let Some(state) = self
                .index_by_raft_group
                .get(&group)
                .and_then(|at| self.partitions.get_mut(*at))
            else {
                continue;
            };
            if state.request.from_follower && result.error() == PartitionError::None {
                self.services.metrics.follower_reads.inc();
            }
            state.withheld_bytes = match result.records.is_empty() {
                true => result.withheld_bytes as usize,
                false => 0,
            };
            state.response =
                to_partition_response(state.response.index, self.params.read_committed, result);
        }
    }

    /// Drops the records that were received. The next fetch returns them again.
    pub(super) fn drop_records(&mut self) {
        for state in &mut self.partitions {
            discard_records(&mut state.response, &self.services.metrics);
        }
        self.received_bytes = 0;
    }

    /// How many bytes of records the broker with the most has sent or withheld.
    pub fn largest_response_bytes(&self) -> usize {
        self.largest_response_bytes
    }

    /// The partitions in order, the leaders that they name, and what their records use of the memory.
    pub fn finish(
        mut self,
        origin: &ClientConnection,
    ) -> (Vec<CompletedPartition>, Vec<NodeEndpoint>, FetchMemory) {
        let results = self.partitions.into_iter().map(|state| CompletedPartition {
            requested: state.partition,
            response: state.response,
            reported: state.reported,
        });
        let mut results: Vec<_> = results.collect();
        // The longer list is not copied: a request may name a million unknown partitions.
        if results.len() < self.refused.len() {
            std::mem::swap(&mut results, &mut self.refused);
        }
        results.append(&mut self.refused);
        results.sort_unstable_by_key(|one| one.requested.cached.fetch_order);
        let mut left = self.params.max_bytes;
        let (view, mut leaders) = (origin.address_view(&self.snapshot), Vec::new());
        let (mut bytes, mut failed) = (0usize, 0u64);
        for partition in results.iter_mut().map(|one| &mut one.response) {
            let size = partition.records_size();
            // A first batch may have exceeded its share. The next fetch returns what is left out.
            if size > left && bytes > 0 {
                discard_records(partition, &self.services.metrics);
            } else {
                left = left.saturating_sub(size);
                bytes += size;
            }
            if partition.error_code != 0 {
                failed += 1;
                let error = partition.error_code;
                self.services
                    .metrics
                    .fetch_errors
                    .get_or_create(&ErrorLabels { error })
                    .inc();
            }
            if let Some((leader_id, _)) = &mut partition.current_leader {
                leaders.push(BrokerId(*leader_id));
                *leader_id = view.node_id(BrokerId(*leader_id)).0;
            }
        }
        if let Some(span) = &mut self.span {
            span.set_attribute("bytes", i64::try_from(bytes).unwrap_or(i64::MAX));
            let read = results.iter().filter(|one| one.response.records_size() > 0);
            span.set_partitions(read.map(|one| {
                let PartitionKey { topic, index } = &one.requested.key;
                format!("{}-{index}", resolve::topic_name(&self.snapshot, topic))
            }));
            if failed > 0 {
                span.set_error(format!("{failed} partitions failed"));
            }
        }
        (results, view.nodes(leaders), self.memory)
    }
}

fn discard_records(partition: &mut FetchPartitionResponse, metrics: &Metrics) {
    metrics
        .fetch_dropped_bytes
        .inc_by(partition.records_size() as u64);
    partition.records.clear();
    partition
        .aborted_transactions
        .iter_mut()
        .for_each(Vec::clear);
}

/// Makes a response look as if its broker had withheld the first batch. Reads from the bucket never do.
fn mark_as_withheld(partitions: &mut [v1::PartitionFetchResult]) {
    let mut is_first = true;
    for partition in partitions {
        let size: usize = partition.records.drain(..).map(|part| part.len()).sum();
        partition.aborted_transactions.clear();
        partition.withheld_bytes = if is_first {
            u32::try_from(size).unwrap_or(u32::MAX)
        } else {
            0
        };
        is_first &= size == 0;
    }
}

fn to_partition_response(
    index: i32,
    read_committed: bool,
    result: v1::PartitionFetchResult,
) -> FetchPartitionResponse {
    let error = result.error();
    if error == PartitionError::OffsetOutOfRange {
        // As in Apache Kafka, without the offsets of the partition: clients ask for those with ListOffsets.
        return FetchPartitionResponse::failed(index, read_error(error).code());
    }
    let names_leader = matches!(
        error,
        PartitionError::NotLeader | PartitionError::FencedLeaderEpoch
    );
    FetchPartitionResponse {
        index,
        error_code: read_error(error).code(),
        high_watermark: result.high_watermark,
        last_stable_offset: result.last_stable_offset,
        log_start_offset: result.log_start_offset,
        diverging_epoch: result
            .diverging_epoch
            .map(|end| (end.leader_epoch, end.end_offset)),
        current_leader: result
            .leader
            .filter(|_| names_leader)
            .map(|leader| (leader.broker_id, leader.leader_epoch)),
        aborted_transactions: read_committed.then(|| {
            let aborted = result.aborted_transactions.into_iter();
            aborted.map(|t| (t.producer_id, t.first_offset)).collect()
        }),
        records: result.records,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;

    #[test]
    fn an_offset_out_of_range_gets_only_the_error() {
        let result = v1::PartitionFetchResult {
            error: PartitionError::OffsetOutOfRange.into(),
            high_watermark: 9,
            last_stable_offset: 9,
            log_start_offset: 3,
            ..Default::default()
        };
        let response = to_partition_response(0, false, result);
        assert_eq!(response.error_code, ErrorCode::OffsetOutOfRange.code());
        let offsets = [
            response.high_watermark,
            response.last_stable_offset,
            response.log_start_offset,
        ];
        assert_eq!(offsets, [-1; 3]);
    }
}
