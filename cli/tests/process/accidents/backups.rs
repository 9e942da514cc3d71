//! Metadata backups, surveys, and the repository of volume backups.

use super::Accident::{Foreign, Missing, ReplacedBy, Truncated};
use super::{SMALL, assert_refused, assert_volume, copy, remove, small_cluster};
use crate::backups::{make, until, with_disk};
use ashlar_mds::backup::ClusterState;
use ashlar_test_kit::{Cluster, Project, free_address, freeze, signal, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

fn write(cluster: &Cluster, volume: &str, offset: u64, byte: u8) {
    with_disk(cluster, volume, |disk| disk.must_write(offset, &[byte; 4096]));
}

fn restore_metadata(cluster: &Cluster, backup: &str) -> String {
    cluster.ok(&["down"]);
    remove(cluster.path("mds.1/data"));
    let said = cluster.ok(&["mds", "restore", backup, "--accept-data-loss"]);
    cluster.up_again(&[]);
    said
}

#[test]
fn metadata_backups_and_surveys() {
    let (cluster, other) = (small_cluster(&[]), Cluster::up(&SMALL));
    cluster.ok(&["down"]);
    copy(cluster.path("mds.1/data"), cluster.path("older"));
    cluster.up_again(&[]);
    for each in [&cluster, &other] {
        each.ok(&["mds", "backup", &each.path("backup")]);
        each.ok(&["down"]);
        each.ok(&["osd", "survey", &each.path("osd.1/disk"), &each.path("survey")]);
    }
    let [backup, config, survey] = ["backup", "mds.1/config.toml", "survey"].map(|name| cluster.path(name));
    for (accident, expected) in [(ReplacedBy("older"), "refusing to overwrite"), (Missing, "holds no metadata node")] {
        accident.during(&cluster, "mds.1/data", || {
            assert_refused(&cluster, &["mds", "backup", &backup, "--config", &config], expected);
        });
    }
    let restore = ["mds", "restore", &backup, "--config", &config, "--survey", &survey, &survey];
    assert_refused(&cluster, &restore[..7], "overwrites nothing");
    remove(cluster.path("mds.1/data"));
    assert_refused(&cluster, &restore, "two surveys of osd.1");
    assert_refused(&cluster, &restore[..5], "nothing was restored");
    for (name, swapped) in [("backup", "survey"), ("survey", "backup")] {
        for (accident, expected) in [
            (Missing, "cannot read"),
            (Truncated(30), "checksum"),
            (ReplacedBy(swapped), "magic"),
            (Foreign(&other), "belongs to cluster"),
        ] {
            accident.during(&cluster, name, || assert_refused(&cluster, &restore[..7], expected));
        }
    }
    assert!(!cluster.dir().join("mds.1/data").exists());

    let host = Cluster::nothing();
    let init = host.json(&["init", "--address", &free_address(), "--dir", &host.path("")]);
    let onto_host = ["mds", "restore", &backup, "--config", &host.path("mds.toml"), "--survey", &survey];
    assert_refused(&host, &onto_host, init["cluster"].as_str().expect("an id"));

    remove(cluster.path("mds.1"));
    cluster.ok(&restore[..3]);
    cluster.up_again(&[]);
    assert_volume(&cluster, "v", 7);
}

#[test]
fn repository() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (project, metadata) = (Project::of(&cluster), cluster.path("metadata"));
    let volume = make(&project, "volume", json!({ "size": 1 }), "available");
    let back_up =
        |incremental| make(&project, "backup", json!({ "volume_id": volume, "incremental": incremental }), "available");
    write(&cluster, &volume, 0, 1);
    let known = back_up(false);
    cluster.ok(&["mds", "backup", &metadata]);
    write(&cluster, &volume, 8 << 20, 2);
    let later = back_up(true);
    restore_metadata(&cluster, &metadata);
    project.expect(0, &format!("DELETE /v3/backups/{known}"), &Value::Null);
    wait_until("the backup is not deleted", Duration::from_secs(30), || {
        let answer = project.ask(0, &format!("GET /v3/backups/{known}"), &Value::Null);
        if matches!(answer, Ok((404, _))) { Ok(()) } else { Err(format!("{answer:?}")) }
    });
    cluster.ok(&["backup", "verify", &later]);

    let lost = back_up(false);
    remove(cluster.dir().join("backups").join(&volume));
    // A backup with the same contents would make the lost one whole again.
    write(&cluster, &volume, 16 << 20, 3);
    cluster.ok(&["backup", "verify", &back_up(true)]);
    project.expect(0, &format!("POST /v3/backups/{lost}/restore"), &json!({ "restore": { "volume_id": volume } }));
    until(&project, "volume", &volume, "error_restoring");
    with_disk(&cluster, &volume, |disk| assert_eq!(disk.read(0, 512).expect("connected"), Ok(vec![1; 512])));
}

#[test]
fn task_in_a_metadata_backup() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (project, metadata) = (Project::of(&cluster), cluster.path("metadata"));
    let back_up_and_count_tasks = || {
        cluster.ok(&["mds", "backup", &metadata]);
        let state = ClusterState::decode(&std::fs::read(&metadata).expect("readable")).expect("a backup");
        state.records_below("task/").count()
    };
    let volume = make(&project, "volume", json!({ "size": 1 }), "available");
    write(&cluster, &volume, 0, 1);
    let backup = make(&project, "backup", json!({ "volume_id": volume }), "available");
    let osd = cluster.pid("osd.1").expect("it runs");
    freeze(osd);
    project.expect(0, &format!("POST /v3/backups/{backup}/restore"), &json!({ "restore": { "volume_id": volume } }));
    assert_eq!(back_up_and_count_tasks(), 1);
    signal(osd, Signal::CONT);
    until(&project, "volume", &volume, "available");
    write(&cluster, &volume, 0, 2);

    let said = restore_metadata(&cluster, &metadata);
    assert!(said.contains(&format!("backup {backup} was being written to volume {volume}")), "{said}");
    assert_eq!(back_up_and_count_tasks(), 0);
    cluster.attach(&[&format!("volume-{volume}"), "--force"]);
    cluster.ok(&["volume", "detach", &format!("volume-{volume}")]);
    with_disk(&cluster, &volume, |disk| assert_eq!(disk.read(0, 512).expect("connected"), Ok(vec![2; 512])));
}
