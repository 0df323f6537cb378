//! The leader's loop for each mirror, and what it found last.
//!
//! Invariant: any leader can repeat a sync. No topic is created before its ACLs. A source that hangs delays neither
//! other mirrors nor a switch. A stopped mirror does not contact its source.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller_core::controller::work_pools;
use chronik_kafka_client::SourceMetadata;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::mirror::{MirrorDefinition, MirrorState};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Code, Status};

use crate::controller::MirrorController;
use crate::failed_reads::FailedSyncStreak;
use crate::findings::{MirrorFindings, MirrorSeverity, SOURCE_UNREADABLE, blocker_lines};
use crate::groups::OffsetCopyPurpose;
use crate::reports::MirrorReports;
use crate::source::SourceCluster;
use crate::syncs::MirrorSyncStates;
use crate::{acls, groups, mirrored_topics, stop, topics};

/// Far below the time for which offsets are kept, so that some refreshes may fail.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
const COMPLETION_INTERVAL: Duration = Duration::from_secs(1);

/// Removes a mirror from the `MirrorSyncStates` when its loop ends, or is dropped with the leadership.
struct SyncEntryGuard<'a>(&'a MirrorSyncStates, &'a str);

impl Drop for SyncEntryGuard<'_> {
    fn drop(&mut self) {
        self.0.remove(self.1);
    }
}

/// The leader's work. Never returns.
pub async fn run(controller: &MirrorController) {
    let own = controller.clone();
    work_pools::run(
        controller,
        work_pools::WorkKind::Maintenance,
        |_| async move { tokio::join!(sync_all(&own), complete_pending_switches(&own)) },
    )
    .await;
}

async fn sync_all(controller: &MirrorController) {
    let (mut loops, mut running) = (FuturesUnordered::new(), Vec::new());
    loop {
        let image = controller.image();
        for mirror in image.mirrors() {
            if !mirror.is_stopped && !running.contains(&mirror.name) {
                running.push(mirror.name.clone());
                loops.push(sync_while_active(controller, mirror.name));
            }
        }
        tokio::select! {
            Some(ended) = loops.next() => running.retain(|name| *name != ended),
            () = wait_for_mirror_change(controller, image) => {}
        }
    }
}

async fn wait_for_mirror_change(controller: &MirrorController, known: Arc<ClusterImage>) {
    let (mut images, mirrors) = (controller.feed().subscribe(), known.facts.mirrors.clone());
    drop(known);
    // The controller has the sender.
    drop(
        images
            .wait_for(|image| image.facts.mirrors != mirrors)
            .await,
    );
}

/// Returns the name once the mirror is stopped or deleted.
async fn sync_while_active(controller: &MirrorController, name: String) -> String {
    let entry = SyncEntryGuard(controller.syncs(), &name);
    entry.0.update(&name, |last| last.since_ms = now_ms());
    loop {
        let image = controller.image();
        let Some(mirror) = image.mirror(&name).filter(|mirror| !mirror.is_stopped) else {
            return name.clone();
        };
        tokio::select! {
            biased;
            () = wait_for_mirror_change(controller, image) => {}
            () = keep_in_sync(controller, &mirror) => {}
        }
    }
}

async fn keep_in_sync(controller: &MirrorController, mirror: &MirrorDefinition) {
    let interval = Duration::from_millis(controller.config().mirror_sync_interval_ms);
    let (source, mut refresh_at) = (
        SourceCluster::for_accepted_source(controller, mirror.clone()),
        Instant::now(),
    );
    let mut failed_reads = FailedSyncStreak::default();
    loop {
        let still_copied = failed_reads
            .fetch_still_copying_topics(controller, &mirror.name)
            .await;
        let (begun, begun_ms, revision) = (Instant::now(), now_ms(), controller.image().revision);
        let mut purpose = OffsetCopyPurpose::Sync;
        if begun >= refresh_at {
            (purpose, refresh_at) = (OffsetCopyPurpose::Refresh, begun + REFRESH_INTERVAL);
        }
        let synced = match &source {
            Ok(source) => sync_once(controller, source, purpose).await,
            Err(status) => Err(status.clone()),
        };
        let mut findings = synced.unwrap_or_else(|status| failure_findings(&status));
        failed_reads
            .record_sync(controller, &mirror.name, &still_copied, &mut findings)
            .await;
        controller.syncs().update(&mirror.name, |last| {
            let was_blocked = !blocker_lines(&last.findings).is_empty();
            (last.revision, last.findings) = (revision, findings.to_list());
            if let Ok(source) = &source {
                last.learned = source.client.learned_brokers();
            }
            if !findings.blocks_switch() {
                last.synced_ms = Some(begun_ms);
            } else if !was_blocked {
                let causes = blocker_lines(&last.findings);
                tracing::warn!(
                    mirror = mirror.name,
                    ?causes,
                    "a mirror's sync is incomplete"
                );
            }
        });
        // A large sync leaves the controller and the source a pause, too.
        sleep_until((begun + interval).max(Instant::now() + interval / 2)).await;
    }
}

