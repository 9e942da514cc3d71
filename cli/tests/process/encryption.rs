//! Encrypted volumes on a real cluster. `master_key` has the commands of `ashlar key`.

mod master_key;
mod moves;
mod services;
mod traffic;

use crate::migrations::{kill_and_start, while_written};
use crate::wipes::{secret, secrets_on_disks};
use ashlar_kms::{KeyFile, KeyStores};
use ashlar_mds::backup::ClusterState;
use ashlar_test_kit::{Cluster, History, MIB, Nbd, missing, run, run_ok, says, skipped, wait_until};
use ashlar_types::encryption::wrapping_context;
use data_encoding::HEXLOWER;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub const PATIENCE: Duration = Duration::from_secs(120);

/// With small disks, because wipes and searches read all of them.
pub fn small_cluster() -> Cluster {
    Cluster::up(&["--osd-size", "256MiB"])
}

pub fn read(nbd: &mut Nbd, offset: u64, len: u64) -> Vec<u8> {
    nbd.must_read(offset, len as u32)
}

/// A detached encrypted volume that begins with a MiB of the marker.
pub fn with_secrets(cluster: &Cluster, name: &str) {
    cluster.ok(&["volume", "create", name, "--size", "8MiB", "--encrypt"]);
    cluster.open(name).must_write(0, &secret(MIB));
    cluster.ok(&["volume", "detach", name]);
}

/// Waits until health has the problem, or with `None` no problem of keys, and returns it.
pub fn wait_for_key_problem(cluster: &Cluster, code: Option<&str>) -> Value {
    let mut found = Value::Null;
    wait_until("health says something else", PATIENCE, || {
        let health: Value = serde_json::from_str(&cluster.run(&["health", "--json"]).stdout).unwrap_or_default();
        let mut problems = health["problems"].as_array().ok_or("no report")?.iter();
        found = problems
            .find(|it| it["code"].as_str().is_some_and(|it| it.starts_with("KEY_")))
            .cloned()
            .unwrap_or_default();
        if found["code"].as_str() == code { Ok(()) } else { Err(health.to_string()) }
    });
    found
}

fn metadata(cluster: &Cluster) -> ClusterState {
    cluster.ok(&["mds", "backup", &cluster.path("metadata.bak")]);
    let bytes = std::fs::read(cluster.path("metadata.bak")).expect("written");
    ashlar_mds::backup_file::decode(&bytes, None).expect("a backup")
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).expect("ours").flatten().map(|entry| entry.path());
    entries
        .flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] })
        .filter(|it| it.is_file())
        .collect()
}

