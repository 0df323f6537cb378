//! Strings and numbers that may fit the rules for a value, the best first.

use super::SampleConstraints;
use crate::json_schema::kinds::JsonKinds;
use crate::json_schema::rules::{JsonSchemaRule, NumericBound, Subschema};
use crate::node::JsonNode;
use crate::sample::{SampleBudget, TEXT, TIMESTAMP, UUID, json_number, json_string};

/// For patterns from which no text can be derived, such as those with a look-ahead.
const GUESSES: [&str; 4] = ["1", "1.5", "a", "Sample-text1!"];

pub fn string_candidates(
    constraints: &SampleConstraints,
    root: Subschema,
    budget: &mut SampleBudget,
) -> Option<Vec<JsonNode>> {
    let length_min = constraints.length_min(JsonKinds::STRING);
    budget.spend(length_min)?;
    let formats = constraints
        .subschemas
        .iter()
        .filter_map(|id| root.subschema_by_id(*id).format());
    let mut texts =
        Vec::from_iter(formats.map(|format| string_format_example(format.name).to_owned()));
    for rule in &constraints.rules {
        let JsonSchemaRule::Pattern(pattern) = rule else {
            continue;
        };
        if let Some(shortest) = pattern.example_text(0, budget) {
            let lacking = length_min.saturating_sub(shortest.chars().count());
            texts.extend(pattern.example_text(lacking + constraints.variant, budget));
            texts.push(shortest + &"x".repeat(lacking));
            budget.spend(lacking)?;
        }
    }
    let plain = numbered_text(TEXT, constraints.variant);
    let padding = "x".repeat(length_min.saturating_sub(plain.len()));
    texts.extend([plain + &padding, "x".repeat(length_min)]);
    texts.extend(GUESSES.map(str::to_owned));
    Some(texts.into_iter().map(json_string).collect())
}

/// Tries the multiples next to 1 and to each bound. The check decides with exact digits.
pub fn number_candidates(
    constraints: &SampleConstraints,
    budget: &mut SampleBudget,
) -> Option<Vec<JsonNode>> {
    let (mut step, mut decimal_places) = (1.0, 0);
    let (mut lower, mut upper) = (None, None);
    for rule in &constraints.rules {
        match rule {
            JsonSchemaRule::MultipleOf(divisor, text) => {
                budget.spend(text.len())?;
                (step, decimal_places) = (text.parse().unwrap_or(1.0), divisor.scale.clamp(0, 30));
            }
            JsonSchemaRule::Bound(bound) => {
                budget.spend(bound.text.len())?;
                let kept = if bound.is_upper {
                    &mut upper
                } else {
                    &mut lower
                };
                if kept.is_none_or(|other: &NumericBound| other.allows(&bound.limit)) {
                    *kept = Some(bound);
                }
            }
            _ => {}
        }
    }
    let [low, high] = [lower, upper].map(|bound| bound.and_then(|it| it.text.parse::<f64>().ok()));
    let variant = constraints.variant as f64;
    let starts = [
        Some((1.0, 1.0)),
        low.map(|low| ((low / step).floor(), 1.0)),
        high.map(|high| ((high / step).ceil(), -1.0)),
    ];
    let mut texts = Vec::new();
    for (start, direction) in starts.into_iter().flatten() {
        let multiples =
            (0..4).map(|index| (start + direction * (variant + f64::from(index))) * step);
        let multiples = multiples.filter(|multiple| multiple.is_finite());
        texts.extend(multiples.map(|it| format!("{:.*}", decimal_places as usize, it + 0.0)));
    }
    let middle = low.zip(high).map(|(low, high)| low.midpoint(high));
    texts.extend(middle.filter(|it| it.is_finite()).map(|it| it.to_string()));
    let bounds = [lower, upper].into_iter().flatten();
    texts.extend(bounds.map(|bound| bound.text.clone()));
    texts.extend(["0", "1.5"].map(str::to_owned));
    budget.spend(texts.iter().map(String::len).max()?)?;
    Some(texts.into_iter().map(json_number).collect())
}

/// `text`, `text2`, `text3` and so on.
pub fn numbered_text(text: &str, variant: usize) -> String {
    match variant {
        0 => text.to_owned(),
        _ => format!("{text}{}", variant + 1),
    }
}

fn string_format_example(name: &str) -> &'static str {
    match name {
        "date" => "2026-01-31",
        "date-time" => TIMESTAMP,
        "duration" => "PT1H",
        "email" | "idn-email" => "user@example.org",
        "hostname" | "idn-hostname" => "example.org",
        "ipv4" => "192.0.2.1",
        "ipv6" => "2001:db8::1",
        "iri" | "iri-reference" | "uri" | "uri-reference" | "uri-template" => {
            "https://example.org/"
        }
        "json-pointer" => "/text",
        "relative-json-pointer" => "0/text",
        "time" => "12:00:00Z",
        "uuid" => UUID,
        _ => TEXT,
    }
}
