//! Routes for transactions as their coordinators have them.
//!
//! Invariant: an abort goes through the coordinator, so it ends the transaction in all its partitions or in none.

mod coordinator;
pub mod hanging;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::broker_calls::{conflict_error, retry_while_unavailable};
use chronik_controller_core::page::paginate;
use chronik_proto::v1;
use chronik_proto::v1::admin_server::Admin as _;
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::{IdQuery, PageQuery, TransactionQuery};

use crate::api::AdminApiState;
use crate::parameters::{ClientChosenId, parse_choice};
use coordinator::TransactionCoordinatorClient;

const ONGOING: &str = "Ongoing";
const PREPARE_COMMIT: &str = "PrepareCommit";
const PREPARE_ABORT: &str = "PrepareAbort";
const COMPLETE_ABORT: &str = "CompleteAbort";
const STATES: [&str; 6] = [
    "Empty",
    ONGOING,
    PREPARE_COMMIT,
    PREPARE_ABORT,
    "CompleteCommit",
    COMPLETE_ABORT,
];
/// After this epoch, a transactional id needs a new producer id.
const LAST_EPOCH: i32 = i16::MAX as i32 - 1;

/// Transactional ids, with the state of their latest transactions.
#[utoipa::path(get, path = "/v1/transactions", tag = "transactions", params(TransactionQuery, PageQuery),
    responses((status = 200, body = dto::Transactions)))]
pub async fn list_transactions(
    State(api): State<AdminApiState>,
    ApiQuery(query): ApiQuery<TransactionQuery>,
    ApiQuery(page): ApiQuery<PageQuery>,
) -> Result<Json<dto::Transactions>, ApiError> {
    let state = parse_choice("state", query.state.as_deref(), &STATES)?;
    let is_by_age = parse_choice("sort", query.sort.as_deref(), &["name", "open"])? == Some("open");
    let search = query.search.unwrap_or_default().to_lowercase();
    let image = api.controller.image();
    match (&query.topic, query.partition) {
        (Some(name), _) if image.topic_by_name(name).is_none() => {
            return Err(ApiError::unknown_topic(name));
        }
        (None, Some(_)) => return Err(ApiError::invalid_request("partition needs topic")),
        _ => {}
    }
    let (mut all, has_all_ids) =
        coordinator::list_available_transactions(&api.controller, &image).await;
    let open_ms_min = query.open_ms_min;
    let filter = move || {
        all.retain(|one| {
            state.is_none_or(|state| one.state == state)
                && one.open_ms >= open_ms_min
                && one.transactional_id.to_lowercase().contains(&search)
        });
        all
    };
    let mut all = api.run_slow_work(filter).await?;
    // Topics take a further call to the coordinators, so those beyond the page are fetched only to filter by them.
    let is_by_topic = query.topic.is_some();
    let has_needed_topics =
        !is_by_topic || coordinator::fill_in_topics(&api.controller, &image, &mut all).await;
    let complete = has_all_ids && has_needed_topics;
    let select_page = move || -> Result<dto::Transactions, ApiError> {
        if let Some(topic) = &query.topic {
            all.retain(|one| is_open_in(one, topic, query.partition));
        }
        let total_count = all.len();
        let page = paginate(&page, all, |one| {
            let since = one.open_ms.and(one.started_at_ms).unwrap_or(i64::MAX);
            let id = &one.transactional_id;
            (
                if is_by_age {
                    format!("{since:019}:{id}")
                } else {
                    id.clone()
                },
                0,
            )
        })?;
        let (transactions, next_page_token) = (page.items, page.next_page_token);
        Ok(dto::Transactions {
            transactions,
            total_count,
            complete,
            next_page_token,
        })
    };
    let mut listed = api.run_slow_work(select_page).await??;
    if !is_by_topic {
        coordinator::fill_in_topics(&api.controller, &image, &mut listed.transactions).await;
    }
    Ok(Json(listed))
}

