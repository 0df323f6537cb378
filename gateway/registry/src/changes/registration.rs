//! Registers a schema as a subject's next version, or imports it with its id.

use std::borrow::Cow;
use std::sync::Arc;

use chronik_schemas::{InvalidSchema, ParseStrictness, SCHEMA_BYTES_MAX};
use uuid::Uuid;

use super::{ChangeContext, RegistryChange, check_writable};
use crate::compatibility;
use crate::error::RegistryError::{self, NotPermitted};
use crate::error::Result;
use crate::ids::{
    ID_MAX, IMPORTED_ID_MAX, SchemaIdLedger, id_floor_after_import, id_floor_for_history,
};
use crate::lookup::{CandidateSchema, SchemaMatchPurpose};
use crate::parsed::ParsedSchema;
use crate::record::RegistryRecord;
use crate::schema::{SchemaContent, StoredSchema, md5_digest};
use crate::settings::RegistryMode;
use crate::state::{
    DeletedFilter, RegisteredVersion, RegistryState, VersionSelector, missing_reference_error,
};

/// The property of metadata with which a client of Confluent asks for one version number.
const VERSION_PROPERTY: &str = "confluent:version";

#[derive(Debug, Clone, Default)]
pub struct SchemaRegistration {
    pub subject: Arc<str>,
    pub content: SchemaContent,
    pub normalize: bool,
    /// The request has no text, and so means that of the subject's latest version.
    pub inherits_text: bool,
    /// The subject's compatibility level does not apply.
    pub is_unchecked: bool,
    /// Only in an import.
    pub id: Option<u32>,
    pub guid: Option<Uuid>,
    /// Outside an import, it must be the next one.
    pub version: Option<u32>,
}

#[derive(Debug)]
pub struct RegistrationResult {
    pub version: RegisteredVersion,
    /// Warnings for the author of a new schema.
    pub warnings: Vec<String>,
}

#[derive(Default)]
pub struct CompatibilityReport {
    /// Why the schema is incompatible.
    pub reasons: Vec<String>,
    pub warnings: Vec<String>,
}

