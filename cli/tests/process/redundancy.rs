//! The redundancy that a pool has by default, as it grows and as its members fail.

use crate::erasure::{assert_mixed, write_mixed};
use crate::support::advice::{follow, problem, wait_until_gone};
use ashlar_test_kit::{Cluster, Nbd};
use serde_json::{Value, json};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(90);
/// A write that may be acknowledged takes milliseconds.
const HELD_FOR: Duration = Duration::from_secs(2);
const OFFSET: u64 = 32 << 20;

fn sizes(cluster: &Cluster, pool: &str) -> Value {
    let pool = cluster.json(&["pool", "show", pool]);
    json!([pool["replicas"], pool["min_size"], pool["min_size_fixed"]])
}

/// Sends a write, and checks that it waits. Its result comes through the channel.
fn held_write(address: &str) -> Receiver<Result<(), u32>> {
    let (mut nbd, (sender, result)) = (Nbd::open(address, "v"), mpsc::channel());
    std::thread::spawn(move || nbd.write(OFFSET, &[7; 4096]).map(|answer| sender.send(answer)));
    assert_eq!(result.recv_timeout(HELD_FOR), Err(mpsc::RecvTimeoutError::Timeout));
    result
}

/// A 2+2 pool with data in its stripes and its overlay, some of which osd.1 lacks, and with osd.1 and osd.2 down.
fn with_two_shards_left() -> (Cluster, String, Nbd, Value) {
    let cluster = Cluster::up(&["--ec", "2+2", "--osd-size", "256MiB"]);
    let address = cluster.volume("v", "64MiB").address;
    let mut nbd = Nbd::open(&address, "v");
    write_mixed(&mut nbd, 4, 1);
    cluster.ok(&["osd", "kill", "1"]);
    write_mixed(&mut nbd, 4, 3);
    cluster.ok(&["osd", "kill", "2"]);
    let read_only = problem(&cluster, "PG_READ_ONLY", "");
    (cluster, address, nbd, read_only)
}

#[test]
fn a_local_cluster_that_grows_gets_three_replicas_and_writes_need_two() {
    let cluster = Cluster::up(&["--osds", "1", "--osd-size", "256MiB"]);
    let address = cluster.volume("v", "64MiB").address;
    let mut nbd = Nbd::open(&address, "v");
    write_mixed(&mut nbd, 4, 1);
    cluster.up_again(&["--osds", "3", "--osd-size", "256MiB"]);
    assert_eq!(sizes(&cluster, "default"), json!([3, 2, false]));
    write_mixed(&mut nbd, 4, 3);
    cluster.wait_healthy();

    ["1", "2"].iter().for_each(|osd| drop(cluster.ok(&["osd", "kill", osd])));
    assert_mixed(&mut nbd, 4, 3);
    let write = held_write(&address);
    cluster.ok(&["osd", "start", "2"]);
    assert_eq!(write.recv_timeout(PATIENCE), Ok(Ok(())));
}

#[test]
fn a_local_cluster_keeps_the_replicas_that_its_operator_has_chosen() {
    let cluster = Cluster::up(&["--osds", "1", "--osd-size", "128MiB"]);
    cluster.ok(&["pool", "set", "default", "--replicas", "1"]);
    cluster.up_again(&["--osds", "3", "--osd-size", "128MiB"]);
    assert_eq!(sizes(&cluster, "default"), json!([1, 1, false]));

    let said = cluster.ok(&["pool", "set", "default", "--replicas", "auto", "--min-size", "1"]);
    assert!(said.contains("writes need 1 (set by hand; the default is 2)"), "{said}");
    assert_eq!(sizes(&cluster, "default"), json!([3, 1, true]));
    cluster.ok(&["pool", "set", "default", "--min-size", "auto"]);
    assert_eq!(sizes(&cluster, "default"), json!([3, 2, false]));
}

#[test]
fn with_k_shards_reads_and_rebuilds_go_on_and_writes_wait() {
    let (cluster, address, mut nbd, read_only) = with_two_shards_left();
    let write = held_write(&address);
    assert_mixed(&mut nbd, 4, 3);
    cluster.ok(&["osd", "start", "1"]);
    assert_eq!(write.recv_timeout(PATIENCE), Ok(Ok(())));
    // The write shows only that its own PG has been rebuilt.
    wait_until_gone(&cluster, &read_only);
    cluster.ok(&["osd", "kill", "3"]);
    assert_mixed(&mut nbd, 4, 3);
    assert_eq!(nbd.read(OFFSET, 4096).expect("connected"), Ok(vec![7; 4096]));
}

#[test]
fn a_disk_that_is_lost_while_writes_wait_takes_no_acknowledged_data_with_it() {
    let (cluster, _, mut nbd, _) = with_two_shards_left();
    cluster.ok(&["osd", "kill", "3"]);
    ["1", "2"].iter().for_each(|osd| drop(cluster.ok(&["osd", "start", osd])));
    cluster.ok(&["osd", "remove", "3", "--force", "--accept-data-loss"]);
    assert_mixed(&mut nbd, 4, 3);
}

#[test]
fn an_erasure_coded_pool_takes_a_min_size() {
    let (cluster, address, _, read_only) = with_two_shards_left();
    let write = held_write(&address);
    follow(&cluster, &read_only, "--min-size 2");
    assert_eq!(write.recv_timeout(PATIENCE), Ok(Ok(())));
    assert_eq!(sizes(&cluster, "default"), json!([4, 2, true]));
    for min_size in [2, 4] {
        let name = format!("p{min_size}");
        let pool = cluster.json(&["pool", "create", &name, "--ec", "2+2", "--min-size", &min_size.to_string()]);
        assert_eq!((&pool["min_size"], sizes(&cluster, &name)), (&json!(min_size), json!([4, min_size, true])));
    }
}
