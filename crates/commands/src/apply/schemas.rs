//! The entries `[[schemas]]` of a cluster's file.
//!
//! Invariants: an export has each version after the earlier ones of its subject, and after those that it refers to. No
//! entry is registered after one that follows it in the file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use chronik_types::schema_subject::{context_prefix, qualified_name, subject_context};
use clap::ValueEnum as _;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::compatibility::{self, CompatibilityLevels, GLOBAL};
use super::is_default;
use super::location::TomlLocation;
use super::plan::{ApplyPlan, ApplyStep};
use crate::rest::to_json;
use crate::schema::client::{RegistryError, RegistryRestClient, subject_path, versions_path};
use crate::schema::file::{SchemaFileArgs, SchemaTypeArg};
use crate::schema::version::{SubjectReference, SubjectVersionDocument, VersionChoice};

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

pub async fn export(
    registry: &RegistryRestClient,
    warnings: &mut Vec<String>,
) -> Result<(Vec<SchemaEntry>, CompatibilityLevels), RegistryError> {
    let (mut left, mut levels) = (BTreeMap::new(), CompatibilityLevels::new());
    let mut unchecked = BTreeSet::new();
    let subjects = registry.get::<Vec<String>>("/subjects").await?.body;
    for scope in [GLOBAL.to_owned()]
        .into_iter()
        .chain(registry.list_contexts().await?)
        .chain(subjects.clone())
    {
        if compatibility::subject_has_other_settings(registry, &scope).await? {
            warnings.push(format!(
                "the file has only the compatibility level of subject '{scope}', and not its mode or its other \
                 settings, such as normalize"
            ));
        }
        let level = compatibility::fetch_subject_level(registry, &scope).await?;
        let level = level.filter(|level| scope != GLOBAL || level != compatibility::DEFAULT);
        levels.extend(level.map(|level| (scope, level)));
    }
    for subject in subjects {
        // It may have been deleted meanwhile.
        let numbers: Vec<i32> = registry
            .get_optional(&versions_path(&subject))
            .await?
            .unwrap_or_default();
        let scopes = [&subject, &context_prefix(subject_context(&subject)), GLOBAL];
        let level = scopes.iter().find_map(|scope| levels.get(*scope));
        let level = level.map_or(compatibility::DEFAULT, String::as_str);
        let mut is_exact = true;
        for (expected, &number) in (1..).zip(&numbers) {
            let version = match VersionChoice::Number(number)
                .fetch(registry, &subject)
                .await
            {
                Err(error) if error.has_status(StatusCode::NOT_FOUND) => continue,
                found => found?.body,
            };
            let schema = &version.schema;
            is_exact &=
                number == expected && schema.metadata.is_none() && schema.rule_set.is_none();
            let earlier = &numbers[..expected as usize - 1];
            if breaks_compatibility(registry, level, &version, earlier).await? {
                unchecked.insert((subject.clone(), number));
            }
            left.insert((subject.clone(), number), version);
        }
        if !is_exact {
            warnings.push(format!(
                "the file has no version numbers, metadata or rules, so subject '{subject}' and references to \
                 it would differ in another cluster; copy them with `chronik schema import`"
            ));
        }
    }
    let entry = |version: SubjectVersionDocument| SchemaEntry {
        unchecked: unchecked.contains(&(version.subject.clone(), version.version)),
        ..SchemaEntry::from_version(version)
    };
    Ok((
        sort_by_dependencies(left).into_iter().map(entry).collect(),
        levels,
    ))
}

