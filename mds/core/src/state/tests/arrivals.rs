//! Q1 to Q3: volumes that migrate with their snapshots. `model` follows their contents through random histories.

mod model;

use super::*;
use ashlar_types::job::LayerCopy;
use ashlar_types::survey::Survey;
use ashlar_types::{SessionId, StableId};

impl Cluster {
    /// Volume `v` with the snapshots `s` and `t`, and the job that moves it to pool `q`.
    fn moving() -> (Cluster, JobId) {
        let mut cluster = Cluster::with_two_pools();
        for snapshot in ["s", "t"] {
            cluster.snapshot("v", snapshot).expect("taken");
        }
        cluster.pass_barriers();
        let job = cluster.migrate("q", None).expect("begun").id;
        (cluster, job)
    }

    fn layer_copy(&self, job: JobId, session: SessionId) -> Result<Option<LayerCopy>, ControlError> {
        match self.state.query(&ControlRequest::JobGrant { job, session }).expect("a read")?.split_encrypted().0 {
            ControlReply::LayerCopy(copy) => Ok(Some(*copy)),
            _ => Ok(None),
        }
    }

    pub(super) fn copy_layer(&mut self, job: JobId) -> Option<LayerCopy> {
        self.pass_all_barriers();
        let session = self.take(job, None).expect("nobody has it");
        let copy = self.layer_copy(job, session).expect("granted");
        self.ask(ControlRequest::JobDone { job, session }).expect("its worker");
        self.pass_all_barriers();
        copy
    }

    /// Returns the number of layers that were copied.
    pub(super) fn copy_until_cutover(&mut self, job: JobId) -> usize {
        let pool = self.v().pool;
        (1..10).find(|_| (self.copy_layer(job), self.v().pool != pool).1).expect("the volume moves")
    }

    fn changes_since(&self, snapshot: &str) -> Outcome {
        let volume = self.state.volume(&name("v")).expect("there");
        let above = volume.snapshots[&name(snapshot)].layer;
        self.state.query(&ControlRequest::ChangesGrant { volume: volume.id(), snapshot: None, above }).expect("a read")
    }

    /// Passes all barriers, and adds them to what the first PG of each pool has stored.
    pub(super) fn store_barriers(&mut self, survey: &mut Survey) {
        while let Some(barrier) = self.state.view_since(Revision(0)).barriers.pop() {
            let pg = PgId { pool: barrier.pgs[0].pool, index: 0 };
            survey.pgs.entry(pg).or_default().fences.raise(&barrier.fences());
            self.ask(ControlRequest::BarrierPassed { barrier: barrier.id, pgs: barrier.pgs }).expect("never refused");
        }
    }

    pub(super) fn copy_layers_into(&mut self, job: JobId, count: usize, survey: &mut Survey) {
        for _ in 0..count {
            let session = self.take(job, None).expect("nobody has it");
            self.ask(ControlRequest::JobDone { job, session }).expect("its worker");
            self.store_barriers(survey);
        }
    }
}

#[test]
fn the_volume_stays_until_its_frozen_layers_are_copied_and_then_only_its_top_is_left() {
    let (mut cluster, job) = Cluster::moving();
    cluster.attach_disk("v@s", "reader").expect("attached");
    let reader = cluster.open_disk("v@s", "reader", 1).expect("granted");
    assert_eq!(cluster.migrate("q", None).expect("the same").id, job);
    assert_eq!((cluster.jobs()[0].volume, cluster.state.volumes_kept()), (VolumeId(1), 0));
    assert_eq!(cluster.copy_until_cutover(job), 3, "two snapshots, and the top that the job has frozen");

    let moved = cluster.open_disk("v@s", "reader", 1).expect("granted");
    assert_eq!((moved.pool, moved.session, moved.base, moved.layers.len()), (PoolId(2), reader.session, None, 1));
    assert_eq!((cluster.v().stable_id(), cluster.v().layers.len()), (StableId(1), 2));
    assert!(refusal(cluster.changes_since("t")).contains("until its migration ends"));
    assert!(refusal(cluster.ask(ControlRequest::JobCancel { job })).contains("already in the new pool"));

    let tail = cluster.copy_layer(job).expect("the old top");
    assert_eq!((tail.source.pool, tail.source.layers.len()), (PoolId(1), 1));
    cluster.changes_since("t").expect("all its changes are in the new pool");
    cluster.do_merges();
    cluster.pass_all_barriers();
    assert_eq!((cluster.state.backings().len(), cluster.v().origin, cluster.v().layers.len()), (1, None, 3));
    cluster.ask(ControlRequest::PoolDelete { name: name("p") }).expect("nothing is left there");
}

#[test]
fn progress_covers_all_layers_and_their_workers_share_one_attachment() {
    let (mut cluster, job) = Cluster::moving();
    let first = cluster.copy_layer(job).expect("a layer").work.grant;
    assert_eq!(cluster.jobs()[0].position, (1 << 30) / 3);
    let second = cluster.copy_layer(job).expect("a layer").work;
    assert_eq!((second.job.position, second.grant.attachment), (0, first.attachment));
    assert!(second.grant.generation > first.generation);
}

