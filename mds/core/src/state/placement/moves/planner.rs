//! Which members the PGs of one pool exchange: one decision for new pools, for the cluster as it is, and for what somebody supposes. Plain data in and out.
//! First what lacks copies or has them where nothing is to be, the most endangered PGs first; then copies that share what they must not; then balance, of
//! each pool by itself, so that a full pool beside an empty one is spread like it. Among equals, what an OSD holds of all pools decides.
//! Y1: a copy goes only where the PG's copies are as far apart as the pool wants, or as there are hosts, racks and zones at all.
//! Y2: a move for balance leaves the more loaded of its two OSDs with less than it had, and the other one with less than that: so they end.
//! Y3: a copy never goes to the drive of another one, and as few share a cache as the OSDs allow.
//! R20: no zone gets more than half of the copies of a stretched pool. Y1 and Y3 then apply within each zone.
//! OSDs are kept in order of their load, so a move costs the logarithm of their number. Only the leader plans; no log entry depends on this code.

mod claims;

pub(in crate::state) use claims::Claim;

use crate::state::mix;
use ashlar_types::layout::{FailureDomain, MoveReason, PgMove};
use ashlar_types::{OsdId, PgId};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// An OSD. Where it stands is told by numbers that are the same for the same name.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::state) struct Disk {
    pub osd: OsdId,
    /// Its groups in `Drives`. Both lie within its host.
    pub drive: u32,
    pub cache: u32,
    pub host: u32,
    pub rack: u32,
    pub zone: u32,
    /// What it is to hold counts by this; 0: nothing.
    pub size: u64,
    /// It may get copies now.
    pub takes: bool,
    /// Of all pools.
    pub copies: u32,
    /// Copies on their way to it.
    pub arriving: u32,
}

impl Disk {
    fn part(&self, domain: FailureDomain) -> u32 {
        match domain {
            FailureDomain::Osd => self.drive,
            FailureDomain::Host => self.host,
            FailureDomain::Rack => self.rack,
            FailureDomain::Zone => self.zone,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(in crate::state) struct Rule {
    pub replicas: usize,
    pub domain: FailureDomain,
    pub is_stretched: bool,
}

impl Rule {
    /// Copies are kept apart within a region: each zone of a stretched pool, or else the whole cluster.
    fn region(self, disk: &Disk) -> u32 {
        if self.is_stretched { disk.zone } else { 0 }
    }

    fn copies_per_region(self) -> usize {
        if self.is_stretched { self.replicas / 2 } else { self.replicas }
    }
}

#[derive(Clone, Debug, Default)]
pub(in crate::state) struct Copies {
    pub pg: PgId,
    /// Without those that are leaving.
    pub members: Vec<OsdId>,
    pub in_sync: usize,
    /// Not to be touched now.
    pub is_busy: bool,
    /// It belongs to a slice, so it is balanced by bytes (claims.rs) instead of by counts.
    pub is_claimed: bool,
}

/// What may begin at once.
#[derive(Clone, Copy, Debug)]
pub(in crate::state) struct Limits {
    /// Copies on their way to one OSD, those under way included.
    pub arriving: u32,
    /// A PG exchanges one member at a time.
    pub one_each: bool,
    pub balance: bool,
}

impl Limits {
    pub(in crate::state) const NONE: Limits = Limits { arriving: u32::MAX, one_each: false, balance: true };
}

/// Orders OSDs by their load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Copies for its size, in fixed point.
    of_pool: u128,
    of_all: u128,
    /// Drawn anew with each copy, so that the partners of one OSD are many and its recovery is shared by all.
    chance: u64,
    disk: usize,
}

#[derive(Debug)]
pub(in crate::state) struct Planner<'a> {
    /// In order of their ids. Shared by the plans of all pools.
    disks: &'a mut [Disk],
    /// Of each disk: whether the pool may use it, and how many copies the pool has there.
    in_scope: Vec<bool>,
    loads: Vec<u32>,
    rule: Rule,
    /// Y1: the failure domain that the disks of each region allow.
    domains: BTreeMap<u32, FailureDomain>,
    /// Y3: how many copies of a PG may share a cache; `None` if the rule keeps them apart anyway.
    per_cache: Option<usize>,
    limits: Limits,
    pgs: Vec<Copies>,
    /// Who may get a copy, by its load with that copy.
    takers: BTreeSet<Rank>,
    moves: Vec<PgMove>,
}

impl<'a> Planner<'a> {
    /// The rule is relaxed to what the disks can give: with two hosts three copies can only be on different drives.
    pub(in crate::state) fn new(
        disks: &'a mut [Disk],
        in_scope: Vec<bool>,
        rule: Rule,
        pgs: Vec<Copies>,
        limits: Limits,
    ) -> Planner<'a> {
        let usable = || disks.iter().zip(&in_scope).filter(|(_, is_in)| **is_in).map(|(disk, _)| disk);
        let widest = |region: u32| {
            let has_enough = |domain: &FailureDomain| {
                let mut parts = BTreeSet::new();
                let mut own = usable().filter(|disk| rule.region(disk) == region);
                *domain <= rule.domain
                    && own.any(|disk| parts.insert(disk.part(*domain)) && parts.len() >= rule.copies_per_region())
            };
            let domain = [FailureDomain::Zone, FailureDomain::Rack, FailureDomain::Host].into_iter().find(has_enough);
            (region, domain.unwrap_or(FailureDomain::Osd))
        };
        let regions: BTreeSet<u32> = usable().map(|disk| rule.region(disk)).collect();
        let domains = regions.into_iter().map(widest).collect();
        let mut loads = vec![0; disks.len()];
        pgs.iter().flat_map(|copies| &copies.members).for_each(|osd| loads[position(disks, *osd)] += 1);
        let mut planner = Planner {
            disks,
            in_scope,
            loads,
            rule,
            domains,
            per_cache: None,
            limits,
            pgs,
            takers: BTreeSet::new(),
            moves: Vec::new(),
        };
        let takers = (0..planner.disks.len()).filter(|disk| planner.may_take(*disk));
        planner.takers = takers.map(|disk| planner.rank(disk, 1)).collect();
        planner.per_cache = planner.least_per_cache();
        planner
    }

