//! Blocks that nobody can read, so that members join with placeholders. They come back in the end: then every read must succeed and every copy and
//! shard must be whole, which shows that nothing was destroyed and no placeholder was ever taken for data.

use super::{Phase, World};
use crate::aim::Aim;
use crate::clock::{Instant, MS};
use ashlar_osd_core::format::log_record::pushed_crcs;
use ashlar_osd_core::format::placeholder::is_placeholder;
use ashlar_osd_core::{DiskOp, LOST_AFTER};
use ashlar_sim_disk::SimDisk;
use ashlar_types::rng::Rng;
use ashlar_types::{BLOCK_BYTES, Crc, Duration};
use ashlar_wire::{CodedPush, Message, PushedStripes};

const BLOCK: usize = BLOCK_BYTES as usize;

/// Reads fail of clients' data whose checksum has this remainder: all copies of a block alike, and shards at random.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hidden {
    one_of: u64,
    remainder: u64,
    until: Instant,
}

impl Hidden {
    pub(super) fn hits(&self, op: &DiskOp, disk: &SimDisk, now: Instant) -> bool {
        let DiskOp::Read { at, len } = *op else { return false };
        let is_hidden = |block: &[u8; BLOCK]| {
            super::osd::is_data(block) && u64::from(Crc::of(block).0) % self.one_of == self.remainder
        };
        now < self.until && disk.read_now(at, len).is_ok_and(|data| data.as_chunks::<BLOCK>().0.iter().any(is_hidden))
    }
}

/// Short enough for an episode, where that is the aim.
pub(super) fn lost_after(aim: Option<Aim>) -> Duration {
    if matches!(aim, Some(Aim::LostBlocks | Aim::LostShards)) { Duration::from_millis(100) } else { LOST_AFTER }
}

pub(super) fn placeholders_in(message: &Message) -> u64 {
    let (push, stripes) = match message {
        Message::Push(push) => (push, &PushedStripes::default()),
        Message::CodedPush(CodedPush { push, stripes }) => (push, stripes),
        _ => return 0,
    };
    let blocks = push.payload.as_chunks::<BLOCK>().0.iter().zip(pushed_crcs(&push.blocks, stripes));
    blocks.filter(|&(block, crc)| is_placeholder(block, crc)).count() as u64
}

impl World {
    pub fn hide_blocks(&mut self, span: Instant, rng: &mut Rng) {
        let one_of = *rng.choose(&[3, 10, 30]).expect("not empty");
        let hidden = Hidden { one_of, remainder: rng.below(one_of), until: self.now + span };
        self.trace(|| format!("one of {one_of} blocks cannot be read for {} ms", span / MS));
        self.osds.values_mut().for_each(|osd| osd.trouble.hidden = Some(hidden));
    }

    /// Whether a request may fail for want of a good copy: until all who have one are in sync again.
    pub(super) fn may_lack_blocks(&self) -> bool {
        (self.aim() == Some(Aim::LostBlocks) || self.has_lost_a_disk())
            && matches!(self.phase, Phase::Load | Phase::Heal)
    }
}