#[test]
fn a_move_that_is_given_up_leaves_nothing_but_a_pool_to_wipe() {
    let ends = [
        ControlRequest::JobCancel { job: JobId(1) },
        ControlRequest::VolumeToBin { name: name("v"), with_snapshots: true, retention: Some(60), at: 1 },
    ];
    for end in ends {
        let (mut cluster, job) = Cluster::moving();
        cluster.copy_layer(job);
        assert!(refusal(cluster.ask(ControlRequest::PoolDelete { name: name("q") })).contains("migrating a volume"));
        cluster.ask(end).expect("given up");
        cluster.pass_all_barriers();
        assert_eq!(
            (cluster.jobs(), cluster.state.backings().len(), cluster.state.volumes.layers().len()),
            (vec![], 1, 3)
        );
        assert_eq!(cluster.state.formers(VolumeId(1)).collect::<Vec<_>>(), [(VolumeId(2), PoolId(2))]);
    }
}

#[test]
fn the_cutover_waits_until_both_pools_accept_writes() {
    let (mut cluster, job) = Cluster::moving();
    cluster.copy_layer(job);
    cluster.copy_layer(job);
    cluster.down(1);
    cluster.copy_layer(job);
    let waits_for = cluster.jobs()[0].waits_for.clone().expect("it waits");
    assert!(waits_for.contains("pool p to accept writes") && cluster.v().pool == PoolId(1), "{waits_for}");
    cluster.register(1, 99).expect("started");
    assert_eq!((cluster.copy_layer(job), cluster.v().pool), (None, PoolId(2)));
}

#[test]
fn snapshots_that_outpace_the_copy_are_reported_and_do_not_pile_up() {
    let (mut cluster, job) = Cluster::moving();
    for round in 0..40 {
        cluster.snapshot("v", &format!("r{round}")).expect("taken");
        if round > 3 {
            cluster.snapshot_delete("v", &format!("r{}", round - 4)).expect("deleted");
        }
        cluster.copy_layer(job);
        cluster.do_merges();
    }
    assert!(cluster.jobs()[0].trouble.as_ref().is_some_and(|text| text.contains("as fast as they are copied")));
    assert!(cluster.state.volumes.layers().len() < 20, "{}", cluster.state.volumes.layers().len());
}

#[test]
fn below_level_7_a_restore_gives_up_the_copies_and_reports_a_cutover_that_it_lacks() {
    for (layers, has_moved) in [(1, false), (3, true)] {
        let (mut cluster, job) = Cluster::moving();
        cluster.lower_level(Level(6));
        let (backup, mut survey) = (cluster.state.clone(), Survey { cluster: ClusterId(7), ..Survey::default() });
        survey.osd = OsdId(1);
        cluster.copy_layers_into(job, layers, &mut survey);
        let (state, findings) = backup.restored(&[survey], 1_800_000_000).expect("restored");
        assert_eq!(findings.contains(&Finding::Moved(name("v"))), has_moved, "{findings:?}");
        assert_eq!(Cluster { state }.jobs(), []);
    }
}

#[test]
fn a_restore_ends_a_move_that_the_disks_show_as_complete() {
    let (mut cluster, job) = Cluster::moving();
    let mut survey = Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() };
    cluster.copy_layers_into(job, 3, &mut survey);
    let backup = cluster.state.clone();
    cluster.copy_layers_into(job, 1, &mut survey);
    let restored = Cluster { state: backup.restored(&[survey], 1_800_000_000).expect("restored").0 };
    assert_eq!((restored.v().layers, restored.v().origin, restored.jobs()), (cluster.v().layers, None, vec![]));
    assert_eq!(restored.state.volume(&name("v")).expect("there").snapshots.len(), 2);
}

#[test]
fn a_template_moves_without_its_clone_and_a_restore_finds_both() {
    let (mut cluster, mut survey) =
        (Cluster::with_two_pools(), Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() });
    cluster.snapshot("v", "s").expect("taken");
    cluster.store_barriers(&mut survey);
    cluster.clone_one("v@s", "c").expect("cloned");
    let backup = cluster.state.clone();
    let job = cluster.migrate("q", None).expect("begun").id;
    cluster.copy_layers_into(job, 3, &mut survey);
    cluster.ask(ControlRequest::VolumeRename { name: name("v"), to: name("w") }).expect("the job has ended");
    let (state, findings) = backup.restored(&[survey], 1_800_000_000).expect("restored");
    assert_eq!(findings, [Finding::Rebuilt(name("v"))]);
    let (moved, restored) = (cluster.show("w").expect("there"), Cluster { state });
    assert_eq!((restored.v().id, restored.v().layers), (moved.id, moved.layers));
    for (cluster, parent) in [(&cluster, "w"), (&restored, "v")] {
        let origin = cluster.show("c").expect("there").origin.expect("a clone");
        assert_eq!((origin.volume_name, origin.snapshot, origin.deleted), (name(parent), Some(name("s")), false));
        assert_eq!((origin.base.volume, cluster.show(parent).expect("there").clones), (VolumeId(1), 1));
    }
}

#[test]
fn a_move_to_a_pool_that_the_backup_lacks_is_announced_and_named_as_a_loss() {
    let (mut cluster, mut survey) =
        (Cluster::with_volume(1, 1), Survey { cluster: ClusterId(7), osd: OsdId(1), ..Survey::default() });
    let backup = cluster.state.clone();
    cluster.command(Command::BackupCovers(backup.present_coverage())).expect("noted");
    cluster.pool("q", 1).expect("made");
    let job = cluster.migrate("q", None).expect("begun").id;
    cluster.store_barriers(&mut survey);
    cluster.copy_layers_into(job, 1, &mut survey);
    assert!(cluster.state.uncovered_volumes().eq([&name("v")]));
    assert_eq!(backup.restored(&[survey], 1_800_000_000).expect("restored").1, [Finding::Moved(name("v"))]);
    cluster.command(Command::BackupCovers(cluster.state.present_coverage())).expect("noted");
    assert_eq!(cluster.state.uncovered_volumes().count(), 0);
}
