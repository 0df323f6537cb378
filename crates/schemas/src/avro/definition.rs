//! An Avro schema as a registry keeps it.

use super::text::{self, AvroMemberOrder};
use super::types::{AvroSchemaTypes, AvroType};
use super::{compatibility, decode, document, parse, rules};
use crate::definition::{
    BatchWorkBudget, InvalidPayload, InvalidSchema, ParseStrictness, SCHEMA_BYTES_MAX,
    SchemaDefinition, SchemaIncompatibility,
};
use crate::heap_size::{HeapSize as _, heap_size_of_fields};
use crate::input::PayloadCursor;
use crate::source::SchemaSource;

/// The most text of a schema together with its references.
const SOURCE_BYTES_MAX: usize = 8 * SCHEMA_BYTES_MAX;

/// An Avro schema with the types of its references. It does not change after parsing.
#[derive(Debug)]
pub struct AvroDefinition {
    types: AvroSchemaTypes,
    canonical_text: String,
    warning: Option<String>,
}

heap_size_of_fields!(AvroDefinition { types, canonical_text, warning; });

impl SchemaDefinition for AvroDefinition {
    fn parse(source: &SchemaSource, strictness: ParseStrictness) -> Result<Self, InvalidSchema> {
        check_schema_size(&source.text)?;
        if source.size_bytes() > SOURCE_BYTES_MAX {
            return Err(InvalidSchema::TooLarge(
                SOURCE_BYTES_MAX,
                "bytes with its references",
            ));
        }
        let (root, warning) = document::parse_schema_json(&source.text)?;
        let types = parse::parse_document(&root, &source.references, strictness)?;
        if strictness == ParseStrictness::Strict {
            rules::check_schema_rules(&types)?;
        }
        let canonical_text = text::schema_text(&root, &types, AvroMemberOrder::AsWritten);
        // It can be longer than the original, and must parse again.
        check_schema_size(&canonical_text)?;
        Ok(Self {
            types,
            canonical_text,
            warning,
        })
    }

    fn canonical_text(&self) -> String {
        self.canonical_text.clone()
    }

    fn normalized_text(&self) -> String {
        let (root, _) = document::parse_schema_json(&self.canonical_text)
            .expect("the canonical text is JSON, and no deeper than the original");
        text::schema_text(&root, &self.types, AvroMemberOrder::Sorted)
    }

    fn resolved_text(&self, source: &SchemaSource) -> Option<String> {
        let read = |text: &str| Some(document::parse_schema_json(text).ok()?.0);
        let references = source.references.iter().map(|(_, text)| read(text));
        let references: Vec<_> = references.collect::<Option<_>>()?;
        text::resolved_schema_text(&read(&source.text)?, &references, &self.types)
    }

    fn incompatibilities(&self, writer: &Self) -> Vec<SchemaIncompatibility> {
        compatibility::find_incompatibilities(&self.types, &writer.types)
    }

    fn warnings(&self) -> Vec<String> {
        Vec::from_iter(self.warning.clone())
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.heap_bytes()
    }

    fn validate_in_batch(
        &self,
        batch: &mut BatchWorkBudget,
        payload: &[u8],
    ) -> Result<(), InvalidPayload> {
        decode::validate_payload(&self.types, batch, payload)
    }

    /// If the schema is a union, the payload chooses the branch.
    fn record_name(&self, payload: &[u8]) -> Option<String> {
        let of = match &self.types.root {
            AvroType::Union(branches) => {
                branches.get(PayloadCursor(payload).read_length().ok()?)?
            }
            root => root,
        };
        matches!(of, AvroType::Named(_)).then(|| self.types.branch_name(of).to_owned())
    }
}

fn check_schema_size(text: &str) -> Result<(), InvalidSchema> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(InvalidSchema::TooLarge(SCHEMA_BYTES_MAX, "bytes"));
    }
    Ok(())
}
