//! The metadata service changes its nodes while a volume is written.

use crate::production::ByHand;
use crate::support::history::History;
use crate::support::nbd::Nbd;
use crate::support::tools::{Stop, wait_until};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

impl ByHand {
    /// A new node, started with the configuration that `mds add` prints.
    fn add_mds(&mut self) {
        let id = self.mds.len() + 1;
        let address = format!("127.0.0.1:{}", crate::support::cluster::free_port());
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
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let mut history = History::default();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut nbd = Nbd::connect(&address, "v").expect("served");
            history.write_until(&mut nbd, 0, 4000, &stop, &written)
        });
        let ending = Stop(&stop);
        let more = |what: &str| {
            let before = written.load(Ordering::Relaxed);
            wait_until(what, PATIENCE, || match written.load(Ordering::Relaxed) {
                now if now > before + 200 => Ok(()),
                now => Err(format!("{now} writes")),
            });
        };
        more("writes are answered");
        cluster.add_mds();
        cluster.add_mds();
        cluster.wait_for_voters(&[1, 2, 3]);
        more("writes go on with three nodes");

        cluster.daemons.kill("mds-1");
        let begin = Instant::now();
        cluster.ok(&["volume", "create", "w", "--size", "1GiB"]);
        // 2 s are the goal, which the simulated group keeps; this machine may have other things to do.
        let outage = begin.elapsed();
        eprintln!("a volume was created {outage:?} after the leader was killed");
        assert!(outage < Duration::from_secs(6), "{outage:?}");
        more("writes go on without the first node");

        cluster.add_mds();
        cluster.ok(&["mds", "remove", "1"]);
        cluster.wait_for_voters(&[2, 3, 4]);
        cluster.ok(&["mds", "transfer-leader", "4"]);
        assert_eq!(cluster.leader(), 4);
        cluster.wait_for_osds();
        cluster.ok(&["volume", "extend", "w", "--size", "2GiB"]);
        more("writes go on under another leader");
        drop(ending);
        writer.join().expect("no panic").expect("no write failed");
    });
    let mut nbd = Nbd::connect(&address, "v").expect("served");
    history.check(&mut nbd).expect("every acknowledged write is there");
}
