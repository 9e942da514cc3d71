//! Lone changes: of a quarter of a chunk of which a single block has changed since its index page was written, that change stays in memory and is
//! carried from checkpoint to checkpoint, in leaves that are the change pages on disk. The index page is written when a second block changes.
//! So where writes are scattered over an index far larger than memory, a page is written for two of them and not for each (docs/decisions/016).
//! E1: a quarter has a lone change or an active delta, never both. E2: leaves are in order, none is empty or holds more than a page.
//! E3: a leaf with a place on disk is as it is there.
//! E4: a layer that wipes as it frees gets none, since what one has replaced is found only when its page is written. Those from before it was such a
//! layer, and from a replay, which knows no such layers, end with the wipe of all that is free that follows then (W5 in wipe.rs).
//! A lone change is named by the last checkpoint as others are by the log: its block is free when the record that replaces it is durable, since a
//! replay comes to that record, too.

use super::delta::{Delta, release};
use super::directory::Stored;
use super::state::State;
use crate::format::change_page::{CHANGES_MAX, ChangePage, PackedChange, Quarter};
use crate::format::checkpoint::LeafRef;
use crate::format::index_page::{QUARTERS, SLOTS, Slot};
use crate::format::{FormatError, PAGE_BYTES};
use ashlar_types::{ChunkId, Crc, LayerId, PgId};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// What one takes in memory, about.
const CHANGE_BYTES: u64 = 33;
/// What a delta takes without its blocks, and each of those.
const EMPTY_DELTA_BYTES: u64 = 150;
const SLOT_BYTES: u64 = size_of::<Slot>() as u64;
/// What a delta of two blocks takes, as most have where writes are scattered.
const DELTA_BYTES: u64 = EMPTY_DELTA_BYTES + 2 * SLOT_BYTES;
/// Of the memory for the index, in sixteenths: so many for lone changes, and so many for deltas, with as many again for those that a checkpoint is
/// merging.
const LONE_PARTS: u64 = 8;
const DELTA_PARTS: u64 = 3;
/// Changes get their parts of at most this much. More would lengthen checkpoints, and replay with them.
const CHANGES_BUDGET_MAX: u64 = 128 << 20;
/// Room that a growing leaf takes at a time.
const GROWTH: usize = 8;
/// Two leaves that together have no more become one.
const JOINED_MAX: usize = CHANGES_MAX * 3 / 4;
/// This part of what a checkpoint may merge makes way for newer ones when there are as many as there may be.
const AGING_PART: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct LoneLeaf {
    pub changes: Arc<Vec<PackedChange>>,
    /// `None`: changed since it was written, or never written.
    pub stored: Option<Stored>,
}

/// Those of one PG.
#[derive(Clone, Debug, Default)]
pub(super) struct LoneChanges {
    /// By a lower bound of their quarters.
    leaves: BTreeMap<Quarter, LoneLeaf>,
    len: usize,
}

impl LoneChanges {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn leaves(&self) -> impl Iterator<Item = (Quarter, &LoneLeaf)> {
        self.leaves.iter().map(|(key, leaf)| (*key, leaf))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PackedChange> {
        self.leaves.values().flat_map(|leaf| leaf.changes.iter())
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let leaf = size_of::<Quarter>() + size_of::<LoneLeaf>() + size_of::<Vec<PackedChange>>() + 16;
        self.leaves.values().map(|l| (leaf + l.changes.capacity() * size_of::<PackedChange>()) as u64).sum()
    }

    fn key_of(&self, quarter: Quarter) -> Option<Quarter> {
        let before = self.leaves.range(..=quarter).next_back();
        before.or_else(|| self.leaves.first_key_value()).map(|(key, _)| *key)
    }

    pub(super) fn get(&self, quarter: Quarter) -> Option<(u8, Slot)> {
        let leaf = &self.leaves.range(..=quarter).next_back()?.1.changes;
        let at = leaf.binary_search_by_key(&quarter, PackedChange::quarter).ok()?;
        Some((leaf[at].block(), leaf[at].slot()))
    }

