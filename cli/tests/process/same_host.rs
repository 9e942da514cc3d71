//! Processes of one host reach OSDs without TCP, also those that were started anew.

use ashlar_test_kit::{Cluster, Nbd, wait_until};
use serde_json::Value;
use std::time::Duration;

const CHUNK: u64 = 4 << 20;
/// The gateway connects only to OSDs that lead a chunk, and placement follows the cluster's random ID. One cluster in
/// 200 has an OSD that leads none of 16 chunks; with 64, fewer than one in a billion has.
const CHUNKS: u64 = 64;
const BYTES: u32 = 256 << 10;
/// A connection to a process that the view doesn't name yet is opened and given up. An OSD that was reported as slow leads nothing for a minute.
const PATIENCE: Duration = Duration::from_secs(120);

/// Ends of TCP connections that stand and have this port at either end (proc(5)).
fn tcp_ends(address: &str) -> usize {
    let port: u16 = address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("HOST:PORT");
    let port = format!(":{port:04X}");
    let table = std::fs::read_to_string("/proc/net/tcp").expect("Linux");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[3] == "01" && (row[1].ends_with(&port) || row[2].ends_with(&port))).count()
}

/// Connections that stand to Unix sockets whose names begin so.
fn unix_connections(name: &str) -> usize {
    let table = std::fs::read_to_string("/proc/net/unix").expect("Linux");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[5] == "03" && row.get(7).is_some_and(|path| path.starts_with(name))).count()
}

/// The gateway and both other OSDs.
fn wait_for_all_without_tcp(cluster: &Cluster, gateway: &str) {
    let mut nbd = Nbd::open(gateway, "v");
    let id = cluster.status()["cluster"].as_str().expect("an id").to_owned();
    wait_until("somebody reaches an OSD by TCP", PATIENCE, || {
        // The gateway needs an OSD only once that leads something, which may be later than the writes.
        for chunk in 0..CHUNKS {
            nbd.must_read(chunk * CHUNK, 4096);
        }
        let osds = cluster.json(&["osd", "list"]);
        let count = |osd: &Value| {
            let address = osd["address"].as_str().expect("an address");
            (tcp_ends(address), unix_connections(&format!("@ashlar/{id}/osd.{}/", osd["id"])))
        };
        let counts: Vec<(usize, usize)> = osds.as_array().expect("a list").iter().map(count).collect();
        let is_so = counts.len() == 3 && counts.iter().all(|(tcp, unix)| *tcp == 0 && *unix >= 3);
        if is_so { Ok(()) } else { Err(format!("{counts:?}")) }
    });
}

#[test]
fn osds_of_the_same_host_are_reached_without_tcp_also_after_a_restart() {
    let cluster = Cluster::up(&[]);
    let volume = cluster.volume("v", "256MiB");
    let mut nbd = Nbd::open(&volume.address, "v");
    let block = |byte: u8| vec![byte; BYTES as usize];
    let mut write_all = |byte: u8| {
        for chunk in 0..CHUNKS {
            nbd.must_write(chunk * CHUNK, &block(byte));
        }
        for chunk in 0..CHUNKS {
            assert!(nbd.must_read(chunk * CHUNK, BYTES) == block(byte), "{chunk}");
        }
    };
    write_all(1);
    wait_for_all_without_tcp(&cluster, &volume.address);

    cluster.ok(&["osd", "kill", "2"]);
    write_all(2);
    cluster.ok(&["osd", "start", "2"]);
    cluster.wait_in_sync(PATIENCE);
    write_all(3);
    wait_for_all_without_tcp(&cluster, &volume.address);
}
