//! The planned switch: stops copying once the source has come to rest and everything has arrived.
//!
//! Invariant: until its one command, a promotion does only what a sync does. The source's ends are read before and
//! after everything else, and must be the same.

use std::time::Duration;

use chronik_kafka_client::Metadata;
use chronik_proto::v1::MirrorPhase;
use chronik_rest_types as dto;
use chronik_types::id::{PartitionIndex, TopicId};
use chronik_types::mirror::MirrorState;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Status};

use super::findings::Findings;
use super::findings::Severity::{Blocker, Delay, Warning};
use super::groups::Purpose;
use super::source::{Ends, Source};
use super::stop::{HELD, Switch, answer, dry_answer};
use super::survey::{Survey, partition_name};
use super::sync::{failure, follow};
use super::{Member, find, groups};

/// The source's ends must not move for this long.
const REST: Duration = Duration::from_secs(1);
/// A blocker must show this often in a row: the last markers follow a moment after the producers have stopped.
const BLOCKED_MAX: usize = 2;
/// One attempt may take this much longer than the request wants to wait.
const GRACE: Duration = Duration::from_secs(30);
const LAST_LOOK_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn promote(switch: &Switch<'_>) -> Result<dto::MirrorSwitch, Status> {
    let (deadline, mut blocked_count) = (Instant::now() + switch.timeout, 0);
    loop {
        let (begun, image) = (Instant::now(), switch.controller.image());
        let (mirror, members) = (find(&image, switch.name)?, switch.members(&image));
        let is_decided = members
            .iter()
            .all(|(_, record)| record.state >= MirrorState::Stopping);
        if is_decided && (mirror.is_stopped || !members.is_empty()) {
            if switch.dry_run {
                return Ok(dry_answer(
                    &Findings::default(),
                    switch.topics(&switch.survey().await),
                ));
            }
            return Ok(answer(Findings::default(), switch.complete().await));
        }
        let source = Source::new(switch.controller, mirror)?;
        let attempt = tokio::time::timeout_at(deadline + GRACE, prepare(switch, &source)).await;
        let findings = match attempt
            .unwrap_or_else(|_| Err(Status::aborted("the source does not answer in time")))
        {
            Ok((findings, survey, metadata)) if !findings.blocks() && !switch.dry_run => {
                match switch.decide(&survey.image).await {
                    Ok(()) => return Ok(finish(switch, &source, &metadata, findings).await),
                    Err(status) if status.code() == Code::Aborted => failure(&status),
                    Err(status) => return Err(status),
                }
            }
            Ok((findings, ..)) => findings,
            Err(status) => failure(&status),
        };
        if !switch.leads() {
            return Err(Status::unavailable(
                "this controller is no longer the leader; nothing was promoted",
            ));
        }
        blocked_count = if findings.has(Blocker) {
            blocked_count + 1
        } else {
            0
        };
        if !findings.blocks() || blocked_count >= BLOCKED_MAX || Instant::now() >= deadline {
            if switch.dry_run {
                return Ok(dry_answer(&findings, switch.topics(&switch.survey().await)));
            }
            return Err(findings.refusal("nothing was promoted"));
        }
        sleep_until(begun + REST).await;
    }
}

/// The last sync. Without a blocker, the topics of the survey's image can be stopped.
async fn prepare(
    switch: &Switch<'_>,
    source: &Source,
) -> Result<(Findings, Survey, Metadata), Status> {
    let controller = switch.controller;
    let (metadata, ends) = look(switch, source).await?;
    let rested = Instant::now() + REST;
    let mut findings = follow(controller, source, &metadata, switch.dry_run).await?;
    sleep_until(rested).await;
    let survey = switch.survey().await;
    let purpose = if switch.dry_run {
        Purpose::DryRun
    } else {
        Purpose::Promotion
    };
    groups::copy(
        controller,
        source,
        &metadata,
        &survey,
        purpose,
        &mut findings,
    )
    .await;
    let (later, later_ends) = look(switch, source).await?;
    if shape(&later) != shape(&metadata) {
        findings.add(
            Delay,
            "source-changed",
            "topics or partitions were just added to the source, or deleted",
            "",
        );
    }
    for member in &switch.members(&survey.image) {
        compare(&survey, member, [&ends, &later_ends], &mut findings);
    }
    Ok((findings, survey, metadata))
}

