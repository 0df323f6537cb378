//! The entries `[[quotas]]` of a cluster's file.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, ensure};
use chronik_rest_types::{AlteredQuota, Quota, QuotaChange, Quotas};
use chronik_security::quota::QuotaKey;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::is_default;
use super::location::TomlLocation;
use super::plan::{ApplyPlan, ApplyStep, validate_rules};
use crate::paths::QUOTAS;
use crate::quota::{DEFAULT_NAME, parse_value};
use crate::rest::{RestClient, has_status, to_json};
use crate::table::cell;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuotaEntry {
    #[serde(default, rename = "exact-names", skip_serializing_if = "is_default")]
    exact_names: bool,
    /// Removes all quotas of the entity.
    #[serde(default, skip_serializing_if = "is_default")]
    delete: bool,
    entity: BTreeMap<String, String>,
    #[serde(default)]
    values: Table,
}

pub async fn export(rest: &RestClient) -> anyhow::Result<Vec<QuotaEntry>> {
    let entry = |quota: Quota| {
        let named = |(kind, name): (String, Option<String>)| {
            (kind, name.unwrap_or(DEFAULT_NAME.to_owned()))
        };
        QuotaEntry {
            exact_names: quota.unmatched.is_some(),
            delete: false,
            entity: quota.entity.into_iter().map(named).collect(),
            values: quota
                .values
                .into_iter()
                .map(|(key, value)| (key, value.into()))
                .collect(),
        }
    };
    let quotas = rest.get::<Quotas>(QUOTAS).await?.body.quotas;
    Ok(quotas.into_iter().map(entry).collect())
}

pub async fn plan(
    rest: &RestClient,
    entries: &[QuotaEntry],
    list: &TomlLocation,
    plan: &mut ApplyPlan,
) -> anyhow::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let listed = rest
        .get::<Quotas>(QUOTAS)
        .await
        .context("cannot read the quotas")?;
    let mut seen = BTreeSet::new();
    for (entry, location) in list.zip_entries(entries) {
        let mut change = entry.to_change(location)?;
        let is_current = |quota: &Quota| {
            let has =
                |(key, value): (&String, &Option<f64>)| quota.values.get(key) == value.as_ref();
            quota.entity == change.entity && change.values.iter().all(has)
        };
        // An entry that changes nothing needs no right to change quotas.
        if !listed.quotas.iter().any(is_current) {
            change.validate_only = true;
            let checked =
                validate_rules::<AlteredQuota>(rest, Method::PATCH, QUOTAS, &change).await;
            change.validate_only = false;
            let is_stored = listed.quotas.iter().any(|one| one.entity == change.entity);
            if entry.delete && !is_stored && has_status(&checked, StatusCode::FORBIDDEN) {
                continue;
            }
            if let Some(checked) = location.annotate_error(checked)? {
                change.entity = checked.quota.entity;
            }
        }
        let entity = cell(&entry.entity);
        ensure!(
            seen.insert(change.entity.clone()),
            "{location}: quotas has two entries for {entity}"
        );
        let existing = listed
            .quotas
            .iter()
            .find(|quota| quota.entity == change.entity);
        let old = |key: &str| existing?.values.get(key).copied();
        change.values.retain(|key, value| old(key) != *value);
        if change.values.is_empty() {
            continue;
        }
        let shown = |value: Option<f64>| value.map_or("none".to_owned(), |value| value.to_string());
        let described = (change.values.iter())
            .map(|(key, new)| format!("{key} from {} to {}", shown(old(key)), shown(*new)));
        let text = format!(
            "change the quotas of {entity}: {}",
            Vec::from_iter(described).join(", ")
        );
        let entity = to_json(&change.entity);
        let values = move |listed: &serde_json::Value| {
            let mut quotas = listed["quotas"].as_array().into_iter().flatten();
            let quota = quotas.find(|quota| quota["entity"] == entity);
            quota
                .map(|quota| quota["values"].clone())
                .unwrap_or_default()
        };
        let planned = values(&listed.document);
        let step = ApplyStep::new(location, text, Method::PATCH, QUOTAS, &change)
            .with_deletion_flag(entry.delete);
        plan.steps
            .push(step.with_precondition(QUOTAS, values, planned));
    }
    Ok(())
}

impl QuotaEntry {
    fn to_change(&self, location: &TomlLocation) -> anyhow::Result<QuotaChange> {
        ensure!(
            self.delete == self.values.is_empty(),
            "{location}: give either values or delete = true"
        );
        let entity = self
            .entity
            .iter()
            .map(|(kind, name)| (kind.clone(), (name != DEFAULT_NAME).then(|| name.clone())));
        let removed = QuotaKey::ALL.into_iter().filter(|_| self.delete);
        let mut values = BTreeMap::from_iter(removed.map(|key| (key.name().to_owned(), None)));
        for (key, value) in &self.values {
            let text = match value {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            let location = location.field("values").field(key);
            let number = parse_value(location.annotate_error(QuotaKey::from_name(key))?, &text)
                .map_err(|why| anyhow!("{location}: {key}: {why}"))?;
            values.insert(key.clone(), Some(number));
        }
        Ok(QuotaChange {
            entity: entity.collect(),
            values,
            exact_names: self.exact_names,
            validate_only: false,
        })
    }
}
