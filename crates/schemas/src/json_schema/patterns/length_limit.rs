//! Finds the patterns whose backtracking takes too much work even on a plain text, for a warning at the registration.
//!
//! Invariant: measuring the patterns of a schema has a limit of work in sum.

use std::cmp::Reverse;

use super::ecmascript::EcmascriptPattern;
use super::{PatternMatcher, SchemaPattern};
use crate::encode_error::{WorkBudget, truncate_for_error};

/// Has the shape of a sentence, but no word of a list, because a match would end the search early.
const SENTENCE: &str = "Xqzv jqxk zqvjx qxj, vzqk xjqzvw qz kxqjzvq. ";
const TEXT_BYTES_MAX: usize = 64 << 10;
const TOTAL_STEPS_MAX: usize = 16_000_000;

/// A warning for each of these compiled patterns that refuses plain texts from some length on.
pub fn length_limit_warnings(mut patterns: Vec<&SchemaPattern>) -> Vec<String> {
    // The longest patterns are the likeliest to be slow, so the limit must not leave them out.
    patterns.sort_by_key(|&pattern| (Reverse(pattern.text.len()), &pattern.text));
    patterns.dedup_by(|next, last| next.text == last.text);
    let (mut warnings, mut spent_steps) = (Vec::new(), 0);
    for pattern in patterns {
        if let PatternMatcher::Backtracking(matcher) = pattern.matcher()
            && spent_steps < TOTAL_STEPS_MAX
            && let Some(length) = shortest_refused_bytes(matcher, &mut spent_steps)
        {
            warnings.push(format!(
                "the pattern {:?} can refuse texts of about {length} bytes or more as too much work; use several \
                 shorter patterns without look-around or back-references",
                truncate_for_error(&pattern.text)
            ));
        }
    }
    warnings
}

/// `None` if a text of `TEXT_BYTES_MAX` passes. The result is exact to an eighth.
fn shortest_refused_bytes(pattern: &EcmascriptPattern, spent_steps: &mut usize) -> Option<usize> {
    let longest = SENTENCE.repeat(TEXT_BYTES_MAX.div_ceil(SENTENCE.len()));
    let mut is_refused = |length: usize| {
        let text = &longest[..length];
        let mut budget = WorkBudget::for_json(text);
        let granted_steps = budget.remaining_steps();
        let is_refused = pattern.is_match(text, &mut budget).is_none();
        *spent_steps += granted_steps - budget.remaining_steps();
        is_refused
    };
    let (mut passed, mut refused) = (0, TEXT_BYTES_MAX);
    is_refused(refused).then_some(())?;
    while refused - passed > 1 + passed / 8 {
        let middle = passed.midpoint(refused);
        match is_refused(middle) {
            true => refused = middle,
            false => passed = middle,
        }
    }
    Some(refused)
}
