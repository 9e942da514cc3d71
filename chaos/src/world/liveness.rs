//! Liveness: the OSDs that are down when the faults end stay down until every PG whose complete copies run is served,
//! and `what-if` says the same. Which copies are complete (R26) is worked out here from the views and the messages.

use super::{Happening, World};
use crate::aim::Aim;
use crate::clock::{Instant, SECOND};
use crate::features::Feature;
use crate::run::Reason;
use ashlar_types::control::{ControlReply, ControlRequest, PgChange};
use ashlar_types::layout::Supposition;
use ashlar_types::view::{ClusterView, PgConfig};
use ashlar_types::{Epoch, OsdId, PgId};
use std::collections::{BTreeMap, BTreeSet};

/// Covers an election of the metadata service, the detection of the failures, and R21's wait for a disk.
const SERVED_WITHIN: Instant = 30 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// Members that are out of sync, have every acknowledged write, and have not been asked to join. Each with whether
    /// its PG has had a barrier since it left.
    complete: BTreeMap<(PgId, OsdId), bool>,
    /// Members whose removal was requested in an epoch. They may be damaged.
    doubted: BTreeSet<(PgId, Epoch, OsdId)>,
    /// The OSDs that stay down, and since when.
    held: BTreeSet<OsdId>,
    held_since: Instant,
}

impl Liveness {
    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn is_held(&self, osd: OsdId) -> bool {
        self.held.contains(&osd)
    }

    pub(super) fn on_request(&mut self, request: &ControlRequest) {
        if let ControlRequest::PgChange { pg, epoch, change: PgChange::Remove(osd), .. } = request {
            self.doubted.insert((*pg, *epoch, *osd));
        }
    }

    pub(super) fn on_join_start(&mut self, pg: PgId, osd: OsdId) {
        self.complete.remove(&(pg, osd));
    }

    /// Returns how many members have been elected.
    pub(super) fn on_view(&mut self, before: &ClusterView, news: &ClusterView) -> u64 {
        let mut elected = 0;
        for (old, new) in news.pgs.values().filter_map(|new| Some((before.pgs.get(&new.pg)?, new))) {
            let (pg, is_writable) = (new.pg, new.in_sync.len() >= usize::from(new.min_size));
            if new.epoch <= old.epoch || before.code_of(pg.pool).is_some() {
                continue;
            }
            elected += u64::from(old.primary.is_none() && !new.in_sync.iter().any(|osd| old.is_in_sync(*osd)));
            // Writes may have been acknowledged in an epoch that the views have skipped.
            let is_unbroken = !is_writable && new.epoch == old.epoch.next();
            self.complete.retain(|(of, osd), _| *of != pg || (is_unbroken && new.joining().any(|it| it == *osd)));
            let is_down = |osd: &OsdId| news.osds.get(osd).or(before.osds.get(osd)).is_some_and(|info| !info.up);
            for osd in new.joining().filter(|osd| is_unbroken && old.is_in_sync(*osd)).filter(is_down) {
                if !self.doubted.contains(&(pg, old.epoch, osd)) {
                    self.complete.insert((pg, osd), false);
                }
            }
        }
        for ((pg, _), had_barrier) in &mut self.complete {
            *had_barrier |= before.barriers.iter().chain(&news.barriers).any(|barrier| barrier.pgs.contains(pg));
        }
        elected
    }
}

impl World {
    /// Called when the faults end. Aims that damage disks or roll them back need every OSD to recover.
    pub(super) fn hold_osds_down(&mut self) {
        let is_plain = |aim: Aim| !aim.is_alone() && !matches!(aim, Aim::LostBlocks | Aim::LostShards);
        if self.aim().is_some_and(is_plain) && self.plant.is_none() {
            self.liveness.held = self.osds.iter().filter(|(_, osd)| !osd.process.is_up).map(|(id, _)| *id).collect();
            self.liveness.held_since = self.now;
        }
    }

