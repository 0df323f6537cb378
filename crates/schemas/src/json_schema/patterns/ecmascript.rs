//! Matches patterns as ECMAScript does, with the engine of QuickJS. It backtracks, and can be interrupted. No script is
//! ever run: the engine has only `RegExp`.
//!
//! Invariant: a match pays for its work, and stops when its budget or the engine's memory is used up.

use rquickjs::function::{Constructor, This};
use rquickjs::{Ctx, Function, Object};

use super::engines::{ENGINES, RegExpEngine};
use crate::encode_error::WorkBudget;
use crate::heap_size::heap_size_of_fields;

/// What any pattern takes, and what a class such as `\p{L}` adds.
const PATTERN_BYTES: usize = 1 << 10;
const UNICODE_CLASS_BYTES: usize = 8 << 10;
/// The engine compiles by recursion.
const NESTING_MAX: usize = 48;
/// The engine asks whether to stop after this many jumps.
const JUMPS_PER_POLL: usize = 10_000;
/// What a match pays before its first poll.
const MATCH_STEPS: usize = 128;
/// How many characters a step of work compares.
const CHARS_PER_STEP: usize = 16;

pub struct EcmascriptPattern {
    source: String,
    flags: &'static str,
    /// About the most characters that the engine compares between two jumps.
    run_length: usize,
    has_back_reference: bool,
}

heap_size_of_fields!(EcmascriptPattern { source; flags, run_length, has_back_reference });

/// An estimate of the compiled pattern, and with that of the time to compile it.
pub fn estimate_compiled_bytes(text: &str) -> usize {
    let class_count = text.matches(r"\p").count() + text.matches(r"\P").count();
    PATTERN_BYTES + 16 * text.len() + UNICODE_CLASS_BYTES * class_count
}

impl EcmascriptPattern {
    /// JSON Schema asks for the flag `u`. Many patterns are valid only without it, and are then read as Java or a
    /// browser would. `None` if neither helps.
    pub fn compile(text: &str) -> Option<EcmascriptPattern> {
        if nesting_depth(text) > NESTING_MAX {
            return None;
        }
        let mut readings = vec![(text.to_owned(), "u"), (with_strict_escapes(text), "u")];
        if let Some(rest) = text.strip_prefix("(?i)").or(text.strip_prefix("^(?i)")) {
            let anchor = if text.starts_with('^') { "^" } else { "" };
            readings.push((anchor.to_owned() + &with_strict_escapes(rest), "iu"));
        }
        // Without the flag `u`, this syntax of other languages would be read as plain characters.
        if ![r"\p", r"\P", r"\A", r"\z", r"\Z", r"\x{", ":]"]
            .iter()
            .any(|foreign| text.contains(foreign))
        {
            readings.push((text.to_owned(), ""));
        }
        let run_length = longest_branchless_bytes(text);
        let is_reference = |next: char| matches!(next, '1'..='9' | 'k');
        let has_back_reference = (text.split('\\').skip(1)).any(|it| it.starts_with(is_reference));
        let mut readings = readings
            .into_iter()
            .map(|(source, flags)| EcmascriptPattern {
                source,
                flags,
                run_length,
                has_back_reference,
            });
        readings.find(|pattern| {
            let compiled = ENGINES.run(|engine, js| pattern.get_or_compile(engine, js).map(drop));
            compiled.is_some()
        })
    }

