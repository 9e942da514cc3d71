//! OSD disks and metadata directories that come back older or twice.

use crate::restore::{assert_holds, fill};
use ashlar_test_kit::{Cluster, Nbd, free_address, freeze, kill, run_ok, signal, wait_until};
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const METADATA: &str = "mds.1/data";
const DISKS: [&str; 3] = ["osd.1/disk", "osd.2/disk", "osd.3/disk"];

/// A running cluster whose volume `v` holds 2, with a copy `PART.other` of each part from the time when it held 1.
/// The copies are taken as a snapshot of a running machine would be, so no epoch lies between them and the writes.
fn with_old_copies(options: &[&str]) -> (Cluster, String) {
    let cluster = Cluster::up(&[&["--osd-size", "256MiB"], options].concat());
    let address = cluster.volume("v", "256MiB").address;
    fill(&address, "v", 1);
    let pids = cluster.pids();
    pids.iter().for_each(|(_, pid)| freeze(*pid));
    for part in DISKS.iter().chain(&[METADATA]).map(|part| cluster.path(part)) {
        run_ok(Command::new("cp").args(["-a", "--sparse=always", &part, &format!("{part}.other")]));
    }
    pids.iter().rev().for_each(|(_, pid)| signal(*pid, Signal::CONT));
    cluster.wait_in_sync(TIMEOUT);
    fill(&address, "v", 2);
    (cluster, address)
}

/// Exchanges each part with its other copy.
fn swap(cluster: &Cluster, parts: &[&str]) {
    for part in parts.iter().map(|part| cluster.path(part)) {
        let (other, aside) = (format!("{part}.other"), format!("{part}.aside"));
        for (from, to) in [(&part, &aside), (&other, &part), (&aside, &other)] {
            std::fs::rename(from, to).expect("ours");
        }
    }
}

#[track_caller]
fn assert_recovers(cluster: &Cluster, address: &str, byte: u8) {
    cluster.up_again(&[]);
    assert_holds(address, "v", byte);
    cluster.wait_in_sync(TIMEOUT);
    cluster.ok(&["scrub", "--deep", "--wait"]);
}

#[track_caller]
fn assert_refused(cluster: &Cluster, cause: &str) {
    let up = cluster.run(&["up"]);
    assert!(!up.ok && up.stderr.contains(cause), "{up:?}");
    let health = cluster.run(&["health"]);
    assert!(!health.ok && health.stdout.contains(cause), "{health:?}");
    assert!(health.stdout.contains("STATE_OUTDATED"), "{health:?}");
    assert!(!health.stdout.contains("osd remove") && !health.stdout.contains("--osds"), "{health:?}");
}

/// "Restoring the metadata" in docs/guide/recover.md, with the node's directory as the backup.
fn restore(cluster: &Cluster, finding: &str) {
    cluster.kill_everything();
    let backup = cluster.path("backup");
    cluster.ok(&["mds", "backup", &backup, "--config", &cluster.path("mds.1/config.toml")]);
    std::fs::remove_dir_all(cluster.path(METADATA)).expect("ours");
    let refused = cluster.run(&["mds", "restore", &backup]);
    assert!(!refused.ok && refused.stdout.contains(finding), "{refused:?}");
    cluster.ok(&["mds", "restore", &backup, "--accept-data-loss"]);
}

#[test]
fn two_old_disks_of_three_are_caught_up() {
    let (cluster, address) = with_old_copies(&[]);
    cluster.ok(&["down"]);
    swap(&cluster, &DISKS[..2]);
    assert_recovers(&cluster, &address, 2);
    assert_eq!(cluster.ok(&["audit", "list", "--match", "outdated disk"]).matches("Started osd.").count(), 2);
}

#[test]
fn an_old_disk_is_caught_up_although_everything_was_killed_right_after_the_writes() {
    for options in [&[][..], &["--ec", "2+1"]] {
        let (cluster, address) = with_old_copies(options);
        cluster.kill_everything();
        swap(&cluster, &DISKS[..1]);
        assert_recovers(&cluster, &address, 2);
    }
}

#[test]
fn old_disks_are_refused_until_the_current_ones_are_back() {
    let (cluster, address) = with_old_copies(&["--ec", "2+1"]);
    cluster.ok(&["down"]);
    swap(&cluster, &DISKS);
    assert_refused(&cluster, "is older than the cluster last saw it");
    cluster.kill_everything();
    swap(&cluster, &DISKS);
    assert_recovers(&cluster, &address, 2);
}

