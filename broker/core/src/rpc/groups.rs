//! The gRPC service `Groups`: passes gateways' requests to the coordinators of consumer groups.
//!
//! Invariant: JoinGroup and SyncGroup wait inside the call and keep no other state. If a gateway drops the call, only
//! the membership remains, which expires by its session timeout.

mod deletion;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_coordinator::consumer_group::assigned::GroupKind;
use chronik_coordinator::consumer_group::classic::{
    ClassicGroup, ClassicJoinRequest, ClassicSyncRequest, JoinRefusal,
};
use chronik_coordinator::consumer_group::table::{
    CallerMembership, ClassicResponseSender, CoordinatedGroup, FetchedOffset, GroupTable,
    OffsetCommit,
};
use chronik_coordinator::consumer_group::{GroupCoordinator, GroupCoordinators, GroupError};
use chronik_coordinator::runtime::{STRING_MAX_BYTES, TransactionRefusal};
use chronik_proto::v1;
use chronik_proto::v1::groups_server::Groups;
use chronik_service::wake_filter::WakeFiltered;
use chronik_telemetry::SpanKind;
use chronik_telemetry::rpc::start_server_span;
use chronik_telemetry::trace::{TraceContext, span};
use chronik_types::id::RaftGroupId;
use futures::TryStreamExt;
use futures::future::join_all;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

/// Space for the random suffix of a member id.
const MEMBER_ID_SUFFIX_BYTES: usize = 40;
/// Most commits in progress on one stream. A gateway sends no more at a time.
const STREAMED_COMMITS_MAX: usize = 32_768;
const COMMIT_SPAN: &str = "broker.commit_offsets";

/// Serves all coordinators of this broker.
#[derive(Clone)]
pub struct GroupsService {
    coordinators: Arc<GroupCoordinators>,
}

impl GroupsService {
    pub fn new(coordinators: Arc<GroupCoordinators>) -> GroupsService {
        GroupsService { coordinators }
    }

    fn coordinator(&self, raft_group_id: u64) -> Result<GroupCoordinator, GroupError> {
        self.coordinators
            .get(RaftGroupId(raft_group_id))
            .ok_or(GroupError::NotCoordinator)
    }

    async fn try_join(
        &self,
        request: v1::JoinGroupRequest,
    ) -> Result<v1::JoinGroupResponse, JoinRefusal> {
        let refused = JoinRefusal::without_member_id;
        let coordinator = self.coordinator(request.raft_group_id).map_err(refused)?;
        let group = request.consumer_group.clone();
        coordinator
            .join(&group, join_request_from_wire(request).map_err(refused)?)
            .await
    }

    async fn try_describe(&self, group: &v1::GroupRef) -> Result<v1::DescribedGroup, GroupError> {
        let id = group.consumer_group.clone();
        let describe = |table: &GroupTable| match table.get(&id) {
            Some(CoordinatedGroup::Classic(classic)) => Ok(classic_group_to_wire(id, classic)),
            // Tools then ask for the other types.
            Some(CoordinatedGroup::Assigned(_)) | None => Err(GroupError::UnknownGroup),
        };
        self.coordinator(group.raft_group_id)?
            .read(describe)
            .await?
    }

    async fn try_leave(
        &self,
        request: &v1::LeaveGroupRequest,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        self.coordinator(request.raft_group_id)?
            .leave(&request.consumer_group, &request.members)
            .await
    }

    async fn commit_streamed(
        self,
        request: v1::StreamedCommitRequest,
    ) -> Result<v1::StreamedCommitResponse, Status> {
        let parent = TraceContext::parse(&request.traceparent);
        let _span = span(parent.as_ref(), COMMIT_SPAN, SpanKind::Server);
        Ok(v1::StreamedCommitResponse {
            request_id: request.request_id,
            outcome: Some(self.commit(request.commit.unwrap_or_default()).await),
        })
    }

