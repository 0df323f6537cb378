//! The JSON that encoders read. Unlike `serde_json::Value`, it keeps the digits of numbers and the order of members.
//!
//! Invariant: its depth and its number of values are bounded, and no object has a name twice.

use std::collections::HashSet;
use std::fmt;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::de::{Deserializer as _, Visitor};
use serde_json::value::RawValue;

use crate::encode_error::{EncodeError, EncodeResult, truncate_for_error};
use crate::heap_size::HeapSize;
use crate::json::DEPTH_MAX;

const VALUES_MAX: usize = 1_000_000;
const GIVEN_TWICE: &str = "it is given twice";

#[derive(Debug, Clone)]
pub enum JsonNode {
    Null,
    Bool(bool),
    /// As it was written.
    Number(String),
    String(String),
    Array(Vec<JsonNode>),
    Object(Vec<(String, JsonNode)>),
}

/// Reads text that is known to be JSON, in one pass however deep it is.
struct JsonNodeParser<'a> {
    rest: &'a str,
    values_left: usize,
    is_lenient: bool,
}

impl JsonNode {
    /// Refuses what would lose information: a name that is given twice, and half of a surrogate pair.
    pub fn parse(text: &str) -> EncodeResult<Self> {
        Self::parse_with_leniency(text, false)
    }

    /// Takes all that JSON's grammar allows, for a text that is only checked. The last member of a name counts, as in
    /// Java, JavaScript and Python. Half of a surrogate pair becomes a character for private use.
    pub(crate) fn parse_leniently(text: &str) -> EncodeResult<Self> {
        Self::parse_with_leniency(text, true)
    }

    /// Like `parse`, but a name that is given twice only gets a warning, because other registries accept that.
    pub(crate) fn parse_schema(text: &str) -> EncodeResult<(Self, Option<String>)> {
        match Self::parse(text) {
            Err(error) if error.has_cause(GIVEN_TWICE) => {
                let warning = format!("{error}, and only the last one counts");
                Ok((Self::parse_leniently(text)?, Some(warning)))
            }
            parsed => Ok((parsed?, None)),
        }
    }

    fn parse_with_leniency(text: &str, is_lenient: bool) -> EncodeResult<Self> {
        let raw: &RawValue = serde_json::from_str(text).map_err(invalid_json_error)?;
        let mut reader = JsonNodeParser {
            rest: raw.get(),
            values_left: VALUES_MAX,
            is_lenient,
        };
        reader.parse_value(0)
    }

    /// A member of an object.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let Self::Object(members) = self else {
            return None;
        };
        members.iter().find(|one| one.0 == name).map(|one| &one.1)
    }

    pub fn members(&self) -> EncodeResult<&[(String, Self)]> {
        match self {
            Self::Object(members) => Ok(members),
            _ => Err(self.mismatch_error("an object")),
        }
    }

    pub fn items(&self) -> EncodeResult<&[Self]> {
        match self {
            Self::Array(items) => Ok(items),
            _ => Err(self.mismatch_error("an array")),
        }
    }

    pub fn text(&self) -> EncodeResult<&str> {
        match self {
            Self::String(text) => Ok(text),
            _ => Err(self.mismatch_error("a string")),
        }
    }

    /// The size of a string, and 0 for all other values.
    pub fn text_len(&self) -> usize {
        match self {
            Self::String(text) => text.len(),
            _ => 0,
        }
    }

    pub fn boolean(&self) -> EncodeResult<bool> {
        match self {
            Self::Bool(value) => Ok(*value),
            _ => Err(self.mismatch_error("true or false")),
        }
    }

    pub fn base64(&self) -> EncodeResult<Vec<u8>> {
        let decoded = self.text().ok().map(|text| BASE64_STANDARD.decode(text));
        decoded
            .and_then(Result::ok)
            .ok_or_else(|| self.mismatch_error("base64 with padding"))
    }

    /// It may be in quotes, as programs write those that JavaScript would round.
    pub fn integer<T: FromStr>(&self) -> EncodeResult<T> {
        let parsed = match self {
            Self::Number(text) | Self::String(text) => text.parse().ok(),
            _ => None,
        };
        let name = std::any::type_name::<T>();
        let sign = if name.starts_with('u') {
            "unsigned "
        } else {
            ""
        };
        parsed.ok_or_else(|| {
            self.mismatch_error(format!("an {sign}integer of {} bits", 8 * size_of::<T>()))
        })
    }

    /// Only what JSON has no number for is in quotes.
    pub fn float<T: FromStr + Into<f64> + Copy>(&self) -> EncodeResult<T> {
        let parsed = match self {
            Self::Number(text) => text
                .parse::<T>()
                .ok()
                .filter(|n| Into::<f64>::into(*n).is_finite()),
            Self::String(text) if matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity") => {
                text.parse::<T>().ok()
            }
            _ => None,
        };
        parsed
            .ok_or_else(|| self.mismatch_error(format!("a number of {} bits", 8 * size_of::<T>())))
    }

    pub fn mismatch_error(&self, expected: impl fmt::Display) -> EncodeError {
        EncodeError::new(format!("expected {expected}, not {self}"))
    }
}

impl HeapSize for JsonNode {
    fn heap_bytes(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) => 0,
            Self::Number(text) | Self::String(text) => text.heap_bytes(),
            Self::Array(items) => items.heap_bytes(),
            Self::Object(members) => members.heap_bytes(),
        }
    }
}

/// Short enough for an error.
impl fmt::Display for JsonNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(&truncate_for_error(text)),
            Self::String(text) => write!(f, "{:?}", truncate_for_error(text)),
            Self::Array(_) => f.write_str("an array"),
            Self::Object(_) => f.write_str("an object"),
        }
    }
}

