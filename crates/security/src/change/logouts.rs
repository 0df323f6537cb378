//! Records that the session of a browser has ended.

use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;

use super::draft::Draft;
use super::{Cause, Done, Refusal, Via};
use crate::logout::Session;

pub fn add(
    draft: &mut Draft,
    image: &ClusterImage,
    via: &Via,
    session: &Session,
) -> Result<Done, Refusal> {
    let allowed = image.require_level(ClusterLevel::V0_3, "ending a session");
    allowed.map_err(|too_low| Cause::LevelTooLow.because(too_low))?;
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
