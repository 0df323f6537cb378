//! Routes that bring back the configs of groups that restored controllers have forgotten.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use chronik_controller_core::holdings::fetch_holdings;
use chronik_controller_core::rpc::decisions::DecisionsRpc;
use chronik_controller_metadata::command::decision::{GroupRecovery, OperatorDecision};
use chronik_rest::error::{ApiError, JsonBody};
use chronik_rest::preview::{check_fingerprint, fingerprint};
use chronik_rest_types::{ForgottenGroup, ForgottenGroups, NewGroupRecoveries};
use chronik_types::resource_configs::ResourceKind;

use super::{PLAN_TIMEOUT, conflict_error, raw_broker_ids};
use crate::api::AdminApiState;

/// Groups whose configs were changed between a backup of the controllers and its restore.
#[utoipa::path(get, path = "/v1/recovery/groups", tag = "recovery", responses((status = 200, body = ForgottenGroups)))]
pub async fn list_forgotten_groups(State(api): State<AdminApiState>) -> Json<ForgottenGroups> {
    let image = api.controller.image();
    let holdings = fetch_holdings(&api.controller, &image, Vec::new(), PLAN_TIMEOUT).await;
    let found = holdings.forgotten_group_configs(&image).into_iter();
    let groups = found.map(|(name, configs)| {
        let restored = image.resource_configs.get(ResourceKind::Group, name);
        ForgottenGroup {
            name: name.to_owned(),
            configs: configs.clone(),
            restored_configs: restored.clone(),
            fingerprint: Some(fingerprint((configs, restored))),
        }
    });
    Json(ForgottenGroups {
        groups: groups.collect(),
        unreachable_brokers: raw_broker_ids(&holdings.unreachable),
    })
}

/// Puts the configs of groups back as the brokers last saw them.
#[utoipa::path(post, path = "/v1/recovery/groups", tag = "recovery", request_body = NewGroupRecoveries,
    responses((status = 200, body = ForgottenGroups)))]
pub async fn recover_groups(
    State(api): State<AdminApiState>,
    JsonBody(body): JsonBody<NewGroupRecoveries>,
) -> Result<Json<ForgottenGroups>, ApiError> {
    let Json(mut plan) = list_forgotten_groups(State(api.clone())).await;
    let mut found: BTreeMap<_, _> = plan
        .groups
        .drain(..)
        .map(|one| (one.name.clone(), one))
        .collect();
    for name in &body.groups {
        let missing =
            || conflict_error(format!("no broker has forgotten configs of group '{name}'"));
        let group = found.remove(name).ok_or_else(missing)?;
        check_fingerprint(
            &format!("the configs of group '{name}'"),
            body.fingerprints.get(name).map(String::as_str),
            group.fingerprint.as_deref(),
        )?;
        plan.groups.push(group);
    }
    let recoveries = plan.groups.iter().map(|one| GroupRecovery {
        group: one.name.clone(),
        expected: one.restored_configs.clone(),
        configs: if body.keep_restored {
            one.restored_configs.clone()
        } else {
            one.configs.clone()
        },
    });
    let decision = OperatorDecision::RecoverGroups(recoveries.collect());
    DecisionsRpc(api.controller).submit(&decision).await?;
    tracing::info!(
        consumer_groups = ?body.groups,
        keep_restored = body.keep_restored,
        "an operator decided about forgotten configs of groups"
    );
    Ok(Json(plan))
}
