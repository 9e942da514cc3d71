//! Reads that are longer than a new connection's window.

use crate::support::raw::{Raw, request};
use crate::support::{MIB, Running};
use ashlar_driver_nbd::Limits;
use ashlar_driver_nbd::protocol::spec::*;
use ashlar_memory_disk::{Completing, Dice, until};
use ashlar_types::{BlockDevice, BlockError, BlockOp, BlockReply, BlockRequest, Completions, DeviceInfo};
use std::sync::{Arc, Mutex};

const DATA: u16 = NBD_REPLY_TYPE_OFFSET_DATA;
const HOLE: u16 = NBD_REPLY_TYPE_OFFSET_HOLE;

/// A device of which the test completes each request as it likes.
#[derive(Default)]
struct Manual(Mutex<Vec<(BlockRequest, Arc<dyn Completions>)>>);

impl BlockDevice for Manual {
    fn info(&self) -> DeviceInfo {
        DeviceInfo { size: 32 * MIB, sector_size: Default::default(), read_only: false, description: String::new() }
    }

    fn submit(&self, request: BlockRequest, completions: &Arc<dyn Completions>) {
        self.0.lock().expect("not poisoned").push((request, completions.clone()));
    }
}

impl Manual {
    fn waiting(&self) -> usize {
        self.0.lock().expect("not poisoned").len()
    }

    /// Waits for that read, and answers it with ones or with the error.
    fn answer(&self, (offset, len): (u64, u64), error: Option<BlockError>) {
        let is_it =
            |op: &BlockOp| matches!(*op, BlockOp::Read { offset: at, len: n } if (at, n.into()) == (offset, len));
        let place = || self.0.lock().expect("not poisoned").iter().position(|(request, _)| is_it(&request.op));
        until("the read is at the device", || place().is_some());
        let place = place().expect("it stays");
        let (request, completions) = self.0.lock().expect("not poisoned").remove(place);
        completions.complete(request.tag, error.map_or(Ok(BlockReply::Data(vec![vec![1; len as usize].into()])), Err));
    }
}

fn manual(limits: Limits) -> (Running, Arc<Manual>, Raw) {
    let (running, device) = (Running::new(limits), Arc::new(Manual::default()));
    running.add_device("disk", device.clone());
    let client = Raw::open_structured(&running, "disk");
    (running, device, client)
}

fn assert_data(client: &mut Raw, (offset, len): (u64, u64), is_final: bool) {
    let (kind, is_done, payload) = client.chunk();
    assert_eq!((kind, is_done, payload.len() as u64), (DATA, is_final, 8 + len));
    assert_eq!(payload[..8], offset.to_be_bytes());
}

fn assert_error(client: &mut Raw, error: u32) {
    let (kind, is_done, payload) = client.chunk();
    assert_eq!((kind, is_done, &payload[..4]), (NBD_REPLY_TYPE_ERROR, true, &error.to_be_bytes()[..]));
}

/// Returns when the server has looked at all that was sent before.
fn synchronise(client: &mut Raw) {
    client.send(&request(0, 99, 99, 0, 0));
    assert_error(client, NBD_EINVAL);
}

#[test]
fn a_long_read_is_fetched_as_the_client_takes_it_and_the_next_one_whole() {
    let (_running, device, mut client) = manual(Limits::default());
    client.send(&request(0, NBD_CMD_READ, 1, 0, 32 << 20));
    let slices = [(0, 1), (1, 1), (2, 2), (4, 4), (8, 8), (16, 16)].map(|(offset, len)| (offset * MIB, len * MIB));
    for slice in slices {
        synchronise(&mut client);
        assert_eq!(device.waiting(), 1);
        device.answer(slice, None);
        assert_data(&mut client, slice, slice.0 == 16 * MIB);
    }
    client.send(&request(0, NBD_CMD_READ, 2, 0, 32 << 20));
    device.answer((0, 32 * MIB), None);
    assert_data(&mut client, (0, 32 * MIB), true);
}

#[test]
fn a_read_that_must_not_be_fragmented_is_fetched_whole() {
    let (_running, device, mut client) = manual(Limits::default());
    client.send(&request(NBD_CMD_FLAG_DF, NBD_CMD_READ, 1, 0, 4 << 20));
    device.answer((0, 4 * MIB), None);
    assert_data(&mut client, (0, 4 * MIB), true);
}

