//! The `Decisions` service: proposes what operators have decided. Followers forward to the leader.

use std::time::Duration;

use chronik_controller_metadata::command::decision::OperatorDecision;
use chronik_controller_metadata::command::{Command, CommandOutcome};
use chronik_controller_metadata::error;
use chronik_proto::v1;
use chronik_proto::v1::decisions_server::Decisions;
use chronik_telemetry::rpc::control_plane_server_span;
use futures::future::BoxFuture;
use tonic::{Request, Response, Status};

use crate::controller::ControllerHandle;
use crate::leader_call;
use crate::{members, upgrade};

/// The leader may have to ask the other controllers first.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);

pub struct DecisionsRpc(pub ControllerHandle);

impl DecisionsRpc {
    /// Returns once this controller has applied the decision. A refusal is FAILED_PRECONDITION.
    pub fn submit<'a>(
        &'a self,
        decision: &'a OperatorDecision,
    ) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let is_own_removal = *decision
                == OperatorDecision::RemoveController(self.0.peers().own_addresses().controller_id);
            let decision = serde_json::to_string(decision).map_err(error::invalid_argument)?;
            let response = self
                .decide(Request::new(v1::DecideRequest { decision }))
                .await?;
            // A controller does not get the entry that removes it.
            if !is_own_removal {
                self.0.await_response_revision(&response).await;
            }
            match response.into_inner().refusal {
                Some(why) => Err(Status::failed_precondition(format!(
                    "nothing was changed: {why}"
                ))),
                None => Ok(()),
            }
        })
    }

    /// Returns the refusal, if there is one.
    async fn decide_as_leader(&self, decision: OperatorDecision) -> Result<Option<String>, Status> {
        let image = self.0.image();
        let (_registrations, _membership);
        let changes_members = matches!(
            decision,
            OperatorDecision::AddController(_) | OperatorDecision::RemoveController(_)
        );
        if let OperatorDecision::RaiseLevel(level) = decision {
            _registrations = self.0.registration_lock().write().await;
            let blockers =
                upgrade::upgrade_blockers(&upgrade::fetch_member_levels(&self.0).await, level);
            if image.level() < level && !blockers.is_empty() {
                return Ok(Some(blockers.join("; ")));
            }
        }
        if matches!(decision, OperatorDecision::AddController(_)) && self.0.config().founds_alone()
        {
            return Ok(Some(format!(
                "controller {} would found a second cluster if it lost its disk, because its settings name no other \
                 controller: restart it with a `discovery` that also finds the new ones",
                self.0.config().controller_id
            )));
        }
        if changes_members {
            _membership = self.0.node().membership_lock().lock().await;
        }
        if let OperatorDecision::RemoveController(id) = decision
            && let Some(refusal) = members::remove_from_raft_group(&self.0, id).await?
        {
            return Ok(Some(refusal));
        }
        match self
            .0
            .propose(Command::Decide { decision })
            .await
            .map_err(error::proposal_status)?
        {
            CommandOutcome::Decided(result) => Ok(result.err()),
            _ => Err(error::unexpected_outcome("Decide")),
        }
    }
}

#[tonic::async_trait]
impl Decisions for DecisionsRpc {
    async fn decide(
        &self,
        request: Request<v1::DecideRequest>,
    ) -> Result<Response<v1::DecideResponse>, Status> {
        let local = |request: Request<v1::DecideRequest>| async move {
            let decision = serde_json::from_str(&request.get_ref().decision)
                .map_err(error::invalid_argument)?;
            let step = control_plane_server_span(&request, "controller.decide");
            let refusal = step.run_within(self.decide_as_leader(decision)).await?;
            Ok(self.0.respond(v1::DecideResponse { refusal }))
        };
        self.0
            .on_leader(
                request,
                DECISION_TIMEOUT,
                leader_call!(decisions, decide),
                local,
            )
            .await
    }

    async fn describe_levels(
        &self,
        request: Request<v1::DescribeLevelsRequest>,
    ) -> Result<Response<v1::DescribeLevelsResponse>, Status> {
        let local = |_| async move {
            let members = upgrade::fetch_member_levels(&self.0).await;
            Ok(self.0.respond(v1::DescribeLevelsResponse {
                level: self.0.image().level().0,
                members,
            }))
        };
        self.0
            .on_leader(
                request,
                DECISION_TIMEOUT,
                leader_call!(decisions, describe_levels),
                local,
            )
            .await
    }
}
