//! Locked snapshots on the command line.

use ashlar_test_kit::{Cluster, wait_until};
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn a_lock_keeps_a_snapshot_and_its_volume_until_it_is_lifted_or_ends() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let (ok, json) = (|line: &str| cluster.ok_line(line), |line: &str| cluster.json_line(line));
    let refused = |line: &str, why: &str| cluster.refuses_line(line, why);
    for line in ["volume create v --size 8MiB", "snapshot create v@old", "snapshot create v@s"] {
        ok(line);
    }
    refused("snapshot lock v@s --for 0", "1 second to 3650 days");
    refused("snapshot lock v --for 1h", "name one of its snapshots");
    refused("snapshot lock v@s v@missing --for 1h", "does not exist");
    refused("snapshot lock v@s --for 1h --mode compliance", "--accept-irreversible");
    assert_eq!(json("snapshot show v@s")["lock"], Value::Null);

    let lock = json("snapshot lock v@s --for 1d")[0]["lock"].clone();
    assert_eq!(lock["mode"], "governance");
    ok("snapshot revert v@old");
    cluster.kill_everything();
    cluster.up_again(&[]);
    for line in [
        "snapshot delete v@s",
        "volume delete v --snapshots --now",
        "volume delete v --snapshots --defer 1s",
        "volume delete v --snapshots --secure",
        "snapshot lock v@s --for 1h",
    ] {
        refused(line, "snapshot v@s is locked in governance mode");
    }
    let listed = json("snapshot list");
    assert_eq!([&listed[0]["lock"], &listed[1]["lock"]["mode"]], [&Value::Null, &lock["mode"]]);
    // The end is estimated from two clocks in whole seconds, of which the wall clock is read once a second.
    let until = |lock: &Value| lock["until"].as_u64().expect("an end");
    assert!(until(&listed[1]["lock"]) + 2 >= until(&lock), "{lock} became {listed}");
    assert_eq!(json("volume show v")["snapshots"][1]["lock"]["mode"], "governance");
    assert_eq!(json("protection")["volumes"][0]["snapshot_lock"]["mode"], "governance");
    for line in ["snapshot list v", "snapshot show v@s", "volume show v", "protection"] {
        assert!(ok(line).contains("UTC (governance)"), "{line}: {}", ok(line));
    }
    ok("snapshot unlock v@s");
    ok("snapshot delete v@s");

    ok("volume create kept --size 8MiB");
    refused("schedule create s --volumes kept --every 1h --keep-last 1 --lock 30d", "500 snapshots");
    refused("schedule create s --volumes kept --every 1h --keep-last 1 --lock-mode governance", "--lock 7d");
    ok("schedule create s --volumes kept --cron @yearly --keep-last 1 --lock 1d");
    refused("schedule set s --lock-mode compliance", "--accept-irreversible");
    let changed = json("schedule set s --lock-mode compliance --accept-irreversible");
    assert_eq!(changed["keep"]["lock"], json!({"mode": "compliance", "seconds": 86_400}));
    refused("schedule set s --lock 2d", "--accept-irreversible");
    ok("schedule run s --wait");
    assert_eq!(json("schedule delete s --snapshots")["snapshots_kept"], 1);
    let name = json("snapshot list kept")[0]["name"].clone();
    cluster.refuses(&["snapshot", "unlock", "kept", name.as_str().unwrap()], "nobody can lift");

    ok("snapshot lock v@old --for 2s --mode compliance --accept-irreversible");
    wait_until("the lock ends", Duration::from_secs(60), || match &json("snapshot show v@old")["lock"] {
        Value::Null => Ok(()),
        lock => Err(lock.to_string()),
    });
    ok("volume delete v --snapshots --now");
}

#[test]
fn a_backup_schedule_extends_the_lock_of_an_unchanged_volume_and_keeps_locked_backups() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let json = |line: &str| cluster.json_line(line);
    let locked_until = || json("protection")["volumes"][0]["backup_lock"]["until"].as_u64().expect("a locked backup");
    json("volume create v --size 8MiB");
    json("schedule create s --backup --volumes v --cron @yearly --keep-last 1 --lock 1d");
    json("schedule run s --wait");
    let first = locked_until();
    json("schedule set s --lock 2d");
    assert_eq!(json("schedule run s --wait")["last_run"]["unchanged"], 1);
    assert!(locked_until() >= first + 86_400);

    json("volume extend v --size 16MiB");
    assert_eq!(json("schedule run s --wait")["last_run"]["expired"], 0);
    assert_eq!(json("backup list")["backups"].as_array().expect("a list").len(), 2);
    let snapshots = json("snapshot list v");
    assert_eq!((snapshots.as_array().expect("a list").len(), &snapshots[0]["lock"]), (1, &Value::Null));
}