    fn least_per_cache(&self) -> Option<usize> {
        if self.domains.values().all(|domain| *domain > FailureDomain::Osd)
            || self.disks.iter().all(|disk| disk.cache == disk.drive)
        {
            return None;
        }
        let mut caches: BTreeMap<(u32, u32), BTreeSet<u32>> = BTreeMap::new();
        for disk in self.holders() {
            caches.entry((self.rule.region(disk), disk.cache)).or_default().insert(disk.drive);
        }
        let room = |region: u32, each: usize| -> usize {
            caches.range((region, 0)..=(region, u32::MAX)).map(|(_, drives)| drives.len().min(each)).sum()
        };
        let copies = self.rule.copies_per_region();
        (1..copies).find(|each| self.domains.keys().all(|region| room(*region, *each) >= copies))
    }

    /// The next moves, in their order, as far as the limits allow; and the PGs as they are after them.
    pub(in crate::state) fn plan(mut self) -> (Vec<PgMove>, Vec<Copies>) {
        let mut order: Vec<usize> = (0..self.pgs.len()).collect();
        order.sort_by_key(|pg| self.pgs[*pg].in_sync);
        for step in [Planner::copies_move, Planner::out_move, Planner::domain_move] {
            for pg in order.iter().copied() {
                while !self.pgs[pg].is_busy
                    && let Some(next) = step(&self, &self.pgs[pg])
                {
                    self.carry_out(pg, next);
                }
            }
        }
        while self.limits.balance && self.balance() {}
        (self.moves, self.pgs)
    }

