//! The regular expressions of one JSON Schema. They are compiled when the schema first has to check something.
//!
//! Invariant: a pattern means what it means in ECMAScript, and has one matcher. That is an `automaton` if a small one
//! has exactly this meaning, and else the backtracking engine of `ecmascript`.

mod alphabet;
mod automaton;
mod ecmascript;
mod engines;
mod example;
mod length_limit;
mod translation;

use std::collections::BTreeMap;
use std::sync::{Arc, Once, OnceLock};

use self::automaton::{AutomatonCompiler, PatternAutomaton};
use self::ecmascript::EcmascriptPattern;
use self::engines::COMPILED_BYTES_MAX;
pub use self::engines::PATTERN_ENGINE_BYTES_MAX;
pub use self::length_limit::length_limit_warnings;
use self::translation::translate_pattern;
use crate::encode_error::{EncodeError, EncodeResult, WorkBudget, truncate_for_error};
use crate::heap_size::{HeapSize, heap_size_of_fields};
use crate::unusable_schema_error;

const TEXT_BYTES_MAX: usize = 16 << 10;

/// Has each pattern of a schema once.
pub struct SchemaPatterns {
    by_text: BTreeMap<String, Arc<SchemaPattern>>,
    compilation: Once,
}

/// Shared by the rules that have the same text.
pub struct SchemaPattern {
    pub text: String,
    /// `SchemaPatterns::compile` sets it.
    matcher: OnceLock<PatternMatcher>,
}

enum PatternMatcher {
    Automaton(PatternAutomaton),
    Backtracking(EcmascriptPattern),
    /// Why the pattern cannot be compiled.
    Unusable(String),
}

/// Keeps the limits that the patterns of a schema have in sum.
#[derive(Default)]
struct PatternCompiler {
    automata: AutomatonCompiler,
    ecmascript_bytes: usize,
}

/// For the format `regex`. Its text comes from a record, so the work must follow its size.
pub fn is_valid_pattern(text: &str) -> bool {
    let without_classes = text.replace(r"\p{", "p{").replace(r"\P{", "p{");
    text.len() > TEXT_BYTES_MAX || EcmascriptPattern::compile(&without_classes).is_some()
}

impl Default for SchemaPatterns {
    fn default() -> Self {
        Self {
            by_text: BTreeMap::new(),
            compilation: Once::new(),
        }
    }
}

impl SchemaPatterns {
    pub fn get_or_add(&mut self, text: &str) -> Arc<SchemaPattern> {
        let new = || {
            Arc::new(SchemaPattern {
                text: text.to_owned(),
                matcher: OnceLock::new(),
            })
        };
        self.by_text
            .entry(text.to_owned())
            .or_insert_with(new)
            .clone()
    }

    /// Compiles all patterns, once. Their order is fixed, so the same ones exceed the limits on every gateway.
    pub fn compile(&self) {
        self.compilation.call_once(|| {
            let mut compiler = PatternCompiler::default();
            for (text, pattern) in &self.by_text {
                pattern.matcher.get_or_init(|| compiler.compile(text));
            }
        });
    }
}

impl SchemaPattern {
    pub fn is_match(&self, text: &str, budget: &mut WorkBudget) -> EncodeResult<bool> {
        match self.matcher() {
            PatternMatcher::Automaton(automaton) => automaton.is_match(text, budget),
            PatternMatcher::Backtracking(pattern) => {
                (pattern.is_match(text, budget)).ok_or_else(EncodeError::too_much_work)
            }
            PatternMatcher::Unusable(why) => Err(unusable_schema_error(why).into()),
        }
    }

    /// Why it cannot be compiled.
    pub fn error(&self) -> Option<&String> {
        match self.matcher() {
            PatternMatcher::Unusable(why) => Some(why),
            _ => None,
        }
    }

    #[cfg(test)]
    pub fn has_automaton(&self) -> bool {
        matches!(self.matcher(), PatternMatcher::Automaton(_))
    }

    fn matcher(&self) -> &PatternMatcher {
        (self.matcher.get()).expect("a schema compiles its patterns before it checks anything")
    }
}

