//! The list of known differences, whose format is described at its top.

use std::collections::BTreeSet;

use super::difference::{Difference, Differences};

pub struct KnownDifferences(Vec<Line>);

struct Line {
    number: usize,
    text: String,
    /// `None` for any version.
    versions: Option<BTreeSet<i64>>,
    /// API, case, field, Kafka's value and Chronik's.
    patterns: [String; 5],
}

impl KnownDifferences {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut lines = Vec::new();
        let mut has_reason = false;
        for (number, text) in (1..).zip(text.lines()) {
            if text.is_empty() || text.starts_with('#') {
                has_reason = false;
            } else if !text.starts_with(' ') {
                has_reason = true;
            } else if !has_reason {
                return Err(format!("line {number} has no reason above it"));
            } else {
                let line = Line::parse(number, text.trim());
                lines.push(line.ok_or(format!("line {number} is not a difference"))?);
            }
        }
        Ok(Self(lines))
    }

    /// Returns the differences that no line matches, and the lines that do not occur in all their versions. Only the
    /// first line that matches a difference counts.
    pub fn judge(&self, found: &Differences) -> Vec<String> {
        let mut wrong = Vec::new();
        let mut occurred = vec![BTreeSet::new(); self.0.len()];
        for (difference, versions) in found {
            let mut unlisted = BTreeSet::new();
            for &version in versions {
                match self.0.iter().position(|l| l.matches(difference, version)) {
                    Some(at) => occurred[at].insert(version),
                    None => unlisted.insert(version),
                };
            }
            if !unlisted.is_empty() {
                let [api, rest @ ..] = columns(difference);
                let (versions, rest) = (ranges(&unlisted), rest.join(" | "));
                wrong.push(format!("not listed:    {api} {versions} | {rest}"));
            }
        }
        for (line, occurred) in self.0.iter().zip(occurred) {
            let (number, text) = (line.number, &line.text);
            if occurred.is_empty() {
                wrong.push(format!("line {number} does not occur: {text}"));
            } else if line.versions.as_ref().is_some_and(|all| *all != occurred) {
                let versions = ranges(&occurred);
                wrong.push(format!("line {number} occurs only in {versions}: {text}"));
            }
        }
        wrong
    }
}

impl Line {
    fn parse(number: usize, text: &str) -> Option<Self> {
        let mut patterns: Vec<&str> = text.split(" | ").collect();
        let (api, versions) = patterns[0].split_once(' ')?;
        patterns[0] = api;
        let range = |range: &str| {
            let (low, high) = range.split_once('-').unwrap_or((range, range));
            Some(low.parse::<i64>().ok()?..=high.parse().ok()?)
        };
        let versions = match versions {
            "*" => None,
            ranges => {
                let ranges: Option<Vec<_>> = ranges.split(',').map(range).collect();
                Some(ranges?.into_iter().flatten().collect())
            }
        };
        Some(Self {
            number,
            text: text.to_owned(),
            versions,
            patterns: <[&str; 5]>::try_from(patterns).ok()?.map(str::to_owned),
        })
    }

    fn matches(&self, difference: &Difference, version: i64) -> bool {
        let mut pairs = self.patterns.iter().zip(columns(difference));
        self.versions.as_ref().is_none_or(|v| v.contains(&version))
            && pairs.all(|(pattern, text)| fits(pattern, text))
    }
}

fn columns(d: &Difference) -> [&str; 5] {
    [&d.api, &d.case, &d.field, &d.kafka, &d.chronik]
}

/// In a pattern, `*` stands for any text.
fn fits(pattern: &str, text: &str) -> bool {
    let Some((head, tail)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(head).is_some_and(|rest| {
        let mut ends = (0..=rest.len()).filter_map(|at| rest.get(at..));
        ends.any(|end| fits(tail, end))
    })
}

/// Such as `0-3,7`.
fn ranges(versions: &BTreeSet<i64>) -> String {
    let versions = Vec::from_iter(versions);
    let range = |run: &[&i64]| match run {
        [low, .., high] => format!("{low}-{high}"),
        _ => run[0].to_string(),
    };
    let runs = versions.chunk_by(|a, b| **a + 1 == **b);
    runs.map(range).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges one difference, in the versions 4, 5 and 7.
    fn check(lines: &[&str], expected: &[&str]) {
        let difference = Difference {
            api: "Fetch".to_owned(),
            case: "log end".to_owned(),
            field: "Topics[t].Offset".to_owned(),
            kafka: "1".to_owned(),
            chronik: "2".to_owned(),
        };
        let found = Differences::from([(difference, BTreeSet::from([4, 5, 7]))]);
        let text: String = lines.iter().map(|line| format!("\n    {line}")).collect();
        let known = KnownDifferences::parse(&format!("A reason.{text}")).unwrap();
        assert_eq!(known.judge(&found), expected, "{lines:?}");
    }

    #[test]
    fn a_difference_must_be_listed_in_each_version() {
        let exact = "Fetch 4-5,7 | log end | Topics[t].Offset | 1 | 2";
        check(&[], &[&format!("not listed:    {exact}")]);
        check(&[exact], &[]);
        check(&["* * | log* | *[*].Offset | * | 2"], &[]);
        check(
            &["Fetch 4-5 | * | * | * | *"],
            &["not listed:    Fetch 7 | log end | Topics[t].Offset | 1 | 2"],
        );
    }

    #[test]
    fn a_line_must_occur_in_each_version() {
        let any = "Fetch * | * | * | * | *";
        let (other, wide) = ("Fetch * | * | *Off | * | *", "Fetch 4-7 | * | * | * | *");
        check(&[other, any], &[&format!("line 2 does not occur: {other}")]);
        check(&[any, any], &[&format!("line 3 does not occur: {any}")]);
        check(&[wide], &[&format!("line 2 occurs only in 4-5,7: {wide}")]);
    }

    #[test]
    fn a_line_needs_a_reason_and_all_columns() {
        let error = |text| KnownDifferences::parse(text).err().unwrap();
        let alone = "A reason.\n\n    Fetch * | * | * | * | *";
        assert_eq!(error(alone), "line 3 has no reason above it");
        let short = "A reason.\n    Fetch * | * | * | *";
        assert_eq!(error(short), "line 2 is not a difference");
    }
}
