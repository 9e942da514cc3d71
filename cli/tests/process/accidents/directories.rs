//! Cluster directories that are moved or copied.

use super::{VOLUME_BYTES, assert_refused, assert_volume, copy, edit, import, remove, small_cluster};
use ashlar_test_kit::{Cluster, run_ok};
use std::fs;
use std::process::Command;

fn copy_of(original: &Cluster) -> Cluster {
    let twin = Cluster::nothing();
    copy(original.dir(), twin.dir());
    twin
}

fn move_away(cluster: &Cluster) -> Cluster {
    let moved = Cluster::nothing();
    fs::rename(cluster.dir(), moved.dir()).expect("one file system");
    moved
}

#[track_caller]
fn assert_no_path_into(cluster: &Cluster, other: &Cluster) {
    let configs = ["mds.1", "osd.1", "gateway", "api"].map(|daemon| format!("{daemon}/config.toml"));
    for name in configs.iter().map(String::as_str).chain(["cluster.toml"]) {
        let text = cluster.read(name);
        assert!(!text.contains(&other.path("")), "{name}: {text}");
    }
}

#[test]
fn copied() {
    let original = small_cluster(&[]);
    original.ok(&["down"]);
    let twin = copy_of(&original);
    // Earlier versions wrote everything but site.toml, and backups often leave out pid files.
    ["site.toml", "run"].iter().for_each(|name| remove(twin.path(name)));
    original.up_again(&[]);
    let pids = original.pids();
    for command in [
        &["volume", "delete", "v"][..],
        &["osd", "kill", "1"],
        &["identity", "restore-admin"],
        &["osd", "--config", &twin.path("osd.1/config.toml")],
        &["mds", "--config", &twin.path("mds.1/config.toml")],
        &["gateway", "restart", "--config", &twin.path("gateway/config.toml")],
    ] {
        assert_refused(&twin, command, "was copied from");
    }
    assert_refused(&twin, &["up"], "stop the original");
    twin.ok(&["down"]);
    let linked = Cluster::nothing();
    run_ok(Command::new("cp").arg("-alT").arg(original.dir()).arg(linked.dir()));
    ["down", "up"].iter().for_each(|command| assert_refused(&linked, &[command], "through links"));
    assert_eq!(original.pids(), pids);

    original.ok(&["down"]);
    twin.up_again(&[]);
    assert_no_path_into(&twin, &original);
    assert_volume(&twin, "v", 7);
    let up = original.run(&["up"]);
    assert!(up.ok && up.stderr.is_empty(), "the original keeps its ports: {up:?}");
    let mut nbd = twin.open("v");
    nbd.must_write(0, &vec![8; VOLUME_BYTES]);
    nbd.disconnect();
    twin.ok(&["volume", "detach", "v"]);
    twin.ok(&["down"]);
    let third = copy_of(&twin);
    third.up_again(&[]);
    assert_volume(&third, "v", 8);
    assert_volume(&original, "v", 7);
}

#[test]
fn moved() {
    let cluster = small_cluster(&["--nbd-tls"]);
    cluster.ok(&["down"]);
    remove(cluster.path("site.toml"));
    let (twin, moved) = (copy_of(&cluster), move_away(&cluster));
    moved.up_again(&[]);
    assert_no_path_into(&moved, &cluster);
    assert_volume(&moved, "v", 7);
    // With its original gone from the old place, the copy looks as if it had been moved too.
    remove(twin.path("run"));
    assert_refused(&twin, &["volume", "delete", "v"], "was moved from");
    assert_refused(&twin, &["up"], "this cluster is already running at");
    assert_refused(&twin, &["volume", "delete", "v"], "was moved from");

    let again = move_away(&moved);
    let (up, down) = (again.run(&["up"]), again.run(&["down"]));
    assert!(up.stderr.contains("is still running with the paths of") && down.ok, "{up:?} {down:?}");
    again.up_again(&[]);
    assert_volume(&again, "v", 7);
    assert!(!cluster.dir().exists() && !moved.dir().exists());
}

#[test]
fn copied_with_parts_outside() {
    let outside = Cluster::nothing();
    let [disk, second] = ["disk", "second"].map(|name| outside.path(name));
    fs::File::create(&disk).and_then(|file| file.set_len(128 << 20)).expect("writable");
    let original = Cluster::up(&["--disk", &disk]);
    import(&original, "v", 7);
    original.ok(&["down"]);
    edit(&original.path("api/config.toml"), |text| text.replace(&original.path("backups"), &outside.path("")));
    let twin = copy_of(&original);
    assert_refused(&twin, &["up"], &format!("both would use the disk {disk}"));
    copy(&disk, &second);
    edit(&twin.path("cluster.toml"), |text| text.replace(&disk, &second));
    assert_refused(&twin, &["up"], "the same backup repository");
    remove(twin.path("api/config.toml"));
    for cluster in [twin, copy_of(&original)] {
        cluster.up_again(&[]);
        assert_volume(&cluster, "v", 7);
        // A copy takes over the outside disk once the original is gone.
        remove(original.dir());
    }
}
