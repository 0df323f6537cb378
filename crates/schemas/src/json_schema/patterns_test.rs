//! Tests of what patterns mean, and of the work that they are charged.

use std::sync::Arc;

use serde_json::json;

use super::definition_test::strict;
use super::patterns::{SchemaPattern, SchemaPatterns};
use crate::SchemaDefinition as _;
use crate::encode_error::WorkBudget;

fn compiled(text: &str) -> Arc<SchemaPattern> {
    let mut patterns = SchemaPatterns::default();
    let pattern = patterns.get_or_add(text);
    patterns.compile();
    pattern
}

fn is_match(pattern: &SchemaPattern, text: &str) -> Result<bool, String> {
    let found = pattern.is_match(text, &mut WorkBudget::for_json(text));
    found.map_err(|error| error.to_string())
}

/// Each case is a pattern, a text that matches it, and one that does not.
fn assert_patterns(has_automaton: bool, cases: &[(&str, &str, &str)]) {
    for (text, matching, other) in cases {
        let pattern = compiled(text);
        let found = [matching, other].map(|text| is_match(&pattern, text));
        assert_eq!(found, [Ok(true), Ok(false)], "{text}");
        assert_eq!(pattern.has_automaton(), has_automaton, "{text}");
    }
}

#[test]
fn ordinary_patterns_have_automata_with_the_meaning_of_ecmascript() {
    let name = "Zoë 2 ".repeat(42);
    #[rustfmt::skip]
    assert_patterns(true, &[
        (r"^[\p{L}\p{N} ]{1,255}$", &name, &name.repeat(2)),
        (r"^[a-z\s-_]+$", "a -_", "A"),
        (r"^.$", "😀", "\u{2028}"),
        (r"^.$", "\u{85}", "\r"),
        (r"^\s$", "\u{feff}", "\u{85}"),
        (r"^\d-\d$", "1-2", "1-\u{663}"),
        (r"^\w{1,255}$", "a_1", "ö"),
        (r"^[+-\d]+$", "+-1", "A"),
        (r#"^[^<>()[\]\\.,;:\s@"]+@[a-z]+$"#, "a@b", "a[@b"),
        (r"^[a&&b~~]+$", "a&b~", "c"),
        (r"^[^]$|[]", "\n", "ab"),
        (r"a\b", "aö", "ab"),
        (r"^(größe|格式)$", "格式", "grüße"),
        (r"^(?!\.)(?!.*\.\.)[a-z.]+$", "a.b", "a..b"),
        (r"^(?=.*([)]|\())(a|b).$", "a)", "ab"),
        (r"^(?i:(s)k)a$", "\u{17f}\u{212a}a", "SKA"),
        (r"^(?i:\w[^k]ä)$", "\u{17f}aÄ", "s\u{212a}ä"),
        (r"(?i:(a))\b", "A\u{17f}", "As"),
        // This is the syntax of other languages.
        (r"^[\pL ]{1,255}$", "Zoë", "Z0"),
        (r"^[[:alpha:]]+$", "abc", "a]"),
        (r"\Aa\z", "a", "Aaz"),
        (r"(?-u:\B)", "aéaa", "aéa"),
        (r"(?i)^[a-c]\p{Greek}\u{41}$", "Bαa", "dαa"),
        (r"(?s)^.$", "\n", "ab"),
        (r"^(?<year>\d{4})-(?P<month>\d{1,2})(x)?$", "2027-1", "27-1"),
    ]);
}

#[test]
fn an_automaton_does_not_copy_a_text() {
    let (pattern, text) = (compiled(r"^[\p{L} ]+$"), "Zoë 東京 ".repeat(1000));
    assert!(pattern.has_automaton());
    let allocation_count = chronik_fuzz::allocations();
    assert_eq!(is_match(&pattern, &text), Ok(true));
    assert_eq!(chronik_fuzz::allocations(), allocation_count);
}

#[test]
fn other_patterns_backtrack() {
    #[rustfmt::skip]
    assert_patterns(false, &[
        (r"^[\p{L}\s-_\#]{1,300}(?<!a)$", "é -_#", "p{L}"),
        (r"^P(?!$)(\d+D)?(T(?=\d)\d+H)?$", "P1DT2H", "P1DT"),
        (r"^(?!a)b|c", "ac", "ab"),
        (r"^(?<x>.)\k<x>\1$", "aaa", "aab"),
        (r"^\a\cC[\b]$", "a\u{3}\u{8}", "\u{7}\u{3}\u{8}"),
        (r"^{.*}$", "{a}", "a"),
        (r"^[+--]$", ",", "."),
        (r"(?i)(?<!a)b", "CB", "AB"),
        (r"(?i:(a)\b)", "A-", "A\u{17f}"),
    ]);
}

#[test]
fn endless_backtracking_fails() {
    let text = "a".repeat(60) + "!";
    assert_eq!(is_match(&compiled("^(a+)+$"), &text), Ok(false));
    let error = is_match(&compiled(r"^(a+)+\1$"), &text).unwrap_err();
    assert_eq!(error, "its schema asks for too much work");
    assert_eq!(is_match(&compiled(r"^(a+)\1$"), "aa"), Ok(true));
}

/// Seven lower-case letters.
fn word(number: u64) -> String {
    let letter = |place| b'a' + (number * 7_654_321 / 26_u64.pow(place) % 26) as u8;
    String::from_iter((0..7).map(letter).map(char::from))
}

fn word_list(count: u64) -> String {
    Vec::from_iter((1..=count).map(word)).join("|")
}

#[test]
fn word_lists_that_ignore_case_or_have_boundaries_pass_long_texts() {
    let comment = "Das ist eine schöne Bemerkung. ".repeat(300);
    let (folded, bounded) = (
        format!("(?i:{})", word_list(60)),
        format!(r"\b({})\b", word_list(1000)),
    );
    let upper = comment.clone() + &word(47).to_uppercase();
    let lower = comment.clone() + &word(777);
    assert_patterns(
        true,
        &[(&folded, &upper, &comment), (&bounded, &lower, &comment)],
    );
}

#[test]
fn a_warning_names_the_length_from_which_a_pattern_refuses_plain_texts() {
    let forbidding = |pattern: &str| strict(&json!({"not": {"pattern": pattern}}).to_string());
    assert_eq!(forbidding("(?<!a)b!").warnings(), [""; 0]);
    let schema = forbidding(&format!("(?<!-)({})", word_list(150)));
    let [warning] = schema.warnings().try_into().unwrap();
    let mut numbers = warning.split(' ').filter_map(|part| part.parse().ok());
    let length: usize = numbers.next().unwrap();
    let check = |length| schema.validate(json!("1".repeat(length)).to_string().as_bytes());
    assert_eq!(check(length * 2 / 3), Ok(()), "{warning}");
    let reason = check(length * 3 / 2).unwrap_err().reason;
    assert_eq!(reason, "its schema asks for too much work");
}

#[test]
fn wide_patterns_and_many_short_texts_cost_only_what_is_read() {
    let words = word_list(150);
    let comment = "Das ist eine schöne Bemerkung. ".repeat(3000);
    let letters =
        ["Lu", "Ll", "Lo"].map(|class| json!({"pattern": format!(r"^\p{{{class}}}{{1,300}}$")}));
    for (schema, good, bad) in [
        (
            json!({"not": {"pattern": words}}),
            json!(comment),
            json!(comment.clone() + &word(77)),
        ),
        (
            json!({"items": {"anyOf": letters}}),
            json!(vec!["字"; 1000]),
            json!(["1"]),
        ),
    ] {
        let schema = strict(&schema.to_string());
        let [good, bad] = [good, bad].map(|value| value.to_string().into_bytes());
        assert_eq!(schema.validate(&good), Ok(()));
        assert_eq!(
            schema.validate_strictly(&mut Default::default(), &good),
            Ok(())
        );
        assert!(!schema.validate(&bad).unwrap_err().reason.contains("work"));
    }
}

#[test]
fn a_schema_may_have_hundreds_of_patterns_with_letters_but_not_any_number() {
    let mut patterns = SchemaPatterns::default();
    let all = (1..1_000).map(|n| patterns.get_or_add(&format!(r"(?<!{n})\p{{L}}")));
    let all = Vec::from_iter(all);
    patterns.compile();
    let usable_count = all.iter().filter(|one| one.error().is_none()).count();
    assert!((400..all.len()).contains(&usable_count), "{usable_count}");
}

#[test]
fn a_pattern_that_is_slow_or_deep_to_compile_gets_no_automaton() {
    for text in [
        "(?si)".to_owned() + &r"\p{Any}".repeat(10),
        format!("({}){{0}}", r"\p{L}".repeat(3000)),
        "(".repeat(100) + &")".repeat(100),
    ] {
        assert!(compiled(&text).error().is_some());
    }
}
