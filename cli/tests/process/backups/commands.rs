//! `ashlar backup` on real clusters.

mod encryption;
mod repositories;

use super::{MIB, largest_object, make, with_disk};
use crate::support::sites::{SMALL, Sites};
use ashlar_test_kit::process::Process;
use ashlar_test_kit::{Cluster, Nbd, Project, freeze, signal, wait_until, words};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Two pieces and a sector.
const SIZE: usize = 8 * MIB + 512;

fn id(backup: &Value) -> &str {
    backup["id"].as_str().expect("an id")
}

fn write(disk: &mut Nbd, offset: usize, byte: u8) {
    disk.must_write(offset as u64, &[byte; 512]);
}

fn assert_holds(cluster: &Cluster, volume: &str, sectors: &[(usize, u8)]) {
    let mut expected = vec![0; SIZE];
    sectors.iter().for_each(|(offset, byte)| expected[*offset..][..512].fill(*byte));
    let found = cluster.open(volume).must_read(0, SIZE as u32);
    assert!(found == expected, "{volume} does not hold {sectors:?}");
    cluster.ok(&["volume", "detach", volume]);
}

/// Waits until so many lines of the command's output contain the text.
fn until_lines(cluster: &Cluster, line: &str, text: &str, count: usize) {
    wait_until(&format!("{count} lines with {text}"), Duration::from_secs(120), || {
        let output = cluster.ok_line(line);
        if output.lines().filter(|line| line.contains(text)).count() == count { Ok(()) } else { Err(output) }
    });
}

fn directory(cluster: &Cluster, backup: &Value) -> PathBuf {
    cluster.dir().join("backups").join(backup["directory"].as_str().unwrap())
}

/// Makes every reader of the file hang during `work`.
fn stalling(path: &Path, work: impl FnOnce()) {
    let content = fs::read(path).unwrap();
    fs::remove_file(path).unwrap();
    mkfifoat(CWD, path, Mode::RWXU).unwrap();
    work();
    fs::remove_file(path).unwrap();
    fs::write(path, content).unwrap();
}

struct Running(Process);

impl Running {
    fn start(cluster: &Cluster, line: &str) -> Running {
        Running(Process(cluster.command(&words(line)).spawn().unwrap()))
    }

    fn stop(mut self, with: Signal) {
        signal(self.0.id().cast_signed(), with);
        assert!(!self.0.wait().unwrap().success());
    }
}

#[test]
fn a_new_cluster_restores_every_kind_of_volume_from_the_repository_alone() {
    let (lost, repository) = (Cluster::up(&[]), tempfile::tempdir().unwrap());
    let backup = |cluster: &Cluster, line: &str| {
        cluster.json_line(&format!("backup {line} --repository {}", repository.path().display()))
    };
    lost.json_line("pool create coded --ec 2+1");
    lost.wait_healthy();
    lost.json_line(&format!("volume create db --size {SIZE} --pool coded"));
    lost.json_line("volume label db tier=gold");
    let mut db = lost.open("db");
    write(&mut db, 0, 1);
    write(&mut db, 8 * MIB, 2);
    lost.json_line("snapshot create db@early");
    let first = backup(&lost, "create db");
    write(&mut db, 8 * MIB, 3);
    let second = backup(&lost, "create db");
    assert_eq!([&first["read_bytes"], &second["read_bytes"]], [4 * MIB + 512, 512]);
    assert_eq!(backup(&lost, "create db --skip-unchanged")["result"], "unchanged");
    assert_eq!(backup(&lost, &format!("create db --id {}", id(&first)))["result"], "exists");
    let early = backup(&lost, "create db@early");
    lost.json_line("volume clone db@early child");
    lost.json_line(&format!("volume create thick --size {SIZE} --pool default --provision lazy"));
    let [child, thick] = ["child", "thick"].map(|name| {
        write(&mut lost.open(name), 5 * MIB, 4);
        backup(&lost, &format!("create {name}"))
    });
    until_lines(&lost, "snapshot list", "backup-base-", 2);
    lost.kill_everything();
    drop(lost);

    let nowhere = Cluster::nothing();
    backup(&nowhere, &format!("delete {}", id(&first)));
    assert_eq!(backup(&nowhere, "list")["backups"].as_array().unwrap().len(), 4);
    assert_eq!(backup(&nowhere, "list db")["backups"][1]["id"], second["id"]);
    assert_eq!(backup(&nowhere, &format!("show {:.8}", id(&early)))["snapshot"], "early");

    let new = Cluster::up(SMALL);
    let restored = backup(&new, &format!("restore {}", id(&second)));
    assert_eq!([&restored["size"], &restored["written_bytes"]], [SIZE, 4096 + 512]);
    assert_holds(&new, "db", &[(0, 1), (8 * MIB, 3)]);
    assert!(new.ok_line("volume show db").contains("gold"));
    for (source, sectors) in
        [(child, &[(0, 1), (5 * MIB, 4), (8 * MIB, 2)][..]), (early, &[(0, 1), (8 * MIB, 2)]), (thick, &[(5 * MIB, 4)])]
    {
        backup(&new, &format!("restore {} copy --overwrite", id(&source)));
        assert_holds(&new, "copy", sectors);
    }
    assert_ne!(backup(&new, "create db")["directory"], second["directory"]);
}

