//! Turns a Protobuf message into JSON, with the schema's field names. Unlike Protobuf's JSON mapping, it shows default
//! values, and 64-bit integers as numbers. Extensions and unknown fields are left out.

mod built_in;
mod compatibility;
mod definition;
mod encode;
mod field_names;
mod files;
mod heap_size;
mod layout;
mod limits;
mod options;
mod print;
mod rules;
mod sample;
mod text;
mod tokens;
pub mod typed;
mod validate;
mod wire;

#[cfg(test)]
mod compatibility_test;
#[cfg(test)]
mod definition_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod validate_test;

use std::collections::HashMap;

use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::Timestamp;
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

pub use self::definition::ProtobufDefinition;
pub use self::encode::encode_from_json;
pub use self::files::compile_for_records;
pub use self::sample::generate_sample;
pub use self::text::{messages_with_indexes, readable_text};
use self::wire::{DELIMITED, FIXED_32, FIXED_64, VARINT, WireField};
use crate::DecodeError::{self, Mismatch, TooLarge};
use crate::input::PayloadCursor;
use crate::json::{DEPTH_MAX, JsonWriter, TOO_DEEP};
use crate::{Result, decimal, unusable_schema_error};

/// Each takes 24 bytes while its message is decoded.
const WIRE_FIELDS_MAX: usize = 1_000_000;
/// Going through this many fields is faster than looking them up.
const FEW_FIELDS_MAX: usize = 32;
const DECIMAL: &str = "confluent.type.Decimal";
const TIMESTAMP: &str = "google.protobuf.Timestamp";
const WRAPPERS_FILE: &str = "google/protobuf/wrappers.proto";
const STRUCT_FILE: &str = "google/protobuf/struct.proto";
const WRONG_TYPE: DecodeError = Mismatch("a field has another type");
/// The years 1 to 9999.
const TIMESTAMP_SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_300_800;

struct ProtobufDecoder {
    out: JsonWriter,
    wire_field_count: usize,
    /// The fields without presence, for each message that has many fields.
    always_shown: HashMap<String, Vec<FieldDescriptor>>,
}

pub fn decode_to_json(file: &FileDescriptor, payload: &[u8]) -> Result<String> {
    let mut input = PayloadCursor(payload);
    let message = read_indexed_message(file, &mut input)?;
    let mut decoder = ProtobufDecoder {
        out: JsonWriter::for_record(payload),
        wire_field_count: 0,
        always_shown: HashMap::new(),
    };
    decoder.decode_message(
        &message,
        &[WireField {
            number: 0,
            wire_type: DELIMITED,
            bytes: input.0,
        }],
        0,
    )?;
    Ok(decoder.out.finish())
}

/// The payload begins with the path to its message within the file. An empty path means the first message.
fn read_indexed_message(
    file: &FileDescriptor,
    input: &mut PayloadCursor<'_>,
) -> Result<MessageDescriptor> {
    const MISSING: DecodeError = Mismatch("they name a message that it does not have");
    let length = input.read_length()?;
    let first = if length == 0 { 0 } else { input.read_length()? };
    // The compiler's own iterators would look up each message before the wanted one.
    let mut message = file
        .file_descriptor_proto()
        .message_type
        .get(first)
        .ok_or(MISSING)?;
    let mut name = format!("{}.{}", file.package_name(), message.name());
    for _ in 1..length {
        message = message
            .nested_type
            .get(input.read_length()?)
            .ok_or(MISSING)?;
        name.extend([".", message.name()]);
    }
    let name = name.strip_prefix('.').unwrap_or(&name);
    file.parent_pool().get_message_by_name(name).ok_or(MISSING)
}

