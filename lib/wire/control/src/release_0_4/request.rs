//! `ashlar_types::control::ControlRequest`.

use super::history::{start_from_proto, start_to_proto};
use super::mode::disk_mode;
use super::recovery::{osds_from_proto, osds_to_proto};
use super::report::hide_clean_stop;
use super::space::provision;
use super::{ProtoError, byte, disk_name, each, name, names, pg_from_proto, pg_required, pg_to_proto, required};
use crate::convert::erasure::{code_from_proto, code_to_proto};
use crate::convert::layout::{domain_from_proto, domain_to_proto};
use crate::convert::records::key;
use crate::proto::control_request::Request as Kind;
use crate::{message, proto};
use ashlar_types::control::{AttachMode, ControlRequest, OverCommit, PgChange, Provision};
use ashlar_types::{
    AttachmentId, BootId, DiskName, Epoch, JobId, LayerId, Level, MdsId, Name, OsdId, Revision, SessionId, SnapshotId,
    VolumeId, WipeId, tagged,
};

/// Release 0.4.0 refuses the tagged form of a request that has a message.
pub(crate) fn encode_request(request: ControlRequest) -> proto::ControlRequest {
    use ControlRequest as R;
    let kind = match request {
        R::PoolCreate { spec, code: Some(code) } => {
            Kind::PoolCreateCoded(proto::CodedPoolSpec { spec: Some((*spec).into()), code: code_to_proto(code) })
        }
        R::PoolCreate { spec, code: None } if spec.has_rule() => Kind::PoolCreateWithRule((*spec).into()),
        R::PoolCreate { spec, code: None } => Kind::PoolCreate(proto::PoolCreate {
            name: spec.name.into(),
            replicas: spec.replicas.into(),
            min_size: spec.min_size.map(Into::into),
            over_commit: spec.over_commit.map(|ratio| ratio.0),
        }),
        R::PoolSetScope { name, scope } => {
            Kind::PoolSetScope(proto::PoolSetScope { name: name.into(), scope: Some(scope.into()) })
        }
        R::OsdSetClass { osd, class } => {
            Kind::OsdSetClass(proto::OsdSetClass { osd: osd.0, class: class.map(Into::into) })
        }
        R::LevelStatus => Kind::LevelStatus(proto::LevelStatus {}),
        R::LevelRaise { level, force } => Kind::LevelRaise(proto::LevelRaise { level: level.0, force }),
        R::AuditList { after } => Kind::AuditList(proto::AuditList { after }),
        R::MdsBackup => Kind::MdsBackup(proto::MdsBackup {}),
        R::GatewayHeartbeat { gateway, host, level } => {
            Kind::GatewayHeartbeat(proto::GatewayHeartbeat { gateway, host, level: level.0 })
        }
        R::ClientsReport { gateway, report } => Kind::ClientsReport(proto::ClientsReport { gateway, report }),
        R::ClientsOf { gateway } => Kind::ClientsOf(proto::ClientsOf { gateway }),
        R::GatewayList => Kind::GatewayList(proto::GatewayList {}),
        R::PoolSet { name, over_commit } => {
            Kind::PoolSet(proto::PoolSet { name: name.into(), over_commit: over_commit.map(|ratio| ratio.0) })
        }
        R::PoolList => Kind::PoolList(proto::PoolList {}),
        R::VolumeCreate { name, size, pool, provision, wipe_freed: false } => {
            Kind::VolumeCreate(create_to_proto(name, size, pool, provision))
        }
        R::VolumeCreate { name, size, pool, provision, wipe_freed: true } => {
            Kind::VolumeCreateWiping(create_to_proto(name, size, pool, provision))
        }
        R::VolumeSet { name, provision } => {
            Kind::VolumeSet(proto::VolumeSet { name: name.into(), provision: proto::Provision::from(provision).into() })
        }
        R::VolumeSetMode { names, mode } => Kind::VolumeSetMode(proto::VolumeSetMode {
            names: names.into_iter().map(Into::into).collect(),
            mode: proto::DiskMode::from(mode).into(),
        }),
        R::VolumeShrink { name, size, gateway } => {
            Kind::VolumeShrink(proto::VolumeShrink { name: name.into(), size, gateway })
        }
        R::SpaceUse { volume } => Kind::SpaceUse(proto::SpaceUseRequest { volume: volume.map(Into::into) }),
        R::VolumeShow { name } => Kind::VolumeShow(proto::VolumeShow { name: name.into() }),
        R::VolumeDelete { name, with_snapshots } => {
            Kind::VolumeDelete(proto::VolumeDelete { name: name.into(), with_snapshots })
        }
        R::VolumeExtend { name, size } => Kind::VolumeExtend(proto::VolumeExtend { name: name.into(), size }),
        R::SnapshotCreate { volume, name, taken_at, thin } => {
            Kind::SnapshotCreate(proto::SnapshotCreate { volume: volume.into(), name: name.into(), taken_at, thin })
        }
        R::SnapshotList { volume } => Kind::SnapshotList(proto::SnapshotList { volume: volume.map(Into::into) }),
        R::SnapshotShow { volume, name } => {
            Kind::SnapshotShow(proto::SnapshotShow { volume: volume.into(), name: name.into() })
        }
        R::VolumeRevert { volume, snapshot, force } => {
            Kind::VolumeRevert(proto::VolumeRevert { volume: volume.into(), snapshot: snapshot.into(), force })
        }
        R::VolumeClone { source, names, pool } => Kind::VolumeClone(proto::VolumeClone {
            source: source.to_string(),
            names: names.into_iter().map(Into::into).collect(),
            pool: pool.map(Into::into),
        }),
        R::Attach { name, gateway, mode, read_only, policy } if tagged::is_default(&*policy) => {
            Kind::Attach(attach_to_proto(&name, gateway, mode, read_only))
        }
        R::Attach { name, gateway, mode, read_only, policy } => {
            let attach = Some(attach_to_proto(&name, gateway, mode, read_only));
            Kind::AttachWithPolicy(proto::AttachWithPolicy { attach, policy: Some((*policy).into()) })
        }
        R::AttachmentSetPolicy { name, attachment, policy } => {
            let (name, policy) = (name.to_string(), Some((*policy).into()));
            Kind::AttachmentSetPolicy(proto::AttachmentSetPolicy { name, attachment: attachment.0, policy })
        }
        R::VolumeSetQos { names, qos } => Kind::VolumeSetQos(proto::VolumeSetQos {
            names: names.into_iter().map(Into::into).collect(),
            qos: Some((*qos).into()),
        }),
        R::Detach { name, gateway } => Kind::Detach(proto::Detach { name: name.to_string(), gateway }),
        R::MoveAttachment { name, from, to } => {
            Kind::MoveAttachment(proto::MoveAttachment { name: name.to_string(), from, to })
        }
        R::OsdSet { osd, change } => Kind::OsdSet(proto::OsdSet { osd: osd.0, change: Some(change.into()) }),
        R::OsdsUnreachable { osds, revision } => {
            Kind::OsdsUnreachable(proto::OsdsUnreachable { osds: osds_to_proto(osds), revision: revision.0 })
        }
        R::PeersFailing { from, slow, unreachable } => Kind::PeersFailing(proto::PeersFailing {
            from: from.0,
            slow: osds_to_proto(slow),
            unreachable: osds_to_proto(unreachable),
        }),
        R::RecoveryStatus => Kind::RecoveryStatus(proto::Nothing {}),
        R::OsdReplace { osd, with } => Kind::OsdReplace(proto::OsdReplace { osd: osd.0, with: with.0 }),
        R::OsdAbandon { osd, accept_data_loss } => Kind::OsdAbandon(proto::OsdAbandon { osd: osd.0, accept_data_loss }),
        R::OsdRemove { osd } => Kind::OsdRemove(proto::OsdRemove { osd: osd.0 }),
        R::PoolSetCopies { name, replicas, min_size, failure_domain } => Kind::PoolSetCopies(proto::PoolSetCopies {
            name: name.into(),
            replicas: replicas.map(Into::into),
            min_size: min_size.map(Into::into),
            failure_domain: failure_domain.map(domain_to_proto),
        }),
        R::PoolSetPgs { name, pgs } => Kind::PoolSetPgs(proto::PoolSetPgs { name: name.to_string(), pgs }),
        R::LayerVolumes { layers } => {
            Kind::LayerVolumes(proto::LayerVolumesRequest { layers: layers.into_iter().map(|l| l.0).collect() })
        }
        R::BalancePause { paused } => Kind::BalancePause(proto::BalancePause { paused }),
        R::MovePlan { suppose } => {
            Kind::MovePlan(proto::MovePlanRequest { suppose: suppose.into_iter().map(Into::into).collect() })
        }
        R::MdsList => Kind::MdsList(proto::MdsList {}),
        R::MdsAdd { node, address } => Kind::MdsAdd(proto::MdsAdd { node: node.0, address }),
        R::MdsRemove { node } => Kind::MdsRemove(proto::MdsRemove { node: node.0 }),
        R::MdsLead { node } => Kind::MdsLead(proto::MdsLead { node: node.0 }),
        R::OpenAttachment { name, gateway, boot } => {
            Kind::OpenAttachment(proto::OpenAttachment { name: name.to_string(), gateway, boot: boot.0 })
        }
        R::SessionGrant { name, session } => {
            Kind::SessionGrant(proto::SessionGrant { name: name.to_string(), session: session.0 })
        }
        R::CapabilityKeys => Kind::CapabilityKeys(proto::CapabilityKeys {}),
        R::KeysRotate => Kind::KeysRotate(proto::KeysRotate {}),
        R::DataTlsSet { on } => Kind::DataTlsSet(proto::DataTlsSet { on }),
        R::LayersGrant { volume, snapshot } => {
            Kind::LayersGrant(proto::LayersGrant { volume: volume.0, snapshot: snapshot.map(|id| id.0) })
        }
        R::BaseGrant { volume, layer } => Kind::BaseGrant(proto::BaseGrant { volume: volume.0, layer: layer.0 }),
        R::SnapshotDelete { volume, name } => {
            Kind::SnapshotDelete(proto::SnapshotDelete { volume: volume.into(), name: name.into() })
        }
        R::SnapshotGroupCreate { name, volumes, taken_at } => Kind::SnapshotGroupCreate(proto::SnapshotGroupCreate {
            name: name.into(),
            volumes: volumes.into_iter().map(Into::into).collect(),
            taken_at,
        }),
        R::SnapshotGroupList => Kind::SnapshotGroupList(proto::SnapshotGroupList {}),
        R::SnapshotGroupShow { name } => Kind::SnapshotGroupShow(proto::SnapshotGroupShow { name: name.into() }),
        R::SnapshotGroupDelete { name } => Kind::SnapshotGroupDelete(proto::SnapshotGroupDelete { name: name.into() }),
        R::PoolKeepDeleted { name, retention } => {
            Kind::PoolKeepDeleted(proto::PoolKeepDeleted { name: name.into(), retention })
        }
        R::VolumeToBin { name, with_snapshots, retention, at } => {
            Kind::VolumeToBin(proto::VolumeToBin { name: name.into(), with_snapshots, retention, at })
        }
        R::BinList => Kind::BinList(proto::BinList {}),
        R::BinRestore { volume, name } => {
            Kind::BinRestore(proto::BinRestore { volume: volume.0, name: name.map(Into::into) })
        }
        R::BinPurge { volume } => Kind::BinPurge(proto::BinPurge { volume: volume.0 }),
        R::BinPurgeExpired { volume, secure } => {
            Kind::BinPurgeExpired(proto::BinPurgeExpired { volume: volume.0, secure })
        }
        R::VolumeWipe { name, with_snapshots, at } => {
            Kind::VolumeWipe(proto::VolumeWipe { name: name.into(), with_snapshots, at })
        }
        R::BinWipe { volume, at } => Kind::BinWipe(proto::BinWipe { volume: volume.0, at }),
        R::WipeList => Kind::WipeList(proto::WipeList {}),
        R::WipeDone { osd, wipes, report } => {
            let wipes = wipes.into_iter().map(|wipe| wipe.0).collect();
            Kind::WipeDone(proto::WipeDone { osd: osd.0, wipes, report: Some(report.into()) })
        }
        R::VolumeSetWipeFreed { names, on } => Kind::VolumeSetWipeFreed(proto::VolumeSetWipeFreed {
            names: names.into_iter().map(Into::into).collect(),
            on,
        }),
        R::WipeForget { wipe, give_up } => Kind::WipeForget(proto::WipeForget { wipe: wipe.0, give_up }),
        R::AttachmentList { gateway } => Kind::AttachmentList(proto::AttachmentList { gateway }),
        R::RegisterGateway { gateway, boot, nbd_address, nbd_socket } => {
            Kind::RegisterGateway(proto::RegisterGateway { gateway, boot: boot.0, nbd_address, nbd_socket })
        }
        R::OsdCreate { host } => Kind::OsdCreate(proto::OsdCreate { host }),
        R::OsdStart { process, disk, hardware } => Kind::OsdRegister(proto::OsdRegister {
            hardware: hardware.map(|hardware| tagged::encode(&hardware)),
            ..start_to_proto(*process, *disk)
        }),
        R::OsdResync { osd, pg } => Kind::OsdResync(proto::OsdResync { osd: osd.0, pg: pg.map(pg_to_proto) }),
        R::OsdStopping { osd, boot } => Kind::OsdStopping(proto::OsdStopping { osd: osd.0, boot: boot.0 }),
        R::PgChange { pg, epoch, from, change } => Kind::PgChange(proto::PgChange {
            pg: Some(pg_to_proto(pg)),
            epoch: epoch.0,
            from: from.0,
            change: Some(change.into()),
        }),
        R::ViewSince { revision } => Kind::ViewSince(proto::ViewSince { revision: revision.0 }),
        R::ServiceStatus => Kind::ServiceStatus(proto::ServiceStatusRequest {}),
        R::ScrubStart { target, deep } => Kind::ScrubStart(proto::ScrubStart { target: Some(target.into()), deep }),
        R::ScrubCancel { target } => Kind::ScrubCancel(proto::ScrubCancel { target: Some(target.into()) }),
        R::ScrubDone { pg, epoch, from, report } => Kind::ScrubDone(proto::ScrubDone {
            pg: Some(pg_to_proto(pg)),
            epoch: epoch.0,
            from: from.0,
            report: Some(report.into()),
        }),
        R::PerfStatus => Kind::PerfStatus(proto::PerfStatus {}),
        R::RecordsChange(change) => Kind::RecordsChange(Box::new((*change).into())),
        R::RecordsSince { revision, whole_at } => {
            Kind::RecordsSince(proto::RecordsSince { revision: revision.0, whole_at: whole_at.0 })
        }
        R::RecordsOf { prefix, after } => {
            Kind::RecordsOf(proto::RecordsOf { prefix, after: after.map(|key| key.to_string()) })
        }
        R::VolumeFlatten { name, rate } => Kind::VolumeFlatten(proto::VolumeFlatten { name: name.into(), rate }),
        R::VolumeMigrate { name, pool, provision, rate } => Kind::VolumeMigrate(proto::VolumeMigrate {
            name: name.into(),
            pool: pool.into(),
            provision: provision.map(|provision| proto::Provision::from(provision).into()),
            rate,
        }),
        R::JobList => Kind::JobList(proto::JobList {}),
        R::JobSet { job, rate, paused } => Kind::JobSet(proto::JobSet { job: job.0, rate, paused }),
        R::JobCancel { job } => Kind::JobCancel(proto::JobCancel { job: job.0 }),
        R::JobTake { gateway, boot, shrinks_only } => {
            Kind::JobTake(proto::JobTake { gateway, boot: boot.0, shrinks_only })
        }
        R::ShrinkStart { name, size, force } => {
            Kind::ShrinkStart(proto::ShrinkStart { name: name.into(), size, force })
        }
        R::ShrinkEnd { job, session, disk, refusal } => {
            Kind::ShrinkEnd(proto::ShrinkEnd { job: job.0, session: session.0, disk: disk.0, refusal })
        }
        R::JobGrant { job, session } => Kind::JobGrant(proto::JobGrant { job: job.0, session: session.0 }),
        R::JobProgress { job, session, position, filled, trouble } => {
            let (job, session) = (job.0, session.0);
            Kind::JobProgress(proto::JobProgress { job, session, position, filled, trouble })
        }
        R::JobDone { job, session } => Kind::JobDone(proto::JobDone { job: job.0, session: session.0 }),
        R::DaemonReport(mut report) => {
            hide_clean_stop(&mut report);
            Kind::Tagged(tagged::encode(&R::DaemonReport(report)))
        }
        other => Kind::Tagged(tagged::encode(&other)),
    };
    proto::ControlRequest { level: Level::NEWEST.0, request: Some(kind) }
}

