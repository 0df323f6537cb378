//! The contracts between the services: generated gRPC code, and the only conversions between its
//! messages and `chronik_types`.

/// Generated from `proto/chronik/*.proto`.
#[allow(clippy::all, clippy::unwrap_used)]
pub mod v1 {
    pub use crate::watch::WatchEvent;

    tonic::include_proto!("chronik.v1");
}

pub mod codec;
mod convert;
mod gather;
pub mod otlp;
pub mod pieces;
mod redacted_debug;
pub mod settings;
mod splice;
mod watch;

#[cfg(test)]
mod codec_test;
#[cfg(test)]
mod fuzz_test;

pub use convert::{InvalidMessage, parse_uuid, resource_kind, uuid_bytes};
pub use gather::gather;
pub use splice::{SPLICED_BYTES_MIN, splice};
pub use watch::{decode_image, encode_image};

/// In place of the leader epoch of a committed offset: a mirror has copied it. Clients see -1.
pub const COPIED_LEADER_EPOCH: i32 = i32::MIN;
/// Before each gRPC message: a flag for compression, and the length.
pub const MESSAGE_PREFIX_SIZE: usize = 5;
/// Largest gRPC message that is accepted, in bytes: a produce request with Kafka's default
/// `socket.request.max.bytes` (100 MiB), plus framing.
pub const MESSAGE_SIZE_MAX: usize = 104 * 1024 * 1024;
/// Largest HTTP/2 frame, in bytes. The default of 16 KiB halves bulk throughput.
pub const HTTP2_FRAME_SIZE: u32 = 1024 * 1024;
/// HTTP/2 flow-control windows, in bytes, per stream and per connection.
pub const HTTP2_STREAM_WINDOW: u32 = 8 * 1024 * 1024;
pub const HTTP2_CONNECTION_WINDOW: u32 = 32 * 1024 * 1024;
/// Largest window of a stream of records, whose sender has a smaller one that follows the round trip.
pub const HTTP2_RECORDS_WINDOW: u32 = 128 * 1024 * 1024;
/// Request header of a fetch stream: a UUID that all such streams of one gateway to this broker have in common. A
/// gateway that sends it accepts responses in pieces.
pub const LINK_HEADER: &str = "chronik-link";
/// Response header of a produce stream: how many bytes of requests a gateway may have in flight on all its streams. A
/// broker that sends this header also responds to requests with acks=0 that request a receipt.
pub const PRODUCE_WINDOW_HEADER: &str = "chronik-produce-window-bytes";
