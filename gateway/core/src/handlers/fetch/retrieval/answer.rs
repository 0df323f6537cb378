//! Takes the answers of the brokers to a fetch, and builds the client's answer from them.
//!
//! Invariant: the client's answer has no more records than it asked for, except for the first batch (KIP-74).

use chronik_proto::v1;
use chronik_proto::v1::PartitionError;
use chronik_types::id::BrokerId;

use super::Retrieval;
use crate::error::read_error;
use crate::fetch_sessions::partition::{AnsweredPartition, PartitionKey};
use crate::handlers::resolve;
use crate::memory::fetch::FetchMemory;
use crate::metrics::{ErrorLabels, Metrics};
use crate::protocol::fetch::{NodeEndpoint, PartitionFetched};
use crate::services::ClientConnection;

impl Retrieval<'_> {
    pub fn take_answers(&mut self, mut response: v1::FetchResponse) {
        let bytes = response.record_bytes();
        let withheld = response
            .partitions
            .iter()
            .map(|one| one.withheld_bytes as usize);
        self.largest_answer_bytes = self
            .largest_answer_bytes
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
            withhold(&mut response.partitions);
        }
        for result in response.partitions {
            let group = result.raft_group_id;
            self.services.router.note_response(&result);
            let Some(wanted) = self
                .by_group
                .get(&group)
                .and_then(|at| self.wanted.get_mut(*at))
            else {
                continue;
            };
            if wanted.ask.from_follower && result.error() == PartitionError::None {
                self.services.metrics.follower_reads.inc();
            }
            wanted.withheld_bytes = match result.records.is_empty() {
                true => result.withheld_bytes as usize,
                false => 0,
            };
            wanted.answer = answered(wanted.answer.index, self.reading.read_committed, result);
        }
    }

    /// The next fetch returns them again.
    pub(super) fn drop_records(&mut self) {
        for wanted in &mut self.wanted {
            leave_out(&mut wanted.answer, &self.services.metrics);
        }
        self.received_bytes = 0;
    }

    /// How many bytes of records the broker with the most has sent or withheld.
    pub fn largest_answer_bytes(&self) -> usize {
        self.largest_answer_bytes
    }

    /// The partitions in order, the leaders that they name, and what their records use of the memory.
    pub fn finish(
        mut self,
        origin: &ClientConnection,
    ) -> (Vec<AnsweredPartition>, Vec<NodeEndpoint>, FetchMemory) {
        let answers = self.wanted.into_iter().map(|wanted| AnsweredPartition {
            wanted: wanted.partition,
            answer: wanted.answer,
            reported: wanted.reported,
        });
        let mut answers: Vec<_> = answers.collect();
        // The longer one is not copied: a request may name a million unknown partitions.
        if answers.len() < self.refused.len() {
            std::mem::swap(&mut answers, &mut self.refused);
        }
        answers.append(&mut self.refused);
        answers.sort_unstable_by_key(|one| one.wanted.slot.place);
        let mut left = self.reading.max_bytes;
        let (view, mut leaders) = (origin.view(&self.snapshot), Vec::new());
        let (mut bytes, mut failed) = (0usize, 0u64);
        for partition in answers.iter_mut().map(|one| &mut one.answer) {
            let size = partition.records_size();
            // A first batch may have exceeded its share. The next fetch returns what is left out.
            if size > left && bytes > 0 {
                leave_out(partition, &self.services.metrics);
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
            span.attribute("bytes", i64::try_from(bytes).unwrap_or(i64::MAX));
            let read = answers.iter().filter(|one| one.answer.records_size() > 0);
            span.partitions(read.map(|one| {
                let PartitionKey { topic, index } = &one.wanted.key;
                format!("{}-{index}", resolve::topic_name(&self.snapshot, topic))
            }));
            if failed > 0 {
                span.error(format!("{failed} partitions failed"));
            }
        }
        (answers, view.nodes(leaders), self.memory)
    }
}

fn leave_out(partition: &mut PartitionFetched, metrics: &Metrics) {
    metrics
        .fetch_dropped_bytes
        .inc_by(partition.records_size() as u64);
    partition.records.clear();
    partition
        .aborted_transactions
        .iter_mut()
        .for_each(Vec::clear);
}

/// Makes an answer look as if its broker had withheld the first batch. Release 0.1 and reads from the bucket never do.
fn withhold(partitions: &mut [v1::PartitionFetchResult]) {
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

fn answered(
    index: i32,
    read_committed: bool,
    result: v1::PartitionFetchResult,
) -> PartitionFetched {
    let error = result.error();
    if error == PartitionError::OffsetOutOfRange {
        // As in Apache Kafka, without the offsets of the partition: clients ask for those with ListOffsets.
        return PartitionFetched::failed(index, read_error(error).code());
    }
    let tells_leader = matches!(
        error,
        PartitionError::NotLeader | PartitionError::FencedLeaderEpoch
    );
    PartitionFetched {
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
            .filter(|_| tells_leader)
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
        let answer = answered(0, false, result);
        assert_eq!(answer.error_code, ErrorCode::OffsetOutOfRange.code());
        let offsets = [
            answer.high_watermark,
            answer.last_stable_offset,
            answer.log_start_offset,
        ];
        assert_eq!(offsets, [-1; 3]);
    }
}
