//! Barriers that share log entries, and those of small volumes (R24, R25).

use super::*;
use ashlar_types::control::{Pass, PassReport, RunId, ScheduleId};
use ashlar_types::{CHUNK_BYTES, ChunkIndex, IdSet};
use std::collections::BTreeSet;

const CHUNK: u64 = CHUNK_BYTES as u64;

impl Cluster {
    /// Volume v has two chunks, in a pool of 128 PGs.
    fn with_small_volume(level: Level) -> Cluster {
        let mut cluster = Cluster { state: ClusterState::at_level(ClusterId(7), level) };
        cluster.add_first_osds(12);
        cluster.pool("p", 3).expect("made");
        cluster.volume("v", 2 * CHUNK).expect("made");
        cluster
    }

    fn awaited(&self) -> Vec<Vec<PgId>> {
        self.state.volumes.barriers().values().map(|barrier| barrier.pgs.clone()).collect()
    }

    fn pgs_of_first(&self, chunks: u32) -> Vec<PgId> {
        let (volume, view) = (self.show("v").expect("it exists"), self.state.view_since(Revision(0)));
        let pgs = (0..chunks).flat_map(|chunk| view.pg_of(volume.pool, volume.placement_key, ChunkIndex(chunk)));
        BTreeSet::from_iter(pgs).into_iter().collect()
    }

    fn extend_to(&mut self, chunks: u64) {
        self.ask(ControlRequest::VolumeExtend { name: name("v"), size: chunks * CHUNK }).expect("extended");
    }
}

#[test]
fn a_small_volume_involves_only_its_own_pgs_until_it_is_deleted() {
    let mut cluster = Cluster::with_small_volume(Level::SEVEN);
    cluster.snapshot("v", "s").expect("taken");
    assert_eq!(cluster.awaited(), [cluster.pgs_of_first(2)]);
    cluster.pass_barriers();
    cluster.snapshot_delete("v", "s").expect("deleted");
    assert!(cluster.state.volumes.merges().pending.values().map(|merge| &merge.pgs).eq([&cluster.pgs_of_first(2)]));
    cluster.ask(ControlRequest::VolumeDelete { name: name("v"), with_snapshots: false }).expect("deleted");
    assert_eq!(cluster.awaited()[0].len(), 128);
}

#[test]
fn a_pg_goes_on_taking_part_after_a_split_has_taken_the_chunks_from_it() {
    let mut cluster = Cluster::with_small_volume(Level::SEVEN);
    cluster.extend_to(20);
    let mut expected = BTreeSet::from_iter(cluster.pgs_of_first(20));
    cluster.ask(ControlRequest::PoolSetPgs { name: name("p"), pgs: Some(256) }).expect("set");
    cluster.command(Command::PoolGrow { pool: PoolId(1), pgs: 256 }).expect("split");
    assert!(expected.iter().any(|pg| !cluster.pgs_of_first(20).contains(pg)));
    expected.extend(cluster.pgs_of_first(20));
    cluster.snapshot("v", "s").expect("taken");
    assert_eq!(cluster.awaited(), [Vec::from_iter(expected)]);
}

#[test]
fn a_volume_from_before_level_7_involves_all_pgs() {
    let mut cluster = Cluster::with_small_volume(Level(6));
    cluster.ask(ControlRequest::LevelRaise { level: Level::SEVEN, force: false }).expect("raised");
    cluster.snapshot("v", "s").expect("taken");
    assert_eq!(cluster.awaited()[0].len(), 128);
}

#[test]
fn a_larger_size_is_granted_only_when_the_new_pgs_have_the_floor() {
    let mut cluster = Cluster::with_small_volume(Level::SEVEN);
    cluster.attach("g", AttachMode::Exclusive).expect("attached");
    cluster.open("g", 1).expect("granted");
    cluster.extend_to(10);
    assert!(cluster.awaited().is_empty(), "there is no floor yet");
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    for chunks in [40, 1000] {
        cluster.extend_to(chunks);
        let expected = if chunks == 40 {
            cluster.pgs_of_first(40)
        } else {
            cluster.state.placement.pgs().keys().copied().collect()
        };
        assert_eq!(cluster.awaited(), [expected]);
        assert!(matches!(cluster.open("g", 1), Err(ControlError::Fencing { .. })));
        cluster.pass_barriers();
        assert_eq!(cluster.open("g", 1).expect("granted").size, chunks * CHUNK);
    }
    cluster.extend_to(2000);
    assert!(cluster.awaited().is_empty());
}

