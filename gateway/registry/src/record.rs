//! The records of `_schemas`, in the format of Confluent's registry, which Karapace and Redpanda share.
//!
//! Invariant: an item always gets the same bytes as its key, and those are Confluent's. Chronik's own records have the
//! type NOOP, which other registries skip.

use std::sync::Arc;

use chronik_types::schema_subject::{is_qualified, qualified_name};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use crate::ids::{ID_MAX, SchemaIdLedger};
use crate::schema::{ContextSchemaId, SchemaFields, StoredSchema};
use crate::settings::{RegistryMode, RegistryScope, SubjectConfig};

/// What begins the subject of a `RegistryRecordKey::Retired`, before the id. A context follows the id after a space.
const RETIRED_SUBJECT_PREFIX: &str = "retired id ";

/// The item that a record sets or removes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegistryRecordKey {
    Schema(Arc<str>, u32),
    Config(RegistryScope),
    Mode(RegistryScope),
    DeleteSubject(Arc<str>),
    ClearSubject(RegistryScope),
    Ledger,
    Retired(ContextSchemaId),
}

#[derive(Debug, Clone)]
pub enum RegistryRecord {
    Schema {
        subject: Arc<str>,
        version: u32,
        schema: Arc<StoredSchema>,
        is_deleted: bool,
    },
    Config(RegistryScope, SubjectConfig),
    Mode(RegistryScope, RegistryMode),
    /// Soft-deletes the versions up to this one.
    DeleteSubject(Arc<str>, u32),
    /// Removes the soft-deleted versions.
    ClearSubject(RegistryScope),
    Ledger(SchemaIdLedger),
    /// Keeps the `RegistryState::content_digest` of an id whose schema is deleted permanently.
    Retired(ContextSchemaId, Uuid),
    Tombstone(RegistryRecordKey),
}

/// Why a record is skipped.
#[derive(Debug, thiserror::Error)]
pub enum UnusableRecord {
    #[error("it is not in the registry's format: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("its key lacks a valid subject or version, or its value a valid id or a schema")]
    Incomplete,
    #[error("its type {0:?} is unknown")]
    UnknownType(String),
}

#[derive(Serialize, Deserialize)]
struct StoredKey {
    keytype: String,
    subject: RegistryScope,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u32>,
    #[serde(default)]
    magic: u8,
    /// The offset that a writer of Redpanda expected.
    #[serde(skip_serializing)]
    seq: Option<i64>,
}

#[derive(Deserialize)]
struct StoredMode {
    mode: RegistryMode,
}

#[derive(Deserialize)]
struct StoredDeletion {
    version: u32,
}

#[derive(Deserialize)]
struct StoredDigest {
    digest: Uuid,
}

impl RegistryRecordKey {
    pub fn encode(&self) -> Vec<u8> {
        let (keytype, subject, version) = match self.clone() {
            Self::Schema(subject, version) => ("SCHEMA", Some(subject), Some(version)),
            Self::Config(scope) => ("CONFIG", scope, None),
            Self::Mode(scope) => ("MODE", scope, None),
            Self::DeleteSubject(subject) => ("DELETE_SUBJECT", Some(subject), None),
            Self::ClearSubject(scope) => ("CLEAR_SUBJECT", scope, None),
            Self::Ledger => ("NOOP", None, None),
            Self::Retired((id, context)) => {
                let gap = if context.is_empty() { "" } else { " " };
                (
                    "NOOP",
                    Some(format!("{RETIRED_SUBJECT_PREFIX}{id}{gap}{context}").into()),
                    None,
                )
            }
        };
        let key = StoredKey {
            keytype: keytype.to_owned(),
            subject,
            version,
            magic: version.is_some().into(),
            seq: None,
        };
        serde_json::to_vec(&key).expect("a key is plain data")
    }

    /// `None` for a record that only another registry needs.
    fn from_stored(key: StoredKey) -> Result<Option<Self>, UnusableRecord> {
        // Other registries may name the default context, or leave out the colon after a context.
        let scope = key
            .subject
            .and_then(|name| match qualified_name("", &name) {
                full if full.is_empty() && is_qualified(&name) => None,
                full => Some(Arc::<str>::from(full)),
            });
        let subject = scope.clone().ok_or(UnusableRecord::Incomplete);
        let version = key.version.filter(|version| (1..=ID_MAX).contains(version));
        Ok(Some(match &*key.keytype {
            "SCHEMA" => Self::Schema(subject?, version.ok_or(UnusableRecord::Incomplete)?),
            "CONFIG" => Self::Config(scope),
            "MODE" => Self::Mode(scope),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject?),
            "CLEAR_SUBJECT" => Self::ClearSubject(scope),
            "NOOP" if scope.is_none() => Self::Ledger,
            "NOOP" => {
                let subject = subject?;
                let retired = subject
                    .strip_prefix(RETIRED_SUBJECT_PREFIX)
                    .and_then(|rest| {
                        let (id, context) = rest.split_once(' ').unwrap_or((rest, ""));
                        Some(Self::Retired((id.parse().ok()?, context.into())))
                    });
                return Ok(retired);
            }
            // A context exists as long as it has subjects or settings.
            "CONTEXT" => return Ok(None),
            other => {
                return Err(UnusableRecord::UnknownType(
                    other.chars().take(50).collect(),
                ));
            }
        }))
    }
}

