//! InitProducerId: registers a transactional producer.
//!
//! Invariant: each producer that takes over gets a higher epoch, or a new producer id. The same request gets the same
//! answer if it is repeated.

use chronik_types::id::ProducerId;

use super::error::TransactionError;
use super::record::record;
use super::table::{Answer, TransactionTable, refuse, write};
use super::transaction::{LAST_EPOCH, Partitions, ProducerIdAndEpoch, Status, Transaction};
use crate::runtime::Decision;
use crate::runtime::fields::STRING_MAX_BYTES;

#[derive(Debug, Clone)]
pub struct InitProducer {
    pub transactional_id: String,
    pub timeout_ms: i32,
    /// What the producer has, if it continues after an error.
    pub current: Option<ProducerIdAndEpoch>,
    /// An unused producer id, or `NO_PRODUCER`. If one is needed then, the answer is `InvalidRequest`, and the gateway
    /// asks again with one.
    pub new_producer_id: ProducerId,
}

impl TransactionTable {
    pub fn init_producer(&self, request: &InitProducer, now_ms: i64) -> Answer<ProducerIdAndEpoch> {
        let id = &*request.transactional_id;
        let needs_id = self
            .get(id)
            .is_none_or(|known| known.producer.epoch >= LAST_EPOCH);
        if !(1..=STRING_MAX_BYTES).contains(&id.len())
            || (needs_id && request.new_producer_id.0 < 0)
        {
            return refuse(TransactionError::InvalidRequest);
        }
        if !(1..=self.config.timeout_max_ms).contains(&request.timeout_ms) {
            return refuse(TransactionError::InvalidTimeout);
        }
        let Some(known) = self.get(id) else {
            let new = Transaction::new(request.new_producer_id, request.timeout_ms, now_ms);
            return write(id, &new, new.producer);
        };
        if known.status.is_ending() {
            return refuse(TransactionError::Concurrent);
        }
        match request.current {
            // Its transaction timed out in the last epoch, so it gets a new producer id.
            Some(current) if known.is_repeated_by(current) && known.producer.epoch > LAST_EPOCH => {
            }
            Some(current) if known.is_repeated_by(current) => {
                return Decision::answer(Ok(known.producer));
            }
            Some(current) if known.producer != current => {
                return refuse(TransactionError::Fenced);
            }
            _ => {}
        }
        if known.status == Status::Ongoing {
            let mut fenced = known.fenced(request.new_producer_id, now_ms);
            if let Some(current) = request.current {
                fenced.last_epoch = current.epoch;
            }
            return Decision {
                records: vec![record(id, Some(&fenced))],
                // The producer asks again, and gets the id when the transaction is complete.
                answer: Err(TransactionError::Concurrent),
            };
        }
        let mut next = Transaction {
            status: Status::Empty,
            timeout_ms: request.timeout_ms,
            partitions: Partitions::new(),
            updated_ms: now_ms,
            started_ms: -1,
            version: 0,
            ..known.with_next_producer(request.new_producer_id, request.current.is_some())
        };
        // A producer that comes from a mirror's source without a restart may have the same id.
        let can_renew = request.current.is_none() && request.new_producer_id.is_unique();
        if can_renew && !next.producer.id.is_unique() {
            // The epoch goes on. Flink takes epoch 0 for an unused transactional id, and then leaves the transactions
            // of its later ids open.
            next.producer.id = request.new_producer_id;
        }
        write(id, &next, next.producer)
    }
}
