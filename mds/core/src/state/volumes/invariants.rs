//! What must hold of volumes, layers, clones and barriers after every command.

use super::backing::Backing;
use super::layers::clone::LEVELS_MAX;
use super::volume::{Description, Volume};
use crate::state::ClusterState;
use ashlar_types::control::SnapshotState;
use ashlar_types::{BootId, Generation, LayerId, Name, STACK_LAYERS_MAX};
use std::collections::BTreeSet;

impl ClusterState {
    pub(in crate::state) fn assert_volumes(&self) {
        let mut sessions = BTreeSet::new();
        self.volumes.table.assert_linked();
        for (backing, description, volume) in self.volumes.table.iter() {
            self.assert_backing(backing, &description.name);
            self.assert_span(backing, description);
            let Some(volume) = volume else { continue };
            self.assert_volume(volume, backing);
            for attachment in volume.attachments.values().filter(|a| a.boot != BootId(0)) {
                assert!(sessions.insert(attachment.session), "A1: no two processes share a session");
                assert!(attachment.session.0 < self.next.session, "A1: session ids are given out in order");
            }
        }
        assert!(self.volumes.names.len() == self.listed_volumes().count(), "each volume that is listed has one name");
        self.assert_layers();
        assert!(self.volumes.census == self.recount(), "volumes and layers are counted as they come and go");
        self.assert_clones();
    }

    pub(in crate::state) fn assert_barriers(&self) {
        assert!(
            self.volumes.barriers.values().all(|barrier| barrier.pgs.is_sorted()),
            "H3: a barrier's PGs are in order"
        );
        assert!(
            self.volumes.merges.pending.values().all(|merge| merge.pgs.is_sorted()),
            "H3: a merge's PGs are in order"
        );
        assert!(
            self.volumes.lineages.keys().all(|id| self.backing(*id).barrier.is_some()),
            "a lineage goes with its barrier"
        );
        for barrier in self.volumes.barriers.values() {
            let backing = self.backings().get(&barrier.volume).expect("S2: a barrier's volume exists");
            assert!(backing.barrier == Some(barrier.id), "S2: a volume has at most one barrier, its last");
            assert!(barrier.floor == backing.floor, "S2: the barrier carries the volume's floor");
            assert!(
                backing.retiring.iter().all(|l| barrier.retire.contains(*l)),
                "L3: and the layers that it gives up"
            );
            assert!(!barrier.retire.contains(LayerId(self.next.layer)), "no layer to come is retired");
            assert!(!barrier.pgs.is_empty(), "S2: a barrier that all have passed is gone");
            assert!(barrier.pgs.iter().all(|pg| self.placement.pgs().contains_key(pg)), "S2: a barrier's PGs exist");
        }
    }

    fn assert_layers(&self) {
        for (id, layer) in &self.volumes.layers {
            assert!(id.0 < self.next.layer, "{id} was given out");
            let backing = self.backings().get(&layer.volume).expect("L1: a layer's volume exists");
            if let Some(parent) = layer.parent {
                assert!(parent < *id, "L1: {id} is younger than its parent");
                let below = self.volumes.layers.get(&parent).expect("L1: a parent exists");
                assert!(below.volume == layer.volume, "L1: {id} and its parent are of one volume");
                assert!(backing.top != parent, "L1: what lies below {id} is frozen");
            }
        }
        let mut known = 0;
        let (mut tops, mut ids) = (BTreeSet::new(), BTreeSet::new());
        for (backing, Description { name, .. }, volume) in self.volumes.table.iter() {
            assert!(self.volumes.layers[&backing.top].volume == backing.id, "the top of {name} is its own");
            assert!(tops.insert(backing.top), "no two volumes share a top");
            let used = self.layers_in_use(backing.id);
            if backing.floor.closed {
                assert!(volume.is_none_or(|volume| volume.snapshots.is_empty()), "the snapshots of {name} go with it");
                assert!(used.is_subset(&backing.retiring), "L3: {name} gives up all its layers");
                known += backing.retiring.len();
            } else {
                assert!(used.is_disjoint(&backing.retiring), "L3: what {name} gives up is in none of its stacks");
                known += used.len() + backing.retiring.len();
            }
            assert!(
                backing.retiring.is_empty() || backing.barrier.is_some(),
                "L3: {name} gives up layers with a barrier"
            );
            assert!(
                backing.retiring.iter().all(|l| self.volumes.layers[l].volume == backing.id),
                "L3: they are its own"
            );
            assert!(self.chain(backing.top).count() <= STACK_LAYERS_MAX, "the stack of {name} is not too high");
            for (key, snapshot) in volume.into_iter().flat_map(|volume| &volume.snapshots) {
                assert!(*key == snapshot.name, "{key} is filed where it belongs");
                assert!(
                    ids.insert(snapshot.id) && snapshot.id.0 < self.next.snapshot,
                    "{} is given out once",
                    snapshot.id
                );
                assert!(snapshot.layer != backing.top, "P1: {name}@{key} is frozen");
                assert!(self.volumes.layers[&snapshot.layer].volume == backing.id, "{name}@{key} is of its volume");
                assert!(snapshot.revision <= backing.stack_revision, "{name}@{key} was taken");
            }
        }
        assert!(known == self.volumes.layers.len(), "L2: there is no other layer");
        for barrier in self.volumes.barriers.values() {
            for (id, layer) in barrier.retire.ranges().flat_map(|(first, last)| self.volumes.layers.range(first..=last))
            {
                let backing = self.backing(layer.volume);
                let stays = backing.pool == self.backing(barrier.volume).pool
                    && !(layer.volume == barrier.volume && backing.retiring.contains(id));
                assert!(!stays, "{id} is not dropped before its time");
            }
        }
    }

