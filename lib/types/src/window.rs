//! A daily time window in UTC.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const DAY_MINUTES: u16 = 24 * 60;

/// A part of each day in UTC, by minutes from midnight: up to the end, which is not in it. Goes around midnight where the end is not after the beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DailyWindow {
    from: u16,
    to: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a daily time window such as 01:00-05:00 (UTC, from 00:00 to 24:00)")]
pub struct WindowError;

impl DailyWindow {
    pub const WHOLE_DAY: DailyWindow = DailyWindow { from: 0, to: DAY_MINUTES };

    /// Whether it is open at a time, in seconds since 1970.
    pub fn contains(self, unix: u64) -> bool {
        let minute = (unix / 60 % u64::from(DAY_MINUTES)) as u16;
        match self.from < self.to {
            true => (self.from..self.to).contains(&minute),
            false => minute >= self.from || minute < self.to,
        }
    }
}

impl FromStr for DailyWindow {
    type Err = WindowError;
    fn from_str(text: &str) -> Result<DailyWindow, WindowError> {
        let (from, to) = text.split_once('-').ok_or(WindowError)?;
        let (from, to) = (minute(from.trim_end())?, minute(to.trim_start())?);
        // Is that a day or nothing?
        if from == to || from == DAY_MINUTES {
            return Err(WindowError);
        }
        Ok(DailyWindow { from, to })
    }
}

impl TryFrom<String> for DailyWindow {
    type Error = WindowError;
    fn try_from(text: String) -> Result<DailyWindow, WindowError> {
        text.parse()
    }
}

impl From<DailyWindow> for String {
    fn from(window: DailyWindow) -> String {
        window.to_string()
    }
}

fn minute(text: &str) -> Result<u16, WindowError> {
    let (hour, minute) = text.split_once(':').ok_or(WindowError)?;
    let number = |text: &str, digits_min: usize| {
        let is_number = (digits_min..=2).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<u16>().ok().filter(|_| is_number).ok_or(WindowError)
    };
    let (hour, minute) = (number(hour, 1)?, number(minute, 2)?);
    let minutes = hour * 60 + minute;
    if minute < 60 && minutes <= DAY_MINUTES { Ok(minutes) } else { Err(WindowError) }
}

impl fmt::Display for DailyWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.from, self.to);
        write!(f, "{:02}:{:02}-{:02}:{:02}", from / 60, from % 60, to / 60, to % 60)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_a_part_of_each_day() {
        let open = |text: &str, time: &str| {
            let at = u64::from(minute(time).expect("a time")) * 60;
            text.parse::<DailyWindow>().expect("a window").contains(1_796_083_200 + at)
        };
        assert!(open("01:00-05:00", "01:00") && open("01:00-05:00", "04:59"));
        assert!(!open("01:00-05:00", "00:59") && !open("01:00-05:00", "05:00"));
        assert!(open("22:30-04:00", "23:00") && open("22:30-04:00", "03:59") && !open("22:30-04:00", "12:00"));
        assert!(open("00:00-24:00", "00:00") && open("00:00-24:00", "23:59"));
        assert_eq!("00:00-24:00".parse(), Ok(DailyWindow::WHOLE_DAY));
        for text in ["1:00-5:30", "1:00 - 5:30", "01:00 -05:30"] {
            assert_eq!(text.parse::<DailyWindow>().expect("a window").to_string(), "01:00-05:30");
        }
        for text in ["01:00-05:00", "22:30-04:00", "00:00-24:00"] {
            assert_eq!(text.parse::<DailyWindow>().expect("a window").to_string(), text);
        }
    }

    #[test]
    fn what_is_no_window_is_refused() {
        for text in [
            "",
            "01:00",
            "01:00-",
            "1:0-5:0",
            "01:00-25:00",
            "01:60-02:00",
            "05:00-05:00",
            "24:00-01:00",
            "a-b",
            "01:00-05:00 ",
            "+1:00-05:00",
        ] {
            assert_eq!(text.parse::<DailyWindow>(), Err(WindowError), "{text:?}");
        }
    }
}
