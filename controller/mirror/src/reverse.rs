//! The old source's half of a reversal: its topics become mirrors of their copies, which are promoted afterwards.
//!
//! 1. The copies reach the ends that the topics had when the request began, and get their configs. The transactions of
//!    that moment end. Otherwise nothing is changed.
//! 2. One command holds the topics. Their leaders commit that, and refuse records from then on.
//! 3. Open transactions end, and the copies get the rest.
//! 4. If the configs and the ends of all partitions are equal, one command lets the topics copy from there on.
//!
//! A failback needs only the second step: the two logs differ, so its command saves the rest and deletes the topics.
//!
//! Invariant: at no time do both clusters take writes for a topic. A repeated request goes on where the last one ended.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::time::Duration;

use chronik_controller_core::broker_calls::{
    HIGH_WATERMARK, PartitionOffsets, last_stable_offsets, offsets_for_timestamp,
};
use chronik_controller_metadata::apply::deletion_protection;
use chronik_controller_metadata::command::mirror::{MirrorAction, MirrorTopicTransition};
use chronik_controller_metadata::mirror_configs::COPIED_CONFIGS;
use chronik_kafka_client::{SourceMetadata, TopicMetadata};
use chronik_proto::v1::MirrorPhase;
use chronik_rest_types as dto;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::mirror::{MirrorDefinition, MirrorState};
use chronik_types::topic_config::tier::TopicTierConfig;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::configs::copied_configs_match;
use crate::controller::MirrorController;
use crate::findings::MirrorFindings;
use crate::findings::MirrorSeverity::{Blocker, Delay};
use crate::patterns::{self, NameFilter};
use crate::propose::propose;
use crate::reports::{MirrorReports, partition_name};
use crate::source::{SourceCluster, SourceEndOffsets};
use crate::stop::{POLL_BACKOFF, dry_run_response, switch_timeout};
use crate::topics::{describe_configs, source_configs};
use crate::{MirroredTopic, find_mirror, mirrored_topics, settings};

const STILL_HELD: &str = "the topics are now read-only in both clusters; repeat the reversal, or undo it with \
                          `chronik mirror failover` at the old source. It has stopped because";
const NOT_YET_HELD: &str = "the topics are becoming read-only at the old source; repeat the command, or undo it with \
                            `chronik mirror failover` there. It has stopped because";
const TRANSACTION_OPEN: (&str, &str) = ("transaction-open", "a transaction is still open");

struct Reversal<'a> {
    controller: &'a MirrorController,
    source: SourceCluster,
    topic_ids: BTreeSet<TopicId>,
    holds_only: bool,
}

pub async fn reverse(
    controller: &MirrorController,
    request: dto::NewMirrorReversal,
) -> Result<dto::MirrorSwitch, Status> {
    let timeout = switch_timeout(request.timeout_ms)?;
    if request.topic_ids.is_empty() || request.source_cluster_id.is_empty() {
        return Err(Status::invalid_argument(
            "topic_ids and source_cluster_id must not be empty",
        ));
    }
    let mut mirror = settings::definition_from_request(controller, request.mirror)?;
    mirror.source_cluster_id = request.source_cluster_id;
    let image = controller.image();
    if let Some(present) = image.mirror(&mirror.name) {
        mirror = merge_with_existing(present, mirror);
        patterns::check_topic_patterns("topics", &mirror.topics)?;
    }
    let stopped = if request.hold_only {
        NOT_YET_HELD
    } else {
        STILL_HELD
    };
    let reversal = Reversal {
        controller,
        source: SourceCluster::new(controller, mirror)?,
        topic_ids: request.topic_ids.into_iter().map(TopicId).collect(),
        holds_only: request.hold_only,
    };
    let (metadata, mirror) = (
        reversal.source.fetch_metadata(None).await?,
        &reversal.source.mirror,
    );
    settings::check_storable(&image, mirror)?;
    let (steps, mut findings) = reversal.plan_holds(&image, &metadata);
    if !findings.blocks_switch() && !reversal.holds_only && !steps.is_empty() {
        findings = reversal.wait_for_catch_up(&steps, timeout).await?;
    }
    if request.dry_run {
        let topics = steps
            .iter()
            .filter_map(|step| describe_planned_topic(&image, step));
        return Ok(dry_run_response(&findings, topics.collect()));
    }
    if findings.blocks_switch() {
        return Err(findings.to_refusal("nothing was reversed"));
    }
    propose(
        controller,
        &image,
        &mirror.name,
        MirrorAction::store(mirror, steps),
    )
    .await?;
    let (deadline, mut poll) = (Instant::now() + timeout, POLL_BACKOFF);
    loop {
        let findings = match reversal.try_start_copying().await {
            Ok(findings) if !findings.blocks_switch() => break,
            Ok(findings) => findings,
            Err(status) if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                return Err(Status::deadline_exceeded(format!(
                    "{stopped}: {}",
                    status.message()
                )));
            }
            Err(status) if status.code() == Code::NotFound => return Err(status),
            Err(status) => crate::sync::failure_findings(&status),
        };
        if Instant::now() >= deadline {
            return Err(findings.to_refusal(stopped));
        }
        sleep(poll.next_delay()).await;
    }
    let reports = MirrorReports::fetch(controller, controller.image()).await;
    let topics = reports.describe_topics(&reversal.mirrored_topics(&reports.image));
    Ok(dto::MirrorSwitch {
        outcome: "done".to_owned(),
        findings: Vec::new(),
        topics,
        plan_id: None,
    })
}

