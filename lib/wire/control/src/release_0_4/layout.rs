//! `ashlar_types::layout`, and nodes of the metadata service.

use super::{ProtoError, byte, each, name, optional_name, pg_from_proto, pg_required, pg_to_proto, required};
use crate::convert::layout::{domain_from_proto, domain_to_proto, unknown};
use crate::proto;
use ashlar_types::control::{MdsNode, OverCommit};
use ashlar_types::layout::{MovePlan, MoveReason, OsdChange, PgMove, PoolSpec, Supposition};
use ashlar_types::{MdsId, OsdId, PgId, PoolId};

impl From<PoolSpec> for proto::PoolSpec {
    fn from(spec: PoolSpec) -> Self {
        let pool = proto::PoolCreate {
            name: spec.name.into(),
            replicas: spec.replicas.into(),
            min_size: spec.min_size.map(Into::into),
            over_commit: spec.over_commit.map(|ratio| ratio.0),
        };
        proto::PoolSpec {
            pool: Some(pool),
            failure_domain: domain_to_proto(spec.failure_domain),
            scope: Some(spec.scope.into()),
        }
    }
}

impl TryFrom<proto::PoolSpec> for PoolSpec {
    type Error = ProtoError;
    fn try_from(spec: proto::PoolSpec) -> Result<Self, ProtoError> {
        let pool = required("PoolSpec.pool", spec.pool)?;
        Ok(PoolSpec {
            name: name("PoolSpec.name", &pool.name)?,
            replicas: byte("PoolSpec.replicas", pool.replicas)?,
            min_size: pool.min_size.map(|size| byte("PoolSpec.min_size", size)).transpose()?,
            over_commit: pool.over_commit.map(OverCommit),
            failure_domain: domain_from_proto("PoolSpec.failure_domain", spec.failure_domain)?,
            scope: required("PoolSpec.scope", spec.scope)?.try_into()?,
        })
    }
}

impl From<OsdChange> for proto::OsdChange {
    fn from(change: OsdChange) -> Self {
        use proto::osd_change::Change;
        let change = match change {
            OsdChange::Out(out) => Change::Out(out),
            OsdChange::Weight(weight) => Change::Weight(weight),
            OsdChange::Place { rack, zone } => Change::Place(proto::osd_change::Place { rack, zone }),
        };
        proto::OsdChange { change: Some(change) }
    }
}

impl TryFrom<proto::OsdChange> for OsdChange {
    type Error = ProtoError;
    fn try_from(change: proto::OsdChange) -> Result<Self, ProtoError> {
        use proto::osd_change::Change;
        Ok(match required("OsdChange.change", change.change)? {
            Change::Out(out) => OsdChange::Out(out),
            Change::Weight(weight) => OsdChange::Weight(weight),
            Change::Place(place) => OsdChange::Place { rack: place.rack, zone: place.zone },
        })
    }
}

impl From<Supposition> for proto::Supposition {
    fn from(supposition: Supposition) -> Self {
        use proto::supposition::What;
        let what = match supposition {
            Supposition::Change(osd, change) => What::Change(proto::OsdSet { osd: osd.0, change: Some(change.into()) }),
            Supposition::LoseHost(host) => What::LoseHost(host),
            Supposition::LoseOsds(osds) => {
                What::LoseOsds(proto::supposition::Osds { osds: osds.into_iter().map(|osd| osd.0).collect() })
            }
            Supposition::Add { host, rack, zone, class, capacity } => {
                What::Add(proto::supposition::NewOsd { host, rack, zone, class: class.map(Into::into), capacity })
            }
        };
        proto::Supposition { what: Some(what) }
    }
}

