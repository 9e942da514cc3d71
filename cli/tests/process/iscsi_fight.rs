//! Two hosts take a volume from each other by persistent reservations, as clusters do that have lost sight of each other, while its gateways are killed and
//! stopped. What counts is what is on the disk in the end.

use crate::gateways::attach_to_both;
use crate::iscsi_host::{BLOCK, Host, Portals, both_ways};
use ashlar_test_kit::iscsi::RESERVATION_CONFLICT;
use ashlar_test_kit::{Cluster, Stop, kill, rounds, signal};
use rustix::process::Signal;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// Each round is fought over blocks of its own.
const BLOCKS: u32 = 16;
const LOST: u8 = 0xff;
/// WRITE EXCLUSIVE - REGISTRANTS ONLY
const KIND: u8 = 0x05;

/// PERSISTENT RESERVE OUT.
fn reserve_out(action: u8, key: u8, other_key: u8) -> ([u8; 16], [u8; 24]) {
    let (mut cdb, mut list) = ([0; 16], [0; 24]);
    (cdb[0], cdb[1], cdb[2], cdb[8]) = (0x5f, action, KIND, 24);
    (list[7], list[15]) = (key, other_key);
    (cdb, list)
}

/// By both paths, whatever was there.
fn register(host: &mut Host, key: u8) {
    for path in [0, 1] {
        let (cdb, list) = reserve_out(0x06, 0, key);
        assert_eq!(host.ask_at(path, cdb, &list), 0, "everybody may register");
    }
}

/// The keys that are registered, and that of the holder.
fn keys(host: &mut Host) -> (Vec<u8>, Option<u8>) {
    let mut read = |action| {
        let mut cdb = [0; 16];
        (cdb[0], cdb[1], cdb[8]) = (0x5e, action, 255);
        let (status, data) = host.ask(cdb, &[], 255);
        assert_eq!(status, 0, "everybody may ask");
        data
    };
    let keys = read(0x00)[8..].chunks(8).map(|key| key[7]).collect();
    (keys, read(0x01).get(15).copied())
}

/// Returns when the other host has lost the disk.
fn preempt(host: &mut Host, key: u8, other_key: u8) {
    register(host, key);
    for _ in 0..100 {
        let (cdb, list) = reserve_out(0x05, key, other_key);
        let (status, _) = host.ask(cdb, &list, 0);
        if status == 0 {
            return;
        }
        assert_eq!(status, RESERVATION_CONFLICT);
        // It was done, and its answer lost.
        let (keys, holder) = keys(host);
        if holder == Some(key) && !keys.contains(&other_key) {
            return;
        }
    }
    panic!("a registered host can't preempt the other");
}

/// Kills and stops gateways in turn, until nobody fights any more.
fn trouble(cluster: &Cluster, portals: &Portals, is_over: &AtomicBool) {
    for turn in 0.. {
        if is_over.load(Ordering::SeqCst) {
            return;
        }
        let gateway = cluster.pid(["gateway", "gateway.2"][turn / 2 % 2]).expect("it was started again");
        if turn % 2 == 0 {
            kill(gateway);
            let up = cluster.up_again(&[]);
            let address = |at: usize| up["gateways"][at]["iscsi_address"].as_str().expect("an address").to_owned();
            *portals.lock().expect("not poisoned") = [address(0), address(1)];
        } else {
            signal(gateway, Signal::STOP);
            std::thread::sleep(Duration::from_millis(2500)); // longer than hosts wait
            signal(gateway, Signal::CONT);
        }
    }
}

#[test]
fn who_was_preempted_writes_nothing_more_while_gateways_are_killed_and_stopped() {
    let cluster = Cluster::up(&["--osds", "1", "--gateways", "2"]);
    cluster.ok(&["volume", "create", "v", "--size", "64MiB"]);
    let attached = attach_to_both(&cluster);
    let (target, portals) = both_ways(&attached);
    let mut hosts = ["a", "b"].map(|name| Host::new(name, &target, &portals));
    register(&mut hosts[0], 1);
    let (cdb, list) = reserve_out(0x01, 1, 0);
    assert_eq!(hosts[0].ask_at(0, cdb, &list), 0);

    let rounds = 6 * u32::try_from(rounds()).expect("few");
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| trouble(&cluster, &portals, &is_over));
        let _over = Stop(&is_over);
        let [mut loser, mut winner] = hosts.each_mut();
        let (mut own, mut other) = (1, 2);
        for round in 0..rounds {
            let (first, written, is_enough) = (round * BLOCKS, AtomicU32::new(0), AtomicBool::new(false));
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    for block in (first..first + BLOCKS).cycle() {
                        if loser.write(block, LOST) == 0 {
                            written.fetch_add(1, Ordering::SeqCst);
                        }
                        if is_enough.load(Ordering::SeqCst) {
                            return;
                        }
                    }
                });
                let _enough = Stop(&is_enough);
                while written.load(Ordering::SeqCst) == 0 {
                    std::thread::sleep(Duration::from_millis(1));
                }
                preempt(winner, other, own);
                for block in first..first + BLOCKS {
                    assert_eq!(winner.write(block, 1 + round as u8 % 100), 0, "it has the disk");
                }
                // For what is still on its way, and more tries.
                std::thread::sleep(Duration::from_millis(500));
            });
            std::mem::swap(&mut loser, &mut winner);
            // A new key: a PREEMPT of the old one may still wait in a stopped gateway, and would rightly end the new registration.
            (own, other) = (other, other % 200 + 1);
        }
    });
    drop(hosts);
    let mut nbd = cluster.attach(&["v", "--force"]).connect();
    for round in 0..rounds {
        for block in round * BLOCKS..(round + 1) * BLOCKS {
            let data = nbd.must_read(u64::from(block) * BLOCK as u64, BLOCK as u32);
            assert!(
                data == [1 + round as u8 % 100; BLOCK],
                "round {round}: a write has landed in block {block} behind the winner's"
            );
        }
    }
}