/// A mirror that exists keeps its settings. It takes the requested addresses and credentials of its source, and adds
/// the requested patterns and ACLs to those that it copies now. A stopped one copies none, so the request decides which
/// of its old ones it keeps.
pub(super) fn merge_with_existing(
    mut present: MirrorDefinition,
    requested: MirrorDefinition,
) -> MirrorDefinition {
    if present.is_stopped {
        (present.topics, present.copies_acls) = (Vec::new(), false);
    }
    let mut topics = present.topics.clone();
    for pattern in requested.topics {
        if !topics
            .iter()
            .any(|own| patterns::matches_topic(own, &pattern))
        {
            topics.push(pattern);
        }
    }
    MirrorDefinition {
        source: requested.source,
        source_cluster_id: requested.source_cluster_id,
        credentials: requested.credentials.or(present.credentials.clone()),
        topics,
        copies_acls: present.copies_acls || requested.copies_acls,
        is_stopped: false,
        ..present
    }
}

impl Reversal<'_> {
    fn mirrored_topics<'i>(&self, image: &'i ClusterImage) -> Vec<MirroredTopic<'i>> {
        let mut members = mirrored_topics(image, &self.source.mirror.name);
        members.retain(|(topic, record)| {
            self.topic_ids.contains(&topic.topic_id) && record.state < MirrorState::Stopping
        });
        members
    }

    fn plan_holds(
        &self,
        image: &ClusterImage,
        metadata: &SourceMetadata,
    ) -> (Vec<MirrorTopicTransition>, MirrorFindings) {
        let copies: HashMap<_, _> = metadata
            .topics
            .iter()
            .map(|copy| (copy.name.as_str(), copy))
            .collect();
        let (mut steps, mut findings) = (Vec::new(), MirrorFindings::default());
        let mirror = &self.source.mirror;
        let filter = NameFilter::new(&mirror.topics, &mirror.exclude_topics);
        for id in &self.topic_ids {
            let Some(topic) = image.topic(*id) else {
                findings.add(
                    Blocker,
                    "topic-unknown",
                    "the old source has no topic with this id",
                    &id.to_string(),
                );
                continue;
            };
            if self.holds_only && !filter.includes_topic(&topic.name) {
                let message = "the patterns of the old source's mirror leave the topic out, so it would not come back: \
                               change them with `chronik mirror alter`";
                findings.add(Blocker, "topic-refused", message, &topic.name);
            }
            if self.holds_only && deletion_protection(image, topic).is_some() {
                let message = "a failback deletes the topic at the old source, which delete.protection.enable or \
                               delete.topic.enable forbids there";
                findings.add(Blocker, "topic-refused", message, &topic.name);
            }
            match self.plan_topic_hold(image, topic, copies.get(&*topic.name).copied()) {
                Ok(step) => steps.extend(step),
                Err(message) => findings.add(Blocker, "topic-refused", message, &topic.name),
            }
        }
        steps.sort_by_key(|step| image.topic(step.topic_id).map(|topic| &topic.name));
        (steps, findings)
    }

    /// Returns `None` if an earlier request has held the topic already.
    fn plan_topic_hold(
        &self,
        image: &ClusterImage,
        topic: &Topic,
        copy: Option<&TopicMetadata>,
    ) -> Result<Option<MirrorTopicTransition>, &'static str> {
        let copy = copy.ok_or("the copy does not exist, or the credentials may not describe it")?;
        let record = image.mirror_topic(topic.topic_id);
        if let Some(record) = record.filter(|record| record.state != MirrorState::Stopped) {
            let is_own =
                record.mirror == self.source.mirror.name && record.source_topic_id == copy.topic_id;
            let is_begun = is_own && record.state != MirrorState::Stopping;
            return is_begun
                .then_some(None)
                .ok_or("the topic is itself a mirror at the old source");
        }
        if topic.is_internal() || TopicTierConfig::new(&topic.configs).is_read_only() {
            return Err("an internal or read-only topic cannot become a mirror");
        }
        if !self.holds_only && copy.partitions.len() != topic.partitions.len() {
            return Err("the copy has another number of partitions");
        }
        Ok(Some(MirrorTopicTransition {
            topic_id: topic.topic_id,
            epoch: record.map(|record| record.epoch),
            partition_count: topic.partitions.len(),
            source_topic_id: copy.topic_id,
            state: MirrorState::Held,
        }))
    }

    /// Waits until the copies have what the topics of `steps` have now, while those still take records.
    async fn wait_for_catch_up(
        &self,
        steps: &[MirrorTopicTransition],
        timeout: Duration,
    ) -> Result<MirrorFindings, Status> {
        let (deadline, mut poll) = (Instant::now() + timeout, POLL_BACKOFF);
        let mut goals = PartitionOffsets::new();
        loop {
            let image = self.controller.image();
            let topics =
                Vec::from_iter(steps.iter().filter_map(|step| {
                    Some((&**image.topic(step.topic_id)?, step.source_topic_id))
                }));
            let names = Vec::from_iter(topics.iter().map(|(topic, _)| &*topic.name));
            let partitions =
                Vec::from_iter(topics.iter().flat_map(|(topic, _)| topic.partitions.iter()));
            // The copies are read first, so one that is ahead has records of its own.
            let metadata = self.source.fetch_metadata(Some(&names)).await?;
            let copied = self.source.fetch_end_offsets(&metadata).await;
            let ends =
                offsets_for_timestamp(self.controller, &image, &partitions, HIGH_WATERMARK).await;
            let stable = last_stable_offsets(self.controller, &image, &partitions).await;
            let mut findings = MirrorFindings::default();
            self.compare_configs(&image, &metadata, &mut findings)
                .await?;
            for (topic, copy_id) in &topics {
                for partition in topic.partitions.iter() {
                    let group = partition.raft_group_id;
                    let copy_end = copied.get(&(*copy_id, partition.partition));
                    let blocker = match ends.get(&group).zip(stable.get(&group)) {
                        Some((end, stable)) => {
                            let goal = *goals.entry(group).or_insert(*end);
                            end_offset_mismatch(goal..=*end, copy_end)
                                .or((*stable < goal).then_some(TRANSACTION_OPEN))
                        }
                        None => Some((
                            "source-end-unknown",
                            "the old source does not report where the partition ends",
                        )),
                    };
                    if let Some((kind, message)) = blocker {
                        findings.add(Delay, kind, message, &partition_name(topic, partition));
                    }
                }
            }
            if !findings.blocks_switch() || Instant::now() >= deadline {
                return Ok(findings);
            }
            sleep(poll.next_delay()).await;
        }
    }

    /// Without a blocker, all topics copy now, or are sealed if that is all that was requested. Fails with NOT_FOUND if
    /// another request has released or deleted some.
    async fn try_start_copying(&self) -> Result<MirrorFindings, Status> {
        let reports = MirrorReports::fetch(self.controller, self.controller.image()).await;
        let (mut held, mut findings) = (
            self.mirrored_topics(&reports.image),
            MirrorFindings::default(),
        );
        if held.len() != self.topic_ids.len() {
            return Err(Status::not_found(
                "another request has released or deleted some of the topics",
            ));
        }
        held.retain(|(_, record)| record.state == MirrorState::Held);
        if self.holds_only {
            for one in &held {
                if reports.count_in_phase(one, MirrorPhase::Sealed) < one.0.partitions.len() {
                    let message = "not all partitions are read-only yet";
                    findings.add(Delay, "not-held", message, &one.0.name);
                }
            }
            return Ok(findings);
        }
        let names = Vec::from_iter(held.iter().map(|(topic, _)| &*topic.name));
        let metadata = self.source.fetch_metadata(Some(&names)).await?;
        let ends = self.source.fetch_end_offsets(&metadata).await;
        self.compare_configs(&reports.image, &metadata, &mut findings)
            .await?;
        for member in &held {
            check_sealed_end_offsets(&reports, member, &ends, &mut findings);
        }
        if !findings.blocks_switch() {
            let mirror = find_mirror(&reports.image, &self.source.mirror.name)?;
            let steps = held
                .iter()
                .map(|member| {
                    MirrorTopicTransition::with_target_state(MirrorState::Copying, member)
                })
                .collect();
            propose(
                self.controller,
                &reports.image,
                &mirror.name,
                MirrorAction::store(&mirror, steps),
            )
            .await?;
        }
        Ok(findings)
    }

    /// Once a topic copies, it takes the configs of its former copy. A change that this still lacked would be undone in
    /// both clusters.
    async fn compare_configs(
        &self,
        image: &ClusterImage,
        copies: &SourceMetadata,
        findings: &mut MirrorFindings,
    ) -> Result<(), Status> {
        let described = describe_configs(&self.source, copies, Some(&COPIED_CONFIGS)).await?;
        for copy in &copies.topics {
            let Some(topic) = image.topic_by_name(&copy.name) else {
                continue;
            };
            match source_configs(copy, &described) {
                Ok(configs)
                    if copied_configs_match(configs, &image.configs_with_defaults(topic, None)) => {
                }
                Ok(_) => {
                    let message = "the copy has not taken the topic's configs yet";
                    findings.add(Delay, "configs-not-copied", message, &copy.name);
                }
                Err((kind, message)) => findings.add(Delay, kind, message, &copy.name),
            }
        }
        Ok(())
    }
}

