//! Users, ACLs and quotas: how a change gets from a gateway or from REST into the image and into the audit log.
//!
//! Invariant: the leader plans a change against one state, and its command takes effect only on that state. So no
//! change undoes another, and controllers of two releases need not agree on the rules.

mod audit;
pub mod findings;
pub mod first_admin;
mod members;
pub mod restores;
pub mod service;

use std::sync::Arc;

use chronik_controller_metadata::command::{Command, CommandOutcome};
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::{check_count, run_blocking};
use chronik_proto::v1;
use chronik_security::change::{
    CHANGES_MAX, SecurityChangeBatch, SecurityChangeEffect, SecurityChangeResults,
    security_revision,
};
use chronik_types::cluster_image::ClusterImage;
use futures::future::BoxFuture;
use tonic::Status;

use crate::controller::ControllerHandle;
use crate::security::service::SecurityRpc;
pub use first_admin::find_user;
pub use members::{collect_security_reports, fetch_security_reports, own_report};

/// A plan is outdated only by an earlier command whose outcome was unknown.
const ATTEMPTS: usize = 3;

/// The response to a batch.
#[derive(Debug)]
pub struct SecurityChangeResult {
    pub results: SecurityChangeResults,
    /// `None` if this controller lags behind and cannot show the result.
    pub image: Option<Arc<ClusterImage>>,
}

impl SecurityChangeResult {
    /// Fails with the first refusal. Other changes of the batch may have taken effect.
    pub fn require_accepted(&self) -> Result<Vec<SecurityChangeEffect>, Status> {
        self.results
            .iter()
            .map(|result| result.clone().map_err(error::refusal_status))
            .collect()
    }
}

/// For REST and the controller's own tasks, on any controller.
pub fn submit_batch(
    controller: &ControllerHandle,
    batch: SecurityChangeBatch,
) -> BoxFuture<'_, Result<SecurityChangeResult, Status>> {
    Box::pin(async move {
        check_count("changes", batch.changes.len(), CHANGES_MAX)?;
        let request = v1::ChangeSecurityRequest {
            batch: batch.encode(),
            is_unverified: false,
        };
        let response = SecurityRpc(controller.clone())
            .submit(tonic::Request::new(request), batch)
            .await?;
        Ok(SecurityChangeResult {
            results: serde_json::from_str(&response.get_ref().results)
                .map_err(|_| error::unknown_outcome())?,
            image: controller.await_image_for_response(&response).await,
        })
    })
}

/// Only on the leader.
pub fn apply_batch_as_leader(
    controller: &ControllerHandle,
    batch: SecurityChangeBatch,
    is_unverified: bool,
) -> BoxFuture<'_, Result<SecurityChangeResults, Status>> {
    Box::pin(async move {
        let change_guard = controller.security().change_lock.clone().lock_owned().await;
        let (controller, batch) = (controller.clone(), Arc::new(batch));
        // In a task of its own, so that a caller cannot keep a change out of the audit log by hanging up.
        let task = tokio::spawn(async move {
            let results = plan_and_propose(&controller, &batch).await;
            if !batch.validate_only {
                audit::audit_change_batch(&controller, &batch, is_unverified, &results);
            }
            drop(change_guard);
            results
        });
        task.await.map_err(|_| error::unknown_outcome())?
    })
}

async fn plan_and_propose(
    controller: &ControllerHandle,
    batch: &Arc<SecurityChangeBatch>,
) -> Result<SecurityChangeResults, Status> {
    for _ in 0..ATTEMPTS {
        let (image, planned) = (controller.image(), batch.clone());
        let based_on = security_revision(&image);
        let plan = run_blocking(move || planned.plan(&image)).await?;
        if batch.validate_only {
            return Ok(plan.results);
        }
        // Also without resources: a leader that has been replaced must not report that there was nothing to revoke.
        let command = Command::ChangeSecurity {
            based_on,
            resources: plan.resources,
        };
        match controller
            .propose(command)
            .await
            .map_err(error::proposal_status)?
        {
            CommandOutcome::Done => return Ok(plan.results),
            CommandOutcome::Outdated => {}
            _ => return Err(error::unexpected_outcome("ChangeSecurity")),
        }
    }
    Err(Status::unavailable("other changes came first: try again"))
}
