//! Configurations of PGs: the only code that changes `in_sync` or a primary (R2).
//! Every change raises the epoch by one (a split, in split.rs, by two) and names the boot of the primary's present process (R7). The last in-sync
//! member is never removed, nor the last `k` of an erasure-coded PG (C1 in coded.rs), unless a complete member replaces it (R26).
//! `min_size` is the primary's business (R12).

use crate::state::placement::moves::layout::lead_evenly;
use crate::state::{ClusterState, Outcome, Revised, invalid, not_found};
use ashlar_types::control::{ControlError, PgChange};
use ashlar_types::view::PgConfig;
use ashlar_types::{BootId, Epoch, OsdId, PgId, PoolId, Revision};
use std::collections::{BTreeMap, BTreeSet};

/// Changes that are asked for end this many epochs before the last, so that failures can still be answered for years.
pub(in crate::state) const EPOCHS_RESERVED: u32 = 1 << 16;

/// A new configuration as far as the event that causes it decides it. The rest follows from who is up, and who is leaving.
struct Wanted {
    members: Vec<OsdId>,
    in_sync: Vec<OsdId>,
    min_size: u8,
    /// The member that placement meant to lead becomes the primary if it is up and in sync.
    goes_home: bool,
    /// Stays or becomes the primary only if nobody else can.
    avoid: Option<OsdId>,
    /// Does not stay in sync in place of a member that is down.
    excluded: Option<OsdId>,
    /// The next epoch even if nothing else changes.
    next_epoch: bool,
}

impl Wanted {
    fn of(config: &PgConfig, in_sync: Vec<OsdId>) -> Wanted {
        Wanted {
            members: config.members.clone(),
            in_sync,
            min_size: config.min_size,
            goes_home: false,
            avoid: None,
            excluded: None,
            next_epoch: false,
        }
    }
}

impl ClusterState {
    /// The PG's configuration, if it still has this epoch.
    pub(in crate::state) fn config_at(&self, pg: PgId, epoch: Epoch) -> Result<&PgConfig, ControlError> {
        let config = &self.placement.pgs.get(&pg).ok_or_else(|| not_found("placement group", pg))?.value;
        if config.epoch != epoch {
            return Err(ControlError::WrongEpoch { pg, request: epoch, current: config.epoch });
        }
        Ok(config)
    }

    pub(in crate::state) fn pg_change(&mut self, pg: PgId, epoch: Epoch, from: OsdId, change: PgChange) -> Outcome {
        let config = self.config_at(pg, epoch)?;
        if epoch.0 >= Epoch::MAX.0 - EPOCHS_RESERVED {
            return Err(invalid(format!("{pg} has used up its epochs at {epoch}; it needs to be rebuilt")));
        }
        let Some(wanted) = self.wanted_by_request(config, from, change)? else {
            return self.unchanged();
        };
        let changed = self.reconfigure(pg, wanted);
        assert!(changed, "R2: an accepted change gives a new epoch");
        self.done()
    }

    /// Checks a request against the configuration it was made for. `None`: right, but there is nothing to change.
    fn wanted_by_request(
        &self,
        config: &PgConfig,
        from: OsdId,
        change: PgChange,
    ) -> Result<Option<Wanted>, ControlError> {
        let pg = config.pg;
        let in_sync = config.in_sync.clone();
        // A member that finds itself damaged may leave; anything else is the primary's to ask.
        let leaves = change == PgChange::Remove(from);
        if config.primary != Some(from) && !leaves {
            return Err(invalid(format!("{from} is not the primary of {pg} at {}", config.epoch)));
        }
        let wanted = Wanted { next_epoch: true, ..Wanted::of(config, in_sync) };
        match change {
            PgChange::NextEpoch => Ok(Some(wanted)),
            PgChange::Resign if config.in_sync.len() == 1 => Ok(None),
            PgChange::Resign => Ok(Some(Wanted { avoid: Some(from), ..wanted })),
            PgChange::Remove(osd) => {
                if !config.is_in_sync(osd) {
                    return Err(invalid(format!("{osd} is not in sync in {pg} at {}", config.epoch)));
                }
                if config.in_sync.len() == 1 {
                    return Err(invalid(format!("{osd} is the last in-sync member of {pg} and cannot be removed")));
                }
                if config.in_sync.len() <= self.in_sync_min(pg.pool) {
                    return Err(invalid(format!("{osd} must stay in sync: {pg} cannot be decoded without it")));
                }
                let in_sync = config.in_sync.iter().copied().filter(|m| *m != osd).collect();
                Ok(Some(Wanted { in_sync, ..wanted }))
            }
            PgChange::Add(osd) => {
                if !config.is_member(osd) || config.is_in_sync(osd) {
                    return Err(invalid(format!("{osd} is not a joining member of {pg} at {}", config.epoch)));
                }
                if !self.is_up(osd) {
                    return Err(invalid(format!("{osd} is down and cannot become in sync in {pg}")));
                }
                let joined = |m: &OsdId| *m == osd || config.is_in_sync(*m);
                let in_sync = config.members.iter().copied().filter(joined).collect();
                // The epoch changes anyway: a good time for the load of primaries to go back to where placement put it.
                Ok(Some(Wanted { in_sync, goes_home: true, ..wanted }))
            }
        }
    }

