//! The entries `[[schemas]]` of a cluster's file.
//!
//! Invariant: an export has each version after the earlier ones of its subject, and after those that it refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::ValueEnum as _;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::is_default;
use super::levels::{self, GLOBAL, Levels};
use super::place::Place;
use super::plan::Step;
use crate::commands::schema::client::{Registry, RegistryError, subject_path, versions_path};
use crate::commands::schema::file::{Candidate, Format};
use crate::commands::schema::version::{Reference, SubjectVersion, VersionChoice};
use crate::output;
use crate::rest::to_json;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchemaEntry {
    subject: String,
    #[serde(rename = "type")]
    format: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    references: Vec<String>,
    /// Registers it even if it breaks the subject's compatibility level.
    #[serde(default, skip_serializing_if = "is_default")]
    unchecked: bool,
    /// Relative to the cluster's file.
    file: Option<PathBuf>,
    text: Option<String>,
}

pub async fn export(registry: &Registry) -> Result<(Vec<SchemaEntry>, Levels), RegistryError> {
    let (mut left, mut levels) = (BTreeMap::new(), Levels::new());
    let mut unchecked = BTreeSet::new();
    let global = levels::of(registry, GLOBAL).await?;
    let global = global.filter(|level| level != levels::DEFAULT);
    levels.extend(global.clone().map(|level| (GLOBAL.to_owned(), level)));
    for subject in registry.get::<Vec<String>>("/subjects").await?.body {
        let numbers = registry
            .get::<Vec<i32>>(&versions_path(&subject))
            .await?
            .body;
        let own = levels::of(registry, &subject).await?;
        let level = own.as_ref().or(global.as_ref());
        let level = level.map_or(levels::DEFAULT, String::as_str);
        let mut is_exact = true;
        for (expected, &number) in (1..).zip(&numbers) {
            let version = VersionChoice::Number(number)
                .read(registry, &subject)
                .await?
                .body;
            let schema = &version.schema;
            is_exact &=
                number == expected && schema.metadata.is_none() && schema.rule_set.is_none();
            let earlier = &numbers[..expected as usize - 1];
            if breaks(registry, level, &version, earlier).await? {
                unchecked.insert((subject.clone(), number));
            }
            left.insert((subject.clone(), number), version);
        }
        if !is_exact {
            output::note(&format!(
                "warning: the file has no version numbers, metadata or rules, so subject '{subject}' and references to \
                 it would differ in another cluster; copy them with `chronik schema import`"
            ));
        }
        if levels::has_other_settings(registry, &subject).await? {
            output::note(&format!(
                "warning: the file has only the compatibility level of subject '{subject}', and not its mode or its \
                 other settings, such as normalize"
            ));
        }
        levels.extend(own.map(|level| (subject, level)));
    }
    let entry = |version: SubjectVersion| SchemaEntry {
        unchecked: unchecked.contains(&(version.subject.clone(), version.version)),
        ..SchemaEntry::of(version)
    };
    Ok((in_order(left).into_iter().map(entry).collect(), levels))
}