impl SchemaRegistration {
    /// Fills in the schema that the request leaves out. All other methods need this first, on the same state.
    pub fn with_inherited_text(&self, state: &RegistryState) -> Result<Cow<'_, Self>> {
        if !self.inherits_text {
            return Ok(Cow::Borrowed(self));
        }
        let Some(latest) = state
            .versions(&self.subject, DeletedFilter::Hidden)
            .next_back()
        else {
            return Err(RegistryError::InvalidSchema(format!(
                "the request has no field 'schema', and the subject '{}' has no version to take it from",
                self.subject
            )));
        };
        let (mut whole, inherited) = (self.clone(), &latest.schema.content);
        whole.content.schema_type = inherited.schema_type;
        whole.content.text.clone_from(&inherited.text);
        if whole.content.references.is_empty() {
            whole.content.references.clone_from(&inherited.references);
        }
        Ok(Cow::Owned(whole))
    }

    pub fn plan_change(
        &self,
        context: &ChangeContext<'_>,
    ) -> Result<RegistryChange<RegistrationResult>> {
        let (state, subject) = (context.state, &self.subject);
        let scope = Some(subject.clone());
        let is_import = state.effective_mode(&scope) == RegistryMode::Import;
        if let Some(id) = self.id.filter(|_| is_import) {
            return self.import(context, id);
        }
        let candidate = self.parse_candidate(state)?;
        if let Some(found) = self.find_live_version(state, &candidate) {
            return Ok(already_registered_change(found));
        }
        check_writable(state, &scope)?;
        if is_import || self.id.is_some() {
            return Err(NotPermitted(match is_import {
                true => format!("the subject '{subject}' is in the mode IMPORT, which needs an id"),
                false => format!("an id needs the mode IMPORT, which '{subject}' is not in"),
            }));
        }
        let parsed = self.parse_strictly(state, &candidate)?;
        if !self.is_unchecked {
            let reasons = compatibility::find_incompatibilities(state, subject, &parsed, None);
            if !reasons.is_empty() {
                return Err(RegistryError::Incompatible(subject.to_string(), reasons));
            }
        }
        let warnings = parsed.warnings();
        let version = next_version(state, subject)?;
        if self.version.is_some_and(|requested| requested != version) {
            let why = format!("the next version of the subject '{subject}' is {version}");
            return Err(RegistryError::InvalidSchema(why));
        }
        let schema = assign_id(
            context,
            self.inherit_metadata_and_rules(state, candidate.content),
        )?;
        Ok(self.new_version_change(ledger_record(context, schema.id), version, schema, warnings))
    }

    /// The latest version that has this schema. One that cannot be parsed is found by its exact text.
    pub fn find_matching_version(
        &self,
        state: &RegistryState,
        deleted: DeletedFilter,
    ) -> Result<RegisteredVersion> {
        state.require_subject(&self.subject, deleted)?;
        match self.parse_candidate(state) {
            Ok(candidate) => candidate.find_matching_version(
                state,
                &self.subject,
                deleted,
                SchemaMatchPurpose::LookUp,
            ),
            Err(error) => {
                let mut versions = state.versions(&self.subject, deleted);
                (versions.rfind(|one| self.matches_exactly(&one.schema.content))).ok_or(error)
            }
        }
    }

    fn matches_exactly(&self, stored: &SchemaContent) -> bool {
        self.content.matches_type_and_metadata(stored)
            && self.content.has_same_references(stored)
            && self.content.text == stored.text
    }

    /// The live version that has this schema already. An import is never found here, because its text must be the same.
    pub fn find_registered(&self, state: &RegistryState) -> Option<RegisteredVersion> {
        state
            .require_subject(&self.subject, DeletedFilter::Hidden)
            .ok()?;
        match self.id.is_none().then(|| self.parse_candidate(state))? {
            Ok(candidate) => self.find_live_version(state, &candidate),
            Err(_) => (state.versions(&self.subject, DeletedFilter::Hidden))
                .rfind(|one| self.version.is_none() && self.matches_exactly(&one.schema.content)),
        }
    }

    fn find_live_version(
        &self,
        state: &RegistryState,
        candidate: &CandidateSchema,
    ) -> Option<RegisteredVersion> {
        let found = candidate
            .find_matching_version(
                state,
                &self.subject,
                DeletedFilter::Hidden,
                SchemaMatchPurpose::Registration,
            )
            .ok()?;
        let has_id = self.id.is_none_or(|id| id == found.schema.id);
        (has_id && self.version.is_none_or(|number| number == found.version)).then_some(found)
    }

    pub fn parse_candidate(&self, state: &RegistryState) -> Result<CandidateSchema> {
        let config = state.effective_config(&Some(self.subject.clone()));
        let is_normalized = self.normalize || config.normalize == Some(true);
        CandidateSchema::new(state, self.content.clone(), is_normalized)
    }

    /// Makes the checks of a new schema. `only` is as in `compatibility::find_incompatibilities`.
    pub fn check_compatibility(
        &self,
        state: &RegistryState,
        candidate: &CandidateSchema,
        only: Option<RegisteredVersion>,
    ) -> Result<CompatibilityReport> {
        let parsed = self.parse_strictly(state, candidate)?;
        Ok(CompatibilityReport {
            reasons: compatibility::find_incompatibilities(state, &self.subject, &parsed, only),
            warnings: parsed.warnings(),
        })
    }

    /// Applies the rules for a new schema and its references.
    fn parse_strictly(
        &self,
        state: &RegistryState,
        candidate: &CandidateSchema,
    ) -> Result<ParsedSchema> {
        for reference in &candidate.content.references {
            let requested = VersionSelector::Number(reference.version.cast_unsigned());
            let found = state.version(
                &candidate.content.reference_subject(reference),
                requested,
                DeletedFilter::Hidden,
            );
            found.map_err(missing_reference_error)?;
        }
        // The canonical text could hide a flaw, and would give other line numbers.
        let as_sent = SchemaContent {
            text: self.content.text.clone(),
            ..candidate.content.clone()
        };
        ParsedSchema::new(state, &as_sent, ParseStrictness::Strict)
    }

    /// A serializer that registers a new version must not drop the rules of the last one, such as for encryption.
    fn inherit_metadata_and_rules(
        &self,
        state: &RegistryState,
        mut content: SchemaContent,
    ) -> SchemaContent {
        if let Some(latest) = state
            .versions(&self.subject, DeletedFilter::Hidden)
            .next_back()
        {
            let mut metadata = latest.schema.content.metadata.clone();
            let properties = metadata.as_mut().and_then(|all| all.get_mut("properties"));
            if let Some(properties) = properties.and_then(|all| all.as_object_mut()) {
                properties.remove(VERSION_PROPERTY);
            }
            content.metadata = content.metadata.or(metadata);
            content.rule_set = (content.rule_set).or(latest.schema.content.rule_set.clone());
        }
        content
    }

    /// The text is kept exactly, so that its GUID stays. Its source has accepted it, so it need not be usable here.
    fn import(
        &self,
        context: &ChangeContext<'_>,
        id: u32,
    ) -> Result<RegistryChange<RegistrationResult>> {
        let (state, subject) = (context.state, &self.subject);
        if id > IMPORTED_ID_MAX {
            let why = format!("an id above {IMPORTED_ID_MAX} would leave too few for new schemas");
            return Err(NotPermitted(why));
        }
        if self.content.text.len() > SCHEMA_BYTES_MAX {
            return Err(InvalidSchema::TooLarge(SCHEMA_BYTES_MAX, "bytes").into());
        }
        let failure = ParsedSchema::new(state, &self.content, ParseStrictness::Lenient).err();
        let warning = failure.map(|error| {
            format!("it is stored and served, but cannot be compared or used to check or show records: {error}")
        });
        let schema = self.imported_schema(state, id)?;
        let mut versions = state.versions(subject, DeletedFilter::Shown);
        let present = match self.version {
            Some(number) => versions.find(|one| one.version == number),
            None => versions.rfind(|one| one.schema.id == id),
        };
        let version = match present {
            Some(one) if one.schema.id != id => {
                return Err(NotPermitted(format!(
                    "version {} of the subject '{subject}' has the id {} here, not {id}",
                    one.version, one.schema.id
                )));
            }
            Some(one) if !one.is_deleted => return Ok(already_registered_change(one)),
            Some(one) => one.version,
            None => (self.version).map_or_else(|| next_version(state, subject), Ok)?,
        };
        let ledger = ledger_record(context, id_floor_after_import(id));
        Ok(self.new_version_change(ledger, version, schema, Vec::from_iter(warning)))
    }

    fn imported_schema(&self, state: &RegistryState, id: u32) -> Result<Arc<StoredSchema>> {
        // The same references mean other schemas in each context.
        let has_own_guid = !self.content.context.is_empty() && !self.content.references.is_empty();
        let guid = self
            .guid
            .or_else(|| has_own_guid.then(|| salted_guid(&self.content)));
        let new = StoredSchema::new(id, guid, self.content.clone());
        if let Some(known) = state.schema_by_key(&new.key()) {
            if known.content == new.content {
                return Ok(known.clone());
            }
        } else if state
            .schemas_with_guid(new.guid)
            .any(|one| one.content.text != new.content.text)
        {
            let why = format!("the GUID {} belongs to another schema here", new.guid);
            return Err(NotPermitted(why));
        } else if state
            .retired_digest(&new.key())
            .is_none_or(|meaning| meaning == state.content_digest(&new))
        {
            return Ok(new);
        }
        Err(NotPermitted(format!(
            "the id {id} belongs to another schema here"
        )))
    }

    fn new_version_change(
        &self,
        ledger: RegistryRecord,
        version: u32,
        schema: Arc<StoredSchema>,
        warnings: Vec<String>,
    ) -> RegistryChange<RegistrationResult> {
        let record = RegistryRecord::Schema {
            subject: self.subject.clone(),
            version,
            schema: schema.clone(),
            is_deleted: false,
        };
        let records = vec![record, ledger];
        let version = RegisteredVersion {
            subject: self.subject.clone(),
            version,
            schema,
            is_deleted: false,
        };
        RegistryChange {
            records,
            result: RegistrationResult { version, warnings },
        }
    }
}

