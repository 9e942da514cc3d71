//! OSDs that are up but serve badly, and the jobs that move copies between OSDs.

use crate::{JobId, OsdId, PoolId};
use serde::{Deserialize, Serialize};

/// What others report of an OSD that still sends heartbeats. It is a primary only where no member is better off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Fault {
    /// It takes five times as long as its peers for most writes.
    Slow,
    /// Some gateway gets no answer from it.
    CutFromGateway,
    /// This OSD gets no answer from it.
    CutFrom(OsdId),
}

/// What an operator has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveGoal {
    /// The OSD is to hold nothing.
    Drain(OsdId),
    /// The same, and its copies go to one other OSD.
    Replace { osd: OsdId, with: OsdId },
    /// The OSD is in again, or has another weight.
    Reweight(OsdId),
    /// The pool keeps another number of copies.
    Replicas(PoolId),
}

impl MoveGoal {
    pub fn osd(self) -> Option<OsdId> {
        match self {
            MoveGoal::Drain(osd) | MoveGoal::Replace { osd, .. } | MoveGoal::Reweight(osd) => Some(osd),
            MoveGoal::Replicas(_) => None,
        }
    }
}

/// A job that OSDs do among themselves. It shares its ids with the jobs of volumes, and is paused and cancelled by the same requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveJob {
    pub id: JobId,
    pub goal: MoveGoal,
    pub paused: bool,
    /// Copies that have moved.
    pub done: u64,
    /// Copies that are moving or still have to.
    pub left: u64,
    /// At the pace that the leader has seen; `None` until it has seen a copy arrive, and during a pause.
    pub seconds_left: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryStatus {
    pub faults: Vec<(OsdId, Fault)>,
    pub jobs: Vec<MoveJob>,
}
