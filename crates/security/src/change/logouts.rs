//! Records that the session of a browser has ended.

use super::draft::Draft;
use super::{Cause, Done, Refusal, Via};
use crate::logout::Session;

pub fn add(draft: &mut Draft, via: &Via, session: &Session) -> Result<Done, Refusal> {
    if *via != Via::Rest {
        return Err(Cause::Forbidden.because("a session ends only through REST"));
    }
    let changed = session.end(draft.resources());
    let done = Done::with_effect(!changed.is_empty());
    for resource in changed {
        draft.store("logouts", [resource])?;
    }
    Ok(done)
}
