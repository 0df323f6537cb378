//! Tests of the compatibility of Protobuf schemas. For random changes, prost-reflect judges what is accepted.

use std::collections::HashMap;

use chronik_fuzz::{Random, each};
use prost_reflect::prost::Message as _;
use prost_reflect::{
    Cardinality, DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value,
};
use protox::file::File;

use super::ProtobufDefinition;
use super::definition_test::{parse, source};
use crate::{ParseStrictness, SchemaDefinition};

const SCALARS: [&str; 16] = [
    "int32", "int64", "uint32", "uint64", "bool", "E", "sint32", "sint64", "string", "bytes",
    "fixed32", "sfixed32", "fixed64", "sfixed64", "float", "double",
];
const MESSAGE_COUNT: usize = 3;

/// The fields of each message. A field's number is its position plus one.
#[derive(Clone)]
struct Model {
    is_proto2: bool,
    messages: [[Option<Field>; 5]; MESSAGE_COUNT],
}

#[derive(Clone)]
struct Field {
    /// A label, `map`, or the name of a oneof.
    label_or_oneof: &'static str,
    kind: String,
}

fn explained(reader: &ProtobufDefinition, writer: &ProtobufDefinition) -> Vec<String> {
    let found = reader.incompatibilities(writer);
    found.iter().map(|one| one.explain("new", "old")).collect()
}

fn changed(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new]
        .map(|body| parse(&format!("enum E {{ A = 0; }} message M {{ {body} }}")).unwrap());
    explained(&new, &old)
}

#[test]
fn harmless_changes_are_accepted() {
    for (old, new) in [
        (
            "optional int32 a = 1;",
            "optional E renamed = 1; optional M b = 2; message N {}",
        ),
        (
            "optional string a = 1; optional bool b = 2;",
            "repeated bytes a = 1;",
        ),
        ("map<int32, M> a = 1;", "map<int64, M> b = 1;"),
        (
            "optional bool a = 1;",
            "oneof o { bool a = 1; bool b = 2; }",
        ),
        (
            "oneof o { bool a = 1; bool b = 2; }",
            "oneof p { bool a = 1; bool b = 2; bool c = 3; }",
        ),
        ("oneof o { bool a = 1; }", ""),
    ] {
        assert_eq!(changed(old, new), [""; 0], "{old} to {new}");
    }
}

#[test]
fn a_refusal_names_the_field_and_says_what_to_do() {
    let two = "optional bool a = 1; optional bool b = 2;";
    let oneof = "oneof o { bool a = 1; bool b = 2; }";
    for (old, new, expected) in [
        (
            "message N {}",
            "",
            "old has the message M.N, but new does not; keep it in both",
        ),
        (
            "",
            "required E a = 1;",
            "field 'M.a': new requires it, but old has no field 1; add only optional fields",
        ),
        (
            "required E a = 1;",
            "",
            "field 'M.a': old requires it, but new has no field 1; keep it in both",
        ),
        (
            "optional E a = 1;",
            "optional sint32 a = 1;",
            "field 'M.a': its type is sint32 in new, but E in old; keep",
        ),
        (
            "repeated E a = 1;",
            "optional E a = 1;",
            "field 'M.a': it is optional in new, but repeated in old; keep",
        ),
        (
            "optional M a = 1;",
            "optional N a = 1; message N {}",
            "field 'M.a': its type is M.N in new, but M in old",
        ),
        (
            "map<bool, E> a = 1;",
            "map<bool, M> a = 1;",
            "field 'M.a.value': its type is M in new, but E in old",
        ),
        (
            oneof,
            "oneof o { bool a = 1; }",
            "field 'M.b': it is in the oneof 'o' in old, but not in new; keep",
        ),
        (
            two,
            oneof,
            "field 'M.b': it shares the oneof 'o' with 'a' in new, but old can set both; move",
        ),
    ] {
        let found = changed(old, new);
        assert!(
            matches!(&found[..], [one] if one.starts_with(expected)),
            "{old} to {new}: {found:?}"
        );
    }
    assert_eq!(
        explained(
            &parse("package b;").unwrap(),
            &parse("package a; message M {}").unwrap()
        ),
        ["the package is 'b' in new, but 'a' in old; keep the package, or use another subject"]
    );
    let many =
        String::from_iter((1..200).map(|number| format!("required E f{number} = {number};")));
    assert_eq!(changed("", &many).len(), 50);
}

