//! Moments for people.

use jiff::civil::DateTime;
use jiff::tz::Offset;

/// Like 2026-11-27 08:30:00 UTC. By the proleptic Gregorian calendar, for any number: jiff ends with the year 9999.
pub fn utc(unix: u64) -> String {
    let (days, second) = (unix / 86_400, unix % 86_400);
    let (year, month, day) = date(days);
    format!("{year:04}-{month:02}-{day:02} {:02}:{:02}:{:02} UTC", second / 3600, second / 60 % 60, second % 60)
}

/// Seconds since 1970 of a moment as OpenStack writes it: 2026-11-27T08:30:00.000000.
pub fn parse_utc(text: &str) -> Option<u64> {
    let moment: DateTime = text.get(..19)?.parse().ok()?;
    u64::try_from(Offset::UTC.to_timestamp(moment).ok()?.as_second()).ok()
}

/// Of days since 1970-01-01. Years begin in March here, so that the day that leap years add is their last; 400 of them have 146,097 days.
fn date(days: u64) -> (u64, u64, u64) {
    let since_march_0000 = days + 719_468;
    let (era, day_of_era) = (since_march_0000 / 146_097, since_march_0000 % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    // From March on, five months have 153 days.
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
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
