//! `chronik mirror failback`: after a failover, turns the old source into a mirror of this cluster.
//!
//! Invariant: a topic is deleted at the old source only after it is read-only there, and all its records that the copy
//! lacks or has aborted are in a synced file. Run again, the command continues from what the two clusters report.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    Cluster, MirrorTopic, NewMirrorReversal, Topic, TopicConfigList, TopicIdQuery,
};
use clap::Args;
use reqwest::Method;
use serde_json::Value;

use super::reverse::{REVERSALS, ReverseArgs, body_if_found};
use super::{fetch_matching_topics, views};
use crate::output::{self, count_with_noun};
use crate::paths::topic_path;
use crate::private_file;
use crate::records::{gateway_client, gateway_client_for_target, tail};
use crate::request::print_response;
use crate::rest::{RestClient, with_query};

#[derive(Args)]
pub struct FailbackArgs {
    /// The folder for the records that only the old source has: TOPIC.jsonl, which `topic produce --input json` reads.
    #[arg(long, value_name = "FOLDER")]
    save_to: PathBuf,
    #[command(flatten)]
    clusters: ReverseArgs,
}

impl FailbackArgs {
    pub(crate) async fn run(&self, copied_configs: &[&str]) -> anyhow::Result<()> {
        let (clusters, switch) = (&self.clusters, &self.clusters.switch);
        let (this_cluster, mut mirror) = switch.connect_and_fetch_mirror().await?;
        let (source, target) = clusters.connect_source(&mirror).await?;
        let patterns = switch.patterns();
        let chosen = self.fetch_chosen_topics(&this_cluster, &source, patterns.as_deref());
        let (topics, originals): (Vec<_>, Vec<_>) = chosen.await?.into_iter().unzip();
        if topics.is_empty() {
            output::note("nothing to do: the old source has no original of these topics left");
            return Ok(());
        }
        let of_source = gateway_client_for_target(target, &switch.access)
            .await
            .context("at the source")?;
        let own = gateway_client(&switch.access).await?;
        let own_id = this_cluster
            .get::<Cluster>("/v1/cluster")
            .await?
            .body
            .cluster_id;
        check_cluster_id(&of_source, &mirror.source_cluster_id).await?;
        check_cluster_id(&own, &own_id).await?;
        let mut others_stay = mirror.state != "stopped";
        if patterns.is_some() {
            let all = self.fetch_chosen_topics(&this_cluster, &source, None).await;
            others_stay |= !all.is_ok_and(|all| all.len() == topics.len());
        }
        let part = others_stay.then(|| topics.iter().map(|topic| topic.name.clone()).collect());
        for original in &originals {
            let path = format!("{}/configs", topic_path(&original.name)?);
            let (old, new) = tokio::try_join!(source.get(&path), this_cluster.get(&path))?;
            output::note(&describe_uncopied_settings(original, copied_configs));
            if let Some(replaced) = describe_replaced_configs(&old.body, &new.body, copied_configs)
            {
                output::note(&format!(
                    "{} loses these configs of the old source, unless you set them in this cluster: {replaced}",
                    original.name
                ));
            }
        }
        // A topic may have been excluded only because it was failed over.
        let is_chosen = |name: &String| topics.iter().any(|topic| topic.name == *name);
        mirror.exclude_topics.retain(|name| !is_chosen(name));
        let mut reversal = NewMirrorReversal {
            mirror: clusters.build_reverse_mirror(&source, mirror, part).await?,
            source_cluster_id: own_id,
            topic_ids: topics.iter().map(|topic| topic.source_topic_id).collect(),
            hold_only: true,
            dry_run: true,
            timeout_ms: Some(switch.access.timeout_ms),
        };
        if switch.dry_run || !switch.consent.yes {
            let plan = switch
                .post_with_retries(&source, REVERSALS, &reversal)
                .await;
            let plan = plan.context("at the source")?;
            output::note(&format!(
                "the old source's records are saved from END on, and all of a partition with TRANSACTIONS:\n{}",
                views::render_partitions(&topics)
            ));
            if switch.dry_run || plan.outcome != "ready" {
                return switch.report_outcome(&plan);
            }
            switch.consent.require_confirmation(
                "These topics will be deleted at the old source. Fail back?",
            )?;
        }
        self.prepare_folder(&topics)?;
        reversal.dry_run = false;
        let held = switch
            .post_with_retries(&source, REVERSALS, &reversal)
            .await;
        let held = held.context("at the source")?;
        let mut report = String::new();
        for copy in &topics {
            let original = held.topics.iter().find(|one| one.name == copy.name);
            let original = original
                .filter(|one| one.state == "held")
                .with_context(|| format!("{} is not read-only at the old source", copy.name))?;
            let file = self.records_file(copy);
            let count = self
                .save_uncopied_records([&of_source, &own], copy, original)
                .await
                .context("nothing was deleted; the topics stay read-only at the old source")?;
            report += &format!(
                "saved {} to {}\n",
                count_with_noun(count, "record"),
                file.display()
            );
        }
        // Saving can take long, and a failover at the old source ends the hold.
        let reversed = clusters
            .fetch_reversed_topics(&this_cluster, &source)
            .await?;
        for topic in &topics {
            ensure!(
                reversed
                    .get(&topic.name)
                    .is_some_and(|state| state == "held"),
                "nothing was deleted: {} is no longer read-only at the old source",
                topic.name
            );
        }
        for topic in &topics {
            // Another run may have replaced the original with its copy by now.
            let original = TopicIdQuery {
                topic_id: Some(topic.source_topic_id),
            };
            source
                .send_without_body::<Value>(
                    Method::DELETE,
                    &with_query(&topic_path(&topic.name)?, &original),
                )
                .await
                .context("the records are saved; repeat the command with another folder")?;
        }
        print_response(&switch.access, &held, |_| {
            format!(
                "{report}mirror {} of the old source copies {} from this cluster now\n",
                clusters.reverse_mirror_name(),
                count_with_noun(topics.len(), "topic")
            )
        })
    }