/// Whether a registry with only the earlier versions would refuse this one at the subject's present level.
async fn breaks_compatibility(
    registry: &RegistryRestClient,
    level: &str,
    version: &SubjectVersionDocument,
    earlier: &[i32],
) -> Result<bool, RegistryError> {
    let count = match level {
        "NONE" => 0,
        _ if level.ends_with("_TRANSITIVE") => earlier.len(),
        _ => 1,
    };
    let body = to_json(&version.schema);
    for &number in earlier.iter().rev().take(count) {
        match fetch_incompatibilities(registry, &version.subject, Some(number), &body).await {
            Ok(reasons) if reasons.is_empty() => {}
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => {}
            Err(error) if !error.has_status(StatusCode::UNPROCESSABLE_ENTITY) => return Err(error),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// An entry, and the result of looking it up in the registry.
struct EntryLookup<'a> {
    entry: &'a SchemaEntry,
    line: &'a TomlLocation,
    body: Value,
    references: Vec<SubjectReference>,
    /// The number of the version that has it.
    found: Result<i32, RegistryError>,
}

pub async fn plan(
    registry: &RegistryRestClient,
    entries: &[SchemaEntry],
    list: &TomlLocation,
    levels: &CompatibilityLevels,
    folder: &Path,
    plan: &mut ApplyPlan,
) -> anyhow::Result<()> {
    let (mut looked_up, mut seen) = (Vec::new(), BTreeSet::new());
    for (entry, line) in list.zip_entries(entries) {
        let (body, references) = entry
            .read_request_body(folder)
            .with_context(|| entry.describe(line))?;
        ensure!(
            seen.insert((&entry.subject, body.to_string())),
            "{} repeats an earlier one",
            entry.describe(line)
        );
        let found = find_registered_version(registry, &entry.subject, &body, &references).await;
        looked_up.push(EntryLookup {
            entry,
            line,
            body,
            references,
            found,
        });
    }
    // By subject, the index of its last entry, and that of its last entry which is registered.
    let indexed = || {
        looked_up
            .iter()
            .enumerate()
            .map(|(index, one)| (one.entry.full_subject(), index))
    };
    let last = BTreeMap::from_iter(indexed());
    let last_found =
        BTreeMap::from_iter(indexed().filter(|(_, index)| looked_up[*index].found.is_ok()));
    let mut next_versions = BTreeMap::new();
    for (
        index,
        EntryLookup {
            entry,
            line,
            mut body,
            references,
            found,
        },
    ) in looked_up.into_iter().enumerate()
    {
        let (subject, description) = (&entry.full_subject(), || entry.describe(line));
        let may_lack_reference = references
            .iter()
            .any(|one| next_versions.contains_key(&one.qualified_subject(subject)));
        match found {
            Ok(number) if last[subject] == index => {
                let latest = VersionChoice::Latest
                    .fetch(registry, subject)
                    .await
                    .with_context(description)?
                    .version;
                let warning = format!(
                    "{} is version {number}, but the latest is version {latest}",
                    description()
                );
                plan.warnings.extend((number != latest).then_some(warning));
                continue;
            }
            Ok(_) => continue,
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => {}
            Err(error)
                if error.has_status(StatusCode::UNPROCESSABLE_ENTITY) && may_lack_reference => {}
            Err(error) => return Err(error).with_context(description),
        }
        if last_found.get(subject).is_some_and(|later| *later > index) {
            plan.warnings.push(format!("{} is left out, because it would become newer than a schema that follows it in the file", description()));
            continue;
        }
        let is_first = !next_versions.contains_key(subject);
        let rights = [
            is_first.then_some(compatibility::WRITE),
            entry.unchecked.then_some(compatibility::ALTER_CONFIGS),
        ];
        for right in rights.into_iter().flatten() {
            let checked = compatibility::check_right(registry, subject, right).await;
            checked.with_context(description)?;
        }
        if !may_lack_reference {
            let reasons = fetch_incompatibilities(registry, subject, None, &body)
                .await
                .with_context(description)?;
            // The registry checked against its present versions and levels, which the plan may change.
            let is_refused = !reasons.is_empty() && is_first && !entry.unchecked;
            if is_refused && !compatibility::file_changes_level(registry, subject, levels).await? {
                return Err(anyhow!(reasons).context(description()));
            }
        }
        let version = match next_versions.get(subject) {
            Some(next) => *next,
            None => fetch_next_version_number(registry, subject)
                .await
                .with_context(description)?,
        };
        next_versions.insert(subject.clone(), version.saturating_add(1));
        // The registry refuses the request if another version has come meanwhile.
        body["version"] = version.into();
        let mut text = format!("register a new version of subject '{subject}' from {line}");
        text.extend(
            entry
                .unchecked
                .then_some(", without a check of its compatibility"),
        );
        let path = versions_path(subject)
            + if entry.unchecked {
                "?unchecked=true"
            } else {
                ""
            };
        let step = ApplyStep::new(line, text, Method::POST, &path, &body);
        plan.steps.push(step.for_registry());
    }
    Ok(())
}

/// A version that means the same with other references does not count.
async fn find_registered_version(
    registry: &RegistryRestClient,
    subject: &str,
    body: &Value,
    references: &[SubjectReference],
) -> Result<i32, RegistryError> {
    let found = registry
        .post::<SubjectVersionDocument>(&subject_path("/subjects", subject), body)
        .await?
        .body;
    let resolved = |references: &[SubjectReference]| {
        BTreeSet::from_iter(references.iter().map(|one| {
            (
                one.name.clone(),
                one.qualified_subject(subject),
                one.version,
            )
        }))
    };
    match resolved(found.schema.references()) == resolved(references) {
        true => Ok(found.version),
        false => Err(RegistryError::Refused {
            status: StatusCode::NOT_FOUND,
            code: 40403,
            message: "it has other references".to_owned(),
        }),
    }
}

async fn fetch_next_version_number(
    registry: &RegistryRestClient,
    subject: &str,
) -> Result<i32, RegistryError> {
    let numbers: Option<Vec<i32>> = registry
        .get_optional(&(versions_path(subject) + "?deleted=true"))
        .await?;
    Ok(numbers
        .into_iter()
        .flatten()
        .max()
        .unwrap_or(0)
        .saturating_add(1))
}

impl SchemaEntry {
    fn from_version(version: SubjectVersionDocument) -> Self {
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

    fn full_subject(&self) -> String {
        qualified_name("", &self.subject).into_owned()
    }

    fn describe(&self, line: &TomlLocation) -> String {
        format!("{line}: the schema for subject '{}'", self.subject)
    }

    /// Builds the body of the request that registers this schema.
    fn read_request_body(&self, folder: &Path) -> anyhow::Result<(Value, Vec<SubjectReference>)> {
        ensure!(!self.subject.is_empty(), "a subject needs a name");
        let format = self
            .format
            .as_ref()
            .map(|name| SchemaTypeArg::from_str(name, true));
        let format = format
            .transpose()
            .map_err(|_| anyhow!("type must be avro, protobuf or json"))?;
        let references = self
            .references
            .iter()
            .map(|text| SubjectReference::parse(text));
        let references: Vec<_> = references
            .collect::<Result<_, _>>()
            .map_err(|why| anyhow!(why))?;
        let body = match (&self.file, &self.text, format) {
            (Some(file), None, _) => {
                let candidate = SchemaFileArgs {
                    subject: self.subject.clone(),
                    file: folder.join(file),
                    format,
                    references: references.clone(),
                    normalize: false,
                };
                candidate.read_request_body()?
            }
            (None, Some(text), Some(format)) => {
                json!({"schemaType": format, "schema": text, "references": references})
            }
            _ => bail!("give either file, or text and type"),
        };
        Ok((body, references))
    }
}

/// Lists the incompatibilities, one on each line, with the version `only`, or else with the versions that the level
/// covers. An invalid schema is an error.
async fn fetch_incompatibilities(
    registry: &RegistryRestClient,
    subject: &str,
    only: Option<i32>,
    body: &Value,
) -> Result<String, RegistryError> {
    let only = only.map(|number| format!("/{number}")).unwrap_or_default();
    let path =
        subject_path("/compatibility/subjects", subject) + &format!("/versions{only}?verbose=true");
    let response = registry.post::<Value>(&path, body).await?.body;
    let messages = response["messages"]
        .as_array()
        .filter(|_| response["is_compatible"] != true);
    Ok(Vec::from_iter(messages.into_iter().flatten().filter_map(Value::as_str)).join("\n"))
}

/// The order does not depend on ids, which differ between clusters.
fn sort_by_dependencies(
    mut left: BTreeMap<(String, i32), SubjectVersionDocument>,
) -> Vec<SubjectVersionDocument> {
    let (mut ordered, mut waiting) = (Vec::new(), Vec::<SubjectVersionDocument>::new());
    while let Some((_, first)) = left.pop_first() {
        waiting.push(first);
        while let Some(version) = waiting.pop() {
            let references = version.schema.references().iter();
            let needed = (references
                .map(|one| (one.qualified_subject(&version.subject), one.version)))
            .chain([(version.subject.clone(), version.version)])
            .find_map(|(subject, last)| {
                let mut earlier = left.range((subject.clone(), i32::MIN)..=(subject.clone(), last));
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
