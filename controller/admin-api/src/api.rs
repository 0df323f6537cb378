//! The state that the handlers share, and what several of them do with it.

use std::sync::Arc;

use chronik_controller_core::admin::service::AdminRpc;
use chronik_controller_core::controller::Controller;
use chronik_controller_core::feature::{Features, RemoteStorage};
use chronik_controller_core::security;
use chronik_controller_metadata::error;
use chronik_rest::Caller;
use chronik_rest::error::ApiError;
use chronik_rest::login::Logins;
use chronik_rest::work_queue::WorkQueue;
use chronik_security::change::{Actor, Batch, Change, Done, Via};
use chronik_types::cluster_image::ClusterImage;
use tokio::sync::Semaphore;

/// State that all handlers share.
#[derive(Clone)]
pub struct Api {
    pub controller: Controller,
    pub features: Features,
    pub admin: AdminRpc,
    /// One permit for each backup that may run at the same time.
    pub backups: Arc<Semaphore>,
    pub slow_work: WorkQueue,
    pub logins: Arc<Logins>,
}

impl Api {
    pub fn remote_storage(&self) -> Option<&dyn RemoteStorage> {
        self.features
            .iter()
            .find_map(|feature| feature.remote_storage())
    }

    /// The image with everything that `response` confirms, also if this controller lags behind. A route that shows what
    /// it has changed reads from here.
    pub async fn image_after<T>(
        &self,
        response: &tonic::Response<T>,
    ) -> Result<Arc<ClusterImage>, ApiError> {
        let image = self.controller.image_after(response).await;
        image.ok_or_else(ApiError::not_shown)
    }

    /// Succeeds only when this controller's own image has the changes, because it checks logins against that image.
    pub async fn change_security(
        &self,
        caller: &Caller,
        changes: Vec<Change>,
    ) -> Result<Vec<Done>, ApiError> {
        for change in &changes {
            change
                .check_level(&self.controller.image())
                .map_err(error::refusal)?;
        }
        let batch = Batch::new(
            Actor::new(&caller.principal, &caller.host, Via::Rest),
            changes,
        );
        let changed = security::change(&self.controller, batch).await?;
        let done = changed.accepted()?;
        let revision = changed.image.ok_or_else(ApiError::not_shown)?.revision;
        let is_applied = self
            .controller
            .reaches(revision, self.controller.config().leader_wait())
            .await;
        is_applied.then_some(done).ok_or_else(ApiError::not_shown)
    }

    pub async fn run_aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let done = self.slow_work.run(work).await;
        done.ok_or_else(|| ApiError::unavailable("too many requests are waiting"))
    }
}
