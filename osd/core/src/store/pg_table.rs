//! The store's PGs. A request looks its PG up many times and checkpoints walk them in order, so both are cheap; adding one is not.

use super::state::PgMem;
use ashlar_types::{FlatMap, PgId};
use std::ops::{Bound, Index, RangeBounds};

#[derive(Debug, Default)]
pub(super) struct PgTable {
    /// Sorted by id.
    pgs: Vec<(PgId, Box<PgMem>)>,
    positions: FlatMap<PgId, usize>,
}

impl PgTable {
    pub(super) fn len(&self) -> usize {
        self.pgs.len()
    }

    #[inline]
    pub(super) fn get(&self, pg: &PgId) -> Option<&PgMem> {
        Some(&self.pgs[self.position(*pg)?].1)
    }

    pub(super) fn get_mut(&mut self, pg: &PgId) -> Option<&mut PgMem> {
        self.position(*pg).map(|at| &mut *self.pgs[at].1)
    }

    #[inline]
    pub(super) fn get_or_add(&mut self, pg: PgId) -> &mut PgMem {
        let at = self.position(pg).unwrap_or_else(|| self.add(pg));
        &mut self.pgs[at].1
    }

    fn position(&self, pg: PgId) -> Option<usize> {
        self.positions.get(&pg).copied()
    }

    #[cold]
    fn add(&mut self, pg: PgId) -> usize {
        let at = self.pgs.partition_point(|(other, _)| *other < pg);
        self.pgs.insert(at, (pg, Box::default()));
        for (position, (moved, _)) in self.pgs.iter().enumerate().skip(at) {
            self.positions.insert(*moved, position);
        }
        at
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&PgId, &PgMem)> {
        self.iter_from(Bound::Unbounded)
    }

    pub(super) fn iter_from(&self, from: Bound<PgId>) -> impl Iterator<Item = (&PgId, &PgMem)> {
        let first = self.pgs.partition_point(|(pg, _)| !(from, Bound::Unbounded).contains(pg));
        self.pgs[first..].iter().map(|(pg, mem)| (pg, &**mem))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&PgId, &mut PgMem)> {
        self.pgs.iter_mut().map(|(pg, mem)| (&*pg, &mut **mem))
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &PgMem> {
        self.pgs.iter().map(|(_, mem)| &**mem)
    }
}

impl Index<&PgId> for PgTable {
    type Output = PgMem;
    fn index(&self, pg: &PgId) -> &PgMem {
        self.get(pg).expect("the store has this PG")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::PoolId;

    #[test]
    fn a_pg_is_still_found_after_others_were_added_before_it() {
        let pg = |index| PgId { pool: PoolId(1), index };
        let mut table = PgTable::default();
        for index in [5, 9, 1, 7, 5] {
            table.get_or_add(pg(index)).arrivals += u64::from(index);
        }
        assert_eq!([1, 5, 7, 9].map(|index| table[&pg(index)].arrivals), [1, 10, 7, 9]);
        assert!(table.get(&pg(2)).is_none());
        assert!(table.iter_from(Bound::Included(pg(5))).map(|(pg, _)| pg.index).eq([5, 7, 9]));
    }
}
