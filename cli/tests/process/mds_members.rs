//! The metadata service changes its nodes while a volume is written.

use crate::production::ByHand;
use ashlar_test_kit::{History, Nbd, free_address, wait_until};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

impl ByHand {
    /// A new node, started with the configuration that `mds add` prints.
    fn add_mds(&mut self) {
        let id = self.mds.len() + 1;
        let address = free_address();
        let folder = self.folder.path().join(format!("data-{id}")).display().to_string();
        let added = self.json(&["mds", "add", &id.to_string(), &address, "--data-dir", &folder]);
        let config = added["config_toml"].as_str().expect("the configuration").to_owned();
        self.run_daemon(&format!("mds-{id}"), "mds", &config);
        self.mds.push(address);
    }

    fn wait_for_voters(&self, expected: &[u64]) {
        wait_until("the voters are others", PATIENCE, || {
            let nodes = self.json(&["mds", "list"]);
            let voters = nodes.as_array().expect("a list").iter().filter(|node| node["votes"] == true);
            let voters: Vec<u64> = voters.filter_map(|node| node["id"].as_u64()).collect();
            if voters == expected { Ok(()) } else { Err(nodes.to_string()) }
        });
    }
}

#[test]
fn the_metadata_service_grows_and_exchanges_nodes_while_a_volume_is_written() {
    // OSDs and gateway know the address of the first node only.
    let mut cluster = ByHand::start(1);
    let address = cluster.attach("v");
    let mut history = History::default();
    history.write_during(&mut Nbd::open(&address, "v"), 4000, PATIENCE, |more| {
        more("writes are answered", 200);
        cluster.add_mds();
        cluster.add_mds();
        cluster.wait_for_voters(&[1, 2, 3]);
        more("writes go on with three nodes", 200);

        cluster.daemons.kill("mds-1");
        let begin = Instant::now();
        cluster.ok(&["volume", "create", "w", "--size", "1GiB"]);
        // 2 s are the goal, which the simulated group keeps; this machine may have other things to do.
        let outage = begin.elapsed();
        eprintln!("a volume was created {outage:?} after the leader was killed");
        assert!(outage < Duration::from_secs(6), "{outage:?}");
        more("writes go on without the first node", 200);

        cluster.add_mds();
        cluster.ok(&["mds", "remove", "1"]);
        cluster.wait_for_voters(&[2, 3, 4]);
        cluster.ok(&["mds", "transfer-leader", "4"]);
        assert_eq!(cluster.leader(), 4);
        cluster.wait_for_osds();
        cluster.ok(&["volume", "extend", "w", "--size", "2GiB"]);
        more("writes go on under another leader", 200);
    });
    history.check(&mut Nbd::open(&address, "v")).expect("every acknowledged write is there");
}
