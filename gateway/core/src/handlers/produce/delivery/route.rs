//! Finds the broker for each partition of a produce request. At a broker's own address, it is that broker, which has
//! the best information about whether it leads. At any other address, it is the leader.
//!
//! Invariant: a partition that cannot be sent has the reason in its slot.

use chronik_types::cluster_image::Partition;
use chronik_types::id::BrokerId;
use chronik_types::id_map::IdSet;
use chronik_types::record_batch::{BatchHeader, InvalidBatch};

use super::{PartitionSlot, PartitionsByBroker, ProduceOperation, RoutedRecords, TopicSlots};
use crate::authorization::needs::produce::WRITE_TOPIC;
use crate::error::ErrorCode;
use crate::handlers::produce::invalid_acks_error;
use crate::handlers::produce::partition_response::empty_partition_response;
use crate::handlers::produce::pipeline::SequencePosition;
use crate::handlers::produce::transaction::{ProduceTransaction, transactional_producer};
use crate::handlers::resolve;
use crate::leader_router::PartitionRoute;
use crate::protocol::produce::{ProduceRequest, TopicKey};

/// As in Apache Kafka, only a client with this id may write to the topics of coordinators. Their state would be lost if
/// an application wrote there by mistake. The id is no permission: ACLs apply as well.
const ADMIN_CLIENT: &str = "__admin_client";

/// Where the records of a partition go. The fields are those of `PartitionSlot` and `RoutedRecords`.
struct PartitionTarget {
    raft_group_id: u64,
    route: PartitionRoute,
    unverified_leader: Option<BrokerId>,
    is_misdirected: bool,
    is_pinned: bool,
}

impl ProduceOperation {
    /// Gives every partition a slot, and groups the partitions that can be sent by broker.
    pub fn route_partitions(&mut self, request: ProduceRequest) -> PartitionsByBroker {
        let transaction = ProduceTransaction::from_request(&request, &self.context);
        let transaction_error = transaction.as_ref().err().copied();
        self.transaction = transaction.unwrap_or_default();
        let mut by_broker = PartitionsByBroker::new();
        let mut seen = IdSet::default();
        for (topic_at, topic) in request.topics.into_iter().enumerate() {
            let refused = self.topic_refusal(&topic.topic, transaction_error);
            self.topics.push(TopicSlots {
                key: topic.topic.clone(),
                topic_to_check: self.topic_needing_record_check(&topic.topic),
                slots: Vec::with_capacity(topic.partitions.len()),
            });
            for (at, partition) in topic.partitions.into_iter().enumerate() {
                let slot_index = (topic_at, at);
                self.topics[topic_at]
                    .slots
                    .push(PartitionSlot::new(partition.index));
                let refused = refused.or(partition
                    .is_compression_too_new(self.context.version)
                    .then_some(ErrorCode::UnsupportedCompressionType));
                let records = match (
                    refused,
                    partition.records.filter(|r| !is_batch_truncated(r)),
                ) {
                    (Some(code), _) => {
                        self.fail_partition(slot_index, code);
                        continue;
                    }
                    (None, None) => {
                        self.fail_partition(slot_index, ErrorCode::InvalidRecord);
                        continue;
                    }
                    (None, Some(records)) => records,
                };
                let known = self.writable_partition(&topic.topic, partition.index);
                // The request names the partition twice: only one of the two could come first.
                if known.is_ok_and(|known| !seen.insert(known.raft_group_id.0)) {
                    self.fail_partition(slot_index, ErrorCode::InvalidRequest);
                    continue;
                }
                let target = known.and_then(|known| self.choose_target(known, &records));
                let PartitionTarget {
                    raft_group_id,
                    route,
                    unverified_leader,
                    is_misdirected,
                    is_pinned,
                } = match target {
                    Ok(target) => target,
                    Err(code) => {
                        self.refuse_in_order(slot_index, &records, code);
                        continue;
                    }
                };
                let slot = self.slot_mut(slot_index);
                (slot.raft_group_id, slot.unverified_leader) = (raft_group_id, unverified_leader);
                let to_broker = by_broker
                    .entry(route.link.broker_id)
                    .or_insert_with(|| (route.link, Vec::new()));
                to_broker.1.push(RoutedRecords {
                    slot_index,
                    leader_epoch: route.leader_epoch,
                    is_misdirected,
                    is_pinned,
                    is_transactional: self.transaction.is_some()
                        && transactional_producer(&records).is_some(),
                    records,
                    confirmation: None,
                    stream: None,
                });
            }
        }
        by_broker
    }

    /// Why no partition of a topic is written. Missing rights come first, so that they hide all else.
    fn topic_refusal(
        &self,
        topic: &TopicKey,
        transaction_error: Option<ErrorCode>,
    ) -> Option<ErrorCode> {
        if transaction_error == Some(ErrorCode::TransactionalIdAuthorizationFailed) {
            return transaction_error;
        }
        let denied =
            resolve::authorize_topic(&self.context, WRITE_TOPIC, &self.snapshot, topic).err();
        denied
            .or(invalid_acks_error(self.acks))
            .or(transaction_error)
    }

    /// The partition, if this client may write to it.
    fn writable_partition(&self, topic: &TopicKey, index: i32) -> Result<&Partition, ErrorCode> {
        let topic = resolve::topic(&self.snapshot, topic)?;
        let known = resolve::partition(topic, index)?;
        match topic.is_internal() && self.context.client_id != ADMIN_CLIENT {
            true => Err(ErrorCode::InvalidTopic),
            false => Ok(known),
        }
    }

    fn choose_target(
        &self,
        known: &Partition,
        records: &[u8],
    ) -> Result<PartitionTarget, ErrorCode> {
        let router = &self.context.services.router;
        let view = self.context.origin.address_view(&self.snapshot);
        // With acks=0 a client is not sent errors, so its records follow the leader.
        let own = view.connected_broker().filter(|_| self.acks != 0);
        let direct = own.and_then(|own| router.route_to(own, known));
        let unverified_leader =
            own.filter(|_| direct.as_ref().is_some_and(|to| to.leader_epoch.is_none()));
        let is_misdirected = own.is_some() && direct.is_none();
        let route = direct.or_else(|| router.route(known));
        let route = route.ok_or(ErrorCode::LeaderNotAvailable)?;
        if route.leader_epoch.is_none() {
            // A pipeline that has failed sends nothing whose response could name a new leader.
            router.probe_if_leader_silent(known);
        }
        // Batches with sequence numbers keep their order over any connection.
        let is_pinned =
            own.is_none() && self.acks != 0 && SequencePosition::from_records(records).is_none();
        Ok(PartitionTarget {
            raft_group_id: known.raft_group_id.0,
            unverified_leader,
            is_misdirected,
            is_pinned,
            route,
        })
    }
}

impl PartitionSlot {
    fn new(index: i32) -> Self {
        Self {
            raft_group_id: 0,
            pipeline_request: None,
            sent_leader_epoch: None,
            unverified_leader: None,
            unconfirmed: None,
            error: ErrorCode::None,
            response: empty_partition_response(index),
        }
    }
}

/// Whether the records end before their batch does. A broker would report that as corruption, and the client would send
/// the same bytes again and again.
fn is_batch_truncated(records: &[u8]) -> bool {
    let header = BatchHeader::parse(records);
    matches!(header, Err(InvalidBatch::Truncated { .. }))
}
