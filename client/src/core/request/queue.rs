//! The requests that the caller has no answer to: which are taken in, and whose next part is made.
//!
//! Each ends exactly once (V1). One that overlaps an earlier one, either of them writing, has no part before that one is over (V3). What
//! reaches behind the volume's end or behind a hold is refused at once (V5).

use super::{LayersWork, Request, Work};
use crate::core::ClientLimits;
use crate::core::data::fragment_crcs;
use crate::core::layers::{Placement, Unwritten};
use crate::core::part::{Part, PartOutput};
use crate::core::range_lock::RangeLock;
use crate::core::sweep::Sweep;
use ashlar_types::control::BaseLayer;
use ashlar_types::{BLOCK_BYTES, BlockError, BlockOp, BlockReply, BlockRequest, CHUNK_BYTES, Crc, FlatMap, Wait};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// A request that is over, or one refused at once.
#[derive(Debug)]
pub(in crate::core) struct Finished {
    pub(in crate::core) tag: u64,
    pub(in crate::core) result: Result<BlockReply, BlockError>,
}

/// All requests that the caller has no answer to.
#[derive(Debug)]
pub(in crate::core) struct Requests {
    size: u64,
    /// What reaches behind it is refused (V5).
    held_from: Option<u64>,
    read_only: bool,
    /// What none of the volume's layers has may be in what it stands on.
    base: Option<BaseLayer>,
    extents_bytes_max: u64,
    layers_bytes_max: u64,
    next_key: u64,
    /// In order of arrival.
    pending: FlatMap<u64, Request>,
    lock: RangeLock,
    /// Wait for nobody and have bytes that are in no part yet. Served in turn, so that a long one doesn't hold up the others.
    ready: VecDeque<u64>,
}

impl Requests {
    pub(in crate::core) fn new(size: u64, read_only: bool, base: Option<BaseLayer>, limits: &ClientLimits) -> Requests {
        let extents_bytes_max = u64::from(limits.extents_chunks_max) * u64::from(CHUNK_BYTES);
        let layers_bytes_max = u64::from(limits.layers_chunks_max) * u64::from(CHUNK_BYTES);
        let (pending, lock, ready) = (FlatMap::new(), RangeLock::default(), VecDeque::new());
        let mut new = Requests {
            size: 0,
            held_from: None,
            read_only,
            base,
            extents_bytes_max,
            layers_bytes_max,
            next_key: 0,
            pending,
            lock,
            ready,
        };
        new.resize(size);
        new
    }

    pub(in crate::core) fn set_base(&mut self, base: Option<BaseLayer>) {
        self.base = base;
    }

    /// Chunks fall to other PGs now: what the old ones have told of theirs says nothing (E1 in layers.rs).
    pub(in crate::core) fn forget_unwritten(&mut self) {
        for request in self.pending.values_mut() {
            match &mut request.work {
                Work::Layers(work) => work.unwritten = None,
                Work::Zero(sweep) => sweep.forget(),
                _ => {}
            }
        }
    }

    /// A chunk index has 32 bits; nothing beyond can be reached.
    pub(in crate::core) fn resize(&mut self, size: u64) {
        self.size = size.min(u64::from(CHUNK_BYTES) << 32);
    }

    pub(in crate::core) fn hold(&mut self, from: Option<u64>) {
        self.held_from = from;
    }

    /// Whether nothing that is under way reaches behind where it is held. Asked only while a hold is waited for, so it may look at each.
    pub(in crate::core) fn is_held(&self) -> bool {
        self.held_from.is_some_and(|from| !self.pending.any(|request| request.offset + request.len > from))
    }

    pub(in crate::core) fn size(&self) -> u64 {
        self.size
    }

    pub(in crate::core) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(in crate::core) fn len(&self) -> usize {
        self.pending.len()
    }

    /// By tag. `of_parts`: by key, of those with a part at the router. `unbegun`: what keeps parts from being made.
    pub(in crate::core) fn waits(&self, of_parts: &BTreeMap<u64, Wait>, unbegun: Wait) -> Vec<(u64, Wait)> {
        let wait = |key, request: &Request| match of_parts.get(key) {
            Some(wait) => *wait,
            None if request.blockers > 0 => Wait::Overlap,
            None if request.outstanding > 0 => Wait::Base,
            None => unbegun,
        };
        self.pending.iter().map(|(key, request)| (request.tag, wait(key, request))).collect()
    }

    /// The key of each request with parts in flight, oldest first, and how many of its parts are done.
    pub(in crate::core) fn progress(&self) -> impl Iterator<Item = (u64, usize)> {
        let begun = self.pending.iter().filter(|(_, request)| request.outstanding > 0);
        begun.map(|(key, request)| (*key, request.slots - request.outstanding))
    }

