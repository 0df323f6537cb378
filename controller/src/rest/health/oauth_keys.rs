//! Reports the controllers and gateways that cannot read the identity provider's keys.

use chronik_proto::v1;
use tokio::time::timeout;

use super::{ANSWER_TIMEOUT, problem};
use crate::controller::Controller;
use crate::rest::dto::{HealthProblem, ProblemKind};
use crate::security::members;

/// Empty if a controller does not answer in time, which is a problem of its own.
pub async fn reports(controller: &Controller) -> Vec<v1::MemberSecurity> {
    let answer = timeout(ANSWER_TIMEOUT, members(controller)).await;
    answer.ok().and_then(Result::ok).unwrap_or_default()
}

pub fn missing(reports: &[v1::MemberSecurity]) -> Option<HealthProblem> {
    let what = "services without a key of the identity provider, where no token logs in";
    problem(
        ProblemKind::OauthKeysMissing,
        what,
        &failing(reports, false),
    )
}

pub fn outdated(reports: &[v1::MemberSecurity]) -> Option<HealthProblem> {
    let what =
        "services that cannot read the identity provider's keys again, and use the last ones";
    problem(
        ProblemKind::OauthKeysOutdated,
        what,
        &failing(reports, true),
    )
}

fn failing(reports: &[v1::MemberSecurity], has_keys: bool) -> Vec<String> {
    let named = reports.iter().filter_map(|member| {
        let keys = member.report.as_ref()?.oauth_keys.as_ref()?;
        let cause = keys.failure.as_ref()?;
        (keys.has_keys == has_keys).then(|| format!("{} {} ({cause})", member.role, member.id))
    });
    named.collect()
}
