//! Repositories that are not mounted, damaged or full, and the settings that travel with a backup.

use super::{id, until_lines, write};
use crate::full_host::Small;
use crate::support::sites::SMALL;
use ashlar_test_kit::{Cluster, words};
use serde_json::json;
use std::fs;
use std::io::Read;
use std::time::Duration;

/// Waits until the command prints the text, whatever its exit status.
pub fn until_printed(cluster: &Cluster, line: &str, text: &str) {
    cluster.wait_for_line(Duration::from_secs(60), &words(line), &[text]);
}

pub fn until_successful(cluster: &Cluster, schedule: &str) {
    cluster.wait_for(
        "the schedule has no successful run",
        Duration::from_secs(60),
        &words(&format!("schedule show {schedule}")),
        |shown| shown["last_run"]["failed"] == 0,
    );
}

#[test]
fn an_empty_mount_point_and_expiry_that_frees_nothing_are_reported() {
    let cluster = &Cluster::up(SMALL);
    let (mount_point, share) = (cluster.dir().join("backups"), cluster.dir().join("share"));
    assert_eq!(cluster.json_line("backup list")["backups"], json!([]));
    cluster.refuses_line("backup verify", "no repository identity");
    cluster.json_line("volume create db --size 8MiB");
    cluster.json_line("schedule create vault --backup --volumes db --every 1s --keep-last 1");
    until_successful(cluster, "vault");

    fs::rename(&mount_point, &share).and_then(|()| fs::create_dir(&mount_point)).unwrap();
    until_printed(cluster, "health --json", "no longer holds");
    for command in ["create db", "list", "verify", "prune"] {
        cluster.refuses_line(&format!("backup {command}"), "no longer holds");
    }
    cluster.refuses_line(&format!("backup list --repository {}", mount_point.display()), "no repository identity");
    assert_eq!(fs::read_dir(&mount_point).unwrap().count(), 0);
    assert_eq!(cluster.json_line("backup init")["created"], true);
    until_successful(cluster, "vault");

    let backup = cluster.json_line("backup list")["backups"][0].take();
    let records = mount_point.join(backup["directory"].as_str().unwrap()).join("backups");
    let damaged = "0a000000-0000-4000-8000-000000000000";
    for name in [".DS_Store", damaged] {
        fs::write(records.join(name), "torn").unwrap();
    }
    write(&mut cluster.open("db"), 0, 1);
    until_printed(cluster, "health --json", &format!("{damaged} is damaged"));
    cluster.json_line(&format!("backup delete {damaged}"));
    until_successful(cluster, "vault");
    assert_eq!(cluster.json_line("backup verify")["backups"], 1);
}

#[test]
fn a_lower_retention_makes_room_in_a_full_repository() {
    let cluster = &Cluster::up(SMALL);
    let Some(_small) = Small::mount("a_lower_retention_makes_room", &cluster.dir().join("backups"), "200k") else {
        return;
    };
    cluster.json_line("volume create db --size 4MiB");
    let mut db = cluster.open("db");
    // Each version of the volume takes 80 KiB with its page, manifest and record, and two of them fit.
    let mut change = || {
        let mut noise = vec![0; 64 << 10];
        fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut noise)).unwrap();
        db.must_write(0, &noise);
    };
    change();
    cluster.json_line("schedule create vault --backup --volumes db --every 1s --keep-last 9");
    until_lines(cluster, "backup list", "vault", 1);
    change();
    until_lines(cluster, "backup list", "vault", 2);
    change();
    until_printed(cluster, "schedule show vault", "the backup repository is full");
    cluster.json_line("schedule set vault --keep-last 1");
    until_successful(cluster, "vault");
    assert_eq!(cluster.json_line("backup verify")["backups"], 1);
}

#[test]
fn settings_travel_with_a_restore_under_any_name() {
    let cluster = &Cluster::up(SMALL);
    cluster.json_line("volume create db --size 8MiB --sector-size 4096");
    cluster.json_line("volume set db --wipe-freed on");
    cluster.json_line("volume label db tier=gold");
    cluster.json_line("qos set db total_iops_sec=5000");
    cluster.json_line("volume create existing --size 8MiB --sector-size 4096");
    cluster.json_line("volume create legacy --size 8MiB");
    let restore = format!("backup restore {}", id(&cluster.json_line("backup create db")));
    cluster.refuses_line(&format!("{restore} legacy --overwrite"), "has 512-byte sectors");
    for name in ["copy", "existing"] {
        cluster.json_line(&format!("{restore} {name} --overwrite"));
        let backup = cluster.json_line(&format!("backup create {name}"));
        assert_eq!(
            json!([backup["labels"], backup["wipe_freed"], backup["qos"], backup["sector_size"]]),
            json!([{"tier": "gold"}, true, {"total_iops_sec": 5000}, 4096]),
            "{name}"
        );
    }
}
