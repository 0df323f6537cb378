//! The routes below `/subjects` and `/compatibility`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::Response;
use chronik_gateway_core::RequiredRight;
use chronik_gateway_core::feature::rights::{
    CONFIGURE_TOPIC, DELETE_FROM_TOPIC, DESCRIBE_TOPIC, PRODUCE_TO_TOPIC,
};
use serde_json::json;

use super::request::{RegistryRequest, qualified_subject};
use super::responses::{json_response, schema_text, text_response, version_json};
use crate::changes::registration::{CompatibilityReport, RegistrationResult, SchemaRegistration};
use crate::changes::{RegistryChange, deletion};
use crate::error::{RegistryError, Result};
use crate::schema::SchemaFields;
use crate::state::{DeletedFilter, RegisteredVersion, RegistryState, VersionSelector};

pub async fn list_subjects(call: RegistryRequest) -> Result<Response> {
    call.query_latest_state(|call, state| {
        let subjects = call.visible_subjects(state, call.deleted_filter());
        Ok(json_response(&json!(Vec::from_iter(
            call.paginate(subjects)?
        ))))
    })
    .await
}

pub async fn list_contexts(call: RegistryRequest) -> Result<Response> {
    call.query_latest_state(|call, state| {
        let names = state.contexts().into_iter().map(|name| format!(".{name}"));
        Ok(json_response(&call.paginate(names)?.collect()))
    })
    .await
}

/// For `use.latest.with.metadata`: the latest version whose metadata has each `key` with its `value`.
pub async fn get_latest_with_metadata(call: RegistryRequest) -> Result<Response> {
    let subject = call.authorize_path_subject(DESCRIBE_TOPIC)?;
    if call.query_parameters("key").count() != call.query_parameters("value").count() {
        return Err(RegistryError::BadRequest(
            "each key needs one value".to_owned(),
        ));
    }
    call.query_latest_state(move |call, state| {
        state.require_subject(&subject, call.deleted_filter())?;
        let found = state
            .versions(&subject, call.deleted_filter())
            .rfind(|one| {
                let mut requested = call
                    .query_parameters("key")
                    .zip(call.query_parameters("value"));
                requested
                    .all(|(key, value)| one.schema.content.metadata_property(key) == Some(value))
            });
        let found = found.ok_or_else(|| RegistryError::NotInSubject(subject.to_string()))?;
        Ok(json_response(&version_json(call, state, &found)))
    })
    .await
}

pub async fn list_versions(call: RegistryRequest) -> Result<Response> {
    let subject = call.authorize_path_subject(DESCRIBE_TOPIC)?;
    call.query_latest_state(move |call, state| {
        state.require_subject(&subject, call.deleted_filter())?;
        let versions = call.paginate(state.versions(&subject, call.deleted_filter()))?;
        Ok(json_response(&versions.map(|one| one.version).collect()))
    })
    .await
}

pub async fn get_version(call: RegistryRequest) -> Result<Response> {
    respond_with_version(&call, |call, state, version| {
        Ok(json_response(&version_json(call, state, version)))
    })
    .await
}

pub async fn get_version_text(call: RegistryRequest) -> Result<Response> {
    respond_with_version(&call, |call, state, version| {
        Ok(text_response(schema_text(call, state, &version.schema)))
    })
    .await
}

pub async fn list_referrers(call: RegistryRequest) -> Result<Response> {
    respond_with_version(&call, |call, state, version| {
        let live = state.referrers(version).filter(|one| !one.is_deleted);
        let ids = BTreeSet::from_iter(live.map(|one| one.schema.id));
        Ok(json_response(&call.paginate(ids.into_iter())?.collect()))
    })
    .await
}

pub async fn look_up_schema(call: RegistryRequest) -> Result<Response> {
    let request = authorize_registration(&call, DESCRIBE_TOPIC).await?;
    call.query_latest_state(move |call, state| {
        let request = request.with_inherited_text(state)?;
        let found = request.find_matching_version(state, call.deleted_filter())?;
        Ok(json_response(&version_json(call, state, &found)))
    })
    .await
}

pub async fn register_schema(call: RegistryRequest) -> Result<Response> {
    let request = authorize_registration(&call, PRODUCE_TO_TOPIC).await?;
    // All subjects share the ids, so only the registry's administrators may choose one.
    if request.id.is_some() {
        call.authorize(CONFIGURE_TOPIC, None)?;
    }
    // Skipping the check is as much as setting the subject's level.
    let is_unchecked = request.is_unchecked;
    if is_unchecked {
        call.authorize(CONFIGURE_TOPIC, Some(&request.subject))?;
    }
    // The response shows the inherited text.
    if request.inherits_text {
        call.authorize(DESCRIBE_TOPIC, Some(&request.subject))?;
    }
    // Each serializer registers its schema when it starts, which must work while the topic has no leader.
    let repeated = request.clone();
    let known = call.query_latest_state(move |call, state| {
        let repeated = repeated.with_inherited_text(state).ok();
        let found = repeated.and_then(|repeated| repeated.find_registered(state));
        Ok(found.map(|found| version_json(call, state, &found)))
    });
    if let Some(known) = known.await? {
        return Ok(json_response(&known));
    }
    let caller = call.clone();
    let changed = call.apply_change(move |context| {
        let request = request.with_inherited_text(context.state)?;
        let RegistryChange { records, result } = request.plan_change(context)?;
        let RegistrationResult { version, warnings } = result;
        let mut result = version_json(&caller, context.state, &version);
        if !warnings.is_empty() {
            result["warnings"] = warnings.into();
        }
        Ok(RegistryChange { records, result })
    });
    let registered = changed.await?;
    let mut details = json!({"id": registered["id"], "version": registered["version"]});
    if is_unchecked {
        details["unchecked"] = true.into();
    }
    call.set_audit_details(&details);
    Ok(json_response(&registered))
}

