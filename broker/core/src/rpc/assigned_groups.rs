//! The gRPC service `AssignedGroups`: passes requests about consumer groups (KIP-848) and share groups to their
//! coordinators.

use std::sync::Arc;

use chronik_coordinator::consumer_group::assigned::member::{
    AssignedGroupMember, AssignedPartitions, TopicIdAndPartition, group_by_topic,
};
use chronik_coordinator::consumer_group::assigned::{AssignedGroup, GroupKind};
use chronik_coordinator::consumer_group::table::{GroupHeartbeatRequest, GroupTable};
use chronik_coordinator::consumer_group::{GroupCoordinator, GroupCoordinators, GroupError};
use chronik_coordinator::runtime::{CoordinatorStep, StepCost};
use chronik_proto::v1::assigned_groups_server::AssignedGroups;
use chronik_proto::{uuid_bytes, v1};
use chronik_telemetry::rpc::start_server_span;
use chronik_types::id::{RaftGroupId, TopicId};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use super::groups::{group_error_code, group_error_to_wire};

/// Serves all coordinators of this broker.
pub struct AssignedGroupsService(pub Arc<GroupCoordinators>);

impl AssignedGroupsService {
    fn coordinator(&self, raft_group_id: u64) -> Result<GroupCoordinator, GroupError> {
        self.0
            .get(RaftGroupId(raft_group_id))
            .ok_or(GroupError::NotCoordinator)
    }

    /// Decides a request about a share group. Even a refusal is certainly that of the current coordinator.
    async fn run_on_confirmed_coordinator<T: Send + 'static>(
        &self,
        group: Option<v1::GroupRef>,
        cost: StepCost<GroupTable>,
        decide: impl FnOnce(&mut GroupTable, &mut CoordinatorStep<'_>, &str) -> Result<T, GroupError>
        + Send
        + 'static,
    ) -> Result<T, GroupError> {
        let group = group.unwrap_or_default();
        let coordinator = self.coordinator(group.raft_group_id)?;
        coordinator
            .run_leader_confirmed(&group.consumer_group, cost, decide)
            .await
    }
}

