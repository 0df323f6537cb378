//! The mirrors' findings for the cluster's health.

use chronik_controller_core::health::{HealthFindings, problem_if_any};
use chronik_rest_types::ProblemKind;

use crate::controller::MirrorController;
use crate::status;

/// A partition that has failed is in both a problem and a warning.
pub async fn health_findings(controller: &MirrorController) -> HealthFindings {
    let health = status::health(controller).await;
    let stalled = problem_if_any(
        ProblemKind::MirrorsStalled,
        "mirror partitions that do not advance",
        &health.stalled,
    );
    let failed = problem_if_any(
        ProblemKind::MirrorsFailed,
        "mirror partitions that copy nothing more",
        &health.failed,
    );
    let incomplete = problem_if_any(
        ProblemKind::MirrorsIncomplete,
        "mirrors do not copy everything",
        &health.incomplete,
    );
    HealthFindings {
        problems: Vec::from_iter(stalled),
        warnings: failed.into_iter().chain(incomplete).collect(),
        ..Default::default()
    }
}
