//! Where schemas are looked up, and how a record names its schema.

use std::fmt;
use std::pin::Pin;

use uuid::Uuid;

use crate::source::SchemaSource;
use crate::{Result, split_schema_id};

/// The headers in which a record may name its schemas.
pub const KEY_SCHEMA_HEADER: &str = "__key_schema_id";
pub const VALUE_SCHEMA_HEADER: &str = "__value_schema_id";

/// The name of a schema in a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaRef {
    Id(u32),
    Guid(Uuid),
}

pub type SchemaLookupFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// One version of a subject.
pub struct SubjectVersion {
    pub id: u32,
    pub version: u32,
    pub source: SchemaSource,
}

/// A registry, in this process or outside. One that cannot respond gives `DecodeError::Unavailable`.
pub trait SchemaCatalog: Send + Sync {
    /// A schema with its id. `DecodeError::Refused` if there is none. The id is 0 if an outside registry reports none
    /// for a GUID. The `subject` chooses among the contexts of the registry, each of which has its own ids.
    fn source<'a>(
        &'a self,
        schema: SchemaRef,
        subject: &'a str,
    ) -> SchemaLookupFuture<'a, (u32, SchemaSource)>;

    /// Like `source`, but it may leave out the references of a JSON Schema, because JSON is decoded without its schema.
    fn source_for_decoding<'a>(
        &'a self,
        schema: SchemaRef,
        subject: &'a str,
    ) -> SchemaLookupFuture<'a, (u32, SchemaSource)> {
        self.source(schema, subject)
    }

    /// Whether a user who `may_describe` these topics may use a schema that was just found. An outside registry sees
    /// only the gateway's login.
    fn user_may_read(
        &self,
        _schema: SchemaRef,
        _subject: &str,
        _may_describe: &dyn Fn(&str) -> bool,
    ) -> bool {
        true
    }

    /// The versions of a subject, in ascending order. Empty if there is no such subject.
    fn versions<'a>(&'a self, subject: &'a str) -> SchemaLookupFuture<'a, Vec<u32>>;

    /// Whether the subject has a version. Writes of records ask this, so it may be answered from a local copy.
    fn has_subject<'a>(&'a self, subject: &'a str) -> SchemaLookupFuture<'a, bool> {
        let versions = self.versions(subject);
        Box::pin(async move { Ok(!versions.await?.is_empty()) })
    }

    /// The given version of a subject, or else its latest. `None` if there is none.
    fn version<'a>(
        &'a self,
        subject: &'a str,
        version: Option<u32>,
    ) -> SchemaLookupFuture<'a, Option<SubjectVersion>>;
}

impl SchemaRef {
    /// The schema and the payload of a key or value. `header` is the value of its last schema header, if it has one.
    /// Protobuf's indexes follow the schema's name, so the payload is the two slices together.
    pub fn split_from_payload<'a>(
        header: Option<&'a [u8]>,
        bytes: &'a [u8],
    ) -> Option<(Self, [&'a [u8]; 2])> {
        let (name, payload) = header.map_or((bytes, &[][..]), |header| (header, bytes));
        let (schema, rest) = match name.split_first()? {
            (1, rest) => {
                let (guid, rest) = rest.split_first_chunk()?;
                (Self::Guid(Uuid::from_bytes(*guid)), rest)
            }
            _ => split_schema_id(name).map(|(id, rest)| (Self::Id(id), rest))?,
        };
        let parts = match (rest, payload) {
            (rest, []) => [&[][..], rest],
            _ => [rest, payload],
        };
        Some((schema, parts))
    }
}

impl fmt::Display for SchemaRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => guid.fmt(f),
        }
    }
}
