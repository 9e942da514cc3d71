//! Directory of one PG: its chunks, resident, 64 bytes each, in leaves that are the pages on disk (docs/decisions/011).
//! D1: leaves are in order, no leaf is empty or holds more than a page. D2: a leaf with a place on disk is as it is there.
//! A checkpoint takes the leaves by reference count; what changes meanwhile is copied, so it sees one moment.

use super::sorted_map::SortedMap;
use crate::format::checkpoint::LeafRef;
use crate::format::directory_page::{DirectoryEntry, DirectoryPage, ENTRIES_MAX, PageRef};
use crate::format::index_page::QUARTERS;
use crate::format::{BlockAddr, FormatError, Identity};
use ashlar_types::{ChunkId, ChunkIndex, Crc, LayerId, Version};
use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::sync::Arc;

const LOST: u32 = 1;
const HAS_LAYER_PAGES: u32 = 2;
const GENERATION_SHIFT: u32 = 2;
pub(super) const GENERATION_MASK: u32 = u32::MAX >> GENERATION_SHIFT;

/// As a [`DirectoryEntry`], smaller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    layer: LayerId,
    index: ChunkIndex,
    /// Above the two flags: the checkpoint generation in which the chunk came to be.
    flags: u32,
    pub committed: Version,
    pub stamp_floor: Version,
    pub pages: [PageRef; QUARTERS],
}

const _: () = assert!(size_of::<Entry>() == 64, "at most 64 bytes for each chunk");

impl Entry {
    pub(super) fn new(chunk: ChunkId, generation: u32) -> Entry {
        let (flags, pages) = (generation << GENERATION_SHIFT, [PageRef::NONE; QUARTERS]);
        let ChunkId { layer, index } = chunk;
        Entry { layer, index, flags, committed: Version::NONE, stamp_floor: Version::NONE, pages }
    }

    pub(super) fn chunk(&self) -> ChunkId {
        ChunkId { layer: self.layer, index: self.index }
    }

    /// The quarters that have an index page.
    pub(super) fn page_refs(&self) -> impl Iterator<Item = (u8, PageRef)> + use<> {
        (0..).zip(self.pages).filter(|(_, page)| !page.is_none())
    }

    pub(super) fn is_lost(&self) -> bool {
        self.flags & LOST != 0
    }

    pub(super) fn set_lost(&mut self) {
        self.flags |= LOST;
    }

    pub(super) fn has_layer_pages(&self) -> bool {
        self.flags & HAS_LAYER_PAGES != 0
    }

    pub(super) fn set_layer_pages(&mut self) {
        self.flags |= HAS_LAYER_PAGES;
    }

    /// Takes the pages that are new in `now`.
    pub(super) fn take_pages(&mut self, before: &Entry, now: &Entry) {
        for (page, (before, now)) in self.pages.iter_mut().zip(before.pages.iter().zip(now.pages)) {
            if *before != now {
                *page = now;
            }
        }
        self.flags |= now.flags & (LOST | HAS_LAYER_PAGES);
    }

    /// Takes all pages of the chunk below, whose blocks then have the stamp `merge`.
    pub(super) fn inherit(&mut self, lower: &Entry, merge: Version) {
        (self.pages, self.stamp_floor) = (lower.pages, merge);
        self.flags |= lower.flags & LOST;
    }

    /// Whether the chunk came to be in this generation.
    pub(super) fn is_born_in(&self, generation: u32) -> bool {
        self.flags >> GENERATION_SHIFT == generation & GENERATION_MASK
    }
}

impl From<DirectoryEntry> for Entry {
    fn from(e: DirectoryEntry) -> Entry {
        let DirectoryEntry { chunk, lost, has_layer_pages, committed, stamp_floor, pages } = e;
        let flags = u32::from(lost) * LOST + u32::from(has_layer_pages) * HAS_LAYER_PAGES;
        Entry { layer: chunk.layer, index: chunk.index, flags, committed, stamp_floor, pages }
    }
}

impl From<Entry> for DirectoryEntry {
    fn from(e: Entry) -> DirectoryEntry {
        let Entry { committed, stamp_floor, pages, .. } = e;
        let (lost, has_layer_pages) = (e.is_lost(), e.has_layer_pages());
        DirectoryEntry { chunk: e.chunk(), lost, has_layer_pages, committed, stamp_floor, pages }
    }
}

/// Where a leaf's page is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub addr: BlockAddr,
    pub crc: Crc,
}

