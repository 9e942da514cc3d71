use super::*;
use ashlar_types::PoolId;

/// OSDs by host; racks have two hosts each, and all are of one zone.
fn disks(hosts: &[u32]) -> Vec<Disk> {
    let disk = |(host, id): (&u32, u32)| Disk {
        osd: OsdId(id),
        drive: id,
        cache: id,
        host: *host,
        rack: host / 2,
        size: 10,
        takes: true,
        ..Disk::default()
    };
    hosts.iter().zip(1..).map(disk).collect()
}

struct Pool {
    disks: Vec<Disk>,
    rule: Rule,
    pgs: Vec<Copies>,
}

impl Pool {
    fn new(disks: Vec<Disk>, replicas: usize, domain: FailureDomain, pgs: u32) -> Pool {
        let pgs = (0..pgs).map(|index| Copies { pg: PgId { pool: PoolId(1), index }, ..Copies::default() }).collect();
        let mut pool = Pool { disks, rule: Rule { replicas, domain, is_stretched: false }, pgs };
        pool.plan(Limits::NONE);
        pool.disks.iter_mut().for_each(|disk| disk.arriving = 0);
        pool
    }

    fn add(&mut self, hosts: &[u32]) {
        let count = self.disks.len() as u32;
        let new = disks(hosts).into_iter().zip(count + 1..);
        self.disks.extend(new.map(|(disk, id)| Disk { osd: OsdId(id), drive: id, cache: id, ..disk }));
    }

    /// How many copies it had.
    fn lose(&mut self, host: u32) -> usize {
        let lost = self.disks.iter_mut().filter(|disk| disk.host == host);
        lost.map(|disk| {
            disk.size = 0;
            disk.copies as usize
        })
        .sum()
    }

    fn plan(&mut self, limits: Limits) -> Vec<PgMove> {
        let all = vec![true; self.disks.len()];
        let (moves, pgs) = Planner::new(&mut self.disks, all, self.rule, self.pgs.clone(), limits).plan();
        self.pgs = pgs;
        moves
    }

    fn is_apart(&self, domain: FailureDomain) -> bool {
        self.pgs.iter().all(|copies| !is_shared(&self.disks, &copies.members, domain))
    }

    /// The fullest OSD has at most 3 % more than the mean, by size.
    #[track_caller]
    fn assert_balanced(&self) {
        let sizes: u64 = self.disks.iter().map(|disk| disk.size).sum();
        let copies = (self.pgs.len() * self.rule.replicas) as u64;
        for disk in &self.disks {
            let own = self.pgs.iter().filter(|pg| pg.members.contains(&disk.osd)).count() as u64;
            assert!(own * sizes * 100 <= copies * disk.size * 103, "{disk:?}");
        }
    }
}

#[test]
fn copies_are_spread_by_size_and_as_far_apart_as_it_goes() {
    let mut large = disks(&[0, 0, 1, 1, 2, 2, 3]);
    large[6].size = 20;
    for (disks, domain, expected) in [
        (disks(&[0, 0, 0]), FailureDomain::Host, FailureDomain::Osd),
        (disks(&[0, 1, 2, 0, 1, 2]), FailureDomain::Host, FailureDomain::Host),
        (disks(&[0, 2, 4, 1, 3, 5]), FailureDomain::Zone, FailureDomain::Rack),
        (large, FailureDomain::Host, FailureDomain::Host),
    ] {
        let pool = Pool::new(disks, 3, domain, 256);
        assert!(pool.pgs.iter().all(|copies| copies.members.len() == 3));
        assert!(pool.is_apart(expected), "{expected}");
        pool.assert_balanced();
    }
}

#[test]
fn the_partners_of_an_osd_are_all_that_can_be() {
    let pool = Pool::new(disks(&[0, 1, 2, 3, 4, 5, 6, 7, 8]), 3, FailureDomain::Host, 256);
    let own = pool.pgs.iter().filter(|copies| copies.members.contains(&OsdId(1)));
    assert_eq!(own.flat_map(|copies| &copies.members).collect::<BTreeSet<_>>().len(), 9);
}

#[test]
fn a_host_that_joins_gets_its_part_and_nothing_else_moves() {
    let mut pool = Pool::new(disks(&[0, 0, 1, 1, 2, 2, 3, 3]), 3, FailureDomain::Host, 512);
    pool.add(&[4, 4]);
    let moves = pool.plan(Limits::NONE);
    let least = 512 * 3 / 5;
    assert!(moves.len() * 10 <= least * 11, "{} moves where {least} are needed", moves.len());
    assert!(moves.iter().all(|m| m.to > Some(OsdId(8)) && m.reason == MoveReason::Balance));
    pool.assert_balanced();
    assert!(pool.plan(Limits::NONE).is_empty(), "what is planned is final");
}

