//! The planned switch: stops copying once the source is idle and everything has arrived. `run_final_sync` is the only
//! check of a switch, for a promotion, its dry run, `mirror wait`, and a reversal before it seals the source.
//!
//! Invariant: until its one command, a promotion does only what a sync does. The source's ends are read before and
//! after everything else, and must be the same.

use std::sync::Arc;
use std::time::Duration;

use chronik_kafka_client::SourceMetadata;
use chronik_proto::v1::MirrorPhase;
use chronik_rest_types as dto;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::mirror::MirrorState;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tonic::{Code, Status};

use crate::configs::copied_configs_match;
use crate::findings::MirrorSeverity::{Blocker, Delay, Warning};
use crate::findings::{MirrorFindings, SOURCE_UNREADABLE};
use crate::groups::OffsetCopyPurpose;
use crate::late_records::report_late_records;
use crate::reports::{MirrorReports, partition_name};
use crate::source::{SourceCluster, SourceEndOffsets};
use crate::stop::{
    GROUP_AHEAD, SwitchOperation, TOPIC_HELD_MESSAGE, dry_run_response, retain_switched_topics,
    switch_response,
};
use crate::sync::{copy_acls_and_topics, failure_findings};
use crate::{MirroredTopic, find_mirror, find_mirrored_topic, groups};

/// The source's ends must not move for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// A blocker must show this often in a row: the last markers follow a moment after the producers have stopped.
const BLOCKED_ATTEMPTS_MAX: usize = 2;
/// One attempt may take this much longer than the request wants to wait.
const ATTEMPT_GRACE: Duration = Duration::from_secs(30);
/// Below the time that a request to the leader may take.
const READINESS_TIMEOUT: Duration = Duration::from_secs(50);
const GROUP_AHEAD_MESSAGE: &str = "the group is further here than at the source, so it would skip records: rewind it here, or \
                     exclude it from the mirror if it has moved here";
/// The findings that any source has while its clients run.
const IN_USE_FINDINGS: [&str; 5] = [
    "copy-behind",
    "group-active-at-source",
    "source-changed",
    "source-moving",
    "transaction-open",
];

/// The images on which `run_final_sync` has based its findings.
struct CheckedImages {
    /// The image with the configs that it read from the source.
    with_configs: Arc<ClusterImage>,
    of_reports: Arc<ClusterImage>,
}

pub async fn promote(switch: &SwitchOperation<'_>) -> Result<dto::MirrorSwitch, Status> {
    let (deadline, mut blocked_count) = (Instant::now() + switch.timeout, 0);
    loop {
        let (begun, image) = (Instant::now(), switch.controller.image());
        let (mirror, chosen) = (
            find_mirror(&image, switch.name)?,
            switch.chosen_topics(&image),
        );
        let is_decided = chosen
            .iter()
            .all(|(_, record)| record.state >= MirrorState::Stopping);
        if is_decided && (mirror.is_stopped || !chosen.is_empty()) {
            return Ok(finish_promotion(switch, MirrorFindings::default()).await);
        }
        let source = SourceCluster::for_stored_mirror(switch.controller, mirror)?;
        let attempt = timeout_at(
            deadline + ATTEMPT_GRACE,
            run_final_sync(switch, &source, QUIET_PERIOD),
        )
        .await;
        let findings = match attempt.unwrap_or_else(|_| Err(source_too_slow_error())) {
            Ok((findings, checked)) if !findings.blocks_switch() && !switch.dry_run => {
                match stop_if_configs_unchanged(switch, &checked).await {
                    Ok(()) => return Ok(finish_promotion(switch, findings).await),
                    Err(status) if status.code() == Code::Aborted => failure_findings(&status),
                    Err(status) => return Err(status),
                }
            }
            Ok((findings, _)) => findings,
            Err(status) => failure_findings(&status),
        };
        if !switch.is_controller_leader() {
            return Err(Status::unavailable(
                "this controller is no longer the leader; nothing was promoted",
            ));
        }
        blocked_count = if findings.has_severity(Blocker) {
            blocked_count + 1
        } else {
            0
        };
        if !findings.blocks_switch()
            || blocked_count >= BLOCKED_ATTEMPTS_MAX
            || Instant::now() >= deadline
        {
            if switch.dry_run && !findings.blocks_switch() {
                return Ok(finish_promotion(switch, findings).await);
            }
            if switch.dry_run {
                return Ok(dry_run_response(
                    &findings,
                    switch.describe_topics(&switch.fetch_reports().await),
                ));
            }
            return Err(findings.to_refusal("nothing was promoted"));
        }
        sleep_until(begun + QUIET_PERIOD).await;
    }
}