#[derive(Clone, Debug)]
pub(super) struct Leaf {
    pub entries: Arc<Vec<Entry>>,
    /// `None`: changed since it was written, or never written.
    pub stored: Option<Stored>,
    /// D3: while the leaf is in a directory, the highest committed version of its chunks other than shards.
    highest: Version,
}

fn highest_of(entries: &[Entry]) -> Version {
    entries.iter().filter(|entry| !entry.chunk().is_shards()).map(|entry| entry.committed).max().unwrap_or_default()
}

impl Leaf {
    pub(super) fn new(entries: Vec<Entry>) -> Leaf {
        Leaf { highest: highest_of(&entries), entries: Arc::new(entries), stored: None }
    }

    /// Decodes the page that a checkpoint refers to, on a disk of so many bytes.
    pub(super) fn decode(bytes: &[u8], at: &LeafRef, identity: Identity, capacity: u64) -> Result<Leaf, FormatError> {
        let (page, crc) = DirectoryPage::decode(bytes, identity)?;
        if crc != at.crc || page.pg != at.pg {
            return Err(FormatError::Invalid("it does not match the checkpoint"));
        }
        if page.entries.iter().any(|e| e.pages.iter().any(|p| p.addr().byte_offset() >= capacity)) {
            return Err(FormatError::Invalid("it refers to a page outside the disk"));
        }
        let leaf = Leaf::new(page.entries.into_iter().map(Into::into).collect());
        Ok(Leaf { stored: Some(Stored { addr: at.addr, crc }), ..leaf })
    }
}

/// Room that a growing leaf takes at a time: keeps the slack far below that of doubling.
const GROWTH: usize = 8;

#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    /// By a lower bound of its chunks.
    leaves: SortedMap<ChunkId, Leaf>,
    len: usize,
}

