//! The queries of the state.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use chronik_gateway_core::feature::rights::acl_topic;
use chronik_schemas::{SchemaRef, SchemaSource};
use chronik_types::schema_subject::{is_qualified, split_context, subject_context};
use serde_json::json;
use uuid::Uuid;

use super::{RegistryState, VersionEntry};
use crate::error::{RegistryError, Result};
use crate::record::RegistryRecordKey;
use crate::schema::{ContextSchemaId, REFERENCES_MAX, SchemaContent, StoredSchema, md5_digest};
use crate::settings::{
    RegistryMode, RegistryScope, SubjectConfig, enclosing_scopes, is_context_name,
};

/// For a schema together with all that it refers to.
const SOURCE_BYTES_MAX: usize = 4 << 20;

/// One version of a subject.
#[derive(Debug, Clone)]
pub struct RegisteredVersion {
    pub subject: Arc<str>,
    pub version: u32,
    pub schema: Arc<StoredSchema>,
    pub is_deleted: bool,
}

/// Whether a query sees soft-deleted versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletedFilter {
    Hidden,
    Shown,
    Only,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionSelector {
    Number(u32),
    Latest,
}

impl DeletedFilter {
    pub fn matches(self, is_deleted: bool) -> bool {
        self == Self::Shown || is_deleted == (self == Self::Only)
    }
}

impl RegistryState {
    pub fn schema_count(&self) -> usize {
        self.schemas.size()
    }

    /// The names of the contexts that have subjects or settings, in order. The default one is always there.
    pub fn contexts(&self) -> BTreeSet<&str> {
        let scopes = self.configs.keys().chain(self.modes.keys()).flatten();
        let names = self.subjects.keys().chain(scopes);
        names
            .map(|name| subject_context(name))
            .chain([""])
            .collect()
    }