    async fn commit(&self, request: v1::CommitOffsetsRequest) -> v1::CommitOffsetsResponse {
        let undecided = |offset: &v1::OffsetToCommit| v1::OffsetCommitResult {
            topic: offset.topic.clone(),
            partition: offset.partition,
            error: v1::GroupError::TimedOut.into(),
        };
        let mut results = Vec::from_iter(request.offsets.iter().map(undecided));
        let outcomes = match self.try_commit_offsets(request).await {
            Ok(outcomes) => outcomes,
            Err(error) => vec![Err(error); results.len()],
        };
        for (result, outcome) in results.iter_mut().zip(outcomes) {
            result.error = group_error_code(outcome);
        }
        v1::CommitOffsetsResponse { results }
    }

    async fn try_commit_offsets(
        &self,
        request: v1::CommitOffsetsRequest,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let caller = CallerMembership {
            generation: request.generation,
            member_id: request.member_id,
            group_instance_id: request.group_instance_id,
            supports_member_epochs: request.knows_member_epochs,
        };
        let retention_ms = (request.retention_ms >= 0).then_some(request.retention_ms);
        let offsets = request
            .offsets
            .into_iter()
            .map(offset_commit_from_wire)
            .collect();
        let coordinator = self.coordinator(request.raft_group_id)?;
        if request.keeps_present {
            return coordinator
                .commit_missing_offsets(&request.consumer_group, offsets)
                .await;
        }
        coordinator
            .commit(&request.consumer_group, &caller, offsets, retention_ms)
            .await
    }

    async fn try_fetch_offsets(
        &self,
        request: &v1::GroupOffsetsRequest,
        require_stable: bool,
    ) -> Result<Vec<FetchedOffset>, GroupError> {
        let coordinator = self.coordinator(request.raft_group_id)?;
        let group = &request.consumer_group;
        let topics = (!request.all_topics).then_some(&request.topics[..]);
        let caller = CallerMembership {
            generation: request.member_epoch,
            member_id: request.member_id.clone().unwrap_or_default(),
            ..CallerMembership::non_member()
        };
        coordinator
            .fetch_offsets(group, &caller, topics, require_stable)
            .await
    }
}

#[tonic::async_trait]
impl Groups for GroupsService {
    type StreamCommitsStream = BoxStream<'static, Result<v1::StreamedCommitResponse, Status>>;