    /// In place of what the quarter had.
    fn set(&mut self, quarter: Quarter, block: u8, slot: Slot) {
        let change = PackedChange::new(quarter, block, slot);
        let Some(mut key) = self.key_of(quarter) else {
            self.len = 1;
            self.leaves.insert(quarter, LoneLeaf { changes: Arc::new(vec![change]), stored: None });
            return;
        };
        if quarter < key {
            let leaf = self.leaves.remove(&key).expect("key_of finds what is there");
            self.leaves.insert(quarter, leaf);
            key = quarter;
        }
        let leaf = self.leaves.get_mut(&key).expect("key_of finds what is there");
        leaf.stored = None;
        let changes = Arc::make_mut(&mut leaf.changes);
        let at = match changes.binary_search_by_key(&quarter, PackedChange::quarter) {
            Ok(at) => {
                changes[at] = change;
                return;
            }
            Err(at) => at,
        };
        self.len += 1;
        if changes.len() == changes.capacity() {
            changes.reserve_exact(GROWTH);
        }
        changes.insert(at, change);
        if changes.len() > CHANGES_MAX {
            let right = changes.split_off(CHANGES_MAX / 2);
            changes.shrink_to(changes.len() + GROWTH);
            self.leaves.insert(right[0].quarter(), LoneLeaf { changes: Arc::new(right), stored: None });
        }
    }

    fn remove(&mut self, quarter: Quarter) -> Option<(u8, Slot)> {
        let key = self.key_of(quarter)?;
        let leaf = self.leaves.get_mut(&key)?;
        let at = leaf.changes.binary_search_by_key(&quarter, PackedChange::quarter).ok()?;
        leaf.stored = None;
        let changes = Arc::make_mut(&mut leaf.changes);
        let change = changes.remove(at);
        self.len -= 1;
        let left = changes.len();
        if changes.capacity() > left + 2 * GROWTH {
            changes.shrink_to(left + GROWTH);
        }
        if left == 0 {
            self.leaves.remove(&key);
        } else if left <= JOINED_MAX / 2 {
            self.join_next(key, left);
        }
        Some((change.block(), change.slot()))
    }

    /// Takes the leaf behind this one into it, if both are small.
    fn join_next(&mut self, key: Quarter, len: usize) {
        let next = self.leaves.range((Excluded(key), Unbounded)).next();
        let Some(next) = next.filter(|(_, next)| len + next.changes.len() <= JOINED_MAX).map(|(key, _)| *key) else {
            return;
        };
        let next = self.leaves.remove(&next).expect("it was just found");
        let leaf = self.leaves.get_mut(&key).expect("the caller has it");
        let changes = Arc::make_mut(&mut leaf.changes);
        changes.reserve_exact(next.changes.len());
        changes.extend_from_slice(&next.changes);
    }

    pub(super) fn split_off(&mut self, moves: impl Fn(&ChunkId) -> bool) -> LoneChanges {
        let mut moved = LoneChanges::default();
        for change in std::mem::take(self).iter() {
            let half = if moves(&change.quarter().0) { &mut moved } else { &mut *self };
            half.set(change.quarter(), change.block(), change.slot());
        }
        moved
    }

    /// At mount, leaf by leaf in order; false where it is out of order.
    pub(super) fn append(&mut self, changes: Vec<PackedChange>, stored: Stored) -> bool {
        let Some(first) = changes.first().map(PackedChange::quarter) else { return false };
        let last = self.leaves.last_key_value().and_then(|(_, leaf)| leaf.changes.last());
        if last.is_some_and(|last| last.quarter() >= first) {
            return false;
        }
        self.len += changes.len();
        self.leaves.insert(first, LoneLeaf { changes: Arc::new(changes), stored: Some(stored) });
        true
    }

