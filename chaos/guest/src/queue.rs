//! The driver's side of a split virtqueue (Virtio 1.2, 2.7) with block requests (5.2.6) in it.

use crate::PATIENCE;
use std::os::fd::AsRawFd;
use std::sync::atomic::{Ordering, fence};
use vhost::vhost_user::{Frontend, VhostUserFrontend};
use vhost::{VhostBackend, VringConfigData};
use vm_memory::{Bytes, GuestAddress, GuestMemoryBackend, GuestMemoryMmap};
use vmm_sys_util::epoll::{ControlOperation, Epoll, EpollEvent, EventSet};
use vmm_sys_util::eventfd::{EFD_CLOEXEC, EFD_NONBLOCK, EventFd};

pub const NEXT: u16 = 1;
pub const WRITE: u16 = 2;
pub const INDIRECT: u16 = 4;

// Of a queue's part of the memory. Each third descriptor is the head of a request, with a header and a buffer of its own.
const AVAILABLE_AT: u64 = 16 << 10;
const USED_AT: u64 = 20 << 10;
const HEADERS_AT: u64 = 32 << 10;
const HEADER_BYTES: u64 = 32;
const BUFFERS_AT: u64 = 64 << 10;
const BUFFER_BYTES: u64 = 64 << 10;
pub(crate) const BYTES: u64 = 32 << 20;

/// Address, length, flags, next.
pub type Descriptor = (u64, u32, u16, u16);

#[derive(Clone, Debug)]
pub struct Request {
    pub kind: u32,
    pub sector: u64,
    /// What the device is to read, or else how much it may write.
    pub data: Vec<u8>,
    pub room: u32,
}

impl Request {
    pub fn read(offset: u64, len: u32) -> Request {
        Request { kind: 0, sector: offset / 512, data: Vec::new(), room: len }
    }

    pub fn write(offset: u64, data: &[u8]) -> Request {
        Request { kind: 1, sector: offset / 512, data: data.to_vec(), room: 0 }
    }

    pub fn flush() -> Request {
        Request { kind: 4, ..Request::read(0, 0) }
    }

    pub fn identify() -> Request {
        Request { kind: 8, ..Request::read(0, 20) }
    }

    pub fn discard(offset: u64, len: u32) -> Request {
        Request { kind: 11, ..Request::zeroes(offset, len, false) }
    }

    pub fn zeroes(offset: u64, len: u32, unmap: bool) -> Request {
        let range = [&(offset / 512).to_le_bytes()[..], &(len / 512).to_le_bytes(), &u32::from(unmap).to_le_bytes()];
        Request { kind: 13, ..Request::write(0, &range.concat()) }
    }

    pub fn header(&self) -> Vec<u8> {
        [u64::from(self.kind).to_le_bytes(), self.sector.to_le_bytes()].concat()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub head: u16,
    pub status: u8,
    /// What the device says that it has written, without the status.
    pub data: Vec<u8>,
}

/// A completed request whose data is still in the guest's memory.
#[derive(Clone, Copy, Debug)]
pub struct Used {
    pub head: u16,
    pub status: u8,
    /// The bytes that the device has written, including the status.
    pub len: u32,
}

#[derive(Debug)]
pub struct Queue {
    /// The address under which the used ring is to be marked in a dirty log. Default: its guest address.
    pub used_log_address: u64,
    memory: GuestMemoryMmap,
    at: u64,
    size: u16,
    has_event_index: bool,
    available: u16,
    /// The available index when a kick was last considered.
    kicked: u16,
    used: u16,
    /// By head.
    is_out: Vec<bool>,
    kick: EventFd,
    call: EventFd,
    error: EventFd,
    calls: Epoll,
}

impl Queue {
    pub(crate) fn new(memory: GuestMemoryMmap, at: u64, size: u16) -> Queue {
        let [kick, call, error] = [(); 3].map(|()| EventFd::new(EFD_NONBLOCK | EFD_CLOEXEC).expect("an eventfd"));
        let calls = Epoll::new().expect("an epoll");
        let edges = EpollEvent::new(EventSet::IN | EventSet::EDGE_TRIGGERED, 0);
        calls.ctl(ControlOperation::Add, call.as_raw_fd(), edges).expect("an eventfd can be waited for");
        let is_out = vec![false; size.into()];
        let (available, kicked, used) = (0, 0, 0);
        Queue {
            used_log_address: at + USED_AT,
            memory,
            at,
            size,
            has_event_index: true,
            available,
            kicked,
            used,
            is_out,
            kick,
            call,
            error,
            calls,
        }
    }

