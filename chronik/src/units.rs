//! Sizes, rates, durations and times, as commands print and read them.
//!
//! Invariant: no printed figure has a blank in it, so that scripts can split a table's lines. Times are UTC.

use std::time::Duration;

use jiff::Timestamp;

pub fn bytes(bytes: u64) -> String {
    match (bytes.checked_ilog(1024).unwrap_or(0) as usize).min(5) {
        0 => format!("{bytes}B"),
        power => format!(
            "{:.1}{}iB",
            bytes as f64 / 1024f64.powi(power as i32),
            &"KMGTP"[power - 1..power]
        ),
    }
}

pub fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3_600),
    }
}

pub fn time(millis: i64) -> String {
    Timestamp::from_second(millis / 1_000).map_or("-".to_owned(), |time| time.to_string())
}

pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// Reads RFC 3339, milliseconds since 1970, or an age such as `-15m`. Returns milliseconds since 1970.
pub fn parse_time(text: &str) -> Result<i64, String> {
    time_at(text, now_ms()).filter(|millis| *millis >= 0).ok_or_else(|| {
        "expected a time with its zone (2026-01-31T12:00:00Z), milliseconds since 1970, or an age (30s, 15m, 2h, 7d)"
            .to_owned()
    })
}

/// Reads a number with its unit, such as `15m`.
pub fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let units = [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)];
    let read = |(unit, seconds)| {
        Some(Duration::from_secs(seconds) * text.strip_suffix(unit)?.parse::<u32>().ok()?)
    };
    units
        .into_iter()
        .find_map(read)
        .ok_or("expected a number with its unit, such as 30s, 15m or 2h")
}

fn time_at(text: &str, now_ms: i64) -> Option<i64> {
    if let Ok(age) = parse_duration(text.strip_prefix('-').unwrap_or(text)) {
        return Some((now_ms - i64::try_from(age.as_millis()).ok()?).max(0));
    }
    let dated = text.parse().map(Timestamp::as_millisecond);
    dated.ok().or(text.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_shown_in_units_that_fit() {
        assert_eq!(
            [0, 1023, 1536, 5 << 40].map(bytes),
            ["0B", "1023B", "1.5KiB", "5.0TiB"]
        );
        let durations = [999, 119_000, 120_000, 86_400_000].map(Duration::from_millis);
        assert_eq!(durations.map(duration), ["0s", "119s", "2m", "24h"]);
        assert_eq!(time(86_400_999), "1970-01-02T00:00:00Z");
    }

    #[test]
    fn a_time_is_a_date_a_number_or_an_age() {
        for text in ["1970-01-01T01:01:00+01:00", "60000", "-2m", "120s"] {
            assert_eq!(time_at(text, 180_000), Some(60_000), "{text}");
        }
        assert_eq!(parse_time("4294967295d"), Ok(0));
        for text in [
            "",
            "m",
            "-1",
            "1.5h",
            "2026-01-31",
            "2026-01-31T12:00:00",
            "99999999999d",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
