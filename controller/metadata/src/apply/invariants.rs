//! What is asserted about every command.
//!
//! Invariant: each condition holds for any command in any state. A failed one would stop all controllers, again at each
//! start. So they compare a step's result with its start, and never judge a state, which may come from a backup.

use chronik_types::cluster_image::ImageChange;

use super::is_empty;
use crate::command::Outcome;
use crate::state::State;

/// The next ids to give out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdCounters {
    raft_group: u64,
    producer: i64,
}

impl IdCounters {
    pub fn of(state: &State) -> IdCounters {
        IdCounters {
            raft_group: state.next_raft_group_id,
            producer: state.next_producer_id,
        }
    }
}

/// For after a command has run, and before the image has its change.
pub fn assert_command(before: IdCounters, state: &State, change: &ImageChange, outcome: &Outcome) {
    let (revision, next) = (state.image.revision, change.revision);
    assert!(next > revision, "revision {next} follows {revision}");
    let after = IdCounters::of(state);
    assert!(
        after.raft_group >= before.raft_group,
        "{after:?} follow {before:?}"
    );
    assert!(
        after.producer >= before.producer,
        "{after:?} follow {before:?}"
    );
    if is_refusal(outcome) {
        // The change may hold credentials, so it is not printed.
        assert!(
            is_empty(change),
            "{outcome:?} has changed revision {revision}"
        );
        assert_eq!(after, before, "{outcome:?} has taken ids");
    }
}

/// Whether the outcome means that the command has changed nothing.
fn is_refusal(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Done
        | Outcome::BrokerRegistered(_)
        | Outcome::BrokerChangedFolder(_)
        | Outcome::ProducerIds(_)
        | Outcome::Reported(_) => false,
        Outcome::BrokerIdInUse
        | Outcome::BrokerWithoutTransactions
        | Outcome::ProducerIdsExhausted
        | Outcome::Fenced
        | Outcome::Outdated
        | Outcome::Unreadable(_) => true,
        Outcome::Topics(results) => results.iter().all(Result::is_err),
        Outcome::Reassigned(results) => results.iter().all(Result::is_err),
        Outcome::Broker(result) => result.is_err(),
        Outcome::Decided(result) => result.is_err(),
    }
}
