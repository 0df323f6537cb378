//! What an image's facts say about the cluster's level, its members, mirrors and recoveries.

use std::net::IpAddr;
use std::sync::Arc;

use uuid::Uuid;

use crate::cluster_image::{ClusterImage, TRANSACTION_VERSION};
use crate::cluster_level::{ClusterLevel, LevelTooLow};
use crate::facts::ClusterFact;
use crate::id::{ControllerId, RaftGroupId, TopicId};
use crate::legacy;
use crate::members::MemberId;
use crate::mirror::{MirrorDefinition, MirrorState, MirrorTopic};
use crate::recovery::{RecordedRecovery, ReplicaHistory};

impl ClusterImage {
    pub fn set_fact(&mut self, fact: ClusterFact) {
        Arc::make_mut(&mut self.facts).set(fact);
    }
}

impl ClusterImage {
    /// It is below the floor only in old data, until the controllers have raised it.
    pub fn level(&self) -> ClusterLevel {
        let stored = self.facts.level;
        stored.unwrap_or_else(|| {
            legacy::implied_level(self.transaction_version() >= TRANSACTION_VERSION)
        })
    }

    pub fn require_level(
        &self,
        needed: ClusterLevel,
        feature: &'static str,
    ) -> Result<(), LevelTooLow> {
        if self.level() < needed {
            return Err(LevelTooLow { feature, needed });
        }
        Ok(())
    }

    /// Distinguishes clusters that were founded under the same id. It is `None` if a release before 0.2 founded this
    /// one.
    pub fn founding_id(&self) -> Option<Uuid> {
        self.facts.founding_id
    }
}

impl ClusterImage {
    /// The IP address that the member has last announced for its name.
    pub fn announced_ip(&self, member: MemberId) -> Option<IpAddr> {
        self.facts.announced_ips.get(&member).copied()
    }

    /// The fact that records `ip`; `None` if it is recorded already, or while a log of release 0.1 is replayed.
    pub fn announced_ip_fact(&self, member: MemberId, ip: Option<IpAddr>) -> Option<ClusterFact> {
        let is_new = legacy::records_announced_ips(self.level()) && self.announced_ip(member) != ip;
        is_new.then_some(ClusterFact::AnnouncedIp(member, ip))
    }

    /// Whether an operator has added or removed any controller. Lists in settings add no members from then on.
    pub fn has_controller_membership_changes(&self) -> bool {
        !self.facts.changed_controllers.is_empty()
    }

    /// Whether an operator has added or removed this controller. Lists in settings do not count for it from then on.
    pub fn was_controller_added_or_removed(&self, id: ControllerId) -> bool {
        self.facts.changed_controllers.contains(&id)
    }

    /// The fact that records such a change.
    pub fn controller_change_fact(&self, id: ControllerId) -> ClusterFact {
        let mut changed = self.facts.changed_controllers.clone();
        changed.insert(id);
        ClusterFact::ChangedControllers(changed)
    }
}

impl ClusterImage {
    pub fn mirror(&self, name: &str) -> Option<MirrorDefinition> {
        self.facts
            .mirrors
            .get(name)
            .map(|one| MirrorDefinition::clone(one))
    }

    /// All mirrors, sorted by name.
    pub fn mirrors(&self) -> impl Iterator<Item = MirrorDefinition> + '_ {
        self.facts
            .mirrors
            .values()
            .map(|one| MirrorDefinition::clone(one))
    }

    /// The topic's part in a mirror. This does not allocate.
    pub fn mirror_topic(&self, topic_id: TopicId) -> Option<MirrorTopic<'_>> {
        Some(self.facts.mirror_topics.get(&topic_id)?.as_borrowed())
    }

    /// The topics of all mirrors.
    pub fn mirror_topics(&self) -> impl Iterator<Item = (TopicId, MirrorTopic<'_>)> {
        let all = self.facts.mirror_topics.iter();
        all.map(|(id, topic)| (*id, topic.as_borrowed()))
    }

    /// The mirror that makes the topic read-only.
    pub fn write_blocking_mirror(&self, topic_id: TopicId) -> Option<&str> {
        let topic = self.mirror_topic(topic_id)?;
        (topic.state != MirrorState::Stopped).then_some(topic.mirror)
    }
}

impl ClusterImage {
    /// The last recovery of the group.
    pub fn last_recovery(&self, group: RaftGroupId) -> Option<RecordedRecovery> {
        self.facts.partitions.get(&group)?.recovery
    }

    /// A copy to change and set again. Empty if nothing is recorded.
    pub fn replica_history(&self, group: RaftGroupId) -> ReplicaHistory {
        self.facts
            .partitions
            .get(&group)
            .cloned()
            .unwrap_or_default()
    }
}
