//! A guest's memory with a virtqueue in it: the input is its beginning, so the available ring, descriptors, indirect tables and requests.
//! The first byte chooses the queue's size and the features.
#![no_main]

use ashlar_driver_vhost::protocol::{Command, Config, HEADER_BYTES, RANGE_BYTES, Request, Status};
use ashlar_driver_vhost::ring::{Chain, InflightRegion, Layout, Ring};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use std::collections::BTreeSet;
use std::sync::Arc;
use vm_memory::{Bytes as _, GuestAddress, GuestMemoryMmap, GuestRegionMmap};

const DISK_BYTES: u64 = 1 << 20;
/// Of each of two regions that touch.
const REGION_BYTES: usize = 32 << 10;
const QUEUE_MAX: u16 = 8;
/// Reads may go into the rings, and make requests available without end.
const REQUESTS_MAX: usize = 64;

/// Carries it out as the server would. Nothing may be asked of a disk that it doesn't have, or that the buffers have no room for.
fn serve(memory: &GuestMemoryMmap, chain: &Chain, disk: &Config) -> Option<usize> {
    let mut head = [0; HEADER_BYTES + RANGE_BYTES];
    chain.readable.read_into(memory, &mut head).ok()?;
    let check = |offset: u64, len: u64, writes: bool| {
        assert!(len > 0 && (offset | len).is_multiple_of(512) && offset + len <= disk.size);
        assert!(!(writes && disk.read_only));
    };
    match (Request { head, readable: chain.readable.len(), writable: chain.writable.len() }).command(disk) {
        Command::Read { offset, len } => {
            check(offset, len.into(), false);
            let data = Bytes::from(vec![head[8]; len as usize]);
            let filled = chain.writable.fill(memory, &[data.slice(..100), data.slice(100..)]).ok()?;
            assert_eq!(filled, data.len());
            return Some(filled);
        }
        Command::Write { offset, len } => {
            check(offset, len.into(), true);
            assert_eq!(chain.readable.copy(memory, HEADER_BYTES, len as usize).ok()?.len(), len as usize);
        }
        Command::Discard { offset, len } | Command::WriteZeroes { offset, len, .. } => check(offset, len, true),
        Command::Identify => return chain.writable.fill(memory, &[Bytes::from_static(&[b'0'; 20])]).ok(),
        Command::Flush | Command::Answer(_) => {}
    }
    Some(0)
}

fuzz_target!(|data: &[u8]| {
    let Some(&choice) = data.first() else { return };
    let regions = [0, REGION_BYTES as u64].map(|start| (GuestAddress(start), REGION_BYTES));
    let memory = Arc::new(GuestMemoryMmap::from_ranges(&regions).expect("memory"));
    memory.write_slice(&data[..data.len().min(REGION_BYTES)], GuestAddress(0)).expect("it fits");
    let record = GuestRegionMmap::from_range(GuestAddress(0), InflightRegion::bytes(1, QUEUE_MAX) as usize, None);
    let record = InflightRegion { mapping: Arc::new(record.expect("memory")), queues: 1, queue_size: QUEUE_MAX };
    let layout = Layout {
        size: QUEUE_MAX >> (choice & 3),
        available: GuestAddress(2),
        descriptors: GuestAddress(32),
        used: GuestAddress(REGION_BYTES as u64),
        base: 0,
        has_event_index: choice & 4 != 0,
    };
    let disk =
        Config { size: DISK_BYTES, sector_size: Default::default(), read_only: choice & 8 != 0, writeback: false };
    // The second one is the successor of the first, which has left requests with an odd head in flight.
    let mut left = BTreeSet::new();
    for is_successor in [false, true] {
        let mut ring = Ring::start(memory.clone(), layout, record.record(0, layout.size)).expect("it is in memory");
        for _ in 0..REQUESTS_MAX {
            let Ok(Some(chain)) = ring.take(true) else { break };
            assert!(chain.head < layout.size);
            if !is_successor && chain.head % 2 == 1 {
                assert!(left.insert(chain.head), "a head is in flight once");
                continue;
            }
            let (status, filled) = serve(&memory, &chain, &disk).map_or((Status::IoError, 0), |n| (Status::Ok, n));
            if ring.give_back(&chain, status, filled as u32).is_err() {
                break;
            }
            ring.wants_interrupt().expect("the queue is in memory");
        }
    }
});
