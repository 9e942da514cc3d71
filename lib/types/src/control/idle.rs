//! How the leader learns from OSDs that attached volumes were not written (docs/internals/mirroring.md#idle-volumes).

use crate::{BootId, Epoch, LayerId, OsdId, PgId, Tick};
use serde::{Deserialize, Serialize};

/// Identifies a probe. An answer repeats it, so the leader knows the answer's age by its own clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeStamp {
    /// The leader's Raft term.
    pub term: u64,
    /// Rises within a term whenever the watched layers change.
    pub version: u64,
    pub sent_at: Tick,
}

impl ProbeStamp {
    pub fn has_layers_of(&self, other: &ProbeStamp) -> bool {
        (self.term, self.version) == (other.term, other.version)
    }
}

/// Asks an OSD which layers are still empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleProbe {
    pub stamp: ProbeStamp,
    /// `None` if the OSD has this version already.
    pub layers: Option<Vec<LayerId>>,
}

/// Answers the last probe and asks for the next. The disk has no chunk of the probe's layers, except as listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdleReport {
    pub osd: OsdId,
    pub boot: BootId,
    /// The default, which no leader sends, until the OSD has received a probe.
    pub stamp: ProbeStamp,
    /// The PGs of which the OSD is the active primary, and so has every acknowledged write.
    pub pgs: Vec<(PgId, Epoch)>,
    /// A discard counts as a write.
    pub written: Vec<LayerId>,
    /// The layers for which the OSD has not searched yet.
    pub unchecked: Vec<LayerId>,
}
