//! Matches a pattern with deterministic automata, which read each byte of a text once, however wide the pattern is.
//!
//! Invariant: the memory of a schema's automata and the time to build them are bounded in sum, because a short pattern
//! can need any number of states. A match changes nothing, and takes no memory.

use regex_automata::Input;
use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_syntax::hir::{Dot, Hir, Look, Repetition};

use super::alphabet::PatternAlphabet;
use super::translation::translate_pattern;
use crate::encode_error::{EncodeResult, WorkBudget};
use crate::heap_size::{HeapSize, heap_size_of_fields};

/// An automaton is built with each of these limits until it fits. Every attempt counts. The last one has room for
/// about 1,000 words of seven letters and digits in both cases, or twice as many with fewer different characters.
const SIZES_BYTES: [usize; 3] = [16 << 10, 256 << 10, 4 << 20];
const TOTAL_BYTES_MAX: usize = 32 << 20;
/// Building visits each state once for each class of bytes. With more classes than this, the limit shrinks.
const USUAL_CLASS_COUNT: usize = 16;
const BYTES_PER_STEP: usize = 8;

/// Compiles the patterns of one schema.
#[derive(Default)]
pub struct AutomatonCompiler {
    spent_bytes: usize,
}

/// A text matches if it meets all conditions.
pub struct PatternAutomaton {
    conditions: Vec<MatchCondition>,
}

struct MatchCondition {
    alphabet: PatternAlphabet,
    dfa: dense::DFA<Vec<u32>>,
    must_match: bool,
}

impl PatternAutomaton {
    pub fn is_match(&self, text: &str, budget: &mut WorkBudget) -> EncodeResult<bool> {
        for condition in &self.conditions {
            budget.spend(1 + text.len() / BYTES_PER_STEP, 0)?;
            if condition.is_found_in(text) != condition.must_match {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl MatchCondition {
    fn is_found_in(&self, text: &str) -> bool {
        const CANNOT_FAIL: &str = "the automaton is unanchored, and quits at no byte";
        let (dfa, input) = (&self.dfa, Input::new(text).earliest(true));
        // ASCII stands for itself, and the library's search is faster than the loop below.
        if text.is_ascii() {
            return dfa.try_search_fwd(&input).expect(CANNOT_FAIL).is_some();
        }
        let mut state = dfa.start_state_forward(&input).expect(CANNOT_FAIL);
        for symbol in self.alphabet.encode_text(text) {
            for byte in symbol.encode_utf8(&mut [0; 4]).bytes() {
                state = dfa.next_state(state, byte);
                if dfa.is_match_state(state) || dfa.is_dead_state(state) {
                    return dfa.is_match_state(state);
                }
            }
        }
        dfa.is_match_state(dfa.next_eoi_state(state))
    }
}

impl AutomatonCompiler {
    /// `None` if the pattern needs backtracking, or too many states.
    pub fn compile(&mut self, text: &str) -> Option<PatternAutomaton> {
        let all = split_look_aheads(text).unwrap_or_else(|| vec![(text.to_owned(), true)]);
        let mut conditions = Vec::with_capacity(all.len());
        for (text, must_match) in all {
            let translation = translate_pattern(&text);
            self.spend(translation.extra_bytes)?;
            let pattern = starting_at_characters(translation.parse()?);
            let alphabet = PatternAlphabet::new(&pattern)?;
            conditions.push(MatchCondition {
                dfa: self.build_dfa(&alphabet.encode_pattern(&pattern))?,
                alphabet,
                must_match,
            });
        }
        Some(PatternAutomaton { conditions })
    }

    fn build_dfa(&mut self, pattern: &Hir) -> Option<dense::DFA<Vec<u32>>> {
        for size in SIZES_BYTES {
            self.spend(size)?;
            let config = thompson::Config::new()
                .which_captures(WhichCaptures::None)
                .nfa_size_limit(Some(size));
            let nfa = thompson::Compiler::new()
                .configure(config)
                .build_from_hir(pattern);
            let Ok(nfa) = nfa else {
                continue;
            };
            let class_count = nfa.byte_classes().alphabet_len().max(USUAL_CLASS_COUNT);
            let config = dense::Config::new()
                .start_kind(StartKind::Unanchored)
                .dfa_size_limit(Some(size))
                .determinize_size_limit(Some(size * USUAL_CLASS_COUNT / class_count));
            match dense::Builder::new().configure(config).build_from_nfa(&nfa) {
                Err(error) if error.is_size_limit_exceeded() => {}
                // The copy has no spare capacity, which `memory_usage` would not count.
                built => return built.ok().map(|dfa| dfa.to_owned()),
            }
        }
        None
    }

    fn spend(&mut self, bytes: usize) -> Option<()> {
        (self.spent_bytes + bytes <= TOTAL_BYTES_MAX).then(|| self.spent_bytes += bytes)
    }
}

heap_size_of_fields!(PatternAutomaton { conditions; });

impl HeapSize for MatchCondition {
    fn heap_bytes(&self) -> usize {
        self.alphabet.heap_bytes() + self.dfa.memory_usage()
    }
}

/// An automaton tries a pattern at each byte, and Rust's `(?-u:\B)` also holds between the bytes of one character.
fn starting_at_characters(pattern: Hir) -> Hir {
    if !pattern
        .properties()
        .look_set()
        .contains(Look::WordAsciiNegate)
    {
        return pattern;
    }
    let skipped = Hir::repetition(Repetition {
        min: 0,
        max: None,
        greedy: false,
        sub: Box::new(Hir::dot(Dot::AnyChar)),
    });
    Hir::concat(vec![Hir::look(Look::Start), skipped, pattern])
}

/// An automaton has no look-ahead. But one that follows the leading `^` is a condition of its own, and that is where
/// pydantic's decimals and zod's email addresses have theirs.
fn split_look_aheads(pattern: &str) -> Option<Vec<(String, bool)>> {
    let (mut rest, mut conditions) = (pattern.strip_prefix('^')?, Vec::new());
    while let Some(opening @ ("(?=" | "(?!")) = rest.get(..3) {
        let (inner, after) = split_at_top_level(&rest[3..], ')')?;
        conditions.push((format!("^(?:{inner})"), opening == "(?="));
        rest = after;
    }
    if rest.starts_with(['*', '+', '?', '{']) || split_at_top_level(rest, '|').is_some() {
        return None;
    }
    conditions.push((format!("^{rest}"), true));
    Some(conditions)
}

/// Splits at the first `separator` that is not escaped, in a class or in a group.
fn split_at_top_level(pattern: &str, separator: char) -> Option<(&str, &str)> {
    let (mut chars, mut depth, mut is_in_class) = (pattern.char_indices(), 0, false);
    while let Some((index, next)) = chars.next() {
        match next {
            '\\' => _ = chars.next(),
            '[' | ']' => is_in_class = next == '[',
            _ if is_in_class => {}
            _ if next == separator && depth == 0 => {
                return Some((&pattern[..index], &pattern[index + 1..]));
            }
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}