impl Directory {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        let leaf = (size_of::<ChunkId>() + size_of::<Leaf>() + size_of::<Vec<Entry>>() + 16) as u64;
        self.leaves.values().map(|l| leaf + (l.entries.capacity() * size_of::<Entry>()) as u64).sum()
    }

    /// On disk, when all are written.
    pub(super) fn pages(&self) -> usize {
        self.leaves.len()
    }

    pub(super) fn leaves(&self) -> impl Iterator<Item = &Leaf> {
        self.leaves.values()
    }

    /// The leaf of a chunk with its key, in one search: each request looks its chunk up several times.
    fn keyed_leaf(&self, chunk: ChunkId) -> Option<&(ChunkId, Leaf)> {
        self.leaves.floor(&chunk).or_else(|| self.leaves.iter().next())
    }

    fn leaf_key(&self, chunk: ChunkId) -> Option<ChunkId> {
        self.keyed_leaf(chunk).map(|(key, _)| *key)
    }

    pub(super) fn leaf_of(&self, chunk: ChunkId) -> Option<&Leaf> {
        self.keyed_leaf(chunk).map(|(_, leaf)| leaf)
    }

    /// The leaf of a chunk, for a checkpoint to set what it has written.
    pub(super) fn leaf_of_mut(&mut self, chunk: ChunkId) -> Option<&mut Leaf> {
        let key = self.leaf_key(chunk)?;
        self.leaves.get_mut(&key)
    }

    /// Gives chunks the pages that a checkpoint has written for them: `changed` has the entries of one leaf as they were and as they are to be. Returns
    /// those whose chunk is not there any more, or is another one of this generation, or has moved to another leaf.
    pub(super) fn adopt<'a>(
        &mut self,
        generation: u32,
        mut changed: impl Iterator<Item = (&'a Entry, &'a Entry)>,
    ) -> Vec<(&'a Entry, &'a Entry)> {
        let Some(first) = changed.next() else { return Vec::new() };
        let changed = std::iter::once(first).chain(changed);
        let Some(leaf) = self.leaf_of_mut(first.1.chunk()) else { return changed.collect() };
        leaf.stored = None;
        let entries = Arc::make_mut(&mut leaf.entries);
        let (mut at, mut left) = (0, Vec::new());
        for (before, now) in changed {
            at += entries[at..].iter().take_while(|entry| entry.chunk() < now.chunk()).count();
            match entries.get_mut(at).filter(|e| e.chunk() == now.chunk() && !e.is_born_in(generation)) {
                Some(entry) => entry.take_pages(before, now),
                None => left.push((before, now)),
            }
        }
        left
    }

    pub(super) fn get(&self, chunk: ChunkId) -> Option<&Entry> {
        let leaf = self.leaf_of(chunk)?;
        let at = leaf.entries.binary_search_by_key(&chunk, Entry::chunk).ok()?;
        Some(&leaf.entries[at])
    }

    /// Counts as a change.
    pub(super) fn get_mut(&mut self, chunk: ChunkId) -> Option<&mut Entry> {
        let leaf = self.leaves.floor_mut(&chunk)?;
        let at = leaf.entries.binary_search_by_key(&chunk, Entry::chunk).ok()?;
        leaf.stored = None;
        Some(&mut Arc::make_mut(&mut leaf.entries)[at])
    }

    /// Raises the committed version of a chunk that has an entry.
    pub(super) fn commit(&mut self, chunk: ChunkId, version: Version) {
        let leaf = self.leaves.floor_mut(&chunk).expect("S2");
        let at = leaf.entries.binary_search_by_key(&chunk, Entry::chunk).expect("S2");
        (leaf.stored, leaf.highest) = (None, leaf.highest.max(version));
        Arc::make_mut(&mut leaf.entries)[at].committed = version;
    }

    /// The entries, other than shards, of the `count` leaves that have the highest versions.
    pub(super) fn newest_leaves(&self, count: usize) -> impl Iterator<Item = &Entry> {
        let mut leaves: Vec<&(ChunkId, Leaf)> = self.leaves.iter().collect();
        if leaves.len() > count {
            leaves.select_nth_unstable_by_key(count, |(key, leaf)| Reverse((leaf.highest, *key)));
        }
        let entries = leaves.into_iter().take(count).flat_map(|(_, leaf)| leaf.entries.iter());
        entries.filter(|entry| !entry.chunk().is_shards())
    }

    /// The entry of a chunk, made if it is missing.
    pub(super) fn entry(&mut self, chunk: ChunkId, generation: u32) -> &mut Entry {
        if self.get(chunk).is_none() {
            self.insert(Entry::new(chunk, generation));
        }
        self.get_mut(chunk).expect("it was just inserted")
    }

    fn insert(&mut self, entry: Entry) {
        self.len += 1;
        let Some(key) = self.leaf_key(entry.chunk()) else {
            self.leaves.insert(entry.chunk(), Leaf::new(vec![entry]));
            return;
        };
        let key = if entry.chunk() < key { self.lower_first(key, entry.chunk()) } else { key };
        let leaf = self.leaves.get_mut(&key).expect("leaf_key finds what is there");
        leaf.stored = None;
        let entries = Arc::make_mut(&mut leaf.entries);
        let at = entries.binary_search_by_key(&entry.chunk(), Entry::chunk).expect_err("the chunk is missing");
        if entries.len() == entries.capacity() {
            entries.reserve_exact(GROWTH);
        }
        entries.insert(at, entry);
        leaf.highest = leaf.highest.max(highest_of(&[entry]));
        if entries.len() > ENTRIES_MAX {
            // Chunks mostly come in rising order: then the left leaf stays full.
            let keep = if at == ENTRIES_MAX { ENTRIES_MAX } else { ENTRIES_MAX / 2 };
            let right = entries.split_off(keep);
            entries.shrink_to_fit();
            leaf.highest = highest_of(entries);
            self.leaves.insert(right[0].chunk(), Leaf::new(right));
        }
    }

    /// The first leaf gets a chunk below its bound.
    fn lower_first(&mut self, key: ChunkId, to: ChunkId) -> ChunkId {
        let leaf = self.leaves.remove(&key).expect("leaf_key finds what is there");
        self.leaves.insert(to, leaf);
        to
    }

    pub(super) fn remove(&mut self, chunk: ChunkId) -> Option<Entry> {
        let key = self.leaf_key(chunk)?;
        let leaf = self.leaves.get_mut(&key)?;
        let at = leaf.entries.binary_search_by_key(&chunk, Entry::chunk).ok()?;
        leaf.stored = None;
        let entry = Arc::make_mut(&mut leaf.entries).remove(at);
        leaf.highest = highest_of(&leaf.entries);
        if leaf.entries.is_empty() {
            self.leaves.remove(&key);
        }
        self.len -= 1;
        Some(entry)
    }

    /// Takes out a range of chunks. A leaf that lies wholly in it keeps its place on disk.
    pub(super) fn take_range(&mut self, chunks: &RangeInclusive<ChunkId>) -> Vec<Leaf> {
        let mut taken = Vec::new();
        self.leaves.retain(|leaf| {
            let from = leaf.entries.partition_point(|entry| entry.chunk() < *chunks.start());
            let end = leaf.entries.partition_point(|entry| entry.chunk() <= *chunks.end());
            if end - from == leaf.entries.len() {
                taken.push(leaf.clone());
                return false;
            }
            if from < end {
                taken.push(Leaf::new(Arc::make_mut(&mut leaf.entries).drain(from..end).collect()));
                (leaf.stored, leaf.highest) = (None, highest_of(&leaf.entries));
            }
            true
        });
        self.len -= taken.iter().map(|leaf| leaf.entries.len()).sum::<usize>();
        taken
    }

    /// Both halves are built anew, so that their leaves are full and take no more pages than the whole did, but for one.
    pub(super) fn split_off(&mut self, moves: impl Fn(&ChunkId) -> bool) -> Directory {
        let mut moved = Directory::default();
        for entry in std::mem::take(self).iter() {
            if moves(&entry.chunk()) { moved.insert(*entry) } else { self.insert(*entry) }
        }
        moved
    }

    /// At mount, leaf by leaf in order; false where it is out of order.
    pub(super) fn append(&mut self, leaf: Leaf) -> bool {
        let Some(first) = leaf.entries.first().map(Entry::chunk) else { return false };
        if self.leaves.values().next_back().and_then(|l| l.entries.last()).is_some_and(|last| last.chunk() >= first) {
            return false;
        }
        self.len += leaf.entries.len();
        self.leaves.insert(first, leaf);
        true
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.leaves.values().flat_map(|l| l.entries.iter())
    }

    /// In order, from `first` on.
    pub(super) fn iter_from(&self, first: ChunkId) -> impl Iterator<Item = &Entry> {
        self.get(first).into_iter().chain(self.iter_after(Some(first)))
    }

    /// In order, those behind `after`.
    pub(super) fn iter_after(&self, after: Option<ChunkId>) -> impl Iterator<Item = &Entry> {
        let from = after.and_then(|chunk| self.leaf_key(chunk));
        let leaves = match from {
            Some(key) => self.leaves.starting_at(&key).iter(),
            None => self.leaves.iter(),
        };
        leaves.flat_map(|(_, l)| l.entries.iter()).skip_while(move |e| after.is_some_and(|a| e.chunk() <= a))
    }

    pub(super) fn assert_invariants(&self) {
        let mut last = None;
        for leaf in self.leaves.values() {
            assert!((1..=ENTRIES_MAX).contains(&leaf.entries.len()), "D1");
            assert_eq!(leaf.highest, highest_of(&leaf.entries), "D3");
            for entry in leaf.entries.iter() {
                assert!(last < Some(entry.chunk()), "D1");
                last = Some(entry.chunk());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn chunk(index: u32) -> ChunkId {
        ChunkId { layer: LayerId(1), index: ChunkIndex(index) }
    }

    #[test]
    fn is_a_sorted_map_whatever_the_order_of_changes() {
        let mut directory = Directory::default();
        let mut model = BTreeMap::new();
        let mut x = 12345u32;
        for step in 0..20_000u32 {
            x = x.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let index = (x >> 8) % 2000;
            if x.is_multiple_of(3) {
                assert_eq!(directory.remove(chunk(index)).is_some(), model.remove(&chunk(index)).is_some());
            } else {
                directory.entry(chunk(index), 0);
                directory.commit(chunk(index), Version::from_bits(step.into()));
                model.insert(chunk(index), Version::from_bits(step.into()));
            }
            if step % 500 == 0 {
                directory.assert_invariants();
                assert!(directory.iter().map(|e| (e.chunk(), e.committed)).eq(model.iter().map(|(c, v)| (*c, *v))));
                let sample: Vec<Version> = directory.newest_leaves(2).map(|entry| entry.committed).collect();
                assert!(sample.len() <= 2 * ENTRIES_MAX && sample.iter().max() == model.values().max());
                let after = chunk(index);
                let rest = model.range((std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded));
                assert!(directory.iter_after(Some(after)).map(Entry::chunk).eq(rest.map(|(c, _)| *c)));
            }
        }
        assert_eq!(directory.len(), model.len());
    }

    #[test]
    fn leaves_add_at_most_a_sixth_to_their_entries() {
        let mut rising = Directory::default();
        (0..100_000).for_each(|i| {
            rising.entry(chunk(i), 0);
        });
        let mut scattered = Directory::default();
        (0..100_000u32).for_each(|i| {
            scattered.entry(chunk(i.wrapping_mul(2_654_435_761)), 0);
        });
        for (name, directory) in [("rising", rising), ("scattered", scattered)] {
            let each = directory.memory_bytes() as f64 / directory.len() as f64;
            assert!(each <= size_of::<Entry>() as f64 * 7.0 / 6.0, "{name}: {each} bytes for each chunk");
        }
    }
}
