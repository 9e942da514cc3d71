//! Reverts, restores and new members, after which a mirror sends only what has changed.

use super::*;
use crate::support::sites::Sites;

/// Waits for the replica, and returns the bytes of data in its last transfer.
fn sync(east: &Cluster, west: &Cluster, name: &str) -> usize {
    east.ok_line(&format!("mirror sync {name}"));
    number(&status(west, name)["last_transfer"]["data_bytes"])
}

#[test]
fn a_revert_and_a_restore_send_only_the_blocks_that_they_undo() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 12 * MIB + 512);
    db.write(east, 0, 10 * MIB);
    east.ok_line("snapshot create db@good");
    let backup = east.json_line("backup create db");
    let mut good = db.clone();
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    east.ok_line(&format!("volume set db --size {}", 16 * MIB));
    good.bytes.resize(16 * MIB, 0);

    let restore = format!("backup restore {} db --overwrite", text(&backup["id"]));
    for way_back in ["snapshot revert db@good", &restore] {
        db = Model { writes: db.writes, ..good.clone() };
        db.write(east, MIB, MIB);
        db.write(east, 12 * MIB, 2 * MIB);
        db.trim(east, 4 * MIB, MIB);
        assert_eq!(sync(east, west, "db"), 3 * MIB);
        db.check(west);
        east.ok_line(way_back);
        good.check(east);
        assert_eq!(sync(east, west, "db"), 2 * MIB, "{way_back}");
        good.check(west);
    }
    east.ok_line("mirror verify db");
    east.ok_line("mirror switchover db");
    good.write(west, 0, 4 * KIB);
    east.ok_line("mirror switchover db");
    good.check(east);
}

#[test]
fn a_volume_joins_a_mirror_without_a_new_copy_of_the_others() {
    let Sites { east, west } = &Sites::up();
    let (mut db, mut logs) = (Model::create(east, "db", 8 * MIB), Model::create(east, "logs", 4 * MIB));
    db.write(east, 0, 8 * MIB);
    logs.write(east, MIB, 2 * MIB);
    let enabled = east.json_line("mirror enable --group shop --volumes db --peer west --rpo 1h --keep 5 --wait");
    let old = db.clone();
    db.write(east, 0, MIB);
    refused(west, "mirror add shop db", "do that on the primary");
    refused(east, "mirror add shop none", "does not exist");
    assert_eq!(east.json_line("mirror add shop logs")["volumes"], serde_json::json!(["db", "logs"]));
    wait_for(west, "mirror status shop", |mirror| mirror["last_transfer"]["data_bytes"] == 3 * MIB);
    logs.write(east, 0, 4 * KIB);
    assert_eq!(sync(east, west, "shop"), 4 * KIB);
    db.check(west);
    logs.check(west);
    east.ok_line("mirror verify shop");

    // The first point lacks the new member, which therefore leaves the mirror on both sides, and keeps its data.
    west.ok_line(&format!("mirror failover shop --force --point {}", text(&enabled["points"][0]["id"])));
    east.ok_line("mirror failback shop --resync-only");
    for site in [east, west] {
        assert_eq!(status(site, "shop")["volumes"], serde_json::json!(["db"]));
        old.check(site);
        logs.check(site);
    }
}