async fn look(switch: &Switch<'_>, source: &Source) -> Result<(Metadata, Ends), Status> {
    let mut metadata = source.followed(&switch.controller.image()).await?;
    metadata
        .topics
        .retain(|topic| switch.chosen.matches(&topic.name));
    let ends = source.ends(&metadata).await;
    Ok((metadata, ends))
}

fn shape(metadata: &Metadata) -> Vec<(TopicId, usize)> {
    metadata
        .topics
        .iter()
        .map(|topic| (topic.topic_id, topic.partitions.len()))
        .collect()
}

pub(super) fn compare(
    survey: &Survey,
    (topic, record): &Member,
    ends: [&Ends; 2],
    findings: &mut Findings,
) {
    match record.state {
        MirrorState::Copying => {}
        MirrorState::Held => return findings.add(Blocker, "topic-held", HELD, &topic.name),
        MirrorState::Stopping | MirrorState::Stopped => return,
    }
    for partition in &topic.partitions {
        let name = partition_name(topic, partition);
        if let Some(failed) = survey.in_phase(record, partition, MirrorPhase::Failed) {
            findings.add(
                Blocker,
                "partition-failed",
                format!("copying has failed: {}", failed.reason),
                &name,
            );
            continue;
        }
        let [first, last] = ends.map(|ends| {
            ends.get(&(record.source_topic_id, partition.partition))
                .copied()
        });
        let cause = survey.report(partition).map_or("", |report| &report.reason);
        let (severity, kind, message) = match (
            first.zip(last),
            survey
                .in_phase(record, partition, MirrorPhase::Copying)
                .filter(|report| !report.is_unverified),
        ) {
            (None, _) => (
                Delay,
                "source-end-unknown",
                "the source does not report where the partition ends",
            ),
            (Some((first, last)), _) if first != last => (
                Blocker,
                "source-moving",
                "the source still takes records: stop its producers",
            ),
            (_, None) => (
                Delay,
                "not-copying",
                "the partition has no leader here that copies it",
            ),
            (Some((end, _)), Some(report)) if report.high_watermark < end => {
                (Delay, "copy-behind", "the copy has not caught up")
            }
            (Some((end, _)), Some(report)) if report.high_watermark > end => (
                Delay,
                "copy-ahead",
                "the source has fewer records than the copy",
            ),
            (_, Some(report)) if report.open_transaction_count > 0 => (
                Blocker,
                "transaction-open",
                "a transaction is open at the source: end it, or wait for its timeout",
            ),
            (_, Some(report)) if report.lost_offset_count > 0 => (
                Warning,
                "records-lost",
                "the source has deleted records before they were copied",
            ),
            (_, Some(_)) => continue,
        };
        if severity == Delay && !cause.is_empty() {
            findings.add(severity, kind, format!("{message}: {cause}"), &name);
        } else {
            findings.add(severity, kind, message, &name);
        }
    }
}

/// Only a reversal can make the source read-only. So this looks once more for a producer that had only paused.
async fn finish(
    switch: &Switch<'_>,
    source: &Source,
    metadata: &Metadata,
    mut findings: Findings,
) -> dto::MirrorSwitch {
    let mut topics = switch.complete().await;
    let ends = timeout(LAST_LOOK_TIMEOUT, source.ends(metadata))
        .await
        .unwrap_or_default();
    // After a reversal, the source has what was written here since.
    let survey = switch.survey().await;
    for topic in &mut topics {
        let local = survey.image.topic_by_name(&topic.name);
        for one in &mut topic.partitions {
            let index = PartitionIndex(one.partition);
            let there = ends.get(&(TopicId(topic.source_topic_id), index));
            let here = local.and_then(|topic| survey.report(topic.partition(index)?));
            if let (Some(there), Some(here)) = (there, here)
                && *there > here.high_watermark
            {
                one.source_end_offset = Some(*there);
                one.lag_offsets = Some(there.saturating_sub(here.copied_end_offset));
                let message = "the source took records after the switch, which are not copied: stop its producers";
                findings.add(
                    Warning,
                    "records-missing",
                    message,
                    &format!("{}-{index}", topic.name),
                );
            }
        }
    }
    answer(findings, topics)
}
