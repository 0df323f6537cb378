//! Reads and changes a group at its coordinator, with the calls that gateways use.
//!
//! Invariant: a `Change` has the same effect if it is sent twice. The coordinator checks for members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::rpc;
use chronik_controller_core::broker_calls::{after_sending, conflict, retried};
use chronik_controller_core::controller::Controller;
use chronik_controller_core::group_coordinator::GroupCoordinator;
use chronik_controller_core::sampler;
use chronik_proto::uuid_bytes;
use chronik_proto::v1::{self, GroupError, GroupKind};
use chronik_rest::error::ApiError;
use chronik_rest_types::{GroupDetails, GroupMember, TopicPartitions};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::TopicId;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::{CLASSIC, CONSUMER, Group, Key, Position, SHARE, assignment, has_members};

pub enum Change {
    Delete,
    SetOffsets(Vec<v1::OffsetToCommit>),
    SetShareOffsets(Vec<v1::ShareOffset>),
    DeleteOffsets(Vec<TopicPartitions>),
    DeleteShareOffsets(BTreeSet<TopicId>),
}

struct Coordinator {
    calls: GroupCoordinator,
    image: Arc<ClusterImage>,
}

/// `None` if there is no such group.
pub async fn find(controller: &Controller, id: &str) -> Result<Option<Group>, ApiError> {
    let image = controller.image();
    if !image.cluster_id.is_empty() && image.partition_of_group(id).is_none() {
        return Ok(None);
    }
    retried(|| async { Coordinator::of(controller, id)?.read().await }).await
}

pub async fn change(controller: &Controller, id: &str, change: Change) -> Result<(), ApiError> {
    let outcome = retried(|| async { Coordinator::of(controller, id)?.write(&change).await }).await;
    sampler::outdate(controller).await;
    outcome.map_err(after_sending)
}

impl Coordinator {
    fn of(controller: &Controller, id: &str) -> Result<Self, ApiError> {
        let image = controller.image();
        if image.is_restoring_offsets(id) {
            let detail = format!(
                "group '{id}' waits for its offsets from the bucket: see `chronik cluster health`"
            );
            return Err(ApiError::unavailable(detail));
        }
        let offline = || {
            let why = format!("its partition of {CONSUMER_OFFSETS} has no leader");
            ApiError::unavailable(format!("group '{id}' has no coordinator: {why}"))
        };
        Ok(Self {
            calls: GroupCoordinator::of(controller, &image, id).ok_or_else(offline)?,
            image,
        })
    }

    async fn read(&self) -> Result<Option<Group>, ApiError> {
        // Classic comes twice, because a consumer group may become classic between two calls.
        for kind in [
            None,
            Some(GroupKind::Consumer),
            Some(GroupKind::Share),
            None,
        ] {
            let details = match kind {
                None => self.describe_classic().await?,
                Some(kind) => self.describe_assigned(kind).await?,
            };
            let Some(details) = details else { continue };
            let positions = if kind == Some(GroupKind::Share) {
                self.share_positions().await?
            } else {
                self.committed_positions().await?
            };
            return Ok(Some(Group { details, positions }));
        }
        Ok(None)
    }

    async fn describe_classic(&self) -> Result<Option<GroupDetails>, ApiError> {
        let request = v1::DescribeGroupsRequest {
            groups: vec![self.calls.group.clone()],
        };
        let mut client = rpc::groups(self.calls.leader.channel());
        let answer = self
            .calls
            .leader
            .response(client.describe_groups(request))
            .await?;
        let group = self.calls.leader.only(answer.groups)?;
        if group.error() == GroupError::UnknownGroup {
            return Ok(None);
        }
        self.check(group.error())?;
        let has_consumers = group.protocol_type == CONSUMER;
        let members = group.members.into_iter().map(|member| GroupMember {
            member_id: member.member_id,
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            host: address(&member.client_host),
            member_epoch: None,
            assignment: assignment::of_classic(&member.assignment).filter(|_| has_consumers),
            target_assignment: None,
        });
        Ok(Some(GroupDetails {
            protocol_type: non_empty(group.protocol_type),
            assignor: non_empty(group.protocol_name),
            ..self.details(CLASSIC, group.state, members.collect())
        }))
    }