    /// A checkpoint has written a leaf as it was at its moment; it may have changed since. No other begins before this one is durable.
    pub(super) fn written(&mut self, key: Quarter, changes: &Arc<Vec<PackedChange>>, stored: Stored) {
        if let Some(leaf) = self.leaves.get_mut(&key).filter(|leaf| Arc::ptr_eq(&leaf.changes, changes)) {
            leaf.stored = Some(stored);
        }
    }

    /// Makes the next checkpoint write this leaf again.
    pub(super) fn mark_changed(&mut self, key: Quarter) {
        if let Some(leaf) = self.leaves.get_mut(&key) {
            leaf.stored = None;
        }
    }

    pub(super) fn quarters_in(&self, range: RangeInclusive<Quarter>) -> impl Iterator<Item = Quarter> {
        let (first, last) = range.into_inner();
        let leaves = self.leaves.range((self.key_of(first).map_or(Unbounded, Included), Unbounded));
        let quarters = leaves.flat_map(|(_, leaf)| leaf.changes.iter()).map(PackedChange::quarter);
        quarters.skip_while(move |quarter| *quarter < first).take_while(move |quarter| *quarter <= last)
    }

    /// The first ones behind `after`, at most `most`.
    fn quarters_after(&self, after: Option<Quarter>, most: usize) -> Vec<Quarter> {
        let from = after.and_then(|quarter| self.key_of(quarter)).map_or(Unbounded, Included);
        let changes = self.leaves.range((from, Unbounded)).flat_map(|(_, leaf)| leaf.changes.iter());
        changes.map(PackedChange::quarter).filter(|quarter| after.is_none_or(|a| *quarter > a)).take(most).collect()
    }

    fn assert_invariants(&self) {
        let mut last = None;
        for (key, leaf) in &self.leaves {
            assert!((1..=CHANGES_MAX).contains(&leaf.changes.len()), "E2");
            for change in leaf.changes.iter() {
                assert!(change.quarter() >= *key && last < Some(change.quarter()), "E2");
                last = Some(change.quarter());
            }
        }
        assert_eq!(self.iter().count(), self.len, "the number of lone changes");
    }
}

/// Lone changes of all PGs together.
#[derive(Debug, Default)]
pub(super) struct LoneTally {
    len: usize,
    /// Beyond so many no quarter gets one.
    max: usize,
    /// For each layer that has any.
    layers: BTreeMap<LayerId, u64>,
    /// Where [`State::retire_lone`] goes on.
    hand: Option<(PgId, Quarter)>,
}

/// How memory is shared between index pages, lone changes and deltas.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IndexMemory {
    /// For all of them.
    pub bytes: u64,
    pub is_hybrid: bool,
}

impl IndexMemory {
    /// An index that fits in memory is written back in a few pages however scattered the writes are.
    fn holds(self, index_pages: u64) -> bool {
        index_pages * PAGE_BYTES as u64 <= self.bytes
    }

    /// How many lone changes to keep. What they replace is free only when their pages are written, so that must be little of what is free for everybody,
    /// `open`.
    pub(super) fn lone_max(self, index_pages: u64, open: u64) -> usize {
        if self.holds(index_pages) {
            return 0;
        }
        usize::try_from((self.bytes.min(CHANGES_BUDGET_MAX) / 16 * LONE_PARTS / CHANGE_BYTES).min(open / 8))
            .unwrap_or(usize::MAX)
    }

    /// How large the load of deltas may be when a checkpoint begins; at least `least`.
    pub(super) fn load_max(self, index_pages: u64, free: u64, least: u64) -> u64 {
        // The mover takes as long for a page as for a block of data, so a hybrid store collects more deltas for each.
        if self.holds(index_pages) && !self.is_hybrid {
            least
        } else {
            (self.bytes.min(CHANGES_BUDGET_MAX) / 16 * DELTA_PARTS / DELTA_BYTES).min(free / 16).max(least)
        }
    }
}

impl State {
    pub(super) fn lone_len(&self) -> usize {
        self.lone.len
    }

