//! Why a request about a transaction is refused. The RPC layer maps this to the wire's errors.
//!
//! Invariant: after `Coordinator(CoordinatorError::Unknown)` the request may have been carried out. After
//! `Concurrent`, a part of it may be stored, and a retry goes on from there. After every other error, nothing was done.

use crate::runtime::CoordinatorError;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
    #[error("the request came too late")]
    Late,
    #[error("the request is not valid")]
    InvalidRequest,
    #[error("the transaction timeout is out of range")]
    InvalidTimeout,
    #[error("the previous transaction is not complete yet")]
    Concurrent,
    #[error("another producer has taken over the transactional id, or its transaction timed out")]
    Fenced,
    #[error("the producer id does not belong to the transactional id")]
    InvalidProducerId,
    #[error("the state of the transaction does not allow the request")]
    InvalidState,
    #[error("the transactional id does not exist")]
    UnknownId,
}
