//! A Protobuf schema as a registry sees it.
//!
//! Invariant: the canonical text of a new schema has been compiled, and everything else is derived from that text. If
//! the options of a text cannot be compiled, it is its own canonical text, so that it keeps them.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chronik_service::process::catch_parser_panic;
use prost_reflect::FileDescriptor;

use super::files::{self, ProtobufCompileMode};
use super::layout::ProtobufLayout;
use super::print::{DeclarationOrder, proto_text_without_maps, to_proto_text};
use super::tokens::tokens;
use super::{compatibility, field_names, rules, validate};
use crate::definition::InvalidSchema::{Malformed, TooLarge};
use crate::definition::{
    BatchWorkBudget, InvalidPayload, InvalidSchema, ParseStrictness, SCHEMA_BYTES_MAX,
    SchemaDefinition, SchemaIncompatibility,
};
use crate::heap_size::{HeapSize as _, heap_size_of_fields};
use crate::input::PayloadCursor;
use crate::source::SchemaSource;

/// A subject has no file name, but some libraries refuse a descriptor without one.
const FILE_NAME: &str = "default";

/// Parsed from .proto text, or from a `FileDescriptorProto` in base64. It keeps none of the compiler's state.
#[derive(Debug)]
pub struct ProtobufDefinition {
    canonical_text: String,
    normalized_text: String,
    descriptor: Vec<u8>,
    layout: ProtobufLayout,
    /// Why it does not compile as it is.
    warning: Option<String>,
}

heap_size_of_fields!(ProtobufDefinition { canonical_text, normalized_text, descriptor, layout, warning; });

impl ProtobufDefinition {
    /// The `FileDescriptorProto` in base64, for `format=serialized`.
    pub fn serialized_descriptor(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }

    /// Whether other libraries would give some messages of this stored text other indexes than its canonical text does.
    pub fn has_nonstandard_message_indexes(text: &str) -> bool {
        text.starts_with(files::ENTRIES_IN_PLACE)
    }

    fn parse_stored(text: &str, references: &[(String, String)]) -> Result<Self, InvalidSchema> {
        let (file, is_whole) = compile_stored_file(text, references)?;
        let keeps_text = !is_whole && files::descriptor_bytes(text).is_none();
        let [canonical_text, normalized_text] = match keeps_text {
            true => [
                files::without_bom(text).to_owned(),
                Vec::from_iter(tokens(files::without_bom(text))).join(" "),
            ],
            false => [
                to_proto_text(&file, DeclarationOrder::Declared)?,
                to_proto_text(&file, DeclarationOrder::Sorted)?,
            ],
        };
        let descriptor = files::rename_descriptor(&file.encode_to_vec(), FILE_NAME)?;
        Ok(Self {
            canonical_text,
            normalized_text,
            descriptor: field_names::unmark_field_names(&descriptor).unwrap_or(descriptor),
            layout: ProtobufLayout::from_file(&file),
            warning: None,
        })
    }

    fn parse_new(text: &str, references: &[(String, String)]) -> Result<Self, InvalidSchema> {
        let file = match compile_with_import_fallback(text, references, ProtobufCompileMode::New) {
            Err(Malformed(flaw)) => return Self::parse_flawed(text, references, flaw),
            loaded => loaded?,
        };
        rules::check_schema_rules(&file)?;
        let text = to_proto_text(&file, DeclarationOrder::Declared)?;
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(TooLarge(SCHEMA_BYTES_MAX, "bytes in its canonical form"));
        }
        // A descriptor can hold what no text can, such as a name with a space.
        Self::parse_stored(&text, references)
            .map_err(|error| Malformed(format!("it cannot be written as .proto text: {error}")))
    }

    /// Accepts a schema whose flaws are in its options, or in imports that no field needs.
    fn parse_flawed(
        text: &str,
        references: &[(String, String)],
        flaw: String,
    ) -> Result<Self, InvalidSchema> {
        let file =
            compile_with_import_fallback(text, references, ProtobufCompileMode::WithoutOptions)
                .ok();
        let Some(file) = file.filter(|file| file.messages().len() + file.enums().len() > 0) else {
            return Err(Malformed(flaw));
        };
        rules::check_schema_rules(&file)?;
        let stored = Self::parse_stored(text, references)?;
        let stored = Self::parse_stored(&stored.canonical_text, references)?;
        let advice = match file
            .messages()
            .any(|message| mixes_maps_and_messages(&message))
        {
            true => {
                "and its libraries give a nested message another index unless it is declared before the maps beside it"
            }
            false => "but no record is affected",
        };
        let flaw = Some(format!("protoc may refuse it, {advice}: {flaw}"));
        Ok(Self {
            warning: flaw,
            ..stored
        })
    }
}

