//! Compares the memory that parsed schemas report with what the allocator has given them.

use chronik_fuzz::held_bytes;

use crate::json_schema::definition_test::PYDANTIC;
use crate::{
    AvroDefinition, DecodingSchema, JsonDefinition, ParseStrictness, ProtobufDefinition,
    SchemaDefinition, SchemaSource, TypedReader, TypedSchema,
};

/// Joins 200 copies of `part`, each with its number in place of `#`.
fn repeated(part: &str, separator: &str) -> String {
    Vec::from_iter((1..=200).map(|number| part.replace('#', &number.to_string()))).join(separator)
}

#[track_caller]
fn assert_charged<T>(name: &str, make: impl Fn() -> T, memory_bytes: impl Fn(&T) -> usize) {
    // What the libraries keep for the thread or the process belongs to no schema.
    memory_bytes(&make());
    let before = held_bytes();
    let value = Box::new(make());
    let charged = memory_bytes(&value);
    let held = held_bytes().abs_diff(before);
    assert!(
        (held..3 * held + 8192).contains(&charged),
        "{name:.80}: {} holds {held} bytes, and is charged {charged}",
        std::any::type_name::<T>()
    );
}

fn assert_all_forms_charged<D: SchemaDefinition>(format: &str, texts: &[String]) {
    for text in texts {
        let source = SchemaSource {
            format: format.to_owned(),
            text: text.clone(),
            references: Vec::new(),
        };
        let definition = || D::parse(&source, ParseStrictness::Lenient).unwrap();
        assert_charged(text, definition, D::memory_bytes);
        let decoding = || DecodingSchema::parse(source.clone()).unwrap();
        assert_charged(text, decoding, DecodingSchema::memory_bytes);
        let typed = || TypedSchema::parse(&source).unwrap();
        assert_charged(text, typed, TypedSchema::memory_bytes);
        let schema = typed();
        assert_charged(
            text,
            || schema.compile_reader(&[0]).unwrap(),
            TypedReader::memory_bytes,
        );
    }
}

#[test]
fn avro_schemas_are_charged_what_they_hold() {
    let record = |field: &str| {
        format!(
            r#"{{"type":"record","name":"R","fields":[{}]}}"#,
            repeated(field, ",")
        )
    };
    let texts = [
        r#""int""#.to_owned(),
        record(
            r#"{"name":"f#","type":["null",{"type":"enum","name":"E#","symbols":["A","B"]}],"aliases":["g#"]}"#,
        ),
        record(
            r#"{"name":"f#","type":{"type":"array","items":"int"},"default":[1,2,3,4,5,6,7,8,9]}"#,
        ),
    ];
    assert_all_forms_charged::<AvroDefinition>("AVRO", &texts);
}

#[test]
fn protobuf_schemas_are_charged_what_they_hold() {
    let texts = [
        "message M { optional int32 a = 1; }".to_owned(),
        "import 'google/protobuf/descriptor.proto'; message M { optional int32 a = 1; }".to_owned(),
        format!(
            "message M {{ {} }}",
            repeated("optional string f# = # [default = 'text'];", " ")
        ),
        format!(
            "message M {{ optional E e = 1; }} enum E {{ {} }}",
            repeated("V# = #;", " ")
        ),
        format!(
            "package {}; {}",
            "p".repeat(400),
            repeated("message M# { optional M1 m = 1; }", " ")
        ),
    ];
    assert_all_forms_charged::<ProtobufDefinition>("PROTOBUF", &texts);
}

#[test]
fn json_schemas_are_charged_what_they_hold() {
    let object = |property: &str| {
        format!(
            r#"{{"type":"object","properties":{{{}}}}}"#,
            repeated(property, ",")
        )
    };
    let texts = [
        "true".to_owned(),
        PYDANTIC.to_owned(),
        r#"{"pattern":"^[\\p{L} .'-]{1,80}$","patternProperties":{"^(?!a)\\d{300}":{},"(?<!a)b":{}}}"#.to_owned(),
        object(r#""p#":{"enum":[1,"a",{"b":[]}],"minimum":1.5,"required":["a"],"format":"date"}"#),
        object(&format!(r#""{}#":{{"type":"string"}}"#, "p".repeat(1000))),
    ];
    assert_all_forms_charged::<JsonDefinition>("JSON", &texts);
}
