//! `chronik mirror reverse`: first turns the originals into mirrors of their copies, then promotes the copies.
//!
//! Invariant: only a topic whose original is read-only is promoted, so none is ever writable in both clusters. The
//! source is sealed only after the copy has caught up without a blocker. The command keeps no state: run again, it
//! continues from what the two clusters report.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    Cluster, Mirror, MirrorTopic, MirrorTopics, NewMirror, NewMirrorReversal,
};
use clap::Args;
use reqwest::StatusCode;

use super::settings::trim_entries;
use super::switch::{MirrorSwitchArgs, check_no_records_missing};
use super::wait::MirrorCatchUpWait;
use super::{fetch_matching_topics, mirror_path, topics_path, views};
use crate::output::{self, count_with_noun};
use crate::rest::{RestClient, RestError, RestResponse};
use crate::target::RestTarget;

pub(super) const REVERSALS: &str = "/v1/mirror-reversals";

#[derive(Args)]
#[command(group = clap::ArgGroup::new("source").required(true))]
pub struct ReverseArgs {
    /// The profile with the source's REST addresses and login.
    #[arg(long, value_name = "NAME|PATH", group = "source")]
    source_profile: Option<PathBuf>,
    /// REST addresses of a source that needs no login, comma-separated.
    #[arg(long, value_name = "URL", value_delimiter = ',', group = "source")]
    source_rest_url: Vec<String>,
    /// Some Kafka addresses of this cluster, which the old source will copy from; comma-separated.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    new_source: Vec<String>,
    /// The name of credentials for this cluster, in the settings of the old source.
    #[arg(long, value_name = "NAME")]
    new_credentials: Option<String>,
    /// Name of the mirror that the old source gets. [default: the same]
    #[arg(long, value_name = "NAME")]
    new_name: Option<String>,
    #[command(flatten)]
    pub(super) switch: MirrorSwitchArgs,
}

impl ReverseArgs {
    pub(crate) async fn run(&self) -> anyhow::Result<()> {
        let switch = &self.switch;
        let (this_cluster, mirror) = switch.connect_and_fetch_mirror().await?;
        let (source, _) = self.connect_source(&mirror).await?;
        let (patterns, reversed) = (
            switch.patterns(),
            self.fetch_reversed_topics(&this_cluster, &source).await?,
        );
        let mut topics = self.fetch_chosen_topics(&this_cluster, &reversed).await?;
        if topics
            .iter()
            .any(|topic| topic.state == "copying" && !reversed.contains_key(&topic.name))
        {
            let limit = Duration::from_millis(switch.access.timeout_ms);
            let wait =
                MirrorCatchUpWait::new(&this_cluster, &switch.name, patterns.as_deref(), limit);
            let copying = wait.until_caught_up().await;
            let copying = copying.context("nothing was reversed")?;
            if switch.dry_run || !switch.consent.yes {
                output::note(&views::render_topics(&copying));
            }
            // The wait may have found more topics.
            topics.retain(|topic| topic.state != "copying");
            topics.extend(copying);
        }
        let copying = topics.iter().filter(|topic| topic.state == "copying");
        let names = BTreeSet::from_iter(topics.iter().map(|topic| &topic.name));
        let all = fetch_matching_topics(&this_cluster, &switch.name, None).await?;
        // A mirror stops with its last read-only topic. Unless the other one gets its patterns, no new topic is copied.
        let others_stay = all
            .iter()
            .any(|topic| is_read_only(topic) && !names.contains(&topic.name));
        let copied_back = reversed.iter().filter(|(_, state)| *state == "copying");
        let mut copied_back = BTreeSet::from_iter(copied_back.map(|(name, _)| name.clone()));
        copied_back.extend(names.iter().copied().cloned());
        // A reversal that has begun must be completed first, or its topics would take writes nowhere.
        let has_begun = copying.clone().any(|one| reversed.contains_key(&one.name));
        let has_work = copying.clone().next().is_some();
        if !others_stay && has_work && (switch.dry_run || !has_begun) {
            let checked = self.check_earlier_switches(&this_cluster, &mirror, all, &copied_back);
            checked.await.context(match has_begun {
                true => {
                    "the reversal has begun; complete it by repeating the command without --dry-run"
                }
                false => "nothing was reversed",
            })?;
        }
        let part = patterns.clone().filter(|_| others_stay);
        let mut reversal = NewMirrorReversal {
            mirror: self.build_reverse_mirror(&source, mirror, part).await?,
            source_cluster_id: this_cluster
                .get::<Cluster>("/v1/cluster")
                .await?
                .body
                .cluster_id,
            topic_ids: copying.map(|topic| topic.source_topic_id).collect(),
            hold_only: false,
            dry_run: true,
            timeout_ms: Some(switch.access.timeout_ms),
        };
        if !reversal.topic_ids.is_empty() {
            if switch.dry_run || !switch.consent.yes {
                let plan = switch
                    .post_with_retries(&source, REVERSALS, &reversal)
                    .await
                    .context("at the source")?;
                if switch.dry_run || plan.outcome != "ready" {
                    return switch.report_outcome(&plan);
                }
                output::note(&views::render_switch(&plan));
                switch.consent.require_confirmation(
                    "The source will refuse writes to these topics. Reverse?",
                )?;
            }
            reversal.dry_run = false;
            let response = switch
                .post_with_retries(&source, REVERSALS, &reversal)
                .await
                .context("at the source")?;
            ensure!(
                response.outcome == "done",
                "the source has not finished its part; repeat the command"
            );
            output::note(&format!(
                "read-only at the source now: {}",
                count_with_noun(reversal.topic_ids.len(), "topic")
            ));
        }
        let names = topics.into_iter().map(|topic| topic.name).collect();
        let mut promotion = switch.request_body(Some(names), switch.dry_run);
        promotion.copied_back = Vec::from_iter(copied_back);
        let promoted = switch
            .send_switch(&this_cluster, "promote", &promotion)
            .await;
        let promoted = promoted
            .context("the topics may be read-only in both clusters until you repeat the command")?;
        switch.report_outcome(&promoted)?;
        check_no_records_missing(&promoted.findings)?;
        let mut late =
            fetch_matching_topics(&this_cluster, &switch.name, patterns.as_deref()).await?;
        late.retain(|topic| topic.state == "copying");
        ensure!(
            late.is_empty(),
            "topics were created at the source meanwhile; repeat the command for them:\n{}",
            views::render_topics(&late).trim_end()
        );
        Ok(())
    }

