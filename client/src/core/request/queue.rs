//! Admits requests, and decides which pending request issues the next part.
//!
//! Each request completes exactly once (V1). If two overlap and either writes, the later one issues no part until the
//! earlier one has completed (V3). A request that extends beyond the volume's end or a hold is refused at once (V5).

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

/// A request that has completed, or was refused at once.
#[derive(Debug)]
pub(in crate::core) struct Finished {
    pub(in crate::core) tag: u64,
    pub(in crate::core) result: Result<BlockReply, BlockError>,
}

/// All pending requests of a session.
#[derive(Debug)]
pub(in crate::core) struct Requests {
    size: u64,
    /// Requests that extend beyond this byte are refused (V5).
    held_from: Option<u64>,
    read_only: bool,
    is_encrypted: bool,
    /// Whether a codec computes the checksums of whole blocks.
    pub(in crate::core) delegates: bool,
    /// The clone's parent, which may have the blocks that none of the volume's layers has.
    base: Option<BaseLayer>,
    extents_bytes_max: u64,
    layers_bytes_max: u64,
    next_key: u64,
    /// Keys rise in order of arrival.
    pending: FlatMap<u64, Request>,
    lock: RangeLock,
    /// Unblocked requests with parts left to issue. They are served round-robin, so that a long one does not delay the
    /// others.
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
            is_encrypted: false,
            delegates: false,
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

    /// An encrypted volume never becomes plain again.
    pub(in crate::core) fn set_encrypted(&mut self, is_encrypted: bool) {
        self.is_encrypted = is_encrypted;
    }

    /// Forgets which chunks the old PGs reported as unwritten, because chunks now map to other PGs (E1 in layers.rs).
    pub(in crate::core) fn forget_unwritten(&mut self) {
        for request in self.pending.values_mut() {
            match &mut request.work {
                Work::Layers(work) => work.unwritten = None,
                Work::Zero(sweep) => sweep.forget(),
                _ => {}
            }
        }
    }

    /// Sets the size, capped at what a 32-bit chunk index can address.
    pub(in crate::core) fn resize(&mut self, size: u64) {
        self.size = size.min(u64::from(CHUNK_BYTES) << 32);
    }

    pub(in crate::core) fn hold(&mut self, from: Option<u64>) {
        self.held_from = from;
    }

    /// Whether there is a hold and no pending request extends beyond it. Scanning all requests is acceptable, because
    /// this is called only while a hold is awaited.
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

    /// Returns each request's tag and wait reason. `of_parts` has the reasons, by key, of requests with a part in the
    /// router. `not_started` is the reason why no new parts are created.
    pub(in crate::core) fn waits(&self, of_parts: &BTreeMap<u64, Wait>, not_started: Wait) -> Vec<(u64, Wait)> {
        let wait = |key, request: &Request| match of_parts.get(key) {
            Some(wait) => *wait,
            None if request.blockers > 0 => Wait::Overlap,
            None if request.outstanding > 0 => Wait::Base,
            None => not_started,
        };
        self.pending.iter().map(|(key, request)| (request.tag, wait(key, request))).collect()
    }

    /// The key of each request with parts in flight, oldest first, and how many of its parts are done.
    pub(in crate::core) fn progress(&self) -> impl Iterator<Item = (u64, usize)> {
        let begun = self.pending.iter().filter(|(_, request)| request.outstanding > 0);
        begun.map(|(key, request)| (*key, request.slots - request.outstanding))
    }

    /// Queues a request, or returns its result if it completes at once.
    pub(in crate::core) fn submit(&mut self, request: BlockRequest, ignores_hold: bool) -> Option<Finished> {
        let tag = request.tag;
        let end = if ignores_hold { self.size } else { self.size.min(self.held_from.unwrap_or(u64::MAX)) };
        let (work, offset, len) = match request.op {
            // Completed writes are durable (R1), so a flush has nothing to wait for.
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
            BlockOp::Layers { offset, len, with_base, .. } => {
                let unwritten = (!with_base || self.base.is_none()).then(Unwritten::default);
                let work = LayersWork {
                    with_base,
                    found: Vec::new(),
                    extents: 0,
                    unwritten,
                    skipped: None,
                    window_reduction: 0,
                };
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
        if request.needs_range_lock() {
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
        let is_delegated = self.delegates && !fills && (offset | len).is_multiple_of(ashlar_types::BLOCK_BYTES.into());
        let needs_crcs = !self.is_encrypted && !is_delegated && self.refusal(offset, len, true, end).is_none();
        let crcs = if needs_crcs { fragment_crcs(offset, &data) } else { Vec::new() };
        (Work::Write { data, crcs, fills }, offset, len)
    }

    /// Returns the error if the request must be refused. `size` is the end of the accessible range.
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
            // A failed request has already completed, or completes with its parts in flight.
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

    /// Records a part's result, and returns the request if that completes it.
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
        if !request.needs_range_lock() {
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

    /// Fails all requests, in order of arrival.
    pub(in crate::core) fn fail_all(&mut self, error: &BlockError) -> impl Iterator<Item = Finished> {
        self.lock = RangeLock::default();
        self.ready.clear();
        let error = error.clone();
        std::mem::take(&mut self.pending)
            .into_values()
            .map(move |request| Finished { tag: request.tag, result: Err(error.clone()) })
    }
}
