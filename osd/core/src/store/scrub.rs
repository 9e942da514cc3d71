//! The store's part of a deep scrub: it reads the store's own pages from the disk, and has a checkpoint rewrite the
//! damaged ones from memory. Other reads take these pages from memory, so their damage would show only after a restart,
//! by when the other replicas may be damaged too.
//!
//! A scrub reports only when its repairs are durable. An index page without a good copy is left to the read of its
//! chunk, which reports the chunk's blocks as bad.

use super::api::{StoreEvent, Token};
use super::cache::CachedPage;
use super::checkpoint::Root;
use super::device::{Device, IoClass, Purpose};
use super::directory::{Leaf, Stored};
use super::hybrid::Admission;
use super::read::{ReadContext, damaged_page};
use super::state::State;
use super::{Phase, Store};
use crate::format::change_page::{ChangePage, Quarter};
use crate::format::directory_page::{DirectoryPage, PageRef};
use crate::format::index_page::{IndexPage, PagePlace, QUARTERS};
use crate::format::table::{self, Table};
use crate::format::{Identity, PAGE_BYTES, Run};
use crate::{DiskOp, DiskResult};
use ashlar_types::{ChunkId, PgId};
use bytes::Bytes;

/// The pages that one scrub adds to a checkpoint, which takes them from the reserve. The next scrub finds the others.
const REPAIRS_MAX: usize = 16;

/// What [`Store::scrub`] verifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrubScope {
    /// The index pages of a chunk and of its shards.
    Chunk(ChunkId),
    /// The pages without which the disk cannot be mounted: the PG's directory and change pages, and the fence table.
    /// A checkpoint follows in any case, which replaces the rest: the superblock, the checkpoint's pages and the log.
    Root,
}

#[derive(Clone, Debug)]
enum Page {
    /// `copy` is the page as the cache had it. On a hybrid store, a second read may take the copy on flash instead.
    Index {
        quarter: Quarter,
        page: PageRef,
        copy: Option<Bytes>,
        is_second_read: bool,
    },
    Directory {
        first: ChunkId,
        stored: Stored,
    },
    Changes {
        key: Quarter,
        stored: Stored,
    },
    Fences {
        checkpoint: u64,
        run: Run,
    },
}

impl Page {
    fn run(&self) -> Run {
        match self {
            Page::Index { page, .. } => Run::one(page.addr()),
            Page::Directory { stored, .. } | Page::Changes { stored, .. } => Run::one(stored.addr),
            Page::Fences { run, .. } => *run,
        }
    }

    fn read(&self, token: Token, nth: usize, device: &mut Device) {
        let (run, may_use_copies) = (self.run(), matches!(self, Page::Index { is_second_read: true, .. }));
        let read = DiskOp::Read { at: run.first.byte_offset(), len: run.count * PAGE_BYTES as u32 };
        device.start_with(IoClass::Scrub, Purpose::Scrub { token, nth }, read, may_use_copies);
    }

    fn is_intact(&self, bytes: &[u8], identity: Identity) -> bool {
        match self {
            Page::Index { quarter: (chunk, quarter), page, .. } => {
                IndexPage::decode(bytes, identity, PagePlace::of(*chunk, *quarter, *page)).is_ok()
            }
            Page::Directory { stored, .. } => DirectoryPage::decode(bytes, identity).is_ok_and(|it| it.1 == stored.crc),
            Page::Changes { stored, .. } => ChangePage::decode(bytes, identity).is_ok_and(|it| it.1 == stored.crc),
            Page::Fences { checkpoint, run } => {
                let mut pages = run.blocks().zip(bytes.chunks(PAGE_BYTES));
                bytes.len() as u64 == run.bytes()
                    && pages.all(|(addr, page)| table::decode_page(page, identity, *checkpoint, addr).is_ok())
            }
        }
    }