    fn copies_move(&self, copies: &Copies) -> Option<PgMove> {
        match copies.members.len().cmp(&self.rule.replicas) {
            Ordering::Equal => None,
            Ordering::Less => self.exchange(copies, None, MoveReason::Copies),
            Ordering::Greater => {
                let worst = |osd: &OsdId| {
                    let disk = position(self.disks, *osd);
                    let is_apart = self.is_apart(&self.disks[disk], self.staying(copies, Some(*osd)));
                    let is_surplus = self.is_site_full(&self.disks[disk], self.staying(copies, Some(*osd)));
                    (is_surplus, !self.is_to_hold(disk), !is_apart, self.meets(copies, *osd), self.rank(disk, 0))
                };
                let from = copies.members.iter().copied().max_by_key(worst);
                Some(PgMove { pg: copies.pg, from, to: None, reason: MoveReason::Copies })
            }
        }
    }

    fn out_move(&self, copies: &Copies) -> Option<PgMove> {
        let mut out = copies.members.iter().filter(|osd| !self.is_to_hold(position(self.disks, **osd)));
        out.find_map(|from| self.exchange(copies, Some(*from), MoveReason::Out))
    }

    fn domain_move(&self, copies: &Copies) -> Option<PgMove> {
        let mut shared: Vec<OsdId> = copies.members.iter().copied().filter(|osd| self.meets(copies, *osd)).collect();
        shared.sort_by_key(|osd| self.rank(position(self.disks, *osd), 0));
        shared.into_iter().rev().find_map(|from| self.exchange(copies, Some(from), MoveReason::Domain))
    }

    /// Y2: from the most loaded OSDs to the least loaded for which they have a PG that may go. Says whether anything moved.
    fn balance(&mut self) -> bool {
        let Some(least) = self.takers.first().map(|rank| rank.of_pool) else { return false };
        let ranks = (0..self.disks.len()).filter(|disk| self.is_to_hold(*disk)).map(|disk| self.rank(disk, 0));
        let mut givers: BTreeSet<Rank> = ranks.filter(|rank| rank.of_pool > least).collect();
        let mut held: BTreeMap<OsdId, Vec<usize>> =
            givers.iter().map(|rank| (self.disks[rank.disk].osd, Vec::new())).collect();
        for (pg, copies) in self.pgs.iter().enumerate() {
            for osd in &copies.members {
                held.entry(*osd).and_modify(|pgs| pgs.push(pg));
            }
        }
        let before = self.moves.len();
        while let Some(giver) = givers.pop_last() {
            let from = self.disks[giver.disk].osd;
            let own = held.get_mut(&from).expect("each giver has an entry");
            let movable = own.iter().filter(|pg| !self.pgs[**pg].is_busy && !self.pgs[**pg].is_claimed);
            let movable: Vec<(usize, Vec<Disk>)> =
                movable.map(|pg| (*pg, self.staying(&self.pgs[*pg], Some(from)).collect())).collect();
            let found = self.takers.iter().take_while(|taker| taker.of_pool < giver.of_pool).find_map(|taker| {
                let disk = &self.disks[taker.disk];
                let (pg, _) = movable.iter().find(|(_, others)| self.fits(disk, others.iter().copied()))?;
                Some((*pg, disk.osd))
            });
            let Some((pg, to)) = found else { continue };
            own.retain(|other| *other != pg);
            self.carry_out(
                pg,
                PgMove { pg: self.pgs[pg].pg, from: Some(from), to: Some(to), reason: MoveReason::Balance },
            );
            givers.insert(self.rank(giver.disk, 0));
        }
        self.moves.len() > before
    }

    /// Y1: to the least loaded OSD where another copy may be, in the place of `from` if that is given.
    fn exchange(&self, copies: &Copies, from: Option<OsdId>, reason: MoveReason) -> Option<PgMove> {
        let others: Vec<Disk> = self.staying(copies, from).collect();
        let fits = |disk: &&Disk| self.fits(disk, others.iter().copied());
        let is_other = |disk: &&Disk| Some(disk.osd) != from;
        let takers = || self.takers.iter().map(|rank| &self.disks[rank.disk]).filter(is_other);
        let to = takers().find(fits).or_else(|| {
            // A copy behind a shared cache is better than none, unless a better OSD is merely busy.
            let is_last_resort = self.per_cache.is_some()
                && reason != MoveReason::Domain
                && !self.holders().filter(is_other).filter(fits).any(|disk| disk.takes);
            is_last_resort.then(takers)?.find(|disk| self.is_apart(disk, others.iter().copied()))
        })?;
        Some(PgMove { pg: copies.pg, from, to: Some(to.osd), reason })
    }

