//! What the planner is told of the cluster, and what is made of its answer: the next moves, the members of a new pool, and `what-if`.
//! Nothing here changes the state.

use super::layout::{changed_place, lead_evenly};
use super::planner::{Copies, Disk, Limits, Planner, Rule, is_shared, position};
use crate::state::{ClusterState, Home, OsdSpace, Outcome, invalid, not_found};
use ashlar_types::control::{ControlError, ControlReply};
use ashlar_types::layout::{MovePlan, OsdPlace, Out, PgMove, PoolSpec, Scope, Supposition};
use ashlar_types::split::{PgTarget, parent_of};
use ashlar_types::view::PgConfig;
use ashlar_types::{BootId, Epoch, LayerId, Name, OsdId, PgId, PoolId, Revision};
use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

const SUPPOSITIONS_MAX: usize = 100;
/// Copies on their way to one OSD at a time.
const ARRIVING_MAX: u32 = 4;
/// The leader plans no further pool in the same turn once it has so many PGs: heartbeats wait meanwhile.
const PGS_PER_TURN: u32 = 4096;

/// An OSD as it is, or is supposed to be.
struct Candidate<'a> {
    osd: OsdId,
    host: &'a str,
    capacity: u64,
    class: Option<&'a Name>,
    place: Cow<'a, OsdPlace>,
}

impl Candidate<'_> {
    /// What it is to hold counts by this. One of unknown capacity counts as the smallest.
    fn size(&self) -> u64 {
        if self.place.takes_nothing() { 0 } else { (self.capacity >> 20).max(1) * u64::from(self.place.weight) }
    }
}

impl ClusterState {
    pub(crate) fn pg_total(&self) -> usize {
        self.placement.pgs.len()
    }

    /// The revision of the last change to a PG or to the layout.
    pub(crate) fn placement_modified(&self) -> Revision {
        self.placement.pgs.modified().max(self.layout_modified())
    }

    /// The pools that are planned together, from `first` on, and with which one the next turn begins, if any is left.
    pub(crate) fn pools_of_turn(&self, first: PoolId) -> (Vec<PoolId>, Option<PoolId>) {
        let (mut pools, mut pgs) = (Vec::new(), 0);
        for (id, pool) in self.placement.pools.range(first..) {
            if pgs >= PGS_PER_TURN {
                return (pools, Some(*id));
            }
            pools.push(*id);
            pgs += pool.value.info.pg_count;
        }
        (pools, None)
    }

    /// What is to be moved next in these pools. `full`: OSDs that have no room for more.
    pub(crate) fn next_moves(&self, pools: &[PoolId], full: &BTreeSet<OsdId>, balance: bool) -> Vec<(PgMove, Epoch)> {
        let candidates = self.candidates();
        let mut disks = self.disks(&candidates);
        for disk in &mut disks {
            disk.takes = self.is_up(disk.osd) && !full.contains(&disk.osd) && !self.is_in_maintenance(disk.osd);
        }
        let steering = self.steering(full, ARRIVING_MAX);
        let balance = balance && !self.placement.places.is_paused && !steering.holds_balance;
        let limits = Limits { arriving: ARRIVING_MAX, one_each: true, balance };
        // Without a primary there is nobody to learn from.
        let is_busy = |config: &PgConfig| {
            let is_served = config.primary.is_some() && !self.waits_for_shards(config);
            !is_served || self.is_turning_over(config) || steering.held.contains(&config.pg)
        };
        let pgs = pools.iter().map(|pool| (*pool, self.copies(*pool, is_busy))).collect();
        let (moves, _) = self.plan(&candidates, &mut disks, pgs, limits);
        let moves = steering.moves.into_iter().chain(moves).filter(|next| !self.drops_last_resort(next));
        moves.map(|next| (next, self.placement.pgs[&next.pg].value.epoch)).collect()
    }