/// A topic that a dry run would hold.
fn describe_planned_topic(
    image: &ClusterImage,
    step: &MirrorTopicTransition,
) -> Option<dto::MirrorTopic> {
    Some(dto::MirrorTopic {
        name: image.topic(step.topic_id)?.name.to_string(),
        source_topic_id: step.source_topic_id.0,
        state: step.state.name().to_owned(),
        progress: dto::MirrorProgress {
            partition_count: step.partition_count,
            ..Default::default()
        },
        partitions: Vec::new(),
    })
}

pub(super) fn check_sealed_end_offsets(
    reports: &MirrorReports,
    (topic, record): &MirroredTopic,
    ends: &SourceEndOffsets,
    findings: &mut MirrorFindings,
) {
    for partition in &topic.partitions {
        let copy_end = ends.get(&(record.source_topic_id, partition.partition));
        let blocker =
            match reports.partition_report_in_phase(record, partition, MirrorPhase::Sealed) {
                None => Some(("not-held", "no leader has made the partition read-only yet")),
                Some(report) if report.open_transaction_count > 0 => Some(TRANSACTION_OPEN),
                Some(report) => {
                    end_offset_mismatch(report.high_watermark..=report.high_watermark, copy_end)
                }
            };
        if let Some((kind, message)) = blocker {
            findings.add(Delay, kind, message, &partition_name(topic, partition));
        }
    }
}

/// The kind and message of a finding, unless the copy ends within `expected`.
fn end_offset_mismatch(
    expected: RangeInclusive<i64>,
    copied: Option<&i64>,
) -> Option<(&'static str, &'static str)> {
    match copied {
        None => Some(("copy-end-unknown", "the copy does not report where it ends")),
        Some(end) if end < expected.start() => Some(("copy-behind", "the copy has not caught up")),
        Some(end) if end > expected.end() => {
            Some(("copy-ahead", "the copy has records of its own"))
        }
        Some(_) => None,
    }
}