/// ABORTED if the mirror's own sync has changed the configs since. It may have read the source earlier than the
/// promotion, and applied that later.
async fn stop_if_configs_unchanged(
    switch: &SwitchOperation<'_>,
    checked: &CheckedImages,
) -> Result<(), Status> {
    let _lock = switch.controller.lock_changes().await;
    let image = switch.controller.image();
    let has_changed = |(topic, record): &MirroredTopic| {
        let before = checked.with_configs.topic(topic.topic_id);
        record.state == MirrorState::Copying
            && before.is_some_and(|before| !copied_configs_match(&before.configs, &topic.configs))
    };
    if switch.chosen_topics(&image).iter().any(has_changed) {
        return Err(Status::aborted("the configs of a topic have just changed"));
    }
    switch.propose_stop(&checked.of_reports).await
}

/// Checks a source that may be in use. `switch` is a dry run.
pub async fn check_readiness(switch: &SwitchOperation<'_>) -> Result<dto::MirrorReadiness, Status> {
    let mirror = find_mirror(&switch.controller.image(), switch.name)?;
    if mirror.is_stopped {
        return Ok(readiness_while_in_use(MirrorFindings::default()));
    }
    let source = SourceCluster::for_stored_mirror(switch.controller, mirror)?;
    let attempt = timeout(
        READINESS_TIMEOUT,
        run_final_sync(switch, &source, Duration::ZERO),
    )
    .await;
    let findings = match attempt.unwrap_or_else(|_| Err(source_too_slow_error())) {
        Ok((findings, _)) => findings,
        Err(status) => {
            let mut findings = MirrorFindings::default();
            findings.add(Delay, SOURCE_UNREADABLE, status.message(), "");
            findings
        }
    };
    Ok(readiness_while_in_use(findings))
}

pub(super) fn readiness_while_in_use(mut findings: MirrorFindings) -> dto::MirrorReadiness {
    findings.remove_kinds(&IN_USE_FINDINGS);
    let outcome = if findings.has_severity(Blocker) {
        "blocked"
    } else if findings.has_severity(Delay) {
        "pending"
    } else {
        "ready"
    };
    dto::MirrorReadiness {
        outcome: outcome.to_owned(),
        findings: findings.to_list(),
    }
}

fn source_too_slow_error() -> Status {
    Status::aborted("the source was not read in time: it is slow, or has very many groups")
}

