//! The Kafka protocol without I/O: frames, versions and messages.
//!
//! Invariant: allocated memory is at most a small multiple of the received bytes, and no input causes a panic.

#[macro_use]
mod message_macro;

pub(crate) mod apis;
pub(crate) mod client_library;
pub(crate) mod frame;
pub mod rights;

mod error_codes;
pub mod messages;

pub(crate) mod fetch;
pub(crate) mod fetch_request;
pub mod produce;
pub mod trace_header;

mod wire;

#[cfg(test)]
mod codec_test;

pub use apis::Api;
pub(crate) use error_codes::ErrorCodes;
pub use frame::RequestHeader;
pub(crate) use frame::ResponseFrame;

/// Why bytes are not a valid request. Their connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MalformedRequest {
    #[error("frame size {0} is negative")]
    NegativeFrame(i32),
    #[error("frame of {size} bytes exceeds the limit of {limit}")]
    FrameTooLarge { size: usize, limit: usize },
    #[error("message ends {missing} bytes early")]
    Truncated { missing: usize },
    #[error("{kind} length {length} is out of range")]
    InvalidLength { kind: &'static str, length: i64 },
    #[error("{0} is not UTF-8")]
    NotUtf8(&'static str),
    #[error("variable-length number is too long")]
    InvalidVarint,
    #[error("unknown api key {0}")]
    UnknownApi(i16),
    #[error("{api} version {version} is not supported")]
    UnsupportedVersion { api: &'static str, version: i16 },
    #[error("{0}")]
    Message(String),
}