#[tonic::async_trait]
impl AssignedGroups for AssignedGroupsService {
    async fn member_heartbeat(
        &self,
        mut request: Request<v1::MemberHeartbeatRequest>,
    ) -> Result<Response<v1::MemberHeartbeatResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.member_heartbeat");
        let mut request = request.into_inner();
        let (group, kind) = (std::mem::take(&mut request.consumer_group), request.kind());
        let response = async {
            let coordinator = self.coordinator(request.raft_group_id)?;
            coordinator
                .assigned_group_heartbeat(&group, kind, heartbeat_from_wire(request))
                .await
        };
        Ok(Response::new(match response.await {
            Ok(response) => v1::MemberHeartbeatResponse {
                member_epoch: response.member_epoch,
                heartbeat_interval_ms: response.interval_ms,
                assignment: response.assignment.as_ref().map(partitions_to_wire),
                ..Default::default()
            },
            Err(error) => v1::MemberHeartbeatResponse {
                error: group_error_to_wire(error).into(),
                error_message: error.to_string(),
                ..Default::default()
            },
        }))
    }

    async fn describe_assigned_group(
        &self,
        mut request: Request<v1::DescribeAssignedGroupRequest>,
    ) -> Result<Response<v1::DescribeAssignedGroupResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.describe_assigned_group");
        let request = request.into_inner();
        let (kind, group) = (request.kind(), request.group.unwrap_or_default());
        let (raft_group_id, id) = (group.raft_group_id, group.consumer_group.clone());
        let describe = move |table: &GroupTable| table.assigned_group(&id, kind).map(group_to_wire);
        let described = async { self.coordinator(raft_group_id)?.read(describe).await? };
        Ok(Response::new(described.await.unwrap_or_else(|error| {
            // These are Kafka's messages. Tools use them to distinguish the two causes of GROUP_ID_NOT_FOUND.
            let id = group.consumer_group;
            let error_message = match (error, kind) {
                (GroupError::UnknownGroup, _) => format!("Group {id} not found."),
                (GroupError::WrongType(_), GroupKind::Share) => {
                    format!("Group {id} is not a share group.")
                }
                (GroupError::WrongType(_), _) => format!("Group {id} is not a consumer group."),
                _ => error.to_string(),
            };
            v1::DescribeAssignedGroupResponse {
                error: group_error_to_wire(error).into(),
                error_message,
                ..Default::default()
            }
        })))
    }

    async fn describe_share_offsets(
        &self,
        mut request: Request<v1::GroupRef>,
    ) -> Result<Response<v1::DescribeShareOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.describe_share_offsets");
        let describe = |table: &mut GroupTable, _: &mut CoordinatorStep<'_>, id: &str| {
            Ok(table
                .share_states(id)
                .iter()
                .map(share_offset_to_wire)
                .collect())
        };
        let offsets = self
            .run_on_confirmed_coordinator(Some(request.into_inner()), StepCost::Heavy, describe)
            .await;
        Ok(Response::new(v1::DescribeShareOffsetsResponse {
            error: group_error_code(offsets.as_ref().map(|_| ()).map_err(|error| *error)),
            offsets: offsets.unwrap_or_default(),
        }))
    }

    async fn alter_share_offsets(
        &self,
        mut request: Request<v1::AlterShareOffsetsRequest>,
    ) -> Result<Response<v1::ShareOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.alter_share_offsets");
        let request = request.into_inner();
        let offsets = request.offsets.iter();
        let mut offsets: Vec<_> = offsets
            .map(|one| {
                (
                    (to_topic_id(&one.topic_id), one.partition),
                    one.start_offset,
                )
            })
            .collect();
        let altered = self.run_on_confirmed_coordinator(
            request.group,
            StepCost::Heavy,
            move |table, step, id| {
                if request.keeps_present
                    && let Ok(group) = table.assigned_group(id, GroupKind::Share)
                {
                    offsets.retain(|(partition, _)| !group.share_states.contains_key(partition));
                }
                table.alter_share_offsets(step, id, &offsets)
            },
        );
        Ok(Response::new(outcomes_to_wire(
            altered.await.map(|()| Vec::new()),
        )))
    }

    async fn delete_share_offsets(
        &self,
        mut request: Request<v1::DeleteShareOffsetsRequest>,
    ) -> Result<Response<v1::ShareOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.delete_share_offsets");
        let request = request.into_inner();
        let topics: Vec<TopicId> = request.topic_ids.iter().map(|id| to_topic_id(id)).collect();
        let deleted = self.run_on_confirmed_coordinator(
            request.group,
            StepCost::Heavy,
            move |table, step, id| table.delete_share_offsets(step, id, &topics),
        );
        Ok(Response::new(outcomes_to_wire(deleted.await)))
    }

    async fn load_share_state(
        &self,
        request: Request<v1::ShareStateRequest>,
    ) -> Result<Response<v1::ShareStateResponse>, Status> {
        let request = request.into_inner();
        let (partition, state) = (
            (to_topic_id(&request.topic_id), request.partition),
            request.state.unwrap_or_default(),
        );
        let owner = (state.owner, state.leader_epoch);
        let loaded = self
            .run_on_confirmed_coordinator(request.group, StepCost::Heavy, move |table, step, id| {
                table.claim_share_state(step, id, partition, owner)
            })
            .await;
        Ok(Response::new(v1::ShareStateResponse {
            error: group_error_code(loaded.as_ref().map(|_| ()).map_err(|error| *error)),
            progress: loaded.ok(),
        }))
    }

    async fn store_share_state(
        &self,
        request: Request<v1::ShareStateRequest>,
    ) -> Result<Response<v1::ShareStateResponse>, Status> {
        let request = request.into_inner();
        let (partition, state) = (
            (to_topic_id(&request.topic_id), request.partition),
            request.state.unwrap_or_default(),
        );
        let ranges = state
            .progress
            .as_ref()
            .map(|progress| progress.ranges.len());
        let cost = StepCost::for_item_count(ranges.unwrap_or(0));
        let stored =
            self.run_on_confirmed_coordinator(request.group, cost, move |table, step, id| {
                table.store_share_state(step, id, partition, state)
            });
        Ok(Response::new(v1::ShareStateResponse {
            error: group_error_code(stored.await),
            progress: None,
        }))
    }
}

