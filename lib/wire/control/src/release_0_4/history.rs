//! `ashlar_types::history`.

use super::{ProtoError, part_from_proto, pg_required, pg_to_proto, required};
use crate::convert::heartbeat::{copy_from_proto, copy_to_proto};
use crate::proto;
use crate::proto::rollback::Kind;
use ashlar_types::control::ControlRequest;
use ashlar_types::history::{DiskEvidence, OsdProcess, Rollback};
use ashlar_types::{BootId, Epoch, LayerId, MdsId, OsdId, PgId, SessionId};

pub(super) fn start_to_proto(process: OsdProcess, disk: DiskEvidence) -> proto::OsdRegister {
    let promise =
        |(pg, epoch): (PgId, Epoch)| proto::disk_evidence::Promise { pg: Some(pg_to_proto(pg)), epoch: epoch.0 };
    let disk = proto::DiskEvidence {
        mark: Some(disk.mark.into()),
        is_damaged: disk.is_damaged,
        highest_layer: disk.highest_layer.0,
        highest_session: disk.highest_session.0,
        promises: disk.promises.into_iter().map(promise).collect(),
    };
    let OsdProcess { osd, boot, address, host, capacity } = process;
    proto::OsdRegister { osd: osd.0, boot: boot.0, address, host, capacity, disk: Some(disk), hardware: None }
}

pub(super) fn start_from_proto(request: proto::OsdRegister) -> Result<ControlRequest, ProtoError> {
    let proto::OsdRegister { osd, boot, address, host, capacity, disk, hardware } = request;
    let (osd, boot) = (OsdId(osd), BootId(boot));
    let disk = required("OsdRegister.disk", disk)?;
    let promise = |p: proto::disk_evidence::Promise| Ok((pg_required("DiskEvidence.promises", p.pg)?, Epoch(p.epoch)));
    let disk = DiskEvidence {
        mark: required("DiskEvidence.mark", disk.mark)?.into(),
        is_damaged: disk.is_damaged,
        highest_layer: LayerId(disk.highest_layer),
        highest_session: SessionId(disk.highest_session),
        promises: disk.promises.into_iter().map(promise).collect::<Result<_, ProtoError>>()?,
    };
    let process = Box::new(OsdProcess { osd, boot, address, host, capacity });
    let hardware = hardware.map(|bytes| part_from_proto("OsdRegister.hardware", &bytes)).transpose()?;
    Ok(ControlRequest::OsdStart { process, disk: Box::new(disk), hardware })
}

impl From<Rollback> for proto::Rollback {
    fn from(rollback: Rollback) -> Self {
        let kind = match rollback {
            Rollback::MetadataOlder { osd } => Kind::MetadataOlder(osd.0),
            Rollback::NodeOlder { node } => Kind::NodeOlder(node.0),
            Rollback::Unconfirmed => Kind::Unconfirmed(proto::Nothing {}),
            Rollback::DiskRefused { osd, pgs } => Kind::DiskRefused(proto::rollback::DiskRefused { osd: osd.0, pgs }),
            Rollback::CopyOlder { osd, pg } => Kind::CopyOlder(copy_to_proto((pg, osd))),
        };
        proto::Rollback { kind: Some(kind) }
    }
}

impl TryFrom<proto::Rollback> for Rollback {
    type Error = ProtoError;
    fn try_from(rollback: proto::Rollback) -> Result<Self, ProtoError> {
        Ok(match required("Rollback.kind", rollback.kind)? {
            Kind::MetadataOlder(osd) => Rollback::MetadataOlder { osd: OsdId(osd) },
            Kind::NodeOlder(node) => Rollback::NodeOlder { node: MdsId(node) },
            Kind::Unconfirmed(_) => Rollback::Unconfirmed,
            Kind::DiskRefused(disk) => Rollback::DiskRefused { osd: OsdId(disk.osd), pgs: disk.pgs },
            Kind::CopyOlder(copy) => {
                let (pg, osd) = copy_from_proto(copy);
                Rollback::CopyOlder { osd, pg }
            }
        })
    }
}