#[test]
fn interrupted_and_failed_commands_expose_nothing_and_can_be_repeated() {
    let cluster = &Cluster::up(SMALL);
    cluster.json_line(&format!("volume create db --size {SIZE}"));
    let mut db = cluster.open("db");
    write(&mut db, 0, 1);
    let backup = cluster.json_line("backup create db");
    let (piece, restore) = (largest_object(&directory(cluster, &backup)), format!("backup restore {}", id(&backup)));
    let (copy, overwrite) = (format!("{restore} copy"), format!("{restore} db --overwrite"));
    let manifest = fs::read_dir(directory(cluster, &backup).join("manifests")).unwrap().next().unwrap().unwrap().path();
    write(&mut db, 0, 2);
    for (file, command, list, text, before) in [
        (&manifest, "backup create db", "snapshot list", "backup-base-", 1),
        (&piece, &copy, "volume list", "unfinished-restore-", 0),
    ] {
        stalling(file, || {
            for (signal, left) in [(Signal::TERM, 0), (Signal::KILL, 1)] {
                let running = Running::start(cluster, command);
                until_lines(cluster, list, text, before + 1);
                running.stop(signal);
                until_lines(cluster, list, text, before + left);
            }
        });
        cluster.refuses_line("volume show copy", "does not exist");
        cluster.json_line(command);
        until_lines(cluster, list, text, before);
    }
    assert_holds(cluster, "copy", &[(0, 1)]);

    cluster.refuses_line(&restore, "already exists");
    cluster.refuses_line(&overwrite, "detach it first");
    cluster.json_line("volume detach db");
    let intact = fs::read(&piece).unwrap();
    fs::write(&piece, "torn").unwrap();
    cluster.refuses_line(&overwrite, "is damaged");
    cluster.refuses_line(&format!("{restore} broken"), "is damaged");
    until_lines(cluster, "volume list", "broken", 0);
    assert_holds(cluster, "db", &[(0, 2)]);
    fs::write(&piece, intact).unwrap();

    let osd = cluster.pid("osd.1").unwrap();
    freeze(osd);
    let running = Running::start(cluster, &overwrite);
    until_lines(cluster, "volume list", "unfinished-restore-", 1);
    running.stop(Signal::KILL);
    signal(osd, Signal::CONT);
    cluster.refuses_line("volume attach db", "unfinished-restore-");
    cluster.refuses_line("backup create db", "unfinished restore");
    cluster.json_line(&overwrite);
    assert_holds(cluster, "db", &[(0, 1)]);

    for backup in cluster.json_line("backup list")["backups"].as_array().unwrap() {
        cluster.json_line(&format!("backup delete {}", id(backup)));
    }
    until_lines(cluster, "snapshot list", "backup-base-", 0);
    assert!(!piece.parent().unwrap().exists());
}

#[test]
fn a_locked_backup_is_shown_as_such_and_is_deleted_only_after_it_is_unlocked() {
    let cluster = &Cluster::up(SMALL);
    cluster.json_line("volume create db --size 1MiB");
    cluster.refuses_line("backup create db --lock 1h --lock-mode compliance", "--accept-irreversible");
    let backup = cluster.json_line("backup create db --lock 1h");
    let (id, lock) = (id(&backup), &backup["lock"]);
    assert_eq!(lock["mode"], "governance");
    assert_eq!(&cluster.json_line(&format!("backup create db --lock 1h --id {id}"))["lock"], lock);
    until_lines(cluster, "backup list", "(governance)", 1);
    cluster.refuses_line(&format!("backup delete {id}"), "has a governance lock until");
    cluster.refuses_line(&format!("backup lock {id} --for 1m"), "can only be extended");
    cluster.refuses_line(&format!("backup delete {id} --as-of 1h"), "--as-of applies only to");
    cluster.refuses_line("backup list --as-of 1h", "only a bucket with versioning");

    cluster.json_line("backup policy --lock 1d");
    let same = cluster.json_line("backup create db --skip-unchanged");
    assert!(same["id"] == id && same["lock"]["until"].as_u64() > lock["until"].as_u64(), "{same}");
    assert_eq!(cluster.json_line(&format!("backup unlock {id}"))["lock"], Value::Null);
    cluster.json_line(&format!("backup delete {id}"));
}

