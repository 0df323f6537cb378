//! A fake broker's `Groups` service: the response to a request does not depend on earlier ones. Deletions are decided
//! by the group's name.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_proto::v1;
use futures::TryStreamExt;
use tonic::{Request, Response, Streaming};

use super::BrokerService;
use crate::testing::fakes::{Outgoing, RpcResult};

#[tonic::async_trait]
impl v1::groups_server::Groups for BrokerService {
    type StreamCommitsStream = Outgoing<v1::StreamedCommitResponse>;

    async fn join_group(
        &self,
        request: Request<v1::JoinGroupRequest>,
    ) -> RpcResult<v1::JoinGroupResponse> {
        let request = request.into_inner();
        let protocol = request.protocols.first().map(|p| p.name.clone());
        Ok(Response::new(v1::JoinGroupResponse {
            error: self
                .state
                .join_errors
                .lock()
                .pop()
                .unwrap_or_default()
                .into(),
            generation: 1,
            protocol_type: Some(request.protocol_type),
            protocol_name: protocol,
            leader: "m".to_owned(),
            member_id: "m".to_owned(),
            members: vec![v1::GroupMember {
                member_id: "m".to_owned(),
                group_instance_id: None,
                metadata: Bytes::from_static(b"meta"),
            }],
            ..Default::default()
        }))
    }

    async fn sync_group(
        &self,
        request: Request<v1::SyncGroupRequest>,
    ) -> RpcResult<v1::SyncGroupResponse> {
        let assignment = request
            .into_inner()
            .assignments
            .first()
            .map(|a| a.assignment.clone());
        let assignment = assignment.unwrap_or_default();
        Ok(Response::new(v1::SyncGroupResponse {
            assignment,
            ..Default::default()
        }))
    }

    async fn heartbeat(
        &self,
        _: Request<v1::HeartbeatRequest>,
    ) -> RpcResult<v1::HeartbeatResponse> {
        self.hang_if_frozen().await;
        let error = v1::GroupError::RebalanceInProgress.into();
        Ok(Response::new(v1::HeartbeatResponse { error }))
    }

    async fn leave_group(
        &self,
        request: Request<v1::LeaveGroupRequest>,
    ) -> RpcResult<v1::LeaveGroupResponse> {
        let members = request
            .into_inner()
            .members
            .into_iter()
            .map(|m| v1::LeavingMemberResult {
                member_id: m.member_id,
                group_instance_id: m.group_instance_id,
                error: v1::GroupError::UnknownMember.into(),
            });
        Ok(Response::new(v1::LeaveGroupResponse {
            members: members.collect(),
            error: 0,
        }))
    }

    async fn commit_offsets(
        &self,
        request: Request<v1::CommitOffsetsRequest>,
    ) -> RpcResult<v1::CommitOffsetsResponse> {
        Ok(Response::new(committed(request.into_inner())))
    }

    async fn stream_commits(
        &self,
        request: Request<Streaming<v1::StreamedCommitRequest>>,
    ) -> RpcResult<Self::StreamCommitsStream> {
        let state = self.state.clone();
        let responses = request.into_inner().map_ok(move |request| {
            *state.streamed_commits.lock() += 1;
            v1::StreamedCommitResponse {
                request_id: request.request_id,
                outcome: request.commit.map(committed),
            }
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn fetch_offsets(
        &self,
        request: Request<v1::FetchOffsetsRequest>,
    ) -> RpcResult<v1::FetchOffsetsResponse> {
        let request = request.into_inner();
        let mut fetches = self.state.offset_fetches.lock();
        fetches.extend_from_slice(&request.groups);
        let is_unstable = request.require_stable
            && request.knows_unstable
            && self.state.has_unstable_offsets.load(Ordering::Relaxed);
        let groups = request.groups.into_iter().map(|g| v1::GroupOffsets {
            consumer_group: g.consumer_group,
            error: 0,
            offsets: vec![v1::CommittedOffset {
                topic: "t".to_owned(),
                partition: 0,
                offset: 42,
                leader_epoch: 1,
                metadata: "m".repeat(4096),
                unstable: is_unstable,
            }],
        });
        Ok(Response::new(v1::FetchOffsetsResponse {
            groups: groups.collect(),
        }))
    }

    async fn describe_groups(
        &self,
        request: Request<v1::DescribeGroupsRequest>,
    ) -> RpcResult<v1::DescribeGroupsResponse> {
        let groups = request
            .into_inner()
            .groups
            .into_iter()
            .map(|g| v1::DescribedGroup {
                consumer_group: g.consumer_group,
                error: v1::GroupError::UnknownGroup.into(),
                ..Default::default()
            });
        Ok(Response::new(v1::DescribeGroupsResponse {
            groups: groups.collect(),
        }))
    }

    async fn list_groups(
        &self,
        _: Request<v1::ListGroupsRequest>,
    ) -> RpcResult<v1::ListGroupsResponse> {
        self.hang_if_frozen().await;
        let group = v1::ListedGroup {
            consumer_group: format!("group-of-{}", self.broker_id),
            protocol_type: "consumer".to_owned(),
            state: "Stable".to_owned(),
            ..Default::default()
        };
        Ok(Response::new(v1::ListGroupsResponse {
            error: 0,
            groups: vec![group],
        }))
    }

    async fn delete_groups(
        &self,
        request: Request<v1::DeleteGroupsRequest>,
    ) -> RpcResult<v1::DeleteGroupsResponse> {
        let groups = request.into_inner().groups.into_iter();
        let groups = groups.map(|group| v1::DeletedGroup {
            error: deletion_error(&group.consumer_group).into(),
            consumer_group: group.consumer_group,
        });
        let groups = groups.collect();
        Ok(Response::new(v1::DeleteGroupsResponse { groups }))
    }

    async fn delete_offsets(
        &self,
        request: Request<v1::DeleteOffsetsRequest>,
    ) -> RpcResult<v1::DeleteOffsetsResponse> {
        let request = request.into_inner();
        let error = deletion_error(&request.consumer_group);
        let mut results = Vec::new();
        for topic in request.topics {
            results.extend(topic.partitions.iter().map(|at| v1::DeletedOffset {
                topic: topic.topic.clone(),
                partition: *at,
                error: match at {
                    0 => v1::GroupError::None.into(),
                    _ => v1::GroupError::SubscribedToTopic.into(),
                },
            }));
        }
        Ok(Response::new(v1::DeleteOffsetsResponse {
            error: error.into(),
            results,
        }))
    }
}

fn committed(request: v1::CommitOffsetsRequest) -> v1::CommitOffsetsResponse {
    let result = |offset: v1::OffsetToCommit| v1::OffsetCommitResult {
        error: match offset.metadata.as_str() {
            "too large" => v1::GroupError::MetadataTooLarge.into(),
            _ => v1::GroupError::None.into(),
        },
        topic: offset.topic,
        partition: offset.partition,
    };
    v1::CommitOffsetsResponse {
        results: request.offsets.into_iter().map(result).collect(),
    }
}

fn deletion_error(group: &str) -> v1::GroupError {
    match group {
        "with-members" => v1::GroupError::NonEmptyGroup,
        "missing" => v1::GroupError::UnknownGroup,
        _ => v1::GroupError::None,
    }
}
