//! A schema as the registry stores it, and the GUID that names its content.

use std::sync::{Arc, OnceLock};

use chronik_schemas::InvalidSchema;
use chronik_types::schema_subject::{qualified_name, subject_context};
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use uuid::Uuid;

/// What the maps of the state take for one schema, beside its texts.
const OVERHEAD_BYTES: usize = 600;
/// It also counts the indirect references of a schema.
pub const REFERENCES_MAX: usize = 500;
const EXTRAS_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaType {
    #[default]
    Avro,
    Json,
    Protobuf,
}

/// Under `name`, a schema uses a version of another subject.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SchemaReference {
    pub name: String,
    pub subject: Arc<str>,
    /// In a request, -1 stands for the latest version.
    pub version: i32,
}

/// What an id means. Its fields have the names that they have in responses and records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaContent {
    /// Its id and the subjects of its references are those of this context.
    #[serde(skip)]
    pub context: Arc<str>,
    pub schema_type: SchemaType,
    pub references: Vec<SchemaReference>,
    /// Stored for clients. The registry runs no rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<Value>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Box<Value>>,
    #[serde(rename = "schema")]
    pub text: String,
}

/// A schema as requests and records have it. Unknown fields are skipped without taking memory.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SchemaFields {
    pub id: Option<i32>,
    pub version: Option<i32>,
    guid: Option<String>,
    pub deleted: Option<bool>,
    schema_type: Option<SchemaType>,
    references: Option<Vec<SchemaReference>>,
    metadata: Option<Box<RawValue>>,
    rule_set: Option<Box<RawValue>>,
    schema: Option<String>,
}

/// An id with its context. Only an import gives one number to schemas of several contexts.
pub type ContextSchemaId = (u32, Arc<str>);

/// Shared by all versions that have its id.
#[derive(Debug)]
pub struct StoredSchema {
    pub id: u32,
    pub guid: Uuid,
    pub content: SchemaContent,
    /// The digests of its canonical and its normalized text, once a request has needed them. `None`: it has no such
    /// texts, because it cannot be parsed.
    pub digests: OnceLock<Option<[Uuid; 2]>>,
    /// The same for its resolved text.
    pub resolved_digest: OnceLock<Option<Uuid>>,
}

impl SchemaType {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }
}

impl SchemaContent {
    /// Without metadata and rules, it is the GUID that Confluent's registry gives.
    pub fn guid(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&*reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        for extra in self.metadata_and_rules() {
            hash.update(extra);
        }
        Uuid::from_bytes(hash.finalize().into())
    }

    /// The full name of a reference's subject.
    pub fn reference_subject(&self, reference: &SchemaReference) -> Arc<str> {
        qualified_name(&self.context, &reference.subject).into()
    }

    pub fn metadata_property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?["properties"][name].as_str()
    }

    /// An estimate of the memory that the state needs for it.
    pub fn size_bytes(&self) -> usize {
        let reference =
            |one: &SchemaReference| one.name.len() + one.subject.len() + OVERHEAD_BYTES / 3;
        // A tree of JSON takes many times its text.
        let extras: usize = self
            .metadata_and_rules()
            .map(|extra| 20 * extra.len())
            .sum();
        let references: usize = self.references.iter().map(reference).sum();
        OVERHEAD_BYTES + self.text.len() + references + extras
    }

    fn metadata_and_rules(&self) -> impl Iterator<Item = String> {
        let extras = self.metadata.iter().chain(&self.rule_set);
        extras.map(ToString::to_string)
    }
}

impl SchemaFields {
    /// For a request. The formats' parsers check the text.
    pub fn check_size(&self) -> Result<(), InvalidSchema> {
        let references = self.references.as_deref().unwrap_or_default();
        if references.len() > REFERENCES_MAX {
            return Err(InvalidSchema::TooLarge(REFERENCES_MAX, "references"));
        }
        let names = references.iter().map(|one| one.name.len());
        let extras = self.metadata.iter().chain(&self.rule_set);
        let size_bytes: usize = names.chain(extras.map(|json| json.get().len())).sum();
        match size_bytes > EXTRAS_BYTES_MAX {
            true => Err(InvalidSchema::TooLarge(
                EXTRAS_BYTES_MAX,
                "bytes of metadata, rules and names of references",
            )),
            false => Ok(()),
        }
    }

    pub fn has_text(&self) -> bool {
        self.schema.is_some()
    }

    pub fn guid(&self) -> Option<Uuid> {
        self.guid.as_ref()?.parse().ok()
    }

    pub fn into_content(self, subject: &str) -> serde_json::Result<SchemaContent> {
        let extra =
            |json: Option<Box<RawValue>>| json.map_or(Ok(None), |json| none_if_empty(&json));
        Ok(SchemaContent {
            context: subject_context(subject).into(),
            schema_type: self.schema_type.unwrap_or_default(),
            references: self.references.unwrap_or_default(),
            metadata: extra(self.metadata)?,
            rule_set: extra(self.rule_set)?,
            text: self.schema.unwrap_or_default(),
        })
    }
}

impl StoredSchema {
    pub fn new(id: u32, guid: Option<Uuid>, content: SchemaContent) -> Arc<Self> {
        Arc::new(Self {
            id,
            guid: guid.unwrap_or_else(|| content.guid()),
            content,
            digests: OnceLock::new(),
            resolved_digest: OnceLock::new(),
        })
    }

    pub fn key(&self) -> ContextSchemaId {
        (self.id, self.content.context.clone())
    }
}

pub fn md5_digest(text: &str) -> Uuid {
    Uuid::from_bytes(Md5::digest(text).into())
}

/// Some clients send an object without values in place of none.
fn none_if_empty(json: &RawValue) -> serde_json::Result<Option<Box<Value>>> {
    let members: Map<String, Value> = serde_json::from_str(json.get())?;
    let is_empty = members.values().all(Value::is_null);
    Ok((!is_empty).then(|| Box::new(members.into())))
}