impl ProtobufDecoder {
    /// The fields of a message, ordered by number. A message that occurs in several `parts` is merged.
    fn read_wire_fields<'a>(
        &mut self,
        parts: &[WireField<'a>],
        depth: usize,
    ) -> Result<Vec<WireField<'a>>> {
        if depth > DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        let mut entries = Vec::new();
        for part in parts {
            if part.wire_type != DELIMITED {
                return Err(WRONG_TYPE);
            }
            let mut input = PayloadCursor(part.bytes);
            while !input.0.is_empty() {
                self.wire_field_count += 1;
                if self.wire_field_count > WIRE_FIELDS_MAX {
                    return Err(TooLarge(WIRE_FIELDS_MAX, "fields"));
                }
                entries.push(wire::read_field(&mut input, depth)?);
            }
        }
        entries.sort_by_key(|entry| entry.number);
        Ok(entries)
    }

    fn decode_message(
        &mut self,
        message: &MessageDescriptor,
        parts: &[WireField<'_>],
        depth: usize,
    ) -> Result<()> {
        let entries = self.read_wire_fields(parts, depth)?;
        if let Some(time) = decode_timestamp(message, parts) {
            return self.out.write_quoted(time);
        }
        if let Some(number) = decode_decimal(message, &entries) {
            return self.out.write_raw(number);
        }
        let shown = self.fields_to_write(message, &entries).into_iter();
        let mut shown = shown.map(|field| (occurrences_of_field(&entries, field.number()), field));
        // These messages only wrap one value.
        if let WRAPPERS_FILE | STRUCT_FILE = message.parent_file().name() {
            return match shown.find(|(_, field)| field.name() != "null_value") {
                Some((found, field)) => self.decode_field(&field, found, depth + 1),
                None => self.out.write_raw("null"),
            };
        }
        self.out.write_raw("{")?;
        for (found, field) in shown {
            self.out
                .begin_member(field_names::declared_name(field.name()).as_bytes())?;
            self.decode_field(&field, found, depth + 1)?;
        }
        self.out.write_raw("}")
    }

    /// Ordered by number. Absent fields write nothing, so their number must not multiply the work for each message.
    fn fields_to_write(
        &mut self,
        descriptor: &MessageDescriptor,
        entries: &[WireField<'_>],
    ) -> Vec<FieldDescriptor> {
        if descriptor.fields().len() <= FEW_FIELDS_MAX {
            let is_shown = |field: &FieldDescriptor| {
                !field.supports_presence()
                    || !occurrences_of_field(entries, field.number()).is_empty()
            };
            return descriptor.fields().filter(is_shown).collect();
        }
        let always = self.always_shown.entry(descriptor.full_name().to_owned());
        let always = always.or_insert_with(|| {
            descriptor
                .fields()
                .filter(|field| !field.supports_presence())
                .collect()
        });
        let mut shown = always.clone();
        let found = entries.chunk_by(|one, next| one.number == next.number);
        let found = found.filter_map(|same| descriptor.get_field(same[0].number));
        shown.extend(found.filter(FieldDescriptor::supports_presence));
        shown.sort_by_key(FieldDescriptor::number);
        shown
    }

    fn decode_field(
        &mut self,
        field: &FieldDescriptor,
        found: &[WireField<'_>],
        depth: usize,
    ) -> Result<()> {
        match field.kind() {
            Kind::Message(pair) if field.is_map() => self.decode_map(&pair, found, depth),
            kind if field.is_list() => self.decode_list(&kind, found, depth),
            kind => self.decode_single_value(&kind, found, depth),
        }
    }

    fn decode_map(
        &mut self,
        pair: &MessageDescriptor,
        found: &[WireField<'_>],
        depth: usize,
    ) -> Result<()> {
        let (key, value) = match [1, 2]
            .map(|number| pair.get_field(number).map(|field| field.kind()))
        {
            [
                Some(Kind::Message(_) | Kind::Enum(_) | Kind::Bytes | Kind::Float | Kind::Double)
                | None,
                _,
            ]
            | [_, None] => {
                return Err(unusable_schema_error(format!(
                    "{} is not a valid map",
                    pair.full_name()
                )));
            }
            [Some(key), Some(value)] => (key, value),
        };
        let quote = if key == Kind::String { "" } else { "\"" };
        self.out.write_raw("{")?;
        for entry in found {
            let entries = self.read_wire_fields(&[*entry], depth)?;
            self.out.begin_item()?;
            self.out.write_raw(quote)?;
            self.decode_single_value(&key, occurrences_of_field(&entries, 1), depth)?;
            self.out.write_raw(format_args!("{quote}:"))?;
            self.decode_single_value(&value, occurrences_of_field(&entries, 2), depth)?;
        }
        self.out.write_raw("}")
    }

    fn decode_list(&mut self, kind: &Kind, found: &[WireField<'_>], depth: usize) -> Result<()> {
        let wire_type = wire_type(kind);
        self.out.write_raw("[")?;
        for entry in found {
            if entry.wire_type == DELIMITED && wire_type != DELIMITED {
                let mut packed = PayloadCursor(entry.bytes);
                while !packed.0.is_empty() {
                    let bytes = wire::read_value(&mut packed, wire_type)?;
                    self.out.begin_item()?;
                    self.decode_single_value(
                        kind,
                        &[WireField {
                            wire_type,
                            bytes,
                            ..*entry
                        }],
                        depth,
                    )?;
                }
            } else {
                self.out.begin_item()?;
                self.decode_single_value(kind, &[*entry], depth)?;
            }
        }
        self.out.write_raw("]")
    }

    /// The last occurrence counts. Without any, the value is zero or empty.
    fn decode_single_value(
        &mut self,
        kind: &Kind,
        found: &[WireField<'_>],
        depth: usize,
    ) -> Result<()> {
        let mut input = PayloadCursor(match found.last() {
            Some(last) if last.wire_type == wire_type(kind) => last.bytes,
            Some(_) => return Err(WRONG_TYPE),
            None if wire_type(kind) == DELIMITED => &[],
            None => &[0; 8],
        });
        let out = &mut self.out;
        match kind {
            Kind::Message(message) => self.decode_message(message, found, depth),
            Kind::String => out.write_string(input.0),
            Kind::Bytes => out.write_base64(input.0),
            Kind::Bool => out.write_raw(input.read_uvarint()? != 0),
            Kind::Int32 => out.write_raw(input.read_uvarint()? as i32),
            Kind::Int64 => out.write_raw(input.read_uvarint()? as i64),
            Kind::Uint32 | Kind::Uint64 => out.write_raw(input.read_uvarint()?),
            Kind::Sint32 | Kind::Sint64 => out.write_raw(input.read_zigzag()?),
            Kind::Fixed32 => out.write_raw(u32::from_le_bytes(input.read_array()?)),
            Kind::Fixed64 => out.write_raw(u64::from_le_bytes(input.read_array()?)),
            Kind::Sfixed32 => out.write_raw(i32::from_le_bytes(input.read_array()?)),
            Kind::Sfixed64 => out.write_raw(i64::from_le_bytes(input.read_array()?)),
            Kind::Float => out.write_float(f32::from_le_bytes(input.read_array()?)),
            Kind::Double => out.write_float(f64::from_le_bytes(input.read_array()?)),
            Kind::Enum(values) => {
                let number = input.read_uvarint()? as i32;
                match values.get_value(number) {
                    Some(value) => out.write_string(value.name().as_bytes()),
                    None => out.write_raw(number),
                }
            }
        }
    }
}

fn occurrences_of_field<'a, 'b>(entries: &'a [WireField<'b>], number: u32) -> &'a [WireField<'b>] {
    let rest = &entries[entries.partition_point(|entry| entry.number < number)..];
    &rest[..rest.partition_point(|entry| entry.number == number)]
}

fn wire_type(kind: &Kind) -> u8 {
    match kind {
        Kind::Message(_) | Kind::String | Kind::Bytes => DELIMITED,
        Kind::Fixed32 | Kind::Sfixed32 | Kind::Float => FIXED_32,
        Kind::Fixed64 | Kind::Sfixed64 | Kind::Double => FIXED_64,
        _ => VARINT,
    }
}

/// `None` for other messages, and for a decimal that is too long. That one shows its fields.
fn decode_decimal(message: &MessageDescriptor, entries: &[WireField<'_>]) -> Option<String> {
    if message.full_name() != DECIMAL {
        return None;
    }
    let bytes: &[u8] = match occurrences_of_field(entries, 1).last() {
        Some(last) if last.wire_type == DELIMITED && last.bytes.len() <= decimal::BYTES_MAX => {
            last.bytes
        }
        Some(_) => return None,
        None => &[],
    };
    let scale = match occurrences_of_field(entries, 3).last() {
        Some(last) if last.wire_type == VARINT => {
            PayloadCursor(last.bytes).read_uvarint().ok()? as i32
        }
        Some(_) => return None,
        None => 0,
    };
    Some(match u8::try_from(scale) {
        Ok(scale) => decimal::format_unscaled(bytes, scale.into()),
        Err(_) => format!(
            "{}e{}",
            decimal::format_unscaled(bytes, 0),
            -i64::from(scale)
        ),
    })
}

fn decode_timestamp(message: &MessageDescriptor, parts: &[WireField<'_>]) -> Option<Timestamp> {
    let (TIMESTAMP, [part]) = (message.full_name(), parts) else {
        return None;
    };
    let time = Timestamp::decode(part.bytes).ok()?;
    (TIMESTAMP_SECONDS.contains(&time.seconds) && (0..1_000_000_000).contains(&time.nanos))
        .then_some(time)
}
