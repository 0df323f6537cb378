//! Patterns for names of topics and groups: `*` matches any text, and every other character matches itself.
//!
//! Invariant: a match takes time in proportion to the name, however many plain names a list has.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use chronik_controller_metadata::limits::{TOPICS_MAX, check_count};
use tonic::Status;

const WILDCARDS_MAX: usize = 100;
const PATTERN_BYTES_MAX: usize = 255;
/// By convention, such topics belong to the cluster or to its provider.
const RESERVED_PREFIX: &str = "__";

#[derive(Debug, Clone)]
pub struct NamePatterns {
    has_exact_name: BTreeSet<String>,
    wildcards: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct NameFilter {
    included: NamePatterns,
    excluded: NamePatterns,
}

impl NamePatterns {
    pub fn new(list: &[String]) -> Self {
        let (wildcards, names): (Vec<_>, _) =
            list.iter().cloned().partition(|one| one.contains('*'));
        Self {
            has_exact_name: names.into_iter().collect(),
            wildcards,
        }
    }

    /// Whether the list has this very name, and not just a wildcard for it.
    pub fn has_exact_name(&self, name: &str) -> bool {
        self.has_exact_name.contains(name)
    }

    pub fn matches(&self, name: &str) -> bool {
        self.has_exact_name.contains(name)
            || self.wildcards.iter().any(|pattern| matches(pattern, name))
    }
}

impl NameFilter {
    pub fn new(included: &[String], excluded: &[String]) -> Self {
        Self {
            included: NamePatterns::new(included),
            excluded: NamePatterns::new(excluded),
        }
    }

    pub fn includes(&self, name: &str) -> bool {
        self.included.matches(name) && !self.excluded.matches(name)
    }

    pub fn includes_topic(&self, name: &str) -> bool {
        let NamePatterns {
            has_exact_name: names,
            wildcards,
        } = &self.included;
        (names.contains(name) || wildcards.iter().any(|one| matches_topic(one, name)))
            && !self.excluded.matches(name)
    }

    /// Whether every name that it can include is a known one. With a wildcard, there may always be another.
    pub fn includes_only(&self, is_known: impl Fn(&str) -> bool) -> bool {
        let mut names = self.included.has_exact_name.iter();
        self.included.wildcards.is_empty()
            && names.all(|name| is_known(name) || self.excluded.matches(name))
    }

    /// Whether it may include a name that begins with `prefix`.
    pub fn may_include_prefix(&self, prefix: &str) -> bool {
        let mut later_names = self
            .included
            .has_exact_name
            .range::<str, _>((Included(prefix), Unbounded));
        let mut heads = self
            .included
            .wildcards
            .iter()
            .filter_map(|pattern| pattern.split('*').next());
        let excludes_all = |pattern: &String| pattern.ends_with('*') && matches(pattern, prefix);
        (later_names
            .next()
            .is_some_and(|name| name.starts_with(prefix))
            || heads.any(|head| head.starts_with(prefix) || prefix.starts_with(head)))
            && !self.excluded.wildcards.iter().any(excludes_all)
    }
}

pub fn match_all_patterns() -> Vec<String> {
    vec!["*".to_owned()]
}

/// Only a pattern that begins with `__` matches a topic that does.
pub fn matches_topic(pattern: &str, name: &str) -> bool {
    matches(pattern, name)
        && (pattern.starts_with(RESERVED_PREFIX) || !name.starts_with(RESERVED_PREFIX))
}

pub fn matches(pattern: &str, name: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name
        .strip_prefix(head)
        .and_then(|name| name.strip_suffix(tail));
    inner.is_some_and(|inner| {
        middle
            .split('*')
            .try_fold(inner, |left, part| Some(left.split_once(part)?.1))
            .is_some()
    })
}

pub fn check_patterns(field: &str, list: &[String]) -> Result<(), Status> {
    check_count("patterns", list.len(), TOPICS_MAX)?;
    check_count(
        "patterns with '*'",
        list.iter().filter(|one| one.contains('*')).count(),
        WILDCARDS_MAX,
    )?;
    if list.iter().any(|one| {
        one.is_empty() || one.len() > PATTERN_BYTES_MAX || one.contains(char::is_control)
    }) {
        return Err(Status::invalid_argument(format!(
            "{field}: a pattern has 1 to {PATTERN_BYTES_MAX} bytes, and no control character"
        )));
    }
    Ok(())
}

/// Also refuses what is likely to be meant as a regular expression.
pub fn check_topic_patterns(field: &str, list: &[String]) -> Result<(), Status> {
    check_patterns(field, list)?;
    let is_odd = |one: &&String| {
        *one == ".*" || chronik_types::topic_name::check(&one.replace('*', "x")).is_err()
    };
    list.iter().find(is_odd).map_or(Ok(()), |pattern| {
        Err(Status::invalid_argument(format!(
            "{field}: '{pattern}' is no pattern of topics: write a name, with '*' for any text"
        )))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    proptest! {
        #[test]
        fn a_pattern_matches_what_its_regular_expression_does(pattern in "[aü.*]{0,6}", name in "[aü.]{0,6}") {
            use chronik_types::re2::{RegexAlphabet, compile};
            let regex = compile(&pattern.replace('.', r"\.").replace('*', ".*"), RegexAlphabet::Unicode).unwrap();
            prop_assert_eq!(matches(&pattern, &name), regex.is_match(&name));
        }
    }

    #[test]
    fn a_prefix_overlaps_unless_all_its_names_are_left_out() {
        let filter = NameFilter::new(&list("orders shop.*"), &list("shop.test*"));
        let prefixes = ["", "ord", "orders2", "sh", "shop.eu", "shop.test.1", "x"];
        assert_eq!(
            prefixes.map(|one| filter.may_include_prefix(one)),
            [true, true, false, true, true, false, false]
        );
    }

    #[test]
    fn only_plain_names_can_all_be_known() {
        let names = |all: &[&str]| Vec::from_iter(all.iter().map(ToString::to_string));
        for (included, expected) in [
            (&["a", "old"][..], true),
            (&["a", "b"], false),
            (&["a*"], false),
        ] {
            let filter = NameFilter::new(&names(included), &names(&["old"]));
            assert_eq!(
                filter.includes_only(|name| name == "a"),
                expected,
                "{included:?}"
            );
        }
    }

    #[test]
    fn a_reserved_topic_is_taken_only_on_request() {
        let filter = NameFilter::new(&list("* __own __app*"), &[]);
        let names = ["_schemas", "__canary", "__own", "__app.1"];
        assert_eq!(
            names.map(|one| filter.includes_topic(one)),
            [true, false, true, true]
        );
    }

    #[test]
    fn regular_expressions_and_line_breaks_are_refused() {
        assert!(check_topic_patterns("topics", &list("* shop.* a_b-c")).is_ok());
        for pattern in [".*", "a|b", "a,b", "", "a\nb"] {
            assert!(
                check_topic_patterns("topics", &list(pattern)).is_err(),
                "{pattern}"
            );
        }
    }
}
