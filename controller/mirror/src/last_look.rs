//! Looks at the source once more after a promotion, for a producer that had only paused. Only a reversal can make the
//! source read-only.
//!
//! Invariant: each partition that the source has is compared with its copy, or a finding says that this is unknown.

use std::time::Duration;

use chronik_kafka_client::{Metadata, TopicMetadata};
use chronik_rest_types as dto;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::PartitionIndex;
use chronik_types::mirror::MirrorState;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use crate::findings::Findings;
use crate::findings::Severity::Warning;
use crate::patterns::Patterns;
use crate::source::{Ends, SourceCluster};
use crate::stop::{POLL, Switch, is_last_stage, keep_judged};
use crate::survey::MirrorReports;
use crate::{Member, find, member, members};

const TIMEOUT: Duration = Duration::from_secs(10);
const SHRUNK: &str = "it has lost records that were copied, and may have others at their offsets, which \
                      `chronik mirror failback` saves";

/// A topic or a partition whose copy may lack records.
struct UnconfirmedCopy {
    /// Empty for the whole source.
    topic: String,
    partition: Option<PartitionIndex>,
    reason: Reason,
}

enum Reason {
    Unknown(String),
    NoTopic,
    Grown {
        source_end: i64,
        copied_end: i64,
        /// A source that mirrors this cluster now may have copied the records from here.
        may_be_ours: bool,
    },
}

/// Adds what the source has beyond the switched copies to `findings`, and to the lag in `topics`.
pub async fn add_late_records(
    switch: &Switch<'_>,
    topics: &mut [dto::MirrorTopic],
    findings: &mut Findings,
) {
    let image = switch.controller.image();
    let names = switched_topics(switch, &image);
    let (deadline, mut poll) = (Instant::now() + TIMEOUT, POLL);
    let mut doubts = all_unknown("the source does not answer in time");
    while let Ok(looked) = timeout_at(deadline, look(switch, &names)).await {
        doubts = match looked {
            Ok((metadata, ends)) => compare(&switch.survey().await, switch.name, &metadata, &ends),
            Err(status) => all_unknown(status.message()),
        };
        let is_unknown = |doubt: &UnconfirmedCopy| matches!(doubt.reason, Reason::Unknown(_));
        if !doubts.iter().any(is_unknown) || Instant::now() >= deadline {
            break;
        }
        sleep(poll.next_delay()).await;
    }
    for doubt in doubts {
        let (kind, message) = doubt.reason.describe();
        findings.add(Warning, kind, message, &doubt.subject());
        doubt.show_lag(topics);
    }
}

/// The switched topics for which this promotion answers: the chosen ones, and in the last stage all, since the source
/// is given up after it. An excluded topic counts only if it belongs to this stage, or the request names it.
fn switched_topics<'a>(switch: &Switch<'_>, image: &'a ClusterImage) -> Vec<&'a str> {
    let mirror = image.mirror(switch.name).unwrap_or_default();
    let excluded = Patterns::new(&mirror.exclude_topics);
    let stage = newest_stage(&switch.members(image));
    let is_last = is_last_stage(image, switch.name, &switch.chosen);
    let counts = |name: &str, epoch| match excluded.matches(name) {
        true => stage == Some(epoch) && switch.chosen.matches(name) || switch.chosen.names(name),
        false => is_last || switch.chosen.matches(name),
    };
    members(image, switch.name)
        .into_iter()
        .filter(|(_, record)| record.state >= MirrorState::Stopping)
        .filter(|(topic, record)| counts(&topic.name, record.epoch))
        .map(|(topic, _)| &*topic.name)
        .filter(|name| !switch.copied_back.contains(*name))
        .collect()
}