#[test]
fn only_the_used_messages_of_references_count() {
    let with = |used: &str, unused: &str| {
        let other = format!(
            "message Used {{ optional {used} a = 1; }} message Unused {{ optional {unused} a = 1; }}"
        );
        let source = source(
            "import 'o.proto'; message M { repeated Used u = 1; }",
            &[("o.proto", &other)],
        );
        ProtobufDefinition::parse(&source, ParseStrictness::Strict).unwrap()
    };
    let old = with("bool", "bool");
    assert_eq!(with("bool", "float").incompatibilities(&old), []);
    assert_eq!(
        with("float", "bool").incompatibilities(&old)[0].path,
        "Used.a"
    );
}

#[test]
fn old_values_are_read_after_each_change_that_is_accepted() {
    let (mut accepted, mut refused) = (0, 0);
    each(150, |random| {
        let old = Model::random(random);
        let new = old.changed(random).changed(random);
        let [writer, reader] = [&old, &new].map(|model| parse(&model.text()).unwrap());
        assert_eq!(
            parse(&writer.serialized_descriptor())
                .unwrap()
                .canonical_text(),
            writer.canonical_text()
        );
        if !reader.incompatibilities(&writer).is_empty() {
            refused += 1;
            return;
        }
        accepted += 1;
        let [old, new] = [old, new].map(|model| model.pool());
        for index in (0..MESSAGE_COUNT).cycle().take(12) {
            let [old, new] =
                [&old, &new].map(|pool| pool.get_message_by_name(&format!("M{index}")).unwrap());
            let written = random_message(random, &old);
            let bytes = written.encode_to_vec();
            assert_eq!(
                writer.validate(&[&[2, 2 * index as u8], &bytes[..]].concat()),
                Ok(())
            );
            assert_nothing_is_lost(&written, &DynamicMessage::decode(new, &bytes[..]).unwrap());
        }
    });
    assert!(
        accepted * 4 + 10 > refused && refused * 4 + 10 > accepted,
        "{accepted} accepted, {refused} refused"
    );
}

fn assert_nothing_is_lost(written: &DynamicMessage, read: &DynamicMessage) {
    for field in read.descriptor().fields() {
        let old = written
            .fields()
            .find(|(one, _)| one.number() == field.number());
        let is_needed = old.is_some() || field.cardinality() == Cardinality::Required;
        // Without presence, a number that was cut to zero looks unset.
        let can_tell = field.supports_presence() || field.is_list() || field.is_map();
        assert!(
            !is_needed || !can_tell || read.has_field(&field),
            "{field:?} of {written}"
        );
        if let (Some((_, Value::Message(old))), Value::Message(new)) =
            (old, &*read.get_field(&field))
        {
            assert_nothing_is_lost(old, new);
        }
    }
}

fn random_message(random: &mut Random, of: &MessageDescriptor) -> DynamicMessage {
    let mut message = DynamicMessage::new(of.clone());
    for field in of.fields() {
        if field.cardinality() != Cardinality::Required && random.below(4) == 0 {
            continue;
        }
        let value = match field.kind() {
            Kind::Message(pair) if field.is_map() => {
                let key = random_value(random, &pair.map_entry_key_field().kind());
                let value = random_value(random, &pair.map_entry_value_field().kind());
                Value::Map(HashMap::from([(key.into_map_key().unwrap(), value)]))
            }
            kind if field.is_list() => {
                Value::List((0..2).map(|_| random_value(random, &kind)).collect())
            }
            kind => random_value(random, &kind),
        };
        message.set_field(&field, value);
    }
    message
}

