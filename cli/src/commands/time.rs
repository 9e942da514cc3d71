//! Moments for people.

pub use ashlar_health::text::utc;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use std::sync::LazyLock;

/// The zone of `$TZ` or `/etc/localtime`. Like the C library, this falls back to UTC.
static LOCAL: LazyLock<TimeZone> = LazyLock::new(|| {
    let setting = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    let zone = match setting.trim_start_matches(':') {
        path if path.starts_with('/') => std::fs::read(path).ok().and_then(|data| TimeZone::tzif("local", &data).ok()),
        name => TimeZone::get(name)
            .or_else(|_| TimeZoneDatabase::bundled().get(name))
            .or_else(|_| TimeZone::posix(name))
            .ok(),
    };
    zone.unwrap_or(TimeZone::UTC)
});

/// Formats seconds since 1970 like 2026-11-27 09:30:00 CET.
pub fn local(unix: u64) -> String {
    let time = i64::try_from(unix).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.map_or_else(
        || utc(unix),
        |time| time.to_zoned_datetime(LOCAL.clone()).strftime("%Y-%m-%d %H:%M:%S %Z").to_string(),
    )
}

/// Reads an age, a local time, or a time with an offset, as seconds since 1970.
pub fn parse_local(text: &str) -> Result<u64, &'static str> {
    if let Ok(age) = ashlar_types::parse_duration(text) {
        return Ok(ashlar_trust::unix_now().saturating_sub(age));
    }
    let seconds = |time: Timestamp| u64::try_from(time.as_second()).unwrap_or(0);
    let civil = |text: &str| LOCAL.to_timestamp(text.parse::<DateTime>().ok()?).ok().map(seconds);
    let as_printed = || civil(text.rsplit_once(' ')?.0).filter(|at| local(*at) == text);
    let time = text.replace(" UTC", "Z").parse().ok().map(seconds).or_else(|| civil(text)).or_else(as_printed);
    time.ok_or("expected an age such as 2h, or a time such as 2027-01-31, \"2027-01-31 08:00\" or 2027-01-31T08:00Z")
}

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
