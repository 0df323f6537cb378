//! Routes for recoveries from a loss, and what `cluster health` reports about data that nothing accounts for.
//!
//! Invariant: each change has a GET that shows its plan, and must name what it applies to.

pub mod groups;
pub mod kept_logs;
mod offsets;
pub mod partitions;
pub mod set_aside;
pub mod topics;

use std::time::Duration;

use chronik_client::rpc::ServiceChannel;
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::health::problem_if_any;
use chronik_controller_core::holdings::fetch_holdings;
use chronik_controller_metadata::recovery::{self};
use chronik_rest::error::ApiError;
use chronik_rest_types::{HealthProblem, ProblemKind};
use chronik_types::id::BrokerId;
use tonic::{Code, Response, Status};

/// How long brokers may take to respond, for a plan and for health.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one broker may take for work on its disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) async fn recovery_problems(controller: &ControllerHandle) -> Vec<HealthProblem> {
    let image = controller.image();
    let holdings = fetch_holdings(controller, &image, Vec::new(), HEALTH_TIMEOUT).await;
    let forgotten = recovery::topics::find_forgotten_topics(&image, &holdings);
    let forgotten: Vec<String> = forgotten
        .iter()
        .map(|one| one.topic.name.to_string())
        .collect();
    let groups = holdings.forgotten_group_configs(&image).into_keys();
    let groups: Vec<String> = groups.map(str::to_owned).collect();
    let found = [
        problem_if_any(
            ProblemKind::TopicsForgotten,
            "topics that changed after the restored backup (see `chronik topic recover`)",
            &forgotten,
        ),
        problem_if_any(
            ProblemKind::GroupsForgotten,
            "groups whose configs changed after the restored backup (see `chronik group recover`)",
            &groups,
        ),
        kept_logs::kept_logs_problem(&holdings),
    ];
    found.into_iter().flatten().collect()
}

fn broker_channel(controller: &ControllerHandle, id: BrokerId) -> Result<ServiceChannel, ApiError> {
    let image = controller.image();
    let broker = image
        .brokers
        .get(&id)
        .ok_or_else(|| ApiError::not_found(format!("there is no broker {id}")))?;
    let channel = controller.live_broker_channel(broker);
    channel.ok_or_else(|| conflict_error(format!("broker {id} is unreachable")))
}

/// Every failure but a refusal leaves the outcome unknown.
async fn await_broker_response<T>(
    id: BrokerId,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ApiError> {
    let why = match tokio::time::timeout(DISK_TIMEOUT, call).await {
        Ok(Ok(response)) => return Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
            return Err(conflict_error(status.message().to_owned()));
        }
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => "no answer in time".to_owned(),
    };
    Err(Status::deadline_exceeded(format!("broker {id} did not confirm the request: {why}")).into())
}

fn conflict_error(why: String) -> ApiError {
    Status::failed_precondition(format!("nothing was changed: {why}")).into()
}

fn raw_broker_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}
