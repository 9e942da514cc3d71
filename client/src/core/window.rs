//! The window of numbered parts that are still unanswered (R10). Numbers rise by one. `lowest` is the lowest unanswered
//! number, or the next number if there is none.
//!
//! Both the count of unanswered parts and the span of their numbers are bounded. An OSD keeps the id of each write from
//! `lowest` on, so the other parts must not run far ahead of a stuck one. The bytes of reads are bounded too: an OSD
//! closes a connection with too many queued replies, and the same reads would then be retried.

use super::ClientLimits;
use super::part::Part;
use ashlar_types::OpNumber;
use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct Window {
    lowest: u64,
    /// The parts by number, starting at `lowest`. `None` marks an answered part, and is never the first entry.
    parts: VecDeque<Option<Part>>,
    unanswered: usize,
    unanswered_max: usize,
    span_max: usize,
    /// The bytes that unanswered reads have requested.
    read_bytes: u64,
    read_bytes_max: u64,
}

impl Window {
    pub(super) fn new(first: u64, limits: &ClientLimits) -> Window {
        assert!(first >= 1, "op numbers begin at 1");
        let ClientLimits { unanswered_max, span_max, read_bytes_max, .. } = *limits;
        Window {
            lowest: first,
            parts: VecDeque::new(),
            unanswered: 0,
            unanswered_max,
            span_max,
            read_bytes: 0,
            read_bytes_max,
        }
    }

    #[inline]
    pub(super) fn has_room(&self) -> bool {
        self.unanswered < self.unanswered_max
            && self.parts.len() < self.span_max
            && self.read_bytes < self.read_bytes_max
    }

    /// Gives the part the next number.
    #[inline]
    pub(super) fn admit(&mut self, part: Part) -> OpNumber {
        assert!(self.has_room(), "R10: the number of unanswered requests is bounded");
        let number = self.next();
        self.read_bytes += part.read_bytes();
        self.parts.push_back(Some(part));
        self.unanswered += 1;
        number
    }

    pub(super) fn lowest(&self) -> OpNumber {
        OpNumber(self.lowest)
    }

    /// The number that the next part gets.
    pub(super) fn next(&self) -> OpNumber {
        OpNumber(self.lowest + self.parts.len() as u64)
    }

    pub(super) fn unanswered(&self) -> usize {
        self.unanswered
    }

    pub(super) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    #[inline]
    fn index(&self, number: OpNumber) -> Option<usize> {
        usize::try_from(number.0.checked_sub(self.lowest)?).ok()
    }

    /// The part, if it has no answer yet.
    #[inline]
    pub(super) fn get(&self, number: OpNumber) -> Option<&Part> {
        self.parts.get(self.index(number)?)?.as_ref()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, number: OpNumber) -> Option<&mut Part> {
        let index = self.index(number)?;
        self.parts.get_mut(index)?.as_mut()
    }

    /// Removes an answered part. Its number is never sent again.
    #[inline]
    pub(super) fn settle(&mut self, number: OpNumber) -> Option<Part> {
        let index = self.index(number)?;
        let part = self.parts.get_mut(index)?.take()?;
        self.unanswered -= 1;
        self.read_bytes -= part.read_bytes();
        while let Some(None) = self.parts.front() {
            self.parts.pop_front();
            self.lowest += 1;
        }
        Some(part)
    }

    /// Removes all parts. Their numbers are never sent again.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Part> + use<> {
        (self.lowest, self.unanswered, self.read_bytes) = (self.next().0, 0, 0);
        std::mem::take(&mut self.parts).into_iter().flatten()
    }

    /// Unanswered parts, lowest number first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (OpNumber, &Part)> {
        let numbers = self.lowest..;
        numbers.zip(&self.parts).filter_map(|(number, part)| Some((OpNumber(number), part.as_ref()?)))
    }

    pub(super) fn assert_invariants(&self) {
        assert!(self.unanswered <= self.unanswered_max, "R10: the number of unanswered requests is bounded");
        assert!(self.parts.front().is_none_or(Option::is_some), "R10: the lowest unanswered number is unanswered");
        debug_assert_eq!(self.parts.iter().flatten().count(), self.unanswered);
    }
}
