//! Who is in sync after a restore. The backup's word counts for a PG of which no disk has heard a later epoch. Otherwise members may have
//! fallen behind or been exchanged, and only the versions of the chunks tell who has every acknowledged write.

mod positions;

use crate::state::{ClusterState, Finding, RestoreError, Revised};
use ashlar_types::layout::Turnover;
use ashlar_types::split::parent_of;
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::view::{Fences, PgConfig, place_chunk};
use ashlar_types::{BootId, ChunkId, Epoch, OsdId, PgId, PoolId, Revision, Version};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// X1: epochs that only a disk knows which was not surveyed.
const EPOCHS_SKIPPED: u32 = 1000;

type Copy<'a> = (OsdId, &'a PgSurvey);

impl ClusterState {
    /// `unread`: so many OSDs may have more than is known of them. The backup is not believed about the `outdated` ones.
    pub(in crate::state) fn restore_pgs(
        &mut self,
        surveys: &[Survey],
        unread: usize,
        outdated: &BTreeSet<OsdId>,
    ) -> Result<Vec<Finding>, RestoreError> {
        // These members may have missed writes since the backup.
        self.placement.complete.clear();
        let split = self.restore_splits(surveys);
        let mut all = self.copies_by_pg(surveys);
        let (modified, mut findings) = (self.touch_view(), Vec::new());
        for before in self.placement.pgs.values().map(|pg| pg.value.clone()).collect::<Vec<_>>() {
            let (pg, copies) = (before.pg, all.remove(&before.pg).unwrap_or_default());
            let promised = copies.iter().map(|(_, copy)| copy.promised).fold(before.epoch, Epoch::max);
            let epoch = Epoch(promised.0.saturating_add(EPOCHS_SKIPPED)).min(Epoch::MAX);
            let mut config = PgConfig { epoch, primary: None, primary_boot: BootId(0), ..before.clone() };
            let is_in_doubt = split.contains(&pg) || before.in_sync.iter().any(|osd| outdated.contains(osd));
            if promised > before.epoch || (is_in_doubt && !copies.is_empty()) {
                let quorum = usize::from(before.min_size).saturating_sub(unread);
                let merged = self.merged_chunks(&copies, unread == 0);
                let (mut holders, is_complete) = self.holders(pg, copies.clone(), quorum, &merged);
                findings.extend((!is_complete).then_some(Finding::Incomplete(pg)));
                findings.extend(self.restore_positions(pg, &copies, &mut holders)?);
                let replicas = usize::from(self.placement.pools[&pg.pool].value.info.replicas);
                holders.truncate(replicas);
                holders.sort_by_key(|osd| before.members.iter().position(|member| member == osd));
                let others = before.members.iter().filter(|osd| !holders.contains(osd));
                let position = |osd: &OsdId| self.coding(pg).map(|coding| coding.positions[osd]);
                let mut taken: BTreeSet<u8> = holders.iter().filter_map(position).collect();
                let others = others.filter(|osd| position(osd).is_none_or(|position| taken.insert(position)));
                config.members = holders.iter().chain(others).copied().take(replicas).collect();
                config.in_sync = holders;
                // They may have left and come back meanwhile, so they begin with nothing (T2).
                let value =
                    Turnover { since: config.joining().map(|osd| (osd, epoch)).collect(), ..Turnover::default() };
                self.placement.places.turnovers.insert(pg, Revised { modified, value });
            } else if copies.iter().filter(|(osd, _)| before.is_in_sync(*osd)).count() >= self.in_sync_min(pg.pool) {
                // One that was not surveyed may have gone on alone, and must not contradict the others later.
                config.in_sync.retain(|member| copies.iter().any(|(osd, _)| osd == member));
            }
            self.trim_coding(pg, &config.members);
            let unsurveyed: Vec<_> = config.joining().filter(|osd| copies.iter().all(|(of, _)| of != osd)).collect();
            let behind = self.behind_merges(&config, &copies);
            self.placement.pgs.insert(pg, Revised { modified, value: config });
            for osd in unsurveyed.into_iter().chain(behind) {
                // Writes that only this member has are given up, and catching up would not take them back (R8).
                self.note_members(pg, self.leaving(pg), Some(osd), modified);
            }
        }
        Ok(findings)
    }

