//! Determines which transaction the batches of a produce request belong to.
//!
//! Invariant: a request has one transaction at most.

use chronik_types::record_batch::BatchHeader;

use super::added_partitions::TransactionProducer;
use crate::authorization::needs::produce::WRITE_TRANSACTIONAL_ID;
use crate::error::ErrorCode;
use crate::handlers::transaction_coordinator::ConfirmationMode;
use crate::protocol::messages::StrBytes;
use crate::protocol::produce::ProduceRequest;
use crate::services::RequestContext;

/// First version that adds partitions to the transaction (KIP-890).
const ADDS_FROM: i16 = 12;

/// The transaction of a request's transactional batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProduceTransaction {
    pub transactional_id: StrBytes,
    pub producer: TransactionProducer,
    pub confirmation_mode: ConfirmationMode,
}

/// The producer of a transactional batch; `None` for any other batch.
pub fn transactional_producer(records: &[u8]) -> Option<TransactionProducer> {
    let header = BatchHeader::parse(records).ok()?;
    let is_transactional = header.is_transactional();
    is_transactional.then_some((header.producer_id, header.producer_epoch))
}

impl ProduceTransaction {
    /// `None` if the request has no transactional batch.
    pub fn from_request(
        request: &ProduceRequest,
        context: &RequestContext,
    ) -> Result<Option<ProduceTransaction>, ErrorCode> {
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        let records = partitions.filter_map(|partition| partition.records.as_ref());
        let mut producers = records.filter_map(|records| transactional_producer(records));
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
        Ok(Some(ProduceTransaction {
            transactional_id,
            producer,
            confirmation_mode: ConfirmationMode::for_version(context.version, ADDS_FROM),
        }))
    }

    /// Whether the client has added the partitions before, by requests of their own.
    pub fn is_verify_only(&self) -> bool {
        self.confirmation_mode != ConfirmationMode::Add
    }
}
