//! Refuses the ordinary requests that would break a mirror's history or expose a partial transfer (M1, M3).

use super::Checked;
use crate::state::{ClusterState, wrong_state};
use ashlar_types::control::{ControlRequest, DiskMode};
use ashlar_types::mirror::{Mirror, MirrorRole};
use ashlar_types::{DiskName, Level, Name, VolumeId};

impl ClusterState {
    /// The match has no wildcard, so that a new request must state what it may do to a mirrored volume. The log is
    /// replayed through it, so the decision for a released request must never change.
    pub(in crate::state) fn check_mirror_rules(&self, request: &ControlRequest) -> Checked {
        use ControlRequest as R;
        match request {
            R::VolumeDelete { name, .. } | R::VolumeToBin { name, .. } | R::VolumeWipe { name, .. } => {
                self.check_not_mirrored(name, "delete")
            }
            R::VolumeShrink { name, .. } | R::ShrinkStart { name, .. } => self.check_not_mirrored(name, "shrink"),
            // The CLI of 0.1.0 attaches a detached volume under this name, and discards its end before it asks to shrink it.
            R::Attach { name, gateway, .. } if *gateway == format!("shrink-{:.200}", name.volume.as_str()) => {
                self.check_not_mirrored(&name.volume, "shrink")
            }
            R::VolumeRevert { volume, .. } => self.check_not_mirrored(volume, "revert"),
            R::VolumeRename { name, .. } => self.check_not_mirrored(name, "rename"),
            // From level 6 on, the points move with the volume.
            R::VolumeMigrate { .. } if self.level() >= Level::SIX => Ok(()),
            R::VolumeMigrate { name, .. } => self.check_not_mirrored(name, "migrate"),
            R::VolumeSetMode { names, mode } if *mode != DiskMode::Dependent => {
                names.iter().try_for_each(|name| self.check_not_mirrored(name, "change the disk mode of"))
            }
            R::Attach { name: DiskName { volume, snapshot: None }, .. }
            | R::MoveAttachment { name: DiskName { volume, .. }, .. } => self.check_not_replica(volume, "attach"),
            R::VolumeExtend { name, .. } => self.check_not_replica(name, "extend"),
            R::SnapshotCreate { volume, .. } => self.check_not_replica(volume, "snapshot"),
            R::SnapshotGroupCreate { volumes, .. } => {
                volumes.iter().try_for_each(|volume| self.check_not_replica(volume, "snapshot"))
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
            R::Encrypt(request) => self.check_mirror_rules(request),
            R::RecordsChange(_) | R::VolumeDeleteUnused { .. } => Ok(()),
            R::ScheduledCreate { .. } | R::ScheduledCreateEach { .. } => Ok(()),
            // This deletes only a schedule's snapshots, which are never points.
            R::ScheduledExpire { .. } => Ok(()),
            // These leave the contents of a volume and of its snapshots as they are.
            R::AttachmentSetPolicy { .. }
            | R::Detach { .. }
            | R::MergeDone { .. }
            | R::Passed(_)
            | R::OpenAttachment { .. }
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
            | R::OsdStartOn { .. }
            | R::OsdStarting { .. }
            | R::OsdStopping { .. }
            | R::OsdsUnreachable { .. }
            | R::PathReport(_)
            | R::PeersFailing { .. }
            | R::PgChange { .. }
            | R::PoolCreate { .. }
            | R::PoolDelete { .. }
            | R::PoolKeepDeleted { .. }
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

    /// Notes that a primary may no longer equal its newest point (M5).
    pub(in crate::state) fn mark_mirror_writable(&mut self, volume: VolumeId) {
        let primary = self.mirror_of(volume).filter(|mirror| mirror.role == MirrorRole::Primary);
        if let Some(id) = primary.map(|mirror| mirror.id) {
            self.mirrors.writable.insert(id);
        }
    }

    fn mirror_named(&self, volume: &Name) -> Option<&Mirror> {
        self.mirror_of(*self.volume_names.get(volume)?)
    }

    fn check_not_mirrored(&self, volume: &Name, verb: &str) -> Checked {
        let Some(Mirror { name, peer, .. }) = self.mirror_named(volume) else { return Ok(()) };
        Err(wrong_state(format!(
            "cannot {verb} volume {volume}: it is mirrored with {peer}; run `ashlar mirror disable {name}` first"
        )))
    }

    fn check_not_replica(&self, volume: &Name, verb: &str) -> Checked {
        let Some(mirror) = self.mirror_named(volume).filter(|mirror| mirror.role != MirrorRole::Primary) else {
            return Ok(());
        };
        let name = &mirror.name;
        let way = match mirror.newest() {
            Some(point) => format!(
                "read {}, or run `ashlar mirror test-failover {name}` or `ashlar mirror failover {name}`",
                point.id.disk(volume)
            ),
            None => mirror.why_no_point(),
        };
        Err(wrong_state(format!("cannot {verb} volume {volume}: this side of its mirror is not the primary; {way}")))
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
