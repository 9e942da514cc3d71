//! The server's loop against a model of the kernel's queue. `tests/ublk/run` tests it against Linux.

use super::*;
use crate::queue::Descriptor;
use ashlar_types::{BlockOp, DeviceInfo};
use bytes::Bytes;
use libublk_rs_sys as sys;
use std::collections::VecDeque;

const DEPTH: u16 = 4;
const BUFFER_BYTES: usize = 4096;

#[derive(Default)]
struct Model {
    requests: VecDeque<(u16, Descriptor)>,
    buffers: Vec<Vec<u8>>,
    unsubmitted: Vec<(u16, i32)>,
    results: Vec<(u16, i32)>,
}

impl Queue for Model {
    fn next(&mut self) -> io::Result<Option<(u16, Descriptor)>> {
        Ok(self.requests.pop_front())
    }

    fn buffer(&mut self, tag: u16) -> &mut [u8] {
        &mut self.buffers[usize::from(tag)]
    }

    fn commit(&mut self, tag: u16, result: i32) {
        self.unsubmitted.push((tag, result));
    }

    fn submit(&mut self) -> io::Result<bool> {
        self.results.append(&mut self.unsubmitted);
        Ok(true)
    }

    fn is_over(&self) -> bool {
        false
    }
}

/// Keeps requests for the test to complete.
#[derive(Default)]
struct Device(Mutex<Vec<BlockOp>>);

impl BlockDevice for Device {
    fn info(&self) -> DeviceInfo {
        DeviceInfo { size: 1 << 30, sector_size: Default::default(), read_only: false, description: String::new() }
    }

    fn submit(&self, request: BlockRequest, _: &Arc<dyn Completions>) {
        self.0.lock().expect("no panic").push(request.op);
    }
}

struct Rig {
    session: Session<Model>,
    device: Arc<Device>,
}

impl Rig {
    fn new() -> Rig {
        let model = Model { buffers: vec![vec![7; BUFFER_BYTES]; DEPTH.into()], ..Model::default() };
        let device = Arc::new(Device::default());
        Rig { session: Session::new(model, DEPTH, device.clone(), Arc::default()), device }
    }

    /// Returns the results that the kernel has been given meanwhile.
    fn settle(&mut self) -> Vec<(u16, i32)> {
        while !self.session.turn(Waker::noop()).expect("the model never fails") {}
        std::mem::take(&mut self.session.queue.results)
    }

    fn request(&mut self, tag: u16, op_flags: u32, start_sector: u64, nr_sectors: u32) -> Vec<(u16, i32)> {
        self.session.queue.requests.push_back((tag, Descriptor { op_flags, nr_sectors, start_sector, addr: 0 }));
        self.settle()
    }

    fn complete(&mut self, tag: u64, result: Result<BlockReply, BlockError>) -> Vec<(u16, i32)> {
        self.session.inbox.complete(tag, result);
        self.settle()
    }

    fn enter(&mut self, mode: Mode) -> Vec<(u16, i32)> {
        self.session.inbox.post(|mail| mail.mode = mode);
        self.settle()
    }

    fn submitted(&self) -> Vec<BlockOp> {
        std::mem::take(&mut self.device.0.lock().expect("no panic"))
    }
}

fn data(lengths: &[usize]) -> Result<BlockReply, BlockError> {
    Ok(BlockReply::Data((1..).zip(lengths).map(|(byte, length)| Bytes::from(vec![byte; *length])).collect()))
}

#[test]
fn requests_reach_the_device_and_complete_in_its_order() {
    let mut rig = Rig::new();
    assert_eq!(rig.request(0, sys::UBLK_IO_OP_WRITE | sys::UBLK_IO_F_FUA, 8, 1), []);
    rig.request(1, sys::UBLK_IO_OP_READ, 1, 2);
    rig.request(2, sys::UBLK_IO_OP_DISCARD, 0, 1 << 21);
    rig.request(3, sys::UBLK_IO_OP_WRITE_ZEROES | sys::UBLK_IO_F_NOUNMAP, 2, 16);
    assert!(matches!(
        &rig.submitted()[..],
        [
            BlockOp::Write { offset: 4096, data },
            BlockOp::Read { offset: 512, len: 1024 },
            BlockOp::Discard { offset: 0, len: 0x4000_0000 },
            BlockOp::WriteZeroes { offset: 1024, len: 8192, keep_allocated: true },
        ] if data[..] == [7; 512]
    ));
    assert_eq!(rig.complete(2, Ok(BlockReply::Done)), [(2, 0)]);
    assert_eq!(rig.complete(1, data(&[24, 1000])), [(1, 1024)]);
    assert_eq!(rig.session.queue.buffers[1][..1024], [&[1; 24][..], &[2; 1000]].concat());
    assert_eq!(rig.complete(0, Ok(BlockReply::Done)), [(0, 512)]);
    assert_eq!(rig.complete(3, Err(BlockError::NoSpace)), [(3, -libc::ENOSPC)]);
}

#[test]
fn a_read_never_returns_what_its_buffer_held_before() {
    for lengths in [&[512][..], &[1024, 1], &[]] {
        let mut rig = Rig::new();
        rig.request(0, sys::UBLK_IO_OP_READ, 0, 2);
        assert_eq!(rig.complete(0, data(lengths)), [(0, -libc::EIO)]);
    }
}

#[test]
fn impossible_requests_fail_without_reaching_the_device() {
    let mut rig = Rig::new();
    assert_eq!(rig.request(0, sys::UBLK_IO_OP_READ, 0, 9), [(0, -libc::EINVAL)]);
    assert_eq!(rig.request(0, sys::UBLK_IO_OP_WRITE, u64::MAX, 1), [(0, -libc::EINVAL)]);
    assert_eq!(rig.request(0, sys::UBLK_IO_OP_ZONE_RESET, 0, 1), [(0, -libc::EOPNOTSUPP)]);
    assert!(rig.submitted().is_empty());
}

#[test]
fn an_ending_server_leaves_unfinished_requests_to_the_next() {
    let mut rig = Rig::new();
    (0..2).for_each(|tag| drop(rig.request(tag, sys::UBLK_IO_OP_WRITE, 0, 1)));
    rig.enter(Mode::Paused);
    assert_eq!(rig.request(2, sys::UBLK_IO_OP_WRITE, 0, 1), []);
    assert_eq!(rig.complete(0, Ok(BlockReply::Done)), [(0, 512)]);
    assert!(!rig.session.is_quiet());
    assert_eq!(rig.complete(1, Err(BlockError::ShuttingDown)), []);
    assert!(rig.session.is_quiet());
    assert_eq!(rig.submitted().len(), 2);
}

#[test]
fn a_failing_server_answers_each_request_once_without_the_device() {
    let mut rig = Rig::new();
    rig.request(0, sys::UBLK_IO_OP_READ, 0, 1);
    assert_eq!(rig.enter(Mode::Failing), [(0, -libc::EIO)]);
    assert_eq!(rig.request(0, sys::UBLK_IO_OP_READ, 8, 1), [(0, -libc::EIO)]);
    assert_eq!(rig.complete(0, data(&[512])), []);
    assert_eq!(rig.submitted().len(), 1);
}