async fn sync_once(
    controller: &MirrorController,
    source: &SourceCluster,
    purpose: OffsetCopyPurpose,
) -> Result<MirrorFindings, Status> {
    let name = &source.mirror.name;
    stop::catch_up_after_restore(controller, name).await?;
    let metadata = source.fetch_mirrored_metadata(&controller.image()).await?;
    let mut findings = copy_acls_and_topics(controller, source, &metadata, false)
        .await
        .map_or_else(|status| failure_findings(&status), |(findings, _)| findings);
    let reports = MirrorReports::fetch(controller, controller.image()).await;
    groups::copy_group_offsets(
        controller,
        source,
        &metadata,
        &reports,
        purpose,
        &mut findings,
    )
    .await;
    let members = mirrored_topics(&reports.image, name);
    for (topic, _) in members
        .iter()
        .filter(|(_, record)| record.state == MirrorState::Held)
    {
        findings.add(
            MirrorSeverity::Warning,
            "topic-held",
            stop::TOPIC_HELD_MESSAGE,
            &topic.name,
        );
    }
    topics::report_unmatched_patterns(&reports.image, &source.mirror, &metadata, &mut findings);
    Ok(findings)
}

/// Copies the ACLs, and then the topics: an ALLOW for a prefix must not meet a new topic before its DENY does.
/// Returns the same as `topics::follow`.
pub(super) async fn copy_acls_and_topics(
    controller: &MirrorController,
    source: &SourceCluster,
    metadata: &SourceMetadata,
    dry_run: bool,
) -> Result<(MirrorFindings, Arc<ClusterImage>), Status> {
    let rights = acls::copy_acls(controller, source, dry_run).await;
    let without_new = rights.is_err().then(|| {
        let (image, mut known) = (controller.image(), metadata.clone());
        known
            .topics
            .retain(|topic| image.topic_by_name(&topic.name).is_some());
        known
    });
    let metadata = without_new.as_ref().unwrap_or(metadata);
    let (mut findings, image) = topics::sync_topics(controller, source, metadata, dry_run).await?;
    acls::add_acl_findings(&rights, &mut findings);
    Ok((findings, image))
}

/// The finding for an attempt that did not get to its end.
pub(super) fn failure_findings(status: &Status) -> MirrorFindings {
    let mut findings = MirrorFindings::default();
    if matches!(
        status.code(),
        Code::FailedPrecondition | Code::InvalidArgument
    ) {
        findings.add(
            MirrorSeverity::Blocker,
            SOURCE_UNREADABLE,
            status.message(),
            "",
        );
    } else {
        findings.add(
            MirrorSeverity::Delay,
            "sync-interrupted",
            status.message(),
            "",
        );
    }
    findings
}

/// Completes the switches whose request has ended, or was made to an earlier leader.
async fn complete_pending_switches(controller: &MirrorController) {
    let mut images = controller.feed().subscribe();
    loop {
        let image = controller.image();
        if image
            .mirror_topics()
            .any(|(_, record)| record.state == MirrorState::Stopping)
        {
            let (mirrors, reports) = (
                Vec::from_iter(image.mirrors()),
                MirrorReports::fetch(controller, image.clone()).await,
            );
            // What fails is tried again in the next iteration.
            join_all(Vec::from_iter(mirrors.iter().map(|mirror| {
                stop::complete_stopped_topics(controller, &reports, mirror)
            })))
            .await;
        } else {
            let known = image.facts.mirror_topics.clone();
            drop(image);
            drop(
                images
                    .wait_for(|image| image.facts.mirror_topics != known)
                    .await,
            );
        }
        sleep(COMPLETION_INTERVAL).await;
    }
}
