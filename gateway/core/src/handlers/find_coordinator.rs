//! FindCoordinator, versions 0 to 6. The first request of each kind creates `__consumer_offsets` or
//! `__transaction_state`.

use std::collections::BTreeSet;

use chronik_security::acl::CLUSTER;
use chronik_types::id::BrokerId;

use super::{coordinator, metadata};
use crate::authorization::needs::find_coordinator::{
    CLUSTER_ACTION, DESCRIBE_GROUP, DESCRIBE_TRANSACTIONAL_ID,
};
use crate::error::ErrorCode;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::fetch::NodeEndpoint;
use crate::protocol::messages as m;
use crate::protocol::messages::StrBytes;
use crate::protocol::messages::find_coordinator_response::Coordinator;
use crate::services::RequestContext;

/// Key types: 0 group, 1 transaction, 2 the state of a share partition, which only Kafka's brokers look for.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
/// First version with the key type `SHARE`.
const SHARE_FROM: i16 = 6;
/// First version with several keys in one request.
const BATCHES_FROM: i16 = 4;

pub async fn handle(
    context: RequestContext,
    request: m::FindCoordinatorRequest,
) -> m::FindCoordinatorResponse {
    let keys = if context.version < BATCHES_FROM {
        std::slice::from_ref(&request.key)
    } else {
        &request.coordinator_keys
    };
    let allowed: Vec<_> = keys
        .iter()
        .map(|key| authorize_key(&context, request.key_type, key))
        .collect();
    let mut ensured = Ok(());
    if allowed.iter().any(Result::is_ok) {
        ensured = ensure_coordinator_topic(&context, request.key_type).await;
    }
    let snapshot = context.services.cache.load();
    let alive = metadata::live_brokers(&context.services, &snapshot.image);
    let find = |key: &StrBytes| {
        ensured.map_err(|code| match code {
            ErrorCode::InvalidRequest => code,
            // Whatever prevents the creation of the topic, the client should try again.
            _ => ErrorCode::CoordinatorNotAvailable,
        })?;
        coordinator_node(&context, &snapshot, &alive, request.key_type, key)
    };
    if context.version < BATCHES_FROM {
        return single_key_response(
            allowed[0].and_then(|()| find(&request.key)),
            context.version,
        );
    }
    let coordinators = keys
        .iter()
        .zip(allowed)
        .map(|(key, allowed)| coordinator_entry(key, allowed.and_then(|()| find(key))))
        .collect();
    message!(m::FindCoordinatorResponse {
        coordinators: coordinators
    })
}

fn authorize_key(context: &RequestContext, key_type: i8, key: &str) -> Result<(), ErrorCode> {
    match key_type {
        GROUP => context.authorize(DESCRIBE_GROUP, key),
        TRANSACTION => context.authorize(DESCRIBE_TRANSACTIONAL_ID, key),
        SHARE if context.version >= SHARE_FROM => context.authorize(CLUSTER_ACTION, CLUSTER),
        _ => Ok(()),
    }
}

/// Creates the topic whose partitions have coordinators of this type, if it does not exist yet.
async fn ensure_coordinator_topic(context: &RequestContext, key_type: i8) -> Result<(), ErrorCode> {
    let services = &context.services;
    match key_type {
        GROUP => services.ensure_offsets_topic().await?,
        TRANSACTION => services.ensure_transactions_topic().await?,
        _ => return Err(ErrorCode::InvalidRequest),
    };
    Ok(())
}

fn coordinator_node(
    context: &RequestContext,
    snapshot: &CachedMetadata,
    alive: &BTreeSet<BrokerId>,
    key_type: i8,
    key: &StrBytes,
) -> Result<NodeEndpoint, ErrorCode> {
    let partition = match key_type {
        TRANSACTION => coordinator::transaction_coordinator_partition(snapshot, key)?,
        _ => coordinator::group_coordinator_partition(snapshot, key)?,
    };
    let leader = context.services.router.leader(&partition);
    leader
        .filter(|leader| alive.contains(&leader.broker_id))
        .and_then(|leader| context.origin.address_view(snapshot).node(leader.broker_id))
        .ok_or(ErrorCode::CoordinatorNotAvailable)
}

fn error_message_for(code: ErrorCode) -> Option<StrBytes> {
    match code {
        ErrorCode::InvalidRequest => Some("only groups and transactions have coordinators".into()),
        ErrorCode::ClusterAuthorizationFailed => code.denial_message(),
        _ => None,
    }
}

fn coordinator_entry(key: &StrBytes, found: Result<NodeEndpoint, ErrorCode>) -> Coordinator {
    match found {
        Ok(node) => message!(Coordinator {
            key: key.clone(),
            node_id: node.broker_id,
            host: node.host.into(),
            port: i32::from(node.port),
        }),
        Err(code) => message!(Coordinator {
            key: key.clone(),
            node_id: -1,
            port: -1,
            error_code: code.code(),
            error_message: error_message_for(code),
        }),
    }
}

fn single_key_response(
    found: Result<NodeEndpoint, ErrorCode>,
    version: i16,
) -> m::FindCoordinatorResponse {
    match found {
        Ok(node) => message!(m::FindCoordinatorResponse {
            node_id: node.broker_id,
            host: node.host.into(),
            port: i32::from(node.port),
        }),
        Err(code) => message!(m::FindCoordinatorResponse {
            error_code: code.code(),
            error_message: error_message_for(code)
                .or(code.denial_message())
                .filter(|_| version >= 1),
            node_id: -1,
            port: -1,
        }),
    }
}