#[test]
fn an_operator_and_a_tenant_do_not_disturb_each_other() {
    let cluster = &Cluster::up(SMALL);
    let project = Project::of(cluster);
    let volume = make(&project, "volume", json!({"size": 1, "name": "web"}), "available");
    with_disk(cluster, &volume, |disk| write(disk, 0, 1));
    let tenants = make(&project, "backup", json!({"volume_id": volume}), "available");
    let snapshot = make(&project, "snapshot", json!({"volume_id": volume}), "available");
    with_disk(cluster, &volume, |disk| write(disk, 0, 2));
    let create = format!("backup create volume-{volume}");
    cluster.json_line(&create);
    project.expect(0, &format!("POST /v3/volumes/{volume}/action"), &json!({"revert": {"snapshot_id": snapshot}}));
    let reverted = cluster.json_line(&create);
    project.expect(0, &format!("DELETE /v3/snapshots/{snapshot}"), &Value::Null);
    project.expect(0, &format!("DELETE /v3/volumes/{volume}"), &Value::Null);
    assert_eq!(cluster.json_line("bin list")[0]["purged_when_full"], true, "a backup's snapshot earns it no week");
    cluster.json_line("bin purge --all");

    assert_eq!(cluster.json_line("backup list web")["backups"][0]["origin"], "api");
    cluster.refuses_line(&format!("backup delete {tenants}"), "belongs to the volume API");
    cluster.json_line("backup prune");
    for (backup, name) in [(tenants.as_str(), "a"), (id(&reverted), "b")] {
        cluster.json_line(&format!("backup restore {backup} {name}"));
        assert_holds(cluster, name, &[(0, 1)]);
    }
}

#[test]
fn a_partial_restore_that_an_operator_has_used_goes_to_the_bin() {
    let cluster = &Cluster::up(SMALL);
    cluster.json_line(&format!("volume create db --size {SIZE}"));
    write(&mut cluster.open("db"), 0, 1);
    let backup = cluster.json_line("backup create db");
    let restore = format!("backup restore {} copy", id(&backup));
    let mut partial = String::new();
    stalling(&largest_object(&directory(cluster, &backup)), || {
        let running = Running::start(cluster, &restore);
        wait_until("the restore has attached no volume", Duration::from_secs(120), || {
            let volumes = cluster.json_line("volume list");
            let is_partial = |volume: &&Value| volume["name"] != "db" && volume["attachments"] != json!([]);
            let found = volumes.as_array().unwrap().iter().find(is_partial).ok_or_else(|| volumes.to_string())?;
            partial = found["name"].as_str().unwrap().to_owned();
            Ok(())
        });
        running.stop(Signal::KILL);
    });
    cluster.json_line(&format!("volume detach {partial}"));
    write(&mut cluster.open(&partial), 0, 2);
    cluster.json_line(&format!("volume detach {partial}"));

    cluster.json_line(&restore);
    assert_holds(cluster, "copy", &[(0, 1)]);
    cluster.json_line(&format!("bin restore {partial}"));
    assert_holds(cluster, &partial, &[(0, 2)]);
}

#[test]
fn a_replica_is_backed_up_and_no_partial_restore_is_mirrored() {
    let Sites { east, west } = &Sites::up();
    east.json_line(&format!("volume create db --size {SIZE}"));
    write(&mut east.open("db"), 8 * MIB, 1);
    east.json_line("mirror enable db --peer west --rpo 5s");
    wait_until("the replica has no point", Duration::from_secs(120), || {
        let snapshots = west.ok(&["snapshot", "list"]);
        if snapshots.contains("mirror-") { Ok(()) } else { Err(snapshots) }
    });
    let backup = west.json_line("backup create db");
    west.json_line(&format!("backup restore {} copy", id(&backup)));
    assert_holds(west, "copy", &[(8 * MIB, 1)]);

    let restore = format!("backup restore {} --repository {}", id(&backup), west.dir().join("backups").display());
    west.refuses_line(&format!("{restore} db --overwrite"), "not the primary");
    stalling(&largest_object(&directory(west, &backup)), || {
        let _running = Running::start(west, &format!("{restore} partial"));
        until_lines(west, "volume list", "unfinished-restore-", 1);
        let list = west.ok_line("volume list");
        let partial = list.split_whitespace().find(|word| word.starts_with("unfinished-restore-")).unwrap();
        west.refuses_line(&format!("mirror enable {partial} --peer east"), "unfinished restore");
        assert_eq!(west.json_line(&format!("backup delete {}", id(&backup)))["deferred"], true);
    });
}

#[test]
fn a_metadata_restore_pauses_schedules_and_invalidates_all_bases() {
    let cluster = &Cluster::up(SMALL);
    cluster.json_line(&format!("volume create db --size {SIZE}"));
    write(&mut cluster.open("db"), 8 * MIB, 1);
    cluster.json_line("volume detach db");
    cluster.json_line("schedule create vault --backup --volumes db --every 1d --keep-last 1");
    until_lines(cluster, "backup list --json", "vault", 1);
    let read_bytes = || cluster.json_line("backup create db")["read_bytes"].take();
    assert_eq!(read_bytes(), 0);
    let file = cluster.dir().join("metadata.bak");
    cluster.json_line(&format!("mds backup {}", file.display()));
    cluster.ok(&["down"]);
    fs::remove_dir_all(cluster.dir().join("mds.1/data")).unwrap();
    let restored = cluster.json_line(&format!("mds restore {}", file.display())).to_string();
    assert!(restored.contains("`ashlar schedule resume vault`"), "{restored}");
    cluster.up_again(&[]);
    assert_eq!(cluster.json_line("schedule show vault")["state"], "paused");
    assert_eq!([read_bytes(), read_bytes()], [512, 0]);
}
