//! A few turns that the PGs of an OSD take in the order of their asking.

use ashlar_types::PgId;
use std::collections::VecDeque;

#[derive(Debug)]
pub(crate) struct Turns {
    count: usize,
    free: usize,
    waiting: VecDeque<PgId>,
}

impl Turns {
    pub(crate) fn new(count: usize) -> Turns {
        Turns { count, free: count, waiting: VecDeque::new() }
    }

    pub(crate) fn taken(&self) -> usize {
        self.count - self.free
    }

    /// Who gets none has a place in the queue until it gets one, or leaves.
    pub(crate) fn take(&mut self, pg: PgId) -> bool {
        let place = self.waiting.iter().position(|other| *other == pg).unwrap_or_else(|| {
            self.waiting.push_back(pg);
            self.waiting.len() - 1
        });
        let is_its_turn = place < self.free;
        if is_its_turn {
            self.waiting.remove(place);
            self.free -= 1;
        }
        is_its_turn
    }

    /// Gives the PG whose turn has come thereby.
    pub(crate) fn release(&mut self) -> Option<PgId> {
        self.free += 1;
        self.waiting.get(self.free - 1).copied()
    }

    /// Likewise.
    pub(crate) fn leave(&mut self, pg: PgId) -> Option<PgId> {
        let place = self.waiting.iter().position(|other| *other == pg)?;
        self.waiting.remove(place);
        self.waiting.get(self.free.checked_sub(1)?).copied().filter(|_| place < self.free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_overtakes_who_waits() {
        let [a, b, c] = [1, 2, 3].map(|index| PgId { index, ..PgId::default() });
        let mut turns = Turns::new(1);
        assert_eq!([a, b, c].map(|pg| turns.take(pg)), [true, false, false]);
        assert_eq!(turns.release(), Some(b));
        assert!(!turns.take(a));
        assert_eq!(turns.leave(b), Some(c));
        assert!(turns.take(c));
    }
}
