//! Which pieces of a disk may hold something else than an older snapshot of the same volume did: those of which any part comes from a layer that the
//! snapshot doesn't stand on. Layers below it never change, and merges move nothing down (docs/decisions/044-incremental-backups.md).
//! A disk of which no older snapshot is left is compared with one of zeroes.
//! D1: what isn't known to be the same has changed.

use super::manifest::{PIECE_BYTES, piece_len, pieces};
use ashlar_types::{LayerExtent, LayerId};
use std::collections::BTreeSet;

/// A disk, or a snapshot of it, as its layers say.
#[derive(Clone, Copy, Debug)]
pub struct Stack<'a> {
    /// Bytes.
    pub size: u64,
    /// Top first.
    pub layers: &'a [LayerId],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// `None`: the older one is nothing but zeroes.
    older: Option<BTreeSet<LayerId>>,
    size: u64,
    /// Up to here it has been told which layer has what.
    known: u64,
    /// By piece.
    has_changed: Vec<bool>,
}

impl Changes {
    /// `None`: the newer one doesn't stand on the older, as after a revert, so this says nothing.
    pub fn between(older: Stack<'_>, newer: Stack<'_>) -> Option<Changes> {
        if older.layers.is_empty() || !newer.layers.ends_with(older.layers) {
            return None;
        }
        let is_other = |at| piece_len(older.size, at) != piece_len(newer.size, at);
        let has_changed = (0..pieces(newer.size)).map(is_other).collect();
        let older = Some(older.layers.iter().copied().collect());
        Some(Changes { older, size: newer.size, known: 0, has_changed })
    }

    /// Of a disk of so many bytes, since there was nothing on it.
    pub fn since_nothing(size: u64) -> Changes {
        Changes { older: None, size, known: 0, has_changed: (0..pieces(size)).map(|_| false).collect() }
    }

    /// The top layer of the older snapshot. Without one, all layers count, also those of a clone's parent.
    pub fn above(&self) -> Option<LayerId> {
        self.older.as_ref()?.last().copied()
    }

    /// What is to be told next, in bytes: `None` when all is.
    pub fn unknown(&self) -> Option<(u64, u64)> {
        (self.known < self.size).then(|| (self.known, self.size - self.known))
    }

    /// Of the newer one, from where the last ones have ended.
    pub fn add(&mut self, extents: &[LayerExtent]) {
        for extent in extents.iter().filter(|extent| extent.len > 0) {
            let end = (self.known + extent.len).min(self.size);
            let is_other = match &self.older {
                Some(older) => extent.layer.is_some_and(|layer| !older.contains(&layer.id)),
                None => extent.has_data,
            };
            if is_other {
                let piece = |at: u64| usize::try_from(at / PIECE_BYTES as u64).unwrap_or(usize::MAX);
                if let Some(pieces) = self.has_changed.get_mut(piece(self.known)..=piece(end.saturating_sub(1))) {
                    pieces.fill(true);
                }
            }
            self.known = end;
        }
    }

    pub fn has_changed(&self, piece: u64) -> bool {
        let begins_at = piece.saturating_mul(PIECE_BYTES as u64);
        let is_known = begins_at + piece_len(self.size, piece) as u64 <= self.known;
        let changed = usize::try_from(piece).ok().and_then(|piece| self.has_changed.get(piece));
        !is_known || changed.is_none_or(|changed| *changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ashlar_types::LayerPlace;

    const PIECE: u64 = PIECE_BYTES as u64;

    fn extent(len: u64, layer: u64) -> LayerExtent {
        let layer = (layer > 0).then_some(LayerPlace { id: LayerId(layer), depth: 0 });
        LayerExtent { len, layer, has_data: false }
    }

    fn between(older: (u64, &[u64]), newer: (u64, &[u64])) -> Option<Changes> {
        let layers = |ids: &[u64]| ids.iter().copied().map(LayerId).collect::<Vec<_>>();
        let (old, new) = (layers(older.1), layers(newer.1));
        Changes::between(Stack { size: older.0, layers: &old }, Stack { size: newer.0, layers: &new })
    }

    fn changed(changes: &Changes) -> Vec<u64> {
        (0..pieces(changes.size)).filter(|at| changes.has_changed(*at)).collect()
    }

    #[test]
    fn a_piece_has_changed_when_any_byte_of_it_comes_from_a_newer_layer() {
        let mut changes = between((8 * PIECE, &[2, 1]), (8 * PIECE, &[4, 3, 2, 1])).expect("it stands on it");
        assert_eq!(changes.above(), Some(LayerId(2)));
        changes.add(&[extent(2 * PIECE - 1, 1), extent(2, 3), extent(PIECE - 1, 0), extent(PIECE, 2)]);
        assert_eq!(changes.unknown(), Some((4 * PIECE, 4 * PIECE)));
        assert_eq!(changed(&changes), [1, 2, 4, 5, 6, 7], "what is not told has changed");
        changes.add(&[extent(PIECE, 4), extent(3 * PIECE, 2)]);
        assert_eq!((changed(&changes), changes.unknown()), (vec![1, 2, 4], None));
    }

    #[test]
    fn pieces_of_another_length_have_changed() {
        for (older, newer, expected) in [(PIECE + 1, 3 * PIECE, vec![1, 2]), (3 * PIECE, PIECE + 1, vec![1])] {
            let mut changes = between((older, &[1]), (newer, &[2, 1])).expect("it stands on it");
            changes.add(&[extent(newer, 1)]);
            assert_eq!(changed(&changes), expected);
        }
    }

    #[test]
    fn since_there_was_nothing_all_data_are_new() {
        let mut changes = Changes::since_nothing(4 * PIECE);
        assert_eq!(changes.above(), None);
        let data = LayerExtent { has_data: true, ..extent(1, 1) };
        changes.add(&[extent(2 * PIECE, 1), data, extent(2 * PIECE - 1, 0)]);
        assert_eq!((changed(&changes), changes.unknown()), (vec![2], None));
    }

    #[test]
    fn who_does_not_stand_on_the_older_one_is_not_compared() {
        for newer in [&[4, 1][..], &[1], &[4, 3, 2], &[]] {
            assert_eq!(between((PIECE, &[2, 1]), (PIECE, newer)), None, "{newer:?}");
        }
        assert_eq!(between((PIECE, &[]), (PIECE, &[1])), None);
    }
}
