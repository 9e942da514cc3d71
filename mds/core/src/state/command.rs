//! The commands of the Raft log.

use super::Observation;
use ashlar_types::capability::KeyRing;
use ashlar_types::control::ControlRequest;
use ashlar_types::erasure::Code;
use ashlar_types::hardware::Hardware;
use ashlar_types::history::{DiskMark, OsdProcess};
use ashlar_types::layout::{PgMove, PoolSpec};
use ashlar_types::recovery::Fault;
use ashlar_types::tagged::is_default;
use ashlar_types::{BootId, Epoch, JobId, LayerId, OsdId, PgId, PoolId, Revision, SessionId, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};

/// An entry of the Raft log. Its bytes: [`Command::encode`] in format.rs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A request of the control protocol that changes state.
    Request(ControlRequest),
    /// The leader's failure detector no longer hears this process. Ignored unless `boot` is the OSD's present one.
    OsdDown { osd: OsdId, boot: BootId },
    /// The leader hears again a process that was taken for dead. Ignored unless `boot` is the OSD's present one, or if the
    /// process said that it stops.
    OsdUp { osd: OsdId, boot: BootId },
    /// The cluster has been quiet: these PGs get the primary that placement meant them to have. Each only if its epoch is
    /// still this one.
    Rebalance { pgs: Vec<(PgId, Epoch)> },
    /// All OSDs have told whether they keep what is reserved.
    ReserveJudged(Verdict),
    /// A gateway process gets a job, in the place of the worker that the leader has not heard of for too long. Ignored unless that is still its worker.
    JobTake { job: JobId, replaces: Option<SessionId>, gateway: String, boot: BootId },
    /// The leader's clock says that it is `now`, in seconds since 1970: these are purged, as far as they are in the bin and have expired.
    BinExpire { volumes: Vec<VolumeId>, now: u64 },
    /// The same for undo snapshots.
    UndoExpire { snapshots: Vec<SnapshotId>, now: u64 },
    /// Space is short, or a limit is near: these are purged before their time, as far as they are still expendable.
    MakeRoom { volumes: Vec<VolumeId>, snapshots: Vec<SnapshotId> },
    /// Records the leader's time, in seconds since 1970. If that has stepped, the bin's expiry times move with it.
    BinClock { now: u64 },
    /// Records the leader's time, and ends the locks that have run out.
    LockClock { now: ashlar_types::lock::LockTime },
    /// PGs exchange members, each only if its epoch is still this one.
    PgsMove { moves: Vec<(PgMove, Epoch)> },
    /// This process has been down for too long: its PGs move to other OSDs. Ignored unless it still is, and unless most OSDs stay.
    OsdSilent { osd: OsdId, boot: BootId },
    /// A command with its entry for the audit trail. The leader words it, so that all nodes hash the same text whatever their program.
    Audited { at: u64, by: String, what: String, command: Box<Command> },
    /// A command that may create volumes, with the random number from which their identities are derived.
    Seeded { seed: u64, command: Box<Command> },
    /// A new pool with the members of each of its PGs, as the leader has planned them: the planner may change, what a log means may not.
    /// With a code, a member's place in the list is the position of its shards.
    PoolPlaced { spec: Box<PoolSpec>, code: Option<Code>, members: Vec<Vec<OsdId>> },
    /// The keys of capabilities from now on. Ignored unless they are the first ones, or follow the present ones.
    KeysRotate(KeyRing),
    /// Whether all daemons have certificates, as the leader's configuration shows. TLS between hosts needs them.
    CertificatesFound { everywhere: bool },
    /// These were reported, for the first time or again. Ignored of OSDs that are down.
    FaultsReported { faults: Vec<(OsdId, Fault)> },
    /// Nobody has reported these for a while.
    FaultsOver { faults: Vec<(OsdId, Fault)> },
    /// Nothing is left to move for these jobs.
    MoveJobsDone { jobs: Vec<JobId> },
    /// PGs split until the pool has so many, as far as each is ready for it.
    PoolGrow { pool: PoolId, pgs: u32 },
    /// The first command of each leader (R14).
    EraBegin { id: u64 },
    /// How far disks have got (R15). Also publishes a view if anything else has changed since the last one.
    MarksRecord { marks: Vec<(OsdId, BootId, DiskMark)> },
    /// Registers a process whose disk is at `mark`, and which the leader has last known to be at `reached`.
    OsdStarted {
        process: Box<OsdProcess>,
        mark: DiskMark,
        reached: DiskMark,
        #[serde(default, skip_serializing_if = "is_default")]
        hardware: Option<Box<Hardware>>,
    },
    /// The drives of an OSD that registered without them. Ignored if they are known by now.
    OsdHardwareFound { osd: OsdId, hardware: Box<Hardware> },
    /// The leader's clock says `now`, in seconds since 1970: maintenance expires, and scrub windows open or close.
    ClockReached { now: u64 },
    /// Changes of the monitoring data at time `at`. Ignored unless that data still has this version.
    Observed { version: u64, at: u64, observation: Box<Observation> },
    /// The layers of each mirrored volume that are too large to merge for now.
    MergesDefer { volumes: Vec<(VolumeId, Vec<LayerId>)> },
    /// Scrubs that are due by the leader's clock, each with whether it is deep. Pools begin their schedule at `now`.
    ScrubsSchedule { now: u64, pgs: Vec<(PgId, bool)> },
    /// Which merges run in degraded pools, and which have stalled.
    MergesReview(super::MergeReview),
    /// The measured round trips, and the stretched pools whose writers have moved to the other site.
    SitesReview(super::SitesReview),
    /// What the backup of the metadata that has just been saved knows.
    BackupCovers(super::Coverage),
    /// These members lead their PGs from now on, each only if the PG's epoch is still this one.
    PrimariesFollow { pgs: Vec<(PgId, Epoch, OsdId)> },
}

/// Ignored unless the volume is still asked for by the view of this revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub volume: VolumeId,
    pub since: Revision,
    pub is_kept: bool,
}
