//! Re-keying that meets a full pool or another migration.

use super::*;
use ashlar_test_kit::pool_code;

/// A detached encrypted volume that is full of the marker.
fn create_full(cluster: &Cluster, name: &str, mib: u64, provision: &str) {
    cluster.ok(&["volume", "create", name, "--size", &format!("{mib}MiB"), "--provision", provision, "--encrypt"]);
    let (mut nbd, data) = (cluster.open(name), secret(MIB));
    (0..mib).for_each(|at| nbd.must_write(at * MIB, &data));
    nbd.disconnect();
    cluster.ok(&["volume", "detach", name]);
}

#[test]
fn a_full_pool_stalls_a_rekey_with_its_reason_and_loses_nothing() {
    let cluster = small_cluster();
    let [mib, filler_mib] = [96, 64].map(|mib| mib * pool_code().map_or(1, |code| u64::from(code.data())));
    create_full(&cluster, "v", mib, "thin");
    cluster.ok(&["snapshot", "create", "v@s"]);
    let (expected, id) = (secret(MIB).repeat(mib as usize), cluster.json(&["volume", "show", "v"])["id"].clone());
    cluster.ok(&["volume", "rekey", "v", "--rate", "1MiB", "--no-wait"]);
    create_full(&cluster, "filler", filler_mib, "thin");
    cluster.ok(&["job", "rate", "job.1", "1GiB"]);
    wait_until("the job reports no full pool", PATIENCE, || match cluster.ok(&["job", "list"]) {
        text if text.contains("the pool is full") => Ok(()),
        text => Err(text),
    });
    assert!(cluster.contents("v@s") == expected);

    cluster.ok(&["volume", "delete", "filler", "--now"]);
    cluster.wait_for("the job does not end", PATIENCE, &["job", "list"], |jobs| jobs[0].is_null());
    assert_ne!(cluster.json(&["volume", "show", "v"])["id"], id);
    assert!(cluster.contents("v@s") == expected && cluster.contents("v") == expected);
}

#[test]
fn a_rekey_that_finds_a_migration_does_not_claim_a_wipe() {
    let cluster = small_cluster();
    cluster.ok(&["pool", "create", "other", "--replicas", "3"]);
    // A thick volume is copied after its cutover.
    create_full(&cluster, "v", 32, "lazy");
    cluster.ok(&["volume", "migrate", "v", "--pool", "other", "--rate", "1MiB", "--no-wait"]);
    cluster.wait_for("no cutover", PATIENCE, &["volume", "show", "v"], |volume| volume["pool"] == "other");
    let joined = cluster.run(&["volume", "rekey", "v", "--rate", "1GiB"]);
    // On a slow machine the migration may have ended first.
    if !joined.ok {
        says(&joined.stderr, "has not wiped its old data");
        says(&cluster.ok(&["volume", "rekey", "v"]), "its old data is wiped");
    }
    assert_eq!(cluster.json(&["wipe", "list"]).as_array().expect("a list").len(), 2, "one for each pool");
}