    async fn join_group(
        &self,
        mut request: Request<v1::JoinGroupRequest>,
    ) -> Result<Response<v1::JoinGroupResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.join_group");
        let response = match self.try_join(request.into_inner()).await {
            Ok(response) => response,
            Err(refused) => v1::JoinGroupResponse {
                error: group_error_to_wire(refused.error).into(),
                error_message: refused.error.to_string(),
                generation: -1,
                member_id: refused.member_id,
                ..Default::default()
            },
        };
        Ok(Response::new(response))
    }

    async fn sync_group(
        &self,
        mut request: Request<v1::SyncGroupRequest>,
    ) -> Result<Response<v1::SyncGroupResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.sync_group");
        let request = request.into_inner();
        let outcome = match self.coordinator(request.raft_group_id) {
            Ok(coordinator) => {
                let group = request.consumer_group.clone();
                coordinator
                    .sync(&group, sync_request_from_wire(request))
                    .await
            }
            Err(error) => Err(error),
        };
        Ok(Response::new(match outcome {
            Ok(response) => response,
            Err(error) => v1::SyncGroupResponse {
                error: group_error_to_wire(error).into(),
                error_message: error.to_string(),
                ..Default::default()
            },
        }))
    }

    async fn heartbeat(
        &self,
        mut request: Request<v1::HeartbeatRequest>,
    ) -> Result<Response<v1::HeartbeatResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.heartbeat");
        let request = request.into_inner();
        let caller = CallerMembership {
            generation: request.generation,
            member_id: request.member_id,
            group_instance_id: request.group_instance_id,
            supports_member_epochs: false,
        };
        let outcome = match self.coordinator(request.raft_group_id) {
            Ok(coordinator) => {
                coordinator
                    .heartbeat(&request.consumer_group, &caller)
                    .await
            }
            Err(error) => Err(error),
        };
        Ok(Response::new(v1::HeartbeatResponse {
            error: group_error_code(outcome),
        }))
    }

    async fn leave_group(
        &self,
        mut request: Request<v1::LeaveGroupRequest>,
    ) -> Result<Response<v1::LeaveGroupResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.leave_group");
        let request = request.into_inner();
        let response = match self.try_leave(&request).await {
            Ok(outcomes) => {
                let members = request.members.into_iter().zip(outcomes);
                let result = |(member, outcome): (v1::LeavingMember, _)| v1::LeavingMemberResult {
                    member_id: member.member_id,
                    group_instance_id: member.group_instance_id,
                    error: group_error_code(outcome),
                };
                v1::LeaveGroupResponse {
                    error: v1::GroupError::None.into(),
                    members: members.map(result).collect(),
                }
            }
            Err(error) => v1::LeaveGroupResponse {
                error: group_error_to_wire(error).into(),
                members: Vec::new(),
            },
        };
        Ok(Response::new(response))
    }

    async fn commit_offsets(
        &self,
        mut request: Request<v1::CommitOffsetsRequest>,
    ) -> Result<Response<v1::CommitOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, COMMIT_SPAN);
        Ok(Response::new(self.commit(request.into_inner()).await))
    }

    async fn stream_commits(
        &self,
        request: Request<Streaming<v1::StreamedCommitRequest>>,
    ) -> Result<Response<Self::StreamCommitsStream>, Status> {
        let service = self.clone();
        let commits = WakeFiltered::new(request.into_inner())
            .map_ok(move |request| service.clone().commit_streamed(request))
            .try_buffer_unordered(STREAMED_COMMITS_MAX);
        Ok(Response::new(Box::pin(commits)))
    }

    async fn fetch_offsets(
        &self,
        mut request: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.fetch_offsets");
        let request = request.into_inner();
        let (require_stable, knows_unstable) = (request.require_stable, request.knows_unstable);
        let fetch_group = |requested: v1::GroupOffsetsRequest| async move {
            let fetched = self.try_fetch_offsets(&requested, require_stable).await;
            let fetched = fetched.and_then(|offsets| {
                let is_unstable = require_stable && offsets.iter().any(|one| one.is_unstable);
                match is_unstable && !knows_unstable {
                    true => Err(GroupError::Loading),
                    false => Ok(offsets),
                }
            });
            let error = fetched.as_ref().err().copied();
            let offsets = fetched.unwrap_or_default().into_iter();
            v1::GroupOffsets {
                consumer_group: requested.consumer_group,
                error: error
                    .map_or(v1::GroupError::None, group_error_to_wire)
                    .into(),
                offsets: offsets
                    .map(|one| fetched_offset_to_wire(one, require_stable))
                    .collect(),
            }
        };
        let groups = join_all(request.groups.into_iter().map(fetch_group)).await;
        Ok(Response::new(v1::FetchOffsetsResponse { groups }))
    }

    async fn describe_groups(
        &self,
        mut request: Request<v1::DescribeGroupsRequest>,
    ) -> Result<Response<v1::DescribeGroupsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.describe_groups");
        let describe = |group: v1::GroupRef| async move {
            match self.try_describe(&group).await {
                Ok(description) => description,
                Err(error) => v1::DescribedGroup {
                    consumer_group: group.consumer_group,
                    error: group_error_to_wire(error).into(),
                    // Kafka reports this state for a group that does not exist.
                    state: if error == GroupError::UnknownGroup {
                        "Dead"
                    } else {
                        ""
                    }
                    .to_owned(),
                    ..Default::default()
                },
            }
        };
        let groups = join_all(request.into_inner().groups.into_iter().map(describe)).await;
        Ok(Response::new(v1::DescribeGroupsResponse { groups }))
    }

    async fn list_groups(
        &self,
        mut request: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.list_groups");
        let mut response = v1::ListGroupsResponse::default();
        let coordinators = self.coordinators.all();
        let list = |table: &GroupTable| Vec::from_iter(table.iter().map(to_listed_group));
        for groups in join_all(coordinators.iter().map(|(_, one)| one.read(list))).await {
            match groups {
                Ok(groups) => response.groups.extend(groups),
                // A partition that another broker leads is listed there.
                Err(GroupError::NotCoordinator) => {}
                Err(_) => response.error = v1::GroupError::Loading.into(),
            }
        }
        Ok(Response::new(response))
    }

    async fn delete_groups(
        &self,
        mut request: Request<v1::DeleteGroupsRequest>,
    ) -> Result<Response<v1::DeleteGroupsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.delete_groups");
        let response = deletion::delete_groups(self, request.into_inner()).await;
        Ok(Response::new(response))
    }

    async fn delete_offsets(
        &self,
        mut request: Request<v1::DeleteOffsetsRequest>,
    ) -> Result<Response<v1::DeleteOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.delete_offsets");
        let response = deletion::delete_offsets(self, request.into_inner()).await;
        Ok(Response::new(response))
    }
}

