//! The master key in a real Vault and a real KMIP server. `tests/kms/run` installs them.

#[path = "../../../lib/kms/tests/support/key_servers.rs"]
mod key_servers;

use crate::encryption::{PATIENCE, read, small_cluster, wait_for_key_problem, with_secrets};
use crate::migrations::{kill_and_start, while_written};
use crate::wipes::secret;
use ashlar_test_kit::{History, MIB};
use key_servers::{PyKmip, Vault};
use std::path::Path;

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[test]
fn a_sealed_vault_blocks_only_new_attachments() {
    let Some(vault) = Vault::start() else { return };
    let (cluster, store) = (small_cluster(), vault.store());
    with_secrets(&cluster, "idle");
    let server = ["--vault", &store.url, "--token-file", text(&store.token_file)];
    cluster.refuses(&[&["key", "rotate"], &server[..]].concat(), "certificate");
    let server = [&server[..], &["--ca-file", text(store.ca_file.as_ref().expect("it has TLS"))]].concat();
    assert_eq!(cluster.json(&[&["key", "rotate"], &server[..]].concat())["versions"][1]["store"], "vault");
    cluster.ok(&["key", "destroy", "1", "--without-backup"]);
    assert_eq!(cluster.json(&["key", "check"])["opened"], 1);
    cluster.ok(&["volume", "create", "disk", "--size", "8MiB", "--encrypt"]);
    let export = cluster.attach(&["disk"]);
    let mut history = History::default();

    vault.seal();
    assert_eq!(wait_for_key_problem(&cluster, Some("KEY_STORE_FAILING"))["severity"], "error");
    kill_and_start(&cluster, &["gateway"]);
    let mut nbd = export.connect();
    while_written(&mut history, &mut nbd, || {
        cluster.ok(&["volume", "rekey", "disk", "--no-wait"]);
        kill_and_start(&cluster, &["mds.1"]);
        cluster.refuses(&["volume", "attach", "idle"], "sealed");
        cluster.ok(&["snapshot", "create", "disk@s"]);
    });
    while_written(&mut history, &mut nbd, || {
        vault.unseal();
        cluster.wait_for("the job waits", PATIENCE, &["job", "list"], |jobs| jobs[0].is_null());
        cluster.ok(&["key", "rotate"]);
        cluster.ok(&["key", "destroy", "2", "--without-backup"]);
    });
    wait_for_key_problem(&cluster, None);
    let newest = cluster.json(&["key", "status"])["versions"][2]["name"].clone();
    assert_eq!(vault.keys(), [newest.as_str().expect("a name")]);

    let moved_token = cluster.path("token");
    std::fs::rename(&store.token_file, &moved_token).expect("ours");
    wait_for_key_problem(&cluster, Some("KEY_STORE_FAILING"));
    cluster.refuses(&[&["key", "relocate"], &server[..]].concat(), "no version of the master key is in Vault");
    cluster.ok(&[&["key", "relocate"], &server[..3], &[&moved_token], &server[4..]].concat());
    assert!(read(&mut cluster.open("idle"), 0, MIB) == secret(MIB));
}

#[test]
fn a_kmip_server_holds_the_master_key_and_its_loss_is_an_error() {
    let Some(kmip) = PyKmip::start() else { return };
    let (cluster, store) = (small_cluster(), kmip.store());
    let files = [
        ("--certificate-file", &store.certificate_file),
        ("--key-file", &store.key_file),
        ("--ca-file", &store.ca_file),
    ];
    let files = files.into_iter().flat_map(|(option, file)| [option, text(file)]);
    cluster.ok(&["key", "rotate", "--kmip", &store.address].into_iter().chain(files).collect::<Vec<_>>());
    with_secrets(&cluster, "v");
    cluster.ok(&["key", "rotate"]);
    cluster.ok(&["key", "destroy", "1", "--without-backup"]);
    kill_and_start(&cluster, &["mds.1"]);
    assert!(cluster.contents("v")[..MIB as usize] == secret(MIB));
    assert!(!cluster.dir().join("credentials/master-keys").exists());

    let [name] = &kmip.keys()[..] else { panic!("the old version is destroyed") };
    kmip.delete_key(name);
    kill_and_start(&cluster, &["mds.1"]);
    cluster.refuses(&["volume", "attach", "v"], "cannot use version 2 of the master key");
    wait_for_key_problem(&cluster, Some("KEY_STORE_FAILING"));
}
