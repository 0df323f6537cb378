//! Routes for placement: partitions by state, moves of replicas, leader elections, rebalancing.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::page::paginate;
use chronik_controller_core::placement::plan::{PlanConditions, plan_balance};
use chronik_controller_core::scheduler::run::operator_plan_conditions;
use chronik_proto::v1::admin_server::Admin;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{CancelReassignmentsQuery, PageQuery, PartitionQuery};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{BrokerId, RaftGroupId};
use tonic::{Request, Response};

use crate::api::AdminApiState;
use crate::broker_reports::BrokerReports;
use crate::catch_up::{self, PartitionCatchUps};
use crate::convert;

const TIMEOUT_MS: u32 = 10_000;
/// Most refusals that one problem spells out.
const NAMED_REFUSALS_MAX: usize = 5;

/// Partitions of all topics, or only those of one topic, on one broker or in one state that needs attention.
#[utoipa::path(get, path = "/v1/partitions", tag = "placement",
    params(PartitionQuery, PageQuery),
    responses((status = 200, body = dto::Partitions)))]
pub async fn list_partitions(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<PartitionQuery>,
    ApiQuery(page): ApiQuery<PageQuery>,
) -> Result<Json<dto::Partitions>, ApiError> {
    let wants_offline = query.state == Some(dto::PartitionState::Offline);
    let broker_reports = if wants_offline {
        BrokerReports::fetch(&api.controller).await
    } else {
        BrokerReports::new(api.controller.image(), Vec::new())
    };
    let image = &broker_reports.image;
    let topics: Vec<&Topic> = match &query.topic {
        None => image.topics.values().map(|topic| &**topic).collect(),
        Some(name) => {
            let topic = image.topic_by_name(name);
            vec![topic.ok_or_else(|| ApiError::unknown_topic(name))?]
        }
    };
    let partitions = topics
        .into_iter()
        .flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
    let matching = partitions.filter(|(topic, partition)| {
        let is_in = |state| broker_reports.is_partition_in_state(topic, partition, state);
        query.state.is_none_or(is_in)
            && query
                .internal
                .is_none_or(|internal| internal == topic.is_internal())
            && query
                .broker
                .is_none_or(|id| partition.replica_on_broker(BrokerId(id)).is_some())
    });
    let page = paginate(&page, matching.collect(), |(topic, partition)| {
        // A tilde sorts after every character of a topic's name.
        let last = if topic.is_internal() { "~" } else { "" };
        (
            format!("{last}{}", topic.name),
            partition.partition.0.into(),
        )
    })?;
    let groups = Vec::from_iter(page.items.iter().map(|(_, one)| one.raft_group_id));
    let catch_ups = PartitionCatchUps::fetch(&api.controller, groups).await;
    let offline = api.controller.metrics().offline_partitions();
    let shown = page.items.into_iter();
    let shown = shown.map(|(topic, partition)| dto::PartitionOfTopic {
        topic: topic.name.to_string(),
        topic_id: Some(topic.topic_id.0),
        min_insync_replicas: partition
            .min_insync_replicas(&image.configs_with_defaults(topic, partition.leader)),
        partition: convert::partition_to_dto(
            partition,
            wants_offline || offline.contains(image, topic, partition),
        ),
        catch_ups: catch_ups
            .partition_catch_ups(partition.raft_group_id)
            .to_vec(),
    });
    Ok(Json(dto::Partitions {
        partitions: shown.collect(),
        next_page_token: page.next_page_token,
    }))
}

/// Requested moves of replicas that are not finished, with their progress.
#[utoipa::path(get, path = "/v1/reassignments", tag = "placement", params(PageQuery),
    responses((status = 200, body = dto::Reassignments)))]
pub async fn list_reassignments(
    State(api): State<AdminApiState>,

    ApiQuery(query): ApiQuery<PageQuery>,
) -> Result<Json<dto::Reassignments>, ApiError> {
    let reassignments = list_moves(&api).await?.into_inner().reassignments;
    let page = paginate(&query, reassignments, |one| {
        (one.topic.clone(), one.partition.into())
    })?;
    let reported = page.items.iter().filter_map(|one| one.progress.as_ref());
    let groups = Vec::from_iter(reported.map(|progress| RaftGroupId(progress.raft_group_id)));
    let (catch_ups, overview) = tokio::join!(
        PartitionCatchUps::fetch(&api.controller, groups),
        catch_up::fetch_overview(&api.controller)
    );
    let shown = page.items.into_iter();
    Ok(Json(dto::Reassignments {
        reassignments: shown
            .map(|one| convert::reassignment_to_dto(one, &catch_ups))
            .collect(),
        catch_up: overview.moves,
        next_page_token: page.next_page_token,
    }))
}

