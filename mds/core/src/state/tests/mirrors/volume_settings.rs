//! The labels and settings that travel with a mirror's volumes.

use super::*;
use ControlRequest as R;
use ashlar_types::SectorSize;
use ashlar_types::control::PropertyChange;
use ashlar_types::mirror::VolumeSettings;
use ashlar_types::qos::{Qos, Share};

fn weight(weight: u32) -> Qos {
    Qos { share: Share { weight, reserved_iops: 0 }, ..Qos::default() }
}

fn label(key: &str) -> R {
    let changes = vec![PropertyChange::SetLabel { key: key.into(), value: "v".into() }];
    R::VolumeUpdate { name: name("v"), changes }
}

fn configure(key: &str, settings: VolumeSettings) -> A {
    A::Configure { labels: vec![[(key.into(), "v".into())].into(); 2], settings: vec![settings; 2] }
}

#[test]
fn a_source_publishes_each_change_without_a_point_from_level_6() {
    let changes = [
        R::VolumeSetWipeFreed { names: vec![name("v")], on: true },
        R::VolumeSetQos { names: vec![name("v")], qos: Box::new(weight(7)) },
        label("gold"),
    ];
    let (mut side, mut older) = (Side::primary(1), Side::primary(1));
    older.0.lower_level(Level(5));
    let unchanged = older.mirror().clone();
    for request in changes {
        side.0.ask(request.clone()).expect("changed");
        older.0.ask(request).expect("changed");
        assert_eq!((side.mirror().revision, older.mirror()), (Revision(side.0.state.applied()), &unchanged));
    }
    older.0.ask(R::LevelRaise { level: Level(6), force: false }).expect("raised");
    for member in [&side.mirror().members[0], &older.mirror().members[0]] {
        assert!(member.settings.wipe_freed && member.settings.qos == weight(7) && member.labels.contains_key("gold"));
    }
}

#[test]
fn a_replica_is_created_with_the_settings_and_follows_only_their_changes() {
    let first =
        VolumeSettings { wipe_freed: true, qos: weight(7), sector_size: SectorSize::Bytes4096, encrypted: false };
    let mut side = Side(Cluster::with_pool(1, 1));
    side.run([adopt(), observe(Primary, 1, &[1]), configure("k", first)]);
    side.refuses(change(begin_sized(None, 1, &[SIZE + 512; 2])), "do not match the sectors");
    side.run([begin(None, 1), commit()]);
    let created = side.0.show("v").expect("created");
    assert!(created.wipe_freed && *created.qos == weight(7) && created.properties.sector_size == first.sector_size);

    side.0.ask(R::VolumeSetQos { names: vec![name("v")], qos: Box::new(weight(9)) }).expect("set here");
    side.0.ask(label("own")).expect("set here");
    side.refuses(change(configure("bad key", first)), "invalid label");
    side.refuses(change(configure("k", VolumeSettings { qos: weight(0), ..first })), "weight");
    side.run([configure("new", VolumeSettings { wipe_freed: false, ..first }), promote(true)]);
    let promoted = side.0.show("v").expect("it exists");
    assert!(!promoted.wipe_freed && *promoted.qos == weight(9));
    assert!(promoted.properties.labels.keys().eq(["new", "own"]));
    assert_eq!(side.mirror().members[0].settings.qos, weight(9));
    side.refuses(change(configure("k", first)), "only the replica");
}

#[test]
fn a_replica_that_loses_a_protection_no_longer_claims_it() {
    let plain = VolumeSettings { wipe_freed: true, ..VolumeSettings::default() };
    let mut side = Side(Cluster::with_pool(1, 1));
    side.run([adopt(), observe(Primary, 1, &[1]), configure("k", plain), begin(None, 1), commit()]);
    side.run([configure("k", VolumeSettings { encrypted: true, ..plain })]);
    assert!(side.mirror().members[0].settings.encrypted);
    side.0.ask(R::JobCancel { job: side.0.jobs()[0].id }).expect("cancelled");
    side.0.ask(R::VolumeSetWipeFreed { names: vec![name("v")], on: false }).expect("set");
    assert_eq!(side.mirror().members[0].settings, VolumeSettings::default());
}

#[test]
fn a_site_that_encrypts_its_replicas_does_not_make_the_home_site_encrypt() {
    for encrypted in [false, true] {
        let mut side = Side(Cluster::with_pool(1, 1));
        let encrypt = ashlar_types::encryption::EncryptionRequest::PoolEncrypt { pool: name("p"), on: true };
        side.0.ask(encrypt.into()).expect("set");
        side.run([adopt(), observe(Primary, 1, &[1]), begin(None, 1), commit()]);
        side.run([configure("k", VolumeSettings { encrypted, ..VolumeSettings::default() }), promote(true)]);
        assert!(side.0.v().properties.encrypted);
        assert_eq!(side.mirror().members[0].settings.encrypted, encrypted);
    }
}
