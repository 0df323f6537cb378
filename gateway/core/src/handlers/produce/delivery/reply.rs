//! Collects the responses of the brokers to a produce request, and builds the client's response.
//!
//! Invariant: a partition that was sent and has no response is reported as an error.

use chronik_proto::v1;
use chronik_proto::v1::PartitionError;
use chronik_types::id::BrokerId;

use super::{InFlightProduce, PartitionSlot, ProduceOperation, SlotIndex};
use crate::error::{ErrorCode, produce_call_error, produce_error};
use crate::handlers::produce::LEADERS_FROM;
use crate::handlers::produce::partition_response::{node_endpoints, to_partition_response};
use crate::metrics::ErrorLabels;
use crate::protocol::Api;
use crate::protocol::messages as m;
use crate::protocol::messages::produce_response::{LeaderIdAndEpoch, TopicProduceResponse};
use crate::protocol::produce::TopicKey;
use crate::reply::Reply;

impl ProduceOperation {
    pub async fn finish(mut self, pending: Vec<InFlightProduce>) -> Reply {
        self.collect_responses(pending).await;
        if let Some(transaction) = self.transaction.take() {
            // Boxed, so that other requests do not need more memory for it.
            let again = Box::pin(self.resend_with_confirmation(&transaction)).await;
            self.collect_responses(again).await;
        }
        self.leave_pipelines();
        self.produce_state
            .stream_selector
            .remove_request(self.record_bytes);
        match self.acks {
            0 => self.reply_to_acks_0(),
            _ => self.build_reply(),
        }
    }

    /// Waits for the responses of the brokers.
    async fn collect_responses(&mut self, pending: Vec<InFlightProduce>) {
        for InFlightProduce {
            slot_indexes,
            response: mut pending_response,
            deadline,
        } in pending
        {
            let outcome = self
                .wait_until(Some(deadline), &slot_indexes, pending_response.wait())
                .await;
            match outcome {
                Ok(response) => self.accept_response(&slot_indexes, response),
                Err(error) => self.fail_partitions(&slot_indexes, produce_call_error(&error)),
            }
        }
    }

    fn accept_response(&mut self, slot_indexes: &[SlotIndex], response: v1::ProduceResponse) {
        let mut results = response.partitions.into_iter().peekable();
        for (topic, at) in slot_indexes {
            let slot = &mut self.topics[*topic].slots[*at];
            match results.next_if(|result| result.raft_group_id == slot.raft_group_id) {
                Some(result) => {
                    self.context
                        .services
                        .router
                        .learn_leader_from_response(&result);
                    slot.error = produce_error(result.error());
                    if result.error() == PartitionError::TransactionUnconfirmed
                        && let Some(unconfirmed) = &mut slot.unconfirmed
                    {
                        unconfirmed.last_marker = Some(result.last_marker);
                    }
                    slot.response =
                        to_partition_response(slot.response.index, result, self.context.version);
                }
                // Sent, but missing in the response.
                None => {
                    slot.error = ErrorCode::RequestTimedOut;
                    slot.response.error_code = slot.error.code();
                }
            }
        }
    }

    fn leave_pipelines(&mut self) {
        for topic in 0..self.topics.len() {
            for slot_index in (0..self.topics[topic].slots.len()).map(|at| (topic, at)) {
                let PartitionSlot {
                    pipeline_request: entered,
                    error,
                    ..
                } = *self.slot_mut(slot_index);
                let Some(request) = entered else { continue };
                let pipelines = &self.produce_state.pipelines;
                let final_code = pipelines.leave(self.pipeline_key(slot_index), &request, error);
                // Ending the connection now saves the client the attempt that its pipeline would refuse.
                if request.sequence.is_none()
                    && self.is_retried_on_same_connection(slot_index, error)
                {
                    pipelines.close_token.cancel();
                }
                if final_code == ErrorCode::NotLeaderOrFollower {
                    self.add_current_leader(slot_index);
                }
                if final_code != error {
                    self.fail_partition(slot_index, final_code);
                    let response = &mut self.slot_mut(slot_index).response;
                    (response.base_offset, response.error_message) = (-1, None);
                }
            }
        }
    }

