//! Decodes Avro, Protobuf and JSON records in Confluent's wire format to JSON text, with the schemas of a registry. It
//! also encodes that JSON again, and makes samples of it. The module `typed` reads the same records as typed values.
//!
//! Invariant: any record gives JSON or an error, within bounded memory and depth. The decoders write JSON as they read.
//! Those of the formats' libraries build a tree first, whose size a few bytes of a record can choose.

mod avro;
mod cache;
mod catalog;
mod client;
mod decimal;
mod definition;
mod encode_error;
mod encoder;
mod error;
mod heap_size;
mod input;
mod json;
mod json_schema;
mod node;
mod protobuf;
mod registry;
mod sample;
mod schema;
mod source;
pub mod typed;
mod typed_schema;

#[cfg(test)]
mod decode_test;
#[cfg(test)]
mod encode_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod heap_size_test;
#[cfg(test)]
mod registry_test;
#[cfg(test)]
mod sample_test;

pub use avro::AvroDefinition;
pub use catalog::{
    KEY_SCHEMA_HEADER, SchemaCatalog, SchemaLookupFuture, SchemaRef, SubjectVersion,
    VALUE_SCHEMA_HEADER,
};
pub use client::{RegistryClient, RegistryClientError};
pub use definition::{
    BatchWorkBudget, InvalidPayload, InvalidSchema, ParseStrictness, SCHEMA_BYTES_MAX,
    SchemaDefinition, SchemaIncompatibility,
};
pub use encode_error::EncodeError;
pub use encoder::{SchemaDescription, SchemaEncoder};
pub use error::DecodeError;
use error::{Result, unusable_schema_error};
pub use json_schema::{JsonDefinition, PATTERN_ENGINE_BYTES_MAX};
pub use node::JsonNode;
pub use protobuf::ProtobufDefinition;
pub use registry::CachedRegistry;
pub use schema::{DecodingSchema, split_schema_id};
pub use source::SchemaSource;
pub use typed_schema::{TypedReader, TypedSchema};
