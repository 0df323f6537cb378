//! DescribeGroups, versions 0 to 6.

use chronik_proto::v1;
use chronik_proto::v1::GroupError;
use chronik_security::acl::ResourceType;

use super::coordinator::{self, COORDINATOR_TIMEOUT};
use super::topic_results::truncate_message;
use crate::authorization::needs::describe_groups::DESCRIBE_GROUP;
use crate::error::{ErrorCode, group_error};
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use crate::services::RequestContext;

/// First version in which a group that does not exist is an error and not a dead group.
const UNKNOWN_IS_ERROR_FROM: i16 = 6;

pub async fn handle(
    context: RequestContext,
    request: m::DescribeGroupsRequest,
) -> m::DescribeGroupsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    for group_id in request.groups {
        if let Err(code) = context.authorize(DESCRIBE_GROUP, &group_id) {
            groups.push(failed_group(group_id, code));
            continue;
        }
        let mut group = describe_group(&context, group_id).await;
        if request.include_authorized_operations && context.version >= 3 {
            group.authorized_operations =
                context.authorized_operations(ResourceType::Group, &group.group_id);
        }
        groups.push(group);
    }
    message!(m::DescribeGroupsResponse { groups: groups })
}

async fn describe_group(context: &RequestContext, group_id: StrBytes) -> DescribedGroup {
    let consumer_group = group_id.to_string();
    let response = coordinator::call_classic_coordinator(
        &context.services,
        &group_id,
        COORDINATOR_TIMEOUT,
        |mut client, raft_group_id| {
            let consumer_group = consumer_group.clone();
            let groups = vec![v1::GroupRef {
                raft_group_id,
                consumer_group,
            }];
            async move {
                client
                    .describe_groups(v1::DescribeGroupsRequest { groups })
                    .await
            }
        },
        |response: &v1::DescribeGroupsResponse| {
            response
                .groups
                .first()
                .map_or(GroupError::NotCoordinator, v1::DescribedGroup::error)
        },
    )
    .await;
    match response.map(|response| response.groups.into_iter().next()) {
        Ok(Some(group)) => match group.error() {
            GroupError::None => to_described_group(group_id, group),
            GroupError::UnknownGroup => unknown_group(group_id, context.version),
            error => failed_group(group_id, group_error(error)),
        },
        Ok(None) => failed_group(group_id, ErrorCode::CoordinatorNotAvailable),
        Err(code) => failed_group(group_id, code),
    }
}

fn to_described_group(group_id: StrBytes, group: v1::DescribedGroup) -> DescribedGroup {
    let members = group
        .members
        .into_iter()
        .map(|member| {
            message!(DescribedGroupMember {
                member_id: member.member_id.into(),
                group_instance_id: member.group_instance_id.map(StrBytes::from),
                client_id: member.client_id.into(),
                client_host: member.client_host.into(),
                member_metadata: member.metadata,
                member_assignment: member.assignment,
            })
        })
        .collect();
    // During a rebalance, the protocol may change.
    let protocol = (group.state == "Stable").then_some(group.protocol_name);
    message!(DescribedGroup {
        group_id: group_id,
        group_state: group.state.into(),
        protocol_type: group.protocol_type.into(),
        protocol_data: protocol.unwrap_or_default().into(),
        members: members,
    })
}

fn unknown_group(group_id: StrBytes, version: i16) -> DescribedGroup {
    let mut group = message!(DescribedGroup {
        group_state: "Dead".into()
    });
    if version >= UNKNOWN_IS_ERROR_FROM {
        group.error_code = ErrorCode::GroupIdNotFound.code();
        group.error_message = Some(truncate_message(&format!(
            "Group {} not found.",
            &*group_id
        )));
    }
    group.group_id = group_id;
    group
}

fn failed_group(group_id: StrBytes, code: ErrorCode) -> DescribedGroup {
    message!(DescribedGroup {
        group_id: group_id,
        error_code: code.code()
    })
}