    /// A process of `osd` began. Where it is in sync it held the old epochs, which no process may hold twice (R7); a joining
    /// member contributes nothing (R8), its primary sees the new boot in the view.
    pub(in crate::state) fn pgs_on_new_boot(&mut self, osd: OsdId) {
        for pg in self.pgs_in_sync_at(osd) {
            let config = &self.placement.pgs[&pg].value;
            let wanted = Wanted::of(config, self.survivors(config));
            self.reconfigure(pg, Wanted { avoid: Some(osd), next_epoch: true, ..wanted });
        }
        self.lead_beside_joiner(osd);
    }

    /// A process is back that was taken for dead, with all it knew: it takes over where nobody else can.
    pub(in crate::state) fn pgs_on_up_again(&mut self, osd: OsdId) {
        for pg in self.pgs_in_sync_at(osd) {
            let config = &self.placement.pgs[&pg].value;
            let wanted = Wanted::of(config, self.survivors(config));
            self.reconfigure(pg, wanted);
        }
        self.lead_beside_joiner(osd);
    }

    /// Moves the primaries of the stretched PGs that `osd` has to join into its site.
    fn lead_beside_joiner(&mut self, osd: OsdId) {
        let joins = |c: &&PgConfig| {
            self.is_stretched(c.pg.pool) && !c.is_in_sync(osd) && c.epoch.0 < Epoch::MAX.0 - EPOCHS_RESERVED
        };
        let changes: Vec<_> =
            self.placement.pgs.of_member(osd).filter(joins).map(|c| (c.pg, Wanted::of(c, c.in_sync.clone()))).collect();
        for (pg, wanted) in changes {
            self.reconfigure(pg, Wanted { goes_home: true, ..wanted });
        }
    }

    /// R22: these OSDs are cut off from OSDs in another zone.
    pub(super) fn pgs_on_site_cut(&mut self, osds: &BTreeSet<OsdId>) {
        let Some(winner) = osds.first().and_then(|_| self.winning_site()) else { return };
        let configs = osds.iter().flat_map(|osd| self.placement.pgs.of_member(*osd));
        let changes: BTreeMap<_, _> =
            configs.filter_map(|c| Some((c.pg, Wanted::of(c, self.winning_half(c, winner)?)))).collect();
        for (pg, wanted) in changes {
            self.reconfigure(pg, wanted);
        }
    }

    /// Gives a primary to the PGs that R21 no longer keeps waiting. Returns whether any has changed.
    pub(in crate::state) fn resume_waiting_pgs(&mut self, pool: PoolId) -> bool {
        let waiting = self.placement.pgs.of_pool(pool).filter(|config| config.primary.is_none());
        let changes: Vec<_> = waiting.map(|config| (config.pg, Wanted::of(config, self.survivors(config)))).collect();
        let mut has_changed = false;
        for (pg, wanted) in changes {
            has_changed |= self.reconfigure(pg, wanted);
        }
        has_changed
    }

    /// R21: the PG goes on without the complete site's copies, if they have failed and their site has not.
    pub(super) fn give_up_complete_site(&mut self, pg: PgId, survivor: OsdId) {
        let config = &self.placement.pgs[&pg].value;
        if self.is_stretched(pg.pool) && !self.awaits_complete_site(pg.pool, survivor, |_| false) {
            let wanted = Wanted::of(config, self.those_up_or_none(&config.in_sync));
            self.reconfigure(pg, wanted);
        }
    }

    /// R26: a complete member takes the place of the in-sync members, which are all down.
    pub(super) fn elect(&mut self, pg: PgId, osd: OsdId) {
        let wanted = Wanted::of(&self.placement.pgs[&pg].value, vec![osd]);
        self.reconfigure(pg, wanted);
    }

