//! Changes a group between the classic and the consumer protocol, also while it has members.
//!
//! Invariant: the old records are deleted and the new ones written in one batch. Offsets stay, and members keep their
//! partitions.

use bytes::Bytes;

use super::heartbeat::tombstones;
use super::{Group, GroupTable, PendingResponse, records, wrong_type};
use crate::consumer_group::GroupError;
use crate::consumer_group::assigned::member::{
    ClassicProfile, Held, Holding, Member, MemberState, Partitions, Profile, TopicPartition,
    by_topic,
};
use crate::consumer_group::assigned::records::Change;
use crate::consumer_group::assigned::subscriptions::Subscriptions;
use crate::consumer_group::assigned::{AssignedGroup, FIRST_EPOCH, GroupKind};
use crate::consumer_group::classic::{ClassicGroup, GroupState};
use crate::consumer_group::cluster_view::ClusterView;
use crate::consumer_group::config::whole_millis;
use crate::consumer_group::consumer_protocol::{Assignment, ByTopic, CONSUMER, Subscription};
use crate::consumer_group::records::{GroupValue, MemberValue, group_record};
use crate::runtime::CoordinatorStep;
use crate::runtime::fields::STRING_MAX_BYTES;

impl GroupTable {
    /// Creates a group of this kind, or converts a classic one.
    pub(super) fn make_assigned(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        kind: GroupKind,
    ) -> Result<(), GroupError> {
        let first = Change::Epoch(Some((FIRST_EPOCH, 0)));
        let changes = match self.get(id) {
            None => return self.write(step, id, kind, &[first]),
            Some(Group::Assigned(group)) if group.kind == kind => return Ok(()),
            Some(Group::Classic(group)) if kind == GroupKind::Consumer => match group.state() {
                GroupState::Empty => vec![first],
                _ if self.config.online_upgrade => upgraded(group, &self.view.load())?,
                _ => {
                    return Err(GroupError::WrongType(
                        "the group is classic, and online upgrades are disabled",
                    ));
                }
            },
            Some(_) => return Err(wrong_type(kind)),
        };
        let mut all = vec![group_record(id, None)];
        all.extend(records(id, kind, &changes));
        step.check(&all).map_err(|error| match error.into() {
            GroupError::TooLarge(excess) => GroupError::TooLargeToUpgrade(excess),
            other => other,
        })?;
        let mut effects = Vec::new();
        if let Some(Group::Classic(group)) = self.get_mut(id) {
            group.interrupt(step.now, &mut effects);
        }
        self.carry_out(step, id, effects);
        step.write(self, all)?;
        self.start_sessions(step.now, id);
        Ok(())
    }

    /// Makes a consumer group classic once it has only classic members. `joiner` is a member that is about to be
    /// answered. If the group cannot be converted, it goes on as it is.
    pub(super) fn downgrade_if_all_classic(
        &mut self,
        step: &mut CoordinatorStep<'_>,
        id: &str,
        joiner: Option<&str>,
    ) {
        let Ok(group) = self.assigned(id, GroupKind::Consumer) else {
            return;
        };
        if !self.config.online_downgrade || !group.members.values().all(Member::is_classic) {
            return;
        }
        let Some(value) = downgraded(group, joiner, &self.view.load(), step.now.wall_ms) else {
            return;
        };
        let mut changes: Vec<Change> = group
            .members
            .keys()
            .flat_map(|member| tombstones(member))
            .collect();
        changes.extend([Change::Assignment(None), Change::Epoch(None)]);
        let mut all = records(id, GroupKind::Consumer, &changes);
        all.push(group_record(id, Some(&value)));
        if step.write(self, all).is_ok() {
            self.start_sessions(step.now, id);
        }
    }
}

/// The records of the consumer group that takes the place of a classic one. Its generation becomes every epoch.
fn upgraded(
    group: &ClassicGroup<PendingResponse>,
    view: &ClusterView,
) -> Result<Vec<Change>, GroupError> {
    let not_consumers =
        GroupError::WrongType("the group is classic, and its members are not consumers");
    if group.protocol_type() != Some(CONSUMER) {
        return Err(not_consumers);
    }
    let epoch = group.generation().max(FIRST_EPOCH);
    let (mut changes, mut subscriptions) = (Vec::new(), Subscriptions::default());
    for (id, member) in group.members() {
        let assignment = Assignment::parse(&member.assignment).ok_or(not_consumers)?;
        if assignment.has_user_data {
            return Err(GroupError::WrongType(
                "the group is classic, and its assignor's own data would be lost",
            ));
        }
        let classic = ClassicProfile {
            session_timeout_ms: whole_millis(member.session_timeout),
            protocols: member.protocols.clone(),
        };
        let subscription = subscription_of(&classic).ok_or(not_consumers)?;
        let profile = Profile {
            instance_id: member.group_instance_id.clone(),
            rack: subscription.rack,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: subscription.topics.into_iter().collect(),
            rebalance_timeout_ms: whole_millis(member.rebalance_timeout),
            classic: Some(classic),
            ..Profile::default()
        };
        let target = with_ids(assignment.partitions, view);
        let holding = first_holding(
            epoch,
            &target,
            with_ids(subscription.owned, view),
            group.state(),
        );
        subscriptions.add(id, &profile);
        changes.push(Change::Profile(id.clone(), Some(profile)));
        changes.push(Change::Target(id.clone(), Some(target)));
        changes.push(Change::Holding(id.clone(), Some(holding)));
    }
    // A stable group stays so. Otherwise the hash is not the right one, which leads to a new assignment.
    let hash = if group.state() == GroupState::Stable {
        subscriptions.hash(view)
    } else {
        0
    };
    changes.extend([
        Change::Epoch(Some((epoch, hash))),
        Change::Assignment(Some((epoch, 0))),
    ]);
    Ok(changes)
}

