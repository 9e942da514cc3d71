//! Layers of volumes that wipe as they free (docs/decisions/036-secure-delete.md): what they give up is overwritten soon after it is free.
//! F1: a block that such a layer gives up is marked where that becomes known, by whoever knows the layer; the mark goes with it until it is free.
//! F2: in doubt a layer is one of them: if it is newer than what the metadata service has told; if it is dropped by a join or with its PG, or since others have heard before
//! that it is retired, for then its volume may be gone and not told of any more; if a block of it is damaged, since what lies there may be anybody's.
//! The same holds for the blocks that the background rewrite frees in a stale PG, whose layers may have been deleted without this OSD.
//! F3: one that is not told any more stays one until what was dropped before has been found by checkpoints.
//! F4: what is marked, or may be by the next checkpoint, counts as owed until it was read back as zeroes or somebody else has taken it: while its record
//! waits, while a checkpoint or a read holds it, while it is free, and while it is wiped. So who hears that nothing is owed can rely on it.
//! Nothing of it is on disk: after a start all that is free is looked at (`store::wipe`). Called by `State` and `Checkpoint`.

use ashlar_types::{IdSet, LayerId, PgId};
use std::collections::BTreeSet;

/// The one that may be running, the next, which finds what that one leaves, and one that purges what was dropped meanwhile.
const CHECKPOINTS_REMEMBERED: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct WipedLayers {
    told: IdSet<LayerId>,
    /// F2
    known_below: LayerId,
    /// There is, or was, such a volume.
    is_on: bool,
    /// F3
    past: IdSet<LayerId>,
    checkpoints_left: u32,
    /// Of which something is held though they are newer than what was told: one that is gone when the next is told was never told at all.
    held_in_doubt: IdSet<LayerId>,
    is_joining: bool,
    /// The stored PGs in which this OSD is not in sync.
    pub(super) stale_pgs: BTreeSet<PgId>,
    /// Blocks that the next checkpoint may find to be replaced or dropped, at most.
    held: u64,
    /// Likewise, of the one that runs.
    held_by_running: u64,
    /// Plant `ReplacedNotWiped`.
    forgets_replaced: bool,
}

impl WipedLayers {
    pub(super) fn new(forgets_replaced: bool) -> WipedLayers {
        WipedLayers { forgets_replaced, ..WipedLayers::default() }
    }

    pub(super) fn tell(&mut self, layers: &IdSet<LayerId>, known_below: LayerId, is_on: bool) {
        let mut past = self.told.beyond(layers);
        past.extend(&std::mem::take(&mut self.held_in_doubt).beyond(layers));
        self.remember(&past);
        (self.told, self.known_below, self.is_on) = (layers.clone(), known_below, is_on);
    }

    /// F3
    fn remember(&mut self, layers: &IdSet<LayerId>) {
        if !layers.is_empty() {
            self.past.extend(layers);
            self.checkpoints_left = CHECKPOINTS_REMEMBERED;
        }
    }

    pub(super) fn has(&self, layer: LayerId) -> bool {
        self.is_on
            && (self.is_joining || layer >= self.known_below || self.told.contains(layer) || self.past.contains(layer))
    }

    /// Whether a block of it is wiped that a checkpoint finds to be replaced.
    pub(super) fn wipe_replaced(&self, layer: LayerId) -> bool {
        !self.forgets_replaced && self.has(layer)
    }

    /// Whether the original of a block that the background rewrite has copied is wiped.
    pub(super) fn wipe_rewritten(&self, pg: PgId, layer: LayerId) -> bool {
        self.has(layer) || self.stale_pgs.contains(&pg)
    }

    /// So many blocks of it, at most, are free with the next checkpoint only. Says whether they are wiped then.
    pub(super) fn wipe_held(&mut self, layer: LayerId, blocks: usize) -> bool {
        let wipe = self.has(layer);
        if wipe {
            self.held += blocks as u64;
            self.note_doubt(layer);
        }
        wipe
    }

