//! Intervals, cron expressions and time zones.

use crate::Invalid;
use ashlar_types::format_duration;
use croner::parser::{CronParser, FixedTimeRule};
use croner::{CivilDateTime, CronDateTime, CronError, Resolution, Weekday};
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;

const INTERVAL_DAYS_MAX: u64 = 366;
const SAMPLE_SECONDS: u64 = 2 * ashlar_types::lock::LOCK_SECONDS_MAX;
const CRON_BYTES_MAX: usize = 255;
const FIELDS: [&str; 5] =
    ["minute (0-59)", "hour (0-23)", "day of the month (1-31)", "month (1-12 or JAN-DEC)", "weekday (0-7 or SUN-SAT)"];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Timing {
    /// Seconds.
    Every(u64),
    /// In the library's dialect, which every release reads alike. [`Timing::cron`] converts to it.
    Cron(String),
}

impl Timing {
    /// The timing of a crontab's expression. To Vixie cron, a day field that begins with `*`, such as `*/2`, makes both
    /// day fields apply. The library lets either apply, unless the weekday has a `+` in front.
    pub fn cron(typed: &str) -> Timing {
        // An expression that was copied from a file or a web page may have tabs, a line end or no-break spaces.
        let mut fields: Vec<String> = typed.split_whitespace().map(str::to_owned).collect();
        if let [_, _, day, _, weekday] = &mut fields[..]
            && has_stepped_star(day, weekday)
            && !weekday.starts_with('+')
        {
            weekday.insert(0, '+');
        }
        Timing::Cron(fields.join(" "))
    }

    /// The cron expression as it was typed.
    pub fn expression(&self) -> Option<String> {
        let Timing::Cron(text) = self else { return None };
        Some(match text.split(' ').collect::<Vec<_>>()[..] {
            [_, _, day, _, weekday] if has_stepped_star(day, weekday.trim_start_matches('+')) => {
                text.replace(" +", " ")
            }
            _ => text.clone(),
        })
    }

    /// The first time after `now`. Intervals count from `due`, so that late runs do not make a schedule drift.
    pub fn next(&self, zone: &Zone, due: u64, now: u64) -> Result<u64, Invalid> {
        match self {
            Timing::Every(seconds) if (1..=INTERVAL_DAYS_MAX * 86_400).contains(seconds) => {
                Ok(now.saturating_add(seconds - now.saturating_sub(due) % seconds))
            }
            Timing::Every(_) => Err(Invalid(format!("the interval must be 1 second to {INTERVAL_DAYS_MAX} days"))),
            Timing::Cron(text) => next_match(text, zone.local(now)).map_err(|why| {
                let shown: String = self.expression().unwrap_or_default().chars().take(60).collect();
                Invalid(format!("invalid cron expression {shown:?}: {why}"))
            }),
        }
    }

    /// Whether some period of `seconds` has more than `count` planned runs.
    pub(crate) fn exceeds(&self, zone: &Zone, count: u64, seconds: u64) -> bool {
        match self {
            Timing::Every(interval) => count.saturating_mul(*interval) < seconds,
            Timing::Cron(_) if count * 60 >= seconds => false,
            Timing::Cron(_) => {
                // An expression repeats itself, so a few such periods are a fair sample.
                let runs = std::iter::successors(Some(0), |at| self.next(zone, *at, *at).ok()).skip(1);
                let runs: Vec<u64> =
                    runs.take(3 * (count as usize + 1)).take_while(|at| *at < SAMPLE_SECONDS).collect();
                runs.iter().zip(runs.iter().skip(count as usize)).any(|(first, last)| last - first < seconds)
            }
        }
    }
}

/// Whether both day fields are restricted, and one of them begins with `*` all the same.
fn has_stepped_star(day: &str, weekday: &str) -> bool {
    let is_restricted = |field: &str| !matches!(field.split(',').next(), Some("*" | "?"));
    is_restricted(day) && is_restricted(weekday) && (day.starts_with('*') || weekday.starts_with('*'))
}

