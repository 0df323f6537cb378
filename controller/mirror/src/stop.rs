//! Ends the copying of topics: a failover, and the last step of a promotion.
//!
//! Invariant: one command decides, and needs neither the source nor a broker. From then on the leaders of the
//! partitions and any leading controller complete the switch, also without the request.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use chronik_controller_core::controller::ControllerRole;
use chronik_controller_metadata::command::mirror::{MirrorAction, MirrorTopicTransition};
use chronik_kafka_client::SourceMetadata;
use chronik_proto::v1::MirrorPhase;
use chronik_rest::preview::fingerprint;
use chronik_rest_types as dto;
use chronik_types::backoff::Backoff;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::mirror::{MirrorDefinition, MirrorState};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use uuid::Uuid;

use crate::configs::deletes_nothing;
use crate::controller::MirrorController;
use crate::findings::MirrorSeverity::{Info, Warning};
use crate::findings::{MirrorFindings, blocker_lines};
use crate::patterns::{self, NamePatterns};
use crate::propose::propose;
use crate::reports::MirrorReports;
use crate::{MirroredTopic, find_mirror, find_mirrored_topic, mirrored_topics};

pub const TOPIC_HELD_MESSAGE: &str = "the topic is read-only for a reversal: repeat `chronik mirror reverse` or `failback`, or undo \
                        it with `chronik mirror failover` in this cluster";
const DELETIONS_PAUSED_MESSAGE: &str = "the topic deletes and compacts nothing, as when a mirror cannot take its source's configs: check \
                      cleanup.policy, the retention and the compaction lags after the switch";
pub const GROUP_AHEAD: &str = "group-ahead";
pub const POLL_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
const TIMEOUT_MS: u64 = 30_000;
const TIMEOUT_MS_MAX: u64 = 600_000;
/// A command is planned again if another one came first.
const ATTEMPTS_MAX: usize = 5;

/// A valid request for a promotion or a failover.
pub struct SwitchOperation<'a> {
    pub controller: &'a MirrorController,
    pub name: &'a str,
    pub chosen: NamePatterns,
    pub copied_back: HashSet<String>,
    pub dry_run: bool,
    pub timeout: Duration,
}

pub fn switch_timeout(timeout_ms: Option<u64>) -> Result<Duration, Status> {
    match timeout_ms.unwrap_or(TIMEOUT_MS) {
        ms @ ..=TIMEOUT_MS_MAX => Ok(Duration::from_millis(ms)),
        _ => Err(Status::invalid_argument(format!(
            "timeout_ms is at most {TIMEOUT_MS_MAX}"
        ))),
    }
}

pub fn dry_run_response(
    findings: &MirrorFindings,
    topics: Vec<dto::MirrorTopic>,
) -> dto::MirrorSwitch {
    let outcome = if findings.blocks_switch() {
        "blocked"
    } else {
        "ready"
    };
    dto::MirrorSwitch {
        outcome: outcome.to_owned(),
        findings: findings.to_list(),
        plan_id: Some(plan_id(
            topics.iter().map(|one| (&*one.name, one.source_topic_id)),
        )),
        topics,
    }
}

/// The fingerprint of the names and source ids of the topics, in any order.
fn plan_id<'a>(topics: impl Iterator<Item = (&'a str, Uuid)>) -> String {
    fingerprint(BTreeSet::from_iter(topics))
}

