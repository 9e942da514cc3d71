//! Receives one point. Pages arrive in order, their writes complete in any order, and the stored cursor follows only
//! the writes that are durable.

use crate::page::{Difference, Page, PageError};
use ashlar_types::BLOCK_BYTES;
use ashlar_types::mirror::{Cursor, Incoming, Mirror, MirrorAction, Traffic};
use bytes::Bytes;
use std::collections::VecDeque;

const PAGES_IN_FLIGHT_MAX: usize = 4;
/// A pager makes half as many at most.
const RUNS_MAX: usize = 1024;
const PROGRESS_INTERVAL_MS: u64 = 1000;

/// A write to the top layer of a replica. Without data, the range is discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// For [`Transfer::on_written`].
    pub page: u64,
    pub member: usize,
    pub offset: u64,
    pub len: u64,
    pub data: Option<Bytes>,
}

#[derive(Debug)]
struct InFlight {
    end: Cursor,
    writes: usize,
    traffic: Traffic,
}

#[derive(Debug)]
pub struct Transfer {
    difference: Difference,
    /// Its cursor and traffic cover the pages whose writes are all done.
    incoming: Incoming,
    in_flight: VecDeque<InFlight>,
    pages_done: u64,
    reported: Cursor,
    reported_at: u64,
}

impl Transfer {
    /// Takes the mirror from the reply to `Begin`.
    pub fn new(mirror: &Mirror, now: u64) -> Option<Transfer> {
        let incoming = mirror.incoming.clone()?;
        let difference = Difference { mirror: mirror.id, base: incoming.base, point: incoming.point.id };
        let reported = incoming.cursor;
        Some(Transfer { difference, incoming, in_flight: VecDeque::new(), pages_done: 0, reported, reported_at: now })
    }

    pub fn difference(&self) -> Difference {
        self.difference
    }

    pub fn worker(&self) -> &str {
        &self.incoming.worker
    }

    /// Where the next page must start.
    pub fn expected(&self) -> Cursor {
        self.in_flight.back().map_or(self.incoming.cursor, |page| page.end)
    }

    pub fn wants_page(&self) -> bool {
        self.in_flight.len() < PAGES_IN_FLIGHT_MAX && self.expected() < Cursor::end_of(&self.incoming.point)
    }

    /// Takes a page that [`Page::decode`] has verified, and the length of its message.
    pub fn on_page(&mut self, page: &Page, link_bytes: u64) -> Result<Vec<Write>, PageError> {
        self.check_place(page).ok_or(PageError::Misplaced)?;
        let zero_bytes = page.runs.iter().filter(|run| run.is_zero).map(|run| run.len).sum();
        let traffic = Traffic { data_bytes: page.data.len() as u64, zero_bytes, link_bytes, millis: 0 };
        let (number, member) = (self.pages_done + self.in_flight.len() as u64, page.start.member as usize);
        self.in_flight.push_back(InFlight { end: page.end, writes: page.runs.len(), traffic });
        self.advance();
        Ok(page
            .contents()
            .map(|(run, data)| Write { page: number, member, offset: run.offset, len: run.len, data })
            .collect())
    }

    fn check_place(&self, Page { start, end, runs, .. }: &Page) -> Option<()> {
        let size = *self.incoming.point.sizes.get(start.member as usize)?;
        let is_last = *end == Cursor { member: start.member + 1, offset: 0 };
        let is_inside = end.member == start.member
            && end > start
            && end.offset < size
            && end.offset.is_multiple_of(BLOCK_BYTES.into());
        let reached = runs.iter().try_fold(start.offset, |reached, run| {
            run.offset.checked_add(run.len).filter(|_| run.offset >= reached && run.len > 0)
        })?;
        let fits = is_last && reached <= size || is_inside && reached <= end.offset;
        (*start == self.expected() && runs.len() <= RUNS_MAX && fits).then_some(())
    }

    /// One write of that page has been acknowledged.
    pub fn on_written(&mut self, page: u64) {
        self.in_flight[(page - self.pages_done) as usize].writes -= 1;
        self.advance();
    }

    fn advance(&mut self) {
        while let Some(page) = self.in_flight.front().filter(|page| page.writes == 0) {
            self.incoming.cursor = page.end;
            self.incoming.traffic += page.traffic;
            self.in_flight.pop_front();
            self.pages_done += 1;
        }
    }

    /// The `Commit` once everything is durable, and otherwise a `Progress` from time to time.
    pub fn next_report(&mut self, now: u64) -> Option<MirrorAction> {
        if self.incoming.cursor == Cursor::end_of(&self.incoming.point) {
            return Some(MirrorAction::Commit { worker: self.incoming.worker.clone(), traffic: self.traffic(now) });
        }
        if now.abs_diff(self.reported_at) < PROGRESS_INTERVAL_MS { None } else { self.progress(now) }
    }

    /// What has not been reported yet. After a failure, this saves the next attempt from repeating it.
    pub fn progress(&mut self, now: u64) -> Option<MirrorAction> {
        let cursor = self.incoming.cursor;
        (std::mem::replace(&mut self.reported, cursor) < cursor).then(|| MirrorAction::Progress {
            worker: self.incoming.worker.clone(),
            cursor,
            traffic: self.traffic(now),
        })
    }

    /// Ends a transfer that does not fit into the pool.
    pub fn discard(&mut self, now: u64) -> MirrorAction {
        MirrorAction::Discard { worker: self.incoming.worker.clone(), traffic: self.traffic(now) }
    }

    fn traffic(&mut self, now: u64) -> Traffic {
        self.incoming.traffic.millis += now.saturating_sub(std::mem::replace(&mut self.reported_at, now));
        self.incoming.traffic
    }
}