    /// Whether a client is likely to send the batch again on the same connection, and the partition to take it.
    fn is_retried_on_same_connection(&self, slot_index: SlotIndex, code: ErrorCode) -> bool {
        match code {
            ErrorCode::RequestTimedOut => true,
            ErrorCode::NotLeaderOrFollower => {
                self.context
                    .origin
                    .address_view(&self.snapshot)
                    .is_one_node()
                    && self.are_leaders_replaced(&[slot_index])
            }
            _ => false,
        }
    }

    /// Adds the leader to a refusal at another broker's address. The client's metadata may be from a gateway that does
    /// not know of it yet.
    fn add_current_leader(&mut self, slot_index: SlotIndex) {
        let own = self
            .context
            .origin
            .address_view(&self.snapshot)
            .connected_broker();
        let known = self.resolve_partition(&self.snapshot, slot_index);
        let leader = known.and_then(|known| self.context.services.router.leader(known));
        if let Some((own, leader)) = own.zip(leader)
            && own != leader.broker_id
            && self.context.version >= LEADERS_FROM
        {
            self.slot_mut(slot_index).response.current_leader = message!(LeaderIdAndEpoch {
                leader_id: leader.broker_id.0,
                leader_epoch: leader.leader_epoch,
            });
        }
    }

    /// Sends no response. But if a partition failed, the connection ends, as in Apache Kafka, so that the producer
    /// refreshes its metadata.
    fn reply_to_acks_0(self) -> Reply {
        let failed = self
            .topics
            .iter()
            .flat_map(|topic| &topic.slots)
            .any(|slot| slot.error.is_error());
        if failed {
            Reply::Close("a produce request with acks=0 failed")
        } else {
            Reply::Nothing
        }
    }

    fn build_reply(self) -> Reply {
        let ProduceOperation {
            context,
            snapshot,
            topics,
            mut span,
            ..
        } = self;
        let version = context.version;
        let (view, mut leaders) = (context.origin.address_view(&snapshot), Vec::new());
        let mut failed = 0u64;
        let responses = topics
            .into_iter()
            .map(|topic| {
                let slots = topic.slots.into_iter().map(|slot| {
                    let mut response = slot.response;
                    if response.error_code != 0 {
                        failed += 1;
                        let error = response.error_code;
                        let errors = &context.services.metrics.produce_errors;
                        errors.get_or_create(&ErrorLabels { error }).inc();
                    }
                    let leader_id = &mut response.current_leader.leader_id;
                    if *leader_id >= 0 {
                        leaders.push(BrokerId(*leader_id));
                        *leader_id = view.node_id(BrokerId(*leader_id)).0;
                    }
                    response
                });
                let partition_responses = slots.collect();
                match topic.key {
                    TopicKey::Name(name) => message!(TopicProduceResponse {
                        name: name,
                        partition_responses: partition_responses,
                    }),
                    TopicKey::Id(id) => message!(TopicProduceResponse {
                        topic_id: m::wire_uuid(id),
                        partition_responses: partition_responses,
                    }),
                }
            })
            .collect();
        let mut response = message!(m::ProduceResponse {
            responses: responses,
            throttle_time_ms: context.throttle.time_ms()
        });
        if version >= LEADERS_FROM && failed > 0 {
            response.node_endpoints = node_endpoints(&view, leaders);
        }
        if failed > 0
            && let Some(span) = &mut span
        {
            span.set_error(format!("{failed} partitions failed"));
        }
        match m::encode(Api::Produce, version, context.correlation_id, &response) {
            Ok(response) => Reply::Send(response.with_trace(span.map(|span| span.context()))),
            Err(error) => {
                tracing::error!(%error, "cannot encode a produce response");
                Reply::Close("the response cannot be encoded")
            }
        }
    }
}