    /// Of all PGs' directories.
    pub(super) fn directory_pages(&self) -> u64 {
        self.pgs.values().map(|mem| mem.directory.pages() as u64).sum()
    }

    pub(super) fn lone_of(&self, layer: LayerId) -> u64 {
        self.lone.layers.get(&layer).copied().unwrap_or(0)
    }

    /// How many deltas of two blocks would take as much memory as the active ones, about; at least as many as these are.
    pub(super) fn delta_load(&self) -> u64 {
        let deltas = self.active_pages as u64;
        // What is written again and again counts each time, and takes no more than once.
        let blocks = self.reclaimable.min(deltas * SLOTS as u64);
        deltas.max((deltas * EMPTY_DELTA_BYTES + blocks * SLOT_BYTES) / DELTA_BYTES)
    }

    /// What changes take of the memory that is for the index, where it is short. `merging`: the load of the running checkpoint.
    pub(super) fn changes_bytes(&self, merging: u64) -> u64 {
        let is_short = self.lone.max + self.lone.len > 0;
        if is_short { self.lone.len as u64 * CHANGE_BYTES + (self.delta_load() + merging) * DELTA_BYTES } else { 0 }
    }

    /// At mount: the changes of a page that a checkpoint names.
    pub(super) fn append_changes(&mut self, leaf: &LeafRef, page: ChangePage, crc: Crc) -> Result<(), FormatError> {
        if crc != leaf.crc || page.pg != leaf.pg {
            return Err(FormatError::Invalid("it does not match the checkpoint"));
        }
        let mem = self.pg_mut(leaf.pg);
        if page.changes.iter().any(|change| mem.directory.get(change.quarter().0).is_none()) {
            return Err(FormatError::Invalid("a change to a chunk that does not exist"));
        }
        if !mem.lone.append(page.changes, Stored { addr: leaf.addr, crc }) {
            return Err(FormatError::Invalid("its changes are out of order"));
        }
        Ok(())
    }

    /// The checkpoint's index is here, and the log comes: its changes are to take as little memory as they did.
    pub(super) fn expect_replay(&mut self) {
        let entries = self.pgs.values().flat_map(|mem| mem.directory.iter());
        let pages = entries.flat_map(|entry| entry.pages).filter(|page| !page.is_none()).count();
        self.lone.max = self.index_memory.lone_max(pages as u64, u64::MAX);
    }

    /// PGs have got what a checkpoint says.
    pub(super) fn count_lone(&mut self) {
        self.lone = LoneTally { max: self.lone.max, ..LoneTally::default() };
        for change in self.pgs.values().flat_map(|mem| mem.lone.iter()) {
            self.lone.len += 1;
            *self.lone.layers.entry(change.quarter().0.data_layer()).or_default() += 1;
        }
    }

    fn add_lone(&mut self, layer: LayerId) {
        self.lone.len += 1;
        *self.lone.layers.entry(layer).or_default() += 1;
        self.counts.reservation.add_lone(layer, 1);
    }

    fn remove_lone(&mut self, layer: LayerId) {
        self.lone.len -= 1;
        let of_layer = self.lone.layers.get_mut(&layer).expect("it was counted");
        *of_layer -= 1;
        if *of_layer == 0 {
            self.lone.layers.remove(&layer);
        }
        self.counts.reservation.add_lone(layer, -1);
    }

    /// A quarter changes from `block` on. If that is one block alone, `single`, and data, this may take it as the quarter's lone change; else the quarter has
    /// none afterwards.
    pub(super) fn set_lone(&mut self, pg: PgId, quarter: Quarter, block: u8, single: Option<Slot>) -> bool {
        if self.lone.max == 0 && self.lone.len == 0 {
            return false;
        }
        let mem = self.pgs.get_or_add(pg);
        let before = mem.lone.get(quarter);
        let is_lone = match before {
            Some((other, _)) => other == block,
            None => self.lone.len < self.lone.max && !mem.active.contains_key(&quarter),
        };
        let is_taken = |slot: &Slot| slot.addr().is_some() && is_lone && !self.wiped_layers.has(quarter.0.data_layer());
        let Some(slot) = single.filter(is_taken) else {
            if before.is_some() {
                self.end_lone(pg, quarter);
            }
            return false;
        };
        mem.lone.set(quarter, block, slot);
        match before.and_then(|(_, old)| old.addr()) {
            Some(old) => release(&mut self.freed.released, old, false),
            None => {
                self.add_lone(quarter.0.data_layer());
                self.counts.add(quarter.0.data_layer(), 1);
            }
        }
        true
    }

