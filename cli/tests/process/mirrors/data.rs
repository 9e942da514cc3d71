//! What arrives in a replica.

use super::*;
use crate::support::sites::{Sites, site};

#[test]
fn a_clone_with_zeroes_and_odd_sizes_reaches_an_erasure_coded_pool_and_comes_back() {
    let Sites { east, west } = &Sites::with(&["--osds", "2"], &["--ec", "2+1"]);
    let mut parent = Model::create(east, "golden", 9 * MIB + 512);
    parent.write(east, 3 * MIB, 6 * MIB + 512);
    east.ok_line("snapshot create golden@base");
    east.ok_line("volume clone golden@base db");
    east.ok_line("volume label db tier=gold");
    let mut db = Model { name: "db", ..parent };
    db.write(east, 4 * MIB - 512, 1536);
    db.trim(east, 5 * MIB, 64 * KIB);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    db.check(west);
    let shown = west.json_line("volume show db");
    assert_eq!((text(&shown["mirror"]["role"]), text(&shown["labels"]["tier"])), ("replica", "gold"));
    assert!(east.ok_line("volume show db").contains("db with west: primary, mirroring, RPO 1h"));
    assert!(east.json_line("volume show golden")["mirror"].is_null());

    db.bytes.resize(13 * MIB + 1536, 0);
    east.ok_line(&format!("volume extend db --size {}", db.bytes.len()));
    db.trim(east, 7 * MIB, MIB);
    db.write(east, 12 * MIB, MIB + 1536);
    east.ok_line("mirror sync db");
    db.check(west);
    let last = &status(west, "db")["last_transfer"];
    assert!((MIB..MIB * 105 / 100).contains(&number(&last["link_bytes"])), "{last}");

    east.ok_line("mirror switchover db");
    db.trim(west, 8 * MIB, 8 * KIB);
    db.write(west, 9 * MIB, 1024);
    east.ok_line("mirror switchover db");
    db.check(east);
    assert_eq!(west.json_line("mirror verify db")[0]["differing_bytes"], 0);
}

#[test]
fn a_group_keeps_its_last_points_for_tests_and_failovers() {
    let Sites { east, west } = &Sites::up();
    let mut volumes = ["a", "b"].map(|name| Model::create(east, name, MIB));
    east.ok_line("snapshot group create shop --volumes a,b");
    east.ok_line("mirror enable --group shop --peer west --rpo 1h --wait");
    east.ok_line("mirror set b --keep 2");
    let [older, newer] = [0, 4 * KIB].map(|offset| {
        volumes.iter_mut().for_each(|volume| volume.write(east, offset, 8 * KIB));
        east.ok_line("mirror sync shop");
        volumes.clone()
    });
    let points = &status(west, "shop")["points"];
    assert_eq!(points.as_array().map(Vec::len), Some(2));
    assert_eq!(names(&east.json_line("snapshot list a"))[1..], names(&west.json_line("snapshot list a")));
    let point = text(&points[0]["id"]);

    west.ok_line("volume create b-test --size 1MiB");
    refused(west, "mirror test-failover shop", "b-test exists already");
    refused(west, "mirror test-failover shop --clean-up", "b-test was not created by a test");
    west.ok_line(&format!("mirror test-failover shop --suffix drill --point {point}"));
    older.iter().for_each(|volume| volume.check_disk(west, &format!("{}-drill", volume.name)));
    west.open("b-drill").write(0, &[9; 512]).expect("answered").expect("a clone is writable");
    refused(west, "mirror test-failover shop --suffix drill --clean-up", "b-drill is attached");
    west.ok_line("volume detach b-drill");
    let cleaned = west.json_line("mirror test-failover --all --suffix drill --clean-up");
    assert_eq!(cleaned[0]["deleted"], serde_json::json!(["a-drill", "b-drill"]));
    west.ok_line("mirror test-failover shop --suffix again");
    west.ok_line("snapshot create a-again@hourly");
    let clean_up = "mirror test-failover shop --suffix again --clean-up";
    refused(west, clean_up, "`ashlar volume delete a-again --snapshots`");
    west.ok_line("volume delete a-again --snapshots");
    assert_eq!(west.json_line(clean_up)[0]["deleted"], serde_json::json!(["b-again"]));

    let promoted = &west.json_line(&format!("mirror failover shop --force --point {point}"))[0];
    assert_eq!(promoted["loss"]["bytes"], 16 * KIB);
    older.iter().for_each(|volume| volume.check(west));
    let kept = text(&promoted["kept_snapshots"][0]);
    newer.iter().for_each(|volume| volume.check_disk(west, &format!("{}@{kept}", volume.name)));
}

#[test]
fn each_peer_receives_only_its_own_mirrors_without_being_asked() {
    let (Sites { east, west }, north) = (&Sites::up(), &site(&["--osds", "1"]));
    north.ok(&["mirror", "peer", "add", "east", east.ok_line("mirror peer token north").trim()]);
    let [mut a, mut b] = ["a", "b"].map(|name| Model::create(east, name, MIB));
    east.ok_line("mirror enable a --peer west --rpo 5s --wait");
    east.ok_line("mirror enable b --peer north --rpo 5s --wait");
    a.write(east, 0, 4 * KIB);
    b.write(east, 0, 4 * KIB);
    for (site, volume) in [(west, a), (north, b)] {
        wait_for(site, "mirror status", |all| number(&all[0]["received"]["data_bytes"]) > 0);
        volume.check(site);
        assert_eq!(names(&site.json_line("mirror list")), [volume.name]);
        assert_eq!(names(&site.json_line("volume list")), [volume.name]);
    }
    assert_eq!(names(&east.json_line("mirror sync --all --peer north")), ["b"]);
    assert_eq!(east.ok(&["complete", "--", "ashlar", "mirror", "sync", ""]), "a\nb\n");
    assert_eq!(east.ok(&["complete", "--", "ashlar", "mirror", "enable", "--peer", "n"]), "north\n");
}
