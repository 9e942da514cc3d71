//! Where OSDs stand and how much they are to hold, and PGs that exchange members for it. What moves is decided by planner.rs, by the leader; here it is
//! checked and begun. A new member joins as any other (R8), and who is to leave goes with the epoch in which enough others are in sync (pg.rs).
//! T1: members that are leaving are members, and not all of them. T2: of each member that came later it is known since when (`Turnover::since`).

use crate::state::format::placement_v9::spread;
use crate::state::placement::pools::pool::PoolRecord;
use crate::state::{ClusterState, Outcome, Revised, changed, check_text, invalid, not_found, unavailable, wrong_state};
use ashlar_types::control::{AUTOMATIC, ControlError, ControlReply};
use ashlar_types::layout::{FailureDomain, Layout, OsdChange, OsdPlace, Out, PgMove, Turnover, default_min_size};
use ashlar_types::recovery::MoveGoal;
use ashlar_types::view::PgConfig;
use ashlar_types::{BootId, Epoch, Name, OsdId, PgId, Revision};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const WEIGHT_MAX: u32 = 1000;
/// An OSD that is silent is out only as long as so many of three stay in: more at once are no lost disks but a lost network.
const IN_OF_THREE: usize = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::state) struct Places {
    modified: Revision,
    pub(in crate::state) osds: BTreeMap<OsdId, OsdPlace>,
    pub(in crate::state) is_paused: bool,
    pub(in crate::state) turnovers: BTreeMap<PgId, Revised<Turnover>>,
}

impl ClusterState {
    pub(in crate::state) fn layout_since(&self, revision: Revision) -> Option<Layout> {
        let modified =
            self.placement.places.modified.max(self.placement.splits.doubled).max(self.placement.operations.modified);
        // A state of an older version has it, and never said so.
        (modified > revision || revision == Revision(0)).then(|| Layout {
            osds: self.placement.places.osds.clone(),
            domains: self.placement.pools.values().map(|p| (p.value.info.id, p.value.failure_domain)).collect(),
            is_paused: self.placement.places.is_paused,
            pg_targets: self.pg_targets(),
            fixed_min_sizes: self.pools_with_fixed_min_size(),
            classes: self.classes(),
            scopes: self.scopes(),
            drives: self.drives(),
            sites: self.placement.sites.clone(),
            has_expendable: self.has_expendable(),
            deleted_pools: self.placement.deleted_pools.keys().copied().collect(),
            operations: self.placement.operations.value.clone(),
            level: Some(self.level()),
        })
    }

    pub(in crate::state) fn turnovers_since(&self, revision: Revision) -> BTreeMap<PgId, Turnover> {
        changed(&self.placement.places.turnovers, revision, Turnover::clone)
    }

    pub(in crate::state) fn layout_changes(&mut self) {
        self.placement.places.modified = self.touch_view();
    }

    pub(in crate::state) fn place(&self, osd: OsdId) -> OsdPlace {
        self.placement.places.osds.get(&osd).cloned().unwrap_or_default()
    }

    pub(in crate::state) fn set_place(&mut self, osd: OsdId, place: OsdPlace) {
        self.placement.places.osds.insert(osd, place);
        self.layout_changes();
    }

    pub(crate) fn is_removed(&self, osd: OsdId) -> bool {
        self.placement.places.osds.get(&osd).is_some_and(|place| place.out == Some(Out::Removed))
    }

    pub(in crate::state) fn is_to_hold(&self, osd: OsdId) -> bool {
        !self.place(osd).takes_nothing()
    }

    pub(in crate::state) fn osd_set(&mut self, osd: OsdId, change: &OsdChange) -> Outcome {
        if !self.placement.osds.contains_key(&osd) || self.is_removed(osd) {
            return Err(not_found("OSD", osd));
        }
        let before = self.place(osd);
        let place = changed_place(before.clone(), change)?;
        if place == before {
            return self.unchanged();
        }
        self.set_place(osd, place);
        self.begin_osd_job(osd, &before);
        self.grow_automatic_replicas();
        self.done()
    }

