//! Routes for the S3 tier.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use chronik_controller_core::admin::tier_configs::NO_BUCKET;
use chronik_controller_core::broker_calls::RESPONSE_TIMEOUT;
use chronik_controller_core::route_table::RouteTable;
use chronik_proto::v1::repair_bucket_request::Action;
use chronik_proto::v1::tier_admin_server::TierAdmin;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest::AuthRequirement;
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types::{
    BucketContents, BucketRepair, MountedTopic, NewBucketRepair, NewMount, NewRestore, Restored,
    TierCheck, TierPartition, TierQuery, TierStatus, TierTopic,
};
use chronik_security::user::UserRole;
use chronik_tier::{Bucket, TierError};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::topic_config::tier::{TopicTierConfig, is_backed_up};
use tonic::{Request, Response};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::controller::TierController;
use crate::convert;
use crate::service::TierAdminService;
use crate::{contents, status};

/// The routes, by the role that they need. Other clusters' topics are for administrators, because a topic that is
/// mounted under a new name escapes its ACLs.
pub fn table() -> RouteTable<TierController> {
    let read = OpenApiRouter::default().routes(routes!(describe_tier));
    let operate = OpenApiRouter::default().routes(routes!(check_tier));
    let administer = OpenApiRouter::default()
        .routes(routes!(list_bucket))
        .routes(routes!(mount_topic))
        .routes(routes!(restore_cluster))
        .routes(routes!(take_topics_back))
        .routes(routes!(rebuild_manifests))
        .routes(routes!(purge_topic));
    RouteTable::new(vec![
        (AuthRequirement::Role(UserRole::Read), read),
        (AuthRequirement::Role(UserRole::Operate), operate),
        (AuthRequirement::Role(UserRole::Administer), administer),
    ])
}

/// What each topic that uses the tier has on the disks and in the bucket, what waits, and what fails.
#[utoipa::path(get, path = "/v1/tier", tag = "tier", params(TierQuery),
    responses((status = 200, body = TierStatus)))]
async fn describe_tier(
    State(controller): State<TierController>,
    ApiQuery(query): ApiQuery<TierQuery>,
) -> Result<Json<TierStatus>, ApiError> {
    check_topic_uses_bucket(&controller, &query)?;
    let image = controller.image();
    let (topics, known) = match &query.topic {
        Some(name) => {
            let topics = Vec::from_iter(image.topic_by_name(name).cloned());
            let known = status::describe_partitions(&controller, &topics).await;
            (topics, known)
        }
        None => status::describe_all_topics(&controller, RESPONSE_TIMEOUT).await,
    };
    let topics = topics
        .iter()
        .map(|topic| summarize_topic(&image, topic, &known, query.topic.is_some()))
        .collect();
    Ok(Json(TierStatus {
        url: controller.config().bucket.url.clone(),
        topics,
    }))
}

/// Compares the partitions with their manifests, and those with the bucket's objects. It reads no records.
#[utoipa::path(get, path = "/v1/tier/check", tag = "tier", params(TierQuery),
    responses((status = 200, body = TierCheck)))]
async fn check_tier(
    State(controller): State<TierController>,
    ApiQuery(query): ApiQuery<TierQuery>,
) -> Result<Json<TierCheck>, ApiError> {
    check_topic_uses_bucket(&controller, &query)?;
    let bucket = require_bucket(&controller)?;
    // Also shows whether the bucket can be reached, if no topic uses it yet.
    bucket
        .list_folders(chronik_tier::layout::BACKUPS_PREFIX)
        .await
        .map_err(to_api_error)?;
    let report = contents::check_bucket_contents(&controller, bucket, query.topic.as_deref())
        .await
        .map_err(to_api_error)?;
    Ok(Json(convert::tier_check(report)))
}

/// The topics and backups in the bucket, of all clusters.
#[utoipa::path(get, path = "/v1/tier/contents", tag = "tier",
    responses((status = 200, body = BucketContents)))]
async fn list_bucket(
    State(controller): State<TierController>,
) -> Result<Json<BucketContents>, ApiError> {
    let contents = contents::list_bucket_contents(require_bucket(&controller)?)
        .await
        .map_err(to_api_error)?;
    Ok(Json(convert::bucket_contents(contents)))
}