#[test]
fn after_a_restore_all_pgs_take_part() {
    let mut cluster = Cluster::with_small_volume(Level::SEVEN);
    cluster.snapshot("v", "s").expect("taken");
    let (state, _) = cluster.state.restored(&[], 1).expect("restored");
    assert_eq!(Cluster { state }.awaited()[0].len(), 128);
}

#[test]
fn the_retired_ranges_of_a_pg_stay_few_although_it_hears_of_few_volumes() {
    let mut cluster = Cluster::with_small_volume(Level::SEVEN);
    cluster.volume("w", 512).expect("made");
    let (pg, mut retired) = (cluster.pgs_of_first(1)[0], IdSet::default());
    let mut settle = |cluster: &mut Cluster| {
        cluster.do_merges();
        let own = cluster.state.volumes.barriers().values().filter(|barrier| barrier.volume == VolumeId(1));
        own.filter(|barrier| barrier.pgs.contains(&pg)).for_each(|barrier| retired.extend(&barrier.retire));
        cluster.pass_barriers();
    };
    // The layers of w lie between those of v, and always end after them.
    for round in 0..40 {
        for volume in ["w", "v"] {
            cluster.snapshot(volume, &format!("s{round}")).expect("taken");
            settle(&mut cluster);
        }
        if round >= 2 {
            cluster.snapshot_delete("v", &format!("s{}", round - 1)).expect("deleted");
            settle(&mut cluster);
            cluster.snapshot_delete("w", &format!("s{}", round - 2)).expect("deleted");
            settle(&mut cluster);
        }
    }
    assert!(retired.ranges().len() <= 4, "{retired:?}");
}

#[test]
fn one_entry_takes_many_snapshots_and_one_passes_their_barriers() {
    let mut cluster = Cluster::with_small_volume(Level::SEVEN);
    cluster.volume("w", 1 << 40).expect("made");
    let (run, volumes) = (RunId { schedule: ScheduleId(1), started_at: 5 }, [1, 99, 2].map(VolumeId).to_vec());
    let create = ControlRequest::ScheduledCreateEach { run, name: name("s"), volumes, taken_at: 6 };
    for _ in 0..2 {
        cluster.ask(create.clone()).expect("a volume that is gone is left out");
        assert_eq!(cluster.state.volumes.barriers().keys().copied().collect::<Vec<_>>(), [1, 2]);
    }
    let all: Vec<PgId> = cluster.state.placement.pgs().keys().copied().collect();
    let passed = |ids: &[u64], pgs: &[PgId]| {
        let barriers = Pass::group(ids.iter().map(|id| (*id, pgs.to_vec())));
        ControlRequest::Passed(Box::new(PassReport { barriers, merges: Vec::new() }))
    };
    let late = cluster.pgs_of_first(1);
    cluster.ask(passed(&[1, 2], &all.iter().copied().filter(|pg| *pg != late[0]).collect::<Vec<_>>())).expect("noted");
    assert_eq!(cluster.awaited(), [late.clone(), late.clone()]);
    cluster.ask(passed(&[2, 7], &late)).expect("noted");
    assert_eq!(cluster.state.volumes.barriers().keys().copied().collect::<Vec<_>>(), [1]);

    let stored = [create, passed(&[2, 7], &late)].map(|request| Command::Request(request).encode());
    let encoded = [
        hex(&stored[0]),
        hex(&stored[1]),
        hex(&ashlar_types::tagged::encode(&cluster.state.backing(VolumeId(1)).span)),
    ];
    let golden = include_str!("../../../golden/level-7.hex");
    assert!(golden.lines().eq(&encoded), "the bytes of level 7 are not the golden ones:\n{}", encoded.join("\n"));
}