/// Requests moves of replicas. Each partition has its own result; the moves continue in the background.
#[utoipa::path(post, path = "/v1/reassignments", tag = "placement",
    request_body = dto::NewReassignments,
    responses((status = 200, body = dto::PartitionResults)))]
pub async fn alter_reassignments(
    State(api): State<AdminApiState>,

    JsonBody(body): JsonBody<dto::NewReassignments>,
) -> Result<Json<dto::PartitionResults>, ApiError> {
    let request = v1::AlterReassignmentsRequest {
        changes: body.partitions.iter().map(to_change).collect(),
        validate_only: body.validate_only,
        ..Default::default()
    };
    submit_reassignments(&api, request).await
}

/// Cancels moves of replicas: all, those of a topic, or one. The partitions return to their original replicas.
///
/// A move that a drain or healing would start again is refused.
#[utoipa::path(delete, path = "/v1/reassignments", tag = "placement", params(CancelReassignmentsQuery),
    responses((status = 200, body = dto::PartitionResults)))]
pub async fn cancel_reassignments(
    State(api): State<AdminApiState>,

    ApiQuery(query): ApiQuery<CancelReassignmentsQuery>,
) -> Result<Json<dto::PartitionResults>, ApiError> {
    if query.partition.is_some() && query.topic.is_none() {
        return Err(ApiError::invalid_request("'partition' needs 'topic'"));
    }
    if query.target.is_some() && query.partition.is_none() {
        return Err(ApiError::invalid_request("'target' needs 'partition'"));
    }
    let planned_from = query.target.as_deref().map(parse_broker_list).transpose()?;
    let listed = list_moves(&api).await?;
    let moving = listed.get_ref().reassignments.iter().filter(|one| {
        query.topic.as_ref().is_none_or(|topic| *topic == one.topic)
            && query.partition.is_none_or(|index| index == one.partition)
    });
    let request = v1::AlterReassignmentsRequest {
        changes: moving
            .map(|one| v1::ReassignmentChange {
                topic: one.topic.clone(),
                partition: one.partition,
                target: None,
                planned_from: planned_from.clone(),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    if request.changes.is_empty() {
        let image = image_for_listing(&api, &listed).await?;
        if let Some(topic) = &query.topic
            && image.topic_by_name(topic).is_none()
        {
            return Err(ApiError::unknown_topic(topic));
        }
        if query.partition.is_some() {
            return Err(ApiError::not_found("no move of the partition is under way"));
        }
    }
    submit_reassignments(&api, request).await
}

/// Makes preferred leaders take over at once, for the given partitions or for all.
#[utoipa::path(post, path = "/v1/leader-elections", tag = "placement",
    request_body = dto::NewElections,
    responses((status = 200, body = dto::PartitionResults)))]
pub async fn elect_leaders(
    State(api): State<AdminApiState>,

    JsonBody(body): JsonBody<dto::NewElections>,
) -> Result<Json<dto::PartitionResults>, ApiError> {
    let reference = |one: dto::PartitionRef| v1::PartitionRef {
        topic: one.topic,
        partition: one.partition,
    };
    let request = v1::ElectLeadersRequest {
        all: body.partitions.is_none(),
        partitions: body
            .partitions
            .unwrap_or_default()
            .into_iter()
            .map(reference)
            .collect(),
        unclean: body.unclean,
        timeout_ms: body.timeout_ms.unwrap_or(TIMEOUT_MS),
    };
    let response = api.admin.elect_leaders(Request::new(request)).await?;
    api.controller.await_response_revision(&response).await;
    to_partition_results(response.into_inner())
}

/// Balances replicas and preferred leaders over the brokers.
///
/// Plans as the balancer does, but all at once. Requests the moves unless it is a dry run. With `moves`, it requests
/// those and no others.
#[utoipa::path(post, path = "/v1/rebalance", tag = "placement", request_body = dto::NewRebalance,
    responses((status = 200, body = dto::Rebalance)))]