pub(super) fn group_error_code(outcome: Result<(), GroupError>) -> i32 {
    outcome
        .map_or_else(group_error_to_wire, |()| v1::GroupError::None)
        .into()
}

/// The one table that maps a coordinator's errors to the wire.
pub(super) fn group_error_to_wire(error: GroupError) -> v1::GroupError {
    match error {
        GroupError::NotCoordinator => v1::GroupError::NotCoordinator,
        GroupError::Loading => v1::GroupError::Loading,
        GroupError::UnknownMember => v1::GroupError::UnknownMember,
        GroupError::IllegalGeneration => v1::GroupError::IllegalGeneration,
        GroupError::InconsistentProtocol => v1::GroupError::InconsistentProtocol,
        GroupError::InvalidSessionTimeout => v1::GroupError::InvalidSessionTimeout,
        GroupError::RebalanceInProgress => v1::GroupError::RebalanceInProgress,
        GroupError::MemberIdRequired => v1::GroupError::MemberIdRequired,
        GroupError::FencedInstance => v1::GroupError::FencedInstance,
        GroupError::GroupFull(_) => v1::GroupError::GroupFull,
        GroupError::InvalidGroup => v1::GroupError::InvalidGroup,
        GroupError::UnknownGroup | GroupError::WrongType(_) | GroupError::TooLargeToUpgrade(_) => {
            v1::GroupError::UnknownGroup
        }
        GroupError::MetadataTooLarge | GroupError::TooLarge(_) => v1::GroupError::MetadataTooLarge,
        GroupError::TimedOut => v1::GroupError::TimedOut,
        GroupError::NonEmptyGroup => v1::GroupError::NonEmptyGroup,
        GroupError::SubscribedToTopic => v1::GroupError::SubscribedToTopic,
        GroupError::InvalidRequest(_) => v1::GroupError::InvalidRequest,
        GroupError::UnreleasedInstance => v1::GroupError::UnreleasedInstance,
        GroupError::FencedMemberEpoch => v1::GroupError::FencedMemberEpoch,
        GroupError::StaleMemberEpoch => v1::GroupError::StaleMemberEpoch,
        GroupError::UnsupportedVersion => v1::GroupError::UnsupportedVersion,
        GroupError::UnsupportedAssignor => v1::GroupError::UnsupportedAssignor,
        GroupError::InvalidRegularExpression => v1::GroupError::InvalidRegularExpression,
        GroupError::UnknownPartition => v1::GroupError::UnknownPartition,
        GroupError::FencedShareState => v1::GroupError::FencedShareState,
        GroupError::Transaction(refusal) => match refusal {
            TransactionRefusal::InvalidProducerEpoch => v1::GroupError::InvalidProducerEpoch,
            TransactionRefusal::InvalidState => v1::GroupError::InvalidTransactionState,
            TransactionRefusal::Unconfirmed { .. } => v1::GroupError::TransactionUnconfirmed,
        },
    }
}

