//! The only mapping of the controller's errors to gRPC statuses.
//!
//! Invariant: UNAVAILABLE means that nothing was changed. If something may have been
//! changed, the status is DEADLINE_EXCEEDED.

use std::error::Error;

use chronik_security::change::{SecurityRefusal, SecurityRefusalCause};
use tonic::{Code, ConnectError, Status};

use crate::raft::ProposeError;

pub fn proposal_status(error: ProposeError) -> Status {
    match error {
        ProposeError::NotLeader | ProposeError::Behind(_) => Status::unavailable(error.to_string()),
        ProposeError::UnknownOutcome | ProposeError::Stopped(_) => unknown_outcome(),
        ProposeError::LevelTooLow(_) => Status::failed_precondition(error.to_string()),
        ProposeError::Unencodable(_) => Status::internal(error.to_string()),
    }
}

/// Like `proposal_status`, for a request that needs several proposals, of which `accepted` have taken effect.
pub fn partial_proposal_status(accepted: usize) -> impl FnOnce(ProposeError) -> Status {
    move |error| match error {
        ProposeError::NotLeader if accepted > 0 => Status::deadline_exceeded(
            "a part of the request has taken effect, then this controller stopped leading: repeat the request",
        ),
        error => proposal_status(error),
    }
}

pub fn unknown_outcome() -> Status {
    Status::deadline_exceeded("no answer in time; the outcome is unknown")
}

/// The status of a forwarded call. The leader's own status is passed on. If the connection
/// broke, the outcome is unknown, unless the connection was never established.
pub fn forwarded_status(status: Status) -> Status {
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

pub fn refusal_status(SecurityRefusal { cause, message }: SecurityRefusal) -> Status {
    match cause {
        SecurityRefusalCause::Invalid => Status::invalid_argument(message),
        SecurityRefusalCause::Exists => Status::already_exists(message),
        SecurityRefusalCause::NotFound => Status::not_found(message),
        SecurityRefusalCause::Forbidden => Status::permission_denied(message),
        SecurityRefusalCause::Conflict => Status::failed_precondition(message),
    }
}

pub fn invalid_argument(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

/// The state machine returned a result that does not fit the command: a bug in this program.
pub fn unexpected_outcome(what: &'static str) -> Status {
    tracing::error!(what, "unexpected result from the state machine");
    Status::internal("unexpected result from the state machine")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_means_that_nothing_was_changed() {
        assert_eq!(
            proposal_status(ProposeError::NotLeader).code(),
            Code::Unavailable
        );
        assert_eq!(
            proposal_status(ProposeError::UnknownOutcome).code(),
            Code::DeadlineExceeded
        );
        let code = |accepted| partial_proposal_status(accepted)(ProposeError::NotLeader).code();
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
            assert_eq!(forwarded_status(status).code(), expected, "{case}");
        }
    }
}
