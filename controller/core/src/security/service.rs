//! The services `Security`, for gateways, and `SecurityAdmin`, for other controllers.
//!
//! Invariant: a gateway can act only for a Kafka client.

use std::time::Duration;

use chronik_client::rpc;
use chronik_controller_metadata::error;
use chronik_proto::v1;
use chronik_proto::v1::security_admin_server::SecurityAdmin;
use chronik_proto::v1::security_server::Security;
use chronik_security::change::{RequestOrigin, SecurityChangeBatch};
use chronik_telemetry::rpc::control_plane_server_span;
use tonic::{Request, Response, Status};

use crate::controller::ControllerHandle;
use crate::controller::forwarding::LeaderRoute;
use crate::leader_call;
use crate::security;

/// The leader may have to finish other batches, or ask the other controllers.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

type RpcResult<T> = Result<Response<T>, Status>;

#[derive(Clone)]
pub struct SecurityRpc(pub ControllerHandle);

impl SecurityRpc {
    /// `batch` is what `request` carries.
    pub async fn submit(
        &self,
        request: Request<v1::ChangeSecurityRequest>,
        batch: SecurityChangeBatch,
    ) -> RpcResult<v1::ChangeSecurityResponse> {
        let results = match self.0.route(&request, LEADER_TIMEOUT).await? {
            LeaderRoute::Local => {
                let step = control_plane_server_span(&request, "controller.change_security");
                step.run_within(security::apply_batch_as_leader(
                    &self.0,
                    batch,
                    request.get_ref().is_unverified,
                ))
                .await?
            }
            LeaderRoute::Remote(remote) => {
                return remote
                    .call(request, leader_call!(security_admin, change))
                    .await;
            }
        };
        Ok(self.0.respond(v1::ChangeSecurityResponse {
            results: serde_json::to_string(&results).map_err(|_| error::unknown_outcome())?,
            revision: self.0.image().revision,
        }))
    }
}

#[tonic::async_trait]
impl Security for SecurityRpc {
    async fn change_for_client(
        &self,
        mut request: Request<v1::ChangeSecurityRequest>,
    ) -> RpcResult<v1::ChangeSecurityResponse> {
        let batch = decode_batch(&mut request)?;
        if !matches!(batch.actor.via, RequestOrigin::Kafka(_)) {
            return Err(Status::permission_denied(
                "a gateway can act only for a Kafka client",
            ));
        }
        self.submit(request, batch).await
    }
}

#[tonic::async_trait]
impl SecurityAdmin for SecurityRpc {
    async fn change(
        &self,
        mut request: Request<v1::ChangeSecurityRequest>,
    ) -> RpcResult<v1::ChangeSecurityResponse> {
        let batch = decode_batch(&mut request)?;
        self.submit(request, batch).await
    }

    async fn describe_members(
        &self,
        request: Request<v1::DescribeSecurityRequest>,
    ) -> RpcResult<v1::MembersSecurity> {
        let local = |_| async move {
            Ok(Response::new(v1::MembersSecurity {
                members: security::collect_security_reports(&self.0).await,
            }))
        };
        self.0
            .on_leader(
                request,
                LEADER_TIMEOUT,
                leader_call!(security_admin, describe_members),
                local,
            )
            .await
    }

    async fn describe_controller(
        &self,
        _: Request<v1::DescribeSecurityRequest>,
    ) -> RpcResult<v1::SecurityReport> {
        Ok(Response::new(security::own_report(&self.0)))
    }
}

fn decode_batch(
    request: &mut Request<v1::ChangeSecurityRequest>,
) -> Result<SecurityChangeBatch, Status> {
    // Such a caller gets here only until `service-tls.mode` is `require`.
    if request.extensions().get::<rpc::ServiceRole>().is_none() {
        request.get_mut().is_unverified = true;
    }
    SecurityChangeBatch::decode(&request.get_ref().batch)
        .ok_or_else(|| error::invalid_argument("the batch is malformed or too long"))
}
