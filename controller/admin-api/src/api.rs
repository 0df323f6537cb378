//! The state that the handlers share, and what several of them do with it.

use std::sync::Arc;

use chronik_controller_core::admin::service::AdminRpc;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::feature::{ControllerFeatures, RemoteStorage};
use chronik_controller_core::security;
use chronik_rest::RestCaller;
use chronik_rest::error::ApiError;
use chronik_rest::login::RestAuthenticator;
use chronik_rest::work_queue::BlockingWorkQueue;
use chronik_security::change::{
    RequestOrigin, SecurityActor, SecurityChange, SecurityChangeBatch, SecurityChangeEffect,
};
use chronik_types::cluster_image::ClusterImage;
use tokio::sync::Semaphore;

/// State that all handlers share.
#[derive(Clone)]
pub struct AdminApiState {
    pub controller: ControllerHandle,
    pub features: ControllerFeatures,
    pub admin: AdminRpc,
    /// One permit for each backup that may run at the same time.
    pub backups: Arc<Semaphore>,
    pub slow_work: BlockingWorkQueue,
    pub logins: Arc<RestAuthenticator>,
}

impl AdminApiState {
    pub fn remote_storage(&self) -> Option<&dyn RemoteStorage> {
        self.features
            .iter()
            .find_map(|feature| feature.remote_storage())
    }

    /// The image with everything that `response` confirms, also if this controller lags behind. A route that shows what
    /// it has changed reads from here.
    pub async fn await_image_for_response<T>(
        &self,
        response: &tonic::Response<T>,
    ) -> Result<Arc<ClusterImage>, ApiError> {
        let image = self.controller.await_image_for_response(response).await;
        image.ok_or_else(ApiError::not_yet_in_effect)
    }

    /// Succeeds only when this controller's own image has the changes, because it checks logins against that image.
    pub async fn change_security(
        &self,
        caller: &RestCaller,
        changes: Vec<SecurityChange>,
    ) -> Result<Vec<SecurityChangeEffect>, ApiError> {
        let batch = SecurityChangeBatch::new(
            SecurityActor::new(&caller.principal, &caller.host, RequestOrigin::Rest),
            changes,
        );
        let changed = security::submit_batch(&self.controller, batch).await?;
        let done = changed.require_accepted()?;
        let revision = changed
            .image
            .ok_or_else(ApiError::not_yet_in_effect)?
            .revision;
        let is_applied = self
            .controller
            .wait_for_revision(revision, self.controller.config().leader_wait_timeout())
            .await;
        is_applied
            .then_some(done)
            .ok_or_else(ApiError::not_yet_in_effect)
    }

    pub async fn run_slow_work<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let done = self.slow_work.run(work).await;
        done.ok_or_else(|| ApiError::unavailable("too many requests are waiting"))
    }
}