impl RegistryRecord {
    /// `None` for a record without any effect.
    pub fn decode(
        offset: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Self>, UnusableRecord> {
        let stored: StoredKey = serde_json::from_slice(key)?;
        // That writer has lost a race. Its tombstones repeat the keys of earlier records.
        if value.is_some() && stored.seq.is_some_and(|expected| expected != offset) {
            return Ok(None);
        }
        let Some(key) = RegistryRecordKey::from_stored(stored)? else {
            return Ok(None);
        };
        let Some(value) = value.filter(|value| !value.is_empty()) else {
            return Ok(Some(Self::Tombstone(key)));
        };
        Ok(Some(match key {
            RegistryRecordKey::Schema(subject, version) => {
                let stored: SchemaFields = parse_json_value(value)?;
                let id = stored.id.and_then(|id| u32::try_from(id).ok());
                let id = id
                    .filter(|_| stored.has_text())
                    .ok_or(UnusableRecord::Incomplete)?;
                Self::Schema {
                    version,
                    is_deleted: stored.deleted == Some(true),
                    schema: StoredSchema::new(id, stored.guid(), stored.into_content(&subject)?),
                    subject,
                }
            }
            RegistryRecordKey::Config(scope) => Self::Config(scope, parse_json_value(value)?),
            RegistryRecordKey::Mode(scope) => {
                Self::Mode(scope, parse_json_value::<StoredMode>(value)?.mode)
            }
            RegistryRecordKey::DeleteSubject(subject) => {
                Self::DeleteSubject(subject, parse_json_value::<StoredDeletion>(value)?.version)
            }
            RegistryRecordKey::ClearSubject(scope) => Self::ClearSubject(scope),
            RegistryRecordKey::Ledger => Self::Ledger(parse_json_value(value)?),
            RegistryRecordKey::Retired(id) => {
                Self::Retired(id, parse_json_value::<StoredDigest>(value)?.digest)
            }
        }))
    }

    pub fn key(&self) -> RegistryRecordKey {
        match self {
            Self::Schema {
                subject, version, ..
            } => RegistryRecordKey::Schema(subject.clone(), *version),
            Self::Config(scope, _) => RegistryRecordKey::Config(scope.clone()),
            Self::Mode(scope, _) => RegistryRecordKey::Mode(scope.clone()),
            Self::DeleteSubject(subject, _) => RegistryRecordKey::DeleteSubject(subject.clone()),
            Self::ClearSubject(scope) => RegistryRecordKey::ClearSubject(scope.clone()),
            Self::Ledger(_) => RegistryRecordKey::Ledger,
            Self::Retired(id, _) => RegistryRecordKey::Retired(id.clone()),
            Self::Tombstone(key) => key.clone(),
        }
    }

    /// `None` for a tombstone.
    pub fn encode_value(&self) -> Option<Vec<u8>> {
        let value = match self {
            Self::Schema {
                subject,
                version,
                schema,
                is_deleted,
            } => {
                let mut value = json!(schema.content);
                value["subject"] = json!(subject);
                value["version"] = json!(version);
                value["id"] = json!(schema.id);
                value["deleted"] = json!(is_deleted);
                if schema.guid != schema.content.guid() {
                    value["guid"] = json!(schema.guid);
                }
                value
            }
            Self::Config(scope, config) => {
                let mut value = json!(config);
                value["subject"] = json!(scope);
                value
            }
            Self::Mode(scope, mode) => json!({"subject": scope, "mode": mode}),
            Self::DeleteSubject(subject, version) => {
                json!({"subject": subject, "version": version})
            }
            Self::ClearSubject(scope) => json!({"subject": scope}),
            Self::Ledger(ledger) => json!(ledger),
            Self::Retired(_, digest) => json!({"digest": digest}),
            Self::Tombstone(_) => return None,
        };
        Some(value.to_string().into_bytes())
    }
}

fn parse_json_value<T: DeserializeOwned>(value: &[u8]) -> Result<T, UnusableRecord> {
    Ok(serde_json::from_slice(value)?)
}
