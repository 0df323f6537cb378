//! Events of topics, and of the moves and recoveries of their partitions.
//!
//! Invariant: the partitions of one topic share an event. Only a topic's last move makes one when it ends.

use std::collections::BTreeMap;

use chronik_types::cluster_image::{
    ClusterImage, ImageChange, Partition, ReassignmentCause, Topic,
};
use chronik_types::topic_config::tier::MOUNT;

use super::resources::describe_differences;
use super::{EventDraft, EventSubject, MOVE, TOPIC, count_with_noun};
use crate::command::CommandOutcome;

pub fn add_topic_events(
    image: &ClusterImage,
    change: &ImageChange,
    outcome: &CommandOutcome,
    drafts: &mut Vec<EventDraft>,
) {
    drafts.extend(
        change
            .topics
            .iter()
            .filter_map(|topic| topic_event(image, topic, outcome)),
    );
    for topic in change
        .removed_topics
        .iter()
        .filter_map(|id| image.topic(*id))
    {
        let message = format!("topic '{}' was deleted", topic.name);
        drafts.push(EventSubject::new(TOPIC, &topic.name).info("topic-deleted", message));
    }
    if let CommandOutcome::RecordDeletionReported(counts) = outcome
        && let Some(topic) = image.topic(counts.topic_id)
    {
        let message = format!(
            "the records at {} of topic '{}' were deleted, in {}",
            count_with_noun(counts.offset_count as usize, "offset"),
            topic.name,
            count_with_noun(counts.partition_count as usize, "partition")
        );
        drafts.push(EventSubject::new(TOPIC, &topic.name).info("records-deleted", message));
    }
    let mut steps = BTreeMap::<_, (&Topic, Vec<&Partition>)>::new();
    for (topic_id, new) in &change.partitions {
        if let Some(topic) = image.topic(*topic_id)
            && let Some(step) = topic
                .partition(new.partition)
                .and_then(|old| PartitionTransition::between(old, new, outcome))
        {
            steps
                .entry((&topic.name, step))
                .or_insert((topic, Vec::new()))
                .1
                .push(new);
        }
    }
    drafts.extend(
        steps
            .into_iter()
            .filter_map(|((_, step), (topic, partitions))| step.event(topic, &partitions)),
    );
}

fn topic_event(
    image: &ClusterImage,
    topic: &Topic,
    outcome: &CommandOutcome,
) -> Option<EventDraft> {
    let name = &topic.name;
    let subject = EventSubject::new(TOPIC, name);
    let partitions = count_with_noun(topic.partitions.len(), "partition");
    Some(match image.topic(topic.topic_id) {
        _ if matches!(outcome, CommandOutcome::Decided(_)) => subject.warning(
            "topic-recovered",
            format!("topic '{name}' was recovered from the brokers"),
        ),
        None if topic.configs.contains_key(MOUNT) => subject.info(
            "topic-mounted",
            format!("topic '{name}' was created from the bucket with {partitions}"),
        ),
        None => {
            let replicas = count_with_noun(topic.partitions.first()?.replicas.len(), "replica");
            subject.info(
                "topic-created",
                format!("topic '{name}' was created with {partitions} of {replicas}"),
            )
        }
        Some(old) if old.partitions.len() != topic.partitions.len() => {
            let message = format!(
                "topic '{name}' grew from {} to {partitions}",
                old.partitions.len()
            );
            subject.info("partitions-added", message)
        }
        Some(old) => {
            let changes = describe_differences(&old.configs, &topic.configs)?;
            subject.info(
                "configs-changed",
                format!("configs of topic '{name}': {changes}"),
            )
        }
    })
}

/// What happened to a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PartitionTransition {
    Recovered,
    Requested,
    Cancelled,
    Reordered,
    Ended,
}

impl PartitionTransition {
    fn between(old: &Partition, new: &Partition, outcome: &CommandOutcome) -> Option<Self> {
        match (outcome, &old.reassignment, &new.reassignment) {
            (CommandOutcome::Decided(_), ..) => Some(Self::Recovered),
            (CommandOutcome::Reassigned(_), None, None) => Some(Self::Reordered),
            (CommandOutcome::Reassigned(_), _, Some(moving))
                if moving.target != moving.original =>
            {
                Some(Self::Requested)
            }
            (CommandOutcome::Reassigned(_), ..) => Some(Self::Cancelled),
            (_, Some(_), None) => Some(Self::Ended),
            _ => None,
        }
    }

    fn event(self, topic: &Topic, partitions: &[&Partition]) -> Option<EventDraft> {
        let name = &topic.name;
        let (which, target) = match partitions {
            [one] => {
                let brokers = Vec::from_iter(one.planned_brokers().iter().map(ToString::to_string));
                (
                    format!("partition {name}-{}", one.partition),
                    format!(" to brokers {}", brokers.join(",")),
                )
            }
            many => (
                format!("{} partitions of topic '{name}'", many.len()),
                String::new(),
            ),
        };
        let subject = EventSubject::new(MOVE, name);
        Some(match self {
            Self::Recovered => {
                let message = format!(
                    "{which} continued without a majority of replicas; records may be lost"
                );
                EventSubject::new(TOPIC, name).warning("partitions-recovered", message)
            }
            Self::Requested => {
                let cause = match partitions.first()?.reassignment.as_ref()?.cause {
                    ReassignmentCause::Request => "on request",
                    ReassignmentCause::Drain => "for a drain",
                    ReassignmentCause::Balance => "for balance",
                    ReassignmentCause::Heal => "to replace a broker that is down",
                    ReassignmentCause::Racks => "to get to other racks",
                    ReassignmentCause::Disk => "to relieve a full disk",
                    ReassignmentCause::Spread => "to spread replicas evenly",
                };
                subject.info(
                    "moves-requested",
                    format!("{which} will move{target}, {cause}"),
                )
            }
            Self::Cancelled => subject.info(
                "moves-cancelled",
                format!("the move of {which} was cancelled"),
            ),
            Self::Reordered => subject.info(
                "replicas-reordered",
                format!("the replicas of {which} were reordered"),
            ),
            Self::Ended => {
                let moving = topic
                    .partitions
                    .iter()
                    .filter(|one| one.reassignment.is_some());
                if moving.count() > partitions.len() {
                    return None;
                }
                subject.info(
                    "moves-ended",
                    format!("all moves of topic '{name}' have ended"),
                )
            }
        })
    }
}