impl<'a> SwitchOperation<'a> {
    pub fn new(
        controller: &'a MirrorController,
        name: &'a str,
        request: dto::NewMirrorSwitch,
    ) -> Result<Self, Status> {
        let image = controller.image();
        find_mirror(&image, name)?;
        if let Some(list) = &request.topics {
            patterns::check_topic_patterns("topics", list)?;
            if list.is_empty() {
                return Err(Status::invalid_argument(
                    "topics is empty: leave it out to switch all topics",
                ));
            }
            let members = mirrored_topics(&image, name);
            let is_unused = |pattern: &&String| {
                find_mirrored_topic(&image, name, pattern).is_none()
                    && !members
                        .iter()
                        .any(|(topic, _)| patterns::matches(pattern, &topic.name))
            };
            if let Some(pattern) = list.iter().find(is_unused) {
                return Err(Status::not_found(format!(
                    "no topic of mirror '{name}' matches '{pattern}'"
                )));
            }
        }
        let switch = Self {
            controller,
            name,
            chosen: NamePatterns::new(&request.topics.unwrap_or_else(patterns::match_all_patterns)),
            copied_back: request.copied_back.into_iter().collect(),
            dry_run: request.dry_run,
            timeout: switch_timeout(request.timeout_ms)?,
        };
        if let Some(planned) = request.plan_id {
            let chosen = switch.chosen_topics(&image);
            let ids =
                (chosen.iter()).map(|(topic, record)| (&*topic.name, record.source_topic_id.0));
            if plan_id(ids) != planned {
                return Err(Status::failed_precondition(
                    "nothing was switched, because the mirror's topics have changed since the preview: preview again",
                ));
            }
        }
        Ok(switch)
    }

    pub fn chosen_topics<'i>(&self, image: &'i ClusterImage) -> Vec<MirroredTopic<'i>> {
        let mut members = mirrored_topics(image, self.name);
        members.retain(|(topic, _)| self.chosen.matches(&topic.name));
        members
    }

    pub async fn fetch_reports(&self) -> MirrorReports {
        MirrorReports::fetch(self.controller, self.controller.image()).await
    }

    pub fn describe_topics(&self, reports: &MirrorReports) -> Vec<dto::MirrorTopic> {
        reports.describe_topics(&self.chosen_topics(&reports.image))
    }

    pub async fn fail_over(&self) -> Result<dto::MirrorSwitch, Status> {
        let before = self.describe_topics(&self.fetch_reports().await);
        let mut findings = MirrorFindings::default();
        self.report_unsynced_changes(&before, &mut findings);
        if self.dry_run {
            self.report_paused_deletions(&mut findings);
            report_record_losses(&before, &mut findings);
            return Ok(dry_run_response(&findings, before));
        }
        let lock = self.controller.lock_changes().await;
        for attempt in 1.. {
            match self.propose_stop(&self.controller.image()).await {
                Err(status) if status.code() == Code::Aborted && attempt < ATTEMPTS_MAX => {}
                Err(status) => return Err(status),
                Ok(()) => break,
            }
        }
        drop(lock);
        let mut topics = self.wait_until_complete().await;
        self.report_paused_deletions(&mut findings);
        carry_over_last_contact(&before, &mut topics);
        let held: HashSet<_> = before
            .iter()
            .filter(|one| one.state == MirrorState::Held.name())
            .map(|one| &one.name)
            .collect();
        report_record_losses(
            topics.iter().filter(|topic| !held.contains(&topic.name)),
            &mut findings,
        );
        Ok(switch_response(findings, topics))
    }

    /// Fails with ABORTED if the topics are no longer as in `image`.
    pub async fn propose_stop(&self, image: &ClusterImage) -> Result<(), Status> {
        let mut chosen = self.chosen_topics(image);
        chosen.retain(|(_, record)| record.state < MirrorState::Stopping);
        propose(
            self.controller,
            image,
            self.name,
            stop_action(image, &find_mirror(image, self.name)?, &chosen),
        )
        .await
    }

    /// Waits until all chosen topics take writes, or the time is up.
    pub async fn wait_until_complete(&self) -> Vec<dto::MirrorTopic> {
        let (deadline, mut poll) = (Instant::now() + self.timeout, POLL_BACKOFF);
        loop {
            let mut reports = self.fetch_reports().await;
            if let Some(mirror) = reports.image.mirror(self.name) {
                // The switch is decided, so a failure here only leaves it pending.
                let _ = complete_stopped_topics(self.controller, &reports, &mirror).await;
            }
            reports.image = self.controller.image();
            let is_done = self
                .chosen_topics(&reports.image)
                .iter()
                .all(|(_, record)| record.state != MirrorState::Stopping);
            if is_done || Instant::now() >= deadline || !self.is_controller_leader() {
                return self.describe_topics(&reports);
            }
            sleep(poll.next_delay()).await;
        }
    }

    pub fn is_controller_leader(&self) -> bool {
        *self.controller.role().borrow() == ControllerRole::Leader
    }

    /// No sync ends a pause after the switch, so the operator has to.
    pub fn report_paused_deletions(&self, findings: &mut MirrorFindings) {
        let image = self.controller.image();
        for (topic, _) in self.chosen_topics(&image) {
            if deletes_nothing(&image.configs_with_defaults(topic, None)) {
                findings.add(
                    Warning,
                    "deletions-paused",
                    DELETIONS_PAUSED_MESSAGE,
                    &topic.name,
                );
            }
        }
    }

    fn report_unsynced_changes(&self, topics: &[dto::MirrorTopic], findings: &mut MirrorFindings) {
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        if let Some(seconds) = partitions
            .filter_map(|one| one.contact_seconds)
            .reduce(f64::max)
        {
            let message = format!(
                "what the source took after the last contact, up to {seconds:.0} s ago, is missing"
            );
            findings.add(Warning, "last-contact", message, "");
        }
        let Some(last) = self.controller.syncs().all().remove(self.name) else {
            return;
        };
        let when = last
            .synced_ms
            .map_or("at an unknown time".to_owned(), |ms| {
                format!("{} s ago", (now_ms() - ms) / 1000)
            });
        let message = format!(
            "topics, configs and group offsets were last copied in full {when}: later changes of a retention are \
             missing, and groups may read records again"
        );
        findings.add(Warning, "last-sync", message, "");
        add_sync_findings(&last.findings, findings);
    }
}

