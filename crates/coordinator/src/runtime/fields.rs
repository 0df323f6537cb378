//! Strings, lengths and numbers in Kafka's record formats, both flexible and older ones.
//!
//! Invariant: any bytes are read as a value or as None, never with a panic. Values are copies: a slice in a
//! coordinator's state would keep the whole buffer of a read or a request in memory.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use chronik_types::varint::{self, VARLONG_BYTES_MAX, put_uvarint};

/// Maximum length of a string in formats with 16-bit lengths.
pub const STRING_MAX_BYTES: usize = i16::MAX as usize;

pub fn put_string(out: &mut BytesMut, string: &str) {
    put_nullable_string(out, Some(string));
}

pub fn put_nullable_string(out: &mut BytesMut, string: Option<&str>) {
    match string {
        Some(string) => {
            let length =
                i16::try_from(string.len()).expect("requests with longer strings are refused");
            out.put_i16(length);
            out.extend_from_slice(string.as_bytes());
        }
        None => out.put_i16(-1),
    }
}

pub fn put_length(out: &mut BytesMut, length: usize) {
    out.put_i32(i32::try_from(length).expect("the size of a record is bounded far below 2 GiB"));
}

/// A string in the flexible encoding.
pub fn put_compact_string(out: &mut BytesMut, string: &str) {
    put_compact_length(out, string.len());
    out.extend_from_slice(string.as_bytes());
}

pub fn put_compact_nullable_string(out: &mut BytesMut, string: Option<&str>) {
    match string {
        Some(string) => put_compact_string(out, string),
        None => put_uvarint(out, 0),
    }
}

pub fn put_compact_list<I: IntoIterator<IntoIter: ExactSizeIterator>>(
    out: &mut BytesMut,
    items: I,
    put: impl Fn(&mut BytesMut, I::Item),
) {
    let items = items.into_iter();
    put_compact_length(out, items.len());
    items.for_each(|item| put(out, item));
}

/// The tagged fields at the end of a structure: none, or the one with tag 0.
pub fn put_tags(out: &mut BytesMut, first: Option<&[u8]>) {
    out.put_u8(first.is_some().into());
    if let Some(value) = first {
        put_tag(out, 0, value);
    }
}

/// One tagged field. Their count comes first, and their tags ascend.
pub fn put_tag(out: &mut BytesMut, tag: u64, value: &[u8]) {
    put_uvarint(out, tag);
    put_uvarint(out, value.len() as u64);
    out.extend_from_slice(value);
}

/// A number of items or bytes in the flexible encoding.
pub fn put_compact_length(out: &mut BytesMut, length: usize) {
    put_uvarint(out, length as u64 + 1);
}

pub fn get_uvarint(bytes: &mut &[u8]) -> Option<u64> {
    varint::get_uvarint(bytes, VARLONG_BYTES_MAX).ok()
}

pub fn get_i16(bytes: &mut &[u8]) -> Option<i16> {
    bytes.try_get_i16().ok()
}

pub fn get_i32(bytes: &mut &[u8]) -> Option<i32> {
    bytes.try_get_i32().ok()
}

pub fn get_i64(bytes: &mut &[u8]) -> Option<i64> {
    bytes.try_get_i64().ok()
}

pub fn get_string(bytes: &mut &[u8]) -> Option<String> {
    let length = usize::try_from(get_i16(bytes)?).ok()?;
    get_utf8(bytes, length)
}

pub fn get_utf8(bytes: &mut &[u8], length: usize) -> Option<String> {
    String::from_utf8(bytes.split_off(..length)?.to_vec()).ok()
}

/// A string in either encoding; the inner `None` is null.
pub fn get_versioned_string(bytes: &mut &[u8], flexible: bool) -> Option<Option<String>> {
    let length = if flexible {
        i64::try_from(get_uvarint(bytes)?).ok()?.checked_sub(1)?
    } else {
        i64::from(get_i16(bytes)?)
    };
    match length {
        -1 => Some(None),
        length => get_utf8(bytes, usize::try_from(length).ok()?).map(Some),
    }
}

/// A number of items or bytes in either encoding; the inner `None` is null.
pub fn get_versioned_length(bytes: &mut &[u8], flexible: bool) -> Option<Option<usize>> {
    let length = if flexible {
        i64::try_from(get_uvarint(bytes)?).ok()?.checked_sub(1)?
    } else {
        i64::from(get_i32(bytes)?)
    };
    match length {
        -1 => Some(None),
        length => usize::try_from(length).ok().map(Some),
    }
}

pub fn get_bytes(bytes: &mut &[u8], flexible: bool) -> Option<Bytes> {
    let length = get_versioned_length(bytes, flexible)??;
    bytes.split_off(..length).map(Bytes::copy_from_slice)
}

/// `get` has to read at least one byte. Null is an error.
pub fn get_compact_list<T, C: FromIterator<T>>(
    bytes: &mut &[u8],
    mut get: impl FnMut(&mut &[u8]) -> Option<T>,
) -> Option<C> {
    let count = get_versioned_length(bytes, true)??;
    (0..count).map(|_| get(bytes)).collect()
}

/// Reads the tagged fields at the end of a structure, and returns the one with tag 0 if it is there.
pub fn get_tag_zero<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let mut first = None;
    for_each_tag(bytes, |tag, value| {
        if tag == 0 {
            first = Some(value);
        }
        Some(())
    })?;
    Some(first)
}

pub fn skip_tags(bytes: &mut &[u8]) -> Option<()> {
    for_each_tag(bytes, |_, _| Some(()))
}

/// Fails if `each` does: a field that is there but unreadable must not get its default.
pub fn for_each_tag<'a>(
    bytes: &mut &'a [u8],
    mut each: impl FnMut(u64, &'a [u8]) -> Option<()>,
) -> Option<()> {
    for _ in 0..get_uvarint(bytes)? {
        let tag = get_uvarint(bytes)?;
        let length = usize::try_from(get_uvarint(bytes)?).ok()?;
        each(tag, bytes.split_off(..length)?)?;
    }
    Some(())
}
