//! Copies the offsets of groups.
//!
//! Invariant: a copied offset is never past the copied records, and never lowers one that the group has here. An
//! offset that was set here is replaced only when the leader has seen the source's change. Copied offsets have a mark,
//! so a new leader goes on with them.

use std::collections::{HashMap, HashSet};

use chronik_controller_core::admin::ensure_offsets_topic;
use chronik_controller_core::group_coordinator::{
    CommitMode, CommittedOffset, commit_offsets, fetch_offsets,
};
use chronik_kafka_client::{
    Error, SourceErrorCode, SourceGroup, SourceGroupOffset, SourceMetadata,
};
use chronik_proto::v1::{GroupError, MirrorPhase};
use chronik_types::id::TopicId;
use chronik_types::mirror::MirrorState;
use futures::{StreamExt, stream};

use crate::controller::MirrorController;
use crate::find_mirrored_topic;
use crate::findings::MirrorFindings;
use crate::findings::MirrorSeverity::{self, Blocker, Delay, Warning};
use crate::reports::MirrorReports;
use crate::source::{PARALLEL_MAX, SourceCluster};
use crate::syncs::{SeenOffset, SeenOffsets};

/// The local id and the high watermark of each partition that is being copied.
type CopiedHighWatermarks<'a> = HashMap<(&'a str, i32), (TopicId, i64)>;
/// The severity, kind and message of a finding.
type GroupFinding = (MirrorSeverity, &'static str, String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetCopyPurpose {
    Sync,
    /// Also commits unchanged offsets, which would expire otherwise.
    Refresh,
    Promotion,
    DryRun,
}

struct GroupOffsetCopier<'a> {
    controller: &'a MirrorController,
    source: &'a SourceCluster,
    limits: CopiedHighWatermarks<'a>,
    purpose: OffsetCopyPurpose,
}

#[derive(Debug, Default, PartialEq)]
struct OffsetCopyPlan<'a> {
    commits: Vec<(&'a str, CommittedOffset)>,
    /// The group is further here than at the source.
    is_ahead: bool,
    /// Without the commits, the group would start some partition by `auto.offset.reset`.
    lacks_offset: bool,
    /// An offset that was set here is below the source's, and stays.
    is_behind: bool,
    /// An offset that was set here gives way to a new one of the source.
    replaces_local_offset: bool,
    /// The offsets that were seen before the commits.
    seen: SeenOffsets,
}

impl OffsetCopyPlan<'_> {
    fn record_seen(&self, is_committed: bool, memory: &mut SeenOffsets) {
        memory.extend(&self.seen);
        for (_, one) in self.commits.iter().filter(|_| is_committed) {
            if let Some(seen) = memory.get_mut(&(one.topic_id, one.partition)) {
                seen.copied = Some(one.offset);
            }
        }
    }
}

impl OffsetCopyPurpose {
    fn is_for_switch(self) -> bool {
        matches!(self, Self::Promotion | Self::DryRun)
    }
}

pub async fn copy_group_offsets(
    controller: &MirrorController,
    source: &SourceCluster,
    metadata: &SourceMetadata,
    reports: &MirrorReports,
    purpose: OffsetCopyPurpose,
    findings: &mut MirrorFindings,
) {
    let copier = GroupOffsetCopier {
        controller,
        source,
        limits: copied_high_watermarks(&source.mirror.name, metadata, reports),
        purpose,
    };
    if copier.limits.is_empty() {
        return;
    }
    let hidden_severity = if purpose.is_for_switch() {
        Blocker
    } else {
        Warning
    };
    let groups = source
        .list_groups(metadata, hidden_severity, findings)
        .await;
    if purpose == OffsetCopyPurpose::Refresh {
        let memory = controller.syncs().seen_offsets();
        memory.retain_groups(&source.mirror.name, &groups);
    }
    if purpose.is_for_switch() && source.lacks_coordinator().await {
        let message = "some groups have no coordinator at the source";
        findings.add(Delay, "groups-unreadable", message, "");
    }
    let calls = Vec::from_iter(groups.iter().map(|group| copier.copy_group(group)));
    let results: Vec<_> = stream::iter(calls).buffered(PARALLEL_MAX).collect().await;
    for (group, result) in groups.iter().zip(results) {
        if let Err((severity, kind, message)) = result {
            findings.add(severity, kind, message, &group.id);
        }
    }
}

