//! `ashlar_types::control::ControlReply`, and an answer: a reply or a refusal.

use super::job::{taken_from_proto, taken_to_proto};
use super::mode::disk_mode;
use super::qos::{or_default, try_or_default, unless_default};
use super::space::{osd_usage_from_proto, osd_usage_to_proto, provision};
use super::{
    ProtoError, cluster_from_bytes, cluster_to_bytes, disk_name, each, name, part_from_proto, part_to_proto,
    pg_from_proto, pg_to_proto, required,
};
use crate::proto;
use crate::proto::control_answer::Answer;
use crate::proto::control_reply::Reply as Kind;
use crate::proto::control_request::Request;
use ashlar_types::control::{
    AttachGrant, AttachmentInfo, BaseLayer, ControlError, ControlReply, OriginInfo, ServiceStatus, VolumeInfo,
    VolumeState,
};
use ashlar_types::tagged;
use ashlar_types::{
    AttachmentId, Generation, LayerId, Level, MdsId, OsdId, PoolId, Revision, SectorSize, SessionId, StackRevision,
    VolumeId,
};
use prost::Message as _;

/// The form in which the sender of a request reads the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerForm {
    Tagged,
    /// Only the answer to `OpenAttachment` can tell a sector size in this form.
    Protobuf {
        tells_sector_size: bool,
    },
}

impl AnswerForm {
    /// The form of the request. Release 0.4.0 sends some tagged requests too, but reads only protobuf answers.
    pub fn of(message: &proto::ControlRequest) -> AnswerForm {
        match message.request {
            Some(Request::Tagged(_)) if Level(message.level) >= Level::EIGHT => AnswerForm::Tagged,
            Some(Request::OpenAttachment(_)) => AnswerForm::Protobuf { tells_sector_size: true },
            _ => AnswerForm::Protobuf { tells_sector_size: false },
        }
    }

    pub fn encode(self, result: Result<ControlReply, ControlError>) -> proto::ControlAnswer {
        let answer = match (self, result) {
            (AnswerForm::Tagged, result) => return result.into(),
            (AnswerForm::Protobuf { tells_sector_size }, Ok(reply)) => {
                Answer::Reply(encode_reply(reply, tells_sector_size))
            }
            (AnswerForm::Protobuf { .. }, Err(error)) => Answer::Error(error.into()),
        };
        proto::ControlAnswer { answer: Some(answer) }
    }
}