#[test]
fn a_slice_that_fails_ends_its_read_with_the_error_and_the_connection_goes_on() {
    let (_running, device, mut client) = manual(Limits::default());
    client.send(&request(0, NBD_CMD_READ, 1, 0, 8 << 20));
    device.answer((0, MIB), None);
    assert_data(&mut client, (0, MIB), false);
    device.answer((MIB, MIB), Some(BlockError::Fenced));
    assert_error(&mut client, NBD_EIO);
    assert_eq!(device.waiting(), 0, "the rest is not read");
    client.send(&request(0, NBD_CMD_READ, 2, 0, 512));
    device.answer((0, 512), None);
    assert_data(&mut client, (0, 512), true);
}

#[test]
fn the_rest_that_a_write_has_begun_is_no_success_before_the_first_slice_is() {
    for error in [None, Some(BlockError::Fenced)] {
        let limits = Limits { shutdown_grace: std::time::Duration::ZERO, ..Limits::default() };
        let (_running, device, mut client) = manual(limits);
        client.send(&[request(0, NBD_CMD_READ, 1, 0, 4 << 20), request(0, NBD_CMD_TRIM, 2, 3 * MIB, 512)].concat());
        device.answer((MIB, 3 * MIB), None);
        synchronise(&mut client);
        device.answer((0, MIB), error.clone());
        if error.is_some() {
            assert_error(&mut client, NBD_EIO);
        } else {
            assert_data(&mut client, (0, MIB), false);
            assert_data(&mut client, (MIB, 3 * MIB), true);
        }
        synchronise(&mut client);
    }
}

#[test]
fn a_client_that_goes_between_two_slices_leaves_nothing_behind() {
    let (running, device, mut client) = manual(Limits::default());
    client.send(&request(0, NBD_CMD_READ, 1, 0, 32 << 20));
    device.answer((0, MIB), None);
    until("a reply is on its way", || client.has_reply());
    drop(client);
    until("the connection is gone", || {
        // One more may have been begun, if the kernel has taken the first.
        let begun = std::mem::take(&mut *device.0.lock().expect("not poisoned"));
        begun.into_iter().for_each(|(request, to)| to.complete(request.tag, Err(BlockError::Fenced)));
        running.server.connections() == 0 && Arc::strong_count(&device) == 2
    });
}

/// Reads the chunks of one reply: the data, and how much of it came as holes.
fn gather(client: &mut Raw, start: u64) -> (Vec<u8>, usize) {
    let (mut data, mut holes) = (Vec::new(), 0);
    loop {
        let (kind, is_done, payload) = client.chunk();
        assert_eq!(payload[..8], (start + data.len() as u64).to_be_bytes());
        if kind == HOLE {
            let len = u32::from_be_bytes(payload[8..].try_into().expect("four bytes")) as usize;
            data.resize(data.len() + len, 0);
            holes += len;
        } else {
            assert_eq!(kind, DATA);
            data.extend(&payload[8..]);
        }
        if is_done {
            return (data, holes);
        }
    }
}

#[test]
fn slices_at_any_offset_have_the_devices_bytes_and_all_its_holes() {
    const BLOCK: usize = 4096;
    let running = Running::new(Limits { read_bytes_first: 10_000, ..Limits::default() });
    let device = running.add("disk", MIB, false, Completing::Later { seed: 1 });
    let (mut dice, mut writer) = (Dice(1), Raw::open(&running, "disk"));
    for block in (0..MIB).step_by(3 * BLOCK) {
        writer.send(&[request(0, NBD_CMD_WRITE, 1, block, BLOCK as u32), dice.bytes(BLOCK)].concat());
        assert_eq!(writer.reply(), (0, 1));
    }
    for _ in 0..30 {
        let (offset, len) = (dice.below(MIB / 2), 1 + dice.below(100_000) as usize);
        let mut client = Raw::open_structured(&running, "disk");
        client.send(&request(0, NBD_CMD_READ, 1, offset, len as u32));
        let blocks = (offset as usize).div_ceil(BLOCK)..(offset as usize + len) / BLOCK;
        let expected = (device.contents(offset, len), blocks.filter(|block| block % 3 != 0).count() * BLOCK);
        assert!(gather(&mut client, offset) == expected, "{len} bytes at {offset}");
    }
}
