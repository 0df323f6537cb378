//! Translates a pattern from ECMAScript's dialect, which JSON Schema uses, to that of the crate `regex-syntax`.
//!
//! Invariant: if both dialects read a pattern, the translation has ECMAScript's meaning, unless it says that it may
//! differ.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::Hir;

/// What the parser holds for a class of Unicode, such as `\p{L}`.
const UNICODE_CLASS_BYTES: usize = 16 << 10;
/// Ignoring case visits each character of a class. For a large one, that takes as long as compiling this much.
const FOLDED_CLASS_BYTES: usize = 4 << 20;
/// An automaton is compiled by recursion, with up to 13 KiB of the stack for a level. A group takes up to four.
const NESTING_MAX: u32 = 48;
/// The escaped letters that mean the same in both dialects, or that only other languages have.
const PLAIN_ESCAPES: &str = "AbdDfnpPrsStuvwWxz";

/// Made for one pattern.
#[derive(Default)]
pub struct TranslatedPattern {
    text: String,
    /// The cost of parsing, beyond that of the text.
    pub extra_bytes: usize,
    /// It has syntax that ECMAScript may read in another way, such as `\a` or a single `]`.
    pub may_differ: bool,
    ignores_case: bool,
    dot_matches_all: bool,
    /// How many groups are open, from the outermost `(?i:` on.
    folded_depth: usize,
}

pub fn translate_pattern(pattern: &str) -> TranslatedPattern {
    let (mut translation, mut rest) = (TranslatedPattern::default(), pattern);
    while let Some((first, after)) = split_first_char(rest) {
        rest = translation.translate_element(first, after);
    }
    translation
}

impl TranslatedPattern {
    pub fn parse(&self) -> Option<Hir> {
        let mut parser = ParserBuilder::new().nest_limit(NESTING_MAX).build();
        parser.parse(&self.text).ok()
    }