fn encode_reply(reply: ControlReply, tells_sector_size: bool) -> proto::ControlReply {
    use ControlReply as R;
    let kind = match reply {
        R::Done { revision } => Kind::Done(proto::Done { revision: revision.0 }),
        R::Pool(pool) => Kind::Pool(pool.into()),
        R::Pools(pools) => Kind::Pools(proto::Pools { pools: pools.into_iter().map(Into::into).collect() }),
        R::Volume(volume) => Kind::Volume(volume.into()),
        R::Volumes(volumes) => Kind::Volumes(proto::Volumes { volumes: volumes.into_iter().map(Into::into).collect() }),
        R::Snapshot(snapshot) => Kind::Snapshot(snapshot.into()),
        R::Snapshots(snapshots) => {
            Kind::Snapshots(proto::Snapshots { snapshots: snapshots.into_iter().map(Into::into).collect() })
        }
        R::SnapshotGroup(group) => Kind::SnapshotGroup(group.into()),
        R::Job(job) => Kind::Job((*job).into()),
        R::Jobs(jobs) => Kind::Jobs(proto::Jobs { jobs: jobs.into_iter().map(Into::into).collect() }),
        R::JobTaken(taken) => Kind::JobTaken(taken_to_proto(taken)),
        R::LayerCopy(copy) => Kind::LayerCopy((*copy).into()),
        R::JobWork(work) => Kind::JobWork((*work).into()),
        R::SnapshotGroups(groups) => {
            Kind::SnapshotGroups(proto::SnapshotGroups { groups: groups.into_iter().map(Into::into).collect() })
        }
        R::Wipes(wipes) => Kind::Wipes(proto::Wipes { wipes: wipes.into_iter().map(Into::into).collect() }),
        R::Bin(volumes) => Kind::Bin(proto::Bin { volumes: volumes.into_iter().map(Into::into).collect() }),
        R::Attachment(attachment) => Kind::Attachment(attachment.into()),
        R::Attachments(attachments) => {
            Kind::Attachments(proto::Attachments { attachments: attachments.into_iter().map(Into::into).collect() })
        }
        R::Opened(grant) if tells_sector_size && grant.sector_size == SectorSize::Bytes4096 => {
            Kind::OpenedLargeSectors(grant.into())
        }
        R::Opened(grant) => Kind::Opened(grant.into()),
        R::Encrypted(reply) => Kind::Encrypted(Box::new(encode_reply(*reply, tells_sector_size))),
        R::LayerKeys(keys) => Kind::LayerKeys(part_to_proto(&keys)),
        R::LocalPools(pools) => Kind::LocalPools(part_to_proto(&pools)),
        R::Locks(page) => Kind::Locks(part_to_proto(&page)),
        R::Source(source) => Kind::Source(tagged::encode(&source)),
        R::Importing(volumes) => Kind::Importing(part_to_proto(&volumes)),
        R::Encryption(reply) => Kind::Encryption(tagged::encode(&reply)),
        R::OsdCreated { osd, cluster } => {
            Kind::OsdCreated(proto::OsdCreated { osd: osd.0, cluster: cluster_to_bytes(cluster) })
        }
        R::View(view) => Kind::View((*view).into()),
        R::Status(status) => Kind::Status(status.into()),
        R::Scrub { number, pgs } => {
            Kind::Scrub(proto::Scrubs { number, pgs: pgs.into_iter().map(pg_to_proto).collect() })
        }
        R::Space(report) => Kind::Space(report.into()),
        R::Perf(osds) => Kind::Perf(proto::PerfReports { osds: osds.into_iter().map(Into::into).collect() }),
        R::RecordsChanged { revision, reply } => {
            let reply = reply.map(|reply| Box::new(encode_reply(*reply, false)));
            Kind::RecordsChanged(Box::new(proto::RecordsChanged { revision: revision.0, reply }))
        }
        R::Levels(report) => Kind::Levels(report.into()),
        R::Audit(page) => Kind::Audit(page.into()),
        R::MdsBackup(bytes) => Kind::MdsBackup(bytes),
        R::Settings(settings) => Kind::Settings(part_to_proto(&settings)),
        R::Monitor(status) => Kind::Monitor(part_to_proto(&status)),
        R::Summary(summary) => Kind::Summary(part_to_proto(&summary)),
        R::Page { items, next } => {
            let items = encode_reply(*items, false).encode_to_vec();
            Kind::Page([&next.map_or(0, |id| id.0).to_le_bytes()[..], &items].concat())
        }
        R::Load(loads) => Kind::Load(part_to_proto(&loads)),
        R::ScrubCursor(pg, cursor) => Kind::ScrubCursor(part_to_proto(&(pg, cursor))),
        R::Activity(status) => Kind::Activity(part_to_proto(&status)),
        R::IdleProbe(probe) => Kind::IdleProbe(part_to_proto(&probe)),
        R::Mirrors(list) => Kind::Mirrors(part_to_proto(&list)),
        R::Scheduled(list) => Kind::Scheduled(part_to_proto(&list)),
        R::Events(page) => Kind::Events(part_to_proto(&page)),
        R::Clients(report) => Kind::Clients(report),
        R::Gateways(all) => Kind::Gateways(proto::Gateways { gateways: all.into_iter().map(Into::into).collect() }),
        R::Records(delta) => Kind::Records(delta.into()),
        R::CapabilityKeys(keys) => Kind::CapabilityKeys(keys.into()),
        R::Recovery(status) => Kind::Recovery(status.into()),
        R::MovePlan(plan) => Kind::MovePlan((*plan).into()),
        R::MdsNodes(nodes) => Kind::MdsNodes(proto::MdsNodes { nodes: nodes.into_iter().map(Into::into).collect() }),
    };
    proto::ControlReply { reply: Some(kind) }
}

