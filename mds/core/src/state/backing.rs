//! The storage of a volume, as the OSDs know it. A move gives the volume another backing (cutover.rs).

use super::arrival::Arrival;
use super::cutover::Successor;
use super::reserve::Reserve;
use super::span::Span;
use super::volume::Description;
use super::volume_keys::KeyRecord;
use ashlar_types::control::BaseLayer;
use ashlar_types::view::Floor;
use ashlar_types::{LayerId, PoolId, StableId, StackRevision, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Backing {
    pub(super) id: VolumeId,
    pub(super) user: User,
    pub(super) pool: PoolId,
    pub(super) placement_key: u64,
    pub(super) stack_revision: StackRevision,
    /// The layer that takes the writes.
    pub(super) top: LayerId,
    /// The layers that the PGs drop when they pass `barrier` (L3).
    pub(super) retiring: BTreeSet<LayerId>,
    /// The stack revision that all PGs have passed. They refuse requests with an older one.
    pub(super) settled: StackRevision,
    /// Says which requests the PGs must refuse. It only rises.
    pub(super) floor: Floor,
    /// The barrier that carries `floor` to the PGs, until all have passed it (S2).
    pub(super) barrier: Option<u64>,
    /// `None` if its barriers and merges involve all PGs of the pool.
    pub(super) span: Option<Span>,
    /// The parent layer of a clone, or the former backing that a move has yet to copy.
    pub(super) origin: Option<BaseLayer>,
    /// The backings that have one of these layers as their origin (O1).
    pub(super) clones: BTreeMap<LayerId, BTreeSet<VolumeId>>,
    /// `None` for a thin volume.
    pub(super) reserve: Option<Reserve>,
    /// Whether every reserved block is to be written.
    pub(super) is_eager: bool,
    /// Whether the OSDs overwrite what its layers give up (wipe_freed.rs).
    pub(super) wipe_freed: bool,
    /// `None` unless it is encrypted. Boxed, like the other rare fields, because a cluster may have a million volumes.
    pub(super) key: Option<Box<KeyRecord>>,
    /// The target into which a move copies these layers.
    pub(super) moves_to: Option<VolumeId>,
    /// The state of the move whose target this is.
    pub(super) arrival: Option<Box<Arrival>>,
    /// Set once its volume has moved on.
    pub(super) successor: Option<Box<Successor>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum User {
    Volume(StableId),
    /// The backing of a deleted parent that clones still read (O3), a former backing, the target of a move, or the
    /// stand-in of a source. Lists, grants and refusals still describe it as the volume whose data it has.
    Nobody(Box<Description>),
}

impl Backing {
    pub(super) fn new(id: VolumeId, user: User, pool: PoolId, placement_key: u64, top: LayerId) -> Backing {
        Backing {
            id,
            user,
            pool,
            placement_key,
            stack_revision: StackRevision::FIRST,
            top,
            retiring: BTreeSet::new(),
            settled: StackRevision::FIRST,
            floor: Floor::default(),
            barrier: None,
            span: None,
            origin: None,
            clones: BTreeMap::new(),
            reserve: None,
            is_eager: false,
            wipe_freed: false,
            key: None,
            moves_to: None,
            arrival: None,
            successor: None,
        }
    }

    pub(super) fn has_volume(&self) -> bool {
        matches!(self.user, User::Volume(_))
    }
}
