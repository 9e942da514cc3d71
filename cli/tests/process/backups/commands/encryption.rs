//! Encrypted repositories and metadata backups.

use super::id;
use super::repositories::{until_printed, until_successful};
use crate::support::sites::SMALL;
use ashlar_test_kit::{Cluster, run, run_ok, words};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const PASSPHRASE: &str = "correct horse battery";
const OTHER: &str = "a brand new passphrase";
const MARKER: &str = "confidential-row";

/// Returns the path of a new file with the passphrase.
fn passphrase_file(directory: &Path, name: &str, passphrase: &str) -> String {
    let path = directory.join(name);
    fs::write(&path, format!("{passphrase}\n")).unwrap();
    path.display().to_string()
}

/// Restarts the cluster with or without a daemon's `backup_passphrase_file`.
fn configure(cluster: &Cluster, daemon: &str, file: Option<&str>) {
    cluster.ok(&["down"]);
    let path = cluster.dir().join(daemon).join("config.toml");
    let others = fs::read_to_string(&path).unwrap().replace("backup_passphrase_file", "#");
    let setting = file.map(|file| format!("backup_passphrase_file = \"{file}\"\n"));
    fs::write(path, setting.unwrap_or_default() + &others).unwrap();
    cluster.up_again(&[]);
}