pub async fn rebalance(
    State(api): State<AdminApiState>,

    JsonBody(body): JsonBody<dto::NewRebalance>,
) -> Result<Json<dto::Rebalance>, ApiError> {
    let (mut moves, excluded_topic_count) = match body.moves {
        Some(moves) => {
            let moves = moves.into_iter().map(previewed_move);
            let moves = moves.collect::<Result<Vec<_>, _>>()?;
            let image = fetch_latest_image(&api).await?;
            let (moves, spared): (Vec<_>, Vec<_>) = moves
                .into_iter()
                .partition(|one| body.include_excluded || !copies_excluded_topic(&image, one));
            let spared_topics = BTreeSet::from_iter(spared.into_iter().map(|one| one.topic));
            (moves, spared_topics.len())
        }
        None => plan_moves(&api, body.include_excluded).await?,
    };
    if !body.dry_run && !moves.is_empty() {
        let change = |one: &dto::RebalanceMove| {
            to_change(&dto::NewReassignment {
                topic: one.topic.clone(),
                partition: one.partition,
                replicas: one.to.clone(),
                topic_id: one.topic_id,
                planned_from: Some(one.from.clone()),
            })
        };
        let request = v1::AlterReassignmentsRequest {
            changes: moves.iter().map(change).collect(),
            cause: v1::reassignment::Cause::Balance.into(),
            keep_replication_factor: true,
            validate_only: false,
        };
        let Json(outcomes) = submit_reassignments(&api, request).await?;
        moves = accepted_moves(moves, outcomes);
    }
    Ok(Json(dto::Rebalance {
        executed: !body.dry_run,
        moves,
        excluded_topic_count,
    }))
}

/// The moves of a rebalance, and the number of topics that it leaves alone.
async fn plan_moves(
    api: &AdminApiState,
    includes_excluded: bool,
) -> Result<(Vec<dto::RebalanceMove>, usize), ApiError> {
    let usage = api.controller.samples().recent_usage().await;
    let conditions = PlanConditions {
        spares_excluded_topics: !includes_excluded,
        ..operator_plan_conditions(&api.controller, usage)
    };
    let image = fetch_latest_image(api).await?;
    let excluded = image.facts.excluded_topics.iter();
    let spared_count = excluded
        .filter(|id| !includes_excluded && image.topic(**id).is_some())
        .count();
    let moves = api.run_slow_work(move || plan_rebalance(&image, &conditions));
    Ok((moves.await?, spared_count))
}

/// The topic may have been excluded since the preview. A new order is still allowed, as `leader.racks` may need it.
fn copies_excluded_topic(image: &ClusterImage, one: &dto::RebalanceMove) -> bool {
    let topic = image.topic_by_name(&one.topic);
    topic.is_some_and(|topic| image.facts.excluded_topics.contains(&topic.topic_id))
        && one.to.iter().any(|id| !one.from.contains(id))
}

fn previewed_move(one: dto::NewReassignment) -> Result<dto::RebalanceMove, ApiError> {
    let from = one.planned_from;
    Ok(dto::RebalanceMove {
        topic: one.topic,
        topic_id: one.topic_id,
        partition: one.partition,
        from: from
            .ok_or_else(|| ApiError::invalid_request("each of 'moves' needs 'planned_from'"))?,
        to: one.replicas,
    })
}

fn to_change(one: &dto::NewReassignment) -> v1::ReassignmentChange {
    let list = |broker_ids| v1::BrokerList { broker_ids };
    v1::ReassignmentChange {
        topic: one.topic.clone(),
        partition: one.partition,
        target: Some(list(one.replicas.clone())),
        planned_from: one.planned_from.clone().map(list),
        topic_id: one.topic_id.map(uuid_bytes).unwrap_or_default(),
    }
}

fn parse_broker_list(text: &str) -> Result<v1::BrokerList, ApiError> {
    let ids = text
        .split(',')
        .map(str::parse)
        .collect::<Result<Vec<i32>, _>>();
    let broker_ids =
        ids.map_err(|_| ApiError::invalid_request("'target' must be broker ids, such as 4,2,3"))?;
    Ok(v1::BrokerList { broker_ids })
}

/// The moves without those that were refused because their partition or a broker has changed since they were planned.
fn accepted_moves(
    moves: Vec<dto::RebalanceMove>,
    outcomes: dto::PartitionResults,
) -> Vec<dto::RebalanceMove> {
    let outcomes = moves.into_iter().zip(outcomes.partitions);
    let accepted = outcomes.filter(|(_, result)| result.problem.is_none());
    accepted.map(|(one, _)| one).collect()
}

