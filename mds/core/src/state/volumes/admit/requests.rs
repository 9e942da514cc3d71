//! Names the operation of each request, and protects a mirror's history and partial transfers from it (M1, M3).

use super::{Condition, Operation as O};
use crate::state::{ClusterState, wrong_state};
use ashlar_types::control::{ControlError, ControlRequest, DiskMode};
use ashlar_types::mirror::Mirror;
use ashlar_types::{DiskName, Name, VolumeId};

type Checked = Result<(), ControlError>;

impl ClusterState {
    /// The match has no wildcard, so that a new request must state what it may do to a mirrored volume. Its handler
    /// asks about the volume's other conditions, because a request that only repeats a running job is accepted.
    pub(in crate::state) fn admit_request(&self, request: &ControlRequest) -> Checked {
        use ControlRequest as R;
        match request {
            R::VolumeDelete { name, .. } | R::VolumeToBin { name, .. } | R::VolumeWipe { name, .. } => {
                self.admit_by_mirror(name, O::Delete)
            }
            R::VolumeShrink { name, .. } | R::ShrinkStart { name, .. } => self.admit_by_mirror(name, O::Shrink),
            // The CLI of 0.1.0 attaches a detached volume under this name, and discards its end before it asks to shrink it.
            R::Attach { name, gateway, .. } if *gateway == format!("shrink-{:.200}", name.volume.as_str()) => {
                self.admit_by_mirror(&name.volume, O::Shrink)
            }
            R::VolumeRevert { volume, .. } => self.admit_by_mirror(volume, O::Revert),
            R::VolumeRename { name, .. } => self.admit_by_mirror(name, O::Rename),
            R::VolumeMigrate { name, .. } => self.admit_by_mirror(name, O::Move),
            R::VolumeSetMode { names, mode } if *mode != DiskMode::Dependent => {
                names.iter().try_for_each(|name| self.admit_by_mirror(name, O::MakeIndependent))
            }
            R::Attach { name: DiskName { volume, snapshot: None }, .. }
            | R::MoveAttachment { name: DiskName { volume, .. }, .. }
            | R::OverwriteBegin { name: volume, .. } => self.admit_by_mirror(volume, O::Attach),
            R::VolumeExtend { name, .. } => self.admit_by_mirror(name, O::Extend),
            R::SnapshotCreate { volume, .. } | R::SnapshotKeep { volume, .. } => {
                self.admit_by_mirror(volume, O::Snapshot)
            }
            R::SnapshotGroupCreate { volumes, .. } => {
                volumes.iter().try_for_each(|volume| self.admit_by_mirror(volume, O::Snapshot))
            }
            R::SnapshotDelete { volume, name } | R::SnapshotRename { volume, name, .. } => {
                check_not_point(self.mirror_named(volume), name)
            }
            R::SnapshotGroupDelete { name } => {
                self.group_volumes(name).try_for_each(|volume| check_not_point(self.mirror_of(volume), name))
            }
            // A snapshot can be read on any side, and a mirrored volume is allowed to be a dependent disk.
            R::Attach { .. } | R::VolumeClone { .. } | R::VolumeSetMode { .. } => Ok(()),
            // The mirror's own handlers check these.
            R::MirrorChange(_) | R::MirrorContact { .. } => Ok(()),
            // These change a volume only through another request, which is checked in its turn.
            R::Encrypt(request) => self.admit_request(request),
            R::RecordsChange(_) | R::VolumeDeleteUnused { .. } => Ok(()),
            R::ScheduledCreate { .. } | R::ScheduledCreateEach { .. } => Ok(()),
            // This deletes only a schedule's snapshots, which are never points.
            R::ScheduledExpire { .. } => Ok(()),
            // These leave the contents of a volume and of its snapshots as they are.
            R::AttachmentSetPolicy { .. }
            | R::Detach { .. }
            | R::MergeDone { .. }
            | R::Passed(_)
            | R::CopyOffer(_)
            | R::OpenAttachment { .. }
            | R::SnapshotLock { .. }
            | R::SnapshotUnlock { .. }
            | R::SourceSet { .. }
            | R::VolumeFlatten { .. }
            | R::VolumeSet { .. }
            | R::VolumeSetQos { .. }
            | R::VolumeSetWipeFreed { .. }
            | R::VolumeUpdate { .. } => Ok(()),
            // These continue a job whose start was checked. No mirror is enabled during a shrink or a cutover.
            R::JobCancel { .. }
            | R::JobDone { .. }
            | R::JobProgress { .. }
            | R::JobSet { .. }
            | R::JobTake { .. }
            | R::ShrinkEnd { .. } => Ok(()),
            // A new or a deleted volume has no mirror.
            R::BinPurge { .. }
            | R::BinPurgeExpired { .. }
            | R::BinRestore { .. }
            | R::BinWipe { .. }
            | R::SourceImport(_)
            | R::VolumeCreate { .. }
            | R::WipeDone { .. }
            | R::WipeForget { .. } => Ok(()),
            // These concern pools, daemons or the cluster, and treat all volumes alike.
            R::ActivityReport(_)
            | R::BalancePause { .. }
            | R::BarrierPassed { .. }
            | R::ClientsReport { .. }
            | R::DaemonForget { .. }
            | R::DaemonReport(_)
            | R::DataTlsSet { .. }
            | R::DataTlsReset
            | R::DutyTake { .. }
            | R::Encryption(_)
            | R::GatewayHeartbeat { .. }
            | R::GatewayRemove { .. }
            | R::HealthMute { .. }
            | R::HealthUnmute { .. }
            | R::IdleReport(_)
            | R::KeysRotate
            | R::LevelRaise { .. }
            | R::MaintenanceEnter { .. }
            | R::MaintenanceExit { .. }
            | R::MdsAdd { .. }
            | R::MdsBackupDone { .. }
            | R::MdsLead { .. }
            | R::MdsRemove { .. }
            | R::MediaErrorsClear { .. }
            | R::SiteChange(_)
            | R::OsdAbandon { .. }
            | R::OsdCreate { .. }
            | R::OsdHeartbeat(_)
            | R::OsdRegister { .. }
            | R::OsdRemove { .. }
            | R::OsdReplace { .. }
            | R::OsdReport(_)
            | R::OsdResync { .. }
            | R::OsdSet { .. }
            | R::OsdSetClass { .. }
            | R::OsdStart { .. }
            | R::OsdStarting { .. }
            | R::OsdStopping { .. }
            | R::OsdsUnreachable { .. }
            | R::PathReport(_)
            | R::PeersFailing { .. }
            | R::PgChange { .. }
            | R::PoolCreate { .. }
            | R::PoolDelete { .. }
            | R::PoolKeepDeleted { .. }
            | R::PoolSetLocal { .. }
            | R::PoolRename { .. }
            | R::PoolSet { .. }
            | R::PoolSetCopies { .. }
            | R::PoolSetPgs { .. }
            | R::PoolSetScope { .. }
            | R::RegisterGateway { .. }
            | R::ScrubCancel { .. }
            | R::ScrubDone { .. }
            | R::ScrubProgress { .. }
            | R::ScrubStart { .. }
            | R::SettingSet { .. } => Ok(()),
            // These only read.
            R::ActivityStatus
            | R::AttachmentList { .. }
            | R::AuditList { .. }
            | R::BaseGrant { .. }
            | R::BinList
            | R::CapabilityKeys
            | R::ChangesGrant { .. }
            | R::ClientsOf { .. }
            | R::EventList { .. }
            | R::GatewayList
            | R::JobGrant { .. }
            | R::JobList
            | R::LayerVolumes { .. }
            | R::LayersGrant { .. }
            | R::LevelStatus
            | R::LoadStatus { .. }
            | R::LocalPools
            | R::LockList { .. }
            | R::SourceList
            | R::MdsBackup
            | R::MdsList
            | R::MirrorList(_)
            | R::MonitorStatus
            | R::MovePlan { .. }
            | R::PoolPlan { .. }
            | R::PerfStatus
            | R::PoolList
            | R::RecordsOf { .. }
            | R::RecordsSince { .. }
            | R::RecoveryStatus
            | R::ScheduledList { .. }
            | R::ScrubCursor { .. }
            | R::EpochConfirm { .. }
            | R::ServiceStatus
            | R::SessionGrant { .. }
            | R::SettingList
            | R::SnapshotGrant { .. }
            | R::SnapshotGroupList
            | R::SnapshotGroupShow { .. }
            | R::SnapshotList { .. }
            | R::SnapshotShow { .. }
            | R::SpaceUse { .. }
            | R::SpaceUseOfAll
            | R::StarvationReport { .. }
            | R::ListPage(_)
            | R::Summary
            | R::ViewSince { .. }
            | R::VolumeList
            | R::VolumeShow { .. }
            | R::WipeList => Ok(()),
        }
    }

    fn mirror_named(&self, volume: &Name) -> Option<&Mirror> {
        self.mirror_of(self.volume_id(volume)?)
    }

    fn admit_by_mirror(&self, volume: &Name, operation: O) -> Checked {
        let is_of_mirror = |condition| matches!(condition, Condition::Primary | Condition::Standby);
        self.volume(volume).map_or(Ok(()), |volume| self.admit_by(volume, operation, is_of_mirror))
    }

    /// A mirror finds its points by their names, and a new member lacks the older ones.
    pub(in crate::state) fn check_not_named_like_point(&self, volume: VolumeId, snapshot: &Name) -> Checked {
        check_not_point(self.mirror_of(volume), snapshot)
    }
}

fn check_not_point(mirror: Option<&Mirror>, snapshot: &Name) -> Checked {
    match mirror.filter(|mirror| mirror.points.iter().any(|point| point.id.snapshot() == *snapshot)) {
        Some(mirror) => Err(wrong_state(format!(
            "snapshot {snapshot} is a point of mirror {}, which deletes it when it is no longer needed",
            mirror.name
        ))),
        None => Ok(()),
    }
}