impl JsonNodeParser<'_> {
    fn parse_value(&mut self, depth: usize) -> EncodeResult<JsonNode> {
        if depth > DEPTH_MAX {
            return Err(EncodeError::too_deep());
        }
        Ok(match self.skip_to_token() {
            Some(b'"') => JsonNode::String(self.parse_string()?),
            Some(b'[') => {
                self.take(1);
                let mut items = Vec::new();
                while self.advance_to_element()? {
                    let item = self.parse_value(depth + 1);
                    items.push(locate_repetition(item, |error| error.in_item(items.len()))?);
                }
                items.shrink_to_fit();
                JsonNode::Array(items)
            }
            Some(b'{') => {
                self.take(1);
                let mut members = Vec::new();
                while self.advance_to_element()? {
                    let (name, value) = (self.parse_string()?, self.parse_value(depth + 1));
                    let value = locate_repetition(value, |error| error.in_field(&name))?;
                    members.push((name, value));
                }
                if let Some(name) = repeated_name(&members) {
                    if !self.is_lenient {
                        return Err(EncodeError::new(GIVEN_TWICE).in_field(name));
                    }
                    let mut seen = HashSet::new();
                    members.reverse();
                    members.retain(|one| seen.insert(one.0.clone()));
                    members.reverse();
                }
                members.shrink_to_fit();
                JsonNode::Object(members)
            }
            _ => {
                let is_end = |byte: u8| is_separator(byte) || matches!(byte, b']' | b'}');
                let size = self.rest.bytes().position(is_end);
                match self.take(size.unwrap_or(self.rest.len())) {
                    "null" => JsonNode::Null,
                    "true" => JsonNode::Bool(true),
                    "false" => JsonNode::Bool(false),
                    digits => JsonNode::Number(digits.to_owned()),
                }
            }
        })
    }

    /// Counts the next item or member, or takes the end of its array or object.
    fn advance_to_element(&mut self) -> EncodeResult<bool> {
        if let Some(b']' | b'}') = self.skip_to_token() {
            self.take(1);
            return Ok(false);
        }
        let too_many = || EncodeError::new("it cannot be read as JSON: more than a million values");
        self.values_left = self.values_left.checked_sub(1).ok_or_else(too_many)?;
        Ok(true)
    }

    fn parse_string(&mut self) -> EncodeResult<String> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter();
        match strings.next().transpose() {
            Ok(text) => {
                self.take(strings.byte_offset());
                Ok(text.unwrap_or_default())
            }
            Err(_) if self.is_lenient => self.parse_string_with_surrogates(),
            Err(error) => Err(invalid_json_error(error)),
        }
    }

    fn parse_string_with_surrogates(&mut self) -> EncodeResult<String> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<&RawValue>();
        let raw = strings.next().transpose().map_err(invalid_json_error)?;
        let raw = raw.map_or("", RawValue::get);
        self.take(raw.len());
        let mut reader = serde_json::Deserializer::from_str(raw);
        reader
            .deserialize_bytes(SurrogateStringVisitor)
            .map_err(invalid_json_error)
    }

    /// Skips to the next value, name or end, and returns its first byte.
    fn skip_to_token(&mut self) -> Option<u8> {
        let size = self.rest.bytes().position(|byte| !is_separator(byte))?;
        self.take(size);
        self.rest.bytes().next()
    }

    fn take(&mut self, size: usize) -> &str {
        let taken;
        (taken, self.rest) = self.rest.split_at(size);
        taken
    }
}

/// Reads a string from bytes that are UTF-8, except that they also encode surrogates.
struct SurrogateStringVisitor;

impl Visitor<'_> for SurrogateStringVisitor {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, mut bytes: &[u8]) -> Result<String, E> {
        const FIRST_STAND_IN: u32 = 0x10_f000;
        let mut text = String::new();
        while let Some(chunk) = bytes.utf8_chunks().next() {
            text.push_str(chunk.valid());
            let [_, high, low, rest @ ..] = &bytes[chunk.valid().len()..] else {
                break;
            };
            let number = (u32::from(high & 0x1f) << 6) | u32::from(low & 0x3f);
            text.extend(char::from_u32(FIRST_STAND_IN + number));
            bytes = rest;
        }
        Ok(text)
    }
}

/// Adds a step to the path of a name that is given twice. The other errors are about the whole text.
fn locate_repetition(
    parsed: EncodeResult<JsonNode>,
    add_step: impl FnOnce(EncodeError) -> EncodeError,
) -> EncodeResult<JsonNode> {
    match parsed {
        Err(error) if error.has_cause(GIVEN_TWICE) => Err(add_step(error)),
        other => other,
    }
}

fn is_separator(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, b',' | b':')
}

fn repeated_name(members: &[(String, JsonNode)]) -> Option<&str> {
    let mut names = members.iter().map(|one| one.0.as_str());
    // For the few members of most objects, comparing is faster than hashing.
    if members.len() <= 16 {
        let is_repeated =
            |(index, name): &(usize, &str)| members[..*index].iter().any(|one| one.0 == *name);
        return names.enumerate().find(is_repeated).map(|one| one.1);
    }
    let mut seen = HashSet::with_capacity(members.len());
    names.find(|name| !seen.insert(*name))
}

fn invalid_json_error(error: serde_json::Error) -> EncodeError {
    let cause = error.to_string().replace(" line 1 column", " column");
    EncodeError::new(format!("it cannot be read as JSON: {cause}"))
}
