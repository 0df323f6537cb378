//! `chronik mirror promote` and `failover`. Requests are repeated if a controller fails, since they are idempotent.
//!
//! Invariant: a switch exits with 0 only when every chosen partition takes writes, and a promotion only if the source
//! was seen to have no further records.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use chronik_rest_types::{Mirror, MirrorFinding, MirrorSwitch, NewMirrorSwitch};
use clap::Args;
use reqwest::Method;
use serde::Serialize;

use super::settings::trim_entries;
use super::wait::retry_during_outage;
use super::{mirror_path, views};
use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::request::{print_response, rest_client_with_timeout};
use crate::rest::{RestClient, RestResponse};
use crate::{output, progress};

const NOT_COPIED: &str =
    "the switched topics take writes here, but the source has records that were not copied";

#[derive(Args)]
pub struct MirrorSwitchArgs {
    /// Name of the mirror.
    pub(super) name: String,
    /// Only these topics, comma-separated; * stands for any text. [default: all]
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    topics: Option<Vec<String>>,
    /// Only show what would happen. Exits with 1 if the switch would fail.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) consent: ConfirmFlag,
    #[command(flatten)]
    pub(super) access: AccessFlags,
}

impl MirrorSwitchArgs {
    pub(crate) async fn promote(self) -> anyhow::Result<()> {
        let prompt = "Later writes to the source will not be copied. Promote?";
        let response = self.run("promote", prompt).await?;
        self.report_outcome(&response)?;
        check_no_records_missing(&response.findings)
    }

    pub(crate) async fn fail_over(self) -> anyhow::Result<()> {
        let prompt = "Records that are not copied yet will be missing here. Fail over?";
        self.report_outcome(&self.run("failover", prompt).await?)
    }

    /// Returns the result, or the plan if nothing was to be done.
    async fn run(&self, route: &str, prompt: &str) -> anyhow::Result<RestResponse<MirrorSwitch>> {
        let (client, _) = self.connect_and_fetch_mirror().await?;
        let mut body = self.request_body(self.patterns(), false);
        if self.dry_run || !self.consent.yes {
            let plan = self.request_body(self.patterns(), true);
            let plan = self.send_switch(&client, route, &plan).await?;
            if self.dry_run || plan.outcome != "ready" {
                return Ok(plan);
            }
            output::note(&views::render_switch(&plan));
            self.consent.require_confirmation(prompt)?;
            body.plan_id = plan.body.plan_id;
        }
        self.send_switch(&client, route, &body).await
    }

    pub(super) fn patterns(&self) -> Option<Vec<String>> {
        self.topics.clone().map(trim_entries)
    }

    /// A controller waits for the copy and then for the partitions, each for up to `--timeout-ms`.
    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.access.timeout_ms) * 2 + Duration::from_secs(90)
    }

    /// This first request is not repeated, so a wrong address fails at once.
    pub(super) async fn connect_and_fetch_mirror(&self) -> anyhow::Result<(RestClient, Mirror)> {
        let client = rest_client_with_timeout(&self.access, self.timeout())?;
        let mirror = client.get(&mirror_path(&self.name)).await?.body;
        Ok((client, mirror))
    }

    pub(super) fn request_body(
        &self,
        topics: Option<Vec<String>>,
        dry_run: bool,
    ) -> NewMirrorSwitch {
        NewMirrorSwitch {
            topics,
            copied_back: Vec::new(),
            plan_id: None,
            dry_run,
            timeout_ms: Some(self.access.timeout_ms),
        }
    }

    pub(super) async fn send_switch(
        &self,
        client: &RestClient,
        route: &str,
        body: &NewMirrorSwitch,
    ) -> anyhow::Result<RestResponse<MirrorSwitch>> {
        let response = self
            .post_with_retries(
                client,
                &format!("{}/{route}", mirror_path(&self.name)),
                body,
            )
            .await;
        response.with_context(|| format!("cannot switch mirror {}", self.name))
    }

    pub(super) async fn post_with_retries(
        &self,
        client: &RestClient,
        path: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<RestResponse<MirrorSwitch>> {
        let _spinner = progress::spinner(&self.access, "waiting for the partitions");
        Ok(retry_during_outage(async || client.send(Method::POST, path, body).await).await?)
    }

    pub(super) fn report_outcome(
        &self,
        response: &RestResponse<MirrorSwitch>,
    ) -> anyhow::Result<()> {
        print_response(&self.access, response, views::render_switch)?;
        match response.outcome.as_str() {
            "done" => {}
            "ready" => output::note("dry run: nothing was changed"),
            "blocked" => bail!("the switch is blocked; nothing was changed"),
            _ => bail!(
                "some partitions take no writes yet; the cluster completes the switch when they have leaders. \
                 Repeat the command to wait for that"
            ),
        }
        Ok(())
    }
}

pub(super) fn check_no_records_missing(findings: &[MirrorFinding]) -> anyhow::Result<()> {
    let has = |kind| findings.iter().any(|one| one.kind == kind);
    ensure!(!has("records-missing"), NOT_COPIED);
    ensure!(
        !has("source-grown"),
        "{NOT_COPIED}, unless it mirrors this cluster now"
    );
    ensure!(
        !has("lag-unknown"),
        "the switched topics take writes here, but it is unknown whether the source took further records; repeat the \
         command to check that"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_fails_if_the_source_may_have_taken_further_records() {
        let warning = |kind: &str| MirrorFinding {
            severity: "warning".to_owned(),
            kind: kind.to_owned(),
            message: String::new(),
            subjects: Vec::new(),
            count: 0,
        };
        assert!(check_no_records_missing(&[warning("group-behind")]).is_ok());
        for kind in ["records-missing", "source-grown", "lag-unknown"] {
            assert!(
                check_no_records_missing(&[warning(kind)]).is_err(),
                "{kind}"
            );
        }
    }
}
