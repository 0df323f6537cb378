//! Creates the administrator of `security.admin-password-file`, once for each start of a controller.
//!
//! Invariant: the file replaces a password that an administrator has set only with `security.reset-admin`. Users that
//! were created without a login never keep it from taking effect.

use std::time::Duration;

use chronik_controller_metadata::limits::run_blocking;
use chronik_security::change::{SecurityActor, SecurityChange, SecurityChangeBatch, UserChange};
use chronik_security::credential::{ScramCredential, ScramMechanism};
use chronik_security::secret::Secret;
use chronik_security::user::ClusterUser;
use futures::future::BoxFuture;
use tonic::Status;
use tracing::{debug, error, info, warn};

use crate::controller::ControllerHandle;
use crate::controller::security::FirstAdmin;

const RETRY: Duration = Duration::from_millis(200);

/// A user for a login.
pub fn find_user(controller: &ControllerHandle, name: &str) -> Option<ClusterUser> {
    ClusterUser::find(&controller.image().resource_configs, name)
}

/// Returns when there is nothing left to do.
pub fn ensure_first_admin(controller: &ControllerHandle) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let FirstAdmin {
            configured,
            is_pending,
        } = &controller.security().first_admin;
        let Some((user, password)) = configured else {
            return;
        };
        if controller.config().security.reset_admin {
            warn!(
                "security.reset-admin resets the administrator's password at each start; remove it after use"
            );
        }
        let mut images = controller.feed().subscribe();
        drop(images.wait_for(|image| !image.cluster_id.is_empty()).await);
        let revision = loop {
            match submit_admin_user(controller, user, password).await {
                Ok(revision) => break revision,
                Err(status) => debug!(
                    error = status.message(),
                    "cannot create the first administrator yet"
                ),
            }
            tokio::time::sleep(RETRY).await;
        };
        drop(images.wait_for(|image| image.revision >= revision).await);
        is_pending.send_replace(false);
    })
}

/// Returns a revision that shows the result.
async fn submit_admin_user(
    controller: &ControllerHandle,
    user: &ClusterUser,
    password: &Secret,
) -> Result<u64, Status> {
    let name = &user.name;
    // New keys for the same password would end the administrator's connections.
    let (stored, password) = (
        ClusterUser::find(&controller.image().resource_configs, name),
        password.clone(),
    );
    let are_right = move |keys: &Vec<ScramCredential>| {
        keys.len() == ScramMechanism::ALL.len()
            && keys.iter().all(|one| one.verify_password(&password))
    };
    let kept = run_blocking(move || stored.map(|user| user.credentials).filter(are_right)).await?;
    let change = UserChange::FirstAdministrator {
        credentials: kept.unwrap_or_else(|| user.credentials.clone()),
        resets: controller.config().security.reset_admin,
    };
    let batch = SecurityChangeBatch::new(
        SecurityActor::controller(),
        vec![SecurityChange::User {
            name: name.clone(),
            change,
        }],
    );
    let changed = super::submit_batch(controller, batch).await?;
    match changed.require_accepted() {
        Ok(done) if done.iter().any(|done| done.has_effect) => {
            info!(
                user = name,
                "set the administrator's password from security.admin-password-file"
            );
        }
        Ok(_) => {
            debug!("security.admin-password-file changed nothing: the cluster has an administrator")
        }
        Err(status) => error!(
            error = status.message(),
            "cannot create the first administrator"
        ),
    }
    let image = changed
        .image
        .ok_or_else(|| Status::unavailable("this controller lags behind"))?;
    Ok(image.revision)
}