    /// `clusters`: the gateways of the old source, and those of this cluster. Returns the number of records.
    async fn save_uncopied_records(
        &self,
        clusters: [&RestClient; 2],
        copy: &MirrorTopic,
        original: &MirrorTopic,
    ) -> anyhow::Result<usize> {
        let (access, name) = (&self.clusters.switch.access, &copy.name);
        let mut starts = uncopied_start_offsets(copy, original)?;
        for one in &copy.partitions {
            if one.open_transaction_count > 0 {
                output::note(&format!(
                    "{name}-{} is saved whole: the failover has aborted transactions that may be committed there",
                    one.partition
                ));
            }
        }
        for (partition, start) in &mut starts {
            // The old source may have lost records, and used their offsets again.
            if *start > 0
                && !tail::last_records_match(clusters, access, name, *partition, *start).await?
            {
                output::note(&format!(
                    "{name}-{partition} is saved whole: the clusters do not have the same records before END"
                ));
                *start = 0;
            }
        }
        tail::save(clusters[0], access, name, &starts, &self.records_file(copy)).await
    }

    /// The topics that take writes here, each with its original, if the old source still has that.
    async fn fetch_chosen_topics(
        &self,
        this_cluster: &RestClient,
        source: &RestClient,
        patterns: Option<&[String]>,
    ) -> anyhow::Result<Vec<(MirrorTopic, Topic)>> {
        let mut switched =
            fetch_matching_topics(this_cluster, &self.clusters.switch.name, patterns).await?;
        ensure!(
            switched.iter().all(|topic| topic.state != "stopping"),
            "the failover is not complete: repeat it first"
        );
        switched.retain(|topic| topic.state == "stopped");
        ensure!(
            !switched.is_empty(),
            "none of these topics has been failed over or promoted"
        );
        let mut present = Vec::new();
        for topic in switched {
            let original = body_if_found(source.get::<Topic>(&topic_path(&topic.name)?).await)?;
            present.extend(original.map(|original| (topic, original)));
        }
        // Read last: after an earlier run, the old source may be creating its copies right now.
        let reversed = self
            .clusters
            .fetch_reversed_topics(this_cluster, source)
            .await?;
        let mut topics = Vec::new();
        for (topic, original) in present {
            if reversed
                .get(&topic.name)
                .is_some_and(|state| state == "copying")
            {
                continue;
            }
            ensure!(
                original.topic_id == topic.source_topic_id.to_string(),
                "the old source has another topic {} now: leave it out with --topics, or delete it there",
                topic.name
            );
            ensure!(
                topic.partitions.iter().all(|one| one.end_offset.is_some()),
                "a partition of {} has no leader here, so the end of its copy is unknown",
                topic.name
            );
            topics.push((topic, original));
        }
        Ok(topics)
    }

    fn records_file(&self, topic: &MirrorTopic) -> PathBuf {
        self.save_to.join(format!("{}.jsonl", topic.name))
    }

    /// Fails before the source is changed if a file exists, or cannot be written.
    fn prepare_folder(&self, topics: &[MirrorTopic]) -> anyhow::Result<()> {
        let folder = &self.save_to;
        if !folder.is_dir() {
            std::fs::create_dir(folder)
                .and_then(|()| File::open(folder.join(".."))?.sync_all())
                .with_context(|| format!("cannot create {}", folder.display()))?;
        }
        topics
            .iter()
            .try_for_each(|topic| private_file::check_can_create(&self.records_file(topic)))
    }
}

