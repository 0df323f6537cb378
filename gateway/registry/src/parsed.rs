//! A parsed schema of any type.

use chronik_schemas::{
    AvroDefinition, BatchWorkBudget, InvalidPayload, JsonDefinition, ParseStrictness,
    ProtobufDefinition, SchemaDefinition, SchemaIncompatibility,
};

use crate::error::Result;
use crate::schema::{SchemaContent, SchemaType};
use crate::state::RegistryState;

pub enum ParsedSchema {
    Avro(AvroDefinition),
    Json(JsonDefinition),
    Protobuf(ProtobufDefinition),
}

macro_rules! each {
    ($parsed:expr, $definition:ident => $call:expr) => {
        match $parsed {
            ParsedSchema::Avro($definition) => $call,
            ParsedSchema::Json($definition) => $call,
            ParsedSchema::Protobuf($definition) => $call,
        }
    };
}

impl ParsedSchema {
    pub fn new(
        state: &RegistryState,
        content: &SchemaContent,
        strictness: ParseStrictness,
    ) -> Result<Self> {
        let source = state.source_with_references(content)?;
        Ok(match content.schema_type {
            SchemaType::Avro => Self::Avro(SchemaDefinition::parse(&source, strictness)?),
            SchemaType::Json => Self::Json(SchemaDefinition::parse(&source, strictness)?),
            SchemaType::Protobuf => Self::Protobuf(SchemaDefinition::parse(&source, strictness)?),
        })
    }

    pub fn text(&self, is_normalized: bool) -> String {
        match is_normalized {
            true => each!(self, definition => definition.normalized_text()),
            false => each!(self, definition => definition.canonical_text()),
        }
    }

    /// Why this schema cannot read what was written with `writer`.
    pub fn incompatibilities(&self, writer: &Self) -> Vec<SchemaIncompatibility> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => reader.incompatibilities(writer),
            (Self::Json(reader), Self::Json(writer)) => reader.incompatibilities(writer),
            (Self::Protobuf(reader), Self::Protobuf(writer)) => reader.incompatibilities(writer),
            _ => vec![SchemaIncompatibility {
                path: String::new(),
                reason: "{reader} has another schema type than {writer}".to_owned(),
            }],
        }
    }

    /// `content` is the one that was parsed.
    pub fn resolved_text(&self, state: &RegistryState, content: &SchemaContent) -> Option<String> {
        let source = state.source_with_references(content).ok()?;
        each!(self, definition => definition.resolved_text(&source))
    }

    pub fn memory_bytes(&self) -> usize {
        each!(self, definition => definition.memory_bytes())
    }

    pub fn warnings(&self) -> Vec<String> {
        each!(self, definition => definition.warnings())
    }

    pub fn validate(
        &self,
        batch: &mut BatchWorkBudget,
        payload: &[u8],
        is_strict: bool,
    ) -> Result<(), InvalidPayload> {
        match self {
            Self::Json(definition) if is_strict => definition.validate_strictly(batch, payload),
            _ => each!(self, definition => definition.validate_in_batch(batch, payload)),
        }
    }

    pub fn record_name(&self, payload: &[u8]) -> Option<String> {
        each!(self, definition => definition.record_name(payload))
    }
}
