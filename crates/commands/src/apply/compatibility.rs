//! The table `[compatibility]` of a cluster's file.

use std::collections::BTreeMap;

use anyhow::ensure;
use chronik_types::schema_subject::{context_prefix, subject_context};
use clap::ValueEnum as _;
use reqwest::Method;
use serde_json::{Value, json};

use super::location::TomlLocation;
use super::plan::ApplyStep;
use crate::schema::client::{
    RegistryError, RegistryRestClient, setting_path, subject_only_config_path,
};
use crate::schema::settings::CompatibilityLevelArg;

/// Compatibility levels by subject.
pub type CompatibilityLevels = BTreeMap<String, String>;
/// Stands for all subjects that have no level of their own.
pub const GLOBAL: &str = "*";
/// The global level of a new registry.
pub const DEFAULT: &str = "BACKWARD";
/// The rights to register a schema, and to change a level.
pub const WRITE: &str = "write";
pub const ALTER_CONFIGS: &str = "alter-configs";
const LEVEL_FIELD: &str = "compatibilityLevel";

pub async fn plan(
    registry: &RegistryRestClient,
    levels: &CompatibilityLevels,
    table: &TomlLocation,
) -> anyhow::Result<Vec<ApplyStep>> {
    let mut steps = Vec::new();
    for (subject, level) in levels {
        let location = table.field(subject);
        let is_known = CompatibilityLevelArg::from_str(level, true).is_ok() && !subject.is_empty();
        ensure!(
            is_known,
            "{location}: compatibility of '{subject}': expected a subject and a level such as FULL"
        );
        let level = level.to_uppercase();
        let present = location.annotate_error(fetch_subject_level(registry, subject).await)?;
        if present.as_ref() != Some(&level) {
            location.annotate_error(check_right(registry, subject, ALTER_CONFIGS).await)?;
            let text = format!("set the compatibility level of '{subject}' to {level}");
            let body = json!({"compatibility": level});
            let step = ApplyStep::new(
                location,
                text,
                Method::PUT,
                &level_write_path(subject),
                &body,
            )
            .for_registry();
            steps.push(step.with_precondition(
                &level_read_path(subject),
                |config| config[LEVEL_FIELD].clone(),
                present.into(),
            ));
        }
    }
    Ok(steps)
}

/// Has the registry check that the user has this right to the subject.
pub async fn check_right(
    registry: &RegistryRestClient,
    subject: &str,
    right: &str,
) -> Result<(), RegistryError> {
    let path = format!("{}?requires={right}", level_write_path(subject));
    registry.get_optional::<Value>(&path).await.map(drop)
}

/// Whether the file changes a level that can apply to the subject.
pub async fn file_changes_level(
    registry: &RegistryRestClient,
    subject: &str,
    levels: &CompatibilityLevels,
) -> Result<bool, RegistryError> {
    for scope in [subject, &context_prefix(subject_context(subject)), GLOBAL] {
        let desired = levels.get(scope).map(|level| level.to_uppercase());
        if desired.is_some() && desired != fetch_subject_level(registry, scope).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns `None` for a subject that has no level of its own.
pub async fn fetch_subject_level(
    registry: &RegistryRestClient,
    subject: &str,
) -> Result<Option<String>, RegistryError> {
    Ok(fetch_subject_config(registry, subject).await?[LEVEL_FIELD]
        .as_str()
        .map(str::to_owned))
}

/// Whether the subject has a mode or a setting, such as `normalize`, that the file cannot hold.
pub async fn subject_has_other_settings(
    registry: &RegistryRestClient,
    subject: &str,
) -> Result<bool, RegistryError> {
    let config = fetch_subject_config(registry, subject).await?;
    let mode = registry
        .get_optional::<Value>(&setting_path("/mode", subject_unless_global(subject)))
        .await?;
    Ok(match subject {
        GLOBAL => {
            config["normalize"] == true || mode.is_some_and(|mode| mode["mode"] != "READWRITE")
        }
        _ => !config["normalize"].is_null() || mode.is_some(),
    })
}

/// Returns null for a subject without settings.
async fn fetch_subject_config(
    registry: &RegistryRestClient,
    subject: &str,
) -> Result<Value, RegistryError> {
    Ok(registry
        .get_optional(&level_read_path(subject))
        .await?
        .unwrap_or_default())
}

fn level_read_path(subject: &str) -> String {
    subject_unless_global(subject)
        .map_or_else(|| level_write_path(subject), subject_only_config_path)
}

fn level_write_path(subject: &str) -> String {
    setting_path("/config", subject_unless_global(subject))
}

fn subject_unless_global(subject: &str) -> Option<&str> {
    (subject != GLOBAL).then_some(subject)
}