impl TryFrom<proto::ControlReply> for ControlReply {
    type Error = ProtoError;
    fn try_from(reply: proto::ControlReply) -> Result<Self, ProtoError> {
        use ControlReply as R;
        Ok(match required("ControlReply.reply", reply.reply)? {
            Kind::Done(done) => R::Done { revision: Revision(done.revision) },
            Kind::Pool(pool) => R::Pool(pool.try_into()?),
            Kind::Pools(pools) => R::Pools(each(pools.pools)?),
            Kind::Volume(volume) => R::Volume(volume.try_into()?),
            Kind::Volumes(volumes) => R::Volumes(each(volumes.volumes)?),
            Kind::Snapshot(snapshot) => R::Snapshot(snapshot.try_into()?),
            Kind::Snapshots(snapshots) => R::Snapshots(each(snapshots.snapshots)?),
            Kind::SnapshotGroup(group) => R::SnapshotGroup(group.try_into()?),
            Kind::Job(job) => R::Job(Box::new(job.try_into()?)),
            Kind::Jobs(jobs) => R::Jobs(each(jobs.jobs)?),
            Kind::JobTaken(taken) => R::JobTaken(taken_from_proto(taken)),
            Kind::LayerCopy(copy) => R::LayerCopy(Box::new(copy.try_into()?)),
            Kind::JobWork(work) => R::JobWork(Box::new(work.try_into()?)),
            Kind::SnapshotGroups(groups) => R::SnapshotGroups(each(groups.groups)?),
            Kind::Wipes(wipes) => R::Wipes(each(wipes.wipes)?),
            Kind::Bin(bin) => R::Bin(each(bin.volumes)?),
            Kind::Attachment(attachment) => R::Attachment(attachment.try_into()?),
            Kind::Attachments(attachments) => R::Attachments(each(attachments.attachments)?),
            Kind::OpenedLargeSectors(grant) => {
                R::Opened(AttachGrant { sector_size: SectorSize::Bytes4096, ..AttachGrant::try_from(grant)? })
            }
            Kind::Opened(grant) => R::Opened(grant.try_into()?),
            Kind::Encrypted(reply) => R::Encrypted(Box::new((*reply).try_into()?)),
            Kind::LayerKeys(bytes) => R::LayerKeys(part_from_proto("ControlReply.layer_keys", &bytes)?),
            Kind::LocalPools(bytes) => R::LocalPools(part_from_proto("ControlReply.local_pools", &bytes)?),
            Kind::Locks(bytes) => R::Locks(part_from_proto("ControlReply.locks", &bytes)?),
            Kind::Source(bytes) => R::Source(
                part_from_proto::<Option<_>>("ControlReply.source", &bytes)?
                    .ok_or(ProtoError::Missing("ControlReply.source"))?,
            ),
            Kind::Importing(bytes) => R::Importing(part_from_proto("ControlReply.importing", &bytes)?),
            Kind::Encryption(bytes) => R::Encryption(
                tagged::decode_known(&bytes)
                    .map_err(|source| ProtoError::Tagged { field: "ControlReply.encryption", source })?,
            ),
            Kind::OpenedClone(grant) if grant.base.is_none() => return Err(ProtoError::Missing("AttachGrant.base")),
            Kind::OpenedClone(grant) => R::Opened(grant.try_into()?),
            Kind::OsdCreated(created) => R::OsdCreated {
                osd: OsdId(created.osd),
                cluster: cluster_from_bytes("OsdCreated.cluster", &created.cluster)?,
            },
            Kind::View(view) => R::View(Box::new(view.try_into()?)),
            Kind::Status(status) => R::Status(status.try_into()?),
            Kind::Scrub(scrub) => {
                R::Scrub { number: scrub.number, pgs: scrub.pgs.into_iter().map(pg_from_proto).collect() }
            }
            Kind::Space(report) => R::Space(report.into()),
            Kind::Perf(perf) => R::Perf(perf.osds.into_iter().map(Into::into).collect()),
            Kind::RecordsChanged(changed) => R::RecordsChanged {
                revision: Revision(changed.revision),
                reply: changed.reply.map(|reply| Ok(Box::new((*reply).try_into()?))).transpose()?,
            },
            Kind::Levels(report) => R::Levels(report.into()),
            Kind::Audit(page) => R::Audit(page.try_into()?),
            Kind::MdsBackup(bytes) => R::MdsBackup(bytes),
            Kind::Settings(bytes) => R::Settings(part_from_proto("ControlReply.settings", &bytes)?),
            Kind::Monitor(bytes) => R::Monitor(part_from_proto("ControlReply.monitor", &bytes)?),
            Kind::Summary(bytes) => R::Summary(part_from_proto("ControlReply.summary", &bytes)?),
            Kind::Page(bytes) => page_from_bytes(&bytes)?,
            Kind::Load(bytes) => R::Load(part_from_proto("ControlReply.load", &bytes)?),
            Kind::ScrubCursor(bytes) => {
                let (pg, cursor) = part_from_proto("ControlReply.scrub_cursor", &bytes)?;
                R::ScrubCursor(pg, cursor)
            }
            Kind::Activity(bytes) => R::Activity(part_from_proto("ControlReply.activity", &bytes)?),
            Kind::IdleProbe(bytes) => R::IdleProbe(part_from_proto("ControlReply.idle_probe", &bytes)?),
            Kind::Mirrors(bytes) => R::Mirrors(part_from_proto("ControlReply.mirrors", &bytes)?),
            Kind::Scheduled(bytes) => R::Scheduled(part_from_proto("ControlReply.scheduled", &bytes)?),
            Kind::Events(bytes) => R::Events(part_from_proto("ControlReply.events", &bytes)?),
            Kind::Clients(report) => R::Clients(report),
            Kind::Gateways(all) => R::Gateways(all.gateways.into_iter().map(Into::into).collect()),
            Kind::Records(delta) => R::Records(delta.try_into()?),
            Kind::CapabilityKeys(keys) => R::CapabilityKeys(keys.try_into()?),
            Kind::Recovery(status) => R::Recovery(status.try_into()?),
            Kind::MovePlan(plan) => R::MovePlan(Box::new(plan.try_into()?)),
            Kind::MdsNodes(nodes) => R::MdsNodes(nodes.nodes.into_iter().map(Into::into).collect()),
        })
    }
}

