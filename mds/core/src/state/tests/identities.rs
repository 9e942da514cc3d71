//! The random identities of volumes.

use super::*;
use ashlar_types::{Level, VolumeIdentity};

fn identity(cluster: &Cluster, volume: &str) -> VolumeIdentity {
    cluster.show(volume).expect("it exists").identity().expect("it has an identity")
}

fn stored(cluster: &Cluster) -> Cluster {
    Cluster { state: ClusterState::decode(&cluster.state.encode()).expect("readable") }
}

fn create_seeded(cluster: &mut Cluster, seed: u64, volume: &str) -> VolumeInfo {
    let (name, provision) = (name(volume), Provision::Thin);
    let request = ControlRequest::VolumeCreate { name, size: 1 << 20, pool: None, provision, wipe_freed: false };
    let command = Command::Seeded { seed, command: Box::new(Command::Request(request)) };
    assert_eq!(Command::decode(&command.encode()), Ok(command.clone()));
    match cluster.command(command) {
        Ok(ControlReply::Volume(created)) => created,
        other => panic!("{other:?}"),
    }
}

fn migrate(cluster: &mut Cluster, volume: &str) {
    let before = cluster.show(volume).expect("it exists").id;
    let request = ControlRequest::VolumeMigrate { name: name(volume), pool: name("q"), provision: None, rate: None };
    cluster.ask(request).expect("begun");
    cluster.pass_barriers();
    assert_ne!(cluster.show(volume).expect("it exists").id, before);
}

#[test]
fn a_site_that_was_rolled_back_repeats_ids_but_not_identities() {
    let mut cluster = Cluster::with_pool(1, 1);
    cluster.command(Command::EraBegin { id: 1 }).expect("never refused");
    let (mut with_memory, mut restarted) = (stored(&cluster), stored(&cluster));
    let lost = create_seeded(&mut cluster, 2, "v");
    assert_eq!(lost.identity(), Some(identity(&stored(&cluster), "v")));

    let again = create_seeded(&mut with_memory, 3, "v");
    assert!(again.id == lost.id && !again.is_same_volume(&lost));

    restarted.command(Command::EraBegin { id: 4 }).expect("never refused");
    restarted.volume("v", 1 << 20).expect("created");
    let unseeded = restarted.show("v").expect("it exists");
    assert!(unseeded.id == lost.id && !unseeded.is_same_volume(&lost));
}

#[test]
fn an_identity_survives_a_rename_and_a_migration_and_is_not_cloned() {
    let mut cluster = Cluster::with_pool(1, 1);
    let created = create_seeded(&mut cluster, 1, "v");
    cluster.ask(ControlRequest::VolumeRename { name: name("v"), to: name("w") }).expect("renamed");
    cluster.pool("q", 1).expect("created");
    cluster.command(Command::EraBegin { id: 2 }).expect("never refused");
    migrate(&mut cluster, "w");
    assert_eq!(created.identity(), Some(identity(&cluster, "w")));

    let mut cluster = Cluster::with_pool(1, 1);
    create_seeded(&mut cluster, 1, "v");
    cluster.snapshot("v", "s").expect("taken");
    cluster.pass_barriers();
    let names = vec![name("a"), name("b")];
    cluster.ask(ControlRequest::VolumeClone { source: disk("v@s"), names, pool: None }).expect("cloned");
    let [v, a, b] = ["v", "a", "b"].map(|volume| identity(&cluster, volume));
    assert!(v != a && v != b && a != b);
}

#[test]
fn existing_volumes_get_identities_with_level_6() {
    let raised = |era| {
        let mut cluster = Cluster::at_level_5();
        cluster.add_first_osds(1);
        cluster.pool("p", 1).expect("created");
        cluster.command(Command::EraBegin { id: era }).expect("never refused");
        cluster.volume("v", 1 << 20).expect("created");
        cluster.volume("w", 1 << 20).expect("created");
        assert_eq!((*cluster.state.volumes.seeds(), cluster.show("v").expect("it exists").identity()), (None, None));
        cluster.ask(ControlRequest::LevelRaise { level: Level(6), force: false }).expect("raised");
        cluster
    };
    let mut cluster = raised(1);
    let first = identity(&cluster, "v");
    assert!(first != identity(&cluster, "w") && first != identity(&raised(2), "v"));

    cluster.command(Command::EraBegin { id: 3 }).expect("never refused");
    create_seeded(&mut cluster, 4, "new");
    cluster.pool("q", 1).expect("created");
    migrate(&mut cluster, "v");
    assert_eq!(identity(&stored(&cluster), "v"), first);
}
