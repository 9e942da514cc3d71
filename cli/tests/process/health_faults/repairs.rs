//! Cheap faults, several to a cluster, that are repaired only as `ashlar health` advises.

use super::{healthy, pid, with_clock};
use crate::disks::Loop;
use crate::health::TIMEOUT;
use crate::placement::of_hosts;
use crate::schedules::{next_run, read, write};
use crate::setup::Host;
use crate::support::advice::{Canary, follow, printed, problem, wait_until_gone};
use crate::support::sites::Sites;
use ashlar_test_kit::{Cluster, MIB, missing, pool_code, signal, skipped, wait_until};
use rustix::process::Signal;
use serde_json::json;
use std::fs;

/// Kills an OSD, and waits until all PGs are in this state of `ashlar status`.
fn kill_osd(cluster: &Cluster, osd: &str, state: &str) {
    cluster.ok(&["osd", "kill", osd]);
    wait_until(state, TIMEOUT, || {
        let pgs = &cluster.status()["pgs"];
        (pgs[state] == pgs["total"]).then_some(()).ok_or_else(|| pgs.to_string())
    });
}

fn start_osd(cluster: &Cluster, osd: &str) {
    follow(cluster, &problem(cluster, "OSD_DOWN", &format!("osd.{osd}")), "osd start");
}

fn is_coded(test: &str) -> bool {
    pool_code().inspect(|_| skipped(test, "it needs three replicas")).is_some()
}

/// R26
#[test]
fn the_osd_with_all_writes_is_named_and_serves_when_the_last_one_is_lost() {
    if is_coded("the_osd_with_all_writes_is_named") {
        return;
    }
    let cluster = &healthy(&["--osd-size", "256MiB"]);
    kill_osd(cluster, "1", "degraded");
    let canary = Canary::create(cluster);
    // A member that misses a barrier may not be elected.
    wait_until("a barrier of the import is pending", TIMEOUT, || {
        let report = cluster.run(&["health", "--json"]).stdout;
        (!report.contains("BARRIER_PENDING")).then_some(()).ok_or(report)
    });
    kill_osd(cluster, "2", "below_min_size");
    kill_osd(cluster, "3", "without_primary");
    let unavailable = problem(cluster, "PG_UNAVAILABLE", "");
    let refusal = cluster.fails(&printed(&unavailable, "osd remove 3"));
    assert!(refusal.contains("start osd.2") && !refusal.contains("--accept-data-loss"), "{refusal}");
    start_osd(cluster, "1");
    start_osd(cluster, "2");
    canary.assert_repaired(&unavailable);
    cluster.ok(&["volume", "create", "new", "--size", "8MiB"]);
    write(cluster, "new", 7);
}

#[test]
fn a_lower_min_size_brings_the_writes_back() {
    if is_coded("a_lower_min_size") {
        return;
    }
    let cluster = &healthy(&["--osd-size", "256MiB"]);
    let canary = Canary::create(cluster);
    cluster.ok(&["volume", "create", "db", "--size", "8MiB"]);
    kill_osd(cluster, "1", "degraded");
    kill_osd(cluster, "2", "below_min_size");
    canary.repair(&problem(cluster, "PG_READ_ONLY", ""), "--min-size");
    write(cluster, "db", 7);
    start_osd(cluster, "1");
    start_osd(cluster, "2");
    cluster.wait_in_sync(TIMEOUT);
    kill_osd(cluster, "3", "degraded");
    assert_eq!(read(cluster, "db"), 7);
}