/// The record that keeps `id` and all earlier ones from being given out again.
pub fn ledger_record(context: &ChangeContext<'_>, id: u32) -> RegistryRecord {
    RegistryRecord::Ledger(SchemaIdLedger {
        highest_id: id_floor(context).max(id),
        history: context.history.clone(),
        written_ms: context.now_ms,
    })
}

/// The id above which new ones begin.
fn id_floor(context: &ChangeContext<'_>) -> u32 {
    let state = context.state;
    let continues = match &state.ledger {
        Some(ledger) => ledger.history == *context.history,
        None => state.highest_id == 0 && !context.may_have_lost_ids,
    };
    match continues {
        true => state.highest_id,
        false => id_floor_for_history(
            state.highest_id,
            state.ledger.as_ref(),
            context.history,
            context.now_ms,
        ),
    }
}

/// The same content has one id in all subjects of a context. A new id is new in all contexts.
fn assign_id(context: &ChangeContext<'_>, content: SchemaContent) -> Result<Arc<StoredSchema>> {
    let (plain, salted) = (content.guid(), salted_guid(&content));
    let mut known = [plain, salted]
        .into_iter()
        .flat_map(|guid| context.state.schemas_with_guid(guid));
    if let Some(known) = known.find(|known| known.content == content) {
        return Ok(known.clone());
    }
    let guid = context
        .state
        .schemas_with_guid(plain)
        .next()
        .map_or(plain, |_| salted);
    match id_floor(context) {
        ID_MAX.. => Err(NotPermitted("the registry has used up its ids".to_owned())),
        last => Ok(StoredSchema::new(last + 1, Some(guid), content)),
    }
}