    /// Starts the held OSDs once the PGs are served without them.
    pub(super) fn check_liveness(&mut self) {
        let slowed_ends_at = self.osds.values().map(|osd| osd.slowed_ends_at).max().unwrap_or(0);
        match self.unserved() {
            Some(_) if self.now < self.liveness.held_since.max(slowed_ends_at) + SERVED_WITHIN => return,
            Some(what) => self.fail(Reason::Stuck(format!("while {:?} stay down: {what}", self.liveness.held))),
            None => self.stats.used.set(Feature::Outages, self.shape.features.has(Feature::Outages)),
        }
        self.trace(|| "the last OSDs start".to_owned());
        for osd in std::mem::take(&mut self.liveness.held) {
            self.queue.put(self.now, Happening::StartOsd(osd));
        }
    }

    fn unserved(&self) -> Option<String> {
        let held = &self.liveness.held;
        let is_known = |id: &OsdId| self.truth.osds.get(id).is_some_and(|info| info.up != held.contains(id));
        if let Some(osd) = self.osds.keys().find(|id| !is_known(id)) {
            return Some(format!("the metadata service is mistaken about {osd}"));
        }
        let machines = self.osds.values().filter_map(|osd| osd.machine.as_ref());
        let active: BTreeSet<(PgId, Epoch)> = machines.flat_map(|machine| machine.active_pgs()).collect();
        // The last `k` members of an erasure-coded PG stay in sync, and in their epoch, when one of them goes down.
        let is_served = |config: &PgConfig| {
            active.contains(&(config.pg, config.epoch)) && !config.in_sync.iter().any(|osd| held.contains(osd))
        };
        if let Some(config) = self.truth.pgs.values().find(|config| !is_served(config) && self.is_owed(config)) {
            return Some(format!("{config:?} is not served, although its complete copies run"));
        }
        let suppose = vec![Supposition::LoseOsds(held.iter().copied().collect())];
        let plan = match self.newest_state().and_then(|state| state.query(&ControlRequest::MovePlan { suppose })) {
            Some(Ok(ControlReply::MovePlan(plan))) => plan,
            other => return Some(format!("what-if answers {other:?}")),
        };
        let differs = |config: &&PgConfig| plan.unavailable.contains(&config.pg) == is_served(config);
        self.truth.pgs.values().find(differs).map(|config| format!("what-if is wrong about {config:?}"))
    }

    /// Whether the running OSDs have all that the PG needs.
    fn is_owed(&self, config: &PgConfig) -> bool {
        let (pg, truth) = (config.pg, &self.truth);
        let runs = |osd: &OsdId| !self.liveness.is_held(*osd);
        // R21: a site that is behind does not serve while the whole complete site is down.
        let is_other_site_up = |zone| self.osds.keys().any(|osd| runs(osd) && truth.zone_of(*osd) != zone);
        let behind = truth.stretch(pg.pool).map(|stretch| &stretch.behind).filter(|behind| behind.len() == 1);
        if behind.and_then(BTreeSet::first).is_some_and(|zone| !is_other_site_up(zone.as_str())) {
            return false;
        }
        let is_decided = |osd: &OsdId| {
            let chunks = self.osds[osd].machine.iter().flat_map(|machine| machine.store().chunks(pg, None, usize::MAX));
            chunks.into_iter().all(|(_, versions)| versions.newest == versions.committed)
        };
        let has_volume = || self.volumes_alive().iter().any(|volume| volume.pool == pg.pool);
        let is_complete = |osd: OsdId| {
            let had_barrier = self.liveness.complete.get(&(pg, osd));
            runs(&osd) && had_barrier.is_some_and(|had_barrier| !had_barrier || (is_decided(&osd) && has_volume()))
        };
        config.in_sync.iter().filter(|osd| runs(osd)).count() >= usize::from(truth.data_shards(pg.pool))
            || config.joining().any(is_complete)
    }
}