fn attach_to_proto(name: &DiskName, gateway: String, mode: AttachMode, read_only: bool) -> proto::Attach {
    proto::Attach { name: name.to_string(), gateway, mode: proto::AttachMode::from(mode).into(), read_only }
}

fn attach_from_proto(r: proto::Attach) -> Result<(DiskName, String, AttachMode, bool), ProtoError> {
    let (name, mode) = (disk_name("Attach.name", &r.name)?, r.mode().try_into()?);
    Ok((name, r.gateway, mode, r.read_only))
}

fn create_to_proto(name: Name, size: u64, pool: Option<Name>, provision: Provision) -> proto::VolumeCreate {
    let provision = proto::Provision::from(provision).into();
    proto::VolumeCreate { name: name.into(), size, pool: pool.map(Into::into), provision }
}

fn create_from_proto(r: proto::VolumeCreate) -> Result<(Name, u64, Option<Name>, Provision), ProtoError> {
    let pool = r.pool.map(|pool| name("VolumeCreate.pool", &pool)).transpose()?;
    Ok((name("VolumeCreate.name", &r.name)?, r.size, pool, provision("VolumeCreate.provision", r.provision)?))
}

pub(crate) fn decode_request(kind: Kind) -> Result<ControlRequest, ProtoError> {
    use ControlRequest as R;
    Ok(match kind {
        Kind::Tagged(bytes) => message::decode_tagged(&bytes)?,
        Kind::PoolCreate(r) => R::pool_create(
            name("PoolCreate.name", &r.name)?,
            byte("PoolCreate.replicas", r.replicas)?,
            r.min_size.map(|m| byte("PoolCreate.min_size", m)).transpose()?,
            r.over_commit.map(OverCommit),
        ),
        Kind::PoolCreateCoded(r) => R::PoolCreate {
            spec: Box::new(required("CodedPoolSpec.spec", r.spec)?.try_into()?),
            code: Some(code_from_proto("CodedPoolSpec.code", r.code)?),
        },
        Kind::PoolCreateWithRule(spec) => R::PoolCreate { spec: Box::new(spec.try_into()?), code: None },
        Kind::PoolSetScope(r) => R::PoolSetScope {
            name: name("PoolSetScope.name", &r.name)?,
            scope: required("PoolSetScope.scope", r.scope)?.try_into()?,
        },
        Kind::OsdSetClass(r) => {
            R::OsdSetClass { osd: OsdId(r.osd), class: super::optional_name("OsdSetClass.class", r.class)? }
        }
        Kind::LevelStatus(_) => R::LevelStatus,
        Kind::LevelRaise(r) => R::LevelRaise { level: Level(r.level), force: r.force },
        Kind::AuditList(r) => R::AuditList { after: r.after },
        Kind::MdsBackup(_) => R::MdsBackup,
        Kind::GatewayHeartbeat(r) => R::GatewayHeartbeat { gateway: r.gateway, host: r.host, level: Level(r.level) },
        Kind::ClientsReport(r) => R::ClientsReport { gateway: r.gateway, report: r.report },
        Kind::ClientsOf(r) => R::ClientsOf { gateway: r.gateway },
        Kind::GatewayList(_) => R::GatewayList,
        Kind::PoolSet(r) => {
            R::PoolSet { name: name("PoolSet.name", &r.name)?, over_commit: r.over_commit.map(OverCommit) }
        }
        Kind::PoolList(_) => R::PoolList,
        Kind::VolumeCreate(r) => {
            let (name, size, pool, provision) = create_from_proto(r)?;
            R::VolumeCreate { name, size, pool, provision, wipe_freed: false }
        }
        Kind::VolumeCreateWiping(r) => {
            let (name, size, pool, provision) = create_from_proto(r)?;
            R::VolumeCreate { name, size, pool, provision, wipe_freed: true }
        }
        Kind::VolumeSet(r) => R::VolumeSet {
            name: name("VolumeSet.name", &r.name)?,
            provision: provision("VolumeSet.provision", r.provision)?,
        },
        Kind::VolumeSetMode(r) => R::VolumeSetMode {
            names: names("VolumeSetMode.names", &r.names)?,
            mode: disk_mode("VolumeSetMode.mode", r.mode)?,
        },
        Kind::VolumeShrink(r) => {
            R::VolumeShrink { name: name("VolumeShrink.name", &r.name)?, size: r.size, gateway: r.gateway }
        }
        Kind::SpaceUse(r) => R::SpaceUse { volume: r.volume.map(|v| name("SpaceUseRequest.volume", &v)).transpose()? },
        Kind::VolumeShow(r) => R::VolumeShow { name: name("VolumeShow.name", &r.name)? },
        Kind::VolumeDelete(r) => {
            R::VolumeDelete { name: name("VolumeDelete.name", &r.name)?, with_snapshots: r.with_snapshots }
        }
        Kind::SnapshotCreate(r) => R::SnapshotCreate {
            volume: name("SnapshotCreate.volume", &r.volume)?,
            name: name("SnapshotCreate.name", &r.name)?,
            taken_at: r.taken_at,
            thin: r.thin,
        },
        Kind::SnapshotList(r) => {
            R::SnapshotList { volume: r.volume.map(|v| name("SnapshotList.volume", &v)).transpose()? }
        }
        Kind::SnapshotShow(r) => R::SnapshotShow {
            volume: name("SnapshotShow.volume", &r.volume)?,
            name: name("SnapshotShow.name", &r.name)?,
        },
        Kind::VolumeRevert(r) => R::VolumeRevert {
            volume: name("VolumeRevert.volume", &r.volume)?,
            snapshot: name("VolumeRevert.snapshot", &r.snapshot)?,
            force: r.force,
        },
        Kind::VolumeClone(r) => R::VolumeClone {
            source: disk_name("VolumeClone.source", &r.source)?,
            names: names("VolumeClone.names", &r.names)?,
            pool: r.pool.map(|p| name("VolumeClone.pool", &p)).transpose()?,
        },
        Kind::VolumeExtend(r) => R::VolumeExtend { name: name("VolumeExtend.name", &r.name)?, size: r.size },
        Kind::Attach(r) => {
            let (name, gateway, mode, read_only) = attach_from_proto(r)?;
            R::Attach { name, gateway, mode, read_only, policy: Box::default() }
        }
        Kind::Detach(r) => R::Detach { name: disk_name("Detach.name", &r.name)?, gateway: r.gateway },
        Kind::OsdSet(r) => R::OsdSet { osd: OsdId(r.osd), change: required("OsdSet.change", r.change)?.try_into()? },
        Kind::OsdsUnreachable(r) => {
            R::OsdsUnreachable { osds: osds_from_proto(r.osds), revision: Revision(r.revision) }
        }
        Kind::PeersFailing(r) => R::PeersFailing {
            from: OsdId(r.from),
            slow: osds_from_proto(r.slow),
            unreachable: osds_from_proto(r.unreachable),
        },
        Kind::RecoveryStatus(_) => R::RecoveryStatus,
        Kind::OsdReplace(r) => R::OsdReplace { osd: OsdId(r.osd), with: OsdId(r.with) },
        Kind::OsdAbandon(r) => R::OsdAbandon { osd: OsdId(r.osd), accept_data_loss: r.accept_data_loss },
        Kind::OsdRemove(r) => R::OsdRemove { osd: OsdId(r.osd) },
        Kind::PoolSetCopies(r) => {
            let domain = |value| domain_from_proto("PoolSetCopies.failure_domain", value);
            R::PoolSetCopies {
                name: name("PoolSetCopies.name", &r.name)?,
                replicas: r.replicas.map(|n| byte("PoolSetCopies.replicas", n)).transpose()?,
                min_size: r.min_size.map(|n| byte("PoolSetCopies.min_size", n)).transpose()?,
                failure_domain: r.failure_domain.map(domain).transpose()?,
            }
        }
        Kind::PoolSetPgs(r) => R::PoolSetPgs { name: name("PoolSetPgs.name", &r.name)?, pgs: r.pgs },
        Kind::LayerVolumes(r) => R::LayerVolumes { layers: r.layers.into_iter().map(LayerId).collect() },
        Kind::BalancePause(r) => R::BalancePause { paused: r.paused },
        Kind::MovePlan(r) => R::MovePlan { suppose: each(r.suppose)? },
        Kind::MdsList(_) => R::MdsList,
        Kind::MdsAdd(r) => R::MdsAdd { node: MdsId(r.node), address: r.address },
        Kind::MdsRemove(r) => R::MdsRemove { node: MdsId(r.node) },
        Kind::MdsLead(r) => R::MdsLead { node: MdsId(r.node) },
        Kind::AttachWithPolicy(r) => {
            let (name, gateway, mode, read_only) = attach_from_proto(required("AttachWithPolicy.attach", r.attach)?)?;
            let policy = Box::new(required("AttachWithPolicy.policy", r.policy)?.try_into()?);
            R::Attach { name, gateway, mode, read_only, policy }
        }
        Kind::AttachmentSetPolicy(r) => R::AttachmentSetPolicy {
            name: disk_name("AttachmentSetPolicy.name", &r.name)?,
            attachment: AttachmentId(r.attachment),
            policy: Box::new(required("AttachmentSetPolicy.policy", r.policy)?.try_into()?),
        },
        Kind::VolumeSetQos(r) => R::VolumeSetQos {
            names: names("VolumeSetQos.names", &r.names)?,
            qos: Box::new(required("VolumeSetQos.qos", r.qos)?.into()),
        },
        Kind::MoveAttachment(r) => {
            R::MoveAttachment { name: disk_name("MoveAttachment.name", &r.name)?, from: r.from, to: r.to }
        }
        Kind::OpenAttachment(r) => R::OpenAttachment {
            name: disk_name("OpenAttachment.name", &r.name)?,
            gateway: r.gateway,
            boot: BootId(r.boot),
        },
        Kind::SessionGrant(r) => {
            R::SessionGrant { name: disk_name("SessionGrant.name", &r.name)?, session: SessionId(r.session) }
        }
        Kind::CapabilityKeys(_) => R::CapabilityKeys,
        Kind::KeysRotate(_) => R::KeysRotate,
        Kind::DataTlsSet(r) => R::DataTlsSet { on: r.on },
        Kind::LayersGrant(r) => R::LayersGrant { volume: VolumeId(r.volume), snapshot: r.snapshot.map(SnapshotId) },
        Kind::BaseGrant(r) => R::BaseGrant { volume: VolumeId(r.volume), layer: LayerId(r.layer) },
        Kind::SnapshotDelete(r) => R::SnapshotDelete {
            volume: name("SnapshotDelete.volume", &r.volume)?,
            name: name("SnapshotDelete.name", &r.name)?,
        },
        Kind::SnapshotGroupCreate(r) => R::SnapshotGroupCreate {
            name: name("SnapshotGroupCreate.name", &r.name)?,
            volumes: names("SnapshotGroupCreate.volumes", &r.volumes)?,
            taken_at: r.taken_at,
        },
        Kind::SnapshotGroupList(_) => R::SnapshotGroupList,
        Kind::SnapshotGroupShow(r) => R::SnapshotGroupShow { name: name("SnapshotGroupShow.name", &r.name)? },
        Kind::SnapshotGroupDelete(r) => R::SnapshotGroupDelete { name: name("SnapshotGroupDelete.name", &r.name)? },
        Kind::VolumeFlatten(r) => R::VolumeFlatten { name: name("VolumeFlatten.name", &r.name)?, rate: r.rate },
        Kind::VolumeMigrate(r) => R::VolumeMigrate {
            name: name("VolumeMigrate.name", &r.name)?,
            pool: name("VolumeMigrate.pool", &r.pool)?,
            provision: r.provision.map(|value| provision("VolumeMigrate.provision", value)).transpose()?,
            rate: r.rate,
        },
        Kind::JobList(_) => R::JobList,
        Kind::JobSet(r) => R::JobSet { job: JobId(r.job), rate: r.rate, paused: r.paused },
        Kind::JobCancel(r) => R::JobCancel { job: JobId(r.job) },
        Kind::JobTake(r) => R::JobTake { gateway: r.gateway, boot: BootId(r.boot), shrinks_only: r.shrinks_only },
        Kind::ShrinkStart(r) => {
            R::ShrinkStart { name: name("ShrinkStart.name", &r.name)?, size: r.size, force: r.force }
        }
        Kind::ShrinkEnd(r) => {
            let (job, session, disk) = (JobId(r.job), SessionId(r.session), SessionId(r.disk));
            R::ShrinkEnd { job, session, disk, refusal: r.refusal }
        }
        Kind::JobGrant(r) => R::JobGrant { job: JobId(r.job), session: SessionId(r.session) },
        Kind::JobProgress(r) => R::JobProgress {
            job: JobId(r.job),
            session: SessionId(r.session),
            position: r.position,
            filled: r.filled,
            trouble: r.trouble,
        },
        Kind::JobDone(r) => R::JobDone { job: JobId(r.job), session: SessionId(r.session) },
        Kind::PoolKeepDeleted(r) => {
            R::PoolKeepDeleted { name: name("PoolKeepDeleted.name", &r.name)?, retention: r.retention }
        }
        Kind::VolumeToBin(r) => R::VolumeToBin {
            name: name("VolumeToBin.name", &r.name)?,
            with_snapshots: r.with_snapshots,
            retention: r.retention,
            at: r.at,
        },
        Kind::BinList(_) => R::BinList,
        Kind::BinRestore(r) => {
            R::BinRestore { volume: VolumeId(r.volume), name: r.name.map(|n| name("BinRestore.name", &n)).transpose()? }
        }
        Kind::BinPurge(r) => R::BinPurge { volume: VolumeId(r.volume) },
        Kind::BinPurgeExpired(r) => R::BinPurgeExpired { volume: VolumeId(r.volume), secure: r.secure },
        Kind::VolumeWipe(r) => {
            R::VolumeWipe { name: name("VolumeWipe.name", &r.name)?, with_snapshots: r.with_snapshots, at: r.at }
        }
        Kind::BinWipe(r) => R::BinWipe { volume: VolumeId(r.volume), at: r.at },
        Kind::WipeList(_) => R::WipeList,
        Kind::WipeDone(r) => R::WipeDone {
            osd: OsdId(r.osd),
            wipes: r.wipes.into_iter().map(WipeId).collect(),
            report: super::wipe::report(r.report)?,
        },
        Kind::VolumeSetWipeFreed(r) => {
            R::VolumeSetWipeFreed { names: names("VolumeSetWipeFreed.names", &r.names)?, on: r.on }
        }
        Kind::WipeForget(r) => R::WipeForget { wipe: WipeId(r.wipe), give_up: r.give_up },
        Kind::AttachmentList(r) => R::AttachmentList { gateway: r.gateway },
        Kind::RegisterGateway(r) => R::RegisterGateway {
            gateway: r.gateway,
            boot: BootId(r.boot),
            nbd_address: r.nbd_address,
            nbd_socket: r.nbd_socket,
        },
        Kind::OsdCreate(r) => R::OsdCreate { host: r.host },
        Kind::OsdRegister(r) => start_from_proto(r)?,
        Kind::OsdResync(r) => R::OsdResync { osd: OsdId(r.osd), pg: r.pg.map(pg_from_proto) },
        Kind::OsdStopping(r) => R::OsdStopping { osd: OsdId(r.osd), boot: BootId(r.boot) },
        Kind::PgChange(r) => R::PgChange {
            pg: pg_required("PgChange.pg", r.pg)?,
            epoch: Epoch(r.epoch),
            from: OsdId(r.from),
            change: required("PgChange.change", r.change)?.into(),
        },
        Kind::ViewSince(r) => R::ViewSince { revision: Revision(r.revision) },
        Kind::ServiceStatus(_) => R::ServiceStatus,
        Kind::ScrubStart(r) => {
            R::ScrubStart { target: required("ScrubStart.target", r.target)?.try_into()?, deep: r.deep }
        }
        Kind::ScrubCancel(r) => R::ScrubCancel { target: required("ScrubCancel.target", r.target)?.try_into()? },
        Kind::ScrubDone(r) => R::ScrubDone {
            pg: pg_required("ScrubDone.pg", r.pg)?,
            epoch: Epoch(r.epoch),
            from: OsdId(r.from),
            report: required("ScrubDone.report", r.report)?.try_into()?,
        },
        Kind::PerfStatus(_) => R::PerfStatus,
        Kind::RecordsChange(r) => R::RecordsChange(Box::new((*r).try_into()?)),
        Kind::RecordsOf(r) => {
            R::RecordsOf { prefix: r.prefix, after: r.after.map(|after| key("RecordsOf.after", &after)).transpose()? }
        }
        Kind::RecordsSince(r) => R::RecordsSince { revision: Revision(r.revision), whole_at: Revision(r.whole_at) },
    })
}

