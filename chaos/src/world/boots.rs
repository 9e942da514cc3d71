//! R28: a guest reads blocks that its clone has never written, as one does that boots. The usual workload writes all
//! its blocks too soon for the clone's map to matter.

use super::World;
use crate::clock::{Instant, MS};
use crate::workload::Request;
use ashlar_history::{OpKind, SECTORS_PER_BLOCK};
use ashlar_types::BLOCKS_PER_CHUNK;
use ashlar_types::rng::Rng;

const BLOCKS: u64 = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Boot {
    volume: u32,
    client: u32,
    first_block: u64,
    /// That client only reads until then. Its successor writes at once.
    writes_from: Instant,
    until: Instant,
}

impl World {
    /// Sends the requests to a client's volume to fresh blocks for a while, unless another boot is under way.
    pub fn boot_guest(&mut self, client: u32, reading: Instant, rng: &mut Rng) -> bool {
        let is_free = self.boot.is_none_or(|boot| boot.until <= self.now);
        if is_free {
            let (volume, writes_from) = (self.clients[&client].volume, self.now + reading);
            let first_block = rng.below(u64::from(BLOCKS_PER_CHUNK) - BLOCKS);
            self.boot = Some(Boot { volume, client, first_block, writes_from, until: writes_from + 150 * MS });
        }
        is_free
    }

    pub(super) fn redirect_for_boot(&self, id: u32, request: Request) -> Request {
        let is_booting = |boot: &Boot| self.now < boot.until && self.clients[&id].volume == boot.volume;
        let Some(boot) = self.boot.filter(is_booting) else { return request };
        let may_write = id != boot.client || boot.writes_from <= self.now;
        let kind = if may_write && request.kind == OpKind::Write { OpKind::Write } else { OpKind::Read };
        let (block, skipped) =
            (boot.first_block + self.stats.requests % BLOCKS, request.first_sector % SECTORS_PER_BLOCK);
        let sectors = request.sectors.min(SECTORS_PER_BLOCK - skipped);
        Request { kind, first_sector: block * SECTORS_PER_BLOCK + skipped, sectors }
    }
}