    /// Takes a request in, or says how it ends at once.
    pub(in crate::core) fn submit(&mut self, request: BlockRequest, is_behind: bool) -> Option<Finished> {
        let tag = request.tag;
        let end = if is_behind { self.size } else { self.size.min(self.held_from.unwrap_or(u64::MAX)) };
        let (work, offset, len) = match request.op {
            // R1: what completed is durable, so there is nothing to wait for.
            BlockOp::Flush => return Some(Finished { tag, result: Ok(BlockReply::Done) }),
            BlockOp::Read { offset, len } => {
                (Work::Read { first: Vec::new(), later: Vec::new() }, offset, u64::from(len))
            }
            BlockOp::Write { offset, data } => self.write(offset, data, false, end),
            BlockOp::Fill { offset, data } => self.write(offset, data, true, end),
            BlockOp::CompareAndWrite { offset, expected, data } => {
                assert!(expected.len() == data.len(), "a front end compares as much as it writes");
                let len = data.len() as u64;
                let within = offset % u64::from(BLOCK_BYTES);
                assert!(within + len <= u64::from(BLOCK_BYTES), "a front end compares within one block");
                let crcs = vec![Crc::of(&expected), Crc::of(&data)];
                (Work::CompareAndWrite { both: [expected, data].concat().into(), crcs }, offset, len)
            }
            BlockOp::Discard { offset, len } | BlockOp::WriteZeroes { offset, len, keep_allocated: false } => {
                (Work::Zero(Sweep::new(self.base.map_or(0, |base| base.size))), offset, len)
            }
            BlockOp::WriteZeroes { offset, len, keep_allocated: true } => (Work::WriteZeroes, offset, len),
            BlockOp::Extents { offset, len } => (Work::Extents { found: Vec::new() }, offset, len),
            BlockOp::Layers { offset, len, with_base } => {
                let unwritten = (!with_base || self.base.is_none()).then(Unwritten::default);
                let work =
                    LayersWork { with_base, found: Vec::new(), extents: 0, unwritten, passed: None, restraint: 0 };
                (Work::Layers(work), offset, len)
            }
        };
        if let Some(error) = self.refusal(offset, len, work.writes(), end) {
            return Some(Finished { tag, result: Err(error) });
        }
        let len = match work {
            Work::Extents { .. } => len.min(self.extents_bytes_max),
            Work::Layers(_) => len.min(self.layers_bytes_max),
            _ => len,
        };
        let (blockers, is_parked) = (0, false);
        let mut request = Request {
            tag,
            work,
            offset,
            len,
            issued: 0,
            slots: 0,
            outstanding: 0,
            is_parked,
            blockers,
            is_busy: false,
            error: None,
        };
        if len == 0 {
            return Some(Finished { tag, result: request.into_result() });
        }
        let key = self.next_key;
        self.next_key += 1;
        if request.takes_turn() {
            request.blockers = self.lock.acquire(key, offset, len, request.work.writes());
        }
        if request.blockers == 0 {
            self.ready.push_back(key);
        }
        self.pending.insert(key, request);
        None
    }

    fn write(&self, offset: u64, data: Bytes, fills: bool, end: u64) -> (Work, u64, u64) {
        let len = data.len() as u64;
        let crcs =
            if self.refusal(offset, len, true, end).is_none() { fragment_crcs(offset, &data) } else { Vec::new() };
        (Work::Write { data, crcs, fills }, offset, len)
    }

    /// `size`: what may be reached.
    fn refusal(&self, offset: u64, len: u64, writes: bool, size: u64) -> Option<BlockError> {
        if writes && self.read_only {
            return Some(BlockError::ReadOnly);
        }
        let inside = offset.checked_add(len).is_some_and(|end| end <= size);
        (!inside).then_some(BlockError::OutOfRange)
    }

    pub(in crate::core) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// The next part to be sent.
    pub(in crate::core) fn next_part(&mut self, placement: Placement) -> Option<Part> {
        while let Some(key) = self.ready.pop_front() {
            // A request that failed is over, or ends with the parts it has out.
            let Some(request) = self.pending.get_mut(&key) else { continue };
            let part = request.has_next(placement).then(|| request.next_part(key, placement));
            request.is_parked = !request.has_next(placement);
            if !request.is_parked {
                self.ready.push_back(key);
            }
            if part.is_some() {
                return part;
            }
        }
        None
    }

    /// A part is over. Gives the request if that ends it.
    pub(in crate::core) fn settle(
        &mut self,
        part: &Part,
        result: Result<PartOutput, BlockError>,
        placement: Placement,
    ) -> Option<Finished> {
        let request = self.pending.get_mut(&part.request).expect("a request is pending until its parts are settled");
        request.settle(part, result, placement);
        if !request.is_done() {
            if request.is_parked && request.has_next(placement) {
                request.is_parked = false;
                self.ready.push_back(part.request);
            }
            return None;
        }
        let request = self.pending.remove(&part.request).expect("just seen");
        if !request.takes_turn() {
            return Some(Finished { tag: request.tag, result: request.into_result() });
        }
        let (pending, ready) = (&mut self.pending, &mut self.ready);
        self.lock.release(part.request, |later, instead| {
            let waiting = pending.get_mut(&later).expect("what holds a range is pending");
            waiting.blockers = waiting.blockers - 1 + instead;
            if waiting.blockers == 0 {
                ready.push_back(later);
            }
        });
        Some(Finished { tag: request.tag, result: request.into_result() })
    }

    /// Ends everything, in order of arrival.
    pub(in crate::core) fn fail_all(&mut self, error: &BlockError) -> impl Iterator<Item = Finished> {
        self.lock = RangeLock::default();
        self.ready.clear();
        let error = error.clone();
        std::mem::take(&mut self.pending)
            .into_values()
            .map(move |request| Finished { tag: request.tag, result: Err(error.clone()) })
    }
}
