//! The regular expressions of one JSON Schema, compiled when they are first needed.
//!
//! Invariant: their memory is bounded in sum, because a short pattern can compile to megabytes.

use std::collections::HashMap;

use regex::{Error, Regex, RegexBuilder};

use crate::encode_error::cut;
use crate::{Result, unusable};

/// A compiled pattern counts as the first of these sizes that it fits into.
const SIZES_BYTES: [usize; 3] = [64 << 10, 512 << 10, 8 << 20];
const TOTAL_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
pub struct Patterns {
    compiled: HashMap<String, Regex>,
    size_bytes: usize,
}

impl Patterns {
    pub fn is_match(&mut self, pattern: &str, text: &str) -> Result<bool> {
        if let Some(regex) = self.compiled.get(pattern) {
            return Ok(regex.is_match(text));
        }
        let regex = self.compile(pattern)?;
        let is_match = regex.is_match(text);
        self.compiled.insert(pattern.to_owned(), regex);
        Ok(is_match)
    }

    fn compile(&mut self, pattern: &str) -> Result<Regex> {
        let translated = with_ascii_classes(pattern);
        for size in SIZES_BYTES {
            if self.size_bytes + size > TOTAL_BYTES_MAX {
                return Err(unusable("its patterns need too much memory"));
            }
            let built = RegexBuilder::new(&translated)
                .size_limit(size)
                .dfa_size_limit(size)
                .build();
            match built {
                Ok(regex) => {
                    self.size_bytes += size;
                    return Ok(regex);
                }
                Err(Error::CompiledTooBig(_)) => {}
                Err(_) => break,
            }
        }
        let pattern = cut(pattern);
        Err(unusable(format!(
            "the pattern {pattern:?} is not supported"
        )))
    }
}

/// In JSON Schema, `\d` and `\w` match only ASCII. In the `regex` crate, they match the digits and letters of Unicode.
fn with_ascii_classes(pattern: &str) -> String {
    let class_at = |rest: &str| match rest.get(..2)? {
        r"\d" => Some("[0-9]"),
        r"\D" => Some("[^0-9]"),
        r"\w" => Some("[0-9A-Za-z_]"),
        r"\W" => Some("[^0-9A-Za-z_]"),
        _ => None,
    };
    let (mut out, mut chars) = (String::new(), pattern.chars());
    loop {
        if let Some(class) = class_at(chars.as_str()) {
            out.push_str(class);
            chars = chars.as_str()[2..].chars();
            continue;
        }
        match chars.next() {
            None => return out,
            Some('\\') => {
                out.push('\\');
                out.extend(chars.next());
            }
            // Otherwise it would begin a range that ends with the class's bracket.
            Some('-') if class_at(chars.as_str()).is_some() => out.push_str(r"\-"),
            Some(other) => out.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digits_and_word_characters_are_those_of_ascii() {
        for (pattern, matching, other) in [
            (r"^\d-\d$", "1-2", "1-\u{663}"),
            (r"^\w{1,255}$", "a_1", "ö"),
            (r"^[+-\d]+$", "+-1", "A"),
            (r"^\\d\W$", r"\dö", r"\1ö"),
        ] {
            let found = [matching, other].map(|text| Patterns::default().is_match(pattern, text));
            assert_eq!(found, [Ok(true), Ok(false)], "{pattern}");
        }
    }

    #[test]
    fn a_large_pattern_counts_for_more() {
        let mut patterns = Patterns {
            size_bytes: TOTAL_BYTES_MAX - SIZES_BYTES[0],
            ..Patterns::default()
        };
        let error = patterns.is_match(r"\p{L}{20}", "").unwrap_err();
        assert!(error.to_string().contains("too much memory"), "{error}");
        assert_eq!(patterns.is_match("^a+$", "a"), Ok(true));
        assert!(patterns.is_match("^b+$", "b").is_err());
    }
}
