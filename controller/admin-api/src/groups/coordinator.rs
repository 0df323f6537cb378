//! Reads and changes a group at its coordinator, with the calls that gateways use.
//!
//! Invariant: a `GroupAlteration` has the same effect if it is sent twice. The coordinator checks for members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_client::rpc;
use chronik_controller_core::broker_calls::{
    as_unknown_outcome, conflict_error, retry_while_unavailable,
};
use chronik_controller_core::controller::ControllerHandle;
use chronik_controller_core::group_coordinator::GroupOffsetsClient;
use chronik_controller_core::sampler;
use chronik_proto::uuid_bytes;
use chronik_proto::v1::{self, GroupError, GroupKind};
use chronik_rest::error::ApiError;
use chronik_rest_types::{GroupDetails, GroupMember, TopicPartitions};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::{
    CLASSIC, CONSUMER, FetchedGroup, GroupPosition, NamedPartitionKey, SHARE, assignment,
    has_members_error,
};

pub enum GroupAlteration {
    Delete,
    SetOffsets(Vec<v1::OffsetToCommit>),
    SetShareOffsets(Vec<v1::ShareOffset>),
    DeleteOffsets(Vec<TopicPartitions>),
    DeleteShareOffsets(BTreeSet<TopicId>),
}

struct GroupAdminClient {
    client: GroupOffsetsClient,
    image: Arc<ClusterImage>,
}

/// `None` if there is no such group.
pub async fn find_group(
    controller: &ControllerHandle,
    id: &str,
) -> Result<Option<FetchedGroup>, ApiError> {
    let image = controller.image();
    if !image.cluster_id.is_empty() && image.group_coordinator_partition(id).is_none() {
        return Ok(None);
    }
    retry_while_unavailable(|| async {
        GroupAdminClient::for_group(controller, id)?
            .read_group()
            .await
    })
    .await
}

pub async fn alter_group(
    controller: &ControllerHandle,
    id: &str,
    change: GroupAlteration,
) -> Result<(), ApiError> {
    let outcome = retry_while_unavailable(|| async {
        GroupAdminClient::for_group(controller, id)?
            .apply_alteration(&change)
            .await
    })
    .await;
    sampler::invalidate_sample(controller).await;
    outcome.map_err(as_unknown_outcome)
}