fn create_marked_volume(cluster: &Cluster) {
    cluster.json_line("volume create ledger --size 4MiB");
    cluster.open("ledger").must_write(0, MARKER.repeat(256).as_bytes());
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn assert_hides(path: &Path, secrets: &[&str]) {
    let files = files(path);
    assert!(!files.is_empty(), "{path:?}");
    for file in files {
        let content = fs::read(&file).unwrap();
        let text = String::from_utf8_lossy(&content);
        assert_eq!(secrets.iter().find(|secret| text.contains(**secret)), None, "{file:?}");
    }
}

#[test]
fn an_empty_cluster_restores_from_the_repository_and_its_passphrase_alone() {
    let (lost, repository, safe) = (Cluster::up(SMALL), tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let [old, new] = [("old", PASSPHRASE), ("new", OTHER)].map(|(name, text)| passphrase_file(safe.path(), name, text));
    let bare = |line: &str| format!("backup {line} --repository {}", repository.path().display());
    let with = |file: &str, line: &str| format!("{} --passphrase-file {file}", bare(line));
    create_marked_volume(&lost);
    lost.refuses_line(&bare("init --encrypt"), "needs a passphrase");
    lost.refuses_line(&with(&old, "create ledger"), "`ashlar backup init --encrypt`");
    assert!(lost.ok_line(&with(&old, "init --encrypt")).contains("Keep the passphrase and a copy of"));
    lost.refuses_line(&bare("create ledger"), "no passphrase is given");
    let backup = lost.json_line(&with(&old, "create ledger"));
    assert_eq!(lost.json_line(&with(&old, "create ledger --skip-unchanged"))["result"], "unchanged");
    lost.kill_everything();
    drop(lost);
    assert_hides(repository.path(), &[MARKER, PASSPHRASE, "ledger"]);

    let nowhere = Cluster::nothing();
    nowhere.refuses_line(&bare("list"), "no passphrase is given");
    nowhere.refuses_line(&with(&new, &format!("delete {}", id(&backup))), "passphrase does not open");
    nowhere.json_line(&with(&old, &format!("passphrase change --new-passphrase-file {new}")));
    nowhere.refuses_line(&with(&old, "passphrase check"), "passphrase does not open");
    let checked = run_ok(nowhere.command(&words(&bare("passphrase check"))).env("ASHLAR_BACKUP_PASSPHRASE", OTHER));
    assert!(checked.starts_with("the passphrase opens repository"), "{checked}");

    let cluster = &Cluster::up(SMALL);
    cluster.json_line(&with(&new, &format!("restore {}", id(&backup))));
    let restored = cluster.open("ledger").must_read(0, 4096);
    assert_eq!(restored, MARKER.repeat(256).as_bytes());

    let pieces = files(repository.path()).into_iter().filter(|path| path.parent().unwrap().ends_with("0"));
    let piece = pieces.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut content = fs::read(&piece).unwrap();
    content[0] ^= 1;
    fs::write(piece, content).unwrap();
    for line in ["verify".to_owned(), format!("restore {} copy", id(&backup))] {
        let ran = cluster.run(&words(&with(&new, &line)));
        assert!(!ran.ok && format!("{ran:?}").contains("was tampered with"), "{ran:?}");
    }
    cluster.refuses_line("volume show copy", "does not exist");
}

#[test]
fn health_reports_a_schedule_that_lacks_its_passphrase_and_no_record_shows_it() {
    let cluster = &Cluster::up(SMALL);
    let (dir, file) = (cluster.dir(), passphrase_file(cluster.dir(), "passphrase", PASSPHRASE));
    create_marked_volume(cluster);
    let advice = cluster.ok_line(&format!("backup init --encrypt --passphrase-file {file}"));
    assert!(advice.contains("until you set backup_passphrase_file"), "{advice}");
    cluster.json_line("schedule create vault --backup --volumes ledger --every 1s --keep-last 1");
    until_printed(cluster, "health --json", "no passphrase is given");
    assert_eq!(files(&dir.join("backups")).len(), 1, "only the key");

    configure(cluster, "api", Some(&file));
    until_successful(cluster, "vault");
    let new = passphrase_file(dir, "new", OTHER);
    cluster.json_line(&format!("backup passphrase change --new-passphrase-file {new}"));
    until_printed(cluster, "health --json", "passphrase does not open");
    fs::rename(new, &file).unwrap();
    until_successful(cluster, "vault");

    // The metadata holds the audit trail too.
    cluster.json_line(&format!("mds backup {}/metadata", dir.display()));
    cluster.ok(&["down"]);
    assert_eq!(cluster.json_line("backup verify")["fault_count"], 0);
    for path in ["backups", "logs", "metadata"] {
        assert_hides(&dir.join(path), &[MARKER, PASSPHRASE, OTHER]);
    }
    fs::write(dir.join("logs/api.log"), format!("leaked <{OTHER}>\n")).unwrap();
    let bundle = format!("{}/bundle.tar.gz", dir.display());
    cluster.json_line(&format!("support-bundle {bundle}"));
    let bundled = run_ok(Command::new("gzip").args(["-dc", &bundle]));
    assert!(bundled.contains("leaked <[redacted]>") && !bundled.contains(OTHER) && !bundled.contains(MARKER));
}

#[test]
fn metadata_backups_are_encrypted_expire_and_restore() {
    let cluster = &Cluster::up(SMALL);
    let (dir, file) = (cluster.dir(), passphrase_file(cluster.dir(), "passphrase", PASSPHRASE));
    let (wrong, saved) = (passphrase_file(dir, "wrong", OTHER), dir.join("saved"));
    let [manual, plain] = ["manual", "plain"].map(|name| dir.join(name).display().to_string());
    cluster.json_line("volume create ledger --size 4MiB");
    assert_eq!(cluster.json_line(&format!("mds backup {manual} --passphrase-file {file}"))["encrypted"], true);
    assert_hides(Path::new(&manual), &["ledger", PASSPHRASE]);
    cluster.refuses_line(&format!("mds backup {manual}"), "refusing to overwrite it without its passphrase");
    cluster.refuses_line(&format!("mds verify-backup {manual}"), "give its passphrase");
    cluster.refuses_line(&format!("mds restore {manual} --passphrase-file {wrong}"), "the passphrase is wrong");
    let verify = || cluster.command(&["mds", "verify-backup", &manual]);
    assert!(run_ok(verify().env("ASHLAR_METADATA_PASSPHRASE", PASSPHRASE)).contains("the passphrase opens it"));
    assert!(run(verify().env("ASHLAR_METADATA_PASSPHRASE", "")).stderr.contains("is empty"));
    assert_eq!(cluster.json_line(&format!("mds backup {plain}"))["encrypted"], false);
    cluster.refuses_line(&format!("mds restore {plain} --passphrase-file {file}"), "is not encrypted");

    configure(cluster, "mds.1", Some(&file));
    cluster.json_line(&format!("schedule create meta --metadata {} --every 1s --keep-last 1", saved.display()));
    cluster.wait_for("no backup has expired", Duration::from_secs(120), &words("schedule show meta"), |shown| {
        shown["last_run"]["expired"].as_u64() > Some(0)
    });
    cluster.ok(&["down"]);
    assert_hides(&saved, &["ledger", PASSPHRASE]);
    let newest = files(&saved).into_iter().filter(|path| path.extension().is_some_and(|end| end == "mds")).max();
    fs::remove_dir_all(dir.join("mds.1/data")).unwrap();
    cluster.json_line(&format!("mds restore {}", newest.unwrap().display()));
    cluster.up_again(&[]);
    assert_eq!(cluster.json_line("volume list")[0]["name"], "ledger");

    configure(cluster, "mds.1", None);
    until_printed(cluster, "health --json", "this node has no passphrase");
    assert_hides(&saved, &["ledger"]);
}