/// Creates a topic from what another cluster has uploaded, and responds when clients can use it.
#[utoipa::path(post, path = "/v1/tier/mounts", tag = "tier", request_body = NewMount,
    responses((status = 201, body = MountedTopic),
        (status = 200, body = MountedTopic, description = "A dry run")))]
async fn mount_topic(
    State(controller): State<TierController>,
    JsonBody(mount): JsonBody<NewMount>,
) -> Result<(StatusCode, Json<MountedTopic>), ApiError> {
    let request = v1::MountTopicRequest {
        topic_id: uuid_bytes(mount.topic_id),
        name: mount.name.unwrap_or_default(),
        take_over: mount.take_over,
        dry_run: mount.dry_run,
        replication_factor: mount.replication_factor.unwrap_or(-1),
    };
    let response = TierAdminService(controller.clone())
        .mount_topic(Request::new(request))
        .await?;
    let mut adopted = await_adoption_result(&controller, response).await?;
    let topic = adopted
        .topics
        .pop()
        .ok_or_else(ApiError::not_yet_in_effect)?;
    let status = if mount.dry_run {
        StatusCode::OK
    } else {
        StatusCode::CREATED
    };
    Ok((
        status,
        Json(MountedTopic {
            warnings: Some(adopted.warnings),
            ..convert::mounted_topic(topic)
        }),
    ))
}

/// Takes over all topics of a cluster that was lost, with their configs and the offsets of its groups. It can be
/// repeated, and is refused while that cluster is running.
#[utoipa::path(post, path = "/v1/tier/restore", tag = "tier", request_body = NewRestore,
    responses((status = 200, body = Restored)))]
async fn restore_cluster(
    State(controller): State<TierController>,
    JsonBody(restore): JsonBody<NewRestore>,
) -> Result<Json<Restored>, ApiError> {
    let request = v1::RestoreClusterRequest {
        cluster_id: restore.cluster_id.unwrap_or_default(),
        replication_factor: restore.replication_factor.unwrap_or(-1),
        read_only: restore.read_only,
        force: restore.force,
        latest_offsets: restore.latest_offsets,
        dry_run: restore.dry_run,
        fingerprint: restore.fingerprint,
    };
    let restored = await_adoption_result(
        &controller,
        TierAdminService(controller.clone())
            .restore_cluster(Request::new(request))
            .await?,
    )
    .await?;
    let offsets_ms = restored.offsets_ms();
    Ok(Json(Restored {
        fingerprint: restored.fingerprint,
        cluster_id: restored.cluster_id,
        backup_ms: restored.backup_ms,
        group_count: restored.group_count,
        offsets_ms: (offsets_ms > 0).then_some(offsets_ms),
        left_out: restored
            .left_out
            .into_iter()
            .map(convert::left_out_topic)
            .collect(),
        warnings: restored.warnings,
        topics: restored
            .topics
            .into_iter()
            .map(convert::mounted_topic)
            .collect(),
    }))
}

/// Takes topics back from another cluster that has taken them over, or from the history before a reset of the disks.
#[utoipa::path(post, path = "/v1/tier/take-back", tag = "tier", request_body = NewBucketRepair,
    responses((status = 200, body = BucketRepair)))]
async fn take_topics_back(
    State(controller): State<TierController>,
    JsonBody(body): JsonBody<NewBucketRepair>,
) -> Result<Json<BucketRepair>, ApiError> {
    change_bucket(&controller, Action::TakeBack, body).await
}

/// Rebuilds a topic's missing or damaged manifests from its segments.
#[utoipa::path(post, path = "/v1/tier/rebuild", tag = "tier", request_body = NewBucketRepair,
    responses((status = 200, body = BucketRepair)))]
async fn rebuild_manifests(
    State(controller): State<TierController>,
    JsonBody(body): JsonBody<NewBucketRepair>,
) -> Result<Json<BucketRepair>, ApiError> {
    change_bucket(&controller, Action::Rebuild, body).await
}

