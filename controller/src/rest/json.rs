//! Reads JSON request bodies into the types that handlers take. Errors name JSON types, not Rust types.
//!
//! Invariants: only an object is accepted where an object is expected, although serde would
//! also accept an array. No name appears twice in an object. The number of values, and so the memory, is bounded.

use std::cell::Cell;
use std::fmt::{self, Display};

use chronik_telemetry::config::{number_range, shortened};
use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Expected, IntoDeserializer, MapAccess,
    SeqAccess, Unexpected, Visitor,
};
use serde::{Deserialize, forward_to_deserialize_any};

/// Most values in a body. The largest body of moves, with three replicas each, has about 650,000.
const VALUES_MAX: usize = 750_000;
/// Longest name or string that an error quotes.
const QUOTED_BYTES_MAX: usize = 120;

/// Any JSON value, without spare capacity.
#[derive(Debug, Clone, PartialEq)]
pub enum Json {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    String(Box<str>),
    Array(Box<[Json]>),
    /// Sorted by name.
    Object(Box<[(Box<str>, Json)]>),
}

/// Why a JSON value does not fit the type that a handler takes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// Place in the body, such as `partitions[0].replicas`; empty for the whole body.
    path: String,
    what: String,
}

/// Reads a body, or returns what is wrong with it.
pub fn read<T: DeserializeOwned>(body: &Json) -> Result<T, Mismatch> {
    T::deserialize(body)
}

impl Mismatch {
    fn new(what: String) -> Self {
        Self {
            path: String::new(),
            what,
        }
    }

    /// The same error with `step`, the name or index of the enclosing element, before its path.
    fn within(mut self, step: &str) -> Self {
        let dot = match self.path.is_empty() || self.path.starts_with('[') {
            true => "",
            false => ".",
        };
        self.path = format!("{}{dot}{}", shortened(step, QUOTED_BYTES_MAX), self.path);
        self
    }
}

impl Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => write!(f, "the body {}", self.what),
            path => write!(f, "{path} {}", self.what),
        }
    }
}

impl std::error::Error for Mismatch {}

impl de::Error for Mismatch {
    fn custom<T: Display>(what: T) -> Self {
        Self::new(format!("is wrong: {what}"))
    }

    fn invalid_type(found: Unexpected, expected: &dyn Expected) -> Self {
        let expected = expected.to_string();
        let needed = match (number_range(&expected), expected.as_str()) {
            (Some(range), _) => range,
            (None, "a sequence") => "an array",
            (None, "a map") => "an object",
            (None, "a boolean") => "true or false",
            (None, other) => other,
        };
        Self::new(format!("must be {needed}, not {}", shown(found)))
    }

    fn invalid_value(found: Unexpected, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn unknown_variant(found: &str, known: &'static [&'static str]) -> Self {
        Self::new(format!(
            "must be one of {}, not {}",
            known.join(", "),
            quoted(found)
        ))
    }

    fn unknown_field(found: &str, known: &'static [&'static str]) -> Self {
        let known = known.join(", ");
        Self::new(format!(
            "has an unknown field {}; known fields are {known}",
            quoted(found)
        ))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::new(format!("lacks the field {field:?}"))
    }
}

fn quoted(text: &str) -> String {
    format!("{:?}", shortened(text, QUOTED_BYTES_MAX))
}

fn shown(found: Unexpected) -> String {
    match found {
        Unexpected::Bool(value) => value.to_string(),
        Unexpected::Unsigned(value) => value.to_string(),
        Unexpected::Signed(value) => value.to_string(),
        Unexpected::Float(value) => format!("{value:?}"),
        Unexpected::Str(text) => quoted(text),
        Unexpected::Unit | Unexpected::Option => "null".to_owned(),
        Unexpected::Seq => "an array".to_owned(),
        Unexpected::Map => "an object".to_owned(),
        other => other.to_string(),
    }
}

impl Json {
    fn unexpected(&self) -> Unexpected<'_> {
        match self {
            Self::Null => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(*value),
            Self::Unsigned(value) => Unexpected::Unsigned(*value),
            Self::Signed(value) => Unexpected::Signed(*value),
            Self::Float(value) => Unexpected::Float(*value),
            Self::String(text) => Unexpected::Str(text),
            Self::Array(_) => Unexpected::Seq,
            Self::Object(_) => Unexpected::Map,
        }
    }
}

impl<'de> Deserializer<'de> for &'de Json {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self {
            Json::Null => visitor.visit_unit(),
            Json::Bool(value) => visitor.visit_bool(*value),
            Json::Unsigned(value) => visitor.visit_u64(*value),
            Json::Signed(value) => visitor.visit_i64(*value),
            Json::Float(value) => visitor.visit_f64(*value),
            Json::String(text) => visitor.visit_borrowed_str(text),
            Json::Array(items) => visitor.visit_seq(Items {
                items: items.iter().enumerate(),
            }),
            Json::Object(fields) => visitor.visit_map(Fields {
                fields: fields.iter(),
                next: None,
            }),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self {
            Json::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self {
            Json::Object(_) => self.deserialize_any(visitor),
            other => Err(de::Error::invalid_type(other.unexpected(), &"an object")),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

struct Items<'de> {
    items: std::iter::Enumerate<std::slice::Iter<'de, Json>>,
}

impl<'de> SeqAccess<'de> for Items<'de> {
    type Error = Mismatch;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, Mismatch> {
        let Some((index, item)) = self.items.next() else {
            return Ok(None);
        };
        let read = seed.deserialize(item);
        read.map(Some)
            .map_err(|wrong| wrong.within(&format!("[{index}]")))
    }
}