    fn describe_damage(&self, pg: PgId) -> String {
        let addr = self.run().first;
        let text = match self {
            Page::Index { quarter: (chunk, quarter), page, .. } => {
                damaged_page(Some(pg), PagePlace::of(*chunk, *quarter, *page))
            }
            Page::Directory { .. } => format!("the directory page of {pg} at {addr} is damaged"),
            Page::Changes { .. } => format!("the change page of {pg} at {addr} is damaged"),
            Page::Fences { .. } => format!("the fence table is damaged at or just after {addr}"),
        };
        text + "; rewriting it from memory"
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// It counts as the read with this number, so that the addresses of its pages are not reused meanwhile.
    Reading { number: u64, outstanding: usize },
    /// It waits for the next checkpoint to begin.
    Waiting,
    /// It waits for the running checkpoint to end.
    Rewriting,
}

#[derive(Debug)]
struct Scrub {
    token: Token,
    pg: PgId,
    scope: ScrubScope,
    step: Step,
    pages: Vec<Page>,
    damaged: Vec<Page>,
}

#[derive(Debug, Default)]
pub(super) struct Scrubs(Vec<Scrub>);

impl Scrubs {
    pub(super) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of the oldest read that has not ended, given that of the other reads.
    #[inline]
    pub(super) fn oldest_read(&self, others: u64) -> u64 {
        self.0.iter().fold(others, |oldest, scrub| match scrub.step {
            Step::Reading { number, .. } => oldest.min(number),
            Step::Waiting | Step::Rewriting => oldest,
        })
    }

    #[inline]
    pub(super) fn wants_checkpoint(&self) -> bool {
        self.0.iter().any(|scrub| scrub.step == Step::Waiting)
    }

    pub(super) fn on_read(&mut self, cx: &mut ReadContext<'_>, token: Token, nth: usize, result: DiskResult) {
        let at = self.0.iter().position(|scrub| scrub.token == token).expect("a scrub waits for its reads");
        let scrub = &mut self.0[at];
        let (pg, page) = (scrub.pg, &mut scrub.pages[nth]);
        let intact = result.ok().filter(|bytes| page.is_intact(bytes, cx.identity));
        let needs_rewrite = match page {
            // A checkpoint has replaced the page, or its chunk has gone.
            Page::Index { quarter, page, .. } if !is_in_use(cx.state, pg, *quarter, *page) => false,
            Page::Index { page, is_second_read: false, .. } if let Some(bytes) = &intact => {
                // The read of the chunk follows, and need not fetch the page again.
                if let Some(hybrid) = &mut cx.device.hybrid {
                    hybrid.offer(page.addr(), bytes, Admission::Page, Some(&cx.space.allocator));
                }
                cx.cache.insert(page.addr(), CachedPage::Good(bytes.clone()));
                false
            }
            Page::Index { page, copy, .. } if let Some(good) = copy.clone().or_else(|| intact.clone()) => {
                cx.cache.pin(page.addr(), good);
                true
            }
            Page::Index { is_second_read: is_second_read @ false, .. } if cx.device.hybrid.is_some() => {
                *is_second_read = true;
                return page.read(token, nth, cx.device);
            }
            Page::Index { .. } => false,
            Page::Directory { .. } | Page::Changes { .. } | Page::Fences { .. } => intact.is_none(),
        };
        if needs_rewrite && scrub.damaged.len() < REPAIRS_MAX {
            cx.events.push(StoreEvent::DamagedPage(page.describe_damage(pg)));
            scrub.damaged.push(page.clone());
        }
        let Step::Reading { outstanding, .. } = &mut scrub.step else { unreachable!("a read was outstanding") };
        *outstanding -= 1;
        if *outstanding == 0 {
            self.end_reads(at, cx.events);
        }
    }

    fn end_reads(&mut self, at: usize, events: &mut Vec<StoreEvent>) {
        let scrub = &mut self.0[at];
        if scrub.scope == ScrubScope::Root || !scrub.damaged.is_empty() {
            (scrub.step, scrub.pages) = (Step::Waiting, Vec::new());
        } else {
            events.push(StoreEvent::Scrubbed { token: self.0.remove(at).token, repaired_pages: 0 });
        }
    }

