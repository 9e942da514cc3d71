//! Durations as people write and read them. The parser is our own, because libraries read `30M` as months and `1 2h` as
//! twelve hours.

use serde::de::{self, Deserializer, Visitor};
use std::fmt;

/// The seconds in each unit, and its names, from the symbol to the plural. Months have no fixed length.
const UNITS: [(u64, &[&str]); 6] = [
    (1, &["s", "sec", "secs", "second", "seconds"]),
    (60, &["m", "min", "mins", "minute", "minutes"]),
    (3600, &["h", "hr", "hrs", "hour", "hours"]),
    (86_400, &["d", "day", "days"]),
    (7 * 86_400, &["w", "wk", "wks", "week", "weeks"]),
    (365 * 86_400, &["y", "yr", "yrs", "year", "years"]),
];
/// Fractions are computed in this many parts of a second, so they can have nine digits.
const SCALE: u128 = 1_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    #[error("{0:?} is not a time; write it as 90s, 30m, 12h or 7d, or like 1w, 1.5h or 1h30m")]
    Unreadable(String),
    #[error("{0:?} is ambiguous; write m for minutes, and months in days")]
    Months(String),
    #[error("{0:?} is not a whole number of seconds")]
    Fraction(String),
    #[error("{0:?} is too long")]
    TooLong(String),
}

/// Reads `90s`, `1w`, `1.5h`, `1h30m`, `24h0m0s` or `7 days` as seconds. Only `0` needs no unit.
pub fn parse_duration(text: &str) -> Result<u64, DurationError> {
    let unreadable = || DurationError::Unreadable(text.to_owned());
    let too_long = || DurationError::TooLong(text.to_owned());
    let (mut rest, mut total) = (text.trim(), 0_u128);
    if rest == "0" {
        return Ok(0);
    }
    loop {
        let (number, after) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (unit, after) = split_while(after.trim_start(), |c| c.is_ascii_alphabetic());
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if number.is_empty() || number.ends_with('.') || fraction.contains('.') || fraction.len() > 9 {
            return Err(unreadable());
        }
        let lowercase = unit.to_ascii_lowercase();
        if unit == "M" || lowercase.starts_with("mo") {
            return Err(DurationError::Months(text.to_owned()));
        }
        let (factor, _) = UNITS.iter().find(|(_, names)| names.contains(&lowercase.as_str())).ok_or_else(unreadable)?;
        let scaled: u128 = format!("{whole}{fraction:0<9}").parse().map_err(|_| too_long())?;
        total =
            scaled.checked_mul(u128::from(*factor)).and_then(|part| part.checked_add(total)).ok_or_else(too_long)?;
        rest = after.trim_start();
        if rest.is_empty() {
            break;
        }
    }
    if !total.is_multiple_of(SCALE) {
        return Err(DurationError::Fraction(text.to_owned()));
    }
    u64::try_from(total / SCALE).map_err(|_| too_long())
}

/// Like [`parse_duration`], for a setting in which a bare number means seconds.
pub fn parse_seconds(text: &str) -> Result<u64, DurationError> {
    text.trim().parse().or_else(|_| parse_duration(text))
}

/// Writes seconds exactly, as [`parse_duration`] reads them, in the largest unit that divides them: `90m`, `7d`.
pub fn format_duration(seconds: u64) -> String {
    let (length, names) = largest_unit(|length| seconds >= length && seconds.is_multiple_of(length));
    format!("{}{}", seconds / length, names[0])
}

/// Rounds seconds down to the largest unit of which they have at least two: `90 minutes`, `7 days`.
pub fn rounded_duration(seconds: u64) -> String {
    let (length, names) = largest_unit(|length| seconds >= 2 * length);
    let (count, plural) = (seconds / length, names[names.len() - 1]);
    format!("{count} {}", if count == 1 { plural.trim_end_matches('s') } else { plural })
}

