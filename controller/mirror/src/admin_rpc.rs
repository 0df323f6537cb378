//! Requests about mirrors that the leader handles, and the service `MirrorAdmin` that brings them there.

use std::time::Duration;

use chronik_controller_core::controller::forwarding::LeaderRoute;
use chronik_controller_core::controller::work_pools;
use chronik_controller_core::leader_call;
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::MESSAGE_BYTES_MAX;
use chronik_proto::v1;
use chronik_proto::v1::mirror_admin_server::MirrorAdmin;
use chronik_rest_types as dto;
use chronik_service::config::truncate_middle;
use chronik_telemetry::rpc::control_plane_server_span;
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use crate::controller::MirrorController;
use crate::stop::{SwitchOperation, switch_timeout};
use crate::{check, promote, reverse, settings};

/// The time limit for reading the source, besides the waits that a request specifies.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Controllers of different releases exchange this as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub enum MirrorAdminCommand {
    Syncs,
    Create(dto::NewMirror),
    Alter(String, dto::MirrorChange),
    Delete(String),
    Promote(String, dto::NewMirrorSwitch),
    FailOver(String, dto::NewMirrorSwitch),
    Reverse(dto::NewMirrorReversal),
    Check(dto::NewMirrorCheck),
    /// With patterns of topics.
    Readiness(String, Option<Vec<String>>),
}

pub struct MirrorRpc(pub MirrorController);

/// Sends a command to the leading controller. This works on any controller.
pub async fn send_to_leader(
    controller: &MirrorController,
    command: &MirrorAdminCommand,
) -> Result<Response<v1::MirrorAdminResponse>, Status> {
    let request = Request::new(v1::MirrorAdminRequest {
        ask: to_json(command)?,
    });
    MirrorRpc(controller.clone()).ask_leader(request).await
}

#[tonic::async_trait]
impl MirrorAdmin for MirrorRpc {
    async fn ask_leader(
        &self,
        request: Request<v1::MirrorAdminRequest>,
    ) -> Result<Response<v1::MirrorAdminResponse>, Status> {
        let command: MirrorAdminCommand =
            serde_json::from_str(&request.get_ref().ask).map_err(error::invalid_argument)?;
        let wait = match &command {
            MirrorAdminCommand::Promote(_, switch) | MirrorAdminCommand::FailOver(_, switch) => {
                switch_timeout(switch.timeout_ms)?
            }
            MirrorAdminCommand::Reverse(reversal) => switch_timeout(reversal.timeout_ms)?,
            _ => Duration::ZERO,
        };
        let limit = TIME_MAX + 2 * wait;
        let route = self.0.route(&request, limit).await?;
        if let LeaderRoute::Remote(remote) = route {
            return remote
                .call(request, leader_call!(mirror_admin, ask_leader))
                .await;
        }
        let step = control_plane_server_span(&request, "controller.mirror");
        let own = self.0.clone();
        let work = work_pools::run(&self.0, work_pools::WorkKind::Maintenance, |_| async move {
            execute(&own, command).await
        });
        match tokio::time::timeout(limit, step.run_within(work)).await {
            Ok(Ok(response)) => Ok(self.0.respond(v1::MirrorAdminResponse { answer: response })),
            // A status travels in a header, whose size is limited.
            Ok(Err(status)) => Err(Status::new(
                status.code(),
                truncate_middle(status.message(), MESSAGE_BYTES_MAX),
            )),
            Err(_) => Err(error::unknown_outcome()),
        }
    }
}

async fn execute(
    controller: &MirrorController,
    command: MirrorAdminCommand,
) -> Result<String, Status> {
    match command {
        MirrorAdminCommand::Syncs => to_json(&controller.syncs().all()),
        MirrorAdminCommand::Create(request) => {
            to_json(&settings::create(controller, request).await?)
        }
        MirrorAdminCommand::Alter(name, change) => {
            to_json(&settings::alter(controller, &name, change).await?)
        }
        MirrorAdminCommand::Delete(name) => to_json(&settings::delete(controller, &name).await?),
        MirrorAdminCommand::Promote(name, request) => {
            let switch = SwitchOperation::new(controller, &name, request)?;
            to_json(&promote::promote(&switch).await?)
        }
        MirrorAdminCommand::Readiness(name, topics) => {
            let request = dto::NewMirrorSwitch {
                topics,
                dry_run: true,
                ..Default::default()
            };
            let switch = SwitchOperation::new(controller, &name, request)?;
            to_json(&promote::check_readiness(&switch).await?)
        }
        MirrorAdminCommand::FailOver(name, request) => {
            let switch = SwitchOperation::new(controller, &name, request)?;
            to_json(&switch.fail_over().await?)
        }
        MirrorAdminCommand::Reverse(request) => {
            to_json(&reverse::reverse(controller, request).await?)
        }
        MirrorAdminCommand::Check(request) => {
            to_json(&check::check_source(controller, request).await?)
        }
    }
}

fn to_json(value: &impl Serialize) -> Result<String, Status> {
    serde_json::to_string(value).map_err(|error| Status::internal(error.to_string()))
}
