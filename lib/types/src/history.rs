//! The evidence that OSD disks and the metadata keep of each other, so that neither is trusted after a rollback
//! (R13 to R18 in docs/internals/replication.md).

use crate::control::ControlRequest;
use crate::{BootId, Epoch, LayerId, MdsId, OsdId, PgId, Revision, SessionId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The revisions that one metadata leader wrote. Metadata that is rolled back repeats revisions and Raft terms, but
/// its leaders draw other ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Era {
    pub since: Revision,
    pub id: u64,
}

impl Era {
    /// Stands for all eras before a restore, whose ids are lost.
    pub const BEFORE_RESTORE: Era = Era { since: Revision(0), id: 0 };
}

/// A point in the history of the metadata. The default lies before every history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub revision: Revision,
    pub era: u64,
}

impl Position {
    pub fn is_none(self) -> bool {
        self.revision == Revision(0)
    }

    /// Whether the history that consists of `eras` and ends at `newest` has passed through this position.
    pub fn is_in(self, eras: &[Era], newest: Revision) -> bool {
        let era = eras[..eras.partition_point(|era| era.since <= self.revision)].last();
        let is_known = era.is_some_and(|era| era.id == self.era || *era == Era::BEFORE_RESTORE);
        self.is_none() || (self.revision <= newest && is_known)
    }
}

/// How far a disk has durably got. A later state of the same disk never has a lower mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DiskMark {
    /// The newest view that the disk has recorded. It is compared first: of two copies that have both run, the one
    /// that ran last is current, however much the other has written.
    pub seen: Position,
    /// The sequence number of its last durable log batch.
    pub batch: u64,
}

impl DiskMark {
    /// A disk has no mark until it records a view, which it first does at level 5.
    pub fn new(seen: Position, batch: u64) -> DiskMark {
        DiskMark { seen, batch: if seen.is_none() { 0 } else { batch } }
    }
}

/// What a mounted disk knows about the metadata. The ids and epochs reveal changes that no recorded view covers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskEvidence {
    pub mark: DiskMark,
    /// Damage in the log may have taken recorded views along, which lowers the mark without a rollback.
    pub is_damaged: bool,
    pub highest_layer: LayerId,
    pub highest_session: SessionId,
    pub promises: Vec<(PgId, Epoch)>,
}

/// An OSD process that wants to register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsdProcess {
    pub osd: OsdId,
    pub boot: BootId,
    pub address: String,
    pub host: String,
    /// Bytes.
    pub capacity: u64,
}

/// A registration without evidence of the disk.
impl From<OsdProcess> for ControlRequest {
    fn from(OsdProcess { osd, boot, address, host, capacity }: OsdProcess) -> Self {
        ControlRequest::OsdRegister { osd, boot, address, host, capacity }
    }
}

/// Something that is refused, or waits, because its state is or may be outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rollback {
    /// This OSD's disk has seen changes that the metadata lacks.
    MetadataOlder { osd: OsdId },
    /// This node's directory is from the time when it was the only node.
    NodeOlder { node: MdsId },
    /// No OSD has compared its disk with the metadata yet.
    Unconfirmed,
    /// This OSD's disk went back, and so many PGs cannot go on without it.
    DiskRefused { osd: OsdId, pgs: u32 },
    /// The members of a PG found that this OSD lacks committed writes, and cannot go on without it.
    CopyOlder { osd: OsdId, pg: PgId },
}

const SPLIT: &str = "follow \"The cluster has split\" in docs/guide/recover.md";

impl Rollback {
    pub fn cause(&self) -> String {
        match self {
            Rollback::MetadataOlder { osd } => {
                format!("the metadata is older than the disk of {osd}, which has seen changes that the metadata lacks")
            }
            Rollback::NodeOlder { node } => {
                format!("the data directory of {node} is older than those of the other metadata nodes")
            }
            Rollback::Unconfirmed => "no OSD has confirmed that the metadata is current".into(),
            Rollback::DiskRefused { osd, pgs } => format!(
                "the disk of {osd} is older than the cluster last saw it, and {pgs} placement groups have too few \
                 other members in sync to catch it up"
            ),
            Rollback::CopyOlder { osd, pg } => format!(
                "the disk of {osd} is older than another member of {pg}, and too few other members are in sync to \
                 catch it up"
            ),
        }
    }

