//! What a member tells the metadata service about its copies of PGs that have no primary (R21 and R26).

use crate::{BootId, Duration, Epoch, OsdId, PgId};
use serde::{Deserialize, Serialize};

/// R27: how long a primary below `min_size` serves reads after it has asked the metadata service to confirm its epoch.
pub const CONFIRMATION_LEASE: Duration = Duration::from_millis(2000);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CopyOffer {
    pub osd: OsdId,
    pub boot: BootId,
    pub copies: Vec<OfferedCopy>,
}

impl CopyOffer {
    pub fn new(osd: OsdId, boot: BootId, copies: Vec<OfferedCopy>) -> CopyOffer {
        CopyOffer { osd, boot, copies }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OfferedCopy {
    pub pg: PgId,
    /// The epoch without a primary. The member has known it for longer than a [`CONFIRMATION_LEASE`].
    pub epoch: Epoch,
    /// The highest epoch that the member has promised. A join raises it, and drops the member's undecided writes.
    pub promised: Epoch,
    pub has_undecided: bool,
}

impl OfferedCopy {
    pub fn new(pg: PgId, epoch: Epoch, promised: Epoch, has_undecided: bool) -> OfferedCopy {
        OfferedCopy { pg, epoch, promised, has_undecided }
    }
}