    /// Makes a quarter's lone change a delta.
    fn end_lone(&mut self, pg: PgId, quarter: Quarter) {
        let mem = self.pgs.get_or_add(pg);
        let Some((block, slot)) = mem.lone.remove(quarter) else { return };
        let wipe = self.wiped_layers.has(quarter.0.data_layer());
        if wipe && mem.has_older(quarter.0, quarter.1) {
            self.wiped_layers.wipe_held(quarter.0.data_layer(), 1);
        }
        let mut delta = Delta::default();
        delta.set(block, std::iter::once(slot), &mut self.freed, wipe);
        let other = mem.active.insert(quarter, delta);
        assert!(other.is_none(), "E1: {pg} {}", quarter.0);
        self.active_pages += 1;
        self.reclaimable += 1;
        self.remove_lone(quarter.0.data_layer());
        if self.counts.reservation.has(quarter.0.data_layer()) {
            self.counts.reservation.add_doubles(1);
        }
    }

    /// Has the next checkpoint write a quarter's index page, also if nothing has changed.
    pub(super) fn open_delta(&mut self, pg: PgId, quarter: Quarter) {
        self.end_lone(pg, quarter);
        self.pgs.get_or_add(pg).active.entry(quarter).or_insert_with(|| {
            self.active_pages += 1;
            Delta::default()
        });
    }

    /// Makes deltas of the lone changes of a chunk, which is about to go.
    pub(super) fn end_lone_of(&mut self, pg: PgId, chunk: ChunkId) {
        if self.lone.len > 0 {
            (0..QUARTERS as u8).for_each(|quarter| self.end_lone(pg, (chunk, quarter)));
        }
    }

    /// For a checkpoint that is about to begin: makes deltas of what lone changes are too many, of at most `most`.
    pub(super) fn retire_lone(&mut self, max: usize, most: usize) {
        self.lone.max = max;
        let aging = if max > 0 && self.lone.len >= max { most / AGING_PART } else { 0 };
        let mut left = self.lone.len.saturating_sub(max).max(aging).min(most).min(self.lone.len);
        while left > 0 {
            let after = self.lone.hand.take();
            let from = after.map_or(Unbounded, |(pg, _)| Included(pg));
            let found = self.pgs.iter_from(from).find_map(|(pg, mem)| {
                let after = after.filter(|(at, _)| at == pg).map(|(_, quarter)| quarter);
                let quarters = mem.lone.quarters_after(after, left);
                (!quarters.is_empty()).then_some((*pg, quarters))
            });
            // From the beginning, where nothing is left.
            let Some((pg, quarters)) = found else { continue };
            left -= quarters.len();
            self.lone.hand = quarters.last().map(|quarter| (pg, *quarter));
            quarters.into_iter().for_each(|quarter| self.end_lone(pg, quarter));
        }
    }

