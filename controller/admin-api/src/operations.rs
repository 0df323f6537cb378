//! Routes to operate brokers and the cluster: drain, decommission, unregister, settings.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin;
use chronik_rest::error::{ApiError, ApiPath, JsonBody};
use chronik_rest_types as dto;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::connection_limits;
use chronik_types::id::BrokerId;
use tonic::Request;

use crate::api::AdminApiState;
use crate::recovery::kept_logs;
use crate::{catch_up, convert};

/// Starts to move leadership off a broker, and for a decommission all replicas. Never ends a decommission.
#[utoipa::path(post, path = "/v1/brokers/{broker_id}/drain", tag = "cluster",
    params(("broker_id" = i32, Path, description = "Broker id")),
    request_body = dto::NewDrain,
    responses((status = 200, body = dto::Drain)))]
pub async fn drain_broker(
    State(api): State<AdminApiState>,

    ApiPath(broker_id): ApiPath<i32>,
    JsonBody(body): JsonBody<dto::NewDrain>,
) -> Result<Json<dto::Drain>, ApiError> {
    let drain = match body.decommission {
        true => v1::Drain::Replicas,
        false => v1::Drain::Leaders,
    };
    set_drain(&api, broker_id, drain).await
}

/// What is left to do for a drain.
#[utoipa::path(get, path = "/v1/brokers/{broker_id}/drain", tag = "cluster",
    params(("broker_id" = i32, Path, description = "Broker id")),
    responses((status = 200, body = dto::Drain)))]
pub async fn describe_drain(
    State(api): State<AdminApiState>,
    ApiPath(broker_id): ApiPath<i32>,
) -> Result<Json<dto::Drain>, ApiError> {
    let Json(mut drain) = drain_status(&api, &api.controller.image(), broker_id).await?;
    if !drain.done && drain.drain != dto::DrainKind::None.into() {
        let overview = catch_up::fetch_overview(&api.controller).await;
        let is_moving = drain.drain == dto::DrainKind::Replicas.into() && drain.moving_count > 0;
        drain.catch_up = if is_moving {
            overview.moves
        } else {
            overview.needed
        };
    }
    Ok(Json(drain))
}

/// Ends a drain: the broker may lead and hold replicas again. Unfinished moves off the broker are cancelled.
#[utoipa::path(delete, path = "/v1/brokers/{broker_id}/drain", tag = "cluster",
    params(("broker_id" = i32, Path, description = "Broker id")),
    responses((status = 200, body = dto::Drain)))]
pub async fn end_drain(
    State(api): State<AdminApiState>,

    ApiPath(broker_id): ApiPath<i32>,
) -> Result<Json<dto::Drain>, ApiError> {
    set_drain(&api, broker_id, v1::Drain::None).await
}

/// Removes a broker from the cluster. It has to be stopped and must hold no replicas.
#[utoipa::path(delete, path = "/v1/brokers/{broker_id}", tag = "cluster",
    params(("broker_id" = i32, Path, description = "Broker id")),
    responses((status = 204)))]
pub async fn unregister_broker(
    State(api): State<AdminApiState>,

    ApiPath(broker_id): ApiPath<i32>,
) -> Result<StatusCode, ApiError> {
    let request = v1::UnregisterBrokerRequest { broker_id };
    let response = api.admin.unregister_broker(Request::new(request)).await?;
    api.controller.await_response_revision(&response).await;
    check_broker_result(response.into_inner())?;
    Ok(StatusCode::NO_CONTENT)
}

/// Settings of the whole cluster that can be changed at run time.
#[utoipa::path(get, path = "/v1/cluster/settings", tag = "cluster",
    responses((status = 200, body = dto::ClusterSettings)))]
pub async fn describe_settings(State(api): State<AdminApiState>) -> Json<dto::ClusterSettings> {
    let image = api.controller.image();
    Json(convert::cluster_settings((&image.settings).into(), &image))
}

/// Changes settings of the whole cluster. Those that the request does not name keep their values.
#[utoipa::path(patch, path = "/v1/cluster/settings", tag = "cluster",
    request_body = dto::ClusterSettingsChange,
    responses((status = 200, body = dto::ClusterSettings)))]
