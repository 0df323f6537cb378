//! Learns a partition's leader from the responses of brokers.
//!
//! Invariant: every result about a partition passes `learn_leader_from_response`, and each such message has a field for
//! the leader.

use chronik_proto::v1;
use chronik_proto::v1::PartitionError;

use super::LeaderRouter;

/// What all results about a partition have in common.
pub trait LeaderResponse {
    fn raft_group_id(&self) -> u64;
    fn error(&self) -> PartitionError;
    fn leader(&self) -> Option<&v1::Leader>;
}

/// Implements `LeaderResponse` for messages that have these fields.
macro_rules! leader_responses {
    ($($message:ident),*) => {$(
        impl LeaderResponse for v1::$message {
            fn raft_group_id(&self) -> u64 {
                self.raft_group_id
            }

            fn error(&self) -> PartitionError {
                self.error()
            }

            fn leader(&self) -> Option<&v1::Leader> {
                self.leader.as_ref()
            }
        }
    )*};
}

leader_responses! {
    PartitionDeleteRecordsResult,
    PartitionEpochEndOffset,
    PartitionFetchResult,
    PartitionListOffsetsResult,
    PartitionProduceResult,
    PartitionProducers,
    PartitionShareResult
}

impl LeaderRouter {
    /// Stores the leader that a result names. If the broker refuses without one, the other replicas are asked: it may
    /// be cut off from them, or have lost its replica.
    pub fn learn_leader_from_response(&self, result: &impl LeaderResponse) {
        if let Some(leader) = result.leader() {
            self.record_leader_hint(result.raft_group_id(), leader);
        }
        let is_leader_unknown = match result.error() {
            PartitionError::UnknownPartition
            | PartitionError::NotLeader
            | PartitionError::FencedLeaderEpoch => result.leader().is_none(),
            // The client has seen a later leader than the one that this broker names.
            PartitionError::UnknownLeaderEpoch => true,
            _ => false,
        };
        if is_leader_unknown {
            self.start_raft_group_leader_search(result.raft_group_id());
        }
    }
}