    /// `osd` is down: it leaves `in_sync` where somebody else remains (R2), and leads nothing.
    pub(in crate::state) fn pgs_on_down(&mut self, osd: OsdId) {
        for pg in self.pgs_in_sync_at(osd) {
            let mut in_sync = self.placement.pgs[&pg].value.in_sync.clone();
            if in_sync.iter().any(|m| self.is_up(*m)) {
                in_sync.retain(|m| *m != osd);
            }
            let config = &self.placement.pgs[&pg].value;
            let wanted = Wanted::of(config, self.keeping_complete_site(config, in_sync));
            self.reconfigure(pg, wanted);
        }
    }

    /// Faults of these OSDs have come or gone: primaries make way for members that are better off.
    pub(in crate::state) fn pgs_on_faults(&mut self, osds: &BTreeSet<OsdId>) {
        let is_unfit = |c: &&PgConfig| {
            let is_better =
                |primary| c.in_sync.iter().any(|m| self.handicap(*m, &c.members) < self.handicap(primary, &c.members));
            c.epoch.0 < Epoch::MAX.0 - EPOCHS_RESERVED && c.primary.is_some_and(is_better)
        };
        let unfit = osds.iter().flat_map(|osd| self.placement.pgs.of_member(*osd)).filter(is_unfit);
        let changes: BTreeMap<_, _> = unfit.map(|c| (c.pg, Wanted::of(c, c.in_sync.clone()))).collect();
        for (pg, wanted) in changes {
            self.reconfigure(pg, wanted);
        }
    }

    /// The member has to join again; with `is_rebuilt` it first drops what it has. The caller has checked that the
    /// PG can do without it.
    pub(in crate::state) fn take_out_of_sync(&mut self, pg: PgId, osd: OsdId, is_rebuilt: bool) {
        let config = &self.placement.pgs[&pg].value;
        let in_sync = config.in_sync.iter().copied().filter(|member| *member != osd).collect();
        // Also for a joining member: a proposal to add it may be on its way.
        self.reconfigure(pg, Wanted { next_epoch: true, excluded: Some(osd), ..Wanted::of(config, in_sync) });
        self.note_members(pg, self.leaving(pg), is_rebuilt.then_some(osd), self.view_revision);
    }

    /// For abandon.rs alone: each PG with its members and those of them that count as in sync. Nobody is leaving a replicated PG any more.
    pub(in crate::state) fn pgs_set_members(&mut self, changes: Vec<(PgId, Vec<OsdId>, Vec<OsdId>)>) {
        let modified = self.touch_view();
        for (pg, members, in_sync) in changes {
            // C3 in coded.rs: who has a successor still goes when that one is in sync.
            let mut leaving = self.leaving(pg);
            leaving.retain(|osd| self.successor(pg, *osd).is_some_and(|successor| members.contains(&successor)));
            self.note_members(pg, leaving, None, modified);
            let wanted = Wanted { members, ..Wanted::of(&self.placement.pgs[&pg].value, in_sync) };
            self.reconfigure(pg, wanted);
        }
    }

    /// When the configuration of any PG has changed last.
    pub(crate) fn pgs_revision(&self) -> Revision {
        self.placement.pgs.modified()
    }