    /// The next moves of the PGs that belong to slices: to their hosts, and for the balance of bytes.
    pub(crate) fn next_local_moves(
        &self,
        homes: &BTreeMap<PgId, Home>,
        spaces: &BTreeMap<OsdId, OsdSpace>,
        blocks: &BTreeMap<LayerId, u64>,
    ) -> Vec<(PgMove, Epoch)> {
        let steering = self.steering(&BTreeSet::new(), ARRIVING_MAX);
        if self.placement.places.is_paused || steering.holds_balance {
            return Vec::new();
        }
        let candidates = self.candidates();
        let mut disks = self.disks(&candidates);
        let is_usable = |osd| self.is_up(osd) && !self.is_in_maintenance(osd);
        disks.iter_mut().for_each(|disk| disk.takes = is_usable(disk.osd) && spaces.contains_key(&disk.osd));
        let mut spaces: Vec<_> = disks.iter().map(|disk| spaces.get(&disk.osd).copied()).collect();
        let hosts: BTreeMap<&str, u32> = candidates.iter().zip(&disks).map(|(it, disk)| (it.host, disk.host)).collect();
        let mut moves = Vec::new();
        for pool in self.sliced_pools() {
            let rule = self.rule(pool);
            // Repairs come first.
            let is_busy = |config: &PgConfig| {
                let is_whole = config.members.len() == rule.replicas && config.in_sync.len() == rule.replicas;
                !is_whole || !config.members.iter().copied().all(is_usable) || steering.held.contains(&config.pg)
            };
            let claims = self.claims(pool, blocks, homes, |host| hosts.get(host).copied());
            // One copy at a time goes to an OSD, so that its next report shows the result.
            let limits = Limits { arriving: 1, one_each: true, balance: true };
            let planner =
                Planner::new(&mut disks, self.usable_by(pool, &candidates), rule, self.copies(pool, is_busy), limits);
            moves.extend(planner.plan_claims(&claims, &mut spaces, self.has_unsliced_volumes(pool)));
        }
        moves.into_iter().map(|next| (next, self.placement.pgs[&next.pg].value.epoch)).collect()
    }

    fn rule(&self, pool: PoolId) -> Rule {
        let record = &self.placement.pools[&pool].value;
        Rule {
            replicas: record.info.replicas.into(),
            domain: record.failure_domain,
            is_stretched: self.is_stretched(pool),
        }
    }

    /// The members of the PGs of a pool that is about to be made, the primary first.
    pub(in crate::state) fn place_new(&self, spec: &PoolSpec, pg_count: u32) -> Vec<Vec<OsdId>> {
        let mut candidates = self.candidates();
        // A host that takes nothing must not make a rule seem possible.
        candidates.retain(|candidate| !candidate.place.takes_nothing());
        let pool = PoolId(self.next.pool);
        let pgs = (0..pg_count).map(|index| Copies { pg: PgId { pool, index }, ..Copies::default() }).collect();
        let rule = Rule { replicas: spec.replicas.into(), domain: spec.failure_domain, is_stretched: false };
        let (_, pgs) =
            Planner::new(&mut self.disks(&candidates), in_scope(&candidates, &spec.scope), rule, pgs, Limits::NONE)
                .plan();
        let mut leads: BTreeMap<OsdId, u32> = BTreeMap::new();
        let with_primary = |Copies { pg, mut members, .. }| {
            lead_evenly(pg, &mut members, |osd| self.placement.pgs.roles(osd).home + leads.get(&osd).unwrap_or(&0));
            *leads.entry(members[0]).or_default() += 1;
            members
        };
        pgs.into_iter().map(with_primary).collect()
    }

