//! Routes that add and remove controllers.
//!
//! Invariant: both can be repeated, also after an unknown outcome.

use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::rpc::decisions::DecisionsRpc;
use chronik_controller_metadata::command::decision::OperatorDecision;
use chronik_controller_metadata::raft::check_addresses;
use chronik_rest::error::{ApiError, ApiPath, JsonBody};
use chronik_rest_types::NewController;
use chronik_types::cluster_image::Controller as Addresses;
use chronik_types::id::ControllerId;
use tonic::Code;

use crate::api::AdminApiState;

/// Pause before the request goes to the next leader.
const RETRY: Duration = Duration::from_millis(100);

/// Makes a controller a member. It need not run yet, and votes once it has caught up.
#[utoipa::path(put, path = "/v1/controllers/{id}", tag = "cluster",
    params(("id" = u64, Path, description = "Id of the controller")), request_body = NewController,
    responses((status = 204, description = "The controller is a member")))]
pub async fn add_controller(
    State(api): State<AdminApiState>,
    ApiPath(id): ApiPath<u64>,
    JsonBody(new): JsonBody<NewController>,
) -> Result<StatusCode, ApiError> {
    let addresses = Addresses {
        controller_id: ControllerId(id),
        rpc_address: new.rpc_address,
        rest_address: new.rest_address,
    };
    check_addresses(&addresses).map_err(|error| ApiError::invalid_request(error.to_string()))?;
    submit_decision(&api.controller, &OperatorDecision::AddController(addresses)).await
}

/// Removes a controller, unless no majority of the remaining voters is up. A leader hands over first.
#[utoipa::path(delete, path = "/v1/controllers/{id}", tag = "cluster",
    params(("id" = u64, Path, description = "Id of the controller")),
    responses((status = 204, description = "The controller is not a member, or no longer")))]
pub async fn remove_controller(
    State(api): State<AdminApiState>,
    ApiPath(id): ApiPath<u64>,
) -> Result<StatusCode, ApiError> {
    submit_decision(
        &api.controller,
        &OperatorDecision::RemoveController(ControllerId(id)),
    )
    .await
}

/// Responds with 503 in place of outdated metadata, so that clients try the next controller.
pub async fn require_membership(
    State(controller): State<ControllerHandle>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    if request.uri().path().starts_with("/v1/") {
        controller.require_membership()?;
    }
    Ok(next.run(request).await)
}

async fn submit_decision(
    controller: &ControllerHandle,
    decision: &OperatorDecision,
) -> Result<StatusCode, ApiError> {
    let (leader, began) = (DecisionsRpc(controller.clone()), Instant::now());
    loop {
        let Err(status) = leader.submit(decision).await else {
            return Ok(StatusCode::NO_CONTENT);
        };
        if status.code() != Code::Unavailable
            || began.elapsed() > 2 * controller.config().leader_wait_timeout()
        {
            return Err(status.into());
        }
        tokio::time::sleep(RETRY).await;
    }
}