/// Names what is deleted with an original. Its copy gets these from the mirror's settings and the cluster's defaults.
fn describe_uncopied_settings(original: &Topic, copied_configs: &[&str]) -> String {
    let mut text = format!("replication factor {}", original.replication_factor);
    for (name, value) in &original.configs {
        if !copied_configs.contains(&name.as_str()) {
            text += &format!(", {name}={value}");
        }
    }
    format!(
        "check these settings of {} at the old source afterwards: {text}",
        original.name
    )
}

/// The original's values of the configs in which its copy differs, as when the copy's deletions were paused.
fn describe_replaced_configs(
    original: &TopicConfigList,
    copy: &TopicConfigList,
    copied_configs: &[&str],
) -> Option<String> {
    let mut replaced = Vec::new();
    for old in original
        .configs
        .iter()
        .filter(|one| copied_configs.contains(&one.name.as_str()))
    {
        if !copy
            .configs
            .iter()
            .any(|new| new.name == old.name && new.value == old.value)
        {
            replaced.push(format!("{}={}", old.name, old.value));
        }
    }
    (!replaced.is_empty()).then(|| replaced.join(", "))
}

/// After a failover, the name that a gateway advertises may lead to the other cluster, which has the same topics.
async fn check_cluster_id(gateways: &RestClient, expected: &str) -> anyhow::Result<()> {
    let found = gateways
        .get::<Cluster>("/v1/cluster")
        .await?
        .body
        .cluster_id;
    ensure!(
        found == expected,
        "the REST addresses of the gateways of cluster {expected} lead to cluster {found}: give a gateway's own address"
    );
    Ok(())
}

/// For each partition of the original, an offset below which the copy has all of the original's records.
fn uncopied_start_offsets(
    copy: &MirrorTopic,
    original: &MirrorTopic,
) -> anyhow::Result<Vec<(i32, i64)>> {
    let mut starts = Vec::new();
    for one in &original.partitions {
        let end = one.end_offset.with_context(|| {
            format!(
                "{}-{} has no leader at the old source: repeat the command",
                original.name, one.partition
            )
        })?;
        let this_cluster = copy
            .partitions
            .iter()
            .find(|this_cluster| this_cluster.partition == one.partition);
        // An original that is shorter than its copy has lost records, and may have others in their place. It may also
        // have committed the transactions that the failover has aborted, and the copy does not say where those began.
        let copied = this_cluster
            .filter(|this_cluster| this_cluster.open_transaction_count == 0)
            .and_then(|this_cluster| this_cluster.end_offset)
            .filter(|copied| *copied <= end);
        starts.push((one.partition, copied.unwrap_or(0)));
    }
    Ok(starts)
}

#[cfg(test)]
mod tests {
    use chronik_rest_types::{MirrorPartition, TopicConfig};

    use super::*;

    fn topic(ends: &[Option<i64>]) -> MirrorTopic {
        let partitions = (0..).zip(ends).map(|(partition, end)| MirrorPartition {
            partition,
            end_offset: *end,
            ..MirrorPartition::default()
        });
        MirrorTopic {
            name: "t".to_owned(),
            source_topic_id: Default::default(),
            state: String::new(),
            progress: Default::default(),
            partitions: partitions.collect(),
        }
    }

    #[test]
    fn a_partition_is_saved_from_the_end_of_its_copy_or_else_whole() {
        let copy = topic(&[Some(5), Some(5), Some(5)]);
        let original = topic(&[Some(9), Some(5), Some(3), Some(4)]);
        assert_eq!(
            uncopied_start_offsets(&copy, &original).unwrap(),
            [(0, 5), (1, 5), (2, 0), (3, 0)]
        );
        assert!(uncopied_start_offsets(&copy, &topic(&[None])).is_err());
    }

    #[test]
    fn the_policy_that_a_paused_copy_replaces_is_named() {
        let list = |policy: &str, segment_ms: &str| {
            let values = [
                ("cleanup.policy", policy),
                ("retention.ms", "5"),
                ("segment.ms", segment_ms),
            ];
            let configs = values.map(|(name, value)| TopicConfig {
                name: name.to_owned(),
                value: value.to_owned(),
                source: String::new(),
                has_effect: true,
                documentation: String::new(),
            });
            TopicConfigList {
                topic_id: None,
                configs: configs.into(),
            }
        };
        let copied = ["cleanup.policy", "retention.ms"];
        let original = list("compact", "1");
        assert_eq!(
            describe_replaced_configs(&original, &list("", "2"), &copied).as_deref(),
            Some("cleanup.policy=compact")
        );
        assert_eq!(
            describe_replaced_configs(&original, &list("compact", "2"), &copied),
            None
        );
    }

    #[test]
    fn a_partition_with_aborted_transactions_is_saved_whole() {
        let mut copy = topic(&[Some(5), Some(5)]);
        copy.partitions[1].open_transaction_count = 1;
        let original = topic(&[Some(6), Some(6)]);
        assert_eq!(
            uncopied_start_offsets(&copy, &original).unwrap(),
            [(0, 5), (1, 0)]
        );
    }
}