    pub(in crate::state) fn move_plan(&self, suppose: &[Supposition]) -> Outcome {
        let (candidates, lost) = self.supposed(suppose)?;
        let mut plan = MovePlan::default();
        let mut copies: BTreeMap<OsdId, (u32, u32)> =
            candidates.iter().map(|candidate| (candidate.osd, (0, 0))).collect();
        for config in self.placement.pgs.values().map(|pg| &pg.value) {
            let (pg, is_lost) = (config.pg, |osd| lost.contains(&osd));
            let mut running: Vec<OsdId> = config.in_sync.iter().copied().filter(|osd| !is_lost(*osd)).collect();
            if running.is_empty() {
                running.extend(self.complete_members(pg).find(|osd| !is_lost(*osd) && self.is_electable(pg, *osd)));
            }
            let left = running.len();
            let is_waiting = || running.iter().all(|osd| self.awaits_complete_site(pg.pool, *osd, is_lost));
            if left < self.in_sync_min(pg.pool) || is_waiting() {
                plan.unavailable.push(config.pg);
            } else if left < usize::from(config.min_size) {
                plan.read_only.push(config.pg);
            }
        }
        // For what would become of everything nobody has to wait for what is under way.
        let mut pgs: Vec<_> = self.placement.pools.keys().map(|pool| (*pool, self.copies(*pool, |_| false))).collect();
        for osd in pgs.iter().flat_map(|(_, pgs)| pgs).flat_map(|pg| &pg.members) {
            copies.entry(*osd).or_default().0 += 1;
        }
        let mut disks = self.disks(&candidates);
        for (pool, pgs) in &mut pgs {
            let target = self.pg_target(*pool, || self.sizes(*pool, &candidates)).count;
            for pg in (self.pg_count(*pool)..target).map(|index| PgId { pool: *pool, index }) {
                let child = Copies { pg, ..pgs[parent_of(pg).index as usize].clone() };
                for osd in &child.members {
                    let disk = position(&disks, *osd);
                    disks[disk].copies += 1;
                }
                pgs.push(child);
                plan.grown.insert(*pool, target);
            }
        }
        let (moves, pgs) = self.plan(&candidates, &mut disks, pgs, Limits::NONE);
        for Copies { pg, members, .. } in pgs {
            members.iter().for_each(|osd| copies.entry(*osd).or_default().1 += 1);
            let pool = &self.placement.pools[&pg.pool].value;
            let is_short = |zone: &str| {
                let local = members.iter().filter(|osd| candidates[position(&disks, **osd)].place.zone == zone);
                self.is_stretched(pg.pool) && local.count() < usize::from(pool.info.replicas / 2)
            };
            if is_shared(&disks, &members, pool.failure_domain) || self.site_names().any(is_short) {
                plan.unmet.push(pg);
            }
        }
        Ok(ControlReply::MovePlan(Box::new(MovePlan { moves, copies, ..plan })))
    }

    pub(in crate::state) fn pg_targets(&self) -> BTreeMap<PoolId, PgTarget> {
        let candidates = LazyCell::new(|| self.candidates());
        self.placement
            .pools
            .keys()
            .map(|pool| (*pool, self.pg_target(*pool, || self.sizes(*pool, &candidates))))
            .collect()
    }

