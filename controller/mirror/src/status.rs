//! Describes mirrors for operators, on any controller.
//!
//! Invariant: it does not contact a source. The brokers and the leading controller report what they found last.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_rest_types as dto;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::mirror::{Mirror, MirrorState};
use tokio::time::timeout;

use crate::ask::{Ask, ask};
use crate::controller::MirrorController;
use crate::findings::blockers;
use crate::members;
use crate::stop::GROUP_AHEAD;
use crate::survey::{FAILED, MirrorReports, progress};
use crate::syncs::LastSync;

/// A broker or controller that takes longer is a problem of its own.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A partition has stalled once its attempts to copy have failed for so long.
const STALLED_MS: u64 = 30_000;
/// A partition causes a warning once it is this far behind, or if that is unknown and it has a problem.
const BEHIND_SECONDS: f64 = 30.0;

/// The mirrors' part of the cluster's health.
#[derive(Debug, Default)]
pub struct Health {
    /// Partitions that have failed, or whose attempts keep failing, with the reasons.
    pub stalled: Vec<String>,
    /// Those of them that have failed.
    pub failed: Vec<String>,
    /// Mirrors and partitions, with the causes.
    pub incomplete: Vec<String>,
}

pub async fn describe(
    controller: &MirrorController,
    image: Arc<ClusterImage>,
    mirrors: Vec<Mirror>,
) -> Vec<dto::Mirror> {
    if mirrors.is_empty() {
        return Vec::new();
    }
    let (survey, mut syncs) =
        tokio::join!(MirrorReports::take(controller, image), syncs(controller));
    let described = mirrors.into_iter().map(|mirror| {
        let topics = survey.topics(&members(&survey.image, &mirror.name));
        let last = syncs.remove(&mirror.name).unwrap_or_default();
        dto::Mirror {
            name: mirror.name,
            state: if mirror.is_stopped {
                "stopped"
            } else {
                "active"
            }
            .to_owned(),
            source: mirror.source,
            source_cluster_id: mirror.source_cluster_id,
            credentials: mirror.credentials,
            topics: mirror.topics,
            exclude_topics: mirror.exclude_topics,
            groups: mirror.groups,
            exclude_groups: mirror.exclude_groups,
            acls: mirror.copies_acls,
            bytes_per_second: mirror.bytes_per_second,
            replication_factor: mirror.replication_factor,
            topic_configs: mirror.topic_configs,
            topic_count: topics.len(),
            progress: progress(topics.iter().flat_map(|topic| &topic.partitions)),
            synced_ms: last.synced_ms,
            findings: last.findings,
        }
    });
    described.collect()
}

pub async fn health(controller: &MirrorController) -> Health {
    let (image, mut health) = (controller.image(), Health::default());
    let active = Vec::from_iter(image.mirrors().filter(|mirror| !mirror.is_stopped));
    if active.is_empty() {
        return health;
    }
    let (survey, syncs) = tokio::join!(
        timeout(
            ANSWER_TIMEOUT,
            MirrorReports::take(controller, image.clone())
        ),
        syncs(controller)
    );
    let survey = survey.unwrap_or_else(|_| {
        let line = "a broker has not answered in time, so the state of the copies is unknown";
        health.incomplete.push(line.to_owned());
        MirrorReports::new(image, Vec::new())
    });
    for (name, last) in syncs {
        let lines = blockers(&last.findings).into_iter();
        health
            .incomplete
            .extend(lines.map(|line| format!("{name}: {line}")));
        for ahead in last.findings.iter().filter(|one| one.kind == GROUP_AHEAD) {
            let groups = ahead.subjects.join(", ");
            let line = format!("{name}: groups would skip records after a switch ({groups})");
            health.incomplete.push(line);
        }
    }
    let members = active
        .iter()
        .flat_map(|mirror| members(&survey.image, &mirror.name));
    let members = Vec::from_iter(members);
    for ((known, _), topic) in members.iter().zip(survey.topics(&members)) {
        if topic.state == MirrorState::Held.name() {
            health
                .incomplete
                .push(format!("{}: read-only for a reversal", topic.name));
        }
        let is_copying = topic.state == MirrorState::Copying.name();
        for (partition, one) in known.partitions.iter().zip(topic.partitions) {
            let report = survey.report(partition);
            let keeps_failing = report.is_some_and(|report| report.failing_ms > STALLED_MS);
            let is_stalled = one.state == FAILED || is_copying && keeps_failing;
            let lag = one.lag_seconds.map(|lag| format!("{lag:.0} s behind"));
            let line = one
                .reason
                .or(lag)
                .map(|reason| format!("{}-{}: {reason}", topic.name, one.partition));
            if is_stalled {
                health.stalled.extend(line.clone());
            }
            if one.state == FAILED {
                health.failed.extend(line);
            } else if is_copying && one.lag_seconds.is_none_or(|lag| lag > BEHIND_SECONDS) {
                health.incomplete.extend(line);
            }
        }
    }
    health
}

/// Empty if no leader answers.
async fn syncs(controller: &MirrorController) -> BTreeMap<String, LastSync> {
    let response = timeout(ANSWER_TIMEOUT, ask(controller, &Ask::Syncs))
        .await
        .ok()
        .and_then(Result::ok);
    response
        .and_then(|response| serde_json::from_str(&response.get_ref().answer).ok())
        .unwrap_or_default()
}
