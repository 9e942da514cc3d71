//! `ashlar_types::view`.

use super::erasure::{coding_from_proto, coding_to_proto};
use super::layout::{turnover_from_proto, turnover_to_proto};
use super::pending::Runs;
use super::qos::{shares_from_proto, shares_to_proto};
use super::scrub::{scrub_from_proto, scrub_to_proto};
use super::split::{split_from_proto, split_to_proto};
use super::{ProtoError, byte, cluster_from_bytes, cluster_to_bytes, each, name, pg_required};
use super::{pg_to_proto, required};
use crate::proto;
use ashlar_types::capability::DataPath;
use ashlar_types::history::Era;
use ashlar_types::view::{Barrier, ClusterView, Floor, Lineage, Merge, OsdInfo, PgConfig, PoolInfo};
use ashlar_types::{
    AttachmentId, BootId, Epoch, Generation, IdSet, KeyNumber, LayerId, Numbered, OsdId, PoolId, Revision,
    StackRevision, VolumeId,
};
use prost::Message as _;

/// Encodes the view; clones of the item share its bytes.
impl From<ClusterView> for proto::watch_item::Item {
    fn from(view: ClusterView) -> Self {
        proto::watch_item::Item::View(proto::ClusterView::from(view).encode_to_vec().into())
    }
}

/// The view of a watch's item.
pub fn view_from_bytes(bytes: &[u8]) -> Result<ClusterView, ProtoError> {
    proto::ClusterView::decode(bytes).map_err(ProtoError::Decode)?.try_into()
}

impl From<ClusterView> for proto::ClusterView {
    fn from(v: ClusterView) -> Self {
        proto::ClusterView {
            cluster: cluster_to_bytes(v.cluster),
            revision: v.revision.0,
            capability_key: v.data_path.key.map(|key| key.0),
            data_tls: v.data_path.tls,
            data_tls_between_hosts: v.data_path.tls_between_hosts,
            osds: v.osds.into_values().map(Into::into).collect(),
            pools: v.pools.into_values().map(Into::into).collect(),
            pgs: v.pgs.into_values().map(Into::into).collect(),
            barriers: v.barriers.into_iter().map(Into::into).collect(),
            scrubs: v.scrubs.into_iter().map(scrub_to_proto).collect(),
            merges: v.merges.into_iter().map(Into::into).collect(),
            reservations: v.reservations.map(Into::into),
            wipes: v.wipes.into_iter().map(Into::into).collect(),
            wipe_freed: v.wipe_freed.map(Into::into),
            splits: v.splits.into_iter().map(split_to_proto).collect(),
            terms_revision: v.terms_revision.0,
            shares: v.shares.map(shares_to_proto),
            codings: v.codings.into_iter().map(coding_to_proto).collect(),
            layout: v.layout.map(Into::into),
            turnovers: v.turnovers.into_iter().map(turnover_to_proto).collect(),
            eras: v.data_path.eras.into_iter().map(|era| proto::Era { since: era.since.0, id: era.id }).collect(),
            has_changes_only: false,
            ended_barriers: Vec::new(),
            ended_merges: Vec::new(),
        }
    }
}

impl TryFrom<proto::ClusterView> for ClusterView {
    type Error = ProtoError;
    fn try_from(v: proto::ClusterView) -> Result<Self, ProtoError> {
        Ok(ClusterView {
            cluster: cluster_from_bytes("ClusterView.cluster", &v.cluster)?,
            revision: Revision(v.revision),
            data_path: DataPath {
                key: v.capability_key.map(KeyNumber),
                tls: v.data_tls,
                tls_between_hosts: v.data_tls_between_hosts,
                eras: v.eras.into_iter().map(|era| Era { since: Revision(era.since), id: era.id }).collect(),
            },
            osds: v.osds.into_iter().map(|o| (OsdId(o.id), o.into())).collect(),
            pools: each::<_, PoolInfo>(v.pools)?.into_iter().map(|p| (p.id, p)).collect(),
            pgs: each::<_, PgConfig>(v.pgs)?.into_iter().map(|p| (p.pg, p)).collect(),
            barriers: each(v.barriers)?,
            merges: each(v.merges)?,
            scrubs: v.scrubs.into_iter().map(scrub_from_proto).collect::<Result<_, _>>()?,
            reservations: v.reservations.map(TryInto::try_into).transpose()?,
            wipes: v.wipes.into_iter().map(Into::into).collect(),
            wipe_freed: v.wipe_freed.map(Into::into),
            splits: v.splits.into_iter().map(split_from_proto).collect::<Result<_, _>>()?,
            terms_revision: Revision(v.terms_revision),
            shares: v.shares.map(shares_from_proto),
            codings: v.codings.into_iter().map(coding_from_proto).collect::<Result<_, _>>()?,
            layout: v.layout.map(TryInto::try_into).transpose()?,
            turnovers: v.turnovers.into_iter().map(turnover_from_proto).collect::<Result<_, _>>()?,
        })
    }
}

impl From<OsdInfo> for proto::OsdInfo {
    fn from(o: OsdInfo) -> Self {
        proto::OsdInfo { id: o.id.0, boot: o.boot.0, up: o.up, address: o.address, host: o.host, capacity: o.capacity }
    }
}

impl From<proto::OsdInfo> for OsdInfo {
    fn from(o: proto::OsdInfo) -> Self {
        OsdInfo {
            id: OsdId(o.id),
            boot: BootId(o.boot),
            up: o.up,
            address: o.address,
            host: o.host,
            capacity: o.capacity,
        }
    }
}

