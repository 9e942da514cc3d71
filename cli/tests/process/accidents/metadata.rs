//! Data directories of metadata nodes.

use super::Accident::{EmptyDirectory, Foreign, Missing, Truncated};
use super::{SMALL, assert_refused, assert_volume, copy, remove, small_cluster};
use ashlar_test_kit::{Cluster, Daemons, free_address, wait_until};
use std::fs;
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const NO_NODE: &str = "holds no metadata node; mount it or put it back";

fn start(daemons: &mut Daemons, cluster: &Cluster, config: &str) {
    daemons.start(config, cluster.command(&["mds", "--config", &cluster.path(config)]).stderr(Stdio::null()));
}

/// Runs a node until it listens.
pub fn start_once(cluster: &Cluster, config: &str, address: &str) {
    let mut daemons = Daemons::default();
    start(&mut daemons, cluster, config);
    wait_until("the node does not listen", TIMEOUT, || {
        TcpStream::connect(address).map(drop).map_err(|e| e.to_string())
    });
}

#[test]
fn lost_directory() {
    for options in [&[][..], &["--plaintext"]] {
        let cluster = small_cluster(options);
        cluster.ok(&["down"]);
        // Earlier versions wrote everything but this file.
        remove(cluster.path("site.toml"));
        for accident in [Missing, EmptyDirectory] {
            accident.assert_up_refuses(&cluster, "mds.1", NO_NODE);
            accident.during(&cluster, "mds.1/data", || {
                let files = || fs::read_dir(cluster.path("mds.1/data")).map(Iterator::count).ok();
                let before = files();
                assert_refused(&cluster, &["up", "--osds", "6"], NO_NODE);
                assert_refused(&cluster, &["mds", "--config", &cluster.path("mds.1/config.toml")], NO_NODE);
                assert_eq!(files(), before);
            });
        }
        assert_eq!(cluster.up_again(&[])["osds"].as_array().map(Vec::len), Some(1));
        assert_volume(&cluster, "v", 7);
    }
}

#[test]
fn files_in_the_directory() {
    let (cluster, other) = (small_cluster(&[]), Cluster::up(&SMALL));
    other.kill_everything();
    cluster.ok(&["down"]);
    Foreign(&other).during(&cluster, "mds.1/data", || assert_refused(&cluster, &["up"], "belongs to mds.1 of cluster"));
    for (part, accident, expected) in [
        ("CURRENT", Missing, "lacks the file CURRENT"),
        ("CURRENT", Truncated(4), "cannot be opened"),
        (".log", Missing, "lacks its write-ahead log"),
        ("MANIFEST", Missing, "cannot be opened"),
        ("MANIFEST", Truncated(10), "cannot be opened"),
        (".sst", Missing, "cannot be opened"),
        (".sst", Truncated(100), "cannot be opened"),
    ] {
        let entries = fs::read_dir(cluster.path("mds.1/data")).expect("readable").flatten();
        let names = entries.map(|entry| format!("mds.1/data/{}", entry.file_name().display()));
        let name = names.filter(|name| name.contains(part)).max().expect("such a file");
        accident.assert_up_refuses(&cluster, &name, expected);
    }
    remove(cluster.path("mds.1/data/ashlar-reserve"));
    cluster.up_again(&[]);
    assert_volume(&cluster, "v", 7);
}

#[test]
fn node_of_init_or_of_a_hand_written_file() {
    let host = Cluster::nothing();
    let address = free_address();
    host.ok(&["init", "--address", &address, "--dir", &host.path("")]);
    let data = host.path("own");
    let own =
        format!("id = 1\nlisten = {address:?}\ndata_dir = {data:?}\npeers = [{{ id = 1, address = {address:?} }}]\n");
    fs::write(host.path("own.toml"), own).expect("writable");
    for (config, data) in [("mds.toml", "mds"), ("own.toml", "own")] {
        start_once(&host, config, &address);
        for accident in [Missing, EmptyDirectory] {
            accident.during(&host, data, || assert_refused(&host, &["mds", "--config", &host.path(config)], NO_NODE));
        }
    }
    // As on a host that an earlier version has set up.
    fs::remove_file(host.path("credentials/mds-started")).expect("written by init");
    Missing.during(&host, "mds", || assert_refused(&host, &["mds", "--config", &host.path("mds.toml")], NO_NODE));
    start_once(&host, "mds.toml", &address);
}

#[test]
fn interrupted_first_up() {
    for reached in ["mds.1/config.toml", "mds.1/data/CURRENT", "osd.1"] {
        let (cluster, mut up) = (Cluster::nothing(), Daemons::default());
        cluster.keep_ports();
        up.start("up", &mut cluster.command(&["up", "--osd-size", "128MiB"]));
        wait_until(reached, TIMEOUT, || fs::metadata(cluster.path(reached)).map(drop).map_err(|e| e.to_string()));
        up.kill_all();
        // A daemon that has just been started does not hold its pid file yet.
        wait_until("the next up fails", TIMEOUT, || {
            cluster.kill_everything();
            let ran = cluster.run(&["up"]);
            if ran.ok { Ok(()) } else { Err(ran.stderr) }
        });
        assert_eq!(cluster.json(&["pool", "list"])[0]["replicas"], 3);
    }
}

#[test]
fn one_of_three_nodes() {
    let (cluster, mut daemons) = (small_cluster(&[]), Daemons::default());
    for id in ["2", "3"] {
        let (address, config) = (free_address(), format!("{id}.toml"));
        let added = cluster.ok(&["mds", "add", id, &address, "--data-dir", &cluster.path(id)]);
        fs::write(cluster.path(&config), added).expect("writable");
        start(&mut daemons, &cluster, &config);
    }
    wait_until("three nodes do not vote", TIMEOUT, || {
        let list = cluster.ok(&["mds", "list"]);
        if list.contains("3 voters") { Ok(()) } else { Err(list) }
    });
    cluster.ok(&["down"]);
    daemons.kill_all();
    // Without site.toml only the node's own data tells of the others.
    let twin = Cluster::nothing();
    copy(cluster.dir(), twin.dir());
    remove(twin.path("site.toml"));
    assert_refused(&twin, &["up"], "the same group of metadata nodes");

    remove(cluster.path("mds.1/data"));
    ["2.toml", "3.toml"].iter().for_each(|config| start(&mut daemons, &cluster, config));
    assert_refused(&cluster, &["up"], NO_NODE);
    assert_volume(&cluster, "v", 7);
    cluster.attach(&["v"]);
    cluster.ok(&["mds", "remove", "1"]);
    cluster.up_again(&[]);
    assert!(!cluster.dir().join("mds.1/data").exists());
}