/// Rejects names that do not fit into Kafka's record formats.
fn join_request_from_wire(request: v1::JoinGroupRequest) -> Result<ClassicJoinRequest, GroupError> {
    let prefix = request
        .group_instance_id
        .as_ref()
        .unwrap_or(&request.client_id);
    let names = [
        request.member_id.as_str(),
        request.group_instance_id.as_deref().unwrap_or_default(),
        &request.client_id,
        &request.client_host,
        &request.protocol_type,
    ];
    let protocols = request
        .protocols
        .iter()
        .map(|protocol| protocol.name.as_str());
    let too_long = |name: &str| name.len() > STRING_MAX_BYTES - MEMBER_ID_SUFFIX_BYTES;
    if names.into_iter().chain(protocols).any(too_long) {
        return Err(GroupError::MetadataTooLarge);
    }
    Ok(ClassicJoinRequest {
        new_member_id: format!("{prefix}-{}", Uuid::new_v4()),
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        client_id: request.client_id,
        client_host: request.client_host,
        session_timeout: Duration::from_millis(request.session_timeout_ms.into()),
        rebalance_timeout: Duration::from_millis(request.rebalance_timeout_ms.into()),
        protocol_type: request.protocol_type,
        protocols: request
            .protocols
            .into_iter()
            .map(|p| (p.name, copy_bytes(&p.metadata)))
            .collect(),
        require_known_member_id: request.require_known_member_id,
        supports_skip_assignment: request.supports_skip_assignment,
    })
}

/// Copies the bytes: a slice would keep the request's whole buffer in memory as long as the group exists.
fn copy_bytes(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn sync_request_from_wire(request: v1::SyncGroupRequest) -> ClassicSyncRequest {
    ClassicSyncRequest {
        generation: request.generation,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        protocol_type: request.protocol_type,
        protocol_name: request.protocol_name,
        assignments: request
            .assignments
            .into_iter()
            .map(|assignment| (assignment.member_id, copy_bytes(&assignment.assignment)))
            .collect(),
    }
}

pub(super) fn offset_commit_from_wire(offset: v1::OffsetToCommit) -> OffsetCommit {
    OffsetCommit {
        // An id that does not have 16 bytes means that the offset is committed by topic name.
        topic_id: Uuid::from_slice(&offset.topic_id).unwrap_or_default(),
        topic: offset.topic,
        partition: offset.partition,
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata,
    }
}

fn fetched_offset_to_wire(fetched: FetchedOffset, require_stable: bool) -> v1::CommittedOffset {
    let unstable = require_stable && fetched.is_unstable;
    let (offset, leader_epoch, metadata) = match fetched.value {
        Some(value) if !unstable => (value.offset, value.leader_epoch, value.metadata),
        _ => (-1, -1, String::new()),
    };
    v1::CommittedOffset {
        topic: fetched.topic,
        partition: fetched.partition,
        offset,
        leader_epoch,
        metadata,
        unstable,
    }
}

fn to_listed_group((id, group): (&str, &CoordinatedGroup)) -> v1::ListedGroup {
    let (group_type, protocol_type, state) = match group {
        CoordinatedGroup::Classic(group) => (
            "",
            group.protocol_type().unwrap_or_default(),
            group.state().name(),
        ),
        CoordinatedGroup::Assigned(group) if group.kind == GroupKind::Share => {
            ("share", "share", group.state())
        }
        CoordinatedGroup::Assigned(group) => ("consumer", "consumer", group.state()),
    };
    v1::ListedGroup {
        consumer_group: id.to_owned(),
        protocol_type: protocol_type.to_owned(),
        state: state.to_owned(),
        group_type: group_type.to_owned(),
    }
}

fn classic_group_to_wire(
    consumer_group: String,
    group: &ClassicGroup<ClassicResponseSender>,
) -> v1::DescribedGroup {
    v1::DescribedGroup {
        consumer_group,
        error: v1::GroupError::None.into(),
        state: group.state().name().to_owned(),
        protocol_type: group.protocol_type().unwrap_or_default().to_owned(),
        protocol_name: group.protocol_name().unwrap_or_default().to_owned(),
        members: group.describe_members(),
    }
}
