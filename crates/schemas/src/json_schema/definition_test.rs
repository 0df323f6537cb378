//! Tests of parsing, of the stored texts and of checking payloads.

use super::JsonDefinition;
use crate::{
    InvalidSchema, ParseStrictness, SCHEMA_BYTES_MAX, SchemaDefinition as _, SchemaSource,
};

/// Written by pydantic 2.13.
pub const PYDANTIC: &str = r##"{"$defs":{
"Cat":{"properties":{"kind":{"const":"cat","title":"Kind","type":"string"}},"required":["kind"],"type":"object"},
"Dog":{"properties":{"kind":{"const":"dog","title":"Kind","type":"string"}},"required":["kind"],"type":"object"},
"K":{"enum":["a","b"],"title":"K","type":"string"},
"Order":{"additionalProperties":false,"properties":{"id":{"format":"uuid","title":"Id","type":"string"},
"price":{"anyOf":[{"type":"number"},{"pattern":"^(?!^[-+.]*$)[+-]?0*\\d*\\.?\\d*$","type":"string"}],"title":"Price"},
"state":{"$ref":"#/$defs/K","default":"a"},
"pet":{"discriminator":{"mapping":{"cat":"#/$defs/Cat","dog":"#/$defs/Dog"},"propertyName":"kind"},
"oneOf":[{"$ref":"#/$defs/Cat"},{"$ref":"#/$defs/Dog"}],"title":"Pet"},
"at":{"maxItems":2,"minItems":2,"prefixItems":[{"type":"integer"},{"type":"number"}],"title":"At","type":"array"},
"parent":{"anyOf":[{"$ref":"#/$defs/Order"},{"type":"null"}],"default":null}},
"required":["id","price","pet","at"],"title":"Order","type":"object"}},"$ref":"#/$defs/Order"}"##;
pub const ORDER: &str =
    r#"{"id":"x","price":"1.50","pet":{"kind":"dog"},"at":[1,2.5],"parent":null}"#;

pub fn parse(
    text: &str,
    references: &[(&str, &str)],
    strictness: ParseStrictness,
) -> Result<JsonDefinition, InvalidSchema> {
    let references = references
        .iter()
        .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
    let source = SchemaSource {
        format: "JSON".to_owned(),
        text: text.to_owned(),
        references: references.collect(),
    };
    JsonDefinition::parse(&source, strictness)
}

