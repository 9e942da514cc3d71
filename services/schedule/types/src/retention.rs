//! Which copies a schedule keeps. The rules count copies instead of measuring their age, so neither an outage nor a wrong
//! clock can make all of them expire.

use crate::Zone;
use ashlar_types::format_duration;
use ashlar_types::lock::LockRule;
use ashlar_types::tagged::is_default;
use jiff::ZonedDateTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// A copy stays if any rule keeps it. `daily: 7` keeps the newest copy of each of the last seven days that have one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub yearly: u32,
    /// Each run locks the newest copies, which then stay whatever the rules say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock: Option<LockRule>,
}

impl Retention {
    /// Takes the times of a volume's copies, newest first, and returns for each whether it stays. The first always does.
    pub fn keeps(&self, zone: &Zone, newest_first: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let mut rules =
            [self.hourly, self.daily, self.weekly, self.monthly, self.yearly].map(|count| (count, BTreeSet::new()));
        let keeps = |(position, at): (usize, u64)| {
            let mut is_kept = position < self.last.max(1) as usize;
            for ((count, seen), period) in rules.iter_mut().zip(periods(&zone.local(at))) {
                is_kept |= seen.len() < *count as usize && seen.insert(period);
            }
            is_kept
        };
        newest_first.into_iter().enumerate().map(keeps).collect()
    }

    pub fn total(&self) -> u64 {
        [self.last, self.hourly, self.daily, self.weekly, self.monthly, self.yearly].into_iter().map(u64::from).sum()
    }
}

/// Numbers the hour, day, ISO week, month and year of a time. The hour that repeats in autumn counts as two.
fn periods(time: &ZonedDateTime) -> [i64; 5] {
    let within = |year: i16, part: i16| i64::from(year) * 1000 + i64::from(part);
    let week = time.date().iso_week_date();
    [
        time.timestamp().as_second() - i64::from(time.minute()) * 60 - i64::from(time.second()),
        within(time.year(), time.day_of_year()),
        within(week.year(), week.week().into()),
        within(time.year(), time.month().into()),
        time.year().into(),
    ]
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules = [
            (self.hourly, "hourly"),
            (self.daily, "daily"),
            (self.weekly, "weekly"),
            (self.monthly, "monthly"),
            (self.yearly, "yearly"),
        ];
        let rules = rules.iter().filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}"));
        let last = (self.last > 0).then(|| format!("last {}", self.last));
        let lock = self.lock.map(|lock| format!("locked for {} ({})", format_duration(lock.seconds), lock.mode));
        f.write_str(&last.into_iter().chain(rules).chain(lock).collect::<Vec<_>>().join(", "))
    }
}