/// Weeks and years are only read.
fn largest_unit(fits: impl Fn(u64) -> bool) -> (u64, &'static [&'static str]) {
    UNITS.into_iter().rfind(|(length, _)| *length <= 86_400 && fits(*length)).unwrap_or(UNITS[0])
}

fn split_while(text: &str, is_taken: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c: char| !is_taken(c)).unwrap_or(text.len()))
}

/// For `#[serde(deserialize_with)]`: a number of seconds, or a text that [`parse_seconds`] reads.
pub fn deserialize_seconds<'de, D: Deserializer<'de>, T: TryFrom<u64>>(from: D) -> Result<T, D::Error> {
    let seconds = from.deserialize_any(Seconds)?;
    T::try_from(seconds).map_err(|_| de::Error::custom(format!("{seconds} seconds is too long")))
}

struct Seconds;

impl Visitor<'_> for Seconds {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number of seconds, or a duration such as \"30m\"")
    }

    fn visit_u64<E: de::Error>(self, seconds: u64) -> Result<u64, E> {
        Ok(seconds)
    }

    fn visit_i64<E: de::Error>(self, seconds: i64) -> Result<u64, E> {
        u64::try_from(seconds).map_err(|_| E::invalid_value(de::Unexpected::Signed(seconds), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        parse_seconds(text).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::de::value::{Error, I64Deserializer, StrDeserializer};

    #[test]
    fn durations_are_read_as_other_tools_write_them() {
        for (text, seconds) in [
            ("0", 0),
            ("90s", 90),
            ("1w", 604_800),
            ("1h30m", 5400),
            ("1h 30min", 5400),
            ("1.5h", 5400),
            (".5d", 43_200),
            ("24h0m0s", 86_400),
            ("7days", 604_800),
            (" 7 D ", 604_800),
            ("1y", 31_536_000),
        ] {
            assert_eq!((parse_duration(text), parse_seconds(text)), (Ok(seconds), Ok(seconds)), "{text}");
        }
        assert_eq!(parse_seconds("600"), Ok(600));
    }

    #[test]
    fn durations_are_written_exactly_or_rounded_down() {
        for (seconds, exact, rounded) in [
            (0, "0s", "0 seconds"),
            (1, "1s", "1 second"),
            (119, "119s", "119 seconds"),
            (5400, "90m", "90 minutes"),
            (86_400, "1d", "24 hours"),
            (1_209_600, "14d", "14 days"),
            (u64::MAX, "18446744073709551615s", "213503982334601 days"),
        ] {
            assert_eq!([format_duration(seconds), rounded_duration(seconds)], [exact, rounded]);
            assert_eq!(parse_duration(exact), Ok(seconds));
        }
    }

    #[test]
    fn what_could_be_misread_is_refused() {
        for text in ["", "7", "d", "-1d", "1h30", "1 2h", "1,5h", "1.h", "1.2.3h", "1:00", "500ms", "7é"] {
            assert!(matches!(parse_duration(text), Err(DurationError::Unreadable(_))), "{text}");
        }
        for text in ["30M", "1month"] {
            assert!(matches!(parse_duration(text), Err(DurationError::Months(_))), "{text}");
        }
        assert!(matches!(parse_duration("1.5s"), Err(DurationError::Fraction(_))));
        for text in
            ["18446744073709551615s1s".to_owned(), format!("{}y", "9".repeat(29)), format!("{}s", "9".repeat(99))]
        {
            assert!(matches!(parse_duration(&text), Err(DurationError::TooLong(_))), "{text}");
        }
    }

    #[test]
    fn a_setting_takes_a_number_or_a_text() {
        let number = |seconds| deserialize_seconds::<_, u32>(I64Deserializer::<Error>::new(seconds)).ok();
        assert_eq!([number(600), number(-1), number(1 << 32)], [Some(600), None, None]);
        let text = deserialize_seconds::<_, Option<u64>>(StrDeserializer::<Error>::new("1h30m"));
        assert_eq!(text.ok(), Some(Some(5400)));
    }
}
