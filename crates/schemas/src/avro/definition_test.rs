//! Tests of `AvroDefinition`: its texts, its refusals, its explanations and its limits.

use chronik_fuzz::allocations;

use super::AvroDefinition;
use crate::ParseStrictness::{self, Lenient, Strict};
use crate::{InvalidSchema, SCHEMA_BYTES_MAX, SchemaDefinition, SchemaSource};

pub const ORDER: &str = r#"{"type": "record", "name": "shop.Order", "fields": [
  {"name": "day", "type": {"type": "int", "logicalType": "date"}},
  {"name": "items", "type": {"type": "array", "items": {"type": "record", "name": "Item", "fields": [
    {"name": "price", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4}},
    {"name": "tags", "type": {"type": "map", "values": ["null", "string", "Order"]}}]}}}]}"#;
pub const ORDER_PAYLOAD: &[u8] = b"\x02\x04\x02\x07\0\x02\x08\x02\x02k\x02\x02v\0\0";

type Parsed = Result<AvroDefinition, InvalidSchema>;

pub fn parsed(text: &str, references: &[&str], strictness: ParseStrictness) -> Parsed {
    let references = references
        .iter()
        .map(|text| ("other".to_owned(), (*text).to_owned()));
    let source = SchemaSource {
        format: "AVRO".to_owned(),
        text: text.to_owned(),
        references: references.collect(),
    };
    AvroDefinition::parse(&source, strictness)
}

pub fn strict(text: &str) -> Parsed {
    parsed(text, &[], Strict)
}

fn refusal(text: &str) -> String {
    strict(text).unwrap_err().to_string()
}

