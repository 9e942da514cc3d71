//! Renaming volumes, snapshots and pools.

use super::*;
use ControlError as E;
use ControlRequest as R;

#[test]
fn a_detached_volume_is_renamed_and_frees_its_name() {
    let mut cluster = Cluster::with_volume(1, 1);
    let rename = |to| R::VolumeRename { name: name("v"), to: name(to) };
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    cluster.clone_one("v@s", "c").expect("cloned");
    assert!(matches!(cluster.ask(rename("c")), Err(E::Exists { .. })));
    for attached in ["v", "v@s"] {
        cluster.attach_disk(attached, "g").expect("attached");
        assert!(refusal(cluster.ask(rename("w"))).contains("attached"));
        cluster.ask(R::Detach { name: disk(attached), gateway: None }).expect("detached");
    }
    let before = cluster.show("v").expect("exists");
    cluster.ask(rename("w")).expect("renamed");
    assert_eq!(cluster.show("w"), Ok(VolumeInfo { name: name("w"), ..before }));
    assert_eq!(cluster.show("c").expect("exists").origin.expect("a clone").volume_name, name("w"));
    cluster.volume("v", 512).expect("the name is free");
    cluster.flatten("c").expect("begun");
    assert!(matches!(cluster.ask(R::VolumeRename { name: name("c"), to: name("d") }), Err(E::WrongState(_))));
}

#[test]
fn a_snapshot_is_renamed_unless_something_depends_on_its_name() {
    let mut cluster = Cluster::with_volume(1, 1);
    let rename = |from, to| R::SnapshotRename { volume: name("v"), name: name(from), to: name(to) };
    let id = cluster.snapshot("v", "s").expect("taken").id;
    assert!(matches!(cluster.ask(rename("s", "t")), Err(E::Unavailable(_))));
    cluster.group("nightly", &["v"]).expect("taken");
    cluster.pass_barriers();
    assert!(matches!(cluster.ask(rename("s", "nightly")), Err(E::Exists { .. })));
    assert!(matches!(cluster.ask(rename("nightly", "t")), Err(E::WrongState(_))));
    assert!(matches!(cluster.ask(rename("s", "t")), Ok(ControlReply::Snapshot(info)) if info.id == id));
    assert!(matches!(cluster.ask(rename("s", "u")), Err(E::NotFound { .. })));
    cluster.attach_disk("v@t", "g").expect("attached");
    assert!(matches!(cluster.ask(rename("t", "u")), Err(E::WrongState(_))));
}

#[test]
fn volumes_and_jobs_follow_a_renamed_pool() {
    let mut cluster = Cluster::with_volume(3, 2);
    cluster
        .ask(R::PoolSetCopies { name: name("p"), replicas: Some(3), min_size: None, failure_domain: None })
        .expect("set");
    cluster.ask(R::PoolRename { name: name("p"), to: name("q") }).expect("renamed");
    assert_eq!(cluster.show("v").expect("exists").pool_name, name("q"));
    cluster.pool("p", 1).expect("the name is free");
    assert!(matches!(cluster.ask(R::PoolRename { name: name("p"), to: name("q") }), Err(E::Exists { .. })));
    cluster.ask(R::JobCancel { job: JobId(1) }).expect("cancelled");
    assert!(cluster.state.placement.pools().values().map(|pool| pool.value.info.replicas).eq([2, 1]));
}
