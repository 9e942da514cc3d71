//! Restores of backups that are older than the stacks of their volumes.

use super::*;
use ashlar_types::survey::{PgSurvey, Survey};
use ashlar_types::view::place_chunk;
use ashlar_types::{ChunkId, ChunkIndex, Seq, Version};

/// A cluster with the volumes `v` and `w`, and what its barriers have left in the first PG.
struct Site {
    cluster: Cluster,
    copy: PgSurvey,
}

impl Site {
    fn new(osds: u8, level: Level) -> Site {
        let mut cluster = Cluster::with_volume(osds.into(), osds);
        cluster.lower_level(level);
        cluster.volume("w", 1 << 30).expect("created");
        Site { cluster, copy: PgSurvey::default() }
    }

    fn settle(&mut self) {
        for _ in 0..10 {
            let barriers = self.cluster.state.view_since(Revision(0)).barriers;
            barriers.iter().for_each(|barrier| self.copy.fences.raise(&barrier.fences()));
            self.cluster.pass_barriers();
            self.cluster.do_merges();
        }
    }

    fn snapshot(&mut self, volume: &str, snapshot: &str) {
        self.cluster.snapshot(volume, snapshot).expect("taken");
        self.settle();
    }

    fn set_mode(&mut self, mode: DiskMode) {
        self.cluster.set_mode("v", mode).expect("set");
        self.settle();
    }

    fn survey(&self, osd: u32) -> Survey {
        let pgs = [(self.cluster.pg(0).pg, self.copy.clone())].into();
        let survey = Survey { cluster: ClusterId(7), osd: OsdId(osd), pgs, ..Survey::default() };
        decode_survey(&encode_survey(&survey)).expect("its own bytes")
    }

    fn restore(&mut self, backup: &ClusterState) -> Vec<Finding> {
        self.settle();
        let (state, findings) = backup.clone().restored(&[self.survey(1)], 1_800_000_000).expect("restored");
        self.cluster.state = state;
        self.cluster.register(1, 99).expect("started");
        findings
    }

    fn show(&self, volume: &str) -> VolumeInfo {
        self.cluster.show(volume).expect("it exists")
    }
}

#[test]
fn volumes_survive_although_every_layer_of_the_backup_has_expired() {
    let mut site = Site::new(1, Level(5));
    site.snapshot("w", "kept");
    site.snapshot("v", "s0");
    site.snapshot("w", "s0");
    let backup = site.cluster.state.clone();
    for (run, volume) in (1..5).flat_map(|run| [(run, "v"), (run, "w")]) {
        site.snapshot(volume, &format!("s{run}"));
        site.cluster.snapshot_delete(volume, &format!("s{}", run - 1)).expect("deleted");
    }
    // The second round restores the same backup after the cluster has run on.
    for _ in 0..2 {
        site.settle();
        let before = ["v", "w"].map(|volume| site.show(volume).layers);
        assert_eq!(site.restore(&backup), [Finding::Rebuilt(name("v")), Finding::Rebuilt(name("w"))]);
        assert_eq!(["v", "w"].map(|volume| site.show(volume).layers), before);
        let snapshots = site.cluster.state.volumes.table().values().flat_map(|volume| volume.snapshots.keys());
        assert_eq!(snapshots.collect::<Vec<_>>(), [&name("kept")]);
        site.settle();
        assert_eq!(site.show("v").layers, before[0][..1]);
        assert!(before.iter().all(|layers| !site.copy.fences.retired.contains(layers[0])));
    }
}

#[test]
fn a_reverted_volume_does_not_get_the_abandoned_layers() {
    let mut site = Site::new(1, Level(5));
    let backup = site.cluster.state.clone();
    site.snapshot("v", "first");
    site.snapshot("v", "second");
    site.cluster.revert("v", "first", false).expect("reverted");
    site.restore(&backup);
    assert_eq!(site.cluster.layers(), [5, 1]);
}

#[test]
fn a_flattened_clone_no_longer_needs_its_deleted_parent() {
    let mut site = Site::new(1, Level(5));
    site.snapshot("v", "s");
    site.cluster.clone_one("v@s", "c").expect("cloned");
    let job = site.cluster.flatten("c").expect("started").id;
    let backup = site.cluster.state.clone();
    let session = site.cluster.take(job, None).expect("taken");
    site.cluster.ask(ControlRequest::JobDone { job, session }).expect("done");
    site.settle();
    site.cluster.delete_all_of("v").expect("deleted");
    assert_eq!(site.restore(&backup), [Finding::Deleted(name("v")), Finding::Rebuilt(name("c"))]);
    assert_eq!(site.show("c").origin, None);
}

#[test]
fn the_empty_stack_of_a_deleted_parent_is_not_taken_for_its_data() {
    let mut site = Site::new(1, Level(5));
    let backup = site.cluster.state.clone();
    site.snapshot("v", "s");
    site.cluster.clone_one("v@s", "c").expect("cloned");
    site.cluster.delete_all_of("v").expect("hidden");
    assert_eq!(site.restore(&backup), [Finding::WentBack(name("v"))]);
    assert_eq!(site.cluster.layers(), [1]);
}