pub async fn alter_settings(
    State(api): State<AdminApiState>,

    JsonBody(change): JsonBody<dto::ClusterSettingsChange>,
) -> Result<Json<dto::ClusterSettings>, ApiError> {
    // Checked first and stored last, so that a refused request changes nothing.
    alter_connection_limits(&api, &change.connection_limits, true).await?;
    let request = v1::AlterClusterSettingsRequest {
        reassignment_parallel_max: change.reassignment_parallel_max,
        reassignment_bytes_per_second: change.reassignment_bytes_per_second,
        leader_balance_enable: change.leader_balance_enable,
    };
    let response = api
        .admin
        .alter_cluster_settings(Request::new(request))
        .await?;
    api.controller.await_response_revision(&response).await;
    alter_connection_limits(&api, &change.connection_limits, false).await?;
    let settings = convert::cluster_settings(response.into_inner(), &api.controller.image());
    Ok(Json(settings))
}

/// The limits are configs of all brokers, so that Kafka's tools see and change the same values.
async fn alter_connection_limits(
    api: &AdminApiState,
    limits: &BTreeMap<String, Option<String>>,
    validate_only: bool,
) -> Result<(), ApiError> {
    if limits.is_empty() {
        return Ok(());
    }
    let known = connection_limits::NAMES;
    if limits.keys().any(|name| !known.contains(&name.as_str())) {
        let why = format!("the limits on connections are {}", known.join(", "));
        return Err(ApiError::invalid_request(why));
    }
    let changes = dto::ConfigChanges {
        configs: limits.clone(),
        validate_only,
        ..dto::ConfigChanges::default()
    };
    crate::cluster_configs::alter_for_all_brokers(api, changes).await
}

async fn set_drain(
    api: &AdminApiState,

    broker_id: i32,
    drain: v1::Drain,
) -> Result<Json<dto::Drain>, ApiError> {
    let request = v1::SetBrokerDrainRequest {
        broker_id,
        drain: drain.into(),
    };
    let response = api.admin.set_broker_drain(Request::new(request)).await?;
    let image = api.await_image_for_response(&response).await;
    check_broker_result(response.into_inner())?;
    drain_status(api, &*image?, broker_id).await
}

fn check_broker_result(result: v1::BrokerResult) -> Result<(), ApiError> {
    ApiError::from_admin_error(result.error(), result.error_message).map_or(Ok(()), Err)
}

async fn drain_status(
    api: &AdminApiState,
    image: &ClusterImage,
    broker_id: i32,
) -> Result<Json<dto::Drain>, ApiError> {
    let id = BrokerId(broker_id);
    let broker = image.brokers.get(&id);
    let broker =
        broker.ok_or_else(|| ApiError::not_found(format!("broker {id} is not registered")))?;
    let partitions = || image.topics.values().flat_map(|topic| &topic.partitions);
    let held = || partitions().filter(|partition| partition.replica_on_broker(id).is_some());
    let leader_count = partitions().filter(|p| p.leader == Some(id)).count();
    // No other broker could lead these: they have one replica, or no other replica is in sync.
    let stuck_count = held()
        .filter(|p| p.leader == Some(id) && p.isr.iter().all(|other| *other == id))
        .count();
    let replica_count = held().count();
    let drain = convert::drain_kind(broker.drain);
    let left = match drain {
        dto::DrainKind::None => None,
        dto::DrainKind::Leaders => Some(leader_count),
        dto::DrainKind::Replicas => Some(replica_count),
    };
    // The operator is going to discard its disk.
    let check = match drain == dto::DrainKind::Replicas && replica_count == 0 {
        true => kept_logs::check_last_copies(&api.controller, image, broker).await,
        false => None,
    };
    let (last_copy_check, waits_for) =
        check.map_or((None, None), |(state, why)| (Some(state.into()), why));
    Ok(Json(dto::Drain {
        broker_id,
        drain: drain.into(),
        leader_count,
        replica_count,
        moving_count: held()
            .filter(|p| p.removing_brokers().contains(&id))
            .count(),
        stuck_leader_count: stuck_count,
        done: left == Some(0) && waits_for.is_none(),
        waits_for,
        last_copy_check,
        catch_up: None,
    }))
}
