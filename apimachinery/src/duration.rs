//! Durations in settings: flags, configuration files and annotations.
//!
//! A setting passes its text to [`parse`] and then checks its own range, so every setting accepts the same spellings. They are
//! jiff's: `1h30m` as Go writes it, `90 seconds`, `30d`, and ISO 8601's `PT90S`. Zero needs no unit, as in Go.
//!
//! The result depends on no clock and no time zone, because a day is assumed to have 24 hours. Months and years have no fixed
//! length and are refused. Fields of the Kubernetes API have Go's exact grammar instead: see [`crate::time::parse_duration`].

use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// Reads a duration of zero or more. The error is a message for the user that shows how to write one.
pub fn parse(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    // Only a `Span` has days and weeks, but its range is smaller.
    let with_days = |_| text.parse::<Span>()?.to_duration(SpanRelativeTo::days_are_24_hours());
    let duration = text.parse::<SignedDuration>().or_else(with_days).and_then(Duration::try_from);
    duration.map_err(|_| format!("{text:?} is not a duration of zero or more: write it like 500ms, 90s, 8h or 30d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;

    #[test]
    fn every_spelling_that_a_released_setting_accepts_keeps_its_meaning() {
        let seconds = Duration::from_secs;
        for (text, expected) in [
            // Go's spellings.
            ("0", Duration::ZERO),
            ("0s", Duration::ZERO),
            ("-0s", Duration::ZERO),
            ("7ns", Duration::from_nanos(7)),
            ("7us", Duration::from_micros(7)),
            ("7µs", Duration::from_micros(7)),
            ("500ms", Duration::from_millis(500)),
            ("+90s", seconds(90)),
            ("2m0s", seconds(120)),
            ("1h30m", seconds(5400)),
            ("1.5h", seconds(5400)),
            // Words, a clock's notation and ISO 8601.
            ("90 seconds", seconds(90)),
            ("1 hour, 30 mins", seconds(5400)),
            ("1,5h", seconds(5400)),
            ("01:30:00", seconds(5400)),
            ("PT1H30M", seconds(5400)),
            ("pt0.5s", Duration::from_millis(500)),
            // Days and weeks.
            ("30d", seconds(30 * 24 * HOUR)),
            ("1d 12h", seconds(36 * HOUR)),
            ("2w", seconds(14 * 24 * HOUR)),
            ("P1DT12H", seconds(36 * HOUR)),
            ("0y 1d", seconds(24 * HOUR)),
            // More than a `Span` holds.
            ("999999999999h", seconds(999_999_999_999 * HOUR)),
        ] {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_error_shows_how_to_write_a_duration() {
        for text in ["", "60", "soon", "-1s", "-1ms", "-1d", "1h ago", "1mo", "1y", "1.5d", "30s1m"] {
            let expected = format!("{text:?} is not a duration of zero or more: write it like 500ms, 90s, 8h or 30d");
            assert_eq!(parse(text), Err(expected));
        }
    }
}
