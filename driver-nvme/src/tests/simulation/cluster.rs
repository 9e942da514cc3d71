//! The metadata service and the OSDs, as far as a gateway sees them.

use super::host::{PATHS, name};
use crate::{HostList, Reservations};
use ashlar_types::{BlockError, BlockOp, BlockReply};
use bytes::Buf;

#[derive(Default)]
pub struct Cluster {
    pub owner: usize,
    pub generation: u64,
    /// The owner's session. The OSDs refuse those below `barrier`, which follows it.
    pub session: u64,
    pub barrier: u64,
    pub reservations: Reservations,
    is_second_host_detached: bool,
    /// The operator or the first host has been told so.
    pub is_second_host_fenced: bool,
    /// Each host's last stamp.
    pub blocks: [u64; 2],
}

impl Cluster {
    pub fn move_to(&mut self, owner: usize) {
        (self.owner, self.generation, self.session) = (owner, self.generation + 1, self.session + 1);
    }

    pub fn detach_second_host(&mut self) {
        self.is_second_host_detached = true;
        self.move_to(self.owner);
    }

    pub fn pass_barrier(&mut self) {
        self.barrier = self.session;
        self.is_second_host_fenced |= self.is_second_host_detached;
    }

    pub fn hosts(&self) -> HostList {
        let hosts = 0..if self.is_second_host_detached { 1 } else { 2 };
        let names = hosts.flat_map(|host| (0..PATHS).map(move |path| name(host, path)));
        HostList(names.map(|name| (Some(name), Default::default())).collect())
    }

    pub fn write(&mut self, session: u64, op: BlockOp) -> Result<Result<BlockReply, BlockError>, String> {
        let BlockOp::Write { offset, mut data } = op else { panic!("hosts only write") };
        let (host, stamp) = (offset as usize / 512, data.get_u64());
        if session < self.barrier {
            return Ok(Err(BlockError::Fenced));
        }
        if stamp < self.blocks[host] || (host == 1 && self.is_second_host_fenced) {
            return Err(format!("stamp {stamp} of host {host} landed after {}, or after its fence", self.blocks[host]));
        }
        self.blocks[host] = stamp;
        Ok(Ok(BlockReply::Done))
    }
}