    /// Like the methods below, it returns the text after what it has read.
    fn translate_element<'a>(&mut self, first: char, rest: &'a str) -> &'a str {
        if first == '{'
            && let Some((counts, after)) = split_quantifier(rest)
        {
            self.text.extend(["{", counts, "}"]);
            return after;
        }
        match first {
            '(' => return self.open_group(rest),
            ')' => {
                self.folded_depth = self.folded_depth.saturating_sub(1);
                self.text.push(first);
            }
            '[' => return self.translate_class(rest),
            '\\' => return self.translate_escape(rest),
            '.' if !self.dot_matches_all => self.text.push_str(r"[^\n\r\u2028\u2029]"),
            // ECMAScript allows these only in a pattern that reads a text as UTF-16.
            '{' | '}' | ']' => {
                self.may_differ = true;
                self.text.extend(['\\', first]);
            }
            _ => self.text.push(first),
        }
        rest
    }

    fn open_group<'a>(&mut self, rest: &'a str) -> &'a str {
        if self.folded_depth > 0 || rest.starts_with("?i:") {
            self.folded_depth += 1;
        }
        let Some(options) = rest.strip_prefix('?') else {
            self.text.push_str("(?:");
            return rest;
        };
        let name = options.strip_prefix("P<").or(options.strip_prefix('<'));
        let name = name.filter(|name| !name.starts_with(['=', '!']));
        if let Some((_, after)) = name.and_then(|name| name.split_once('>')) {
            self.text.push_str("(?:");
            return after;
        }
        let after =
            options.trim_start_matches(|next: char| next.is_ascii_alphabetic() || next == '-');
        let flags = &options[..options.len() - after.len()];
        self.ignores_case |= flags.contains('i');
        self.dot_matches_all |= flags.contains('s');
        // With the flag `u`, both dialects ignore case by Unicode's simple case folding.
        self.may_differ |= !matches!(flags, "" | "i") && after.starts_with(':');
        self.text.push_str("(?");
        options
    }

    /// In ECMAScript, classes do not nest and have no operators. Names such as `[:alpha:]` are kept.
    fn translate_class<'a>(&mut self, mut rest: &'a str) -> &'a str {
        for (end, class) in [("^]", "(?s:.)"), ("]", r"[^\s\S]")] {
            if let Some(after) = rest.strip_prefix(end) {
                self.text.push_str(class);
                return after;
            }
        }
        self.text.push('[');
        while let Some((next, after)) = split_first_char(rest) {
            rest = after;
            self.may_differ |= matches!(
                (next, rest.chars().next()),
                ('\\', Some('b')) | ('-', Some('-'))
            );
            match next {
                '\\' => rest = self.translate_escape(rest),
                '[' => match split_posix_name(rest) {
                    Some((name, after)) => {
                        self.text.extend(["[:", name, ":]"]);
                        rest = after;
                    }
                    None => self.text.push_str(r"\["),
                },
                '&' | '~' => self.text.extend(['\\', next]),
                // Otherwise it would begin a range that ends with the class's bracket.
                '-' if rest.get(..2).and_then(ecmascript_class).is_some() => {
                    self.text.push_str(r"\-")
                }
                '-' => {
                    let is_wide = |last: char| last == '\\' || !last.is_ascii();
                    if rest.starts_with(is_wide) {
                        self.add_large_class(0);
                    }
                    self.text.push(next);
                }
                _ => self.text.push(next),
            }
            if next == ']' {
                break;
            }
        }
        rest
    }

    fn translate_escape<'a>(&mut self, rest: &'a str) -> &'a str {
        let Some((letter, rest)) = split_first_char(rest) else {
            self.text.push('\\');
            return rest;
        };
        let escape = format!("\\{letter}");
        self.may_differ |= letter.is_ascii_alphanumeric() && !PLAIN_ESCAPES.contains(letter);
        // Where case is ignored, ECMAScript's `\b` takes U+017F and U+212A for letters, and its `\P` negates before it
        // folds.
        self.may_differ |= self.folded_depth > 0 && matches!(letter, 'b' | 'P');
        match letter {
            'p' | 'P' => self.add_large_class(UNICODE_CLASS_BYTES),
            'S' => self.add_large_class(0),
            _ => {}
        }
        self.text.push_str(match letter {
            '<' | '>' => &escape[1..],
            'b' => r"(?-u:\b)",
            _ => ecmascript_class(&escape).unwrap_or(&escape),
        });
        if matches!(letter, 'p' | 'P' | 'u' | 'x')
            && rest.starts_with('{')
            && let Some(end) = rest.find('}')
        {
            self.text.push_str(&rest[..=end]);
            return &rest[end + 1..];
        }
        rest
    }

    fn add_large_class(&mut self, size_bytes: usize) {
        self.extra_bytes += if self.ignores_case {
            FOLDED_CLASS_BYTES
        } else {
            size_bytes
        };
    }
}

fn split_first_char(text: &str) -> Option<(char, &str)> {
    let mut chars = text.chars();
    Some((chars.next()?, chars.as_str()))
}

/// In ECMAScript, `\d` and `\w` match only ASCII, and `\s` differs from Unicode's white space in two characters.
fn ecmascript_class(escape: &str) -> Option<&'static str> {
    match escape {
        r"\d" => Some("[0-9]"),
        r"\D" => Some("[^0-9]"),
        r"\w" => Some("[0-9A-Za-z_]"),
        r"\W" => Some("[^0-9A-Za-z_]"),
        r"\s" => Some(r"[\s\uFEFF--\x85]"),
        r"\S" => Some(r"[^\s\uFEFF--\x85]"),
        _ => None,
    }
}

/// Splits a text that follows a `{` into the counts, and what follows the `}`.
fn split_quantifier(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix(|next: char| next.is_ascii_digit())?;
    let after = text.trim_start_matches(|next: char| next.is_ascii_digit() || next == ',');
    Some((&text[..text.len() - after.len()], after.strip_prefix('}')?))
}

/// Splits a text that follows a `[` into a name such as `alpha`, and what follows its `:]`.
fn split_posix_name(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix(':')?;
    let after = text.trim_start_matches(|next: char| next.is_ascii_lowercase());
    Some((&text[..text.len() - after.len()], after.strip_prefix(":]")?))
}