impl GroupAdminClient {
    fn for_group(controller: &ControllerHandle, id: &str) -> Result<Self, ApiError> {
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
            client: GroupOffsetsClient::find(controller, &image, id).ok_or_else(offline)?,
            image,
        })
    }

    async fn read_group(&self) -> Result<Option<FetchedGroup>, ApiError> {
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
            return Ok(Some(FetchedGroup { details, positions }));
        }
        Ok(None)
    }

    async fn describe_classic(&self) -> Result<Option<GroupDetails>, ApiError> {
        let request = v1::DescribeGroupsRequest {
            groups: vec![self.client.group.clone()],
        };
        let mut client = rpc::groups(self.client.leader.channel());
        let response = self
            .client
            .leader
            .await_response(client.describe_groups(request))
            .await?;
        let group = self.client.leader.single_result(response.groups)?;
        if group.error() == GroupError::UnknownGroup {
            return Ok(None);
        }
        self.check_error(group.error())?;
        let has_consumers = group.protocol_type == CONSUMER;
        let members = group.members.into_iter().map(|member| GroupMember {
            member_id: member.member_id,
            instance_id: member.group_instance_id,
            client_id: member.client_id,
            host: client_address(&member.client_host),
            member_epoch: None,
            assignment: assignment::parse_classic_assignment(&member.assignment)
                .filter(|_| has_consumers),
            target_assignment: None,
        });
        Ok(Some(GroupDetails {
            protocol_type: non_empty(group.protocol_type),
            assignor: non_empty(group.protocol_name),
            ..self.build_group_details(CLASSIC, group.state, members.collect())
        }))
    }

    async fn describe_assigned(&self, kind: GroupKind) -> Result<Option<GroupDetails>, ApiError> {
        let request = v1::DescribeAssignedGroupRequest {
            group: Some(self.client.group.clone()),
            kind: kind.into(),
        };
        let mut client = rpc::assigned_groups(self.client.leader.channel());
        let group = self
            .client
            .leader
            .await_response(client.describe_assigned_group(request))
            .await?;
        if group.error() == GroupError::UnknownGroup {
            return Ok(None);
        }
        self.check_error(group.error())?;
        let members = group.members.into_iter().map(|member| GroupMember {
            member_id: member.member_id,
            instance_id: member.instance_id,
            client_id: member.client_id,
            host: client_address(&member.client_host),
            member_epoch: Some(member.member_epoch),
            assignment: Some(assignment::from_partition_set(
                &self.image,
                member.assignment,
            )),
            target_assignment: Some(assignment::from_partition_set(&self.image, member.target)),
        });
        let group_type = match kind {
            GroupKind::Consumer => CONSUMER,
            GroupKind::Share => SHARE,
        };
        Ok(Some(GroupDetails {
            assignor: non_empty(group.assignor),
            group_epoch: Some(group.group_epoch),
            ..self.build_group_details(group_type, group.state, members.collect())
        }))
    }

    fn build_group_details(
        &self,
        group_type: &str,
        state: String,
        members: Vec<GroupMember>,
    ) -> GroupDetails {
        GroupDetails {
            group_id: self.client.group.consumer_group.clone(),
            group_type: group_type.to_owned(),
            state,
            protocol_type: Some(group_type.to_owned()),
            assignor: None,
            coordinator: self.client.leader.broker_id.0,
            group_epoch: None,
            lag: None,
            lag_incomplete: false,
            skipped_offsets: None,
            members,
            partitions: Vec::new(),
        }
    }

    async fn committed_positions(
        &self,
    ) -> Result<BTreeMap<NamedPartitionKey, GroupPosition>, ApiError> {
        let response = self
            .client
            .leader
            .await_response(self.client.fetch_offsets())
            .await?;
        let group = self.client.leader.single_result(response.groups)?;
        self.check_error(group.error())?;
        let offsets = group.offsets.into_iter();
        Ok(offsets
            .map(|one| ((one.topic, one.partition), to_group_position(one.offset, 0)))
            .collect())
    }

    async fn share_positions(
        &self,
    ) -> Result<BTreeMap<NamedPartitionKey, GroupPosition>, ApiError> {
        let response = self
            .client
            .leader
            .await_response(self.client.describe_share_offsets())
            .await?;
        self.check_error(response.error())?;
        let positions = response.offsets.iter().filter_map(|one| {
            let key = (
                assignment::topic_name(&self.image, &one.topic_id)?,
                one.partition,
            );
            Some((key, to_group_position(one.start_offset, one.finished_count)))
        });
        Ok(positions.collect())
    }

    async fn apply_alteration(&self, change: &GroupAlteration) -> Result<(), ApiError> {
        let (leader, group) = (&self.client.leader, self.client.group.clone());
        let mut groups = rpc::groups(leader.channel());
        let mut shares = rpc::assigned_groups(leader.channel());
        match change {
            GroupAlteration::Delete => {
                let request = v1::DeleteGroupsRequest {
                    groups: vec![group],
                };
                let response = leader.await_response(groups.delete_groups(request)).await?;
                match leader.single_result(response.groups)?.error() {
                    // An earlier attempt may have deleted it.
                    GroupError::UnknownGroup => Ok(()),
                    error => self.check_error(error),
                }
            }
            GroupAlteration::SetOffsets(offsets) => {
                let call = self.client.commit_offsets(offsets.clone(), false);
                let response = leader.await_response(call).await?;
                response
                    .results
                    .iter()
                    .try_for_each(|result| self.check_error(result.error()))
            }
            GroupAlteration::SetShareOffsets(offsets) => {
                let call = self.client.alter_share_offsets(offsets.clone(), false);
                self.check_error(leader.await_response(call).await?.error())
            }
            GroupAlteration::DeleteOffsets(topics) => self.delete_offsets(topics).await,
            GroupAlteration::DeleteShareOffsets(topic_ids) => {
                let topic_ids = topic_ids.iter().map(|id| uuid_bytes(id.0)).collect();
                let request = v1::DeleteShareOffsetsRequest {
                    group: Some(group),
                    topic_ids,
                };
                self.check_error(
                    leader
                        .await_response(shares.delete_share_offsets(request))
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
            raft_group_id: self.client.group.raft_group_id,
            consumer_group: self.client.group.consumer_group.clone(),
            topics: topics.iter().cloned().map(to_wire).collect(),
        };
        let mut client = rpc::groups(self.client.leader.channel());
        let response = self
            .client
            .leader
            .await_response(client.delete_offsets(request))
            .await?;
        self.check_error(response.error())?;
        let mut subscribed = BTreeSet::new();
        for result in response.results {
            if result.error() == GroupError::SubscribedToTopic {
                subscribed.insert(result.topic);
            } else {
                self.check_error(result.error())?;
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
        Err(conflict_error(format!(
            "members of the group subscribe to {names}: stop them first{rest}"
        )))
    }

    fn check_error(&self, error: GroupError) -> Result<(), ApiError> {
        let id = &self.client.group.consumer_group;
        Err(match error {
            GroupError::None => return Ok(()),
            GroupError::NotCoordinator => self
                .client
                .leader
                .unavailable_error("no longer coordinates the group"),
            GroupError::Loading => self
                .client
                .leader
                .unavailable_error("is still loading the group"),
            GroupError::TimedOut => self
                .client
                .leader
                .unavailable_error(format!("cannot write to {CONSUMER_OFFSETS}")),
            GroupError::NonEmptyGroup
            | GroupError::UnknownMember
            | GroupError::IllegalGeneration
            | GroupError::RebalanceInProgress => has_members_error(id),
            GroupError::UnknownGroup => {
                conflict_error(format!("group '{id}' was deleted or replaced meanwhile"))
            }
            GroupError::InvalidGroup => {
                ApiError::invalid_request(format!("'{id}' is no valid id for such a group"))
            }
            GroupError::MetadataTooLarge => ApiError::invalid_request(
                "the change is too large: select fewer partitions at a time",
            ),
            other => self.client.leader.unexpected_error(other.as_str_name()),
        })
    }
}

fn to_group_position(offset: i64, finished_count: u64) -> GroupPosition {
    GroupPosition {
        offset: (offset >= 0).then_some(offset),
        finished_count,
    }
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// Groups store a host as Java prints it, after a slash.
fn client_address(client_host: &str) -> String {
    client_host.trim_start_matches('/').to_owned()
}