/// The epoch of the command that switched the last of these topics, so a request and its repeats get the same one.
/// None: that command is still to come.
fn newest_stage(chosen: &[Member<'_>]) -> Option<u64> {
    let records = chosen.iter().map(|(_, record)| record);
    let is_decided = records
        .clone()
        .all(|one| one.state >= MirrorState::Stopping);
    records.map(|one| one.epoch).max().filter(|_| is_decided)
}

/// The source's side of these topics, and of those without a copy for which the switch answers.
async fn look(switch: &Switch<'_>, names: &[&str]) -> Result<(Metadata, Ends), Status> {
    let image = switch.controller.image();
    let source = SourceCluster::of_running(switch.controller, find(&image, switch.name)?)?;
    let mut metadata = source.metadata(Some(names)).await?;
    metadata.topics.retain(|topic| !topic.is_missing());
    let mut uncopied = source.followed(&image).await?;
    keep_judged(&image, switch.name, &switch.chosen, &mut uncopied);
    uncopied.topics.retain(|topic| {
        member(&image, switch.name, &topic.name).is_none()
            && !switch.copied_back.contains(&topic.name)
    });
    metadata.topics.extend(uncopied.topics);
    let ends = source.ends(&metadata).await;
    Ok((metadata, ends))
}

/// This counts even without a switched topic to compare, because the source may have new topics.
fn all_unknown(cause: &str) -> Vec<UnconfirmedCopy> {
    vec![UnconfirmedCopy {
        topic: String::new(),
        partition: None,
        reason: Reason::Unknown(cause.to_owned()),
    }]
}

fn compare(
    survey: &MirrorReports,
    mirror: &str,
    metadata: &Metadata,
    ends: &Ends,
) -> Vec<UnconfirmedCopy> {
    let mut doubts = Vec::new();
    for there in &metadata.topics {
        let doubt = |partition, reason| UnconfirmedCopy {
            topic: there.name.clone(),
            partition,
            reason,
        };
        if let Some(error) = there.error {
            let cause = format!("the source answers {error}");
            doubts.push(doubt(None, Reason::Unknown(cause)));
        }
        for index in there.partitions.iter().map(|one| one.partition) {
            let reason = compare_partition(survey, mirror, there, index, ends);
            doubts.extend(reason.map(|reason| doubt(Some(index), reason)));
        }
    }
    doubts
}

/// None: the copy has all that the source has.
fn compare_partition(
    survey: &MirrorReports,
    mirror: &str,
    there: &TopicMetadata,
    index: PartitionIndex,
    ends: &Ends,
) -> Option<Reason> {
    let unknown = |cause: &str| Some(Reason::Unknown(cause.to_owned()));
    let Some(&source_end) = ends.get(&(there.topic_id, index)) else {
        return unknown("the source does not report where the partition ends");
    };
    if source_end == 0 {
        return None;
    }
    let Some(local) = survey.image.topic_by_name(&there.name) else {
        return Some(Reason::NoTopic);
    };
    let is_copy = member(&survey.image, mirror, &there.name)
        .is_some_and(|(_, record)| record.source_topic_id == there.topic_id);
    let (copied_end, may_be_ours) = match local.partition(index) {
        Some(partition) if is_copy => match survey.report(partition) {
            // A log that was only held for a reversal has never heard from the source, and reports its own end.
            Some(report)
                if source_end < report.copied_end_offset && report.source_end_offset.is_some() =>
            {
                return unknown(SHRUNK);
            }
            Some(report) => (
                report.copied_end_offset,
                source_end <= report.high_watermark,
            ),
            None => return unknown("the partition has no leader here"),
        },
        // After a failback or a reversal, the source has made its topic as a copy of this one.
        Some(_) => (0, true),
        None => (0, false),
    };
    (source_end > copied_end).then_some(Reason::Grown {
        source_end,
        copied_end,
        may_be_ours,
    })
}

impl Reason {
    /// The kind and the message of its finding.
    fn describe(&self) -> (&'static str, String) {
        match self {
            Reason::Unknown(cause) => (
                "lag-unknown",
                format!("it is unknown whether the source took records after the switch: {cause}"),
            ),
            Reason::NoTopic => (
                "records-missing",
                "the source has a topic that this cluster lacks: it is new there, or was deleted here".to_owned(),
            ),
            Reason::Grown { may_be_ours: true, .. } => (
                "source-grown",
                "the source has grown since the switch: unless it mirrors this cluster now, records are missing"
                    .to_owned(),
            ),
            Reason::Grown { .. } => (
                "records-missing",
                "the source took records after the switch, which are not copied: stop its producers".to_owned(),
            ),
        }
    }
}

impl UnconfirmedCopy {
    fn subject(&self) -> String {
        match self.partition {
            Some(index) => format!("{}-{index}", self.topic),
            None => self.topic.clone(),
        }
    }

    fn show_lag(&self, topics: &mut [dto::MirrorTopic]) {
        let Reason::Grown {
            source_end,
            copied_end,
            ..
        } = self.reason
        else {
            return;
        };
        let topic = topics.iter_mut().find(|topic| topic.name == self.topic);
        let mut partitions = topic.into_iter().flat_map(|topic| &mut topic.partitions);
        if let Some(one) =
            partitions.find(|one| Some(PartitionIndex(one.partition)) == self.partition)
        {
            one.source_end_offset = Some(source_end);
            one.lag_offsets = Some(source_end.saturating_sub(copied_end));
        }
    }
}
