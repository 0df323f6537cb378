//! Requests about mirrors that the leader answers, and the service `MirrorAdmin` that brings them there.

use std::time::Duration;

use chronik_controller_core::controller::forwarding::LeaderRoute;
use chronik_controller_core::controller::work_pools;
use chronik_controller_core::leader_call;
use chronik_controller_metadata::error;
use chronik_controller_metadata::limits::MESSAGE_BYTES_MAX;
use chronik_proto::v1;
use chronik_proto::v1::mirror_admin_server::MirrorAdmin;
use chronik_rest_types as dto;
use chronik_service::config::shortened;
use chronik_telemetry::rpc::server_step;
use chronik_types::cluster_level::ClusterLevel;
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use crate::controller::MirrorController;
use crate::stop::{Switch, timeout_of};
use crate::{check, promote, reverse, settings};

/// For reading the source, besides the waits that a request asks for.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Controllers of different releases exchange this as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub enum Ask {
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

/// On any controller.
pub async fn ask(
    controller: &MirrorController,
    ask: &Ask,
) -> Result<Response<v1::MirrorAdminResponse>, Status> {
    let request = Request::new(v1::MirrorAdminRequest { ask: json(ask)? });
    MirrorRpc(controller.clone()).ask_leader(request).await
}

#[tonic::async_trait]
impl MirrorAdmin for MirrorRpc {
    async fn ask_leader(
        &self,
        request: Request<v1::MirrorAdminRequest>,
    ) -> Result<Response<v1::MirrorAdminResponse>, Status> {
        let ask: Ask = serde_json::from_str(&request.get_ref().ask).map_err(error::invalid)?;
        let wait = match &ask {
            Ask::Promote(_, switch) | Ask::FailOver(_, switch) => timeout_of(switch.timeout_ms)?,
            Ask::Reverse(reversal) => timeout_of(reversal.timeout_ms)?,
            _ => Duration::ZERO,
        };
        let limit = TIME_MAX + 2 * wait;
        let route = self.0.route(&request, limit).await?;
        let allowed = self.0.image().require_level(ClusterLevel::V0_2, "a mirror");
        let allowed = allowed.map_err(|too_low| Status::failed_precondition(too_low.to_string()));
        if let LeaderRoute::Remote(remote) = route {
            return match remote
                .call(request, leader_call!(mirror_admin, ask_leader))
                .await
            {
                // The leader is of an earlier release.
                Err(status) if status.code() == tonic::Code::Unimplemented => {
                    allowed.and(Err(status))
                }
                answer => answer,
            };
        }
        allowed?;
        let step = server_step(&request, "controller.mirror");
        let own = self.0.clone();
        let work = work_pools::run(&self.0, work_pools::WorkKind::Upkeep, |_| async move {
            answer(&own, ask).await
        });
        match tokio::time::timeout(limit, step.run(work)).await {
            Ok(Ok(answer)) => Ok(self.0.respond(v1::MirrorAdminResponse { answer })),
            // A status travels in a header, whose size is limited.
            Ok(Err(status)) => Err(Status::new(
                status.code(),
                shortened(status.message(), MESSAGE_BYTES_MAX),
            )),
            Err(_) => Err(error::unknown_outcome()),
        }
    }
}

async fn answer(controller: &MirrorController, ask: Ask) -> Result<String, Status> {
    match ask {
        Ask::Syncs => json(&controller.syncs().all()),
        Ask::Create(request) => json(&settings::create(controller, request).await?),
        Ask::Alter(name, change) => json(&settings::alter(controller, &name, change).await?),
        Ask::Delete(name) => json(&settings::delete(controller, &name).await?),
        Ask::Promote(name, request) => {
            let switch = Switch::new(controller, &name, request)?;
            json(&promote::promote(&switch).await?)
        }
        Ask::Readiness(name, topics) => {
            let request = dto::NewMirrorSwitch {
                topics,
                dry_run: true,
                ..Default::default()
            };
            let switch = Switch::new(controller, &name, request)?;
            json(&promote::readiness(&switch).await?)
        }
        Ask::FailOver(name, request) => {
            let switch = Switch::new(controller, &name, request)?;
            json(&switch.fail_over().await?)
        }
        Ask::Reverse(request) => json(&reverse::reverse(controller, request).await?),
        Ask::Check(request) => json(&check::check(controller, request).await?),
    }
}

fn json(value: &impl Serialize) -> Result<String, Status> {
    serde_json::to_string(value).map_err(|error| Status::internal(error.to_string()))
}