struct Fields<'de> {
    fields: std::slice::Iter<'de, (Box<str>, Json)>,
    next: Option<(&'de str, &'de Json)>,
}

impl<'de> MapAccess<'de> for Fields<'de> {
    type Error = Mismatch;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Mismatch> {
        let Some((name, value)) = self.fields.next() else {
            return Ok(None);
        };
        self.next = Some((name, value));
        let name: StrDeserializer<'_, Mismatch> = (&**name).into_deserializer();
        seed.deserialize(name).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Mismatch> {
        let (name, value) = self.next.take().expect("a name comes before its value");
        seed.deserialize(value).map_err(|wrong| wrong.within(name))
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        JsonVisitor {
            count: &Cell::new(0),
        }
        .deserialize(deserializer)
    }
}

#[derive(Clone, Copy)]
struct JsonVisitor<'a> {
    /// Values read so far.
    count: &'a Cell<usize>,
}

impl<'de> DeserializeSeed<'de> for JsonVisitor<'_> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Json, D::Error> {
        self.count.set(self.count.get() + 1);
        if self.count.get() > VALUES_MAX {
            return Err(de::Error::custom(format!("more than {VALUES_MAX} values")));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonVisitor<'_> {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Bool(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Unsigned(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Signed(value))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Float(value))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::String(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        let mut array = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            array.push(item);
        }
        Ok(Json::Array(array.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Json, A::Error> {
        let mut object = Vec::new();
        while let Some(name) = fields.next_key::<Box<str>>()? {
            object.push((name, fields.next_value_seed(self)?));
        }
        object.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        if let Some(pair) = object.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(de::Error::custom(format!(
                "{} appears twice",
                quoted(&pair[0].0)
            )));
        }
        Ok(Json::Object(object.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::dto::{ConfigChanges, NewReassignments, NewTopic};
    use super::*;

    fn check<T: DeserializeOwned>(body: &str, expected: &str) {
        let json: Json = serde_json::from_str(body).unwrap();
        let wrong = read::<T>(&json).err();
        let wrong = wrong.unwrap_or_else(|| panic!("taken: {body}"));
        assert_eq!(wrong.to_string(), expected, "{body}");
    }

    #[test]
    fn bodies_are_read_as_serde_json_reads_them() {
        let body = r#"{"name": "t", "partition_count": 3, "replication_factor": null, "validate_only": true,
            "configs": {"a": "ä\n", "b": ""}, "assignments": [[1, 2], []], "timeout_ms": 5}"#;
        let json: Json = serde_json::from_str(body).unwrap();
        let ours: NewTopic = read(&json).unwrap();
        let theirs: NewTopic = serde_json::from_str(body).unwrap();
        let shown = |topic| serde_json::to_value::<NewTopic>(topic).unwrap();
        assert_eq!(shown(ours), shown(theirs));
    }

    #[test]
    fn errors_name_the_field_and_its_json_type() {
        check::<NewTopic>(r#"["t", 1]"#, "the body must be an object, not an array");
        check::<NewTopic>(
            r#"{"name": "t", "partition_count": 3.0}"#,
            "partition_count must be a whole number from -2147483648 to 2147483647, not 3.0",
        );
        check::<NewTopic>("7", "the body must be an object, not 7");
        check::<NewTopic>("{}", r#"the body lacks the field "name""#);
        check::<ConfigChanges>(
            r#"{"config": {}}"#,
            r#"the body has an unknown field "config"; known fields are configs, append, subtract, validate_only"#,
        );
        check::<NewTopic>(
            r#"{"name": "t", "partition_count": "3"}"#,
            "partition_count must be a whole number from -2147483648 to 2147483647, not \"3\"",
        );
        check::<NewTopic>(
            r#"{"name": "t", "partition_count": 5000000000}"#,
            "partition_count must be a whole number from -2147483648 to 2147483647, not 5000000000",
        );
        check::<NewTopic>(
            r#"{"name": "t", "configs": {"retention.ms": 5}}"#,
            "configs.retention.ms must be a string, not 5",
        );
        check::<NewTopic>(
            r#"{"name": "t", "assignments": [[1], [2, null]]}"#,
            "assignments[1][1] must be a whole number from -2147483648 to 2147483647, not null",
        );
        check::<NewTopic>(
            r#"{"name": "t", "assignments": {}}"#,
            "assignments must be an array, not an object",
        );
        check::<NewReassignments>(
            r#"{"partitions": [["t", 0, [1]]]}"#,
            "partitions[0] must be an object, not an array",
        );
        check::<NewReassignments>(
            r#"{"partitions": [{"topic": "t", "partition": 0}]}"#,
            r#"partitions[0] lacks the field "replicas""#,
        );
    }

    #[test]
    fn duplicate_names_in_an_object_are_rejected() {
        let error = serde_json::from_str::<Json>(r#"{"a": 1, "b": {"c": 1, "c": 2}}"#).unwrap_err();
        assert!(
            error.to_string().contains(r#""c" appears twice"#),
            "{error}"
        );
    }

    #[test]
    fn a_body_of_tiny_values_is_refused_in_bounded_memory() {
        let body = format!("[{}0]", r#"{"":0},"#.repeat(590_000));
        let taken = chronik_fuzz::taken_by("JSON", 0, || {
            let error = serde_json::from_str::<Json>(&body).err().unwrap();
            assert!(
                error.to_string().contains("more than 750000 values"),
                "{error}"
            );
        });
        assert!((1..8 * body.len()).contains(&taken), "{taken} bytes");
    }
}
