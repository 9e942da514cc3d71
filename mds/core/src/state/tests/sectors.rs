//! The sector size of volumes.

use super::*;
use ashlar_types::SectorSize::{self, Bytes512, Bytes4096};
use ashlar_types::control::PropertyChange;

fn set(volume: &str, sector_size: SectorSize) -> ControlRequest {
    ControlRequest::VolumeUpdate { name: name(volume), changes: vec![PropertyChange::SetSectorSize(sector_size)] }
}

fn sector_size(cluster: &Cluster, volume: &str) -> SectorSize {
    cluster.show(volume).expect("exists").properties.sector_size
}

fn opens_as_4kn(cluster: &mut Cluster, disk: &str) -> bool {
    let open =
        ControlRequest::OpenAttachment { name: disk.parse().expect("a name"), gateway: "g".into(), boot: BootId(1) };
    matches!(cluster.ask(open), Ok(ControlReply::Opened(grant)) if grant.sector_size == Bytes4096)
}

#[test]
fn the_sector_size_is_fixed_once_the_volume_is_used() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.ask(set("v", Bytes4096)).expect("unused");
    cluster.attach_disk("v", "g").expect("free");
    assert!(opens_as_4kn(&mut cluster, "v"));
    assert!(matches!(cluster.ask(set("v", Bytes512)), Err(ControlError::WrongState(_))));
    cluster.detach(None).expect("attached");
    cluster.pass_all_barriers();
    assert!(matches!(cluster.ask(set("v", Bytes512)), Err(ControlError::WrongState(_))));
    cluster.ask(set("v", Bytes4096)).expect("idempotent");
    let stored = ClusterState::decode(&cluster.state.encode()).expect("readable");
    assert_eq!(sector_size(&Cluster { state: stored }, "v"), Bytes4096);
}

#[test]
fn the_size_stays_a_multiple_of_the_sector_size() {
    let mut cluster = Cluster::with_pool(1, 1);
    cluster.volume("v", 4096 + 512).expect("created");
    assert!(refusal(cluster.ask(set("v", Bytes4096))).contains("extend it to 8192 bytes"));
    let extend = |size| ControlRequest::VolumeExtend { name: name("v"), size };
    cluster.ask(extend(8192)).expect("larger");
    cluster.ask(set("v", Bytes4096)).expect("aligned");
    assert!(refusal(cluster.ask(extend(8192 + 512))).contains("such as 12288"));
    let shrink = ControlRequest::ShrinkStart { name: name("v"), size: 512, force: true };
    assert!(refusal(cluster.ask(shrink)).contains("such as 4096"));
    cluster.ask(extend(12288)).expect("aligned");
}

#[test]
fn clones_inherit_the_sector_size_and_a_migration_keeps_it() {
    let mut cluster = Cluster::with_volume(1, 1);
    cluster.pool("q", 1).expect("created");
    cluster.ask(set("v", Bytes4096)).expect("unused");
    cluster
        .ask(ControlRequest::VolumeMigrate { name: name("v"), pool: name("q"), provision: None, rate: None })
        .expect("begun");
    cluster.pass_all_barriers();
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_all_barriers();
    assert_eq!(cluster.clone_one("v@s", "c").expect("cloned").properties.sector_size, Bytes4096);
    assert_eq!(sector_size(&cluster, "v"), Bytes4096);
    assert!(matches!(cluster.ask(set("c", Bytes512)), Err(ControlError::WrongState(_))));
    cluster.attach_disk("v@s", "g").expect("available");
    assert!(opens_as_4kn(&mut cluster, "v@s"));
}
