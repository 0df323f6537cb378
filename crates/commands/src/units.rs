//! Sizes, rates, durations and times, as commands print and read them.
//!
//! Invariant: no printed figure has a blank in it, so that scripts can split a table's lines. Times are UTC.

use std::time::Duration;

use chronik_types::clock::now_ms;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::output;

/// The names of each unit, and its milliseconds.
const TIME_UNITS: [(&[&str], f64); 6] = [
    (&["ms"], 1.0),
    (&["s", "sec", "secs", "second", "seconds"], 1e3),
    (&["m", "min", "mins", "minute", "minutes"], 60e3),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600e3),
    (&["d", "day", "days"], 86_400e3),
    (&["w", "week", "weeks"], 604_800e3),
];
/// Letter case does not matter.
const SIZE_UNITS: [(&str, u128); 9] = [
    ("b", 1),
    ("kb", 1_000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
];
/// More than ten million years. A clock can still add that.
const PART_MAX_MS: f64 = 4e17;

pub fn format_bytes(bytes: u64) -> String {
    match (bytes.checked_ilog(1024).unwrap_or(0) as usize).min(5) {
        0 => format!("{bytes}B"),
        power => format!(
            "{:.1}{}iB",
            bytes as f64 / 1024f64.powi(power as i32),
            &"KMGTP"[power - 1..power]
        ),
    }
}

pub fn format_duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3_600),
    }
}

pub fn format_time(millis: i64) -> String {
    Timestamp::from_second(millis / 1_000).map_or("-".to_owned(), |time| time.to_string())
}

/// Like `time`, with the milliseconds if there are any.
pub fn format_exact_time(millis: i64) -> String {
    Timestamp::from_millisecond(millis).map_or("-".to_owned(), |time| time.to_string())
}

/// Reads a flag's date, Unix time or age, and returns milliseconds since 1970. If the text leaves its zone or unit
/// open, a note says how it was understood.
pub(crate) fn parse_time(text: &str) -> Result<i64, String> {
    let (millis, assumed) = parse_time_relative_to(text.trim(), now_ms())?;
    if let Some(assumed) = assumed {
        output::note(&format!(
            "{text} is read as {assumed}: {}",
            format_exact_time(millis)
        ));
    }
    Ok(millis)
}

/// Reads numbers with their units, such as `15m`, `1.5h`, `1h30m` or `2 days`.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    parse_duration_parts(text.trim())
        .ok_or("expected a number with its unit, such as 30s, 15m, 1h30m or 7d")
}

/// For flags in milliseconds: a number, or a duration with its unit.
pub fn parse_millis(text: &str) -> Result<u64, &'static str> {
    let with_unit = || u64::try_from(parse_duration(text).ok()?.as_millis()).ok();
    let millis = text.parse().ok().or_else(with_unit);
    millis.ok_or("expected milliseconds, or a number with its unit, such as 30s or 1h30m")
}

/// For sizes: a number of bytes, or a number with its unit.
pub fn parse_bytes(text: &str) -> Result<u64, &'static str> {
    let text = text.trim();
    let with_unit = || {
        let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
        let (_, unit_bytes) = SIZE_UNITS
            .iter()
            .find(|(name, _)| unit.eq_ignore_ascii_case(name))?;
        let number = number.trim_end();
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = [whole, fraction].concat().parse::<u64>().ok()?;
        let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
        u64::try_from(u128::from(digits) * unit_bytes / divisor).ok()
    };
    let bytes = text.parse().ok().or_else(with_unit);
    bytes.ok_or("expected bytes, or a number with its unit, such as 500MB or 1.5GiB")
}

/// For sentences: the largest unit that gives a whole number, such as "7 days" or "30 ms".
pub fn format_exact_duration(millis: u64) -> String {
    let units = [
        ("day", 86_400_000),
        ("hour", 3_600_000),
        ("minute", 60_000),
        ("second", 1_000),
    ];
    match units
        .into_iter()
        .find(|(_, size)| millis > 0 && millis.is_multiple_of(*size))
    {
        Some((name, size)) => output::count_with_noun((millis / size) as usize, name),
        None => format!("{millis} ms"),
    }
}