/// A plain GUID covers neither the type nor the context, and one text can mean something else in each.
fn salted_guid(content: &SchemaContent) -> Uuid {
    md5_digest(&format!(
        "{} {}{}",
        content.schema_type.name(),
        content.guid(),
        content.context
    ))
}

/// Keeps this id of another registry, all lower ones and a gap above it from being given out.
pub fn reserve_ids(context: &ChangeContext<'_>, highest_id: u32) -> Result<RegistryChange<()>> {
    let end = id_floor_after_import(highest_id.min(IMPORTED_ID_MAX));
    if id_floor(context) >= end {
        return Ok(RegistryChange::unchanged(()));
    }
    Ok(RegistryChange {
        records: vec![ledger_record(context, end)],
        result: (),
    })
}

fn next_version(state: &RegistryState, subject: &str) -> Result<u32> {
    let latest = state.versions(subject, DeletedFilter::Shown).next_back();
    let mut numbers = latest.map_or(0, |latest| latest.version).saturating_add(1)..=ID_MAX;
    // An imported schema may refer to a version that its source lacked. Another schema must not take that place.
    let free = numbers.find(|number| !state.is_version_referenced(subject, *number));
    free.ok_or_else(|| RegistryError::InvalidVersion((u64::from(ID_MAX) + 1).to_string()))
}

fn already_registered_change(version: RegisteredVersion) -> RegistryChange<RegistrationResult> {
    RegistryChange::unchanged(RegistrationResult {
        version,
        warnings: Vec::new(),
    })
}
