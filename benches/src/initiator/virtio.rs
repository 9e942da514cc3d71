//! Block requests in one virtqueue of a vhost-user back end. The buffer is the guest's spare memory.

use super::{Initiator, Request, SECTOR_BYTES};
use ashlar_guest::{Guest, NEXT, WRITE};
use std::io;
use std::path::Path;

/// QEMU's default.
const QUEUE_SIZE: u16 = 128;
/// Header, data and status.
const DESCRIPTORS_PER_REQUEST: u16 = 3;

#[derive(Debug)]
pub struct Virtio(Guest);

impl Virtio {
    pub fn connect(socket: &Path) -> io::Result<Virtio> {
        Virtio::connect_guest(Guest::new(1, QUEUE_SIZE), socket)
    }

    /// `qemu-storage-daemon` keeps no record of the requests in flight.
    pub fn connect_to_qemu(socket: &Path) -> io::Result<Virtio> {
        let mut guest = Guest::new(1, QUEUE_SIZE);
        guest.keeps_inflight = false;
        Virtio::connect_guest(guest, socket)
    }

    fn connect_guest(mut guest: Guest, socket: &Path) -> io::Result<Virtio> {
        guest.connect(socket).map_err(io::Error::other)?;
        Ok(Virtio(guest))
    }
}

impl Initiator for Virtio {
    const PROTOCOL: &str = "vhost-user";

    fn queue(&mut self, request: Request) {
        let queue = &mut self.0.queues[0];
        let head = request.slot as u16 * DESCRIPTORS_PER_REQUEST;
        // VIRTIO_BLK_T_IN is 0 and VIRTIO_BLK_T_OUT is 1.
        let header = [u64::from(request.is_write), request.offset / u64::from(SECTOR_BYTES)];
        queue.put(queue.header(head), header.map(u64::to_le_bytes).as_flattened());
        let flags = if request.is_write { NEXT } else { NEXT | WRITE };
        let data = (request.buffer().start as u64, request.len, flags, head + 2);
        queue.describe(head, &[(queue.header(head), 16, NEXT, head + 1), data, (queue.status(head), 1, WRITE, 0)]);
        queue.offer(head);
    }

    fn complete(&mut self, slots: &mut Vec<usize>) -> io::Result<()> {
        let queue = &mut self.0.queues[0];
        queue.kick();
        queue.await_used();
        while let Some(used) = queue.take_used() {
            if used.status != 0 {
                return Err(io::Error::other(format!("a request ended with status {}", used.status)));
            }
            slots.push(usize::from(used.head / DESCRIPTORS_PER_REQUEST));
        }
        Ok(())
    }

    fn set_buffer(&mut self, data: &[u8]) {
        self.0.queues[0].put(0, data);
    }

    fn buffer(&self, len: usize) -> Vec<u8> {
        self.0.queues[0].get(0, len)
    }
}
