//! A parsed schema of any format, and the five bytes with which a record names it.

use chronik_service::process::catch_parser_panic;
use prost_reflect::FileDescriptor;
use serde::de::IgnoredAny;

use crate::DecodeError::Mismatch;
use crate::heap_size::HeapSize as _;
use crate::source::SchemaSource;
use crate::{Result, avro, protobuf, unusable_schema_error};

/// Shared by the cache and the searches that use it.
#[derive(Debug)]
pub struct DecodingSchema(pub(crate) DecodingFormat);

#[derive(Debug)]
pub(crate) enum DecodingFormat {
    Avro(avro::AvroSchemaTypes),
    Protobuf(FileDescriptor),
    Json,
}

/// The schema id and the payload, if the bytes begin like the wire format. Registries count from 1, so a small number
/// in eight bytes, which is a common key, does not pass.
pub fn split_schema_id(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    (id > 0).then_some((id.unsigned_abs(), payload))
}

impl DecodingSchema {
    pub(crate) fn parse(source: SchemaSource) -> Result<Self> {
        // The Protobuf compiler trusts its input more than a gateway may.
        catch_parser_panic(|| Self::parse_unguarded(source))
            .unwrap_or_else(|| Err(unusable_schema_error("its parser has panicked")))
    }

    fn parse_unguarded(source: SchemaSource) -> Result<Self> {
        Ok(Self(match &*source.format {
            "AVRO" => DecodingFormat::Avro(
                avro::parse_stored_schema(&source).map_err(unusable_schema_error)?,
            ),
            "PROTOBUF" => DecodingFormat::Protobuf(protobuf::compile_for_records(source)?),
            "JSON" => DecodingFormat::Json,
            other => {
                return Err(unusable_schema_error(format!(
                    "its type {other:?} is not supported"
                )));
            }
        }))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let heap_bytes = match &self.0 {
            DecodingFormat::Avro(types) => types.heap_bytes(),
            DecodingFormat::Protobuf(file) => file.heap_bytes(),
            DecodingFormat::Json => 0,
        };
        size_of::<Self>() + heap_bytes
    }

    pub fn format(&self) -> &'static str {
        match self.0 {
            DecodingFormat::Avro(_) => "avro",
            DecodingFormat::Protobuf(_) => "protobuf",
            DecodingFormat::Json => "json",
        }
    }

    /// The payload as JSON. One that is JSON already stays as it is, and is not validated against its schema.
    pub fn decode(&self, payload: &[u8]) -> Result<String> {
        match &self.0 {
            DecodingFormat::Avro(types) => avro::decode_to_json(types, payload),
            DecodingFormat::Protobuf(file) => protobuf::decode_to_json(file, payload),
            DecodingFormat::Json => match str::from_utf8(payload) {
                Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => Ok(text.to_owned()),
                _ => Err(Mismatch("they are not JSON")),
            },
        }
    }
}
