//! What is asserted about every command.
//!
//! Invariant: each condition holds for any command in any state. A failed one would stop all controllers, again at each
//! start. So they compare a step's result with its start, and never judge a state, which may come from a backup.

use chronik_types::cluster_image::ImageChange;

use super::is_change_empty;
use crate::command::CommandOutcome;
use crate::state::MetadataState;

/// The next ids to give out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdCounters {
    raft_group: u64,
    producer: i64,
}

impl IdCounters {
    pub fn from_state(state: &MetadataState) -> IdCounters {
        IdCounters {
            raft_group: state.next_raft_group_id,
            producer: state.next_producer_id,
        }
    }
}

/// Call it after a command has run, and before its change is applied to the image.
pub fn assert_command_invariants(
    before: IdCounters,
    state: &MetadataState,
    change: &ImageChange,
    outcome: &CommandOutcome,
) {
    let (revision, next) = (state.image.revision, change.revision);
    assert!(next > revision, "revision {next} follows {revision}");
    let after = IdCounters::from_state(state);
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
            is_change_empty(change),
            "{outcome:?} has changed revision {revision}"
        );
        assert_eq!(after, before, "{outcome:?} has taken ids");
    }
}

/// Whether the outcome means that the command has changed nothing.
fn is_refusal(outcome: &CommandOutcome) -> bool {
    match outcome {
        CommandOutcome::Done
        | CommandOutcome::BrokerRegistered(_)
        | CommandOutcome::BrokerChangedFolder(_)
        | CommandOutcome::ProducerIds(_)
        | CommandOutcome::RecordDeletionReported(_)
        | CommandOutcome::Reported(_) => false,
        CommandOutcome::BrokerIdInUse
        | CommandOutcome::BrokerWithoutTransactions
        | CommandOutcome::ProducerIdsExhausted
        | CommandOutcome::Fenced
        | CommandOutcome::Outdated
        | CommandOutcome::Unreadable(_) => true,
        CommandOutcome::Topics(results) => results.iter().all(Result::is_err),
        CommandOutcome::Reassigned(results) => results.iter().all(Result::is_err),
        CommandOutcome::Broker(result) => result.is_err(),
        CommandOutcome::Decided(result) => result.is_err(),
    }
}