    pub(super) fn assert_lone(&self) {
        let mut len = 0;
        for (pg, mem) in self.pgs.iter() {
            mem.lone.assert_invariants();
            len += mem.lone.len();
            for (chunk, quarter) in mem.lone.iter().map(PackedChange::quarter) {
                assert!(mem.directory.get(chunk).is_some(), "S2: {pg} {chunk}");
                assert!(!mem.active.contains_key(&(chunk, quarter)), "E1: {pg} {chunk}");
            }
        }
        assert_eq!((len, len as u64), (self.lone.len, self.lone.layers.values().sum()), "the number of lone changes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::BlockAddr;
    use ashlar_types::{ChunkIndex, Crc, Version};

    fn quarter(n: u32) -> Quarter {
        (ChunkId { layer: LayerId(1), index: ChunkIndex(n / 4) }, (n % 4) as u8)
    }

    #[test]
    fn are_a_sorted_map_in_full_leaves_whatever_the_order_of_changes() {
        let (mut lone, mut model) = (LoneChanges::default(), BTreeMap::new());
        let mut x = 12345u32;
        for step in 1..60_000u32 {
            x = x.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let (at, block) = (quarter((x >> 8) % 8000), x as u8);
            let slot =
                Slot::Present { addr: BlockAddr(step.into()), crc: Crc(x), stamp: Version::from_bits(step.into()) };
            if x >> 31 == 0 {
                assert_eq!(lone.remove(at), model.remove(&at));
            } else {
                lone.set(at, block, slot);
                model.insert(at, (block, slot));
            }
            if step % 1000 == 0 {
                lone.assert_invariants();
                assert!(
                    lone.iter().map(|c| (c.quarter(), (c.block(), c.slot()))).eq(model.iter().map(|(q, c)| (*q, *c)))
                );
                let behind: Vec<_> = model.range((Excluded(at), Unbounded)).take(500).map(|(q, _)| *q).collect();
                assert_eq!(lone.quarters_after(Some(at), 500), behind);
            }
        }
        assert!((0..8000).all(|n| lone.get(quarter(n)) == model.get(&quarter(n)).copied()));
        let each = lone.memory_bytes() as f64 / lone.len() as f64;
        assert!(each <= CHANGE_BYTES as f64 + 2.0, "{each} bytes for each change");
        let full = lone.len() as f64 / (lone.leaves().count() * CHANGES_MAX) as f64;
        assert!(full > 0.6, "leaves are {full} full");
    }

    fn changed(n: u64) -> Slot {
        Slot::Present { addr: BlockAddr(n), crc: Crc(0), stamp: Version::from_bits(n) }
    }

    #[test]
    fn old_ones_make_way_when_there_are_as_many_as_there_may_be() {
        let pg = |n| PgId { index: n % 3, ..PgId::default() };
        let mut state = State::default();
        state.retire_lone(300, 0);
        for n in 0..400 {
            state.pg_mut(pg(n)).directory.entry(quarter(n).0, 0);
            assert_eq!(state.set_lone(pg(n), quarter(n), 5, Some(changed(1 + u64::from(n)))), n < 300, "{n}");
        }
        state.assert_lone();
        assert!(state.set_lone(pg(7), quarter(7), 5, Some(changed(1000))), "the same block");
        assert!(!state.set_lone(pg(7), quarter(7), 6, Some(changed(1001))), "another one");
        assert_eq!((state.lone_len(), state.active_pages), (299, 1));
        state.retire_lone(300, 640);
        assert_eq!(state.lone_len(), 299, "there is room");
        assert!(state.set_lone(pg(399), quarter(399), 5, Some(changed(1002))));
        for round in 0..30 {
            state.retire_lone(300, 640);
            assert_eq!(state.lone_len(), 290);
            for n in 0..10 {
                // Where the hand has been.
                let chunk = ChunkId { layer: LayerId(0), index: ChunkIndex(10 * round + n) };
                state.pg_mut(pg(0)).directory.entry(chunk, 0);
                assert!(state.set_lone(pg(0), (chunk, 0), 5, Some(changed(u64::from(2000 + 10 * round + n)))));
            }
        }
        let left = (0..300).filter(|n| state.pg_mut(pg(*n)).lone.get(quarter(*n)).is_some()).count();
        assert_eq!(left, 0, "all of the first ones had their turn");
        state.retire_lone(0, 250);
        assert_eq!(state.lone_len(), 50, "in portions");
        state.retire_lone(0, 250);
        state.assert_lone();
        assert_eq!(state.lone_len(), 0);
    }
}
