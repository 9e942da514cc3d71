//! T1, T2: who is granted what while a volume goes to another pool, what goes along, and what is left when it ends in one way or another.

use super::*;
use ashlar_types::StableId;
use ashlar_types::job::JobInfo;
use ashlar_types::qos::{Qos, Share};
use ashlar_types::wipe::WipeState;

impl Cluster {
    /// Volume `v` in pool `p`, beside pool `q`.
    pub(super) fn with_two_pools() -> Cluster {
        let mut cluster = Cluster::with_volume(1, 1);
        cluster.pool("q", 1).expect("made");
        cluster
    }

    pub(super) fn migrate(&mut self, pool: &str, provision: Option<Provision>) -> Result<JobInfo, ControlError> {
        match self.ask(ControlRequest::VolumeMigrate { name: name("v"), pool: name(pool), provision, rate: None })? {
            ControlReply::Job(job) => Ok(*job),
            other => panic!("{other:?}"),
        }
    }

    fn copy(&mut self, job: JobId) {
        self.pass_all_barriers();
        let session = self.take(job, None).expect("nobody has it");
        self.ask(ControlRequest::JobDone { job, session }).expect("it is his");
        self.pass_all_barriers();
    }

    pub(super) fn v(&self) -> VolumeInfo {
        self.show("v").expect("there")
    }
}

#[test]
fn nobody_is_granted_the_new_pool_before_the_old_one_takes_no_more_writes() {
    let mut cluster = Cluster::with_two_pools();
    cluster.attach("g", AttachMode::Exclusive).expect("free");
    let old = cluster.open("g", 1).expect("granted");
    let job = cluster.migrate("q", None).expect("begun");
    assert_eq!(cluster.migrate("q", None).expect("the same").id, job.id);
    assert!(matches!(cluster.open("g", 1), Err(ControlError::Fencing { .. })));
    assert_eq!(cluster.take(job.id, None), None);
    assert!(cluster.snapshot("v", "s").expect_err("refused").to_string().contains("cutover"));

    cluster.pass_barriers();
    let new = cluster.open("g", 1).expect("granted");
    assert_eq!((new.attachment, new.generation, new.session), (old.attachment, old.generation, old.session));
    let base = new.base.expect("it stands on its former self");
    assert_eq!((new.pool, base.volume, base.layer), (PoolId(2), old.volume, old.layers[0]));
    assert!(new.volume > old.volume && cluster.state.stands_on("g", base.volume, base.layer));

    cluster.copy(job.id);
    assert_eq!((cluster.state.backings().len(), cluster.v().origin), (1, None));
    assert_eq!((cluster.v().stable_id(), cluster.v().attachments[0].stable_id()), (StableId(1), StableId(1)));
}

#[test]
fn a_gateway_that_takes_over_while_the_volume_leaves_gets_it_in_the_new_pool() {
    let mut cluster = Cluster::with_two_pools();
    cluster.attach("g", AttachMode::Exclusive).expect("free");
    let dead = cluster.open("g", 1).expect("granted");
    cluster.migrate("q", None).expect("begun");
    assert!(matches!(cluster.open("g", 2), Err(ControlError::Fencing { .. })));
    cluster.pass_barriers();
    assert_eq!(cluster.open("g", 2).expect("granted").pool, PoolId(2));
    let asked = cluster.state.query(&ControlRequest::SessionGrant { name: disk("v"), session: dead.session });
    assert!(matches!(asked, Some(Err(ControlError::NotFound { .. }))));
}

#[test]
fn provision_mode_wiping_and_qos_go_along() {
    for provision in [Provision::Thin, Provision::Lazy, Provision::Eager] {
        let mut cluster = Cluster::with_two_pools();
        cluster.set_mode("v", DiskMode::IndependentPersistent).expect("free");
        cluster.set_wipe_freed(&["v"], true).expect("set");
        let qos = Box::new(Qos { share: Share { weight: 3000, reserved_iops: 200 }, ..Qos::default() });
        cluster.ask(ControlRequest::VolumeSetQos { names: vec![name("v")], qos: qos.clone() }).expect("set");
        let job = cluster.migrate("q", Some(provision)).expect("begun");
        cluster.copy(job.id);
        cluster.keep_reserves();
        if provision == Provision::Eager {
            cluster.copy(JobId(job.id.0 + 1));
        }
        cluster.migrate("p", None).expect("begun");
        cluster.pass_all_barriers();
        let volume = cluster.v();
        assert_eq!((volume.pool, volume.provision, volume.stable_id()), (PoolId(1), provision, StableId(1)));
        assert_eq!((volume.disk_mode, volume.wipe_freed, volume.qos), (DiskMode::IndependentPersistent, true, qos));
        let reserved = cluster.state.view_since(Revision(0)).reservations.unwrap_or_default().chunks;
        assert!(reserved.keys().all(|pg| pg.pool == PoolId(1)));
        assert_eq!(reserved.is_empty(), provision == Provision::Thin);
    }
}

