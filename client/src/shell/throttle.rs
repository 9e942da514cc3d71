//! An engine's [`Limiter`] with what it is set from: the terms of the attachment and the volume's size.

use crate::core::Limiter;
use ashlar_types::Tick;
use ashlar_types::export::Terms;

#[derive(Default)]
pub(super) struct Throttle {
    pub(super) limiter: Limiter,
    terms: Terms,
    size: u64,
    is_lifted: bool,
}

impl Throttle {
    pub(super) fn set_terms(&mut self, now: Tick, terms: Terms, size: u64) {
        if !self.is_lifted {
            (self.terms, self.size) = (terms, size);
            self.limiter.set(now, &self.terms, size);
        }
    }

    /// Limits for each GiB follow the size.
    pub(super) fn set_size(&mut self, now: Tick, size: u64) {
        if std::mem::replace(&mut self.size, size) != size {
            self.limiter.set(now, &self.terms, size);
        }
    }

    /// For good: what waits may go on, and nothing waits any more.
    pub(super) fn lift(&mut self, now: Tick) {
        self.set_terms(now, Terms::default(), self.size);
        self.is_lifted = true;
    }
}