/// What the findings of the last sync mean for a failover.
pub(super) fn add_sync_findings(of_sync: &[dto::MirrorFinding], findings: &mut MirrorFindings) {
    for one in of_sync {
        if one.kind == GROUP_AHEAD {
            let message = "the group is further here than at the source, so it may skip records: rewind it here";
            // Only the first groups are named, but all are counted.
            for at in 0..one.count {
                let group = one.subjects.get(at).map_or("", String::as_str);
                findings.add(Warning, GROUP_AHEAD, message, group);
            }
        } else {
            for line in blocker_lines(std::slice::from_ref(one)) {
                findings.add(Warning, "not-synced", line, "");
            }
        }
    }
}

/// Whether the mirror has stopped once these topics are switched.
pub(super) fn is_final_switch(image: &ClusterImage, mirror: &str, chosen: &NamePatterns) -> bool {
    mirrored_topics(image, mirror)
        .iter()
        .all(|(topic, record)| record.state >= MirrorState::Stopping || chosen.matches(&topic.name))
}

/// A mirror stops with its last topic, and copies no new one after that. So that switch is also responsible for all
/// topics without a copy, be they new or blocked.
pub(super) fn retain_switched_topics(
    image: &ClusterImage,
    mirror: &str,
    chosen: &NamePatterns,
    metadata: &mut SourceMetadata,
) {
    let is_last = is_final_switch(image, mirror, chosen);
    metadata.topics.retain(|topic| {
        chosen.matches(&topic.name)
            || (is_last && find_mirrored_topic(image, mirror, &topic.name).is_none())
    });
}

/// The mirror stops with its last topic.
pub(super) fn stop_action(
    image: &ClusterImage,
    mirror: &MirrorDefinition,
    chosen: &[MirroredTopic],
) -> MirrorAction {
    let running = image
        .mirror_topics()
        .filter(|(_, one)| one.mirror == mirror.name && one.state < MirrorState::Stopping);
    let mirror = MirrorDefinition {
        is_stopped: running.count() == chosen.len(),
        ..mirror.clone()
    };
    MirrorAction::store(
        &mirror,
        chosen
            .iter()
            .map(|member| MirrorTopicTransition::with_target_state(MirrorState::Stopping, member))
            .collect(),
    )
}

pub fn switch_response(
    mut findings: MirrorFindings,
    topics: Vec<dto::MirrorTopic>,
) -> dto::MirrorSwitch {
    let message = "restart the clients that move here: they hold producer ids and leader epochs of the source";
    findings.add(Info, "restart-clients", message, "");
    let is_done = topics
        .iter()
        .all(|topic| topic.state != MirrorState::Stopping.name());
    dto::MirrorSwitch {
        outcome: if is_done { "done" } else { "pending" }.to_owned(),
        findings: findings.to_list(),
        topics,
        plan_id: None,
    }
}

