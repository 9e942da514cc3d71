//! Which scrubs are due, by each PG's last one (docs/guide/disks.md#scrubbing).

use crate::state::{ClusterState, Outcome, mix};
use ashlar_types::scrub::{ScrubTarget, scrub_interval};
use ashlar_types::view::PgConfig;
use ashlar_types::{OsdId, PgId, PoolId};
use std::collections::{BTreeMap, BTreeSet};

/// A stored time that is further ahead than this many seconds came from a wrong clock.
const FUTURE_MAX: u64 = 24 * 60 * 60;

/// The scrubs that OSDs take part in.
#[derive(Default)]
struct Load {
    primaries: BTreeSet<Option<OsdId>>,
    members: BTreeMap<OsdId, usize>,
}

impl Load {
    /// A primary runs one scrub at a time. On average, that involves each OSD in as many scrubs as a PG has members.
    fn has_room(&self, config: &PgConfig) -> bool {
        let has_room = |osd: &OsdId| self.members.get(osd).is_none_or(|scrubs| *scrubs < config.in_sync.len());
        !self.primaries.contains(&config.primary) && config.in_sync.iter().all(has_room)
    }

    fn add(&mut self, config: &PgConfig) {
        self.primaries.insert(config.primary);
        config.in_sync.iter().for_each(|osd| *self.members.entry(*osd).or_default() += 1);
    }
}

impl ClusterState {
    pub(in crate::state) fn scrubs_schedule(&mut self, now: u64, pgs: &[(PgId, bool)]) -> Outcome {
        let pools: Vec<PoolId> = self.pools_without_scrub_schedule(now).collect();
        self.placement.scrubs_since.extend(pools.into_iter().map(|pool| (pool, now)));
        for (pg, deep) in pgs {
            if self.placement.pgs.contains_key(pg) && self.scrub_of(*pg).wish.is_none() {
                self.scrub_start(&ScrubTarget::Pgs(vec![*pg]), *deep)?;
            }
        }
        self.done()
    }

    pub(crate) fn scrubs_since(&self) -> &BTreeMap<PoolId, u64> {
        &self.placement.scrubs_since
    }

    pub(crate) fn pools_without_scrub_schedule(&self, now: u64) -> impl Iterator<Item = PoolId> {
        let has_none =
            move |pool: &PoolId| self.placement.scrubs_since.get(pool).is_none_or(|since| is_future(*since, now));
        self.placement.pools.keys().copied().filter(has_none)
    }

    /// Chooses the scrubs that are due and can begin at once, those due longest first. A request that waited in a queue
    /// could begin after its window. A pool's schedule starts `now` if no start is stored.
    pub(crate) fn scrubs_due(&self, now: u64, is_postponed: impl Fn(PgId) -> bool) -> Vec<(PgId, bool)> {
        let (mut load, mut due) = (Load::default(), Vec::new());
        let can_scrub = |config: &&PgConfig| config.primary.is_some() && config.joining().all(|osd| !self.is_up(osd));
        for config in self.placement.pgs.values().map(|pg| &pg.value).filter(can_scrub) {
            let (pg, scrub) = (config.pg, self.scrub_of(config.pg));
            if scrub.wish.is_some() {
                load.add(config);
            } else if !is_postponed(pg) {
                let since = self.placement.scrubs_since.get(&pg.pool).copied().unwrap_or(now);
                let due_at = |deep: bool| {
                    let is_open = self.settings().window_of_scrub(deep).contains(now);
                    Some(due_at(pg, deep, scrub.ended_at(deep), since, now)).filter(|at| is_open && *at <= now)
                };
                let (shallow, deep) = (due_at(false), due_at(true));
                due.extend(shallow.into_iter().chain(deep).min().map(|at| (at, config, deep.is_some())));
            }
        }
        due.sort_by_key(|(at, ..)| *at);
        let mut chosen = Vec::new();
        for (_, config, deep) in due {
            if load.has_room(config) {
                load.add(config);
                chosen.push((config.pg, deep));
            }
        }
        chosen
    }
}

fn is_future(at: u64, now: u64) -> bool {
    at.saturating_sub(now) > FUTURE_MAX
}

/// Each scrub comes up to a quarter of the interval early, so that PGs which were scrubbed together drift apart. First
/// scrubs are spread over most of it.
fn due_at(pg: PgId, deep: bool, last: Option<u64>, since: u64, now: u64) -> u64 {
    let interval = scrub_interval(deep);
    let (from, spread) = match last {
        Some(last) if is_future(last, now) => return 0,
        Some(last) => (last, interval / 4),
        None => (since, interval / 8 * 7),
    };
    let early = mix(mix(u64::from(pg.pool.0) << 32 | u64::from(pg.index)) ^ from) % spread;
    from.saturating_add(interval - early)
}
