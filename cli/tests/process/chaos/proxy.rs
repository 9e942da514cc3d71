//! An NBD proxy that plants a fault between the checker and a correct gateway.

use ashlar_test_kit::nbd::{CMD_READ, CMD_WRITE};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

const REP_INFO: u32 = 3;
const SIMPLE_REPLY: u32 = 0x6744_6698;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plant {
    /// Every 20th write is acknowledged, but not passed on.
    LostWrite,
    /// All writes are stored, but a read that was made before gets the same data again.
    StaleRead,
}

/// Returns its address. It ends with the test's process.
pub fn start(gateway: &str, plant: Plant) -> String {
    let (listener, gateway) = (TcpListener::bind("127.0.0.1:0").expect("a free port"), gateway.to_owned());
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&gateway).expect("the gateway runs");
            std::thread::spawn(move || serve(&client, &server, plant));
        }
    });
    address
}

fn take(mut from: &TcpStream, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    from.read_exact(&mut bytes).map(|()| bytes)
}

fn pass(from: &TcpStream, mut to: &TcpStream, length: usize) -> io::Result<Vec<u8>> {
    let bytes = take(from, length)?;
    to.write_all(&bytes).map(|()| bytes)
}

fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"))
}

fn serve(mut client: &TcpStream, mut server: &TcpStream, plant: Plant) -> io::Result<()> {
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    pass(server, client, 18)?;
    let option = pass(client, server, 20)?;
    let export = pass(client, server, word(&option, 16) as usize)?;
    loop {
        let reply = pass(server, client, 20)?;
        pass(server, client, word(&reply, 16) as usize)?;
        if word(&reply, 12) != REP_INFO {
            break;
        }
    }
    let plant = String::from_utf8_lossy(&export).contains("lasting").then_some(plant);
    let (mut writes, mut cache) = (0_usize, BTreeMap::new());
    loop {
        let request = take(client, 28)?;
        let (command, length) = (word(&request, 4) as u16, word(&request, 24) as usize);
        let data = take(client, if command == CMD_WRITE { length } else { 0 })?;
        writes += usize::from(command == CMD_WRITE);
        if plant == Some(Plant::LostWrite) && command == CMD_WRITE && writes.is_multiple_of(20) {
            client.write_all(&[&SIMPLE_REPLY.to_be_bytes()[..], &[0; 4], &request[8..16]].concat())?;
            continue;
        }
        server.write_all(&[&request[..], &data].concat())?;
        let reply = pass(server, client, 16)?;
        if command == CMD_READ && word(&reply, 4) == 0 {
            let data = take(server, length)?;
            match plant {
                Some(Plant::StaleRead) => client.write_all(cache.entry(request[16..].to_vec()).or_insert(data))?,
                _ => client.write_all(&data)?,
            }
        }
    }
}
