//! `ashlar backup` on real clusters.

mod encryption;
mod repositories;

use super::{MIB, largest_object, make, with_disk};
use crate::support::Cluster;
use crate::support::cluster::{freeze, signal};
use crate::support::nbd::Nbd;
use crate::support::rest::Project;
use crate::support::sites::{SMALL, Sites};
use crate::support::tools::wait_until;
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

/// Two pieces and a sector.
const SIZE: usize = 8 * MIB + 512;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(cluster: &Cluster, line: &str) -> Value {
    cluster.json(&words(line))
}

fn refused(cluster: &Cluster, line: &str, reason: &str) {
    let error = cluster.fails(&words(line));
    assert!(error.contains(reason), "{line}: {error}");
}

fn id(backup: &Value) -> &str {
    backup["id"].as_str().expect("an id")
}

fn connect(cluster: &Cluster, volume: &str) -> Nbd {
    Nbd::connect(&cluster.attach(&[volume]).address, volume).expect("it is served")
}

fn write(disk: &mut Nbd, offset: usize, byte: u8) {
    disk.write(offset as u64, &[byte; 512]).expect("connected").expect("written");
}

fn assert_holds(cluster: &Cluster, volume: &str, sectors: &[(usize, u8)]) {
    let mut expected = vec![0; SIZE];
    sectors.iter().for_each(|(offset, byte)| expected[*offset..][..512].fill(*byte));
    let found = connect(cluster, volume).read(0, SIZE as u32).expect("connected").expect("read");
    assert!(found == expected, "{volume} does not hold {sectors:?}");
    cluster.ok(&["volume", "detach", volume]);
}

