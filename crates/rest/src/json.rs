//! Checks the bounds of JSON request bodies, and rewords serde's errors so that they name JSON types, not Rust types.
//!
//! Invariants: no name appears twice in an object. The number of values, and so the memory, is bounded.

use std::cell::Cell;
use std::fmt;

use chronik_rest_types::BodyError;
use chronik_service::config::{describe_number_type, truncate_middle};
use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

/// Most values in a body. The largest body of moves, with three replicas each, has about 650,000.
const VALUES_MAX: usize = 750_000;
/// Longest name or string that an error quotes.
const QUOTED_BYTES_MAX: usize = 120;

/// Says which field of a body is wrong, and why.
pub fn explain_body_error(error: &BodyError) -> String {
    format_body_error(error, true)
}

/// Like `explain_body_error`, but repeats nothing of a body whose type has no maps.
pub fn explain_without_quoting(error: &BodyError) -> String {
    format_body_error(error, false)
}

fn format_body_error(error: &BodyError, quotes: bool) -> String {
    let quote = |text: String| if quotes { text } else { String::new() };
    let mut path = Vec::from_iter(error.path().iter().map(ToString::to_string));
    // serde_json has the details only as text. That text quotes the request, so it is split from the right.
    let message = error.inner().to_string();
    let message = message
        .rsplit_once(" at line ")
        .map_or(&*message, |(start, _)| start);
    let (fault, expected) = message.rsplit_once(", expected ").unwrap_or((message, ""));
    let what = if let Some(name) = fault.strip_prefix("missing field ") {
        format!("lacks the field {:?}", name.trim_matches('`'))
    } else if fault.starts_with("unknown field ") {
        let name = quote(format!(" {}", quoted(&path.pop().unwrap_or_default())));
        let known = Vec::from_iter(expected.split('`').skip(1).step_by(2)).join(", ");
        format!("has an unknown field{name}; known fields are {known}")
    } else if let Some(("invalid type" | "invalid value", found)) = fault.split_once(": ") {
        let found = quote(format!(", not {}", describe_found_value(found)));
        format!("must be {}{found}", describe_expected_type(expected))
    } else {
        format!("is wrong{}", quote(format!(": {message}")))
    };
    format!("{} {what}", field_path(&path))
}

/// The path of a field in the body, such as `partitions[0].replicas`.
fn field_path(path: &[String]) -> String {
    if path.is_empty() {
        return "the body".to_owned();
    }
    let mut joined = String::new();
    for step in path {
        if !joined.is_empty() && !step.starts_with('[') {
            joined.push('.');
        }
        joined += &truncate_middle(step, QUOTED_BYTES_MAX);
    }
    joined
}

fn describe_expected_type(expected: &str) -> &str {
    match expected {
        "a sequence" => "an array",
        "a map" => "an object",
        "a boolean" => "true or false",
        other => describe_number_type(other).unwrap_or(other),
    }
}

fn describe_found_value(found: &str) -> String {
    if let Some(text) = found.strip_prefix("string ") {
        return truncate_middle(text, QUOTED_BYTES_MAX);
    }
    let value = match found {
        "sequence" => "an array",
        "map" => "an object",
        other => other.split('`').nth(1).unwrap_or(other),
    };
    value.to_owned()
}

fn quoted(text: &str) -> String {
    format!("{:?}", truncate_middle(text, QUOTED_BYTES_MAX))
}

/// Any JSON that keeps the invariants. Its values are not stored.
#[derive(Debug)]
pub struct BoundedJson;

impl<'de> Deserialize<'de> for BoundedJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let count = &Cell::new(0);
        BoundsCheck { count }.deserialize(deserializer)
    }
}

#[derive(Clone, Copy)]
struct BoundsCheck<'a> {
    /// Values read so far.
    count: &'a Cell<usize>,
}