fn random_value(random: &mut Random, kind: &Kind) -> Value {
    let number = random.number();
    match kind {
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(number as i32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(number),
        Kind::Uint32 | Kind::Fixed32 => Value::U32(number as u32),
        Kind::Uint64 | Kind::Fixed64 => Value::U64(number as u64),
        Kind::Float => Value::F32(number as f32),
        Kind::Double => Value::F64(number as f64),
        Kind::Bool => Value::Bool(number % 2 == 0),
        Kind::Enum(_) => Value::EnumNumber(number as i32 & 1),
        Kind::String => Value::String(format!("é{number}")),
        // Protobuf lets bytes become a string, on the condition that they are UTF-8.
        Kind::Bytes => Value::Bytes(number.to_string().into()),
        Kind::Message(of) => Value::Message(random_message(random, of)),
    }
}

impl Model {
    fn random(random: &mut Random) -> Self {
        let mut model = Self {
            is_proto2: random.below(2) == 0,
            messages: Default::default(),
        };
        for (message, position) in
            (0..MESSAGE_COUNT).flat_map(|message| (0..4).map(move |at| (message, at)))
        {
            model.messages[message][position] = Some(model.random_field(random, message));
        }
        model
    }

    /// A message uses only later ones, so that values end.
    fn random_field(&self, random: &mut Random, message: usize) -> Field {
        let plain = if self.is_proto2 { "required" } else { "" };
        let labels_and_oneofs = [
            plain, "optional", "optional", "repeated", "map", "first", "first", "second",
        ];
        let used = message + 1 + random.index(4);
        Field {
            label_or_oneof: labels_and_oneofs[random.index(labels_and_oneofs.len())],
            kind: match used < MESSAGE_COUNT {
                true => format!("M{used}"),
                false => SCALARS[random.index(SCALARS.len())].into(),
            },
        }
    }

    fn changed(&self, random: &mut Random) -> Self {
        let (mut new, message) = (self.clone(), random.index(MESSAGE_COUNT));
        let other = self.random_field(random, message);
        match (&mut new.messages[message][random.index(5)], random.below(4)) {
            (field @ None, _) => *field = Some(other),
            (field, 0) => *field = None,
            (Some(field), 1) => field.label_or_oneof = other.label_or_oneof,
            (Some(field), 2) => field.kind = other.kind,
            // Neighbours in the list often share their encoding.
            (Some(field), _) => match SCALARS.iter().position(|one| *one == field.kind) {
                Some(index) => field.kind = SCALARS[index ^ 1].into(),
                None => field.label_or_oneof = other.label_or_oneof,
            },
        }
        new
    }

    fn text(&self) -> String {
        let version = if self.is_proto2 { 2 } else { 3 };
        let mut text = format!("syntax = 'proto{version}'; enum E {{ A = 0; B = 1; }}");
        for (index, fields) in self.messages.iter().enumerate() {
            let (mut body, mut first, mut second) = <(String, String, String)>::default();
            for (field, number) in fields.iter().zip(1..) {
                let Some(Field {
                    label_or_oneof,
                    kind,
                }) = field
                else {
                    continue;
                };
                let rest = format!("f{number} = {number};");
                match *label_or_oneof {
                    "first" => first += &format!("{kind} {rest}"),
                    "second" => second += &format!("{kind} {rest}"),
                    "map" => body += &format!("map<string, {kind}> {rest}"),
                    label => body += &format!("{label} {kind} {rest}"),
                }
            }
            for (name, members) in [("first", first), ("second", second)] {
                if !members.is_empty() {
                    body += &format!("oneof {name} {{ {members} }}");
                }
            }
            text += &format!("message M{index} {{ {body} }}");
        }
        text
    }

    fn pool(&self) -> DescriptorPool {
        let mut pool = DescriptorPool::new();
        let file = File::from_source("m.proto", &self.text()).unwrap();
        pool.add_file_descriptor_proto(file.into()).unwrap();
        pool
    }
}
