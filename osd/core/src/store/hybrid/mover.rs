//! The mover, which empties the write buffer in rounds. A round writes the oldest entries to the disk in address order,
//! and then advances the labels (HY4).

use super::io::{Part, READ_ATTEMPTS, Task};
use super::{Admission, BLOCK, Hybrid, zero_block};
use crate::DiskOp;
use crate::bug::Bug;
use crate::format::hybrid::{Buffered, Label, Medium, encode_tags};
use crate::format::superblock::SLOTS;
use crate::format::{BlockAddr, Run};
use crate::store::allocator::Allocator;
use crate::store::batch::BatchData;
use crate::store::device::IoClass;
use ashlar_types::{Crc, Duration, Tick};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A round's size is chosen for this duration: long enough to amortise its label and its flush, and short enough for
/// the throttle to follow the disk.
const ROUND_TARGET: Duration = Duration::from_millis(500);
const ROUND_BLOCKS_MIN: u64 = 64;
const ROUND_BLOCKS_MAX: u64 = 4096;
/// Less than a full round waits this long for more.
const MOVE_AFTER: Duration = Duration::from_millis(2000);
/// A drive's queue. More would only delay the other operations of their class.
const WRITES_IN_FLIGHT_MAX: usize = 32;
/// After a mount has filled a new cache, the tags of every set can be unsaved.
const TAG_PAGES_PER_STEP: usize = 256;
/// A crash can leave the labels one round apart, so it takes two to expose an older image of either device.
pub(super) const ROUNDS_TO_DIVERGE: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Reading {
        attempt: u8,
    },
    Writing,
    FlushingDisk,
    SavingTags,
    FlushingTags,
    FirstLabel,
    /// With one label only, damage to it would bring back a tail whose entries are gone.
    SecondLabel,
}

#[derive(Debug)]
struct Round {
    step: Step,
    /// The flash's label after this round.
    label: Label,
    /// When it began, if it is a full one. Others say little about the disk's rate.
    began: Option<Tick>,
    /// With their positions.
    unread: Vec<(u64, Buffered)>,
    read: BTreeMap<BlockAddr, Bytes>,
    writes: VecDeque<DiskOp>,
    /// The sets whose tags are still to be written.
    unsaved: BTreeSet<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Mover {
    round: Option<Round>,
    rounds_owed: u64,
    pub due_at: Option<Tick>,
    /// By medium: the slot of its newest label, which must not be the next one written.
    pub label_slots: [usize; 2],
}

impl Mover {
    pub(super) fn on_write(&mut self) {
        self.rounds_owed = ROUNDS_TO_DIVERGE;
    }
}

impl Hybrid {
    pub(super) fn advance_mover(&mut self, now: Tick, allocator: Option<&Allocator>) {
        while let Some(mut round) = self.mover.round.take().or_else(|| self.begin_round(now, allocator.is_some())) {
            let class = if self.is_behind() { IoClass::Log } else { IoClass::Checkpoint };
            let room = WRITES_IN_FLIGHT_MAX.saturating_sub(self.io.outstanding(Task::Mover));
            for write in round.writes.drain(..room.min(round.writes.len())) {
                self.io.start(Medium::Disk, class, Part::TaskWrite(Task::Mover), write);
            }
            if self.io.outstanding(Task::Mover) > 0 {
                self.mover.round = Some(round);
                return;
            }
            self.mover.round = self.next_step(&mut round, now, allocator).map(|step| Round { step, ..round });
        }
    }

    fn begin_round(&mut self, now: Tick, is_mounted: bool) -> Option<Round> {
        let size = (ROUND_TARGET.0 / self.buffer.micros_per_block.max(1)).clamp(ROUND_BLOCKS_MIN, ROUND_BLOCKS_MAX);
        // The rounds of a mount only advance the labels.
        let size = if self.is_ready() { size.min(self.label.geometry.buffer_blocks / 2) } else { 0 };
        let written = self.buffer.written() - self.label.tail;
        let has_work = written > 0 || self.mover.rounds_owed > 0 || !self.copies.unsaved.is_empty();
        let is_due = !self.is_ready()
            || (written > 0 && self.eraser.waits_for_tail(self.label.tail))
            || (is_mounted && written >= size)
            || (is_mounted && has_work && *self.mover.due_at.get_or_insert(now + MOVE_AFTER) <= now);
        if !is_due {
            return None;
        }
        self.mover.due_at = None;
        self.mover.rounds_owed = self.mover.rounds_owed.saturating_sub(1);

        let (mut label, mut newest) = (Label { seq: self.label.seq + 1, ..self.label }, BTreeMap::new());
        for entry in &self.buffer.entries {
            if label.tail >= self.label.tail + size {
                break;
            }
            (label.tail, label.mount) = (entry.end(), entry.mount);
            for (position, block) in entry.placed() {
                if !(Bug::MoverKeepsOlderVersion.is_planted() && newest.contains_key(&block.addr)) {
                    newest.insert(block.addr, (position, block));
                }
            }
        }
        let mut unread: Vec<(u64, Buffered)> = newest.into_values().collect();
        unread.sort_unstable_by_key(|(position, _)| *position);
        // Reading the headers too makes a few large reads of many small ones.
        let positions = self.label.tail..label.tail;
        self.io.read(Task::Mover, Medium::Flash, positions.map(|position| label.geometry.buffer(position)));
        let (step, began) = (Step::Reading { attempt: 1 }, (1..=written).contains(&size).then_some(now));
        let (read, writes, unsaved) = Default::default();
        Some(Round { step, label, began, unread, read, writes, unsaved })
    }

