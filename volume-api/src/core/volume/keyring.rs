//! The keys of a volume whose key a restore has replaced. Its undo snapshot still needs the former key, and a revert to
//! that snapshot makes the former key the volume's again. Each key is kept for as long as the volume or a snapshot needs it.
//!
//! The cluster reports a revert without its snapshot, and does not report undo snapshots at all. So both are read from
//! the layers: new contents have the key of the nearest known contents below them.

use super::Volume;
use crate::core::secret::{self, Secret};
use crate::core::{Document, Draft, Fault, Snapshot, State};
use ashlar_types::control::SnapshotInfo;
use ashlar_types::{LayerId, Name, SnapshotId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A volume's contents, as the cluster has them now.
#[derive(Debug)]
pub struct Stacks {
    /// The volume's layers, top first.
    pub live: Vec<LayerId>,
    pub snapshots: Vec<SnapshotInfo>,
}

/// Exists while a volume has more than one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keyring {
    /// The volume's id.
    id: String,
    /// The volume's top layer at the last look, and the id of its key.
    top: LayerId,
    top_key: String,
    /// The snapshots that need each key, by the key's id.
    keys: BTreeMap<String, BTreeMap<SnapshotId, Name>>,
    /// The layers have once left it open which key the volume needs, so all keys stay until the volume is deleted.
    is_uncertain: bool,
}

impl Document for Keyring {
    const KIND: &'static str = "keyring";
    const NAME: &'static str = "Keyring";
    fn id(&self) -> &str {
        &self.id
    }
}

impl Keyring {
    /// Brings it up to date, and returns the volume's key. `is_reported`: the cluster has reported a change, without
    /// which no operator has reverted the volume.
    fn follow(&mut self, stacks: &Stacks, current: &str, is_reported: bool) -> String {
        let before = self.clone();
        // Snapshots are known by their ids, because a migration gives them other layers.
        let mut known = BTreeMap::from([(before.top, before.top_key.as_str())]);
        let mut has_lost_snapshot = false;
        for (key, snapshots) in &before.keys {
            for id in snapshots.keys() {
                let layer = stacks.snapshots.iter().find(|it| it.id == *id).and_then(|it| it.layers.first());
                has_lost_snapshot |= layer.is_none();
                known.extend(layer.map(|layer| (*layer, key.as_str())));
            }
        }
        // A merge can take the former top away, and what was above it then looks like a revert to what was below it.
        let has_top = stacks.live.contains(&before.top)
            || stacks.snapshots.iter().any(|snapshot| snapshot.layers.contains(&before.top));
        let key_of = |layers: &[LayerId]| {
            let depth = if has_top { layers.len() } else { 1 };
            layers.iter().take(depth).find_map(|layer| known.get(layer).copied()).unwrap_or(current).to_owned()
        };
        self.keys.values_mut().for_each(BTreeMap::clear);
        for snapshot in &stacks.snapshots {
            self.keys.entry(key_of(&snapshot.layers)).or_default().insert(snapshot.id, snapshot.name.clone());
        }
        self.top = stacks.live.first().copied().unwrap_or_default();
        let may_be_reverted = is_reported && self.top != before.top;
        self.is_uncertain |= may_be_reverted && (!has_top || has_lost_snapshot);
        if may_be_reverted { key_of(&stacks.live) } else { current.to_owned() }
    }

    /// Stores it with `key` as the volume's key, and deletes the keys that nothing needs any more.
    fn store(mut self, draft: &mut Draft<'_>, key: &str) {
        self.top_key = key.to_owned();
        self.keys.entry(key.to_owned()).or_default();
        let is_uncertain = self.is_uncertain;
        self.keys.retain(|id, snapshots| {
            let is_needed = is_uncertain || id == key || !snapshots.is_empty();
            if !is_needed {
                draft.delete::<Secret>(id);
            }
            is_needed
        });
        if self.keys.len() == 1 {
            draft.delete::<Keyring>(&self.id);
        } else if draft.state().get::<Keyring>(&self.id).is_none_or(|stored| **stored != self) {
            draft.put(&self);
        }
    }
}

/// Records that a restore has written contents with the key `new` over those with the key `old`.
pub(in crate::core) fn replace(draft: &mut Draft<'_>, id: &str, stacks: &Stacks, old: &str, new: &str) {
    let first = || Keyring {
        id: id.to_owned(),
        top_key: old.to_owned(),
        keys: BTreeMap::from([(old.to_owned(), BTreeMap::new())]),
        ..Keyring::default()
    };
    let mut ring = draft.state().get::<Keyring>(id).map_or_else(first, |ring| Keyring::clone(ring));
    ring.follow(stacks, old, false);
    ring.store(draft, new);
}

/// Gives a reverted volume the key of its contents, and deletes the keys of snapshots that are gone.
pub fn follow(draft: &mut Draft<'_>, id: &str, stacks: &Stacks, is_reported: bool) {
    let (Some(ring), Some(volume)) = (draft.state().get::<Keyring>(id), draft.after::<Volume>(id)) else { return };
    let Some(current) = volume.encryption_key_id.as_deref() else { return };
    let mut ring = Keyring::clone(ring);
    let key = ring.follow(stacks, current, is_reported);
    ring.store(draft, &key);
    if key != current {
        draft.put(&Volume { encryption_key_id: Some(key), updated_at: Some(draft.now()), ..Volume::clone(&volume) });
    }
}

/// Returns the id of the key that opens a snapshot of the volume, or else the volume itself.
pub(in crate::core) fn key_of(state: &State, volume: &Volume, snapshot: Option<&Snapshot>) -> Option<String> {
    let kept = state.get::<Keyring>(&volume.id).zip(snapshot).and_then(|(ring, snapshot)| {
        ring.keys.iter().find(|(_, snapshots)| snapshots.values().any(|name| *name == snapshot.cluster_name))
    });
    kept.map(|(key, _)| key.clone()).or_else(|| volume.encryption_key_id.clone())
}

/// Gives the other keys to the project that has accepted the volume, whose key `old` has got the id `new`.
pub(in crate::core) fn hand_over(draft: &mut Draft<'_>, taken: &Volume, old: &str, new: &str) -> Result<(), Fault> {
    let Some(ring) = draft.state().get::<Keyring>(&taken.id) else { return Ok(()) };
    let mut ring = Keyring::clone(ring);
    let snapshots = ring.keys.remove(old).unwrap_or_default();
    for key in ring.keys.keys() {
        secret::hand_over_key(draft, key, &taken.holder(key))?;
    }
    ring.keys.insert(new.to_owned(), snapshots);
    if ring.top_key == old {
        ring.top_key = new.to_owned();
    }
    draft.put(&ring);
    Ok(())
}

/// Deletes all keys of a volume.
pub(super) fn forget(draft: &mut Draft<'_>, id: &str, key: &str) {
    draft.delete::<Secret>(key);
    if let Some(ring) = draft.state().get::<Keyring>(id) {
        ring.keys.keys().for_each(|key| draft.delete::<Secret>(key));
        draft.delete::<Keyring>(id);
    }
}
