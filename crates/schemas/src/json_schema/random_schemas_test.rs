//! Property tests over random schemas: an independent validator agrees with ours, and whenever a change is accepted,
//! the old values fit the new schema.
//! Names and numbers come from small sets, so that rules often meet.

use chronik_fuzz::{Random, each};
use serde_json::{Map, Value, json};

use super::definition_test::parse;
use crate::{ParseStrictness, SchemaDefinition as _};

const NAMES: [&str; 4] = ["a", "b", "ab", "c"];
const TYPES: [&str; 7] = [
    "object", "array", "string", "number", "integer", "boolean", "null",
];
/// Each group has the keywords for one type.
const KEYWORDS: [&str; 5] = [
    "properties properties properties required additionalProperties additionalProperties patternProperties \
     minProperties maxProperties propertyNames dependentSchemas dependentRequired unevaluatedProperties",
    "items items prefixItems minItems maxItems uniqueItems contains minContains maxContains unevaluatedItems",
    "minLength maxLength pattern",
    "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf",
    "type enum const anyOf anyOf oneOf oneOf allOf not if then else $ref $ref",
];
const VALUES_PER_CHANGE: usize = 60;

#[test]
fn fuzz_an_independent_validator_gives_the_same_verdicts() {
    const ADDRESS: &str = "urn:schema";
    let mut counts = [0, 0];
    each(1_000, |random| {
        let mut schema = document(random);
        if random.index(2) == 0 {
            let keyword = pick(random, &["unevaluatedProperties", "unevaluatedItems"]);
            schema[keyword] = argument(random, keyword, 1);
        }
        let (mut compiler, mut compiled) = (boon::Compiler::new(), boon::Schemas::new());
        compiler.add_resource(ADDRESS, schema.clone()).unwrap();
        // A random schema can loop for ever, or repeat a name in a list.
        let ours = parse(&schema.to_string(), &[], ParseStrictness::Strict);
        let (Ok(ours), Ok(theirs)) = (ours, compiler.compile(ADDRESS, &mut compiled)) else {
            return;
        };
        for _ in 0..VALUES_PER_CHANGE {
            let value = value_like(random, &schema, 3);
            let (found, expected) = (
                ours.validate(value.to_string().as_bytes()),
                compiled.validate(&value, theirs),
            );
            assert_eq!(
                found.is_ok(),
                expected.is_ok(),
                "{value} in {schema}: {found:?}"
            );
            counts[usize::from(found.is_ok())] += 1;
        }
    });
    println!("{counts:?} values were invalid and valid");
    let total = counts[0] + counts[1];
    assert!(
        total < 10_000 || counts.iter().all(|count| count * 5 > total),
        "{counts:?}"
    );
}

#[test]
fn fuzz_old_values_fit_whenever_a_change_is_accepted() {
    let (mut accepted, mut refused, mut fitting) = (0, 0, 0);
    each(1_500, |random| {
        let old = document(random);
        let mut new = old.clone();
        while new == old {
            for _ in 0..=random.index(2) {
                change(random, &mut new);
            }
        }
        let parsed = [&old, &new].map(|one| parse(&one.to_string(), &[], ParseStrictness::Strict));
        // A random `$ref` can make an endless loop.
        let [Ok(first), Ok(second)] = &parsed else {
            return;
        };
        for (writer, reader, shape) in [(first, second, &old), (second, first, &new)] {
            if !reader.incompatibilities(writer).is_empty() {
                refused += 1;
                continue;
            }
            accepted += 1;
            for _ in 0..VALUES_PER_CHANGE {
                let payload = value_like(random, shape, 3).to_string();
                if writer.validate(payload.as_bytes()).is_ok() {
                    fitting += 1;
                    let outcome = reader.validate(payload.as_bytes());
                    assert!(
                        outcome.is_ok(),
                        "{payload} of {} in {}",
                        writer.canonical_text(),
                        reader.canonical_text()
                    );
                }
            }
        }
    });
    let counts = format!("{accepted} accepted, {refused} refused, {fitting} fitting values");
    println!("{counts}");
    if accepted + refused > 100 {
        assert!(accepted * 3 > refused && refused * 3 > accepted, "{counts}");
        assert!(fitting > accepted * VALUES_PER_CHANGE / 4, "{counts}");
    }
}

