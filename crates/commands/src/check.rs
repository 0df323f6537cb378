//! `cluster health` and `may-stop`: checks whose exit code is the result, and which can wait until they pass.

mod deadline;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use chronik_rest_types::{CatchUpSummary, ClusterHealth, HealthProblem, MayStop, ProblemKind};
use clap::Args;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use self::deadline::WaitDeadline;
use crate::access::AccessFlags;
use crate::progress::{self, WaitStatus};
use crate::request::print_response;
use crate::rest::{RestError, RestResponse};
use crate::table::cell;
use crate::watch::ReadFlags;
use crate::{catch_up, output, units};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub struct CheckFlags {
    #[command(flatten)]
    reading: ReadFlags,
    /// Repeat the check until it passes, also while no controller responds. Without a duration (30s, 15m, 2h), it gives
    /// up only when nothing progresses.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    #[arg(num_args = 0..=1, conflicts_with = "watch")]
    wait: Option<Option<Duration>>,
    /// Give up the wait when no replica has got closer to being in sync for this long. Default: 5m, unless --wait has a
    /// duration.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration, requires = "wait")]
    stall_timeout: Option<Duration>,
}

/// The problems of a check's result, and the replicas that catch up.
type Blockers<'a> = (&'a [HealthProblem], Option<&'a CatchUpSummary>);

#[derive(Args)]
pub struct StopCheckFlags {
    #[command(flatten)]
    check: CheckFlags,
    /// Wait up to this long while the cluster says no. --wait then only limits the time without a leading controller.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    #[arg(env = "CHRONIK_STOP_HOLD")]
    hold: Option<Duration>,
    /// Let a no extend the wait only while this host name has an address.
    #[arg(long, value_name = "HOST", env = "CHRONIK_STOP_HOLD_WHILE")]
    hold_while: Option<String>,
}

impl StopCheckFlags {
    pub(crate) async fn check_may_stop(&self, role: &str, id: i128) -> anyhow::Result<()> {
        let path = format!("/v1/{role}s/{id}/may-stop");
        let hold = (self.hold.unwrap_or_default(), self.hold_while.as_deref());
        let check = async |access: &AccessFlags| {
            let response = self
                .check
                .poll_until_passed(access, &path, hold, |decision: &MayStop| {
                    (&decision.problems, decision.catch_up.as_ref())
                })
                .await;
            let response = response.with_context(|| format!("cannot check {role} {id}"))?;
            let success_text = format!("{role} {id} may stop");
            print_response(access, &response, |response| {
                render(
                    &success_text,
                    (&response.problems, response.catch_up.as_ref()),
                    &response.warnings,
                )
            })?;
            ensure!(response.may_stop, "{role} {id} may not stop now");
            Ok(())
        };
        self.check.reading.run(check).await
    }
}

impl CheckFlags {
    pub(crate) async fn check_health(&self) -> anyhow::Result<()> {
        let check = async |access: &AccessFlags| {
            let health = self.poll_until_passed(
                access,
                "/v1/cluster/health",
                (Duration::ZERO, None),
                |health: &ClusterHealth| (&health.problems, health.catch_up.as_ref()),
            );
            let health = health.await.context("cannot check the cluster's health")?;
            print_response(access, &health, render_health)?;
            ensure!(health.healthy, "the cluster is not healthy");
            Ok(())
        };
        self.reading.run(check).await
    }

