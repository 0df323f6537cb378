//! Decodes Avro, Protobuf and JSON records in Confluent's wire format to JSON text, with the schemas of a registry. It
//! also encodes that JSON again.
//!
//! Invariant: any record gives JSON or an error, within bounded memory and depth. The decoders write JSON as they read.
//! Those of the formats' libraries build a tree first, whose size a few bytes of a record can choose.

mod avro;
mod cache;
mod client;
mod decimal;
mod encoder;
mod input;
mod json;
mod json_schema;
mod misfit;
mod node;
mod patterns;
mod protobuf;
mod registry;
mod schema;
mod source;

#[cfg(test)]
mod decode_test;
#[cfg(test)]
mod encode_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod registry_test;

pub use client::{Client, Version};
pub use encoder::{Description, Encoder};
pub use misfit::Misfit;
pub use node::Node;
pub use registry::Registry;
pub use schema::{Schema, split};
pub use source::Source;

/// Why a record stays undecoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the schema registry is unavailable: {0}")]
    Unavailable(String),
    #[error("the schema registry answers {status} for {path}")]
    Refused { status: String, path: String },
    #[error("the schema registry was not asked, because it has just refused many similar ids")]
    NotAsked,
    #[error("the schema cannot be used: {0}")]
    Schema(String),
    #[error("the bytes do not fit the schema: {0}")]
    Mismatch(&'static str),
    #[error("too large to decode: more than {0} {1}")]
    TooLarge(usize, &'static str),
}

type Result<T, E = DecodeError> = std::result::Result<T, E>;

/// The cause may quote the schema, and is repeated with each record, so it is cut.
fn unusable(cause: impl ToString) -> DecodeError {
    DecodeError::Schema(cause.to_string().chars().take(300).collect())
}
