//! A barrier's floor is made durable at the members (docs/internals/replication.md#fencing).

use super::Outcome;
use ashlar_types::view::Fences;
use ashlar_types::{Epoch, PgId};

/// A barrier's floor (and the volume and layers that end with it), told by the primary to the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaiseFloor {
    pub pg: PgId,
    pub epoch: Epoch,
    pub barrier: u64,
    pub fences: Fences,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloorRaised {
    pub pg: PgId,
    pub epoch: Epoch,
    pub barrier: u64,
    pub outcome: Outcome,
}
