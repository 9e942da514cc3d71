//! The flash's part of a wipe. When an erasure ends, neither device holds an older version of any block that was
//! written before it began. It waits for the mover, and then zeroes the buffer's old entries and the dropped copies.

use super::copies::slots_of;
use super::io::Task;
use super::{Hybrid, zero_block};
use crate::format::hybrid::Medium;
use crate::format::{BlockAddr, Run, is_blank};
use crate::store::batch::BatchData;
use std::collections::BTreeSet;
use std::ops::Range;

const PIECE_BLOCKS: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Choosing,
    Reading,
    Zeroing,
    Flushing,
    Verifying,
    /// The new entries before this position have replaced old ones, and must become durable.
    Overtaken(u64),
    LastFlush,
}

#[derive(Debug)]
struct Erasure {
    step: Step,
    /// The positions of the buffer that are left. They are erased from the newest on, away from the advancing head.
    positions: Range<u64>,
    sets: BTreeSet<usize>,
    piece: Vec<BlockAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Eraser {
    erasure: Option<Erasure>,
    /// The buffer's head when the last erasure began.
    head: u64,
    /// Where the next erasure begins: at that head, or at the first piece that did not read back as zeroes.
    next: u64,
    held_position: Option<u64>,
    unverified: u64,
}

impl Eraser {
    pub(super) fn waits_for_tail(&self, tail: u64) -> bool {
        tail < self.head
    }

    /// The first position of the piece that is being zeroed, which new entries must not reach.
    pub(super) fn held_position(&self) -> Option<u64> {
        self.held_position
    }
}

impl Hybrid {
    pub(in crate::store) fn begin_erasure(&mut self) {
        assert!(self.eraser.erasure.is_none(), "one wipe runs at a time");
        let (positions, sets) = (self.eraser.next..self.buffer.head, std::mem::take(&mut self.copies.unerased));
        let erasure = Some(Erasure { step: Step::Choosing, positions, sets, piece: Vec::new() });
        self.eraser = Eraser { erasure, head: self.buffer.head, next: self.buffer.head, ..Eraser::default() };
    }

    /// Once the erasure has ended, returns the number of blocks that did not read back as zeroes.
    pub(in crate::store) fn erased(&self) -> Option<u64> {
        self.eraser.erasure.is_none().then_some(self.eraser.unverified)
    }

    pub(super) fn advance_eraser(&mut self) {
        while self.io.outstanding(Task::Eraser) == 0
            && !self.eraser.waits_for_tail(self.label.tail)
            && let Some(mut erasure) = self.eraser.erasure.take()
        {
            let before = erasure.step;
            erasure.step = match before {
                Step::Choosing => self.choose_piece(&mut erasure),
                Step::Reading => self.zero_piece(&mut erasure),
                Step::Zeroing => {
                    self.io.flush(Task::Eraser, Medium::Flash);
                    Step::Flushing
                }
                Step::Flushing => {
                    self.io.read(Task::Eraser, Medium::Flash, erasure.piece.drain(..));
                    Step::Verifying
                }
                Step::Verifying => {
                    let blocks = self.io.take_blocks(Task::Eraser);
                    let unverified = blocks.iter().filter(|block| !is_erased(block)).count() as u64;
                    let (position, set) = (self.eraser.held_position.take(), self.copies.held.take());
                    if unverified > 0 {
                        self.eraser.unverified += unverified;
                        self.eraser.next = position.unwrap_or(self.eraser.next);
                        self.copies.unerased.extend(set);
                    }
                    Step::Choosing
                }
                Step::Overtaken(position) if self.buffer.written() < position => before,
                Step::Overtaken(_) => {
                    self.io.flush(Task::Eraser, Medium::Flash);
                    Step::LastFlush
                }
                Step::LastFlush => return,
            };
            if self.eraser.erasure.insert(erasure).step == before {
                return;
            }
        }
    }

    fn choose_piece(&mut self, erasure: &mut Erasure) -> Step {
        let geometry = self.label.geometry;
        let (oldest, end) = (self.buffer.head - geometry.buffer_blocks, erasure.positions.end);
        let start = erasure.positions.start.max(oldest).max(end.saturating_sub(PIECE_BLOCKS));
        if start < end {
            erasure.piece = (start..end).map(|position| geometry.buffer(position)).collect();
            (erasure.positions.end, self.eraser.held_position) = (start, Some(start));
        } else if let Some(set) = self.copies.held.or_else(|| erasure.sets.pop_first()) {
            self.copies.held = Some(set);
            if self.copies.is_writing_to(set) {
                return Step::Choosing;
            }
            erasure.piece = slots_of(set).map(|slot| geometry.copy(slot)).collect();
        } else {
            return Step::Overtaken(self.buffer.head);
        }
        self.io.read(Task::Eraser, Medium::Flash, erasure.piece.iter().copied());
        Step::Reading
    }

    fn zero_piece(&mut self, erasure: &mut Erasure) -> Step {
        let (mut data, zeroes) = (BatchData::default(), zero_block());
        let mut slots = self.copies.held.into_iter().flat_map(slots_of);
        for (addr, block) in std::mem::take(&mut erasure.piece).into_iter().zip(self.io.take_blocks(Task::Eraser)) {
            let is_kept = slots.next().is_some_and(|slot| self.copies.keep_if_matching(slot, &block));
            if !is_kept && !is_erased(&block) {
                data.add(&[Run::one(addr)], zeroes.clone());
                erasure.piece.push(addr);
            }
        }
        data.writes(false).for_each(|write| self.io.write(Task::Eraser, Medium::Flash, write));
        if erasure.piece.is_empty() { Step::Verifying } else { Step::Zeroing }
    }
}

fn is_erased(block: &[u8]) -> bool {
    !block.is_empty() && is_blank(block)
}