fn mixes_maps_and_messages(message: &prost_reflect::MessageDescriptor) -> bool {
    let has = |is_entry| {
        message
            .child_messages()
            .any(|one| one.is_map_entry() == is_entry)
    };
    has(true) && has(false)
        || message
            .child_messages()
            .any(|one| mixes_maps_and_messages(&one))
}

impl SchemaDefinition for ProtobufDefinition {
    fn parse(source: &SchemaSource, strictness: ParseStrictness) -> Result<Self, InvalidSchema> {
        if source.text.len() > SCHEMA_BYTES_MAX {
            return Err(TooLarge(SCHEMA_BYTES_MAX, "bytes"));
        }
        let is_empty = files::descriptor_bytes(&source.text).is_some_and(|bytes| bytes.is_empty());
        if is_empty && strictness == ParseStrictness::Strict {
            return Err(Malformed("it is empty".into()));
        }
        // The Protobuf compiler trusts its input more than a gateway may.
        let parse = match strictness {
            ParseStrictness::Strict => Self::parse_new,
            ParseStrictness::Lenient => Self::parse_stored,
        };
        catch_parser_panic(|| parse(&source.text, &source.references))
            .unwrap_or_else(|| Err(Malformed("the Protobuf compiler cannot process it".into())))
    }

    fn canonical_text(&self) -> String {
        self.canonical_text.clone()
    }

    fn normalized_text(&self) -> String {
        self.normalized_text.clone()
    }

    /// Some clients send built-in files as references and others do not, so those do not count.
    fn resolved_text(&self, source: &SchemaSource) -> Option<String> {
        let resolve = || {
            let (root, is_whole) = compile_stored_file(&source.text, &source.references).ok()?;
            let mut texts = Vec::new();
            for file in root.parent_pool().files() {
                if file != root && !files::is_built_in_file(file.name()) {
                    rules::check_map_and_group_types(&file).ok()?;
                    texts.push(format!(
                        "{:?}{}",
                        file.name(),
                        proto_text_without_maps(&file).ok()?
                    ));
                }
            }
            texts.sort_unstable();
            let own = match is_whole {
                true => proto_text_without_maps(&root).ok()?,
                false => self.normalized_text(),
            };
            Some(own + &texts.concat())
        };
        catch_parser_panic(resolve).flatten()
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.heap_bytes()
    }

    fn warnings(&self) -> Vec<String> {
        Vec::from_iter(self.warning.clone())
    }

    fn incompatibilities(&self, writer: &Self) -> Vec<SchemaIncompatibility> {
        compatibility::find_incompatibilities(&self.layout, &writer.layout)
    }

    /// Its work grows only with the payload.
    fn validate_in_batch(
        &self,
        _batch: &mut BatchWorkBudget,
        payload: &[u8],
    ) -> Result<(), InvalidPayload> {
        validate::validate_payload(&self.layout, payload)
    }

    fn record_name(&self, payload: &[u8]) -> Option<String> {
        let message = self
            .layout
            .read_indexed_message(&mut PayloadCursor(payload))?;
        Some(message.name.clone())
    }
}

/// Also returns whether the file has all that the text declares.
fn compile_stored_file(
    text: &str,
    references: &[(String, String)],
) -> Result<(FileDescriptor, bool), InvalidSchema> {
    if let Ok(file) = compile_with_import_fallback(text, references, ProtobufCompileMode::Stored) {
        return Ok((file, true));
    }
    let file = compile_with_import_fallback(text, references, ProtobufCompileMode::WithoutOptions)
        .or_else(|_| {
            compile_with_import_fallback(text, references, ProtobufCompileMode::Reduced)
        })?;
    Ok((file, false))
}

/// A reference from another registry may use options that are defined nowhere. The references then lose their options.
fn compile_with_import_fallback(
    text: &str,
    references: &[(String, String)],
    mode: ProtobufCompileMode,
) -> Result<FileDescriptor, InvalidSchema> {
    let file =
        match files::compile_with_references(text, references, mode, ProtobufCompileMode::Stored) {
            Err(error @ Malformed(_)) if !references.is_empty() => {
                files::compile_with_references(text, references, mode, ProtobufCompileMode::Reduced)
                    .map_err(|_| error)
            }
            loaded => loaded,
        }?;
    rules::check_map_and_group_types(&file)?;
    Ok(file)
}