    pub fn effect(&self) -> &'static str {
        match self {
            Rollback::MetadataOlder { .. } => "the metadata service refuses requests, and that disk is not changed",
            Rollback::NodeOlder { .. } => "this node refuses requests",
            Rollback::Unconfirmed => "volumes, pools and OSDs cannot be created or changed",
            Rollback::DiskRefused { .. } => "the OSD is refused, and reads and writes of those placement groups wait",
            Rollback::CopyOlder { .. } => "reads and writes of this placement group wait",
        }
    }

    pub fn advice(&self) -> String {
        const RESTORE: &str = "follow \"Restoring the metadata\" in docs/guide/recover.md";
        match self {
            Rollback::MetadataOlder { osd } => format!(
                "stop the metadata nodes and put their current data directories back; if those are lost, {RESTORE}. \
                 If the disk comes from a copy of this cluster, stop {osd} and restart the metadata leader. If a \
                 witness was restored from a snapshot, do none of this, and {SPLIT}"
            ),
            Rollback::NodeOlder { node } => format!(
                "stop {node} and put its current directory back, or add another node and run `ashlar mds remove {}`",
                node.0
            ),
            Rollback::Unconfirmed => {
                "start the existing OSDs; if all their disks are lost, run `ashlar osd out ID` for each".into()
            }
            Rollback::DiskRefused { osd, .. } => format!(
                "stop {osd} and start it on its current disk; if that is lost, {RESTORE}, which continues from the \
                 newest copies"
            ),
            Rollback::CopyOlder { .. } => {
                format!("put the current disk back if it exists, and {RESTORE}, which continues from the newest copies")
            }
        }
    }
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.cause(), self.advice())
    }
}

/// Why a metadata node serves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Halt {
    Rollback(Rollback),
    /// Each of these nodes has committed changes that the other lacks.
    SplitNodes(MdsId, MdsId),
    /// The same of this OSD and the leader.
    SplitOsd(OsdId),
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parties = match self {
            Halt::Rollback(rollback) => return write!(f, "{rollback}"),
            Halt::SplitNodes(one, other) => format!("{one} and {other}"),
            Halt::SplitOsd(osd) => format!("{osd} and the metadata leader"),
        };
        write!(
            f,
            "the cluster has split: {parties} have different histories, as after a witness or a metadata node was \
             restored from a snapshot. Each half may have writes that the other lacks, so keep all disks and \
             directories, move no volume, and {SPLIT}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(revision: u64, era: u64) -> Position {
        Position { revision: Revision(revision), era }
    }

    #[test]
    fn a_history_that_forked_lacks_a_position_however_far_it_has_got() {
        let eras = [Era { since: Revision(3), id: 7 }, Era { since: Revision(20), id: 8 }];
        for position in [Position::default(), at(3, 7), at(19, 7), at(20, 8), at(90, 8)] {
            assert!(position.is_in(&eras, Revision(90)), "{position:?}");
        }
        for position in [at(2, 7), at(20, 7), at(25, 9), at(91, 8)] {
            assert!(!position.is_in(&eras, Revision(90)), "{position:?}");
        }
        assert!(!at(3, 7).is_in(&[], Revision(90)), "metadata from before level 5");
    }

    #[test]
    fn a_restored_history_continues_all_that_came_before_it() {
        let eras = [Era::BEFORE_RESTORE, Era { since: Revision(1000), id: 8 }];
        assert!(at(999, 7).is_in(&eras, Revision(1005)));
        assert!(!at(1001, 7).is_in(&eras, Revision(1005)));
    }

    #[test]
    fn the_copy_that_ran_last_has_the_higher_mark() {
        assert!(DiskMark::new(at(9, 7), 1_000_000) < DiskMark::new(at(10, 7), 5));
        assert!(DiskMark::new(at(10, 7), 5) < DiskMark::new(at(10, 7), 6));
    }
}