/// Waits until so many lines of the command's output contain the text.
fn until_lines(cluster: &Cluster, line: &str, text: &str, count: usize) {
    wait_until(&format!("{count} lines with {text}"), Duration::from_secs(120), || {
        let output = cluster.ok(&words(line));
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

struct Running(Child);

impl Running {
    fn start(cluster: &Cluster, line: &str) -> Running {
        Running(cluster.command(&words(line)).spawn().unwrap())
    }

    fn stop(mut self, with: Signal) {
        signal(self.0.id().cast_signed(), with);
        assert!(!self.0.wait().unwrap().success());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn a_new_cluster_restores_every_kind_of_volume_from_the_repository_alone() {
    let (lost, repository) = (Cluster::up(&[]), tempfile::tempdir().unwrap());
    let backup = |cluster: &Cluster, line: &str| {
        run(cluster, &format!("backup {line} --repository {}", repository.path().display()))
    };
    run(&lost, "pool create coded --ec 2+1");
    lost.wait_healthy();
    run(&lost, &format!("volume create db --size {SIZE} --pool coded"));
    run(&lost, "volume label db tier=gold");
    let mut db = connect(&lost, "db");
    write(&mut db, 0, 1);
    write(&mut db, 8 * MIB, 2);
    run(&lost, "snapshot create db@early");
    let first = backup(&lost, "create db");
    write(&mut db, 8 * MIB, 3);
    let second = backup(&lost, "create db");
    assert_eq!([&first["read_bytes"], &second["read_bytes"]], [4 * MIB + 512, 512]);
    assert_eq!(backup(&lost, "create db --skip-unchanged")["result"], "unchanged");
    assert_eq!(backup(&lost, &format!("create db --id {}", id(&first)))["result"], "exists");
    let early = backup(&lost, "create db@early");
    run(&lost, "volume clone db@early child");
    run(&lost, &format!("volume create thick --size {SIZE} --pool default --provision lazy"));
    let [child, thick] = ["child", "thick"].map(|name| {
        write(&mut connect(&lost, name), 5 * MIB, 4);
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
    assert!(new.ok(&words("volume show db")).contains("gold"));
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
    run(cluster, &format!("volume create db --size {SIZE}"));
    let mut db = connect(cluster, "db");
    write(&mut db, 0, 1);
    let backup = run(cluster, "backup create db");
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
        refused(cluster, "volume show copy", "does not exist");
        run(cluster, command);
        until_lines(cluster, list, text, before);
    }
    assert_holds(cluster, "copy", &[(0, 1)]);

    refused(cluster, &restore, "already exists");
    refused(cluster, &overwrite, "detach it first");
    run(cluster, "volume detach db");
    let intact = fs::read(&piece).unwrap();
    fs::write(&piece, "torn").unwrap();
    refused(cluster, &overwrite, "is damaged");
    refused(cluster, &format!("{restore} broken"), "is damaged");
    until_lines(cluster, "volume list", "broken", 0);
    assert_holds(cluster, "db", &[(0, 2)]);
    fs::write(&piece, intact).unwrap();

    let osd = cluster.pid("osd.1").unwrap();
    freeze(osd);
    let running = Running::start(cluster, &overwrite);
    until_lines(cluster, "volume list", "unfinished-restore-", 1);
    running.stop(Signal::KILL);
    signal(osd, Signal::CONT);
    refused(cluster, "volume attach db", "unfinished-restore-");
    refused(cluster, "backup create db", "unfinished restore");
    run(cluster, &overwrite);
    assert_holds(cluster, "db", &[(0, 1)]);

    for backup in run(cluster, "backup list")["backups"].as_array().unwrap() {
        run(cluster, &format!("backup delete {}", id(backup)));
    }
    until_lines(cluster, "snapshot list", "backup-base-", 0);
    assert!(!piece.parent().unwrap().exists());
}

#[test]
fn a_locked_backup_is_shown_as_such_and_is_deleted_only_after_it_is_unlocked() {
    let cluster = &Cluster::up(SMALL);
    run(cluster, "volume create db --size 1MiB");
    refused(cluster, "backup create db --lock 1h --lock-mode compliance", "--accept-irreversible");
    let backup = run(cluster, "backup create db --lock 1h");
    let (id, lock) = (id(&backup), &backup["lock"]);
    assert_eq!(lock["mode"], "governance");
    assert_eq!(&run(cluster, &format!("backup create db --lock 1h --id {id}"))["lock"], lock);
    until_lines(cluster, "backup list", "(governance)", 1);
    refused(cluster, &format!("backup delete {id}"), "has a governance lock until");
    refused(cluster, &format!("backup lock {id} --for 1m"), "can only be extended");
    refused(cluster, &format!("backup delete {id} --as-of 1h"), "--as-of applies only to");
    refused(cluster, "backup list --as-of 1h", "only a bucket with versioning");

    run(cluster, "backup policy --lock 1d");
    let same = run(cluster, "backup create db --skip-unchanged");
    assert!(same["id"] == id && same["lock"]["until"].as_u64() > lock["until"].as_u64(), "{same}");
    assert_eq!(run(cluster, &format!("backup unlock {id}"))["lock"], Value::Null);
    run(cluster, &format!("backup delete {id}"));
}

#[test]
fn an_operator_and_a_tenant_do_not_disturb_each_other() {
    let cluster = &Cluster::up(SMALL);
    let url = cluster.up_again(&[])["api"].as_str().unwrap().replace("http://", "").replace("/v3", "");
    let project = Project::open(cluster, vec![url]);
    let volume = make(&project, "volume", json!({"size": 1, "name": "web"}), "available");
    with_disk(cluster, &volume, |disk| write(disk, 0, 1));
    let tenants = make(&project, "backup", json!({"volume_id": volume}), "available");
    let snapshot = make(&project, "snapshot", json!({"volume_id": volume}), "available");
    with_disk(cluster, &volume, |disk| write(disk, 0, 2));
    let create = format!("backup create volume-{volume}");
    run(cluster, &create);
    project.expect(0, &format!("POST /v3/volumes/{volume}/action"), &json!({"revert": {"snapshot_id": snapshot}}));
    let reverted = run(cluster, &create);
    project.expect(0, &format!("DELETE /v3/snapshots/{snapshot}"), &Value::Null);
    project.expect(0, &format!("DELETE /v3/volumes/{volume}"), &Value::Null);
    assert_eq!(run(cluster, "bin list")[0]["purged_when_full"], true, "a backup's snapshot earns it no week");
    run(cluster, "bin purge --all");

    assert_eq!(run(cluster, "backup list web")["backups"][0]["origin"], "api");
    refused(cluster, &format!("backup delete {tenants}"), "belongs to the volume API");
    run(cluster, "backup prune");
    for (backup, name) in [(tenants.as_str(), "a"), (id(&reverted), "b")] {
        run(cluster, &format!("backup restore {backup} {name}"));
        assert_holds(cluster, name, &[(0, 1)]);
    }
}

#[test]
fn a_partial_restore_that_an_operator_has_used_goes_to_the_bin() {
    let cluster = &Cluster::up(SMALL);
    run(cluster, &format!("volume create db --size {SIZE}"));
    write(&mut connect(cluster, "db"), 0, 1);
    let backup = run(cluster, "backup create db");
    let restore = format!("backup restore {} copy", id(&backup));
    let mut partial = String::new();
    stalling(&largest_object(&directory(cluster, &backup)), || {
        let running = Running::start(cluster, &restore);
        wait_until("the restore has attached no volume", Duration::from_secs(120), || {
            let volumes = run(cluster, "volume list");
            let is_partial = |volume: &&Value| volume["name"] != "db" && volume["attachments"] != json!([]);
            let found = volumes.as_array().unwrap().iter().find(is_partial).ok_or_else(|| volumes.to_string())?;
            partial = found["name"].as_str().unwrap().to_owned();
            Ok(())
        });
        running.stop(Signal::KILL);
    });
    run(cluster, &format!("volume detach {partial}"));
    write(&mut connect(cluster, &partial), 0, 2);
    run(cluster, &format!("volume detach {partial}"));

    run(cluster, &restore);
    assert_holds(cluster, "copy", &[(0, 1)]);
    run(cluster, &format!("bin restore {partial}"));
    assert_holds(cluster, &partial, &[(0, 2)]);
}

#[test]
fn a_replica_is_backed_up_and_no_partial_restore_is_mirrored() {
    let Sites { east, west } = &Sites::up();
    run(east, &format!("volume create db --size {SIZE}"));
    write(&mut connect(east, "db"), 8 * MIB, 1);
    run(east, "mirror enable db --peer west --rpo 5s");
    wait_until("the replica has no point", Duration::from_secs(120), || {
        let snapshots = west.ok(&["snapshot", "list"]);
        if snapshots.contains("mirror-") { Ok(()) } else { Err(snapshots) }
    });
    let backup = run(west, "backup create db");
    run(west, &format!("backup restore {} copy", id(&backup)));
    assert_holds(west, "copy", &[(8 * MIB, 1)]);

    let restore = format!("backup restore {} --repository {}", id(&backup), west.dir().join("backups").display());
    refused(west, &format!("{restore} db --overwrite"), "not the primary");
    stalling(&largest_object(&directory(west, &backup)), || {
        let _running = Running::start(west, &format!("{restore} partial"));
        until_lines(west, "volume list", "unfinished-restore-", 1);
        let list = west.ok(&words("volume list"));
        let partial = list.split_whitespace().find(|word| word.starts_with("unfinished-restore-")).unwrap();
        refused(west, &format!("mirror enable {partial} --peer east"), "unfinished restore");
        assert_eq!(run(west, &format!("backup delete {}", id(&backup)))["deferred"], true);
    });
}

#[test]
fn a_metadata_restore_pauses_schedules_and_invalidates_all_bases() {
    let cluster = &Cluster::up(SMALL);
    run(cluster, &format!("volume create db --size {SIZE}"));
    write(&mut connect(cluster, "db"), 8 * MIB, 1);
    run(cluster, "volume detach db");
    run(cluster, "schedule create vault --backup --volumes db --every 1d --keep-last 1");
    until_lines(cluster, "backup list --json", "vault", 1);
    let read_bytes = || run(cluster, "backup create db")["read_bytes"].take();
    assert_eq!(read_bytes(), 0);
    let file = cluster.dir().join("metadata.bak");
    run(cluster, &format!("mds backup {}", file.display()));
    cluster.ok(&["down"]);
    fs::remove_dir_all(cluster.dir().join("mds.1/data")).unwrap();
    let restored = run(cluster, &format!("mds restore {}", file.display())).to_string();
    assert!(restored.contains("`ashlar schedule resume vault`"), "{restored}");
    cluster.up_again(&[]);
    assert_eq!(run(cluster, "schedule show vault")["state"], "paused");
    assert_eq!([read_bytes(), read_bytes()], [512, 0]);
}