    /// PGs whose members are all in sync but whose primary is not the one that placement meant, with their epochs. Restarts
    /// move primaries away and only this moves them back.
    pub(crate) fn out_of_place(&self) -> impl Iterator<Item = (PgId, Epoch)> + '_ {
        let whole = |c: &&PgConfig| c.in_sync.len() == c.members.len() && c.epoch.0 < Epoch::MAX.0 - EPOCHS_RESERVED;
        let can_go_home = |c: &&PgConfig| {
            c.primary.zip(self.home(c.pg, &c.members, &c.in_sync)).is_some_and(|(primary, home)| {
                primary != home && self.fittest(c.members.clone(), &c.members).contains(&home)
            })
        };
        self.placement.pgs.values().map(|p| &p.value).filter(whole).filter(can_go_home).map(|c| (c.pg, c.epoch))
    }

    pub(in crate::state) fn rebalance(&mut self, pgs: &[(PgId, Epoch)]) -> Outcome {
        let wanted: BTreeMap<PgId, Epoch> = pgs.iter().copied().collect();
        let present: Vec<_> = self.out_of_place().filter(|(pg, epoch)| wanted.get(pg) == Some(epoch)).collect();
        for (pg, _) in &present {
            let config = &self.placement.pgs[pg].value;
            let wanted = Wanted { goes_home: true, ..Wanted::of(config, config.in_sync.clone()) };
            self.reconfigure(*pg, wanted);
        }
        if present.is_empty() { self.unchanged() } else { self.done() }
    }

    /// The first member is the one that a PG's primary returns to.
    pub(in crate::state) fn primaries_follow(&mut self, pgs: &[(PgId, Epoch, OsdId)]) -> Outcome {
        let mut has_changed = false;
        for (pg, epoch, osd) in pgs {
            let Ok(config) = self.config_at(*pg, *epoch) else { continue };
            if config.is_in_sync(*osd) && epoch.0 < Epoch::MAX.0 - EPOCHS_RESERVED {
                let mut wanted = Wanted { goes_home: true, ..Wanted::of(config, config.in_sync.clone()) };
                wanted.members.sort_by_key(|member| member != osd);
                wanted.in_sync.sort_by_key(|member| member != osd);
                has_changed |= self.reconfigure(*pg, wanted);
            }
        }
        if has_changed { self.done() } else { self.unchanged() }
    }

    /// A PG gets a member, is to give one up, or both. Says whether it does.
    pub(in crate::state) fn exchange(&mut self, pg: PgId, from: Option<OsdId>, to: Option<OsdId>) -> bool {
        let config = &self.placement.pgs[&pg].value;
        if config.epoch.0 >= Epoch::MAX.0 - EPOCHS_RESERVED {
            return false;
        }
        let mut wanted = Wanted { next_epoch: true, ..Wanted::of(config, config.in_sync.clone()) };
        wanted.goes_home = self.is_stretched(pg.pool);
        // One that was about to leave stays.
        let new = to.filter(|osd| !config.is_member(*osd));
        wanted.members.extend(new);
        let leaving: BTreeSet<OsdId> =
            self.leaving(pg).into_iter().chain(from).filter(|osd| Some(*osd) != to).collect();
        let modified = self.touch_view();
        self.note_members(pg, leaving, None, modified);
        new.into_iter().for_each(|new| self.give_position(pg, new, from));
        assert!(self.reconfigure(pg, wanted), "R2: other members come with a new epoch");
        self.note_members(pg, self.leaving(pg), new, self.view_revision);
        true
    }

    /// R12: gives the PGs their pool's `min_size`, except those that have too few members in sync for a higher one.
    pub(in crate::state) fn pgs_follow_min_size(&mut self, pool: PoolId) {
        let target = self.placement.pools[&pool].value.info.min_size;
        let is_due = |c: &&PgConfig| c.min_size > target || (c.min_size < target && c.in_sync.len() >= target.into());
        let due: Vec<PgId> = self.placement.pgs.of_pool(pool).filter(is_due).map(|config| config.pg).collect();
        for pg in due {
            let config = &self.placement.pgs[&pg].value;
            let wanted = Wanted { next_epoch: true, ..Wanted::of(config, config.in_sync.clone()) };
            self.reconfigure(pg, Wanted { min_size: target, ..wanted });
        }
    }

    /// Members that are leaving go once as many others are in sync as the pool keeps copies; one that is not in sync itself as soon as anybody else is,
    /// unless it is `complete`.
    fn let_go(&self, pg: PgId, wanted: &mut Wanted, complete: &BTreeSet<OsdId>) {
        let leaving = self.leaving(pg);
        let staying = wanted.in_sync.iter().filter(|osd| !leaving.contains(osd)).count();
        let is_coded = self.coding(pg).is_some();
        if leaving.is_empty() || (staying == 0 && !is_coded) {
            return;
        }
        let is_enough = staying >= usize::from(self.placement.pools[&pg.pool].value.info.replicas);
        let in_sync = wanted.in_sync.clone();
        let is_replaced = |osd: OsdId| match is_coded {
            true => self.successor(pg, osd).is_some_and(|successor| in_sync.contains(&successor)),
            false => is_enough && !self.site_depends_on(osd, pg, &in_sync, &leaving),
        };
        let stays = |osd: &OsdId| {
            !leaving.contains(osd) || complete.contains(osd) || (in_sync.contains(osd) && !is_replaced(*osd))
        };
        let first = wanted.members.first().copied();
        wanted.members.retain(stays);
        wanted.in_sync.retain(stays);
        if wanted.members.first().copied() != first {
            lead_evenly(pg, &mut wanted.members, |osd| self.placement.pgs.roles(osd).home);
        }
    }

    /// C1 in coded.rs.
    fn keep_decodable(&self, pg: PgId, wanted: &mut Wanted) {
        if let Some(coding) = self.coding(pg) {
            let mut before = self.placement.pgs[&pg].value.in_sync.clone();
            before.retain(|osd| wanted.excluded != Some(*osd));
            wanted.in_sync = self.enough_in_sync(coding, &wanted.members, &wanted.in_sync, &before);
        }
    }

    /// Makes the next configuration if it differs from the present one. Says whether it does.
    fn reconfigure(&mut self, pg: PgId, mut wanted: Wanted) -> bool {
        self.keep_decodable(pg, &mut wanted);
        let mut complete = self.complete_beside(pg, &wanted.in_sync, wanted.min_size);
        complete.retain(|osd| wanted.members.contains(osd) && wanted.excluded != Some(*osd));
        self.let_go(pg, &mut wanted, &complete);
        let now = &self.placement.pgs[&pg].value;
        let primary = self.choose_primary(now, &wanted);
        let primary_boot = primary.map_or(BootId(0), |p| self.boot_of(p));
        let same = now.in_sync == wanted.in_sync && now.primary == primary && now.primary_boot == primary_boot;
        let same = same && now.members == wanted.members;
        // At the very last epoch the PG stands still; `EPOCHS_RESERVED` makes that a matter of 65,536 failures.
        if (same && !wanted.next_epoch) || now.epoch >= Epoch::MAX {
            return false;
        }
        assert!(!wanted.in_sync.is_empty(), "R2: the last in-sync member is never removed");
        assert!(primary.is_none_or(|p| wanted.in_sync.contains(&p)), "R2: only an in-sync member is made primary");
        let Wanted { members, in_sync, min_size, .. } = wanted;
        let target = self.placement.pools[&pg.pool].value.info.min_size;
        let min_size =
            if self.has_automatic_redundancy() && in_sync.len() >= target.into() { target } else { min_size };
        let value = PgConfig { pg, epoch: now.epoch.next(), members, in_sync, primary, primary_boot, min_size };
        self.note_runner_up(pg, &value.in_sync);
        self.note_complete(&value, &complete);
        self.trim_coding(pg, &value.members);
        let modified = self.touch_view();
        self.placement.pgs.insert(pg, Revised { modified, value });
        self.note_members(pg, self.leaving(pg), None, modified);
        true
    }

    fn choose_primary(&self, now: &PgConfig, wanted: &Wanted) -> Option<OsdId> {
        if self.waits_for_site(now.pg, &wanted.in_sync) {
            return None;
        }
        let mut able: Vec<OsdId> = self.those_up_or_none(&wanted.in_sync);
        if able.len() > 1 {
            able.retain(|osd| wanted.avoid != Some(*osd));
        }
        let able = self.fittest(able, &wanted.members);
        let home = self.home(now.pg, &wanted.members, &wanted.in_sync).filter(|osd| able.contains(osd));
        if wanted.goes_home && home.is_some() {
            return home;
        }
        if let Some(present) = now.primary.filter(|p| able.contains(p)) {
            return Some(present);
        }
        home.filter(|_| self.is_stretched(now.pg.pool))
            .or_else(|| able.into_iter().min_by_key(|osd| self.placement.pgs.roles(*osd).primary))
    }

    /// The in-sync members that are up or that R21 keeps; all of them if none is up, since the last are never removed.
    pub(in crate::state) fn survivors(&self, config: &PgConfig) -> Vec<OsdId> {
        let up = self.those_up_or_none(&config.in_sync);
        if up.is_empty() { config.in_sync.clone() } else { self.keeping_complete_site(config, up) }
    }

    fn those_up_or_none(&self, osds: &[OsdId]) -> Vec<OsdId> {
        osds.iter().copied().filter(|o| self.is_up(*o)).collect()
    }

    /// `in_sync` of each PG in which this OSD is in sync.
    pub(crate) fn in_sync_sets_with(&self, osd: OsdId) -> impl Iterator<Item = &[OsdId]> {
        self.placement
            .pgs
            .of_member(osd)
            .filter(move |config| config.is_in_sync(osd))
            .map(|config| config.in_sync.as_slice())
    }

    fn pgs_in_sync_at(&self, osd: OsdId) -> Vec<PgId> {
        self.placement.pgs.of_member(osd).filter(|config| config.is_in_sync(osd)).map(|config| config.pg).collect()
    }
}