    /// The same of what the running checkpoint is putting into pages now: its end hands them to the next one.
    pub(super) fn hold_in_running(&mut self, layer: LayerId, blocks: usize) {
        if self.has(layer) {
            self.held_by_running += blocks as u64;
            self.note_doubt(layer);
        }
    }

    fn note_doubt(&mut self, layer: LayerId) {
        if layer >= self.known_below && !self.held_in_doubt.contains(layer) {
            self.held_in_doubt.insert(layer, layer);
        }
    }

    /// Blocks to be wiped that wait for a checkpoint to find them, at most.
    pub(super) fn held(&self) -> u64 {
        self.held + self.held_by_running
    }

    /// Whether a checkpoint has to begin for that.
    pub(super) fn wants_checkpoint(&self) -> bool {
        self.held > 0
    }

    /// The checkpoint also purges dropped chunks with at most so many blocks to be wiped.
    pub(super) fn checkpoint_begins(&mut self, purged: usize) {
        self.held_by_running = std::mem::take(&mut self.held) + purged as u64;
    }

    pub(super) fn checkpoint_ends(&mut self) {
        self.held_by_running = 0;
        self.checkpoints_left = self.checkpoints_left.saturating_sub(1);
        if self.checkpoints_left == 0 {
            self.past = IdSet::default();
        }
    }

    pub(super) fn layers_dropped(&mut self, layers: &IdSet<LayerId>) {
        if self.is_joining {
            self.doubt(layers);
        }
    }

    /// F2: what checkpoints find of them later is marked too.
    pub(super) fn doubt(&mut self, layers: &IdSet<LayerId>) {
        if self.is_on {
            self.remember(layers);
        }
    }

    pub(super) fn join_begins(&mut self) {
        self.is_joining = true;
    }

    pub(super) fn join_ends(&mut self) {
        self.is_joining = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(first: u64, last: u64) -> IdSet<LayerId> {
        IdSet::range(LayerId(first), LayerId(last))
    }

    #[test]
    fn without_such_a_volume_no_layer_is_wiped() {
        let mut layers = WipedLayers::default();
        assert!(!layers.has(LayerId(7)));
        layers.join_begins();
        assert!(!layers.has(LayerId(7)) && !layers.wipe_held(LayerId(7), 9));
        assert_eq!(layers.held(), 0);
    }

    #[test]
    fn in_doubt_a_layer_is_wiped() {
        let mut layers = WipedLayers::default();
        layers.tell(&ids(3, 4), LayerId(10), true);
        let wiped = |layers: &WipedLayers| (1..12).filter(|id| layers.has(LayerId(*id))).collect::<Vec<_>>();
        assert_eq!(wiped(&layers), [3, 4, 10, 11]);
        layers.join_begins();
        assert!(layers.has(LayerId(1)));
        layers.layers_dropped(&ids(2, 2));
        layers.join_ends();
        assert!(!layers.has(LayerId(1)));
        assert!(layers.has(LayerId(2)), "a checkpoint may find more of it");
    }

    #[test]
    fn a_layer_that_came_and_went_between_two_views_is_remembered() {
        let mut layers = WipedLayers::default();
        layers.tell(&ids(3, 3), LayerId(10), true);
        assert!(layers.wipe_held(LayerId(11), 5));
        layers.tell(&ids(3, 3), LayerId(20), true);
        assert!(layers.has(LayerId(11)), "a checkpoint has yet to find what it had");
        assert!(!layers.has(LayerId(12)));
    }

    #[test]
    fn a_layer_that_is_gone_is_remembered_until_checkpoints_have_found_what_it_had() {
        let mut layers = WipedLayers::default();
        layers.tell(&ids(3, 3), LayerId(10), true);
        layers.tell(&IdSet::default(), LayerId(10), true);
        for _ in 0..CHECKPOINTS_REMEMBERED {
            assert!(layers.has(LayerId(3)));
            layers.checkpoint_begins(0);
            layers.checkpoint_ends();
        }
        assert!(!layers.has(LayerId(3)));
    }
}