pub fn document(random: &mut Random) -> Value {
    let mut root = subschema(random, 3);
    if !root.is_object() {
        root = json!({"items": {"$ref": "#/$defs/a"}});
    }
    root["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
    if root.to_string().contains("$defs") {
        root["$defs"] = json!({"a": subschema(random, 2)});
    }
    root
}

fn subschema(random: &mut Random, depth: usize) -> Value {
    if random.index(10) == 0 {
        return json!(random.index(2) == 0);
    }
    let (mut schema, group) = (json!({}), random.index(KEYWORDS.len()));
    if group < 4 && random.index(3) > 0 {
        schema["type"] = json!(TYPES[group + usize::from(group == 3) * random.index(2)]);
    }
    for _ in 0..random.index(depth + 2) + usize::from(depth > 1) {
        set_keyword(random, &mut schema, group, depth.saturating_sub(1));
    }
    schema
}

fn set_keyword(random: &mut Random, schema: &mut Value, group: usize, depth: usize) {
    let group = if random.index(5) == 0 {
        KEYWORDS.len() - 1
    } else {
        group
    };
    let keyword = pick(random, &Vec::from_iter(KEYWORDS[group].split_whitespace()));
    schema[keyword] = argument(random, keyword, depth);
    if keyword == "if" {
        schema[pick(random, &["then", "else"])] = subschema(random, depth);
    }
}

fn argument(random: &mut Random, keyword: &str, depth: usize) -> Value {
    let inner = |random: &mut Random| subschema(random, depth);
    let name = |random: &mut Random| json!(pick(random, &NAMES));
    match keyword {
        "type" => list(random, |random| json!(pick(random, &TYPES))),
        "enum" => list(random, |random| value(random, 1)),
        "const" => value(random, 1),
        "required" => list(random, name),
        "properties" | "dependentSchemas" => object(random, &NAMES, inner),
        "patternProperties" => object(random, &["^a", "b$"], inner),
        "dependentRequired" => object(random, &NAMES, |random| list(random, name)),
        "anyOf" | "oneOf" | "allOf" | "prefixItems" => list(random, inner),
        "additionalProperties" | "unevaluatedProperties" | "unevaluatedItems"
            if random.index(2) == 0 =>
        {
            json!(false)
        }
        "uniqueItems" => json!(random.index(2) == 0),
        "pattern" => json!(pick(random, &["^a", "b$"])),
        "$ref" => json!(pick(random, &["#", "#/$defs/a"])),
        "multipleOf" => json!(pick(random, &[0.5, 1.0, 1.5, 2.0])),
        _ if keyword.ends_with("imum") => number(random),
        _ if keyword.starts_with("min") || keyword.starts_with("max") => json!(random.index(4)),
        _ => inner(random),
    }
}

/// Changes one subschema: it gains or loses a keyword, gets another argument, or becomes an alternative.
fn change(random: &mut Random, root: &mut Value) {
    let mut pointers = Vec::new();
    find_subschemas(root, String::new(), &mut pointers);
    let pointer = &pointers[random.index(pointers.len())];
    let schema = root.pointer_mut(pointer).unwrap();
    let keywords = schema
        .as_object()
        .unwrap()
        .keys()
        .filter(|one| !["$defs", "$schema"].contains(&one.as_str()));
    let keywords = Vec::from_iter(keywords.cloned());
    let keyword = keywords.get(random.index(keywords.len().max(1)));
    match (random.index(6), keyword) {
        (0, Some(keyword)) => _ = schema.as_object_mut().unwrap().remove(keyword),
        (1 | 2, Some(keyword)) => schema[keyword] = argument(random, keyword, 1),
        (3, Some(keyword)) if keyword != "const" => {
            match (&mut schema[keyword], argument(random, keyword, 1)) {
                (Value::Array(old), Value::Array(more)) => old.extend(more),
                (Value::Object(old), Value::Object(more)) => old.extend(more),
                (old, other) => *old = other,
            }
        }
        (4, _) if !pointer.is_empty() => {
            let keyword = pick(random, &["anyOf", "oneOf", "allOf"]);
            *schema = json!({keyword: [schema.take(), subschema(random, 1)]});
        }
        _ => {
            let own = KEYWORDS
                .iter()
                .position(|group| keyword.is_some_and(|keyword| group.contains(keyword)));
            set_keyword(random, schema, own.unwrap_or(0), 1);
        }
    }
}

fn find_subschemas(schema: &Value, pointer: String, pointers: &mut Vec<String>) {
    let Some(keywords) = schema.as_object() else {
        return;
    };
    for (keyword, argument) in keywords {
        let steps = match (keyword.as_str(), argument) {
            ("enum" | "const" | "dependentRequired", _) => Vec::new(),
            (
                "properties" | "patternProperties" | "dependentSchemas" | "$defs",
                Value::Object(all),
            ) => all.keys().map(|name| format!("/{name}")).collect(),
            (_, Value::Array(all)) => (0..all.len()).map(|index| format!("/{index}")).collect(),
            _ => vec![String::new()],
        };
        for step in steps {
            find_subschemas(
                argument.pointer(&step).unwrap(),
                format!("{pointer}/{keyword}{step}"),
                pointers,
            );
        }
    }
    pointers.push(pointer);
}

/// A value that often fits the schema.
pub fn value_like(random: &mut Random, schema: &Value, depth: usize) -> Value {
    let alternatives = ["anyOf", "oneOf", "allOf"]
        .iter()
        .find_map(|keyword| schema[keyword].as_array());
    match (alternatives, schema["enum"].as_array(), schema.get("const")) {
        _ if depth == 0 || random.index(8) == 0 => value(random, depth.min(2)),
        (_, _, Some(only)) => only.clone(),
        (_, Some(all), _) => all[random.index(all.len())].clone(),
        (Some(all), ..) if random.index(2) == 0 => {
            let index = random.index(all.len());
            value_like(random, &all[index], depth)
        }
        _ if schema["type"] == "object" || schema.get("properties").is_some() => {
            let names = Vec::from_iter(NAMES.into_iter().filter(|_| random.index(2) == 0));
            let member = |name: &str| {
                (
                    name.to_owned(),
                    value_like(random, &schema["properties"][name], depth - 1),
                )
            };
            Value::Object(names.into_iter().map(member).collect())
        }
        _ if schema["type"] == "array" || schema.get("items").is_some() => {
            let part = |index: usize| schema["prefixItems"].get(index).unwrap_or(&schema["items"]);
            (0..random.index(4))
                .map(|index| value_like(random, part(index), depth - 1))
                .collect()
        }
        _ if schema["type"] == "number" || schema["type"] == "integer" => number(random),
        _ if schema["type"] == "string" => json!(pick(random, &["", "a", "b", "ab", "cab"])),
        _ => value(random, depth.min(2)),
    }
}

fn value(random: &mut Random, depth: usize) -> Value {
    match random.index(if depth == 0 { 5 } else { 9 }) {
        0 => Value::Null,
        1 => json!(random.index(2) == 0),
        2 => json!(pick(random, &["", "a", "b", "ab", "cab"])),
        3 | 4 => number(random),
        5 | 6 => (0..random.index(4))
            .map(|_| value(random, depth - 1))
            .collect(),
        _ => object(random, &NAMES, |random| value(random, depth - 1)),
    }
}

fn number(random: &mut Random) -> Value {
    let integer = random.index(6) as i32 - 2;
    match random.index(3) {
        0 => json!(f64::from(integer) * 0.5),
        _ => json!(integer),
    }
}

fn list(random: &mut Random, item: impl Fn(&mut Random) -> Value) -> Value {
    (0..=random.index(3)).map(|_| item(random)).collect()
}

fn object(random: &mut Random, names: &[&str], member: impl Fn(&mut Random) -> Value) -> Value {
    let members = (0..random.index(4)).map(|_| (pick(random, names).to_owned(), member(random)));
    Value::Object(Map::from_iter(members))
}

fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.index(all.len())]
}
