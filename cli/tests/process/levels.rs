//! Clusters whose stored metadata is below the newest level.

use ashlar_mds::backup::{self, ClusterState};
use ashlar_test_kit::{Cluster, says};
use ashlar_types::{ClusterId, Level};
use serde_json::json;
use std::fs;

const REMEDY: &str = "ashlar upgrade finish";

/// Returns a directory for `ashlar up` that holds the empty metadata with which a release of this level starts.
pub fn stored_at(level: Level) -> Cluster {
    let cluster = Cluster::with_ports();
    let file = cluster.read_toml("cluster.toml");
    let (id, address) = (file["cluster"].as_str().expect("an id"), &file["mds"][0]["address"]);
    let config = format!(
        "id = 1\ncluster = \"{id}\"\ndata_dir = \"{}\"\nlisten = {address}\n[[peers]]\nid = 1\naddress = {address}",
        cluster.dir().join("mds.1/data").display()
    );
    let state = ClusterState::at_level(id.parse::<ClusterId>().expect("an id"), level);
    fs::create_dir(cluster.dir().join("mds.1")).expect("created");
    backup::restore(&toml::from_str(&config).expect("a configuration"), &state).expect("stored");
    cluster
}

#[test]
fn a_cluster_below_level_7_says_what_to_do_and_serves_once_it_is_raised() {
    let cluster = stored_at(Level(6));
    says(&cluster.ok(&["up", "--osds", "1", "--osd-size", "128MiB"]), REMEDY);
    let refusal = cluster.fails(&["volume", "list"]);
    assert!(refusal.contains("level 6") && refusal.contains(REMEDY), "{refusal}");
    assert_eq!(cluster.json(&["upgrade", "status"])["level"], 6);

    cluster.ok(&["upgrade", "finish"]);
    assert_eq!(cluster.json(&["upgrade", "status"])["level"], 8);
    assert_eq!(cluster.json(&["volume", "list"]), json!([]));
    let mut nbd = cluster.volume("v", "8MiB").connect();
    nbd.must_write(0, &[7; 4096]);
    assert_eq!(nbd.must_read(0, 4096), [7; 4096]);
}