    /// Marks the damaged pages as changed, for a checkpoint that begins now. Returns the fence table if it is damaged:
    /// the checkpoint then frees it and starts another, as when a disk is converted.
    pub(super) fn begin_checkpoint(&mut self, state: &mut State, fences: &mut Table) -> Table {
        let mut discarded = Table::default();
        for scrub in self.0.iter_mut().filter(|scrub| scrub.step == Step::Waiting) {
            scrub.step = Step::Rewriting;
            let pg = scrub.pg;
            for page in &scrub.damaged {
                match *page {
                    // RL1 in relabel.rs. The page stays pinned, and the next scrub rewrites it.
                    Page::Index { quarter, page, .. } => {
                        if is_in_use(state, pg, quarter, page) && !state.pgs[&pg].is_being_relabelled(quarter.0) {
                            state.open_delta(pg, quarter);
                        }
                    }
                    Page::Directory { first, .. } => {
                        if let Some(leaf) = state.pg_mut(pg).directory.leaf_of_mut(first) {
                            leaf.stored = None;
                        }
                    }
                    Page::Changes { key, .. } => state.pg_mut(pg).lone.mark_changed(key),
                    Page::Fences { checkpoint, .. } => {
                        if fences.segments.iter().any(|segment| segment.checkpoint == checkpoint) {
                            discarded = std::mem::take(fences);
                        }
                    }
                }
            }
        }
        discarded
    }

    pub(super) fn end_checkpoint(&mut self, events: &mut Vec<StoreEvent>) {
        let done = self.0.extract_if(.., |scrub| scrub.step == Step::Rewriting);
        events.extend(done.map(|it| StoreEvent::Scrubbed { token: it.token, repaired_pages: it.damaged.len() as u16 }));
    }
}

fn is_in_use(state: &State, pg: PgId, (chunk, quarter): Quarter, page: PageRef) -> bool {
    state.view(pg, chunk, quarter).is_some_and(|view| view.page == page)
}

/// Leaves out what a running checkpoint has added, which may not be on the disk yet.
fn root_pages(state: &State, pg: PgId, root: &Root, last_checkpoint: u64) -> Vec<Page> {
    let durable = |stored: Option<Stored>| stored.filter(|stored| root.leaves.binary_search(&stored.addr).is_ok());
    let mut pages = Vec::new();
    if let Some(mem) = state.pgs.get(&pg) {
        let of_leaf =
            |leaf: &Leaf| Some(Page::Directory { stored: durable(leaf.stored)?, first: leaf.entries.first()?.chunk() });
        pages.extend(mem.directory.leaves().filter_map(of_leaf));
        pages
            .extend(mem.lone.leaves().filter_map(|(key, it)| Some(Page::Changes { key, stored: durable(it.stored)? })));
    }
    for segment in root.fences.segments.iter().filter(|segment| segment.checkpoint <= last_checkpoint) {
        pages.extend(segment.runs.iter().map(|run| Page::Fences { checkpoint: segment.checkpoint, run: *run }));
    }
    pages
}

impl Store {
    /// Verifies some of the store's own pages on the disk, and repairs them. Answered by [`StoreEvent::Scrubbed`].
    pub fn scrub(&mut self, token: Token, pg: PgId, scope: ScrubScope) {
        let pages = match (scope, &self.phase) {
            (ScrubScope::Chunk(chunk), _) => self.index_pages(pg, chunk),
            (ScrubScope::Root, Phase::Running(it)) => root_pages(&self.state, pg, &it.root, it.superblock.seq),
            (ScrubScope::Root, _) => return,
        };
        let Phase::Running(running) = &mut self.phase else { return };
        pages.iter().enumerate().for_each(|(nth, page)| page.read(token, nth, &mut self.device));
        let (outstanding, scrubs) = (pages.len(), &mut running.scrubs);
        let step = Step::Reading { number: running.reads.skip_number(), outstanding };
        scrubs.0.push(Scrub { token, pg, scope, step, pages, damaged: Vec::new() });
        if outstanding == 0 {
            scrubs.end_reads(scrubs.0.len() - 1, &mut self.events);
        }
    }

    /// Leaves out the pages that are known to be lost.
    fn index_pages(&mut self, pg: PgId, chunk: ChunkId) -> Vec<Page> {
        let quarters = [chunk, chunk.shards()].into_iter().flat_map(|part| (0..QUARTERS as u8).map(move |q| (part, q)));
        let page_of = |quarter: Quarter| {
            let page = self.state.view(pg, quarter.0, quarter.1)?.page;
            if page.is_none() || self.state.summaries.get(page.addr()).is_unreadable {
                return None;
            }
            let copy = match self.cache.get(page.addr()) {
                Some(CachedPage::Damaged) => return None,
                Some(CachedPage::Good(bytes)) => Some(bytes),
                None => None,
            };
            Some(Page::Index { quarter, page, copy, is_second_read: false })
        };
        quarters.filter_map(page_of).collect()
    }
}
