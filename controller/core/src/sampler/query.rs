//! Requests for the sample, and the service `Samples` that brings them to the leader. Only the response's page travels.
//!
//! Invariant: if there is no leader, or it is unreachable, this controller responds without rates.

use std::time::{Duration, Instant};

use chronik_client::rpc;
use chronik_proto::v1;
use chronik_rest_types::{self as dto, PageQuery};
use chronik_types::id::RaftGroupId;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use super::overview;
use crate::controller::work_pools::{self, WorkKind};
use crate::controller::{ControllerHandle, ControllerRole, now};
use crate::sample::response::SAMPLE_RESPONSE_TIMEOUT;
use crate::sample::{HistorySubject, SampleView, lists};
use crate::visible::VisibleResources;

/// Longer than the sample in progress and the next one take together.
const SAMPLE_WAIT: Duration = SAMPLE_RESPONSE_TIMEOUT.saturating_mul(5);
const LEADER_WAIT: Duration = Duration::from_secs(3);

/// Controllers of different releases exchange this as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub enum SampleQuery {
    Stats,
    /// Not from the sample, but also only in the memory of the leader.
    Balancer,
    /// From the gateways' last heartbeats.
    GatewayMemory,
    /// The partitions that only the brokers' reports show as offline.
    ReportedOffline,
    /// From the brokers' reports of progress.
    CatchUpOverview,
    /// The replicas of each of these partitions that are behind.
    CatchUps(Vec<RaftGroupId>),
    Topics(dto::TopicStatsQuery, PageQuery),
    Groups(dto::GroupQuery, PageQuery),
    History {
        subject: HistorySubject,
        after_ms: Option<i64>,
    },
    Outdate,
}

pub struct SamplesRpc(pub ControllerHandle);

/// Returns the response as JSON.
pub fn query_sample(
    controller: &ControllerHandle,
    query: SampleQuery,
) -> BoxFuture<'_, Result<String, Status>> {
    Box::pin(async move {
        match forward_to_leader(controller, &query).await? {
            Some(json) => Ok(json),
            None => evaluate_in_pool(controller, query).await,
        }
    })
}

/// The leader's response as JSON. `None` if this controller follows no leader, or gets no response from it.
pub async fn forward_to_leader(
    controller: &ControllerHandle,
    query: &SampleQuery,
) -> Result<Option<String>, Status> {
    let role = *controller.role().borrow();
    if let ControllerRole::Follower { leader } = role
        && let Some(channel) = controller.peers().channel(leader)
    {
        let request = v1::QuerySampleRequest {
            query: to_json(query)?,
        };
        match timeout(LEADER_WAIT, rpc::samples(channel).query_sample(request)).await {
            Ok(Ok(response)) => return Ok(Some(response.into_inner().json)),
            Ok(Err(status)) if status.code() == Code::InvalidArgument => return Err(status),
            failure => tracing::debug!(?failure, "the leading controller sent no sample"),
        }
    }
    Ok(None)
}

/// The groups that a user without a role may see, as JSON. This controller has checked the login, so it responds from a
/// sample of its own.
pub fn visible_groups<'a>(
    controller: &'a ControllerHandle,
    query: &'a dto::GroupQuery,
    page: &'a PageQuery,
    visible: &'a VisibleResources,
) -> BoxFuture<'a, Result<String, Status>> {
    Box::pin(async move {
        let view = view_for_list(controller, query.fresh).await?;
        to_json(&lists::list_groups(
            &view,
            &controller.image(),
            query,
            page,
            visible,
        )?)
    })
}

/// Makes the next list show a change of a group that is complete now.
pub async fn invalidate_sample(controller: &ControllerHandle) {
    // If this fails, the sample's age limit still applies.
    let _ = query_sample(controller, SampleQuery::Outdate).await;
}

