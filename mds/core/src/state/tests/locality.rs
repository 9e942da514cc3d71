//! Local pools: slices, and what follows a gateway (Y4, Y5). The delays are tested in node/locality.rs.

use super::*;
use ashlar_types::locality::Slice;
use ashlar_types::survey::Survey;
use std::collections::BTreeSet;

const GIB: u64 = 1 << 30;
const POOL: PoolId = PoolId(1);

impl Cluster {
    /// Five hosts with 1 TiB each, and a local pool of three replicas.
    fn local() -> Cluster {
        let mut cluster = Cluster::with_pool(5, 3);
        cluster.make_local("p");
        cluster
    }

    fn make_local(&mut self, pool: &str) {
        self.ask(ControlRequest::PoolSetLocal { name: name(pool), delay: Some(300) }).expect("replicated");
    }

    fn slice(&self, volume: &str) -> Option<Slice> {
        Slice::of_key(self.show(volume).expect("it exists").placement_key)
    }

    fn pgs_of(&self, volume: &str) -> Vec<PgConfig> {
        self.slice(volume).expect("local").pgs(self.state.pg_count(POOL)).map(|index| self.pg(index)).collect()
    }

    /// Does what the leader would until nothing is left to do, and returns the number of copies that moved. Every
    /// volume is fully written, and OSD 1 has `more` bytes of another pool.
    fn follow(&mut self, more: u64) -> usize {
        let mut copied = 0;
        for _ in 0..200 {
            let (mut used, mut blocks) = (BTreeMap::from([1, 2, 3, 4, 5].map(|osd| (OsdId(osd), 0))), BTreeMap::new());
            used.insert(OsdId(1), more);
            for volume in self.state.volumes.table().values() {
                let pgs = self.pgs_of(volume.name.as_str());
                blocks.insert(self.state.backing_of(volume).top, 3 * volume.size / 4096);
                for osd in pgs.iter().flat_map(|pg| &pg.members) {
                    *used.get_mut(osd).expect("one of five") += volume.size / pgs.len() as u64;
                }
            }
            let spaces = used.into_iter().map(|(osd, used)| (osd, OsdSpace { used, is_shedding: false })).collect();
            let wanted = self.state.wanted_homes(POOL, |gateway| gateway);
            let pgs: Vec<_> = wanted.iter().filter_map(|(pg, host)| self.state.local_primary(*pg, host)).collect();
            let home = |(pg, host): (PgId, &str)| (pg, Home { host: host.into(), is_due: true, former: Vec::new() });
            let moves = self.state.next_local_moves(&wanted.into_iter().map(home).collect(), &spaces, &blocks);
            if moves.is_empty() && pgs.is_empty() {
                return copied;
            }
            copied += moves.len();
            self.command(Command::PgsMove { moves }).expect("never refused");
            self.command(Command::PrimariesFollow { pgs }).expect("never refused");
            self.join_all();
            assert!(self.state.placement.pgs().values().all(|pg| pg.value.in_sync.len() == 3));
        }
        panic!("moves have no end");
    }

    fn local_primaries(&self, volume: &str, osd: u32) -> usize {
        self.pgs_of(volume).iter().filter(|pg| pg.primary == Some(OsdId(osd))).count()
    }
}

#[test]
fn volumes_get_pgs_of_their_own_according_to_their_size() {
    let mut cluster = Cluster::local();
    for (volume, size) in [("a", GIB), ("b", 256 * GIB), ("c", 257 * GIB), ("huge", 64 << 40)] {
        cluster.volume(volume, size).expect("thin");
    }
    assert_eq!(
        ["a", "b", "c", "huge"].map(|it| cluster.slice(it).map(Slice::width)),
        [Some(2), Some(2), Some(4), None]
    );
    let pgs: BTreeSet<PgId> = ["a", "b", "c"].iter().flat_map(|it| cluster.pgs_of(it)).map(|it| it.pg).collect();
    assert_eq!(pgs.len(), 8);
    assert_eq!(ClusterState::decode(&cluster.state.encode()).as_ref(), Ok(&cluster.state));
}