fn page_from_bytes(bytes: &[u8]) -> Result<ControlReply, ProtoError> {
    let (next, items) = required("ControlReply.page", bytes.split_first_chunk())?;
    let items = proto::ControlReply::decode(items).map_err(ProtoError::Decode)?;
    if !matches!(items.reply, Some(Kind::Volumes(_) | Kind::Snapshots(_) | Kind::Attachments(_))) {
        return Err(ProtoError::Missing("the list of ControlReply.page"));
    }
    let next = Some(VolumeId(u64::from_le_bytes(*next))).filter(|id| id.0 > 0);
    Ok(ControlReply::Page { items: Box::new(items.try_into()?), next })
}

impl From<ServiceStatus> for proto::ServiceStatus {
    fn from(status: ServiceStatus) -> Self {
        proto::ServiceStatus {
            leader: status.leader.0,
            address: status.address,
            usage: status.usage.into_iter().map(osd_usage_to_proto).collect(),
            volumes_kept: status.volumes_kept,
            volumes_in_bin: status.volumes_in_bin,
            bin_bytes: status.bin_bytes,
            rollbacks: status.rollbacks.into_iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<proto::ServiceStatus> for ServiceStatus {
    type Error = ProtoError;
    fn try_from(status: proto::ServiceStatus) -> Result<Self, ProtoError> {
        Ok(ServiceStatus {
            leader: MdsId(status.leader),
            address: status.address,
            usage: status.usage.into_iter().map(osd_usage_from_proto).collect(),
            volumes_kept: status.volumes_kept,
            volumes_in_bin: status.volumes_in_bin,
            bin_bytes: status.bin_bytes,
            rollbacks: each(status.rollbacks)?,
        })
    }
}

impl From<VolumeInfo> for proto::VolumeInfo {
    fn from(v: VolumeInfo) -> Self {
        let state = match v.state {
            VolumeState::Creating => proto::VolumeState::Creating,
            VolumeState::Available => proto::VolumeState::Available,
            VolumeState::Attached => proto::VolumeState::Attached,
            VolumeState::Deleting => proto::VolumeState::Deleting,
        };
        proto::VolumeInfo {
            id: v.id.0,
            first_id: (v.first_id != v.id).then_some(v.first_id.0),
            name: v.name.into(),
            size: v.size,
            pool: v.pool.0,
            pool_name: v.pool_name.into(),
            state: state.into(),
            placement_key: v.placement_key,
            stack_revision: v.stack_revision.0,
            layers: v.layers.into_iter().map(|l| l.0).collect(),
            attachments: v.attachments.into_iter().map(Into::into).collect(),
            origin: v.origin.map(|origin| (*origin).into()),
            clones: v.clones,
            provision: proto::Provision::from(v.provision).into(),
            is_reserving: v.is_reserving,
            disk_mode: proto::DiskMode::from(v.disk_mode).into(),
            wipe_freed: v.wipe_freed,
            qos: unless_default(*v.qos),
            owner: part_to_proto(&v.owner),
            properties: part_to_proto(&*v.properties),
        }
    }
}

impl TryFrom<proto::VolumeInfo> for VolumeInfo {
    type Error = ProtoError;
    fn try_from(v: proto::VolumeInfo) -> Result<Self, ProtoError> {
        let state = match v.state() {
            proto::VolumeState::Unspecified => return Err(ProtoError::Missing("VolumeInfo.state")),
            proto::VolumeState::Creating => VolumeState::Creating,
            proto::VolumeState::Available => VolumeState::Available,
            proto::VolumeState::Attached => VolumeState::Attached,
            proto::VolumeState::Deleting => VolumeState::Deleting,
        };
        Ok(VolumeInfo {
            id: VolumeId(v.id),
            first_id: VolumeId(v.first_id.unwrap_or(v.id)),
            name: name("VolumeInfo.name", &v.name)?,
            size: v.size,
            pool: PoolId(v.pool),
            pool_name: name("VolumeInfo.pool_name", &v.pool_name)?,
            state,
            placement_key: v.placement_key,
            stack_revision: StackRevision(v.stack_revision),
            layers: v.layers.into_iter().map(LayerId).collect(),
            attachments: each(v.attachments)?,
            origin: v.origin.map(|origin| Ok(Box::new(origin.try_into()?))).transpose()?,
            clones: v.clones,
            provision: provision("VolumeInfo.provision", v.provision)?,
            is_reserving: v.is_reserving,
            disk_mode: disk_mode("VolumeInfo.disk_mode", v.disk_mode)?,
            wipe_freed: v.wipe_freed,
            qos: Box::new(or_default(v.qos)),
            owner: part_from_proto("VolumeInfo.owner", &v.owner)?,
            properties: part_from_proto("VolumeInfo.properties", &v.properties)?,
        })
    }
}

impl From<OriginInfo> for proto::OriginInfo {
    fn from(o: OriginInfo) -> Self {
        proto::OriginInfo {
            base: Some(o.base.into()),
            volume_name: o.volume_name.into(),
            snapshot: o.snapshot.map(Into::into),
            deleted: o.deleted,
        }
    }
}

impl TryFrom<proto::OriginInfo> for OriginInfo {
    type Error = ProtoError;
    fn try_from(o: proto::OriginInfo) -> Result<Self, ProtoError> {
        Ok(OriginInfo {
            base: required("OriginInfo.base", o.base)?.into(),
            volume_name: name("OriginInfo.volume_name", &o.volume_name)?,
            snapshot: o.snapshot.map(|s| name("OriginInfo.snapshot", &s)).transpose()?,
            deleted: o.deleted,
        })
    }
}

impl From<BaseLayer> for proto::BaseLayer {
    fn from(base: BaseLayer) -> Self {
        proto::BaseLayer { volume: base.volume.0, layer: base.layer.0, size: base.size }
    }
}

impl From<proto::BaseLayer> for BaseLayer {
    fn from(base: proto::BaseLayer) -> Self {
        BaseLayer { volume: VolumeId(base.volume), layer: LayerId(base.layer), size: base.size }
    }
}

impl From<AttachmentInfo> for proto::AttachmentInfo {
    fn from(a: AttachmentInfo) -> Self {
        proto::AttachmentInfo {
            id: a.id.0,
            volume: a.volume.0,
            first_id: (a.first_id != a.volume).then_some(a.first_id.0),
            volume_name: a.name.to_string(),
            gateway: a.gateway,
            generation: a.generation.0,
            shared: a.shared,
            read_only: a.read_only,
            active: a.active,
            nbd_address: a.nbd_address,
            nbd_socket: a.nbd_socket,
            terms: unless_default(*a.terms),
        }
    }
}

impl TryFrom<proto::AttachmentInfo> for AttachmentInfo {
    type Error = ProtoError;
    fn try_from(a: proto::AttachmentInfo) -> Result<Self, ProtoError> {
        Ok(AttachmentInfo {
            id: AttachmentId(a.id),
            volume: VolumeId(a.volume),
            first_id: VolumeId(a.first_id.unwrap_or(a.volume)),
            name: disk_name("AttachmentInfo.volume_name", &a.volume_name)?,
            gateway: a.gateway,
            generation: Generation(a.generation),
            shared: a.shared,
            read_only: a.read_only,
            active: a.active,
            nbd_address: a.nbd_address,
            nbd_socket: a.nbd_socket,
            terms: Box::new(try_or_default(a.terms)?),
        })
    }
}

impl From<AttachGrant> for proto::AttachGrant {
    fn from(g: AttachGrant) -> Self {
        proto::AttachGrant {
            volume: g.volume.0,
            first_id: (g.first_id != g.volume).then_some(g.first_id.0),
            name: g.name.to_string(),
            name_in_slice: String::new(),
            attachment: g.attachment.0,
            generation: g.generation.0,
            session: g.session.0,
            pool: g.pool.0,
            placement_key: g.placement_key,
            stack_revision: g.stack_revision.0,
            layers: g.layers.into_iter().map(|l| l.0).collect(),
            size: g.size,
            read_only: g.read_only,
            shared: g.shared,
            base: g.base.map(Into::into),
            capability: g.capability.map(|c| (*c).into()),
            terms: unless_default(*g.terms),
        }
    }
}

impl TryFrom<proto::AttachGrant> for AttachGrant {
    type Error = ProtoError;
    fn try_from(g: proto::AttachGrant) -> Result<Self, ProtoError> {
        Ok(AttachGrant {
            volume: VolumeId(g.volume),
            first_id: VolumeId(g.first_id.unwrap_or(g.volume)),
            name: disk_name("AttachGrant.name", if g.name.is_empty() { &g.name_in_slice } else { &g.name })?,
            attachment: AttachmentId(g.attachment),
            generation: Generation(g.generation),
            session: SessionId(g.session),
            pool: PoolId(g.pool),
            placement_key: g.placement_key,
            stack_revision: StackRevision(g.stack_revision),
            layers: g.layers.into_iter().map(LayerId).collect(),
            size: g.size,
            sector_size: SectorSize::Bytes512,
            read_only: g.read_only,
            shared: g.shared,
            base: g.base.map(Into::into),
            capability: g.capability.map(TryInto::try_into).transpose()?.map(Box::new),
            terms: Box::new(try_or_default(g.terms)?),
        })
    }
}