    /// Starts the step after the one that has completed, or ends the round.
    fn next_step(&mut self, round: &mut Round, now: Tick, allocator: Option<&Allocator>) -> Option<Step> {
        Some(match round.step {
            Step::Reading { attempt } => self.on_round_read(round, attempt, allocator),
            Step::Writing => {
                assert!(
                    round.writes.is_empty() && round.unread.is_empty(),
                    "HY4: the flush follows all writes of its round"
                );
                if !Bug::MoverSkipsFlush.is_planted() {
                    self.io.flush(Task::Mover, Medium::Disk);
                }
                Step::FlushingDisk
            }
            Step::FlushingDisk => {
                round.unsaved = std::mem::take(&mut self.copies.unsaved);
                Step::SavingTags
            }
            Step::SavingTags if !round.unsaved.is_empty() => {
                let mut pages = BatchData::default();
                for set in std::iter::from_fn(|| round.unsaved.pop_first()).take(TAG_PAGES_PER_STEP) {
                    let page = encode_tags(&self.copies.tags(set), &self.label, set);
                    pages.add(&[Run::one(self.label.geometry.tags(set))], page);
                }
                pages.writes(false).for_each(|write| self.io.write(Task::Mover, Medium::Flash, write));
                Step::SavingTags
            }
            Step::SavingTags => {
                self.io.flush(Task::Mover, Medium::Flash);
                Step::FlushingTags
            }
            Step::FlushingTags | Step::FirstLabel => {
                assert!(round.unsaved.is_empty(), "HY4: the tags are stored before the tail advances");
                let write = self.label_write(round.label);
                self.io.write(Task::Mover, Medium::Flash, write);
                if round.step == Step::FlushingTags { Step::FirstLabel } else { Step::SecondLabel }
            }
            Step::SecondLabel => {
                if let Some(began) = round.began {
                    let micros = (now - began).0 / (round.label.tail - self.label.tail);
                    self.buffer.micros_per_block = (self.buffer.micros_per_block + micros).div_ceil(2);
                }
                self.label = round.label;
                self.buffer.retire(round.label.tail);
                return None;
            }
        })
    }

    fn on_round_read(&mut self, round: &mut Round, attempt: u8, allocator: Option<&Allocator>) -> Step {
        let blocks = self.io.take_blocks(Task::Mover);
        for (nth, (position, block)) in std::mem::take(&mut round.unread).into_iter().enumerate() {
            let bytes = &blocks[if attempt == 1 { (position - self.label.tail) as usize } else { nth }];
            let is_current = self.buffer.position_of(block.addr) == Some(position);
            let is_heir = is_current && self.heirs.remove(&block.addr);
            if !bytes.is_empty() && Crc::of(bytes) == block.crc {
                let is_wanted = is_heir || (block.is_page && is_current);
                if is_wanted && allocator.is_some_and(|allocator| !allocator.is_free(block.addr)) {
                    let why = if block.is_page { Admission::Page } else { Admission::Moved { uses: 1 } };
                    self.copies.offer(block.addr, bytes, why, allocator);
                }
                round.read.insert(block.addr, bytes.clone());
            } else if attempt < READ_ATTEMPTS {
                round.unread.push((position, block));
            } else {
                // The damage moves to the disk, where a read or a scrub repairs it from another OSD. An entry of an
                // earlier process may just have been torn by a power cut.
                let is_own = self.buffer.entries.front().is_some_and(|entry| entry.mount == self.buffer.mount);
                self.stats.damaged_blocks += u64::from(is_own);
                round.read.insert(block.addr, zero_block());
            }
        }
        if !round.unread.is_empty() {
            let addrs = round.unread.iter().map(|(position, _)| round.label.geometry.buffer(*position));
            self.io.read(Task::Mover, Medium::Flash, addrs);
            return Step::Reading { attempt: attempt + 1 };
        }
        let mut data = BatchData::default();
        std::mem::take(&mut round.read).into_iter().for_each(|(addr, bytes)| data.add(&[Run::one(addr)], bytes));
        self.stats.moved_bytes += data.blocks() * BLOCK;
        round.writes.push_back(self.label_write(Label { medium: Medium::Disk, ..round.label }));
        round.writes.extend(data.writes(false));
        Step::Writing
    }

    fn label_write(&mut self, label: Label) -> DiskOp {
        let slot = &mut self.mover.label_slots[label.medium as usize];
        *slot = 1 - *slot;
        DiskOp::Write { at: SLOTS[*slot], data: vec![label.encode()], through: label.medium == Medium::Flash }
    }
}