    /// Fails if the source may have further records in a topic that was promoted or failed over before.
    async fn check_earlier_switches(
        &self,
        this_cluster: &RestClient,
        mirror: &Mirror,
        topics: Vec<MirrorTopic>,
        copied_back: &BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let mut names =
            &BTreeSet::from_iter(topics.into_iter().map(|topic| topic.name)) - copied_back;
        if !names.is_empty() {
            for excluded in
                fetch_matching_topics(this_cluster, &mirror.name, Some(&mirror.exclude_topics))
                    .await?
            {
                names.remove(&excluded.name);
            }
        }
        if names.is_empty() {
            return Ok(());
        }
        let plan = self.switch.request_body(Some(Vec::from_iter(names)), true);
        let findings = &self
            .switch
            .send_switch(this_cluster, "promote", &plan)
            .await?
            .findings;
        check_no_records_missing(findings)
            .inspect_err(|_| output::note(&views::render_findings(findings)))
    }

    pub(super) async fn connect_source(
        &self,
        mirror: &Mirror,
    ) -> anyhow::Result<(RestClient, RestTarget)> {
        let login = &self.switch.access.login;
        let target =
            login.resolve_second_target(self.source_profile.as_deref(), &self.source_rest_url)?;
        let client = RestClient::new(
            &target.urls,
            target.ca_file.as_deref(),
            target.login.clone(),
            self.switch.timeout(),
        )?;
        let cluster = client.get::<Cluster>("/v1/cluster").await;
        let found = cluster
            .context("cannot read the source's REST API, which only a Chronik cluster has")?;
        ensure!(
            found.cluster_id == mirror.source_cluster_id,
            "the REST address given for the source is that of cluster {}, but the mirror copies cluster {}",
            found.cluster_id,
            mirror.source_cluster_id
        );
        Ok((client, target))
    }

