//! Cache of index pages, by address, within a budget that it shares with what has changed since they were written. CLOCK: a page that was used since
//! the hand passed gets another round.
//! C1: a page is in the cache only as it was written; a freed address is forgotten before it is used again.

use crate::format::{BlockAddr, PAGE_BYTES};
use ashlar_types::FlatMap;
use bytes::Bytes;

/// A page that was checked when it was read, or found damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CachedPage {
    Good(Bytes),
    Damaged,
}

#[derive(Debug)]
struct Place {
    addr: BlockAddr,
    page: CachedPage,
    is_used: bool,
}

#[derive(Debug)]
pub(super) struct PageCache {
    places: Vec<Place>,
    by_addr: FlatMap<BlockAddr, usize>,
    /// The last good copies of pages that are damaged on the disk. They stay until a checkpoint has replaced them.
    pinned: FlatMap<BlockAddr, CachedPage>,
    hand: usize,
    places_max: usize,
    /// The budget.
    bytes: u64,
}

fn places_in(bytes: u64) -> usize {
    usize::try_from(bytes / PAGE_BYTES as u64).unwrap_or(usize::MAX).max(1)
}

impl PageCache {
    pub(super) fn new(bytes: u64) -> PageCache {
        let (by_addr, pinned) = (FlatMap::new(), FlatMap::new());
        PageCache { places: Vec::new(), by_addr, pinned, hand: 0, places_max: places_in(bytes), bytes }
    }

    /// Leaves so much of its budget to others, but for an eighth.
    #[inline]
    pub(super) fn leave_to_others(&mut self, bytes: u64) {
        self.places_max = places_in(self.bytes.saturating_sub(bytes).max(self.bytes / 8));
        while self.places.len() > self.places_max {
            let last = self.places.last().expect("there are more than there may be").addr;
            self.evict(last);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.places.len() >= self.places_max
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.places.len() * (PAGE_BYTES + size_of::<Place>() + 24)) as u64
    }

    pub(super) fn get(&mut self, addr: BlockAddr) -> Option<CachedPage> {
        self.get_ref(addr).cloned()
    }

    pub(super) fn get_ref(&mut self, addr: BlockAddr) -> Option<&CachedPage> {
        let Some(at) = self.by_addr.get(&addr) else { return self.pinned.get(&addr) };
        let place = &mut self.places[*at];
        place.is_used = true;
        Some(&place.page)
    }

    pub(super) fn insert(&mut self, addr: BlockAddr, page: CachedPage) {
        if let Some(at) = self.by_addr.get(&addr) {
            self.places[*at].page = page;
            return;
        }
        let place = Place { addr, page, is_used: false };
        if self.places.len() < self.places_max {
            self.by_addr.insert(addr, self.places.len());
            self.places.push(place);
            return;
        }
        while self.places[self.hand].is_used {
            self.places[self.hand].is_used = false;
            self.hand = (self.hand + 1) % self.places.len();
        }
        self.by_addr.remove(&self.places[self.hand].addr);
        self.by_addr.insert(addr, self.hand);
        self.places[self.hand] = place;
        self.hand = (self.hand + 1) % self.places.len();
    }

    /// The page must be in use, so that [`PageCache::remove`] is still to be called for it.
    pub(super) fn pin(&mut self, addr: BlockAddr, page: Bytes) {
        self.pinned.insert(addr, CachedPage::Good(page));
    }

    pub(super) fn remove(&mut self, addr: BlockAddr) {
        self.pinned.remove(&addr);
        self.evict(addr);
    }

    fn evict(&mut self, addr: BlockAddr) {
        let Some(at) = self.by_addr.remove(&addr) else { return };
        self.places.swap_remove(at);
        if let Some(moved) = self.places.get(at) {
            self.by_addr.insert(moved.addr, at);
        }
        if self.hand >= self.places.len() {
            self.hand = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_get_the_most_of_its_budget_and_give_it_back() {
        let mut cache = PageCache::new(16 * PAGE_BYTES as u64);
        let fill = |cache: &mut PageCache| (1..100).for_each(|at| cache.insert(BlockAddr(at), CachedPage::Damaged));
        for (others, places) in [(0, 16), (6 * PAGE_BYTES as u64, 10), (u64::MAX, 2), (0, 16)] {
            cache.leave_to_others(others);
            fill(&mut cache);
            assert_eq!((cache.places.len(), cache.by_addr.len()), (places, places));
        }
    }

    #[test]
    fn keeps_what_is_used_and_no_more_than_its_budget() {
        let mut cache = PageCache::new(10 * PAGE_BYTES as u64);
        cache.insert(BlockAddr(1), CachedPage::Damaged);
        for addr in 2..100 {
            assert_eq!(cache.get(BlockAddr(1)), Some(CachedPage::Damaged));
            cache.insert(BlockAddr(addr), CachedPage::Good(Bytes::new()));
            if addr % 7 == 0 {
                cache.remove(BlockAddr(addr - 1));
                assert_eq!(cache.get(BlockAddr(addr - 1)), None);
            }
            assert!(cache.places.len() <= 10 && cache.by_addr.len() == cache.places.len());
        }
    }
}
