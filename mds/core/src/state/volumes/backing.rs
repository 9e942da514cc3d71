//! The storage of a volume, as the OSDs know it. A move gives the volume another backing (cutover.rs).

use super::volume::Description;
use crate::state::keys::volume_keys::KeyRecord;
use crate::state::volumes::fencing::span::Span;
use crate::state::volumes::jobs::arrival::Arrival;
use crate::state::volumes::jobs::cutover::Successor;
use crate::state::volumes::space::reserve::Reserve;
use ashlar_types::control::BaseLayer;
use ashlar_types::view::Floor;
use ashlar_types::{LayerId, PoolId, StableId, StackRevision, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::state) struct Backing {
    pub(in crate::state) id: VolumeId,
    pub(in crate::state) user: User,
    pub(in crate::state) pool: PoolId,
    pub(in crate::state) placement_key: u64,
    pub(in crate::state) stack_revision: StackRevision,
    /// The layer that takes the writes.
    pub(in crate::state) top: LayerId,
    /// The layers that the PGs drop when they pass `barrier` (L3).
    pub(in crate::state) retiring: BTreeSet<LayerId>,
    /// The stack revision that all PGs have passed. They refuse requests with an older one.
    pub(in crate::state) settled: StackRevision,
    /// Says which requests the PGs must refuse. It only rises.
    pub(in crate::state) floor: Floor,
    /// The barrier that carries `floor` to the PGs, until all have passed it (S2).
    pub(in crate::state) barrier: Option<u64>,
    /// `None` if its barriers and merges involve all PGs of the pool.
    pub(in crate::state) span: Option<Span>,
    /// The parent layer of a clone, or the former backing that a move has yet to copy.
    pub(in crate::state) origin: Option<BaseLayer>,
    /// The backings that have one of these layers as their origin (O1).
    pub(in crate::state) clones: BTreeMap<LayerId, BTreeSet<VolumeId>>,
    /// `None` for a thin volume.
    pub(in crate::state) reserve: Option<Reserve>,
    /// Whether every reserved block is to be written.
    pub(in crate::state) is_eager: bool,
    /// Whether the OSDs overwrite what its layers give up (wipe_freed.rs).
    pub(in crate::state) wipe_freed: bool,
    /// `None` unless it is encrypted. Boxed, like the other rare fields, because a cluster may have a million volumes.
    pub(in crate::state) key: Option<Box<KeyRecord>>,
    /// The target into which a move copies these layers.
    pub(in crate::state) moves_to: Option<VolumeId>,
    /// The state of the move whose target this is.
    pub(in crate::state) arrival: Option<Box<Arrival>>,
    /// Set once its volume has moved on.
    pub(in crate::state) successor: Option<Box<Successor>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::state) enum User {
    Volume(StableId),
    /// The backing of a deleted parent that clones still read (O3), a former backing, the target of a move, or the
    /// stand-in of a source. Lists, grants and refusals still describe it as the volume whose data it has.
    Nobody(Box<Description>),
}

impl Backing {
    pub(in crate::state) fn new(id: VolumeId, user: User, pool: PoolId, placement_key: u64, top: LayerId) -> Backing {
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

    pub(in crate::state) fn has_volume(&self) -> bool {
        matches!(self.user, User::Volume(_))
    }
}
