//! Which members PGs exchange: one decision for new pools, for the cluster as it is, and for what somebody supposes. Plain data in and out.
//! First what lacks copies or has them where nothing is to be, the most endangered PGs first; then copies that share what they must not; then balance, of
//! each pool by itself, so that a full pool beside an empty one is spread like it.
//! Y1: a copy goes only where the PG's copies are as far apart as the pool wants, or as there are hosts, racks and zones at all.
//! Y2: a move for balance leaves the more loaded of its two OSDs with less than it had, and the other one with less than that: so they end.

use ashlar_types::layout::{FailureDomain, MoveReason, PgMove};
use ashlar_types::{OsdId, PgId, PoolId};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Where an OSD stands, by numbers that are the same for the same name.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    pub host: u32,
    pub rack: u32,
    pub zone: u32,
    /// What it is to hold counts by this; 0: nothing.
    pub size: u64,
    /// It may get copies now.
    pub takes: bool,
}

impl Disk {
    fn shares(&self, other: &Disk, domain: FailureDomain) -> bool {
        self.part(domain).is_some_and(|part| Some(part) == other.part(domain))
    }

    /// `None`: each OSD is one of its own.
    fn part(&self, domain: FailureDomain) -> Option<u32> {
        match domain {
            FailureDomain::Osd => None,
            FailureDomain::Host => Some(self.host),
            FailureDomain::Rack => Some(self.rack),
            FailureDomain::Zone => Some(self.zone),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub replicas: usize,
    pub domain: FailureDomain,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Copies {
    /// Without those that are leaving.
    pub members: Vec<OsdId>,
    pub in_sync: usize,
    /// Not to be touched now.
    pub is_busy: bool,
}

/// What may begin at once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Copies on their way to one OSD, those under way included.
    pub arriving: u32,
    /// A PG exchanges one member at a time.
    pub one_each: bool,
    pub balance: bool,
}

impl Limits {
    pub(super) const NONE: Limits = Limits { arriving: u32::MAX, one_each: false, balance: true };
}

#[derive(Clone, Debug, Default)]
pub(super) struct Planner {
    disks: BTreeMap<OsdId, Disk>,
    rules: BTreeMap<PoolId, Rule>,
    pgs: BTreeMap<PgId, Copies>,
    arriving: BTreeMap<OsdId, u32>,
    /// Copies on each OSD.
    all: BTreeMap<OsdId, u64>,
    /// And of each pool.
    of_pool: BTreeMap<(PoolId, OsdId), u64>,
}

impl Planner {
    /// Each rule is relaxed to what the disks can give: with two hosts three copies can only be on different OSDs.
    pub(super) fn new(disks: BTreeMap<OsdId, Disk>, wanted: BTreeMap<PoolId, Rule>) -> Planner {
        let parts = |domain| disks.values().filter_map(|d: &Disk| d.part(domain)).collect::<BTreeSet<u32>>().len();
        let counts = [FailureDomain::Zone, FailureDomain::Rack, FailureDomain::Host].map(|d| (d, parts(d)));
        let relaxed = |rule: Rule| {
            let possible = counts.iter().find(|(domain, count)| *domain <= rule.domain && *count >= rule.replicas);
            Rule { domain: possible.map_or(FailureDomain::Osd, |(domain, _)| *domain), ..rule }
        };
        let rules = wanted.into_iter().map(|(pool, rule)| (pool, relaxed(rule))).collect();
        Planner { disks, rules, ..Planner::default() }
    }

    pub(super) fn add_pg(&mut self, pg: PgId, copies: Copies) {
        for osd in &copies.members {
            self.count(pg.pool, *osd, 1);
        }
        self.pgs.insert(pg, copies);
    }

    pub(super) fn add_arriving(&mut self, osd: OsdId) {
        *self.arriving.entry(osd).or_default() += 1;
    }

    /// For what would become of everything: nobody has to wait for what is under way.
    pub(super) fn begin_anew(&mut self) {
        self.arriving.clear();
        self.pgs.values_mut().for_each(|copies| copies.is_busy = false);
    }

    fn members(&self, pg: PgId) -> &[OsdId] {
        self.pgs.get(&pg).map_or(&[], |copies| &copies.members)
    }

    pub(super) fn copies_on(&self, osd: OsdId) -> u32 {
        self.all.get(&osd).map_or(0, |count| u32::try_from(*count).unwrap_or(u32::MAX))
    }

    /// Whether two copies share what this domain says they must not.
    pub(super) fn is_shared(&self, pg: PgId, domain: FailureDomain) -> bool {
        let members: Vec<&Disk> = self.members(pg).iter().filter_map(|osd| self.disks.get(osd)).collect();
        members.iter().enumerate().any(|(at, disk)| members[..at].iter().any(|other| disk.shares(other, domain)))
    }

    /// The next moves, in their order, as far as the limits allow. They are taken for carried out.
    pub(super) fn plan(&mut self, limits: Limits) -> Vec<PgMove> {
        let mut moves = Vec::new();
        for step in [Planner::copies_move, Planner::out_move, Planner::domain_move] {
            let mut order: Vec<(usize, PgId)> = self.pgs.iter().map(|(pg, copies)| (copies.in_sync, *pg)).collect();
            order.sort_unstable();
            for (_, pg) in order {
                while let Some(next) = step(self, pg, limits) {
                    self.carry_out(&next, limits);
                    moves.push(next);
                }
            }
        }
        if limits.balance {
            let pools: Vec<PoolId> = self.rules.keys().copied().collect();
            for pool in pools {
                while let Some(next) = self.balance_move(pool, limits) {
                    self.carry_out(&next, limits);
                    moves.push(next);
                }
            }
        }
        moves
    }

    fn copies_move(&self, pg: PgId, limits: Limits) -> Option<PgMove> {
        let copies = self.pgs.get(&pg).filter(|copies| !copies.is_busy)?;
        let reason = MoveReason::Copies;
        match copies.members.len().cmp(&self.rules[&pg.pool].replicas) {
            Ordering::Equal => None,
            Ordering::Less => {
                let to = self.choose(pg, None, limits)?;
                Some(PgMove { pg, from: None, to: Some(to), reason })
            }
            Ordering::Greater => {
                let domain = self.rules[&pg.pool].domain;
                let worst = |osd: &&OsdId| {
                    let holds_nothing = self.disks.get(osd).is_none_or(|disk| disk.size == 0);
                    (holds_nothing, self.meets(copies, **osd, domain), self.of_pool.get(&(pg.pool, **osd)))
                };
                let from = copies.members.iter().max_by_key(worst).copied();
                Some(PgMove { pg, from, to: None, reason })
            }
        }
    }

    fn out_move(&self, pg: PgId, limits: Limits) -> Option<PgMove> {
        let copies = self.pgs.get(&pg).filter(|copies| !copies.is_busy)?;
        let is_out = |osd: &&OsdId| self.disks.get(osd).is_none_or(|disk| disk.size == 0);
        copies.members.iter().filter(is_out).find_map(|from| {
            let to = self.choose(pg, Some(*from), limits)?;
            Some(PgMove { pg, from: Some(*from), to: Some(to), reason: MoveReason::Out })
        })
    }

    fn domain_move(&self, pg: PgId, limits: Limits) -> Option<PgMove> {
        let copies = self.pgs.get(&pg).filter(|copies| !copies.is_busy)?;
        let domain = self.rules[&pg.pool].domain;
        let mut shared: Vec<OsdId> =
            copies.members.iter().copied().filter(|osd| self.meets(copies, *osd, domain)).collect();
        shared.sort_by(|a, b| self.by_load(pg.pool, *b, 0, *a, 0));
        shared.into_iter().find_map(|from| {
            let to = self.choose(pg, Some(from), limits)?;
            Some(PgMove { pg, from: Some(from), to: Some(to), reason: MoveReason::Domain })
        })
    }

    /// Whether another copy of the PG shares the domain of the one on this OSD.
    fn meets(&self, copies: &Copies, osd: OsdId, domain: FailureDomain) -> bool {
        let Some(disk) = self.disks.get(&osd) else { return false };
        let mut others = copies.members.iter().filter(|other| **other != osd).filter_map(|o| self.disks.get(o));
        others.any(|other| disk.shares(other, domain))
    }

    /// Y2: from the most loaded to the least loaded for which there is a PG that may go.
    fn balance_move(&self, pool: PoolId, limits: Limits) -> Option<PgMove> {
        let mut takers: Vec<OsdId> =
            self.disks.iter().filter(|(osd, disk)| self.may_take(**osd, disk, limits)).map(|(osd, _)| *osd).collect();
        takers.sort_by(|a, b| self.by_load(pool, *a, 0, *b, 0));
        let least = *takers.first()?;
        let mut givers: Vec<OsdId> = self.disks.iter().filter(|(_, disk)| disk.size > 0).map(|(osd, _)| *osd).collect();
        givers.retain(|osd| self.by_load(pool, *osd, 0, least, 1) == Ordering::Greater);
        givers.sort_by(|a, b| self.by_load(pool, *b, 0, *a, 0));
        let of_pool = PgId { pool, index: 0 }..=PgId { pool, index: u32::MAX };
        givers.into_iter().find_map(|from| {
            let better = |to: &&OsdId| self.by_load(pool, from, 0, **to, 1) == Ordering::Greater;
            let given = self.pgs.range(of_pool.clone()).filter(|(_, c)| !c.is_busy && c.members.contains(&from));
            let given: Vec<PgId> = given.map(|(pg, _)| *pg).collect();
            takers.iter().take_while(better).find_map(|to| {
                let pg = *given.iter().find(|pg| self.fits(**pg, Some(from), *to))?;
                Some(PgMove { pg, from: Some(from), to: Some(*to), reason: MoveReason::Balance })
            })
        })
    }

    /// The least loaded OSD where another copy may be, in the place of `from` if that is given.
    fn choose(&self, pg: PgId, from: Option<OsdId>, limits: Limits) -> Option<OsdId> {
        let able = self.disks.iter().filter(|(osd, disk)| self.may_take(**osd, disk, limits)).map(|(osd, _)| *osd);
        able.filter(|osd| self.fits(pg, from, *osd)).min_by(|a, b| {
            let by_all = || ratio(self.all.get(a), self.disks[a].size, self.all.get(b), self.disks[b].size);
            let by_chance = || spread(pg, *a).cmp(&spread(pg, *b));
            self.by_load(pg.pool, *a, 1, *b, 1).then_with(by_all).then_with(by_chance)
        })
    }

    fn may_take(&self, osd: OsdId, disk: &Disk, limits: Limits) -> bool {
        disk.takes && disk.size > 0 && self.arriving.get(&osd).is_none_or(|count| *count < limits.arriving)
    }

    /// Y1
    fn fits(&self, pg: PgId, from: Option<OsdId>, to: OsdId) -> bool {
        let domain = self.rules[&pg.pool].domain;
        let disk = &self.disks[&to];
        let mut stay = self.members(pg).iter().filter(|osd| Some(**osd) != from);
        from != Some(to) && stay.all(|osd| *osd != to && self.disks.get(osd).is_none_or(|o| !o.shares(disk, domain)))
    }

    /// Compares what two OSDs hold of a pool, each with so many copies more, for their sizes.
    fn by_load(&self, pool: PoolId, a: OsdId, more_a: u64, b: OsdId, more_b: u64) -> Ordering {
        let load = |osd: OsdId, more| self.of_pool.get(&(pool, osd)).copied().unwrap_or(0) + more;
        ratio(Some(&load(a, more_a)), self.disks[&a].size, Some(&load(b, more_b)), self.disks[&b].size)
    }

    fn carry_out(&mut self, next: &PgMove, limits: Limits) {
        let copies = self.pgs.get_mut(&next.pg).expect("a move is of a PG that was looked at");
        match (next.from.and_then(|from| copies.members.iter().position(|osd| *osd == from)), next.to) {
            (Some(at), Some(to)) => copies.members[at] = to,
            (Some(at), None) => drop(copies.members.remove(at)),
            (None, to) => copies.members.extend(to),
        }
        copies.is_busy = limits.one_each;
        if let Some(from) = next.from {
            self.count(next.pg.pool, from, -1);
        }
        if let Some(to) = next.to {
            self.count(next.pg.pool, to, 1);
            if limits.arriving < u32::MAX {
                self.add_arriving(to);
            }
        }
    }

    fn count(&mut self, pool: PoolId, osd: OsdId, by: i64) {
        for count in [self.all.entry(osd).or_default(), self.of_pool.entry((pool, osd)).or_default()] {
            *count = count.checked_add_signed(by).expect("what goes away was there");
        }
    }
}

/// Compares a/size_a with b/size_b without dividing.
fn ratio(a: Option<&u64>, size_a: u64, b: Option<&u64>, size_b: u64) -> Ordering {
    let times = |count: Option<&u64>, size: u64| u128::from(count.copied().unwrap_or(0)) * u128::from(size.max(1));
    times(a, size_b).cmp(&times(b, size_a))
}

/// Breaks ties differently for each PG, so that the partners of one OSD are many and its recovery is shared by all.
pub(super) fn spread(pg: PgId, osd: OsdId) -> u64 {
    super::mix(u64::from(pg.pool.0) << 48 ^ u64::from(pg.index) << 16 ^ u64::from(osd.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POOL: PoolId = PoolId(1);

    /// OSDs by host; racks have two hosts each, and all are of one zone.
    fn disks(hosts: &[u32]) -> BTreeMap<OsdId, Disk> {
        let disk = |host: u32| Disk { host, rack: host / 2, zone: 0, size: 10, takes: true };
        hosts.iter().zip(1..).map(|(host, id)| (OsdId(id), disk(*host))).collect()
    }

    fn planner(disks: BTreeMap<OsdId, Disk>, replicas: usize, domain: FailureDomain, pgs: u32) -> Planner {
        let mut planner = Planner::new(disks, BTreeMap::from([(POOL, Rule { replicas, domain })]));
        for index in 0..pgs {
            planner.add_pg(PgId { pool: POOL, index }, Copies::default());
        }
        planner.plan(Limits::NONE);
        planner
    }

    /// The same PGs on other disks.
    fn on(planner: &Planner, disks: BTreeMap<OsdId, Disk>, replicas: usize, domain: FailureDomain) -> Planner {
        let mut next = Planner::new(disks, BTreeMap::from([(POOL, Rule { replicas, domain })]));
        planner.pgs.iter().for_each(|(pg, copies)| next.add_pg(*pg, copies.clone()));
        next
    }

    /// The fullest OSD against the mean, by size.
    fn balance(planner: &Planner) -> f64 {
        let sizes: u64 = planner.disks.values().map(|disk| disk.size).sum();
        let copies: u64 = planner.all.values().sum();
        let part = |(osd, disk): (&OsdId, &Disk)| {
            f64::from(planner.copies_on(*osd)) * sizes as f64 / (disk.size as f64 * copies as f64)
        };
        planner.disks.iter().filter(|(_, disk)| disk.size > 0).map(part).fold(0.0, f64::max)
    }

    #[test]
    fn copies_are_spread_by_size_and_as_far_apart_as_it_goes() {
        let mut large = disks(&[0, 0, 1, 1, 2, 2, 3]);
        large.get_mut(&OsdId(7)).expect("there").size = 20;
        for (disks, domain, expected) in [
            (disks(&[0, 0, 0]), FailureDomain::Host, FailureDomain::Osd),
            (disks(&[0, 1, 2, 0, 1, 2]), FailureDomain::Host, FailureDomain::Host),
            (disks(&[0, 2, 4, 1, 3, 5]), FailureDomain::Zone, FailureDomain::Rack),
            (large, FailureDomain::Host, FailureDomain::Host),
        ] {
            let planner = planner(disks, 3, domain, 256);
            assert!(planner.pgs.values().all(|copies| copies.members.len() == 3));
            assert!(planner.pgs.keys().all(|pg| !planner.is_shared(*pg, expected)), "{expected}");
            assert!(balance(&planner) <= 1.03, "{}", balance(&planner));
        }
    }

    #[test]
    fn a_host_that_joins_gets_its_part_and_nothing_else_moves() {
        let before = planner(disks(&[0, 0, 1, 1, 2, 2, 3, 3]), 3, FailureDomain::Host, 512);
        let mut after = on(&before, disks(&[0, 0, 1, 1, 2, 2, 3, 3, 4, 4]), 3, FailureDomain::Host);
        let moves = after.plan(Limits::NONE);
        let least = 512 * 3 / 5;
        assert!(moves.len() * 10 <= least * 11, "{} moves where {least} are needed", moves.len());
        assert!(moves.iter().all(|m| m.to > Some(OsdId(8)) && m.reason == MoveReason::Balance));
        assert!(balance(&after) <= 1.03, "{}", balance(&after));
        assert!(after.plan(Limits::NONE).is_empty(), "what is planned is final");
    }

    #[test]
    fn what_lay_on_a_lost_host_is_shared_out_and_nothing_else_moves() {
        let before = planner(disks(&[0, 0, 1, 1, 2, 2, 3, 3, 4, 4]), 3, FailureDomain::Host, 512);
        let mut left = disks(&[0, 0, 1, 1, 2, 2, 3, 3, 4, 4]);
        let lost = [OsdId(1), OsdId(2)];
        lost.iter().for_each(|osd| left.get_mut(osd).expect("there").size = 0);
        let mut after = on(&before, left, 3, FailureDomain::Host);
        let moves = after.plan(Limits::NONE);
        let needed: u32 = lost.iter().map(|osd| before.copies_on(*osd)).sum();
        assert!(moves.len() * 10 <= needed as usize * 11, "{} moves where {needed} are needed", moves.len());
        assert!(lost.iter().all(|osd| after.copies_on(*osd) == 0));
        assert!(balance(&after) <= 1.03, "{}", balance(&after));
    }

    #[test]
    fn a_host_too_few_means_that_copies_stay_where_they_are() {
        let before = planner(disks(&[0, 0, 1, 1, 2, 2]), 3, FailureDomain::Host, 64);
        let mut left = disks(&[0, 0, 1, 1, 2, 2]);
        [OsdId(1), OsdId(2)].iter().for_each(|osd| left.get_mut(osd).expect("there").size = 0);
        assert!(on(&before, left, 3, FailureDomain::Host).plan(Limits::NONE).is_empty());
    }

    #[test]
    fn copies_move_apart_when_there_are_hosts_for_them() {
        let before = planner(disks(&[0, 0, 0]), 3, FailureDomain::Host, 32);
        let mut after = on(&before, disks(&[0, 0, 0, 1, 2]), 3, FailureDomain::Host);
        let moves = after.plan(Limits::NONE);
        assert!(moves.iter().any(|m| m.reason == MoveReason::Domain));
        assert!(after.pgs.keys().all(|pg| !after.is_shared(*pg, FailureDomain::Host)));
    }

    #[test]
    fn a_pool_gets_and_gives_up_copies() {
        let before = planner(disks(&[0, 1, 2, 3]), 2, FailureDomain::Host, 32);
        let mut more = on(&before, disks(&[0, 1, 2, 3]), 3, FailureDomain::Host);
        assert_eq!(more.plan(Limits::NONE).iter().filter(|m| m.from.is_none()).count(), 32);
        let mut fewer = on(&more, disks(&[0, 1, 2, 3]), 2, FailureDomain::Host);
        assert_eq!(fewer.plan(Limits::NONE).iter().filter(|m| m.to.is_none()).count(), 32);
        assert!(balance(&fewer) <= 1.03, "{}", balance(&fewer));
    }

    #[test]
    fn so_many_begin_at_once() {
        let before = planner(disks(&[0, 1, 2]), 3, FailureDomain::Host, 64);
        let mut after = on(&before, disks(&[0, 1, 2, 3]), 3, FailureDomain::Host);
        let limits = Limits { arriving: 4, one_each: true, balance: true };
        assert_eq!(after.plan(limits).len(), 4);
        assert!(after.plan(limits).is_empty(), "these are under way");
    }
}