    fn staying(&self, copies: &Copies, from: Option<OsdId>) -> impl Iterator<Item = Disk> + Clone {
        copies.members.iter().filter(move |osd| Some(**osd) != from).map(|osd| self.disks[position(self.disks, *osd)])
    }

    /// Whether `disk` is in another failure domain than all `others`, and its site has room for a copy.
    fn is_apart(&self, disk: &Disk, mut others: impl Iterator<Item = Disk> + Clone) -> bool {
        let domain = self.domains.get(&self.rule.region(disk)).copied().unwrap_or(FailureDomain::Osd);
        !self.is_site_full(disk, others.clone()) && others.all(|other| other.part(domain) != disk.part(domain))
    }

    /// R20
    fn is_site_full(&self, disk: &Disk, others: impl Iterator<Item = Disk>) -> bool {
        self.rule.is_stretched
            && others.filter(|other| other.zone == disk.zone).count() >= self.rule.copies_per_region()
    }

    /// Y1, Y3
    fn fits(&self, disk: &Disk, others: impl Iterator<Item = Disk> + Clone) -> bool {
        self.is_apart(disk, others.clone())
            && self.per_cache.is_none_or(|most| others.filter(|other| other.cache == disk.cache).count() < most)
    }

    /// Whether the copy on this OSD shares more with the others than it may.
    fn meets(&self, copies: &Copies, osd: OsdId) -> bool {
        !self.fits(&self.disks[position(self.disks, osd)], self.staying(copies, Some(osd)))
    }

    fn holders(&self) -> impl Iterator<Item = &Disk> {
        (0..self.disks.len()).filter(|disk| self.is_to_hold(*disk)).map(|disk| &self.disks[disk])
    }

    fn is_to_hold(&self, disk: usize) -> bool {
        self.in_scope[disk] && self.disks[disk].size > 0
    }

    fn may_take(&self, disk: usize) -> bool {
        self.is_to_hold(disk) && self.disks[disk].takes && self.disks[disk].arriving < self.limits.arriving
    }

    /// With so many copies more.
    fn rank(&self, disk: usize, more: u32) -> Rank {
        let Disk { osd, size, copies, .. } = self.disks[disk];
        let for_size = |count: u32| (u128::from(count + more) << 96) / u128::from(size.max(1));
        let chance = mix(u64::from(osd.0) << 32 | u64::from(copies));
        Rank { of_pool: for_size(self.loads[disk]), of_all: for_size(copies), chance, disk }
    }

    fn carry_out(&mut self, pg: usize, next: PgMove) {
        let copies = &mut self.pgs[pg];
        copies.members.retain(|osd| Some(*osd) != next.from);
        copies.members.extend(next.to);
        copies.is_busy = self.limits.one_each;
        for (osd, by) in [(next.from, -1), (next.to, 1)] {
            let Some(disk) = osd.map(|osd| position(self.disks, osd)) else { continue };
            self.takers.remove(&self.rank(disk, 1));
            for count in [&mut self.loads[disk], &mut self.disks[disk].copies] {
                *count = count.checked_add_signed(by).expect("what goes away was there");
            }
            self.disks[disk].arriving += u32::from(by > 0);
            if self.may_take(disk) {
                self.takers.insert(self.rank(disk, 1));
            }
        }
        self.moves.push(next);
    }
}

/// Whether two of these members share a cache, or what this domain says they must not.
pub(in crate::state) fn is_shared(disks: &[Disk], members: &[OsdId], domain: FailureDomain) -> bool {
    let mut seen = BTreeSet::new();
    let part = |disk: &Disk| if domain == FailureDomain::Osd { disk.cache } else { disk.part(domain) };
    members.iter().any(|osd| !seen.insert(part(&disks[position(disks, *osd)])))
}

pub(in crate::state) fn position(disks: &[Disk], osd: OsdId) -> usize {
    disks.binary_search_by_key(&osd, |disk| disk.osd).expect("every member of a PG is among the disks")
}

#[cfg(test)]
mod tests;
