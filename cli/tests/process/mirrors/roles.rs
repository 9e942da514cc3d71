//! Switchover, failover and failback.

use super::*;
use crate::support::advice;
use crate::support::sites::Sites;
use ashlar_test_kit::kill;

#[test]
fn a_switchover_loses_nothing_and_never_demotes_for_a_missing_peer() {
    let Sites { east, west } = &Sites::up();
    let [mut a, mut b] = ["a", "b"].map(|name| Model::create(east, name, MIB));
    for volume in [&mut a, &mut b] {
        east.ok_line(&format!("mirror enable {} --peer west --rpo 1h --wait", volume.name));
        volume.write(east, 0, 8 * KIB);
    }
    refused(west, "mirror failback --all", "2 of 2 mirrors failed");
    east.ok_line("volume attach b --iscsi");
    refused(east, "mirror switchover --all", "`ashlar mirror switchover --force`");
    assert_eq!([&status(west, "a")["role"], &status(west, "b")["role"]], ["primary", "replica"]);
    refused(east, "mirror switchover a b", "--to peer");
    assert!(east.ok_line("iscsi targets").contains("iqn."));
    east.ok_line("mirror switchover --all --to peer --force");
    assert!(!east.ok_line("iscsi targets").contains("iqn."));
    a.check(west);
    b.check(west);

    b.write(west, 4 * KIB, 8 * KIB);
    let mut client = west.open("b");
    refused(west, "mirror demote b", "`ashlar mirror demote --force`");
    west.ok_line("mirror demote b --force");
    assert!(!matches!(client.write(0, &[1; 512]), Ok(Ok(()))), "the client is fenced");
    west.ok_line("mirror sync b");
    wait_for_state(east, "b", "handed-over");
    assert!(east.json_line("mirror promote b")[0]["loss"].is_null());
    b.check(east);
    east.ok_line("mirror sync b");
    refused(west, "mirror failback --all", "may belong there: b;");

    kill(east.pid("api").expect("it runs"));
    refused(west, "mirror switchover a --timeout 1", "this side is still the primary");
    a.write(west, 0, 512);
}

#[test]
fn a_failback_after_a_split_brain_sends_differences_and_keeps_the_losing_writes() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 8 * MIB);
    db.write(east, 0, 4 * MIB);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    let mut lost = db.clone();
    lost.write(east, MIB, 64 * KIB);
    let warning = refused(west, "mirror failover db --timeout 1", "--force");
    assert!(warning.contains("east is up, and counts 64KiB"), "{warning}");
    west.ok_line("mirror failover db --force");
    db.write(west, 2 * MIB, MIB);
    lost.write(east, 6 * MIB, 4 * KIB);
    [east, west].into_iter().for_each(|site| wait_for_state(site, "db", "split-brain"));
    assert!(text(&status(west, "db")["next_step"]).ends_with("`ashlar mirror failback db` on east"));
    refused(west, "mirror failback db --force --timeout 1", "run the failback on east");
    refused(east, "mirror switchover db --timeout 1", "split-brain");
    refused(east, "mirror resync db", "mirror demote db");

    west.attach(&["db"]);
    let output = refused(east, "mirror failback db", "west cannot hand over");
    let resynced = status(east, "db");
    let kept = format!("db@{}", text(&resynced["kept_snapshots"][0]));
    assert!(output.contains(&kept), "{output}");
    assert!((MIB..MIB * 105 / 100).contains(&number(&resynced["received"]["link_bytes"])), "{resynced}");
    west.ok_line("volume detach db");
    for _ in 0..2 {
        assert_eq!(east.json_line("mirror failback db")[0]["role"], "primary");
    }
    refused(west, "mirror failback --all", "east has not taken over");
    db.check(east);
    db.check(west);
    lost.check_disk(east, &kept);
}

#[test]
fn a_site_that_took_over_keeps_its_volume_when_older_metadata_makes_it_a_replica_again() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 2 * MIB);
    db.write(east, 0, 64 * KIB);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    let backup = west.path("backup");
    west.ok(&["mds", "backup", &backup]);
    west.ok_line("mirror failover db --force");
    db.write(west, MIB, 64 * KIB);
    west.kill_everything();
    std::fs::remove_dir_all(west.dir().join("mds.1/data")).expect("ours");
    west.ok(&["mds", "restore", &backup, "--accept-data-loss"]);
    west.up_again(&[]);

    [east, west].into_iter().for_each(|site| wait_for_state(site, "db", "diverged"));
    for kept in status(west, "db")["kept_snapshots"].as_array().expect("a list") {
        west.ok_line(&format!("snapshot delete db@{}", text(kept)));
    }
    assert!(west.ok_line("mirror disable db --force").contains("with the data that they had"));
    db.check(west);
}

#[test]
fn a_primary_keeps_its_unsent_writes_when_old_metadata_is_restored() {
    let Sites { east, west } = &Sites::up();
    let mut db = Model::create(east, "db", 8 * MIB);
    db.write(east, 0, MIB);
    east.ok_line("mirror enable db --peer west --rpo 1h --wait");
    let backup = east.path("backup");
    east.ok(&["mds", "backup", &backup]);
    for cycle in 1..=4 {
        db.write(east, cycle * MIB, MIB);
        east.ok_line("mirror sync db");
    }
    db.write(east, 7 * MIB, 4 * KIB);
    east.kill_everything();
    std::fs::remove_dir_all(east.dir().join("mds.1/data")).expect("ours");
    east.ok(&["mds", "restore", &backup, "--accept-data-loss"]);
    east.up_again(&[]);
    db.check(east);

    wait_for_state(west, "db", "diverged");
    advice::follow(west, &advice::problem(west, "MIRROR_DIVERGED", "east"), "mirror resync");
    east.ok_line("mirror sync db");
    db.check(west);
}
