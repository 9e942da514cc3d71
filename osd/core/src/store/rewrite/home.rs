//! Finds the way to make a quarter contiguous by moving only its overwritten blocks. A block's *home* is the address
//! that it would have in line with its neighbours. Usually its previous version lay there, and has left a hole.

use crate::format::BlockAddr;
use crate::format::index_page::{SLOTS, Slot};
use crate::store::allocator::{Allocator, EXTENT_BLOCKS};

/// Each piece has a home of its own, since a quarter may have been written to several extents.
const PIECE_SLOTS: usize = EXTENT_BLOCKS as usize;
/// Fewer blocks than this in line may be there by chance.
const IN_LINE_MIN: usize = 4;

/// Returns the blocks that can go home now, or `None` if the quarter would stay scattered even with those whose homes
/// this checkpoint frees. `old` is the index page, and `slots` is that page with the checkpoint's changes.
pub(super) fn homes(
    old: &[Slot; SLOTS],
    slots: &[Slot; SLOTS],
    allocator: &Allocator,
    extents_max: u16,
) -> Option<Vec<(u8, BlockAddr)>> {
    let bases: Vec<Option<u64>> = slots.chunks(PIECE_SLOTS).map(base_of).collect();
    let (mut moves, mut extents, mut next) = (Vec::new(), 0, 0);
    for (slot, addr) in slots.iter().enumerate().filter_map(|(slot, state)| Some((slot, state.addr()?))) {
        let home = bases[slot / PIECE_SLOTS].map(|base| BlockAddr(base + (slot % PIECE_SLOTS) as u64));
        let place = match home.filter(|home| home.0 < allocator.blocks()) {
            Some(home) if allocator.is_free(home) => {
                moves.push((slot as u8, home));
                home
            }
            Some(home) if old[slot].addr() == Some(home) => home,
            _ => addr,
        };
        if allocator.is_avoided(place) {
            return None;
        }
        extents += u16::from(place.0 != next);
        next = place.0 + 1;
    }
    (extents <= extents_max).then_some(moves)
}

/// The home of a piece's first slot, on which most of its blocks agree.
fn base_of(piece: &[Slot]) -> Option<u64> {
    let mut bases: Vec<u64> = (0..).zip(piece).filter_map(|(nth, state)| state.addr()?.0.checked_sub(nth)).collect();
    bases.sort_unstable();
    let in_line = bases.chunk_by(|a, b| a == b).max_by_key(|in_line| in_line.len())?;
    (in_line.len() >= IN_LINE_MIN).then_some(in_line[0])
}
