//! Turns Avro's binary encoding into JSON. A union names its branch, as in Avro's own JSON encoding, unless it is only
//! null or one other type.

mod encode;
mod time;
mod types;

use uuid::Uuid;

pub use self::encode::encode;
pub use self::types::Types;
use self::types::{Type, names_branches};
use crate::DecodeError::Mismatch;
use crate::input::Input;
use crate::json::{DEPTH_MAX, Json, TOO_DEEP};
use crate::{Result, decimal};

struct Decoder<'a> {
    types: &'a Types,
    input: Input<'a>,
    out: Json,
}

pub fn decode(types: &Types, payload: &[u8]) -> Result<String> {
    let mut decoder = Decoder {
        types,
        input: Input(payload),
        out: Json::for_record(payload),
    };
    match &types.root {
        // Confluent's serializers leave out the length if the whole schema is `bytes`.
        Type::Bytes {
            size: None,
            digits: None,
        } => decoder.out.base64(decoder.input.take(payload.len())?)?,
        root => decoder.value(root, 0)?,
    }
    if !decoder.input.0.is_empty() {
        return Err(Mismatch("bytes follow the value"));
    }
    Ok(decoder.out.finish())
}

impl<'a> Decoder<'a> {
    fn value(&mut self, of: &Type, depth: usize) -> Result<()> {
        if depth > DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        match of {
            Type::Null => self.out.raw("null"),
            Type::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.out.raw(byte == 1),
                _ => Err(Mismatch("a boolean is neither 0 nor 1")),
            },
            Type::Integer { time, .. } => {
                let number = self.input.zigzag()?;
                match time.and_then(|time| time.text(number)) {
                    Some(text) => self.out.quoted(text),
                    None => self.out.raw(number),
                }
            }
            Type::Uuid => self.out.quoted(Uuid::from_bytes(self.input.array()?)),
            Type::Float => self.out.float(f32::from_le_bytes(self.input.array()?)),
            Type::Double => self.out.float(f64::from_le_bytes(self.input.array()?)),
            Type::String => self.bytes(None).and_then(|text| self.out.string(text)),
            Type::Bytes { size, digits } => {
                let bytes = self.bytes(*size)?;
                match digits.filter(|_| bytes.len() <= decimal::BYTES_MAX) {
                    Some(digits) => self.out.raw(decimal::text(bytes, digits.scale.into())),
                    None => self.out.base64(bytes),
                }
            }
            Type::Enum(symbols) => {
                let symbol = symbols.get(self.input.count()?);
                self.out.string(
                    symbol
                        .ok_or(Mismatch("an enum has no such symbol"))?
                        .as_bytes(),
                )
            }
            Type::Union(branches) => {
                let branch = branches.get(self.input.count()?);
                let branch = branch.ok_or(Mismatch("a union has no such branch"))?;
                if matches!(branch, Type::Null) || !names_branches(branches) {
                    return self.value(branch, depth + 1);
                }
                self.out.raw("{")?;
                self.out.member(self.types.name_of(branch).as_bytes())?;
                self.value(branch, depth + 1)?;
                self.out.raw("}")
            }
            Type::Array(items) => self.blocks(items, false, depth),
            Type::Map(values) => self.blocks(values, true, depth),
            Type::Record(fields) => {
                self.out.raw("{")?;
                for field in fields {
                    self.out.member(field.name.as_bytes())?;
                    self.value(&field.of, depth + 1)?;
                }
                self.out.raw("}")
            }
            Type::Named(name) => self.value(self.types.resolve(name)?, depth),
        }
    }

    fn bytes(&mut self, size: Option<usize>) -> Result<&'a [u8]> {
        let size = size.map_or_else(|| self.input.count(), Ok)?;
        self.input.take(size)
    }

    fn blocks(&mut self, of: &Type, is_map: bool, depth: usize) -> Result<()> {
        self.out.raw(if is_map { "{" } else { "[" })?;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return self.out.raw(if is_map { "}" } else { "]" });
            }
            if count < 0 {
                let _block_size = self.input.count()?;
            }
            for _ in 0..count.unsigned_abs() {
                if is_map {
                    self.bytes(None).and_then(|key| self.out.member(key))?;
                } else {
                    self.out.item()?;
                }
                self.value(of, depth + 1)?;
            }
        }
    }
}