/// A stopped cluster in which only osd.1 is in sync, and has got its old disk back.
fn with_an_old_last_disk(min_size: &str) -> (Cluster, String) {
    let (cluster, address) = with_old_copies(&[]);
    cluster.ok(&["pool", "set", "default", "--min-size", min_size]);
    for osd in ["2", "3"] {
        cluster.ok(&["osd", "kill", osd]);
    }
    cluster.wait_for("osd.1 is not alone", TIMEOUT, &["osd", "list"], |osds| {
        let down = osds.as_array().expect("a list").iter().filter(|osd| osd["up"] == false);
        down.count() == 2
    });
    cluster.ok(&["down"]);
    swap(&cluster, &DISKS[..1]);
    (cluster, address)
}

#[test]
fn a_complete_copy_takes_over_when_the_last_disk_in_sync_is_old() {
    let (cluster, address) = with_an_old_last_disk("2");
    assert_recovers(&cluster, &address, 2);
}

#[test]
fn a_restore_goes_on_from_the_newest_copies_when_the_last_disk_in_sync_is_old() {
    // osd.1 could have acknowledged writes alone, so no other copy is known to be complete.
    let (cluster, address) = with_an_old_last_disk("1");
    assert_refused(&cluster, "the disk of osd.1 is older");
    restore(&cluster, "of osd.1 is older than the backup");
    assert_recovers(&cluster, &address, 2);
}

#[test]
fn old_metadata_is_refused_and_changes_nothing() {
    let (cluster, address) = with_old_copies(&[]);
    fill(&cluster.volume("later", "256MiB").address, "later", 9);
    cluster.ok(&["down"]);
    // As if one machine with both had been restored.
    swap(&cluster, &[METADATA, DISKS[0]]);
    assert_refused(&cluster, "the metadata is older than the disk");
    for command in [&["volume", "create", "new", "--size", "8MiB"][..], &["volume", "delete", "v"]] {
        cluster.refuses(command, "the metadata is older");
    }
    cluster.kill_everything();
    swap(&cluster, &[METADATA]);
    assert_recovers(&cluster, &address, 2);
    assert_holds(&address, "later", 9);
}

#[test]
fn attached_volumes_go_on_beside_old_metadata_and_a_restore_makes_it_current() {
    let (cluster, address) = with_old_copies(&[]);
    fill(&cluster.volume("later", "256MiB").address, "later", 9);
    cluster.ok(&["scrub", "--wait"]);
    let mut guest = Nbd::open(&address, "later");
    kill(cluster.pid("mds.1").expect("it runs"));
    swap(&cluster, &[METADATA]);
    cluster.run(&["up"]);
    wait_until("no OSD objects", TIMEOUT, || {
        let health = cluster.run(&["health"]).stdout;
        health.contains("the metadata is older").then_some(()).ok_or(health)
    });
    assert_eq!(guest.read(0, 4096).expect("connected"), Ok(vec![9; 4096]));
    restore(&cluster, "were created after the backup");
    assert_recovers(&cluster, &address, 2);
    assert_holds(&cluster.volume("new", "256MiB").address, "new", 0);
}

#[test]
fn metadata_that_was_restored_from_outdated_surveys_is_refused() {
    let (cluster, _) = with_old_copies(&[]);
    cluster.ok(&["down"]);
    swap(&cluster, &DISKS);
    restore(&cluster, "is older than the backup");
    swap(&cluster, &DISKS);
    assert_refused(&cluster, "the metadata is older than the disk");
}

#[test]
fn a_copy_of_a_disk_is_refused_beside_the_original_and_a_resync_rebuilds_an_osd() {
    let (cluster, address) = with_old_copies(&[]);
    let text = cluster.read("osd.1/config.toml");
    let mut config: toml::Table = text.parse().expect("TOML");
    config["disk"] = cluster.path("osd.1/disk.other").into();
    config["listen"] = free_address().into();
    std::fs::write(cluster.path("twin.toml"), config.to_string()).expect("ours");
    let original = cluster.pid("osd.1");
    let twin = cluster.run(&["osd", "--config", &cluster.path("twin.toml")]);
    assert!(!twin.ok && twin.stderr.contains("osd.1 is already running"), "{twin:?}");
    assert_eq!(cluster.pid("osd.1"), original);

    cluster.refuses(&["osd", "resync", "1", "--pg", "pg.9.9"], "not a member");
    for osd in ["1", "2", "3"] {
        cluster.ok(&["osd", "resync", osd]);
        cluster.wait_in_sync(TIMEOUT);
    }
    assert_recovers(&cluster, &address, 2);
    assert!(cluster.status()["dropped_messages"]["osd.1"]["other_epoch"].is_u64());
}
