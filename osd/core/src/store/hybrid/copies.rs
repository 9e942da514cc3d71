//! The copies on flash: a set-associative cache of pages, and of data that is read repeatedly. It takes 11 bytes of
//! memory for each copy, and no operation looks at more than one set.
//!
//! Only the tags of pages are stored. A page's tag may outlast a bypassing write of data to its address, which is
//! harmless: reads of data ignore it, and the next page at that address passes through the buffer (HY4).

use super::io::{Io, Part};
use super::working_set::WorkingSet;
use crate::format::hybrid::{Geometry, Medium, Tags, WAYS};
use crate::format::{BlockAddr, Run};
use crate::store::allocator::Allocator;
use crate::store::batch::BatchData;
use crate::store::device::IoClass;
use ashlar_types::Crc;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

const USES_MAX: u8 = 3;
/// The `uses` of a page, which only another page displaces.
const PAGE: u8 = u8::MAX;
/// Reads offer no more copies while this many are being written.
const WRITING_MAX: usize = 4096;

/// Why a block is offered for a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Admission {
    Page,
    /// From its second read on, it competes with the copies that are no longer used.
    Read,
    /// From its second read on, it may take an empty slot.
    Scan,
    /// It had a copy at its previous address.
    Moved {
        uses: u8,
    },
}

#[derive(Debug, Default)]
pub(super) struct Copies {
    geometry: Geometry,
    /// By slot, like the next three. An empty slot has the key 0.
    keys: Vec<u16>,
    crcs: Vec<u32>,
    uses: Vec<u8>,
    /// The keys of each set's last misses.
    missed: Vec<u16>,
    /// By set: the next way of `missed` to replace, and the next copy to age.
    next_missed: Vec<u8>,
    hands: Vec<u8>,
    count: u64,
    unsent: BatchData,
    /// Slots with a write in flight. They are neither read nor reused.
    writing: BTreeSet<usize>,
    /// The sets whose stored tags are out of date.
    pub unsaved: BTreeSet<usize>,
    /// The sets in which a slot may still hold the data of a dropped copy.
    pub unerased: BTreeSet<usize>,
    /// The set that the eraser is working on. It takes no new copy.
    pub held: Option<usize>,
    pub working_set: WorkingSet,
}

pub(super) fn slots_of(set: usize) -> Range<usize> {
    set * WAYS..(set + 1) * WAYS
}

fn advance(way: &mut u8) -> usize {
    *way = way.wrapping_add(1);
    usize::from(*way)
}