    async fn describe_assigned(&self, kind: GroupKind) -> Result<Option<GroupDetails>, ApiError> {
        // The first release has neither transactions nor these groups.
        if self.image.brokers[&self.calls.leader.broker_id].transaction_version == 0 {
            return Ok(None);
        }
        let request = v1::DescribeAssignedGroupRequest {
            group: Some(self.calls.group.clone()),
            kind: kind.into(),
        };
        let mut client = rpc::assigned_groups(self.calls.leader.channel());
        let group = self
            .calls
            .leader
            .response(client.describe_assigned_group(request))
            .await?;
        if group.error() == GroupError::UnknownGroup {
            return Ok(None);
        }
        self.check(group.error())?;
        let members = group.members.into_iter().map(|member| GroupMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            host: address(&member.client_host),
            member_epoch: Some(member.member_epoch),
            assignment: Some(assignment::of_set(&self.image, member.assignment)),
            target_assignment: Some(assignment::of_set(&self.image, member.target)),
        });
        let group_type = match kind {
            GroupKind::Consumer => CONSUMER,
            GroupKind::Share => SHARE,
        };
        Ok(Some(GroupDetails {
            assignor: non_empty(group.assignor),
            group_epoch: Some(group.group_epoch),
            ..self.details(group_type, group.state, members.collect())
        }))
    }

    fn details(&self, group_type: &str, state: String, members: Vec<GroupMember>) -> GroupDetails {
        GroupDetails {
            group_id: self.calls.group.consumer_group.clone(),
            group_type: group_type.to_owned(),
            state,
            protocol_type: Some(group_type.to_owned()),
            assignor: None,
            coordinator: self.calls.leader.broker_id.0,
            group_epoch: None,
            lag: None,
            lag_incomplete: false,
            members,
            partitions: Vec::new(),
        }
    }

    async fn committed_positions(&self) -> Result<BTreeMap<Key, Position>, ApiError> {
        let answer = self
            .calls
            .leader
            .response(self.calls.fetch_offsets())
            .await?;
        let group = self.calls.leader.only(answer.groups)?;
        self.check(group.error())?;
        let offsets = group.offsets.into_iter();
        Ok(offsets
            .map(|one| ((one.topic, one.partition), position(one.offset, 0)))
            .collect())
    }

    async fn share_positions(&self) -> Result<BTreeMap<Key, Position>, ApiError> {
        let answer = self
            .calls
            .leader
            .response(self.calls.describe_share_offsets())
            .await?;
        self.check(answer.error())?;
        let positions = answer.offsets.iter().filter_map(|one| {
            let key = (
                assignment::topic_name(&self.image, &one.topic_id)?,
                one.partition,
            );
            Some((key, position(one.start_offset, one.finished_count)))
        });
        Ok(positions.collect())
    }

    async fn write(&self, change: &Change) -> Result<(), ApiError> {
        let (leader, group) = (&self.calls.leader, self.calls.group.clone());
        let mut groups = rpc::groups(leader.channel());
        let mut shares = rpc::assigned_groups(leader.channel());
        match change {
            Change::Delete => {
                let request = v1::DeleteGroupsRequest {
                    groups: vec![group],
                };
                let answer = leader.response(groups.delete_groups(request)).await?;
                match leader.only(answer.groups)?.error() {
                    // An earlier attempt may have deleted it.
                    GroupError::UnknownGroup => Ok(()),
                    error => self.check(error),
                }
            }
            Change::SetOffsets(offsets) => {
                let call = self.calls.commit_offsets(offsets.clone(), false);
                let answer = leader.response(call).await?;
                answer
                    .results
                    .iter()
                    .try_for_each(|result| self.check(result.error()))
            }
            Change::SetShareOffsets(offsets) => {
                if self.image.level() < ClusterLevel::V0_1 {
                    return Err(conflict(
                        "share groups need release 0.1 or later on all services",
                    ));
                }
                let call = self.calls.alter_share_offsets(offsets.clone(), false);
                self.check(leader.response(call).await?.error())
            }
            Change::DeleteOffsets(topics) => self.delete_offsets(topics).await,
            Change::DeleteShareOffsets(topic_ids) => {
                let topic_ids = topic_ids.iter().map(|id| uuid_bytes(id.0)).collect();
                let request = v1::DeleteShareOffsetsRequest {
                    group: Some(group),
                    topic_ids,
                };
                self.check(
                    leader
                        .response(shares.delete_share_offsets(request))
                        .await?
                        .error(),
                )
            }
        }
    }

    async fn delete_offsets(&self, topics: &[TopicPartitions]) -> Result<(), ApiError> {
        let to_wire =
            |TopicPartitions { topic, partitions }| v1::TopicPartitions { topic, partitions };
        let request = v1::DeleteOffsetsRequest {
            raft_group_id: self.calls.group.raft_group_id,
            consumer_group: self.calls.group.consumer_group.clone(),
            topics: topics.iter().cloned().map(to_wire).collect(),
        };
        let mut client = rpc::groups(self.calls.leader.channel());
        let answer = self
            .calls
            .leader
            .response(client.delete_offsets(request))
            .await?;
        self.check(answer.error())?;
        let mut subscribed = BTreeSet::new();
        for result in answer.results {
            if result.error() == GroupError::SubscribedToTopic {
                subscribed.insert(result.topic);
            } else {
                self.check(result.error())?;
            }
        }
        if subscribed.is_empty() {
            return Ok(());
        }
        let rest = if subscribed.len() < topics.len() {
            "; the offsets of the other topics are deleted"
        } else {
            ""
        };
        let names = Vec::from_iter(subscribed).join(", ");
        Err(conflict(format!(
            "members of the group subscribe to {names}: stop them first{rest}"
        )))
    }

    fn check(&self, error: GroupError) -> Result<(), ApiError> {
        let id = &self.calls.group.consumer_group;
        Err(match error {
            GroupError::None => return Ok(()),
            GroupError::NotCoordinator => self
                .calls
                .leader
                .unavailable("no longer coordinates the group"),
            GroupError::Loading => self.calls.leader.unavailable("is still loading the group"),
            GroupError::TimedOut => self
                .calls
                .leader
                .unavailable(format!("cannot write to {CONSUMER_OFFSETS}")),
            GroupError::NonEmptyGroup
            | GroupError::UnknownMember
            | GroupError::IllegalGeneration
            | GroupError::RebalanceInProgress => has_members(id),
            GroupError::UnknownGroup => {
                conflict(format!("group '{id}' was deleted or replaced meanwhile"))
            }
            GroupError::InvalidGroup => {
                ApiError::invalid_request(format!("'{id}' is no valid id for such a group"))
            }
            GroupError::MetadataTooLarge => ApiError::invalid_request(
                "the change is too large: select fewer partitions at a time",
            ),
            other => self.calls.leader.unexpected(other.as_str_name()),
        })
    }
}

fn position(offset: i64, finished_count: u64) -> Position {
    Position {
        offset: (offset >= 0).then_some(offset),
        finished_count,
    }
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// Groups store a host as Java prints it, after a slash.
fn address(client_host: &str) -> String {
    client_host.trim_start_matches('/').to_owned()
}
