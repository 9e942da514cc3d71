//! A hash table that cores may use: no result depends on the order of its buckets.

use rustc_hash::FxBuildHasher;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::hash::Hash;
use std::ops::Index;

/// A table with room for at most this many entries is not shrunk, so that ordinary bursts cause no allocation.
const KEPT_CAPACITY: usize = 256;

/// A map for the data path, with the methods and the order of a `BTreeMap`.
///
/// Access by key takes constant time. Iteration sorts the entries, so it does not belong on the data path. Memory follows
/// the number of entries, however far apart their keys are. The hash is not secret: bound a table whose keys a peer chooses.
#[derive(Clone)]
pub struct FlatMap<K, V>(HashMap<K, V, FxBuildHasher>);

impl<K, V> Default for FlatMap<K, V> {
    fn default() -> Self {
        FlatMap(HashMap::default())
    }
}

impl<K: Hash + Ord, V> FlatMap<K, V> {
    pub fn new() -> Self {
        Self::default()
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub fn contains_key(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    #[inline]
    pub fn get(&self, key: &K) -> Option<&V> {
        self.0.get(key)
    }

    #[inline]
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key)
    }

    #[inline]
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        self.0.entry(key)
    }

    #[inline]
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    #[inline]
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.shrink_if_sparse();
        self.0.remove(key)
    }

    pub fn clear(&mut self) {
        self.0.clear();
        self.shrink_if_sparse();
    }

    pub fn shrink_to_fit(&mut self) {
        self.0.shrink_to_fit();
    }

    #[inline]
    fn shrink_if_sparse(&mut self) {
        if self.0.capacity() > KEPT_CAPACITY && self.0.len() < self.0.capacity() / 8 {
            self.0.shrink_to((2 * self.0.len()).max(KEPT_CAPACITY / 2));
        }
    }

    /// Whether any value satisfies `test`. Unlike iteration, this neither sorts nor allocates.
    pub fn any(&self, test: impl Fn(&V) -> bool) -> bool {
        self.0.values().any(test)
    }

    /// Adds up a measure of each value, also without sorting.
    pub fn sum(&self, measure: impl Fn(&V) -> usize) -> usize {
        self.0.values().map(measure).sum()
    }

    pub fn iter(&self) -> std::vec::IntoIter<(&K, &V)> {
        by_key(self.0.iter().collect())
    }

    pub fn iter_mut(&mut self) -> std::vec::IntoIter<(&K, &mut V)> {
        by_key(self.0.iter_mut().collect())
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + Clone {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + Clone {
        self.iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_, value)| value)
    }

    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.into_iter().map(|(_, value)| value)
    }

    /// Calls `keep` in the order of the keys.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool)
    where
        K: Copy,
    {
        let dropped: Vec<K> = self.iter_mut().filter_map(|(key, value)| (!keep(key, value)).then_some(*key)).collect();
        for key in &dropped {
            self.remove(key);
        }
    }
}

fn by_key<K: Ord, V>(mut entries: Vec<(K, V)>) -> std::vec::IntoIter<(K, V)> {
    entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    entries.into_iter()
}

impl<K: Ord, V> IntoIterator for FlatMap<K, V> {
    type Item = (K, V);
    type IntoIter = std::vec::IntoIter<(K, V)>;
    fn into_iter(self) -> Self::IntoIter {
        by_key(self.0.into_iter().collect())
    }
}

impl<'a, K: Hash + Ord, V> IntoIterator for &'a FlatMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = std::vec::IntoIter<(&'a K, &'a V)>;
    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K: Hash + Ord, V> FromIterator<(K, V)> for FlatMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        FlatMap(entries.into_iter().collect())
    }
}

impl<K: Hash + Ord, V> Index<&K> for FlatMap<K, V> {
    type Output = V;
    #[inline]
    fn index(&self, key: &K) -> &V {
        &self.0[key]
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for FlatMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(by_key(self.0.iter().collect())).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn behaves_like_a_btree(steps in prop::collection::vec((0..100u8, 0..64u64, any::<u32>()), 0..300)) {
            let (mut flat, mut model) = (FlatMap::new(), BTreeMap::new());
            for (step, key, value) in steps {
                match step {
                    0..60 => prop_assert_eq!(flat.insert(key, value), model.insert(key, value)),
                    60..97 => prop_assert_eq!(flat.remove(&key), model.remove(&key)),
                    _ => {
                        // The result depends on the order of the calls.
                        let mut every_other = [true, false].into_iter().cycle();
                        let mut again = every_other.clone();
                        flat.retain(|_, _| every_other.next().unwrap());
                        model.retain(|_, _| again.next().unwrap());
                    }
                }
                prop_assert_eq!(flat.get(&key), model.get(&key));
                prop_assert_eq!(flat.any(|v| *v < value), model.values().any(|v| *v < value));
                prop_assert!(flat.iter().eq(&model));
            }
            prop_assert_eq!(format!("{flat:?}"), format!("{model:?}"));
            prop_assert!(flat.into_iter().eq(model));
        }
    }

    #[test]
    fn one_old_entry_keeps_neither_a_burst_nor_the_span_of_keys_in_memory() {
        let mut map: FlatMap<u64, u64> = (0..10_000).map(|key| (key, key)).collect();
        map.retain(|key, _| *key == 0);
        for key in 10_000..100_000 {
            map.insert(key, key);
            map.remove(&(key - 32));
            assert!(map.0.capacity() <= KEPT_CAPACITY);
        }
        assert_eq!((map.len(), map[&0]), (33, 0));
    }
}
