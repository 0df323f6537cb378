//! Determines which transaction the batches of a produce request belong to.
//!
//! Invariant: a request has one transaction at most.

use chronik_types::cluster_image::ClusterImage;
use chronik_types::record_batch::BatchHeader;

use super::added::Producer;
use crate::authorization::needs::produce::WRITE_TRANSACTIONAL_ID;
use crate::error::{ErrorCode, produce_confirmation_error};
use crate::handlers::transaction_coordinator::{Confirming, check_support};
use crate::protocol::messages::StrBytes;
use crate::protocol::produce::ProduceRequest;
use crate::services::RequestContext;

/// First version that adds partitions to the transaction (KIP-890).
const ADDS_FROM: i16 = 12;

/// The transaction of a request's transactional batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    pub transactional_id: StrBytes,
    pub producer: Producer,
    pub confirming: Confirming,
}

/// The producer of a transactional batch; `None` for any other batch.
pub fn producer_of(records: &[u8]) -> Option<Producer> {
    let header = BatchHeader::parse(records).ok()?;
    let is_transactional = header.is_transactional();
    is_transactional.then_some((header.producer_id, header.producer_epoch))
}

impl Transaction {
    /// `None` if the request has no transactional batch.
    pub fn of(
        request: &ProduceRequest,
        context: &RequestContext,
        image: &ClusterImage,
    ) -> Result<Option<Transaction>, ErrorCode> {
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        let records = partitions.filter_map(|partition| partition.records.as_ref());
        let mut producers = records.filter_map(|records| producer_of(records));
        let Some(producer) = producers.next() else {
            return Ok(None);
        };
        // As in Apache Kafka, the error for a client that may not use the transactional id.
        let named = request.transactional_id.clone();
        let transactional_id = named.ok_or(ErrorCode::TransactionalIdAuthorizationFailed)?;
        context.authorize(WRITE_TRANSACTIONAL_ID, &transactional_id)?;
        if producers.any(|other| other != producer) {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        check_support(image).map_err(|code| produce_confirmation_error(code, false))?;
        Ok(Some(Transaction {
            transactional_id,
            producer,
            confirming: Confirming::of(context.version, ADDS_FROM),
        }))
    }

    /// Whether the client has added the partitions before, by requests of their own.
    pub fn is_verified(&self) -> bool {
        self.confirming != Confirming::Add
    }
}