#[test]
fn what_lay_on_a_lost_host_is_shared_out_and_nothing_else_moves() {
    let mut pool = Pool::new(disks(&[0, 0, 1, 1, 2, 2, 3, 3, 4, 4]), 3, FailureDomain::Host, 512);
    let needed = pool.lose(0);
    let moves = pool.plan(Limits::NONE);
    assert!(moves.len() * 10 <= needed * 11, "{} moves where {needed} are needed", moves.len());
    pool.assert_balanced();
}

#[test]
fn a_host_too_few_means_that_copies_stay_where_they_are() {
    let mut pool = Pool::new(disks(&[0, 0, 1, 1, 2, 2]), 3, FailureDomain::Host, 64);
    pool.lose(0);
    assert!(pool.plan(Limits::NONE).is_empty());
}

#[test]
fn copies_move_apart_when_there_are_hosts_for_them() {
    let mut pool = Pool::new(disks(&[0, 0, 0]), 3, FailureDomain::Host, 32);
    pool.add(&[1, 2]);
    assert!(pool.plan(Limits::NONE).iter().any(|m| m.reason == MoveReason::Domain));
    assert!(pool.is_apart(FailureDomain::Host));
}

#[test]
fn a_pool_gets_and_gives_up_copies() {
    let mut pool = Pool::new(disks(&[0, 1, 2, 3]), 2, FailureDomain::Host, 32);
    pool.rule.replicas = 3;
    assert_eq!(pool.plan(Limits::NONE).iter().filter(|m| m.from.is_none()).count(), 32);
    pool.rule.replicas = 2;
    assert_eq!(pool.plan(Limits::NONE).iter().filter(|m| m.to.is_none()).count(), 32);
    pool.assert_balanced();
}

#[test]
fn so_many_begin_at_once() {
    let mut pool = Pool::new(disks(&[0, 1, 2]), 3, FailureDomain::Host, 64);
    pool.add(&[3]);
    let limits = Limits { arriving: 4, one_each: true, balance: true };
    assert_eq!(pool.plan(limits).len(), 4);
    assert!(pool.plan(limits).is_empty(), "these are under way");
}

/// OSDs of one host, each on its own drive and behind the given cache.
fn behind(caches: &[u32]) -> Vec<Disk> {
    disks(&vec![0; caches.len()]).into_iter().zip(caches).map(|(disk, cache)| Disk { cache: *cache, ..disk }).collect()
}

fn most_behind_one_cache(pool: &Pool) -> Option<usize> {
    let cache = |osd: &OsdId| pool.disks[position(&pool.disks, *osd)].cache;
    let beside = |pg: &Copies, osd: &OsdId| pg.members.iter().filter(|other| cache(other) == cache(osd)).count();
    pool.pgs.iter().flat_map(|pg| pg.members.iter().map(move |osd| beside(pg, osd))).max()
}

#[test]
fn as_few_copies_share_a_cache_as_possible() {
    for (caches, most) in [([1, 1, 2, 2, 3, 3], 1), ([1, 1, 1, 2, 2, 2], 2), ([1; 6], 3)] {
        let mut pool = Pool::new(behind(&caches), 3, FailureDomain::Host, 128);
        assert!(pool.pgs.iter().all(|copies| copies.members.len() == 3));
        assert_eq!(most_behind_one_cache(&pool), Some(most));
        pool.assert_balanced();
        assert_eq!(pool.plan(Limits::NONE), []);
    }
}

#[test]
fn a_lost_copy_is_rebuilt_behind_a_shared_cache_only_as_a_last_resort() {
    let mut pool = Pool::new(behind(&[1, 1, 2, 2, 3, 3]), 3, FailureDomain::Host, 64);
    pool.disks[0].size = 0;
    pool.disks[1].arriving = 4;
    assert_eq!(pool.plan(Limits { arriving: 4, ..Limits::NONE }), [], "the OSD beside it is only busy");
    pool.disks[1].takes = false;
    pool.plan(Limits::NONE);
    assert_eq!((pool.disks[0].copies, most_behind_one_cache(&pool)), (0, Some(2)));
    pool.disks[1].takes = true;
    pool.plan(Limits::NONE);
    assert_eq!(most_behind_one_cache(&pool), Some(1));
}
