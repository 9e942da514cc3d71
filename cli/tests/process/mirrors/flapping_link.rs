//! Two sites in network namespaces. All daemons listen on their site's loopback, so only the endpoints are reachable.

use super::*;
use ashlar_test_kit::history::{BLOCK, content};
use ashlar_test_kit::hosts::{Host, Network};
use ashlar_test_kit::{Stop, rounds, skipped};
use std::cell::RefCell;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;

const EAST: Host = Host::Storage(1);
const WEST: Host = Host::Storage(2);
const VOLUMES: [&str; 2] = ["a", "b"];
const BLOCKS: u64 = 1024;

struct Site<'a> {
    network: &'a Network,
    host: Host,
    cluster: Cluster,
    /// The snapshots that test failovers have cloned here. They are held for a while, even after a switchover.
    held: RefCell<Vec<String>>,
}

impl Site<'_> {
    fn up(network: &Network, host: Host) -> Site<'_> {
        network.enter_host(host).expect("our own namespace");
        Site { network, host, cluster: Cluster::up(&["--mirror-listen", &host.ip()]), held: RefCell::default() }
    }

    /// Moves the calling thread to this site.
    fn enter(&self) -> &Cluster {
        self.network.enter_host(self.host).expect("our own namespace");
        &self.cluster
    }
}

/// The volume and the block of a write.
fn place(write: u64) -> (usize, u64) {
    ((write % 2) as usize, write / 2 * 389 % BLOCKS)
}

/// Writes one block at a time, so a consistent point holds a prefix of the writes. Verifies what it overwrites.
fn write(mut clients: [Nbd; 2], acknowledged: &AtomicU64, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        let write = acknowledged.load(Ordering::Relaxed) + 1;
        let (volume, block) = place(write);
        let (client, offset) = (&mut clients[volume], block * BLOCK as u64);
        let expected = if write > 2 * BLOCKS { content(block, write - 2 * BLOCKS) } else { vec![0; BLOCK] };
        assert!(client.read(offset, BLOCK as u32).expect("answered") == Ok(expected), "before write {write}");
        client.must_write(offset, &content(block, write));
        acknowledged.store(write, Ordering::Relaxed);
        // The pause leaves most blocks unchanged between two points, so that a missed block stays wrong.
        sleep(Duration::from_millis(5));
    }
}

/// Returns the number of writes in the volumes, which must be exactly the first ones.
fn prefix(site: &Cluster, suffix: &str) -> u64 {
    let found = VOLUMES.map(|volume| site.contents(&format!("{volume}{suffix}")));
    let blocks = found.iter().flat_map(|bytes| bytes.chunks(BLOCK));
    let last = blocks.map(|block| u64::from_le_bytes(block[8..16].try_into().expect("8 bytes"))).max().unwrap_or(0);
    let mut expected = VOLUMES.map(|_| vec![0; BLOCKS as usize * BLOCK]);
    for write in last.saturating_sub(2 * BLOCKS) + 1..=last {
        let (volume, block) = place(write);
        expected[volume][block as usize * BLOCK..][..BLOCK].copy_from_slice(&content(block, write));
    }
    assert!(found == expected, "the volumes differ from their state after write {last}");
    last
}

fn replicated(replica: &Site, suffix: &str) -> u64 {
    let site = replica.enter();
    let tested = site.json_line(&format!("mirror test-failover shop --suffix {suffix}"));
    replica.held.borrow_mut().push(format!("mirror-{}", text(&tested[0]["point"])));
    let writes = prefix(site, &format!("-{suffix}"));
    site.ok_line(&format!("mirror test-failover shop --suffix {suffix} --clean-up"));
    writes
}

fn flap(primary: &Site, replica: &Site, acknowledged: &AtomicU64) {
    let (network, mut last) = (primary.network, 0);
    for round in 0..6 * rounds() {
        // Most faults should hit a transfer.
        wait_for(replica.enter(), "mirror status shop", |shop| !shop["transfer_bytes"].is_null());
        let fault = match round % 3 {
            0 => network.set_link(WEST, false),
            1 => network.cut(&[EAST], &[WEST]),
            _ => network.cut(&[WEST], &[EAST]),
        };
        fault.expect("our own network");
        let before = acknowledged.load(Ordering::Relaxed);
        wait_until("the writer is stuck", TIMEOUT, || match acknowledged.load(Ordering::Relaxed) - before {
            100.. => Ok(()),
            few => Err(format!("{few} writes")),
        });
        if round % 2 == 1 {
            wait_for(primary.enter(), "mirror status shop", |shop| {
                shop["link_error"].is_string() && shop["rpo_missed"] == true
            });
            let snapshots = primary.enter().json_line("snapshot list a");
            let mut points = names(&snapshots);
            points.retain(|point| primary.held.borrow().iter().all(|held| held != point));
            assert!(points.len() <= 2, "points pile up: {points:?}");
        }
        let during = replicated(replica, &format!("r{round}"));
        assert!(during >= last, "the replica has {during} writes, but had or confirmed {last}");
        last = during;
        network.heal().and_then(|()| network.set_link(WEST, true)).expect("our own network");
        if round % 2 == 1 {
            last = acknowledged.load(Ordering::Relaxed);
            primary.enter().ok_line("mirror sync shop");
        }
    }
}

#[test]
fn the_replica_is_always_one_instant_of_the_writer() {
    let network = match Network::new() {
        Ok(network) => network,
        Err(error) => return skipped("flapping link", &format!("it needs root, iproute2 and nftables: {error}")),
    };
    let [east, west] = &[EAST, WEST].map(|host| Site::up(&network, host));
    let osd = text(&east.enter().json_line("osd list")[0]["address"]).replace("127.0.0.1", &EAST.ip());
    let token = east.enter().ok_line("mirror peer token west");
    west.enter().ok(&["mirror", "peer", "add", "east", token.trim()]);
    assert!(TcpStream::connect(&osd).is_err(), "west reaches an OSD of east at {osd}");
    for volume in VOLUMES {
        Model::create(east.enter(), volume, BLOCKS as usize * BLOCK);
    }
    east.enter().ok_line("mirror peer set west --bandwidth 64KiB");
    east.enter().ok_line("mirror enable --group shop --volumes a,b --peer west --rpo 5s --wait");

    let acknowledged = AtomicU64::new(0);
    for (primary, replica) in [(east, west), (west, east)] {
        let (clients, stop) = (VOLUMES.map(|volume| primary.enter().open(volume)), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let _stop = Stop(&stop);
            scope.spawn(|| write(clients, &acknowledged, &stop));
            flap(primary, replica, &acknowledged);
        });
        primary.enter().ok_line("mirror switchover shop --force");
        assert_eq!(prefix(replica.enter(), ""), acknowledged.load(Ordering::Relaxed));
    }
    west.enter().ok_line("mirror verify shop");
}
