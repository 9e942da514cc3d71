//! Load over one NVMe/TCP queue, without authentication or digests.

use super::{BUFFER_BYTES, Initiator, Request, SECTOR_BYTES};
use ashlar_memory_disk::nvme::{Command, Controller};
use std::collections::BTreeMap;
use std::io;

#[derive(Debug)]
pub struct Nvme {
    controller: Controller,
    buffer: Vec<u8>,
    /// By command id.
    requests: BTreeMap<u16, Request>,
}

impl Nvme {
    pub fn connect(address: &str, subsystem: &str) -> io::Result<Nvme> {
        let controller = Controller::connect(address, subsystem, "nqn.2026-12.io.ashlar:bench", false)?;
        Ok(Nvme { controller, buffer: vec![0; BUFFER_BYTES], requests: BTreeMap::new() })
    }
}

impl Initiator for Nvme {
    const PROTOCOL: &str = "NVMe/TCP";

    fn queue(&mut self, request: Request) {
        let (lba, data) = (request.offset / u64::from(SECTOR_BYTES), &self.buffer[request.buffer()]);
        let command = if request.is_write { Command::write(lba, data) } else { Command::read(lba, data.len()) };
        self.requests.insert(self.controller.io.queue.send(command), request);
    }

    fn complete(&mut self, slots: &mut Vec<usize>) -> io::Result<()> {
        let first = self.controller.io.wait()?;
        for completion in std::iter::once(first).chain(self.controller.io.queue.completions.drain(..)) {
            let completion = completion.succeeded()?;
            let request = self.requests.remove(&completion.id).expect("the queue has checked the id");
            if !request.is_write {
                self.buffer[request.buffer()].copy_from_slice(&completion.data);
            }
            slots.push(request.slot);
        }
        Ok(())
    }

    fn set_buffer(&mut self, data: &[u8]) {
        self.buffer[..data.len()].copy_from_slice(data);
    }

    fn buffer(&self, len: usize) -> Vec<u8> {
        self.buffer[..len].to_vec()
    }
}
