//! Ports that no other test takes, in this process or another, even while their daemon is down.
//!
//! A reservation is a socket bound to an abstract Unix address. The kernel gives an address to one socket at a time, scopes it to the
//! network namespace as it does ports, and releases it however the process ends.

use crate::wait_until;
use std::net::TcpStream;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, Once};
use std::time::Duration;

/// Above the product's default ports, and below those that the kernel gives to clients.
const FIRST_PORT: u16 = 20_000;
const BLOCK_PORTS: u16 = 50;
const BLOCKS: u16 = 250;

pub fn free_port() -> u16 {
    free_ports(1)
}

/// Returns `127.0.0.1:PORT`.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Returns the first of `count` consecutive ports, which stay reserved until this process ends.
pub fn free_ports(count: u16) -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    assert!(count <= BLOCK_PORTS, "{count} ports do not fit into a block");
    let mut unused = UNUSED.lock().expect("no other test ran out of ports");
    loop {
        if unused.len() < usize::from(count) {
            *unused = reserve_block();
        }
        let first = unused.start;
        unused.start += count;
        // Other programs know nothing of reservations. The probe connects instead of listening, because a child that another
        // thread starts just then would hold a listener until its exec.
        if (first..first + count).all(|port| TcpStream::connect(("127.0.0.1", port)).is_err()) {
            return first;
        }
    }
}

/// Waits until no other test process uses the product's default ports, and keeps them until this process ends.
pub fn reserve_usual_ports() {
    static RESERVED: Once = Once::new();
    RESERVED.call_once(|| {
        wait_until("the default ports are reserved", Duration::from_secs(240), || {
            reserve("usual").map_err(|error| error.to_string())
        });
    });
}

fn reserve_block() -> Range<u16> {
    // Starting at the process id avoids the block of the test that has just ended, whose daemons may still be exiting.
    let start = u16::try_from(std::process::id() % u32::from(BLOCKS)).expect("less than BLOCKS");
    let mut firsts = (0..BLOCKS).map(|step| FIRST_PORT + (start + step) % BLOCKS * BLOCK_PORTS);
    let first = firsts.find(|first| reserve(&first.to_string()).is_ok()).expect("a free block of ports");
    first..first + BLOCK_PORTS
}

fn reserve(name: &str) -> std::io::Result<()> {
    let address = SocketAddr::from_abstract_name(format!("ashlar-test-ports-{name}"))?;
    std::mem::forget(UnixDatagram::bind_addr(&address)?);
    Ok(())
}

#[test]
fn the_block_of_a_port_cannot_be_reserved_twice() {
    let port = free_port();
    let block = port - (port - FIRST_PORT) % BLOCK_PORTS;
    assert_eq!(reserve(&block.to_string()).map_err(|error| error.kind()), Err(std::io::ErrorKind::AddrInUse));
}

#[test]
fn ports_do_not_repeat_beyond_the_end_of_a_block() {
    let ports: Vec<u16> = (0..20).map(|_| free_ports(8)).flat_map(|first| first..first + 8).collect();
    assert_eq!(ports.iter().collect::<std::collections::BTreeSet<_>>().len(), ports.len());
}
