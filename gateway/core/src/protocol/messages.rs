//! The only module that uses the message library (`kafka-wire`), so that it can be replaced in one place. Decodes and
//! encodes everything except the hot path (`produce`, `fetch_request`, `fetch`).
//!
//! Invariant: decoding is bounded by `decode_limits()`, and the library reserves no memory for counts from the wire.

use bytes::{Bytes, BytesMut};
use kafka_wire_core::{DecodeError, DecodeLimits, Decoder};

pub use kafka_wire::*;
pub use kafka_wire_core::{ApiVersion, KafkaDecode, KafkaEncode, StrBytes, Uuid as WireUuid};

use super::apis::Api;
use super::frame::{ResponseFrame, begin_response, finish_response};
use super::{ErrorCodes, MalformedRequest};

/// Largest request other than Produce and SyncGroup. Decoded messages take several times the memory of their bytes.
pub(crate) const REQUEST_SIZE_MAX: usize = 8 * 1024 * 1024;
pub(super) const STRING_MAX_BYTES: usize = 64 * 1024;
pub(super) const ARRAY_ELEMENTS_MAX: usize = 1_000_000;

/// Decodes a request body. Bytes after the message are ignored, as in Apache Kafka.
pub fn decode<M: KafkaDecode>(body: Bytes, version: i16) -> Result<M, MalformedRequest> {
    decode_with_size_limit(body, version, REQUEST_SIZE_MAX)
}

/// Like `decode`, with another limit for the size.
pub(crate) fn decode_with_size_limit<M: KafkaDecode>(
    body: Bytes,
    version: i16,
    max_bytes: usize,
) -> Result<M, MalformedRequest> {
    let mut decoder = decoder(body, max_bytes)?;
    M::decode(&mut decoder, ApiVersion::new(version)).map_err(to_malformed_request)
}

/// Replaces null metrics in a PushTelemetry request by empty ones. Some releases of librdkafka send null if a
/// subscription selects none of their metrics, although the protocol does not allow it.
pub(crate) fn without_null_metrics(api: Api, body: Bytes) -> Bytes {
    // The length follows two ids, a flag and the compression. It is 0 for null, and 1 for no bytes.
    const LENGTH_AT: usize = 16 + 4 + 1 + 1;
    if api != Api::PushTelemetry || body.get(LENGTH_AT) != Some(&0) {
        return body;
    }
    let mut mended = BytesMut::from(body);
    mended[LENGTH_AT] = 1;
    mended.freeze()
}

/// This is separate from `decode_with_size_limit`, which is compiled for each API.
fn decoder(body: Bytes, max_bytes: usize) -> Result<Decoder, MalformedRequest> {
    check_size(&body, max_bytes)?;
    Decoder::new(body, decode_limits(max_bytes)).map_err(to_malformed_request)
}

pub(super) fn check_size(body: &[u8], max_bytes: usize) -> Result<(), MalformedRequest> {
    if body.len() > max_bytes {
        return Err(MalformedRequest::FrameTooLarge {
            size: body.len(),
            limit: max_bytes,
        });
    }
    Ok(())
}

fn to_malformed_request(error: DecodeError) -> MalformedRequest {
    MalformedRequest::Message(error.to_string())
}

/// A response that the message library cannot encode: a bug in the handler that built it.
#[derive(Debug, thiserror::Error)]
#[error("{api} version {version} response cannot be encoded: {reason}")]
pub(crate) struct ResponseEncodeError {
    api: &'static str,
    version: i16,
    reason: String,
}

/// Encodes a whole response frame.
pub(crate) fn encode<M: KafkaEncode + ErrorCodes>(
    api: Api,
    version: i16,
    correlation_id: i32,
    message: &M,
) -> Result<ResponseFrame, ResponseEncodeError> {
    let mut out: BytesMut =
        begin_response(correlation_id, api.has_flexible_response_header(version));
    message
        .encode_into(&mut out, ApiVersion::new(version))
        .map_err(|error| ResponseEncodeError {
            api: api.name(),
            version,
            reason: error.to_string(),
        })?;
    Ok(finish_response(out, message.has_error()))
}

/// Converts a UUID to the type of the message library.
pub(crate) fn wire_uuid(uuid: uuid::Uuid) -> WireUuid {
    WireUuid::from_bytes(*uuid.as_bytes())
}

/// Converts a UUID from the type of the message library.
pub(crate) fn uuid(uuid: WireUuid) -> uuid::Uuid {
    uuid::Uuid::from_bytes(uuid.to_bytes())
}

fn decode_limits(max_bytes: usize) -> DecodeLimits {
    let mut limits = DecodeLimits::default();
    limits.max_frame_bytes = max_bytes;
    limits.max_string_bytes = STRING_MAX_BYTES;
    limits.max_bytes_bytes = max_bytes;
    limits.max_array_elements = ARRAY_ELEMENTS_MAX;
    limits.max_tagged_fields = 10_000;
    limits.max_tag_bytes = 64 * 1024;
    limits.max_total_tag_bytes = 1024 * 1024;
    limits
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_small_request_with_a_huge_array_is_refused() {
        // Metadata v12 with a compact array of 2^31 - 2 topics, in 20 bytes; and v1's form.
        let mut body = vec![0xff, 0xff, 0xff, 0xff, 0x07];
        body.resize(20, 0);
        assert!(decode::<MetadataRequest>(Bytes::from(body), 12).is_err());
        let mut body = vec![0x7f, 0xff, 0xff, 0xff];
        body.resize(20, 0);
        assert!(decode::<MetadataRequest>(Bytes::from(body), 1).is_err());
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_fail(
            bytes in proptest::collection::vec(any::<u8>(), 0..128),
            version in 0i16..19,
        ) {
            let bytes = Bytes::from(bytes);
            let _ = decode::<MetadataRequest>(bytes.clone(), version);
            let _ = decode::<JoinGroupRequest>(bytes.clone(), version);
            let _ = decode::<OffsetFetchRequest>(bytes.clone(), version);
            let _ = decode::<CreateTopicsRequest>(bytes, version);
        }
    }
}