    /// Of the OSDs that are to hold something of a pool. One of unknown size is left out: the view shows the targets, and tells of them
    /// anew only when a size or a place has changed.
    fn sizes(&self, pool: PoolId, candidates: &[Candidate<'_>]) -> Vec<u64> {
        let usable = candidates
            .iter()
            .zip(self.usable_by(pool, candidates))
            .filter(|(candidate, is_in)| *is_in && candidate.capacity > 0);
        usable.map(|(candidate, _)| candidate.size()).filter(|size| *size > 0).collect()
    }

    /// Repairs of all pools, the most endangered pool first, come before the balance of any.
    fn plan(
        &self,
        candidates: &[Candidate<'_>],
        disks: &mut [Disk],
        mut pools: Vec<(PoolId, Vec<Copies>)>,
        limits: Limits,
    ) -> (Vec<PgMove>, Vec<Copies>) {
        let to_spare = |pool, copies: &Copies| copies.in_sync.saturating_sub(self.in_sync_min(pool));
        pools.sort_by_cached_key(|(id, pgs)| pgs.iter().map(|copies| to_spare(*id, copies)).min());
        let repairs = (limits.balance && pools.len() > 1).then_some(Limits { balance: false, ..limits });
        let mut moves = Vec::new();
        for limits in repairs.into_iter().chain([limits]) {
            for (id, pgs) in &mut pools {
                let rule = self.rule(*id);
                let (more, after) =
                    Planner::new(disks, self.usable_by(*id, candidates), rule, std::mem::take(pgs), limits).plan();
                moves.extend(more);
                *pgs = after;
            }
        }
        (moves, pools.into_iter().flat_map(|(_, pgs)| pgs).collect())
    }

    fn usable_by(&self, pool: PoolId, candidates: &[Candidate<'_>]) -> Vec<bool> {
        let scoped = candidates.iter().zip(in_scope(candidates, &self.scope_of(pool)));
        scoped.map(|(candidate, is_in)| is_in && self.placement.sites.admits(pool, &candidate.place.zone)).collect()
    }

    fn copies(&self, pool: PoolId, is_busy: impl Fn(&PgConfig) -> bool) -> Vec<Copies> {
        let claimed = self.claimed_pgs(pool);
        let copies = |config: &PgConfig| {
            let leaving = self.leaving(config.pg);
            let members = config.members.iter().copied().filter(|osd| !leaving.contains(osd)).collect();
            Copies {
                pg: config.pg,
                members,
                in_sync: config.in_sync.len(),
                is_busy: is_busy(config),
                is_claimed: claimed.contains(&config.pg.index),
            }
        };
        self.placement.pgs.of_pool(pool).map(copies).collect()
    }

    /// The OSDs that have started and were not removed, and any other that a PG names.
    fn candidates(&self) -> Vec<Candidate<'_>> {
        let mut candidates = Vec::with_capacity(self.placement.osds.len());
        for info in self.placement.osds.values().map(|osd| &osd.value.info) {
            let place = self.placement.places.osds.get(&info.id).map_or_else(Cow::default, Cow::Borrowed);
            let exists = info.boot != BootId(0) && place.out != Some(Out::Removed);
            if exists || self.placement.pgs.roles(info.id).member > 0 {
                candidates.push(Candidate {
                    osd: info.id,
                    host: &info.host,
                    capacity: info.capacity,
                    class: self.class_of(info.id),
                    place,
                });
            }
        }
        candidates
    }

    /// The candidates as they would be, and which of them would be lost.
    fn supposed<'a>(
        &'a self,
        suppose: &'a [Supposition],
    ) -> Result<(Vec<Candidate<'a>>, BTreeSet<OsdId>), ControlError> {
        if suppose.len() > SUPPOSITIONS_MAX {
            return Err(invalid(format!("a plan can simulate at most {SUPPOSITIONS_MAX} changes")));
        }
        let (mut candidates, mut lost, mut next) = (self.candidates(), BTreeSet::new(), self.next.osd);
        for supposition in suppose {
            match supposition {
                Supposition::Change(osd, change) => {
                    let candidate = candidates
                        .iter_mut()
                        .find(|candidate| candidate.osd == *osd)
                        .ok_or_else(|| not_found("OSD", osd))?;
                    candidate.place = Cow::Owned(changed_place(candidate.place.as_ref().clone(), change)?);
                }
                Supposition::LoseHost(host) if candidates.iter().all(|candidate| candidate.host != host) => {
                    return Err(not_found("a host with OSDs", host));
                }
                Supposition::LoseHost(host) => {
                    for candidate in candidates.iter_mut().filter(|candidate| candidate.host == host) {
                        candidate.place.to_mut().out = Some(Out::Silent);
                        lost.insert(candidate.osd);
                    }
                }
                Supposition::LoseOsds(osds) => {
                    for osd in osds {
                        let at = candidates
                            .binary_search_by_key(osd, |candidate| candidate.osd)
                            .map_err(|_| not_found("OSD", osd))?;
                        candidates[at].place.to_mut().out = Some(Out::Silent);
                        lost.insert(*osd);
                    }
                }
                Supposition::Add { host, rack, zone, class, capacity } => {
                    let place = Cow::Owned(OsdPlace { rack: rack.clone(), zone: zone.clone(), ..OsdPlace::default() });
                    candidates.push(Candidate {
                        osd: OsdId(next),
                        host,
                        capacity: *capacity,
                        class: class.as_ref(),
                        place,
                    });
                    next += 1;
                }
            }
        }
        Ok((candidates, lost))
    }

    fn disks(&self, candidates: &[Candidate<'_>]) -> Vec<Disk> {
        let (mut hosts, mut racks, mut zones) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let drives = self.drives();
        let mut disks = Vec::with_capacity(candidates.len());
        for candidate @ Candidate { osd, host, place, .. } in candidates {
            let roles = self.placement.pgs.roles(*osd);
            // A place has the number of its first OSD. A host has its name in the whole cluster, a rack in its zone.
            disks.push(Disk {
                osd: *osd,
                drive: drives.disk_group(*osd).0,
                cache: drives.cache_group(*osd).0,
                host: *hosts.entry(*host).or_insert(osd.0),
                rack: *racks.entry((&place.rack, &place.zone)).or_insert(osd.0),
                zone: *zones.entry(&place.zone).or_insert(osd.0),
                size: candidate.size(),
                takes: true,
                copies: roles.member,
                arriving: roles.joining,
            });
        }
        disks
    }
}

fn in_scope(candidates: &[Candidate<'_>], scope: &Scope) -> Vec<bool> {
    candidates.iter().map(|candidate| scope.admits(candidate.class, &candidate.place.zone)).collect()
}