    /// It was down for as long as the leader is patient.
    pub(in crate::state) fn osd_silent(&mut self, osd: OsdId, boot: BootId) -> Outcome {
        let place = self.place(osd);
        let is_missed = self.is_present(osd, boot) && !self.is_up(osd) && !self.is_in_maintenance(osd);
        if is_missed && place.out.is_none() && self.may_be_silent() {
            self.set_place(osd, OsdPlace { out: Some(Out::Silent), ..place });
            return self.done();
        }
        self.unchanged()
    }

    fn may_be_silent(&self) -> bool {
        let known = self.placement.osds.keys().filter(|osd| !self.is_removed(**osd)).count();
        let silent = self.placement.places.osds.values().filter(|place| place.out == Some(Out::Silent)).count();
        (known - silent - 1) * 3 >= known * IN_OF_THREE
    }

    /// The OSDs that the leader may declare silent: down, not out yet, and not in maintenance.
    pub(crate) fn missed(&self) -> Vec<(OsdId, BootId)> {
        let infos = self.placement.osds.values().map(|o| &o.value.info).filter(|o| !o.up && o.boot != BootId(0));
        // The copies of a site that is down have nowhere to go, and must not be replaced while its OSDs start again.
        let down: Vec<&str> = self.site_names().filter(|zone| self.is_site_down(zone)).collect();
        let awaits_site = |osd| {
            down.contains(&self.zone_of(osd))
                && self.placement.pgs.of_member(osd).all(|config| self.is_stretched(config.pg.pool))
        };
        infos
            .filter(|o| self.place(o.id).out.is_none() && !self.is_in_maintenance(o.id) && !awaits_site(o.id))
            .map(|o| (o.id, o.boot))
            .collect()
    }

    pub(in crate::state) fn heard_again(&mut self, osd: OsdId) {
        let place = self.place(osd);
        if place.out == Some(Out::Silent) {
            self.set_place(osd, OsdPlace { out: None, ..place });
        }
    }

    pub(in crate::state) fn osd_remove(&mut self, osd: OsdId) -> Outcome {
        if !self.placement.osds.contains_key(&osd) || self.is_removed(osd) {
            return Err(not_found("OSD", osd));
        }
        if self.is_up(osd) {
            return Err(wrong_state(format!("{osd} is up; stop its daemon first")));
        }
        self.check_not_last(osd)?;
        let copies = self.placement.pgs.roles(osd).member;
        if copies > 0 {
            return Err(wrong_state(format!(
                "{osd} is a member of {copies} placement groups; run `ashlar osd drain {} --wait` first to move them \
                 to other OSDs. With --force they have one copy fewer until another OSD can take it",
                osd.0
            )));
        }
        self.end_jobs_like(MoveGoal::Drain(osd));
        let place = OsdPlace { out: Some(Out::Removed), ..self.place(osd) };
        self.set_place(osd, place);
        self.keep_zone_of_host(osd);
        self.done()
    }

    pub(in crate::state) fn balance_pause(&mut self, paused: bool) -> Outcome {
        if self.placement.places.is_paused == paused {
            return self.unchanged();
        }
        self.placement.places.is_paused = paused;
        self.layout_changes();
        self.done()
    }

    pub(in crate::state) fn pool_set_copies(
        &mut self,
        name: &Name,
        replicas: Option<u8>,
        min_size: Option<u8>,
        domain: Option<FailureDomain>,
    ) -> Outcome {
        self.check_stays_stretched(name, |copies| {
            replicas.is_some_and(|replicas| replicas != 2 * copies)
                || min_size > Some(copies)
                || domain == Some(FailureDomain::Zone)
        })?;
        let is_stretched = self.is_stretched(self.pool_for_volume(Some(name))?);
        self.set_copies(name, replicas, min_size, domain, is_stretched)
    }

