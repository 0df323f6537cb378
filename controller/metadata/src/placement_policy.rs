//! What operators have chosen: the balancer's mode, the topics that it leaves alone, and the racks of leaders. Also
//! the tasks of the balancer, which a stored move names as its cause.
//!
//! Invariant: only topics that exist are excluded.

use std::collections::BTreeSet;

use chronik_rest_types::BalancerMode;
use chronik_types::cluster_image::{ClusterImage, ImageChange, Partition, ReassignmentCause};
use chronik_types::facts::{self, ClusterFact};
use chronik_types::id::TopicId;
use chronik_types::resource_configs::{ALL_BROKERS, ConfigValues, ResourceKind, split_list};
use chronik_types::topic_config::LEADER_RACKS;

use crate::command::decision::BalancerPolicyChange;
use crate::legacy;

impl BalancerPolicyChange {
    pub fn apply(self, image: &ClusterImage, change: &mut ImageChange) {
        if let Some(mode) = self.mode.filter(|mode| stored_mode(image) != Some(*mode)) {
            change.facts.push(ClusterFact::BalancerMode(match mode {
                BalancerMode::Off => facts::BalancerMode::Off,
                BalancerMode::Heal => facts::BalancerMode::Heal,
                BalancerMode::Full => facts::BalancerMode::Full,
            }));
        }
        let existing = self
            .exclude
            .into_iter()
            .filter(|id| image.topic(*id).is_some());
        change
            .facts
            .extend(existing.filter_map(|id| exclusion_fact(image, id)));
        change.facts.extend(
            self.include
                .into_iter()
                .filter_map(|id| inclusion_fact(image, id)),
        );
    }
}

/// The mode in force. A cluster from before the balancer has placements that its operator may rely on.
pub fn effective_balancer_mode(
    image: &ClusterImage,
    default: Option<BalancerMode>,
) -> BalancerMode {
    let by_age = image
        .founding_id()
        .map_or(BalancerMode::Heal, |_| BalancerMode::Full);
    stored_mode(image).or(default).unwrap_or(by_age)
}

fn stored_mode(image: &ClusterImage) -> Option<BalancerMode> {
    image.facts.balancer_mode.map(|mode| match mode {
        facts::BalancerMode::Off => BalancerMode::Off,
        facts::BalancerMode::Heal => BalancerMode::Heal,
        facts::BalancerMode::Full => BalancerMode::Full,
    })
}

pub fn excluded_topics(image: &ClusterImage) -> BTreeSet<TopicId> {
    image.facts.excluded_topics.iter().copied().collect()
}

/// What to record so that the balancer leaves a topic alone, if anything.
pub fn exclusion_fact(image: &ClusterImage, topic_id: TopicId) -> Option<ClusterFact> {
    let is_excluded = image.facts.excluded_topics.contains(&topic_id);
    (!is_excluded && legacy::records_facts(image))
        .then_some(ClusterFact::ExcludedTopic(topic_id, true))
}

/// What to record to end a topic's exclusion, if anything.
pub(crate) fn inclusion_fact(image: &ClusterImage, topic_id: TopicId) -> Option<ClusterFact> {
    let is_excluded = image.facts.excluded_topics.contains(&topic_id);
    is_excluded.then_some(ClusterFact::ExcludedTopic(topic_id, false))
}

/// The racks in which a topic's leaders should be, by preference.
#[derive(Debug, Default)]
pub struct LeaderRacks<'a>(pub Vec<&'a str>);

impl<'a> LeaderRacks<'a> {
    /// For a topic with these configs of its own. Unlike other defaults, this one applies to internal topics.
    pub fn for_topic(image: &'a ClusterImage, own: &'a ConfigValues) -> Self {
        let defaults = image
            .resource_configs
            .get(ResourceKind::Broker, ALL_BROKERS);
        let racks = own.get(LEADER_RACKS).or(defaults.get(LEADER_RACKS));
        Self(split_list(racks.map_or("", String::as_str)))
    }

    /// Lower is better. Racks that are not listed share the last rank.
    pub fn rank(&self, rack: Option<&str>) -> usize {
        self.0
            .iter()
            .position(|one| Some(*one) == rack)
            .unwrap_or(self.0.len())
    }
}

/// What a move is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalancerTask {
    Heal,
    Racks,
    Disk,
    Spread,
    Leaders,
    Traffic,
}

impl BalancerTask {
    pub const ALL: [Self; 6] = [
        Self::Heal,
        Self::Racks,
        Self::Disk,
        Self::Spread,
        Self::Leaders,
        Self::Traffic,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Heal => "heal",
            Self::Racks => "racks",
            Self::Disk => "disk",
            Self::Spread => "spread",
            Self::Leaders => "leaders",
            Self::Traffic => "traffic",
        }
    }

    pub fn cause(self) -> ReassignmentCause {
        match self {
            Self::Heal => ReassignmentCause::Heal,
            Self::Racks => ReassignmentCause::Racks,
            Self::Disk => ReassignmentCause::Disk,
            Self::Spread | Self::Leaders | Self::Traffic => ReassignmentCause::Spread,
        }
    }

    /// `None` unless the balancer is moving the partition.
    pub fn from_current_move(partition: &Partition) -> Option<Self> {
        let cause = partition.reassignment.as_ref()?.cause;
        Self::ALL.into_iter().find(|task| task.cause() == cause)
    }
}