fn plan_rebalance(image: &ClusterImage, conditions: &PlanConditions) -> Vec<dto::RebalanceMove> {
    let moves = plan_balance(image, conditions)
        .moves
        .into_iter()
        .filter_map(|one| {
            Some(dto::RebalanceMove {
                topic: image.topic(one.at.topic_id)?.name.to_string(),
                topic_id: Some(one.at.topic_id.0),
                partition: one.at.partition.0,
                from: raw_broker_ids(&one.from),
                to: raw_broker_ids(&one.to),
            })
        });
    moves.collect()
}

fn raw_broker_ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

type ListedMoves = Response<v1::ListReassignmentsResponse>;

/// All moves, as the leader reports them.
async fn list_moves(api: &AdminApiState) -> Result<ListedMoves, ApiError> {
    let request = v1::ListReassignmentsRequest::default();
    let listed = api.admin.list_reassignments(Request::new(request));
    Ok(listed.await?)
}

/// The leader's image, or a later one.
pub(super) async fn fetch_latest_image(api: &AdminApiState) -> Result<Arc<ClusterImage>, ApiError> {
    // Any response has the leader's revision. Naming one partition spares the leader the search for all moves.
    let request = v1::ListReassignmentsRequest {
        partitions: vec![v1::PartitionRef::default()],
    };
    image_for_listing(
        api,
        &api.admin.list_reassignments(Request::new(request)).await?,
    )
    .await
}

/// The image from which the leader listed the moves, or a later one. This controller may lag behind.
async fn image_for_listing(
    api: &AdminApiState,
    listed: &ListedMoves,
) -> Result<Arc<ClusterImage>, ApiError> {
    let image = api.controller.await_image_for_response(listed).await;
    image.ok_or_else(|| ApiError::unavailable("this controller lags behind: ask another one"))
}

async fn submit_reassignments(
    api: &AdminApiState,

    request: v1::AlterReassignmentsRequest,
) -> Result<Json<dto::PartitionResults>, ApiError> {
    let response = api.admin.alter_reassignments(Request::new(request)).await?;
    api.controller.await_response_revision(&response).await;
    to_partition_results(response.into_inner())
}

/// The results of all partitions. If all were refused, one problem of the first one's type that counts them.
fn to_partition_results(
    results: v1::PartitionResults,
) -> Result<Json<dto::PartitionResults>, ApiError> {
    let mut partitions = Vec::with_capacity(results.partitions.len());
    for result in results.partitions {
        let name = format!("{}-{}", result.topic, result.partition);
        let error = result.error();
        let detail = format!("{name}: {}", result.error_message);
        partitions.push(dto::PartitionResult {
            topic: result.topic,
            partition: result.partition,
            problem: ApiError::from_admin_error(error, detail).map(|error| error.0),
        });
    }
    if partitions.iter().all(|one| one.problem.is_some())
        && let Some(mut problem) = partitions.iter_mut().find_map(|one| one.problem.take())
    {
        let others = partitions.iter().filter_map(|one| one.problem.as_ref());
        for other in others.take(NAMED_REFUSALS_MAX - 1) {
            problem.detail = format!("{}; {}", problem.detail, other.detail);
        }
        if partitions.len() > 1 {
            problem.detail = format!(
                "all {} partitions were refused: {}",
                partitions.len(),
                problem.detail
            );
        }
        return Err(ApiError(problem));
    }
    Ok(Json(dto::PartitionResults { partitions }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebalance_shows_only_the_moves_that_were_accepted() {
        let one = |partition| dto::RebalanceMove {
            topic: "t".to_owned(),
            topic_id: None,
            partition,
            from: vec![1],
            to: vec![2],
        };
        let result = |partition, error: v1::AdminError| v1::PartitionResult {
            topic: "t".to_owned(),
            partition,
            error: error.into(),
            error_message: String::new(),
        };
        let refused = v1::AdminError::UnknownPartition;
        let response = |first| v1::PartitionResults {
            partitions: vec![result(0, first), result(1, refused)],
        };
        let Json(outcomes) = to_partition_results(response(v1::AdminError::None)).unwrap();
        let left = accepted_moves(vec![one(0), one(1)], outcomes);
        let left: Vec<i32> = left.iter().map(|one| one.partition).collect();
        assert_eq!(left, [0]);
        let detail = to_partition_results(response(refused))
            .unwrap_err()
            .0
            .detail;
        assert_eq!(detail, "all 2 partitions were refused: t-0: ; t-1: ");
    }
}