    /// `is_stretched`: whether the pool is stretched after the change.
    pub(in crate::state) fn set_copies(
        &mut self,
        name: &Name,
        replicas: Option<u8>,
        min_size: Option<u8>,
        domain: Option<FailureDomain>,
        is_stretched: bool,
    ) -> Outcome {
        let pool = self
            .placement
            .pools
            .values()
            .find(|p| p.value.info.name == *name)
            .ok_or_else(|| not_found("pool", name))?;
        let before = pool.value.clone();
        let mut info = before.info.clone();
        let id = info.id;
        self.check_code_stays(id, replicas)?;
        let follows = self.has_automatic_redundancy();
        if !follows && [replicas, min_size].contains(&Some(AUTOMATIC)) {
            return Err(invalid("automatic replicas and min_size need level 8; run `ashlar upgrade finish` first"));
        }
        let has_automatic_replicas = replicas.map_or(before.has_automatic_replicas, |count| count == AUTOMATIC);
        info.replicas = match replicas {
            Some(AUTOMATIC) => self.automatic_replicas(id),
            other => other.unwrap_or(info.replicas),
        };
        let fixed_min_size;
        (fixed_min_size, info.min_size) = match (min_size, replicas) {
            _ if follows => self.next_min_size(id, info.replicas, min_size, is_stretched),
            (None, Some(replicas)) => (None, info.min_size.min(default_min_size(replicas, None, false))),
            _ => (None, min_size.unwrap_or(info.min_size)),
        };
        match self.code_of(id) {
            Some(code) => self.check_coded_min_size(code, info.min_size)?,
            None => {
                let able = self.osds_for(&self.scope_of(id)).count();
                crate::state::placement::pools::pool::check_copies(
                    info.replicas,
                    info.min_size,
                    able.max(usize::from(before.info.replicas)),
                )?;
            }
        }
        if info.replicas > before.info.replicas {
            self.check_drives(&self.scope_of(id), info.replicas, "copies")?;
        }
        let needs_more = |config: &&PgConfig| config.pg.pool == id && config.in_sync.len() < info.min_size.into();
        let waiting = self.placement.pgs.values().map(|pg| &pg.value).filter(needs_more).count();
        // A number that an operator gives is in force at once. One that follows the replicas waits for each PG.
        let is_given = min_size.is_some_and(|min_size| min_size != AUTOMATIC);
        if is_given && info.min_size > before.info.min_size && waiting > 0 {
            return Err(unavailable(format!(
                "{waiting} placement groups have fewer than {} copies now, and would stop accepting writes; wait \
                 until all are in sync",
                info.min_size
            )));
        }
        let failure_domain = domain.unwrap_or(before.failure_domain);
        if failure_domain != before.failure_domain {
            self.check_scope(&self.scope_of(id), info.replicas, failure_domain)?;
        }
        let value =
            PoolRecord { info: info.clone(), failure_domain, fixed_min_size, has_automatic_replicas, ..before.clone() };
        if value == before {
            return Ok(ControlReply::Pool(info));
        }
        self.layout_changes();
        self.placement.pools.insert(id, Revised { modified: self.view_revision, value });
        self.pgs_follow_min_size(id);
        self.begin_pool_job(before.info);
        Ok(ControlReply::Pool(info))
    }

    /// What the leader has planned, as far as each PG is still as it was then.
    pub(in crate::state) fn pgs_move(&mut self, moves: &[(PgMove, Epoch)]) -> Outcome {
        let mut is_any = false;
        for (next, epoch) in moves {
            let next = &self.keeping_positions(*next);
            let Some(config) = self.placement.pgs.get(&next.pg).map(|pg| &pg.value) else { continue };
            let leaving = self.leaving(next.pg);
            let stays = |osd: OsdId| config.is_member(osd) && !leaving.contains(&osd);
            let is_present = config.epoch == *epoch && !self.is_turning_over(config);
            let from = next.from.is_none_or(stays);
            let to = next.to.is_none_or(|osd| self.placement.osds.contains_key(&osd) && !stays(osd));
            let staying = config.members.iter().filter(|osd| stays(**osd)).count();
            let wanted = usize::from(self.placement.pools[&next.pg.pool].value.info.replicas);
            let is_useful = match (next.from, next.to) {
                (Some(_), Some(_)) => true,
                (Some(_), None) => staying > wanted,
                (None, Some(_)) => staying < wanted,
                (None, None) => false,
            };
            if is_present && from && to && is_useful && self.exchange(next.pg, next.from, next.to) {
                self.on_move_begun(next);
                is_any = true;
            }
        }
        if is_any { self.done() } else { self.unchanged() }
    }