/// Leaves out failed partitions and re-created topics, where the source's offsets may mean other records.
fn copied_high_watermarks<'a>(
    mirror: &str,
    metadata: &SourceMetadata,
    reports: &'a MirrorReports,
) -> CopiedHighWatermarks<'a> {
    let mut limits = CopiedHighWatermarks::new();
    for at_source in &metadata.topics {
        let found = find_mirrored_topic(&reports.image, mirror, &at_source.name);
        let Some((topic, record)) =
            found.filter(|(_, record)| record.source_topic_id == at_source.topic_id)
        else {
            continue;
        };
        for partition in &topic.partitions {
            if let Some(report) =
                reports.partition_report_in_phase(&record, partition, MirrorPhase::Copying)
            {
                limits.insert(
                    (&*topic.name, partition.partition.0),
                    (topic.topic_id, report.high_watermark),
                );
            }
        }
    }
    limits
}

impl GroupOffsetCopier<'_> {
    async fn copy_group(&self, group: &SourceGroup) -> Result<(), GroupFinding> {
        let is_for_switch = self.purpose.is_for_switch();
        let at_source = self
            .source
            .client
            .fetch_group_offsets(group, is_for_switch)
            .await;
        let mut at_source = at_source.map_err(unreadable_offsets_finding)?;
        at_source.retain(|one| {
            self.limits
                .contains_key(&(one.topic.as_str(), one.partition))
        });
        if let Some(code) = at_source.iter().find_map(|one| one.error) {
            return Err(unreadable_offsets_finding(Error::Refused(code)));
        }
        if at_source.is_empty() {
            return Ok(());
        }
        let (mirror, syncs) = (&self.source.mirror.name, self.controller.syncs());
        let mut memory = syncs
            .seen_offsets()
            .for_group(mirror, &group.id)
            .lock_owned()
            .await;
        let local = self.fetch_local_offsets(group).await?;
        // The offsets of a share group do not expire, and setting one forgets what was acknowledged after it.
        let refreshes = self.purpose == OffsetCopyPurpose::Refresh && !group.is_share_group();
        let plan = plan_commits(&at_source, &local, &memory, &self.limits, refreshes);
        let committed = self.commit(group, plan.commits.clone()).await;
        // A change that the group's members have refused must not come back after they have stopped.
        if self.purpose != OffsetCopyPurpose::DryRun
            && matches!(committed, Ok(()) | Err((Warning, ..)))
        {
            plan.record_seen(committed.is_ok(), &mut memory);
            if plan.replaces_local_offset && committed.is_ok() {
                tracing::info!(
                    mirror = mirror.as_str(),
                    consumer_group = group.id.as_str(),
                    "a new offset of the source has replaced one that was set here"
                );
            }
        }
        drop(memory);
        match committed {
            Err((Warning, kind, _)) if is_for_switch && plan.lacks_offset => {
                let message = "the group has members here, but lacks offsets: stop them, or exclude the group";
                return Err((Blocker, kind, message.to_owned()));
            }
            result => result?,
        }
        if plan.is_ahead {
            let message = "the group is further here than at the source, and is not rewound";
            return Err((Warning, "group-ahead", message.to_owned()));
        }
        if plan.is_behind {
            let message = "the group keeps a lower offset than the source has, until it commits there again: reset or \
                           delete the group here, unless it should read those records again";
            return Err((Warning, "group-behind", message.to_owned()));
        }
        if is_for_switch && group.has_members {
            let message = "the group has members at the source: what they commit after the switch is read again here";
            return Err((Warning, "group-active-at-source", message.to_owned()));
        }
        Ok(())
    }

    async fn fetch_local_offsets(
        &self,
        group: &SourceGroup,
    ) -> Result<Vec<(CommittedOffset, bool)>, GroupFinding> {
        if self
            .controller
            .image()
            .group_coordinator_partition(&group.id)
            .is_none()
        {
            if self.purpose == OffsetCopyPurpose::DryRun {
                return Ok(Vec::new());
            }
            let created = ensure_offsets_topic(self.controller).await;
            created.map_err(|status| (Blocker, "offsets-refused", status.message().to_owned()))?;
        }
        let image = self.controller.image();
        fetch_offsets(self.controller, &image, &group.id, group.is_share_group())
            .await
            .ok_or_else(no_coordinator_finding)
    }

    async fn commit(
        &self,
        group: &SourceGroup,
        mut commits: Vec<(&str, CommittedOffset)>,
    ) -> Result<(), GroupFinding> {
        // A topic may have been switched while the source was read.
        let image = self.controller.image();
        commits.retain(|(_, one)| {
            image
                .mirror_topic(one.topic_id)
                .is_some_and(|one| one.state == MirrorState::Copying)
        });
        if commits.is_empty() || self.purpose == OffsetCopyPurpose::DryRun {
            return Ok(());
        }
        match commit_offsets(
            self.controller,
            &group.id,
            group.is_share_group(),
            &commits,
            CommitMode::MarkAsCopied,
        )
        .await
        {
            Some(GroupError::None) => Ok(()),
            None
            | Some(GroupError::NotCoordinator | GroupError::Loading | GroupError::TimedOut) => {
                Err(no_coordinator_finding())
            }
            Some(
                GroupError::UnknownMember
                | GroupError::NonEmptyGroup
                | GroupError::RebalanceInProgress,
            ) => {
                let message = "the group has members here, so it keeps its own offsets";
                Err((Warning, "group-active-here", message.to_owned()))
            }
            Some(error) => Err((
                Blocker,
                "offsets-refused",
                format!("cannot commit the group's offsets here: {error:?}"),
            )),
        }
    }
}