impl Copies {
    pub(super) fn new(geometry: Geometry) -> Copies {
        let (sets, slots) = (geometry.sets as usize, geometry.sets as usize * WAYS);
        Copies {
            geometry,
            keys: vec![0; slots],
            crcs: vec![0; slots],
            uses: vec![0; slots],
            missed: vec![0; slots],
            next_missed: vec![0; sets],
            hands: vec![0; sets],
            unerased: (0..sets).collect(),
            working_set: WorkingSet::new(slots),
            ..Copies::default()
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn is_congested(&self) -> bool {
        self.writing.len() >= WRITING_MAX
    }

    pub(super) fn is_writing_to(&self, set: usize) -> bool {
        self.writing.range(slots_of(set)).next().is_some()
    }

    pub(super) fn load(&mut self, set: usize, tags: &Tags) {
        for (slot, (key, crc)) in slots_of(set).zip(tags).filter(|(_, (key, _))| *key != 0) {
            self.occupy(slot, *key, *crc, PAGE);
        }
    }

    pub(super) fn tags(&self, set: usize) -> Tags {
        std::array::from_fn(|way| {
            let slot = set * WAYS + way;
            let is_stored = self.uses[slot] == PAGE && !self.writing.contains(&slot);
            if is_stored { (self.keys[slot], Crc(self.crcs[slot])) } else { (0, Crc(0)) }
        })
    }

    fn find(&self, addr: BlockAddr) -> Option<usize> {
        let (set, key) = self.geometry.set_and_key(addr);
        let keys = &self.keys[slots_of(set)];
        // `contains` is vectorised, and most searches find nothing.
        if addr.0 >= self.geometry.disk_blocks || !keys.contains(&key) {
            return None;
        }
        keys.iter().position(|other| *other == key).map(|way| set * WAYS + way)
    }

    /// How much a block's copy is used, if it has one and is data.
    pub(super) fn uses(&self, addr: BlockAddr) -> Option<u8> {
        self.find(addr).map(|slot| self.uses[slot]).filter(|uses| *uses != PAGE)
    }

    /// Returns the slot to read a block from, and counts the use.
    pub(super) fn hit(&mut self, addr: BlockAddr, is_page: bool) -> Option<usize> {
        let slot = self.find(addr).filter(|slot| (self.uses[*slot] == PAGE) == is_page)?;
        self.uses[slot] += u8::from(self.uses[slot] < USES_MAX);
        (!self.writing.contains(&slot)).then_some(slot)
    }

    /// HY5: whether `block`, read from `slot`, is the copy of `addr`. A damaged copy is dropped, and the read of the
    /// disk that follows replaces it.
    pub(super) fn verify(&mut self, addr: BlockAddr, slot: usize, block: &[u8], damaged: &mut u64) -> bool {
        if self.find(addr) != Some(slot) {
            return false;
        }
        let key = self.keys[slot];
        let is_good = self.keep_if_matching(slot, block);
        if !is_good {
            *damaged += 1;
            self.note_miss(slot / WAYS, key);
        }
        is_good
    }

    /// Returns whether a slot has a copy with this content. Otherwise the slot is empty afterwards.
    pub(super) fn keep_if_matching(&mut self, slot: usize, block: &[u8]) -> bool {
        if self.keys[slot] != 0 && (block.is_empty() || Crc::of(block).0 != self.crcs[slot]) {
            self.vacate(slot);
        }
        self.keys[slot] != 0
    }

    pub(super) fn remove(&mut self, addr: BlockAddr) {
        if let Some(slot) = self.find(addr) {
            self.vacate(slot);
        }
    }

    fn occupy(&mut self, slot: usize, key: u16, crc: Crc, uses: u8) {
        assert!(self.keys[slot] == 0 && !self.writing.contains(&slot), "HY5: a copy takes only an empty, idle slot");
        (self.keys[slot], self.crcs[slot], self.uses[slot]) = (key, crc.0, uses);
        self.count += 1;
    }

    fn vacate(&mut self, slot: usize) {
        if std::mem::take(&mut self.keys[slot]) != 0 {
            let was_page = std::mem::take(&mut self.uses[slot]) == PAGE;
            let sets = if was_page { &mut self.unsaved } else { &mut self.unerased };
            sets.insert(slot / WAYS);
            self.count -= 1;
        }
    }

    /// Returns whether the block has missed recently.
    fn note_miss(&mut self, set: usize, key: u16) -> bool {
        let is_known = self.missed[slots_of(set)].contains(&key);
        if !is_known {
            self.missed[set * WAYS + advance(&mut self.next_missed[set])] = key;
        }
        is_known
    }

    pub(super) fn offer(&mut self, addr: BlockAddr, block: &Bytes, why: Admission, allocator: Option<&Allocator>) {
        match self.find(addr) {
            Some(slot) if (self.uses[slot] == PAGE) == (why == Admission::Page) => return,
            Some(slot) => self.vacate(slot),
            None => {}
        }
        let (set, key) = self.geometry.set_and_key(addr);
        let uses = match why {
            _ if self.held == Some(set) => return,
            Admission::Page => PAGE,
            Admission::Moved { uses } => uses,
            Admission::Read | Admission::Scan if !self.note_miss(set, key) => return,
            Admission::Read => 1,
            Admission::Scan => 0,
        };
        let Some(slot) = self.empty_slot(set, allocator).or_else(|| self.victim(set, uses)) else { return };
        self.vacate(slot);
        self.occupy(slot, key, Crc::of(block), uses);
        self.writing.insert(slot);
        self.unsent.add(&[Run::one(self.geometry.copy(slot))], block.clone());
    }

    /// The copies of freed blocks are dropped only here, so that freeing costs nothing.
    fn empty_slot(&mut self, set: usize, allocator: Option<&Allocator>) -> Option<usize> {
        if let Some(allocator) = allocator.filter(|_| !self.keys[slots_of(set)].contains(&0)) {
            for slot in slots_of(set) {
                if allocator.is_free(self.geometry.address(set, self.keys[slot])) {
                    self.vacate(slot);
                }
            }
        }
        slots_of(set).find(|slot| self.keys[*slot] == 0 && !self.writing.contains(slot))
    }

    /// Finds a copy that is worth less than a new one with these `uses`. A block that finds none ages one copy, so a
    /// copy stays for as long as it is used more often than its competitors are.
    fn victim(&mut self, set: usize, uses: u8) -> Option<usize> {
        if uses == 0 {
            return None;
        }
        let hand = advance(&mut self.hands[set]);
        let slots = (hand..WAYS).chain(0..hand).map(|way| set * WAYS + way);
        let least = slots.filter(|slot| !self.writing.contains(slot)).min_by_key(|slot| self.uses[*slot])?;
        if uses == PAGE || self.uses[least] < uses {
            return Some(least);
        }
        let aged = &mut self.uses[set * WAYS + hand];
        *aged -= u8::from((1..PAGE).contains(aged));
        None
    }

    pub(super) fn send(&mut self, io: &mut Io) {
        for (pieces, write) in self.unsent.extents().zip(self.unsent.writes(false)) {
            let run = Run { first: pieces[0].0.first, count: pieces.len() as u32 };
            io.start(Medium::Flash, IoClass::Checkpoint, Part::Copies(run), write);
        }
        self.unsent.clear();
    }

    pub(super) fn on_written(&mut self, run: Run) {
        for slot in run.blocks().map(|addr| (addr.0 - self.geometry.copy(0).0) as usize) {
            self.writing.remove(&slot);
            if self.uses[slot] == PAGE {
                self.unsaved.insert(slot / WAYS);
            }
        }
    }
}
