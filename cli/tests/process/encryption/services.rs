//! Encrypted volumes with backups, mirrors and the volume API.

use super::{PATIENCE, files_below, small_cluster, with_secrets};
use crate::backups::{make, until, with_disk};
use crate::support::sites::Sites;
use crate::wipes::secret;
use ashlar_test_kit::{Cluster, MIB, Project, says};
use serde_json::{Value, json};
use std::path::Path;

fn is_encrypted(cluster: &Cluster, volume: &str) -> bool {
    cluster.json(&["volume", "show", volume])["encrypted"] == true
}

fn has_secrets(cluster: &Cluster, volume: &str) -> bool {
    cluster.contents(volume)[..MIB as usize] == secret(MIB)
}

fn holds_marker(directory: &Path) -> bool {
    let marker = regex::bytes::Regex::new(&regex::escape(&String::from_utf8_lossy(&secret(19)))).expect("valid");
    files_below(directory).iter().any(|file| marker.is_match(&std::fs::read(file).unwrap_or_default()))
}

#[test]
fn a_backup_is_plain_only_on_request_restores_encrypted_and_is_named_after_the_erasure() {
    let (cluster, repository) = (small_cluster(), tempfile::tempdir().expect("a directory"));
    with_secrets(&cluster, "v");
    cluster.refuses(&["backup", "create", "v"], "--allow-plain");
    assert_eq!(cluster.json(&["snapshot", "list", "v"]), json!([]));
    cluster.ok(&["schedule", "create", "daily", "--volumes", "v", "--backup", "--every", "1h", "--keep-last", "2"]);
    says(&cluster.run(&["schedule", "run", "daily", "--wait"]).stdout, "backup_allow_plain");
    cluster.ok(&["schedule", "delete", "daily"]);

    let passphrase = cluster.path("passphrase");
    std::fs::write(&passphrase, "correct horse battery").expect("ours");
    let place = ["--repository", repository.path().to_str().expect("UTF-8"), "--passphrase-file", &passphrase];
    let there = |words: &[&str]| cluster.json(&[words, &place].concat());
    there(&["backup", "init", "--encrypt"]);
    let sealed = there(&["backup", "create", "v"])["id"].clone();
    assert!(!holds_marker(repository.path()) && !holds_marker(cluster.dir()));
    let id = sealed.as_str().expect("an id");
    there(&["backup", "restore", id, "copy"]);
    assert!(is_encrypted(&cluster, "copy") && has_secrets(&cluster, "copy"));
    cluster.ok(&["volume", "create", "plain", "--size", "8MiB"]);
    let overwrite = ["backup", "restore", id, "plain", "--overwrite"];
    cluster.refuses(&[&overwrite[..], &place].concat(), "ashlar volume encrypt plain");
    assert!(!holds_marker(cluster.dir()));
    there(&[&overwrite[..], &["--no-encrypt"]].concat());
    assert!(!is_encrypted(&cluster, "plain") && holds_marker(cluster.dir()));

    let plain = cluster.json(&["backup", "create", "v", "--allow-plain"])["id"].clone();
    cluster.ok(&["backup", "create", "plain"]);
    cluster.ok(&["volume", "delete", "v", "--snapshots", "--now"]);
    cluster.wait_for("no erasure", PATIENCE, &["key", "erasures"], |erasures| erasures[0]["backups"] == json!([plain]));
    assert_eq!(there(&["key", "erasures"])[0]["backups"], json!([sealed]));
}

#[test]
fn a_replica_has_its_own_key_and_is_named_after_the_erasure() {
    let Sites { east, west } = &Sites::up();
    with_secrets(east, "v");
    east.ok(&["mirror", "enable", "v", "--peer", "west", "--rpo", "1h", "--wait"]);
    assert!(is_encrypted(west, "v") && has_secrets(west, "v"));
    east.ok(&["volume", "rekey", "v"]);
    east.open("v").must_write(2 * MIB, &secret(MIB));
    east.ok(&["volume", "detach", "v"]);
    east.ok(&["mirror", "switchover", "v"]);
    west.open("v").must_write(4 * MIB + 512, &secret(512));
    west.ok(&["volume", "detach", "v"]);
    west.ok(&["mirror", "switchover", "v"]);
    assert!(east.contents("v") == west.contents("v") && has_secrets(east, "v"));
    assert!(!holds_marker(east.dir()) && !holds_marker(west.dir()));

    east.ok(&["mirror", "disable", "v"]);
    east.ok(&["volume", "delete", "v", "--snapshots", "--now"]);
    east.wait_for("no erasure", PATIENCE, &["key", "erasures"], |erasures| {
        erasures.as_array().expect("a list").iter().any(is_deleted_and_at_west)
    });
}

fn is_deleted_and_at_west(erasure: &Value) -> bool {
    erasure["deleted"] == true && erasure["peers"] == json!(["west"])
}

#[test]
fn a_volume_type_encrypts_new_copied_retyped_and_restored_volumes() {
    let cluster = &small_cluster();
    let project = &Project::of(cluster);
    let add_type = |value: &str| {
        let body = json!({"volume_type": {"name": "safe", "extra_specs": {"ashlar:encrypt": value}}});
        project.ask(0, "POST /v3/types", &body).expect("answered").0
    };
    assert_eq!([add_type("maybe"), add_type("true")], [400, 200]);
    let create = |body: Value| make(project, "volume", body, "available");
    let is_encrypted = |id: &str| is_encrypted(cluster, &format!("volume-{id}"));
    let plain = create(json!({"size": 1}));
    with_disk(cluster, &plain, |disk| disk.must_write(0, &secret(MIB)));
    let snapshot = make(project, "snapshot", json!({"volume_id": plain}), "available");
    let safe = create(json!({"size": 1, "volume_type": "safe"}));
    assert!(is_encrypted(&safe) && !is_encrypted(&plain));
    for body in [
        json!({"size": 1, "ashlar:encrypt": true}),
        json!({"source_volid": plain, "volume_type": "safe"}),
        json!({"snapshot_id": snapshot, "volume_type": "safe"}),
    ] {
        assert!(is_encrypted(&create(body.clone())), "{body}");
    }
    let retype = json!({"os-retype": {"new_type": "safe", "migration_policy": "on-demand"}});
    project.expect(0, &format!("POST /v3/volumes/{plain}/action"), &retype);
    until(project, "volume", &plain, "available");
    assert!(is_encrypted(&plain));

    let failed = make(project, "backup", json!({"volume_id": plain}), "error");
    let shown = project.expect(0, &format!("GET /v3/backups/{failed}"), &Value::Null);
    assert_eq!(shown["backup"]["fail_reason"], "the volume is encrypted, and the backup repository is not");
    cluster.ok(&["down"]);
    let config = cluster.path("api/config.toml");
    let others = std::fs::read_to_string(&config).expect("written by up");
    std::fs::write(config, format!("backup_allow_plain = true\n{others}")).expect("ours");
    cluster.up_again(&[]);
    let project = &Project::of(cluster);
    let backup = make(project, "backup", json!({"volume_id": plain}), "available");
    let restored = make(project, "volume", json!({"backup_id": backup}), "available");
    assert!(is_encrypted(&restored));
    with_disk(cluster, &restored, |disk| assert!(super::read(disk, 0, MIB) == secret(MIB)));
}
