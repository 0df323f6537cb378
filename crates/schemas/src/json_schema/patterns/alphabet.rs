//! Maps all characters that are equivalent for a pattern to one symbol. A class such as `\p{L}` has hundreds of
//! ranges, which an automaton would need again for each counted repeat.
//!
//! Invariant: ASCII stands for itself, so most texts need no replacing, and anchors keep their meaning.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use crate::heap_size::heap_size_of_fields;

const FIRST_SYMBOL: u32 = 0x80;
/// The most pairs of a class and an interval in it.
const MEMBERSHIPS_MAX: usize = 1 << 18;

/// The ranges of code points in a class.
type CodePointSet = Vec<(u32, u32)>;

/// Made for one pattern.
pub struct PatternAlphabet {
    /// Where each interval of code points begins, in ascending order from `FIRST_SYMBOL` on.
    starts: Vec<u32>,
    /// The symbol of each interval.
    symbols: Vec<char>,
}

impl PatternAlphabet {
    /// `None` if the pattern has too many different classes.
    pub fn new(pattern: &Hir) -> Option<Self> {
        let mut sets = BTreeSet::new();
        collect_sets(pattern, &mut sets);
        let bounds = sets
            .iter()
            .flatten()
            .flat_map(|(start, end)| [*start, *end]);
        let mut starts = Vec::from_iter(bounds.chain([0]).map(|at| at.max(FIRST_SYMBOL)));
        starts.sort_unstable();
        starts.dedup();
        starts.shrink_to_fit();
        let (mut memberships, mut left_count) = (vec![Vec::new(); starts.len()], MEMBERSHIPS_MAX);
        for (set_index, set) in sets.iter().enumerate() {
            for interval in set.iter().flat_map(|range| intervals_in(&starts, *range)) {
                left_count = left_count.checked_sub(1)?;
                memberships[interval].push(set_index);
            }
        }
        let (mut known, mut symbols) = (HashMap::new(), Vec::with_capacity(starts.len()));
        for membership in memberships {
            let next = char::from_u32(FIRST_SYMBOL + known.len() as u32)?;
            symbols.push(*known.entry(membership).or_insert(next));
        }
        Some(Self { starts, symbols })
    }

    pub fn encode_text(&self, text: &str) -> impl Iterator<Item = char> {
        text.chars().map(|next| match next.is_ascii() {
            true => next,
            false => self.symbols[self.starts.partition_point(|at| *at <= u32::from(next)) - 1],
        })
    }

    /// The result matches an encoded text if `pattern` matches the text.
    pub fn encode_pattern(&self, pattern: &Hir) -> Hir {
        let encode_all =
            |parts: &[Hir]| Vec::from_iter(parts.iter().map(|it| self.encode_pattern(it)));
        match pattern.kind() {
            HirKind::Literal(literal) => {
                let text = String::from_utf8_lossy(&literal.0);
                Hir::literal(String::from_iter(self.encode_text(&text)).into_bytes())
            }
            HirKind::Class(Class::Unicode(class)) => {
                let intervals = (code_points(class).into_iter())
                    .flat_map(|range| intervals_in(&self.starts, range));
                let symbols = BTreeSet::from_iter(intervals.map(|index| self.symbols[index]));
                let ascii = class.iter().take_while(|range| range.start().is_ascii());
                let ascii = ascii.map(|range| (range.start(), range.end().min('\x7f')));
                let ranges = ascii.chain(symbols.into_iter().map(|symbol| (symbol, symbol)));
                let ranges = ranges.map(|(first, last)| ClassUnicodeRange::new(first, last));
                Hir::class(Class::Unicode(ClassUnicode::new(ranges)))
            }
            HirKind::Repetition(repetition) => {
                Hir::repetition(repetition.with(self.encode_pattern(&repetition.sub)))
            }
            HirKind::Capture(capture) => self.encode_pattern(&capture.sub),
            HirKind::Concat(parts) => Hir::concat(encode_all(parts)),
            HirKind::Alternation(parts) => Hir::alternation(encode_all(parts)),
            // The parser allows only ASCII in a class of bytes.
            HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => pattern.clone(),
        }
    }
}

heap_size_of_fields!(PatternAlphabet { starts, symbols; });

/// A literal character counts as a class of its own.
fn collect_sets(pattern: &Hir, sets: &mut BTreeSet<CodePointSet>) {
    match pattern.kind() {
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            sets.extend(text.chars().map(u32::from).map(|at| vec![(at, at + 1)]));
        }
        HirKind::Class(Class::Unicode(class)) => _ = sets.insert(code_points(class)),
        other => other
            .subs()
            .iter()
            .for_each(|part| collect_sets(part, sets)),
    }
}

fn code_points(class: &ClassUnicode) -> CodePointSet {
    let ranges = class.iter();
    Vec::from_iter(ranges.map(|range| (range.start().into(), u32::from(range.end()) + 1)))
}

fn intervals_in(starts: &[u32], (start, end): (u32, u32)) -> Range<usize> {
    starts.partition_point(|at| *at < start)..starts.partition_point(|at| *at < end)
}