    /// A new member is on its way in. One that is leaving may have to wait for others than that.
    pub(super) fn is_turning_over(&self, config: &PgConfig) -> bool {
        let Some(turnover) = self.placement.places.turnovers.get(&config.pg).map(|t| &t.value) else { return false };
        config.joining().any(|osd| turnover.since.contains_key(&osd) && self.is_up(osd))
    }

    /// Those who are to leave, of a PG.
    pub(in crate::state) fn leaving(&self, pg: PgId) -> BTreeSet<OsdId> {
        self.placement.places.turnovers.get(&pg).map(|t| t.value.leaving.clone()).unwrap_or_default()
    }

    /// T1, T2: brings the turnover in line with a PG's new members.
    pub(in crate::state) fn note_members(
        &mut self,
        pg: PgId,
        leaving: BTreeSet<OsdId>,
        new: Option<OsdId>,
        modified: Revision,
    ) {
        let config = &self.placement.pgs[&pg].value;
        let before = self.placement.places.turnovers.get(&pg).map(|t| t.value.clone()).unwrap_or_default();
        let mut turnover = Turnover { leaving, ..before.clone() };
        turnover.leaving.retain(|osd| config.is_member(*osd));
        turnover.since.extend(new.map(|osd| (osd, config.epoch)));
        turnover.since.retain(|osd, _| config.is_member(*osd));
        if turnover != before {
            self.placement.places.turnovers.insert(pg, Revised { modified, value: turnover });
        }
    }

    /// When the set of OSDs or what they are to hold last changed.
    pub(crate) fn layout_modified(&self) -> Revision {
        self.placement.places.modified
    }

    pub(in crate::state) fn assert_layout(&self) {
        for (pg, turnover) in &self.placement.places.turnovers {
            let config = &self.placement.pgs.get(pg).expect("T1: a PG that exchanges members exists").value;
            let Turnover { leaving, since } = &turnover.value;
            assert!(leaving.iter().all(|osd| config.is_member(*osd)), "T1: who leaves {pg} is one of its members");
            assert!(leaving.len() < config.members.len(), "T1: somebody stays in {pg}");
            let is_known = |(osd, epoch): (&OsdId, &Epoch)| config.is_member(*osd) && *epoch <= config.epoch;
            assert!(since.iter().all(is_known), "T2: who came to {pg} is one of its members");
        }
        for osd in self.placement.places.osds.keys() {
            assert!(self.placement.osds.contains_key(osd), "only of OSDs anything is said");
        }
    }
}

/// The one that leads the fewest goes first.
pub(in crate::state) fn lead_evenly(pg: PgId, members: &mut [OsdId], leads: impl Fn(OsdId) -> u32) {
    let load = |osd: &OsdId| (leads(*osd), spread(pg, *osd));
    let least = members.iter().enumerate().min_by_key(|(_, osd)| load(osd)).map(|(at, _)| at);
    let Some(least) = least else { return };
    members.swap(0, least);
}

pub(super) fn changed_place(mut place: OsdPlace, change: &OsdChange) -> Result<OsdPlace, ControlError> {
    match change {
        OsdChange::Out(true) => place.out = Some(Out::Asked),
        OsdChange::Out(false) => place.out = None,
        OsdChange::Weight(weight) if *weight > WEIGHT_MAX => {
            return Err(invalid(format!("the weight must be 0 to {WEIGHT_MAX} percent, not {weight}")));
        }
        OsdChange::Weight(weight) => place.weight = *weight,
        OsdChange::Place { rack, zone } => {
            check_text("the rack's name", rack, true)?;
            check_text("the zone's name", zone, true)?;
            (place.rack, place.zone) = (rack.clone(), zone.clone());
        }
    }
    Ok(place)
}