pub fn strict(text: &str) -> JsonDefinition {
    parse(text, &[], ParseStrictness::Strict).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn refusal(text: &str) -> String {
    parse(text, &[], ParseStrictness::Strict)
        .err()
        .unwrap()
        .to_string()
}

fn misfit(schema: &JsonDefinition, payload: &str) -> String {
    schema.validate(payload.as_bytes()).unwrap_err().to_string()
}

#[test]
fn the_stored_texts_keep_numbers_and_only_the_normalized_one_sorts() {
    let schema = strict(
        "\u{feff}{\r\n \"title\": \"\\u00e4\\n\",\r\n \"enum\": [1.50, 1E+2, {\"b\": -0, \"a\": null}]\r\n}\r\n",
    );
    let canonical = r#"{"title":"ä\n","enum":[1.50,1E+2,{"b":-0,"a":null}]}"#;
    assert_eq!(schema.canonical_text(), canonical);
    assert_eq!(strict(canonical).canonical_text(), canonical);
    assert_eq!(
        schema.normalized_text(),
        r#"{"enum":[1.50,1E+2,{"a":null,"b":-0}],"title":"ä\n"}"#
    );
    assert_eq!(schema.record_name(b"").as_deref(), Some("ä\n"));
    assert_eq!(strict("true").record_name(b""), None);
}

#[test]
fn schemas_in_the_styles_of_generators_and_drafts_are_checked() {
    let zod = r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","type":"object",
        "propertyNames":{"type":"string"},"properties":{"a":{"type":"string","pattern":"^(?!\\.)[a-z.\\-]+@"},
        "b":{"anyOf":[{"not":{}},{"$ref":"#/properties/a"}]}}}"##;
    let jackson = r##"{"$schema":"http://json-schema.org/draft-07/schema#","properties":{"a":{"oneOf":[
        {"type":"null","title":"Not included"},{"$ref":"#/definitions/Box(Long)"}]}},
        "definitions":{"Box(Long)":{"type":"integer","javaType":"Box","options":{"hidden":true}}}}"##;
    let invopop = r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"https://shop.example/order",
        "$ref":"#/$defs/Page%5BItem%5D","$defs":{"Page[Item]":{"properties":{"a":true,"b":{"$ref":"#Id"}}},
        "Id":{"$anchor":"Id","type":"string"}}}"##;
    let draft_4 = r##"{"id":"urn:a","items":[{"$ref":"urn:b"},{"id":"urn:b","minimum":1,"exclusiveMinimum":true}]}"##;
    for (text, good, bad) in [
        (PYDANTIC, ORDER, ORDER.replace("1.50", "+").as_str()),
        (zod, r#"{"b":"a@"}"#, r#"{"b":".a@"}"#),
        (jackson, r#"{"a":1e400}"#, r#"{"a":1.5}"#),
        (invopop, r#"{"b":""}"#, r#"{"b":1}"#),
        (
            draft_4,
            "[1.0000000000000000000000000000000000000000001]",
            "[1]",
        ),
        (r#"{"multipleOf":0.03}"#, "3e99", "1e99"),
    ] {
        let schema = strict(text);
        assert_eq!(
            (
                schema.graph_with_patterns().unchecked_rule_reason(),
                schema.validate(good.as_bytes())
            ),
            (None, Ok(()))
        );
        assert!(schema.validate(bad.as_bytes()).is_err(), "{bad}");
    }
}

#[test]
fn references_are_found_by_name_or_id() {
    let references = [
        (
            "types/money.json",
            r#"{"properties":{"unit":{"$ref":"unit.json"}}}"#,
        ),
        ("types/unit.json", r#"{"$ref":"https://shop.example/code"}"#),
        (
            "code",
            r#"{"$id":"https://shop.example/code","maxLength":3}"#,
        ),
    ];
    let schema = parse(
        r#"{"items":{"$ref":"./types/money.json"}}"#,
        &references,
        ParseStrictness::Strict,
    )
    .unwrap();
    assert_eq!(
        misfit(&schema, r#"[{"unit":"EURO"}]"#),
        "field '[0].unit': `maxLength` is 3, and it has 4"
    );
}

#[test]
fn a_fault_refuses_a_new_schema_and_the_values_of_an_accepted_one() {
    for (text, cause) in [
        (
            r#"{"allOf":[{"required":true}]}"#,
            "at #/allOf/0: `required` must be an array of names, not true",
        ),
        (
            r#"{"type":"int"}"#,
            "`type` must be one or more of object, array",
        ),
        (
            r#"{"minLength":-1}"#,
            "`minLength` must be an integer of at least 0, not -1",
        ),
        (
            r#"{"maximum":"1"}"#,
            r#"`maximum` must be a number, not "1""#,
        ),
        (
            r#"{"multipleOf":0}"#,
            "`multipleOf` must be a number above 0",
        ),
        (
            r#"{"properties":{"a":"string"}}"#,
            "at #/properties/a: a schema is an object, true or false",
        ),
        (
            r##"{"$ref":"#/$defs/a"}"##,
            r##"the reference "#/$defs/a" is not found"##,
        ),
        (
            r#"{"$ref":"https://shop.example/a"}"#,
            "schemas are never fetched",
        ),
        (r##"{"anyOf":[{"$ref":"#"}]}"##, "leads back to itself"),
    ] {
        assert!(refusal(text).contains(cause), "{}", refusal(text));
        let accepted = parse(text, &[], ParseStrictness::Lenient).unwrap();
        assert!(accepted.warnings()[0].contains(cause), "{text}");
        assert!(accepted.validate(br#"{"a":1}"#).is_err(), "{text}");
        assert_eq!(accepted.incompatibilities(&accepted), []);
    }
    assert_eq!(
        refusal("[]"),
        "a JSON Schema is an object, true or false, not an array"
    );
}

#[test]
fn the_last_member_of_a_name_counts_and_gets_a_warning() {
    let schema =
        strict(r#"{"allOf":[{"properties":{"type":{"type":"null"},"type":{"type":"string"}}}]}"#);
    assert_eq!(
        schema.warnings(),
        ["field allOf[0].properties.type: it is given twice, and only the last one counts"]
    );
    assert_eq!(
        schema.canonical_text(),
        r#"{"allOf":[{"properties":{"type":{"type":"string"}}}]}"#
    );
    assert_eq!(schema.validate(br#"{"type":"a"}"#), Ok(()));
}

#[test]
fn only_rules_in_use_and_flawed_annotations_get_a_warning() {
    let invalid = r#"the pattern "a(" is not valid in ECMAScript, or is nested too deeply"#;
    let formats = "`format` is checked only in topics with payload.validation.strict=true";
    for (text, warnings, is_valid) in [
        (r#"{"items":{"pattern":"a("}}"#, &[invalid][..], false),
        (
            r#"{"$defs":{"a":{"pattern":"a(","format":"date"}}}"#,
            &[],
            true,
        ),
        (r#"{"items":{"format":"date"}}"#, &[formats], true),
        (
            r#"{"items":{"deprecated":"use b"}}"#,
            &[r#"at #/items: `deprecated` must be true or false, not "use b""#],
            true,
        ),
    ] {
        let schema = strict(text);
        assert_eq!(schema.warnings(), warnings);
        assert_eq!(schema.validate(br#"["ab"]"#).is_ok(), is_valid);
    }
}

#[test]
fn the_strict_check_differs_only_in_formats() {
    for (text, payload, reason) in [
        (
            r#"{"format":"date"}"#,
            r#""2027-02-30""#,
            "expected the format date",
        ),
        (
            r#"{"pattern":"^.$"}"#,
            r#""\r""#,
            r#"it does not match the pattern "^.$""#,
        ),
        (
            r#"{"not":{"pattern":"\\s"}}"#,
            r#""\ufeff""#,
            "it breaks the schema's `not`",
        ),
    ] {
        let (schema, payload) = (strict(text), payload.as_bytes());
        assert_eq!(
            schema.validate(payload).is_ok(),
            text.contains("format"),
            "{text}"
        );
        let checked = schema.validate_strictly(&mut Default::default(), payload);
        assert_eq!(checked.unwrap_err().reason, reason);
    }
}

#[test]
fn all_that_is_valid_in_json_and_ecmascript_passes() {
    for (text, payload) in [
        (r#"{"pattern":"^\\s$"}"#, r#""\ufeff""#),
        (r#"{"pattern":"^[\\p{L}\\p{N} ]{1,255}$"}"#, r#""Zoë 2""#),
        (
            r#"{"minLength":6,"maxLength":6}"#,
            r#""é \ud83d\ud83d\ude00\n\ude00""#,
        ),
        (r#"{"uniqueItems":true}"#, r#"["\ud83d","\ud83e"]"#),
        (
            r#"{"properties":{"a":{"const":2}},"maxProperties":2}"#,
            r#"{"a":1,"\ud83d":0,"a":2}"#,
        ),
    ] {
        assert_eq!(strict(text).validate(payload.as_bytes()), Ok(()), "{text}");
    }
}

#[test]
fn what_is_unevaluated_and_where_a_dynamic_reference_leads_depend_on_the_value() {
    let either = r#"{"anyOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":{"const":1}}}],
        "unevaluatedProperties":false}"#;
    let list = r##"{"$schema":"https://json-schema.org/draft/2020-12/schema","$id":"urn:strings","$ref":"urn:list",
        "$defs":{"item":{"$dynamicAnchor":"item","type":"string"},
        "list":{"$id":"urn:list","items":{"$dynamicRef":"#item"},"$defs":{"any":{"$dynamicAnchor":"item"}}}}}"##;
    for (text, good, bad) in [
        (either, r#"{"a":1,"b":1}"#, r#"{"a":1,"b":2}"#),
        (
            r#"{"contains":{"const":1},"unevaluatedItems":{"const":2}}"#,
            "[2,1]",
            "[3,1]",
        ),
        (list, r#"["a"]"#, "[1]"),
    ] {
        let found = [good, bad].map(|payload| strict(text).validate(payload.as_bytes()).is_ok());
        assert_eq!(found, [true, false], "{text}");
    }
}

#[test]
fn a_schema_that_is_too_large_or_too_deep_is_refused() {
    assert_eq!(
        refusal(&" ".repeat(SCHEMA_BYTES_MAX + 1)),
        "it has more than 1048576 bytes"
    );
    let deep = r#"{"not":"#.repeat(500) + "{}" + &"}".repeat(500);
    assert_eq!(refusal(&deep), "it has more than 100 nested levels");
    let wide = format!(r#"{{"allOf":[{}true]}}"#, "true,".repeat(100_000));
    assert_eq!(refusal(&wide), "it has more than 100000 subschemas");
}

#[test]
fn a_reason_names_the_field_and_quotes_no_value() {
    let schema = strict(
        r#"{"properties":{"a":{"items":{"type":["integer","null"],"maximum":5,"multipleOf":2}},"b":{"enum":[1]},
        "c":{"pattern":"^x"},"d":{"oneOf":[{"type":"null"},{"type":"boolean"}]}},"additionalProperties":false}"#,
    );
    for (payload, expected) in [
        (
            r#"{"a":[2,"secret"]}"#,
            "field 'a[1]': expected the type integer or null, not string",
        ),
        (r#"{"a":[78]}"#, "field 'a[0]': expected at most 5"),
        (r#"{"a":[-77]}"#, "field 'a[0]': expected a multiple of 2"),
        (
            r#"{"a":[1e99999999999]}"#,
            "field 'a[0]': expected the type integer or null, not number",
        ),
        (
            r#"{"b":"secret"}"#,
            "field 'b': expected a value that `enum` allows",
        ),
        (
            r#"{"c":"secret"}"#,
            r#"field 'c': it does not match the pattern "^x""#,
        ),
        (
            r#"{"d":"secret"}"#,
            "field 'd': expected the type boolean or null, not string",
        ),
        (
            r#"{"e":"secret"}"#,
            "field 'e': the schema does not allow it",
        ),
        (
            "secret",
            "it cannot be read as JSON: expected value at column 1",
        ),
    ] {
        assert_eq!(misfit(&schema, payload), expected);
    }
    assert_eq!(
        schema.validate(b"\"\xff\"").unwrap_err().reason,
        "it is not text in UTF-8"
    );
}

#[test]
fn a_recursive_schema_takes_values_of_the_greatest_depth() {
    let schema = strict(r##"{"items":{"oneOf":[{"type":"null"},{"$ref":"#"}]}}"##);
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    assert_eq!(schema.validate(nested(100).as_bytes()), Ok(()));
    assert_eq!(
        misfit(&schema, &nested(200)),
        "it has more than 100 nested levels"
    );
}
