//! Points in time as the API says them.

use serde::{Deserialize, Serialize, Serializer};

/// Microseconds since 1970, UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Time(pub i64);

impl Time {
    /// `2026-11-21T01:45:44.581896`: without a zone, which clients take for UTC.
    pub fn text(self) -> String {
        // Out of jiff's range are only times that no clock has ever said.
        let time = jiff::Timestamp::from_microsecond(self.0).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
        format!("{:.6}", jiff::tz::Offset::UTC.to_datetime(time))
    }

    /// Milliseconds since 1970.
    pub fn millis(self) -> u64 {
        u64::try_from(self.0 / 1000).unwrap_or(0)
    }

    /// Seconds since 1970.
    pub fn unix(self) -> u64 {
        u64::try_from(self.0 / 1_000_000).unwrap_or(0)
    }
}

/// For `#[serde(serialize_with)]` of what clients see.
pub fn as_text<S: Serializer>(time: &Time, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time.text())
}

/// The same of a time that may not have come.
pub fn as_text_or_null<S: Serializer>(time: &Option<Time>, serializer: S) -> Result<S::Ok, S::Error> {
    match time {
        Some(time) => serializer.serialize_str(&time.text()),
        None => serializer.serialize_none(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_in_utc_with_microseconds_and_without_a_zone() {
        assert_eq!(Time(1_795_225_544_581_896).text(), "2026-11-21T01:45:44.581896");
        assert_eq!(Time(1_795_225_544_000_000).text(), "2026-11-21T01:45:44.000000");
    }
}
