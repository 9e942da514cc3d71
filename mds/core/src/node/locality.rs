//! The leader lets the PGs of local pools follow their volumes' gateways (docs/internals/locality.md). A new leader
//! starts every delay anew.

use super::MetadataNode;
use crate::state::{Command, Home, OsdSpace};
use ashlar_types::locality::DELAY_MAX;
use ashlar_types::{Duration, OsdId, PgId, Tick};
use std::collections::BTreeMap;

const REVIEW_EVERY: Duration = Duration::from_millis(500);
/// Added for each volume and PG, so that reviews take a small part of the leader's time at any size.
const MICROS_PER_ITEM: u64 = 200;
/// Each PG holds its requests for an activation.
const PRIMARIES_PER_REVIEW_MAX: usize = 256;
/// The time in which an OSD frees a copy that it has given up, and reports that.
const SHEDDING_TIME: Duration = Duration::from_millis(30_000);
/// A stay of this length resets the delay, and a detachment of this length ends the stay.
const LONG_STAY: Duration = Duration::from_millis(DELAY_MAX * 1000);
/// As many as a pool can have copies.
const FORMER_HOSTS_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Locality {
    review_at: Tick,
    stays: BTreeMap<PgId, Stay>,
    shedding_until: BTreeMap<OsdId, Tick>,
}

/// The time that a PG's volumes spend on one host.
#[derive(Debug, Default)]
struct Stay {
    home: Home,
    since: Tick,
    attached_at: Tick,
    /// How many of the short stays before this one have caused a copy. Each doubles the delay.
    copies_before: u32,
    has_copied: bool,
}

impl Stay {
    fn update(&mut self, host: &str, now: Tick, delay_seconds: u64) {
        if self.home.host != host {
            let has_copied = u32::from(std::mem::take(&mut self.has_copied));
            self.copies_before = if self.since + LONG_STAY <= now { 0 } else { self.copies_before + has_copied };
            let before = std::mem::replace(&mut self.home.host, host.to_owned());
            self.home.former.insert(0, before);
            self.home.former.retain(|former| former != host);
            self.home.former.truncate(FORMER_HOSTS_MAX);
            self.since = now;
        }
        let seconds = match self.copies_before {
            0 => delay_seconds,
            copies => (delay_seconds.max(1) << copies.min(DELAY_MAX.ilog2() + 1)).min(DELAY_MAX),
        };
        (self.attached_at, self.home.is_due) = (now, self.since + Duration::from_millis(seconds * 1000) <= now);
    }
}

impl MetadataNode {
    /// The commands of this tick.
    pub(super) fn review_locality(&mut self) -> Vec<Command> {
        let now = self.detector.ran();
        if now < self.locality.review_at || self.state.sliced_pools().next().is_none() {
            return Vec::new();
        }
        let mut locality = std::mem::take(&mut self.locality);
        locality.review_at = now + REVIEW_EVERY + Duration::from_micros(self.state.locality_cost() * MICROS_PER_ITEM);
        let rules = self.state.local_pools().0;
        locality.stays.retain(|pg, stay| {
            stay.home.is_due = false;
            rules.contains_key(&pg.pool) && now < stay.attached_at + LONG_STAY
        });
        let mut primaries = Vec::new();
        for (pool, delay) in rules {
            for (pg, host) in self.state.wanted_homes(pool, |gateway| self.host_of_gateway(gateway)) {
                locality.stays.entry(pg).or_default().update(host, now, delay);
                primaries.extend(self.state.local_primary(pg, host));
            }
        }
        primaries.truncate(PRIMARIES_PER_REVIEW_MAX);

        locality.shedding_until.retain(|_, until| now < *until);
        locality.shedding_until.extend(self.state.leaving_osds().map(|osd| (osd, now + SHEDDING_TIME)));
        let spaces = self.osd_usage().map(|(osd, usage)| {
            (
                osd,
                OsdSpace { used: usage.used + usage.unfilled, is_shedding: locality.shedding_until.contains_key(&osd) },
            )
        });
        let homes = locality.stays.iter().map(|(pg, stay)| (*pg, stay.home.clone())).collect();
        let moves = self.state.next_local_moves(&homes, &spaces.collect(), self.ledger.layer_blocks());
        for (next, _) in &moves {
            // A small copy moves between two reviews.
            locality.shedding_until.extend(next.from.map(|osd| (osd, now + SHEDDING_TIME)));
            locality.stays.entry(next.pg).and_modify(|stay| stay.has_copied |= stay.home.is_due);
        }
        self.locality = locality;
        let moves = (!moves.is_empty()).then_some(Command::PgsMove { moves });
        moves
            .into_iter()
            .chain((!primaries.is_empty()).then_some(Command::PrimariesFollow { pgs: primaries }))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The copies that a guest causes in a week, if it moves on among many hosts after each stay.
    fn copies(stay_minutes: u64) -> u64 {
        let (mut stay, mut copies) = (Stay::default(), 0);
        for minute in 0..7 * 24 * 60 {
            stay.update(&format!("host-{}", minute / stay_minutes), Tick(minute * 60_000_000), 300);
            if stay.home.is_due && !std::mem::replace(&mut stay.has_copied, true) {
                copies += 1;
            }
        }
        copies
    }

    #[test]
    fn frequent_migrations_stop_causing_copies() {
        assert_eq!([4, 6, 30, 12 * 60].map(copies), [0, 1, 3, 8]);
        assert_eq!(copies(25 * 60), 7, "each long stay gets its copy");
    }
}