impl TryFrom<proto::Supposition> for Supposition {
    type Error = ProtoError;
    fn try_from(supposition: proto::Supposition) -> Result<Self, ProtoError> {
        use proto::supposition::What;
        Ok(match required("Supposition.what", supposition.what)? {
            What::Change(set) => {
                Supposition::Change(OsdId(set.osd), required("OsdSet.change", set.change)?.try_into()?)
            }
            What::LoseHost(host) => Supposition::LoseHost(host),
            What::LoseOsds(lost) => Supposition::LoseOsds(lost.osds.into_iter().map(OsdId).collect()),
            What::Add(osd) => {
                let class = optional_name("Supposition.class", osd.class)?;
                Supposition::Add { class, host: osd.host, rack: osd.rack, zone: osd.zone, capacity: osd.capacity }
            }
        })
    }
}

impl From<PgMove> for proto::PgMove {
    fn from(m: PgMove) -> Self {
        proto::PgMove {
            pg: Some(pg_to_proto(m.pg)),
            from: m.from.map(|osd| osd.0),
            to: m.to.map(|osd| osd.0),
            reason: match m.reason {
                MoveReason::Copies => proto::MoveReason::Copies,
                MoveReason::Out => proto::MoveReason::Out,
                MoveReason::Domain => proto::MoveReason::Domain,
                MoveReason::Balance => proto::MoveReason::Balance,
            }
            .into(),
        }
    }
}

impl TryFrom<proto::PgMove> for PgMove {
    type Error = ProtoError;
    fn try_from(m: proto::PgMove) -> Result<Self, ProtoError> {
        Ok(PgMove {
            pg: pg_required("PgMove.pg", m.pg)?,
            from: m.from.map(OsdId),
            to: m.to.map(OsdId),
            reason: match proto::MoveReason::try_from(m.reason) {
                Ok(proto::MoveReason::Copies) => MoveReason::Copies,
                Ok(proto::MoveReason::Out) => MoveReason::Out,
                Ok(proto::MoveReason::Domain) => MoveReason::Domain,
                Ok(proto::MoveReason::Balance) => MoveReason::Balance,
                Err(_) => return Err(unknown("PgMove.reason", m.reason)),
            },
        })
    }
}

impl From<MovePlan> for proto::MovePlan {
    fn from(plan: MovePlan) -> Self {
        let pgs = |pgs: Vec<PgId>| pgs.into_iter().map(pg_to_proto).collect();
        let copies = |(osd, (now, then)): (OsdId, (u32, u32))| proto::move_plan::Copies { osd: osd.0, now, then };
        proto::MovePlan {
            moves: plan.moves.into_iter().map(Into::into).collect(),
            unavailable: pgs(plan.unavailable),
            read_only: pgs(plan.read_only),
            unmet: pgs(plan.unmet),
            copies: plan.copies.into_iter().map(copies).collect(),
            grown: plan.grown.into_iter().map(|(pool, pgs)| proto::move_plan::Grown { pool: pool.0, pgs }).collect(),
        }
    }
}

impl TryFrom<proto::MovePlan> for MovePlan {
    type Error = ProtoError;
    fn try_from(plan: proto::MovePlan) -> Result<Self, ProtoError> {
        let pgs = |pgs: Vec<proto::PgId>| pgs.into_iter().map(pg_from_proto).collect();
        Ok(MovePlan {
            moves: each(plan.moves)?,
            unavailable: pgs(plan.unavailable),
            read_only: pgs(plan.read_only),
            unmet: pgs(plan.unmet),
            copies: plan.copies.into_iter().map(|c| (OsdId(c.osd), (c.now, c.then))).collect(),
            grown: plan.grown.into_iter().map(|grown| (PoolId(grown.pool), grown.pgs)).collect(),
        })
    }
}

impl From<MdsNode> for proto::MdsNode {
    fn from(node: MdsNode) -> Self {
        let MdsNode { id, address, votes, leads, behind, heard, host } = node;
        proto::MdsNode { id: id.0, address, votes, leads, behind, heard, host: host.map(Into::into) }
    }
}

impl From<proto::MdsNode> for MdsNode {
    fn from(node: proto::MdsNode) -> Self {
        let proto::MdsNode { id, address, votes, leads, behind, heard, host } = node;
        MdsNode { id: MdsId(id), address, votes, leads, behind, heard, host: host.map(Into::into) }
    }
}