    fn assert_clones(&self) {
        let mut named: i64 = 0;
        for (backing, Description { name, .. }, _) in self.volumes.table.iter() {
            let id = backing.id;
            for (layer, clones) in &backing.clones {
                let below = self.volumes.layers.get(layer).expect("O1: what clones stand on exists");
                assert!(
                    below.volume == id && *layer != backing.top,
                    "O1: clones of {name} stand on a frozen layer of it"
                );
                assert!(!clones.is_empty(), "O1: who stands on {layer} is named");
                named += clones.len() as i64;
            }
            assert!(!backing.floor.closed || backing.clones.is_empty(), "O2: {name} is kept for its clones");
            if !backing.has_volume() {
                let is_needed = !backing.clones.is_empty() || backing.replaces().is_some();
                assert!(backing.floor.closed || is_needed, "O3: {name} is kept for somebody");
                assert!(self.volumes.layers[&backing.top].parent.is_none(), "O3: the top of {name} is empty");
            }
            assert!(self.origins(backing).take(LEVELS_MAX + 1).count() <= LEVELS_MAX, "O4: {name} is not too high");
            let Some(origin) = backing.origin else { continue };
            named -= 1;
            let below = self.backings().get(&origin.volume).expect("O1: an origin exists");
            let is_named = below.clones.get(&origin.layer).is_some_and(|clones| clones.contains(&id));
            assert!(is_named && origin.volume < id, "O1: {name} is named by the older volume that it stands on");
            let first = below.clones[&origin.layer].first().and_then(|first| self.backings().get(first));
            let same = first.and_then(|first| first.origin).is_some_and(|first| first == origin);
            assert!(same, "O1: all that stand on {} say the same of it", origin.layer);
        }
        assert!(named == 0, "O1: nobody else is named");
    }

    fn assert_backing(&self, backing: &Backing, name: &Name) {
        assert!(self.placement.pools().contains_key(&backing.pool), "the pool of {name} exists");
        assert!(
            backing.barrier.is_none_or(|b| self.volumes.barriers.contains_key(&b)),
            "S2: the barrier of {name} exists"
        );
        assert!(!backing.floor.closed || backing.barrier.is_some(), "S2: {name} is gone once it is closed everywhere");
        assert!(backing.settled <= backing.stack_revision, "P2: the PGs of {name} are not ahead of it");
        assert!(
            backing.barrier.is_some() || backing.settled == backing.stack_revision,
            "S2: the stack of {name} is told"
        );
    }

    fn assert_volume(&self, volume: &Volume, backing: &Backing) {
        let name = &volume.name;
        let is_named = self.volumes.names.get(name) == Some(&volume.stable_id);
        assert!(is_named == self.is_listed(volume), "B1: {name} leads to its volume, unless that is in the bin");
        assert!(!backing.floor.closed || volume.attachments.is_empty(), "nobody has {name} while it is deleted");
        let exclusive = volume.own_attachments().filter(|a| !a.shared).count();
        assert!(exclusive == 0 || volume.own_attachments().count() == 1, "{name} is shared by those who said so");
        let mut places = BTreeSet::new();
        for attachment in volume.attachments.values() {
            assert!(places.insert((&attachment.gateway, attachment.snapshot)), "a gateway has {name} once");
            let has_floor = attachment.active || attachment.boot == BootId(0) || backing.barrier.is_some();
            assert!(has_floor, "A3: who waits for {name} waits for a floor");
            let fenced = backing.floor.fences(attachment.id, attachment.generation);
            assert!(!fenced, "the floor of {name} lets its present attachments pass");
            assert!(!attachment.active || attachment.boot != BootId(0), "an active attachment has a process");
            if let Some(snapshot) = attachment.snapshot.map(|id| volume.snapshot_by_id(id)) {
                assert!(attachment.read_only && attachment.shared, "A4: snapshots of {name} are only read");
                let is_available = backing.snapshot_state(snapshot) == SnapshotState::Available;
                assert!(!attachment.active || is_available, "P2: nobody reads {name} while it may change");
            }
            let older = Generation(attachment.generation.0 - 1);
            let fences_older = older == Generation(0) || backing.floor.fences(attachment.id, older);
            assert!(fences_older, "A2: the floor of {name} refuses the generation before");
        }
    }
}
