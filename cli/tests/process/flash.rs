//! OSDs with a flash cache, and drives that several OSDs share.

mod figures;

use crate::placement::of_hosts;
use crate::setup::Host;
use crate::support::advice;
use crate::wipes::{secret, secrets_in};
use ashlar_test_kit::{Cluster, History, MIB, kill, wait_until};
use ashlar_types::Crc;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The empty directory of a cluster of `up`, in which commands take relative paths.
fn local() -> Host {
    let host = Host::new();
    host.cli.keep_ports();
    host
}

fn blank(host: &Host, name: &str, mib: u64) -> File {
    let file = File::create(host.path(name)).expect("created");
    file.set_len(mib * MIB).expect("sparse");
    file
}

fn wait_for(host: &Host, field: &str, expected: Value) {
    host.cli.wait_for(field, TIMEOUT, &["osd", "list"], |osds| {
        let each = osds.as_array().expect("a list").iter();
        let found: Value = each.map(|osd| osd.pointer(field).cloned().unwrap_or_default()).collect();
        found == expected
    });
}

/// Runs each step while a writer is busy with the new volume `v`. Returns a check of all that it wrote.
fn under_load(cluster: &Cluster, steps: &[&dyn Fn()]) -> impl FnMut() + use<> {
    let (volume, mut history) = (cluster.volume("v", "16MiB"), History::default());
    history.write_during(&mut volume.connect(), 4096, TIMEOUT, |more| {
        more("no writes before the first step", 300);
        for step in steps {
            step();
            more("no writes after a step", 300);
        }
    });
    move || history.check(&mut volume.connect()).expect("nothing is lost")
}

#[test]
fn the_osds_of_a_lost_ssd_are_rebuilt_under_a_writer() {
    let host = Host::installed();
    let create = "osd create --disk a --disk b --size 256MiB --cache ssd --cache-size 32MiB --start";
    host.ok(create);
    host.ok("osd create --disk c --disk d --size 256MiB --start");
    host.ok("pool create default --replicas 3");
    wait_for(&host, "/cache/size_bytes", json!([32 * MIB, 32 * MIB, null, null]));
    let lose = || {
        ["osd-1", "osd-2"].into_iter().for_each(|osd| kill(host.cli.pid(osd).expect(osd)));
        fs::remove_file(host.path("ssd")).expect("removed");
        wait_for(&host, "/up", json!([false, false, true, true]));
        advice::problem(&host.cli, "DRIVE_DOWN", "osd.1,osd.2");
    };
    let rebuild = || {
        host.refuses("osd cache replace 1 --cache new --cache-size 32MiB", "ashlar osd remove 1 --force");
        host.refuses(&format!("{create} --wipe"), "still has replicas");
        host.ok("osd remove 1 --force");
        host.ok("osd remove 2 --force");
        assert_eq!(host.column(&format!("{create} --wipe"), "osd"), json!([5, 6]));
    };
    let mut verify = under_load(&host.cli, &[&lose, &rebuild]);
    wait_until("a third replica is missing", TIMEOUT, || {
        let pgs = host.column("osd list", "pgs");
        let [all, _, a, b] = [0, 1, 2, 3].map(|at| pgs[at].as_u64().expect("a number"));
        (a + b == all).then_some(()).ok_or(pgs.to_string())
    });
    host.cli.wait_in_sync(TIMEOUT);
    host.ok("scrub --deep --wait");
    verify();
}

#[test]
fn a_cache_is_added_replaced_and_drained_without_a_peer_to_rebuild_from() {
    let host = local();
    host.ok("up --osds 1 --osd-size 256MiB");
    host.refuses("osd cache add 1 --cache one --cache-size 32MiB", "--force");
    assert!(!host.path("one").exists());
    let change = |line: &str, size: Option<u64>| {
        let changed = [(); 2].map(|()| host.json(&format!("osd cache {line} --force"))["changed"].clone());
        assert_eq!(changed, [true, false], "{line}");
        wait_for(&host, "/cache/size_bytes", json!([size.map(|mib| mib * MIB)]));
    };
    let add = || {
        change("add 1 --cache one --cache-size 32MiB", Some(32));
        host.refuses("osd cache add 1 --cache two --cache-size 40MiB", "osd cache replace");
    };
    let replace = || change("replace 1 --cache two --cache-size 40MiB", Some(40));
    let resize = || change("replace 1 --cache two --cache-size 24MiB", Some(24));
    under_load(&host.cli, &[&add, &replace, &resize, &|| change("drain 1", None)])();
    host.ok("down");
    host.cli.fsck_all();
}

