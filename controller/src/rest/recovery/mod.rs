//! Routes for the ways out of a loss, and what `cluster health` reports about data that nothing accounts for.
//!
//! Invariant: each change has a GET that shows its plan, and must name what it applies to.

pub mod kept_logs;
pub mod partitions;
pub mod topics;

use std::time::Duration;

use chronik_types::id::BrokerId;
use tonic::Status;

use super::dto::{HealthProblem, ProblemKind};
use super::error::Problem;
use super::health::problem;
use crate::controller::Controller;
use crate::recovery::{self, Holdings};

/// How long brokers may take to answer, for a plan and for health.
const PLAN_TIMEOUT: Duration = Duration::from_secs(10);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn problems(controller: &Controller) -> Vec<HealthProblem> {
    let image = controller.image();
    let holdings = Holdings::ask(controller, &image, Vec::new(), HEALTH_TIMEOUT).await;
    let forgotten = recovery::topics::find(&image, &holdings);
    let forgotten: Vec<String> = forgotten
        .iter()
        .map(|one| one.topic.name.to_string())
        .collect();
    let kept: Vec<String> = holdings
        .kept()
        .map(|(id, log)| format!("{} on broker {id}", log.name))
        .collect();
    let found = [
        problem(
            ProblemKind::TopicsForgotten,
            "topics that changed after the restored backup (see `chronik topic recover`)",
            &forgotten,
        ),
        problem(
            ProblemKind::LogsKept,
            "logs that no partition uses (see `chronik broker kept-logs`)",
            &kept,
        ),
    ];
    found.into_iter().flatten().collect()
}

fn conflict(why: String) -> Problem {
    Status::failed_precondition(format!("nothing was changed: {why}")).into()
}

fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}
