//! Clusters whose stored metadata is below the newest level.

use crate::support::Cluster;
use crate::support::tools::wait_until;
use ashlar_mds::backup::{self, ClusterState};
use ashlar_types::{ClusterId, Level};
use serde_json::json;
use std::fs;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const REMEDY: &str = "ashlar upgrade finish";

/// Returns a directory for `ashlar up` that holds the empty metadata with which a release of this level starts.
pub fn stored_at(level: Level) -> Cluster {
    let cluster = Cluster::nothing();
    cluster.keep_ports();
    let text = fs::read_to_string(cluster.dir().join("cluster.toml")).expect("readable");
    let file: toml::Table = text.parse().expect("TOML");
    let (id, address) = (file["cluster"].as_str().expect("an id"), &file["mds"][0]["address"]);
    let config = format!(
        "id = 1\ncluster = \"{id}\"\ndata_dir = \"{}\"\nlisten = {address}\n[[peers]]\nid = 1\naddress = {address}",
        cluster.dir().join("mds.1/data").display()
    );
    let state = ClusterState::at_level(ClusterId(u128::from_str_radix(id, 16).expect("hexadecimal")), level);
    fs::create_dir(cluster.dir().join("mds.1")).expect("created");
    backup::restore(&toml::from_str(&config).expect("a configuration"), &state).expect("stored");
    cluster
}

#[test]
fn a_cluster_below_level_7_says_what_to_do_and_serves_once_it_is_raised() {
    let cluster = stored_at(Level(6));
    let up = cluster.run(&["up", "--osds", "1", "--osd-size", "128MiB"]);
    assert!(up.ok && (up.stdout.contains(REMEDY) || up.stderr.contains(REMEDY)), "{up:?}");
    let refusal = cluster.fails(&["volume", "list"]);
    assert!(refusal.contains("level 6") && refusal.contains(REMEDY), "{refusal}");
    assert_eq!(cluster.json(&["upgrade", "status"])["level"], 6);

    cluster.ok(&["upgrade", "finish"]);
    assert_eq!(cluster.json(&["upgrade", "status"])["level"], 8);
    assert_eq!(cluster.json(&["volume", "list"]), json!([]));
    wait_until("the gateway has not registered", TIMEOUT, || {
        let gateways = cluster.ok(&["gateway", "list"]);
        if gateways.contains("gateway.1") { Ok(()) } else { Err(gateways) }
    });
}