impl PatternCompiler {
    /// An automaton also reads common syntax of other languages, which ECMAScript refuses.
    fn compile(&mut self, text: &str) -> PatternMatcher {
        let matcher = if text.len() > TEXT_BYTES_MAX {
            None
        } else if translate_pattern(text).may_differ {
            self.backtracking(text).or_else(|| self.automaton(text))
        } else {
            self.automaton(text).or_else(|| self.backtracking(text))
        };
        matcher.unwrap_or_else(|| {
            let cause = if text.len() > TEXT_BYTES_MAX {
                "is too long"
            } else if self.ecmascript_bytes > COMPILED_BYTES_MAX {
                "and the schema's others need too much memory"
            } else {
                "is not valid in ECMAScript, or is nested too deeply"
            };
            PatternMatcher::Unusable(format!(
                "the pattern {:?} {cause}",
                truncate_for_error(text)
            ))
        })
    }

    fn automaton(&mut self, text: &str) -> Option<PatternMatcher> {
        self.automata.compile(text).map(PatternMatcher::Automaton)
    }

    fn backtracking(&mut self, text: &str) -> Option<PatternMatcher> {
        self.ecmascript_bytes += ecmascript::estimate_compiled_bytes(text);
        let has_room = self.ecmascript_bytes <= COMPILED_BYTES_MAX;
        let pattern = has_room.then(|| EcmascriptPattern::compile(text))??;
        Some(PatternMatcher::Backtracking(pattern))
    }
}

heap_size_of_fields!(SchemaPatterns { by_text; compilation });

/// Only `SchemaPatterns` counts this, because the rules share its patterns.
impl HeapSize for Arc<SchemaPattern> {
    fn heap_bytes(&self) -> usize {
        let matcher_bytes = match self.matcher.get() {
            Some(PatternMatcher::Automaton(automaton)) => automaton.heap_bytes(),
            Some(PatternMatcher::Backtracking(pattern)) => pattern.heap_bytes(),
            Some(PatternMatcher::Unusable(why)) => why.heap_bytes(),
            None => 0,
        };
        size_of::<(SchemaPattern, [usize; 2])>() + self.text.heap_bytes() + matcher_bytes
    }
}

#[cfg(test)]
mod tests {
    use chronik_fuzz::Random;

    use super::*;

    /// The pieces of random patterns, with the syntax that the engines read differently.
    const PIECES: &str = r"a b A 1 _ é 😀 . . ^ $ | * + ? {2} {1,2} { } [ [ [^ ] ] - - && ~ ( (?: ) ) \d \D \w \W
        \s \S \b \B \a \- \. \< \r \v \x41 \u00e9 \p{L} \P{Lu} [a-é] [^é] [\s\d] ^(?!a) ^(?=.b)";
    const CHARS: &str = "abA1_-.&~<{]é É\u{7}\u{8}\r\n\u{b}\u{85}\u{a0}\u{663}\u{2028}\u{feff}😀";

    #[test]
    fn an_automaton_means_what_its_pattern_means_in_ecmascript() {
        let pieces = Vec::from_iter(PIECES.split_whitespace());
        let (chars, mut compared_count) = (Vec::from_iter(CHARS.chars()), 0);
        for seed in 0..2000 {
            let mut random = Random(seed);
            let text =
                String::from_iter((0..=seed % 6).map(|_| pieces[random.index(pieces.len())]));
            let (PatternMatcher::Automaton(automaton), Some(specified)) = (
                PatternCompiler::default().compile(&text),
                EcmascriptPattern::compile(&text),
            ) else {
                continue;
            };
            compared_count += 1;
            for count in 0..60 {
                let value =
                    String::from_iter((0..count % 4).map(|_| chars[random.index(chars.len())]));
                let mut budget = WorkBudget::for_json("");
                assert_eq!(
                    automaton.is_match(&value, &mut budget).ok(),
                    specified.is_match(&value, &mut budget),
                    "{text} on {value:?}"
                );
            }
        }
        assert!(compared_count > 500, "{compared_count}");
    }
}
