//! Serves 64 MiB of memory, to try a host without a cluster: `memory_subsystem ADDRESS:PORT [KEY...]`.
//! The first DH-HMAC-CHAP key is the host's, and the second the controller's.

#[path = "../src/tests/memory.rs"]
mod memory;

use ashlar_driver_nvme::*;
use ashlar_memory_disk::Completing;
use ashlar_types::nvme::{HostKeys, Key, KeyKind};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let address = arguments.next().ok_or("usage: memory_subsystem ADDRESS:PORT [KEY...]")?;
    let keys: Vec<Key> = arguments.map(|text| text.parse()).collect::<Result<_, _>>()?;
    let key = |kind, nth| keys.iter().filter(|key| key.kind == kind).nth(nth).cloned();
    let keys =
        HostKeys { host: key(KeyKind::DhChap, 0), controller: key(KeyKind::DhChap, 1), tls: key(KeyKind::Tls, 0) };
    let (memory, _server) = memory::Memory::serve(&address, keys, Completing::AtOnce).await;
    println!("serving {} at {}", memory::NQN, memory.address);
    Ok(tokio::signal::ctrl_c().await?)
}