#[test]
fn a_maintenance_ends_and_a_lost_osd_is_rebuilt_and_removed() {
    let cluster = &of_hosts(4, "600");
    let canary = Canary::create(cluster);
    cluster.ok(&["host", "maintenance", "enter", "h2", "--force"]);
    cluster.ok(&["osd", "kill", "2"]);
    let maintenance = problem(cluster, "HOST_MAINTENANCE", "h2");
    cluster.ok(&["osd", "start", "2"]);
    canary.repair(&maintenance, "maintenance exit");
    cluster.wait_in_sync(TIMEOUT);

    cluster.ok(&["osd", "kill", "3"]);
    let degraded = problem(cluster, "PG_DEGRADED", "");
    cluster.ok(&printed(&problem(cluster, "OSD_DOWN", "osd.3"), "osd out"));
    canary.assert_repaired(&degraded);
    wait_until("the OSD is not empty", TIMEOUT, || {
        let down = problem(cluster, "OSD_DOWN", "osd.3");
        (down["command"] == "ashlar osd remove 3").then_some(()).ok_or_else(|| down.to_string())
    });
    canary.repair(&problem(cluster, "OSD_DOWN", "osd.3"), "osd remove");
}

#[test]
fn another_osd_makes_room_in_a_pool_that_is_nearly_full_and_then_full() {
    let cluster = &healthy(&["--osd-size", "128MiB"]);
    // An OSD of this size is nearly full with less than 16 MiB free, and full with less than 8.
    let nearly_full = 128 - cluster.used_bytes() / 3 / MIB - 13;
    let canary = Canary::create(cluster);
    let mut nbd = cluster.volume("db", "1GiB").connect();
    let mut mibs: u64 = 0;
    // Idle PGs hold credit for a moment, so a write can fail early.
    let mut append = || {
        mibs += u64::from(nbd.write(mibs * MIB, &vec![1; MIB as usize]).expect("connected").is_ok());
        mibs
    };
    wait_until("too little fits", TIMEOUT, || (append() == nearly_full).then_some(()).ok_or_else(String::new));
    problem(cluster, "OSD_NEARLY_FULL", "");
    problem(cluster, "POOL_NEARLY_FULL", "default");
    wait_until("the pool does not fill", TIMEOUT, || {
        let before = append();
        (append() == before).then_some(()).ok_or_else(String::new)
    });
    problem(cluster, "OSD_FULL", "");
    canary.repair(&problem(cluster, "POOL_FULL", "default"), "--osds");
    cluster.wait_healthy();
    assert_eq!(nbd.write(mibs * MIB, &vec![1; MIB as usize]).expect("connected"), Ok(()));
    for mib in 0..=mibs {
        assert!(nbd.read(mib * MIB, MIB as u32).expect("connected") == Ok(vec![1; MIB as usize]), "MiB {mib}");
    }
}

#[test]
fn a_new_cluster_is_completed_and_its_mistakes_are_undone() {
    let host = Host::installed();
    let cluster = &host.cli;
    let empty = problem(cluster, "NO_OSDS", "");
    host.ok("osd create --disk a --disk b --size 256MiB --cache ssd --cache-size 32MiB --start");
    host.ok("osd create --disk c --size 256MiB --start");
    wait_until_gone(cluster, &empty);
    follow(cluster, &problem(cluster, "NO_POOL", ""), "pool create");
    let canary = Canary::create(cluster);

    let shared = problem(cluster, "DRIVE_SHARED", "osd.1,osd.2");
    cluster.wait_in_sync(TIMEOUT);
    host.ok("osd cache replace 2 --cache other --cache-size 32MiB");
    canary.assert_repaired(&shared);

    host.ok("osd create --disk d --size 256MiB");
    canary.repair(&problem(cluster, "OSD_NEVER_STARTED", "osd.4"), "osd remove");
}

