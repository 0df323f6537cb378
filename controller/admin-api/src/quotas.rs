//! Routes for quotas.

use axum::extract::State;
use axum::{Extension, Json};
use chronik_controller_core::page::paginate;
use chronik_rest::RestCaller;
use chronik_rest::error::{ApiError, ApiQuery, JsonBody};
use chronik_rest_types as dto;
use chronik_rest_types::PageQuery;
use chronik_security::change::SecurityChange;
use chronik_security::principal::USER_PREFIX;
use chronik_security::quota::{
    EntityQuotas, InvalidQuota, QuotaChange, QuotaEntity, QuotaKey, USER,
};
use chronik_types::resource_configs::{ResourceConfigs, ResourceKind};

use crate::api::AdminApiState;
use crate::parameters::odd_name_error;

/// Quotas, by entity.
#[utoipa::path(get, path = "/v1/quotas", tag = "security", params(PageQuery),
    responses((status = 200, body = dto::Quotas)))]
pub async fn list_quotas(
    State(api): State<AdminApiState>,
    ApiQuery(page): ApiQuery<PageQuery>,
) -> Result<Json<dto::Quotas>, ApiError> {
    let image = api.controller.image();
    api.run_slow_work(move || {
        let all = EntityQuotas::all(&image.resource_configs).collect();
        let page = paginate(&page, all, |quota| (quota.entity.to_string(), 0))?;
        let listed = page.items.iter().map(|quota| {
            let checked = quota.entity.check_can_match(&image.resource_configs);
            dto::Quota {
                unmatched: checked.err().map(|why| why.to_string()),
                ..quota_to_dto(quota)
            }
        });
        Ok(Json(dto::Quotas {
            quotas: listed.collect(),
            next_page_token: page.next_page_token,
        }))
    })
    .await?
}

/// Sets and removes quotas of one entity. A new quota that would not apply to what it seems to name is refused.
#[utoipa::path(patch, path = "/v1/quotas", tag = "security", request_body = dto::QuotaChange,
    responses((status = 200, body = dto::AlteredQuota)))]
pub async fn alter_quota(
    State(api): State<AdminApiState>,
    Extension(caller): Extension<RestCaller>,
    JsonBody(body): JsonBody<dto::QuotaChange>,
) -> Result<Json<dto::AlteredQuota>, ApiError> {
    let image = api.controller.image();
    let (entity, change) = parse_quota_change(&body, &image.resource_configs)
        .map_err(|error| ApiError::invalid_request(error.to_string()))?;
    if sets_a_value(&body) && !body.exact_names {
        entity
            .check_can_match(&image.resource_configs)
            .map_err(odd_name_error)?;
    }
    let mut changed = false;
    if !body.validate_only {
        let changes = vec![SecurityChange::Quota(change)];
        let done = api.change_security(&caller, changes).await?;
        changed = done.iter().any(|one| one.has_effect);
    }
    let image = api.controller.image();
    let find = move || {
        let stored =
            EntityQuotas::all(&image.resource_configs).find(|quota| quota.entity == entity);
        stored.unwrap_or(EntityQuotas {
            entity,
            values: Vec::new(),
        })
    };
    Ok(Json(dto::AlteredQuota {
        changed,
        quota: quota_to_dto(&api.run_slow_work(find).await?),
    }))
}

fn sets_a_value(body: &dto::QuotaChange) -> bool {
    body.values.values().any(Option::is_some)
}

/// A user may be written as in ACLs. The prefix stays for exact names, and to remove a quota that is stored with it.
fn parse_entity(
    body: &dto::QuotaChange,
    resources: &ResourceConfigs,
) -> Result<QuotaEntity, InvalidQuota> {
    let given = QuotaEntity::new(
        body.entity
            .iter()
            .map(|(entity_type, name)| (&**entity_type, name.as_deref())),
    )?;
    let stored = resources.get(ResourceKind::Quota, &given.to_string());
    if body.exact_names || (!sets_a_value(body) && !stored.is_empty()) {
        return Ok(given);
    }
    QuotaEntity::new(given.parts().map(|(entity_type, name)| {
        let plain = name.and_then(|name| name.strip_prefix(USER_PREFIX));
        (entity_type, plain.filter(|_| entity_type == USER).or(name))
    }))
}

fn parse_quota_change(
    body: &dto::QuotaChange,
    resources: &ResourceConfigs,
) -> Result<(QuotaEntity, QuotaChange), InvalidQuota> {
    let entity = parse_entity(body, resources)?;
    // Kafka's API ignores the removal of a misspelled key.
    for key in body.values.keys() {
        QuotaKey::from_name(key)?;
    }
    let change = QuotaChange::new(
        &entity,
        body.values.iter().map(|(key, value)| (&**key, *value)),
    )?;
    Ok((entity, change))
}

fn quota_to_dto(quota: &EntityQuotas) -> dto::Quota {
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
        unmatched: None,
    }
}
