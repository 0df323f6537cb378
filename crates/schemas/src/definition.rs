//! What a registry needs from each format: to check a schema, to compare two, and to check a payload.
//!
//! Invariant: any text or payload gives a result or an error, within bounded time, memory and depth.

use std::fmt;

use crate::source::SchemaSource;

/// The largest text of one schema.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
const BATCH_STEPS_BASE: usize = 1_000_000;
const BATCH_STEPS_PER_RECORD: usize = 500;
const BATCH_STEPS_PER_BYTE: usize = 64;

/// A schema of one format, with all that it refers to.
pub trait SchemaDefinition: Sized + Send + Sync {
    fn parse(source: &SchemaSource, strictness: ParseStrictness) -> Result<Self, InvalidSchema>;

    /// The text that a registry stores. Schemas are equal if this is. Parsing it gives the same text again.
    fn canonical_text(&self) -> String;

    /// Like `canonical_text`, but also sorts what has no order.
    fn normalized_text(&self) -> String;

    /// Why a reader with this schema cannot read all that was written with `writer`. Empty if it can.
    fn incompatibilities(&self, writer: &Self) -> Vec<SchemaIncompatibility>;

    /// A text that is the same for schemas with the same meaning, whatever their order and however they are divided
    /// into references. `source` is the one that was parsed.
    fn resolved_text(&self, source: &SchemaSource) -> Option<String>;

    /// Warnings for the schema's author: flaws that affect no record, and rules that `validate_in_batch` does not
    /// check.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// The memory that it holds while it checks payloads. It first compiles all that they need.
    fn memory_bytes(&self) -> usize;

    /// Checks the bytes that follow the schema's id. In Protobuf, they begin with the indexes of the message.
    fn validate_in_batch(
        &self,
        batch: &mut BatchWorkBudget,
        payload: &[u8],
    ) -> Result<(), InvalidPayload>;

    /// The same for a payload that is alone in its batch.
    #[cfg(test)]
    fn validate(&self, payload: &[u8]) -> Result<(), InvalidPayload> {
        self.validate_in_batch(&mut BatchWorkBudget::default(), payload)
    }

    /// The full name of the payload's type, which Confluent's `RecordNameStrategy` takes as the subject.
    fn record_name(&self, payload: &[u8]) -> Option<String>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseStrictness {
    /// For a new schema: all rules of the format apply.
    Strict,
    /// For a schema that a registry has already accepted: names and defaults are not checked.
    Lenient,
}

/// The steps that the payloads of one batch have left. A format allows even a tiny payload many steps, so without this,
/// a costly schema could multiply them by the number of records.
#[derive(Debug)]
pub struct BatchWorkBudget(usize);

/// Why a text is not a schema, with the place in it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSchema {
    #[error("{0}")]
    Malformed(String),
    #[error("it has more than {0} {1}")]
    TooLarge(usize, &'static str),
}

/// One reason why a reader cannot read a writer's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemaIncompatibility {
    /// The field, such as `order.items[].price`. Empty for the schema as a whole.
    pub path: String,
    /// A sentence in lower case. It calls the two schemas `{reader}` and `{writer}`, which `explain` replaces.
    pub reason: String,
}

/// Why a payload does not fit its schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct InvalidPayload {
    /// The field, such as `items[2].price`. Empty for the payload as a whole.
    pub path: String,
    /// A sentence in lower case, which quotes no value of the record.
    pub reason: String,
}

impl Default for BatchWorkBudget {
    fn default() -> Self {
        Self(BATCH_STEPS_BASE)
    }
}

impl BatchWorkBudget {
    /// Adds the payload's share, and returns how many steps it may take, up to its own limit.
    pub(crate) fn grant_payload_steps(&mut self, payload: &[u8], own_limit: usize) -> usize {
        self.0 += BATCH_STEPS_PER_RECORD + payload.len() * BATCH_STEPS_PER_BYTE;
        self.0.min(own_limit)
    }

    pub(crate) fn spend(&mut self, steps: usize) {
        self.0 -= steps.min(self.0);
    }
}

impl SchemaIncompatibility {
    /// `reader` and `writer` are names for the two schemas, such as "the new schema" and "version 3".
    pub fn explain(&self, reader: &str, writer: &str) -> String {
        let reason = self.reason.replace("{reader}", reader);
        let reason = reason.replace("{writer}", writer);
        match self.path.is_empty() {
            true => reason,
            false => format!("field '{}': {reason}", self.path),
        }
    }
}

impl fmt::Display for InvalidPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.is_empty() {
            true => f.write_str(&self.reason),
            false => write!(f, "field '{}': {}", self.path, self.reason),
        }
    }
}