    /// R16: OSDs that lack a write which another member has committed, although no epoch has ended since the backup
    /// had them in sync.
    pub(in crate::state) fn behind_other_members(&self, surveys: &[Survey]) -> BTreeSet<OsdId> {
        let mut behind = BTreeSet::new();
        for (pg, mut copies) in self.copies_by_pg(surveys) {
            let Some(config) = self.placement.pgs.get(&pg).map(|config| &config.value) else { continue };
            if copies.iter().any(|(_, copy)| copy.promised > config.epoch) {
                continue;
            }
            let since =
                |osd| self.placement.places.turnovers.get(&pg).and_then(|turnover| turnover.value.since.get(&osd));
            copies.retain(|(osd, copy)| config.is_member(*osd) && since(*osd).is_none_or(|e| *e <= copy.promised));
            // A chunk of a frozen layer may be missing because it was merged, and then its member is ahead.
            let is_top = |chunk: ChunkId| {
                let backing = self.backing(self.volumes.layers()[&chunk.layer].volume);
                let is_unchanged = |fences: &Fences| {
                    !fences.retired.contains(chunk.layer)
                        && fences.floors.get(&backing.id).is_none_or(|f| f.stack_revision <= backing.stack_revision)
                };
                backing.top == chunk.layer && copies.iter().all(|(_, copy)| is_unchanged(&copy.fences))
            };
            let decided = copies.iter().flat_map(|(_, copy)| committed(copy));
            for (chunk, version) in decided.filter(|(chunk, _)| self.pg_of(*chunk) == Some(pg)) {
                let lacks = |copy: &PgSurvey| {
                    !copy.has(chunk, version) && (copy.committed.contains_key(&chunk) || is_top(chunk))
                };
                behind.extend(copies.iter().filter(|(osd, copy)| config.is_in_sync(*osd) && lacks(copy)).map(|c| c.0));
            }
        }
        behind
    }

