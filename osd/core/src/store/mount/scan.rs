//! Rebuilds the allocator and the page summaries from the whole index. Mount does this in format 1, and when the space map
//! cannot be used (SM2).

use super::{MountContext, corrupt};
use crate::DiskResult;
use crate::format::directory_page::PageRef;
use crate::format::index_page::{IndexPage, PagePlace};
use crate::format::space_map::PageSummary;
use crate::format::{BlockAddr, FormatError, PAGE_BYTES, Run, runs_of};
use crate::store::allocator::Allocator;
use crate::store::api::StoreError;
use crate::store::cache::CachedPage;
use crate::store::read::damaged_page;
use crate::store::state::State;
use ashlar_types::{ChunkId, PgId};
use bytes::Bytes;

/// Index pages that are sorted by address and read together.
const SCAN_PAGES: usize = 2048;
/// Neighbouring index pages are read together up to this many.
const PAGES_PER_READ_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
struct WantedPage {
    pg: PgId,
    chunk: ChunkId,
    quarter: u8,
    page: PageRef,
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    /// The last chunk that was taken.
    after: Option<(PgId, ChunkId)>,
    /// The pages of each read in flight.
    reads: Vec<Vec<WantedPage>>,
    /// Pages of failed reads. They are read one by one, so that a bad sector costs only its own page.
    again: Vec<WantedPage>,
    /// One line for each damaged page.
    pub findings: Vec<String>,
}

impl Scan {
    /// The next reads; none at the end of the index.
    pub(super) fn next_reads(&mut self, state: &State) -> Vec<(u64, u32)> {
        self.reads = self.again.drain(..).map(|wanted| vec![wanted]).collect();
        if self.reads.is_empty() {
            let mut wanted = self.next_pages(state);
            wanted.sort_unstable_by_key(|wanted| wanted.page.addr());
            let adjacent = wanted.chunk_by(|a, b| a.page.addr().0 + 1 == b.page.addr().0);
            self.reads = adjacent.flat_map(|run| run.chunks(PAGES_PER_READ_MAX)).map(<[_]>::to_vec).collect();
        }
        self.reads.iter().map(|run| (run[0].page.addr().byte_offset(), (run.len() * PAGE_BYTES) as u32)).collect()
    }

    fn next_pages(&mut self, state: &State) -> Vec<WantedPage> {
        let mut wanted = Vec::new();
        let from = self.after.map(|(pg, _)| pg).unwrap_or_default();
        for (pg, mem) in state.pgs.iter_from(std::ops::Bound::Included(from)) {
            for entry in mem.directory.iter_after(self.after.filter(|(at, _)| at == pg).map(|(_, chunk)| chunk)) {
                if wanted.len() >= SCAN_PAGES {
                    return wanted;
                }
                let chunk = entry.chunk();
                wanted.extend(entry.page_refs().map(|(quarter, page)| WantedPage { pg: *pg, chunk, quarter, page }));
                self.after = Some((*pg, chunk));
            }
        }
        wanted
    }

    pub(super) fn on_reads(
        &mut self,
        cx: &mut MountContext<'_>,
        allocator: &mut Allocator,
        results: &[DiskResult],
    ) -> Result<(), StoreError> {
        for (pages, result) in std::mem::take(&mut self.reads).into_iter().zip(results) {
            if result.is_err() && pages.len() > 1 {
                self.again.extend(pages);
                continue;
            }
            let mut read = result.as_deref().unwrap_or_default().chunks(PAGE_BYTES);
            for wanted in pages {
                self.on_page(cx, allocator, wanted, read.next().unwrap_or_default())?;
            }
        }
        Ok(())
    }

    fn on_page(
        &mut self,
        cx: &mut MountContext<'_>,
        allocator: &mut Allocator,
        WantedPage { pg, chunk, quarter, page }: WantedPage,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        let addr = page.addr();
        take_indexed(allocator, Run::one(addr))?;
        let Ok(IndexPage { slots, .. }) = IndexPage::decode(bytes, cx.identity(), PagePlace::of(chunk, quarter, page))
        else {
            self.findings.push(damaged_page(Some(pg), PagePlace::of(chunk, quarter, page)));
            cx.device.stats.bad_pages += 1;
            cx.state.pg_mut(pg).directory.get_mut(chunk).expect("it named the page").set_lost();
            (cx.state.damaged, cx.state.has_lost_chunks) = (true, true);
            cx.state.summaries.load(addr, PageSummary::UNREADABLE);
            cx.cache.insert(addr, CachedPage::Damaged);
            return Ok(());
        };
        runs_of(slots.iter().filter_map(|slot| slot.addr())).try_for_each(|run| take_indexed(allocator, run))?;
        cx.state.summaries.load(addr, PageSummary::of(&slots));
        if !cx.cache.is_full() {
            cx.cache.insert(addr, CachedPage::Good(Bytes::copy_from_slice(bytes)));
        }
        Ok(())
    }
}

pub(super) fn take_indexed(allocator: &mut Allocator, run: Run) -> Result<(), StoreError> {
    match run.blocks().find(|addr| addr.0 >= allocator.blocks() || !allocator.is_free(*addr)) {
        Some(addr) => Err(referenced_twice(addr)),
        None => {
            allocator.load(run, u64::MAX);
            Ok(())
        }
    }
}

pub(super) fn referenced_twice(addr: BlockAddr) -> StoreError {
    corrupt("block", addr, FormatError::Invalid("it is referenced twice, or lies outside the disk"))
}