fn is_open_in(transaction: &dto::Transaction, topic: &str, partition: Option<i32>) -> bool {
    (transaction.topics.iter().flatten()).any(|one| {
        one.topic == topic && partition.is_none_or(|index| one.partitions.contains(&index))
    })
}

/// One transactional id, with the partitions of its open transaction.
#[utoipa::path(get, path = "/v1/transactions/{transactional_id}", tag = "transactions",
    params(("transactional_id" = String, Path, description = "Transactional id"), IdQuery),
    responses((status = 200, body = dto::Transaction)))]
pub async fn describe_transaction(
    State(api): State<AdminApiState>,
    ClientChosenId(id): ClientChosenId,
) -> Result<Json<dto::Transaction>, ApiError> {
    let describe = || async {
        TransactionCoordinatorClient::for_transactional_id(&api.controller, &id)?
            .describe(&id)
            .await
    };
    retry_while_unavailable(describe)
        .await?
        .map(Json)
        .ok_or_else(|| unknown_id_error(&id))
}

/// Aborts an ongoing transaction, as its timeout would. Its producer can no longer commit it.
#[utoipa::path(post, path = "/v1/transactions/{transactional_id}/abort", tag = "transactions",
    params(("transactional_id" = String, Path, description = "Transactional id"), IdQuery),
    request_body = dto::NewAbort,
    responses((status = 200, body = dto::Transaction)))]
pub async fn abort_transaction(
    State(api): State<AdminApiState>,
    ClientChosenId(id): ClientChosenId,
    JsonBody(body): JsonBody<dto::NewAbort>,
) -> Result<Json<dto::Transaction>, ApiError> {
    retry_while_unavailable(|| abort_at_coordinator(&api, &id, body.started_at_ms))
        .await
        .map(Json)
}

async fn abort_at_coordinator(
    api: &AdminApiState,
    id: &str,
    started_at_ms: Option<i64>,
) -> Result<dto::Transaction, ApiError> {
    let coordinator = TransactionCoordinatorClient::for_transactional_id(&api.controller, id)?;
    let clock_ms = coordinator.fetch_clock_ms().await?;
    let open = coordinator
        .describe(id)
        .await?
        .ok_or_else(|| unknown_id_error(id))?;
    if open.state != ONGOING {
        return Err(conflict_error(format!(
            "'{id}' has no ongoing transaction: its state is {}",
            open.state
        )));
    }
    if started_at_ms.is_some() && started_at_ms != open.started_at_ms {
        return Err(conflict_error(format!(
            "that transaction of '{id}' has ended, and another one is open"
        )));
    }
    let mut new_producer_id = -1;
    if open.producer_epoch >= LAST_EPOCH {
        let request = tonic::Request::new(v1::AllocateProducerIdsRequest { count: 1 });
        new_producer_id = api
            .admin
            .allocate_producer_ids(request)
            .await?
            .into_inner()
            .first;
    }
    coordinator.abort(&open, clock_ms, new_producer_id).await?;
    let is_aborted =
        |now: &dto::Transaction| [PREPARE_ABORT, COMPLETE_ABORT].contains(&now.state.as_str());
    match coordinator
        .describe(id)
        .await
        .ok()
        .flatten()
        .filter(is_aborted)
    {
        Some(now) if now.started_at_ms == open.started_at_ms => Ok(now),
        // Before KIP-890, one epoch has many transactions, so the coordinator could not refuse the abort.
        Some(now) if now.producer_epoch == open.producer_epoch + 1 => Err(conflict_error(format!(
            "the producer of '{id}' ended that transaction at the same moment; the abort hit its next one"
        ))),
        _ => Ok(dto::Transaction {
            state: PREPARE_ABORT.to_owned(),
            ..open
        }),
    }
}

fn unknown_id_error(id: &str) -> ApiError {
    ApiError::not_found(format!("there is no transactional id '{id}'"))
}