/// The last sync. Without a blocker, the topics in the image of the reports can be stopped.
async fn run_final_sync(
    switch: &SwitchOperation<'_>,
    source: &SourceCluster,
    quiet_period: Duration,
) -> Result<(MirrorFindings, CheckedImages), Status> {
    let controller = switch.controller;
    let (metadata, ends) = fetch_source_end_offsets(switch, source).await?;
    let quiet_until = Instant::now() + quiet_period;
    let (mut findings, configured) =
        copy_acls_and_topics(controller, source, &metadata, switch.dry_run).await?;
    sleep_until(quiet_until).await;
    let reports = switch.fetch_reports().await;
    // Otherwise the findings say why a topic cannot be copied.
    if !findings.blocks_switch() {
        report_missing_topics(&reports.image, switch.name, &metadata, &mut findings);
    }
    let purpose = if switch.dry_run {
        OffsetCopyPurpose::DryRun
    } else {
        OffsetCopyPurpose::Promotion
    };
    groups::copy_group_offsets(
        controller,
        source,
        &metadata,
        &reports,
        purpose,
        &mut findings,
    )
    .await;
    findings.escalate_to_blocker(GROUP_AHEAD, GROUP_AHEAD_MESSAGE);
    let (later, later_ends) = fetch_source_end_offsets(switch, source).await?;
    if partition_counts(&later) != partition_counts(&metadata) {
        findings.add(
            Delay,
            "source-changed",
            "topics or partitions were just added to the source, or deleted",
            "",
        );
    }
    for one in &switch.chosen_topics(&reports.image) {
        check_caught_up(&reports, one, [&ends, &later_ends], &mut findings);
    }
    let surveyed = reports.image;
    Ok((
        findings,
        CheckedImages {
            with_configs: configured,
            of_reports: surveyed,
        },
    ))
}

async fn fetch_source_end_offsets(
    switch: &SwitchOperation<'_>,
    source: &SourceCluster,
) -> Result<(SourceMetadata, SourceEndOffsets), Status> {
    let image = switch.controller.image();
    let mut metadata = source.fetch_mirrored_metadata(&image).await?;
    retain_switched_topics(&image, switch.name, &switch.chosen, &mut metadata);
    let ends = source.fetch_end_offsets(&metadata).await;
    Ok((metadata, ends))
}

/// Names the topics of the source that have no copy yet, or one with fewer partitions.
pub(super) fn report_missing_topics(
    image: &ClusterImage,
    mirror: &str,
    metadata: &SourceMetadata,
    findings: &mut MirrorFindings,
) {
    for source_topic in &metadata.topics {
        let local = find_mirrored_topic(image, mirror, &source_topic.name);
        if local.is_none_or(|(topic, _)| topic.partitions.len() < source_topic.partitions.len()) {
            let message = "the topic, or some of its partitions, are not copied yet";
            findings.add(Delay, "topic-not-copied", message, &source_topic.name);
        }
    }
}

fn partition_counts(metadata: &SourceMetadata) -> Vec<(TopicId, usize)> {
    metadata
        .topics
        .iter()
        .map(|topic| (topic.topic_id, topic.partitions.len()))
        .collect()
}

pub(super) fn check_caught_up(
    reports: &MirrorReports,
    (topic, record): &MirroredTopic,
    ends: [&SourceEndOffsets; 2],
    findings: &mut MirrorFindings,
) {
    match record.state {
        MirrorState::Copying => {}
        MirrorState::Held => {
            return findings.add(Blocker, "topic-held", TOPIC_HELD_MESSAGE, &topic.name);
        }
        MirrorState::Stopping | MirrorState::Stopped => return,
    }
    for partition in &topic.partitions {
        let name = partition_name(topic, partition);
        if let Some(failed) =
            reports.partition_report_in_phase(record, partition, MirrorPhase::Failed)
        {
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
        let cause = reports
            .partition_report(partition)
            .map_or("", |report| &report.reason);
        let (severity, kind, message) = match (
            first.zip(last),
            reports
                .partition_report_in_phase(record, partition, MirrorPhase::Copying)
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
                "the source still takes records: stop its producers, or fail that topic over",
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

async fn finish_promotion(
    switch: &SwitchOperation<'_>,
    mut findings: MirrorFindings,
) -> dto::MirrorSwitch {
    let mut topics = match switch.dry_run {
        true => switch.describe_topics(&switch.fetch_reports().await),
        false => switch.wait_until_complete().await,
    };
    report_late_records(switch, &mut topics, &mut findings).await;
    switch.report_paused_deletions(&mut findings);
    match switch.dry_run {
        true => dry_run_response(&findings, topics),
        false => switch_response(findings, topics),
    }
}