    /// `None` if the match takes more than the budget, or too much memory.
    pub fn is_match(&self, text: &str, budget: &mut WorkBudget) -> Option<bool> {
        let run_length = match self.has_back_reference {
            true => self.run_length + text.len() / 8,
            false => self.run_length.min(text.len()),
        };
        let cost = |jumps: usize| jumps * (8 + run_length) / CHARS_PER_STEP;
        let first_steps = MATCH_STEPS + text.len() / 4 + cost(text.len().min(JUMPS_PER_POLL) / 8);
        // The first poll is free, because the engine also polls now and then for all earlier calls.
        let paid_polls = budget.remaining_steps().checked_sub(first_steps)? / cost(JUMPS_PER_POLL);
        let mut unused_polls = paid_polls;
        let found = ENGINES.run(|engine, js| {
            let regexp = self.get_or_compile(engine, js)?;
            let test: Function = regexp.get("test")?;
            // One more poll is the one that stops the match.
            engine.replace_polls_left(paid_polls + 1);
            let found = test.call((This(regexp), text));
            unused_polls = engine.replace_polls_left(usize::MAX).min(paid_polls);
            found
        });
        let steps = first_steps + (paid_polls - unused_polls) * cost(JUMPS_PER_POLL);
        budget.spend(steps, 0).ok()?;
        found
    }

    fn get_or_compile<'js>(
        &self,
        engine: &RegExpEngine,
        js: &Ctx<'js>,
    ) -> rquickjs::Result<Object<'js>> {
        let (globals, key) = (js.globals(), [self.flags, &self.source].join("/"));
        if let Some(compiled) = globals.get(&key)? {
            return Ok(compiled);
        }
        let constructor: Constructor = globals.get("RegExp")?;
        let compiled: Object = constructor.construct((&*self.source, self.flags))?;
        globals.set(key, compiled.clone())?;
        engine.add_compiled_bytes(estimate_compiled_bytes(&self.source));
        Ok(compiled)
    }
}

/// The characters that are neither escaped nor in a class, with their positions.
fn unescaped_chars(text: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut is_escaped, mut is_in_class) = (false, false);
    text.char_indices().filter(move |(_, next)| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        match next {
            '\\' => is_escaped = true,
            '[' | ']' => is_in_class = *next == '[',
            _ => return !is_in_class,
        }
        false
    })
}

/// The greatest depth of groups.
fn nesting_depth(text: &str) -> usize {
    let depths = unescaped_chars(text).scan(0_usize, |depth, (_, next)| {
        *depth = (*depth + usize::from(next == '(')).saturating_sub(usize::from(next == ')'));
        Some(*depth)
    });
    depths.max().unwrap_or(0)
}

/// The most bytes between two operators that make the engine jump.
fn longest_branchless_bytes(text: &str) -> usize {
    let jumps = unescaped_chars(text).filter(|(_, next)| "|*+?".contains(*next));
    let ends = jumps.map(|(position, _)| position).chain([text.len()]);
    let lengths = ends.scan(0, |start, end| Some(end - std::mem::replace(start, end)));
    lengths.max().unwrap_or(0)
}

/// Rewrites what the flag `u` forbids although its meaning is clear: an escaped sign such as `\_`, a hyphen next to
/// a class, as in `[\s-_]`, and a class without braces, such as `\pL`.
fn with_strict_escapes(text: &str) -> String {
    let is_class = |text: &str| {
        let letter = text.strip_prefix('\\').and_then(|rest| rest.chars().next());
        letter.is_some_and(|letter| "dDsSwWpP".contains(letter))
    };
    let (mut out, mut rest, mut follows_class) = (String::new(), text, false);
    while let Some(first) = rest.chars().next() {
        let escaped = rest.strip_prefix('\\').and_then(|rest| rest.chars().next());
        let size = match escaped {
            Some('p' | 'P') if rest[2..].starts_with(|next: char| next.is_ascii_uppercase()) => 3,
            Some('p' | 'P') => rest.find('}').map_or(2, |end| end + 1),
            Some(escaped) => 1 + escaped.len_utf8(),
            None => first.len_utf8(),
        };
        let piece;
        (piece, rest) = rest.split_at(size);
        match escaped {
            Some(sign) if !sign.is_ascii_alphanumeric() => out.extend(sign.escape_unicode()),
            Some('p' | 'P') if size == 3 && piece.is_ascii() => {
                out.extend([&piece[..2], "{", &piece[2..], "}"])
            }
            None if first == '-' && (follows_class || is_class(rest)) => out.push_str(r"\x2d"),
            _ => out.push_str(piece),
        }
        follows_class = is_class(piece);
    }
    out
}
