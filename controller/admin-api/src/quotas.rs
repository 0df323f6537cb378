//! Routes for quotas.

use axum::extract::State;
use axum::{Extension, Json};
use chronik_controller_core::page::page_of;
use chronik_rest::Caller;
use chronik_rest::error::{ApiError, JsonBody, QueryOf};
use chronik_rest_types as dto;
use chronik_rest_types::PageQuery;
use chronik_security::change::Change;
use chronik_security::quota::{Entity, InvalidQuota, Quota, QuotaChange, QuotaKey};

use crate::api::Api;

/// Quotas, by entity.
#[utoipa::path(get, path = "/v1/quotas", tag = "security", params(PageQuery),
    responses((status = 200, body = dto::Quotas)))]
pub async fn list_quotas(
    State(api): State<Api>,
    QueryOf(page): QueryOf<PageQuery>,
) -> Result<Json<dto::Quotas>, ApiError> {
    let image = api.controller.image();
    api.run_aside(move || {
        let all = Quota::all(&image.resource_configs).collect();
        let page = page_of(&page, all, |quota| (quota.entity.to_string(), 0))?;
        Ok(Json(dto::Quotas {
            quotas: page.items.iter().map(describe).collect(),
            next_page_token: page.next_page_token,
        }))
    })
    .await?
}

/// Sets and removes quotas of one entity.
#[utoipa::path(patch, path = "/v1/quotas", tag = "security", request_body = dto::QuotaChange,
    responses((status = 200, body = dto::AlteredQuota)))]
pub async fn alter_quota(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    JsonBody(body): JsonBody<dto::QuotaChange>,
) -> Result<Json<dto::AlteredQuota>, ApiError> {
    let (entity, change) =
        read(&body).map_err(|error| ApiError::invalid_request(error.to_string()))?;
    let done = api
        .change_security(&caller, vec![Change::Quota(change)])
        .await?;
    let image = api.controller.image();
    let find = move || Quota::all(&image.resource_configs).find(|quota| quota.entity == entity);
    let none = dto::Quota {
        entity: body.entity,
        values: Default::default(),
    };
    Ok(Json(dto::AlteredQuota {
        changed: done.iter().any(|one| one.has_effect),
        quota: api.run_aside(find).await?.as_ref().map_or(none, describe),
    }))
}

fn read(body: &dto::QuotaChange) -> Result<(Entity, QuotaChange), InvalidQuota> {
    let entity = Entity::new(
        body.entity
            .iter()
            .map(|(entity_type, name)| (&**entity_type, name.as_deref())),
    )?;
    // Kafka's API ignores the removal of a misspelled key.
    for key in body.values.keys() {
        QuotaKey::named(key)?;
    }
    let change = QuotaChange::new(
        &entity,
        body.values.iter().map(|(key, value)| (&**key, *value)),
    )?;
    Ok((entity, change))
}

fn describe(quota: &Quota) -> dto::Quota {
    let parts = quota.entity.parts();
    dto::Quota {
        entity: parts
            .map(|(entity_type, name)| (entity_type.to_owned(), name.map(str::to_owned)))
            .collect(),
        values: quota
            .values
            .iter()
            .map(|(key, value)| (key.name().to_owned(), *value))
            .collect(),
    }
}