fn next_match(text: &str, after: ZonedDateTime) -> Result<u64, String> {
    if text.len() > CRON_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic() || b" \t".contains(&byte)) {
        return Err(format!("use at most {CRON_BYTES_MAX} printable ASCII characters"));
    }
    let fields: Vec<&str> = text.split_whitespace().collect();
    let parser = CronParser::builder().sloppy_ranges(true);
    let cron = match fields[..] {
        [name] if name.starts_with('@') => {
            parser.build().parse(name).map_err(|_| "use @hourly, @daily, @weekly, @monthly or @yearly")?
        }
        [minute, hour, ..] if fields.len() == FIELDS.len() => {
            // Vixie cron's test for the jobs that run exactly once when the clocks change.
            let is_fixed = !minute.starts_with('*') && !hour.starts_with('*');
            let rule = if is_fixed { FixedTimeRule::All } else { FixedTimeRule::NoWildcard };
            let parser = parser.fixed_time_rule(rule).build();
            parser.parse(text).map_err(|error| wrong_field(&parser, &fields).unwrap_or_else(|| error.to_string()))?
        }
        _ => return Err(format!("it needs 5 fields (minute, hour, day, month, weekday), and has {}", fields.len())),
    };
    let next =
        cron.find_next_occurrence(&Local(after), false).map_err(|_| "no date matches it, so it would never run")?;
    Ok(next.0.timestamp().as_second().unsigned_abs())
}

/// The library's errors do not name the field.
fn wrong_field(parser: &CronParser, fields: &[&str]) -> Option<String> {
    (0..FIELDS.len()).find_map(|at| {
        let mut alone = ["*"; FIELDS.len()];
        alone[at] = fields[at];
        parser.parse(&alone.join(" ")).is_err().then(|| format!("{:?} is not a valid {}", fields[at], FIELDS[at]))
    })
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Timing::Every(seconds) => write!(f, "every {}", format_duration(*seconds)),
            Timing::Cron(text) => {
                let typed = self.expression().unwrap_or_default();
                // Release 0.2.0 stored such an expression as it was typed, and the schedule keeps its days.
                let differs = Timing::cron(text) != *self;
                write!(f, "{typed}{}", if differs { " on days that match either day field" } else { "" })
            }
        }
    }
}

#[derive(Clone, Debug)]
pub struct Zone(TimeZone);

impl Zone {
    /// Prefers the host's database, which is updated more often than the one in this binary. jiff reads and caches it.
    pub fn named(name: &str) -> Result<Zone, Invalid> {
        let found = TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name)).ok();
        // `localtime` would mean another zone on each host.
        found.filter(|zone| !zone.is_unknown() && !name.eq_ignore_ascii_case("localtime")).map(Zone).ok_or_else(|| {
            let shown: String = name.chars().take(60).collect();
            Invalid(format!("unknown time zone {shown:?}: use an IANA name, such as Europe/Berlin or UTC"))
        })
    }

    pub fn format(&self, at: u64) -> String {
        self.local(at).strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
    }

    pub(crate) fn local(&self, at: u64) -> ZonedDateTime {
        timestamp(at).to_zoned_datetime(self.0.clone())
    }
}

impl Default for Zone {
    fn default() -> Zone {
        Zone(TimeZone::UTC)
    }
}

pub(crate) fn timestamp(at: u64) -> Timestamp {
    i64::try_from(at).ok().and_then(|at| Timestamp::from_second(at).ok()).unwrap_or(Timestamp::MAX)
}

/// Adapts jiff 0.2 to croner, whose own adapter needs jiff 1.
#[derive(Clone)]
struct Local(ZonedDateTime);

impl CronDateTime for Local {
    fn to_civil(&self) -> CivilDateTime {
        let Local(at) = self;
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(|part| part as u32);
        let date = croner::CivilDate::from_parts_unchecked(at.year().into(), month, day);
        CivilDateTime::new(date, croner::CivilTime::from_parts_unchecked(hour, minute, second))
    }

    fn civil_weekday(&self) -> Weekday {
        Weekday::from_days_from_sunday(self.0.weekday().to_sunday_zero_offset() as u32)
    }

    fn resolve_civil(&self, at: CivilDateTime) -> Result<Resolution<Local>, CronError> {
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(|part| part as i8);
        let resolve = || -> Result<_, jiff::Error> {
            let civil = jiff::civil::DateTime::new(at.year() as i16, month, day, hour, minute, second, 0)?;
            let found = self.0.time_zone().to_ambiguous_zoned_datetime(civil);
            Ok(match found.offset() {
                AmbiguousOffset::Gap { .. } => Resolution::Gap,
                AmbiguousOffset::Unambiguous { .. } => Resolution::Single(Local(found.earlier()?)),
                AmbiguousOffset::Fold { .. } => {
                    Resolution::Ambiguous(Local(found.clone().earlier()?), Local(found.later()?))
                }
            })
        };
        resolve().map_err(|_| CronError::InvalidDate)
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Local> {
        self.0.checked_add(SignedDuration::from_secs(seconds)).ok().map(Local)
    }

    fn cmp_instant(&self, other: &Local) -> Ordering {
        self.0.cmp(&other.0)
    }
}