impl<'de> DeserializeSeed<'de> for BoundsCheck<'_> {
    type Value = BoundedJson;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<BoundedJson, D::Error> {
        self.count.set(self.count.get() + 1);
        if self.count.get() > VALUES_MAX {
            return Err(de::Error::custom(format!("more than {VALUES_MAX} values")));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for BoundsCheck<'_> {
    type Value = BoundedJson;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<BoundedJson, E> {
        Ok(BoundedJson)
    }

    fn visit_bool<E>(self, _: bool) -> Result<BoundedJson, E> {
        Ok(BoundedJson)
    }

    fn visit_u64<E>(self, _: u64) -> Result<BoundedJson, E> {
        Ok(BoundedJson)
    }

    fn visit_i64<E>(self, _: i64) -> Result<BoundedJson, E> {
        Ok(BoundedJson)
    }

    fn visit_f64<E>(self, _: f64) -> Result<BoundedJson, E> {
        Ok(BoundedJson)
    }

    fn visit_str<E>(self, _: &str) -> Result<BoundedJson, E> {
        Ok(BoundedJson)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<BoundedJson, A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(BoundedJson)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<BoundedJson, A::Error> {
        let mut names = Vec::new();
        while let Some(name) = fields.next_key::<Box<str>>()? {
            names.push(name);
            fields.next_value_seed(self)?;
        }
        names.sort_unstable();
        if let Some(pair) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return Err(de::Error::custom(format!(
                "{} appears twice",
                quoted(&pair[0])
            )));
        }
        Ok(BoundedJson)
    }
}

#[cfg(test)]
mod tests {
    use chronik_rest_types::{
        ConfigChanges, NewElections, NewPartitionRecoveries, NewReassignments, NewTopic,
        NewTopicRecoveries, RequestBody,
    };

    use super::*;

    #[global_allocator]
    static ALLOCATOR: chronik_fuzz::Counted = chronik_fuzz::Counted;

    fn check<T: RequestBody>(body: &str, expected: &str) {
        let wrong = T::from_json(body).err();
        let wrong = wrong.unwrap_or_else(|| panic!("taken: {body}"));
        assert_eq!(explain_body_error(&wrong), expected, "{body}");
    }

    #[test]
    fn bodies_are_read_as_serde_json_reads_them() {
        let body = r#"{"name": "t", "partition_count": 3, "replication_factor": null, "validate_only": true,
            "configs": {"a": "ä\n", "b": ""}, "assignments": [[1, 2], []], "timeout_ms": 5}"#;
        let ours = NewTopic::from_json(body).unwrap();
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
            r#"the body has an unknown field "config"; known fields are configs, append, subtract, expected, validate_only"#,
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
    fn no_list_of_objects_takes_arrays() {
        let expected = "partitions[0] must be an object, not an array";
        check::<NewElections>(r#"{"partitions": [["t", 0]]}"#, expected);
        check::<NewPartitionRecoveries>(r#"{"partitions": [["t", 0, 0]]}"#, expected);
        check::<NewTopicRecoveries>(
            r#"{"topics": [[]]}"#,
            "topics[0] must be an object, not an array",
        );
        for all in ["{}", r#"{"partitions": null}"#] {
            assert!(NewElections::from_json(all).unwrap().partitions.is_none());
        }
    }

    #[test]
    fn text_that_resembles_an_error_is_quoted_unchanged() {
        check::<NewTopic>(
            r#"{"validate_only": "`a`, expected b at line 1"}"#,
            r#"validate_only must be true or false, not "`a`, expected b at line 1""#,
        );
        check::<NewTopicRecoveries>(
            r#"{"topics": [{"a`, expected `b": 1}]}"#,
            r#"topics[0] has an unknown field "a`, expected `b"; known fields are topic_id, name, fingerprint"#,
        );
    }

    #[test]
    fn duplicate_names_in_an_object_are_rejected() {
        let error =
            serde_json::from_str::<BoundedJson>(r#"{"a": 1, "b": {"c": 1, "c": 2}}"#).unwrap_err();
        assert!(
            error.to_string().contains(r#""c" appears twice"#),
            "{error}"
        );
    }

    #[test]
    fn a_body_of_tiny_values_is_refused_in_bounded_memory() {
        let body = format!("[{}0]", r#"{"":0},"#.repeat(590_000));
        let taken = chronik_fuzz::taken_by("JSON", 0, || {
            let error = serde_json::from_str::<BoundedJson>(&body).err().unwrap();
            assert!(
                error.to_string().contains("more than 750000 values"),
                "{error}"
            );
        });
        assert!((1..8 * body.len()).contains(&taken), "{taken} bytes");
    }
}
