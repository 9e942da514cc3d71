//! Mistakes get a clear error, and the last good point stays.

use super::*;
use crate::support::sites::Sites;
use ashlar_test_kit::kill;

#[test]
fn a_mirror_that_the_peer_does_not_accept_leaves_nothing_behind() {
    let Sites { east, west } = &Sites::up();
    let db = Model::create(east, "db", MIB);
    let mut theirs = Model::create(west, "db", MIB);
    theirs.write(west, 0, 4 * KIB);
    refused(east, "mirror enable db --peer south", "south");
    refused(east, "mirror enable missing --peer west", "does not exist");
    refused(east, "mirror enable --group shop --peer west", "--volumes");
    refused(east, "mirror enable db --peer west", "the name is taken");
    theirs.check(west);
    west.ok_line("volume rename db theirs");
    refused(east, "mirror enable db --peer west --pool cold", "cold");
    refused(east, "mirror status db", "no mirror");
    assert!(names(&east.json_line("snapshot list")).is_empty());
    wait_for(west, "mirror status", |all| names(all).is_empty());

    west.ok_line("pool create cold --replicas 1");
    east.ok_line("mirror enable db --peer west --pool cold --wait");
    assert_eq!(west.json_line("volume show db")["pool"], "cold");
    east.ok_line("mirror disable db --delete-replica");
    wait_for(west, "volume list", |all| names(all) == ["theirs"]);

    kill(west.pid("api").expect("it runs"));
    refused(east, "mirror enable db --peer west --timeout 1", "the mirror was not created");
    refused(east, "mirror sync --all", "no mirrors");
    db.check(east);
}

#[test]
fn refused_volume_commands_change_nothing_on_either_side() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 2 * MIB);
    east.ok_line("snapshot create db@empty");
    db.write(east, 0, 2 * MIB);
    let enabled = east.json_line("mirror enable db --peer west --rpo 1h --wait");
    let image = east.dir().join("image.raw");
    std::fs::write(&image, vec![7; 2 * MIB]).expect("a temporary file");
    let import = format!("volume import {} db --resume", image.display());
    let try_all = |site| {
        for command in [
            "volume set db --size 1MiB --shrink --force",
            "volume set db --size 4MiB --disk-mode independent-nonpersistent",
            &format!("{import} --disk-mode independent-persistent"),
            "volume delete db --snapshots",
            "volume delete db --snapshots --now",
            "volume delete db --snapshots --secure",
            "volume rename db other",
            &format!("{import} --provision lazy"),
        ] {
            refused(site, command, "run `ashlar mirror disable db` first");
        }
        refused(site, &format!("snapshot delete db@{}", text(&enabled["points"][0]["snapshot"])), "is a point");
    };
    try_all(east);
    try_all(west);
    let mut client = east.open("db");
    try_all(east);
    client.write(0, &db.bytes[..512]).expect("still connected").expect("not fenced");
    east.ok_line("volume detach db");
    for command in [
        "volume attach db --force",
        "volume attach db --iscsi",
        "volume set db --size 4MiB --wipe-freed on",
        "snapshot create db@now",
        &format!("snapshot revert db@{}", text(&enabled["points"][0]["snapshot"])),
        "mirror disable db --timeout 1",
    ] {
        refused(west, command, "not the primary");
    }
    let replica = west.json_line("volume show db");
    assert!(replica["provision"] == "thin" && replica["wipe_freed"] == false, "{replica}");
    refused(west, "mirror sync db", "run the command on east");
    refused(east, "mirror set db --pool other", "exists already");
    db.check(east);

    east.ok_line("mirror disable db");
    wait_for_state(west, "db", "orphaned");
    west.ok_line("mirror disable db");
    db.write(west, 0, 512);
    db.check(west);
}

#[test]
fn a_full_destination_keeps_its_last_point_and_can_still_take_over() {
    let Sites { east, west } = &Sites::with(&["--osds", "1"], &["--osds", "1", "--osd-size", "128MiB"]);
    let mut db = Model::create(east, "db", 128 * MIB);
    db.write(east, 0, MIB);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    let mut client = east.open("db");
    (0..128).for_each(|index| client.must_write(index << 20, &vec![7; MIB]));
    east.ok_line("mirror set db --rpo 5s");
    wait_for(east, "mirror status db", |db| {
        db["peer_error"].as_str().is_some_and(|error| error.contains("pool is full"))
    });
    refused(east, "mirror switchover db --force --timeout 1", "this side is still the primary");
    client.write(0, &[8; 512]).expect("answered").expect("the primary goes on");
    west.ok_line("mirror failover db --force");
    db.check(west);
}