fn parse_duration_parts(mut rest: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    loop {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let after = after.trim_start();
        let (unit, after) = after.split_at(
            after
                .find(|c: char| !c.is_ascii_alphabetic())
                .unwrap_or(after.len()),
        );
        let (_, unit_ms) = TIME_UNITS.iter().find(|(names, _)| names.contains(&unit))?;
        let millis = (number.parse::<f64>().ok()? * unit_ms).round();
        sum += Duration::from_millis((millis <= PART_MAX_MS).then_some(millis as u64)?);
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

/// The time, and what had to be assumed.
fn parse_time_relative_to(
    text: &str,
    now_ms: i64,
) -> Result<(i64, Option<&'static str>), &'static str> {
    let age = text
        .strip_prefix('-')
        .or(text.strip_suffix(" ago"))
        .unwrap_or(text);
    if let Some(age) = parse_duration_parts(if text == "now" { "0s" } else { age }) {
        let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
        return Ok(((now_ms - age_ms).max(0), None));
    }
    let is_compact_date =
        matches!(text.len(), 8 | 12 | 14) && (text.starts_with("19") || text.starts_with("20"));
    // Since 2001 and until 2286, each unit of Unix time has a length of its own.
    if !is_compact_date && let Ok(number) = text.parse::<i64>() {
        return match number.checked_ilog10().map(|power| power + 1) {
            _ if number == 0 => Ok((0, None)),
            Some(10) => Ok((number * 1_000, Some("seconds since 1970"))),
            Some(13) => Ok((number, None)),
            Some(16) => Ok((number / 1_000, Some("microseconds since 1970"))),
            Some(19) => Ok((number / 1_000_000, Some("nanoseconds since 1970"))),
            // This is the unit of Kafka's timestamps.
            Some(_) => Ok((number, Some("milliseconds since 1970"))),
            None => Err("Unix time cannot be negative; an age needs its unit, such as -15m"),
        };
    }
    // The parser of a time without an offset would ignore the name of a zone in brackets.
    let civil = text
        .parse::<DateTime>()
        .ok()
        .filter(|_| !text.contains('['));
    let (time, assumed) = match (text.parse::<Timestamp>(), civil) {
        (Ok(time), _) => (Some(time), None),
        (_, Some(civil)) => (Offset::UTC.to_timestamp(civil).ok(), Some("UTC")),
        _ => (None, None),
    };
    let millis = time
        .map(Timestamp::as_millisecond)
        .filter(|millis| *millis >= 0);
    millis.map(|millis| (millis, assumed)).ok_or(
        "expected a date since 1970 (2026-01-31, 2026-01-31T12:00:00+01:00), Unix time, or an age (15m, 1h30m, 7d)",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_shown_in_units_that_fit() {
        assert_eq!(
            [0, 1023, 1536, 5 << 40].map(format_bytes),
            ["0B", "1023B", "1.5KiB", "5.0TiB"]
        );
        let durations = [999, 119_000, 120_000, 86_400_000].map(Duration::from_millis);
        assert_eq!(durations.map(format_duration), ["0s", "119s", "2m", "24h"]);
        assert_eq!(format_time(86_400_999), "1970-01-02T00:00:00Z");
    }

    #[test]
    fn a_time_is_understood_as_people_type_it() {
        const MIDNIGHT: i64 = 1_798_588_800_000;
        assert_eq!(format_exact_time(MIDNIGHT + 5), "2026-12-30T00:00:00.005Z");
        for (text, assumed) in [
            ("2026-12-30T01:00:00+01:00", None),
            ("1798588800000", None),
            ("-90m", None),
            ("1h30m", None),
            ("1.5 hours ago", None),
            ("1798588800", Some("seconds since 1970")),
            ("1798588800000000", Some("microseconds since 1970")),
            ("1798588800000000000", Some("nanoseconds since 1970")),
            ("20261230", Some("UTC")),
            ("2026-12-30", Some("UTC")),
            ("2026-12-30 00:00", Some("UTC")),
            ("2026-12-30T00:00:00.000", Some("UTC")),
        ] {
            assert_eq!(
                parse_time_relative_to(text, MIDNIGHT + 5_400_000),
                Ok((MIDNIGHT, assumed)),
                "{text}"
            );
        }
        assert_eq!(parse_time_relative_to("now", 7), Ok((7, None)));
        for millis in [1, 1_000, 86_400_000, 946_684_800_000_i64] {
            assert_eq!(
                parse_time_relative_to(&millis.to_string(), MIDNIGHT),
                Ok((millis, Some("milliseconds since 1970")))
            );
        }
        assert_eq!(["0", "4294967295d"].map(parse_time), [Ok(0), Ok(0)]);
    }

    #[test]
    fn an_unclear_time_is_refused() {
        for text in [
            "",
            "m",
            "-1",
            "20261340",
            "202612300600",
            "20261230060000",
            "1h30",
            "1M",
            "1969-12-31",
            "12/30/2026",
            "2026-12-30T00:00[Europe/Berlin]",
            "99999999999d",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_size_needs_a_unit_that_says_its_base() {
        let sizes = ["7", "1GB", "1.5 GiB", "2kb"].map(parse_bytes);
        assert_eq!(sizes, [7, 1_000_000_000, 3 << 29, 2_000].map(Ok));
        for text in ["", "GB", "1G", "1,5GB", "-1MB", "1..5GB", "99999999TiB"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_is_the_sum_of_its_parts() {
        for text in ["90s", "1m30s", "1 min 30 sec", "1.5m", "90000ms"] {
            assert_eq!(parse_duration(text), Ok(Duration::from_secs(90)), "{text}");
        }
        assert_eq!(["90", "1.5s"].map(parse_millis), [Ok(90), Ok(1_500)]);
        for text in ["", "90", "-1s", "1..5s", "1ü"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
