//! Restores and imports in a pool that has too little room for them.

use ashlar_test_kit::{Cluster, pool_code, wait_for_text, wait_until};
use std::fs::{self, File};
use std::io::Write;
use std::process::{Child, Stdio};
use std::time::Duration;

const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a cluster whose volume `full` takes more than half of the pool, and that volume's contents.
fn half_full() -> (Cluster, Vec<u8>) {
    let cluster = Cluster::up(&["--osd-size", "256MiB"]);
    let data = vec![7; 136 * MIB * pool_code().map_or(1, |code| usize::from(code.data()))];
    let image = cluster.path("full.raw");
    fs::write(&image, &data).expect("written");
    cluster.ok(&["volume", "import", &image, "full"]);
    (cluster, data)
}

fn wait_for_pause(notes: &str) {
    wait_for_text(notes, "paused, because the pool is full", TIMEOUT);
}

fn wait_for_success(copy: &mut Child, notes: &str) {
    let text = || fs::read_to_string(notes).expect("readable");
    wait_until("the copy does not go on", TIMEOUT, || {
        copy.try_wait().expect("our own child").map(drop).ok_or_else(text)
    });
    assert!(copy.wait().expect("our own child").success(), "{}", text());
}

#[test]
fn a_copy_is_refused_in_advance_only_if_its_data_does_not_fit() {
    let (cluster, data) = half_full();
    let backup = cluster.json(&["backup", "create", "full"]);
    let (backup, size) = (backup["id"].as_str().expect("an id"), data.len().to_string());
    cluster.ok(&["volume", "create", "empty", "--size", &size]);
    let image = cluster.path("full.raw");
    for command in [
        &["backup", "restore", backup, "copy"][..],
        &["backup", "restore", backup, "empty", "--overwrite"],
        &["volume", "import", &image, "imported"],
    ] {
        let error = cluster.fails(command);
        assert!(error.contains("the data does not fit") && !error.contains("partly"), "{error}");
    }
    assert_eq!(cluster.json(&["volume", "show", "empty"])["state"], "available");

    cluster.ok(&["backup", "restore", backup, "full", "--overwrite"]);
    // The file and every piece of its backup are allocated, but hold little except zeroes.
    let mut thin = vec![0; data.len()];
    thin.iter_mut().step_by(4 * MIB).for_each(|byte| *byte = 1);
    fs::write(&image, thin).expect("written");
    cluster.ok(&["volume", "import", &image, "thin"]);
    let backup = cluster.json(&["backup", "create", "thin"]);
    cluster.ok(&["backup", "restore", backup["id"].as_str().expect("an id"), "thin-copy"]);
}

#[test]
fn an_import_from_a_pipe_pauses_at_the_margin_while_guests_write() {
    let (cluster, data) = half_full();
    let mut guest = cluster.volume("guest", "16MiB").connect();
    let (notes, exported) = (cluster.path("notes"), cluster.path("exported.raw"));
    let mut command = cluster.command(&["volume", "import", "-", "v", "--size", &data.len().to_string()]);
    let mut import =
        command.stdin(Stdio::piped()).stderr(File::create(&notes).expect("made")).spawn().expect("started");
    let (mut pipe, piped) = (import.stdin.take().expect("a pipe"), data.clone());
    std::thread::spawn(move || pipe.write_all(&piped));
    wait_for_pause(&notes);
    guest.write(0, &[1; 4096]).expect("connected").expect("the margin is the guests'");

    cluster.ok(&["volume", "delete", "full"]);
    wait_for_success(&mut import, &notes);
    cluster.ok(&["volume", "export", "v", &exported]);
    assert!(fs::read(&exported).expect("readable") == data);
}

#[test]
fn a_restore_pauses_while_a_snapshot_keeps_the_data_that_it_replaces() {
    let (cluster, data) = half_full();
    let backup = cluster.json(&["backup", "create", "full"]);
    let (image, notes) = (cluster.path("full.raw"), cluster.path("notes"));
    let used = cluster.used_bytes();
    cluster.ok(&["volume", "delete", "full", "--snapshots", "--now"]);
    wait_until("the space is not freed", TIMEOUT, || match cluster.used_bytes() {
        left if left < used / 2 => Ok(()),
        left => Err(left.to_string()),
    });
    fs::write(&image, vec![8; data.len()]).expect("written");
    cluster.ok(&["volume", "import", &image, "full"]);
    cluster.ok(&["snapshot", "create", "full@newer"]);
    let mut command =
        cluster.command(&["backup", "restore", backup["id"].as_str().expect("an id"), "full", "--overwrite"]);
    let mut restore = command.stderr(File::create(&notes).expect("made")).spawn().expect("started");
    wait_for_pause(&notes);

    cluster.ok(&["snapshot", "delete", "full@newer"]);
    wait_for_success(&mut restore, &notes);
    let exported = cluster.path("exported.raw");
    cluster.ok(&["volume", "export", "full", &exported]);
    assert!(fs::read(&exported).expect("readable") == data);
}