/// Records which topics take writes in all their partitions.
pub async fn complete_stopped_topics(
    controller: &MirrorController,
    reports: &MirrorReports,
    mirror: &MirrorDefinition,
) -> Result<(), Status> {
    let mut ended = mirrored_topics(&reports.image, &mirror.name);
    ended.retain(|one| {
        one.1.state == MirrorState::Stopping
            && reports.count_in_phase(one, MirrorPhase::Stopped) == one.0.partitions.len()
    });
    if ended.is_empty() {
        return Ok(());
    }
    let steps = ended
        .iter()
        .map(|member| MirrorTopicTransition::with_target_state(MirrorState::Stopped, member))
        .collect();
    propose(
        controller,
        &reports.image,
        &mirror.name,
        MirrorAction::store(mirror, steps),
    )
    .await
}

/// Controllers that were restored from a backup may have forgotten a switch, which the logs still have. Fails until it
/// is safe to take anything from the source.
pub async fn catch_up_after_restore(
    controller: &MirrorController,
    name: &str,
) -> Result<(), Status> {
    let image = controller.image();
    if image.restores.is_empty() {
        return Ok(());
    }
    let mut older = mirrored_topics(&image, name);
    older.retain(|(_, record)| {
        record.state < MirrorState::Stopping && record.epoch < image.last_restore_revision()
    });
    if older.is_empty() {
        return Ok(());
    }
    let reports = MirrorReports::fetch(controller, image.clone()).await;
    if older
        .iter()
        .flat_map(|(topic, _)| &topic.partitions)
        .all(|partition| reports.partition_report(partition).is_none())
    {
        return Err(Status::unavailable(
            "no leader of the mirror's partitions answers",
        ));
    }
    older.retain(|one| {
        reports.count_in_phase(one, MirrorPhase::Stopping)
            + reports.count_in_phase(one, MirrorPhase::Stopped)
            > 0
    });
    if older.is_empty() {
        return Ok(());
    }
    propose(
        controller,
        &image,
        name,
        stop_action(&image, &find_mirror(&image, name)?, &older),
    )
    .await?;
    Err(Status::aborted(
        "topics were switched after the controllers' backup was made",
    ))
}

/// A stopped partition no longer measures its lag. Both lists are sorted by name.
fn carry_over_last_contact(before: &[dto::MirrorTopic], after: &mut [dto::MirrorTopic]) {
    for topic in after {
        let Ok(at) = before.binary_search_by(|one| one.name.cmp(&topic.name)) else {
            continue;
        };
        for (now, then) in topic.partitions.iter_mut().zip(&before[at].partitions) {
            (now.lag_seconds, now.contact_seconds) = (then.lag_seconds, then.contact_seconds);
            now.source_end_offset = now.source_end_offset.max(then.source_end_offset);
            now.lag_offsets = now
                .source_end_offset
                .zip(now.end_offset)
                .map(|(source_end, end)| source_end.saturating_sub(end).max(0));
            now.reason = now.reason.take().or_else(|| then.reason.clone());
        }
    }
}

fn report_record_losses<'a>(
    topics: impl IntoIterator<Item = &'a dto::MirrorTopic>,
    findings: &mut MirrorFindings,
) {
    for topic in topics
        .into_iter()
        .filter(|topic| topic.state != MirrorState::Held.name())
    {
        for one in &topic.partitions {
            let name = format!("{}-{}", topic.name, one.partition);
            match one.lag_offsets {
                Some(0) => {}
                Some(_) => findings.add(
                    Warning,
                    "records-missing",
                    "the source had records that are not copied",
                    &name,
                ),
                None => findings.add(
                    Warning,
                    "lag-unknown",
                    "it is unknown how many records are not copied",
                    &name,
                ),
            }
            if one.open_transaction_count > 0 {
                let message = "open transactions are aborted, although other partitions may have them as committed";
                findings.add(Warning, "transaction-aborted", message, &name);
            }
        }
    }
}