/// Matches the marker, the master key and the keys of all encrypted volumes, whose number is `volumes`.
fn marker_or_keys(cluster: &Cluster, volumes: usize) -> regex::bytes::Regex {
    let state = metadata(cluster);
    let file = KeyFile::at(cluster.dir().join("credentials/master-keys"));
    let (stores, master) = (KeyStores::new(file.clone()), state.master_keys().next().expect("created"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let mut keys = vec![file.read().expect("readable")[&master.name].0.to_vec()];
    for (volume, _, wrapped) in state.keys_of_version(1) {
        let context = wrapping_context(state.cluster(), volume);
        let key = runtime.block_on(stores.unwrap(&master.store, &master.name, &context, &wrapped.bytes));
        keys.extend(key.expect("opens").0.map(|half| half.0.to_vec()));
    }
    assert_eq!(
        keys.iter().collect::<std::collections::BTreeSet<_>>().len(),
        1 + 2 * volumes,
        "each volume has its own key"
    );
    let forms =
        keys.iter().flat_map(|key| [key.clone(), HEXLOWER.encode(key).into(), ashlar_types::tagged::encode(key)]);
    // One pattern for each form, in a syntax in which any byte can be written.
    let pattern = |form: Vec<u8>| form[3..].iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>();
    let patterns: Vec<String> = forms.chain([secret(19)]).map(pattern).collect();
    regex::bytes::Regex::new(&format!("(?-u){}", patterns.join("|"))).expect("valid")
}

#[test]
fn snapshots_clones_and_unaligned_writes_work_and_neither_data_nor_keys_are_found_anywhere() {
    let cluster = small_cluster();
    let created = cluster.run(&["volume", "create", "v", "--size", "8MiB", "--encrypt"]);
    says(&created.stderr, "credentials/master-keys");
    let (mut nbd, mut expected) = (cluster.open("v"), vec![0; 8 * MIB as usize]);
    let mut put = |nbd: &mut Nbd, offset: usize, len: usize| {
        nbd.must_write(offset as u64, &secret(len as u64));
        expected[offset..offset + len].copy_from_slice(&secret(len as u64));
        expected.clone()
    };
    put(&mut nbd, 0, 1 << 20);
    put(&mut nbd, (2 << 20) + 512, 512);
    let at_snapshot = put(&mut nbd, (4 << 20) - 5001, 12_345);
    cluster.ok(&["snapshot", "create", "v@s"]);
    nbd.must_write(0, &[7; 8192]);
    assert_eq!(cluster.json(&["volume", "clone", "v@s", "c"])["encrypted"], true);
    let in_clone = put(&mut cluster.open("c"), 4099, 700);
    cluster.ok(&["volume", "flatten", "c"]);
    cluster.ok(&["volume", "detach", "c"]);
    assert!(cluster.contents("v@s") == at_snapshot && cluster.contents("c") == in_clone);

    let found = marker_or_keys(&cluster, 2);
    cluster.ok(&["support-bundle", &cluster.path("bundle.tar.gz")]);
    run_ok(Command::new("tar").args(["-xzf", "bundle.tar.gz"]).current_dir(cluster.dir()));
    let key_file = cluster.dir().join("credentials/master-keys");
    for path in files_below(cluster.dir()).iter().filter(|path| **path != key_file) {
        assert!(!found.is_match(&std::fs::read(path).unwrap_or_default()), "{}", path.display());
    }
}

#[test]
fn a_second_implementation_decrypts_a_raw_block_by_the_documented_format() {
    const TEST: &str = "a_second_implementation_decrypts_a_raw_block";
    let has_library = |python: &&str| run(Command::new(python).args(["-c", "import Cryptodome"])).ok;
    if missing(TEST, &["python3", "b3sum"]) {
        return;
    }
    let Some(python) = ["python3", "/usr/bin/python3"].into_iter().find(has_library) else {
        return skipped(TEST, "no python3 here has PyCryptodome");
    };
    let cluster = small_cluster();
    cluster.ok(&["volume", "create", "v", "--size", "64MiB", "--encrypt"]);
    // The rest of the block is stored as plain zeroes.
    cluster.open("v").must_write(4321 * 4096, &secret(2048));
    let state = metadata(&cluster);
    let (volume, _, wrapped) = state.keys_of_version(1).next().expect("a key");
    let block = run_ok(Command::new(python).args(["-c", include_str!("encryption/decrypt.py")]).args([
        cluster.path("credentials/master-keys"),
        state.cluster().to_string(),
        volume.0.to_string(),
        HEXLOWER.encode(&wrapped.bytes),
        cluster.path("osd.1/disk"),
        "4321".to_owned(),
        "a secret".to_owned(),
    ]));
    assert!(block.as_bytes() == [secret(2048), vec![0; 2048]].concat());
}

#[test]
fn a_volume_in_use_is_encrypted_and_rekeyed_with_its_snapshots_while_daemons_are_killed() {
    let cluster = small_cluster();
    let export = cluster.volume("disk", "16MiB");
    let (mut nbd, mut history) = (export.connect(), History::default());
    (4..8).for_each(|mib| nbd.must_write(mib * MIB, &secret(MIB)));
    cluster.ok(&["snapshot", "create", "disk@s"]);
    nbd.must_write(8 * MIB, &secret(MIB));
    let snapshot = cluster.contents("disk@s");
    assert!(secrets_on_disks(&cluster) > 0);
    cluster.refuses(&["volume", "rekey", "disk"], "ashlar volume encrypt disk");

    while_written(&mut history, &mut nbd, || {
        cluster.ok(&["volume", "encrypt", "disk", "--rate", "1MiB", "--no-wait"]);
        cluster.ok(&["job", "pause", "job.1"]);
        kill_and_start(&cluster, &["osd.2", "mds.1"]);
        cluster.wait_in_sync(PATIENCE);
        cluster.ok(&["job", "rate", "job.1", "none"]);
        cluster.ok(&["job", "resume", "job.1"]);
        cluster
            .wait_for("the plaintext is not wiped", PATIENCE, &["wipe", "list"], |wipes| wipes[0]["state"] == "done");
    });
    assert_eq!(
        (secrets_on_disks(&cluster), &cluster.json(&["volume", "show", "disk"])["encrypted"]),
        (0, &true.into())
    );
    says(&cluster.ok(&["volume", "encrypt", "disk"]), "already encrypted");

    kill_and_start(&cluster, &["gateway"]);
    let mut nbd = export.connect();
    while_written(&mut history, &mut nbd, || {
        says(&cluster.ok(&["volume", "rekey", "disk"]), "has a new key; its old data is wiped");
    });
    assert!(cluster.contents("disk@s") == snapshot && read(&mut nbd, 8 * MIB, MIB) == secret(MIB));
    let erasure = &cluster.json(&["key", "erasures"])[0];
    assert_eq!((&erasure["deleted"], &erasure["state"]), (&false.into(), &"pending".into()));
}

#[test]
fn a_pool_encrypts_whatever_is_created_cloned_imported_or_moved_there() {
    let cluster = small_cluster();
    says(&cluster.run(&["pool", "create", "safe", "--ec", "2+1", "--encrypt"]).stderr, "ashlar key check");
    let image = [secret(MIB), vec![0; MIB as usize]].concat();
    std::fs::write(cluster.path("image"), &image).expect("ours");
    cluster.ok(&["volume", "import", &cluster.path("image"), "imported", "--pool", "safe"]);
    cluster.ok(&["volume", "create", "eager", "--size", "2MiB", "--pool", "safe", "--provision", "eager"]);
    assert_eq!(secrets_on_disks(&cluster), 0);
    cluster.ok(&["volume", "import", &cluster.path("image"), "plain"]);
    cluster.ok(&["snapshot", "create", "plain@s"]);
    cluster.ok(&["volume", "clone", "plain@s", "clone", "--pool", "safe"]);
    says(&cluster.run(&["volume", "encrypt", "clone"]).stderr, "ashlar volume flatten clone");
    assert_eq!(cluster.json(&["volume", "show", "plain"])["encrypted"], Value::Null);
    cluster.ok(&["volume", "migrate", "plain", "--pool", "safe"]);
    cluster.ok(&["volume", "migrate", "imported", "--pool", "default"]);
    for name in ["imported", "eager", "clone", "plain"] {
        assert_eq!(cluster.json(&["volume", "show", name])["encrypted"], true, "{name}");
        assert!(cluster.contents(name) == if name == "eager" { vec![0; image.len()] } else { image.clone() }, "{name}");
    }
    cluster.ok(&["pool", "set", "safe", "--encrypt", "off"]);
    assert_eq!(
        cluster.json(&["volume", "create", "later", "--size", "1MiB", "--pool", "safe"])["encrypted"],
        Value::Null
    );
}
