//! The routes below `/config` and `/mode`, each for a subject or for the whole registry, and the ids that an
//! import reserves.

use axum::response::Response;
use chronik_gateway_core::feature::rights::{CONFIGURE_TOPIC, DESCRIBE_TOPIC, PRODUCE_TO_TOPIC};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::request::RegistryRequest;
use super::responses::json_response;
use crate::changes::{registration, settings};
use crate::error::RegistryError::{self, InvalidConfig};
use crate::error::Result;
use crate::settings::{RegistryMode, RegistryScope, SubjectConfig, is_context_name};

/// These bodies are parsed on a shard.
const BODY_BYTES_MAX: usize = 16 << 10;
/// Settings of Confluent's registry, each with the one value that describes this registry.
const FIXED_SETTINGS: [(&str, &str); 4] = [
    ("compatibilityPolicy", "\"STRICT\""),
    ("validateFields", "false"),
    ("validateNewSchemas", "true"),
    ("validateRules", "false"),
];
const INVALID_LEVEL_MESSAGE: &str = "Invalid compatibility level. A level is NONE, BACKWARD, FORWARD or FULL, or one of \
                                     the last three with _TRANSITIVE.";

#[derive(Deserialize)]
struct ConfigRequest {
    compatibility: Option<String>,
    /// The name that it has in responses, which some tools send back.
    #[serde(rename = "compatibilityLevel")]
    level: Option<String>,
    normalize: Option<bool>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Deserialize)]
struct ModeRequest {
    mode: String,
}

#[derive(Deserialize)]
struct ImportedIds {
    highest: u32,
}

/// Confluent's API has no such route. An import names the source's highest id, also if it need not or cannot copy it.
pub async fn reserve_imported_ids(call: RegistryRequest) -> Result<Response> {
    call.authorize(CONFIGURE_TOPIC, None)?;
    call.check_body_size(BODY_BYTES_MAX)?;
    let request = call
        .parse_body()
        .map_err(|_| RegistryError::BadRequest("the request needs the id 'highest'".to_owned()));
    let ImportedIds { highest } = request?;
    call.apply_change(move |context| registration::reserve_ids(context, highest))
        .await?;
    let response = json!({"highest": highest});
    call.set_audit_details(&response);
    Ok(json_response(&response))
}

pub async fn get_config(call: RegistryRequest) -> Result<Response> {
    let scope = authorize_scope_read(&call)?;
    // Confluent's API has no such parameter. With it, a plan checks the right to a change without making it.
    match call.query_parameter("requires") {
        Some("write") => call.authorize(PRODUCE_TO_TOPIC, scope.as_deref())?,
        Some("alter-configs") => call.authorize(CONFIGURE_TOPIC, scope.as_deref())?,
        Some(other) => {
            return Err(RegistryError::BadRequest(format!(
                "requires must be write or alter-configs, not '{other:.100}'"
            )));
        }
        None => {}
    }
    call.query_latest_state(move |call, state| {
        if let (Some(subject), None) = (&scope, state.own_config(&scope))
            && !call.has_flag("defaultToGlobal")
        {
            return Err(RegistryError::NoConfig(subject.to_string()));
        }
        // Confluent's API has no such parameter.
        let config = match call.query_parameter("inherited") == Some("false") && scope.is_some() {
            true => state.own_config(&scope).unwrap_or_default(),
            false => state.effective_config(&scope),
        };
        Ok(json_response(&json!(config)))
    })
    .await
}

pub async fn set_config(call: RegistryRequest) -> Result<Response> {
    let (scope, config) = (call.scope()?, parse_config_body(&call)?);
    let mut response = json!(config);
    if let Some(fields) = response.as_object_mut()
        && let Some(level) = fields.remove("compatibilityLevel")
    {
        fields.insert("compatibility".to_owned(), level);
    }
    if !is_redundant_config_request(&call, &scope, config).await? {
        call.authorize(CONFIGURE_TOPIC, scope.as_deref())?;
        (call.apply_change(move |context| settings::set_config(context.state, &scope, config)))
            .await?;
        call.set_audit_details(&response);
    }
    Ok(json_response(&response))
}

pub async fn remove_config(call: RegistryRequest) -> Result<Response> {
    let scope = call.scope()?;
    call.authorize(CONFIGURE_TOPIC, scope.as_deref())?;
    let before = call.apply_change(move |context| settings::remove_config(context.state, &scope));
    let before = json!(before.await?);
    call.set_audit_details(&before);
    Ok(json_response(&before))
}

