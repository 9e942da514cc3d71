//! A metadata leader that stands still for some seconds.

use ashlar_test_kit::{Cluster, freeze, signal};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

fn sockets(pid: i32) -> BTreeSet<PathBuf> {
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").flatten();
    let targets = descriptors.filter_map(|descriptor| std::fs::read_link(descriptor.path()).ok());
    targets.filter(|target| target.to_string_lossy().starts_with("socket:")).collect()
}

#[test]
fn an_osd_keeps_its_connection() {
    let cluster = Cluster::up(&["--osds", "1"]);
    let [leader, osd] = ["mds.1", "osd.1"].map(|name| cluster.pid(name).expect("it runs"));
    let before = sockets(osd);
    freeze(leader);
    // Longer than the timeouts of heartbeats, pings and TCP.
    std::thread::sleep(Duration::from_secs(4));
    signal(leader, Signal::CONT);
    cluster.volume("v", "8MiB");
    assert!(before.is_subset(&sockets(osd)), "{}", cluster.logs());
}
