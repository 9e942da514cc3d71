//! The metadata is lost, and comes back from a backup that the disks have left behind.

use crate::erasure::{assert_mixed, write_mixed};
use ashlar_test_kit::{Cluster, Nbd};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(120);
/// A block in each chunk of a volume of 256 MiB, so in nearly every PG.
const CHUNKS: u64 = 64;

pub fn fill(address: &str, volume: &str, byte: u8) {
    let mut nbd = Nbd::open(address, volume);
    (0..CHUNKS).for_each(|chunk| nbd.must_write(chunk << 22, &[byte; 4096]));
}

#[track_caller]
pub fn assert_holds(address: &str, volume: &str, byte: u8) {
    let mut nbd = Nbd::open(address, volume);
    for chunk in 0..CHUNKS {
        let block = nbd.must_read(chunk << 22, 4096);
        assert!(block == [byte; 4096], "chunk {chunk} of {volume} has {}, not {byte}", block[0]);
    }
}

fn lose_metadata(cluster: &Cluster) {
    cluster.kill_everything();
    std::fs::remove_dir_all(cluster.path("mds.1/data")).expect("ours");
}

#[test]
fn writes_after_the_backup_survive_although_it_takes_a_stale_osd_for_in_sync() {
    let cluster = Cluster::up(&[]);
    let (address, backup) = (cluster.volume("v", "256MiB").address, cluster.path("backup"));
    fill(&address, "v", 1);
    cluster.ok(&["mds", "backup", &backup]);
    cluster.refuses(&["mds", "restore", &backup], "ashlar down");
    cluster.attach(&["v", "--force"]);
    cluster.ok(&["osd", "kill", "1"]);
    fill(&address, "v", 2);
    lose_metadata(&cluster);
    cluster.ok(&["mds", "restore", &backup]);
    cluster.up_again(&[]);
    // The gateway may have died before it recorded that this process had left the attachment that is now undone.
    cluster.ok(&["gateway", "readmit", "v", "--config", &cluster.path("gateway/config.toml")]);
    assert_holds(&address, "v", 2);
    cluster.wait_in_sync(PATIENCE);
    fill(&address, "v", 3);
    assert_holds(&address, "v", 3);
    cluster.ok(&["scrub", "--deep", "--wait"]);
}

#[test]
fn what_the_backup_does_not_know_is_lost_only_by_consent_and_never_shows_in_new_volumes() {
    let cluster = Cluster::up(&[]);
    let (address, backup) = (cluster.volume("v", "256MiB").address, cluster.path("backup"));
    cluster.ok(&["volume", "create", "doomed", "--size", "8MiB"]);
    cluster.ok(&["mds", "backup", &backup]);
    cluster.ok(&["volume", "delete", "doomed", "--now"]);
    fill(&cluster.volume("later", "256MiB").address, "later", 9);
    fill(&address, "v", 1);
    cluster.ok(&["snapshot", "create", "v@s"]);
    fill(&address, "v", 2);
    lose_metadata(&cluster);
    let refused = cluster.run(&["mds", "restore", &backup]);
    for said in ["1 layers", "its current data is kept", "volume doomed was deleted"] {
        assert!(!refused.ok && refused.stdout.contains(said), "{refused:?}");
    }
    cluster.ok(&["mds", "restore", &backup, "--accept-data-loss"]);
    cluster.up_again(&[]);
    assert_holds(&address, "v", 2);
    fill(&address, "v", 3);
    assert_holds(&cluster.volume("new", "256MiB").address, "new", 0);
}

#[test]
fn a_volume_survives_snapshots_that_came_and_went_after_the_backup() {
    let cluster = Cluster::up(&[]);
    let (address, backup) = (cluster.volume("v", "256MiB").address, cluster.path("backup"));
    let connect = || Nbd::open(&address, "v");
    let wait_for_layers = |count: usize| {
        cluster.wait_for("the layers are not merged", PATIENCE, &["volume", "show", "v"], |volume| {
            volume["layers"].as_array().expect("a list").len() == count
        });
    };
    fill(&address, "v", 1);
    cluster.ok(&["snapshot", "create", "v@s0"]);
    cluster.ok(&["mds", "backup", &backup]);
    for run in 1..=4_u8 {
        connect().must_write(u64::from(run) * 4096, &[run; 4096]);
        cluster.ok(&["snapshot", "create", &format!("v@s{run}")]);
        wait_for_layers(3);
        cluster.ok(&["snapshot", "delete", &format!("v@s{}", run - 1)]);
    }
    // The last merge may be unfinished, and one member misses the last write.
    cluster.ok(&["osd", "kill", "1"]);
    connect().must_write(5 * 4096, &[5; 4096]);
    lose_metadata(&cluster);
    assert!(cluster.ok(&["mds", "restore", &backup, "--accept-data-loss"]).contains("its current data is kept"));
    cluster.up_again(&[]);
    let assert_whole = || {
        assert_holds(&address, "v", 1);
        let expected: Vec<u8> = (1..=5).flat_map(|run| [run; 4096]).collect();
        assert!(connect().must_read(4096, 5 * 4096) == expected);
    };
    assert_whole();
    cluster.wait_in_sync(PATIENCE);
    wait_for_layers(1);
    assert_whole();
    cluster.ok(&["scrub", "--deep", "--wait"]);
}