    /// Returns the first response without problems, or the last outcome when the wait is over. During `hold`, each
    /// refusal starts the wait again, unless `hold_while` has no address.
    async fn poll_until_passed<T: DeserializeOwned>(
        &self,
        access: &AccessFlags,
        path: &str,
        (hold, hold_while): (Duration, Option<&str>),
        blockers: fn(&T) -> Blockers<'_>,
    ) -> anyhow::Result<RestResponse<T>> {
        let mut client = crate::request::rest_client(access)?;
        let Some(limit) = self.wait else {
            return Ok(client.get(path).await?);
        };
        let mut deadline = WaitDeadline::new(limit, self.stall_timeout, Instant::now());
        let replicas = catch_up::CatchUpTracker::default();
        let status = WaitStatus::new(progress::spinner(access, "checking"));
        let mut outcome: Result<RestResponse<T>, RestError> = client.get(path).await;
        loop {
            match outcome.as_deref().map(blockers) {
                Ok(([], _)) | Err(RestError::Unreadable(_)) => break,
                Err(RestError::Refused { status, .. }) if status.is_client_error() => break,
                Err(_) => status.show("no controller answers".to_owned()),
                Ok((problems @ [first, ..], summary)) => {
                    status.show(catch_up::prefix_with_summary(summary, cell(&first.detail)));
                    let count = problems
                        .iter()
                        .map(|one| one.count)
                        .fold(0, usize::saturating_add);
                    deadline.record_check_result(
                        count,
                        replicas.progress_age(summary),
                        Instant::now(),
                    );
                    if is_stop_refused(problems) && host_resolves(hold_while).await {
                        deadline.extend_within_hold(hold, Instant::now());
                    }
                }
            }
            // Behind a load balancer, a kept connection would stay with a controller that is cut off or removed.
            if access.rest_urls.len() == 1 {
                client = crate::request::rest_client(access)?;
            }
            let again = async {
                sleep(POLL_INTERVAL).await;
                client.get(path).await
            };
            let Ok(next) = timeout_at(deadline.expires_at(), again).await else {
                status.bar.finish_and_clear();
                if let Some(time) = deadline
                    .limiting_stall_timeout()
                    .map(units::format_duration)
                {
                    output::note(&format!(
                        "stopped waiting: nothing has progressed for {time}"
                    ));
                }
                break;
            };
            outcome = next;
        }
        Ok(outcome?)
    }
}

/// Controllers without a leader cannot decide on a stop. The stop may be part of their repair, so it is not held.
fn is_stop_refused(problems: &[HealthProblem]) -> bool {
    problems
        .iter()
        .any(|one| one.kind != ProblemKind::NoControllerLeader.into())
}

/// Members that are all stopping for good would hold each other. Only the platform can detect that, and it shows it in
/// DNS.
async fn host_resolves(host: Option<&str>) -> bool {
    let Some(host) = host else { return true };
    let found = tokio::net::lookup_host((host, 0_u16)).await;
    found.is_ok_and(|mut addresses| addresses.next().is_some())
}

fn render_health(health: &ClusterHealth) -> String {
    render(
        "healthy",
        (&health.problems, health.catch_up.as_ref()),
        &health.warnings,
    )
}

fn render(
    success_text: &str,
    (problems, summary): Blockers<'_>,
    warnings: &[HealthProblem],
) -> String {
    let mut lines = Vec::from_iter(problems.iter().map(|one| cell(&one.detail)));
    match problems {
        [] => lines.push(success_text.to_owned()),
        _ => lines.extend(summary.map(catch_up::describe_summary)),
    }
    lines.extend(
        warnings
            .iter()
            .map(|one| format!("warning: {}", cell(&one.detail))),
    );
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        stop: StopCheckFlags,
    }

    /// Asks a controller that says no six times, and then yes. With a pause after each response, at most five requests
    /// fit into the wait of 2 s, however fast the machine is.
    async fn gets_a_yes(flags: &str) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let mut refusals = 0..6;
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let problem =
                    json!({"kind": "partitions-under-replicated", "count": 1, "detail": "t-0"});
                let problems = Vec::from_iter(refusals.next().map(|_| problem));
                let body =
                    json!({"may_stop": problems.is_empty(), "problems": problems, "warnings": []});
                let body = body.to_string();
                let response = format!(
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
                let mut request = [0; 4096];
                let _ = stream.read(&mut request).await;
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        let line = format!("may-stop --rest-url http://{address} --wait 2s {flags}");
        let stop = Line::try_parse_from(line.split_whitespace()).unwrap().stop;
        let outcome = stop.check_may_stop("broker", 3).await;
        server.abort();
        if let Err(error) = &outcome {
            assert_eq!(error.to_string(), "broker 3 may not stop now");
        }
        outcome.is_ok()
    }

    #[tokio::test]
    async fn refusals_outlast_the_wait_only_during_a_hold() {
        let responses = tokio::join!(
            gets_a_yes(""),
            gets_a_yes("--hold 2s"),
            gets_a_yes("--hold 1h --hold-while 127.0.0.1")
        );
        assert_eq!(responses, (false, false, true));
    }

    #[test]
    fn only_the_answer_of_a_leader_holds_a_stop() {
        for (kind, holds) in [
            (ProblemKind::ControllersDown, true),
            (ProblemKind::PartitionsUnderReplicated, true),
            (ProblemKind::NoControllerLeader, false),
        ] {
            let problem = HealthProblem {
                kind: kind.into(),
                count: 1,
                detail: String::new(),
            };
            assert_eq!(is_stop_refused(&[problem]), holds, "{kind:?}");
        }
    }
}