/// Whether a registry with only the earlier versions would refuse this one at the subject's present level.
async fn breaks(
    registry: &Registry,
    level: &str,
    version: &SubjectVersion,
    earlier: &[i32],
) -> Result<bool, RegistryError> {
    let count = match level {
        "NONE" => 0,
        _ if level.ends_with("_TRANSITIVE") => earlier.len(),
        _ => 1,
    };
    let body = to_json(&version.schema);
    for &number in earlier.iter().rev().take(count) {
        match incompatibilities(registry, &version.subject, Some(number), &body).await {
            Ok(reasons) if reasons.is_empty() => {}
            Err(error) if !error.has_status(StatusCode::UNPROCESSABLE_ENTITY) => return Err(error),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

pub async fn plan(
    registry: &Registry,
    entries: &[SchemaEntry],
    list: &Place,
    levels: &Levels,
    folder: &Path,
) -> anyhow::Result<Vec<Step>> {
    let (mut steps, mut growing, mut seen) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for (entry, line) in list.with(entries) {
        let subject = &entry.subject;
        let place = || format!("{line}: the schema for subject '{subject}'");
        let (body, references) = entry.read(folder).with_context(place)?;
        ensure!(
            seen.insert((subject, body.to_string())),
            "{} repeats an earlier one",
            place()
        );
        let may_lack_reference = references.iter().any(|one| growing.contains(&one.subject));
        match registry
            .post::<Value>(&subject_path("/subjects", subject), &body)
            .await
        {
            Ok(_) => continue,
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => {}
            Err(error)
                if error.has_status(StatusCode::UNPROCESSABLE_ENTITY) && may_lack_reference => {}
            Err(error) => return Err(error).with_context(place),
        }
        let is_first = growing.insert(subject.clone());
        if !may_lack_reference {
            let reasons = incompatibilities(registry, subject, None, &body)
                .await
                .with_context(place)?;
            // The registry has judged by the versions and the levels that it has now.
            let is_refused = !reasons.is_empty() && is_first && !entry.unchecked;
            if is_refused && !levels::will_change(registry, subject, levels).await? {
                return Err(anyhow!(reasons).context(place()));
            }
        }
        let mut text = format!("register a new version of subject '{subject}' from {line}");
        text.extend(
            entry
                .unchecked
                .then_some(", without a check of its compatibility"),
        );
        let step = Step::new(line, text, Method::POST, &versions_path(subject), &body);
        steps.push(
            step.for_registry()
                .unchecked_for(entry.unchecked.then(|| subject.clone())),
        );
    }
    Ok(steps)
}

impl SchemaEntry {
    fn of(version: SubjectVersion) -> Self {
        Self {
            subject: version.subject,
            format: Some(version.schema.format().to_lowercase()),
            references: version
                .schema
                .references()
                .iter()
                .map(ToString::to_string)
                .collect(),
            unchecked: false,
            file: None,
            text: Some(version.schema.schema),
        }
    }

    /// The body of its registration.
    fn read(&self, folder: &Path) -> anyhow::Result<(Value, Vec<Reference>)> {
        ensure!(!self.subject.is_empty(), "a subject needs a name");
        let format = self
            .format
            .as_ref()
            .map(|name| Format::from_str(name, true));
        let format = format
            .transpose()
            .map_err(|_| anyhow!("type must be avro, protobuf or json"))?;
        let references = self.references.iter().map(|text| Reference::parse(text));
        let references: Vec<_> = references
            .collect::<Result<_, _>>()
            .map_err(|why| anyhow!(why))?;
        let body = match (&self.file, &self.text, format) {
            (Some(file), None, _) => {
                let candidate = Candidate {
                    subject: self.subject.clone(),
                    file: folder.join(file),
                    format,
                    references: references.clone(),
                    normalize: false,
                };
                candidate.read()?
            }
            (None, Some(text), Some(format)) => {
                json!({"schemaType": format, "schema": text, "references": references})
            }
            _ => bail!("give either file, or text and type"),
        };
        Ok((body, references))
    }
}

/// With the version `only`, or else with those that the level names. One on each line. An invalid schema is an error.
async fn incompatibilities(
    registry: &Registry,
    subject: &str,
    only: Option<i32>,
    body: &Value,
) -> Result<String, RegistryError> {
    let only = only.map(|number| format!("/{number}")).unwrap_or_default();
    let path =
        subject_path("/compatibility/subjects", subject) + &format!("/versions{only}?verbose=true");
    let verdict = registry.post::<Value>(&path, body).await?.body;
    let messages = verdict["messages"]
        .as_array()
        .filter(|_| verdict["is_compatible"] != true);
    Ok(Vec::from_iter(messages.into_iter().flatten().filter_map(Value::as_str)).join("\n"))
}

/// The order does not depend on ids, which differ between clusters.
fn in_order(mut left: BTreeMap<(String, i32), SubjectVersion>) -> Vec<SubjectVersion> {
    let (mut ordered, mut waiting) = (Vec::new(), Vec::<SubjectVersion>::new());
    while let Some((_, first)) = left.pop_first() {
        waiting.push(first);
        while let Some(version) = waiting.pop() {
            let references = version.schema.references().iter();
            let needed = (references.map(|one| (&one.subject, one.version)))
                .chain([(&version.subject, version.version)])
                .find_map(|(subject, last)| {
                    let mut earlier =
                        left.range((subject.clone(), i32::MIN)..=(subject.clone(), last));
                    earlier.next().map(|(key, _)| key.clone())
                });
            match needed.and_then(|key| left.remove(&key)) {
                Some(needed) => waiting.extend([version, needed]),
                None => ordered.push(version),
            }
        }
    }
    ordered
}
