//! Proposes the command that changes a mirror and its topics.

use chronik_controller_metadata::command::Outcome;
use chronik_controller_metadata::command::mirror::MirrorAction;
use chronik_controller_metadata::error;
use chronik_types::cluster_image::ClusterImage;
use tonic::Status;

use crate::controller::MirrorController;

/// ABORTED: another command came first.
pub async fn propose(
    controller: &MirrorController,
    image: &ClusterImage,
    name: &str,
    action: MirrorAction,
) -> Result<(), Status> {
    match controller
        .propose(action.planned_on(image, name))
        .await
        .map_err(error::proposal)?
    {
        Outcome::Done => Ok(()),
        Outcome::Topics(results) if results.iter().all(Result::is_ok) => Ok(()),
        Outcome::Topics(_) | Outcome::Outdated => Err(outdated()),
        _ => Err(error::unexpected("ChangeMirror")),
    }
}

pub fn outdated() -> Status {
    Status::aborted("another request has changed the mirror or its topics: try again")
}
