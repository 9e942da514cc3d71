//! Removes an OSD whose disk is lost while it still is a member of PGs.
//! Where it has the last in-sync copy this is the one exception to R2, made only for an operator who accepts the loss: an outdated copy is declared
//! current. All other copies are dropped and made anew from it, since they may hold writes that it lacks, and a join never takes those back (R8).
//! Where an erasure-coded PG can't be decoded without it, the others go on as fewer than `k`: the one exception to C1 in coded.rs
//! (docs/decisions/075-placeholders-for-lost-blocks.md).

use crate::state::format::placement_v9::spread;
use crate::state::{ClusterState, Outcome, not_found, wrong_state};
use ashlar_types::control::ControlError;
use ashlar_types::view::PgConfig;
use ashlar_types::{OsdId, PgId, PoolId};
use std::collections::BTreeSet;

impl ClusterState {
    pub(in crate::state) fn osd_abandon(&mut self, osd: OsdId, accept_data_loss: bool) -> Outcome {
        if !self.placement.osds.contains_key(&osd) || self.is_removed(osd) {
            return Err(not_found("OSD", osd));
        }
        if self.is_up(osd) {
            let way = format!("run `ashlar osd drain {} --wait` to move its data to other OSDs safely", osd.0);
            return Err(wrong_state(format!("{osd} is up; {way}")));
        }
        let undecodable = self.undecodable_without(osd);
        if !undecodable.is_empty() && !accept_data_loss {
            return Err(self.refusal_for(osd, &undecodable));
        }
        if !accept_data_loss {
            self.check_not_last(osd)?;
            self.check_not_last_resort(osd)?;
            self.check_not_last_complete(osd)?;
        }
        let without = |osds: &[OsdId]| osds.iter().copied().filter(|other| *other != osd).collect::<Vec<_>>();
        let (mut changes, mut damaged) = (Vec::new(), BTreeSet::<PoolId>::new());
        for config in &self.placement.pgs.of_member(osd).cloned().collect::<Vec<_>>() {
            if config.in_sync == [osd] {
                let heir = match self.heir(config) {
                    Ok(heir) => heir,
                    Err(refusal) => return self.disinherit(osd).ok_or(refusal)?,
                };
                damaged.insert(config.pg.pool);
                changes.push((config.pg, vec![heir], vec![heir]));
            } else {
                changes.push((config.pg, without(&config.members), without(&config.in_sync)));
            }
        }
        for (pg, members, _) in &changes {
            if !self.placement.pgs[pg].value.is_member(members[0]) {
                self.give_position(*pg, members[0], Some(osd));
            }
        }
        undecodable.into_iter().for_each(|pg| self.set_salvaged(pg, true));
        self.pgs_set_members(changes);
        self.repeat_barriers(&damaged);
        self.osd_remove(osd)
    }

    /// An OSD that is lost has to wait for an heir that is down, and may in turn be the heir that that one waits for. So it ceases to be anybody's,
    /// and stays. `None`: it is nobody's.
    fn disinherit(&mut self, osd: OsdId) -> Option<Outcome> {
        let is_heir = |config: &&PgConfig| matches!(config.in_sync[..], [last] if last != osd && !self.is_up(last));
        let without = |config: &PgConfig| {
            (config.pg, config.members.iter().copied().filter(|other| *other != osd).collect(), config.in_sync.clone())
        };
        let changes: Vec<_> = self.placement.pgs.of_member(osd).filter(is_heir).map(without).collect();
        (!changes.is_empty()).then(|| {
            self.pgs_set_members(changes);
            self.done()
        })
    }

    fn undecodable_without(&self, osd: OsdId) -> Vec<PgId> {
        let is_needed = |c: &&PgConfig| c.is_in_sync(osd) && c.in_sync.len() <= self.in_sync_min(c.pg.pool);
        self.placement
            .pgs
            .of_member(osd)
            .filter(|c| self.coding(c.pg).is_some())
            .filter(is_needed)
            .map(|c| c.pg)
            .collect()
    }

    /// Says what it would cost to insist.
    fn refusal_for(&self, osd: OsdId, undecodable: &[PgId]) -> ControlError {
        let is_last = undecodable.iter().any(|pg| self.placement.pgs[pg].value.in_sync == [osd]);
        let worse = if is_last {
            "; where this OSD was the last in sync, reads may return older data or zeroes instead"
        } else {
            ""
        };
        wrong_state(format!(
            "{osd} has shards without which {} erasure-coded placement groups cannot be decoded; start it to avoid \
             data loss. If its disk is permanently lost, `ashlar osd remove {} --force --accept-data-loss` \
             continues with the remaining shards: in {}, reads of blocks that cannot be reconstructed will \
             fail{worse}",
            undecodable.len(),
            osd.0,
            self.part_of_pools(undecodable)
        ))
    }

    /// Outdated shards are worth nothing until a PG has too few others.
    fn check_not_last_resort(&self, osd: OsdId) -> Result<(), ControlError> {
        let waiting: Vec<PgId> =
            self.placement.pgs.of_member(osd).filter(|c| self.waits_for_shards(c)).map(|c| c.pg).collect();
        if waiting.is_empty() {
            return Ok(());
        }
        Err(wrong_state(format!(
            "{osd} has outdated shards of {} erasure-coded placement groups that have too few other members up; \
             start it. If its disk is permanently lost, `ashlar osd remove {} --force --accept-data-loss` discards \
             these shards: {} then depends on the other members alone",
            waiting.len(),
            osd.0,
            self.part_of_pools(&waiting)
        )))
    }