    /// In an erasure-coded PG, keeps those `holders` whose position is found, and gives it to them.
    fn restore_positions(
        &mut self,
        pg: PgId,
        copies: &[Copy<'_>],
        holders: &mut Vec<OsdId>,
    ) -> Result<Option<Finding>, RestoreError> {
        let Some(mut coding) = self.coding(pg).cloned() else { return Ok(None) };
        let mut whole: Vec<_> =
            copies.iter().filter(|(osd, _)| holders.contains(osd)).map(|(osd, copy)| (*osd, copy.ruled_out)).collect();
        whole.sort_by_key(|(osd, _)| self.successor(pg, *osd).is_some());
        let found = positions::find(&coding, &whole);
        if found.len() < if coding.is_salvaged { 1 } else { self.in_sync_min(pg.pool) } {
            return Err(RestoreError::Undecodable(pg));
        }
        let is_short = found.len() < holders.len().min(coding.code.shards().into());
        holders.retain(|osd| found.contains_key(osd));
        coding.positions.extend(found);
        self.set_coding(pg, coding);
        Ok(is_short.then_some(Finding::Unplaced(pg)))
    }

    /// Grows pools as far as any disk has. Returns both halves of each split.
    fn restore_splits(&mut self, surveys: &[Survey]) -> BTreeSet<PgId> {
        let seen: BTreeSet<PgId> = surveys.iter().flat_map(|survey| survey.pgs.keys().copied()).collect();
        let last: BTreeMap<PoolId, u32> = seen
            .iter()
            .filter(|pg| self.placement.pools.contains_key(&pg.pool))
            .map(|pg| (pg.pool, pg.index))
            .collect();
        let mut halves = BTreeSet::new();
        for (pool, last) in last {
            for child in (self.pg_count(pool)..=last).map(|index| PgId { pool, index }) {
                // X1: a disk that was not surveyed carries it out too, and must not have promised its epoch.
                let copies = surveys.iter().filter_map(|survey| survey.pgs.get(&parent_of(child)));
                let known = copies
                    .map(|copy| copy.promised)
                    .fold(self.placement.pgs[&parent_of(child)].value.epoch, Epoch::max);
                self.split_again(child, Epoch(known.0.saturating_add(EPOCHS_SKIPPED).min(Epoch::MAX.0 - 2)));
                halves.extend([parent_of(child), child]);
            }
            self.recount_reserves(pool);
        }
        halves
    }

    /// An OSD that has yet to carry out a split holds the child within the parent.
    fn copies_by_pg<'a>(&self, surveys: &'a [Survey]) -> BTreeMap<PgId, Vec<Copy<'a>>> {
        let mut all: BTreeMap<PgId, Vec<Copy<'a>>> = BTreeMap::new();
        for survey in surveys.iter().filter(|survey| !self.is_removed(survey.osd)) {
            survey.pgs.iter().for_each(|(pg, copy)| all.entry(*pg).or_default().push((survey.osd, copy)));
        }
        for child in self.splits_since(Revision(0)).into_keys() {
            let mut inherited = all.get(&parent_of(child)).cloned().unwrap_or_default();
            let own = all.entry(child).or_default();
            inherited.retain(|(osd, _)| own.iter().all(|(other, _)| other != osd));
            own.extend(inherited);
        }
        all
    }

    /// The best copy and those that agree with it, and whether it has every write that may have been acknowledged: one that is committed
    /// anywhere, or prepared at `quorum` OSDs (R12) and rolled back nowhere.
    fn holders(
        &self,
        pg: PgId,
        mut copies: Vec<Copy<'_>>,
        quorum: usize,
        merged: &BTreeSet<ChunkId>,
    ) -> (Vec<OsdId>, bool) {
        let rolled_back: BTreeSet<_> = copies.iter().flat_map(|(_, copy)| &copy.rolled_back).collect();
        // Who has not promised an epoch in which something was committed was not in sync then.
        let newest = copies
            .iter()
            .flat_map(|(_, copy)| copy.committed.values().map(|version| version.epoch().min(copy.promised)))
            .max();
        copies.retain(|(_, copy)| Some(copy.promised) >= newest);
        let is_live = |chunk: ChunkId| {
            !merged.contains(&chunk) && copies.iter().all(|(_, copy)| !copy.fences.retired.contains(chunk.layer))
        };
        let counts = |(chunk, _): &(ChunkId, Version)| self.pg_of(*chunk) == Some(pg) && is_live(*chunk);
        let is_widespread = |(chunk, version): &(ChunkId, Version)| {
            copies.iter().filter(|(_, copy)| copy.has(*chunk, *version)).count() >= quorum
        };
        let decided: BTreeSet<_> = copies.iter().flat_map(|(_, copy)| committed(copy)).filter(counts).collect();
        let prepared = copies.iter().flat_map(|(_, copy)| &copy.prepared).filter(|write| !rolled_back.contains(write));
        let undecided: BTreeSet<_> = prepared.copied().filter(counts).filter(is_widespread).collect();
        let lacks = |copy: &PgSurvey| {
            [&decided, &undecided]
                .map(|writes| writes.iter().filter(|(chunk, version)| !copy.has(*chunk, *version)).count())
        };
        let mut ranked = copies.clone();
        ranked.sort_by_cached_key(|(_, copy)| (lacks(copy), Reverse(copy.promised)));
        let (first, best) = ranked[0];
        // Who has yet to carry out a split holds the other half too.
        let is_own = |chunk: ChunkId| is_live(chunk) && self.pg_of(chunk).is_none_or(|home| home == pg);
        let covers =
            |one: &PgSurvey, other| committed(other).all(|(chunk, version)| !is_own(chunk) || one.has(chunk, version));
        let agrees = |copy| lacks(copy) == [0, 0] && covers(copy, best) && covers(best, copy);
        (
            ranked.iter().filter(|(osd, copy)| *osd == first || agrees(copy)).map(|(osd, _)| *osd).collect(),
            lacks(best) == [0, 0],
        )
    }

    /// `None`: of a layer that the backup does not know.
    fn pg_of(&self, chunk: ChunkId) -> Option<PgId> {
        let backing = self.backing(self.volumes.layers().get(&chunk.layer)?.volume);
        let pg_count = self.placement.pools[&backing.pool].value.info.pg_count;
        Some(PgId { pool: backing.pool, index: place_chunk(backing.placement_key, chunk.index, pg_count) })
    }
}

fn committed(copy: &PgSurvey) -> impl Iterator<Item = (ChunkId, Version)> {
    copy.committed.iter().map(|(chunk, version)| (*chunk, *version)).filter(|(_, version)| *version != Version::NONE)
}