#[test]
fn the_data_follows_to_every_host_and_the_ordinary_balance_leaves_it_there() {
    let mut cluster = Cluster::local();
    cluster.volume("v", 100 * GIB).expect("thin");
    for osd in 1..=5 {
        cluster.attach_disk("v", &format!("host{osd}")).expect("free");
        assert!(cluster.follow(0) <= 2, "at most one copy of each PG");
        cluster.settle();
        assert_eq!(cluster.local_primaries("v", osd), 2);
        cluster.ask(ControlRequest::Detach { name: disk("v"), gateway: None }).expect("attached");
        cluster.pass_all_barriers();
    }
}

#[test]
fn a_volume_that_is_shared_between_hosts_follows_neither() {
    let mut cluster = Cluster::local();
    cluster.volume("v", GIB).expect("thin");
    for host in ["host1", "host2"] {
        cluster.attach(host, AttachMode::Shared).expect("shared");
    }
    assert_eq!(cluster.state.wanted_homes(POOL, |gateway| gateway), BTreeMap::new());
}

#[test]
fn a_host_takes_only_what_the_balance_allows_and_gives_copies_up_when_it_fills() {
    let mut cluster = Cluster::local();
    let volumes: Vec<String> = (0..8).map(|number| format!("v{number}")).collect();
    for volume in &volumes {
        cluster.volume(volume, 100 * GIB).expect("thin");
        cluster.attach_disk(volume, "host1").expect("free");
    }
    let local = |cluster: &Cluster| volumes.iter().map(|volume| cluster.local_primaries(volume, 1)).sum::<usize>();
    cluster.follow(0);
    // The mean is 47 %, and each copy adds 4.9 %.
    assert_eq!(local(&cluster), 13);
    assert_eq!(cluster.follow(0), 0);
    cluster.follow(300 * GIB);
    assert_eq!(local(&cluster), 9, "the mean is now 53 %");
}

#[test]
fn failure_domains_win() {
    let mut cluster = Cluster::with_osds(5);
    for (osd, rack) in (1..).zip(["a", "a", "b", "b", "c"]) {
        cluster.say(osd, OsdChange::Place { rack: rack.into(), zone: String::new() }).expect("there");
    }
    cluster.pool("p", 3).expect("made");
    let failure_domain = Some(FailureDomain::Rack);
    cluster
        .ask(ControlRequest::PoolSetCopies { name: name("p"), replicas: None, min_size: None, failure_domain })
        .expect("set");
    cluster.settle();
    cluster.make_local("p");
    for osd in 1..=4 {
        let volume = format!("v{osd}");
        cluster.volume(&volume, 20 * GIB).expect("thin");
        cluster.attach_disk(&volume, &format!("host{osd}")).expect("free");
    }
    assert!(cluster.follow(0) > 0);
    assert_eq!([1, 2, 3, 4].map(|osd| cluster.local_primaries(&format!("v{osd}"), osd)), [2; 4]);
    for pg in cluster.state.placement.pgs().values() {
        let racks: BTreeSet<u32> = pg.value.members.iter().map(|osd| osd.0.div_ceil(2)).collect();
        assert_eq!(racks.len(), 3, "{pg:?}");
    }
}

#[test]
fn a_migration_within_the_pool_converts_a_volume_and_a_restore_finds_its_slice() {
    let (mut cluster, mut survey) =
        (Cluster::with_volume(1, 1), Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() });
    assert!(cluster.migrate("p", None).expect_err("refused").to_string().contains("already in pool p"));
    cluster.make_local("p");
    for size in [GIB, 300 * GIB] {
        cluster.ask(ControlRequest::VolumeExtend { name: name("v"), size }).expect("thin");
        assert!(!cluster.slice("v").is_some_and(|slice| slice.holds(size)));
        let backup = cluster.state.clone();
        let job = cluster.migrate("p", None).expect("begun").id;
        cluster.store_barriers(&mut survey);
        for _ in 0..10 {
            cluster.copy_layers_into(job, cluster.jobs().len(), &mut survey);
        }
        assert!(cluster.slice("v").is_some_and(|slice| slice.holds(size)) && cluster.jobs().is_empty());
        assert!(cluster.migrate("p", None).expect_err("refused").to_string().contains("already in pool p"));
        let restored = Cluster { state: backup.restored(&[survey.clone()], 1_800_000_000).expect("restored").0 };
        assert_eq!((restored.v().id, restored.slice("v")), (cluster.v().id, cluster.slice("v")));
    }
}
