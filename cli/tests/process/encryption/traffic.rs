//! What crosses the network between a gateway and an OSD, recorded by a relay.

use super::*;
use ashlar_test_kit::{free_address, usual_osds};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// The bytes of each direction of each connection.
type Recording = Arc<Mutex<Vec<Vec<u8>>>>;

const CONNECTIONS_MAX: usize = 1000;

fn forward(from: &TcpStream, to: &TcpStream, recording: Recording) {
    let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a descriptor"));
    std::thread::spawn(move || {
        let index = {
            let mut streams = recording.lock().expect("no panic");
            streams.push(Vec::new());
            streams.len() - 1
        };
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            recording.lock().expect("no panic")[index].extend_from_slice(&buffer[..len]);
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Makes the OSD with this configuration file reachable only through a relay.
fn relay(file: &Path, recording: Recording) {
    let address = free_address();
    let listener = TcpListener::bind(&address).expect("a free port");
    let mut config: toml::Table = toml::from_str(&std::fs::read_to_string(file).expect("ours")).expect("TOML");
    let osd = config["listen"].as_str().expect("an address").to_owned();
    config.insert("advertise".to_owned(), address.into());
    config.insert("tcp_only".to_owned(), true.into());
    std::fs::write(file, toml::to_string(&config).expect("TOML")).expect("ours");
    std::thread::spawn(move || {
        for near in listener.incoming().take(CONNECTIONS_MAX).flatten() {
            let Ok(far) = TcpStream::connect(&osd) else { continue };
            forward(&near, &far, recording.clone());
            forward(&far, &near, recording.clone());
        }
    });
}

#[test]
fn neither_data_nor_keys_are_in_the_traffic_of_the_osds() {
    let (cluster, recording) = (small_cluster(), Recording::default());
    cluster.ok(&["down"]);
    for osd in 1..=usual_osds() {
        relay(&cluster.dir().join(format!("osd.{osd}/config.toml")), recording.clone());
    }
    cluster.up_again(&[]);
    cluster.wait_in_sync(PATIENCE);
    with_secrets(&cluster, "v");
    cluster.ok(&["snapshot", "create", "v@s"]);
    cluster.ok(&["volume", "clone", "v@s", "c"]);
    // This write is a compare-and-write, and carries a block of the parent.
    cluster.open("c").must_write(4099, &secret(700));
    cluster.ok(&["volume", "flatten", "c"]);
    let secrets = marker_or_keys(&cluster, 2);
    cluster.ok(&["volume", "rekey", "v"]);
    assert!(cluster.contents("v@s")[..MIB as usize] == secret(MIB));
    let is_leaked = || recording.lock().expect("no panic").iter().any(|stream| secrets.is_match(stream));
    assert!(!is_leaked());

    cluster.ok(&["volume", "create", "plain", "--size", "1MiB"]);
    cluster.open("plain").must_write(0, &secret(4096));
    assert!(is_leaked(), "the relay sees the data of a plain volume");
}
