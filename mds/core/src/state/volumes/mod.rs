//! Volumes and their storage, and the work in progress on them.

pub(super) mod admit;
pub(super) mod backing;
pub(super) mod census;
pub(super) mod deletion;
pub(super) mod fencing;
pub(super) mod identity;
mod invariants;
pub(super) mod jobs;
pub(super) mod layers;
pub(super) mod mirror;
pub(super) mod owner;
pub(super) mod page;
pub(super) mod restore;
pub(super) mod space;
pub(super) mod volume;
pub(super) mod volume_table;

use super::format::fields::stored_fields;
use super::keys::volume_keys::KeyRecord;
use ashlar_types::source::Source;
use ashlar_types::view::Barrier;
use ashlar_types::{JobId, LayerId, Name, PgId, SnapshotId, StableId, VolumeId};
use census::Census;
use deletion::wipe::Wipes;
use deletion::wipe_freed::Sweeps;
use fencing::attachment::GatewayRecord;
use jobs::job::Jobs;
use layers::group::Groups;
use layers::layer::LayerRecord;
use layers::merge::Merges;
use space::reserve::Reserves;
use std::collections::BTreeMap;
use volume::Volume;
use volume_table::VolumeTable;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Volumes {
    table: VolumeTable,
    seeds: Option<identity::Seeds>,
    /// The leader's time when it last recorded it for the bin, in seconds since 1970 (B3).
    bin_clock: Option<u64>,
    /// From level 8.
    undo: BTreeMap<SnapshotId, deletion::undo::UndoRecord>,
    layers: BTreeMap<LayerId, LayerRecord>,
    groups: Groups,
    reserves: Reserves,
    barriers: BTreeMap<u64, Barrier>,
    /// The last id that the scan for dead layers has covered (span.rs).
    scanned_layer: u64,
    /// For the volumes with a pending barrier. They are kept apart because a stored floor has no room for one.
    lineages: BTreeMap<VolumeId, Vec<u8>>,
    merges: Merges,
    reviewed: layers::merge::Reviewed,
    jobs: Jobs,
    wipes: Wipes,
    wiping: Sweeps,
    mirrors: mirror::Mirrors,
    locks: layers::locks::Locks,
    /// By their stand-ins.
    sources: BTreeMap<VolumeId, Source>,
    gateways: BTreeMap<String, GatewayRecord>,
    terms: fencing::terms::TermsRevisions,

    // Derived from the rest.
    names: BTreeMap<Name, StableId>,
    census: Census,
    touched: owner::Touched,
}

stored_fields!(Volumes {
    required table as "volumes",
    optional seeds,
    optional bin_clock,
    optional undo,
    required layers,
    required groups,
    required reserves,
    required barriers,
    optional scanned_layer,
    optional lineages,
    required merges,
    optional reviewed,
    required jobs,
    required wipes,
    required wiping,
    optional mirrors,
    optional locks,
    optional sources,
    required gateways,
    required terms,
} except { names, census, touched });

impl Volumes {
    pub(super) fn table(&self) -> &VolumeTable {
        &self.table
    }

    pub(super) fn layers(&self) -> &BTreeMap<LayerId, LayerRecord> {
        &self.layers
    }

    pub(super) fn barriers(&self) -> &BTreeMap<u64, Barrier> {
        &self.barriers
    }

    pub(super) fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    pub(super) fn census(&self) -> &Census {
        &self.census
    }

    /// The listed volume with this name.
    pub(super) fn named(&self, name: &Name) -> Option<&Volume> {
        self.names.get(name).map(|id| self.table.by_stable_id(*id))
    }

    /// The version of the key is indexed, so only [`super::ClusterState::set_key`] may change it.
    pub(super) fn key_mut(&mut self, backing: VolumeId) -> Option<&mut KeyRecord> {
        self.table.backing_mut(backing).key.as_deref_mut()
    }

    /// Jobs that move copies between OSDs share their ids with the jobs of volumes.
    pub(super) fn take_job_id(&mut self) -> JobId {
        self.jobs.next_id()
    }

    /// H3: the child of a split owes the barriers and merges that its parent owes.
    pub(super) fn extend_to_child(&mut self, parent: PgId, child: PgId) {
        // The lists stay in order: the child is the pool's last PG.
        let barriers = self.barriers.values_mut().map(|barrier| &mut barrier.pgs);
        for owing in barriers.chain(self.merges.pending.values_mut().map(|merge| &mut merge.pgs)) {
            if owing.binary_search(&parent).is_ok() {
                owing.push(child);
            }
        }
    }

    /// A copy with only what the planner needs.
    pub(super) fn only_slices(&self) -> Volumes {
        Volumes { census: Census { slices: self.census.slices.clone(), ..Census::default() }, ..Volumes::default() }
    }

    /// Takes the tables that the reader of an old snapshot has converted.
    pub(super) fn load_converted(&mut self, table: VolumeTable, reserves: Reserves) {
        (self.table, self.reserves) = (table, reserves);
    }
}

#[cfg(test)]
impl Volumes {
    pub(super) fn backing_mut(&mut self, id: VolumeId) -> &mut backing::Backing {
        self.table.backing_mut(id)
    }

    pub(super) fn seeds(&self) -> &Option<identity::Seeds> {
        &self.seeds
    }

    pub(super) fn undo(&self) -> &BTreeMap<SnapshotId, deletion::undo::UndoRecord> {
        &self.undo
    }

    pub(super) fn reserves(&self) -> &Reserves {
        &self.reserves
    }

    pub(super) fn merges(&self) -> &Merges {
        &self.merges
    }

    pub(super) fn wipes(&self) -> &Wipes {
        &self.wipes
    }

    pub(super) fn mirrors(&self) -> &mirror::Mirrors {
        &self.mirrors
    }

    pub(super) fn locks(&self) -> &layers::locks::Locks {
        &self.locks
    }

    pub(super) fn sources(&self) -> &BTreeMap<VolumeId, Source> {
        &self.sources
    }

    pub(super) fn names(&self) -> &BTreeMap<Name, StableId> {
        &self.names
    }
}
