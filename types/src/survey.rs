//! What the disk of a stopped OSD holds, without the data: by this a backup of the metadata is brought in line with the disks.

use crate::view::Fences;
use crate::{ChunkId, ClusterId, Epoch, OsdId, PgId, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub cluster: ClusterId,
    pub osd: OsdId,
    /// Not all of it could be read, so it may have had more.
    pub is_damaged: bool,
    pub pgs: BTreeMap<PgId, PgSurvey>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PgSurvey {
    pub promised: Epoch,
    pub fences: Fences,
    pub committed: BTreeMap<ChunkId, Version>,
    pub prepared: BTreeSet<(ChunkId, Version)>,
    pub rolled_back: BTreeSet<(ChunkId, Version)>,
}

impl PgSurvey {
    /// Whether this copy holds that write, decided or not.
    pub fn has(&self, chunk: ChunkId, version: Version) -> bool {
        self.committed.get(&chunk).is_some_and(|own| *own >= version) || self.prepared.contains(&(chunk, version))
    }
}