#[test]
fn a_volume_that_has_become_persistent_keeps_its_writes() {
    for (has_base, was_used) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut site = Site::new(1, Level(5));
        if has_base {
            site.snapshot("v", "written");
        }
        site.set_mode(DiskMode::IndependentNonpersistent);
        let backup = site.cluster.state.clone();
        if was_used {
            site.cluster.use_once();
            site.settle();
        }
        site.set_mode(DiskMode::Dependent);
        let before = site.cluster.layers();
        site.restore(&backup);
        assert_eq!((site.cluster.layers(), site.show("v").disk_mode), (before, DiskMode::IndependentPersistent));
    }
}

#[test]
fn a_volume_that_has_become_nonpersistent_returns_to_its_base() {
    let mut site = Site::new(1, Level(5));
    site.snapshot("v", "written");
    let backup = site.cluster.state.clone();
    site.set_mode(DiskMode::IndependentNonpersistent);
    let before = site.cluster.layers();
    site.restore(&backup);
    let after = site.cluster.layers();
    assert!(after[0] != before[0] && after[1..] == before[1..], "{after:?}");
}

fn version(seq: u8) -> Version {
    Version::new(Epoch(9), Seq(seq.into()))
}

/// The second and third member have only the upper chunk. Returns whether the first stays in sync with them.
fn stays_in_sync(first: impl FnOnce(&mut PgSurvey, ChunkId, ChunkId)) -> bool {
    let mut site = Site::new(3, Level(5));
    let backup = site.cluster.state.clone();
    site.snapshot("v", "s");
    let (volume, pg) = (site.show("v"), site.cluster.pg(0).pg);
    let is_here = |index: &ChunkIndex| place_chunk(volume.placement_key, *index, backup.pg_count(pg.pool)) == pg.index;
    let index = (0..256).map(ChunkIndex).find(is_here).expect("one is");
    let [upper, lower] = [0, 1].map(|depth| ChunkId { layer: volume.layers[depth], index });
    (site.copy.promised, site.copy.committed) = (Epoch(10), [(upper, version(2))].into());
    let (second, third) = (site.survey(2), site.survey(3));
    site.copy.committed.clear();
    first(&mut site.copy, upper, lower);
    let (state, findings) = backup.restored(&[site.survey(1), second, third], 1_800_000_000).expect("restored");
    let in_sync = [1, 2, 3].map(|osd| state.placement.pgs()[&pg].value.is_in_sync(OsdId(osd)));
    assert!(in_sync[1] && in_sync[2] && findings == [Finding::Rebuilt(name("v"))], "{in_sync:?} {findings:?}");
    in_sync[0]
}

#[test]
fn a_member_that_missed_writes_to_a_newer_layer_does_not_stay_in_sync() {
    assert!(!stays_in_sync(|_, _, _| {}));
}

#[test]
fn members_that_have_committed_a_merge_do_not_count_as_lacking_its_lower_chunk() {
    assert!(stays_in_sync(|copy, upper, lower| {
        copy.committed.insert(lower, version(1));
        copy.prepared.insert((upper, version(2)));
        copy.merging.insert(lower, (upper, version(2)));
    }));
    assert!(
        !stays_in_sync(|copy, _, lower| (copy.promised, copy.committed) = (Epoch(9), [(lower, version(1))].into()))
    );
}

/// Restores a backup while the deleted snapshot `v@s` is being merged. Returns the findings.
fn restore_during_a_merge(level: Level, is_in_backup: bool) -> Vec<Finding> {
    let mut site = Site::new(3, level);
    let mut backup = site.cluster.state.clone();
    site.snapshot("v", "s");
    // Planning would begin with the newer of the two layers.
    site.snapshot("v", "t");
    if is_in_backup {
        backup = site.cluster.state.clone();
    }
    let layers = site.show("v").layers;
    let [upper, lower] = [1, 2].map(|depth| ChunkId { layer: layers[depth], index: ChunkIndex(0) });
    site.copy.merging.insert(lower, (upper, version(2)));
    let (state, findings) = backup.restored(&[1, 2, 3].map(|osd| site.survey(osd)), 1_800_000_000).expect("restored");
    let merges: Vec<_> = state.view_since(Revision(0)).merges.iter().map(|merge| (merge.from, merge.into)).collect();
    assert_eq!(merges, [(lower.layer, upper.layer)]);
    assert!(state.volumes.table()[&VolumeId(1)].snapshots.values().all(|snapshot| snapshot.layer != lower.layer));
    findings
}

#[test]
fn a_half_done_merge_is_pending_after_a_restore_and_its_snapshot_is_gone() {
    for level in [Level(5), Level(6)] {
        assert_eq!(restore_during_a_merge(level, false), [Finding::Rebuilt(name("v"))]);
        assert_eq!(restore_during_a_merge(level, true), [Finding::LayersGone(name("v"))]);
    }
}

#[test]
fn no_lineage_is_written_below_level_5() {
    let mut site = Site::new(1, Level(4));
    let backup = site.cluster.state.clone();
    site.snapshot("v", "s");
    assert_eq!(site.copy.fences.floors[&VolumeId(1)].lineage, None);
    assert_eq!(site.restore(&backup), [Finding::WentBack(name("v"))]);
}
