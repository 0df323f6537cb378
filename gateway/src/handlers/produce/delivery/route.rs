//! Finds the leader of each partition of a produce request.
//!
//! Invariant: a partition that cannot be sent has the reason in its slot.

use std::collections::HashSet;

use chronik_types::cluster_image::Partition;
use chronik_types::record_batch::{BatchHeader, InvalidBatch};

use super::{ByBroker, Delivery, Routed, Slot, Topic};
use crate::authorization::needs::produce::WRITE_TOPIC;
use crate::error::ErrorCode;
use crate::handlers::produce::answer::unanswered;
use crate::handlers::produce::lanes::Position;
use crate::handlers::produce::refuse_acks;
use crate::handlers::produce::transaction::{Transaction, producer_of};
use crate::handlers::resolve;
use crate::leader_router::Route;
use crate::protocol::produce::{ProduceRequest, TopicKey};

/// As in Apache Kafka, only a client with this id may write to the topics of coordinators. Their state would be lost if
/// an application wrote there by mistake. The id is no permission: ACLs apply as well.
const ADMIN_CLIENT: &str = "__admin_client";

impl Delivery {
    /// Gives every partition a slot, and groups the partitions that can be sent by broker.
    pub fn route(&mut self, request: ProduceRequest) -> ByBroker {
        let transaction = Transaction::of(&request, &self.context, &self.snapshot.image);
        let of_transaction = transaction.as_ref().err().copied();
        self.transaction = transaction.unwrap_or_default();
        let mut by_broker = ByBroker::new();
        let mut seen = HashSet::new();
        for (topic_at, topic) in request.topics.into_iter().enumerate() {
            let refused = self.refusal(&topic.topic, request.acks, of_transaction);
            self.topics.push(Topic {
                key: topic.topic.clone(),
                slots: Vec::with_capacity(topic.partitions.len()),
            });
            for (at, partition) in topic.partitions.into_iter().enumerate() {
                let place = (topic_at, at);
                self.topics[topic_at].slots.push(Slot::new(partition.index));
                let refused = refused.or(partition
                    .is_compression_too_new(self.context.version)
                    .then_some(ErrorCode::UnsupportedCompressionType));
                let records = match (refused, partition.records.filter(|r| !is_cut_off(r))) {
                    (Some(code), _) => {
                        self.fail(place, code);
                        continue;
                    }
                    (None, None) => {
                        self.fail(place, ErrorCode::InvalidRecord);
                        continue;
                    }
                    (None, Some(records)) => records,
                };
                let known = self.writable(&topic.topic, partition.index);
                // The request names the partition twice: only one of the two could come first.
                if known.is_ok_and(|known| !seen.insert(known.raft_group_id.0)) {
                    self.fail(place, ErrorCode::InvalidRequest);
                    continue;
                }
                let (known, route) = match known.and_then(|known| self.route_one(known)) {
                    Ok(found) => found,
                    Err(code) => {
                        self.enter(place, &records, Err(code));
                        continue;
                    }
                };
                let is_misdirected =
                    request.acks != 0 && self.is_misdirected(known, &route, &records);
                self.topics[topic_at].slots[at].raft_group_id = known.raft_group_id.0;
                let to_broker = by_broker
                    .entry(route.link.broker_id)
                    .or_insert_with(|| (route.link, Vec::new()));
                to_broker.1.push(Routed {
                    place,
                    leader_epoch: route.leader_epoch,
                    is_misdirected,
                    is_transactional: self.transaction.is_some() && producer_of(&records).is_some(),
                    records,
                    confirmation: None,
                    stream: None,
                });
            }
        }
        by_broker
    }

    /// Why no partition of a topic is written. Missing rights come first, so that they hide all else.
    fn refusal(
        &self,
        topic: &TopicKey,
        acks: i16,
        of_transaction: Option<ErrorCode>,
    ) -> Option<ErrorCode> {
        if of_transaction == Some(ErrorCode::TransactionalIdAuthorizationFailed) {
            return of_transaction;
        }
        let denied = resolve::authorize(&self.context, WRITE_TOPIC, &self.snapshot, topic).err();
        denied.or(refuse_acks(acks)).or(of_transaction)
    }

    /// The partition, if this client may write to it.
    fn writable(&self, topic: &TopicKey, index: i32) -> Result<&Partition, ErrorCode> {
        let topic = resolve::topic(&self.snapshot, topic)?;
        let known = resolve::partition(topic, index)?;
        match topic.is_internal() && self.context.client_id != ADMIN_CLIENT {
            true => Err(ErrorCode::InvalidTopic),
            false => Ok(known),
        }
    }

    fn route_one<'a>(&self, known: &'a Partition) -> Result<(&'a Partition, Route), ErrorCode> {
        let router = &self.context.services.router;
        let route = router.route(known).ok_or(ErrorCode::LeaderNotAvailable)?;
        Ok((known, route))
    }

    /// Batches with sequence numbers keep their order over any connection.
    fn is_misdirected(&self, known: &Partition, route: &Route, records: &[u8]) -> bool {
        let endpoints = self.context.origin.endpoints(&self.snapshot);
        let meant_for = &self.producing.meant_for;
        Position::of(records).is_none()
            && meant_for.refuses(&self.context, endpoints, known, route.link.broker_id)
    }
}

impl Slot {
    fn new(index: i32) -> Self {
        Self {
            raft_group_id: 0,
            ticket: None,
            sent_under: None,
            was_sent: false,
            unconfirmed: None,
            error: ErrorCode::None,
            response: unanswered(index),
        }
    }
}

/// Whether the records end before their batch does. A broker would call that damage, and the client would send the same
/// bytes again and again.
fn is_cut_off(records: &[u8]) -> bool {
    let header = BatchHeader::parse(records);
    matches!(header, Err(InvalidBatch::Truncated { .. }))
}
