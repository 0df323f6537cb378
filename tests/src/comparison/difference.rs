//! Finds the fields in which the responses of two clusters differ.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The responses of a cluster, by their steps.
pub struct Transcript(pub BTreeMap<String, ComparedResponse>);

#[derive(Debug, PartialEq)]
pub struct ComparedResponse {
    pub api: String,
    pub version: i64,
    case: String,
    /// An object. Its lists of structs are objects, too, whose keys are in square brackets. Or the text "closed".
    fields: Value,
}

/// One field that differs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    pub api: String,
    pub case: String,
    /// Such as `Topics[orders].Partitions[0].ErrorCode`, or `.` for the whole response.
    pub field: String,
    pub kafka: String,
    pub chronik: String,
}

/// Differences, each with the versions in which it occurs.
pub type Differences = BTreeMap<Difference, BTreeSet<i64>>;

impl Transcript {
    /// Reads the output of `franz-go-client answers`.
    pub fn parse(lines: &str) -> Self {
        let parse = |line: &str| {
            let mut entry: Value = serde_json::from_str(line).ok()?;
            let text = |name: &str| entry[name].as_str().map(str::to_owned);
            let step = text("step")?;
            let response = ComparedResponse {
                api: text("api")?,
                version: entry["version"].as_i64()?,
                case: text("case")?,
                fields: entry["answer"].take(),
            };
            Some((step, response))
        };
        let parsed = |line| parse(line).unwrap_or_else(|| panic!("not an answer: {line}"));
        Self(lines.lines().map(parsed).collect())
    }
}

pub fn differences(kafka: &Transcript, chronik: &Transcript) -> Differences {
    let mut found = Differences::new();
    // A scenario may take a step with only one of them, because of an earlier response.
    let steps: BTreeMap<&String, &ComparedResponse> = kafka.0.iter().chain(&chronik.0).collect();
    for (step, response) in steps {
        let [kafka, chronik] = [kafka, chronik].map(|side| Some(&side.0.get(step)?.fields));
        walk("", kafka, chronik, &mut |field, kafka, chronik| {
            let difference = Difference {
                api: response.api.clone(),
                case: response.case.clone(),
                field: field.strip_prefix('.').unwrap_or(".").to_owned(),
                kafka: shown(kafka),
                chronik: shown(chronik),
            };
            found
                .entry(difference)
                .or_default()
                .insert(response.version);
        });
    }
    found
}

fn walk(
    path: &str,
    kafka: Option<&Value>,
    chronik: Option<&Value>,
    differs: &mut impl FnMut(&str, Option<&Value>, Option<&Value>),
) {
    match (kafka, chronik) {
        (Some(Value::Object(kafka)), Some(Value::Object(chronik))) => {
            for key in kafka.keys().chain(chronik.keys()).collect::<BTreeSet<_>>() {
                let dot = if key.starts_with('[') { "" } else { "." };
                let path = format!("{path}{dot}{key}");
                walk(&path, kafka.get(key), chronik.get(key), differs);
            }
        }
        _ if kafka != chronik => differs(path, kafka, chronik),
        _ => {}
    }
}

/// A value as the list of known differences has it. Of an object, only error codes are shown.
fn shown(value: Option<&Value>) -> String {
    match value {
        None => "absent".to_owned(),
        Some(Value::String(text)) if !text.is_empty() => text.clone(),
        Some(Value::Object(fields)) if fields.is_empty() => "[]".to_owned(),
        Some(object @ Value::Object(_)) => {
            let mut codes = BTreeSet::new();
            collect_errors(object, &mut codes);
            match Vec::from_iter(codes).join(", ") {
                codes if codes.is_empty() => "present".to_owned(),
                codes => format!("present with {codes}"),
            }
        }
        Some(other) => other.to_string(),
    }
}

fn collect_errors<'a>(value: &'a Value, codes: &mut BTreeSet<&'a str>) {
    for (name, value) in value.as_object().into_iter().flatten() {
        match value.as_str() {
            Some(code) if name == "ErrorCode" && code != "NONE" => drop(codes.insert(code)),
            _ => collect_errors(value, codes),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Compares one response each, or none for null.
    fn check(kafka: Value, chronik: Value, expected: &[&str]) {
        let transcript = |response: Value| {
            match response {
            Value::Null => Transcript::parse(""),
            response => Transcript::parse(
                &json!({"step": "s", "api": "Fetch", "version": 4, "case": "c", "answer": response})
                    .to_string(),
            ),
        }
        };
        let found = differences(&transcript(kafka), &transcript(chronik));
        let line = |d: &Difference| format!("{} | {} | {}", d.field, d.kafka, d.chronik);
        assert_eq!(found.keys().map(line).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn every_kind_of_difference_is_found() {
        let topic = |fields: Value| json!({"Topics": {"[t]": fields}});
        let plain = topic(json!({"Offset": 1, "Name": "", "Replicas": [1]}));
        check(plain.clone(), plain.clone(), &[]);
        check(
            plain.clone(),
            topic(json!({"Offset": 2, "Name": null, "Replicas": []})),
            &[
                "Topics[t].Name | \"\" | null",
                "Topics[t].Offset | 1 | 2",
                "Topics[t].Replicas | [1] | []",
            ],
        );
        let (empty, null) = (json!({"Topics": {}}), json!({"Topics": null}));
        check(empty.clone(), null, &["Topics | [] | null"]);
        check(empty, plain.clone(), &["Topics[t] | absent | present"]);
        check(
            json!("closed"),
            topic(json!({"ErrorCode": "INVALID_REQUEST"})),
            &[". | closed | present with INVALID_REQUEST"],
        );
        check(plain.clone(), Value::Null, &[". | present | absent"]);
        check(Value::Null, plain, &[". | absent | present"]);
    }
}
