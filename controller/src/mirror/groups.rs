//! Copies the offsets of groups.
//!
//! Invariant: a copied offset is never past the copied records, and never lowers one that the group has here. That is
//! decided from what the coordinator has, so a new leader needs no memory of earlier syncs.

use std::collections::{HashMap, HashSet};

use chronik_kafka_client::{Group, GroupOffset, Metadata};
use chronik_proto::v1::{GroupError, MirrorPhase};
use chronik_types::id::TopicId;
use chronik_types::mirror::MirrorState;
use futures::{StreamExt, stream};

use super::findings::Findings;
use super::findings::Severity::{self, Blocker, Delay, Warning};
use super::member;
use super::source::{PARALLEL_MAX, Source};
use super::survey::Survey;
use crate::controller::Controller;
use crate::tier::groups::{SavedOffset, read_one, write_once};

/// The local id and the high watermark of each partition that is being copied.
type Limits<'a> = HashMap<(&'a str, i32), (TopicId, i64)>;
/// The severity, kind and message of a finding.
type Remark = (Severity, &'static str, String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Sync,
    /// Also commits unchanged offsets, which would expire otherwise.
    Refresh,
    Promotion,
    DryRun,
}

struct Copier<'a> {
    controller: &'a Controller,
    source: &'a Source,
    limits: Limits<'a>,
    purpose: Purpose,
}

#[derive(Debug, Default, PartialEq)]
struct Plan<'a> {
    commits: Vec<(&'a str, SavedOffset)>,
    /// The group is further here than at the source.
    is_ahead: bool,
    /// Without the commits, the group would start some partition by `auto.offset.reset`.
    lacks_offset: bool,
}

impl Purpose {
    fn is_last(self) -> bool {
        matches!(self, Self::Promotion | Self::DryRun)
    }
}

pub async fn copy(
    controller: &Controller,
    source: &Source,
    metadata: &Metadata,
    survey: &Survey,
    purpose: Purpose,
    findings: &mut Findings,
) {
    let copier = Copier {
        controller,
        source,
        limits: limits(&source.mirror.name, metadata, survey),
        purpose,
    };
    if copier.limits.is_empty() {
        return;
    }
    let groups = source.groups(metadata, findings).await;
    if purpose.is_last() && source.lacks_coordinator().await {
        let message = "some groups have no coordinator at the source";
        findings.add(Delay, "groups-unreadable", message, "");
    }
    let calls = Vec::from_iter(groups.iter().map(|group| copier.copy(group)));
    let remarks: Vec<_> = stream::iter(calls).buffered(PARALLEL_MAX).collect().await;
    for (group, remark) in groups.iter().zip(remarks) {
        if let Err((severity, kind, message)) = remark {
            findings.add(severity, kind, message, &group.id);
        }
    }
}

/// Leaves out failed partitions and re-created topics, where the source's offsets may mean other records.
fn limits<'a>(mirror: &str, metadata: &Metadata, survey: &'a Survey) -> Limits<'a> {
    let mut limits = Limits::new();
    for there in &metadata.topics {
        let found = member(&survey.image, mirror, &there.name);
        let Some((topic, record)) =
            found.filter(|(_, record)| record.source_topic_id == there.topic_id)
        else {
            continue;
        };
        for partition in &topic.partitions {
            if let Some(report) = survey.in_phase(&record, partition, MirrorPhase::Copying) {
                limits.insert(
                    (&*topic.name, partition.partition.0),
                    (topic.topic_id, report.high_watermark),
                );
            }
        }
    }
    limits
}

