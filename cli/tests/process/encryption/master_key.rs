//! The master key in its file: backups of it, rotation, erasure, and its loss.

use super::*;
use crate::support::advice;

fn copy_key_file(cluster: &Cluster, name: &str) -> String {
    std::fs::copy(cluster.path("credentials/master-keys"), cluster.path(name)).expect("ours");
    cluster.path(name)
}

#[test]
fn an_erasure_is_complete_when_no_metadata_backup_opens_the_volume() {
    let cluster = small_cluster();
    ["gone", "kept"].into_iter().for_each(|name| with_secrets(&cluster, name));
    let (old_keys, old_metadata) = (copy_key_file(&cluster, "old-keys"), cluster.path("old.bak"));
    cluster.ok(&["mds", "backup", &old_metadata]);
    assert_eq!(cluster.json(&["key", "check", &old_keys, "--metadata", &old_metadata])["opened"], 2);
    cluster.ok(&["volume", "delete", "gone", "--now"]);
    cluster.wait_for("no erasure", PATIENCE, &["key", "erasures"], |erasures| {
        erasures[0]["state"] == "pending" && erasures[0]["until_version"] == 1
    });
    cluster.refuses(&["key", "destroy", "1"], "ashlar key rotate");

    let rotated = cluster.json(&["key", "rotate"]);
    assert_eq!((&rotated["versions"][0]["keys"], &rotated["versions"][1]["keys"]), (&0.into(), &1.into()));
    says(&cluster.run(&["key", "check", &old_keys]).stderr, "cannot open version 2");
    let refused = cluster.run(&["key", "destroy", "1"]).stderr;
    ["ashlar mds backup", "version 2 has no backup"].into_iter().for_each(|step| says(&refused, step));
    says(&cluster.run(&["key", "check", &cluster.path("credentials/master-keys")]).stderr, "not a backup");
    assert_eq!(cluster.json(&["key", "status"])["versions"][1]["backed_up"], false);
    cluster.ok(&["key", "check", &copy_key_file(&cluster, "new-keys")]);
    cluster.ok(&["mds", "backup", &cluster.path("new.bak")]);
    assert_eq!(cluster.json(&["key", "destroy", "1"])["versions"][0]["state"], "destroyed");

    assert_eq!(cluster.json(&["key", "erasures"])[0]["state"], "complete");
    let keys = copy_key_file(&cluster, "last-keys");
    says(&cluster.run(&["key", "check", &keys, "--metadata", &old_metadata]).stderr, "cannot open version 1");
    cluster.ok(&["key", "check", &keys, "--metadata", &cluster.path("new.bak")]);
    kill_and_start(&cluster, &["mds.1"]);
    assert!(cluster.contents("kept")[..MIB as usize] == secret(MIB));
}

#[test]
fn an_erasure_waits_for_a_version_that_a_restore_has_forgotten() {
    let cluster = small_cluster();
    cluster.ok(&["volume", "create", "gone", "--size", "1MiB", "--encrypt"]);
    let (older, newer) = (cluster.path("older.bak"), cluster.path("newer.bak"));
    cluster.ok(&["mds", "backup", &older]);
    let forgotten = cluster.json(&["key", "rotate"])["versions"][1]["name"].clone();
    let forgotten = forgotten.as_str().expect("a name");
    cluster.ok(&["mds", "backup", &newer]);
    cluster.kill_everything();
    std::fs::remove_dir_all(cluster.path("mds.1/data")).expect("ours");
    cluster.ok(&["mds", "restore", &older, "--accept-data-loss"]);
    cluster.up_again(&[]);
    assert_eq!(cluster.json(&["key", "status"])["forgotten"][0]["name"], forgotten);

    cluster.ok(&["volume", "delete", "gone", "--now"]);
    cluster
        .wait_for("the key is still stored", PATIENCE, &["key", "status"], |status| status["versions"][0]["keys"] == 0);
    let current = cluster.json(&["key", "rotate"])["versions"][1]["name"].clone();
    let destroy = |options: &[&str]| cluster.run(&[&["key", "destroy", "1"][..], options].concat());
    says(&destroy(&["--forgotten", current.as_str().expect("a name")]).stderr, "nothing was destroyed");
    says(&destroy(&["--assume-destroyed"]).stderr, forgotten);
    says(&wait_for_key_problem(&cluster, Some("KEY_STORE_FAILING")).to_string(), forgotten);
    assert_eq!(cluster.json(&["key", "erasures"])[0]["state"], "pending");
    assert_eq!(cluster.json(&["key", "check", &copy_key_file(&cluster, "keys"), "--metadata", &newer])["opened"], 1);

    destroy(&["--forgotten", forgotten]);
    cluster.wait_for("the erasure is pending", PATIENCE, &["key", "erasures"], |erasures| {
        erasures[0]["state"] == "complete"
    });
    let keys = copy_key_file(&cluster, "keys");
    says(&cluster.run(&["key", "check", &keys, "--metadata", &newer]).stderr, "cannot open version 2");
    cluster.ok(&["key", "check", &keys]);
}

