//! Lists, counts and times in messages.

use ashlar_types::job::JobKind;
use jiff::Timestamp;
use std::fmt::Display;

pub(crate) const HOUR: u64 = 60 * 60;
pub(crate) const DAY: u64 = 24 * HOUR;

pub(crate) fn join(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Names the first three items, and counts the rest.
pub fn name_some(items: impl ExactSizeIterator<Item = impl Display>) -> String {
    const NAMED: usize = 3;
    match (items.len().saturating_sub(NAMED), join(items.take(NAMED))) {
        (0, names) => names,
        (more, names) => format!("{names}, {more} more"),
    }
}

/// Puts a number before a noun whose plural is regular.
pub(crate) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Quotes a name for the shell if it needs that. Daemons choose their own names and those of their hosts.
pub(crate) fn quote(name: impl Display) -> String {
    let name = name.to_string();
    match !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-:@".contains(c)) {
        true => name,
        false => format!("'{}'", name.replace('\'', r"'\''")),
    }
}

/// Formats seconds since 1970 like 2026-11-27 08:30:00 UTC. A time beyond the year 9999 is shown as a number.
pub fn utc(unix: u64) -> String {
    match i64::try_from(unix).ok().and_then(|seconds| Timestamp::from_second(seconds).ok()) {
        Some(time) => time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
        None => format!("{unix} s after 1970-01-01 00:00:00 UTC"),
    }
}

/// Whether the Proxmox VE plugin has named this volume, as in `guests.vm-100-disk-0`.
pub fn is_proxmox_disk(name: &str) -> bool {
    let has_guest = |rest: &str| rest.split_once('-').is_some_and(|(guest, _)| guest.parse::<u32>().is_ok());
    [".vm-", ".base-"].into_iter().any(|kind| name.split_once(kind).is_some_and(|(_, rest)| has_guest(rest)))
}

/// The verb for a running job, as in "flattening db".
pub fn doing(kind: JobKind) -> &'static str {
    match kind {
        JobKind::Flatten => "flattening",
        JobKind::Zero => "zeroing",
        JobKind::Shrink(_) => "shrinking",
        JobKind::Migrate(_) => "migrating",
    }
}