    pub(crate) fn addresses(&self, is_logged: bool) -> VringConfigData {
        let address = |at| self.memory.get_host_address(GuestAddress(self.at + at)).expect("mapped") as u64;
        VringConfigData {
            queue_max_size: self.size,
            queue_size: self.size,
            desc_table_addr: address(0),
            avail_ring_addr: address(AVAILABLE_AT),
            used_ring_addr: address(USED_AT),
            flags: is_logged.into(),
            log_addr: Some(self.used_log_address),
        }
    }

    pub(crate) fn start(
        &mut self,
        front: &mut Frontend,
        index: usize,
        base: u16,
        events: bool,
        is_logged: bool,
    ) -> vhost::Result<()> {
        self.has_event_index = events;
        front.set_vring_err(index, &self.error)?;
        front.set_vring_num(index, self.size)?;
        front.set_vring_base(index, base)?;
        front.set_vring_addr(index, &self.addresses(is_logged))?;
        front.set_vring_kick(index, &self.kick)?;
        front.set_vring_enable(index, true)?;
        front.set_vring_call(index, &self.call)
    }

    pub(crate) fn clear(&mut self) {
        self.put(self.at, &[0; HEADERS_AT as usize]);
        (self.available, self.kicked, self.used) = (0, 0, 0);
        self.is_out.fill(false);
    }

    pub fn size(&self) -> u16 {
        self.size
    }

    /// How many requests the device has returned, modulo 2^16.
    pub fn used_index(&self) -> u16 {
        self.load(USED_AT + 2)
    }

    /// Whether the device has said that it can't go on, since this was last asked.
    pub fn has_failed(&self) -> bool {
        self.error.read().is_ok()
    }

    /// Gives its head.
    pub fn submit(&mut self, request: &Request) -> u16 {
        let head = self.add(request);
        self.kick();
        head
    }

    /// Without a kick.
    pub fn add(&mut self, request: &Request) -> u16 {
        let head = (0..self.size - 2).step_by(3).find(|head| !self.is_out[usize::from(*head)]).expect("room");
        let (header, buffer) = (self.header(head), self.buffer(head));
        assert!(request.data.len().max(request.room as usize) <= BUFFER_BYTES as usize);
        self.put(header, &request.header());
        self.put(buffer, &request.data);
        let data = match request.room {
            0 => (buffer, request.data.len() as u32, NEXT, head + 2),
            room => (buffer, room, NEXT | WRITE, head + 2),
        };
        self.describe(head, &[(header, 16, NEXT, head + 1), data, (self.status(head), 1, WRITE, 0)]);
        self.offer(head);
        head
    }

    /// Writes descriptors to the queue's table.
    pub fn describe(&self, first: u16, descriptors: &[Descriptor]) {
        self.put_table(self.at + u64::from(first) * 16, descriptors);
    }

    pub fn put_table(&self, at: u64, descriptors: &[Descriptor]) {
        for (at, (address, len, flags, next)) in (at..).step_by(16).zip(descriptors) {
            let rest = u64::from(*len) | u64::from(*flags) << 32 | u64::from(*next) << 48;
            self.put(at, [address.to_le_bytes(), rest.to_le_bytes()].as_flattened());
        }
    }

