//! Pauses the deletions of copies that go on while the leading controller cannot read their source, as with wrong
//! credentials on the controllers alone. The source may change its policy unseen then.
//!
//! Invariant: a source that is merely gone pauses nothing. Its copies have the configs that belong to their records.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_proto::v1::MirrorPhase;
use chronik_types::id::TopicId;
use tokio::time::Instant;

use crate::controller::MirrorController;
use crate::findings::{Findings, SOURCE_UNREADABLE, Severity};
use crate::survey::MirrorReports;
use crate::{members, topics};

/// A source that shuts down refuses new connections, and may still answer fetches after the first failed read.
const FAILURES_MIN: usize = 2;

/// The syncs in a row that could not read the source.
#[derive(Default)]
pub struct FailedReads {
    count: usize,
    /// When `count` reached `FAILURES_MIN`.
    since: Option<Instant>,
}

impl FailedReads {
    /// The copies that the source has answered since it is unreadable. Call it before a sync, because a source that
    /// returns just after a failed one answers them too.
    pub async fn still_copied(
        &self,
        controller: &MirrorController,
        mirror: &str,
    ) -> BTreeSet<TopicId> {
        let Some(since) = self.since else {
            return BTreeSet::new();
        };
        let elapsed = since.elapsed();
        let survey = MirrorReports::take(controller, controller.image()).await;
        answered_within(&survey, mirror, elapsed)
    }

    /// Takes the `findings` of that sync.
    pub async fn note(
        &mut self,
        controller: &MirrorController,
        mirror: &str,
        still_copied: &BTreeSet<TopicId>,
        findings: &mut Findings,
    ) {
        if !findings.has_kind(SOURCE_UNREADABLE) {
            *self = Self::default();
            return;
        }
        if !still_copied.is_empty() {
            let (severity, message) =
                match topics::pause_deletions(controller, mirror, still_copied).await {
                    Ok(()) => (Severity::Blocker, "are paused".to_owned()),
                    Err(status) => (
                        Severity::Delay,
                        format!("cannot be paused yet: {}", status.message()),
                    ),
                };
            let message = format!(
                "the brokers have copied records without their configs; retention and compaction {message}"
            );
            findings.add(severity, "configs-unreadable", message, "");
        }
        self.count += 1;
        if self.count == FAILURES_MIN {
            self.since = Some(Instant::now());
        }
    }
}

fn answered_within(survey: &MirrorReports, mirror: &str, time: Duration) -> BTreeSet<TopicId> {
    let mut copies = members(&survey.image, mirror);
    copies.retain(|(topic, record)| {
        let partitions = topic.partitions.iter();
        partitions
            .filter_map(|one| {
                survey
                    .in_phase(record, one, MirrorPhase::Copying)?
                    .contact_age_ms
            })
            .any(|age_ms| Duration::from_millis(age_ms) < time)
    });
    copies.iter().map(|(topic, _)| topic.topic_id).collect()
}