/// An id that does not have 16 bytes is that of no topic.
fn to_topic_id(id: &[u8]) -> TopicId {
    TopicId(Uuid::from_slice(id).unwrap_or_default())
}

fn heartbeat_from_wire(request: v1::MemberHeartbeatRequest) -> GroupHeartbeatRequest {
    let to_partitions = |set: v1::PartitionSet| {
        let mut partitions = AssignedPartitions::new();
        for topic in set.topics {
            let id = to_topic_id(&topic.topic_id);
            partitions.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|partition| (id, partition)),
            );
        }
        partitions
    };
    GroupHeartbeatRequest {
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id,
        rack: request.rack,
        client_id: request.client_id,
        client_host: request.client_host,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topics: request
            .topics
            .map(|topics| topics.names.into_iter().collect()),
        regex: request.regex,
        caller: request.caller,
        assignor: request.assignor,
        owned: request.owned.map(to_partitions),
    }
}

fn partitions_to_wire<'a>(
    partitions: impl IntoIterator<Item = &'a TopicIdAndPartition>,
) -> v1::PartitionSet {
    let topic = |(id, partitions): (TopicId, Vec<i32>)| v1::TopicIdPartitions {
        topic_id: uuid_bytes(id.0),
        partitions,
    };
    v1::PartitionSet {
        topics: group_by_topic(partitions).into_iter().map(topic).collect(),
    }
}

fn group_to_wire(group: &AssignedGroup) -> v1::DescribeAssignedGroupResponse {
    let member = |(id, member): (&String, &AssignedGroupMember)| v1::AssignedMember {
        member_id: id.clone(),
        member_epoch: member.current.epoch,
        instance_id: member.metadata.instance_id.clone(),
        rack: member.metadata.rack.clone(),
        client_id: member.metadata.client_id.clone(),
        client_host: member.metadata.client_host.clone(),
        topics: member.metadata.topics.iter().cloned().collect(),
        regex: member.metadata.regex.clone().unwrap_or_default(),
        assignment: Some(partitions_to_wire(member.current.assigned.keys())),
        target: Some(partitions_to_wire(&member.target)),
        is_classic: member.is_classic(),
    };
    v1::DescribeAssignedGroupResponse {
        state: group.state().to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.assignment_epoch,
        assignor: group.preferred_assignor().name().to_owned(),
        members: group.members.iter().map(member).collect(),
        ..Default::default()
    }
}

fn share_offset_to_wire(
    ((topic, partition), state): (&TopicIdAndPartition, &v1::ShareState),
) -> v1::ShareOffset {
    let ranges = state.progress.iter().flat_map(|progress| &progress.ranges);
    let finished = ranges
        .filter(|range| range.is_finished)
        .map(|range| range.offset_count);
    v1::ShareOffset {
        topic_id: uuid_bytes(topic.0),
        partition: *partition,
        start_offset: state
            .progress
            .as_ref()
            .and_then(|progress| progress.start_offset)
            .unwrap_or(-1),
        leader_epoch: state.leader_epoch,
        finished_count: finished.fold(0, u64::saturating_add),
    }
}

fn outcomes_to_wire(
    outcomes: Result<Vec<Result<(), GroupError>>, GroupError>,
) -> v1::ShareOffsetsResponse {
    match outcomes {
        Ok(outcomes) => v1::ShareOffsetsResponse {
            topic_errors: outcomes.into_iter().map(group_error_code).collect(),
            ..Default::default()
        },
        Err(error) => v1::ShareOffsetsResponse {
            error: group_error_to_wire(error).into(),
            error_message: error.to_string(),
            topic_errors: Vec::new(),
        },
    }
}
