//! Counts the data blocks of each layer on this disk, without reading the index.
//!
//! N1: a layer's count is always the number of slots with data in its index pages, its lone changes, its active deltas
//! and the frozen deltas that the running checkpoint has not yet merged into a page, less the slots that a merge has
//! moved to another layer. An overwritten block therefore counts until a checkpoint has compared it with its
//! replacement, and a dropped chunk's blocks count until a checkpoint has read its pages. The blocks of a damaged page
//! are unknown, so they count until the first mount after the page was replaced.

use super::reserve::Reservation;
use super::state::State;
use ashlar_types::LayerId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// In replay, before the pages have been counted, a count may be below zero.
    layers: BTreeMap<LayerId, i64>,
    /// The sum of the counts above zero. Every heartbeat asks for it.
    total: i64,
    /// The pages of live and dropped chunks; a page and the one that replaces it count as one.
    index_pages: u64,
    /// Layers whose count has changed since it was last reported.
    changed: BTreeSet<LayerId>,
    pub reservation: Reservation,
}

impl Counts {
    pub(super) fn add(&mut self, layer: LayerId, blocks: i64) {
        if blocks == 0 {
            return;
        }
        self.reservation.add(layer, blocks);
        self.changed.insert(layer);
        let count = self.layers.entry(layer).or_default();
        self.total += (*count + blocks).max(0) - (*count).max(0);
        *count += blocks;
        if *count == 0 {
            self.layers.remove(&layer);
        }
    }

    pub(super) fn add_page(&mut self) {
        self.index_pages += 1;
    }

    pub(super) fn remove_page(&mut self) {
        self.index_pages = self.index_pages.saturating_sub(1);
    }

    pub(super) fn index_pages(&self) -> u64 {
        self.index_pages
    }

    /// Blocks of one layer.
    pub(super) fn of(&self, layer: LayerId) -> u64 {
        self.layers.get(&layer).map_or(0, |count| u64::try_from(*count).unwrap_or(0))
    }

    /// Returns the current counts of up to `limit` changed layers, and marks them as reported.
    pub(super) fn take_changed(&mut self, limit: usize) -> Vec<(LayerId, u64)> {
        let mut reported = Vec::new();
        while reported.len() < limit
            && let Some(layer) = self.changed.pop_first()
        {
            reported.push((layer, self.of(layer)));
        }
        reported
    }

    pub(super) fn on_lost(&mut self, reported: impl Iterator<Item = LayerId>) {
        self.changed.extend(reported);
    }

    pub(super) fn total(&self) -> u64 {
        self.total.unsigned_abs()
    }
}

impl State {
    /// Blocks that are in use and counted for no layer: of prepared writes, and of a merge's leftovers.
    pub(super) fn blocks_in_no_layer(&self) -> u64 {
        let prepared = self.pgs.values().flat_map(|mem| mem.prepared.values()).flat_map(|entry| &entry.runs);
        let freed = self.freed.released.iter().chain(&self.freed.deferred);
        prepared.chain(freed.map(|freed| &freed.run)).map(|run| u64::from(run.count)).sum()
    }

    /// At mount: counts everything from the summaries of the pages, which must be loaded and not yet counted.
    pub(super) fn count_anew(&mut self) {
        assert!(self.counts.reservation == Reservation::default(), "nothing is reserved before the mount");
        self.counts = Counts::default();
        for entry in self.pgs.values().flat_map(|mem| mem.directory.iter()).chain(self.dropped.entries()) {
            let pages = entry.page_refs().inspect(|_| self.counts.add_page());
            let blocks = pages.map(|(_, page)| i64::from(self.summaries.count(page.addr()))).sum();
            self.counts.add(entry.chunk().data_layer(), blocks);
        }
        for mem in self.pgs.values() {
            for ((chunk, _), delta) in &mem.active {
                self.counts.add(chunk.data_layer(), delta.present().into());
            }
            for change in mem.lone.iter() {
                self.counts.add(change.quarter().0.data_layer(), 1);
            }
        }
    }
}