#[test]
fn the_host_is_in_maintenance_while_a_cache_is_drained() {
    let cluster = of_hosts(3, "600");
    let json = |line: &str| cluster.json_line(line);
    let add_and_drain = || {
        json(&format!("osd cache add 2 --cache {}/ssd --cache-size 256MiB", cluster.dir().display()));
        cluster.wait_in_sync(TIMEOUT);
        json("osd cache drain 2");
        cluster.wait_in_sync(TIMEOUT);
    };
    add_and_drain();
    let audit = json("audit list --match Maintenance");
    let done = audit.as_array().expect("a list").iter().filter(|entry| entry["refused"] == false);
    let actions: Value = done.map(|entry| entry["change"]["action"].clone()).collect();
    assert_eq!(actions, json!(["MaintenanceEnter", "MaintenanceExit"]), "{audit}");
    assert_eq!(json("host maintenance list"), json!([]));

    let entered = json("host maintenance enter h2 --force");
    add_and_drain();
    assert_eq!(
        json("host maintenance list")[0]["expires_at"],
        entered["expires_at"],
        "the operator's maintenance stays"
    );
}

#[test]
fn an_osd_still_starts_after_a_cache_could_not_be_added() {
    let host = local();
    host.ok("up --osds 1 --osd-size 128MiB");
    host.ok("osd kill 1");
    fs::copy(host.path("osd.1/disk"), host.path("whole")).expect("copied");
    // The superblocks stay readable, and the end of the log does not.
    File::options().write(true).open(host.path("osd.1/disk")).and_then(|disk| disk.set_len(8 * MIB)).expect("cut");
    host.refuses("osd cache add 1 --cache one --cache-size 32MiB", "read");
    fs::rename(host.path("whole"), host.path("osd.1/disk")).expect("restored");
    host.ok("osd start 1");
    wait_for(&host, "/up", json!([true]));
}

#[test]
fn a_wrong_device_of_a_pair_is_refused_and_nothing_changes() {
    let host = local();
    host.ok("up --osds 2 --osd-size 128MiB --cache-size 24MiB");
    let [disk, cache] = ["osd.1/disk", "osd.1/cache"];
    let rename = |from: &str, to: &str| fs::rename(host.path(from), host.path(to)).expect(from);
    let exchange = |a: &str, b: &str| [(a, "aside"), (b, a), ("aside", b)].into_iter().for_each(|(a, b)| rename(a, b));
    host.ok("down");
    for (from, to) in [(disk, "old-disk"), (cache, "old-cache"), ("osd.2/cache", "foreign")] {
        fs::copy(host.path(from), host.path(to)).expect("copied");
    }
    host.ok("up");
    let mut verify = under_load(&host.cli, &[]);
    host.ok("down");
    host.ok("up");
    host.ok("osd kill 1");
    blank(&host, "blank", 128);
    let refused = |cause: &str| {
        let checksums = || [disk, cache].map(|name| fs::read(host.path(name)).ok().map(|bytes| Crc::of(&bytes)));
        let (before, error) = (checksums(), host.cli.fails(&["osd", "start", "1"]));
        assert!([cause, cache, "osd remove 1 --force"].iter().all(|part| error.contains(part)), "{cause}: {error}");
        assert_eq!(checksums(), before, "{cause}");
    };
    for (right, wrong, cause) in [
        (cache, "blank", "is blank"),
        (disk, "blank", "the disk is blank"),
        (cache, "foreign", "the cache of osd.2"),
        (cache, "old-cache", "older"),
        (disk, "old-disk", "older"),
        (cache, disk, "swapped"),
    ] {
        exchange(right, wrong);
        refused(cause);
        exchange(right, wrong);
    }
    rename(cache, "elsewhere");
    refused("is missing");
    host.refuses("osd fsck osd.1/disk", "--cache");
    host.ok("osd fsck osd.1/disk --cache elsewhere");
    rename("elsewhere", cache);
    host.ok("osd survey osd.1/disk survey");
    host.ok("osd start 1");
    verify();
}

#[test]
fn secure_deletion_covers_the_cache() {
    let host = local();
    host.ok("up --osds 1 --osd-size 256MiB --cache ssd --cache-size 32MiB");
    assert!(host.path("ssd").metadata().expect("created").blocks() * 512 >= 32 * MIB, "it is preallocated");
    let mut nbd = host.cli.volume("v", "16MiB").connect();
    let offsets = || (0..100).map(|block| block * 65536);
    offsets().for_each(|at| nbd.must_write(at, &secret(4096)));
    wait_for(&host, "/cache/dirty_bytes", json!([0]));
    for at in (0..3).flat_map(|_| offsets()) {
        assert_eq!(nbd.read(at, 4096).expect("connected"), Ok(secret(4096)));
    }
    nbd.disconnect();
    host.ok("volume detach v");
    assert!(secrets_in(host.path("ssd")) >= 100);
    host.ok("volume delete v --secure");
    assert_eq!(["ssd", "osd.1/disk"].map(|name| secrets_in(host.path(name))), [0, 0]);
}