    /// Makes any head available, without a kick.
    pub fn offer(&mut self, head: u16) {
        if head < self.size {
            self.put(self.status(head), &[0xff]);
            self.is_out[usize::from(head)] = true;
        }
        self.store(AVAILABLE_AT + 4 + u64::from(self.available % self.size) * 2, head);
        self.advance(1);
    }

    /// Moves the available index, whatever the ring holds.
    pub fn advance(&mut self, entries: u16) {
        self.available = self.available.wrapping_add(entries);
        self.store(AVAILABLE_AT + 2, self.available);
    }

    /// Notifies the device if it has asked for that (2.7.10), and returns whether it has.
    pub fn kick(&mut self) -> bool {
        fence(Ordering::SeqCst);
        let (old, new) = (std::mem::replace(&mut self.kicked, self.available), self.available);
        let event = self.load(USED_AT + 4 + u64::from(self.size) * 8);
        let is_wanted = match self.has_event_index {
            true => new.wrapping_sub(event).wrapping_sub(1) < new.wrapping_sub(old),
            false => self.load(USED_AT) & 1 == 0,
        };
        if is_wanted {
            self.kick.write(1).expect("an eventfd");
        }
        is_wanted
    }

    /// The next that is returned. Sleeps until the interrupt comes if there is none yet.
    pub fn answer(&mut self) -> Answer {
        self.await_used();
        self.try_answer().expect("the used ring has an entry")
    }

    /// Sleeps until the device has returned a request.
    pub fn await_used(&self) {
        while self.used_index() == self.used {
            self.store(AVAILABLE_AT + 4 + u64::from(self.size) * 2, self.used);
            fence(Ordering::SeqCst);
            if self.used_index() == self.used {
                let woken = self.calls.wait(PATIENCE.as_millis() as i32, &mut [EpollEvent::default()]);
                assert!(!matches!(woken, Ok(0)), "no interrupt; returned: {}, seen: {}", self.used_index(), self.used);
            }
        }
    }

    pub fn try_answer(&mut self) -> Option<Answer> {
        let Used { head, status, len } = self.take_used()?;
        Some(Answer { head, status, data: self.get(self.buffer(head), (len as usize - 1).min(BUFFER_BYTES as usize)) })
    }

    /// Like [`Queue::try_answer`], without copying the data.
    pub fn take_used(&mut self) -> Option<Used> {
        if self.used_index() == self.used {
            return None;
        }
        let entry = GuestAddress(self.at + USED_AT + 4 + u64::from(self.used % self.size) * 8);
        let [head, len]: [u32; 2] = self.memory.read_obj(entry).expect("mapped");
        self.used = self.used.wrapping_add(1);
        assert!(std::mem::take(&mut self.is_out[head as usize]), "{head} is returned, and was not in flight");
        let head = head as u16;
        Some(Used { head, status: self.memory.read_obj(GuestAddress(self.status(head))).expect("mapped"), len })
    }

    /// Where the request with this head has them.
    pub fn header(&self, head: u16) -> u64 {
        self.at + HEADERS_AT + u64::from(head) * HEADER_BYTES
    }

    pub fn status(&self, head: u16) -> u64 {
        self.header(head) + 16
    }

    pub fn buffer(&self, head: u16) -> u64 {
        self.at + BUFFERS_AT + u64::from(head / 3) * BUFFER_BYTES
    }

    pub fn put(&self, address: u64, bytes: &[u8]) {
        self.memory.write_slice(bytes, GuestAddress(address)).expect("mapped");
    }

    pub fn get(&self, address: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.memory.read_slice(&mut bytes, GuestAddress(address)).expect("mapped");
        bytes
    }

    fn load(&self, at: u64) -> u16 {
        self.memory.load(GuestAddress(self.at + at), Ordering::Acquire).expect("mapped")
    }

    fn store(&self, at: u64, value: u16) {
        self.memory.store(value, GuestAddress(self.at + at), Ordering::Release).expect("mapped");
    }
}