#[test]
fn the_folder_of_a_stopped_node_is_a_backup_that_lacks_nothing() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let address = cluster.volume("v", "256MiB").address;
    cluster.ok(&["snapshot", "create", "v@s"]);
    fill(&address, "v", 1);
    cluster.ok(&["down"]);
    let [backup, config, disk, survey] =
        ["backup", "mds.1/config.toml", "osd.1/disk", "survey"].map(|name| cluster.path(name));
    cluster.ok(&["mds", "backup", &backup, "--config", &config]);
    cluster.refuses(&["osd", "survey", &disk, &disk], "refusing to overwrite");
    cluster.ok(&["osd", "survey", &disk, &survey]);
    let restore = ["mds", "restore", &backup, "--config", &config, "--survey", &survey];
    cluster.refuses(&restore, "overwrites nothing");
    lose_metadata(&cluster);
    assert!(cluster.run(&restore[..5]).stdout.contains("osd.1 was not surveyed"));
    cluster.ok(&restore);
    cluster.up_again(&[]);
    assert_holds(&address, "v", 1);
    cluster.ok(&["snapshot", "show", "v@s"]);
}

#[test]
fn a_backup_from_before_the_cluster_grew_finds_split_pgs_on_new_osds() {
    let cluster = Cluster::up(&[]);
    let (address, backup) = (cluster.volume("v", "256MiB").address, cluster.path("backup"));
    fill(&address, "v", 1);
    cluster.ok(&["mds", "backup", &backup]);
    cluster.up_again(&["--osds", "4"]);
    cluster.ok(&["osd", "drain", "1", "--wait"]);
    cluster.ok(&["pool", "set", "default", "--pgs", "128"]);
    cluster.wait_for("no PG has split", PATIENCE, &["pool", "show", "default"], |pool| {
        pool["pg_count"].as_u64() > Some(40)
    });
    fill(&address, "v", 2);
    lose_metadata(&cluster);
    cluster.ok(&["mds", "restore", &backup]);
    cluster.up_again(&[]);
    assert_holds(&address, "v", 2);
    fill(&address, "v", 3);
    cluster.wait_in_sync(PATIENCE);
    assert_holds(&address, "v", 3);
}

/// Of a code with `shards` in all, every OSD that the backup knows leaves once, and all but the last come back to the position of the next.
fn restore_after_all_shards_have_moved(code: &str, shards: u32) -> String {
    let cluster = Cluster::up(&["--ec", code]);
    let (address, backup) = (cluster.volume("v", "32MiB").address, cluster.path("backup"));
    let connect = || Nbd::open(&address, "v");
    cluster.ok(&["mds", "backup", &backup]);
    cluster.up_again(&["--osds", &(shards + 1).to_string()]);
    for osd in 1..=shards {
        cluster.ok(&["osd", "drain", &osd.to_string(), "--wait"]);
        if osd < shards {
            cluster.ok(&["osd", "in", &osd.to_string()]);
        }
    }
    write_mixed(&mut connect(), 32, 1);
    lose_metadata(&cluster);
    let said = cluster.ok(&["mds", "restore", &backup]);
    cluster.up_again(&[]);
    assert_mixed(&mut connect(), 32, 1);
    cluster.wait_in_sync(PATIENCE);
    // It may find parities that have changed places, and mends them.
    cluster.wait_until_ok("a scrub finds something", PATIENCE, &["scrub", "--deep", "--wait"]);
    cluster.ok(&["osd", "kill", "1"]);
    assert_mixed(&mut connect(), 32, 1);
    said
}

#[test]
fn all_shards_of_2_plus_1_are_found_where_they_have_moved_since_the_backup() {
    let said = restore_after_all_shards_have_moved("2+1", 3);
    assert!(!said.contains("they are rebuilt"), "{said}");
}

#[test]
fn one_of_two_parities_that_has_moved_since_the_backup_is_made_anew() {
    let said = restore_after_all_shards_have_moved("2+2", 4);
    assert!(said.contains("they are rebuilt"), "{said}");
}