pub async fn get_mode(call: RegistryRequest) -> Result<Response> {
    let scope = authorize_scope_read(&call)?;
    call.query_latest_state(move |call, state| {
        if let (Some(subject), None) = (&scope, state.own_mode(&scope))
            && !call.has_flag("defaultToGlobal")
        {
            return Err(RegistryError::NoMode(subject.to_string()));
        }
        let mode = match call.store().check_writable() {
            Err(_) => RegistryMode::Readonly,
            Ok(()) => state.effective_mode(&scope),
        };
        Ok(json_response(&json!({"mode": mode})))
    })
    .await
}

pub async fn set_mode(call: RegistryRequest) -> Result<Response> {
    let (scope, force) = (call.scope()?, call.has_flag("force"));
    call.authorize(CONFIGURE_TOPIC, scope.as_deref())?;
    call.check_body_size(BODY_BYTES_MAX)?;
    let request = call.parse_body::<ModeRequest>().ok();
    let mode = request.and_then(|request| parse_level_or_mode(&request.mode));
    let mode = mode.ok_or(RegistryError::InvalidMode)?;
    call.store().check_writable()?;
    (call.apply_change(move |context| settings::set_mode(context, &scope, mode, force))).await?;
    let response = json!({"mode": mode});
    call.set_audit_details(&response);
    Ok(json_response(&response))
}

pub async fn remove_mode(call: RegistryRequest) -> Result<Response> {
    let scope = call.scope()?;
    call.authorize(CONFIGURE_TOPIC, scope.as_deref())?;
    let before = call.apply_change(move |context| settings::remove_mode(context.state, &scope));
    let before = json!({"mode": before.await?});
    call.set_audit_details(&before);
    Ok(json_response(&before))
}

/// Every user may read the settings of a context and of the whole registry.
fn authorize_scope_read(call: &RegistryRequest) -> Result<RegistryScope> {
    let scope = call.scope()?;
    if let Some(subject) = scope.as_deref().filter(|name| !is_context_name(name)) {
        call.authorize(DESCRIBE_TOPIC, Some(subject))?;
    }
    Ok(scope)
}

fn parse_config_body(call: &RegistryRequest) -> Result<SubjectConfig> {
    call.check_body_size(BODY_BYTES_MAX)?;
    let malformed = |error: serde_json::Error| {
        InvalidConfig(format!(
            "the config is malformed: {:.300}",
            error.to_string()
        ))
    };
    let request: ConfigRequest = call.parse_body().map_err(malformed)?;
    // Ignoring a setting would let its caller believe that it applies.
    for (name, value) in &request.others {
        let text = value.to_string();
        if !value.is_null() && value != "" && !FIXED_SETTINGS.contains(&(name, &text)) {
            return Err(InvalidConfig(format!(
                "the config '{name:.100}' is not supported"
            )));
        }
    }
    let level = request
        .compatibility
        .or(request.level)
        .filter(|name| !name.is_empty());
    let level = level.map(|name| {
        parse_level_or_mode(&name).ok_or_else(|| InvalidConfig(INVALID_LEVEL_MESSAGE.to_owned()))
    });
    let config = SubjectConfig {
        compatibility_level: level.transpose()?,
        normalize: request.normalize,
    };
    match config == SubjectConfig::default() && request.others.values().all(Value::is_null) {
        true => Err(InvalidConfig(
            "the request sets neither 'compatibility' nor 'normalize'".to_owned(),
        )),
        false => Ok(config),
    }
}

/// Whether a caller that may only register asks for what applies anyway, as kafkajs's client does for each new subject.
/// That is not stored, so the subject still follows the registry's level.
async fn is_redundant_config_request(
    call: &RegistryRequest,
    scope: &RegistryScope,
    config: SubjectConfig,
) -> Result<bool> {
    let only_registers = |subject: &str| {
        !call.is_allowed(CONFIGURE_TOPIC, subject) && call.is_allowed(PRODUCE_TO_TOPIC, subject)
    };
    if !scope.as_deref().is_some_and(only_registers) {
        return Ok(false);
    }
    let present = call
        .store()
        .linearizable_snapshot()
        .await?
        .state
        .effective_config(scope);
    Ok(config.with_fallback(present) == present)
}

/// A level or mode by its name, in any letter case.
fn parse_level_or_mode<T: DeserializeOwned>(name: &str) -> Option<T> {
    serde_json::from_value(name.trim().to_uppercase().into()).ok()
}