impl From<PoolInfo> for proto::PoolInfo {
    fn from(p: PoolInfo) -> Self {
        proto::PoolInfo {
            id: p.id.0,
            name: p.name.into(),
            replicas: p.replicas.into(),
            min_size: p.min_size.into(),
            pg_count: p.pg_count,
        }
    }
}

impl TryFrom<proto::PoolInfo> for PoolInfo {
    type Error = ProtoError;
    fn try_from(p: proto::PoolInfo) -> Result<Self, ProtoError> {
        if p.pg_count == 0 {
            return Err(ProtoError::Range { field: "PoolInfo.pg_count", found: 0 });
        }
        Ok(PoolInfo {
            id: PoolId(p.id),
            name: name("PoolInfo.name", &p.name)?,
            replicas: byte("PoolInfo.replicas", p.replicas)?,
            min_size: byte("PoolInfo.min_size", p.min_size)?,
            pg_count: p.pg_count,
        })
    }
}

impl From<PgConfig> for proto::PgConfig {
    fn from(c: PgConfig) -> Self {
        proto::PgConfig {
            pg: Some(pg_to_proto(c.pg)),
            epoch: c.epoch.0,
            members: c.members.into_iter().map(|m| m.0).collect(),
            in_sync: c.in_sync.into_iter().map(|m| m.0).collect(),
            primary: c.primary.map(|p| p.0),
            primary_boot: c.primary_boot.0,
            min_size: c.min_size.into(),
        }
    }
}

impl TryFrom<proto::PgConfig> for PgConfig {
    type Error = ProtoError;
    fn try_from(c: proto::PgConfig) -> Result<Self, ProtoError> {
        if c.epoch > Epoch::MAX.0 {
            return Err(ProtoError::Range { field: "PgConfig.epoch", found: c.epoch.into() });
        }
        Ok(PgConfig {
            pg: pg_required("PgConfig.pg", c.pg)?,
            epoch: Epoch(c.epoch),
            members: c.members.into_iter().map(OsdId).collect(),
            in_sync: c.in_sync.into_iter().map(OsdId).collect(),
            primary: c.primary.map(OsdId),
            primary_boot: BootId(c.primary_boot),
            min_size: byte("PgConfig.min_size", c.min_size)?,
        })
    }
}

impl From<Floor> for proto::Floor {
    fn from(f: Floor) -> Self {
        let lowest = |(a, g): (AttachmentId, Generation)| proto::floor::Lowest { attachment: a.0, generation: g.0 };
        proto::Floor {
            stack_revision: f.stack_revision.0,
            oldest_attachment: f.oldest_attachment.0,
            generations: f.generations.into_iter().map(lowest).collect(),
            closed: f.closed,
            lineage: f.lineage.map(|lineage| lineage.0.iter().copied().collect()),
        }
    }
}

impl From<proto::Floor> for Floor {
    fn from(f: proto::Floor) -> Self {
        Floor {
            stack_revision: StackRevision(f.stack_revision),
            oldest_attachment: AttachmentId(f.oldest_attachment),
            generations: f
                .generations
                .into_iter()
                .map(|l| (AttachmentId(l.attachment), Generation(l.generation)))
                .collect(),
            closed: f.closed,
            lineage: f.lineage.map(|bytes| Lineage(bytes[..].into())),
        }
    }
}

impl From<Barrier> for proto::Barrier {
    fn from(b: Barrier) -> Self {
        proto::Barrier {
            id: b.id,
            volume: b.volume.0,
            floor: Some(b.floor.into()),
            gone: ranges_to_proto(&b.gone),
            retire: ranges_to_proto(&b.retire),
            pg_runs: Runs::encode(&b.pgs),
        }
    }
}

impl TryFrom<proto::Barrier> for Barrier {
    type Error = ProtoError;
    fn try_from(b: proto::Barrier) -> Result<Self, ProtoError> {
        Ok(Barrier {
            id: b.id,
            volume: VolumeId(b.volume),
            floor: required("Barrier.floor", b.floor)?.into(),
            pgs: Runs::decode(b.pg_runs)?.all(),
            gone: ranges_from_proto(b.gone),
            retire: ranges_from_proto(b.retire),
        })
    }
}

impl From<Merge> for proto::Merge {
    fn from(m: Merge) -> Self {
        proto::Merge {
            id: m.id,
            volume: m.volume.0,
            from: m.from.0,
            into: m.into.0,
            pg_runs: Runs::encode(&m.pgs),
            runs_degraded: m.runs_degraded,
            is_stalled: m.is_stalled,
        }
    }
}

impl TryFrom<proto::Merge> for Merge {
    type Error = ProtoError;
    fn try_from(m: proto::Merge) -> Result<Self, ProtoError> {
        let pgs = Runs::decode(m.pg_runs)?.all();
        let merge = Merge::new(m.id, VolumeId(m.volume), LayerId(m.from), LayerId(m.into), pgs);
        Ok(Merge { runs_degraded: m.runs_degraded, is_stalled: m.is_stalled, ..merge })
    }
}

pub(super) fn ranges_to_proto<T: Numbered>(ids: &IdSet<T>) -> Vec<proto::IdRange> {
    ids.ranges().map(|(first, last)| proto::IdRange { first: first.number(), last: last.number() }).collect()
}

/// In whatever order: the set is the same.
pub(super) fn ranges_from_proto<T: Numbered>(ranges: Vec<proto::IdRange>) -> IdSet<T> {
    let mut ids = IdSet::default();
    ranges.into_iter().for_each(|r| ids.insert(T::of(r.first), T::of(r.last)));
    ids
}