impl Copier<'_> {
    async fn copy(&self, group: &Group) -> Result<(), Remark> {
        let is_last = self.purpose.is_last();
        let unreadable = |cause: String| {
            (
                Delay,
                "offsets-unreadable",
                format!("cannot read the group's offsets: {cause}"),
            )
        };
        let there = self.source.client.group_offsets(group, is_last).await;
        let mut there = there.map_err(|error| unreadable(error.to_string()))?;
        there.retain(|one| {
            self.limits
                .contains_key(&(one.topic.as_str(), one.partition))
        });
        if let Some(error) = there.iter().find_map(|one| one.error.as_ref()) {
            return Err(unreadable(error.to_string()));
        }
        if there.is_empty() {
            return Ok(());
        }
        let here = self.offsets_here(group).await?;
        // The offsets of a share group do not expire, and setting one forgets what was acknowledged after it.
        let refreshes = self.purpose == Purpose::Refresh && !group.is_share_group();
        let plan = plan(&there, &here, &self.limits, refreshes);
        match self.commit(group, plan.commits).await {
            Err((Warning, kind, _)) if is_last && plan.lacks_offset => {
                let message = "the group has members here, but lacks offsets: stop them, or exclude the group";
                return Err((Blocker, kind, message.to_owned()));
            }
            result => result?,
        }
        if plan.is_ahead {
            let message = "the group is further here than at the source, and is not rewound";
            return Err((Warning, "group-ahead", message.to_owned()));
        }
        if is_last && group.has_members {
            let message = "the group has members at the source: what they commit after the switch is read again here";
            return Err((Warning, "group-active-at-source", message.to_owned()));
        }
        Ok(())
    }

    async fn offsets_here(&self, group: &Group) -> Result<Vec<SavedOffset>, Remark> {
        if self
            .controller
            .image()
            .partition_of_group(&group.id)
            .is_none()
        {
            if self.purpose == Purpose::DryRun {
                return Ok(Vec::new());
            }
            let created = crate::admin::ensure_offsets_topic(self.controller).await;
            created.map_err(|status| (Blocker, "offsets-refused", status.message().to_owned()))?;
        }
        let image = self.controller.image();
        read_one(self.controller, &image, &group.id, group.is_share_group())
            .await
            .ok_or_else(no_coordinator)
    }

    async fn commit(
        &self,
        group: &Group,
        mut commits: Vec<(&str, SavedOffset)>,
    ) -> Result<(), Remark> {
        // A topic may have been switched while the source was read.
        let image = self.controller.image();
        commits.retain(|(_, one)| {
            image
                .mirror_topic(one.topic_id)
                .is_some_and(|one| one.state == MirrorState::Copying)
        });
        if commits.is_empty() || self.purpose == Purpose::DryRun {
            return Ok(());
        }
        match write_once(self.controller, &group.id, group.is_share_group(), &commits).await {
            Some(GroupError::None) => Ok(()),
            None
            | Some(GroupError::NotCoordinator | GroupError::Loading | GroupError::TimedOut) => {
                Err(no_coordinator())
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

fn no_coordinator() -> Remark {
    (
        Delay,
        "coordinator-unavailable",
        "the group's coordinator in this cluster does not answer".to_owned(),
    )
}

fn plan<'a>(
    there: &'a [GroupOffset],
    here: &[SavedOffset],
    limits: &Limits,
    refreshes: bool,
) -> Plan<'a> {
    let here: HashMap<_, _> = here
        .iter()
        .map(|one| ((one.topic_id, one.partition), one))
        .collect();
    let (mut plan, mut seen) = (Plan::default(), HashSet::new());
    for one in there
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
        let wanted = SavedOffset {
            topic_id,
            partition: one.partition,
            offset,
            metadata,
        };
        match here.get(&(topic_id, one.partition)) {
            Some(present) if present.offset > offset => {
                plan.is_ahead |= present.offset > one.offset
            }
            Some(present) if **present == wanted && !refreshes => {}
            present => {
                plan.lacks_offset |= present.is_none();
                plan.commits.push((&one.topic, wanted));
            }
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::topic_id;

    /// The offset that is committed, and whether the group is ahead, with records copied up to 50.
    fn check(there: i64, here: Option<i64>, refreshes: bool) -> (Option<i64>, bool) {
        let there = [GroupOffset {
            topic: "t".to_owned(),
            partition: 0,
            offset: there,
            metadata: String::new(),
            error: None,
        }];
        let here = here.map(|offset| SavedOffset {
            topic_id: topic_id(1),
            partition: 0,
            offset,
            metadata: String::new(),
        });
        let plan = plan(
            &there,
            here.as_slice(),
            &[(("t", 0), (topic_id(1), 50))].into(),
            refreshes,
        );
        (
            plan.commits.first().map(|(_, one)| one.offset),
            plan.is_ahead,
        )
    }

    #[test]
    fn an_offset_is_never_past_the_copied_records() {
        assert_eq!(check(40, None, false), (Some(40), false));
        assert_eq!(check(90, Some(40), false), (Some(50), false));
        assert_eq!(check(-1, None, false), (None, false));
    }

    #[test]
    fn a_group_is_not_rewound_even_by_the_first_sync_of_a_new_leader() {
        for refreshes in [false, true] {
            assert_eq!(check(10, Some(30), refreshes), (None, true));
            assert_eq!(check(90, Some(60), refreshes), (None, false));
        }
    }

    #[test]
    fn an_unchanged_offset_is_committed_only_to_keep_it_from_expiring() {
        assert_eq!(check(30, Some(30), false), (None, false));
        assert_eq!(check(30, Some(30), true), (Some(30), false));
    }
}
