//! What the disk of a stopped OSD holds, without the data: by this a backup of the metadata is brought in line with the disks.

use crate::erasure::Code;
use crate::history::DiskMark;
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
    pub mark: DiskMark,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PgSurvey {
    pub promised: Epoch,
    pub fences: Fences,
    pub committed: BTreeMap<ChunkId, Version>,
    pub prepared: BTreeSet<(ChunkId, Version)>,
    pub rolled_back: BTreeSet<(ChunkId, Version)>,
    pub ruled_out: RuledOut,
    /// The lower chunk of each prepared merge, with that write. Released surveys have no room for it.
    #[serde(skip)]
    pub merging: BTreeMap<ChunkId, (ChunkId, Version)>,
}

/// The positions of data that a member of an erasure-coded PG can't have: one of its shards is not the block there. For each `k` from 2 to
/// [`Code::DATA_MAX`], since a disk doesn't know its pool's. A position of parity is never among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuledOut([u16; Code::DATA_MAX as usize + 1]);

impl RuledOut {
    pub fn insert(&mut self, k: u8, position: u8) {
        self.0[usize::from(k)] |= 1 << position;
    }

    pub fn contains(&self, k: u8, position: u8) -> bool {
        position < k && self.0[usize::from(k)] >> position & 1 == 1
    }
}

impl PgSurvey {
    /// Whether this copy holds that write, decided or not.
    pub fn has(&self, chunk: ChunkId, version: Version) -> bool {
        self.committed.get(&chunk).is_some_and(|own| *own >= version) || self.prepared.contains(&(chunk, version))
    }
}