/// Deletes all objects of a topic that no running cluster has. Of this cluster's topics, it deletes only the objects
/// that no manifest names.
#[utoipa::path(post, path = "/v1/tier/purge", tag = "tier", request_body = NewBucketRepair,
    responses((status = 200, body = BucketRepair)))]
async fn purge_topic(
    State(controller): State<TierController>,
    JsonBody(body): JsonBody<NewBucketRepair>,
) -> Result<Json<BucketRepair>, ApiError> {
    change_bucket(&controller, Action::Purge, body).await
}

async fn change_bucket(
    controller: &TierController,
    action: Action,
    body: NewBucketRepair,
) -> Result<Json<BucketRepair>, ApiError> {
    let request = v1::RepairBucketRequest {
        action: action.into(),
        topic: body.topic.unwrap_or_default(),
        dry_run: body.dry_run,
        force: body.force,
        fingerprint: body.fingerprint,
    };
    let response = TierAdminService(controller.clone())
        .repair_bucket(Request::new(request))
        .await?
        .into_inner();
    if let Some(problem) = ApiError::from_admin_error(response.error(), response.error_message) {
        return Err(problem);
    }
    Ok(Json(BucketRepair {
        fingerprint: response.fingerprint,
        changes: response.changes,
        losses: response.losses,
    }))
}

async fn await_adoption_result(
    controller: &TierController,
    response: Response<v1::TopicsFromBucket>,
) -> Result<v1::TopicsFromBucket, ApiError> {
    controller.await_response_revision(&response).await;
    let adopted = response.into_inner();
    ApiError::from_admin_error(adopted.error(), adopted.error_message.clone())
        .map_or(Ok(adopted), Err)
}

fn require_bucket(controller: &TierController) -> Result<&Bucket, ApiError> {
    controller
        .bucket()
        .ok_or_else(|| ApiError::invalid_request(NO_BUCKET))
}

fn check_topic_uses_bucket(controller: &TierController, query: &TierQuery) -> Result<(), ApiError> {
    let Some(name) = &query.topic else {
        return Ok(());
    };
    let image = controller.image();
    let topic = image
        .topic_by_name(name)
        .ok_or_else(|| ApiError::unknown_topic(name))?;
    if TopicTierConfig::new(&topic.configs).may_have_objects() || is_backed_up(&image, topic) {
        return Ok(());
    }
    Err(ApiError::invalid_request(format!(
        "topic '{name}' does not have remote.storage.enable=true"
    )))
}

fn summarize_topic(
    image: &ClusterImage,
    topic: &Topic,
    known: &status::TierPartitionStates,
    with_partitions: bool,
) -> TierTopic {
    let config = TopicTierConfig::new(&topic.configs);
    let modes = [
        (config.is_read_only(), "read-only"),
        (!config.is_enabled && !is_backed_up(image, topic), "off"),
        (config.is_copy_disabled, "copy-disabled"),
    ];
    let partitions = topic
        .partitions
        .iter()
        .map(|one| convert::tier_partition(one.partition.0, known.get(&one.raft_group_id)));
    let partitions: Vec<TierPartition> = partitions.collect();
    // A sum without one of its parts would look like lost records.
    let sum = |of: fn(&TierPartition) -> Option<u64>| partitions.iter().map(of).sum();
    let mut failures = partitions.iter().filter_map(|one| one.failure.clone());
    TierTopic {
        name: topic.name.to_string(),
        mode: modes
            .into_iter()
            .find(|(applies, _)| *applies)
            .map_or("uploading", |(_, mode)| mode)
            .to_owned(),
        local_bytes: sum(|one| one.local_bytes),
        bucket_bytes: sum(|one| one.bucket_bytes),
        waiting_bytes: sum(|one| one.waiting_bytes),
        waiting_ms: partitions
            .iter()
            .try_fold(0, |longest, one| Some(one.waiting_ms?.max(longest))),
        failing_count: failures.clone().count(),
        failure: failures.next(),
        partitions: with_partitions.then_some(partitions),
    }
}

fn to_api_error(error: TierError) -> ApiError {
    ApiError::bucket_failed(error.to_string())
}
