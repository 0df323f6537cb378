//! Proposes the command that changes a mirror and its topics.

use chronik_types::cluster_image::ClusterImage;
use tonic::Status;

use crate::command::Outcome;
use crate::command::mirror::Action;
use crate::controller::Controller;
use crate::error;

impl Action {
    /// ABORTED: another command came first.
    pub async fn propose(
        self,
        controller: &Controller,
        image: &ClusterImage,
        name: &str,
    ) -> Result<(), Status> {
        match controller
            .propose(self.planned_on(image, name))
            .await
            .map_err(error::proposal)?
        {
            Outcome::Done => Ok(()),
            Outcome::Topics(results) if results.iter().all(Result::is_ok) => Ok(()),
            Outcome::Topics(_) | Outcome::Outdated => Err(outdated()),
            _ => Err(error::unexpected("ChangeMirror")),
        }
    }
}

pub fn outdated() -> Status {
    Status::aborted("another request has changed the mirror or its topics: try again")
}
