//! Reads and writes Kafka's primitive types for the hand-written codecs.
//!
//! Invariant: a length or count from the wire is compared with the remaining bytes before
//! anything is allocated for it. Strings and byte fields are slices of the frame, never copies.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_types::varint::{VARINT_BYTES_MAX, VarintError, get_uvarint, put_uvarint};
use uuid::Uuid;

use super::MalformedRequest;
use super::messages::StrBytes;

/// Reads primitives from the start of a frame.
pub(super) struct KafkaWireReader {
    bytes: Bytes,
}

impl KafkaWireReader {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { bytes }
    }

    pub(super) fn remaining(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn rest(self) -> Bytes {
        self.bytes
    }

    pub(super) fn i8(&mut self) -> Result<i8, MalformedRequest> {
        self.ensure_remaining(1)?;
        Ok(self.bytes.get_i8())
    }

    pub(super) fn i16(&mut self) -> Result<i16, MalformedRequest> {
        self.ensure_remaining(2)?;
        Ok(self.bytes.get_i16())
    }

    pub(super) fn i32(&mut self) -> Result<i32, MalformedRequest> {
        self.ensure_remaining(4)?;
        Ok(self.bytes.get_i32())
    }

    pub(super) fn i64(&mut self) -> Result<i64, MalformedRequest> {
        self.ensure_remaining(8)?;
        Ok(self.bytes.get_i64())
    }

    pub(super) fn uuid(&mut self) -> Result<Uuid, MalformedRequest> {
        self.ensure_remaining(16)?;
        Ok(Uuid::from_u128(self.bytes.get_u128()))
    }

    /// An unsigned varint of at most five bytes.
    pub(super) fn uvarint(&mut self) -> Result<u32, MalformedRequest> {
        match get_uvarint(&mut self.bytes, VARINT_BYTES_MAX) {
            Ok(value) => u32::try_from(value).map_err(|_| MalformedRequest::InvalidVarint),
            Err(VarintError::Truncated) => Err(MalformedRequest::Truncated { missing: 1 }),
            Err(VarintError::TooLong) => Err(MalformedRequest::InvalidVarint),
        }
    }

    /// The number of elements of an array that must not be null. Each element takes at least `element_size_min` bytes.
    pub(super) fn array_length(
        &mut self,
        flexible: bool,
        element_size_min: usize,
    ) -> Result<usize, MalformedRequest> {
        let length = self.length(flexible)?;
        let count = usize::try_from(length).map_err(|_| MalformedRequest::InvalidLength {
            kind: "array",
            length,
        })?;
        let fits = count
            .checked_mul(element_size_min)
            .is_some_and(|size| size <= self.remaining());
        if fits {
            Ok(count)
        } else {
            Err(MalformedRequest::InvalidLength {
                kind: "array",
                length,
            })
        }
    }

    /// A byte field that may be null, as a slice of the frame.
    pub(super) fn nullable_bytes(
        &mut self,
        flexible: bool,
    ) -> Result<Option<Bytes>, MalformedRequest> {
        let length = self.length(flexible)?;
        self.slice("bytes", length)
    }

    pub(super) fn nullable_string(
        &mut self,
        flexible: bool,
    ) -> Result<Option<StrBytes>, MalformedRequest> {
        let length = if flexible {
            self.length(true)?
        } else {
            i64::from(self.i16()?)
        };
        let Some(bytes) = self.slice("string", length)? else {
            return Ok(None);
        };
        StrBytes::try_from(bytes)
            .map(Some)
            .map_err(|_| MalformedRequest::NotUtf8("string"))
    }

    pub(super) fn string(&mut self, flexible: bool) -> Result<StrBytes, MalformedRequest> {
        self.nullable_string(flexible)?
            .ok_or(MalformedRequest::InvalidLength {
                kind: "string",
                length: -1,
            })
    }

    /// Skips the tagged fields of a flexible version.
    pub(super) fn skip_tagged_fields(&mut self, flexible: bool) -> Result<(), MalformedRequest> {
        if !flexible {
            return Ok(());
        }
        let count = self.uvarint()?;
        for _ in 0..count {
            self.tagged_field()?;
        }
        Ok(())
    }

    /// The tag of the next tagged field, and a reader of its value.
    pub(super) fn tagged_field(&mut self) -> Result<(u32, Self), MalformedRequest> {
        let tag = self.uvarint()?;
        let size = self.uvarint()? as usize;
        self.ensure_remaining(size)?;
        Ok((tag, Self::new(self.bytes.split_to(size))))
    }

    /// A length, or -1 for null. Compact lengths are stored plus one.
    fn length(&mut self, flexible: bool) -> Result<i64, MalformedRequest> {
        if flexible {
            Ok(i64::from(self.uvarint()?) - 1)
        } else {
            Ok(i64::from(self.i32()?))
        }
    }

    fn slice(
        &mut self,
        kind: &'static str,
        length: i64,
    ) -> Result<Option<Bytes>, MalformedRequest> {
        if length == -1 {
            return Ok(None);
        }
        let size = usize::try_from(length)
            .map_err(|_| MalformedRequest::InvalidLength { kind, length })?;
        self.ensure_remaining(size)?;
        Ok(Some(self.bytes.split_to(size)))
    }

    fn ensure_remaining(&self, size: usize) -> Result<(), MalformedRequest> {
        match size.checked_sub(self.bytes.len()) {
            None | Some(0) => Ok(()),
            Some(missing) => Err(MalformedRequest::Truncated { missing }),
        }
    }
}

/// Writes the length of an array or byte field. Lengths come from our own structures and
/// are far below the limit. A longer one would be truncated, and refused by the reader.
pub(super) fn put_length(out: &mut BytesMut, flexible: bool, length: usize) {
    if flexible {
        put_uvarint(out, length as u64 + 1);
    } else {
        out.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
    }
}

pub(super) fn put_string(out: &mut BytesMut, flexible: bool, value: &str) {
    if flexible {
        put_length(out, true, value.len());
    } else {
        out.put_i16(i16::try_from(value.len()).unwrap_or(i16::MAX));
    }
    out.put_slice(value.as_bytes());
}

pub(super) fn put_nullable_string(out: &mut BytesMut, flexible: bool, value: Option<&str>) {
    match value {
        Some(value) => put_string(out, flexible, value),
        None if flexible => put_uvarint(out, 0),
        None => out.put_i16(-1),
    }
}

/// Writes an empty section of tagged fields if the version has one.
pub(super) fn put_no_tagged_fields(out: &mut BytesMut, flexible: bool) {
    if flexible {
        out.put_u8(0);
    }
}
