//! Compares the rules that hold no subschemas: bounds, divisors, sizes and patterns.

use super::case::ValueCase;
use super::{Incompatibilities, single_incompatibility, stricter_reader_incompatibility};
use crate::decimal::BigDecimal;
use crate::encode_error::truncate_for_error;
use crate::json_schema::kinds::JsonKinds;
use crate::json_schema::patterns::SchemaPattern;
use crate::json_schema::rules::{JsonSchemaRule, NumericBound, SizeLimit};
use crate::node::JsonNode;

pub fn compare_bound(case: &ValueCase, required: &NumericBound) -> Incompatibilities {
    let implies = |own: &NumericBound| {
        if case.kind == JsonKinds::INTEGER
            && let Some(last) = nearest_allowed_integer(own)
        {
            return required.allows(&last);
        }
        required.allows(&own.limit)
            || own.is_exclusive && own.limit.compare(&required.limit).is_eq()
    };
    match numeric_bounds(case, required.is_upper).any(implies) {
        true => Vec::new(),
        false => stricter_reader_incompatibility(&format!("requires a number of {required}")),
    }
}

pub fn compare_multiple_of(
    case: &ValueCase,
    divisor: &BigDecimal,
    text: &str,
) -> Incompatibilities {
    let divides = |(_, rule): &(_, &JsonSchemaRule)| matches!(rule, JsonSchemaRule::MultipleOf(own, _) if own.is_multiple_of(divisor));
    let divides_integers = integer_to_decimal(1).is_some_and(|one| one.is_multiple_of(divisor));
    match case.rules.iter().any(divides) || case.kind == JsonKinds::INTEGER && divides_integers {
        true => Vec::new(),
        false => stricter_reader_incompatibility(&format!("requires a multiple of {text}")),
    }
}

pub fn compare_size_limit(case: &ValueCase, required: &SizeLimit) -> Incompatibilities {
    match required.allows(if required.is_upper {
        size_max(case)
    } else {
        size_min(case)
    }) {
        true => Vec::new(),
        false => single_incompatibility(format!(
            "{{reader}} limits `{}` to {}, but {{writer}} allows {}; loosen or remove that rule",
            required.keyword,
            required.limit,
            if required.is_upper { "more" } else { "fewer" }
        )),
    }
}

/// For a pattern that the writer does not have.
pub fn pattern_incompatibility(pattern: &SchemaPattern) -> Incompatibilities {
    single_incompatibility(format!(
        "{{reader}} requires the pattern {:?}, but {{writer}} does not; patterns are compared as text, so remove it, \
         or allow both with `anyOf`",
        truncate_for_error(&pattern.text)
    ))
}

/// For a writer that does not have the rule.
pub fn compare_unique_items(case: &ValueCase) -> Incompatibilities {
    match size_max(case) {
        0 | 1 => Vec::new(),
        _ => stricter_reader_incompatibility("requires unique items"),
    }
}

/// Whether the limits of the case leave no value.
pub fn has_contradictory_limits(case: &ValueCase) -> bool {
    let cross = |lower: &NumericBound| {
        numeric_bounds(case, true)
            .any(|upper| !upper.allows(&lower.limit) || !lower.allows(&upper.limit))
    };
    size_min(case) > size_max(case) || numeric_bounds(case, false).any(cross)
}

/// The most characters, items or properties that a value of the case has.
pub fn size_max(case: &ValueCase) -> usize {
    let limits = case
        .rules
        .iter()
        .filter_map(|(subschema, rule)| match rule {
            JsonSchemaRule::Size(count) if count.is_upper => Some(count.limit),
            JsonSchemaRule::Items(first, rest)
                if subschema.subschema_by_id(*rest).kinds() == JsonKinds::NONE =>
            {
                Some(first.len())
            }
            JsonSchemaRule::Properties(members)
                if members.patterns.is_empty()
                    && subschema.subschema_by_id(members.additional).kinds() == JsonKinds::NONE =>
            {
                Some(members.named.len())
            }
            _ => None,
        });
    limits.min().unwrap_or(usize::MAX)
}

fn size_min(case: &ValueCase) -> usize {
    let limits = case.rules.iter().filter_map(|(_, rule)| match rule {
        JsonSchemaRule::Size(count) if !count.is_upper => Some(count.limit),
        JsonSchemaRule::Required(names) => Some(names.len()),
        _ => None,
    });
    limits.max().unwrap_or(0)
}

fn numeric_bounds<'a>(
    case: &ValueCase<'a>,
    is_upper: bool,
) -> impl Iterator<Item = &'a NumericBound> {
    case.rules.iter().filter_map(move |(_, rule)| match rule {
        JsonSchemaRule::Bound(bound) if bound.is_upper == is_upper => Some(bound),
        _ => None,
    })
}

/// The integer next to an exclusive limit that is an integer itself.
fn nearest_allowed_integer(bound: &NumericBound) -> Option<BigDecimal> {
    let limit = i128::from(
        bound
            .text
            .parse::<i64>()
            .ok()
            .filter(|_| bound.is_exclusive)?,
    );
    integer_to_decimal(if bound.is_upper { limit - 1 } else { limit + 1 })
}

fn integer_to_decimal(integer: i128) -> Option<BigDecimal> {
    BigDecimal::from_json(&JsonNode::Number(integer.to_string())).ok()
}