#[test]
fn two_replicas_never_share_a_split_drive() {
    let host = local();
    ["a", "b", "c"].into_iter().for_each(|name| drop(blank(&host, name, 513)));
    let up = "up --disk a --disk b --disk c --osds-per-disk";
    blank(&host, "small", 33);
    host.refuses("up --disk small --osds-per-disk 2", "too small");
    host.ok(&format!("{up} 2"));
    assert_eq!(host.json(&format!("{up} 2"))["started"], json!([]));
    host.refuses(&format!("{up} 3"), "divided differently");
    for index in 0..host.cli.status()["pgs"]["total"].as_u64().filter(|pgs| *pgs > 0).expect("PGs") {
        let pg = host.json(&format!("explain pg pg.1.{index}"));
        let osds = pg["members"].as_array().expect("a list").iter().filter_map(|member| member["osd"].as_u64());
        assert_eq!(osds.map(|osd| osd.div_ceil(2)).collect::<BTreeSet<_>>().len(), 3, "{pg}");
    }
    host.refuses("osd fsck a --osd 1", "stop the OSD first");
    under_load(&host.cli, &[&|| drop(host.ok("osd kill 1")), &|| drop(host.ok("osd kill 2"))])();
    host.refuses("osd fsck a", "--osd");
    host.ok("osd fsck a --osd 1");
    host.ok("osd fsck a --osd 2");
}

#[test]
fn an_ssd_is_checked_first_takes_more_disks_later_and_reuses_removed_parts() {
    let host = Host::installed();
    let create = |rest: &str| format!("osd create --size 128MiB {rest}");
    blank(&host, "ssd", 49);
    blank(&host, "used", 49).write_all_at(b"XFSB", 0).expect("written");
    for (rest, reason) in [
        ("--disk a --cache used", "XFS"),
        ("--disk a --cache a", "the same device"),
        ("--disk a --cache absent", "--cache-size"),
        ("--disk a --cache ssd --cache-size 8MiB", "needs a cache of at least"),
        ("--disk a --disk b --disk c --cache ssd", "room for 16MiB for each of 3 disks"),
    ] {
        host.refuses(&create(rest), reason);
    }
    let plan = host.column(&create("--disk a --disk b --cache ssd --dry-run"), "cache_bytes");
    assert_eq!(plan, json!([24 * MIB, 24 * MIB]));
    assert!(!host.path("a").exists() && fs::read(host.path("ssd")).expect("read") == vec![0; 49 << 20]);

    host.ok(&create("--disk a --cache ssd --cache-size 24MiB --start"));
    host.ok(&create("--disk b --cache ssd"));
    // The state after an interruption.
    fs::rename(host.path("osd-2.toml"), host.path("osd-2.pending")).expect("renamed");
    assert_eq!(host.json(&create("--disk b --cache ssd"))["osd"], 2);
    host.refuses(&create("--disk c --cache ssd --wipe"), "has room for 0");
    host.refuses(&create("--disk c --cache b --wipe"), "holds osd.2");
    host.refuses(&create("--disk ssd --wipe"), "holds osd.1");
    host.ok("osd remove 2");
    host.ok(&create("--disk c --cache ssd --start"));
    wait_for(&host, "/cache/size_bytes", json!([24 * MIB, 24 * MIB]));

    // A drain that was killed before it changed the configuration.
    let before = host.read("osd-3.toml");
    host.ok("osd cache drain 3");
    fs::write(host.path("osd-3.toml"), before).expect("written");
    assert_eq!(host.json("osd cache drain 3")["changed"], true);
    wait_for(&host, "/cache/size_bytes", json!([24 * MIB, null]));
}

#[test]
fn a_reinstalled_host_adopts_hybrid_and_split_drives() {
    let host = Host::installed();
    host.ok("osd create --disk hdd --size 128MiB --cache ssd --cache-size 24MiB");
    let split = "osd create --disk nvme --size 257MiB --osds-per-disk 2";
    host.ok(split);
    host.ok("osd remove 2");
    host.refuses(split, "--wipe");
    assert_eq!(host.column(&format!("{split} --wipe"), "osd"), json!([3, 4]));
    (1..=4).for_each(|id| fs::remove_file(host.path(&format!("osd-{id}.toml"))).expect("removed"));
    fs::rename(host.path("ssd"), host.path("renamed")).expect("renamed");
    host.refuses(&format!("{split} --wipe"), "osd adopt");
    host.refuses("osd adopt --disk nvme --disk hdd", "--cache");
    assert_eq!(host.column("osd adopt --disk hdd --disk nvme --cache renamed --start", "osd"), json!([1, 4, 3]));
    wait_for(&host, "/cache/size_bytes", json!([24 * MIB, null, null]));
}