#[test]
fn a_backup_right_after_a_creation_has_the_key_or_fails_its_check() {
    let cluster = small_cluster();
    cluster.ok(&["volume", "create", "first", "--size", "1MiB", "--encrypt"]);
    let (keys, backup) = (copy_key_file(&cluster, "keys"), cluster.path("first.bak"));
    cluster.ok(&["mds", "backup", &backup]);
    assert_eq!(cluster.json(&["key", "check", &keys, "--metadata", &backup])["opened"], 1);

    std::fs::remove_file(cluster.path("credentials/master-keys")).expect("ours");
    says(&cluster.run(&["volume", "create", "second", "--size", "1MiB", "--encrypt"]).stderr, "would lack them");
    let backup = cluster.path("second.bak");
    cluster.ok(&["mds", "backup", &backup]);
    let checked = cluster.run(&["key", "check", &keys, "--metadata", &backup]);
    assert!(!checked.ok);
    says(&checked.stderr, "older than their keys");

    std::fs::copy(&keys, cluster.path("credentials/master-keys")).expect("ours");
    cluster
        .wait_for("the volume has no key", PATIENCE, &["key", "status"], |status| status["versions"][0]["keys"] == 2);
    cluster.open("second").must_write(0, &secret(MIB));
    cluster.ok(&["volume", "detach", "second"]);
    let newer = cluster.path("third.bak");
    cluster.ok(&["mds", "backup", &newer]);
    let restore = |file: &str| {
        cluster.kill_everything();
        std::fs::remove_dir_all(cluster.path("mds.1/data")).expect("ours");
        cluster.ok(&["mds", "restore", file, "--accept-data-loss"]);
        cluster.up_again(&[]);
    };
    restore(&backup);
    let problem = advice::problem(&cluster, "KEY_LOST", "");
    restore(&newer);
    advice::wait_until_gone(&cluster, &problem);
    assert!(cluster.contents("second") == secret(MIB));
}

#[test]
fn kills_during_rotations_lose_no_key() {
    let cluster = small_cluster();
    with_secrets(&cluster, "v");
    cluster.ok(&["snapshot", "create", "v@s"]);
    cluster.ok(&["volume", "clone", "v@s", "--count", "300", "--name-template", "c-%d"]);
    for millis in [0, 20, 50, 100, 300, 600] {
        let mut rotation = cluster.command(&["key", "rotate"]);
        let mut rotation =
            rotation.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null()).spawn().unwrap();
        // Only chooses the moment of the kill.
        std::thread::sleep(Duration::from_millis(millis));
        kill_and_start(&cluster, &["mds.1"]);
        rotation.wait().expect("started");
    }
    cluster.ok(&["key", "rotate"]);
    wait_until("keys are missing", PATIENCE, || {
        match cluster.json(&["key", "check", &copy_key_file(&cluster, "keys")]) {
            checked if checked["opened"] == 301 => Ok(()),
            checked => Err(checked.to_string()),
        }
    });
    assert!(cluster.contents("c-300")[..MIB as usize] == secret(MIB));
}

#[test]
fn a_missing_or_wrong_key_file_blocks_only_new_attachments_until_it_is_restored() {
    let cluster = small_cluster();
    with_secrets(&cluster, "idle");
    cluster.ok(&["volume", "create", "disk", "--size", "8MiB", "--encrypt"]);
    let export = cluster.attach(&["disk"]);
    let (mut nbd, mut history) = (export.connect(), History::default());
    let (file, copy) = (cluster.path("credentials/master-keys"), copy_key_file(&cluster, "copy"));
    let text = std::fs::read_to_string(&file).expect("ours");
    let secret_in_hex = text.split_whitespace().last().expect("a key");

    while_written(&mut history, &mut nbd, || {
        std::fs::write(&file, text.replace(secret_in_hex, &"ab".repeat(32))).expect("ours");
        kill_and_start(&cluster, &["mds.1"]);
        cluster.refuses(&["volume", "attach", "idle"], "cannot use version 1 of the master key");
        std::fs::remove_file(&file).expect("ours");
        cluster.refuses(&["volume", "attach", "idle"], "master-keys");
        assert_eq!(wait_for_key_problem(&cluster, Some("KEY_STORE_FAILING"))["severity"], "error");
        cluster.ok(&["snapshot", "create", "disk@s"]);
        cluster.volume("plain", "1MiB");
    });
    assert!(!Path::new(&file).exists(), "no other key takes its place");
    std::fs::copy(copy, &file).expect("ours");
    wait_for_key_problem(&cluster, None);
    assert!(read(&mut cluster.open("idle"), 0, MIB) == secret(MIB));
}

#[test]
fn a_rotation_saves_the_keys_in_memory_when_the_master_key_is_lost() {
    let cluster = small_cluster();
    cluster.ok(&["volume", "create", "disk", "--size", "8MiB", "--encrypt"]);
    let mut nbd = cluster.open("disk");
    nbd.must_write(0, &secret(MIB));
    std::fs::remove_file(cluster.path("credentials/master-keys")).expect("ours");
    let problem = wait_for_key_problem(&cluster, Some("KEY_STORE_FAILING"));
    says(&problem.to_string(), "do not restart");
    drop(nbd);
    cluster.ok(&["volume", "detach", "disk"]);

    assert_eq!(cluster.json(&advice::printed(&problem, "key rotate"))["versions"][1]["keys"], 1);
    wait_for_key_problem(&cluster, None);
    kill_and_start(&cluster, &["mds.1"]);
    assert!(cluster.contents("disk")[..MIB as usize] == secret(MIB));
}