#[tonic::async_trait]
impl v1::samples_server::Samples for SamplesRpc {
    async fn query_sample(
        &self,
        request: Request<v1::QuerySampleRequest>,
    ) -> Result<Response<v1::QuerySampleResponse>, Status> {
        let query = serde_json::from_str(&request.get_ref().query)
            .map_err(|_| Status::unimplemented("this controller does not know the query"))?;
        let json = evaluate_in_pool(&self.0, query).await?;
        Ok(Response::new(v1::QuerySampleResponse { json }))
    }
}

async fn evaluate_in_pool(
    controller: &ControllerHandle,
    query: SampleQuery,
) -> Result<String, Status> {
    work_pools::run(controller, WorkKind::Calls, |own| async move {
        evaluate_query(&own, query).await
    })
    .await
}

async fn evaluate_query(
    controller: &ControllerHandle,
    query: SampleQuery,
) -> Result<String, Status> {
    let samples = controller.samples();
    match query {
        SampleQuery::Stats => to_json(&overview::cluster_stats(
            controller,
            &recent_view(controller).await?,
        )),
        SampleQuery::Balancer => {
            to_json(&crate::scheduler::balancer::status::describe_balancer(controller).await?)
        }
        SampleQuery::GatewayMemory => {
            to_json(&samples.gateways.memory_findings(&controller.image()))
        }
        SampleQuery::ReportedOffline => {
            to_json(controller.metrics().offline_partitions().reported())
        }
        SampleQuery::CatchUpOverview => to_json(&controller.catch_up_overview()),
        SampleQuery::CatchUps(groups) => to_json(&lagging_replicas(controller, groups)),
        SampleQuery::Topics(query, page) => to_json(&lists::list_topics(
            &view_for_list(controller, query.fresh).await?,
            &controller.image(),
            &controller.metrics().offline_partitions(),
            &query,
            &page,
        )?),
        SampleQuery::Groups(query, page) => to_json(&lists::list_groups(
            &view_for_list(controller, query.fresh).await?,
            &controller.image(),
            &query,
            &page,
            &VisibleResources::default(),
        )?),
        SampleQuery::History { subject, after_ms } => to_json(&dto::History {
            interval_ms: controller.config().sample_interval_ms,
            points: samples
                .history
                .lock()
                .read_and_watch_series(&subject, after_ms),
        }),
        SampleQuery::Outdate => {
            *samples.group_changed_at.lock() = Some(Instant::now());
            to_json(&())
        }
    }
}

/// Only the partitions that have such replicas, and none unless this controller leads.
fn lagging_replicas(
    controller: &ControllerHandle,
    groups: Vec<RaftGroupId>,
) -> Vec<(RaftGroupId, Vec<dto::CatchUp>)> {
    if *controller.role().borrow() != ControllerRole::Leader {
        return Vec::new();
    }
    let (moves, now) = (controller.lock_move_tracker(), now());
    let of = |group| (group, moves.catch_ups.lagging_replicas(group, now));
    let all = groups.into_iter().map(of);
    all.filter(|(_, replicas)| !replicas.is_empty()).collect()
}

async fn recent_view(controller: &ControllerHandle) -> Result<SampleView, Status> {
    with_sample_timeout(controller.samples().wait_for_recent_view()).await
}

async fn view_for_list(
    controller: &ControllerHandle,
    fresh: Option<bool>,
) -> Result<SampleView, Status> {
    match fresh {
        Some(true) => {
            with_sample_timeout(controller.samples().wait_for_sample_since(Instant::now())).await
        }
        _ => recent_view(controller).await,
    }
}

async fn with_sample_timeout(view: impl Future<Output = SampleView>) -> Result<SampleView, Status> {
    let view = timeout(SAMPLE_WAIT, view).await;
    view.map_err(|_| Status::unavailable("the controller took no sample in time"))
}

fn to_json(value: &impl Serialize) -> Result<String, Status> {
    serde_json::to_string(value).map_err(|error| Status::internal(error.to_string()))
}
