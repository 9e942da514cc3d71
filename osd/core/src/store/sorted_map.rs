//! An ordered map in one vector. A search for a neighbouring key costs a fraction of a B-tree's range query, but a change moves
//! all later entries. It suits maps that are small or seldom change, and whose values are small.

use std::ops::Index;

/// A vector with room for at most this many entries is not shrunk.
const KEPT_CAPACITY: usize = 32;

#[derive(Clone, Debug)]
pub(super) struct SortedMap<K, V>(Vec<(K, V)>);

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap(Vec::new())
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, (K, V)> {
        self.0.iter()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    pub(super) fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// The entries whose keys are at least `key`.
    #[inline]
    pub(super) fn starting_at(&self, key: &K) -> &[(K, V)] {
        &self.0[self.count_below(key)..]
    }

    /// The last entry whose key is at most `key`.
    #[inline]
    pub(super) fn floor(&self, key: &K) -> Option<&(K, V)> {
        self.0[..self.0.partition_point(|(other, _)| other <= key)].last()
    }

    #[inline]
    pub(super) fn floor_mut(&mut self, key: &K) -> Option<&mut V> {
        let end = self.0.partition_point(|(other, _)| other <= key);
        self.0[..end].last_mut().map(|(_, value)| value)
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.position(key).map(|at| &self.0[at].1)
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.position(key).map(|at| &mut self.0[at].1)
    }

    #[inline]
    pub(super) fn insert(&mut self, key: K, value: V) {
        let at = self.count_below(&key);
        match self.0.get_mut(at) {
            Some(entry) if entry.0 == key => entry.1 = value,
            _ => self.0.insert(at, (key, value)),
        }
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        self.remove_first_between(key, key)
    }

    /// Removes the first entry in `first..=last`.
    #[inline]
    pub(super) fn remove_first_between(&mut self, first: &K, last: &K) -> Option<V> {
        let at = self.count_below(first);
        if self.0.get(at)?.0 > *last {
            return None;
        }
        if self.0.capacity() > KEPT_CAPACITY && self.0.len() < self.0.capacity() / 8 {
            self.0.shrink_to(self.0.capacity() / 2);
        }
        Some(self.0.remove(at).1)
    }

    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut V) -> bool) {
        self.0.retain_mut(|(_, value)| keep(value));
    }

    pub(super) fn split_off(&mut self, moves: impl Fn(&K) -> bool) -> Self {
        SortedMap(self.0.extract_if(.., |(key, _)| moves(key)).collect())
    }

    #[inline]
    fn count_below(&self, key: &K) -> usize {
        self.0.partition_point(|(other, _)| other < key)
    }

    fn position(&self, key: &K) -> Option<usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(key)).ok()
    }
}

impl<K: Ord, V> Index<&K> for SortedMap<K, V> {
    type Output = V;
    fn index(&self, key: &K) -> &V {
        self.get(key).expect("the key is in the map")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn behaves_like_a_btree_and_gives_its_memory_back() {
        let (mut map, mut model) = (SortedMap::default(), BTreeMap::new());
        for step in 0..3000u32 {
            let key = step.wrapping_mul(2_654_435_761) >> 24;
            assert_eq!(map.get(&key), model.get(&key));
            assert_eq!(map.floor(&key).map(|(k, v)| (k, v)), model.range(..=key).next_back());
            assert!(map.starting_at(&key).iter().map(|(k, v)| (k, v)).eq(model.range(key..)));
            if step < 2000 && step % 3 != 0 {
                map.insert(key, step);
                model.insert(key, step);
            } else {
                let first = model.range(key..=key + 2).next().map(|(key, _)| *key);
                assert_eq!(map.remove_first_between(&key, &(key + 2)), first.and_then(|key| model.remove(&key)));
            }
        }
        assert_eq!((map.len(), map.0.capacity()), (0, KEPT_CAPACITY));
    }
}
