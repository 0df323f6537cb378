//! ListGroups, versions 0 to 5: the groups of the brokers for which the connection answers.

use std::collections::HashSet;

use chronik_proto::v1;
use chronik_security::acl::CLUSTER;
use chronik_types::id::BrokerId;
use chronik_types::topic_name::CONSUMER_OFFSETS;
use futures::future::join_all;

use super::coordinator::{COORDINATOR_TIMEOUT, replacement_of_all, unless_replaced};
use super::resolve;
use crate::authorization::needs::list_groups::{DESCRIBE_CLUSTER, DESCRIBE_GROUP};
use crate::error::{ErrorCode, group_error};
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::list_groups_response::ListedGroup;
use crate::services::{RequestContext, Services};

pub async fn handle(
    context: RequestContext,
    request: m::ListGroupsRequest,
) -> m::ListGroupsResponse {
    let services = &context.services;
    let snapshot = services.cache.load();
    let brokers = resolve::live_brokers_here(&context, &snapshot);
    let answers = join_all(brokers.into_iter().map(|id| list(services, id))).await;
    let (has_state, has_type) = (among(&request.states_filter), among(&request.types_filter));
    let mut groups = Vec::new();
    let mut error = ErrorCode::None;
    for answer in answers {
        match answer {
            Ok(answer) => {
                if error == ErrorCode::None {
                    error = group_error(answer.error());
                }
                groups.extend(
                    answer
                        .groups
                        .into_iter()
                        .filter(|g| has_state(&g.state) && has_type(type_of(g))),
                );
            }
            Err(code) => error = code,
        }
    }
    if !context.may(DESCRIBE_CLUSTER, CLUSTER) {
        groups.retain(|group| context.may(DESCRIBE_GROUP, &group.consumer_group));
    }
    let groups = groups
        .into_iter()
        .map(|group| {
            message!(ListedGroup {
                group_type: type_of(&group).into(),
                group_id: group.consumer_group.into(),
                protocol_type: group.protocol_type.into(),
                group_state: group.state.into(),
            })
        })
        .collect();
    message!(m::ListGroupsResponse {
        error_code: error.code(),
        groups: groups
    })
}

async fn list(
    services: &Services,
    broker_id: BrokerId,
) -> Result<v1::ListGroupsResponse, ErrorCode> {
    let link = services
        .router
        .link(broker_id)
        .ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let is_replaced = replacement_of_all(services, CONSUMER_OFFSETS, broker_id);
    let mut client = link.groups();
    match unless_replaced(
        COORDINATOR_TIMEOUT,
        is_replaced,
        client.list_groups(v1::ListGroupsRequest {}),
    )
    .await
    {
        Ok(Ok(answer)) => Ok(answer.into_inner()),
        Ok(Err(_)) | Err(_) => Err(ErrorCode::CoordinatorNotAvailable),
    }
}

/// An empty filter lets everything pass. Case is ignored.
fn among(filter: &[StrBytes]) -> impl Fn(&str) -> bool {
    let wanted: HashSet<String> = filter.iter().map(|one| one.to_ascii_lowercase()).collect();
    move |value| wanted.is_empty() || wanted.contains(&value.to_ascii_lowercase())
}

fn type_of(group: &v1::ListedGroup) -> &str {
    match group.group_type.as_str() {
        "" => "classic",
        other => other,
    }
}