fn unreadable_offsets_finding(error: Error) -> GroupFinding {
    if error == Error::Refused(SourceErrorCode::UNSTABLE_OFFSET_COMMIT) {
        let message = "a transaction that commits offsets of the group is open at the source";
        return (Delay, "transaction-open", message.to_owned());
    }
    let message = format!("cannot read the group's offsets: {error}");
    (Delay, "offsets-unreadable", message)
}

fn no_coordinator_finding() -> GroupFinding {
    (
        Delay,
        "coordinator-unavailable",
        "the group's coordinator in this cluster does not answer".to_owned(),
    )
}

/// Each offset in `local` comes with whether it has the mark of a copy.
fn plan_commits<'a>(
    at_source: &'a [SourceGroupOffset],
    local: &[(CommittedOffset, bool)],
    memory: &SeenOffsets,
    limits: &CopiedHighWatermarks,
    refreshes: bool,
) -> OffsetCopyPlan<'a> {
    let local: HashMap<_, _> = local
        .iter()
        .map(|(one, is_marked)| ((one.topic_id, one.partition), (one, *is_marked)))
        .collect();
    let (mut plan, mut seen) = (OffsetCopyPlan::default(), HashSet::new());
    for one in at_source
        .iter()
        .filter(|one| one.offset >= 0 && seen.insert((&one.topic, one.partition)))
    {
        let Some(&(topic_id, end)) = limits.get(&(one.topic.as_str(), one.partition)) else {
            continue;
        };
        let offset = one.offset.min(end);
        // The metadata describes the source's position, not an earlier one.
        let metadata = if offset == one.offset {
            one.metadata.clone()
        } else {
            String::new()
        };
        let desired = CommittedOffset {
            topic_id,
            partition: one.partition,
            offset,
            metadata,
        };
        let key = (topic_id, one.partition);
        let (before, present) = (memory.get(&key), local.get(&key).copied());
        let copied = present.and_then(|(present, is_marked)| {
            let was_copied = before.is_some_and(|before| before.copied == Some(present.offset));
            (is_marked || was_copied || present.offset == one.offset).then_some(present.offset)
        });
        let commits = match present {
            None => {
                plan.lacks_offset = true;
                true
            }
            Some((present, _)) if present.offset > offset => {
                plan.is_ahead |= present.offset > one.offset;
                false
            }
            Some((present, _)) if copied.is_some() => *present != desired || refreshes,
            Some(_) => {
                let has_changed = before.is_some_and(|before| before.at_source != one.offset);
                plan.replaces_local_offset |= has_changed;
                plan.is_behind |= !has_changed;
                has_changed
            }
        };
        if commits {
            plan.commits.push((&one.topic, desired));
        }
        let at_source = one.offset;
        plan.seen.insert(key, SeenOffset { at_source, copied });
    }
    plan
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::topic_id;

    use super::*;

    /// One partition of a group, in both clusters.
    #[derive(Default)]
    struct Pair {
        marks: bool,
        there: i64,
        end: i64,
        here: Option<(i64, bool)>,
        has_members: bool,
        memory: SeenOffsets,
    }

    impl Pair {
        /// The offset that is committed, `ahead`, `behind`, or `-`.
        fn sync(&mut self, refreshes: bool) -> String {
            let at_source = [SourceGroupOffset {
                topic: "t".to_owned(),
                partition: 0,
                offset: self.there,
                metadata: String::new(),
                error: None,
            }];
            let local = self.here.map(|(offset, is_marked)| {
                let saved = CommittedOffset {
                    topic_id: topic_id(1),
                    partition: 0,
                    offset,
                    metadata: String::new(),
                };
                (saved, is_marked)
            });
            let limits = CopiedHighWatermarks::from([(("t", 0), (topic_id(1), self.end))]);
            let plan = plan_commits(
                &at_source,
                local.as_slice(),
                &self.memory,
                &limits,
                refreshes,
            );
            plan.record_seen(!self.has_members, &mut self.memory);
            match plan.commits.first() {
                Some((_, one)) if !self.has_members => {
                    self.here = Some((one.offset, self.marks));
                    one.offset.to_string()
                }
                _ if plan.is_ahead => "ahead".to_owned(),
                _ if plan.is_behind => "behind".to_owned(),
                _ => "-".to_owned(),
            }
        }
    }

    /// Runs the steps, with records copied up to 50 at first, and compares the results of the syncs.
    #[track_caller]
    fn check(marks: bool, steps: &str, expected: &str) {
        let mut pair = Pair {
            marks,
            end: 50,
            ..Pair::default()
        };
        let mut results = Vec::new();
        for step in steps.split(' ') {
            let (name, value) = step.split_once('=').unwrap_or((step, "0"));
            let value: i64 = value.parse().unwrap();
            match name {
                "there" => pair.there = value,
                "here" => pair.here = Some((value, false)),
                "end" => pair.end = value,
                "members" => pair.has_members = value > 0,
                "delete" => pair.here = None,
                "new-leader" => pair.memory.clear(),
                "sync" | "refresh" => results.push(pair.sync(name == "refresh")),
                _ => panic!("{step}"),
            }
        }
        assert_eq!(results.join(" "), expected, "{steps}");
    }

    #[test]
    fn offsets_in_an_open_transaction_do_not_hold_up_a_wait() {
        for (code, expected) in [
            (SourceErrorCode::UNSTABLE_OFFSET_COMMIT, "ready"),
            (SourceErrorCode::NOT_COORDINATOR, "pending"),
        ] {
            let (severity, kind, message) = unreadable_offsets_finding(Error::Refused(code));
            let mut findings = MirrorFindings::default();
            findings.add(severity, kind, message, "g");
            assert!(findings.blocks_switch());
            let readiness = crate::promote::readiness_while_in_use(findings);
            assert_eq!(readiness.outcome, expected);
        }
    }

    #[test]
    fn an_offset_is_never_past_the_copied_records() {
        for marks in [false, true] {
            check(
                marks,
                "there=40 sync there=90 sync end=70 sync end=99 sync",
                "40 50 70 90",
            );
            check(marks, "there=-1 sync", "-");
        }
    }

    #[test]
    fn a_group_is_not_rewound_even_by_the_first_sync_of_a_new_leader() {
        check(
            true,
            "there=10 here=30 sync new-leader refresh",
            "ahead ahead",
        );
        check(true, "there=90 here=60 sync new-leader refresh", "- -");
        check(true, "there=40 sync there=10 sync", "40 ahead");
    }

    #[test]
    fn an_unchanged_offset_is_committed_only_to_keep_it_from_expiring() {
        check(true, "there=30 here=30 sync refresh", "- 30");
    }

    #[test]
    fn a_rewind_here_stays_until_the_offset_changes_at_the_source() {
        for (steps, expected) in [
            (
                "there=40 sync here=45 sync here=10 sync refresh",
                "40 ahead behind behind",
            ),
            (
                "there=40 sync here=10 new-leader refresh sync",
                "40 behind behind",
            ),
            ("there=90 sync here=10 end=99 sync", "50 behind"),
            (
                "there=40 sync here=10 sync there=41 sync sync",
                "40 behind 41 -",
            ),
            ("there=40 sync here=10 sync delete sync", "40 behind 40"),
            (
                "there=30 sync members=1 there=40 sync members=0 here=10 sync",
                "30 - behind",
            ),
            (
                "there=30 sync members=1 there=40 sync members=0 sync",
                "30 - 40",
            ),
        ] {
            check(false, steps, expected);
            check(true, steps, expected);
        }
    }

    #[test]
    fn a_new_leader_goes_on_with_marked_offsets_and_reports_the_others() {
        for (steps, marked, unmarked) in [
            (
                "there=30 sync new-leader there=40 sync",
                "30 40",
                "30 behind",
            ),
            ("there=90 sync new-leader end=99 sync", "50 90", "50 behind"),
        ] {
            check(true, steps, marked);
            check(false, steps, unmarked);
        }
    }
}
