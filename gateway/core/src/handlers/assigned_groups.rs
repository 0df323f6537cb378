//! What the APIs of consumer groups (KIP-848) and share groups (KIP-932) have in common: the calls to their
//! coordinators.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_client::rpc::TracedChannel;
use chronik_proto::v1;
use chronik_proto::v1::GroupError;
use chronik_proto::v1::assigned_groups_client::AssignedGroupsClient;
use chronik_types::id::TopicId;
use tonic::{Response, Status};
use uuid::Uuid;

use super::coordinator::{COORDINATOR_TIMEOUT, call_coordinator};
use super::share_exchange::GroupRequestError;
use crate::authorization::needs::RequiredRight;
use crate::error::{ErrorCode, group_error};
use crate::leader_router::BrokerLink;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages::{self as m, StrBytes, WireUuid};
use crate::services::RequestContext;

/// Sends a request to a group's coordinator. `error_of` returns a response's error, and its message if it has one.
pub async fn call_group_coordinator<A, F>(
    context: &RequestContext,
    group: &str,
    call: impl Fn(AssignedGroupsClient<TracedChannel>, v1::GroupRef) -> F,
    error_of: impl Fn(&A) -> (GroupError, &str),
) -> Result<A, GroupRequestError>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    if group.is_empty() {
        return Err((ErrorCode::InvalidGroupId, None));
    }
    let call = |link: &BrokerLink, raft_group_id| {
        let consumer_group = group.to_owned();
        call(
            link.assigned_groups_client(),
            v1::GroupRef {
                raft_group_id,
                consumer_group,
            },
        )
    };
    let response = call_coordinator(
        &context.services,
        group,
        COORDINATOR_TIMEOUT,
        call,
        |response| error_of(response).0,
    )
    .await;
    let response = response.map_err(|code| (code, None))?;
    match error_of(&response) {
        (GroupError::None, _) => Ok(response),
        (error, message) => Err((
            group_error(error),
            (!message.is_empty()).then(|| message.to_owned().into()),
        )),
    }
}

/// Adds the client's id and host to a heartbeat, and sends it.
pub async fn send_heartbeat(
    context: &RequestContext,
    group: &str,
    topic_right: RequiredRight,
    mut request: v1::MemberHeartbeatRequest,
) -> Result<v1::MemberHeartbeatResponse, GroupRequestError> {
    for name in request.topics.iter().flat_map(|topics| &topics.names) {
        context
            .authorize(topic_right, name)
            .map_err(|code| (code, None))?;
    }
    if group.is_empty() {
        return Err((
            ErrorCode::InvalidRequest,
            Some("GroupId can't be empty.".into()),
        ));
    }
    request.client_id = context.client_id.clone();
    request.client_host = format!("/{}", context.origin.client_host);
    let call = |mut client: AssignedGroupsClient<TracedChannel>, group: v1::GroupRef| {
        let request = v1::MemberHeartbeatRequest {
            raft_group_id: group.raft_group_id,
            consumer_group: group.consumer_group,
            ..request.clone()
        };
        async move { client.member_heartbeat(request).await }
    };
    call_group_coordinator(context, group, call, |response| {
        (response.error(), &response.error_message)
    })
    .await
}

/// Returns the group, and the snapshot in which the client may describe all its assigned topics.
pub async fn describe_assigned_group(
    context: &RequestContext,
    group: &str,
    kind: v1::GroupKind,
    [group_right, topic_right]: [RequiredRight; 2],
) -> Result<(v1::DescribeAssignedGroupResponse, Arc<CachedMetadata>), GroupRequestError> {
    context
        .authorize(group_right, group)
        .map_err(|code| (code, None))?;
    let call = |mut client: AssignedGroupsClient<TracedChannel>, group| async move {
        let request = v1::DescribeAssignedGroupRequest {
            group: Some(group),
            kind: kind.into(),
        };
        client.describe_assigned_group(request).await
    };
    let described = call_group_coordinator(context, group, call, |response| {
        (response.error(), &response.error_message)
    })
    .await?;
    let snapshot = context.services.cache.load();
    let sets = described.members.iter().flat_map(|member| {
        // The description of a share group has no targets.
        let target = member
            .target
            .as_ref()
            .filter(|_| kind == v1::GroupKind::Consumer);
        member.assignment.iter().chain(target)
    });
    let ids: BTreeSet<TopicId> = sets
        .flat_map(|set| &set.topics)
        .map(|one| parse_topic_id(&one.topic_id))
        .collect();
    for topic in ids.into_iter().filter_map(|id| snapshot.image.topic(id)) {
        let why = "The group has described topic(s) that the client is not authorized to describe.";
        context
            .authorize(topic_right, &topic.name)
            .map_err(|code| (code, Some(why.into())))?;
    }
    Ok((described, snapshot))
}

pub fn topic_names(names: Option<Vec<StrBytes>>) -> Option<v1::TopicNames> {
    let names = names?.into_iter().map(StrBytes::into_string).collect();
    Some(v1::TopicNames { names })
}

/// An id that does not have 16 bytes is that of no topic.
pub fn parse_topic_id(bytes: &[u8]) -> TopicId {
    TopicId(Uuid::from_slice(bytes).unwrap_or_default())
}

/// Id, name and partitions of the topics that still exist.
pub fn resolve_existing_topics(
    snapshot: &CachedMetadata,
    set: Option<v1::PartitionSet>,
) -> impl Iterator<Item = (WireUuid, StrBytes, Vec<i32>)> {
    set.into_iter()
        .flat_map(|set| set.topics)
        .filter_map(|one| {
            let topic = snapshot.image.topic(parse_topic_id(&one.topic_id))?;
            Some((
                m::wire_uuid(topic.topic_id.0),
                (&*topic.name).into(),
                one.partitions,
            ))
        })
}
