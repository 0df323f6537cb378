//! Routes that describe the cluster, its controllers, brokers and gateways, from the applied image. Which controllers
//! are up, and the versions and disks of brokers, are fetched for each request.

use axum::Json;
use axum::extract::State;
use chronik_controller_core::page::paginate;
use chronik_controller_core::rpc::rest::gateway_urls;
use chronik_controller_core::sample;
use chronik_controller_core::sample::memory::MemoryFindings;
use chronik_rest::error::{ApiError, ApiPath, ApiQuery};
use chronik_rest_types as dto;
use chronik_rest_types::PageQuery;
use chronik_types::id::BrokerId;
use chronik_types::members::MemberId;

use crate::api::AdminApiState;
use crate::broker_reports::BrokerReports;
use crate::convert;
use crate::health::{self, memory};

/// Overview of the cluster.
#[utoipa::path(get, path = "/v1/cluster", tag = "cluster",
    responses((status = 200, body = dto::Cluster)))]
pub async fn describe_cluster(State(api): State<AdminApiState>) -> Json<dto::Cluster> {
    let counts = api.controller.feed().partition_state_counts();
    let image = &counts.image;
    Json(dto::Cluster {
        cluster_id: image.cluster_id.clone(),
        revision: image.revision,
        controller_leader: image.controller_leader.map(|id| id.0),
        controller_count: image.controllers.len(),
        broker_count: image.brokers.len(),
        fenced_broker_count: image
            .brokers
            .values()
            .filter(|broker| broker.fenced)
            .count(),
        gateway_count: image.gateways.len(),
        topic_count: image.topics.len(),
        partition_count: counts.partition_count,
        leaderless_partition_count: counts.leaderless_count,
        offline_partition_count: Some(api.controller.metrics().offline_partitions().count(&counts)),
        under_replicated_partition_count: counts
            .count_in_state(dto::PartitionState::UnderReplicated),
        reassigning_partition_count: counts.count_in_state(dto::PartitionState::Reassigning),
    })
}

/// All controllers.
#[utoipa::path(get, path = "/v1/controllers", tag = "cluster", params(PageQuery),
    responses((status = 200, body = dto::Controllers)))]
pub async fn list_controllers(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::Controllers>, ApiError> {
    let unreachable = health::controllers::find_unresponsive(&api.controller).await;
    let voters = api.controller.node().voter_ids();
    let image = api.controller.image();
    let controllers = image
        .controllers
        .values()
        .map(|controller| dto::Controller {
            controller_id: controller.controller_id.0,
            rpc_address: controller.rpc_address.clone(),
            rest_address: controller.rest_address.clone(),
            is_leader: image.controller_leader == Some(controller.controller_id),
            is_voter: voters.contains(&controller.controller_id.0),
            ip: image
                .announced_ip(MemberId::Controller(controller.controller_id))
                .map(|ip| ip.to_string()),
            is_up: !unreachable.contains(&controller.controller_id.0),
        })
        .collect();
    // Ids of controllers are far below the sign bit.
    let page = paginate(&query, controllers, |one: &dto::Controller| {
        (String::new(), one.controller_id.cast_signed())
    })?;
    Ok(Json(dto::Controllers {
        controllers: page.items,
        next_page_token: page.next_page_token,
    }))
}

/// All registered brokers.
#[utoipa::path(get, path = "/v1/brokers", tag = "cluster", params(PageQuery),
    responses((status = 200, body = dto::Brokers)))]
pub async fn list_brokers(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::Brokers>, ApiError> {
    let brokers = describe_brokers(&api, &BrokerReports::fetch_versions(&api.controller).await);
    let page = paginate(&query, brokers, |one| (String::new(), one.broker_id.into()))?;
    Ok(Json(dto::Brokers {
        brokers: page.items,
        next_page_token: page.next_page_token,
    }))
}

/// One broker, with its disk and its problems.
#[utoipa::path(get, path = "/v1/brokers/{broker_id}", tag = "cluster",
    params(("broker_id" = i32, Path, description = "Broker id")),
    responses((status = 200, body = dto::Broker)))]
pub async fn describe_broker(
    State(api): State<AdminApiState>,
    ApiPath(broker_id): ApiPath<i32>,
) -> Result<Json<dto::Broker>, ApiError> {
    let reports = BrokerReports::fetch_for_broker(&api.controller, BrokerId(broker_id)).await;
    let broker = describe_brokers(&api, &reports)
        .into_iter()
        .find(|broker| broker.broker_id == broker_id);
    let broker = broker
        .ok_or_else(|| ApiError::not_found(format!("broker {broker_id} is not registered")))?;
    let report = reports.reports.get(&BrokerId(broker_id));
    let mut problems = health::brokers::broker_problems(&reports);
    problems.extend(memory::stalled_pools_problem(
        &memory::with_broker_findings(MemoryFindings::default(), &reports),
    ));
    Ok(Json(dto::Broker {
        disk: report
            .and_then(|one| one.disk)
            .map(sample::convert::disk_to_dto),
        wal_disk: report
            .and_then(|one| one.wal_disk)
            .map(sample::convert::disk_to_dto),
        problems,
        ..broker
    }))
}

/// All live gateways.
#[utoipa::path(get, path = "/v1/gateways", tag = "cluster", params(PageQuery),
    responses((status = 200, body = dto::Gateways)))]
pub async fn list_gateways(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::Gateways>, ApiError> {
    let image = api.controller.image();
    let urls = gateway_urls(&api.controller).await.unwrap_or_default();
    let gateways = Vec::from_iter(
        image
            .gateways
            .values()
            .map(|one| convert::gateway_to_dto(one, &urls)),
    );
    let page = paginate(&query, gateways, |one| (one.gateway_id.clone(), 0))?;
    Ok(Json(dto::Gateways {
        gateways: page.items,
        next_page_token: page.next_page_token,
    }))
}

fn describe_brokers(api: &AdminApiState, reports: &BrokerReports) -> Vec<dto::Broker> {
    let counts = api.controller.feed().partition_state_counts();
    let offline = api.controller.metrics().offline_partitions();
    let leader_counts = offline.leader_counts(&counts);
    counts
        .image
        .brokers
        .values()
        .map(|broker| dto::Broker {
            broker_id: broker.broker_id.0,
            rpc_address: broker.rpc_address.clone(),
            rack: broker.rack.clone(),
            fenced: broker.fenced,
            drain: convert::drain_kind(broker.drain).into(),
            broker_epoch: broker.broker_epoch.0,
            incarnation_id: broker.incarnation_id.to_string(),
            leader_count: leader_counts[&broker.broker_id],
            replica_count: counts.broker(broker.broker_id).replica_count,
            version: reports
                .reports
                .get(&broker.broker_id)
                .map(|report| report.version.clone()),
            disk: None,
            wal_disk: None,
            problems: Vec::new(),
        })
        .collect()
}