#[test]
fn drives_that_predict_their_failure_are_drained() {
    const TEST: &str = "drives_that_predict_their_failure";
    let folder = tempfile::tempdir().expect("a temporary directory");
    let device = |name: &str| {
        let file = folder.path().join(name);
        fs::File::create(&file).and_then(|file| file.set_len(256 * MIB)).expect("a sparse file");
        Loop::over(TEST, &file)
    };
    // Files have no SMART data.
    let Some(disk) = device("disk") else { return };
    let Some(ssd) = device("ssd") else { return };
    let host = Host::installed();
    let cluster = &host.cli;
    let set_smart = |passed: bool, wear: u8| {
        let report =
            json!({"smart_status": {"passed": passed}, "nvme_smart_health_information_log": {"percentage_used": wear}});
        fs::write(host.path("smart.json"), report.to_string()).expect("ours");
    };
    set_smart(false, 0);
    host.ok("osd create --disk a --disk b --disk c --size 256MiB --start");
    host.ok(&format!("osd create --disk {} --start", disk.0));
    host.ok("pool create default --replicas 3");
    let canary = Canary::create(cluster);

    cluster.wait_in_sync(TIMEOUT);
    let failed = problem(cluster, "DISK_SMART_FAILED", "osd.4");
    cluster.ok(&printed(&failed, "osd drain"));
    cluster.ok(&["osd", "drain", "4", "--wait"]);
    signal(pid(cluster, "osd-4"), Signal::TERM);
    follow(cluster, &problem(cluster, "OSD_STOPPED", "osd.4"), "osd remove");
    canary.assert_repaired(&failed);

    for (code, passed, wear) in [("CACHE_WORN", true, 95), ("CACHE_FAILING", false, 0)] {
        set_smart(passed, wear);
        cluster.wait_in_sync(TIMEOUT);
        host.ok(&format!("osd cache add 1 --cache {} --cache-size 32MiB", ssd.0));
        let failing = problem(cluster, code, "osd.1");
        cluster.wait_in_sync(TIMEOUT);
        host.ok(&printed(&failing, "cache drain").join(" "));
        canary.assert_repaired(&failing);
    }
}

#[test]
fn a_key_is_backed_up_and_a_schedule_resumes_after_the_clock_was_ahead() {
    if missing("a_key_is_backed_up_and_a_schedule_resumes", &["faketime"]) {
        return;
    }
    let cluster = &healthy(&["--osds", "1"]);
    cluster.ok(&["pool", "set", "default", "--encrypt", "on"]);
    let canary = Canary::create(cluster);
    cluster.ok(&["down"]);
    with_clock(cluster, "+2h", &["up"]);
    let unsaved = problem(cluster, "KEY_NOT_BACKED_UP", "");
    fs::copy(cluster.dir().join("credentials/master-keys"), cluster.dir().join("COPY")).expect("ours");
    canary.repair(&unsaved, "key check");

    cluster.json_line("schedule create often --volumes canary --every 1s --keep-last 1");
    next_run(cluster, "often");
    cluster.ok(&["down"]);
    cluster.up_again(&[]);
    canary.repair(&problem(cluster, "SCHEDULE_OVERDUE", "often"), "schedule resume");
}

#[test]
fn a_mirror_gets_a_primary_ends_a_split_brain_and_outlives_its_source() {
    let Sites { east, west } = &Sites::up();
    Canary::create(east);
    east.ok(&["mirror", "enable", "canary", "--peer", "west", "--rpo", "1h", "--wait"]);
    let replica = Canary(west);
    east.ok(&["mirror", "demote", "canary"]);
    replica.repair(&problem(west, "MIRROR_NO_PRIMARY", "east"), "mirror failover");

    east.ok(&["mirror", "failover", "canary", "--force"]);
    write(west, "canary", 99);
    let split = problem(west, "MIRROR_SPLIT_BRAIN", "east");
    west.ok(&printed(&split, "mirror demote"));
    replica.repair(&split, "mirror resync");
    let status = west.json_line("mirror status canary");
    assert_eq!(read(west, &format!("canary@{}", status["kept_snapshots"][0].as_str().expect("a name"))), 99);

    east.ok(&["mirror", "disable", "canary"]);
    replica.repair(&problem(west, "MIRROR_ORPHANED", "east"), "mirror disable");
}
