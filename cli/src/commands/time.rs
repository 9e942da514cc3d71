//! Moments for people.

pub use ashlar_health::text::utc;
use jiff::civil::DateTime;
use jiff::tz::Offset;

/// Seconds since 1970 of a moment as OpenStack writes it: 2026-11-27T08:30:00.000000.
pub fn parse_utc(text: &str) -> Option<u64> {
    let moment: DateTime = text.get(..19)?.parse().ok()?;
    u64::try_from(Offset::UTC.to_timestamp(moment).ok()?.as_second()).ok()
}

#[cfg(test)]
mod tests {
    use super::{parse_utc, utc};

    #[test]
    fn moments_are_dates() {
        for (unix, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_709_251_199, "2024-02-29 23:59:59 UTC"),
            (1_796_083_200, "2026-12-01 00:00:00 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(utc(unix), text);
            assert_eq!(parse_utc(&text.replace(" UTC", ".5").replace(' ', "T")), Some(unix));
        }
        assert!(utc(u64::MAX).ends_with(" UTC"));
    }
}
