//! Cuts the changed ranges of one volume into pages.

use crate::page::{PAGE_BYTES_MAX, Page, Run};
use ashlar_types::mirror::Cursor;
use ashlar_types::{BLOCK_BYTES, LayerExtent, LayerId};
use bytes::Bytes;
use std::collections::VecDeque;

const RUNS_MAX: usize = 256;
/// Zeroes cost no bandwidth, but the replica has to record them.
const ZERO_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug)]
pub struct Pager {
    /// The start of the next page.
    next: Cursor,
    member: u32,
    size: u64,
    base: Option<LayerId>,
    /// The layers are known up to this offset.
    known: u64,
    changes: VecDeque<Run>,
}

/// A page whose data has yet to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    start: Cursor,
    end: Cursor,
    runs: Vec<Run>,
    is_full_copy: bool,
}

impl Pager {
    /// `base` is the [`fork`] of the two points, or `None` for a full copy. Layer ids rise and merges only move blocks
    /// up, so every changed block is in a layer with a higher id.
    pub fn new(start: Cursor, size: u64, base: Option<LayerId>) -> Pager {
        Pager { next: start, member: start.member, size, base, known: start.offset, changes: VecDeque::new() }
    }

    /// The offset and length of the range whose layers are still unknown.
    pub fn unknown(&self) -> Option<(u64, u64)> {
        (self.known < self.size).then(|| (self.known, self.size - self.known))
    }

    /// Takes the layers of the start of that range. For a full copy they must include those of a clone's parent.
    pub fn on_layers(&mut self, extents: &[LayerExtent]) {
        let mut reached = self.known;
        for extent in extents {
            reached += extent.len;
            // The data of a clone's parent can end inside a block. Whole blocks keep the digests of both sides equal.
            let end = reached.next_multiple_of(BLOCK_BYTES.into()).min(self.size);
            let is_changed =
                self.base.map_or(extent.has_data, |base| extent.layer.is_some_and(|layer| layer.id > base));
            if is_changed && end > self.known {
                append(&mut self.changes, Run { offset: self.known, len: end - self.known, is_zero: !extent.has_data });
            }
            self.known = end;
        }
    }

    /// The next page of the known range. A page without runs only advances the cursor.
    pub fn next_outline(&mut self) -> Option<Outline> {
        if self.next.member != self.member || self.next.offset == self.known {
            return None;
        }
        let (mut runs, mut data_room, mut zero_room) = (Vec::new(), PAGE_BYTES_MAX, ZERO_BYTES_MAX);
        while runs.len() < RUNS_MAX
            && data_room.min(zero_room) >= u64::from(BLOCK_BYTES)
            && let Some(run) = self.changes.pop_front()
        {
            let room = if run.is_zero { &mut zero_room } else { &mut data_room };
            let len = run.len.min(*room);
            *room -= len;
            runs.push(Run { len, ..run });
            if len < run.len {
                self.changes.push_front(Run { offset: run.offset + len, len: run.len - len, ..run });
            }
        }
        let end = match self.changes.front().map_or(self.known, |run| run.offset) {
            offset if offset < self.size => Cursor { member: self.member, offset },
            _ => Cursor { member: self.member + 1, offset: 0 },
        };
        Some(Outline { start: std::mem::replace(&mut self.next, end), end, runs, is_full_copy: self.base.is_none() })
    }
}

/// The highest layer that two stacks share, or 0 if there is none. Unless the volume was reverted between them, that is
/// the top layer of the older one. It is not merged away while both exist.
pub fn fork(older: &[LayerId], newer: &[LayerId]) -> LayerId {
    older.iter().copied().find(|layer| newer.contains(layer)).unwrap_or(LayerId(0))
}

/// Adds the blocks that a revert has undone to the `changes` of a point. `undone` has the layers of the base above the
/// fork, from the same offset on. Those blocks have to be read, because any older layer may have them now. The result
/// is as long as the shorter list.
pub fn with_undone(changes: &[LayerExtent], undone: &[LayerExtent]) -> Vec<LayerExtent> {
    let (mut changes, mut undone) = (changes.iter().copied(), undone.iter().copied());
    let (mut own, mut other, mut all) = (changes.next(), undone.next(), Vec::new());
    while let Some((change, old)) = own.zip(other) {
        let len = change.len.min(old.len);
        let is_undone = change.layer.is_none() && old.layer.is_some();
        all.push(if is_undone { LayerExtent { len, has_data: true, ..old } } else { LayerExtent { len, ..change } });
        let rest = |extent: LayerExtent| (extent.len > len).then(|| LayerExtent { len: extent.len - len, ..extent });
        (own, other) = (rest(change).or_else(|| changes.next()), rest(old).or_else(|| undone.next()));
    }
    all
}

impl Outline {
    /// The offset and length of each range to read.
    pub fn reads(&self) -> impl Iterator<Item = (u64, u32)> + '_ {
        self.runs.iter().filter(|run| !run.is_zero).map(|run| (run.offset, run.len as u32))
    }

    /// Takes the results of the reads, in order. Blocks that contain only zeroes travel as holes.
    pub fn fill(self, pieces: &[Bytes]) -> Page {
        static ZEROES: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
        assert!(self.reads().map(|(_, len)| len as usize).eq(pieces.iter().map(Bytes::len)), "one piece for each read");
        let (mut runs, mut blocks, mut unused) = (VecDeque::new(), Vec::new(), pieces.iter());
        for run in self.runs {
            if run.is_zero {
                append(&mut runs, run);
                continue;
            }
            let piece = unused.next().expect("checked above");
            for (offset, block) in (run.offset..).step_by(ZEROES.len()).zip(piece.chunks(ZEROES.len())) {
                let is_zero = block == &ZEROES[..block.len()];
                if !(is_zero && self.is_full_copy) {
                    append(&mut runs, Run { offset, len: block.len() as u64, is_zero });
                }
                blocks.extend((!is_zero).then_some(block));
            }
        }
        let data = match pieces {
            [only] if only.len().div_ceil(ZEROES.len()) == blocks.len() => only.clone(),
            _ => blocks.concat().into(),
        };
        Page { start: self.start, end: self.end, runs: runs.into(), data }
    }
}

fn append(runs: &mut VecDeque<Run>, run: Run) {
    match runs.back_mut() {
        Some(last) if last.is_zero == run.is_zero && last.offset + last.len == run.offset => last.len += run.len,
        _ => runs.push_back(run),
    }
}
