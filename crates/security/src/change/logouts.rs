//! Records that the session of a browser has ended, or all sessions of a user.

use super::draft::Draft;
use super::{Cause, Done, Refusal, Via};
use crate::logout::{Session, end_all};

pub fn add(draft: &mut Draft, via: &Via, session: &Session) -> Result<Done, Refusal> {
    check_via(via)?;
    let changed = session.end(draft.resources());
    let done = Done::with_effect(!changed.is_empty());
    for resource in changed {
        draft.store("logouts", [resource])?;
    }
    Ok(done)
}

pub fn add_user(draft: &mut Draft, via: &Via, name: &str, at: u64) -> Result<Done, Refusal> {
    check_via(via)?;
    let changed = end_all(draft.resources(), name, at);
    draft.store("logouts", [changed])
}

fn check_via(via: &Via) -> Result<(), Refusal> {
    match via {
        Via::Rest => Ok(()),
        _ => Err(Cause::Forbidden.because("a session ends only through REST")),
    }
}
