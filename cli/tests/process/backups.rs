//! Backups of volumes of a real cluster, and `ashlar backup verify` when that is down.

mod commands;

use ashlar_test_kit::nbd::CMD_TRIM;
use ashlar_test_kit::{Cluster, Nbd, Project, wait_until};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

const MIB: usize = 1 << 20;
/// Of the volume's beginning so much is written to: six pieces of a backup.
const SIZE: usize = 24 * MIB;
const ROUNDS: usize = 4;

pub fn make(project: &Project, kind: &str, body: Value, status: &str) -> String {
    let made = project.expect(0, &format!("POST /v3/{kind}s"), &json!({ kind: body }));
    let id = made[kind]["id"].as_str().expect("an id").to_owned();
    until(project, kind, &id, status);
    id
}

pub fn until(project: &Project, kind: &str, id: &str, status: &str) {
    wait_until(&format!("{kind} {id} is not {status}"), Duration::from_secs(60), || {
        let shown = project.expect(0, &format!("GET /v3/{kind}s/{id}"), &Value::Null);
        if shown[kind]["status"] == status { Ok(()) } else { Err(shown.to_string()) }
    });
}

/// Like [`Cluster::with_disk`], for a volume of the API with this id.
pub fn with_disk(cluster: &Cluster, volume: &str, work: impl FnOnce(&mut Nbd)) {
    cluster.with_disk(&format!("volume-{volume}"), work);
}

/// The largest file with data in the first 4 GiB of a volume's directory in a plain repository.
pub fn largest_object(directory: &Path) -> PathBuf {
    let files = std::fs::read_dir(directory.join("0")).expect("listed").map(|entry| entry.expect("an entry").path());
    let objects = files.filter(|path| std::fs::read(path).expect("readable").starts_with(b"ASHLIDX"));
    objects.max_by_key(|path| path.metadata().expect("a file").len()).expect("there is one")
}

/// Writes here and there, and discards a part, also of what earlier rounds have written.
fn change(disk: &mut Nbd, data: &mut [u8], round: usize) {
    for step in 0..3 {
        let at = (round * 5 + step * 11) % 23 * MIB + round * 4096;
        let part = &mut data[at..at + (64 << 10)];
        part.fill(u8::try_from(1 + round * 3 + step).expect("small"));
        disk.must_write(at as u64, part);
    }
    let at = (round * 5 + 10) % 23 * MIB;
    data[at..at + MIB].fill(0);
    disk.must_run(CMD_TRIM, at as u64, MIB as u32);
}

fn read(disk: &mut Nbd) -> Vec<u8> {
    let mib = |at: usize| disk.must_read(at as u64, MIB as u32);
    (0..SIZE).step_by(MIB).flat_map(mib).collect()
}

#[test]
fn each_backup_holds_its_moment_and_damage_is_found_without_a_cluster() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let project = Project::of(&cluster);
    let volume = make(&project, "volume", json!({"size": 1}), "available");
    let mut data = vec![0; SIZE];
    let mut backups = Vec::new();
    for round in 0..ROUNDS {
        with_disk(&cluster, &volume, |disk| change(disk, &mut data, round));
        let body = json!({"volume_id": volume, "incremental": round > 0});
        backups.push((make(&project, "backup", body, "available"), data.clone()));
    }
    for (backup, expected) in &backups {
        let restore = json!({"restore": {}});
        let restored = project.expect(0, &format!("POST /v3/backups/{backup}/restore"), &restore);
        let new = restored["restore"]["volume_id"].as_str().expect("an id");
        until(&project, "volume", new, "available");
        with_disk(&cluster, new, |disk| assert!(read(disk) == *expected, "{backup} is of another moment"));
    }
    cluster.ok(&["down"]);

    let whole = cluster.json(&["backup", "verify"]);
    assert_eq!((&whole["backups"], &whole["fault_count"]), (&json!(ROUNDS), &json!(0)), "{whole}");
    let piece = largest_object(&cluster.dir().join("backups").join(&volume));
    let mut content = std::fs::read(&piece).expect("readable");
    content[20] ^= 1;
    std::fs::write(&piece, content).expect("writable");

    let repository = cluster.dir().join("backups");
    let found = cluster.run(&["backup", "verify", "--repository", repository.to_str().expect("text")]);
    let name = piece.file_name().expect("a name").to_str().expect("text");
    assert!(!found.ok && found.stdout.contains(&format!("{volume}/0/{name} is damaged")), "{found:?}");
    assert!(found.stdout.contains("at volume offset "), "{found:?}");
    assert!(found.stderr.contains("cannot be restored intact"), "{found:?}");
    let damaged = |id: &String| found.stdout.contains(id.as_str());
    let (bad, good): (Vec<&String>, Vec<&String>) = backups.iter().map(|(id, _)| id).partition(|id| damaged(id));
    assert!(!bad.is_empty(), "{found:?}");
    bad.iter().for_each(|id| assert!(!cluster.run(&["backup", "verify", id]).ok, "{id}"));
    good.iter().for_each(|id| drop(cluster.ok(&["backup", "verify", id])));
    cluster.refuses(&["backup", "verify", "00000000-0000-4000-8000-000000000000"], "has no backup");
}
