//! `ashlar doctor` names what is wrong with a host.

use ashlar_test_kit::{Cluster, free_address, run_ok};
use ashlar_trust::{Authority, Credentials, Key, LIFETIME_DEFAULT, unix_now};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

/// Returns a line `STATUS CHECK MESSAGE REMEDY` for each check.
fn diagnose(cluster: &Cluster) -> Vec<String> {
    let ran = cluster.run(&["doctor", "--json"]);
    let report: Value = serde_json::from_str(&ran.stdout).expect(&ran.stderr);
    assert_eq!(ran.ok, report["status"] != "error", "{report}");
    let line =
        |check: &Value| ["status", "check", "message", "remedy"].map(|key| check[key].as_str().unwrap_or("")).join(" ");
    report["checks"].as_array().expect("a list").iter().map(line).collect()
}

#[track_caller]
fn assert_found(lines: &[String], start: &str, text: &str) {
    assert!(lines.iter().any(|line| line.starts_with(start) && line.contains(text)), "{start}, {text}: {lines:#?}");
}

fn set_expiry(cluster: &Cluster, daemon: &str, expires_at: u64) {
    let config = fs::read_to_string(cluster.dir().join(daemon).join("config.toml")).expect("written by up");
    let path = PathBuf::from(config.parse::<toml::Table>().expect("TOML")["credentials"].as_str().expect("a path"));
    let authority = Authority::load(&Authority::path_beside(&path)).expect("the CA");
    let (identity, key) = (Credentials::load(&path).expect("valid").identity(), Key::generate().expect("a key"));
    let issued = authority.sign(&identity, key.public(), expires_at - LIFETIME_DEFAULT, LIFETIME_DEFAULT);
    Credentials::save(&path, &key, &issued.expect("signed")).expect("saved");
}

#[test]
fn a_sound_host_passes_and_every_fault_is_named() {
    let cluster = Cluster::up(&[]);
    let sound = diagnose(&cluster);
    for check in ["kernel", "io-uring", "config", "certificates", "secrets", "disks", "daemons", "metadata", "network"]
    {
        assert_found(&sound, &format!("ok {check}"), "");
    }

    cluster.ok(&["down"]);
    let path = |name: &str| cluster.dir().join(name);
    fs::rename(path("osd.1/disk"), path("osd.2/disk")).expect("ours");
    fs::write(path("osd.3/config.toml"), "dsik = 1").expect("ours");
    fs::set_permissions(path("openrc"), PermissionsExt::from_mode(0o644)).expect("ours");
    fs::remove_file(path("master-key")).expect("ours");
    set_expiry(&cluster, "osd.1", unix_now() - 3600);
    set_expiry(&cluster, "api", unix_now() + 3600);
    let broken = diagnose(&cluster);
    assert_found(&broken, "error disks", "of osd.1 cannot be opened");
    assert_found(&broken, "error disks", "of osd.2 holds osd.1");
    assert_found(&broken, "error config", "dsik");
    assert_found(&broken, "error secrets", "openrc is open to all users");
    assert_found(&broken, "error secrets", "master-key");
    assert_found(&broken, "error certificates", "expired");
    assert_found(&broken, "warning certificates", "credentials/api");
    assert_found(&broken, "error daemons", "gateway");
    assert_found(&broken, "error metadata", "ashlar up");
}

#[test]
fn a_host_is_checked_before_and_after_init() {
    let host = Cluster::nothing();
    let default = host.dir().join(".ashlar");
    let text = run_ok(host.command(&["doctor"]).env("ASHLAR_CLUSTER", default).env("HOME", host.dir()));
    assert!(text.contains("io_uring is available") && text.contains("no cluster"), "{text}");

    let address = free_address();
    host.ok(&["init", "--address", &address, "--name", "h1", "--dir", host.dir().to_str().expect("UTF-8")]);
    // The gateway's default port may belong to another cluster.
    fs::remove_file(host.dir().join("gateway.toml")).expect("written by init");
    let lines = diagnose(&host);
    assert_found(&lines, "ok certificates", "");
    assert_found(&lines, "ok secrets", "");
    assert!(!lines.iter().any(|line| line.contains("ashlar api")), "the API is optional: {lines:#?}");
    assert_found(&lines, "error daemons", "ashlar mds --config");
    assert_found(&lines, "error network", &address);
}