    /// The topics that are being copied, and those that an earlier run has switched.
    async fn fetch_chosen_topics(
        &self,
        this_cluster: &RestClient,
        reversed: &BTreeMap<String, String>,
    ) -> anyhow::Result<Vec<MirrorTopic>> {
        let mut chosen = BTreeMap::new();
        for pattern in self
            .switch
            .patterns()
            .unwrap_or_else(|| vec!["*".to_owned()])
        {
            let path = topics_path(&self.switch.name, Some(pattern.clone()));
            let topics = this_cluster.get::<MirrorTopics>(&path).await?.body.topics;
            ensure!(
                !topics.is_empty(),
                "no topic of the mirror matches {pattern}"
            );
            chosen.extend(topics.into_iter().map(|topic| (topic.name.clone(), topic)));
        }
        let (topics, left_out): (Vec<_>, Vec<_>) = chosen.into_values().partition(|topic| {
            let is_reversed = reversed
                .get(&topic.name)
                .is_some_and(|state| state == "copying");
            topic.state == "copying" || (topic.state != "held" && is_reversed)
        });
        ensure!(
            !topics.is_empty(),
            "none of these topics is being copied; after a promotion or failover, run `chronik mirror failback`"
        );
        ensure!(
            topics.iter().all(|topic| topic.progress.failed_count == 0),
            "a topic with failed partitions cannot be reversed:{}",
            views::render_failure_reasons(&topics).trim_end()
        );
        for topic in left_out {
            output::note(&format!(
                "{} is left out: it is not being copied",
                topic.name
            ));
        }
        Ok(topics)
    }

    /// The topics that the source copies from this cluster or holds for that, with their states there.
    pub(super) async fn fetch_reversed_topics(
        &self,
        this_cluster: &RestClient,
        source: &RestClient,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let own_id = this_cluster
            .get::<Cluster>("/v1/cluster")
            .await?
            .body
            .cluster_id;
        let mirror = body_if_found(
            source
                .get::<Mirror>(&mirror_path(self.reverse_mirror_name()))
                .await,
        )?;
        // In a chain of mirrors, it copies a third cluster.
        if mirror.is_none_or(|mirror| mirror.source_cluster_id != own_id) {
            return Ok(BTreeMap::new());
        }
        let list = source
            .get::<MirrorTopics>(&topics_path(self.reverse_mirror_name(), None))
            .await;
        let reversed = body_if_found(list)?
            .into_iter()
            .flat_map(|list| list.topics)
            .filter(is_read_only);
        Ok(reversed.map(|topic| (topic.name, topic.state)).collect())
    }

    pub(super) fn reverse_mirror_name(&self) -> &str {
        self.new_name.as_ref().unwrap_or(&self.switch.name)
    }

    /// The replication factor and the configs of new topics stay behind: they were chosen for this cluster. A mirror
    /// that the source has already keeps its own settings.
    ///
    /// With `part`, other topics are switched later or never, and `old` keeps its patterns and ACLs for them. The old
    /// source gets those with the last topic: two mirrors that copy ACLs from each other bring back every removed one.
    pub(super) async fn build_reverse_mirror(
        &self,
        source: &RestClient,
        old: Mirror,
        part: Option<Vec<String>>,
    ) -> anyhow::Result<NewMirror> {
        let present = body_if_found(
            source
                .get::<Mirror>(&mirror_path(self.reverse_mirror_name()))
                .await,
        )?;
        let (mut topics, mut acls) = present
            .map(|one| (one.topics, one.acls))
            .unwrap_or_default();
        if part.is_some() {
            topics.retain(|pattern| !old.topics.contains(pattern));
            acls &= !old.acls;
        } else {
            acls |= old.acls;
        }
        topics.extend(part.unwrap_or(old.topics));
        Ok(NewMirror {
            name: self.reverse_mirror_name().to_owned(),
            source: trim_entries(self.new_source.clone()),
            credentials: self.new_credentials.clone(),
            topics: Vec::from_iter(BTreeSet::from_iter(topics)),
            exclude_topics: old.exclude_topics,
            groups: Some(old.groups),
            exclude_groups: old.exclude_groups,
            acls,
            bytes_per_second: old.bytes_per_second,
            ..NewMirror::default()
        })
    }
}

fn is_read_only(topic: &MirrorTopic) -> bool {
    matches!(topic.state.as_str(), "held" | "copying")
}

/// The body of the source's response; `None` for 404.
pub(super) fn body_if_found<T>(
    response: Result<RestResponse<T>, RestError>,
) -> anyhow::Result<Option<T>> {
    match response {
        Err(RestError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        }) => Ok(None),
        response => Ok(Some(response.context("at the source")?.body)),
    }
}