    /// In order. A subject counts as deleted if all its versions are.
    pub fn subjects<'a>(
        &'a self,
        prefix: &'a str,
        deleted: DeletedFilter,
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        (self.subjects.range::<str, _>(from))
            .take_while(move |(name, _)| name.starts_with(prefix))
            .filter(move |(_, versions)| deleted.matches(versions.values().all(|v| v.is_deleted)))
            .map(|(name, _)| name)
    }

    /// In ascending order.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        deleted: DeletedFilter,
    ) -> impl DoubleEndedIterator<Item = RegisteredVersion> + use<'a> {
        let found = self.subjects.get_key_value(subject).into_iter();
        found.flat_map(move |(subject, versions)| {
            (versions.iter())
                .filter(move |(_, version)| deleted.matches(version.is_deleted))
                .map(move |(number, version)| self.subject_version(subject, *number, *version))
        })
    }

    /// The versions of all subjects in the scope, also the soft-deleted ones.
    pub fn versions_in_scope<'a>(
        &'a self,
        scope: &'a RegistryScope,
    ) -> impl Iterator<Item = RegisteredVersion> {
        let name = scope.as_deref().unwrap_or_default();
        let subjects = self.subjects(name, DeletedFilter::Shown);
        let subjects =
            subjects.take_while(move |subject| is_context_name(name) || ***subject == *name);
        subjects.flat_map(|subject| self.versions(subject, DeletedFilter::Shown))
    }

    pub fn require_subject(&self, subject: &str, deleted: DeletedFilter) -> Result<()> {
        let first = self.versions(subject, deleted).next();
        (first.map(drop)).ok_or_else(|| RegistryError::NoSubject(subject.to_owned()))
    }

    pub fn version(
        &self,
        subject: &str,
        selector: VersionSelector,
        deleted: DeletedFilter,
    ) -> Result<RegisteredVersion> {
        let VersionSelector::Number(number) = selector else {
            let latest = self.versions(subject, deleted).next_back();
            return latest.ok_or_else(|| RegistryError::NoSubject(subject.to_owned()));
        };
        self.require_subject(subject, deleted)?;
        let found = self.subjects.get_key_value(subject);
        let found = found.and_then(|(subject, versions)| {
            let version = versions.get(&number)?;
            (deleted.matches(version.is_deleted))
                .then(|| self.subject_version(subject, number, *version))
        });
        found.ok_or_else(|| RegistryError::NoVersion(subject.to_owned(), number))
    }

    /// Whether a live version of the subject is this schema.
    pub fn has_live_version(&self, subject: &str, schema: SchemaRef) -> bool {
        let is_it = |version: &VersionEntry| match schema {
            SchemaRef::Id(id) => version.id == id,
            SchemaRef::Guid(guid) => (self.schemas_with_guid(guid)).any(|one| {
                one.id == version.id && *one.content.context == *subject_context(subject)
            }),
        };
        let versions = self.subjects.get(subject);
        versions.is_some_and(|all| all.values().rev().any(|v| !v.is_deleted && is_it(v)))
    }

    /// `subject` chooses among contexts. If it names none, an id that the default context has, or has had, keeps that
    /// meaning. Any other is that of the first context in which a subject of this name has it. Without a subject, the
    /// only context with the id will do too.
    pub fn schema(&self, requested: SchemaRef, subject: &str) -> Result<&Arc<StoredSchema>> {
        let all = match requested {
            SchemaRef::Id(id) => Vec::from_iter(self.schemas_with_id(id)),
            SchemaRef::Guid(guid) => Vec::from_iter(self.schemas_with_guid(guid)),
        };
        let (context, name) = split_context(subject);
        let in_context = all.iter().find(|one| *one.content.context == *context);
        let is_in_subject = |one: &&&Arc<StoredSchema>| {
            (self.versions_with_schema(one.key()))
                .any(|version| split_context(&version.subject).1 == name)
        };
        let is_context_fixed = is_qualified(subject)
            || match requested {
                SchemaRef::Id(id) => {
                    in_context.is_some() || self.retired_digest(&(id, context.into())).is_some()
                }
                SchemaRef::Guid(_) => false,
            };
        let found = match is_context_fixed {
            true => in_context,
            false => all.iter().find(is_in_subject).or(in_context),
        };
        let is_unique = matches!(requested, SchemaRef::Guid(_))
            || (subject.is_empty() && all.len() == 1 && !is_context_fixed);
        let found = found.or(all.first().filter(|_| is_unique));
        found.copied().ok_or(RegistryError::NoSchema(requested))
    }

    pub fn schema_by_key(&self, key: &ContextSchemaId) -> Option<&Arc<StoredSchema>> {
        self.schemas.get(key)
    }

    fn schemas_with_id(&self, id: u32) -> impl Iterator<Item = &Arc<StoredSchema>> {
        let schemas = self.schemas.range((id, Arc::default())..).map(|one| one.1);
        schemas.take_while(move |schema| schema.id == id)
    }

    /// After an import, equal schemas can have several ids.
    pub fn schemas_with_guid(&self, guid: Uuid) -> impl Iterator<Item = &Arc<StoredSchema>> {
        let keys = self.guids.range((guid, ContextSchemaId::default())..);
        (keys.take_while(move |(of, _)| *of == guid)).map(|(_, key)| &self.schemas[key])
    }

    /// The `content_digest` of the schema that had this id until it was deleted permanently.
    pub fn retired_digest(&self, key: &ContextSchemaId) -> Option<Uuid> {
        self.retired.get(key).copied()
    }

    /// A digest of the schema with all that it refers to. A GUID has only the names of references, which can be reused.
    pub fn content_digest(&self, schema: &StoredSchema) -> Uuid {
        let Ok(source) = self.source_with_references(&schema.content) else {
            return schema.guid;
        };
        md5_digest(&json!([schema.content, source.references]).to_string())
    }

    /// The versions of the subject that were removed without a tombstone.
    pub fn keys_lacking_tombstones(
        &self,
        subject: &Arc<str>,
    ) -> impl Iterator<Item = RegistryRecordKey> {
        let key = |version| RegistryRecordKey::Schema(subject.clone(), version);
        self.cleared.range(key(0)..=key(u32::MAX)).cloned()
    }

    /// The versions that have this id, by subject.
    pub fn versions_with_schema(
        &self,
        key: ContextSchemaId,
    ) -> impl Iterator<Item = RegisteredVersion> {
        let uses = self
            .versions_by_schema
            .range((key.clone(), Arc::default(), 0)..);
        (uses.take_while(move |(of, ..)| *of == key)).map(|(_, subject, number)| {
            self.subject_version(subject, *number, self.subjects[subject][number])
        })
    }

    /// The first version through which a user who `may_describe` these topics can read the schema. `subject` is as in
    /// `schema`.
    pub fn readable_version(
        &self,
        requested: SchemaRef,
        subject: &str,
        may_describe: &dyn Fn(&str) -> bool,
    ) -> Option<RegisteredVersion> {
        let found = self.schema(requested, subject).ok()?;
        let is_equal = |one: &&Arc<StoredSchema>| one.content == found.content;
        let equal = matches!(requested, SchemaRef::Guid(_))
            .then(|| self.schemas_with_guid(found.guid).filter(is_equal));
        let schemas = [found].into_iter().chain(equal.into_iter().flatten());
        let mut uses = schemas.flat_map(|schema| self.versions_with_schema(schema.key()));
        uses.find(|one| may_describe(acl_topic(&one.subject)))
    }

    /// Whether a schema refers to this version, which need not exist.
    pub fn is_version_referenced(&self, subject: &str, version: u32) -> bool {
        let bound = |version| (subject.into(), version, ContextSchemaId::default());
        self.references
            .range(bound(version)..bound(version + 1))
            .next()
            .is_some()
    }

    /// The versions whose schemas refer to this one.
    pub fn referrers(&self, of: &RegisteredVersion) -> impl Iterator<Item = RegisteredVersion> {
        let bound = |version| (of.subject.clone(), version, ContextSchemaId::default());
        let references = self
            .references
            .range(bound(of.version)..bound(of.version + 1));
        references.flat_map(|(_, _, key)| self.versions_with_schema(key.clone()))
    }

    /// The schema with the texts of all that it refers to. Records outlive the soft deletion of those.
    pub fn source_with_references(&self, content: &SchemaContent) -> Result<SchemaSource> {
        let mut source = SchemaSource {
            format: content.schema_type.name().to_owned(),
            text: content.text.clone(),
            references: Vec::new(),
        };
        let references_of = |content: &SchemaContent| {
            Vec::from_iter(
                content
                    .references
                    .iter()
                    .map(|one| (content.reference_subject(one), one.clone())),
            )
        };
        let mut pending = VecDeque::from(references_of(content));
        let (mut names, mut size_bytes) = (HashSet::new(), content.text.len());
        while let Some((subject, reference)) = pending.pop_front() {
            if !names.insert(reference.name.clone()) {
                continue;
            }
            let number = VersionSelector::Number(reference.version.cast_unsigned());
            let found = self.version(&subject, number, DeletedFilter::Shown);
            let found = found.map_err(missing_reference_error)?;
            let content = &found.schema.content;
            size_bytes += content.text.len();
            if names.len() > REFERENCES_MAX || size_bytes > SOURCE_BYTES_MAX {
                return Err(RegistryError::TooLarge(format!(
                    "the schema refers to more than {REFERENCES_MAX} others, or to more than {SOURCE_BYTES_MAX} bytes"
                )));
            }
            pending.extend(references_of(content));
            (source.references).push((reference.name, content.text.clone()));
        }
        Ok(source)
    }

    pub fn own_config(&self, scope: &RegistryScope) -> Option<SubjectConfig> {
        self.configs.get(scope).copied()
    }

    /// What applies in the scope. It always has a level.
    pub fn effective_config(&self, scope: &RegistryScope) -> SubjectConfig {
        let configs = enclosing_scopes(scope).filter_map(|scope| self.own_config(&scope));
        let mut config = configs.fold(SubjectConfig::default(), SubjectConfig::with_fallback);
        config.compatibility_level.get_or_insert_default();
        config
    }

    pub fn own_mode(&self, scope: &RegistryScope) -> Option<RegistryMode> {
        self.modes.get(scope).copied()
    }

    /// What applies in the scope.
    pub fn effective_mode(&self, scope: &RegistryScope) -> RegistryMode {
        let modes =
            Vec::from_iter(enclosing_scopes(scope).filter_map(|scope| self.own_mode(&scope)));
        match modes.contains(&RegistryMode::ReadonlyOverride) {
            true => RegistryMode::ReadonlyOverride,
            false => modes.first().copied().unwrap_or_default(),
        }
    }

    fn subject_version(
        &self,
        subject: &Arc<str>,
        number: u32,
        version: VersionEntry,
    ) -> RegisteredVersion {
        RegisteredVersion {
            subject: subject.clone(),
            version: number,
            schema: self.schemas[&(version.id, subject_context(subject).into())].clone(),
            is_deleted: version.is_deleted,
        }
    }
}

pub fn missing_reference_error(error: RegistryError) -> RegistryError {
    RegistryError::InvalidSchema(format!("one of its references is missing: {error}"))
}