/// A cooperative member may own more than its assignment: in a stable group it is revoking the rest, and in a rebalance
/// its assignment may already be cleared.
fn first_holding(
    epoch: i32,
    assignment: &Partitions,
    owned: Partitions,
    state: GroupState,
) -> Holding {
    let since = |partition: &TopicPartition| (*partition, epoch);
    let mut holding = Holding {
        epoch,
        previous_epoch: epoch,
        assigned: assignment.iter().map(since).collect(),
        ..Holding::default()
    };
    let rest: Held = owned.difference(assignment).map(since).collect();
    if state != GroupState::Stable {
        holding.assigned.extend(rest);
    } else if !rest.is_empty() {
        (holding.state, holding.revoking) = (MemberState::Unrevoked, rest);
    }
    holding
}

/// The record of the classic group that takes the place of a consumer group. None if it has no members.
fn downgraded(
    group: &AssignedGroup,
    joiner: Option<&str>,
    view: &ClusterView,
    now_ms: i64,
) -> Option<GroupValue> {
    let first = joiner.or(group.members.keys().next().map(String::as_str))?;
    let protocol = common_protocol(
        group,
        &group
            .members
            .get(first)?
            .profile
            .classic
            .as_ref()?
            .protocols,
    )?;
    let member = |(id, member): (&String, &Member)| {
        let profile = &member.profile;
        let subscription = member.classic_metadata(&protocol)?.clone();
        let strings = [&profile.client_id, &profile.client_host]
            .into_iter()
            .chain(&profile.instance_id);
        strings
            .map(String::len)
            .all(|length| length <= STRING_MAX_BYTES)
            .then_some(())?;
        Some(MemberValue {
            member_id: id.clone(),
            group_instance_id: profile.instance_id.clone(),
            client_id: profile.client_id.clone(),
            client_host: profile.client_host.clone(),
            rebalance_timeout_ms: profile.rebalance_timeout_ms,
            session_timeout_ms: profile.classic.as_ref()?.session_timeout_ms,
            assignment: assignment_of(member, &subscription, view),
            subscription,
        })
    };
    Some(GroupValue {
        protocol_type: CONSUMER.to_owned(),
        // The members that are up to date have this one.
        generation: group.assignment_epoch,
        // A group without a leader rebalances, also after a failover.
        leader: group.is_stable().then(|| first.to_owned()),
        current_state_timestamp_ms: now_ms,
        members: group.members.iter().map(member).collect::<Option<_>>()?,
        protocol: Some(protocol),
    })
}

/// The first of `protocols` that all classic members of the group support.
pub(super) fn common_protocol(
    group: &AssignedGroup,
    protocols: &[(String, Bytes)],
) -> Option<String> {
    let classic = || group.members.values().filter(|member| member.is_classic());
    let mut names = protocols.iter().map(|(name, _)| name);
    names
        .find(|name| classic().all(|member| member.classic_metadata(name).is_some()))
        .cloned()
}

/// All of a member's assignors have the same subscription; only their user data differs.
pub(super) fn subscription_of(classic: &ClassicProfile) -> Option<Subscription> {
    Subscription::parse(&classic.protocols.first()?.1)
}

/// The member's partitions in the classic protocol's format.
pub(super) fn assignment_of(member: &Member, subscription: &[u8], view: &ClusterView) -> Bytes {
    let topics = by_topic(member.holding.assigned.keys()).into_iter();
    let named =
        topics.filter_map(|(id, partitions)| Some((view.topic_name(id)?.to_owned(), partitions)));
    Assignment::encode(&named.collect(), subscription)
}

/// Topics that do not exist are left out.
pub(super) fn with_ids(topics: ByTopic, view: &ClusterView) -> Partitions {
    let known = topics
        .into_iter()
        .filter_map(|(name, partitions)| Some((view.topic_id(&name)?, partitions)));
    known
        .flat_map(|(id, partitions)| partitions.into_iter().map(move |one| (id, one)))
        .collect()
}