fn record(name: &str, fields: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

fn field(name: &str, of: &str) -> String {
    format!(r#"{{"name":"{name}","type":{of}}}"#)
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(item)).join(",")
}

fn explained(reader: &str, writer: &str) -> Vec<String> {
    let found = strict(reader)
        .unwrap()
        .incompatibilities(&strict(writer).unwrap());
    found.iter().map(|one| one.explain("v2", "v1")).collect()
}

#[test]
fn a_file_from_an_editor_gives_the_canonical_text() {
    let text = "\u{feff}/* A licence. */\r\n{\"symbols\": [\"A\"], // größe\r\n\"z\": 1, \"b\": \"//\",\r\n\
                \"aliases\": [\"Y\", \".X\"], \"name\": \"a.E\", \"type\": \"enum\"}\r\n";
    let start = r#"{"type":"enum","name":"E","namespace":"a","symbols":["A"],"#;
    let schema = strict(text).unwrap();
    let with_cr = strict(&text.replace('\n', "")).unwrap();
    assert_eq!(with_cr.canonical_text(), schema.canonical_text());
    assert_eq!(
        schema.canonical_text(),
        format!(r#"{start}"z":1,"b":"//","aliases":["Y",".X"]}}"#)
    );
    assert_eq!(
        schema.normalized_text(),
        format!(r#"{start}"b":"//","z":1,"aliases":[".X","Y"]}}"#)
    );
}

#[test]
fn referenced_types_stay_names_and_are_compared() {
    let (item, id) = (
        record("a.Item", &field("id", r#""Id""#)),
        r#"{"type":"fixed","name":"Id","size":1}"#,
    );
    let text = r#"["null", "a.Item"]"#;
    let schema = parsed(text, &[&item, id], Strict).unwrap();
    assert_eq!(schema.canonical_text(), r#"["null","a.Item"]"#);
    assert_eq!(schema.validate(b"\x02x"), Ok(()));
    assert_eq!(schema.record_name(b"\x02x").as_deref(), Some("a.Item"));
    assert_eq!(schema.record_name(b"\0"), None);
    let wider = parsed(text, &[&item, &id.replace('1', "2")], Strict).unwrap();
    assert_eq!(
        wider.incompatibilities(&schema)[0].explain("v2", "v1"),
        "field 'id': it has 2 bytes in v2, but 1 in v1; keep the size"
    );
    assert!(refusal(text).starts_with("the type a.Item is not defined"));
}

#[test]
fn a_definition_may_be_repeated_but_not_changed() {
    let inner = record("I", "");
    let outer = |second: &str| {
        record(
            "R",
            &format!("{},{}", field("a", &inner), field("b", second)),
        )
    };
    assert_eq!(
        strict(&outer(&inner)).unwrap().canonical_text(),
        outer(r#""I""#)
    );
    assert_eq!(
        refusal(&outer(&record("I", &field("x", r#""int""#)))),
        "type I: it has two different definitions; rename one of them"
    );
}

#[test]
fn only_a_new_schema_must_follow_all_rules() {
    let of = |of: &str| record("R", &field("f", of));
    for (text, expected) in [
        (
            record("my-app.R", ""),
            "type my-app.R: 'my-app' is not a valid name",
        ),
        (
            record("int", ""),
            "type int: a primitive type has this name",
        ),
        (
            record("R", &field("1st", r#""int""#)),
            "type R: '1st' is not a valid name",
        ),
        (
            record("R", &list(2, |_| field("f", r#""int""#))),
            "type R: it has the field 'f' twice",
        ),
        (
            of(r#"["int",{"type":"int"}]"#),
            "field 'f' of R: a union has the type int twice",
        ),
        (
            of(r#"[["int"]]"#),
            "field 'f' of R: a union has a union as a branch",
        ),
        (
            of(r#""int","order":"up""#),
            "field 'f' of R: \"order\" must be",
        ),
        (
            of(r#""string","default":null"#),
            "field 'f' of R: its default is null, so its type must be",
        ),
        (
            of(r#""int","default":1.5"#),
            "field 'f' of R: its default, 1.5, does not fit its type int",
        ),
        (
            of(r#"["null","R"],"default":{"f":1}"#),
            "field 'f' of R: its default, an object, does not",
        ),
        (
            of(r#"{"type":"enum","name":"E","symbols":["A"]},"default":"B""#),
            "field 'f' of R: its default, \"B\"",
        ),
        (
            of(r#"{"type":"enum","name":"E","symbols":[],"default":"B"}"#),
            "type E: its default 'B' is not",
        ),
    ] {
        assert!(refusal(&text).starts_with(expected), "{}", refusal(&text));
        parsed(&text, &[], Lenient).unwrap();
    }
    assert_eq!(
        strict(&of(r#""int","doc":"a","doc":"b""#))
            .unwrap()
            .warnings(),
        ["field fields[0].doc: it is given twice, and only the last one counts"]
    );
    strict(&of(r#""float","default":"NaN""#)).unwrap();
    strict(&of(r#"["int","null","R"],"default":{"f":null}"#)).unwrap();
    assert_eq!(
        refusal(&of(r#"{"type":"array"}"#)),
        "field 'f' of R: \"items\" is missing"
    );
    assert!(refusal("{\n\"type\" 1}").ends_with("line 2 column 8"));
}

#[test]
fn large_and_deep_schemas_are_refused() {
    assert_eq!(
        refusal(&" ".repeat(SCHEMA_BYTES_MAX + 1)),
        "it has more than 1048576 bytes"
    );
    assert_eq!(
        refusal(&"[".repeat(100_000)),
        "it has more than 100 nested levels"
    );
    assert_eq!(
        refusal(&record(&"n".repeat(513), "")),
        "it has more than 512 bytes in the name of a type"
    );
    let arrays = r#"{"type":"array","items":"#.repeat(100) + r#""int""# + &"}".repeat(100);
    assert_eq!(strict(&arrays).unwrap().normalized_text(), arrays);

    // Each level of the default is tried with both records, and only the innermost value fails.
    let name = "f".repeat(200);
    let next = field(&name, r#"["A","B"]"#);
    let default = format!(r#"{{"{name}":"#).repeat(60) + "1" + &"}".repeat(60);
    let union = format!(
        r#"[{},{}],"default":{default}"#,
        record("A", &next),
        record("B", &next)
    );
    assert!(
        refusal(&record("R", &field("f", &union))).ends_with("steps in the check of its defaults")
    );
}

#[test]
fn incompatibilities_name_the_field_and_the_remedy() {
    let changed = ORDER
        .replace(r#""day""#, r#""date""#)
        .replace(r#""bytes""#, r#""int""#)
        .replace(r#""string", "#, "");
    assert_eq!(
        explained(&changed, ORDER),
        [
            "field 'date': v2 has it without a default, so it cannot read records of v1, which lacks it; \
             give it a default first",
            "field 'items[].price': v2 has the type int, so it cannot read the type bytes, which v1 allows; \
             keep the type, or add a new field with a default",
            "field 'items[].tags{}': the union of v2 has no branch for the type string, which v1 allows; \
             keep that branch in both",
        ]
    );
    assert_eq!(
        explained(&record("a.New", ""), &record("Old", "")),
        [
            "v2 calls the record a.New, but v1 calls it Old; keep the name, or give a.New the alias \".Old\""
        ]
    );
    assert!(
        explained(
            &record(r#"a.New","aliases":[".Old"],"doc":""#, ""),
            &record("Old", "")
        )
        .is_empty()
    );
    let symbols = |count| {
        format!(
            r#"{{"type":"enum","name":"E","symbols":[{}]}}"#,
            list(count, |at| format!("\"S{at}\""))
        )
    };
    assert_eq!(
        explained(&symbols(1), &symbols(8)),
        [
            "the enum of v2 lacks 'S1', 'S2', 'S3', 'S4', 'S5' and 2 more, which v1 has; \
          keep the same symbols, or give the enum a default first"
        ]
    );
    assert_eq!(
        explained(
            &record("R", &field("f0", r#""int","aliases":["f1"]"#)),
            &record("R", &list(2, |at| field(&format!("f{at}"), r#""int""#)))
        ),
        ["field 'f0': by its aliases in v2, it matches both 'f0' and 'f1' of v1; remove an alias"]
    );
}

#[test]
fn comparisons_are_bounded() {
    let wide = |of| record("R", &list(200, |at| field(&format!("f{at}"), of)));
    assert_eq!(explained(&wide(r#""int""#), &wide(r#""long""#)).len(), 50);

    // Each record has the next one twice, so there are 2^1000 paths to the last.
    let chain = |last: &str| {
        let records = list(1000, |at| {
            let next = if at == 999 {
                last.to_owned()
            } else {
                format!("\"R{}\"", at + 1)
            };
            record(
                &format!("R{at}"),
                &list(2, |at| field(&format!("f{at}"), &next)),
            )
        });
        record(
            "Root",
            &format!(
                "{},{}",
                field("first", r#""R0""#),
                field("all", &format!("[{records}]"))
            ),
        )
    };
    assert!(explained(&chain(r#""long""#), &chain(r#""int""#)).is_empty());
    assert_eq!(explained(&chain(r#""int""#), &chain(r#""long""#)).len(), 2);

    // All names match, so each record is compared with each.
    let alike = format!("[{}]", list(500, |at| record(&format!("n{at}.R"), "")));
    assert_eq!(
        explained(&alike, &alike),
        ["v2 and v1 are too complex to compare; use fewer types, or the level NONE"]
    );
}

#[test]
fn a_valid_payload_is_checked_without_allocation() {
    let schema = strict(ORDER).unwrap();
    let before = allocations();
    let outcome = schema.validate(ORDER_PAYLOAD);
    assert_eq!((outcome, allocations()), (Ok(()), before));
    assert_eq!(schema.record_name(b"").as_deref(), Some("shop.Order"));
    assert_eq!(strict(r#""bytes""#).unwrap().validate(b"\xff raw"), Ok(()));
    let decimal = strict(r#"{"type":"bytes","logicalType":"decimal","precision":4}"#).unwrap();
    assert_eq!(decimal.validate(b"\x07"), Ok(()));
}

#[test]
fn an_invalid_payload_is_refused_with_its_field() {
    let schema = strict(ORDER).unwrap();
    let cases: [(&[u8], _, _); 6] = [
        (b"\x02\0\0", "", "bytes follow the value"),
        (
            b"\x80\x80\x80\x80\x10\0",
            "day",
            "an int has more than 32 bits",
        ),
        (b"\x02\x02\0\0\x02\x04x", "items[1].price", "they end early"),
        (
            b"\x02\x02\0\x02\x02k\x02\x02\xff\0\0",
            "items[0].tags{}",
            "a string is not UTF-8",
        ),
        (
            b"\x02\x02\0\x02\x02k\x06",
            "items[0].tags{}",
            "a union has no such branch",
        ),
        (
            b"\x02\x01\x06\0\0\0",
            "items",
            "a block does not have the size that it states",
        ),
    ];
    for (payload, path, cause) in cases {
        let refusal = schema.validate(payload).unwrap_err();
        assert_eq!(refusal.path, path);
        assert_eq!(
            refusal.reason,
            format!("the bytes do not fit the schema: {cause}")
        );
    }
    assert_eq!(schema.validate(b"\x02\x01\x04\0\0\0"), Ok(()));
}

#[test]
fn empty_values_and_depth_are_bounded() {
    let reason = |text: &str, payload| strict(text).unwrap().validate(payload).unwrap_err().reason;
    let nulls = r#"{"type":"array","items":"null"}"#;
    assert_eq!(strict(nulls).unwrap().validate(b"\xd0\x0f\0"), Ok(()));
    assert_eq!(
        reason(nulls, b"\xfe\xff\xff\xff\xff\xff\xff\xff\x7f\0"),
        "the payload has more than 4416 values, most of them empty"
    );
    assert_eq!(
        reason(&record("R", &field("f", r#""R""#)), b""),
        "the payload has more than 100 nested levels"
    );
}

#[test]
fn a_deep_text_is_read_in_one_pass() {
    let (open, close) = ("[".repeat(97), "]".repeat(97));
    let last = r#"{"a]\"":null,"é":true,"":false,"d":-1.5,"e":{}},[],",:""#;
    let text = format!(
        r#"{{"type":"int","x":{open}{}{last}{close}}}"#,
        "1,".repeat(300_000)
    );
    let spaced = text.replace(":n", " :\tn").replace(",[", "\r\n, [ ");
    assert!(strict(&spaced).unwrap().canonical_text() == text);
}
