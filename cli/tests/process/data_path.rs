//! Capabilities and TLS between real gateways and OSDs.

use ashlar_test_kit::{Cluster, Nbd, signal, wait_until};
use ashlar_types::{BootId, ClusterId, OsdId};
use ashlar_wire::{Decoder, Hello, HelloStatus, Message, PeerHello, encode};
use rustix::process::Signal;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::time::Duration;

const CHUNK: u64 = 4 << 20;
/// The requests go to this many chunks, which spreads them over the primaries.
const CHUNKS: u64 = 16;
const BYTES: u32 = 512 << 10;
const PATIENCE: Duration = Duration::from_secs(60);

fn holds(nbd: &mut Nbd, byte: u8) -> bool {
    (0..CHUNKS).all(|chunk| nbd.read(chunk * CHUNK, BYTES).expect("connected") == Ok(vec![byte; BYTES as usize]))
}

/// Finds what the round before has written, and writes anew.
fn round(nbd: &mut Nbd, number: u8) {
    assert!(holds(nbd, number - 1), "round {number}");
    for chunk in 0..CHUNKS {
        nbd.must_write(chunk * CHUNK, &vec![number; BYTES as usize]);
    }
}

/// Until each OSD answers so to a stranger who poses as an OSD, without signature and TLS.
fn wait_for_answer(cluster: &Cluster, expected: Option<HelloStatus>) {
    let id = cluster.status()["cluster"].as_str().expect("an id").parse::<ClusterId>().expect("an id");
    for osd in cluster.json(&["osd", "list"]).as_array().expect("a list") {
        let to = OsdId(osd["id"].as_u64().expect("an id") as u32);
        let from = PeerHello::Osd { id: OsdId(9), boot: BootId(9) };
        let hello = encode(&Message::Hello(Hello { cluster: id, to, from, connection: 1 }), id);
        wait_until("a stranger gets another answer", PATIENCE, || {
            let mut stream = TcpStream::connect(osd["address"].as_str().expect("an address")).expect("connected");
            let (mut reply, mut decoder) = ([0; 512], Decoder::new(id));
            if stream.write_all(&hello.head).and_then(|()| stream.read_exact(&mut reply)).is_ok() {
                decoder.buffer().extend_from_slice(&reply);
            }
            match decoder.next().expect("a frame") {
                Some(Message::HelloReply(reply)) if Some(reply.status) == expected => Ok(()),
                None if expected.is_none() => Ok(()),
                other => Err(format!("{to}: {other:?}")),
            }
        });
    }
}

#[test]
fn sessions_outlive_their_keys_and_the_metadata_service() {
    let cluster = Cluster::up(&[]);
    wait_for_answer(&cluster, Some(HelloStatus::Denied));
    let mut nbd = cluster.volume("v", "64MiB").connect();
    round(&mut nbd, 1);
    cluster.ok(&["snapshot", "create", "v@s"]);
    cluster.ok(&["volume", "clone", "v@s", "c"]);
    let mut clone = cluster.open("c");
    for key in 2..=4 {
        assert_eq!(cluster.json(&["data-path", "rotate-key"])["key"], key);
        round(&mut nbd, key);
    }
    assert!(holds(&mut clone, 1), "by a session of its base that was opened with key 1");
    cluster.wait_in_sync(PATIENCE);
    let mds = cluster.pids().into_iter().find(|(name, _)| name.starts_with("mds")).expect("it runs").1;
    signal(mds, Signal::STOP);
    round(&mut nbd, 5);
    signal(mds, Signal::CONT);
}

#[test]
fn the_unix_socket_of_an_osd_serves_nobody_without_a_capability() {
    let cluster = Cluster::up(&[]);
    let id = cluster.status()["cluster"].as_str().expect("an id").to_owned();
    let (table, prefix) = (std::fs::read_to_string("/proc/net/unix").expect("Linux"), format!("@ashlar/{id}/osd.1/"));
    let name = table.split_whitespace().find(|word| word.starts_with(&prefix)).expect("the OSD listens");
    let address = SocketAddr::from_abstract_name(&name[1..]).expect("short");
    let id = id.parse::<ClusterId>().expect("an id");
    let from = PeerHello::Osd { id: OsdId(9), boot: BootId(9) };
    let hello = encode(&Message::Hello(Hello { cluster: id, to: OsdId(1), from, connection: 1 }), id);
    wait_for_answer(&cluster, Some(HelloStatus::Denied));
    let (mut stream, mut reply) = (UnixStream::connect_addr(&address).expect("connected"), [0; 512]);
    stream.write_all(&hello.head).and_then(|()| stream.read_exact(&mut reply)).expect("answered");
    let mut decoder = Decoder::new(id);
    decoder.buffer().extend_from_slice(&reply);
    assert!(matches!(decoder.next(), Ok(Some(Message::HelloReply(reply))) if reply.status == HelloStatus::Denied));
}

#[test]
fn tls_is_turned_on_and_off_under_a_volume_in_use() {
    let cluster = Cluster::up(&[]);
    let mut nbd = cluster.volume("v", "64MiB").connect();
    round(&mut nbd, 1);
    let tls = |command: &[&str]| {
        let status = cluster.json(&[&["data-path"], command].concat());
        ["tls", "tls_within_hosts"].map(|key| status[key].as_bool().expect("a flag"))
    };
    assert_eq!(tls(&["status"]), [true, false]);
    assert_eq!(tls(&["tls", "on"]), [true, true]);
    round(&mut nbd, 2);
    wait_for_answer(&cluster, None);
    cluster.ok(&["osd", "kill", "2"]);
    round(&mut nbd, 3);
    cluster.ok(&["osd", "start", "2"]);
    cluster.wait_in_sync(PATIENCE);
    cluster.ok(&["snapshot", "create", "v@s"]);
    round(&mut nbd, 4);
    cluster.ok(&["volume", "diff", "v@s"]);
    assert_eq!(tls(&["tls", "off"]), [false, false]);
    round(&mut nbd, 5);
    wait_for_answer(&cluster, Some(HelloStatus::Denied));
    assert_eq!(tls(&["tls", "between-hosts"]), [true, false]);
    round(&mut nbd, 6);
}

#[test]
fn a_cluster_without_certificates_refuses_to_turn_tls_on() {
    let cluster = Cluster::up(&["--plaintext"]);
    for state in ["on", "between-hosts"] {
        cluster.refuses(&["data-path", "tls", state], "without certificates");
    }
    assert_eq!(cluster.json(&["data-path", "status"])["tls"], false);
}