pub async fn check_compatibility(call: RegistryRequest) -> Result<Response> {
    let request = authorize_registration(&call, DESCRIBE_TOPIC).await?;
    let requested = call
        .path_parameter("version")
        .map(|_| call.version_selector())
        .transpose()?;
    // A check against an old state could let a change through that a registration then refuses.
    let view = call.store().linearizable_snapshot().await?.into();
    call.query_view(view, move |call, state| {
        let request = request.with_inherited_text(state)?;
        let only = match requested {
            // Build tools check a subject's first schema against `latest`.
            Some(VersionSelector::Latest) => state
                .versions(&request.subject, DeletedFilter::Hidden)
                .next_back(),
            Some(number) => Some(state.version(&request.subject, number, DeletedFilter::Hidden)?),
            None => None,
        };
        let CompatibilityReport { reasons, warnings } = match only.is_none()
            && request.find_registered(state).is_some()
        {
            true => CompatibilityReport::default(),
            false => request.check_compatibility(state, &request.parse_candidate(state)?, only)?,
        };
        let mut response = json!({"is_compatible": reasons.is_empty()});
        if call.has_flag("verbose") {
            response["messages"] = reasons.into();
            if !warnings.is_empty() {
                response["warnings"] = warnings.into();
            }
        }
        Ok(json_response(&response))
    })
    .await
}

pub async fn delete_subject(call: RegistryRequest) -> Result<Response> {
    let (subject, is_permanent) = (
        call.authorize_path_subject(DELETE_FROM_TOPIC)?,
        call.has_flag("permanent"),
    );
    let number = |name: &str| {
        let parsed = call
            .query_parameter(name)
            .map(str::parse::<u32>)
            .transpose();
        parsed.map_err(|_| RegistryError::BadRequest(format!("{name} is not a number")))
    };
    // Confluent's API has no such parameters. Without them, all versions are deleted.
    let seen = deletion::SeenVersions {
        latest: number("latestVersion")?,
        count: number("versionCount")?,
    };
    let deleted = call.apply_change(move |context| {
        seen.check(context.state, &subject)?;
        deletion::delete_subject(context, &subject, is_permanent)
    });
    let versions = json!(deleted.await?);
    call.set_audit_details(&json!({"versions": versions}));
    Ok(json_response(&versions))
}

pub async fn delete_version(call: RegistryRequest) -> Result<Response> {
    let (subject, is_permanent) = (
        call.authorize_path_subject(DELETE_FROM_TOPIC)?,
        call.has_flag("permanent"),
    );
    let requested = call.version_selector()?;
    let deleted = call.apply_change(move |context| {
        deletion::delete_version(context, &subject, requested, is_permanent)
    });
    let version = deleted.await?;
    call.set_audit_details(&json!({"versions": [version]}));
    Ok(json_response(&version.into()))
}

async fn respond_with_version(
    call: &RegistryRequest,
    respond: fn(&RegistryRequest, &RegistryState, &RegisteredVersion) -> Result<Response>,
) -> Result<Response> {
    let (subject, requested) = (
        call.authorize_path_subject(DESCRIBE_TOPIC)?,
        call.version_selector()?,
    );
    call.query_latest_state(move |call, state| {
        respond(
            call,
            state,
            &state.version(&subject, requested, call.deleted_filter())?,
        )
    })
    .await
}

/// Reads the request's schema. The caller needs `right` on the subject, and must be allowed to read the references.
async fn authorize_registration(
    call: &RegistryRequest,
    right: RequiredRight,
) -> Result<Arc<SchemaRegistration>> {
    let (subject, reader) = (call.authorize_path_subject(right)?, call.clone());
    let read = call
        .store()
        .threads
        .run(move || parse_registration(&reader, subject));
    let mut request = read.await??;
    for reference in &mut request.content.references {
        let subject = qualified_subject(&request.content.context, &reference.subject)?;
        call.authorize(DESCRIBE_TOPIC, Some(&subject))?;
        // In any other context, the name needs the form that it came in.
        if request.content.context.is_empty() {
            reference.subject = subject;
        }
    }
    Ok(Arc::new(request))
}

fn parse_registration(call: &RegistryRequest, subject: Arc<str>) -> Result<SchemaRegistration> {
    let malformed = |error: serde_json::Error| {
        RegistryError::InvalidSchema(format!(
            "the request must be JSON with the schema as a string in the field 'schema': {:.300}",
            error.to_string()
        ))
    };
    let fields: SchemaFields = call.parse_body().map_err(malformed)?;
    fields.check_size()?;
    // Clients send 0 or -1 for a number that they leave to the registry.
    let positive = |number: Option<i32>| u32::try_from(number?).ok().filter(|number| *number > 0);
    let request = SchemaRegistration {
        normalize: call.has_flag("normalize"),
        inherits_text: !fields.has_text(),
        is_unchecked: call.has_flag("unchecked"),
        id: positive(fields.id),
        guid: fields.guid(),
        version: positive(fields.version),
        content: fields.into_content(&subject).map_err(malformed)?,
        subject,
    };
    // A misspelled field must not pass for a request that changes nothing, and an id must not get a guessed text.
    let content = &request.content;
    let adds_nothing =
        content.metadata.is_none() && content.rule_set.is_none() && content.references.is_empty();
    if request.inherits_text && (adds_nothing || request.id.is_some()) {
        return Err(malformed(serde::de::Error::missing_field("schema")));
    }
    Ok(request)
}