    /// R26: a complete member is as valuable as the last in-sync one while that is down.
    fn check_not_last_complete(&self, osd: OsdId) -> Result<(), ControlError> {
        let depends = |config: &&PgConfig| {
            !config.in_sync.iter().any(|member| self.is_up(*member)) && self.complete_members(config.pg).eq([osd])
        };
        let waiting: Vec<PgId> = self.placement.pgs.of_member(osd).filter(depends).map(|config| config.pg).collect();
        let Some(other) = waiting.first().map(|pg| self.placement.pgs[pg].value.in_sync[0]) else { return Ok(()) };
        Err(wrong_state(format!(
            "{osd} has every acknowledged write of {} placement groups whose other complete copies are down; start it \
             or {other}. If its disk is permanently lost, `ashlar osd remove {} --force --accept-data-loss` discards \
             its copies: {} then depends on the other members alone",
            waiting.len(),
            osd.0,
            self.part_of_pools(&waiting)
        )))
    }

    /// What to do instead of removing `osd`, if each of the PGs that it alone is in sync for has a complete member.
    fn advice_for_complete(&self, osd: OsdId, pgs: &[PgId]) -> Option<String> {
        let copies: Vec<_> = pgs.iter().map(|pg| Some((*pg, self.best_complete_copy(*pg)?))).collect::<Option<_>>()?;
        if let Some((_, (down, _))) = copies.iter().find(|(_, (other, _))| !self.is_up(*other)) {
            return Some(format!("start {down}, which has their acknowledged writes too and takes over by itself"));
        }
        let waiting = copies.iter().find(|(pg, (other, _))| !self.is_electable(*pg, *other));
        Some(match waiting {
            None => format!("{} has their acknowledged writes too, and takes over within seconds", copies[0].1.0),
            Some((_, (other, _))) => format!(
                "start it. If its disk is permanently lost, `ashlar osd remove {} --force --accept-data-loss` continues \
                 with {other}, which has every acknowledged write. Writes that were in flight when {other} stopped may \
                 then appear in snapshots taken since, so the next backups should be full ones",
                osd.0
            ),
        })
    }

    fn part_of_pools(&self, pgs: &[PgId]) -> String {
        let parts = self.placement.pools.values().map(|pool| &pool.value.info).filter_map(|pool| {
            let percent = (pgs.iter().filter(|pg| pg.pool == pool.id).count() * 100).div_ceil(pool.pg_count as usize);
            (percent > 0).then(|| format!("about {percent} % of every volume and snapshot in pool {}", pool.name))
        });
        parts.collect::<Vec<_>>().join(" and ")
    }

    /// Refuses where the OSD has the last in-sync copy of anything, and says what it would cost to insist.
    pub(in crate::state) fn check_not_last(&self, osd: OsdId) -> Result<(), ControlError> {
        let last: Vec<PgId> = self.placement.pgs.of_member(osd).filter(|c| c.in_sync == [osd]).map(|c| c.pg).collect();
        if last.is_empty() {
            return Ok(());
        }
        // That advice may name the option that overrides these refusals too.
        let is_only_loss = self.check_not_last_complete(osd).and_then(|()| self.check_not_last_resort(osd)).is_ok();
        if let Some(advice) = self.advice_for_complete(osd, &last).filter(|_| is_only_loss) {
            return Err(wrong_state(format!(
                "{osd} is the last in-sync member of {} placement groups; {advice}",
                last.len()
            )));
        }
        Err(wrong_state(format!(
            "{osd} has the only good copy of {} placement groups; start it to avoid data loss. If its disk is \
             permanently lost, `ashlar osd remove {} --force --accept-data-loss` continues without it: {} may then \
             read as older data or as zeroes, without an error",
            last.len(),
            osd.0,
            self.part_of_pools(&last)
        )))
    }

    /// Who has the best of what is left of a PG: the member that was in sync last, else any, else an OSD with nothing.
    fn heir(&self, config: &PgConfig) -> Result<OsdId, ControlError> {
        let pg = config.pg;
        let runner_up = self.placement.recovery.runners_up.get(&pg).copied().filter(|osd| config.is_member(*osd));
        let complete = self.best_complete_copy(pg).map(|(osd, _)| osd);
        match complete.or(runner_up).or_else(|| config.joining().min_by_key(|osd| !self.is_up(*osd))) {
            Some(heir) if self.is_up(heir) => Ok(heir),
            Some(heir) => Err(wrong_state(format!(
                "{heir} has the newest other copy of {pg}, and is down; start it first, or run `ashlar osd remove {} \
                 --force` if it is lost too",
                heir.0
            ))),
            None => {
                let takers = self.osds_up().map(|(osd, _)| osd).filter(|osd| self.is_to_hold(*osd));
                let taker = takers.min_by_key(|osd| spread(pg, *osd));
                taker.ok_or_else(|| wrong_state(format!("no OSD is up that could take {pg}; add one first")))
            }
        }
    }

    /// A PG is about to have these members in sync.
    pub(in crate::state) fn note_runner_up(&mut self, pg: PgId, in_sync: &[OsdId]) {
        let left = self.placement.pgs[&pg].value.in_sync.iter().copied().find(|osd| !in_sync.contains(osd));
        if in_sync.len() > 1 {
            self.placement.recovery.runners_up.remove(&pg);
        } else if let Some(left) = left {
            self.placement.recovery.runners_up.insert(pg, left);
        }
    }
}
