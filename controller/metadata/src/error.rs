//! The only mapping of the controller's errors to gRPC statuses.
//!
//! Invariant: UNAVAILABLE means that nothing was changed. If something may have been
//! changed, the status is DEADLINE_EXCEEDED.

use std::error::Error;

use chronik_security::change::{Cause, Refusal};
use tonic::{Code, ConnectError, Status};

use crate::raft::ProposeError;

pub fn proposal(error: ProposeError) -> Status {
    match error {
        ProposeError::NotLeader | ProposeError::Behind(_) => Status::unavailable(error.to_string()),
        ProposeError::UnknownOutcome | ProposeError::Stopped(_) => unknown_outcome(),
        ProposeError::LevelTooLow(_) => Status::failed_precondition(error.to_string()),
        ProposeError::Unencodable(_) => Status::internal(error.to_string()),
    }
}

/// Like `proposal`, for a request that needs several proposals, of which `accepted` have taken effect.
pub fn next_proposal(accepted: usize) -> impl FnOnce(ProposeError) -> Status {
    move |error| match error {
        ProposeError::NotLeader if accepted > 0 => Status::deadline_exceeded(
            "a part of the request has taken effect, then this controller stopped leading: repeat the request",
        ),
        error => proposal(error),
    }
}

pub fn unknown_outcome() -> Status {
    Status::deadline_exceeded("no answer in time; the outcome is unknown")
}

/// The status of a forwarded call. The leader's own status is passed on. If the connection
/// broke, the outcome is unknown, unless the connection was never established.
pub fn forwarded(status: Status) -> Status {
    let mut source: Option<&(dyn Error + 'static)> = status.source();
    if source.is_none() {
        return match status.code() {
            // The transport returns these codes for a request whose stream was cut.
            Code::Cancelled | Code::Unknown => unknown_outcome(),
            _ => status,
        };
    }
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return Status::unavailable("the leader cannot be reached");
        }
        source = error.source();
    }
    unknown_outcome()
}

pub fn refusal(Refusal { cause, message }: Refusal) -> Status {
    match cause {
        Cause::Invalid => Status::invalid_argument(message),
        Cause::Exists => Status::already_exists(message),
        Cause::NotFound => Status::not_found(message),
        Cause::Forbidden => Status::permission_denied(message),
        Cause::Conflict | Cause::LevelTooLow => Status::failed_precondition(message),
    }
}

pub fn invalid(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

/// The state machine returned a result that does not fit the command: a bug in this program.
pub fn unexpected(what: &'static str) -> Status {
    tracing::error!(what, "unexpected result from the state machine");
    Status::internal("unexpected result from the state machine")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_means_that_nothing_was_changed() {
        assert_eq!(proposal(ProposeError::NotLeader).code(), Code::Unavailable);
        assert_eq!(
            proposal(ProposeError::UnknownOutcome).code(),
            Code::DeadlineExceeded
        );
        let code = |accepted| next_proposal(accepted)(ProposeError::NotLeader).code();
        assert_eq!(
            (code(0), code(1)),
            (Code::Unavailable, Code::DeadlineExceeded)
        );
        let refused = ConnectError("connection refused".into());
        let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        for (status, expected) in [
            (Status::from_error(Box::new(refused)), Code::Unavailable),
            (Status::from_error(Box::new(reset)), Code::DeadlineExceeded),
            (Status::already_exists("x"), Code::AlreadyExists),
            (Status::unavailable("x"), Code::Unavailable),
        ] {
            let case = status.to_string();
            assert_eq!(forwarded(status).code(), expected, "{case}");
        }
    }
}