impl From<AttachMode> for proto::AttachMode {
    fn from(mode: AttachMode) -> Self {
        match mode {
            AttachMode::Exclusive => proto::AttachMode::Exclusive,
            AttachMode::Shared => proto::AttachMode::Shared,
            AttachMode::Force => proto::AttachMode::Force,
        }
    }
}

impl TryFrom<proto::AttachMode> for AttachMode {
    type Error = ProtoError;
    fn try_from(mode: proto::AttachMode) -> Result<Self, ProtoError> {
        match mode {
            proto::AttachMode::Unspecified => Err(ProtoError::Missing("Attach.mode")),
            proto::AttachMode::Exclusive => Ok(AttachMode::Exclusive),
            proto::AttachMode::Shared => Ok(AttachMode::Shared),
            proto::AttachMode::Force => Ok(AttachMode::Force),
        }
    }
}

impl From<PgChange> for proto::pg_change::Change {
    fn from(change: PgChange) -> Self {
        use proto::pg_change::Change;
        match change {
            PgChange::Remove(osd) => Change::Remove(osd.0),
            PgChange::Add(osd) => Change::Add(osd.0),
            PgChange::NextEpoch => Change::NextEpoch(proto::Nothing {}),
            PgChange::Resign => Change::Resign(proto::Nothing {}),
        }
    }
}

impl From<proto::pg_change::Change> for PgChange {
    fn from(change: proto::pg_change::Change) -> Self {
        use proto::pg_change::Change;
        match change {
            Change::Remove(osd) => PgChange::Remove(OsdId(osd)),
            Change::Add(osd) => PgChange::Add(OsdId(osd)),
            Change::NextEpoch(_) => PgChange::NextEpoch,
            Change::Resign(_) => PgChange::Resign,
        }
    }
}