#[test]
fn given_up_while_it_leaves_it_stays_and_given_up_later_it_can_go_on() {
    let mut cluster = Cluster::with_two_pools();
    let job = cluster.migrate("q", None).expect("begun").id;
    cluster.ask(ControlRequest::JobCancel { job }).expect("given up");
    cluster.pass_all_barriers();
    assert_eq!((cluster.v().id, cluster.v().pool), (VolumeId(1), PoolId(1)));
    assert!(cluster.migrate("p", None).expect_err("there").to_string().contains("already in pool p"));

    let job = cluster.migrate("q", None).expect("begun").id;
    cluster.pass_all_barriers();
    cluster.ask(ControlRequest::JobCancel { job }).expect("given up");
    assert!(cluster.v().pool == PoolId(2) && cluster.v().origin.is_some());
    let job = cluster.migrate("q", None).expect("something is left").id;
    cluster.copy(job);
    assert_eq!(cluster.state.volumes_kept(), 0);
}

#[test]
fn below_level_6_snapshots_are_in_the_way_and_clones_keep_what_they_stand_on() {
    let mut cluster = Cluster::with_two_pools();
    cluster.lower_level(Level(5));
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    cluster.ask(ControlRequest::VolumeClone { source: disk("v@s"), names: vec![name("c")], pool: None }).expect("made");
    let text = cluster.migrate("q", None).expect_err("refused").to_string();
    assert!(text.contains("it has snapshots"), "{text}");
    cluster.ask(ControlRequest::SnapshotDelete { volume: name("v"), name: name("s") }).expect("deleted");
    let origin = cluster.show("c").expect("there").origin.expect("a clone").base;
    let job = cluster.migrate("q", None).expect("begun").id;
    cluster.copy(job);
    let granted = cluster.state.query(&ControlRequest::BaseGrant { volume: origin.volume, layer: origin.layer });
    assert!(matches!(granted, Some(Ok(ControlReply::Opened(grant))) if grant.pool == PoolId(1)));
}

#[test]
fn a_pool_that_cannot_take_it_or_would_hold_up_its_clients_is_refused() {
    let mut cluster = Cluster::with_two_pools();
    cluster.ask(ControlRequest::VolumeExtend { name: name("v"), size: 1 << 39 }).expect("extended");
    let limit = |over_commit| ControlRequest::PoolSet { name: name("q"), over_commit };
    cluster.ask(limit(Some(OverCommit(1)))).expect("set");
    assert!(cluster.migrate("q", None).expect_err("refused").to_string().contains("over-commit"));
    cluster.ask(limit(None)).expect("set");
    cluster.down(1);
    assert!(cluster.migrate("q", None).expect_err("refused").to_string().contains("has no primary"));
}

#[test]
fn a_volume_that_has_migrated_is_wiped_in_each_pool_when_it_is_gone_from_there() {
    for is_copied in [false, true] {
        let mut cluster = Cluster::with_two_pools();
        let job = cluster.migrate("q", None).expect("begun").id;
        cluster.pass_all_barriers();
        if is_copied {
            cluster.copy(job);
        }
        let wipe = ControlRequest::VolumeWipe { name: name("v"), with_snapshots: false, at: 1 };
        let Ok(ControlReply::Wipes(wipes)) = cluster.ask(wipe) else { panic!("wiped") };
        let old = if is_copied { WipeState::Wiping } else { WipeState::Deleting };
        let told: Vec<_> = wipes.iter().map(|wipe| (wipe.pool_name.as_str(), wipe.state, wipe.clones)).collect();
        assert_eq!(told, [("q", WipeState::Deleting, 0), ("p", old, 0)]);
        cluster.pass_all_barriers();
        let asked: Vec<_> =
            cluster.state.volumes.wipes().wished().iter().map(|wipe| (wipe.volume, wipe.pool)).collect();
        assert_eq!(asked, [(VolumeId(2), PoolId(2)), (VolumeId(1), PoolId(1))]);
    }
}
